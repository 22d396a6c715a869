//! Defines the workload section of a plan, and instantiates the workload that it describes.

use std::collections::BTreeSet;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::judge::account::ObjectKind;
use squall_workloads::{
    Argument, Function, Kind, Operation, Options, Request, TransactionKind, Transactions, Workload,
};

use super::mixed::{MIXED, Mixed, OpenPart};
use crate::client::final_reads::{Share, probes, shares, transaction_shares};
use crate::systems::SystemPlan;

/// The workload that clients run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum WorkloadPlan {
    /// Reads, writes and compare-and-sets of registers.
    Register(Options),
    /// Increments and reads of counters.
    Counter(Options),
    /// Additions of elements to sets, and reads of whole sets.
    Set(Options),
    /// Transactions that read lists and append to them.
    ListAppend(Options),
    /// Transactions that read and write registers.
    RwRegister(Options),
    /// Transfers between accounts, and reads of all balances.
    Bank(Options),
    /// Writes of single keys, and reads of groups of keys.
    LongFork(Options),
    /// Transactions that read two keys and write one of them.
    WriteSkew(Options),
    /// Enqueues and dequeues of elements.
    Queue(Options),
    /// Locks that clients acquire and release.
    Lock(Options),
    /// Several workloads that run concurrently.
    Mixed(Mixed),
}

/// An instantiated workload, which generates the clients' requests.
#[derive(Debug, Clone)]
pub enum OpenWorkload {
    /// Operations on individual objects, such as registers.
    Objects(Workload),
    /// Transactions, or operations on queues or locks.
    Transactions(Transactions),
    /// Several workloads that run side by side.
    Mixed(Vec<OpenPart>),
}

impl OpenWorkload {
    /// Returns the final reads for each live node, given the keys that may have been written.
    pub(crate) fn final_reads(&self, keys: &BTreeSet<Arc<str>>, live: &[String]) -> Vec<Share> {
        match self {
            OpenWorkload::Objects(workload) => shares(workload.kind().read(), keys, live),
            OpenWorkload::Transactions(workload) => {
                transaction_shares(&workload.final_reads(keys), live)
            }
            // Each part has its own final readers; see `final_read_parts`.
            OpenWorkload::Mixed(_) => Vec::new(),
        }
    }

    /// Returns the requests that test whether a node rejects operations.
    pub(crate) fn probes(&self, keys: &BTreeSet<Arc<str>>) -> Vec<Request> {
        match self {
            OpenWorkload::Objects(workload) => {
                let read = |key| Operation::new(workload.kind().read(), key, Argument::None);
                keys.first().cloned().map(read).map(Request::from).into_iter().collect()
            }
            OpenWorkload::Transactions(workload) => probes(workload.final_reads(keys)),
            OpenWorkload::Mixed(_) => Vec::new(),
        }
    }
}

impl WorkloadPlan {
    /// Creates the workload for objects of the given kind.
    pub fn of(kind: Kind, options: Options) -> WorkloadPlan {
        match kind {
            Kind::Register => WorkloadPlan::Register(options),
            Kind::Counter => WorkloadPlan::Counter(options),
            Kind::Set => WorkloadPlan::Set(options),
        }
    }

    /// Returns the workload called `name`, or `None` if the name is unknown or `mixed`.
    pub fn named(name: &str, options: Options) -> Option<WorkloadPlan> {
        if let Some(kind) = Kind::named(name) {
            return Some(WorkloadPlan::of(kind, options));
        }
        Some(match TransactionKind::named(name)? {
            TransactionKind::ListAppend => WorkloadPlan::ListAppend(options),
            TransactionKind::RwRegister => WorkloadPlan::RwRegister(options),
            TransactionKind::Bank => WorkloadPlan::Bank(options),
            TransactionKind::LongFork => WorkloadPlan::LongFork(options),
            TransactionKind::WriteSkew => WorkloadPlan::WriteSkew(options),
            TransactionKind::Queue => WorkloadPlan::Queue(options),
            TransactionKind::Lock => WorkloadPlan::Lock(options),
            _ => return None,
        })
    }

    /// Returns the kind of object for a single-object workload, or `None` for any other.
    pub fn objects(&self) -> Option<Kind> {
        match self {
            WorkloadPlan::Register(_) => Some(Kind::Register),
            WorkloadPlan::Counter(_) => Some(Kind::Counter),
            WorkloadPlan::Set(_) => Some(Kind::Set),
            _ => None,
        }
    }

    /// Returns the kind of transactions for a transactional workload, or `None` for any other.
    pub fn transactions(&self) -> Option<TransactionKind> {
        match self {
            WorkloadPlan::ListAppend(_) => Some(TransactionKind::ListAppend),
            WorkloadPlan::RwRegister(_) => Some(TransactionKind::RwRegister),
            WorkloadPlan::Bank(_) => Some(TransactionKind::Bank),
            WorkloadPlan::LongFork(_) => Some(TransactionKind::LongFork),
            WorkloadPlan::WriteSkew(_) => Some(TransactionKind::WriteSkew),
            WorkloadPlan::Queue(_) => Some(TransactionKind::Queue),
            WorkloadPlan::Lock(_) => Some(TransactionKind::Lock),
            WorkloadPlan::Register(_)
            | WorkloadPlan::Counter(_)
            | WorkloadPlan::Set(_)
            | WorkloadPlan::Mixed(_) => None,
        }
    }

    /// Returns the kind of objects, which determines the final reads that a valid run needs. `None`
    /// for a mixed workload, whose parts each have their own.
    pub(crate) fn object_kind(&self) -> Option<ObjectKind> {
        // No catch-all arm, so that each new workload must declare how its writes are confirmed.
        match self {
            WorkloadPlan::Register(_)
            | WorkloadPlan::Counter(_)
            | WorkloadPlan::Set(_)
            | WorkloadPlan::ListAppend(_)
            | WorkloadPlan::RwRegister(_)
            | WorkloadPlan::LongFork(_)
            | WorkloadPlan::WriteSkew(_) => Some(ObjectKind::Keys),
            WorkloadPlan::Bank(_) => Some(ObjectKind::Accounts),
            WorkloadPlan::Queue(_) => Some(ObjectKind::Queues),
            WorkloadPlan::Lock(_) => Some(ObjectKind::Unreadable),
            WorkloadPlan::Mixed(_) => None,
        }
    }

    /// Returns the parts of a mixed workload, or else just this workload.
    pub(crate) fn parts(&self) -> Vec<&WorkloadPlan> {
        match self {
            WorkloadPlan::Mixed(mixed) => mixed.parts().collect(),
            one => vec![one],
        }
    }

    /// Returns true for transactional and mixed workloads.
    pub(crate) fn has_more_than_objects(&self) -> bool {
        self.objects().is_none()
    }

    /// Sets the seed from which the clients' operations are generated.
    pub(crate) fn set_seed(&mut self, seed: u64) {
        match self {
            WorkloadPlan::Mixed(mixed) => mixed.set_seed(seed),
            one => one.options_mut().seed = seed,
        }
    }

    /// Sets the operations per second. With several workloads, this is the rate of the first.
    pub(crate) fn set_rate(&mut self, rate: u32) {
        match self {
            WorkloadPlan::Mixed(mixed) => mixed.set_rate(rate),
            one => one.options_mut().rate = rate,
        }
    }

    /// Returns the workload's options; for a mixed workload, those of its first part.
    pub fn options(&self) -> &Options {
        match self {
            WorkloadPlan::Register(options)
            | WorkloadPlan::Counter(options)
            | WorkloadPlan::Set(options)
            | WorkloadPlan::ListAppend(options)
            | WorkloadPlan::RwRegister(options)
            | WorkloadPlan::Bank(options)
            | WorkloadPlan::LongFork(options)
            | WorkloadPlan::WriteSkew(options)
            | WorkloadPlan::Queue(options)
            | WorkloadPlan::Lock(options) => options,
            WorkloadPlan::Mixed(mixed) => mixed.first().options(),
        }
    }

    pub(crate) fn options_mut(&mut self) -> &mut Options {
        match self {
            WorkloadPlan::Register(options)
            | WorkloadPlan::Counter(options)
            | WorkloadPlan::Set(options)
            | WorkloadPlan::ListAppend(options)
            | WorkloadPlan::RwRegister(options)
            | WorkloadPlan::Bank(options)
            | WorkloadPlan::LongFork(options)
            | WorkloadPlan::WriteSkew(options)
            | WorkloadPlan::Queue(options)
            | WorkloadPlan::Lock(options) => options,
            WorkloadPlan::Mixed(mixed) => mixed.first_mut().options_mut(),
        }
    }

    /// Returns the workload's name, as used in `--workload`.
    pub fn name(&self) -> &'static str {
        let of_transactions = || self.transactions().map(TransactionKind::name);
        let name = self.objects().map(Kind::name).or_else(of_transactions);
        name.unwrap_or(MIXED)
    }

    /// Returns the total number of clients in all parts.
    pub fn clients(&self) -> u32 {
        self.parts().into_iter().map(|part| part.options().clients).sum()
    }

    /// Instantiates the workload, with `lasting_keys` long-lived keys per client group.
    ///
    /// # Errors
    /// A message that names the invalid option.
    pub fn open(&self, lasting_keys: u32) -> Result<OpenWorkload, String> {
        if let WorkloadPlan::Mixed(mixed) = self {
            return mixed.open(lasting_keys);
        }
        let options = self.options().clone();
        Ok(match (self.objects(), self.transactions()) {
            (_, Some(kind)) => OpenWorkload::Transactions(
                Transactions::new(kind, options)?.with_lasting_keys(lasting_keys)?,
            ),
            (kind, None) => {
                let workload = Workload::new(kind.unwrap_or(Kind::Register), options)?;
                OpenWorkload::Objects(workload.with_lasting_keys(lasting_keys)?)
            }
        })
    }

    /// Returns the functions that clients will invoke; empty unless this is a single-object
    /// workload.
    pub(crate) fn functions(&self) -> Vec<Function> {
        self.objects().map(|kind| kind.functions(self.options())).unwrap_or_default()
    }

    /// Checks that `system` supports all operations of this workload.
    ///
    /// # Errors
    /// A message that names the unsupported operation.
    pub(super) fn fits(&self, system: &SystemPlan) -> Result<(), String> {
        if let WorkloadPlan::Mixed(mixed) = self {
            return mixed.parts().try_for_each(|part| part.fits(system));
        }
        let (name, workload) = (system.name(), self.name());
        if self.transactions().is_some_and(TransactionKind::is_alone) {
            let able = system.settings().queues_and_locks();
            return able.map_err(|why| format!("cannot run the workload `{workload}`: {why}"));
        }
        if self.transactions().is_some() {
            let able = system.settings().transactions();
            return able
                .map_err(|why| format!("the workload `{workload}` needs transactions: {why}"));
        }
        let had = system.functions();
        match self.functions().into_iter().find(|f| !had.contains(f)) {
            None => Ok(()),
            Some(missing) => Err(format!(
                "`{name}` does not support the operation {missing:?}, which the workload \
                 `{workload}` needs"
            )),
        }
    }
}

//! Defines the workload section of a plan, and instantiates the workload that it describes.

use std::collections::BTreeSet;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::check::evidence::ObjectKind;
use squall_workloads::{
    ClientFunction, ClientOperation, OperationArgument, Options, StoreRequest, TransactionWorkload,
    TransactionWorkloadKind, Workload, WorkloadKind,
};

use super::mixed::{MIXED, MixedWorkload, OpenWorkloadPart};
use crate::client::final_reads::{NodeReads, assign_reads, assign_transactions, probe_requests};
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
    Mixed(MixedWorkload),
}

/// An instantiated workload, which generates the clients' requests.
#[derive(Debug, Clone)]
pub enum OpenWorkload {
    /// Operations on individual objects, such as registers.
    Objects(Workload),
    /// Transactions, or operations on queues or locks.
    Transactions(TransactionWorkload),
    /// Several workloads that run side by side.
    Mixed(Vec<OpenWorkloadPart>),
}

impl OpenWorkload {
    /// Returns the final reads for each live node, given the keys that may have been written.
    pub(crate) fn final_reads(&self, keys: &BTreeSet<Arc<str>>, live: &[String]) -> Vec<NodeReads> {
        match self {
            OpenWorkload::Objects(workload) => assign_reads(workload.kind().read(), keys, live),
            OpenWorkload::Transactions(workload) => {
                assign_transactions(&workload.final_reads(keys), live)
            }
            // Each part has its own final readers; see `final_read_parts`.
            OpenWorkload::Mixed(_) => Vec::new(),
        }
    }

    /// Returns the requests that test whether a node rejects operations.
    pub(crate) fn probes(&self, keys: &BTreeSet<Arc<str>>) -> Vec<StoreRequest> {
        match self {
            OpenWorkload::Objects(workload) => {
                let read = |key| {
                    ClientOperation::new(workload.kind().read(), key, OperationArgument::None)
                };
                keys.first().cloned().map(read).map(StoreRequest::from).into_iter().collect()
            }
            OpenWorkload::Transactions(workload) => probe_requests(workload.final_reads(keys)),
            OpenWorkload::Mixed(_) => Vec::new(),
        }
    }
}

impl WorkloadPlan {
    /// Creates the workload for objects of the given kind.
    pub fn from_kind(kind: WorkloadKind, options: Options) -> WorkloadPlan {
        match kind {
            WorkloadKind::Register => WorkloadPlan::Register(options),
            WorkloadKind::Counter => WorkloadPlan::Counter(options),
            WorkloadKind::Set => WorkloadPlan::Set(options),
        }
    }

    /// Returns the workload called `name`, or `None` if the name is unknown or `mixed`.
    pub fn named(name: &str, options: Options) -> Option<WorkloadPlan> {
        if let Some(kind) = WorkloadKind::from_name(name) {
            return Some(WorkloadPlan::from_kind(kind, options));
        }
        Some(match TransactionWorkloadKind::from_name(name)? {
            TransactionWorkloadKind::ListAppend => WorkloadPlan::ListAppend(options),
            TransactionWorkloadKind::RwRegister => WorkloadPlan::RwRegister(options),
            TransactionWorkloadKind::Bank => WorkloadPlan::Bank(options),
            TransactionWorkloadKind::LongFork => WorkloadPlan::LongFork(options),
            TransactionWorkloadKind::WriteSkew => WorkloadPlan::WriteSkew(options),
            TransactionWorkloadKind::Queue => WorkloadPlan::Queue(options),
            TransactionWorkloadKind::Lock => WorkloadPlan::Lock(options),
            _ => return None,
        })
    }

    /// Returns the kind of object for a single-object workload, or `None` for any other.
    pub fn objects(&self) -> Option<WorkloadKind> {
        match self {
            WorkloadPlan::Register(_) => Some(WorkloadKind::Register),
            WorkloadPlan::Counter(_) => Some(WorkloadKind::Counter),
            WorkloadPlan::Set(_) => Some(WorkloadKind::Set),
            _ => None,
        }
    }

    /// Returns the kind of transactions for a transactional workload, or `None` for any other.
    pub fn transactions(&self) -> Option<TransactionWorkloadKind> {
        match self {
            WorkloadPlan::ListAppend(_) => Some(TransactionWorkloadKind::ListAppend),
            WorkloadPlan::RwRegister(_) => Some(TransactionWorkloadKind::RwRegister),
            WorkloadPlan::Bank(_) => Some(TransactionWorkloadKind::Bank),
            WorkloadPlan::LongFork(_) => Some(TransactionWorkloadKind::LongFork),
            WorkloadPlan::WriteSkew(_) => Some(TransactionWorkloadKind::WriteSkew),
            WorkloadPlan::Queue(_) => Some(TransactionWorkloadKind::Queue),
            WorkloadPlan::Lock(_) => Some(TransactionWorkloadKind::Lock),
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
            single => vec![single],
        }
    }

    /// Returns true for transactional and mixed workloads.
    pub(crate) fn is_transactional_or_mixed(&self) -> bool {
        self.objects().is_none()
    }

    /// Sets the seed from which the clients' operations are generated.
    pub(crate) fn set_seed(&mut self, seed: u64) {
        match self {
            WorkloadPlan::Mixed(mixed) => mixed.set_seed(seed),
            single => single.options_mut().seed = seed,
        }
    }

    /// Sets the operations per second. With several workloads, this is the rate of the first.
    pub(crate) fn set_rate(&mut self, rate: u32) {
        match self {
            WorkloadPlan::Mixed(mixed) => mixed.set_rate(rate),
            single => single.options_mut().rate = rate,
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
        let transaction_name = || self.transactions().map(TransactionWorkloadKind::name);
        let name = self.objects().map(WorkloadKind::name).or_else(transaction_name);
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
                TransactionWorkload::new(kind, options)?.with_lasting_keys(lasting_keys)?,
            ),
            (kind, None) => {
                let workload = Workload::new(kind.unwrap_or(WorkloadKind::Register), options)?;
                OpenWorkload::Objects(workload.with_lasting_keys(lasting_keys)?)
            }
        })
    }

    /// Returns the functions that clients will invoke; empty unless this is a single-object
    /// workload.
    pub(crate) fn functions(&self) -> Vec<ClientFunction> {
        self.objects().map(|kind| kind.functions(self.options())).unwrap_or_default()
    }

    /// Checks that `system` supports all operations of this workload.
    ///
    /// # Errors
    /// A message that names the unsupported operation.
    pub(super) fn check_supported_by(&self, system: &SystemPlan) -> Result<(), String> {
        if let WorkloadPlan::Mixed(mixed) = self {
            return mixed.parts().try_for_each(|part| part.check_supported_by(system));
        }
        let (name, workload) = (system.name(), self.name());
        if self.transactions().is_some_and(TransactionWorkloadKind::is_single_op) {
            let support = system.settings().check_queue_and_lock_support();
            return support.map_err(|why| format!("cannot run the workload `{workload}`: {why}"));
        }
        if self.transactions().is_some() {
            let support = system.settings().check_transaction_support();
            return support
                .map_err(|why| format!("the workload `{workload}` needs transactions: {why}"));
        }
        let supported = system.functions();
        match self.functions().into_iter().find(|f| !supported.contains(f)) {
            None => Ok(()),
            Some(missing) => Err(format!(
                "`{name}` does not support the operation {missing:?}, which the workload \
                 `{workload}` needs"
            )),
        }
    }
}

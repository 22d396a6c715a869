//! Defines the workload section of a plan, and instantiates the workload that it describes.

use std::collections::BTreeSet;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::{DRIVER_WORKLOAD, ObjectKind};
use squall_workloads::{
    ClientFunction, ClientOperation, OperationArgument, Options, SqlShape, StoreRequest,
    TransactionWorkload, TransactionWorkloadKind, Workload, WorkloadKind,
};

use super::DriverWorkloadPlan;
use super::mixed::{MIXED, MixedWorkload, WorkloadInMix};
use crate::stores::SystemPlan;
use crate::stores::client::final_reads::{
    NodeFinalReads, assign_reads, assign_transactions, readiness_requests,
};
use crate::stores::cluster_file::OptionalOperation;

/// The workload that clients run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "WorkloadPlan")]
pub enum RunWorkload {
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
    /// SQL transactions that read and write rows by predicate.
    Sql(SqlWorkloadPlan),
    /// Several workloads that run concurrently.
    Mixed(MixedWorkload),
    /// No clients: all requests come from the cluster file's `[driver]`.
    Driver(DriverWorkloadPlan),
}

/// The settings of the `sql` workload.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SqlWorkloadPlan {
    /// The clients and their rate, as in the other workloads.
    pub load: Options,
    /// The table, the query plans and the statements.
    pub shape: SqlShape,
}

/// An instantiated workload, which generates the clients' requests.
#[derive(Debug, Clone)]
pub(crate) enum WorkloadInstance {
    /// Operations on individual objects, such as registers.
    Objects(Workload),
    /// A transactional workload. The queue and lock workloads also belong here.
    Transactions(TransactionWorkload),
    /// Several workloads that run side by side.
    Mixed(Vec<WorkloadInMix>),
}

impl WorkloadInstance {
    /// Returns the final reads for each live node, given the keys that may have been written.
    pub(crate) fn plan_final_reads(
        &self,
        written_keys: &BTreeSet<Arc<str>>,
        live_nodes: &[String],
    ) -> Vec<NodeFinalReads> {
        match self {
            WorkloadInstance::Objects(workload) => {
                assign_reads(workload.kind().read_function(), written_keys, live_nodes)
            }
            WorkloadInstance::Transactions(workload) => {
                assign_transactions(&workload.final_reads(written_keys), live_nodes)
            }
            // Each part has its own final readers; see `final_read_generators`.
            WorkloadInstance::Mixed(_) => Vec::new(),
        }
    }

    /// Returns requests, usually a single read, that are sent to a node to see whether it serves or
    /// rejects operations.
    pub(crate) fn availability_probe_requests(
        &self,
        keys: &BTreeSet<Arc<str>>,
    ) -> Vec<StoreRequest> {
        match self {
            WorkloadInstance::Objects(workload) => {
                let read = |key| {
                    ClientOperation::new(
                        workload.kind().read_function(),
                        key,
                        OperationArgument::None,
                    )
                };
                keys.first().cloned().map(read).map(StoreRequest::from).into_iter().collect()
            }
            WorkloadInstance::Transactions(workload) => {
                readiness_requests(workload.final_reads(keys))
            }
            WorkloadInstance::Mixed(_) => Vec::new(),
        }
    }
}

impl RunWorkload {
    /// Creates the workload for objects of the given kind.
    pub(crate) fn from_kind(kind: WorkloadKind, options: Options) -> RunWorkload {
        match kind {
            WorkloadKind::Register => RunWorkload::Register(options),
            WorkloadKind::Counter => RunWorkload::Counter(options),
            WorkloadKind::Set => RunWorkload::Set(options),
        }
    }

    /// Returns the workload called `name`, or `None` if the name is unknown or `mixed`.
    pub(crate) fn from_name(name: &str, options: Options) -> Option<RunWorkload> {
        if let Some(kind) = WorkloadKind::from_name(name) {
            return Some(RunWorkload::from_kind(kind, options));
        }
        Some(match TransactionWorkloadKind::from_name(name)? {
            TransactionWorkloadKind::ListAppend => RunWorkload::ListAppend(options),
            TransactionWorkloadKind::RwRegister => RunWorkload::RwRegister(options),
            TransactionWorkloadKind::Bank => RunWorkload::Bank(options),
            TransactionWorkloadKind::LongFork => RunWorkload::LongFork(options),
            TransactionWorkloadKind::WriteSkew => RunWorkload::WriteSkew(options),
            TransactionWorkloadKind::Queue => RunWorkload::Queue(options),
            TransactionWorkloadKind::Lock => RunWorkload::Lock(options),
            TransactionWorkloadKind::Sql => {
                RunWorkload::Sql(SqlWorkloadPlan { load: options, shape: SqlShape::default() })
            }
        })
    }

    /// Returns the kind of a register, counter or set workload, or `None` for any other workload.
    pub(crate) fn object_workload_kind(&self) -> Option<WorkloadKind> {
        match self {
            RunWorkload::Register(_) => Some(WorkloadKind::Register),
            RunWorkload::Counter(_) => Some(WorkloadKind::Counter),
            RunWorkload::Set(_) => Some(WorkloadKind::Set),
            _ => None,
        }
    }

    /// Returns the kind of transactions for a transactional workload, or `None` for any other.
    pub(crate) fn transaction_workload_kind(&self) -> Option<TransactionWorkloadKind> {
        match self {
            RunWorkload::ListAppend(_) => Some(TransactionWorkloadKind::ListAppend),
            RunWorkload::RwRegister(_) => Some(TransactionWorkloadKind::RwRegister),
            RunWorkload::Bank(_) => Some(TransactionWorkloadKind::Bank),
            RunWorkload::LongFork(_) => Some(TransactionWorkloadKind::LongFork),
            RunWorkload::WriteSkew(_) => Some(TransactionWorkloadKind::WriteSkew),
            RunWorkload::Queue(_) => Some(TransactionWorkloadKind::Queue),
            RunWorkload::Lock(_) => Some(TransactionWorkloadKind::Lock),
            RunWorkload::Sql(_) => Some(TransactionWorkloadKind::Sql),
            RunWorkload::Register(_)
            | RunWorkload::Counter(_)
            | RunWorkload::Set(_)
            | RunWorkload::Mixed(_)
            | RunWorkload::Driver(_) => None,
        }
    }

    /// Returns what must be read back at the end of a run for it to be valid, such as keys,
    /// accounts or queues. Returns `None` for a mixed workload, whose component workloads each have
    /// their own.
    pub(crate) fn object_kind_for_final_reads(&self) -> Option<ObjectKind> {
        // No catch-all arm, so that each new workload must declare how its writes are confirmed.
        match self {
            RunWorkload::Register(_)
            | RunWorkload::Counter(_)
            | RunWorkload::Set(_)
            | RunWorkload::ListAppend(_)
            | RunWorkload::RwRegister(_)
            | RunWorkload::LongFork(_)
            | RunWorkload::WriteSkew(_)
            | RunWorkload::Sql(_) => Some(ObjectKind::Keys),
            RunWorkload::Bank(_) => Some(ObjectKind::Accounts),
            RunWorkload::Queue(_) => Some(ObjectKind::Queues),
            RunWorkload::Lock(_) => Some(ObjectKind::Unreadable),
            RunWorkload::Mixed(_) | RunWorkload::Driver(_) => None,
        }
    }

    /// Returns the parts of a mixed workload, or else just this workload.
    pub(crate) fn component_workloads(&self) -> Vec<&RunWorkload> {
        match self {
            RunWorkload::Mixed(mixed) => mixed.workloads().collect(),
            single => vec![single],
        }
    }

    /// Returns the shape of the `sql` workload, if this is that workload or a mix with it.
    pub(crate) fn sql_shape(&self) -> Option<&SqlShape> {
        match self {
            RunWorkload::Sql(sql) => Some(&sql.shape),
            RunWorkload::Mixed(mixed) => mixed.workloads().find_map(RunWorkload::sql_shape),
            _ => None,
        }
    }

    pub(crate) fn sql_shape_mut(&mut self) -> Option<&mut SqlShape> {
        match self {
            RunWorkload::Sql(sql) => Some(&mut sql.shape),
            RunWorkload::Mixed(mixed) => mixed.workloads_mut().find_map(RunWorkload::sql_shape_mut),
            _ => None,
        }
    }

    /// Returns true for transactional and mixed workloads.
    pub(crate) fn is_transactional_or_mixed(&self) -> bool {
        self.object_workload_kind().is_none()
    }

    /// Sets the seed from which the clients' operations are generated.
    pub(crate) fn set_seed(&mut self, seed: u64) {
        match self {
            RunWorkload::Mixed(mixed) => mixed.set_seed(seed, |_| false),
            RunWorkload::Driver(_) => {}
            single => single.options_mut().seed = seed,
        }
    }

    /// Sets the operations per second. With several workloads, this is the rate of the first.
    pub(crate) fn set_rate(&mut self, rate: u32) {
        match self {
            RunWorkload::Mixed(mixed) => mixed.set_rate(rate),
            single => single.options_mut().rate = rate,
        }
    }

    /// Returns the operations per second of all parts together.
    pub(crate) fn total_rate(&self) -> u32 {
        let rates = self.component_workloads().into_iter().map(|part| part.options().rate);
        rates.fold(0, u32::saturating_add)
    }

    /// Returns the workload's options; for a mixed workload, those of its first part.
    pub fn options(&self) -> &Options {
        match self {
            RunWorkload::Register(options)
            | RunWorkload::Counter(options)
            | RunWorkload::Set(options)
            | RunWorkload::ListAppend(options)
            | RunWorkload::RwRegister(options)
            | RunWorkload::Bank(options)
            | RunWorkload::LongFork(options)
            | RunWorkload::WriteSkew(options)
            | RunWorkload::Queue(options)
            | RunWorkload::Lock(options)
            | RunWorkload::Driver(DriverWorkloadPlan { load: options })
            | RunWorkload::Sql(SqlWorkloadPlan { load: options, .. }) => options,
            RunWorkload::Mixed(mixed) => mixed.first_workload().options(),
        }
    }

    pub(crate) fn options_mut(&mut self) -> &mut Options {
        match self {
            RunWorkload::Register(options)
            | RunWorkload::Counter(options)
            | RunWorkload::Set(options)
            | RunWorkload::ListAppend(options)
            | RunWorkload::RwRegister(options)
            | RunWorkload::Bank(options)
            | RunWorkload::LongFork(options)
            | RunWorkload::WriteSkew(options)
            | RunWorkload::Queue(options)
            | RunWorkload::Lock(options)
            | RunWorkload::Driver(DriverWorkloadPlan { load: options })
            | RunWorkload::Sql(SqlWorkloadPlan { load: options, .. }) => options,
            RunWorkload::Mixed(mixed) => mixed.first_workload_mut().options_mut(),
        }
    }

    /// Returns the workload's name, as used in `--workload`.
    pub fn name(&self) -> &'static str {
        let transaction_name =
            || self.transaction_workload_kind().map(TransactionWorkloadKind::name);
        let name = self.object_workload_kind().map(WorkloadKind::name).or_else(transaction_name);
        name.unwrap_or(if matches!(self, RunWorkload::Driver(_)) { DRIVER_WORKLOAD } else { MIXED })
    }

    /// Returns the total number of clients in all parts.
    pub fn clients(&self) -> u32 {
        self.component_workloads().into_iter().map(|part| part.options().clients).sum()
    }

    /// Creates the request generator for this workload. Each group of clients gets
    /// `n_long_lived_keys` extra keys that stay in use for a whole fault phase.
    ///
    /// # Errors
    /// A message that names the invalid option.
    pub(crate) fn instantiate(&self, n_long_lived_keys: u32) -> Result<WorkloadInstance, String> {
        match self {
            RunWorkload::Mixed(mixed) => return mixed.instantiate(n_long_lived_keys),
            RunWorkload::Driver(_) => return Ok(WorkloadInstance::Mixed(Vec::new())),
            _ => {}
        }
        let options = self.options().clone();
        Ok(match (self.object_workload_kind(), self.transaction_workload_kind()) {
            (_, Some(kind)) => WorkloadInstance::Transactions(
                TransactionWorkload::new(kind, options)?
                    .with_sql_shape(self.sql_shape().cloned().unwrap_or_default())?
                    .with_long_lived_keys(n_long_lived_keys)?,
            ),
            (kind, None) => {
                let workload = Workload::new(kind.unwrap_or(WorkloadKind::Register), options)?;
                WorkloadInstance::Objects(workload.with_long_lived_keys(n_long_lived_keys)?)
            }
        })
    }

    /// Returns the functions that clients will invoke; empty unless this is a single-object
    /// workload.
    pub(crate) fn client_functions(&self) -> Vec<ClientFunction> {
        self.object_workload_kind().map(|kind| kind.functions(self.options())).unwrap_or_default()
    }

    /// Returns the operations that `system` declares and this workload sends.
    pub(crate) fn declared_operations(&self, system: &SystemPlan) -> Vec<OptionalOperation> {
        let mut operations = system.spec().declared_operations;
        operations.retain(|operation| operation.is_used_by(self.options()));
        operations
    }

    /// Checks that `system` supports all operations of this workload.
    ///
    /// # Errors
    /// A message that names the unsupported operation.
    pub(super) fn check_supported_by(&self, system: &SystemPlan) -> Result<(), String> {
        if let RunWorkload::Mixed(mixed) = self {
            return mixed.workloads().try_for_each(|part| part.check_supported_by(system));
        }
        let workload = self.name();
        let support = system.check_protocol_has(workload);
        support.map_err(|why| format!("cannot run the workload `{workload}`: {why}"))?;
        if self.sql_shape().is_some() {
            system.spec().sql?;
        }
        if self.transaction_workload_kind().is_some_and(TransactionWorkloadKind::is_single_op) {
            let support = system.spec().queues_and_locks;
            return support.map_err(|why| format!("cannot run the workload `{workload}`: {why}"));
        }
        if self.transaction_workload_kind().is_some() {
            let support = system.spec().transactions;
            return support
                .map_err(|why| format!("the workload `{workload}` needs transactions: {why}"));
        }
        let supported = system.spec().operations;
        match self.client_functions().into_iter().find(|f| !supported.contains(f)) {
            None => Ok(()),
            Some(function) => Err(system.explain_missing_operation(function, workload)),
        }
    }
}

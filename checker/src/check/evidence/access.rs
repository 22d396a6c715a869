//! Determines which objects an operation changes and reads, which is all that the evidence checks
//! need to know about a workload.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::history::History;
use crate::history::mark::MODEL;
use crate::history::micro_operations::accessed_keys;
use crate::history::operation::{OpFunction, Operation};
use crate::history::parts::{SEATS, WorkloadPart, workload_parts};
use crate::model::ModelChoice;

/// Name of the field that holds the [`ObjectKind`] in a header or in one of its workloads.
pub const OBJECTS_FIELD: &str = "objects";

/// The kind of objects that a workload uses, which determines the final reads that it needs. Every
/// workload and model has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ObjectKind {
    /// Keys that operations or transactions change, and that a read returns in full.
    Keys,
    /// Accounts that transfers change, and that a single read returns together.
    Accounts,
    /// Queues. The final read of a queue is its drain.
    Queues,
    /// Objects without a read, such as locks. They need no final read.
    Unreadable,
}

/// The objects that one operation changes and reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectAccess<'a> {
    /// The objects that the operation changes if it takes effect.
    pub changes: Vec<Cow<'a, str>>,
    /// The objects that the operation reads in full if it succeeds.
    pub reads: Vec<Cow<'a, str>>,
}

impl ObjectAccess<'_> {
    /// Returns whether the operation changes any object. All other operations count as reads.
    pub fn is_write(&self) -> bool {
        !self.changes.is_empty()
    }
}

impl ObjectKind {
    /// Returns the kind of a model's objects, for histories whose header does not give it.
    fn from_model(model: ModelChoice) -> ObjectKind {
        match model {
            ModelChoice::Register
            | ModelChoice::CasRegister
            | ModelChoice::Kv
            | ModelChoice::Counter
            | ModelChoice::PlainCounter
            | ModelChoice::TolerantCounter
            | ModelChoice::Set
            | ModelChoice::TolerantSet
            | ModelChoice::SetFull
            | ModelChoice::LongFork
            | ModelChoice::Upsert => ObjectKind::Keys,
            ModelChoice::Bank | ModelChoice::OverdraftBank => ObjectKind::Accounts,
            ModelChoice::Queue
            | ModelChoice::UnorderedQueue
            | ModelChoice::TotalQueue
            | ModelChoice::OrderedQueue => ObjectKind::Queues,
            ModelChoice::Mutex
            | ModelChoice::Lock
            | ModelChoice::OwnerLock
            | ModelChoice::ReentrantLock
            | ModelChoice::FencedLock
            | ModelChoice::ReentrantFencedLock
            | ModelChoice::Semaphore(_)
            | ModelChoice::UniqueIds
            | ModelChoice::Log
            | ModelChoice::Ledger => ObjectKind::Unreadable,
        }
    }

    /// Returns the kind that a header declares for a workload: directly, through a model, or
    /// through the workload's name.
    fn from_header_fields(workload: &str, fields: &Map<String, Value>) -> Option<ObjectKind> {
        let named = fields.get(OBJECTS_FIELD).and_then(|kind| ObjectKind::deserialize(kind).ok());
        let model = fields.get(MODEL).and_then(Value::as_str).unwrap_or(workload);
        named.or_else(|| ModelChoice::from_name(model).map(ObjectKind::from_model))
    }

    fn classify_access<'a>(self, history: &'a History, operation: &Operation) -> ObjectAccess<'a> {
        let object = || vec![Cow::Borrowed(history.key(operation).unwrap_or_default())];
        let changes = || ObjectAccess { changes: object(), reads: Vec::new() };
        let reads = || ObjectAccess { changes: Vec::new(), reads: object() };
        match (self, history.function(operation)) {
            (_, "txn") => {
                let micro_ops = history.value(operation.argument);
                let keys =
                    |read| accessed_keys(&micro_ops, read).into_iter().map(Cow::Owned).collect();
                ObjectAccess { changes: keys(false), reads: keys(true) }
            }
            (ObjectKind::Queues, "drain") => reads(),
            // These operations read only part of their object.
            (_, "dequeue" | "contains" | "poll") => ObjectAccess::default(),
            _ if operation.f == OpFunction::Read => reads(),
            _ => changes(),
        }
    }
}

/// The workloads of a history, with a mapping from operations to workloads.
#[derive(Debug)]
pub struct HistoryWorkloads<'a> {
    history: &'a History,
    /// The name and kind of each workload; never empty.
    entries: Vec<(String, ObjectKind)>,
    /// The clients of each workload, if there are several workloads.
    parts: Vec<WorkloadPart>,
    n_clients: u64,
}

impl<'a> HistoryWorkloads<'a> {
    /// Reads the workloads from the header, or infers one from the operations if there is no
    /// header.
    pub fn from_history(history: &'a History) -> HistoryWorkloads<'a> {
        let header = history.header.as_ref();
        let parts = header.and_then(workload_parts).unwrap_or_default();
        let n_clients = header.and_then(|header| header.extra.get(SEATS)?.as_u64()).unwrap_or(1);
        let to_entry = |part: &WorkloadPart| {
            let kind = ObjectKind::from_header_fields(&part.workload, &part.says);
            (part.workload.clone(), kind.unwrap_or(ObjectKind::Keys))
        };
        let mut entries: Vec<(String, ObjectKind)> = parts.iter().map(to_entry).collect();
        if entries.is_empty() {
            let kind =
                header.and_then(|it| ObjectKind::from_header_fields(&it.workload, &it.extra));
            let kind = kind.unwrap_or_else(|| ObjectKind::from_model(ModelChoice::infer(history)));
            entries.push((header.map(|header| header.workload.clone()).unwrap_or_default(), kind));
        }
        HistoryWorkloads { history, entries, parts, n_clients }
    }

    /// Returns the objects that `operation` changes and reads.
    pub fn object_access(&self, operation: &Operation) -> ObjectAccess<'a> {
        self.entries[self.workload_index(operation)].1.classify_access(self.history, operation)
    }

    /// Returns the name and object kind of each workload.
    pub(super) fn entries(&self) -> &[(String, ObjectKind)] {
        &self.entries
    }

    /// Returns the index of the operation's workload in [`HistoryWorkloads::entries`].
    pub(super) fn workload_index(&self, operation: &Operation) -> usize {
        self.parts
            .iter()
            .position(|part| part.owns_process(operation.process, self.n_clients))
            .unwrap_or(0)
    }
}

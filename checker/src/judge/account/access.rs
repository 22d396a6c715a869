//! Determines which objects an operation changes and reads, which is all that the evidence checks
//! need to know about a workload.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::history::History;
use crate::history::mark::MODEL;
use crate::history::micro_operations::keys_of;
use crate::history::operation::{Function, Operation};
use crate::history::parts::{Part, SEATS, parts};
use crate::model::ModelChoice;

/// Name of the field that holds the [`ObjectKind`] in a header or in one of its workloads.
pub const OBJECTS: &str = "objects";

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
pub struct Access<'a> {
    /// The objects that the operation changes if it takes effect.
    pub changes: Vec<Cow<'a, str>>,
    /// The objects that the operation reads in full if it succeeds.
    pub reads: Vec<Cow<'a, str>>,
}

impl Access<'_> {
    /// Returns whether the operation changes any object. All other operations count as reads.
    pub fn is_write(&self) -> bool {
        !self.changes.is_empty()
    }
}

impl ObjectKind {
    /// Returns the kind of a model's objects, for histories whose header does not give it.
    fn of_model(model: ModelChoice) -> ObjectKind {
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
    fn declared(workload: &str, fields: &Map<String, Value>) -> Option<ObjectKind> {
        let named = fields.get(OBJECTS).and_then(|kind| ObjectKind::deserialize(kind).ok());
        let model = fields.get(MODEL).and_then(Value::as_str).unwrap_or(workload);
        named.or_else(|| ModelChoice::named(model).map(ObjectKind::of_model))
    }

    fn access<'a>(self, history: &'a History, operation: &Operation) -> Access<'a> {
        let object = || vec![Cow::Borrowed(history.key(operation).unwrap_or_default())];
        let changes = || Access { changes: object(), reads: Vec::new() };
        let reads = || Access { changes: Vec::new(), reads: object() };
        match (self, history.function(operation)) {
            (_, "txn") => {
                let steps = history.value(operation.argument);
                let keys = |read| keys_of(&steps, read).into_iter().map(Cow::Owned).collect();
                Access { changes: keys(false), reads: keys(true) }
            }
            (ObjectKind::Queues, "drain") => reads(),
            // These operations read only part of their object.
            (_, "dequeue" | "contains" | "poll") => Access::default(),
            _ if operation.f == Function::Read => reads(),
            _ => changes(),
        }
    }
}

/// The workloads of a history, with a mapping from operations to workloads.
#[derive(Debug)]
pub struct Workloads<'a> {
    history: &'a History,
    /// The name and kind of each workload; never empty.
    all: Vec<(String, ObjectKind)>,
    /// The clients of each workload, if there are several workloads.
    parts: Vec<Part>,
    n_seats: u64,
}

impl<'a> Workloads<'a> {
    /// Reads the workloads from the header, or infers one from the operations if there is no
    /// header.
    pub fn of(history: &'a History) -> Workloads<'a> {
        let header = history.header.as_ref();
        let parts = header.and_then(parts).unwrap_or_default();
        let n_seats = header.and_then(|header| header.extra.get(SEATS)?.as_u64()).unwrap_or(1);
        let of_part = |part: &Part| {
            let kind = ObjectKind::declared(&part.workload, &part.says);
            (part.workload.clone(), kind.unwrap_or(ObjectKind::Keys))
        };
        let mut all: Vec<(String, ObjectKind)> = parts.iter().map(of_part).collect();
        if all.is_empty() {
            let kind = header.and_then(|it| ObjectKind::declared(&it.workload, &it.extra));
            let kind = kind.unwrap_or_else(|| ObjectKind::of_model(ModelChoice::guessed(history)));
            all.push((header.map(|header| header.workload.clone()).unwrap_or_default(), kind));
        }
        Workloads { history, all, parts, n_seats }
    }

    /// Returns the objects that `operation` changes and reads.
    pub fn access(&self, operation: &Operation) -> Access<'a> {
        self.all[self.index_of(operation)].1.access(self.history, operation)
    }

    /// Returns the name and object kind of each workload.
    pub(super) fn all(&self) -> &[(String, ObjectKind)] {
        &self.all
    }

    /// Returns the index of the operation's workload in [`HistoryWorkloads::entries`].
    pub(super) fn index_of(&self, operation: &Operation) -> usize {
        self.parts.iter().position(|part| part.has(operation.process, self.n_seats)).unwrap_or(0)
    }
}

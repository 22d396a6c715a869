//! Determines which objects an operation changes and reads, which is all that the evidence checks
//! need to know about a workload.

use std::borrow::Cow;

use crate::history::History;
use crate::history::mark::{ConcurrentWorkload, ObjectKind, WorkloadSettings};
use crate::history::micro_operations::{MicroOpKind, SQL_FUNCTION, parse_known_micro_ops};
use crate::history::operation::{OpFunction, Operation};
use crate::model::ModelChoice;

/// The objects, such as keys or queues, that one operation writes and reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadWriteSet<'a> {
    /// The objects that the operation changes if it takes effect.
    pub changes: Vec<Cow<'a, str>>,
    /// The objects that the operation reads in full if it succeeds.
    pub reads: Vec<Cow<'a, str>>,
}

impl ReadWriteSet<'_> {
    /// Returns whether the operation changes any object. All other operations count as reads.
    pub fn is_write(&self) -> bool {
        !self.changes.is_empty()
    }
}

/// Returns the kind of data that `model` describes, such as accounts for the bank model. Used
/// when the history's header declares no kind.
fn kind_of_model(model: ModelChoice) -> ObjectKind {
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
        | ModelChoice::WeakRegister(_)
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

/// Determines a workload's kind of data from its fields in the history header. Uses the
/// `objects` field if present. Otherwise derives the kind from the declared model or, if none
/// is declared, from the workload's name.
fn declared_kind(workload: &str, settings: &WorkloadSettings) -> Option<ObjectKind> {
    let model = settings.model.as_deref().unwrap_or(workload);
    settings.objects.or_else(|| ModelChoice::from_name(model).map(kind_of_model))
}

fn classify_access<'a>(
    kind: ObjectKind,
    history: &'a History,
    operation: &Operation,
) -> ReadWriteSet<'a> {
    let object = || vec![Cow::Borrowed(history.key(operation).unwrap_or_default())];
    let changes = || ReadWriteSet { changes: object(), reads: Vec::new() };
    let reads = || ReadWriteSet { changes: Vec::new(), reads: object() };
    match (kind, history.function(operation)) {
        (_, "txn") => match history.value(operation.argument) {
            Cow::Borrowed(json) => access_of_transaction(json, Cow::Borrowed),
            Cow::Owned(json) => access_of_transaction(&json, |key| key.to_owned().into()),
        },
        // Only a final read selects all rows of its group.
        (_, SQL_FUNCTION) => match &*history.value(operation.argument) {
            statements if statements.contains("\"w\":") => changes(),
            statements if statements.contains("\"final\":true") => reads(),
            _ => ReadWriteSet::default(),
        },
        (ObjectKind::Queues, "drain") => reads(),
        // These operations read only part of their object.
        (_, "dequeue" | "contains" | "poll") => ReadWriteSet::default(),
        _ if operation.f == OpFunction::Read => reads(),
        _ => changes(),
    }
}

/// `keep` gives a key of `json` the lifetime of the result.
fn access_of_transaction<'a, 'j>(
    json: &'j str,
    keep: impl Fn(&'j str) -> Cow<'a, str>,
) -> ReadWriteSet<'a> {
    let mut access = ReadWriteSet::default();
    for [f, key, _] in parse_known_micro_ops(json).unwrap_or_default() {
        let key = keep(key.trim_matches('"'));
        match MicroOpKind::from_json(f) {
            Some(MicroOpKind::Read) => access.reads.push(key),
            _ => access.changes.push(key),
        }
    }
    access
}

/// The workloads of a history, with a mapping from operations to workloads.
#[derive(Debug)]
pub struct WorkloadTable<'a> {
    history: &'a History,
    /// The name and kind of each workload; never empty.
    entries: Vec<(String, ObjectKind)>,
    /// The header's description of each workload, including which clients ran it. Empty unless the
    /// run had several workloads.
    parts: &'a [ConcurrentWorkload],
    n_clients: u64,
}

impl<'a> WorkloadTable<'a> {
    /// Builds the table from the history's header. Without a header, assumes a single workload and
    /// infers its kind from the operations.
    pub fn from_history(history: &'a History) -> WorkloadTable<'a> {
        let header = history.header.as_ref();
        let parts = header.and_then(|it| it.workload_parts()).unwrap_or_default();
        let n_clients = header.and_then(|header| header.seats).unwrap_or(1);
        let to_entry = |part: &ConcurrentWorkload| {
            let kind = declared_kind(&part.workload, &part.settings);
            (part.workload.clone(), kind.unwrap_or(ObjectKind::Keys))
        };
        let mut entries: Vec<(String, ObjectKind)> = parts.iter().map(to_entry).collect();
        if entries.is_empty() {
            let kind = header.and_then(|it| declared_kind(&it.workload, &it.settings));
            let kind = kind.unwrap_or_else(|| kind_of_model(ModelChoice::infer(history)));
            entries.push((header.map(|header| header.workload.clone()).unwrap_or_default(), kind));
        }
        WorkloadTable { history, entries, parts, n_clients }
    }

    /// Returns the objects that `operation` changes and reads.
    pub fn object_access(&self, operation: &Operation) -> ReadWriteSet<'a> {
        classify_access(self.entries[self.workload_index(operation)].1, self.history, operation)
    }

    /// Returns the name and object kind of each workload.
    pub(in crate::check) fn entries(&self) -> &[(String, ObjectKind)] {
        &self.entries
    }

    /// Returns whether the user named `workload` as one of several.
    pub(super) fn is_named(&self, workload: &str) -> bool {
        self.parts.iter().any(|part| part.named && part.workload == workload)
    }

    /// Returns the index of the operation's workload in [`WorkloadTable::entries`].
    pub(in crate::check) fn workload_index(&self, operation: &Operation) -> usize {
        self.parts
            .iter()
            .position(|part| part.is_run_by_process(operation.process, self.n_clients))
            .unwrap_or(0)
    }
}

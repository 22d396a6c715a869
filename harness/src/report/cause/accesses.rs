//! Lists what each operation wrote to, or found in, one register. An element of a set is treated
//! as a register that an add sets and a remove deletes.

use std::collections::HashMap;

use squall_checker::check::ModelCheckReport;
use squall_checker::history::History;
use squall_checker::history::operation::{MISMATCH, OpFunction, Operation, Outcome};
use squall_checker::history::values::ValueId;
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::model::{ModelChoice, ModelValue};

/// Maximum number of a witness's set elements that are examined. Each takes a pass over all reads.
const ELEMENTS_MAX: usize = 3;

/// One operation's effect on a register. [`ValueId::NULL`] stands for no value.
#[derive(Debug, Clone, Copy)]
pub(super) struct RegisterAccess<'a> {
    pub(super) operation: &'a Operation,
    /// The value that the operation wrote, or may have written if its outcome is unknown.
    pub(super) wrote: Option<ValueId>,
    pub(super) saw: Option<ValueId>,
    /// The expected value of a compare-and-set that found another value and did not report it.
    pub(super) missed: Option<ValueId>,
}

/// All accesses of one register or set element, in invocation order.
pub(super) struct RegisterAccesses<'a> {
    pub(super) history: &'a History,
    /// The element, if the object is a set.
    pub(super) element: Option<ValueId>,
    pub(super) all: Vec<RegisterAccess<'a>>,
    /// The writes of each value. Each has its index in `all`, and a time from which that write and
    /// all earlier writes of the value had certainly taken effect.
    writes: HashMap<ValueId, Vec<(usize, u64)>>,
}

/// Returns the accesses of the register, or of each set element, that `witness` is about. The list
/// is empty for other objects, and if the history may not show every change of the object.
pub(super) fn accesses_of_witness<'a>(
    history: &'a History,
    examination: &ModelCheckReport,
    witness: &LinearizabilityWitness,
    cited: &[&Operation],
) -> Vec<RegisterAccesses<'a>> {
    let Some(key) = cited.first().map(|operation| operation.key) else { return Vec::new() };
    if examination.uses_external_model() || history.unexportable_field().is_some() {
        return Vec::new();
    }
    let on_key = || history.operations.iter().filter(move |operation| operation.key == key);
    if matches!(
        examination.model,
        ModelChoice::Set | ModelChoice::TolerantSet | ModelChoice::SetFull
    ) {
        let changes = cited.iter().filter(|it| history.function(it) != "read");
        let mut elements: Vec<ValueId> = changes.map(|it| it.argument).collect();
        elements.dedup();
        let accesses = elements.into_iter().take(ELEMENTS_MAX).map(|element| {
            let all = on_key().filter_map(|operation| set_access(history, operation, element));
            RegisterAccesses::new(history, Some(element), all.collect())
        });
        return accesses.collect();
    }
    let is_plain = |operation: &Operation| !matches!(operation.f, OpFunction::Other(_));
    let is_register = witness.heart.is_none()
        || examination.model.register_guarantees().is_some()
        || examination.model == ModelChoice::Kv && history.operations.iter().all(is_plain);
    is_register.then(|| RegisterAccesses::from_register(history, on_key())).into_iter().collect()
}

fn register_access<'a>(history: &History, operation: &'a Operation) -> RegisterAccess<'a> {
    let mut access = RegisterAccess { operation, wrote: None, saw: None, missed: None };
    let pair = history.values.pair(operation.argument);
    match (operation.f, operation.outcome) {
        (OpFunction::Read, Outcome::Ok) => {
            access.saw = Some(operation.observed().unwrap_or(ValueId::NULL));
        }
        (OpFunction::Write, Outcome::Ok | Outcome::Unknown) => {
            access.wrote = Some(operation.argument);
        }
        (OpFunction::Cas, Outcome::Ok) => (access.saw, access.wrote) = pair.unzip(),
        (OpFunction::Cas, Outcome::Unknown) => access.wrote = pair.unzip().1,
        (OpFunction::Cas, Outcome::Fail) => {
            access.saw = operation.observed();
            let is_mismatch = history.error_kind(operation).is_none_or(|kind| kind == MISMATCH);
            access.missed = pair.unzip().0.filter(|_| is_mismatch && access.saw.is_none());
        }
        _ => {}
    }
    access
}

fn set_access<'a>(
    history: &History,
    operation: &'a Operation,
    element: ValueId,
) -> Option<RegisterAccess<'a>> {
    let value = |is_present: bool| Some(if is_present { element } else { ValueId::NULL });
    let result = || Some(ModelValue::from_id(history, operation.observed()?));
    let (wrote, saw) = match (history.function(operation), operation.outcome) {
        (_, Outcome::Fail) => return None,
        ("read", Outcome::Ok) => {
            let members = result()?.members().unwrap_or_default();
            (None, value(members.contains(&ModelValue::from_id(history, element))))
        }
        _ if operation.argument != element => return None,
        ("add" | "broadcast", _) => (value(true), None),
        ("remove", _) => (value(false), None),
        ("contains", Outcome::Ok) => {
            let result = result()?;
            (None, value(result.boolean().or(result.integer().map(|it| it == 1))?))
        }
        _ => return None,
    };
    Some(RegisterAccess { operation, wrote, saw, missed: None })
}

impl<'a> RegisterAccesses<'a> {
    pub(super) fn from_register(
        history: &'a History,
        operations: impl Iterator<Item = &'a Operation>,
    ) -> RegisterAccesses<'a> {
        let all = operations.map(|operation| register_access(history, operation));
        RegisterAccesses::new(history, None, all.collect())
    }

    fn new(
        history: &'a History,
        element: Option<ValueId>,
        mut all: Vec<RegisterAccess<'a>>,
    ) -> RegisterAccesses<'a> {
        all.sort_by_key(|access| access.operation.invoked_ns);
        let mut accesses = RegisterAccesses { history, element, all, writes: HashMap::new() };
        let mut writes: HashMap<ValueId, Vec<(usize, u64)>> = HashMap::new();
        for (index, access) in accesses.all.iter().enumerate() {
            if let Some(value) = access.wrote {
                let same = writes.entry(value).or_default();
                let earlier_ns = same.last().map_or(0, |&(_, settled_ns)| settled_ns);
                same.push((index, accesses.over_ns(access).max(earlier_ns)));
            }
        }
        // A value that is written once has taken effect as soon as any client has seen it.
        for access in &accesses.all {
            let value = access.saw.filter(|value| *value != ValueId::NULL);
            if let Some([(_, settled_ns)]) =
                value.and_then(|value| writes.get_mut(&value)).map(Vec::as_mut_slice)
            {
                *settled_ns = accesses.over_ns(access).min(*settled_ns);
            }
        }
        accesses.writes = writes;
        accesses
    }

    /// Returns the earliest invocation time of an operation that certainly follows `access`.
    pub(super) fn over_ns(&self, access: &RegisterAccess<'_>) -> u64 {
        let returned_ns = access.operation.returned_ns().unwrap_or(u64::MAX);
        returned_ns.saturating_add(self.history.clock_error_ns()).saturating_add(1)
    }

    /// Returns whether `first` returned before `then` was invoked.
    pub(super) fn precedes(&self, first: &RegisterAccess<'_>, then: &RegisterAccess<'_>) -> bool {
        self.over_ns(first) <= then.operation.invoked_ns
    }

    pub(super) fn writes_of(&self, value: ValueId) -> impl Iterator<Item = &RegisterAccess<'a>> {
        self.writes.get(&value).into_iter().flatten().map(|&(index, _)| &self.all[index])
    }

    /// Returns the write of `value` if nothing else can have put that value into the register.
    pub(super) fn only_write_of(&self, value: ValueId) -> Option<&RegisterAccess<'a>> {
        let mut writes = self.writes_of(value);
        writes.next().filter(|_| writes.next().is_none() && value != ValueId::NULL)
    }

    /// Returns whether the value that `read` found is certainly older than the one that `newer`
    /// wrote or found.
    pub(super) fn saw_older_value(
        &self,
        read: &RegisterAccess<'_>,
        newer: &RegisterAccess<'_>,
    ) -> bool {
        let Some(new) = newer.wrote.or(newer.saw) else { return false };
        let Some(old) = read.saw.filter(|old| *old != new) else {
            let is_irrelevant = |other: &RegisterAccess<'_>| {
                other.wrote.is_none_or(|value| value == new)
                    || self.precedes(other, newer)
                    || self.precedes(read, other)
            };
            return read.missed == Some(new) && self.all.iter().all(is_irrelevant);
        };
        if newer.saw == Some(old) && self.only_write_of(old).is_some() {
            return true;
        }
        self.settled_ns(read).is_some_and(|settled_ns| settled_ns <= newer.operation.invoked_ns)
    }

    /// Returns the time by which every write that can have given `read` its value had taken effect,
    /// or `None` if there is no such write.
    pub(super) fn settled_ns(&self, read: &RegisterAccess<'_>) -> Option<u64> {
        let value = read.saw?;
        let writes = self.writes.get(&value).map_or(&[][..], Vec::as_slice);
        let n_begun = writes.partition_point(|&(index, _)| !self.precedes(read, &self.all[index]));
        let last = writes[..n_begun].last().map(|&(_, settled_ns)| settled_ns);
        last.or((value == ValueId::NULL).then_some(0))
    }
}

//! Lists what each operation did to each register, set and list of a checked history.

use std::borrow::Cow;
use std::cell::OnceCell;

use rustc_hash::FxHashMap;

use super::loss::{NodeWithdrawals, find_withdrawals};
use super::register::ValueWrites;
use crate::check::mixed::WorkloadScope;
use crate::history::History;
use crate::history::interval::interval;
use crate::history::micro_operations::{MicroOpKind, parse_known_micro_ops};
use crate::history::names::NameTable;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::register_effect::RegisterEffect;
use crate::history::values::{ValueId, ValueTable};
use crate::invariants::is_invariant;
use crate::linearizability::LinearizabilityWitness;
use crate::model::{ModelChoice, ModelValue};
use crate::sorting::LightSort as _;

/// What an operation does to one object, if it takes place. A read of a set or list observes all
/// elements as one value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Value(RegisterEffect),
    Add(ValueId),
    Remove(ValueId),
    Contains(ValueId, bool),
}

const UNSUPPORTED: Effect = Effect::Value(RegisterEffect::Unsupported);

/// One operation's effect on one object, and the interval in which it may have had it.
#[derive(Debug, Clone, Copy)]
pub(super) struct ObjectAccess<'a> {
    pub(super) operation: &'a Operation,
    pub(super) effect: Effect,
    pub(super) start_ns: i64,
    pub(super) end_ns: i64,
}

impl ObjectAccess<'_> {
    pub(super) fn is_ok(&self) -> bool {
        self.operation.outcome == Outcome::Ok
    }

    /// Returns the value that the operation wrote, or may have written if its outcome is unknown.
    pub(super) fn wrote(&self) -> Option<ValueId> {
        let Effect::Value(effect) = self.effect else { return None };
        effect.written()
    }

    pub(super) fn saw(&self) -> Option<ValueId> {
        let Effect::Value(effect) = self.effect else { return None };
        effect.observed().filter(|_| self.operation.outcome != Outcome::Unknown)
    }

    /// Returns whether the operation is a successful read that leaves the object as it is.
    pub(super) fn is_plain_read(&self) -> bool {
        self.is_ok() && matches!(self.effect, Effect::Value(RegisterEffect::Observed(_)))
    }

    pub(super) fn precedes(&self, then: &ObjectAccess<'_>) -> bool {
        self.end_ns < then.start_ns
    }

    pub(super) fn is(&self, operation: &Operation) -> bool {
        std::ptr::eq(self.operation, operation)
    }
}

/// A register, set or list, with its accesses in invocation order.
pub(super) struct DataObject<'a> {
    /// The index of its key in [`DataObjects::keys`].
    pub(super) key: Option<usize>,
    /// The index of its workload.
    pub(super) workload: usize,
    pub(super) accesses: Vec<ObjectAccess<'a>>,
    pub(super) is_collection: bool,
    pub(super) has_transactions: bool,
    pub(super) writes: OnceCell<ValueWrites>,
}

/// The objects of a history whose changes are all known.
pub(super) struct DataObjects<'a> {
    pub(super) history: &'a History,
    pub(super) all: Vec<DataObject<'a>>,
    /// Whether other objects were left out.
    pub(super) has_others: bool,
    /// Whether all successful reads follow all other operations, as in Jepsen's `set` workload.
    pub(super) reads_come_last: bool,
    /// Whether sets are checked as `durable`, which takes the last read of each session.
    pub(super) compares_sessions: bool,
    pub(super) withdrawals: NodeWithdrawals,
    /// The history's tables, with the keys and values inside transactions.
    keys: Cow<'a, NameTable>,
    values: Cow<'a, ValueTable>,
    /// The position in `all` of each workload's key.
    positions: FxHashMap<(usize, Option<usize>), usize>,
}

impl<'a> DataObjects<'a> {
    pub(super) fn new(history: &'a History, workloads: &[WorkloadScope<'_>]) -> DataObjects<'a> {
        let is_read = |it: &&Operation| it.f == OpFunction::Read;
        let mut rest =
            history.operations.iter().skip_while(|it| !is_read(it) || it.outcome != Outcome::Ok);
        let mut objects = DataObjects {
            reads_come_last: rest.all(|it| is_read(&it)),
            compares_sessions: workloads
                .iter()
                .any(|it| matches!(it.options.model, Some(ModelChoice::WeakRegister(_)))),
            history,
            all: Vec::new(),
            has_others: false,
            withdrawals: find_withdrawals(history),
            keys: Cow::Borrowed(&history.keys),
            values: Cow::Borrowed(&history.values),
            positions: FxHashMap::default(),
        };
        let mut is_counted: Vec<bool> = workloads.iter().map(|it| is_countable(it.model)).collect();
        let mut doubts = history.doubts.iter().map(|it| it.place).collect::<Vec<_>>();
        doubts.light_sort();
        for (place, operation) in history.operations.iter().enumerate() {
            let workload = workloads.iter().position(|it| it.ran(operation));
            let Some(workload) = workload.filter(|it| is_counted[*it]) else {
                objects.has_others = true;
                continue;
            };
            let effect = match doubts.binary_search(&place) {
                Ok(_) => UNSUPPORTED,
                Err(_) if history.function(operation) == "txn" => {
                    is_counted[workload] = objects.add_transaction(workload, operation).is_some();
                    continue;
                }
                Err(_) => interpret(history, workloads[workload].model, operation),
            };
            // An unknown operation without a key may have changed any object.
            is_counted[workload] = effect != UNSUPPORTED || operation.key.is_some();
            objects.add(workload, operation.key.map(|it| it.index()), operation, effect);
        }
        let n_all = objects.all.len();
        objects.all.retain_mut(|object| {
            let has = |test: fn(&ObjectAccess<'_>) -> bool| object.accesses.iter().any(test);
            object.is_collection = is_set(workloads[object.workload].model)
                || has(|it| !matches!(it.effect, Effect::Value(_)));
            let is_mixed = object.is_collection && has(|it| it.wrote().is_some());
            let is_known = !is_mixed && !has(|it| it.effect == UNSUPPORTED);
            if !object.accesses.is_sorted_by_key(|it| it.start_ns) {
                object.accesses.light_sort_by_key(|it| it.start_ns);
            }
            is_known && is_counted[object.workload]
        });
        objects.has_others |= objects.all.len() < n_all || is_counted.contains(&false);
        objects
    }

    fn object(&mut self, workload: usize, key: Option<usize>) -> &mut DataObject<'a> {
        let position = *self.positions.entry((workload, key)).or_insert(self.all.len());
        if position == self.all.len() {
            let (accesses, writes) = (Vec::new(), OnceCell::new());
            let (is_collection, has_transactions) = (false, false);
            self.all.push(DataObject {
                key,
                workload,
                accesses,
                is_collection,
                has_transactions,
                writes,
            });
        }
        &mut self.all[position]
    }

    fn add(
        &mut self,
        workload: usize,
        key: Option<usize>,
        operation: &'a Operation,
        effect: Effect,
    ) {
        let (start_ns, end_ns) = interval(self.history, operation);
        self.object(workload, key).accesses.push(ObjectAccess {
            operation,
            effect,
            start_ns,
            end_ns,
        });
    }

    /// Adds what others can see of a transaction: the first read and the last write of a register,
    /// and all steps on a list. Returns `None` if its steps are not understood.
    fn add_transaction(&mut self, workload: usize, operation: &'a Operation) -> Option<()> {
        let (history, is_ok) = (self.history, operation.outcome == Outcome::Ok);
        let result = operation.observed().filter(|it| is_ok && *it != ValueId::NULL);
        let text = history.value(result.unwrap_or(operation.argument));
        if operation.outcome == Outcome::Fail || text == "[]" {
            return Some(());
        }
        for [f, key, value] in parse_known_micro_ops(&text)? {
            let name = if key.starts_with('"') { &ModelValue::from_json(key).name() } else { key };
            let key = Some(self.keys.to_mut().intern(name));
            let value = self.values.to_mut().intern(value).ok()?;
            let wrote = |value| Effect::Value(RegisterEffect::Wrote(value));
            let effect = match MicroOpKind::from_json(f)? {
                MicroOpKind::Read if result.is_none() => continue,
                MicroOpKind::Read => Effect::Value(RegisterEffect::Observed(value)),
                MicroOpKind::Write => wrote(value),
                MicroOpKind::Delete if history.initial.is_none() => wrote(ValueId::NULL),
                MicroOpKind::Append => Effect::Add(value),
                MicroOpKind::Delete | MicroOpKind::Add => UNSUPPORTED,
            };
            let object = self.object(workload, key);
            object.has_transactions = true;
            let own = object.accesses.last_mut().filter(|it| it.is(operation));
            match (own.filter(|it| it.saw().or(it.wrote()).is_some()), effect) {
                (Some(own), Effect::Value(RegisterEffect::Wrote(new))) => {
                    let replaced = own.saw().map(|old| RegisterEffect::Replaced(old, new));
                    own.effect = replaced.map_or(effect, Effect::Value);
                }
                (Some(_), Effect::Value(RegisterEffect::Observed(_))) => {}
                _ => self.add(workload, key, operation, effect),
            }
        }
        Some(())
    }

    pub(super) fn key_name(&self, object: &DataObject<'_>) -> Option<&str> {
        self.keys.get(object.key?)
    }

    /// Returns the position of the object that `witness` is about.
    pub(super) fn position_of(&self, witness: &LinearizabilityWitness) -> Option<usize> {
        let (key, last) = (witness.object_type_and_name().1, *witness.cited(self.history).last()?);
        let has_key =
            |it: &DataObject<'_>| [key, witness.key.as_deref()].contains(&self.key_name(it));
        self.all.iter().position(|it| has_key(it) && it.accesses.iter().any(|it| it.is(last)))
    }

    pub(super) fn value(&self, value: ValueId) -> ModelValue {
        let text = || ModelValue::from_json(&self.values.text(value));
        value.integer().map_or_else(text, ModelValue::Integer)
    }

    /// Returns a value as the file has it.
    pub(super) fn display(&self, value: &ModelValue) -> String {
        self.history.display_json(&value.to_string()).into_owned()
    }

    /// Returns the elements that a read of a set or list returned. Under a `model` that checks only
    /// final reads, null may mean that the client did not record them.
    pub(super) fn elements(
        &self,
        read: &ObjectAccess<'_>,
        model: ModelChoice,
    ) -> Option<Vec<ModelValue>> {
        match read.saw()? {
            ValueId::NULL => (!is_invariant(model)).then(Vec::new),
            value => ModelValue::members_of_json(&self.values.text(value)),
        }
    }
}

fn is_set(model: ModelChoice) -> bool {
    matches!(model, ModelChoice::Set | ModelChoice::TolerantSet | ModelChoice::SetFull)
}

fn is_countable(model: ModelChoice) -> bool {
    is_set(model)
        || model.is_register()
        || matches!(model, ModelChoice::Kv | ModelChoice::WeakRegister(_))
}

/// Interprets an operation on one key.
fn interpret(history: &History, model: ModelChoice, operation: &Operation) -> Effect {
    if !matches!(operation.f, OpFunction::Other(_)) {
        return Effect::Value(RegisterEffect::from_operation(history, operation));
    }
    let element = operation.argument;
    match (history.function(operation), operation.outcome) {
        (_, Outcome::Fail) | ("contains", Outcome::Unknown) => {
            Effect::Value(RegisterEffect::NoEffect)
        }
        // An append of a string is a concatenation.
        ("append", _) if !history.value(element).starts_with('"') => Effect::Add(element),
        _ if !is_set(model) => UNSUPPORTED,
        ("add" | "broadcast", _) => Effect::Add(element),
        ("remove", _) => Effect::Remove(element),
        ("contains", _) => match operation.observed().map(|it| history.value(it)).as_deref() {
            Some("true" | "1") => Effect::Contains(element, true),
            Some("false" | "0") => Effect::Contains(element, false),
            _ => UNSUPPORTED,
        },
        _ => UNSUPPORTED,
    }
}

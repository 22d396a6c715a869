//! Proves each kind of damage with a counterexample, and makes the worst one that of the verdict.
//!
//! A check stops at its earliest violation, which is often a harmless stale read.

use std::collections::BTreeMap;

use rustc_hash::FxHashSet;

use super::fate::FollowedWrite;
use super::objects::{DataObject, DataObjects, Effect, ObjectAccess};
use super::{Damage, DamageExample, DamageKind, MissOutcome, shows_all_changes, written_value};
use crate::check::linearizable::CheckOptions;
use crate::check::mixed::{WorkloadScope, checked_workloads};
use crate::check::{CheckAssumptions, CheckResult};
use crate::escape::printable;
use crate::finding::Rule;
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::edn::json::json_to_edn_text;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::register_effect::attempted_value;
use crate::invariants::is_invariant;
use crate::invariants::object::ObjectHistory;
use crate::invariants::{
    InvariantRule, InvariantViolation, OperationFormatter, WitnessOperation, kept_guarantees,
};
use crate::linearizability::{LinearizabilityWitness, ObjectResult, check_register_operations};
use crate::model::{ModelChoice, ModelValue, RegisterGuarantees};
use crate::parallel;
use crate::transactions::IsolationLevel;
use crate::verdict::Verdict;

/// The longest history whose weaker guarantees are checked. That triples the memory of a check.
const WEAKER_CHECK_OPERATIONS_MAX: usize = 3_000_000;

/// The most operations of a counterexample that are looked up among the stale reads.
const CITED_MAX: usize = 16;

const VALUE_CHARS_MAX: usize = 40;

/// The proof of one kind of damage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamageCounterexample {
    /// The kind.
    pub kind: DamageKind,
    /// The value that was missed, or that nobody wrote, as JSON text.
    pub value: String,
    /// Its operations and its explanation.
    pub witness: LinearizabilityWitness,
    /// Whether it is also the counterexample of the verdict.
    pub is_decisive: bool,
}

/// What an invalid history shows beyond its verdict.
#[derive(Debug, Default)]
pub struct ViolationAccount<'a> {
    /// The damage in the whole history.
    pub damage: Damage<'a>,
    /// One counterexample for each kind of damage, the worst first.
    pub counterexamples: Vec<DamageCounterexample>,
    /// The write that the counterexample of the verdict misses.
    pub followed: Option<FollowedWrite<'a>>,
    /// If registers are not linearizable, the weaker guarantees that they kept, if any.
    pub weaker_guarantees: Option<Option<RegisterGuarantees>>,
    /// The kinds of damage to the objects of each workload.
    damage_by_workload: Vec<Vec<DamageKind>>,
}

impl ViolationAccount<'_> {
    /// Returns the damage behind each violation of client operations in `result`, by the position
    /// of its finding. `result` is that of a check of `history` with `config`.
    pub fn damage_by_finding(
        &self,
        history: &History,
        result: &CheckResult,
        config: &CheckOptions<'_>,
    ) -> BTreeMap<usize, Vec<DamageKind>> {
        let mut all = BTreeMap::new();
        if result.verdict != Verdict::Invalid {
            return all;
        }
        let workloads = checked_workloads(history, config, result.examination.model);
        for (index, workload) in workloads.iter().enumerate() {
            let Some(position) = workload.violation(result) else { continue };
            let is_isolation = result.findings[position].rule == Rule::Isolation;
            if workload.is_alone() && !is_isolation && result.witness.is_none() {
                continue;
            }
            let mut damage = self.damage_by_workload.get(index).cloned().unwrap_or_default();
            let guarantees = workload.model.register_guarantees();
            if guarantees.is_some_and(|it| !it.implies(RegisterGuarantees::DURABLE)) {
                damage.retain(|it| *it != DamageKind::LostWrite);
            }
            all.insert(position, damage);
        }
        all
    }
}

/// Counts and proves the damage in `history`, which a check with `config` and `level` found to be
/// invalid. Replaces the counterexample of `result` if another shows a worse violation.
pub fn explain_violation<'a>(
    history: &'a History,
    result: &mut CheckResult,
    (config, level): (&CheckOptions<'_>, Option<IsolationLevel>),
    initial_state_unknown: bool,
) -> ViolationAccount<'a> {
    let is_understood = !result.examination.uses_external_model() && shows_all_changes(history);
    if result.verdict != Verdict::Invalid || !is_understood {
        return ViolationAccount::default();
    }
    let assumptions = CheckAssumptions { level, initial_state_unknown, ..Default::default() };
    let workloads = checked_workloads(history, config, result.examination.model);
    let count = || {
        let mut objects = DataObjects::new(history, &workloads);
        // Whatever the budget, the object of the verdict is examined.
        let first = result.witness.as_ref().and_then(|it| objects.position_of(it));
        first.inspect(|first| objects.all.swap(0, *first));
        let stop = config.options.stop;
        let damage = Damage::from_objects(&objects, &workloads, initial_state_unknown, stop);
        (objects, damage)
    };
    let threads = parallel::effective_threads(config.options.threads, history.operations.len());
    let ((objects, damage), weaker) =
        parallel::join(threads, count, || check_weaker_guarantees(history, result, &workloads));
    let mut explainer = Explainer { objects: &objects, workloads: &workloads, damage };
    let mut counterexamples: Vec<DamageCounterexample> = Vec::new();
    for kind in [DamageKind::UnwrittenValue, DamageKind::LostWrite] {
        let cited = explainer.loss_among_transactions(result).filter(|it| it.kind == kind);
        let Some(example) = cited.as_ref().or(explainer.best_example(kind)) else { continue };
        let (mut found, is_forbidden) = explainer.prove(example);
        let workload = &workloads[objects.all[example.object].workload];
        if is_forbidden && counterexamples.iter().all(|it| !it.is_decisive) {
            found.is_decisive = workload.take_the_lead(history, result, assumptions)
                && explainer.replace_witness(result, example, &mut found);
        }
        counterexamples.push(found);
    }
    let mut followed = result.witness.as_ref().and_then(|it| explainer.follow(it));
    // A wrong result of plain reads and writes, or one that stems from a stale read, is clearer as
    // a read that is certainly stale.
    let is_plain = |it: &LinearizabilityWitness| {
        let is_stale = |it: &&Operation| explainer.damage.stale.iter().any(|miss| miss.read == *it);
        let has_only = |names: &[&str]| it.operations.iter().all(|it| names.contains(&&*it.f));
        has_only(&["read", "write", "add"])
            || has_only(&["read", "write", "cas"])
                && it.cited(history).iter().rev().take(CITED_MAX).any(is_stale)
    };
    if followed.as_ref().is_none_or(|it| it.is_ambiguous || it.miss.read.f == OpFunction::Cas)
        && counterexamples.iter().all(|it| !it.is_decisive)
        && result
            .witness
            .as_ref()
            .is_some_and(|it| is_plain(it) && !is_invariant(result.examination.model))
        && let Some(example) = explainer.best_example(DamageKind::StaleRead)
        && workloads[objects.all[example.object].workload].violation(result) == Some(0)
        && explainer.replace_witness(result, example, &mut explainer.prove(example).0)
    {
        followed = result.witness.as_ref().and_then(|it| explainer.follow(it));
    }
    if let Some((followed, witness)) = followed.as_ref().zip(result.witness.clone())
        && let Some(kind) = explainer.include(followed)
        && counterexamples.iter().all(|it| !it.is_decisive || it.kind == kind)
    {
        counterexamples.retain(|it| it.kind != kind);
        let value = followed.value.clone();
        counterexamples.push(DamageCounterexample { kind, value, witness, is_decisive: true });
    }
    if counterexamples.iter().all(|it| it.kind != DamageKind::StaleRead) {
        let example = explainer.best_example(DamageKind::StaleRead);
        counterexamples.extend(example.map(|it| explainer.prove(it).0));
    }
    let damage = explainer.damage;
    let mut damage_by_workload = vec![Vec::new(); workloads.len()];
    for example in &damage.examples {
        let kinds = &mut damage_by_workload[objects.all[example.object].workload];
        kinds.extend((!kinds.contains(&example.kind)).then_some(example.kind));
    }
    // Unlike these guarantees, the counts allow no write to take effect again after it was read.
    let is_unbroken = |it: &RegisterGuarantees| match *it {
        RegisterGuarantees::REGULAR => {
            !damage.has_stale_register && damage.n_keys_without_value == 0
        }
        RegisterGuarantees::DURABLE => damage.n_keys_without_value == 0,
        _ => true,
    };
    let weaker_guarantees =
        weaker.map(|kept| RegisterGuarantees::all_of(kept.into_iter().filter(is_unbroken)));
    ViolationAccount { damage, counterexamples, followed, weaker_guarantees, damage_by_workload }
}

/// Returns the weaker guarantees that the registers kept, if they are not linearizable.
fn check_weaker_guarantees(
    history: &History,
    result: &CheckResult,
    workloads: &[WorkloadScope<'_>],
) -> Option<Vec<RegisterGuarantees>> {
    let is_register = |it: &ObjectResult| matches!(it, ObjectResult::Register(_));
    let workload = workloads.iter().find(|it| {
        let has_registers = it.model.is_register()
            || it.is_alone() && result.examination.objects.iter().all(is_register);
        has_registers
            && it
                .violation(result)
                .is_some_and(|at| result.findings[at].rule == Rule::Linearizability)
    })?;
    let stop = || workload.options.options.stop.is_some_and(|stop| stop());
    let is_checkable = history.has_real_time() && history.doubts.is_empty();
    (is_checkable && history.operations.len() <= WEAKER_CHECK_OPERATIONS_MAX).then_some(())?;
    let history = &*workload.own_history(history);
    let by_key = OperationsByKey::new(history);
    let keys = by_key.keys().take_while(|_| !stop());
    let kept =
        kept_guarantees(keys.map(|key| ObjectHistory { history, indices: by_key.indices(key) }));
    (!stop()).then_some(kept)
}

/// Builds counterexamples from the damage of a history.
struct Explainer<'e, 'a> {
    objects: &'e DataObjects<'a>,
    workloads: &'e [WorkloadScope<'e>],
    damage: Damage<'a>,
}

impl<'a> Explainer<'_, 'a> {
    /// Returns the earliest example of `kind`, preferring one that the verdict can cite.
    fn best_example(&self, kind: DamageKind) -> Option<&DamageExample<'a>> {
        self.damage.examples.iter().filter(|it| it.kind == kind).min_by_key(|example| {
            let object = &self.objects.all[example.object];
            let first =
                example.write.filter(|_| kind == DamageKind::LostWrite).unwrap_or(example.read);
            (
                self.workloads[object.workload].is_unpromised(),
                object.has_transactions,
                first.start_ns,
            )
        })
    }

    /// Returns a lost write of the transactions that violate an isolation level, so that both
    /// counterexamples are about the same value.
    fn loss_among_transactions(&self, result: &CheckResult) -> Option<DamageExample<'a>> {
        let cited = &result.levels.as_ref()?.primary_violation()?.transactions;
        let is_cited =
            |write: &Operation| cited.iter().any(|it| it.transaction.lines[0] == write.invoke_line);
        let lost = self.damage.lost().find(|it| is_cited(it.write))?.write;
        self.damage.examples.iter().filter(|it| it.kind == DamageKind::LostWrite).find_map(
            |example| {
                let object = &self.objects.all[example.object];
                let is_lost = |it: &&ObjectAccess<'_>| {
                    self.damage
                        .lost_in_transactions
                        .contains(&(object.key, Some(written_value(it))))
                };
                let write = object
                    .accesses
                    .iter()
                    .filter(|it| it.is(lost) && !it.is_plain_read())
                    .find(is_lost)?;
                Some(DamageExample {
                    write: Some(*write),
                    value: self.objects.value(written_value(write)),
                    ..*example
                })
            },
        )
    }

    fn follow(&self, witness: &LinearizabilityWitness) -> Option<FollowedWrite<'a>> {
        let object = &self.objects.all[self.objects.position_of(witness)?];
        let (model, cited) =
            (self.workloads[object.workload].model, witness.cited(self.objects.history));
        self.objects.follow_missed_write((object, model), &self.damage, &cited)
    }

    /// Returns the kind of damage that `followed` is, and makes sure that it is counted. The scan
    /// overlooks a read that missed a write which had been seen, but was not acknowledged yet.
    fn include(&mut self, followed: &FollowedWrite<'a>) -> Option<DamageKind> {
        let (miss, stale) = (followed.miss, &mut self.damage.stale);
        (!followed.is_ambiguous).then_some(())?;
        if miss.outcome == MissOutcome::Lost {
            return Some(DamageKind::LostWrite);
        }
        if stale.iter().all(|it| !std::ptr::eq(it.read, miss.read)) {
            let is_plain = !followed.is_element && miss.read.observed().is_some();
            (is_plain && miss.write.outcome == Outcome::Ok).then_some(())?;
            stale.insert(
                stale.partition_point(|it| it.read.invoked_ns < miss.read.invoked_ns),
                miss,
            );
        }
        Some(DamageKind::StaleRead)
    }

    /// Returns the counterexample, and whether the model forbids it.
    fn prove(&self, example: &DamageExample<'a>) -> (DamageCounterexample, bool) {
        let (history, object) = (self.objects.history, &self.objects.all[example.object]);
        let (workload, kind) = (&self.workloads[object.workload], example.kind);
        let key = self.objects.key_name(object);
        let describe = |model, violation| {
            LinearizabilityWitness::from_violation(
                history,
                model,
                (key, key.unwrap_or_default()),
                violation,
            )
        };
        let by_invariant = |model: ModelChoice| {
            let indices = &Vec::from_iter(object.accesses.iter().map(|it| self.place(it) as u32));
            let rule = InvariantRule::for_model(model)?;
            Some(describe(
                model,
                rule.check_object_history(&ObjectHistory { history, indices }, model).ok()??,
            ))
        };
        let needed = match kind {
            DamageKind::StaleRead => RegisterGuarantees::REGULAR,
            _ => RegisterGuarantees::DURABLE,
        };
        let own = match workload.model {
            ModelChoice::WeakRegister(_) => by_invariant(ModelChoice::WeakRegister(needed)),
            model if is_invariant(model) => {
                by_invariant(model).filter(|_| kind != DamageKind::StaleRead)
            }
            _ if object.is_collection || object.has_transactions => None,
            _ => check_register_operations(
                history,
                &self.with_sources(object, example),
                &workload.options.options,
            ),
        };
        let mut value = self.objects.display(&example.value);
        let own = own.filter(|witness| match kind {
            DamageKind::UnwrittenValue => {
                witness.cited(history).iter().any(|it| example.read.is(it))
            }
            _ => self.follow(witness).is_some_and(|it| {
                let is_same =
                    !it.is_ambiguous && it.fate.is_lost() == (kind == DamageKind::LostWrite);
                value = if is_same { it.value } else { value.clone() };
                is_same
            }),
        });
        let is_forbidden = match workload.model {
            ModelChoice::WeakRegister(it) => {
                own.is_some() && (kind == DamageKind::UnwrittenValue || it.implies(needed))
            }
            ModelChoice::TolerantSet => own.is_some(),
            _ => true,
        };
        let witness =
            own.unwrap_or_else(|| describe(workload.model, self.describe(object, example)));
        let witness = witness.with_file_notation(history, json_to_edn_text).worded_for(history);
        let found = DamageCounterexample { kind, value, witness, is_decisive: false };
        (found, is_forbidden && !workload.is_unpromised())
    }

    /// Makes `found` the counterexample of `result`, or else takes that one if it shows the same
    /// unwritten value. Returns false if `result` has another kind of proof.
    fn replace_witness(
        &self,
        result: &mut CheckResult,
        example: &DamageExample<'a>,
        found: &mut DamageCounterexample,
    ) -> bool {
        let workload = &self.workloads[self.objects.all[example.object].workload];
        let Some((old, at)) = result.witness.as_ref().zip(workload.violation(result)) else {
            return false;
        };
        let fails_there =
            old.heart.as_ref().is_some_and(|it| it.line == example.read.operation.invoke_line());
        if example.write.is_none() && fails_there && !is_invariant(workload.model) {
            found.witness = old.clone();
            return true;
        }
        if !is_invariant(workload.model) {
            found.witness.set_violation_phrase(old.violation_phrase());
        }
        let (finding, new) = (&mut result.findings[at], &found.witness);
        let prefix = finding.workload.as_ref().map(|name| format!("{name}: ")).unwrap_or_default();
        finding.message = format!("{prefix}{} {}", new.key_name(), new.violation_phrase());
        let n_old = finding.evidence.len().min(1 + old.because.len());
        finding.evidence.splice(..n_old, [&new.sentence].into_iter().chain(&new.because).cloned());
        result.witness = Some(new.clone());
        true
    }

    fn place(&self, access: &ObjectAccess<'_>) -> usize {
        let first = self.objects.history.operations.as_ptr();
        (std::ptr::from_ref(access.operation).addr() - first.addr()) / size_of::<Operation>()
    }

    /// Returns the read that shows that the value of the example's read was in place before the
    /// missed write, if the value's own write does not.
    fn earlier_sighting<'o>(
        &self,
        object: &'o DataObject<'a>,
        example: &DamageExample<'a>,
    ) -> Option<&'o ObjectAccess<'a>> {
        let (write, value) = (example.write?, example.read.saw()?);
        object.only_write_of(value).filter(|it| !it.precedes(&write))?;
        object.accesses.iter().find(|it| it.saw() == Some(value) && it.precedes(&write))
    }

    /// Returns the places of the example's operations and of all writes that they depend on. If the
    /// register is linearizable, so are these.
    fn with_sources(&self, object: &DataObject<'a>, example: &DamageExample<'a>) -> Vec<u32> {
        let mut cited: Vec<&ObjectAccess<'a>> =
            example.write.iter().chain([&example.read]).collect();
        cited.extend(self.earlier_sighting(object, example));
        let (mut values, mut n_done) = (FxHashSet::default(), 0);
        while let Some(access) = cited.get(n_done) {
            if let Effect::Value(effect) = access.effect
                && let Some(value) = effect.observed().filter(|it| values.insert(*it))
            {
                cited.extend(object.writes_of(value));
            }
            n_done += 1;
        }
        let has_failed = |it: &&ObjectAccess<'_>| {
            it.operation.outcome == Outcome::Fail
                && attempted_value(self.objects.history, it.operation) == example.read.saw()
        };
        cited.extend(
            example.write.is_none().then(|| object.accesses.iter().find(has_failed)).flatten(),
        );
        let mut places: Vec<u32> = cited.into_iter().map(|it| self.place(it) as u32).collect();
        places.sort_unstable();
        places.dedup();
        places
    }

    /// Describes an example for which its model has no counterexample of its own.
    fn describe(&self, object: &DataObject<'a>, example: &DamageExample<'a>) -> InvariantViolation {
        let DamageExample { kind, write, read, value, .. } = example;
        let sources = read
            .saw()
            .filter(|_| !object.is_collection)
            .into_iter()
            .flat_map(|it| object.writes_of(it));
        let source = sources.filter(|it| !read.precedes(it)).max_by_key(|it| it.end_ns);
        let sighting =
            (!object.is_collection).then(|| self.earlier_sighting(object, example)).flatten();
        let others = source.into_iter().chain(sighting).chain(write).map(|it| self.place(it));
        let (at, others) = (self.place(read), Vec::from_iter(others));
        let phrases = OperationFormatter::new(self.objects.history, &[&others[..], &[at]].concat());
        let show = |it: &ModelValue| printable(&self.objects.display(it), VALUE_CHARS_MAX);
        let (shown, the_read) = (show(value), phrases.describe_read(at));
        let acknowledged = |it: &ObjectAccess<'_>| {
            (phrases.format_process(self.place(it)), phrases.completed_at(self.place(it)))
        };
        let (explanation, label) = match write.as_ref().map(acknowledged) {
            None => (
                format!("{the_read} returned {shown}, which no write had stored there"),
                format!("returned {shown}"),
            ),
            Some((writer, time)) if object.is_collection => (
                format!(
                    "{the_read} is missing {shown}, although {writer} had finished adding that element at {time}"
                ),
                format!("{shown} is missing"),
            ),
            Some((writer, time)) => {
                let action = if shown == "null" {
                    "deleting the key".into()
                } else {
                    format!("writing {shown}")
                };
                let old =
                    read.saw().map(|it| show(&self.objects.value(it))).filter(|it| it != "null");
                let result =
                    old.map_or("found no value".into(), |it| format!("still returned {it}"));
                (format!("{writer} finished {action} at {time}, but {the_read} {result}"), result)
            }
        };
        let excerpt = Vec::from_iter(write.is_none().then(|| value.to_string()));
        let the_read =
            match object.is_collection && !object.has_transactions && read.is_plain_read() {
                true => WitnessOperation::with_result_excerpt(at, &excerpt),
                false => WitnessOperation::new(at),
            };
        InvariantViolation {
            summary: match kind {
                DamageKind::UnwrittenValue => "returned a value that nobody wrote",
                DamageKind::LostWrite if object.is_collection => "lost an element",
                DamageKind::LostWrite => "lost a write",
                DamageKind::StaleRead => "had a stale read",
            },
            explanation,
            notes: Vec::new(),
            witnesses: others.into_iter().map(WitnessOperation::new).chain([the_read]).collect(),
            failing_operation: (at, label),
        }
    }
}

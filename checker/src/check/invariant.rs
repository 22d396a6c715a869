//! Summarises an invariant check over all objects: the first violation, the number of further
//! violations, and the objects that were never observed. The findings are named after the model.

use super::linearizable::{ModelCheckReport, undecided_objects_finding};
use super::vacuity::RECORD_READS_REMEDY;
use crate::finding::{FindingDetail, ViolationKind};
use crate::finding::{RuleFinding, ViolationClass, vacuous_finding};
use crate::history::History;
use crate::invariants::SESSION_VIOLATIONS;
use crate::invariants::object::ObjectHistory;
use crate::invariants::{
    InvariantRule, count_unpolled_messages, describe_reliance_on_unknown_write, untested_guarantees,
};
use crate::linearizability::{LinearizabilityWitness, ObjectResult, first_object_violation};
use crate::model::{ModelChoice, RegisterGuarantees};
use crate::verdict::Verdict;

/// Summarises the invariant checks of all objects as findings, at most one for each kind of
/// verdict. Also returns a witness for the earliest violation, if there is one.
pub(super) fn invariant_findings(
    history: &History,
    report: &ModelCheckReport,
    rule: &InvariantRule,
) -> (Vec<RuleFinding>, Option<LinearizabilityWitness>) {
    let name = report.model.name();
    let objects = &report.objects;
    let is_tested = |object: &ObjectResult| {
        matches!(object.verdict(), Verdict::Unknown | Verdict::Invalid)
            || rule.is_tested_by(history, object_operation_indices(object))
    };
    if !objects.is_empty() && !objects.iter().any(is_tested) {
        // No object was observed, and none has a violation such as a lost element.
        return (vec![vacuous_history_finding(history, report.model, report, rule)], None);
    }
    let witness =
        first_object_violation(objects).and_then(|object| object.witness(history, report.model));
    let violation = witness.as_ref().map(|witness| {
        let others =
            objects.iter().filter(|object| object.verdict() == Verdict::Invalid).count() - 1;
        let others = (others > 0).then(|| report.format_more_invalid_objects(others));
        let message = format!("{} {}", witness.key_name(), witness.violation_phrase());
        RuleFinding::violation(name.into(), ViolationClass::Safety, message)
            .with_evidence([witness.sentence.clone()])
            .with_evidence(witness.because.iter().cloned().chain(others))
    });
    let repeated =
        violation.is_some().then(|| describe_duplicates(history, report, rule)).flatten();
    let findings = violation
        .map(|violation| violation.with_evidence(repeated))
        .into_iter()
        .chain(undecided_objects_finding(name.into(), history, report))
        .chain(finding_if_all_valid(history, report, rule))
        .collect();
    (findings, witness)
}

/// The most invalid objects of one workload whose violations are named.
const NAMED_OBJECTS_MAX: usize = 200;

/// Returns the kind of each invalid object's violation, the earliest first.
pub(super) fn invariant_kinds(history: &History, report: &ModelCheckReport) -> Vec<ViolationKind> {
    let mut invalid: Vec<_> = report.objects_with_verdict(Verdict::Invalid).collect();
    invalid.sort_by_key(|it| it.violation_time_ns());
    let witnesses = invalid.iter().filter_map(|it| it.witness(history, report.model));
    let kinds = witnesses.take(NAMED_OBJECTS_MAX).map(|it| {
        let example = format!("in {}, {}", it.key_name(), it.sentence);
        ViolationKind::new(invariant_kind(report.model, it.violation_phrase()), Some(example))
    });
    kinds.collect()
}

/// Returns the kind of a violation of `model` that is summarized as `phrase`. The damage tells
/// apart the violations of registers and sets, except those of sessions.
pub fn invariant_kind(model: ModelChoice, phrase: &str) -> Option<&str> {
    let has_damage = matches!(
        model,
        ModelChoice::WeakRegister(_) | ModelChoice::SetFull | ModelChoice::TolerantSet
    );
    if has_damage && !SESSION_VIOLATIONS.contains(&phrase) {
        return None;
    }
    Some(ViolationKind::without_aside(phrase))
}

/// `untested` is the model, or those of its guarantees that nothing could have violated.
fn vacuous_history_finding(
    history: &History,
    untested: ModelChoice,
    report: &ModelCheckReport,
    rule: &InvariantRule,
) -> RuleFinding {
    let suffix = message_suffix(history, untested, report);
    let (before, after) = if suffix.starts_with(';') { ("", &*suffix) } else { (&*suffix, "") };
    let message =
        format!("{}{}, so there was nothing to check{}", rule.vacuous_message, before, after);
    let remedy = match untested.register_guarantees() {
        Some(RegisterGuarantees::READ_YOUR_WRITES) => {
            "a client must read a key after its own write"
        }
        Some(RegisterGuarantees::MONOTONIC_READS) => "a client must read a key twice",
        Some(it) if !it.implies(RegisterGuarantees::DURABLE) => {
            "a client must read a key after its own write, and read a key twice"
        }
        _ => RECORD_READS_REMEDY,
    };
    vacuous_finding(report.model.name().into(), &message, remedy)
}

/// Returns the finding for a history in which every object is valid, and otherwise `None`.
fn finding_if_all_valid(
    history: &History,
    report: &ModelCheckReport,
    rule: &InvariantRule,
) -> Option<RuleFinding> {
    let (name, objects) = (report.model.name(), &report.objects);
    if objects.is_empty() || objects.iter().any(|object| object.verdict() != Verdict::Valid) {
        return None;
    }
    let is_observed =
        |object: &&ObjectResult| rule.is_tested_by(history, object_operation_indices(object));
    let n_unobserved = objects.len() - objects.iter().filter(is_observed).count();
    if n_unobserved == objects.len() {
        return Some(vacuous_history_finding(history, report.model, report, rule));
    }
    let each = || {
        objects.iter().map(|it| ObjectHistory { history, indices: object_operation_indices(it) })
    };
    let guarantees = report.model.register_guarantees();
    let untested = guarantees
        .and_then(|asked| each().try_fold(asked, |left, it| untested_guarantees(&it, left)));
    if let Some(untested) = untested.map(ModelChoice::WeakRegister) {
        return Some(vacuous_history_finding(history, untested, report, rule));
    }
    let is_durable = guarantees.is_some_and(RegisterGuarantees::relies_on_final_reads);
    let reliance =
        is_durable.then(|| each().find_map(|it| describe_reliance_on_unknown_write(&it)));
    let subject = match objects.len() {
        1 => format!("the {}", report.model.object_noun()),
        _ => format!("each of {}", report.describe_object_count()),
    };
    let unobserved = (n_unobserved > 0).then(|| {
        format!("{n_unobserved} of these objects were never observed, so they were not tested")
    });
    let held = format!("{}{}", rule.valid_message, message_suffix(history, report.model, report));
    let message = format!("{subject} {held}");
    let evidence = unobserved
        .into_iter()
        .chain(describe_duplicates(history, report, rule))
        .chain(reliance.flatten());
    let finding = RuleFinding::new(name.into(), Verdict::Valid, message);
    Some(finding.with_detail(FindingDetail::Held(held)).with_evidence(evidence))
}

/// Returns the name of a register's guarantees, or the number of a log's acknowledged messages that
/// were never polled.
fn message_suffix(history: &History, model: ModelChoice, report: &ModelCheckReport) -> String {
    if let Some(guarantees) = model.register_guarantees() {
        return format!(" `{}`", guarantees.name());
    }
    let logs = report.objects.iter().filter(|_| report.model == ModelChoice::Log);
    match logs
        .map(|log| count_unpolled_messages(history, object_operation_indices(log)))
        .sum::<usize>()
    {
        0 => String::new(),
        1 => "; 1 acknowledged message was never polled".to_owned(),
        many => format!("; {many} acknowledged messages were never polled"),
    }
}

/// Describes the duplicate dequeues, for models that allow them.
fn describe_duplicates(
    history: &History,
    report: &ModelCheckReport,
    rule: &InvariantRule,
) -> Option<String> {
    let counts = report
        .objects
        .iter()
        .map(|object| rule.duplicate_count(history, object_operation_indices(object)));
    let name = report.model.name();
    match counts.sum::<usize>() {
        0 => None,
        1 => Some(format!(
            "1 element was dequeued more often than it was enqueued, which the model `{name}` \
             allows"
        )),
        many => Some(format!(
            "{many} elements were dequeued more often than they were enqueued, which the model \
             `{name}` allows"
        )),
    }
}

fn object_operation_indices(object: &ObjectResult) -> &[u32] {
    match object {
        ObjectResult::Other(result) => &result.places,
        ObjectResult::Register(_) => &[],
    }
}

//! Summarises an invariant check over all objects: the first violation, the number of further
//! violations, and the objects that were never observed. The findings are named after the model.

use super::linearizable::{Examination, undecided};
use super::vacuity::RECORD_READS;
use crate::finding::{Class, RuleFinding, vacuous};
use crate::history::History;
use crate::invariants::{Rule, unpolled_messages};
use crate::linearizability::{ObjectResult, Witness, first_violation_of};
use crate::model::ModelChoice;
use crate::verdict::Verdict;

/// Returns at most one finding per verdict, and the witness of the earliest certain violation.
pub(super) fn findings(
    history: &History,
    examination: &Examination,
    rule: &Rule,
) -> (Vec<RuleFinding>, Option<Witness>) {
    let name = examination.model.name();
    let objects = &examination.objects;
    let is_seen = |object: &ObjectResult| {
        matches!(object.verdict(), Verdict::Unknown | Verdict::Invalid)
            || rule.is_observed(history, places(object))
    };
    if !objects.is_empty() && !objects.iter().any(is_seen) {
        // No object was observed, and none has a violation such as a lost element.
        return (vec![unseen(history, examination, rule)], None);
    }
    let witness =
        first_violation_of(objects).and_then(|object| object.witness(history, examination.model));
    let broken = witness.as_ref().map(|witness| {
        let others =
            objects.iter().filter(|object| object.verdict() == Verdict::Invalid).count() - 1;
        let others = (others > 0).then(|| examination.not_valid(others));
        let message = format!("{} {}", witness.key_name(), witness.verb());
        RuleFinding::broken(name, Class::Safety, message)
            .with_evidence([witness.sentence.clone()])
            .with_evidence(witness.because.iter().cloned().chain(others))
    });
    let repeated = broken.is_some().then(|| repeated(history, examination, rule)).flatten();
    let findings = broken
        .map(|broken| broken.with_evidence(repeated))
        .into_iter()
        .chain(undecided(name, history, examination))
        .chain(kept(history, examination, rule))
        .collect();
    (findings, witness)
}

fn unseen(history: &History, examination: &Examination, rule: &Rule) -> RuleFinding {
    let message =
        format!("{}, so there was nothing to check{}", rule.unseen, unpolled(history, examination));
    vacuous(examination.model.name(), &message, RECORD_READS)
}

/// Returns the finding for a history in which every object is valid, and otherwise `None`.
fn kept(history: &History, examination: &Examination, rule: &Rule) -> Option<RuleFinding> {
    let (name, objects) = (examination.model.name(), &examination.objects);
    if objects.is_empty() || objects.iter().any(|object| object.verdict() != Verdict::Valid) {
        return None;
    }
    let is_observed = |object: &&ObjectResult| rule.is_observed(history, places(object));
    let n_unseen = objects.len() - objects.iter().filter(is_observed).count();
    if n_unseen == objects.len() {
        return Some(unseen(history, examination, rule));
    }
    let subject = match objects.len() {
        1 => format!("the {}", examination.model.noun()),
        _ => format!("each of {}", examination.counted()),
    };
    let unseen = (n_unseen > 0).then(|| {
        format!("{n_unseen} of these objects were never observed, so they were not tested")
    });
    let message = format!("{subject} {}{}", rule.kept, unpolled(history, examination));
    let evidence = unseen.into_iter().chain(repeated(history, examination, rule));
    Some(RuleFinding::new(name, Verdict::Valid, message).with_evidence(evidence))
}

/// Returns a message suffix that counts the acknowledged log messages that were never polled.
fn unpolled(history: &History, examination: &Examination) -> String {
    let logs = examination.objects.iter().filter(|_| examination.model == ModelChoice::Log);
    match logs.map(|log| unpolled_messages(history, places(log))).sum::<usize>() {
        0 => String::new(),
        1 => "; 1 acknowledged message was never polled".to_owned(),
        many => format!("; {many} acknowledged messages were never polled"),
    }
}

/// Describes the duplicate dequeues, for models that allow them.
fn repeated(history: &History, examination: &Examination, rule: &Rule) -> Option<String> {
    let repeated = examination.objects.iter().map(|object| rule.repeated(history, places(object)));
    let name = examination.model.name();
    match repeated.sum::<usize>() {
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

fn places(object: &ObjectResult) -> &[u32] {
    match object {
        ObjectResult::Other(result) => &result.places,
        ObjectResult::Register(_) => &[],
    }
}

//! Finds the symptoms by which campaigns tell a run's violations apart.
//!
//! The verdict has only one counterexample. A frequent bug would thereby hide all others, so the
//! symptoms come from the whole history.

use squall_checker::check::CheckResult;
use squall_checker::check::damage::{FollowedWrite, WriteFate};
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::linearizability::{Certificate, ObjectResult};

use super::damage::{DamageTotal, HistoryDamage};
use super::fault::{FaultAttribution, RunFaults};
use super::windows::DamageWindow;
use crate::results::symptom::AnomalyShape::{
    self, AbortedRead, LostUpdate, LostWrite, StaleRead, UnwrittenValue, WrongResult,
};
use crate::results::symptom::{FaultNeed, RunSymptom, Symptom};

/// Returns what a violation that was found at `found_ns` may need: any fault that had begun, the
/// suspects first, or none.
pub(super) fn possible_needs(
    faults: &RunFaults<'_>,
    cause: &FaultAttribution,
    found_ns: u64,
) -> Vec<FaultNeed> {
    let begun = faults.begun_by(found_ns).map(|fault| &fault.kind);
    let kinds: Vec<&String> = cause.suspects().map(|fault| &fault.kind).chain(begun).collect();
    let lists = || kinds.iter().map(|kind| FaultNeed::candidates_for(kind));
    let mut needs = Vec::new();
    for need in lists().map(|list| &list[0]).chain(lists().flatten()) {
        if !needs.contains(need) {
            needs.push(*need);
        }
    }
    needs.push(FaultNeed::Nothing);
    needs
}

fn shape_of_certificate(object: &ObjectResult) -> Option<AnomalyShape> {
    let ObjectResult::Register(key) = object else { return None };
    match key.certificate.as_ref()? {
        Certificate::PhantomRead { .. } | Certificate::ReadFromTheFuture { .. } => {
            Some(UnwrittenValue)
        }
        Certificate::RefusedWriteRead { .. } => Some(AbortedRead),
        Certificate::ReplacedTwice { .. } => Some(LostUpdate),
        _ => None,
    }
}

/// Returns the anomalies that the counterexample of the `cited` operations may be, most likely first.
pub(super) fn shapes_of_witness(
    result: &CheckResult,
    missed: Option<&FollowedWrite<'_>>,
    (cited, has_unwritten_value): (&[&Operation], bool),
) -> Vec<AnomalyShape> {
    let key = cited.first().map(|it| it.key);
    let own = result.examination.objects.iter().find(|it| Some(it.key()) == key);
    // The certificate is that of the key's earliest violation, which need not be the one shown.
    let is_shown = |it: &AnomalyShape| *it == LostUpdate || missed.is_none();
    let certified = match result.witness.as_ref().filter(|_| has_unwritten_value) {
        Some(_)
            if cited.iter().any(|it| it.outcome == Outcome::Fail && it.observed().is_none()) =>
        {
            Some(AbortedRead)
        }
        Some(_) => Some(UnwrittenValue),
        None => own.and_then(shape_of_certificate).filter(is_shown),
    };
    let is_update = |it: &&Operation| {
        matches!(it.f, OpFunction::Write | OpFunction::Cas) && it.outcome == Outcome::Ok
    };
    match (certified, missed.map(|missed| missed.fate)) {
        (Some(shape @ (UnwrittenValue | AbortedRead)), _) => vec![shape],
        (_, Some(WriteFate::Kept)) => vec![StaleRead],
        (_, Some(fate)) if fate.is_lost() => vec![LostWrite],
        (_, Some(_)) => vec![LostWrite, StaleRead],
        (Some(_), None) => vec![LostUpdate, LostWrite, StaleRead],
        (None, None) if cited.iter().all(is_update) => vec![WrongResult, LostUpdate],
        // Among concurrent writes, a read can be wrong without missing any one of them.
        (None, None) => vec![WrongResult, LostUpdate, StaleRead, LostWrite],
    }
}

/// Returns the symptom of the violation that the report shows, which is `shown` as far as its
/// counterexample tells, followed by those of the anomalies that it does not explain.
pub(super) fn find_symptoms(
    (faults, damage): (&RunFaults<'_>, &HistoryDamage),
    result: &CheckResult,
    mut shown: Symptom,
) -> Vec<RunSymptom> {
    let (lost, stale) = (damage.lost_windows(), damage.stale_windows());
    let all = (lost.map(|it| (LostWrite, it)))
        .chain(stale.filter(|it| it.has_stale_read()).map(|it| (StaleRead, it)))
        .chain(damage.lost_updates.iter().map(|it| (LostUpdate, it)));
    // While one fault loses writes, reads miss them and updates overwrite them: that is one anomaly.
    let (mut distinct, mut explained): (Vec<(AnomalyShape, &DamageWindow)>, _) =
        (Vec::new(), Vec::new());
    for (shape, window) in all {
        match distinct.iter().find(|(other, it)| *other != shape && it.explains(window)) {
            Some((root, _)) => explained.push((shape, *root)),
            None => distinct.push((shape, window)),
        }
    }
    distinct.dedup_by_key(|(shape, _)| *shape);
    let is_distinct = |shape: &AnomalyShape| distinct.iter().any(|it| it.0 == *shape);
    let root = |shape: &AnomalyShape| explained.iter().find(|it| it.0 == *shape).map(|it| it.1);
    let own = shown
        .shapes
        .iter()
        .copied()
        .find(is_distinct)
        .or_else(|| shown.shapes.iter().find_map(root));
    let mut further = Vec::new();
    for (shape, window) in &distinct {
        let needs = possible_needs(faults, &window.cause, window.found_ns);
        let symptom = Symptom { shapes: vec![*shape], needs };
        let sentence = match shape {
            LostWrite => damage.lost_writes.as_ref().map(DamageTotal::describe),
            StaleRead => damage.stale_reads.as_ref().map(DamageTotal::describe),
            _ => Some("two compare-and-sets replaced the same value".into()),
        };
        match own == Some(*shape) {
            true => shown = symptom,
            false => further.push(RunSymptom { symptom, sentence }),
        }
    }
    for (shape, sentence) in [
        (UnwrittenValue, "a read returned a value that no client had written"),
        (AbortedRead, "a read returned the value of a write that had failed"),
    ] {
        let mut objects = result.examination.objects.iter();
        if shown.shapes != [shape] && objects.any(|it| shape_of_certificate(it) == Some(shape)) {
            let needs = possible_needs(faults, &FaultAttribution::default(), u64::MAX);
            let symptom = Symptom { shapes: vec![shape], needs };
            further.push(RunSymptom { symptom, sentence: Some(sentence.into()) });
        }
    }
    std::iter::once(RunSymptom { symptom: shown, sentence: None }).chain(further).collect()
}

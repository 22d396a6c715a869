//! Finds the symptoms by which campaigns tell a run's violations apart.
//!
//! The report shows only the earliest violation. A frequent bug would thereby hide all others, so
//! the other invalid objects of the run are examined too.

use std::collections::BTreeMap;

use squall_checker::check::CheckResult;
use squall_checker::check::timeline::{InjectionRecord, Timeline};
use squall_checker::history::History;
use squall_checker::history::parts::PARTS;
use squall_checker::linearizability::{
    Certificate, LinearizabilityWitness, ObjectResult, first_object_violation,
};
use squall_checker::transactions::IsolationReport;
use squall_checker::verdict::Verdict;

use super::fate::{self, FollowedWrite, WriteFate};
use super::{accesses, cited_operations, fault};
use crate::results::identity::identify_failures;
use crate::results::symptom::{AnomalyShape, FaultNeed, RunSymptom, Symptom};

/// Maximum number of further objects that are examined.
const OBJECTS_MAX: usize = 200;

/// Each object takes a pass over the history. This limits the operations visited in all passes.
const VISITS_MAX: usize = 5_000_000;

/// Number of objects that must clearly show a further failure. One may be a coincidence.
const OBJECTS_PER_FAILURE_MIN: usize = 2;

/// One violation that spans a fault may be a coincidence if at least this many have its shape.
const COINCIDENCE_OBJECTS_MIN: usize = 4;

/// Several may be coincidences if this many times as many have their shape.
const COINCIDENCE_RATIO: usize = 15;

/// A write that no client ever saw counts as lost once this many reads of its own node missed it.
const MISSES_OF_LOST_WRITE_MIN: usize = 3;

/// How long after its heal a fault is still a likely cause.
const AFTERMATH_NS: u64 = 2_000_000_000;

/// Returns the symptom of the violation that the report shows, followed by those of violations that
/// must have another cause. The list is empty if the history may not record its faults.
pub(super) fn find_symptoms(
    history: &History,
    timeline: &Timeline,
    result: &CheckResult,
) -> Vec<RunSymptom> {
    let Some(header) = history.header.as_ref().filter(|it| it.has_nodes_or_faults()) else {
        return Vec::new();
    };
    let Some(witness) = &result.witness else {
        let violation = result.levels.as_ref().and_then(IsolationReport::primary_violation);
        let needs = violation
            .map(|violation| fault_needs(timeline, violation.span_ns(), OperationGaps::default()));
        let symptom = needs.map(|needs| Symptom { shapes: Vec::new(), needs });
        return symptom.map(|symptom| RunSymptom { symptom, sentence: None }).into_iter().collect();
    };
    let objects = &result.examination.objects;
    let earliest = first_object_violation(objects);
    let (first, is_first_isolated) = symptom_of(history, timeline, result, earliest, witness);
    // The objects of a mixed workload refer to a part of the history.
    let others = objects.iter().filter(|object| {
        object.verdict() == Verdict::Invalid
            && !header.extra.contains_key(PARTS)
            && earliest.is_none_or(|earliest| !std::ptr::eq(*object, earliest))
    });
    let others: Vec<&ObjectResult> = others.collect();
    let limit = (VISITS_MAX / history.operations.len().max(1)).clamp(1, OBJECTS_MAX);
    let sampled = others.iter().step_by(others.len().div_ceil(limit).max(1));
    let others = sampled.filter_map(|object| {
        let witness = object.witness(history, result.examination.model)?;
        let (symptom, is_isolated) = symptom_of(history, timeline, result, Some(object), &witness);
        let sentence = Some(format!("{}: {}", witness.key_name(), witness.sentence));
        Some((RunSymptom { symptom, sentence }, is_isolated))
    });
    let first = (RunSymptom { symptom: first, sentence: None }, is_first_isolated);
    let (mut all, is_isolated): (Vec<_>, Vec<_>) = std::iter::once(first).chain(others).unzip();
    allow_for_coincidence(&mut all, &is_isolated);
    distinct_symptoms(all[0].symptom.clone(), &all[1..])
}

/// Adds "no fault" to the violations that span a fault, if only few of their shape do. A bug that
/// strikes all the time also strikes just as a fault begins. If faults are frequent, many
/// violations span one, so an isolated miss is also excused by another that spans none.
fn allow_for_coincidence(all: &mut [RunSymptom], is_isolated: &[bool]) {
    let spans_fault = |it: &Symptom| !it.needs.contains(&FaultNeed::Nothing);
    let violations = || all.iter().zip(is_isolated.iter().copied());
    let has_unprovoked_miss =
        violations().any(|(it, is_isolated)| is_isolated && !spans_fault(&it.symptom));
    let is_coincidence = |(observed, is_isolated): (&RunSymptom, bool)| {
        let symptoms = all.iter().map(|it| &it.symptom);
        let alike = symptoms.filter(|it| it.common_shapes(&observed.symptom).is_some());
        let n_spanning = alike.clone().filter(|it| spans_fault(it)).count();
        let n_alike = alike.count();
        let is_few = n_spanning < OBJECTS_PER_FAILURE_MIN && n_alike >= COINCIDENCE_OBJECTS_MIN
            || n_spanning * COINCIDENCE_RATIO <= n_alike;
        spans_fault(&observed.symptom) && (is_few || is_isolated && has_unprovoked_miss)
    };
    let coincidences: Vec<bool> = violations().map(is_coincidence).collect();
    for (observed, _) in all.iter_mut().zip(coincidences).filter(|(_, is_chance)| *is_chance) {
        observed.symptom.needs.push(FaultNeed::Nothing);
    }
}

/// Reduces the violations of a run to one per failure: the least ambiguous one.
fn distinct_symptoms(first: Symptom, others: &[RunSymptom]) -> Vec<RunSymptom> {
    let failures = identify_failures(others.iter().map(|it| &it.symptom).chain([&first]));
    let mut by_failure: BTreeMap<&Symptom, Vec<&RunSymptom>> = BTreeMap::new();
    for other in others {
        by_failure.entry(&failures[&other.symptom]).or_default().push(other);
    }
    let own = &failures[&first];
    by_failure.remove(own);
    let further = by_failure.into_iter().filter_map(|(failure, mut members)| {
        // A violation that also fits another of the run's failures is no evidence for this one.
        let rivals = || failures.values().filter(|rival| *rival != failure);
        members.retain(|it| rivals().all(|rival| it.symptom.intersect(rival).is_none()));
        let clearest = members.iter().min_by_key(|it| it.symptom.needs.len())?;
        (members.len() >= OBJECTS_PER_FAILURE_MIN).then(|| (*clearest).clone())
    });
    let further: Vec<RunSymptom> = further.collect();
    // The other objects may settle what the first left open.
    let alike = others.iter().map(|it| &it.symptom).filter(|it| failures[*it] == *own);
    let is_unlikely = |need: &FaultNeed| {
        *need == FaultNeed::Nothing
            && own.needs.first() != Some(need)
            && alike.clone().filter(|it| !it.needs.contains(need)).count()
                >= OBJECTS_PER_FAILURE_MIN
    };
    let needs = match &own.needs[..] {
        [FaultNeed::Nothing] if first.needs.first() != Some(&FaultNeed::Nothing) => {
            own.needs.clone()
        }
        _ => first.needs.iter().copied().filter(|need| !is_unlikely(need)).collect(),
    };
    let is_settled =
        own.shapes == [AnomalyShape::LostWrite] || own.shapes == [AnomalyShape::StaleRead];
    let shapes = if is_settled { own.shapes.clone() } else { first.shapes };
    let first = RunSymptom { symptom: Symptom { shapes, needs }, sentence: None };
    std::iter::once(first).chain(further).collect()
}

/// Returns the symptom of a violation, and whether it is an [isolated miss](is_isolated_miss).
fn symptom_of(
    history: &History,
    timeline: &Timeline,
    result: &CheckResult,
    object: Option<&ObjectResult>,
    witness: &LinearizabilityWitness,
) -> (Symptom, bool) {
    use AnomalyShape::{
        AbortedRead, LostUpdate, LostWrite, StaleRead, UnwrittenValue, WrongResult,
    };
    let certificate = match object {
        Some(ObjectResult::Register(key)) => key.certificate.as_ref(),
        _ => None,
    };
    let (mut missed_write_ns, mut is_isolated) = (None, false);
    let shapes = match certificate {
        Some(Certificate::PhantomRead { .. } | Certificate::ReadFromTheFuture { .. }) => {
            vec![UnwrittenValue]
        }
        Some(Certificate::RefusedWriteRead { .. }) => vec![AbortedRead],
        _ => {
            let cited = cited_operations(history, witness);
            let objects =
                accesses::accesses_of_witness(history, &result.examination, witness, &cited);
            let missed =
                objects.iter().find_map(|it| fate::find_missed_write(it, timeline, &cited));
            // A missed write can cause each of the remaining anomalies.
            match (missed, certificate) {
                (Some(missed), _) => {
                    let write = missed.write.operation;
                    let written_ns = write.returned_ns().unwrap_or(write.invoked_ns);
                    missed_write_ns = Some((written_ns, missed.read.operation.invoked_ns));
                    is_isolated = is_isolated_miss(&missed);
                    shapes_of_missed_write(&missed, timeline)
                }
                (None, Some(Certificate::ReplacedTwice { .. })) => {
                    vec![LostUpdate, LostWrite, StaleRead]
                }
                (None, _) => vec![WrongResult, LostWrite, StaleRead, LostUpdate],
            }
        }
    };
    let rows = || witness.operations.iter().filter(|row| !row.link);
    let from_ns = rows().map(|row| row.invoked_ns).min().unwrap_or_default();
    let to_ns = rows().map(|row| row.returned_ns.unwrap_or(row.invoked_ns)).max();
    let first_return_ns = rows().map(|row| row.returned_ns.unwrap_or(row.invoked_ns)).min();
    let all_ns = first_return_ns.zip(rows().map(|row| row.invoked_ns).max());
    // The write of the older value may be long ago, so that any fault falls after it.
    let all_ns = if is_isolated { missed_write_ns } else { all_ns };
    let gaps = OperationGaps { all_ns, missed_write_ns };
    let needs = fault_needs(timeline, (from_ns, to_ns.unwrap_or(from_ns)), gaps);
    (Symptom { shapes, needs }, is_isolated)
}

/// Returns whether only one read missed the write. That is typical of a race, whereas the damage of
/// a fault tends to last.
fn is_isolated_miss(missed: &FollowedWrite<'_>) -> bool {
    let FollowedWrite { accesses, write, .. } = missed;
    let later = accesses.all.iter().filter(|it| it.saw.is_some() && accesses.precedes(write, it));
    missed.misses.len() <= 1 && later.filter(|it| accesses.saw_older_value(it, write)).count() <= 1
}

/// Returns whether any node was down between the last sighting of a write and the read that missed
/// it. The node that showed the write may only have forwarded it from the crashed node.
fn has_crash_since_sighting(missed: &FollowedWrite<'_>, timeline: &Timeline) -> bool {
    let Some(sighting) = missed.sighting else { return false };
    let period_ns = sighting.operation.invoked_ns..missed.read.operation.invoked_ns;
    let mut crashes = fault::faults(timeline).filter(|fault| may_lose_state(fault));
    crashes.any(|fault| {
        fault.began_ns().is_some_and(|ns| ns < period_ns.end)
            && period_ns.start < period_ns.end.min(fault::end_ns(fault))
    })
}

/// Returns whether a fault was cutting off nodes during the last read that missed a write. One of
/// those nodes may still have had the write.
fn may_be_unreachable(missed: &FollowedWrite<'_>, timeline: &Timeline) -> bool {
    let read = missed.misses.last().map_or(missed.read.operation, |miss| miss.operation);
    let returned_ns = read.returned_ns().unwrap_or(read.invoked_ns);
    fault::faults(timeline).any(|fault| {
        FaultNeed::candidates_for(&fault.kind).contains(&FaultNeed::Network)
            && fault.began_ns().is_some_and(|ns| ns <= returned_ns)
            && read.invoked_ns <= fault::end_ns(fault)
    })
}

fn may_lose_state(fault: &InjectionRecord) -> bool {
    matches!(FaultNeed::candidates_for(&fault.kind), [FaultNeed::Crash | FaultNeed::Disk, ..])
}

fn shapes_of_missed_write(missed: &FollowedWrite<'_>, timeline: &Timeline) -> Vec<AnomalyShape> {
    let writer = missed.node(missed.write);
    let n_own_misses = missed.misses.iter().filter(|miss| missed.node(miss) == writer).count();
    match missed.fate {
        WriteFate::Kept if !has_crash_since_sighting(missed, timeline) => {
            vec![AnomalyShape::StaleRead]
        }
        fate if fate != WriteFate::LostOnAllNodes && may_be_unreachable(missed, timeline) => {
            vec![AnomalyShape::LostWrite, AnomalyShape::StaleRead]
        }
        // One miss proves nothing, even if it was on the only node.
        fate if fate.is_lost() && missed.misses.len() > 1 => vec![AnomalyShape::LostWrite],
        _ if missed.sighting.is_none() && n_own_misses >= MISSES_OF_LOST_WRITE_MIN => {
            vec![AnomalyShape::LostWrite]
        }
        _ => vec![AnomalyShape::LostWrite, AnomalyShape::StaleRead],
    }
}

/// Intervals between the operations of a violation, each from a response to a later request.
#[derive(Clone, Copy, Default)]
struct OperationGaps {
    /// From the first response to the last request.
    all_ns: Option<(u64, u64)>,
    /// From a write to the read that missed it. A crash can only lose the write within this one.
    missed_write_ns: Option<(u64, u64)>,
}

/// Lists what a violation that spans `span_ns` may need, the most likely first. If a fault began or
/// ended in the `gaps` between its operations, that is hardly chance, so "no fault" is left out.
fn fault_needs(
    timeline: &Timeline,
    (from_ns, to_ns): (u64, u64),
    gaps: OperationGaps,
) -> Vec<FaultNeed> {
    let is_between = |fault: &InjectionRecord| {
        let gap_ns = gaps.missed_write_ns.filter(|_| may_lose_state(fault)).or(gaps.all_ns);
        gap_ns.filter(|(after_ns, before_ns)| after_ns < before_ns).is_some_and(
            |(after_ns, before_ns)| {
                let began = fault.began_ns().is_some_and(|began_ns| began_ns < before_ns)
                    && fault.applied_ns.is_some_and(|applied_ns| after_ns < applied_ns);
                let heal_ns = fault.heal_asked_ns.or(fault.healed_ns);
                began || heal_ns.is_some_and(|heal_ns| (after_ns..before_ns).contains(&heal_ns))
            },
        )
    };
    let is_recent =
        |fault: &InjectionRecord| fault::end_ns(fault).saturating_add(AFTERMATH_NS) >= from_ns;
    let begun = fault::faults(timeline).filter(|it| it.began_ns().is_some_and(|ns| ns <= to_ns));
    let mut begun: Vec<&InjectionRecord> = begun.collect();
    // Faults that destroy state come first, as they outweigh the slow links that accompany them.
    begun.sort_by_key(|fault| (!is_between(fault), FaultNeed::candidates_for(&fault.kind).first()));
    let (recent, earlier): (Vec<_>, Vec<_>) = begun.into_iter().partition(|it| is_recent(it));
    let candidates = |faults: &[&InjectionRecord]| -> Vec<FaultNeed> {
        let lists = || faults.iter().map(|fault| FaultNeed::candidates_for(&fault.kind));
        let own = lists().filter_map(|list| list.first());
        own.chain(lists().flatten()).copied().collect()
    };
    let mut all = candidates(&recent);
    if !recent.iter().any(|fault| is_between(fault)) {
        all.push(FaultNeed::Nothing);
        all.extend(candidates(&earlier));
    }
    let mut needs = Vec::new();
    for need in all {
        if !needs.contains(&need) {
            needs.push(need);
        }
    }
    needs
}

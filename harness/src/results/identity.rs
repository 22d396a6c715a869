//! Decides which violations are the same failure, from their [`Symptom`]s.
//!
//! The violations of a campaign are explained by as few failures as possible. Those whose cause is
//! clear define the failures, and an ambiguous one joins a failure that it fits. The result depends
//! only on which symptoms occurred how often, so shards give the same failures as one machine.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::group::stable_group_id;
use super::symptom::{AnomalyShape, FaultNeed, Symptom};

/// The shapes that a single violation often cannot tell apart. A failure keeps both until one of
/// its violations does.
const MISSED_WRITE: [AnomalyShape; 2] = [AnomalyShape::LostWrite, AnomalyShape::StaleRead];

/// Maps each of the `observed` symptoms of one rule to the symptom of its failure.
pub(crate) fn identify_failures<'a>(
    observed: impl IntoIterator<Item = &'a Symptom>,
) -> BTreeMap<Symptom, Symptom> {
    let mut counts: BTreeMap<&Symptom, usize> = BTreeMap::new();
    observed.into_iter().for_each(|symptom| *counts.entry(symptom).or_default() += 1);
    let mut ordered: Vec<(&Symptom, usize)> = counts.into_iter().collect();
    ordered.sort_by_key(|&(it, count)| (it.needs.len(), it.shapes.len(), Reverse(count)));
    let mut failures: Vec<FailureCluster<'_>> = Vec::new();
    for (index, &(symptom, _)) in ordered.iter().enumerate() {
        let fits = |need: &FaultNeed| {
            let is_fit = |failure: &FailureCluster<'_>| {
                failure.symptom.needs == [*need] && failure.symptom.common_shapes(symptom).is_some()
            };
            failures.iter().position(is_fit)
        };
        match symptom.needs.iter().find_map(fits) {
            Some(found) => failures[found].add(symptom),
            None => failures.push(FailureCluster::new(symptom, &ordered[index..])),
        }
    }
    merge_coincidences(failures).into_iter().flat_map(FailureCluster::into_mapping).collect()
}

/// Merges the failures of one shape that may each need no fault. One bug that strikes during any
/// fault is likelier than one bug per kind of fault.
fn merge_coincidences(failures: Vec<FailureCluster<'_>>) -> Vec<FailureCluster<'_>> {
    let mut merged: Vec<FailureCluster<'_>> = Vec::new();
    for failure in failures {
        let alike = merged.iter_mut().find_map(|it| {
            let shapes = it.symptom.common_shapes(&failure.symptom)?;
            (it.may_be_chance() && failure.may_be_chance()).then_some((it, shapes))
        });
        match alike {
            Some((alike, shapes)) => {
                alike.symptom = Symptom { shapes, needs: vec![FaultNeed::Nothing] };
                alike.members.extend(failure.members);
            }
            None => merged.push(failure),
        }
    }
    merged
}

/// A failure with one need, and the observed symptoms that it explains.
struct FailureCluster<'a> {
    symptom: Symptom,
    members: Vec<&'a Symptom>,
}

impl<'a> FailureCluster<'a> {
    /// Opens a failure for `first`, with the need that explains most of the `remaining` symptoms.
    fn new(first: &'a Symptom, remaining: &[(&Symptom, usize)]) -> FailureCluster<'a> {
        let n_explained = |need: &&FaultNeed| {
            let alike = remaining.iter().filter(|(it, _)| it.common_shapes(first).is_some());
            alike.filter(|(it, _)| it.needs.contains(need)).map(|(_, count)| count).sum::<usize>()
        };
        // "No fault" explains nearly everything, so it needs a violation far from any fault. Faults
        // listed after it ended long before the violation.
        let suspects = first.needs.iter().take_while(|need| **need != FaultNeed::Nothing);
        let need = suspects.min_by_key(|need| Reverse(n_explained(need)));
        let shapes = match first.shapes.first() {
            Some(shape) if !MISSED_WRITE.contains(shape) => vec![*shape],
            _ => MISSED_WRITE.into_iter().filter(|shape| first.shapes.contains(shape)).collect(),
        };
        let needs = vec![need.copied().unwrap_or(FaultNeed::Nothing)];
        FailureCluster { symptom: Symptom { shapes, needs }, members: vec![first] }
    }

    fn add(&mut self, member: &'a Symptom) {
        self.symptom.shapes = self.symptom.common_shapes(member).unwrap_or_default();
        self.members.push(member);
    }

    fn may_be_chance(&self) -> bool {
        self.members.iter().all(|it| it.needs.contains(&FaultNeed::Nothing))
    }

    fn into_mapping(mut self) -> impl Iterator<Item = (Symptom, Symptom)> {
        if self.may_be_chance() && self.symptom.needs != [FaultNeed::Nothing] {
            self.symptom.needs.push(FaultNeed::Nothing);
        }
        self.members.into_iter().map(move |member| (member.clone(), self.symptom.clone()))
    }
}

/// Returns what two failure names or IDs have in common, as an ID, or `None` if they must be
/// different failures. A name without a symptom, as earlier releases wrote them, fits any symptom.
pub(crate) fn common_failure_id(one: &str, other: &str) -> Option<String> {
    let ((one, ours), (other, theirs)) = (Symptom::split_name(one), Symptom::split_name(other));
    let id = stable_group_id(one);
    if id != stable_group_id(other) {
        return None;
    }
    let symptom = match (ours, theirs) {
        (Some(ours), Some(theirs)) => Some(ours.intersect(&theirs)?),
        (ours, theirs) => ours.or(theirs),
    };
    Some(symptom.map_or_else(|| id.clone(), |symptom| symptom.append_to(&id)))
}

/// Returns whether two failure names or IDs may denote the same failure.
pub(crate) fn may_be_same_failure(one: &str, other: &str) -> bool {
    common_failure_id(one, other).is_some()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn failures(observed: &[&str]) -> Vec<String> {
        let observed: Vec<Symptom> = observed.iter().map(|text| text.parse().unwrap()).collect();
        let mapping = identify_failures(&observed);
        assert_eq!(mapping, identify_failures(observed.iter().rev()), "order does not matter");
        let names: BTreeSet<String> = mapping.values().map(ToString::to_string).collect();
        names.into_iter().collect()
    }

    #[test]
    fn a_race_that_also_occurs_during_faults_is_one_failure() {
        let observed = [
            "stale read; needs a network fault or no fault",
            "lost write or stale read; needs no fault",
            "lost write or stale read; needs a crash or no fault or a disk fault",
        ];
        assert_eq!(failures(&observed), ["stale read; needs no fault"]);
        assert_eq!(failures(&observed[..1]), ["stale read; needs a network fault or no fault"]);
    }

    #[test]
    fn a_race_is_one_failure_even_if_some_fault_is_always_active() {
        let observed = [
            "stale read; needs a network fault or no fault",
            "stale read; needs a crash or no fault",
            "stale read; needs no fault or a disk fault or a pause",
        ];
        assert_eq!(failures(&observed), ["stale read; needs no fault"]);
    }

    #[test]
    fn a_violation_that_spans_a_fault_is_not_explained_by_a_race() {
        let observed = ["stale read; needs no fault", "stale read; needs a network fault"];
        assert_eq!(failures(&observed).len(), 2);
    }

    #[test]
    fn a_power_failure_counts_as_a_crash_if_a_crash_suffices() {
        let power = "lost write; needs a disk fault or a crash";
        assert_eq!(failures(&[power]), ["lost write; needs a disk fault"]);
        assert_eq!(failures(&[power, "lost write; needs a crash"]), ["lost write; needs a crash"]);
    }

    #[test]
    fn overlapping_faults_leave_the_one_that_all_violations_share() {
        let observed = [
            "lost write; needs a crash or a network fault",
            "lost write; needs a network fault or a clock fault",
        ];
        assert_eq!(failures(&observed), ["lost write; needs a network fault"]);
    }

    #[test]
    fn a_consequence_of_a_lost_write_is_a_failure_only_by_itself() {
        let update = "lost update or lost write or stale read; needs a crash";
        assert_eq!(failures(&[update]), ["lost update; needs a crash"]);
        assert_eq!(failures(&[update, "lost write; needs a crash"]), ["lost write; needs a crash"]);
    }

    #[test]
    fn a_name_of_an_earlier_release_fits_every_symptom_of_its_rule() {
        let old = "db: linearizability: key … is not linearizable";
        let lost = "db: linearizability: reworded [lost write; needs a crash]";
        let id = "db: linearizability [lost write; needs a crash]";
        assert_eq!(common_failure_id(old, lost).as_deref(), Some(id));
        assert!(may_be_same_failure(id, lost));
        assert!(!may_be_same_failure(lost, "db: linearizability [lost write; needs no fault]"));
        assert!(!may_be_same_failure(lost, "db: bank [lost write; needs a crash]"));
        let skew = "db: isolation: SI is broken: write skew (G#) [needs no fault]";
        assert!(may_be_same_failure(skew, &stable_group_id(skew)));
        assert!(!may_be_same_failure(skew, "db: isolation: lost update"));
    }
}

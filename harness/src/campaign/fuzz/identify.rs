//! Names the failures of a campaign's runs, by comparing the symptoms of all of them.
//!
//! Violations of one rule and shape are one failure, unless experiments show that it needs a fault
//! which another of them did not have. The result depends only on the records, so shards give the
//! same failures as one machine.

use std::collections::{BTreeMap, BTreeSet};

use super::experiments::NeedExperiments;
use super::record::{RunId, RunPurpose, RunRecord};
use super::shrink_record::ShrinkRecord;
use crate::results::group::stable_group_id;
use crate::results::symptom::{AnomalyShape, FaultNeed, Symptom};

/// The shapes that a single violation often cannot tell apart. A failure keeps both until one of
/// its violations does.
const MISSED_WRITE: [AnomalyShape; 2] = [AnomalyShape::LostWrite, AnomalyShape::StaleRead];

/// A failure, with the violation whose experiments decide what it needs.
pub(super) struct IdentifiedFailure<'a> {
    symptom: Symptom,
    pub(super) experiments: NeedExperiments<'a>,
    /// Its violations, each as a run and the index of one of its symptoms.
    members: Vec<(RunId, usize)>,
}

impl IdentifiedFailure<'_> {
    /// Returns whether the failure explains a violation that has the `settled` need, if any.
    fn explains(&self, observed: &Symptom, settled: Option<FaultNeed>) -> bool {
        // A paused node is also unreachable.
        let is_need = |need| {
            self.symptom.needs == [need]
                || (need, &self.symptom.needs[..]) == (FaultNeed::Pause, &[FaultNeed::Network])
        };
        self.symptom.intersect(observed).is_some()
            && (settled.is_none_or(is_need) || observed.shapes.len() > self.symptom.shapes.len())
    }
}

/// Divides the violations of `records`, which are in the order of their IDs, into failures.
pub(super) fn identify_failures<'a>(records: &[&'a RunRecord]) -> Vec<IdentifiedFailure<'a>> {
    let mut by_plan: BTreeMap<u64, Vec<&RunRecord>> = BTreeMap::new();
    for record in
        records.iter().filter(|it| matches!(it.why, RunPurpose::Again | RunPurpose::Experiment))
    {
        by_plan.entry(record.number).or_default().push(record);
    }
    let failed = records.iter().filter(|it| it.group.is_some() && it.why != RunPurpose::Canary);
    let violations =
        failed.flat_map(|&record| (0..record.symptoms.len()).map(move |at| (record, at)));
    let violations = violations.map(|(record, at)| {
        let reruns = by_plan.get(&record.number).cloned().unwrap_or_default();
        let experiments =
            NeedExperiments { first: record, symptom: &record.symptoms[at].symptom, reruns };
        (experiments.settled_need(), experiments, at)
    });
    let mut violations: Vec<_> = violations.collect();
    // The violations whose shape and need are clear define the failures.
    violations.sort_by_key(|(need, it, _)| {
        let is_tried = |why| it.reruns.iter().any(|run| run.why == why);
        let is_untried = (!is_tried(RunPurpose::Experiment), !is_tried(RunPurpose::Again));
        (
            it.symptom.shapes.len(),
            need.is_none(),
            *need,
            it.first.why == RunPurpose::Experiment,
            is_untried,
        )
    });
    let mut failures: Vec<IdentifiedFailure<'a>> = Vec::new();
    for (need, experiments, at) in violations {
        let (member, observed) = ((experiments.first.id(), at), experiments.symptom);
        let rule = experiments.first.rule_id();
        let fitting = failures
            .iter_mut()
            .filter(|it| it.explains(observed, need) && it.experiments.first.rule_id() == rule);
        // Prefer the failure that needs the violation's likeliest fault.
        let rank = |it: &&mut IdentifiedFailure<'_>| {
            let need = it.symptom.needs.first();
            observed.needs.iter().position(|it| Some(it) == need).unwrap_or(1)
        };
        if let Some(failure) = fitting.min_by_key(rank) {
            failure.members.push(member);
            continue;
        }
        let shapes = match observed.shapes.first() {
            Some(shape) if !MISSED_WRITE.contains(shape) => vec![*shape],
            _ => MISSED_WRITE.into_iter().filter(|shape| observed.shapes.contains(shape)).collect(),
        };
        let symptom = Symptom { shapes, needs: need.into_iter().collect() };
        failures.push(IdentifiedFailure { symptom, experiments, members: vec![member] });
    }
    failures
}

/// Sets the failure names of `records` from their symptoms. Returns each name that is no longer in
/// use, with its replacement.
pub(super) fn name_failures<'a>(
    records: impl IntoIterator<Item = &'a mut RunRecord>,
) -> BTreeMap<String, String> {
    let mut records: Vec<&mut RunRecord> = records.into_iter().collect();
    records.sort_by_key(|record| record.id());
    let mut names: BTreeMap<(RunId, usize), String> = BTreeMap::new();
    let all: Vec<&RunRecord> = records.iter().map(|record| &**record).collect();
    for failure in identify_failures(&all) {
        // The messages of one failure differ by workload. That of its first run names it.
        let first =
            failure.members.iter().min().and_then(|it| all.iter().find(|run| run.id() == it.0));
        let base =
            first.and_then(|run| run.group.as_deref()).map_or("", |it| Symptom::split_name(it).0);
        names.extend(
            failure.members.iter().map(|member| (*member, failure.symptom.append_to(base))),
        );
    }
    let mut renamed = BTreeMap::new();
    for record in records {
        let after =
            (0..record.symptoms.len()).filter_map(|at| names.get(&(record.id(), at)).cloned());
        let after: Vec<String> = after.collect();
        if let Some((first, further)) = after.split_first() {
            let before = record.failure_names().map(str::to_owned);
            renamed.extend(before.zip(after.iter().cloned()).filter(|(old, new)| old != new));
            (record.group, record.further_groups) = (Some(first.clone()), further.to_vec());
        }
    }
    let in_use: BTreeSet<&String> = names.values().collect();
    renamed.retain(|old, _| !in_use.contains(old));
    renamed
}

/// Gives each shrink the current name of its run's failure.
pub(super) fn rename_shrinks<'a>(
    shrinks: impl Iterator<Item = &'a mut ShrinkRecord>,
    records: &BTreeMap<RunId, RunRecord>,
) {
    for shrink in shrinks {
        let attempts = (shrink.why, shrink.number, 0)..=(shrink.why, shrink.number, u32::MAX);
        let runs = || records.range(attempts.clone()).map(|(_, run)| run);
        let failed = || runs().filter(|run| !run.symptoms.is_empty());
        let run = failed().find(|run| run.folder.is_some() && run.folder == shrink.run);
        if let Some(group) = run.or_else(|| failed().next()).and_then(|run| run.group.as_ref()) {
            shrink.group.clone_from(group);
        }
    }
}

/// Returns the symptom of the failure `name`, if another of `all_names` violates the same rule.
/// Commands that reproduce the failure then need the symptom as `--symptom`.
pub(super) fn distinguishing_symptom<'a>(
    name: &str,
    mut all_names: impl Iterator<Item = &'a str>,
) -> Option<Symptom> {
    let rule = |name: &str| stable_group_id(Symptom::split_name(name).0);
    let symptom = Symptom::split_name(name).1?;
    all_names.any(|other| other != name && rule(other) == rule(name)).then_some(symptom)
}

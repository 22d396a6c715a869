//! Names the failures of a campaign's runs, by comparing the symptoms of all of them.
//!
//! Violations of one rule, kind and shape are one failure, unless experiments show that it needs a fault
//! which another of them did not have. The result depends only on the records, so shards give the
//! same failures as one machine.

use std::collections::{BTreeMap, BTreeSet};

use super::experiments::NeedExperiments;
use super::known::KnownFailure;
use crate::jobs::fuzz::read::read_failed_runs;
use crate::jobs::fuzz::record::{RunId, RunPurpose, RunRecord};
use crate::jobs::fuzz::shrink_record::ShrinkRecord;
use crate::results::RunDirectory;
use crate::results::failure_key::FailureKey;
use crate::results::symptom::{FaultNeed, Symptom};

/// A failure, with the violation whose experiments decide what it needs.
pub(in crate::jobs::fuzz) struct IdentifiedFailure<'a> {
    pub(in crate::jobs::fuzz) key: FailureKey,
    pub(in crate::jobs::fuzz) experiments: NeedExperiments<'a>,
    /// Its violations, each as a run and the index of one of its violations.
    members: Vec<(RunId, usize)>,
}

impl IdentifiedFailure<'_> {
    /// Returns whether the failure explains a violation that has the `settled` need, if any.
    fn explains(&self, observed: &FailureKey, settled: Option<FaultNeed>) -> bool {
        let Symptom { shapes, needs } = &self.key.symptom;
        // A paused node is also unreachable.
        let is_need = |need| {
            *needs == [need] || (need, &needs[..]) == (FaultNeed::Pause, &[FaultNeed::Network])
        };
        self.key.is_of_kind(observed)
            && self.key.is_same(observed)
            && (settled.is_none_or(is_need) || observed.symptom.shapes.len() > shapes.len())
    }
}

/// Returns the key of the failure of which `observed` is the first violation, without a need.
pub(in crate::jobs::fuzz) fn failure_of(observed: &FailureKey) -> FailureKey {
    let shapes = observed.symptom.likeliest_shapes();
    observed.with_symptom(Symptom { shapes, needs: Vec::new() })
}

/// Divides the violations of `records`, which are in the order of their IDs, into failures.
/// Those that are `known` from earlier campaigns need fewer experiments.
pub(in crate::jobs::fuzz) fn identify_failures<'a>(
    records: &[&'a RunRecord],
    known: &'a [KnownFailure],
) -> Vec<IdentifiedFailure<'a>> {
    let mut by_plan: BTreeMap<u64, Vec<&RunRecord>> = BTreeMap::new();
    for record in
        records.iter().filter(|it| matches!(it.why, RunPurpose::Again | RunPurpose::Experiment))
    {
        by_plan.entry(record.number).or_default().push(record);
    }
    let violations = records.iter().filter(|it| it.why != RunPurpose::Canary).flat_map(|&record| {
        let all = record.violations.iter().enumerate();
        let counted = all.filter(|(_, it)| it.failure.is_some() && !it.key.symptom.is_empty());
        counted.map(move |(at, it)| (record, at, &it.key))
    });
    let violations = violations.map(|(first, at, key)| {
        let reruns = by_plan.get(&first.number).cloned().unwrap_or_default();
        let experiments = NeedExperiments { first, key, reruns, known };
        (experiments.settled_need(), experiments, at)
    });
    let mut violations: Vec<_> = violations.collect();
    // The violations whose shape and need are clear define the failures.
    violations.sort_by_key(|(need, it, _)| {
        let is_tried = |why| it.reruns.iter().any(|run| run.why == why);
        let is_untried = (!is_tried(RunPurpose::Experiment), !is_tried(RunPurpose::Again));
        (
            it.key.symptom.shapes.len(),
            need.is_none(),
            *need,
            it.first.why == RunPurpose::Experiment,
            is_untried,
        )
    });
    let mut failures: Vec<IdentifiedFailure<'a>> = Vec::new();
    for (need, experiments, at) in violations {
        let (member, observed) = ((experiments.first.id(), at), experiments.key);
        let fitting = failures.iter_mut().filter(|it| it.explains(observed, need));
        // Prefer the failure that needs the violation's likeliest fault.
        let rank = |it: &&mut IdentifiedFailure<'_>| {
            let need = it.key.symptom.needs.first();
            observed.symptom.needs.iter().position(|it| Some(it) == need).unwrap_or(1)
        };
        if let Some(failure) = fitting.min_by_key(rank) {
            failure.members.push(member);
            continue;
        }
        let mut key = failure_of(observed);
        key.symptom.needs.extend(need);
        failures.push(IdentifiedFailure { key, experiments, members: vec![member] });
    }
    failures
}

/// Assigns the violations of `records` to failures. Returns each failure that is no longer in use, with
/// its replacement.
pub(in crate::jobs::fuzz) fn name_failures<'a>(
    records: impl IntoIterator<Item = &'a mut RunRecord>,
    known: &[KnownFailure],
) -> BTreeMap<FailureKey, FailureKey> {
    let mut records: Vec<&mut RunRecord> = records.into_iter().collect();
    records.sort_by_key(|record| record.id());
    let mut keys: BTreeMap<(RunId, usize), FailureKey> = BTreeMap::new();
    let all: Vec<&RunRecord> = records.iter().map(|record| &**record).collect();
    for failure in identify_failures(&all, known) {
        keys.extend(failure.members.iter().map(|member| (*member, failure.key.clone())));
    }
    let mut renamed = BTreeMap::new();
    for record in records {
        let id = record.id();
        for (at, violation) in record.violations.iter_mut().enumerate() {
            let Some(new) = keys.get(&(id, at)) else { continue };
            renamed.extend(violation.failure.replace(new.clone()).map(|old| (old, new.clone())));
        }
        record.count_failures(false);
    }
    let in_use: BTreeSet<&FailureKey> = keys.values().collect();
    renamed.retain(|old, _| !in_use.contains(old));
    renamed
}

/// Gives each shrink the current key of its run's failure.
pub(in crate::jobs::fuzz) fn rename_shrinks<'a>(
    shrinks: impl Iterator<Item = &'a mut ShrinkRecord>,
    records: &BTreeMap<RunId, RunRecord>,
) {
    for shrink in shrinks {
        let attempts = (shrink.why, shrink.number, 0)..=(shrink.why, shrink.number, u32::MAX);
        let failed =
            || records.range(attempts.clone()).map(|(_, run)| run).filter(|it| it.has_failed());
        let run = failed().find(|run| run.folder.is_some() && run.folder == shrink.run);
        let mut violations =
            run.or_else(|| failed().next()).into_iter().flat_map(|it| &it.violations);
        let own = violations.find(|it| it.key.is_same(&shrink.group.without_needs()));
        if let Some(failure) = own.and_then(|it| it.failure.as_ref()) {
            shrink.group.clone_from(failure);
        }
    }
}

/// How far a kept run lies below its campaign's directory, as in `failures/search-9-0/RUN`.
const KEPT_RUN_DEPTH: usize = 3;

/// Returns the failure as which the campaign that has kept `run` counts its violation `observed`.
pub(crate) fn failure_in_campaign(run: &RunDirectory, observed: &FailureKey) -> Option<FailureKey> {
    let run = std::fs::canonicalize(run.root()).ok()?;
    let campaign = read_failed_runs(&[run.ancestors().nth(KEPT_RUN_DEPTH)?.to_owned()]);
    let is_run = |folder: &String| std::fs::canonicalize(folder).is_ok_and(|it| it == run);
    let record = campaign.records.values().find(|it| it.folder.iter().any(is_run))?;
    let own = record.violations.iter().find(|it| it.key == observed.in_system_of(&it.key))?;
    own.failure.clone()
}

/// Returns whether a command that reproduces `failure` from `run` must name it, because the run
/// opens with another failure, or another of `all` failures violates the same rule.
pub(in crate::jobs::fuzz) fn must_be_named<'a>(
    failure: &FailureKey,
    run: Option<&RunRecord>,
    mut all: impl Iterator<Item = &'a FailureKey>,
) -> bool {
    let is_first =
        |run: &RunRecord| run.failures().next() == Some(failure) && run.violations[0].is_reported;
    !run.is_none_or(is_first) || all.any(|other| other != failure && other.is_of_rule(failure))
}

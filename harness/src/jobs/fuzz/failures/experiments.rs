//! Settles which family of faults a failure needs, by rerunning its plan without them.
//!
//! A rerun that fails again proves that the removed faults are not needed. One that passes may be
//! chance, so a need takes as many of them as would confirm a fix at the measured rate.

use serde_json::{Value, json};

use super::known::{KnownFailure, clean_runs_to_refute};
use crate::jobs::fuzz::record::{RunId, RunPurpose, RunRecord};
use crate::plan::RunPlan;
use crate::results::failure_key::FailureKey;
use crate::results::symptom::{FaultNeed, Symptom};
use crate::support::codec;

/// What an experiment can remove, in the order of [`experiment_id`]. `Nothing` removes all faults.
const FAMILIES: [FaultNeed; 8] = {
    use FaultNeed::{Clock, Crash, Disk, Network, Nothing, Other, Pause, Reconfiguration};
    [Nothing, Disk, Crash, Network, Pause, Clock, Reconfiguration, Other]
};

/// The attempt number of an experiment is its family's index times this, plus its own number.
const ATTEMPTS_PER_FAMILY: u32 = 100;

/// A failure is too rare for experiments if ruling out a family takes more runs than this.
const PASSES_MAX: u32 = 12;

/// The runs that a family gets besides the needed ones, as some prove nothing.
const SPARE_RUNS: u32 = 2;

pub(in crate::jobs::fuzz) fn experiment_id(number: u64, family: FaultNeed, attempt: u32) -> RunId {
    let index = FAMILIES.iter().position(|it| *it == family).unwrap_or_default() as u32;
    (RunPurpose::Experiment, number, index * ATTEMPTS_PER_FAMILY + attempt)
}

/// Returns the family of faults that `run` left out, if it is an experiment.
pub(in crate::jobs::fuzz) fn removed_family(run: &RunRecord) -> Option<FaultNeed> {
    let family = FAMILIES.get((run.attempt / ATTEMPTS_PER_FAMILY) as usize);
    family.copied().filter(|_| run.why == RunPurpose::Experiment)
}

/// One violation, and the reruns of its plan with and without its faults.
pub(in crate::jobs::fuzz) struct NeedExperiments<'a> {
    pub(in crate::jobs::fuzz) first: &'a RunRecord,
    pub(in crate::jobs::fuzz) key: &'a FailureKey,
    pub(in crate::jobs::fuzz) reruns: Vec<&'a RunRecord>,
    /// The failures of earlier campaigns.
    pub(in crate::jobs::fuzz) known: &'a [KnownFailure],
}

/// How many reruns were made, how many of them had the violation, and how many ruled it out.
#[derive(Debug, Clone, Copy)]
struct RerunTally {
    tried: u32,
    hits: u32,
    passes: u32,
}

impl NeedExperiments<'_> {
    fn reruns_without(&self, family: Option<FaultNeed>) -> impl Iterator<Item = &RunRecord> {
        let all = self.reruns.iter().copied();
        all.filter(move |run| removed_family(run) == family && run.id() != self.first.id())
    }

    /// Returns the symptoms of the violations in `run` that are of this violation's kind.
    fn symptoms_in<'r>(&'r self, run: &'r RunRecord) -> impl Iterator<Item = &'r Symptom> {
        let keys = run.violations.iter().map(|it| &it.key);
        keys.filter(|it| it.is_of_kind(self.key)).map(|it| &it.symptom)
    }

    fn tally(&self, without: Option<FaultNeed>) -> RerunTally {
        let runs = || self.reruns_without(without);
        let is_hit = |run: &&RunRecord| {
            self.symptoms_in(run).any(|it| it.has_shapes_within(&self.key.symptom))
        };
        RerunTally {
            tried: runs().count() as u32,
            hits: runs().filter(is_hit).count() as u32,
            passes: runs().filter(|run| run.rules_out(self.key)).count() as u32,
        }
    }

    /// Returns how many reruns with all faults had the violation. A violation that also fits
    /// another shape keeps an experiment from passing, so it counts, unless a rerun had that shape.
    fn n_recurrences(&self) -> u32 {
        let own = &self.key.symptom;
        let all = self.reruns_without(None).flat_map(|run| self.symptoms_in(run));
        let rivals: Vec<&Symptom> = all.filter(|it| it.common_shapes(own).is_none()).collect();
        let is_recurrence = |symptom: &Symptom| {
            let fits = |other: &Symptom| symptom.common_shapes(other).is_some();
            symptom.has_shapes_within(own) || fits(own) && !rivals.iter().copied().any(fits)
        };
        let runs = self.reruns_without(None);
        runs.filter(|run| self.symptoms_in(run).any(is_recurrence)).count() as u32
    }

    /// Returns how many passing runs prove a need, unless the violation is too rare for that.
    fn passes_needed(&self) -> Option<u32> {
        let (hits, passes) = (self.n_recurrences(), self.tally(None).passes);
        let (earlier_hits, earlier_runs) = KnownFailure::rate_of(self.known, self.key);
        Some(clean_runs_to_refute(hits + earlier_hits, hits + passes + earlier_runs))
            .filter(|needed| *needed <= PASSES_MAX)
    }

    /// Returns the families of the faults that came before the violation, the likeliest first.
    fn suspects(&self) -> impl Iterator<Item = FaultNeed> {
        let was_injected = |family: &FaultNeed| {
            self.first.coverage.faults.keys().any(|kind| belongs_to(kind, *family))
        };
        self.key
            .symptom
            .needs
            .iter()
            .copied()
            .filter(|it| *it != FaultNeed::Nothing)
            .filter(was_injected)
    }

    /// Returns what the violation needs, if its own history or the experiments prove it, or if
    /// the fault that an open failure is known to need came before it.
    pub(in crate::jobs::fuzz) fn settled_need(&self) -> Option<FaultNeed> {
        let is_experiment = self.first.why == RunPurpose::Experiment;
        if self.key.symptom.needs == [FaultNeed::Nothing]
            || !is_experiment && self.tally(Some(FaultNeed::Nothing)).hits > 0
        {
            return Some(FaultNeed::Nothing);
        }
        let open = || KnownFailure::open_matches(self.known, self.key);
        if let Some(need) =
            self.suspects().find(|need| open().any(|it| it.key.symptom.needs == [*need]))
        {
            return Some(need);
        }
        let needed = self.passes_needed().filter(|_| !is_experiment)?;
        let is_needed = |tally: RerunTally| tally.hits == 0 && tally.passes >= needed;
        self.suspects().find(|family| is_needed(self.tally(Some(*family))))
    }

    /// Returns the family to leave out next, and how many runs without it there should be by then.
    pub(in crate::jobs::fuzz) fn next_experiment(&self) -> Option<(FaultNeed, u32)> {
        if self.settled_need().is_some() || self.first.why == RunPurpose::Experiment {
            return None;
        }
        let needed = self.passes_needed();
        let families = self.suspects().filter_map(|family| Some((family, needed?)));
        let last = (FaultNeed::Nothing, needed.unwrap_or(SPARE_RUNS));
        std::iter::once((FaultNeed::Nothing, 1)).chain(families).chain([last]).find_map(
            |(family, needed)| {
                let RerunTally { tried, hits, passes } = self.tally(Some(family));
                let is_open = hits == 0 && passes < needed && tried < needed + SPARE_RUNS;
                is_open.then(|| (family, (tried + needed - passes).min(needed + SPARE_RUNS)))
            },
        )
    }
}

/// Returns whether a fault of this kind must go to show that `family` is not needed. A disk fault
/// may crash its node.
fn belongs_to(kind: &str, family: FaultNeed) -> bool {
    let own = FaultNeed::candidates_for(kind)[0];
    family == own
        || family == FaultNeed::Nothing
        || (family, own) == (FaultNeed::Crash, FaultNeed::Disk)
}

/// Returns `plan` without the faults of `family`. Disk faults become kills of the same nodes, so that
/// a bug which any crash exposes is not said to need them.
pub(in crate::jobs::fuzz) fn plan_without(mut plan: RunPlan, family: FaultNeed) -> Option<RunPlan> {
    let roles = plan.system.roles();
    if family != FaultNeed::Disk {
        plan.retain_injections(|it| !belongs_to(it.fault.kind(), family));
    }
    for injection in plan.schedule.iter_mut().filter(|it| belongs_to(it.fault.kind(), family)) {
        let fault = codec::to_value(&injection.fault);
        let fault = fault.as_object()?.values().next()?;
        let hits = fault.get("target").or(fault.get("hits")).filter(|it| *it != "all");
        let target: Value = if let Some(hits) = hits {
            hits.get("one").unwrap_or(hits).clone()
        } else {
            // No target means all nodes. A kill cannot choose so many, but it can replay them.
            let nodes = injection.nodes_in_scope(&roles);
            injection.struck = codec::from_value(&json!({ "nodes": nodes })).ok();
            json!({"any": {"order": nodes}})
        };
        injection.fault = codec::from_value(&json!({"kill": {"target": target}})).ok()?;
    }
    let kinds: Vec<&str> = plan.schedule.iter().map(|it| it.fault.kind()).collect();
    plan.requested =
        plan.requested.iter().filter(|it| kinds.contains(&it.as_str())).cloned().collect();
    plan.validate().is_ok().then_some(plan)
}

#[cfg(test)]
mod tests;

//! Limits the time that a campaign spends on failures that are already accepted.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use super::scheduler::{ActiveJobs, JobScheduler, mean_run_duration};
use crate::jobs::fuzz::acceptance::{came_back_s, key_for_triage};
use crate::jobs::fuzz::known::KnownFailure;
use crate::jobs::fuzz::store::CampaignStore;
use crate::jobs::fuzz::{RunPurpose, RunRecord};
use crate::results::failure_key::FailureKey;

/// Accepted failures get at most one in this many runs, and that share of the budget.
const SHARE_DIVISOR: u32 = 5;

impl CampaignStore {
    pub(in crate::jobs::fuzz) fn is_accepted(&self, failure: &FailureKey) -> bool {
        let began_s = self.manifest.began.began_s.unwrap_or(0);
        let came_back_s = came_back_s(failure, (&self.known_failures, &self.triage), began_s);
        let key = || key_for_triage(failure, self.records.values());
        !self.triage.is_empty() && self.triage.acceptance(&key(), (came_back_s, began_s)).is_some()
    }

    /// Returns the known failures for which the corpus has this `plan`.
    pub(in crate::jobs::fuzz) fn failures_with_plan<'a>(
        &'a self,
        plan: &'a Path,
    ) -> impl Iterator<Item = &'a KnownFailure> {
        self.known_failures.iter().filter(|it| it.has_plan_file(plan))
    }

    /// Returns whether `run` was started for nothing but accepted failures.
    fn is_spent_on_accepted(&self, run: &RunRecord) -> bool {
        let firsts = self
            .records
            .values()
            .filter(|it| it.number == run.number && it.why != RunPurpose::Canary);
        let hits =
            self.batches.values().flat_map(|it| &it.hits).filter(|it| it.number == run.number);
        let failures: Vec<&FailureKey> = match run.why {
            RunPurpose::Search | RunPurpose::Canary => Vec::new(),
            RunPurpose::Corpus => self
                .known_failures
                .iter()
                .filter(|it| it.is_rerun_in(run))
                .map(|it| &it.key)
                .collect(),
            RunPurpose::FromSimulator => hits.map(|it| &it.group).collect(),
            RunPurpose::Again | RunPurpose::Experiment => {
                firsts.flat_map(RunRecord::failures).collect()
            }
        };
        !failures.is_empty()
            && BTreeSet::from_iter(failures).into_iter().all(|it| self.is_accepted(it))
    }
}

impl JobScheduler<'_> {
    /// Returns a test of whether a rerun, replay or experiment may be started for a failure.
    pub(in crate::jobs::fuzz) fn due_failures<'a>(
        &self,
        store: &'a CampaignStore,
        active: &ActiveJobs,
    ) -> impl Fn(&FailureKey) -> bool + use<'a> {
        let runs = store
            .records
            .values()
            .filter(|it| !store.triage.is_empty() && store.is_spent_on_accepted(it));
        let took: Vec<Duration> = runs.map(|it| Duration::from_millis(it.took_ms)).collect();
        // It is not known yet what the runs in progress are about. One more is to be started.
        let is_follow_up = |why| !matches!(why, RunPurpose::Search | RunPurpose::Canary);
        let n_open = 1 + active.runs.iter().filter(|id| is_follow_up(id.0)).count() as u32;
        let longest = took.iter().copied().fold(mean_run_duration(store), Duration::max);
        let spent = took.iter().sum::<Duration>() + longest * n_open;
        let n_searches = store.records.keys().filter(|id| id.0 == RunPurpose::Search).count();
        let jobs = u32::try_from(self.options.jobs).unwrap_or(u32::MAX);
        let has_room = (took.len() + n_open as usize) * (SHARE_DIVISOR as usize - 1) <= n_searches
            && self
                .options
                .budget
                .is_none_or(|it| spent <= it.saturating_mul(jobs) / SHARE_DIVISOR);
        move |failure| has_room || !store.is_accepted(failure)
    }
}

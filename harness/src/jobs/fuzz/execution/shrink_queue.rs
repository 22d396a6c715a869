//! Chooses which failure a campaign shrinks next, and with what budget. The first hit of each
//! failure group is shrunk, then every tenth hit, in at most a fifth of the campaign's budget.
//! Accepted failures are not shrunk.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_checker::sorting::LightSort as _;

use super::scheduler::{ActiveJobs, FIRST_FAILURE_RERUNS, FuzzJob, GROUPS_MAX, JobScheduler};
use crate::jobs::fuzz::batch::{BatchPurpose, FailedSimulation};
use crate::jobs::fuzz::shrink_record::ShrinkRecord;
use crate::jobs::fuzz::store::{CampaignStore, EXAMPLES_MAX};
use crate::jobs::fuzz::{RunPurpose, RunRecord};
use crate::results::failure_key::FailureKey;

/// Shrinking may use at most `1 / BUDGET_DIVISOR` of the campaign's budget.
const BUDGET_DIVISOR: u32 = 5;

/// Minimum number of runs that makes shrinking worthwhile. Two runs must reproduce the failure, and
/// the rest try smaller plans and measure how often the result fails.
const RUNS_MIN: u32 = 6;

/// Longest shrink session in the simulator.
const SIMULATED_SESSION_MAX: Duration = Duration::from_secs(60);

/// Longest shrink session, after which other failures get their turn.
const SESSION_MAX: Duration = Duration::from_secs(20 * 60);

/// Maximum number of shrink sessions for one failure.
const SESSIONS_MAX: u32 = 4;

/// The budget of one shrink session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::jobs::fuzz) enum ShrinkBudget {
    Time(Duration),
    Runs(u32),
}

impl ShrinkBudget {
    /// Returns the time after which `squall shrink` is considered hung. It allows for the runs that
    /// are still in progress when the budget ends.
    pub(in crate::jobs::fuzz) fn hang_timeout(self, run_duration_max: Duration) -> Duration {
        match self {
            ShrinkBudget::Time(time) => time + 4 * run_duration_max,
            ShrinkBudget::Runs(runs) => run_duration_max * runs,
        }
    }

    /// Returns the budget as arguments of `squall shrink`.
    pub(in crate::jobs::fuzz) fn to_cli_args(self) -> Vec<String> {
        match self {
            ShrinkBudget::Time(time) => vec![format!("--budget={}ms", time.as_millis().max(1))],
            ShrinkBudget::Runs(runs) => vec!["--budget=24h".into(), format!("--runs={runs}")],
        }
    }
}

impl JobScheduler<'_> {
    /// Returns the next shrink job, if a failure is waiting and enough budget remains.
    pub(in crate::jobs::fuzz) fn next_shrink_job(
        &self,
        store: &CampaignStore,
        active: &ActiveJobs,
    ) -> Option<FuzzJob> {
        if active.is_shrinking {
            return None;
        }
        let real = pending_shrinks(store).into_iter().find_map(|(hit, shrink)| {
            let limit = self.budget_for_shrinking(store, active, hit)?;
            Some(FuzzJob::Shrink { shrink: Box::new(shrink), limit })
        });
        real.or_else(|| {
            let shrink = self.next_simulated_failure_to_shrink(store)?;
            let left = active
                .time_left
                .map_or(SIMULATED_SESSION_MAX, |left| left.min(SIMULATED_SESSION_MAX));
            Some(FuzzJob::Shrink { shrink: Box::new(shrink), limit: ShrinkBudget::Time(left) })
        })
    }

    /// Returns the next failure to shrink among those seen only in the simulator. If the campaign
    /// also runs real processes, a failure qualifies only after they have failed to reproduce it.
    fn next_simulated_failure_to_shrink(&self, store: &CampaignStore) -> Option<ShrinkRecord> {
        let runs = || store.records.values();
        let is_real = |group: &FailureKey| runs().any(|run| run.violation_of(group).is_some());
        let was_tried = |hit: &FailedSimulation| {
            let tries = runs()
                .filter(|run| run.why == RunPurpose::FromSimulator && run.number == hit.number);
            self.options.simulated || tries.count() >= FIRST_FAILURE_RERUNS as usize
        };
        let known = |group: &FailureKey| {
            store.is_accepted(group) || store.shrinks.values().any(|shrink| shrink.group == *group)
        };
        let searches = store.batches.values().filter(|batch| batch.task == BatchPurpose::Search);
        let mut hits = searches.flat_map(|batch| &batch.hits);
        let done = store.shrinks.values().filter(|shrink| shrink.simulated).count();
        let hit = hits.find(|hit| was_tried(hit) && !is_real(&hit.group) && !known(&hit.group));
        hit.filter(|_| done < GROUPS_MAX).map(ShrinkRecord::from_simulated_failure)
    }

    /// Returns the budget for the next `squall shrink` process on `failing_run`, or `None` if too
    /// little is left. It gets half of the campaign's remaining shrink budget, which leaves some
    /// for the next failure.
    fn budget_for_shrinking(
        &self,
        store: &CampaignStore,
        active: &ActiveJobs,
        failing_run: &RunRecord,
    ) -> Option<ShrinkBudget> {
        let shrinks = || store.shrinks.values();
        if let Some(budget) = self.options.budget {
            let jobs = u32::try_from(self.options.jobs).unwrap_or(u32::MAX);
            let spent = Duration::from_millis(shrinks().map(|shrink| shrink.took_ms).sum());
            let left = (budget.saturating_mul(jobs) / BUDGET_DIVISOR).saturating_sub(spent);
            let minimum = Duration::from_millis(failing_run.took_ms) * RUNS_MIN;
            let session =
                (left / 2).min(SESSION_MAX).max(minimum).min(active.time_left.unwrap_or(left));
            return (minimum <= session && session <= left).then_some(ShrinkBudget::Time(session));
        }
        let total =
            self.options.runs? / u64::from(self.options.share.of) / u64::from(BUDGET_DIVISOR);
        let spent = shrinks().map(|shrink| u64::from(shrink.runs)).sum();
        let left = u32::try_from(total.saturating_sub(spent)).unwrap_or(u32::MAX);
        let session = (left / 2).max(RUNS_MIN);
        (session <= left).then_some(ShrinkBudget::Runs(session))
    }
}

/// Returns the failing runs that are waiting to be shrunk, with their shrink records.
///
/// They are sorted by how often their shrinking has been started, fewest first. The first example
/// of each kind of failure goes ahead of later examples.
fn pending_shrinks(store: &CampaignStore) -> Vec<(&RunRecord, ShrinkRecord)> {
    let mut groups: BTreeMap<&FailureKey, Vec<&RunRecord>> = BTreeMap::new();
    for run in store.records.values().filter(|run| run.folder.is_some()) {
        if let Some(group) = run.failures().find(|it| !store.is_accepted(it)) {
            groups.entry(group).or_default().push(run);
        }
    }
    let mut waiting = Vec::new();
    for (group, kept) in groups.into_iter().take(GROUPS_MAX) {
        let is_first = !store.shrinks.values().any(|it| it.group == *group && !it.simulated);
        for (index, hit) in kept.iter().copied().enumerate() {
            let known = store.shrinks.get(&(hit.why, hit.number));
            // The store keeps a third run directory for every tenth hit.
            let is_later =
                index >= EXAMPLES_MAX || hit.shares_no_fault_with(kept[..index].iter().copied());
            let is_new = if is_first { index == 0 } else { is_later };
            let shrink = match known {
                Some(known) => {
                    Some(known).filter(|it| it.is_resumable() && it.goes < SESSIONS_MAX).cloned()
                }
                None => is_new.then(|| ShrinkRecord::new(hit, group, shrink_output_dir(hit))),
            };
            waiting.extend(shrink.map(|shrink| (!is_first, hit, shrink)));
        }
    }
    waiting.light_sort_by_key(|(is_later, _, shrink)| (shrink.goes, *is_later));
    waiting.into_iter().map(|(_, hit, shrink)| (hit, shrink)).collect()
}

/// Returns the output directory for shrinking `failing_run`, relative to the campaign directory.
fn shrink_output_dir(failing_run: &RunRecord) -> String {
    format!("smaller/{:?}-{}", failing_run.why, failing_run.number).to_lowercase()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::jobs::fuzz::driver::FuzzOptions;
    use crate::jobs::fuzz::shrink_record::ShrinkStopReason;
    use crate::jobs::fuzz::store::tests::{open_store, sample_manifest, sample_record};

    fn options(budget: Option<Duration>, runs: Option<u64>) -> FuzzOptions {
        FuzzOptions { budget, runs, jobs: 2, ..FuzzOptions::sample() }
    }

    /// Creates a campaign store with one failed run of 8 s for each entry of `groups`.
    fn store_with_failures(root: &std::path::Path, groups: &[&str]) -> CampaignStore {
        let mut store = open_store(root, sample_manifest(0, 1), 1 << 30).unwrap();
        for (number, group) in (0..).zip(groups) {
            let hit = sample_record(number, Verdict::Invalid);
            fs::create_dir_all(store.run_scratch_dir(hit.id())).unwrap();
            store.record_run(hit.with_violations(&[(*group).to_owned()])).unwrap();
        }
        store
    }

    /// Returns the run numbers and budgets of successive shrinks, assuming that each uses its whole
    /// budget and stops with `end`.
    fn drain_shrink_queue(
        options: &FuzzOptions,
        store: &mut CampaignStore,
        end: &ShrinkStopReason,
    ) -> Vec<(u64, ShrinkBudget)> {
        let chooser = JobScheduler::new(options, None);
        let mut order = Vec::new();
        while let Some(job) = chooser.next_shrink_job(store, &ActiveJobs::default()) {
            let FuzzJob::Shrink { mut shrink, limit } = job else { panic!("it is no shrink") };
            order.push((shrink.number, limit));
            match limit {
                ShrinkBudget::Time(time) => shrink.took_ms += time.as_millis() as u64,
                ShrinkBudget::Runs(runs) => shrink.runs += runs,
            }
            let goes = shrink.goes + 1;
            store.record_shrink(ShrinkRecord { goes, end: end.clone(), ..*shrink }).unwrap();
        }
        order
    }

    #[test]
    fn groups_take_turns_within_a_fifth_of_the_campaign_budget() {
        let root = tempfile::tempdir().unwrap();
        let mut one = store_with_failures(root.path(), &["a", "a", "b"]);
        let runs =
            drain_shrink_queue(&options(None, Some(150)), &mut one, &ShrinkStopReason::Spent);
        let of = |number, runs| (number, ShrinkBudget::Runs(runs));
        assert_eq!(runs, [of(0, 15), of(2, 7), of(0, 6)], "the last 2 of 30 runs are too few");
        let root = tempfile::tempdir().unwrap();
        let mut other = store_with_failures(root.path(), &["a", "a", "b"]);
        let budget = Duration::from_secs(1_000);
        let order =
            drain_shrink_queue(&options(Some(budget), None), &mut other, &ShrinkStopReason::Spent);
        let of = |number, seconds| (number, ShrinkBudget::Time(Duration::from_secs(seconds)));
        assert_eq!(order, [of(0, 200), of(2, 100), of(0, 50), of(2, 48)]);
        let short = options(Some(Duration::from_secs(60)), None);
        let root = tempfile::tempdir().unwrap();
        assert!(
            drain_shrink_queue(
                &short,
                &mut store_with_failures(root.path(), &["a"]),
                &ShrinkStopReason::Spent
            )
            .is_empty()
        );
    }

    #[test]
    fn every_tenth_hit_is_shrunk_and_its_directory_removed() {
        let root = tempfile::tempdir().unwrap();
        let mut store = store_with_failures(root.path(), &["a"; 12]);
        let kept = |store: &CampaignStore| -> Vec<u64> {
            store.records.values().filter(|it| it.folder.is_some()).map(|it| it.number).collect()
        };
        assert_eq!(kept(&store), [0, 1, 9]);
        let order = drain_shrink_queue(
            &options(None, Some(1_000)),
            &mut store,
            &ShrinkStopReason::Finished,
        );
        assert_eq!(order, [(0, ShrinkBudget::Runs(100)), (9, ShrinkBudget::Runs(50))]);
        assert_eq!(kept(&store), [0, 1]);
        drop(store);
        let again = open_store(root.path(), sample_manifest(0, 1), 1 << 30).unwrap();
        assert_eq!(again.shrinks.len(), 2, "a night that goes on knows what was done");
    }
}

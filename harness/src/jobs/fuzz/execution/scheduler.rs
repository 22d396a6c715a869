//! Schedules a campaign's next job: first the canary, then reruns of failures, then new runs.
//!
//! The choice depends only on the stored records and running jobs, so an interrupted campaign
//! resumes where it stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::budget::AMPLE_BUDGET;
use super::generate::RunGenerator;
use super::long_runs::{has_time_for_long_run, lengthen_in_turn};
use super::retry::retry_args;
use super::shrink_queue::ShrinkBudget;
use crate::jobs::fuzz::batch::{BATCH_SIZE, BatchId, BatchPurpose};
use crate::jobs::fuzz::corpus::{Corpus, CorpusEntry};
use crate::jobs::fuzz::driver::{CampaignShard, FuzzOptions};
use crate::jobs::fuzz::experiments::{experiment_id, plan_without, removed_family};
use crate::jobs::fuzz::identify::identify_failures;
use crate::jobs::fuzz::known::KnownFailure;
use crate::jobs::fuzz::shrink_record::ShrinkRecord;
use crate::jobs::fuzz::store::CampaignStore;
use crate::jobs::fuzz::{RunId, RunPurpose, RunRecord};
use crate::plan::options::plan::plan_from_args;
use crate::plan::options::run_options::RunOptions;
use crate::results::failure_key::FailureKey;
use crate::results::symptom::FaultNeed;
use crate::run::sim::is_supported_system;

/// Number of times the first run with a new kind of failure is rerun, to estimate how often the
/// failure reproduces.
pub(in crate::jobs::fuzz) const FIRST_FAILURE_RERUNS: u32 = 5;

/// One in this many runs with the same kind of failure is rerun, in addition to the first. The
/// reason is that two different bugs can look alike.
pub(in crate::jobs::fuzz) const FAILURES_PER_RERUN: usize = 10;

/// Number of reruns for a run whose kind of failure has already occurred in this campaign.
const REPEAT_FAILURE_RERUNS: u32 = 2;

/// Experiments may use at most the budget divided by this number.
const EXPERIMENT_BUDGET_DIVISOR: u32 = 3;

/// Maximum number of distinct kinds of failure that a campaign reruns or shrinks.
pub(in crate::jobs::fuzz) const GROUPS_MAX: usize = 20;

/// Number of attempts that the checker gets to find a violation in the canary, a deliberately
/// broken store.
const CANARY_TRIES: u64 = 5;

/// Arguments for the canary run, which must fail: a quorum store whose read and write quorums need
/// not intersect.
const CANARY_ARGS: &str = "quorum --r 1 --w 1 --no-write-back --time 6s";

/// Percentage of the time that goes to the simulator, if it supports any of the systems.
const SIMULATED_PERCENT: u64 = 20;

/// One in this many runs replays a saved plan from the corpus; the others explore new plans.
const REPLAY_INTERVAL: usize = 7;

/// One in this many runs replays a saved plan while an earlier campaign's failure is unresolved. A
/// failure is resolved once it recurs, or once enough replays pass.
const UNRESOLVED_REPLAY_INTERVAL: usize = 4;

/// A unit of a campaign's work, executed by one child process.
pub(in crate::jobs::fuzz) enum FuzzJob {
    /// A run with real processes.
    Run { id: RunId, args: Vec<String>, system: String },
    /// A batch of simulated runs.
    Batch { id: BatchId, run_args: Vec<Vec<String>> },
    /// The shrinking of a failure, using real runs.
    Shrink { shrink: Box<ShrinkRecord>, limit: ShrinkBudget },
}

impl FuzzJob {
    /// Returns whether this job is a batch of simulated runs of newly generated plans. The
    /// scheduler can always create another such job.
    pub(in crate::jobs::fuzz) fn is_exploration_batch(&self) -> bool {
        matches!(self, FuzzJob::Batch { id: (BatchPurpose::Search, _), .. })
    }
}

/// The jobs that are currently running.
#[derive(Default)]
pub(in crate::jobs::fuzz) struct ActiveJobs {
    pub(in crate::jobs::fuzz) runs: Vec<RunId>,
    pub(in crate::jobs::fuzz) batches: Vec<BatchId>,
    pub(in crate::jobs::fuzz) is_shrinking: bool,
    /// Time until the campaign stops its jobs; `None` if the campaign has no time limit.
    pub(in crate::jobs::fuzz) time_left: Option<Duration>,
}

/// Picks the next job of a campaign.
pub(in crate::jobs::fuzz) struct JobScheduler<'a> {
    pub(in crate::jobs::fuzz) options: &'a FuzzOptions,
    pub(in crate::jobs::fuzz) corpus: Option<&'a Corpus>,
    /// The systems that the simulator supports.
    pub(in crate::jobs::fuzz) simulated_systems: Vec<String>,
}

impl<'a> JobScheduler<'a> {
    pub(in crate::jobs::fuzz) fn new(
        options: &'a FuzzOptions,

        corpus: Option<&'a Corpus>,
    ) -> JobScheduler<'a> {
        let simulated_systems =
            options.systems.iter().filter(|system| is_supported_system(system)).cloned().collect();
        JobScheduler { options, corpus, simulated_systems }
    }

    pub(in crate::jobs::fuzz) fn new_run_generator(&self, simulated: bool) -> RunGenerator<'_> {
        RunGenerator {
            seed: self.options.seed,
            systems: if simulated { &self.simulated_systems } else { &self.options.systems },
            extra_args: &self.options.with,
            simulated,
        }
    }

    /// Returns the next job to start. If `is_campaign_ending`, no new plans are explored: only the
    /// canary (a run that must fail) and follow-ups of earlier runs are scheduled.
    pub(in crate::jobs::fuzz) fn next_job(
        &self,
        store: &CampaignStore,
        active: &ActiveJobs,
        is_campaign_ending: bool,
    ) -> Result<Option<FuzzJob>> {
        if let Some(job) = self.next_canary_job(store, active) {
            return Ok(Some(job));
        }
        if !is_campaign_ending
            && self.is_search_behind(store, active)
            && let Some(job) = self.search_job(store, active)?
        {
            return Ok(Some(job));
        }
        if let Some(job) = self.next_failure_rerun_job(store, active) {
            return Ok(Some(job));
        }
        if let Some(job) = self.next_experiment_job(store, active) {
            return Ok(Some(job));
        }
        if let Some(job) = self.simulator_reproduction_job(store, active) {
            return Ok(Some(job));
        }
        if let Some(job) = self.next_inconclusive_retry_job(store, active) {
            return Ok(Some(job));
        }
        if is_campaign_ending {
            return Ok(None);
        }
        if let Some(job) = self.next_shrink_job(store, active) {
            return Ok(Some(job));
        }
        if self.options.simulated || self.is_simulation_due(store, active) {
            return self.next_exploration_batch_job(store, active);
        }
        if let Some(job) = self.next_corpus_replay_job(store, active) {
            return Ok(Some(job));
        }
        self.search_job(store, active)
    }

    /// Returns whether reruns outnumber new runs. A store with several bugs would otherwise spend the
    /// whole budget on its first plans. A short campaign has time to study only its first failure.
    fn is_search_behind(&self, store: &CampaignStore, active: &ActiveJobs) -> bool {
        let count = |why| store.records.keys().chain(&active.runs).filter(|id| id.0 == why).count();
        let n_reruns = count(RunPurpose::Again) + count(RunPurpose::Experiment);
        self.options.budget >= Some(AMPLE_BUDGET) && n_reruns > count(RunPurpose::Search)
    }

    /// Returns a run of the canary, a deliberately broken store that tests the checker, if one is
    /// due.
    fn next_canary_job(&self, store: &CampaignStore, active: &ActiveJobs) -> Option<FuzzJob> {
        let CampaignShard { index, of: n_shards } = self.options.share;
        let numbers =
            (0..CANARY_TRIES).map(|attempt| attempt * u64::from(n_shards) + u64::from(index));
        let args = |number: u64| -> Vec<String> {
            let seed =
                format!("--seed={}", crate::support::seed::seed_for_run(self.options.seed, number));
            CANARY_ARGS.split(' ').map(str::to_owned).chain([seed]).collect()
        };
        if self.options.simulated {
            let id = (BatchPurpose::Canary, u64::from(index));
            let is_new = !store.batches.contains_key(&id) && !active.batches.contains(&id);
            return is_new.then(|| FuzzJob::Batch { id, run_args: numbers.map(args).collect() });
        }
        let canaries = || store.records.values().filter(|record| record.why == RunPurpose::Canary);
        if canaries().any(|record| record.verdict == Some(Verdict::Invalid))
            || active.runs.iter().any(|id| id.0 == RunPurpose::Canary)
        {
            return None;
        }
        let mut ids = numbers.map(|number| (RunPurpose::Canary, number, 0));
        let id = ids.find(|id| is_run_not_started(store, active, id))?;
        Some(FuzzJob::Run { id, args: args(id.1), system: "quorum".into() })
    }

    /// Returns the second attempt of an inconclusive run, if one is due.
    fn next_inconclusive_retry_job(
        &self,
        store: &CampaignStore,
        active: &ActiveJobs,
    ) -> Option<FuzzJob> {
        let needs_retry = |record: &&RunRecord| {
            let second = (RunPurpose::Search, record.number, 1);
            let is_first = record.why == RunPurpose::Search && record.attempt == 0;
            is_first
                && record.is_inconclusive()
                && !record.rests_on_guess
                && is_run_not_started(store, active, &second)
        };
        let record = store.records.values().find(needs_retry)?;
        Some(FuzzJob::Run {
            id: (RunPurpose::Search, record.number, 1),
            args: retry_args(record, &self.options.with).unwrap_or_else(|_| record.words.clone()),
            system: record.system().to_owned(),
        })
    }

    /// Returns a rerun of a real or simulated failure on real processes, if one is due. Failures
    /// take turns, so that each is rerun even if time is short.
    ///
    /// A rerun is not started unless it has time to finish. One that is cut off counts only if it
    /// fails, which would overstate the reproduction rate.
    fn next_failure_rerun_job(
        &self,
        store: &CampaignStore,
        active: &ActiveJobs,
    ) -> Option<FuzzJob> {
        if self.options.simulated {
            return None;
        }
        let is_due = self.due_failures(store, active);
        let failures = failing_runs_by_group(store).into_iter().filter(|it| is_due(it.0));
        let real = failures.take(GROUPS_MAX).flat_map(|(failure, hits)| {
            let (_, n_known) = KnownFailure::rate_of(&store.known_failures, failure);
            let first =
                hits.iter().take(1).map(|hit| (*hit, FIRST_FAILURE_RERUNS.saturating_sub(n_known)));
            let later = hits.iter().enumerate().skip(1).filter(|(index, hit)| {
                (index + 1).is_multiple_of(FAILURES_PER_RERUN)
                    || hit.shares_no_fault_with(hits[..*index].iter().copied())
            });
            let later = later.map(|(_, hit)| (*hit, REPEAT_FAILURE_RERUNS));
            first.chain(later).collect::<Vec<_>>()
        });
        let fits = |duration: Duration| active.time_left.is_none_or(|left| duration < left);
        let real = real.filter(|(hit, _)| fits(Duration::from_millis(hit.took_ms)));
        let real = real.flat_map(|(hit, times)| {
            let (why, after) = hit.rerun_series();
            (1..=times).map(move |turn| {
                (turn, (why, hit.number, after + turn), Some(hit), &hit.words, hit.system())
            })
        });
        let mut first_simulated: BTreeMap<&FailureKey, _> = BTreeMap::new();
        let searches = store.batches.values().filter(|batch| batch.task == BatchPurpose::Search);
        for hit in searches.flat_map(|batch| &batch.hits) {
            first_simulated.entry(&hit.group).or_insert(hit);
        }
        let simulated =
            first_simulated.into_values().filter(|hit| is_due(&hit.group)).take(GROUPS_MAX);
        let simulated = simulated.filter(|_| fits(mean_run_duration(store))).flat_map(|hit| {
            let system = hit.words.first().map_or("", String::as_str);
            (1..=FIRST_FAILURE_RERUNS).map(move |attempt| {
                (
                    attempt,
                    (RunPurpose::FromSimulator, hit.number, attempt),
                    None,
                    &hit.words,
                    system,
                )
            })
        });
        let due = real.chain(simulated).filter(|(_, id, ..)| is_run_not_started(store, active, id));
        let (_, id, hit, args, system) = due.min_by_key(|(turn, ..)| *turn)?;
        let Some(family) = hit.and_then(removed_family) else {
            return Some(FuzzJob::Run { id, args: args.clone(), system: system.to_owned() });
        };
        let mut runs = store.records.values().filter(|it| it.why.is_search_or_corpus());
        self.experiment_job(store, id, runs.rfind(|it| it.number == id.1)?, family)
    }

    /// Returns a rerun of a failure without some of its faults, if one is due. Experiments wait for the
    /// reruns that measure the failure's rate.
    fn next_experiment_job(&self, store: &CampaignStore, active: &ActiveJobs) -> Option<FuzzJob> {
        let records: Vec<&RunRecord> = store.records.values().collect();
        let spent_ms =
            records.iter().filter(|it| it.why == RunPurpose::Experiment).map(|it| it.took_ms);
        let spent = Duration::from_millis(spent_ms.sum()) / self.options.jobs.max(1) as u32;
        if self.options.budget.is_some_and(|budget| spent > budget / EXPERIMENT_BUDGET_DIVISOR) {
            return None;
        }
        let (failures, is_due) =
            (identify_failures(&records, &store.known_failures), self.due_failures(store, active));
        failures.iter().filter(|it| is_due(&it.key)).take(GROUPS_MAX).find_map(|failure| {
            let (first, (family, n_runs)) =
                (failure.experiments.first, failure.experiments.next_experiment()?);
            let is_measuring =
                active.runs.iter().any(|id| (id.0, id.1) == (RunPurpose::Again, first.number));
            let fits =
                active.time_left.is_none_or(|left| Duration::from_millis(first.took_ms) < left);
            let mut ids = (0..n_runs).map(|attempt| experiment_id(first.number, family, attempt));
            let id =
                ids.find(|id| fits && !is_measuring && is_run_not_started(store, active, id))?;
            self.experiment_job(store, id, first, family)
        })
    }

    /// Builds a job that runs the plan of `first` without the faults of `family`.
    fn experiment_job(
        &self,
        store: &CampaignStore,
        id: RunId,
        first: &RunRecord,
        family: FaultNeed,
    ) -> Option<FuzzJob> {
        let plan = plan_without(plan_from_args(&first.words).ok()?, family)?;
        let path = store.run_scratch_dir(id).with_extension("json");
        fs::create_dir_all(path.parent()?).and_then(|()| fs::write(&path, plan.to_json())).ok()?;
        let system = first.system().to_owned();
        Some(self.replay_job(id, &CorpusEntry { number: first.number, system, path }))
    }

    /// Returns a job that tries to reproduce a real failure in the simulator. Its first run uses
    /// the failing run's seed, and its other runs use new seeds.
    fn simulator_reproduction_job(
        &self,
        store: &CampaignStore,
        active: &ActiveJobs,
    ) -> Option<FuzzJob> {
        let firsts = failing_runs_by_group(store).into_iter().filter(|it| !store.is_accepted(it.0));
        let mut firsts = firsts.take(GROUPS_MAX).filter_map(|(_, hits)| hits.into_iter().next());
        let first = firsts.find(|hit| {
            let id = (BatchPurpose::Trial, hit.number);
            is_supported_system(hit.system())
                && hit.why == RunPurpose::Search
                && !store.batches.contains_key(&id)
                && !active.batches.contains(&id)
        })?;
        let mut run = RunOptions::parse(&first.words).ok()?;
        let seed = run.to_plan().ok()?.seed;
        let reseeded = |number| {
            run.test.seed = Some(crate::support::seed::seed_for_run(seed, number));
            run.to_args()
        };
        let args = (0..BATCH_SIZE / 4).map(reseeded).collect();
        Some(FuzzJob::Batch { id: (BatchPurpose::Trial, first.number), run_args: args })
    }

    fn is_simulation_due(&self, store: &CampaignStore, active: &ActiveJobs) -> bool {
        let simulated: u64 = store.batches.values().map(|batch| batch.took_ms).sum();
        let real: u64 = store.records.values().map(|record| record.took_ms).sum();
        !self.simulated_systems.is_empty()
            && active.batches.is_empty()
            && simulated * 100 < (simulated + real) * SIMULATED_PERCENT
    }

    fn next_exploration_batch_job(
        &self,
        store: &CampaignStore,
        active: &ActiveJobs,
    ) -> Result<Option<FuzzJob>> {
        let CampaignShard { index, of: n_shards } = self.options.share;
        let mut numbers = (0..).map(|turn| turn * u64::from(n_shards) + u64::from(index));
        let is_new = |number: &u64| {
            let id = (BatchPurpose::Search, *number);
            !store.batches.contains_key(&id) && !active.batches.contains(&id)
        };
        let Some(number) = numbers.find(is_new) else { return Ok(None) };
        let runs = match self.options.runs {
            Some(runs) if self.options.simulated => runs,
            _ => u64::MAX,
        };
        let n_runs = runs.saturating_sub(number * BATCH_SIZE).min(BATCH_SIZE);
        if n_runs == 0 {
            return Ok(None);
        }
        let generator = self.new_run_generator(true);
        let args = (0..n_runs).map(|run| generator.run_args(number * BATCH_SIZE + run));
        let args = args.collect::<Result<_>>()?;
        Ok(Some(FuzzJob::Batch { id: (BatchPurpose::Search, number), run_args: args }))
    }

    /// Returns a replay of a corpus plan, if one is due.
    fn next_corpus_replay_job(
        &self,
        store: &CampaignStore,
        active: &ActiveJobs,
    ) -> Option<FuzzJob> {
        let begun = |why: RunPurpose| {
            let done = store.records.keys().filter(|id| id.0 == why).count();
            done + active.runs.iter().filter(|id| id.0 == why).count()
        };
        let corpus = self.corpus?;
        let n_begun = begun(RunPurpose::Corpus);
        let seen = failing_runs_by_group(store);
        let is_due = self.due_failures(store, active);
        let is_seen = |known: &KnownFailure| {
            !is_due(&known.key) || seen.keys().any(|it| it.is_same(&known.key))
        };
        let unresolved: Vec<_> = corpus.plans_of_unresolved_failures(is_seen).collect();
        let interval =
            if unresolved.is_empty() { REPLAY_INTERVAL } else { UNRESOLVED_REPLAY_INTERVAL };
        if n_begun * (interval - 1) > begun(RunPurpose::Search) {
            return None;
        }
        let CampaignShard { index, of: n_shards } = self.options.share;
        // Each seed has its own order of the plans, so that short campaigns take turns with them.
        let turn = |entry: &CorpusEntry| {
            crate::support::seed::seed_for_run(self.options.seed, entry.number)
        };
        // Plans of unresolved failures are replayed repeatedly, those with the fewest clean runs first.
        let replay_unresolved = || {
            let all = unresolved.iter().filter_map(|&(clean, entry)| {
                let id = |attempt| (RunPurpose::Corpus, entry.number, attempt * n_shards + index);
                let attempt =
                    (1..).find(|attempt| is_run_not_started(store, active, &id(*attempt)))?;
                Some(((attempt, clean, turn(entry)), id(attempt), entry))
            });
            all.min_by_key(|it| it.0).map(|(_, id, entry)| self.replay_job(id, entry))
        };
        if n_begun % 3 != 2
            && let Some(job) = replay_unresolved()
        {
            return Some(job);
        }
        let mut plans: Vec<&CorpusEntry> = corpus.plans.iter().collect();
        plans.retain(|entry| store.failures_with_plan(&entry.path).all(|it| is_due(&it.key)));
        plans.sort_by_key(|entry| (!entry.has_failed(), turn(entry)));
        // Shards that share a corpus start with different plans. Each goes on to the other plans,
        // because it may have a corpus of its own.
        let own = plans.iter().skip(index as usize).step_by(n_shards as usize);
        let id = |entry: &CorpusEntry| (RunPurpose::Corpus, entry.number, index);
        match own.chain(&plans).find(|entry| is_run_not_started(store, active, &id(entry))) {
            Some(entry) => Some(self.replay_job(id(entry), entry)),
            None => replay_unresolved(),
        }
    }

    /// Builds a job that replays a corpus plan with this campaign's `--program`.
    fn replay_job(&self, id: RunId, entry: &CorpusEntry) -> FuzzJob {
        let args = [entry.run_args(), RunOptions::program_in(&self.options.with)].concat();
        FuzzJob::Run { id, args, system: entry.system.clone() }
    }

    fn search_job(&self, store: &CampaignStore, active: &ActiveJobs) -> Result<Option<FuzzJob>> {
        let CampaignShard { index, of: n_shards } = self.options.share;
        let mut numbers = (0..).map(|turn| turn * u64::from(n_shards) + u64::from(index));
        let number = numbers
            .find(|number| is_run_not_started(store, active, &(RunPurpose::Search, *number, 0)));
        let is_within_limit = |number: &u64| self.options.runs.is_none_or(|limit| *number < limit);
        let Some(number) = number.filter(is_within_limit) else { return Ok(None) };
        let generator = self.new_run_generator(false);
        let mut args = generator.run_args(number)?;
        if has_time_for_long_run(self.options.budget, active.time_left) {
            args = lengthen_in_turn(&generator, number, args)?;
        }
        let system = args.first().cloned().unwrap_or_default();
        Ok(Some(FuzzJob::Run { id: (RunPurpose::Search, number, 0), args, system }))
    }
}

/// Returns the mean duration of the finished runs, other than the canary; zero if there are none.
pub(in crate::jobs::fuzz) fn mean_run_duration(store: &CampaignStore) -> Duration {
    let runs = || store.records.values().filter(|record| record.why != RunPurpose::Canary);
    let total_ms: u64 = runs().map(|record| record.took_ms).sum();
    Duration::from_millis(total_ms.checked_div(runs().count() as u64).unwrap_or(0))
}

fn is_run_not_started(store: &CampaignStore, active: &ActiveJobs, id: &RunId) -> bool {
    !store.records.contains_key(id) && !active.runs.contains(id)
}

/// Groups the failing runs by failure, in id order. Of reruns, only one counts, and only if it has found
/// a failure that no other run had.
fn failing_runs_by_group(store: &CampaignStore) -> BTreeMap<&FailureKey, Vec<&RunRecord>> {
    let mut groups: BTreeMap<&FailureKey, Vec<&RunRecord>> = BTreeMap::new();
    let (new, reruns): (Vec<_>, Vec<_>) =
        store.records.values().partition(|it| it.why.is_search_or_corpus());
    let reruns = reruns
        .into_iter()
        .filter(|it| matches!(it.why, RunPurpose::Again | RunPurpose::Experiment));
    for record in new.into_iter().chain(reruns) {
        for failure in BTreeSet::from_iter(record.failures()) {
            let hits = groups.entry(failure).or_default();
            hits.extend((hits.is_empty() || record.why.is_search_or_corpus()).then_some(record));
        }
    }
    groups
}

#[cfg(test)]
mod tests;

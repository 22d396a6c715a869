//! Schedules a campaign's next job: first the canary, then reruns of failures, then new runs.
//!
//! The choice depends only on the stored records and running jobs, so an interrupted campaign
//! resumes where it stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::batch::{BatchId, RUNS_MAX, Task};
use super::corpus::{Corpus, Kept};
use super::draw::Source;
use super::known::Known;
use super::night::{Options, Share, Tuning};
use super::shrunk::Shrink;
use super::smaller::Limit;
use super::store::Store;
use super::{Record, RunId, Why};
use crate::sim::has_core;

/// Number of reruns of a group's first failure, to estimate its reproduction rate.
pub(super) const REPETITIONS: u32 = 5;

/// Every n-th failure of a group is also rerun, because two bugs can look alike.
pub(super) const HITS_PER_REPETITION: usize = 10;

/// Number of reruns of a later failure of a group.
const LATER_REPETITIONS: u32 = 2;

/// Maximum number of failure groups that get reruns.
pub(super) const GROUPS_MAX: usize = 20;

/// Number of attempts within which the canary must be detected.
const CANARY_TRIES: u64 = 5;

/// A deliberately broken setting whose read and write quorums need not intersect.
const CANARY: &str = "quorum --r 1 --w 1 --no-write-back --time 6s";

/// Percentage of the time that goes to the simulator, if it supports any of the systems.
const SIMULATED_PERCENT: u64 = 20;

/// One in this many search and corpus runs is a corpus replay.
const RUNS_PER_KEPT: usize = 7;

/// The replay interval while a known failure is unresolved.
const RUNS_PER_KNOWN: usize = 4;

/// A unit of a campaign's work, executed by one child process.
pub(super) enum Job {
    /// A run with real processes.
    Run { id: RunId, words: Vec<String>, system: String },
    /// A batch of simulated runs.
    Batch { id: BatchId, words: Vec<Vec<String>> },
    /// The shrinking of a failure, using real runs.
    Shrink { shrink: Box<Shrink>, limit: Limit },
}

impl Job {
    /// Returns whether this is a search batch, of which there is an unlimited supply.
    pub(super) fn is_endless(&self) -> bool {
        matches!(self, Job::Batch { id: (Task::Search, _), .. })
    }
}

/// The jobs that are currently running.
#[derive(Default)]
pub(super) struct UnderWay {
    pub(super) runs: Vec<RunId>,
    pub(super) batches: Vec<BatchId>,
    pub(super) is_shrinking: bool,
    /// Time left for starting new work; `None` if there is no time budget.
    pub(super) time_left: Option<Duration>,
}

/// Picks the next job of a campaign.
pub(super) struct Chooser<'a> {
    pub(super) options: &'a Options,
    pub(super) tuning: &'a Tuning,
    pub(super) corpus: Option<&'a Corpus>,
    /// The systems that the simulator supports.
    pub(super) cores: Vec<String>,
}

impl<'a> Chooser<'a> {
    pub(super) fn new(
        options: &'a Options,
        tuning: &'a Tuning,
        corpus: Option<&'a Corpus>,
    ) -> Chooser<'a> {
        let cores = options.systems.iter().filter(|system| has_core(system)).cloned().collect();
        Chooser { options, tuning, corpus, cores }
    }

    pub(super) fn source(&self, simulated: bool) -> Source<'_> {
        Source {
            seed: self.options.seed,
            systems: if simulated { &self.cores } else { &self.options.systems },
            with: &self.options.with,
            simulated,
        }
    }

    /// Returns the next job to start. If `is_over`, only the canary and follow-ups of earlier runs
    /// are scheduled.
    pub(super) fn next(
        &self,
        store: &Store,
        under_way: &UnderWay,
        is_over: bool,
    ) -> Result<Option<Job>> {
        if let Some(job) = self.canary(store, under_way) {
            return Ok(Some(job));
        }
        if let Some(job) = self.again(store, under_way) {
            return Ok(Some(job));
        }
        if let Some(job) = self.trial(store, under_way) {
            return Ok(Some(job));
        }
        if let Some(job) = self.second_try(store, under_way) {
            return Ok(Some(job));
        }
        if is_over {
            return Ok(None);
        }
        if let Some(job) = self.smaller(store, under_way) {
            return Ok(Some(job));
        }
        if self.tuning.simulated || self.is_simulators_turn(store, under_way) {
            return self.batch(store, under_way);
        }
        if let Some(job) = self.kept(store, under_way) {
            return Ok(Some(job));
        }
        self.search(store, under_way)
    }

    fn canary(&self, store: &Store, under_way: &UnderWay) -> Option<Job> {
        let Share { index, of } = self.options.share;
        let numbers = (0..CANARY_TRIES).map(|attempt| attempt * u64::from(of) + u64::from(index));
        let words = |number: u64| -> Vec<String> {
            let seed = format!("--seed={}", crate::seed::derived_seed(self.options.seed, number));
            CANARY.split(' ').map(str::to_owned).chain([seed]).collect()
        };
        if self.tuning.simulated {
            let id = (Task::Canary, u64::from(index));
            let is_new = !store.batches.contains_key(&id) && !under_way.batches.contains(&id);
            return is_new.then(|| Job::Batch { id, words: numbers.map(words).collect() });
        }
        let canaries = || store.records.values().filter(|record| record.why == Why::Canary);
        if canaries().any(|record| record.verdict == Some(Verdict::Invalid))
            || under_way.runs.iter().any(|id| id.0 == Why::Canary)
        {
            return None;
        }
        let mut ids = numbers.map(|number| (Why::Canary, number, 0));
        let id = ids.find(|id| is_new(store, under_way, id))?;
        Some(Job::Run { id, words: words(id.1), system: "quorum".into() })
    }

    /// Returns a retry of an inconclusive run, with twice the duration. On a loaded machine, the
    /// clients may complete too few operations before the first fault.
    fn second_try(&self, store: &Store, under_way: &UnderWay) -> Option<Job> {
        let undecided = |record: &&Record| {
            let second = (Why::Search, record.number, 1);
            let is_first = record.why == Why::Search && record.attempt == 0;
            is_first && record.is_undecided() && is_new(store, under_way, &second)
        };
        let record = store.records.values().find(undecided)?;
        Some(Job::Run {
            id: (Why::Search, record.number, 1),
            words: record.words.iter().map(|word| longer(word)).collect(),
            system: record.system().to_owned(),
        })
    }

    /// Returns a rerun of a real or simulated failure on real processes, if one is due.
    fn again(&self, store: &Store, under_way: &UnderWay) -> Option<Job> {
        if self.tuning.simulated {
            return None;
        }
        let real = hits_by_group(store).into_values().take(GROUPS_MAX).flat_map(|hits| {
            let first = hits.iter().take(1).map(|hit| (*hit, REPETITIONS));
            let later = hits.iter().enumerate().skip(1).filter(|(place, hit)| {
                (place + 1).is_multiple_of(HITS_PER_REPETITION)
                    || hit.is_elsewhere(hits[..*place].iter().copied())
            });
            let later = later.map(|(_, hit)| (*hit, LATER_REPETITIONS));
            first.chain(later).collect::<Vec<_>>()
        });
        let real = real.flat_map(|(hit, times)| {
            (1..=times)
                .map(move |again| ((Why::Again, hit.number, again), &hit.words, hit.system()))
        });
        let mut of_simulator: BTreeMap<&str, _> = BTreeMap::new();
        let searches = store.batches.values().filter(|batch| batch.task == Task::Search);
        for hit in searches.flat_map(|batch| &batch.hits) {
            of_simulator.entry(&hit.group).or_insert(hit);
        }
        let simulated = of_simulator.into_values().take(GROUPS_MAX).flat_map(|hit| {
            let system = hit.words.first().map_or("", String::as_str);
            (1..=REPETITIONS)
                .map(move |again| ((Why::FromSimulator, hit.number, again), &hit.words, system))
        });
        let (id, words, system) =
            real.chain(simulated).find(|(id, ..)| is_new(store, under_way, id))?;
        Some(Job::Run { id, words: words.clone(), system: system.to_owned() })
    }

    /// Returns a batch that tries a real failure in the simulator, with its own seed and then
    /// others.
    fn trial(&self, store: &Store, under_way: &UnderWay) -> Option<Job> {
        let firsts = hits_by_group(store).into_values().take(GROUPS_MAX);
        let mut firsts = firsts.filter_map(|hits| hits.into_iter().next());
        let first = firsts.find(|hit| {
            let id = (Task::Trial, hit.number);
            has_core(hit.system())
                && hit.why == Why::Search
                && !store.batches.contains_key(&id)
                && !under_way.batches.contains(&id)
        })?;
        let seed = crate::options::plan::of_words(&first.words).ok()?.seed;
        let reseeded = |number| {
            let seed = format!("--seed={}", crate::seed::derived_seed(seed, number));
            let is_other = |word: &&String| !word.starts_with("--seed=");
            first.words.iter().filter(is_other).cloned().chain([seed]).collect()
        };
        let words = (0..RUNS_MAX / 4).map(reseeded).collect();
        Some(Job::Batch { id: (Task::Trial, first.number), words })
    }

    fn is_simulators_turn(&self, store: &Store, under_way: &UnderWay) -> bool {
        let simulated: u64 = store.batches.values().map(|batch| batch.took_ms).sum();
        let real: u64 = store.records.values().map(|record| record.took_ms).sum();
        !self.cores.is_empty()
            && under_way.batches.is_empty()
            && simulated * 100 < (simulated + real) * SIMULATED_PERCENT
    }

    fn batch(&self, store: &Store, under_way: &UnderWay) -> Result<Option<Job>> {
        let Share { index, of } = self.options.share;
        let mut numbers = (0..).map(|turn| turn * u64::from(of) + u64::from(index));
        let is_new = |number: &u64| {
            let id = (Task::Search, *number);
            !store.batches.contains_key(&id) && !under_way.batches.contains(&id)
        };
        let Some(number) = numbers.find(is_new) else { return Ok(None) };
        let runs = self.options.runs.filter(|_| self.tuning.simulated).unwrap_or(u64::MAX);
        let n_runs = runs.saturating_sub(number * RUNS_MAX).min(RUNS_MAX);
        if n_runs == 0 {
            return Ok(None);
        }
        let source = self.source(true);
        let words = (0..n_runs).map(|run| source.words(number * RUNS_MAX + run));
        let words = words.collect::<Result<_>>()?;
        Ok(Some(Job::Batch { id: (Task::Search, number), words }))
    }

    /// Returns a replay of a corpus plan, if one is due.
    fn kept(&self, store: &Store, under_way: &UnderWay) -> Option<Job> {
        let begun = |why: Why| {
            let done = store.records.keys().filter(|id| id.0 == why).count();
            done + under_way.runs.iter().filter(|id| id.0 == why).count()
        };
        let corpus = self.corpus?;
        let n_begun = begun(Why::Corpus);
        let seen = hits_by_group(store);
        let is_seen = |known: &Known| seen.keys().any(|name| known.is(name));
        let unsettled: Vec<&Kept> = corpus.unsettled(is_seen).collect();
        let per_kept = if unsettled.is_empty() { RUNS_PER_KEPT } else { RUNS_PER_KNOWN };
        if n_begun * (per_kept - 1) > begun(Why::Search) {
            return None;
        }
        let Share { index, of } = self.options.share;
        // Plans of unresolved failures are replayed repeatedly, alternating with plans not yet
        // replayed.
        let again = || {
            let all = unsettled.iter().flat_map(|kept| {
                let id = |attempt| (Why::Corpus, kept.number, attempt * of + index);
                let attempt = (1..).find(|attempt| is_new(store, under_way, &id(*attempt)))?;
                Some((id(attempt), *kept))
            });
            all.min_by_key(|(id, _)| id.2).map(|(id, kept)| self.replay(id, kept))
        };
        if n_begun % 2 == 1
            && let Some(job) = again()
        {
            return Some(job);
        }
        let mine = corpus.plans.iter().skip(index as usize).step_by(of as usize);
        let is_new = |kept: &&Kept| is_new(store, under_way, &(Why::Corpus, kept.number, 0));
        match mine.into_iter().find(is_new) {
            Some(kept) => Some(self.replay((Why::Corpus, kept.number, 0), kept)),
            None => again(),
        }
    }

    /// Builds a job that replays a corpus plan with this campaign's `--program`.
    fn replay(&self, id: RunId, kept: &Kept) -> Job {
        let mut words = kept.words();
        let is_program = |word: &&String| word.starts_with("--program=");
        words.extend(self.options.with.iter().filter(is_program).cloned());
        Job::Run { id, words, system: kept.system.clone() }
    }

    fn search(&self, store: &Store, under_way: &UnderWay) -> Result<Option<Job>> {
        let Share { index, of } = self.options.share;
        let mut numbers = (0..).map(|turn| turn * u64::from(of) + u64::from(index));
        let number = numbers.find(|number| is_new(store, under_way, &(Why::Search, *number, 0)));
        let in_time = |number: &u64| self.options.runs.is_none_or(|most| *number < most);
        let Some(number) = number.filter(in_time) else { return Ok(None) };
        let words = self.source(false).words(number)?;
        let system = words.first().cloned().unwrap_or_default();
        Ok(Some(Job::Run { id: (Why::Search, number, 0), words, system }))
    }
}

/// Doubles the duration in an argument such as `--time=8s`. Other arguments are unchanged.
fn longer(word: &str) -> String {
    let seconds =
        word.strip_prefix("--time=").and_then(|time| time.strip_suffix('s')?.parse().ok());
    seconds.map_or_else(|| word.to_owned(), |seconds: u64| format!("--time={}s", 2 * seconds))
}

fn is_new(store: &Store, under_way: &UnderWay, id: &RunId) -> bool {
    !store.records.contains_key(id) && !under_way.runs.contains(id)
}

/// Returns the search and corpus runs that found each failure group, in id order.
fn hits_by_group(store: &Store) -> BTreeMap<&str, Vec<&Record>> {
    let mut groups: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
    for record in store.records.values().filter(|record| record.why.finds()) {
        if let Some(group) = &record.group {
            groups.entry(group).or_default().push(record);
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::super::store::tests::{night, record};
    use super::*;

    fn options() -> Options {
        Options {
            systems: vec!["raft".into()],
            with: Vec::new(),
            budget: None,
            runs: Some(100),
            jobs: 1,
            seed: 7,
            share: Share::ALL,
            out: "unused".into(),
        }
    }

    /// Drives the scheduler for `steps` jobs and returns the run ids. `fails` selects the search
    /// runs that have a violation.
    fn play(tuning: &Tuning, steps: usize, fails: impl Fn(u64) -> bool) -> Vec<(Why, u64, u32)> {
        let (root, options) = (tempfile::tempdir().unwrap(), options());
        let mut store = Store::open(root.path(), night(0, 1), 1 << 30).unwrap();
        let chooser = Chooser::new(&options, tuning, None);
        let mut order = Vec::new();
        for _ in 0..steps {
            let Some(next) = chooser.next(&store, &UnderWay::default(), false).unwrap() else {
                break;
            };
            match next {
                Job::Run { id, words, .. } => {
                    order.push(id);
                    let fails = id.0 == Why::Canary || (id.0 != Why::Again && fails(id.1));
                    let verdict = if fails { Verdict::Invalid } else { Verdict::Valid };
                    let run = Record { why: id.0, attempt: id.2, words, ..record(id.1, verdict) };
                    store.enter(run).unwrap();
                }
                Job::Batch { id, words } => {
                    let mut batch = super::super::batch::Batch::of(id, &words, std::iter::empty());
                    batch.took_ms = 8_000;
                    store.enter_batch(batch).unwrap();
                }
                Job::Shrink { .. } => unreachable!("no run has a folder"),
            }
        }
        assert!(
            tuning.simulated || store.batches.len() >= order.len() / 6,
            "the simulator has its share"
        );
        order
    }

    #[test]
    fn a_failure_is_repeated_at_once_and_each_tenth_hit_later() {
        let order = play(&Tuning::default(), 80, |_| true);
        assert_eq!(order[..3], [(Why::Canary, 0, 0), (Why::Search, 0, 0), (Why::Again, 0, 1)]);
        let again = |number| order.iter().filter(|id| id.0 == Why::Again && id.1 == number).count();
        assert_eq!((again(0), again(1), again(9), again(19)), (5, 0, 2, 2));
    }

    #[test]
    fn a_hit_under_other_faults_than_all_before_is_repeated_as_well() {
        let scenes =
            [&["kill of the leader"][..], &["pause of a follower"], &[], &["kill of the leader"]];
        let hits: Vec<Record> = (0..)
            .zip(scenes)
            .map(|(number, scene)| {
                let mut hit = record(number, Verdict::Invalid);
                hit.coverage.scene = scene.iter().map(|fault| (*fault).to_owned()).collect();
                hit
            })
            .collect();
        let is_elsewhere: Vec<bool> =
            (1..4).map(|place| hits[place].is_elsewhere(hits[..place].iter())).collect();
        assert_eq!(is_elsewhere, [true, false, false]);
    }

    #[test]
    fn a_night_in_the_simulator_starts_no_real_process() {
        let tuning = Tuning { simulated: true, ..Tuning::default() };
        assert!(play(&tuning, 3, |_| false).is_empty());
    }
}

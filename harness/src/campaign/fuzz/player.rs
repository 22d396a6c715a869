//! Executes a campaign's jobs as concurrent child processes until the time or run budget is spent.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use squall_checker::history::History;
use squall_checker::history::mark::Header;

use super::batch::{Batch, BatchId};
use super::corpus::Corpus;
use super::next::{Chooser, Job, UnderWay};
use super::record::{Record, RunId, Why};
use super::shrunk::Shrink;
use super::store::Store;
use crate::campaign::{ChildRun, Done, Order, Pool, outcomes};
use crate::options::plan::is_cluster_file;
use crate::report::{Card, stdout};
use crate::results::coverage::{self, Coverage};
use crate::results::group;
use crate::results::left::{Left, last_words};
use crate::results::{self, LATEST};
use crate::systems::cluster_file::Settings;

/// Time without output after which a batch of simulated runs counts as hung.
const SIMULATED_MAX: Duration = Duration::from_secs(60);

/// Maximum duration of a simulated batch in a campaign that also has real runs, so that those still
/// get their turn on a loaded machine.
const BATCH_MAX: Duration = Duration::from_secs(20);

/// A batch may take at most the campaign's time budget divided by this number.
const BATCHES_IN_A_NIGHT: u32 = 20;

/// The campaign is abandoned if this many runs all exit early without a verdict.
const TRIES_MAX: usize = 10;

/// The campaign is abandoned if this many runs all fail because the nodes never become ready.
const STARTS_MAX: usize = 4;

/// Prefix of the message of a run whose nodes never became ready. The program's last output
/// follows.
const UNSTARTED: &str = "the program did not start: ";

/// A run that ends without a verdict in less than this time counts as an early exit.
const BEGUN_MS: u64 = 5_000;

/// Interval between progress lines.
const NEWS: Duration = Duration::from_secs(60);

/// The state of a running campaign: its scheduler, store and child processes.
pub(super) struct Player<'a> {
    chooser: Chooser<'a>,
    store: Store,
    began: Instant,
    news_at: Duration,
    /// Whether only search batches remain, which would otherwise continue indefinitely.
    is_ending: bool,
}

impl<'a> Player<'a> {
    pub(super) fn new(chooser: Chooser<'a>, store: Store) -> Player<'a> {
        Player { chooser, store, began: Instant::now(), news_at: NEWS, is_ending: false }
    }

    pub(super) fn into_store(self) -> Store {
        self.store
    }

    /// Runs the campaign to its end. Returns whether the user interrupted it.
    pub(super) fn play(&mut self) -> Result<bool> {
        let mut pool = Pool::new()?;
        loop {
            while pool.len() < self.chooser.options.jobs
                && let Some(job) = self.next(&pool)?
            {
                self.start(&mut pool, job)?;
            }
            if pool.len() == 0 {
                return Ok(false);
            }
            // A free slot means that the scheduler has no other job to start.
            self.is_ending = !self.chooser.tuning.simulated
                && pool.len() < self.chooser.options.jobs
                && pool.labels().all(Job::is_endless);
            if pool.signals().wait()? > 0 {
                self.stop(&mut pool)?;
                return Ok(true);
            }
            self.collect(&mut pool)?;
            if let Some(why) = self.is_hopeless() {
                stdout::note(&format!(
                    "stopping the campaign, because none of its first runs could start: {why}"
                ));
                pool.shut_down();
                return Ok(false);
            }
            self.tell();
        }
    }

    /// Returns whether the campaign has stopped starting new search runs.
    fn is_over(&self) -> bool {
        let budget = self.chooser.options.budget;
        self.is_ending || budget.is_some_and(|budget| self.began.elapsed() >= budget)
    }

    fn next(&self, pool: &Pool<Job>) -> Result<Option<Job>> {
        let mut under_way = UnderWay::default();
        for job in pool.labels() {
            match job {
                Job::Run { id, .. } => under_way.runs.push(*id),
                Job::Batch { id, .. } => under_way.batches.push(*id),
                Job::Shrink { .. } => under_way.is_shrinking = true,
            }
        }
        let budget = self.chooser.options.budget;
        under_way.time_left = budget.map(|budget| budget.saturating_sub(self.began.elapsed()));
        self.chooser.next(&self.store, &under_way, self.is_over())
    }

    fn start(&mut self, pool: &mut Pool<Job>, job: Job) -> Result<()> {
        let out = match &job {
            Job::Run { id, .. } => self.store.scratch(*id),
            Job::Batch { id, .. } => self.store.scratch_of_batch(*id),
            Job::Shrink { .. } => self.store.scratch_of_shrink(),
        };
        fs::create_dir_all(&out).with_context(|| format!("cannot create {}", out.display()))?;
        let child = match &job {
            Job::Shrink { shrink, limit } => match shrink.begin(&self.store, *limit) {
                Ok(child) => child,
                Err(error) => return self.store.enter_shrink(shrink.failed(&error)),
            },
            Job::Batch { words, .. } => ChildRun::simulate(&out, words)?,
            Job::Run { words, .. } => {
                let words = words.iter().map(Into::into).collect();
                return pool.start(job, out, Order { words, ..Order::default() });
            }
        };
        pool.adopt(job, out, child);
        Ok(())
    }

    /// Sends SIGTERM to all children and waits for them; a second signal or a timeout kills them.
    /// Unfinished runs are repeated when the campaign resumes.
    fn stop(&mut self, pool: &mut Pool<Job>) -> Result<()> {
        stdout::note("stopping the runs in progress; press ctrl-C again to exit immediately");
        pool.interrupt();
        while pool.len() > 0 {
            match pool.try_next()? {
                Some(run) => self.set_aside(run)?,
                None => pool.handle_signals()?,
            }
        }
        Ok(())
    }

    /// Saves the progress of an interrupted shrink job. Other interrupted jobs are discarded.
    fn set_aside(&mut self, run: Done<Job>) -> Result<()> {
        match run.what {
            Job::Shrink { shrink, .. } => self.enter_shrink(*shrink, run.took, true),
            _ => Ok(()),
        }
    }

    fn enter_shrink(&mut self, shrink: Shrink, took: Duration, was_ended: bool) -> Result<()> {
        let shrink = shrink.ended(&self.store, took, was_ended);
        let seen = shrink.clone().seen_from(self.store.root());
        match (&seen.small, seen.how_far()) {
            (Some(small), _) => {
                say(&format!("minimized: {}", small.size), &small.command);
                seen.note_in_run(small);
            }
            (None, Some(why)) => say(&why, &shrink.command),
            (None, None) => {}
        }
        self.store.enter_shrink(shrink)
    }

    /// Records the jobs that have finished, and kills those that hang or are out of time.
    fn collect(&mut self, pool: &mut Pool<Job>) -> Result<()> {
        pool.kill_hung_runs()?;
        let longest_run = pool.longest_limit();
        pool.kill_if(|job, elapsed| {
            self.hangs(job, elapsed, longest_run) || self.is_late(job, elapsed)
        });
        while let Some(run) = pool.try_next()? {
            // A batch that is cut short still counts with the runs that it finished.
            let is_late = self.is_late(&run.what, run.took);
            let took_ms = u64::try_from(run.took.as_millis()).unwrap_or(u64::MAX);
            match run.what {
                Job::Shrink { shrink, .. } => self.enter_shrink(*shrink, run.took, false)?,
                Job::Run { id, words, system } => {
                    let missed_limit = run.missed_limit.filter(|_| !run.was_cut_off_with_violation);
                    let mut record = self.record(id, words, system, missed_limit);
                    record.took_ms = took_ms;
                    self.enter(record)?;
                }
                Job::Batch { id, words } => {
                    let mut batch = Batch::of(id, &words, outcomes(&run.out));
                    batch.took_ms = took_ms;
                    batch.died_in = batch.died_in.filter(|_| !is_late);
                    self.tell_of_batch(&batch);
                    self.store.enter_batch(batch)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the reason if no run can start on this machine, such as a missing sandbox or a
    /// program that never becomes ready.
    fn is_hopeless(&self) -> Option<&str> {
        let own = || self.store.records.values().filter(|record| record.why != Why::Canary);
        let is_unstarted = |record: &Record| record.message.starts_with(UNSTARTED);
        if own().count() >= STARTS_MAX && own().all(is_unstarted) {
            return own().next_back().map(|record| record.message.as_str());
        }
        let mut records = self.store.records.values();
        let last = records.next_back().filter(|_| self.store.records.len() >= TRIES_MAX)?;
        let none = |record: &Record| record.verdict.is_none() && record.took_ms < BEGUN_MS;
        (none(last) && records.all(none)).then_some(&last.message)
    }

    fn enter(&mut self, record: Record) -> Result<()> {
        self.tell_of(&record);
        if let Some(corpus) = self.chooser.corpus {
            self.learn(corpus, &record);
        }
        self.store.enter(record)
    }

    /// Saves a run's plan in the corpus if it is of interest, and updates the known failures.
    fn learn(&self, corpus: &Corpus, record: &Record) {
        let repeated = match record.why {
            Why::Canary | Why::FromSimulator => return,
            Why::Search => None,
            Why::Corpus => corpus.repeated(record),
            Why::Again => self.store.first(record.number).and_then(|first| first.group.clone()),
        };
        // The corpus may name the repeated failure in the wording of an earlier release.
        let is_repeated = |group: &String| match (&repeated, record.why) {
            (Some(known), Why::Corpus) => group::identity(known) == group::identity(group),
            (repeated, _) => repeated.as_ref() == Some(group),
        };
        if record.why == Why::Search || record.group.as_ref().is_some_and(|it| !is_repeated(it)) {
            corpus.keep(record);
        }
        if let Err(error) = corpus.known.learn(repeated.as_deref(), record) {
            stdout::note(&format!("cannot record a run's result in the corpus: {error:#}"));
        }
    }

    /// Returns whether `run` is a simulated batch that has used up its time.
    fn is_late(&self, job: &Job, elapsed: Duration) -> bool {
        if !matches!(job, Job::Batch { .. }) {
            return false;
        }
        let is_over = job.is_endless() && self.is_over();
        is_over || (!self.chooser.tuning.simulated && elapsed > self.longest_batch())
    }

    fn longest_batch(&self) -> Duration {
        let share = self.chooser.options.budget.map(|budget| budget / BATCHES_IN_A_NIGHT);
        share.map_or(BATCH_MAX, |share| share.clamp(Duration::from_secs(1), BATCH_MAX))
    }

    fn hangs(&self, job: &Job, elapsed: Duration, longest_run: Duration) -> bool {
        match *job {
            // The pool enforces the time limit of a real run.
            Job::Run { .. } => false,
            Job::Shrink { limit, .. } => elapsed > limit.most(longest_run),
            Job::Batch { id, .. } => self.is_silent(id) && elapsed > SIMULATED_MAX,
        }
    }

    /// Returns whether a batch has written no output for [`SIMULATOR_TIMEOUT`].
    fn is_silent(&self, id: BatchId) -> bool {
        let entries = fs::read_dir(self.store.scratch_of_batch(id)).into_iter().flatten().flatten();
        let ages =
            entries.filter_map(|entry| entry.metadata().ok()?.modified().ok()?.elapsed().ok());
        ages.min().is_none_or(|age| age > SIMULATED_MAX)
    }

    /// Builds the record of a finished run from its output directory. `missed_limit` is the time
    /// limit of a run that hung without a verdict.
    fn record(
        &self,
        id: RunId,
        words: Vec<String>,
        system: String,
        missed_limit: Option<Duration>,
    ) -> Record {
        let out = self.store.scratch(id);
        let left = Left::by_last_run_in(&out).filter(|_| missed_limit.is_none());
        let named = system_of(&system);
        let found = left.as_ref().and_then(|left| group::of(&named, left));
        let unstarted = left.as_ref().and_then(Left::unstarted);
        let unstarted = unstarted.map(|words| format!("{UNSTARTED}{words}"));
        let (why, number, attempt) = id;
        let decisive = || left.as_ref().and_then(|left| left.findings.first());
        let message = match (&found, missed_limit) {
            (Some((_, message)), _) => message.clone(),
            (None, None) if unstarted.is_some() => unstarted.unwrap_or_default(),
            (None, Some(limit)) => format!("the run did not finish within {} s", limit.as_secs()),
            (None, None) => {
                decisive().map_or_else(|| last_words(&out), |finding| finding.message.clone())
            }
        };
        let (release, coverage) =
            left.as_ref().and_then(|left| reached(&out, left)).unwrap_or_default();
        let sentence = found.as_ref().and_then(|_| said(&out));
        Record {
            why,
            number,
            attempt,
            system: if words.first() == Some(&system) { String::new() } else { system },
            words,
            release,
            guided: false,
            verdict: left.map(|left| left.verdict),
            group: found.map(|(group, _)| group),
            message,
            sentence,
            took_ms: 0,
            coverage,
            n_sights: 0,
            folder: None,
        }
    }

    /// Prints a run immediately if it found a new failure or ended without a verdict.
    fn tell_of(&self, record: &Record) {
        match (&record.group, record.why.finds()) {
            (_, false) => {}
            (Some(group), _) if !self.store.knows(group) => {
                say(&format!("found a failure: {group}"), &record.command());
            }
            _ if record.verdict.is_none() => {
                say(
                    &format!("a run ended without a verdict: {}", record.message),
                    &record.command(),
                );
            }
            _ => {}
        }
    }

    fn tell_of_batch(&self, batch: &Batch) {
        if batch.task != super::batch::Task::Search {
            return;
        }
        if let Some(hit) = batch.hits.iter().find(|hit| !self.store.knows(&hit.group)) {
            say(&format!("found a failure in the simulator: {}", hit.group), &hit.command());
        }
        if let Some(command) = &batch.died_in {
            say("a simulated run did not finish", command);
        }
    }

    fn tell(&mut self) {
        let elapsed = self.began.elapsed();
        if elapsed < self.news_at {
            return;
        }
        self.news_at = elapsed + NEWS;
        let (mut all, mut failed, mut repeated) = (0, 0, 0);
        for record in self.store.records.values() {
            match record.why {
                Why::Search => {
                    all += 1;
                    failed += u32::from(record.group.is_some());
                }
                Why::Again | Why::FromSimulator => repeated += 1,
                Why::Canary | Why::Corpus => {}
            }
        }
        let counts = self.store.batches.values().flat_map(|batch| batch.systems.values());
        let simulated: u32 = counts.map(super::batch::Counts::runs).sum();
        let minutes = elapsed.as_secs() / 60;
        stdout::note(&format!(
            "{minutes:>4} min  {all} runs, {failed} failed; {repeated} reruns, {simulated} \
             simulated runs"
        ));
    }
}

/// Returns the system name used in failure groups, however the cluster file's path was written.
fn system_of(word: &str) -> String {
    if is_cluster_file(word) { Settings::name_at(word.as_ref()) } else { word.to_owned() }
}

/// Prints a message, followed by the command that reproduces the run.
fn say(what: &str, command: &str) {
    stdout::note(what);
    stdout::note(&format!("  {command}"));
}

/// Returns the one-sentence summary from the report of the latest run in `out`.
fn said(out: &Path) -> Option<String> {
    let input = results::open(Path::new(LATEST), out).ok()?;
    Some(Card::in_folder(input.folder()?)?.sentence)
}

/// Returns the tested system's release and the coverage of the latest run in `out`.
fn reached(out: &Path, left: &Left) -> Option<(String, Coverage)> {
    let input = results::open(Path::new(LATEST), out).ok()?;
    let folder = input.folder()?;
    let history = History::read(File::open(folder.history()).ok()?).ok()?;
    let system = history.header.as_ref().map(|header| header.system.as_str()).unwrap_or_default();
    let name = system.split(',').next().unwrap_or_default();
    // For example `etcd 3.5.0` or `mystore (version 7)`. Built-in stores have Squall's version.
    let is_release = name
        .split(' ')
        .nth(1)
        .is_some_and(|word| word.starts_with(is_digit) || word.starts_with('('));
    let release = match is_release {
        true => name.to_owned(),
        false => history.header.as_ref().and_then(build).unwrap_or_default(),
    };
    Some((release, Coverage::of_run(folder, &history, left.broke_ns)))
}

/// Identifies the build of a cluster file's own programs by their hashes, as in
/// `mystore, build 2d051a78`.
fn build(header: &Header) -> Option<String> {
    let described = header.extra.get("plan")?.pointer("/system/cluster-file")?;
    let (name, files) = (described.get("name")?.as_str()?, described.get("files")?.as_str()?);
    let programs = described.get("programs")?.as_object()?;
    // Hash only the store's own files: an interpreter does not change when its script does.
    let own = programs.iter().filter(|(path, _)| Path::new(path).starts_with(files));
    let hashes: Vec<&str> = own.filter_map(|(_, hash)| hash.as_str()).collect();
    (!hashes.is_empty()).then(|| format!("{name}, build {}", coverage::name(&hashes.concat())))
}

fn is_digit(char: char) -> bool {
    char.is_ascii_digit()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_has_one_name_however_its_cluster_file_is_typed() {
        for typed in ["store.toml", "./store.toml", "/db/store.toml", "/store/squall.toml"] {
            assert_eq!(system_of(typed), "store", "{typed}");
        }
        assert_eq!(system_of("raft"), "raft");
    }
}

//! Drives the shrink search with real or simulated runs, within a budget of time and runs.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::Value;

use super::store::{Rate, State, Store};
use super::{Answer, Clue, Cut, Oracle, shrink};
use crate::campaign::{Seen, Trial, Trials};
use crate::codec;
use crate::plan::Plan;
use crate::report::stdout;
use crate::results::RunFolder;
use crate::results::left::witness;

/// Reproductions after which the rate is known well enough to start the search.
const HITS_FIRST: u32 = 2;

/// Runs allowed for the initial hits. Fewer than two hits mean a rate below 5 %, at which the
/// search takes too long.
const RUNS_FIRST: u32 = 40;

/// Runs of each event-triggered variant of the plan before the next variant is tried.
const RUNS_FEW: u32 = 6;

/// Multiplier for run limits in the simulator, where runs are cheap.
const SIMULATED_FACTOR: u32 = 25;

/// Fresh runs of the minimised plan that measure its reproduction rate.
const RUNS_LAST: u32 = 20;

/// Minimum number of final runs on a small budget, of which they otherwise get at most a third.
const RUNS_LAST_MIN: u32 = 2;

/// Interval between progress messages.
const NEWS: Duration = Duration::from_secs(60);

/// The run to shrink, and the budget for shrinking it.
pub(crate) struct Options {
    /// Name of the original run.
    pub(crate) run: String,
    pub(crate) plan: Plan,
    /// Variants of the plan with event-triggered faults, tried if the violation rarely reproduces.
    pub(crate) triggered: Vec<Plan>,
    /// Name of the failure group to reproduce.
    pub(crate) wanted: String,
    pub(crate) clue: Clue,
    /// Extra arguments passed to every run.
    pub(crate) words: Vec<OsString>,
    /// Whether all runs are simulated.
    pub(crate) simulated: bool,
    pub(crate) to: PathBuf,
    pub(crate) budget: Duration,
    /// Optional limit on the number of runs, in addition to the time budget.
    pub(crate) runs: Option<u32>,
    /// Number of concurrent runs.
    pub(crate) jobs: u32,
}

/// The result of a shrink session.
pub(crate) struct Shrunk {
    pub(crate) plan: Plan,
    pub(crate) state: State,
    /// Path of the minimised plan.
    pub(crate) file: PathBuf,
    /// Directory of the last run that reproduced the violation.
    pub(crate) example: Option<RunFolder>,
    /// Arguments of `squall run` that select the program, if it is not the default.
    pub(crate) words: Vec<OsString>,
    /// Whether all runs were simulated.
    pub(crate) simulated: bool,
    /// Whether the user interrupted shrinking.
    pub(crate) interrupted: bool,
    pub(crate) took: Duration,
}

/// Shrinks a run, resuming from any progress saved in the output directory.
///
/// # Errors
/// Fails if runs cannot be started or the directory cannot be written.
pub(crate) fn play(options: &Options) -> Result<Shrunk> {
    let (store, before) = Store::open(&options.to, &options.run, &options.wanted)?;
    let trials = Trials::new(&options.to, options.words.clone(), options.wanted.clone())?;
    let trials = if options.simulated { trials.simulated() } else { trials };
    let began = Instant::now();
    let mut player = Player {
        trials,
        store,
        budget: options.budget,
        runs: 0,
        runs_max: options.runs.unwrap_or(u32::MAX),
        jobs: options.jobs,
        factor: if options.simulated { SIMULATED_FACTOR } else { 1 },
        began,
        news_at: NEWS,
        lasted: VecDeque::new(),
        interrupted: false,
    };
    let plan = match before {
        Some(plan) if player.store.state.before.hits > 0 => {
            let steps = player.store.state.steps.len();
            stdout::note(&format!("resuming after {steps} steps in {}", options.to.display()));
            plan
        }
        _ => player.begin(options)?,
    };
    let plan = player.search(plan)?;
    player.trials.clean();
    player.store.write()?;
    player.store.sign(&plan)?;
    Ok(Shrunk {
        plan,
        file: player.store.plan(),
        example: player.store.example(),
        words: options.words.clone(),
        simulated: options.simulated,
        state: player.store.state,
        interrupted: player.interrupted,
        took: began.elapsed(),
    })
}

struct Player {
    trials: Trials,
    store: Store,
    budget: Duration,
    /// Number of runs in this session.
    runs: u32,
    runs_max: u32,
    jobs: u32,
    /// Multiplier for run limits; 1 for real processes.
    factor: u32,
    began: Instant,
    news_at: Duration,
    /// Durations of the most recent runs.
    lasted: VecDeque<Duration>,
    interrupted: bool,
}

impl Player {
    /// Measures the initial reproduction rate, and returns the plan variant that reproduces best.
    fn begin(&mut self, options: &Options) -> Result<Plan> {
        self.store.state.clue = options.clue.clone();
        let few = if options.triggered.is_empty() { RUNS_FIRST * self.factor } else { RUNS_FEW };
        let mut best = (options.plan.clone(), self.measure(&options.plan, HITS_FIRST, few)?);
        for triggered in &options.triggered {
            if best.1.hits >= HITS_FIRST || self.interrupted {
                break;
            }
            let seen = best.1.text();
            stdout::note(&format!(
                "the violation reproduced in {seen}; now trying different trigger events for the \
                 faults"
            ));
            let rate = self.measure(triggered, HITS_FIRST, RUNS_FEW)?;
            // The same number of hits in fewer runs is a higher rate.
            if (rate.hits, best.1.runs) > (best.1.hits, rate.runs) {
                best = (triggered.clone(), rate);
            }
        }
        if best.1.hits == 0 && !options.triggered.is_empty() && !self.interrupted {
            let more = self.measure(&options.plan, HITS_FIRST, RUNS_FIRST)?;
            let runs = best.1.runs + more.runs;
            best = (options.plan.clone(), Rate { hits: more.hits, runs });
        }
        let (plan, rate) = best;
        self.store.state.before = rate;
        if rate.hits > 0 {
            stdout::note(&format!("the violation reproduced in {}", rate.text()));
        }
        self.store.begin(&plan)?;
        Ok(plan)
    }

    /// Runs the search, then measures the reproduction rate of the resulting plan.
    fn search(&mut self, mut plan: Plan) -> Result<Plan> {
        let before = self.store.state.before;
        if before.hits == 0 || self.interrupted {
            return Ok(plan);
        }
        if !self.store.state.finished {
            let clue = self.store.state.clue.clone();
            let (finished, smaller) = shrink(plan, clue, (before.hits, before.runs), self)?;
            plan = smaller;
            self.store.state.finished = finished;
            self.store.state.after = Rate::default();
            self.store.write()?;
        }
        let last = RUNS_LAST * self.factor;
        while !self.interrupted && self.store.state.after.runs < last {
            let rate = self.measure(&plan, u32::MAX, last)?;
            self.store.state.after = rate;
            // If the budget ran out after a few runs, their misses are no evidence against the
            // plan.
            if rate.hits > 0 || rate.runs < last || self.interrupted {
                break;
            }
            // This plan failed once but hardly reproduces, so the previous step is more useful.
            let Some(larger) = self.store.take_back()? else { break };
            stdout::note(
                "the smallest plan did not reproduce the violation; measuring the failure rate of \
                 the previous, larger plan instead",
            );
            self.store.state.after = Rate::default();
            plan = larger;
        }
        Ok(plan)
    }

    /// Runs `plan` until it has failed `hits` times, `runs` runs are done or the budget is spent.
    fn measure(&mut self, plan: &Plan, hits: u32, runs: u32) -> Result<Rate> {
        let mut rate = Rate::default();
        // Inconclusive runs do not count towards the rate, so bound the attempts separately.
        for tries in 0..2 * runs {
            let is_late = tries > 0 && self.began.elapsed() >= self.budget;
            let left = self.runs_max.saturating_sub(self.runs);
            if rate.hits >= hits || rate.runs >= runs || is_late || left == 0 {
                break;
            }
            let jobs = self.jobs.min(runs - rate.runs).min(left);
            let Some(all) = self.run(plan, jobs)? else { break };
            let count = |is: fn(&Seen) -> bool| all.iter().filter(|(seen, _)| is(seen)).count();
            rate.runs += count(|seen| *seen != Seen::Nothing) as u32;
            rate.hits += count(|seen| *seen == Seen::Hit) as u32;
        }
        Ok(rate)
    }

    /// Executes `jobs` concurrent runs, and returns the outcome and shrink hint of each.
    fn run(&mut self, plan: &Plan, jobs: u32) -> Result<Option<Vec<(Seen, Clue)>>> {
        let began = Instant::now();
        let Some(trials) = self.trials.run_at_once(plan, jobs)? else {
            self.interrupted = true;
            return Ok(None);
        };
        self.store.state.runs += jobs;
        self.runs += jobs;
        self.lasted.push_front(began.elapsed() / jobs);
        self.lasted.truncate(5);
        let seen = trials.into_iter().map(|trial| self.take(trial)).collect::<Result<_>>()?;
        self.tell();
        Ok(Some(seen))
    }

    /// Records the outcome of a run, and keeps its directory if it is a useful example.
    fn take(&mut self, trial: Trial) -> Result<(Seen, Clue)> {
        let Trial { seen, folder, last_words } = trial;
        let clue = folder.as_ref().map(Clue::of).unwrap_or_default();
        match (&seen, &folder) {
            (Seen::Hit, Some(folder)) => {
                self.store.note_witness(witness(folder).as_deref());
                self.store.keep_example(folder);
            }
            (Seen::Other(group), folder) if self.store.note_other(group, folder.as_ref())? => {
                stdout::note(&format!("found a different violation: {group}"));
            }
            (Seen::Nothing, None) if !last_words.is_empty() => stdout::note(&last_words),
            _ => {}
        }
        Ok((seen, clue))
    }

    fn tell(&mut self) {
        let elapsed = self.began.elapsed();
        if elapsed >= self.news_at {
            self.news_at = elapsed + NEWS;
            let (minutes, runs) = (elapsed.as_secs() / 60, self.store.state.runs);
            stdout::note(&format!("{minutes:>4} min  {runs} runs"));
        }
    }

    /// Returns whether the budget allows another search run, besides the final measurement.
    fn has_time(&self) -> bool {
        let lasted: Duration = self.lasted.iter().sum();
        let usual = lasted / u32::try_from(self.lasted.len().max(1)).unwrap_or(1);
        let in_budget = self.budget.as_millis() / usual.as_millis().max(1);
        let in_budget = u32::try_from(in_budget).unwrap_or(u32::MAX).min(self.runs_max);
        let last = (in_budget / 3).clamp(RUNS_LAST_MIN, RUNS_LAST * self.factor);
        self.began.elapsed() + usual * (last + 1) < self.budget
            && self.runs.saturating_add(self.jobs + last) <= self.runs_max
    }
}

impl Oracle for Player {
    fn ask(&mut self, plan: &Plan) -> Result<Option<Answer>> {
        if !self.has_time() {
            return Ok(None);
        }
        let Some(all) = self.run(plan, self.jobs)? else { return Ok(None) };
        let hit = all.into_iter().find(|(seen, _)| *seen == Seen::Hit);
        Ok(Some(hit.map_or(Answer::Miss(self.jobs), |(_, clue)| Answer::Hit(clue))))
    }

    fn keep(&mut self, plan: &Plan, left_out: &[Cut]) -> Result<()> {
        let what: Vec<String> = left_out.iter().map(ToString::to_string).collect();
        stdout::note(&format!(
            "run {}: the violation still reproduces after removing {}",
            self.store.state.runs,
            what.join(", ")
        ));
        self.store.keep(plan, left_out)
    }
}

impl Clue {
    /// Extracts the hint from a failed run's directory. The hint is empty if the witness has no
    /// operations.
    pub(crate) fn of(folder: &RunFolder) -> Clue {
        let lines = |path: PathBuf| {
            let text = fs::read_to_string(path).unwrap_or_default();
            let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.collect::<Vec<_>>()
        };
        let times = lines(folder.witness_history());
        let last_ns = times.iter().filter_map(|line| line["time"].as_u64()).max();
        let is_begin = |line: &&Value| line["value"]["name"] == "warm-up";
        let history = last_ns.map(|_| lines(folder.history())).unwrap_or_default();
        let began_ns = history.iter().find(is_begin).and_then(|line| line["time"].as_u64());
        let verdict = fs::read_to_string(folder.verdict()).unwrap_or_default();
        let verdict: Value = codec::from_json(&verdict).unwrap_or_default();
        Clue {
            proved_ms: last_ns
                .zip(began_ns)
                .map(|(last, began)| last.saturating_sub(began).div_ceil(1_000_000)),
            key: verdict["witness"]["key"].as_str().map(str::to_owned),
        }
    }
}

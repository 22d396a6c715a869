//! Runs the zoo, which measures whether the harness finds planted bugs and reports nothing on
//! correct stores.
//!
//! A fault injector that finds nothing is only credible if its checkers are known to work. The zoo
//! plants bugs that other stores have had, one at a time, and tests them with real processes. It
//! also runs controls, on which any report is a false positive. Each run is a separate process, and
//! several run at once. `rounds` allocates the budget, `score` counts the results, and `statistics`
//! supplies confidence intervals. `outside` tests the stores through cluster files instead.

mod outcome;
pub(crate) mod outside;
pub(crate) mod report;
mod rounds;
mod score;
pub(crate) mod simulated;
mod subject;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use squall_checker::sorting::LightSort as _;
use squall_node::bugs::{self, Bug};

use self::outcome::{ZooRunOutcome, ZooRunSpec, read_outcome};
use self::rounds::BugSearchProgress;
use self::score::{BugOrControlScore, ZooScore};
use self::subject::ZooSubject;
use crate::jobs::drive::{
    ChildRunSpec, FinishedRun, Job, JobDriver, JobKind, JobProgress, JobTerms, RunRequest, RunTime,
    time_after,
};
use crate::jobs::zoo::report::ZooScoreRow;
use crate::plan::RunTiming;
use crate::support::codec;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;

/// Settings of a zoo session.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// Bugs to test, or empty for all. Controls always run.
    pub bugs: Vec<Bug>,
    /// Time after which no new run starts.
    pub budget: Duration,
    /// Optional limit on the number of runs.
    pub runs_max: Option<u32>,
    /// Whether to stop once every bug has been found and every control has run.
    pub until_found: bool,
    /// Seed of the first run. Later runs use consecutive seeds.
    pub seed: u64,
    /// Number of simulated runs for each bug and control, made before the real runs. They are
    /// reported in a separate column and do not affect the score.
    pub simulated: u32,
    /// Number of concurrent runs.
    pub jobs: usize,
    /// Directory for the score files and the runs that are kept.
    pub folder: PathBuf,
}

impl Options {
    /// Returns a driver whose budget counts from now.
    fn start_driver(&self) -> Result<JobDriver> {
        let run_time = RunTime::Real(RunTiming::default().total_ms());
        JobDriver::new(JobTerms {
            jobs: self.jobs,
            last_start: time_after(self.budget),
            ..JobTerms::new(JobKind::Comparison, run_time)
        })
    }
}

/// The result of a zoo session.
#[derive(Debug, Clone)]
pub(crate) struct ZooSessionResult {
    /// The score as a human-readable table.
    pub text: String,
    /// The score as JSON.
    pub json: String,
    /// Number of planted bugs that were detected.
    pub found: usize,
    /// Number of control runs that reported a violation.
    pub false_alarms: u32,
    /// Whether the user interrupted the session.
    pub interrupted: bool,
}

/// Tests the planted bugs and the bug-free controls, and scores the results. With
/// `use_known_triggers`, every second run of a bug uses the faults and client options that are
/// known to trigger it.
pub(crate) fn run_zoo_session(
    options: &Options,
    use_known_triggers: bool,
) -> Result<ZooSessionResult> {
    require_planted_bugs()?;
    let subjects: Vec<ZooSubject> = ZooSubject::all()
        .into_iter()
        .filter(|subject| match subject {
            ZooSubject::Bug(bug) => options.bugs.is_empty() || options.bugs.contains(bug),
            _ => true,
        })
        .collect();
    let mut cards: Vec<BugOrControlScore> =
        subjects.iter().map(|subject| BugOrControlScore::new(*subject)).collect();
    let can_be = |(_, subject): &(_, &ZooSubject)| subject.can_be_simulated();
    let simulated = cards.iter_mut().zip(&subjects).filter(can_be);
    if options.simulated > 0 {
        let progress = JobProgress::start(RunTime::Simulated);
        for (card, subject) in simulated {
            progress.set_status(format!("simulating {}", card.id));
            card.simulated =
                Some(simulated::run_simulations(*subject, options.seed, options.simulated)?);
        }
    }
    let mut zoo = ZooSession {
        options,
        hints: use_known_triggers,
        cards,
        subjects,
        n_started: 0,
        started: Instant::now(),
    };
    let mut driver = options.start_driver()?;
    driver.drive(&mut zoo)?;
    let interrupted = driver.is_interrupted();
    let score = ZooScore::new(options.seed, &zoo.cards);
    let mut json = codec::to_pretty_json(&score);
    json.push('\n');
    let text = crate::jobs::zoo::report::render_table(&score_rows(&score), &summary_lines(&score));
    fs::write(options.folder.join("zoo.json"), &json).context("cannot write zoo.json")?;
    fs::write(options.folder.join("zoo.txt"), &text).context("cannot write zoo.txt")?;
    Ok(ZooSessionResult {
        text,
        found: score.found,
        false_alarms: score.false_alarms,
        interrupted,
        json,
    })
}

/// Fails if the built-in stores of this build have no planted bugs.
fn require_planted_bugs() -> Result<()> {
    if !bugs::COMPILED {
        return Err(crate::support::exit::usage(
            "this build of Squall does not include the planted bugs",
            "build with `cargo build --release --features bugs`, then run `target/release/squall \
             zoo`",
        ));
    }
    Ok(())
}

struct ZooSession<'a> {
    options: &'a Options,
    hints: bool,
    subjects: Vec<ZooSubject>,
    cards: Vec<BugOrControlScore>,
    n_started: u32,
    started: Instant,
}

impl Job for ZooSession<'_> {
    type Tag = ZooRunSpec;

    fn next(&mut self, _active: &[&ZooRunSpec]) -> Result<Option<(ZooRunSpec, RunRequest)>> {
        if self.is_done() {
            return Ok(None);
        }
        let progress: Vec<BugSearchProgress> =
            self.cards.iter().map(BugOrControlScore::progress).collect();
        let Some((number, faults)) = rounds::choose_next_run(&progress, self.hints) else {
            return Ok(None);
        };
        let seed = self.options.seed + u64::from(self.n_started);
        self.n_started += 1;
        self.cards[number].record_run_started();
        let subject = self.subjects[number];
        let out = self.options.folder.join(format!("{}-{seed}", subject.id().replace(' ', "-")));
        let request = RunRequest::new(out, ChildRunSpec::from_args(subject.run_args(faults, seed)));
        Ok(Some((ZooRunSpec { subject: number, faults, seed }, request)))
    }

    fn record(&mut self, spec: ZooRunSpec, run: FinishedRun) -> Result<()> {
        self.record_run(&spec, &run, &read_outcome(&run.out));
        Ok(())
    }
}

impl ZooSession<'_> {
    fn is_done(&self) -> bool {
        let is_done = |card: &BugOrControlScore| {
            if card.control { card.progress().n_started > 0 } else { card.hits > 0 }
        };
        self.options.runs_max.is_some_and(|limit| self.n_started >= limit)
            || (self.options.until_found && self.cards.iter().all(is_done))
    }

    fn record_run(&mut self, spec: &ZooRunSpec, run: &FinishedRun, outcome: &ZooRunOutcome) {
        let card = &mut self.cards[spec.subject];
        let was_shown = card.progress().found_without_traces;
        let first = card.record_run(spec.faults, outcome, run.elapsed.as_secs_f64());
        // The first hit visible to clients also counts as a first, after trace-only hits.
        let first = first || (!was_shown && card.progress().found_without_traces);
        let reported = !outcome.rules.is_empty();
        let after_s = self.started.elapsed().as_secs();
        if first || (card.control && reported) || outcome.verdict.is_none() {
            let rules: Vec<&str> = outcome.rules.iter().map(String::as_str).collect();
            let what = match (outcome.verdict.is_none(), card.control) {
                (true, _) => format!("a run ended without a verdict: {}", outcome.last_error),
                (false, true) => format!("FALSE POSITIVE reported by {}", rules.join(", ")),
                (false, false) => format!("found by {} in run {}", rules.join(", "), card.runs),
            };
            stdout::print_note(&format!(
                "{after_s:>5} s  {:<9}  {what}, seed {}",
                card.id, spec.seed
            ));
        }
        // Keep only first hits and false positives, since other runs would just fill the disk.
        if !(first || card.control && reported) {
            remove_run_dir(&run.out);
        }
    }
}

fn remove_run_dir(dir: &Path) {
    if let Err(error) = fs::remove_dir_all(dir) {
        tracing::warn!(folder = %dir.display(), %error, "cannot remove the directory of a run");
    }
}

fn score_rows(score: &ZooScore<'_>) -> Vec<ZooScoreRow> {
    let lines = score.cards.iter().map(|card| ZooScoreRow {
        id: card.id.to_owned(),
        description: card.what.to_owned(),
        runs: card.runs,
        hits: card.hits,
        without_traces: card.hits_without_traces,
        rate_percent: (card.rate_from * 100.0, card.rate_to * 100.0),
        seconds: (card.hits > 0).then_some(card.seconds),
        simulated: card.simulated.as_ref().map(|tally| (tally.hits, tally.runs)),
        rules: rules_by_frequency(&card.by_rule),
    });
    lines.collect()
}

/// Formats each rule with its number of hits, most frequent first.
fn rules_by_frequency(by_rule: &BTreeMap<String, u32>) -> Vec<String> {
    let mut rules: Vec<(&String, &u32)> = by_rule.iter().collect();
    rules.light_sort_by_key(|(_, hits)| Reverse(**hits));
    rules.into_iter().map(|(rule, hits)| format!("{rule} {hits}")).collect()
}

fn summary_lines(score: &ZooScore<'_>) -> Vec<String> {
    let seconds = |value: Option<f64>| {
        value.map_or_else(|| "not reached".to_owned(), |value| format!("{value:.0} s"))
    };
    let ((raft, of_raft), (quorum, of_quorum)) =
        (score.count_detected_and_total_bugs('R'), score.count_detected_and_total_bugs('Q'));
    let by: Vec<String> =
        score.found_by.iter().map(|(oracle, bugs)| format!("{oracle} {bugs}")).collect();
    let time = score.time_to_detection;
    let mut lines = vec![
        format!(
            "found {} of {} bugs ({raft} of {of_raft} in raft, {quorum} of {of_quorum} in quorum)",
            score.found, score.bugs
        ),
        format!(
            "found without using the nodes' internal event traces: {} of {} bugs",
            score.found_without_traces, score.bugs
        ),
        format!("bugs found by each checker: {}", by.join(", ")),
        format!(
            "median run time until detection: {} (95 % confidence interval: {} to {})",
            seconds(time.seconds),
            seconds(time.from),
            seconds(time.to)
        ),
        format!(
            "false positives on stores without a planted bug: {} in {}",
            score.false_alarms,
            plural(u64::from(score.control_runs), "run")
        ),
    ];
    let undecided: u32 = score.cards.iter().flat_map(|card| card.undecided.values()).sum();
    if undecided > 0 {
        lines.push(format!(
            "not counted above: {}, listed in zoo.json",
            plural(undecided.into(), "inconclusive run")
        ));
    }
    let unseen =
        score.cards.iter().filter(|it| !it.control && it.hits > 0 && it.hits_without_traces == 0);
    let unseen: Vec<&str> = unseen.map(|card| card.id).collect();
    if !unseen.is_empty() {
        lines.push(format!(
            "found only by checking the nodes' internal event traces: {}",
            unseen.join(", ")
        ));
    }
    let missed: Vec<&str> = score.missed_bugs().into_iter().collect();
    if !missed.is_empty() {
        lines.push(format!("not found: {}", missed.join(", ")));
    }
    lines
}

//! Runs the zoo, which measures whether the harness finds planted bugs and reports nothing on
//! correct stores.
//!
//! A fault injector that finds nothing is only credible if its checkers are known to work. The zoo
//! plants bugs that other stores have had, one at a time, and tests them with real processes. It
//! also runs controls, on which any report is a false positive. Each run is a separate process, and
//! several run at once. `rounds` allocates the budget, `score` counts the results, and `statistics`
//! supplies confidence intervals.

mod one_run;
pub(crate) mod report;
mod rounds;
mod score;
pub mod simulated;
mod subject;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use squall_checker::sorting::LightSort as _;
use squall_node::bugs::{self, Bug};

use self::one_run::{Outcome, Turn, outcome};
use self::rounds::Standing;
use self::score::{Card, Score};
use self::subject::Subject;
use crate::campaign::zoo::report::Line;
use crate::campaign::{Done, Order, Pool};
use crate::codec;
use crate::report::stdout;

/// Settings of a zoo session.
#[derive(Debug, Clone)]
pub struct Options {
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
    /// Simulated runs per subject, made first. They get their own column and do not affect the
    /// score.
    pub simulated: u32,
    /// Number of concurrent runs.
    pub jobs: usize,
    /// Directory for the score files and the runs that are kept.
    pub folder: PathBuf,
}

/// The result of a zoo session.
#[derive(Debug, Clone)]
pub struct Visit {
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

/// Tests the planted bugs and the controls, and scores the results.
///
/// # Errors
/// Fails if this build has no planted bugs or runs cannot be started.
pub fn visit(options: &Options) -> Result<Visit> {
    visit_with(options, false)
}

/// Runs the zoo. With `hints`, every other run of a bug uses the faults and clients that the
/// catalogue recommends.
pub(crate) fn visit_with(options: &Options, hints: bool) -> Result<Visit> {
    if !bugs::COMPILED {
        return Err(crate::exit::usage(
            "this build of Squall does not include the planted bugs",
            "build with `cargo build --release --features bugs`, then run `target/release/squall \
             zoo`",
        ));
    }
    let subjects: Vec<Subject> = Subject::all()
        .into_iter()
        .filter(|subject| match subject {
            Subject::Bug(bug) => options.bugs.is_empty() || options.bugs.contains(bug),
            _ => true,
        })
        .collect();
    let mut cards: Vec<Card> = subjects.iter().map(|subject| Card::new(*subject)).collect();
    let can_be = |(_, subject): &(_, &Subject)| subject.can_be_simulated();
    let simulated = cards.iter_mut().zip(&subjects).filter(can_be);
    for (card, subject) in simulated.filter(|_| options.simulated > 0) {
        card.simulated = Some(simulated::tally(*subject, options.seed, options.simulated)?);
    }
    let mut zoo = Zoo { options, hints, cards, subjects, begun: 0, started: Instant::now() };
    let interrupted = zoo.play()?;
    let score = Score::of(options.seed, &zoo.cards);
    let mut json = codec::pretty(&score);
    json.push('\n');
    let text = crate::campaign::zoo::report::text(&score_lines(&score), &summary(&score));
    fs::write(options.folder.join("zoo.json"), &json).context("cannot write zoo.json")?;
    fs::write(options.folder.join("zoo.txt"), &text).context("cannot write zoo.txt")?;
    Ok(Visit { text, found: score.found, false_alarms: score.false_alarms, interrupted, json })
}

struct Zoo<'a> {
    options: &'a Options,
    hints: bool,
    subjects: Vec<Subject>,
    cards: Vec<Card>,
    begun: u32,
    started: Instant,
}

impl Zoo<'_> {
    /// Starts runs until the budget is spent, then waits for them. Returns whether the user
    /// interrupted.
    fn play(&mut self) -> Result<bool> {
        let mut pool = Pool::new()?;
        loop {
            while pool.len() < self.options.jobs && self.goes_on() {
                if !self.begin(&mut pool)? {
                    break;
                }
            }
            match pool.next()? {
                Some(run) if run.interrupted => {
                    while pool.next()?.is_some() {}
                    return Ok(true);
                }
                Some(run) => self.enter(&run, &outcome(&run.out)),
                None => return Ok(false),
            }
        }
    }

    fn goes_on(&self) -> bool {
        let is_done =
            |card: &Card| if card.control { card.standing().begun > 0 } else { card.hits > 0 };
        let all_found = self.cards.iter().all(is_done);
        self.started.elapsed() < self.options.budget
            && self.options.runs_max.is_none_or(|most| self.begun < most)
            && !(self.options.until_found && all_found)
    }

    /// Starts the next run. Returns `false` if no subject needs one.
    fn begin(&mut self, pool: &mut Pool<Turn>) -> Result<bool> {
        let standings: Vec<Standing> = self.cards.iter().map(Card::standing).collect();
        let Some((number, faults)) = rounds::next(&standings, self.hints) else {
            return Ok(false);
        };
        let seed = self.options.seed + u64::from(self.begun);
        self.begun += 1;
        self.cards[number].begin();
        let subject = self.subjects[number];
        let out = self.options.folder.join(format!("{}-{seed}", subject.id().replace(' ', "-")));
        let words = subject.arguments(faults, seed).into_iter().map(Into::into).collect();
        let turn = Turn { subject: number, faults, seed };
        pool.start(turn, out, Order { words, ..Order::default() })?;
        Ok(true)
    }

    fn enter(&mut self, run: &Done<Turn>, outcome: &Outcome) {
        let card = &mut self.cards[run.what.subject];
        let was_shown = card.standing().shown;
        let first = card.enter(run.what.faults, outcome, run.took.as_secs_f64());
        // The first hit visible to clients also counts as a first, after trace-only hits.
        let first = first || (!was_shown && card.standing().shown);
        let reported = !outcome.rules.is_empty();
        let after_s = self.started.elapsed().as_secs();
        if first || (card.control && reported) || outcome.verdict.is_none() {
            let rules: Vec<&str> = outcome.rules.iter().map(String::as_str).collect();
            let what = match (outcome.verdict.is_none(), card.control) {
                (true, _) => format!("a run ended without a verdict: {}", outcome.last_words),
                (false, true) => format!("FALSE POSITIVE reported by {}", rules.join(", ")),
                (false, false) => format!("found by {} in run {}", rules.join(", "), card.runs),
            };
            stdout::note(&format!(
                "{after_s:>5} s  {:<9}  {what}, seed {}",
                card.id, run.what.seed
            ));
        }
        // Keep only first hits and false positives, since other runs would just fill the disk.
        if !(first || card.control && reported) {
            remove(&run.out);
        }
    }
}

fn remove(folder: &Path) {
    if let Err(error) = fs::remove_dir_all(folder) {
        tracing::warn!(folder = %folder.display(), %error, "cannot remove the directory of a run");
    }
}

fn score_lines(score: &Score<'_>) -> Vec<Line> {
    let lines = score.cards.iter().map(|card| Line {
        id: card.id.to_owned(),
        what: card.what.to_owned(),
        runs: card.runs,
        hits: card.hits,
        without_traces: card.hits_without_traces,
        rate_percent: (card.rate_from * 100.0, card.rate_to * 100.0),
        seconds: (card.hits > 0).then_some(card.seconds),
        simulated: card.simulated.as_ref().map(|tally| (tally.hits, tally.runs)),
        rules: most_frequent(&card.by_rule),
    });
    lines.collect()
}

/// Formats each rule with its number of hits, most frequent first.
fn most_frequent(by_rule: &BTreeMap<String, u32>) -> Vec<String> {
    let mut rules: Vec<(&String, &u32)> = by_rule.iter().collect();
    rules.light_sort_by_key(|(_, hits)| Reverse(**hits));
    rules.into_iter().map(|(rule, hits)| format!("{rule} {hits}")).collect()
}

fn summary(score: &Score<'_>) -> Vec<String> {
    let seconds = |value: Option<f64>| {
        value.map_or_else(|| "not reached".to_owned(), |value| format!("{value:.0} s"))
    };
    let ((raft, of_raft), (quorum, of_quorum)) = (score.share('R'), score.share('Q'));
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
            "false positives on stores without a planted bug: {} in {} runs",
            score.false_alarms, score.control_runs
        ),
    ];
    let undecided: u32 = score.cards.iter().flat_map(|card| card.undecided.values()).sum();
    if undecided > 0 {
        lines.push(format!(
            "{undecided} more runs were inconclusive and are not counted above; zoo.json lists \
             them"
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
    let missed: Vec<&str> = score.missed().into_iter().collect();
    if !missed.is_empty() {
        lines.push(format!("not found: {}", missed.join(", ")));
    }
    lines
}

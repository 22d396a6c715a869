//! Implements `squall replay`, which repeats a saved run or history and measures how often its
//! violation reproduces.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use squall_checker::verdict::Verdict;

use super::exact;
use crate::campaign::fuzz::known::{Known, List};
use crate::campaign::replay::levels::{self, Level};
use crate::campaign::replay::recall::{Broken, Recalled};
use crate::campaign::{ChildRun, Order, Trials};
use crate::exact::Recording;
use crate::exit::{self, usage};
use crate::options::history_file::{self, HistoryArgs};
use crate::options::program::ProgramArgs;
use crate::options::upgrade;
use crate::plan::Plan;
use crate::report::hints::pasted;
use crate::report::stdout;
use crate::report::words::confidence_interval;
use crate::results::left::{Finding, Left};
use crate::results::{Input, RunFolder, stored};
use crate::statistics::{runs_to_refute, wilson};
use crate::supervise::Signals;

/// Default maximum number of attempts with `--until-fail`.
const TRIES_USUAL: u32 = 1_000;

/// Default number of runs for measuring a reproduction rate.
const RUNS_USUAL: u32 = 20;

/// What `squall replay` takes.
#[derive(Debug, clap::Args)]
pub(super) struct ReplayArgs {
    /// Run directory, run archive, history file, or plan from a fuzzing corpus; `latest` is the
    /// most recent run
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// Number of runs; with more than one, the summary reports how often the violation recurred
    /// [default: 1; 20 with `--level best`; 100 with `--level simulator`; at most 1000 with
    /// `--until-fail`]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    runs: Option<u32>,

    /// Stop at the first run that reproduces the violation
    #[arg(long)]
    until_fail: bool,

    /// How to replay the original run's faults: when each fault starts, and which nodes it targets
    /// [default: `recorded`; with `--fixed`, the level at which the failure rate was measured]
    #[arg(long, value_name = "LEVEL", value_enum)]
    level: Option<Level>,

    /// Verify a fix: rerun until enough runs have passed to show, with 95 % confidence, that the
    /// failure rate is lower than before the fix. RATE is the rate before the fix as FAILURES/RUNS,
    /// such as 9/20 [default: the rate that `squall replay --runs` last measured for this run]
    #[arg(
        long,
        value_name = "RATE",
        num_args = 0..=1,
        require_equals = true,
        conflicts_with_all = ["runs", "until_fail"]
    )]
    fixed: Option<Option<Measured>>,

    /// Replay a run recorded with `squall run --exact`, byte for byte. If the run was not recorded
    /// that way, rerun its plan in a QEMU virtual machine and record the new run; add
    /// `--until-fail` to try new seeds until the violation recurs
    #[arg(long, conflicts_with_all = ["level", "fixed", "print_plan"])]
    exact: bool,

    /// With `--exact`: start the replay at this time on the report's timeline, such as `12.4s`
    #[arg(long, value_name = "TIME", value_parser = exact::parse_moment_ms, requires = "exact")]
    at: Option<u64>,

    /// With `--at`: continue the run from that time this many times, each with slightly different
    /// timing, and record and check each continuation
    #[arg(long, value_name = "NUM", requires = "at", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    branch: Option<u32>,

    /// With `--at`: pause the virtual machine at that time, and wait for a debugger on this port of
    /// 127.0.0.1
    #[arg(long, value_name = "PORT", requires = "at", conflicts_with = "branch", value_parser = clap::value_parser!(u16).range(1024..))]
    gdb: Option<u16>,

    /// Print the plan instead of running it
    #[arg(long, conflicts_with_all = ["runs", "until_fail", "fixed"])]
    print_plan: bool,

    #[command(flatten)]
    program: ProgramArgs,

    /// Directory to save runs in
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    #[command(flatten)]
    history: HistoryArgs,

    /// `squall run` arguments that add to or override the settings recorded in the history: `squall
    /// replay FILE -- etcd --serializable`
    #[arg(last = true, value_name = "OPTIONS")]
    with: Vec<String>,
}

/// Name of the field that holds the format version of `rate.json`.
const RATE: &str = "squall_rate";

/// A measured reproduction rate, stored as `rate.json` in the run directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Measured {
    hits: u32,
    runs: u32,
    /// Replay level at which the rate was measured.
    level: Option<Level>,
}

impl std::str::FromStr for Measured {
    type Err = String;

    fn from_str(text: &str) -> Result<Measured, String> {
        let rate = text
            .split_once('/')
            .and_then(|(hits, runs)| Some((hits.parse::<u32>().ok()?, runs.parse::<u32>().ok()?)));
        let rate = rate.filter(|(hits, runs)| (1..=*runs).contains(hits));
        let (hits, runs) =
            rate.ok_or("expected FAILURES/RUNS with at least one failure, such as 9/20")?;
        Ok(Measured { hits, runs, level: None })
    }
}

/// Replays a run. Returns 1 if any violation occurred, or 2 if none did but parts of the run could
/// not be replayed.
pub(super) fn replay(args: &ReplayArgs) -> Result<u8> {
    let input = history_file::open(&args.input, &args.out)?;
    if args.exact
        && !args.until_fail
        && let Some(folder) = input.folder()
        && let Some(recording) = Recording::of(folder)?
    {
        if !args.with.is_empty() || args.program.program.is_some() {
            return Err(usage(
                "an exact recording cannot be replayed with different options or a different \
                 program",
                "remove `--exact` to start a new run with these options",
            ));
        }
        let out = &args.out;
        return match (args.at, args.branch, args.gdb) {
            (Some(at_ms), Some(count), _) => exact::branches(folder, &recording, out, at_ms, count),
            (Some(at_ms), _, Some(port)) => exact::hold(folder, &recording, out, at_ms, port),
            (at_ms, _, _) => {
                exact::play(folder.clone(), &recording, out, args.runs.unwrap_or(1), at_ms)
            }
        };
    }
    if args.at.is_some() {
        return Err(usage(
            "`--at` requires a run that was recorded with `--exact`",
            "record the run with `squall replay RUN --exact`, then use `--at` on the new run",
        ));
    }
    let mut recalled = Recalled::of(&input, &args.history, &args.with)?;
    recalled.heed_cluster_file(args.fixed.is_some())?;
    // A corpus plan belongs to a known failure from an earlier campaign.
    let known = List::of_plan(&input.history());
    let of_known = || {
        let (_, Known { hits, runs, .. }) = known.as_ref()?;
        Some(Measured { hits: *hits, runs: *runs, level: None })
    };
    let before = match args.fixed {
        Some(None) if known.is_some() => of_known(),
        rate => rate.map(|rate| old_rate(rate, &input, &args.out)).transpose()?,
    };
    let level = args.level.or(before.and_then(|rate| rate.level)).unwrap_or(Level::Recorded);
    let plan = levels::plan(level, &recalled.plan, &input, &args.history)?;
    if args.print_plan {
        stdout::print(&plan.to_json());
        return Ok(exit::VALID);
    }
    recalled.left_out.iter().for_each(|what| {
        stdout::note(&format!("the replay differs from the original run: {what}"))
    });
    if level == Level::Simulator {
        let wanted = Broken::in_run(&input, &args.history)?;
        return levels::simulate(&plan, wanted.as_ref(), args.runs.unwrap_or(100));
    }
    if args.exact {
        let program = recalled.program_to_test(&args.program)?;
        let wish = exact::Wish { plan, program, faults: None, out: &args.out };
        if !args.until_fail {
            if args.runs.is_some() {
                return Err(usage(
                    "`--exact --runs` requires a run that was recorded with `--exact`",
                    "record the run with `squall replay RUN --exact`, or add `--until-fail`",
                ));
            }
            return exact::run(wish);
        }
        let wanted = Broken::in_run(&input, &args.history)?.map(|broken| broken.rule);
        let most = args.runs.unwrap_or(TRIES_USUAL);
        return exact::until_fail(wish, wanted.as_deref(), most);
    }
    let mut words = recalled.program(&args.program, &input)?;
    let upgrade = input.folder().map(upgrade::words_of).unwrap_or_default();
    words.extend(upgrade.into_iter().map(OsString::from));
    let mut again = Again { args, plan, words, level, wanted: None, signals: None };
    if level == Level::Best {
        let broken = Broken::expected(&input, &args.history)?;
        let group = broken.group(&recalled.plan);
        let mut trials = Trials::new(&args.out, again.words.clone(), group)?;
        let best = levels::best(&recalled.plan, &input, &args.history, &mut trials)?;
        let Some((level, plan)) = best else { return Ok(exit::INTERRUPTED) };
        stdout::note(&format!(
            "selected `--level {level}`; starting new runs to measure how often it reproduces the \
             violation"
        ));
        again = Again { level, plan, signals: Some(trials.into_signals()), ..again };
    }
    if let Some(before) = before {
        let (least, _) = wilson(before.hits, before.runs);
        let needed = known.as_ref().map(|(_, known)| known.needed());
        let code = again.refute(before, needed.unwrap_or_else(|| runs_to_refute(least)))?;
        if let (exit::VALID, Some((list, known))) = (code, &known) {
            list.settle(&known.name)?;
            stdout::note("this failure is now marked as fixed in the corpus");
        }
        return Ok(code);
    }
    let is_single = !args.until_fail && args.runs.unwrap_or(1) == 1;
    if is_single && args.level != Some(Level::Best) {
        return again.once();
    }
    again.wanted = Broken::in_run(&input, &args.history)?.map(|broken| broken.rule);
    again.measure(&input, recalled.left_out.is_empty())
}

/// Returns the failure rate before a fix: the one given, or else the last one measured.
fn old_rate(given: Option<Measured>, input: &Input, out: &Path) -> Result<Measured> {
    let kept = |run: &RunFolder| stored::read::<Measured>(&run.rate(), RATE).ok()?;
    let rate = given.or_else(|| kept(input.folder()?));
    rate.filter(|rate| rate.hits > 0).ok_or_else(|| {
        // `latest` changes with every replay, so suggest the newest run that has a rate.
        let is_measured = |run: &RunFolder| kept(run).is_some_and(|rate| rate.hits > 0);
        let hint = match RunFolder::newest(out, is_measured) {
            Some(run) => format!(
                "a failure rate was measured for a different run; if you meant that run, use \
                 `squall replay {} --fixed`",
                pasted(run.root())
            ),
            None => {
                "measure the rate on the unfixed version with `squall replay RUN --runs 20`, or \
                 specify it, such as `--fixed=9/20`"
                    .into()
            }
        };
        usage(
            "`--fixed` needs the failure rate before the fix, but none is known for this run",
            hint,
        )
    })
}

/// The plan and settings for the repeated runs of one replay.
struct Again<'a> {
    args: &'a ReplayArgs,
    plan: Plan,
    /// Extra arguments passed to every run.
    words: Vec<OsString>,
    level: Level,
    /// The rule that the original run violated, if any.
    wanted: Option<String>,
    signals: Option<Signals>,
}

impl Again<'_> {
    /// Executes one run, which prints its own verdict, and returns its exit code.
    fn once(&mut self) -> Result<u8> {
        let signals = self.signals()?;
        let ended = self.start(None)?.wait(&signals)?;
        let code = ended.status.code().and_then(|code| u8::try_from(code).ok());
        Ok(code.unwrap_or(exit::HARNESS_ERROR))
    }

    /// Executes many runs and prints how often the violation reproduced.
    fn measure(&mut self, input: &Input, is_whole: bool) -> Result<u8> {
        let usual = if self.args.until_fail { TRIES_USUAL } else { RUNS_USUAL };
        let most = self.args.runs.unwrap_or(usual);
        let wanted = self.wanted.clone();
        let (signals, silence) = (self.signals()?, self.silence()?);
        let mut seen = Seen::default();
        for number in 1..=most {
            if self.start(Some(&silence))?.wait(&signals)?.interrupted {
                stdout::print(&seen.text(wanted.as_deref()));
                let is_found = seen.hits + seen.others > 0;
                return Ok(if is_found { exit::INVALID } else { exit::INTERRUPTED });
            }
            let is_hit = seen.take(Left::by_last_run_in(&self.args.out), wanted.as_deref());
            stdout::note(&format!(
                "finished run {number} of {most}; runs that reproduced the violation so far: {}",
                seen.hits
            ));
            if is_hit && self.args.until_fail {
                stdout::print(&format!("reproduced the violation in run {number}\n"));
                return Ok(exit::INVALID);
            }
        }
        stdout::print(&seen.text(wanted.as_deref()));
        if !self.args.until_fail {
            self.keep(input, &seen);
        }
        Ok(match (seen.hits + seen.others, is_whole && seen.decided > 0) {
            (0, true) => exit::VALID,
            (0, false) => exit::UNKNOWN,
            _ => exit::INVALID,
        })
    }

    /// Saves the measured rate for a later `--fixed`.
    fn keep(&self, input: &Input, seen: &Seen) {
        let Some(folder) = input.folder() else { return };
        let rate = Measured { hits: seen.hits, runs: seen.decided, level: Some(self.level) };
        if let Err(error) = stored::write(&folder.rate(), RATE, &rate) {
            stdout::note(&format!("cannot save the failure rate: {error}"));
        }
    }

    /// Runs until `needed` valid runs rule out the old failure rate, or a violation occurs. A run
    /// is valid only if its faults took effect.
    fn refute(&mut self, before: Measured, wanted: u32) -> Result<u8> {
        let (signals, silence) = (self.signals()?, self.silence()?);
        let (mut valid, mut others) = (0, 0);
        while valid < wanted && others < wanted + 10 {
            if self.start(Some(&silence))?.wait(&signals)?.interrupted {
                stdout::print(&format!(
                    "interrupted: no violation in {valid} of the {wanted} runs needed to confirm \
                     the fix\n"
                ));
                return Ok(exit::INTERRUPTED);
            }
            let left = Left::by_last_run_in(&self.args.out);
            match left.as_ref().map(|left| left.verdict) {
                Some(Verdict::Invalid) => {
                    let broken = left.iter().flat_map(Left::violations).next();
                    let message = broken.map_or("", |broken| &broken.message);
                    let number = valid + others + 1;
                    stdout::print(&format!(
                        "not fixed: run {number} found a violation: {message}\n"
                    ));
                    return Ok(exit::INVALID);
                }
                Some(Verdict::Valid) => valid += 1,
                _ => others += 1,
            }
            stdout::note(&format!("{valid} of {wanted} valid runs"));
        }
        let Measured { hits, runs, .. } = before;
        if valid < wanted {
            stdout::print(&format!(
                "cannot confirm the fix: {others} runs were inconclusive, and only {valid} were \
                 valid\n"
            ));
            return Ok(exit::UNKNOWN);
        }
        stdout::print(&format!(
            "no violation in {valid} valid runs: the old failure rate ({hits} of {runs} runs) is \
             ruled out with 95 % confidence\n"
        ));
        Ok(exit::VALID)
    }

    fn start(&self, says: Option<&std::fs::File>) -> Result<ChildRun> {
        let says = says
            .map(std::fs::File::try_clone)
            .transpose()
            .context("cannot redirect the run's output")?;
        let (plan, words) = (Some(self.plan.to_json()), self.words.clone());
        ChildRun::start(&self.args.out, Order { plan, words, says, ..Order::default() })
    }

    fn signals(&mut self) -> Result<Signals> {
        self.signals.take().map_or_else(Signals::take, Ok)
    }

    /// Creates the results directory, and opens `/dev/null` for discarding the runs' output.
    fn silence(&self) -> Result<std::fs::File> {
        let out: &Path = &self.args.out;
        std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
        std::fs::File::options().write(true).open("/dev/null").context("cannot open /dev/null")
    }
}

/// Counts the outcomes of the replayed runs.
#[derive(Debug, Default, PartialEq, Eq)]
struct Seen {
    hits: u32,
    /// Number of runs that violated only other rules.
    others: u32,
    /// Number of runs that were valid or invalid.
    decided: u32,
    undecided: u32,
}

impl Seen {
    /// Records a run's stored verdict. Returns whether it violated `target_rule`, or any rule if
    /// `None`.
    fn take(&mut self, left: Option<Left>, wanted: Option<&str>) -> bool {
        let rules: Vec<String> = left
            .iter()
            .flat_map(Left::violations)
            .map(|finding: &Finding| finding.rule.clone())
            .collect();
        let is_hit = match wanted {
            Some(wanted) => rules.iter().any(|rule| rule == wanted),
            None => !rules.is_empty(),
        };
        let is_decided =
            left.is_some_and(|left| matches!(left.verdict, Verdict::Valid | Verdict::Invalid));
        self.hits += u32::from(is_hit);
        self.others += u32::from(!is_hit && !rules.is_empty());
        self.decided += u32::from(is_decided);
        self.undecided += u32::from(!is_decided);
        is_hit
    }

    fn text(&self, wanted: Option<&str>) -> String {
        let interval = confidence_interval(wilson(self.hits, self.decided));
        let what = match wanted {
            Some(rule) => format!("the violation ({rule}) recurred"),
            None => "a violation occurred".to_owned(),
        };
        let mut text = format!("{what} in {} of {} runs ({interval})\n", self.hits, self.decided);
        if self.others > 0 {
            text.push_str(&format!("{} other runs found a different violation\n", self.others));
        }
        if self.undecided > 0 {
            text.push_str(&format!("{} more runs were inconclusive\n", self.undecided));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(verdict: Verdict, rule: &str) -> Option<Left> {
        let finding = Finding {
            rule: rule.into(),
            verdict,
            class: None,
            message: "it is so".into(),
            evidence: Vec::new(),
            neighbourhood: None,
        };
        Some(Left { verdict, findings: vec![finding], broke_ns: None })
    }

    #[test]
    fn an_old_rate_has_hits() {
        let rate = |text: &str| text.parse::<Measured>();
        assert_eq!(rate("9/20"), Ok(Measured { hits: 9, runs: 20, level: None }));
        for wrong in ["", "9", "0/20", "21/20", "a/b"] {
            assert!(rate(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn another_violation_is_not_the_one_that_is_looked_for() {
        let mut seen = Seen::default();
        assert!(seen.take(left(Verdict::Invalid, "linearizability"), Some("linearizability")));
        assert!(!seen.take(left(Verdict::Invalid, "trace T8"), Some("linearizability")));
        assert!(!seen.take(left(Verdict::Valid, "linearizability"), Some("linearizability")));
        assert!(!seen.take(left(Verdict::Vacuous, "vacuity"), Some("linearizability")));
        assert!(!seen.take(None, Some("linearizability")));
        assert_eq!(seen, Seen { hits: 1, others: 1, decided: 3, undecided: 2 });
        let text = seen.text(Some("linearizability"));
        assert!(
            text.starts_with(
                "the violation (linearizability) recurred in 1 of 3 runs (95 % confidence interval: 6 to 79 %)"
            ),
            "{text}"
        );
        assert!(Seen::default().take(left(Verdict::Invalid, "trace T8"), None), "any will do");
    }
}

//! Executes the runs of one replay, and says what they showed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Seek};
use std::path::Path;

use anyhow::{Context, Result};
use rustix::fs::{MemfdFlags, memfd_create};
use squall_checker::verdict::Verdict;

use super::{DEFAULT_ATTEMPTS, DEFAULT_RUNS, ReplayArgs, measuring_command};
use crate::cli::runs::series::{RunInSeries, RunSeries};
use crate::host::supervise::SignalReceiver;
use crate::jobs::replay::levels::ReplayLevel;
use crate::jobs::replay::omissions::ReplayOmissions;
use crate::jobs::replay::rate::{MeasuredRate, RateFile};
use crate::jobs::replay::tally::ReplayTally;
use crate::jobs::replay::tally::{describe_recurrence, report_line, summarize_hit};
use crate::jobs::{AttemptOutcome, ChildRun, ChildRunSpec, TargetFailure};
use crate::plan::RunPlan;
use crate::report::RunListEntry;
use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::results::inconclusive::InconclusiveCause;
use crate::results::run_outcome::RunEnding;
use crate::results::{CheckInput, RunDirectory};
use crate::support::codec;
use crate::support::console::formatting::{escape_text, plural, wrap_line};
use crate::support::console::json_output;
use crate::support::console::stdout;
use crate::support::exit::{self, usage};

/// The plan and settings for the repeated runs of one replay.
pub(super) struct ReplaySession<'a> {
    pub(super) args: &'a ReplayArgs,
    pub(super) plan: RunPlan,
    /// Extra arguments passed to every run.
    pub(super) run_args: Vec<OsString>,
    pub(super) level: ReplayLevel,
    /// The failure of the original run, if it had one.
    pub(super) target: Option<TargetFailure>,
    pub(super) series: RunSeries,
    pub(super) rate_file: RateFile,
    pub(super) omissions: &'a ReplayOmissions,
    pub(super) signals: Option<SignalReceiver>,
}

/// Ends a series of runs with a doubt that further ones cannot settle.
fn report_unknown(message: &str, run_dir: Option<&Path>) -> u8 {
    let mut summary = ResultSummary::new(Verdict::Unknown, "unknown", escape_text(message));
    summary.next.extend(report_line(run_dir));
    summary.conclude()
}

fn is_inconclusive_by_store(run_dir: Option<&Path>) -> bool {
    let cause = run_dir.and_then(|dir| InconclusiveCause::read(&RunDirectory::from_path(dir)));
    cause == Some(InconclusiveCause::Store)
}

fn report_inconclusive_run(number: u32, message: &str) {
    stdout::print_note(&format!("run {number} was inconclusive: {}", escape_text(message)));
}

impl ReplaySession<'_> {
    /// Executes one run, which prints its own verdict, and returns its exit code.
    pub(super) fn run_once(&mut self) -> Result<u8> {
        let signals = self.take_or_install_signal_receiver()?;
        let ended = self.spawn_child_run(None)?.wait(&signals)?;
        let code = ended.status.code().and_then(|code| u8::try_from(code).ok());
        let run = self.finish_run(ended.interrupted);
        let qualified = code.map(|code| self.omissions.qualify(code));
        if let Some(dir) = &run.directory {
            if let Ok(mut verdict) = fs::read_to_string(RunDirectory::from_path(dir).verdict()) {
                if qualified != code {
                    let mut fields: serde_json::Value = codec::from_json(&verdict)?;
                    fields["verdict"] = codec::to_value(&Verdict::Unknown);
                    verdict = codec::to_pretty_json(&fields);
                }
                json_output::set_document(|| verdict);
            }
            let sentence =
                describe_recurrence(&run.outcome, self.target.as_ref(), ended.interrupted);
            stdout::print(&wrap_line(&escape_text(&sentence)));
        }
        // A run that is interrupted before it handles signals has no exit code.
        Ok(qualified.unwrap_or(if ended.interrupted {
            exit::INTERRUPTED
        } else {
            exit::HARNESS_ERROR
        }))
    }

    /// Replays the run many times, prints how often the violation recurred, and returns the exit
    /// code.
    pub(super) fn measure_reproduction_rate(&mut self, input: &CheckInput) -> Result<u8> {
        let default_runs = if self.args.until_fail { DEFAULT_ATTEMPTS } else { DEFAULT_RUNS };
        let max_runs = self.args.runs.unwrap_or(default_runs);
        let target_rule = self.target.as_ref().map(|it| it.key.rule.to_string());
        let signals = self.take_or_install_signal_receiver()?;
        let mut tally = ReplayTally::default();
        let mut open_doubt = None;
        for number in 1..=max_runs {
            let (is_interrupted, RunInSeries { outcome: run, directory, .. }) =
                self.run_quietly(&signals)?;
            let outcome = AttemptOutcome::new(&run, self.target.as_ref());
            if number == 1
                && let Some(tested) = directory.as_deref().and_then(|it| self.describe_test(it))
            {
                stdout::print(&wrap_line(&tested));
            }
            if run.ending == RunEnding::RestsOnGuess {
                if tally.verdict() != Verdict::Invalid {
                    return Ok(report_unknown(&run.message, directory.as_deref()));
                }
                report_inconclusive_run(number, &run.message);
            }
            let is_doubtful = !is_interrupted && outcome == AttemptOutcome::Inconclusive;
            if is_doubtful && is_inconclusive_by_store(directory.as_deref()) {
                open_doubt = Some((format!("in run {number}, {}", run.message), directory.clone()));
            }
            // A part of a run can prove a violation, but not its absence.
            if !is_interrupted || run.verdict == Some(Verdict::Invalid) {
                tally.add_run(&outcome);
                tally.keep_example(&outcome, directory.as_deref());
            }
            if outcome == AttemptOutcome::Hit
                && tally.hits == 1
                && let Some(hit) = summarize_hit(number, &run, self.target.as_ref())
            {
                hit.print();
            }
            if is_interrupted {
                stdout::print(&format!(
                    "interrupted in run {number} of {max_runs}; repeat the command for a full count\n"
                ));
                tally.summarize(target_rule.as_deref()).print();
                if !self.args.until_fail {
                    self.measured_rate(&tally).set_as_json_document();
                }
                return Ok(exit::code_for_verdict(tally.verdict(), true));
            }
            stdout::print_note(&format!(
                "finished run {number} of {max_runs}; runs that reproduced the violation so far: {}",
                tally.hits
            ));
            if outcome == AttemptOutcome::Hit && self.args.until_fail {
                let headline = format!("reproduced the violation in run {number}");
                let mut summary = ResultSummary::new(Verdict::Invalid, "", headline);
                summary.next.extend(report_line(directory.as_deref()));
                return Ok(summary.conclude());
            }
        }
        tally.summarize(target_rule.as_deref()).print();
        if !self.args.until_fail {
            let rate = self.measured_rate(&tally);
            rate.set_as_json_document();
            self.rate_file.record_rate(&rate);
            if tally.hits > 0 && target_rule.is_some() {
                let dir = input
                    .run_dir()
                    .map_or_else(|| self.args.input.clone(), RunDirectory::display_path);
                let dir = escape_text(&dir.to_string_lossy());
                stdout::print_note(&format!("next: after a fix, replay {dir} with `--fixed`"));
            }
        }
        if tally.verdict() != Verdict::Invalid
            && let Some((message, directory)) = open_doubt
        {
            return Ok(report_unknown(&message, directory.as_deref()));
        }
        Ok(exit::code_for_verdict(tally.verdict(), false))
    }

    fn describe_test(&self, run_dir: &Path) -> Option<String> {
        let kinds = Vec::from_iter(self.plan.fault_kinds()).join(", ");
        let faults = if kinds.is_empty() { "none" } else { &kinds };
        let system = RunListEntry::from_run_dir(&RunDirectory::from_path(run_dir))?.system;
        Some(escape_text(&format!("replaying {system}; planned faults: {faults}")))
    }

    fn measured_rate(&self, tally: &ReplayTally) -> MeasuredRate {
        MeasuredRate { hits: tally.hits, runs: tally.n_conclusive, level: Some(self.level) }
    }

    /// Replays the run until it finds a violation or `n_runs_needed` runs have passed, which is
    /// enough to rule out the old failure rate. A run counts only if its faults took effect.
    pub(super) fn confirm_bug_is_fixed(
        &mut self,
        rate_before_fix: MeasuredRate,
        n_runs_needed: u32,
        n_earlier_runs: u32,
    ) -> Result<u8> {
        let signals = self.take_or_install_signal_receiver()?;
        let (mut valid, mut inconclusive) = (0, 0);
        while valid < n_runs_needed && inconclusive < n_runs_needed + 10 {
            let (is_interrupted, RunInSeries { outcome: run, directory, .. }) =
                self.run_quietly(&signals)?;
            if is_interrupted && run.verdict != Some(Verdict::Invalid) {
                stdout::print(&format!(
                    "interrupted: no violation in {valid} of the {n_runs_needed} runs needed to confirm \
                     the fix\n"
                ));
                return Ok(exit::INTERRUPTED);
            }
            match run.verdict {
                Some(Verdict::Invalid) => {
                    let number = valid + inconclusive + 1;
                    let (result, found, message) =
                        match self.target.as_ref().map(|it| it.find_in(&run)) {
                            Some(None) => {
                                ("cannot confirm the fix", "a different violation", run.describe())
                            }
                            Some(Some(hit)) => ("not fixed", "a violation", hit.message.clone()),
                            None => ("not fixed", "a violation", run.describe()),
                        };
                    let headline = format!("{result}: run {number} found {found}: {message}");
                    let mut summary =
                        ResultSummary::verbatim(Verdict::Invalid, "", escape_text(&headline));
                    let sentence = describe_recurrence(&run, self.target.as_ref(), is_interrupted);
                    summary.context.push(SummaryLine::new(escape_text(&sentence)));
                    summary.next.extend(report_line(directory.as_deref()));
                    return Ok(summary.conclude());
                }
                _ if run.ending == RunEnding::RestsOnGuess => {
                    return Ok(report_unknown(&run.message, directory.as_deref()));
                }
                Some(Verdict::Valid) => valid += 1,
                _ if is_inconclusive_by_store(directory.as_deref()) => {
                    let number = valid + inconclusive + 1;
                    let why = format!("cannot confirm the fix: in run {number}, {}", run.message);
                    return Ok(report_unknown(&why, directory.as_deref()));
                }
                _ => {
                    inconclusive += 1;
                    report_inconclusive_run(valid + inconclusive, &run.message);
                }
            }
            stdout::print_note(&format!("{valid} of {n_runs_needed} valid runs"));
        }
        let MeasuredRate { hits, runs, .. } = rate_before_fix;
        if valid < n_runs_needed {
            let headline = format!(
                "cannot confirm the fix: {inconclusive} runs were inconclusive, and only {valid} were \
                 valid"
            );
            return Ok(ResultSummary::verbatim(Verdict::Unknown, "", headline).conclude());
        }
        let (valid, runs) =
            (plural((n_earlier_runs + valid).into(), "valid run"), plural(runs.into(), "run"));
        let is_other_level = rate_before_fix.level.is_some_and(|it| it != self.level);
        if !self.is_known_to_fail() || is_other_level {
            let doubt = if is_other_level {
                "the rate was measured at another `--level`"
            } else {
                "Squall never saw this replay fail"
            };
            let why = format!(
                "no violation in {valid}, but {doubt}. That shows a fix only if this replay failed \
                 in {hits} of {runs} before; measure it on the unfixed version with `{}`",
                measuring_command()
            );
            return Ok(report_unknown(&why, None));
        }
        let headline = format!(
            "no violation in {valid}: the old failure rate ({hits} of {runs}) is ruled out with \
             95 % confidence"
        );
        Ok(ResultSummary::verbatim(Verdict::Valid, "", headline).conclude())
    }

    /// Executes one run without printing its output. Returns whether the user interrupted it, and
    /// its outcome.
    ///
    /// # Errors
    /// A usage error if the run refused to start, as all others would.
    fn run_quietly(&mut self, signals: &SignalReceiver) -> Result<(bool, RunInSeries)> {
        let out = &self.args.out;
        fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
        let cannot_redirect = "cannot redirect the run's output";
        let mut log =
            File::from(memfd_create("run", MemfdFlags::CLOEXEC).context(cannot_redirect)?);
        let output = log.try_clone().context(cannot_redirect)?;
        let ended = self.spawn_child_run(Some(output))?.wait(signals)?;
        if ended.status.code() == Some(exit::USAGE.into()) && !ended.interrupted {
            let mut text = String::new();
            log.rewind()
                .and_then(|()| log.read_to_string(&mut text))
                .context("cannot read the run's output")?;
            let error = text.split_once("error: ").map_or(&*text, |(_, error)| error);
            let (message, hint) = error.split_once("\nhint: ").unwrap_or((error, ""));
            return Err(usage(message.trim(), hint.trim().replace("\n  ", " ")));
        }
        let run = self.finish_run(ended.interrupted);
        if self.args.verbose
            && let Some(dir) = &run.directory
        {
            stdout::print_note(&format!("{}: {}", dir.display(), run.outcome.describe()));
        }
        Ok((ended.interrupted, run))
    }

    fn finish_run(&mut self, was_interrupted: bool) -> RunInSeries {
        let run = self.series.add_latest_run(was_interrupted).clone();
        let outcome = AttemptOutcome::new(&run.outcome, self.target.as_ref());
        if outcome == AttemptOutcome::Hit && !self.is_known_to_fail() {
            self.rate_file.record_failure();
        }
        run
    }

    fn is_known_to_fail(&self) -> bool {
        self.rate_file.is_known_to_fail(self.target.is_some())
    }

    fn spawn_child_run(&self, output: Option<File>) -> Result<ChildRun> {
        let (plan, run_args) = (Some(self.plan.to_json()), self.run_args.clone());
        ChildRun::spawn(
            &self.args.out,
            ChildRunSpec {
                plan,
                args: run_args,
                log_file: output.map(std::sync::Arc::new),
                ..ChildRunSpec::default()
            },
        )
    }

    fn take_or_install_signal_receiver(&mut self) -> Result<SignalReceiver> {
        self.signals.take().map_or_else(SignalReceiver::install, Ok)
    }
}

//! Executes the runs of one replay, and says what they showed.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::{DEFAULT_ATTEMPTS, DEFAULT_RUNS, ReplayArgs, measuring_command};
use crate::cli::runs::series::RunSeries;
use crate::jobs::drive::{ChildOutput, ChildRunSpec, FinishedRun, JobDriver, JobStop, RunRequest};
use crate::jobs::replay::levels::ReplayLevel;
use crate::jobs::replay::omissions::ReplayOmissions;
use crate::jobs::replay::rate::{MeasuredRate, RateFile};
use crate::jobs::replay::tally::ReplayTally;
use crate::jobs::replay::tally::{describe_recurrence, report_line, summarize_hit};
use crate::jobs::{AttemptOutcome, TargetFailure};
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
use crate::support::exit;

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
    pub(super) driver: JobDriver,
}

/// Ends a series of runs with a doubt that further ones cannot settle.
fn report_unknown(message: &str, run_dir: Option<&Path>) -> u8 {
    let mut summary = ResultSummary::new(Verdict::Unknown, "unknown", escape_text(message));
    summary.next.extend(report_line(run_dir));
    summary.conclude()
}

fn is_inconclusive_by_store(run: &FinishedRun) -> bool {
    run.dir.as_ref().and_then(InconclusiveCause::read) == Some(InconclusiveCause::Store)
}

fn path_of(run: &FinishedRun) -> Option<&Path> {
    run.dir.as_ref().map(RunDirectory::root)
}

fn report_inconclusive_run(number: u32, message: &str) {
    stdout::print_note(&format!("run {number} was inconclusive: {}", escape_text(message)));
}

impl ReplaySession<'_> {
    /// Executes one run, which prints its own verdict, and returns its exit code.
    pub(super) fn run_once(&mut self) -> Result<u8> {
        let Some(run) = self.execute_run(ChildOutput::Inherited)? else {
            return self.report_stop();
        };
        let code = run.exit_code;
        let qualified = code.map(|code| self.omissions.qualify(code));
        if let Some(dir) = &run.dir {
            if let Ok(mut verdict) = fs::read_to_string(dir.verdict()) {
                if qualified != code {
                    let mut fields: serde_json::Value = codec::from_json(&verdict)?;
                    fields["verdict"] = codec::to_value(&Verdict::Unknown);
                    verdict = codec::to_pretty_json(&fields);
                }
                json_output::set_document(|| verdict);
            }
            let sentence =
                describe_recurrence(&run.outcome, self.target.as_ref(), run.was_cut_short);
            stdout::print(&wrap_line(&escape_text(&sentence)));
        }
        match qualified {
            Some(code) => Ok(code),
            None if run.has_violation() => Ok(exit::INVALID),
            None => self.driver.exit_code(exit::HARNESS_ERROR),
        }
    }

    /// Ends a replay whose driver has stopped, and which has found no violation.
    pub(super) fn report_stop(&self) -> Result<u8> {
        if let Some(JobStop::Guess { message, dir }) = self.driver.stop() {
            return Ok(report_unknown(message, dir.as_ref().map(RunDirectory::root)));
        }
        self.driver.exit_code(exit::UNKNOWN)
    }

    /// Replays the run many times, prints how often the violation recurred, and returns the exit
    /// code.
    pub(super) fn measure_reproduction_rate(&mut self, input: &CheckInput) -> Result<u8> {
        let default_runs = if self.args.until_fail { DEFAULT_ATTEMPTS } else { DEFAULT_RUNS };
        let max_runs = self.args.runs.unwrap_or(default_runs);
        let target_rule = self.target.as_ref().map(|it| it.key.rule.to_string());
        let mut tally = ReplayTally::default();
        let mut open_doubt = None;
        let mut number = 0;
        while number < max_runs && self.driver.stop().is_none() {
            number += 1;
            let Some(run) = self.run_quietly()? else { break };
            if number == 1
                && let Some(tested) = run.dir.as_ref().and_then(|it| self.describe_test(it))
            {
                stdout::print(&wrap_line(&tested));
            }
            if let Some(JobStop::Guess { .. } | JobStop::Refused { .. }) = self.driver.stop() {
                return self.report_stop();
            }
            if !run.counts {
                break;
            }
            if run.outcome.ending == RunEnding::RestsOnGuess {
                report_inconclusive_run(number, &run.outcome.message);
            }
            let outcome = AttemptOutcome::new(&run.outcome, self.target.as_ref());
            if outcome == AttemptOutcome::Inconclusive && is_inconclusive_by_store(&run) {
                open_doubt =
                    Some((format!("in run {number}, {}", run.outcome.message), run.clone()));
            }
            tally.add_run(&outcome);
            tally.keep_example(&outcome, path_of(&run));
            if outcome == AttemptOutcome::Hit
                && tally.hits == 1
                && let Some(hit) = summarize_hit(number, &run.outcome, self.target.as_ref())
            {
                hit.print();
            }
            if self.driver.is_interrupted() {
                break;
            }
            stdout::print_note(&format!(
                "finished run {number} of {max_runs}; runs that reproduced the violation so far: {}",
                tally.hits
            ));
            if outcome == AttemptOutcome::Hit && self.args.until_fail {
                let headline = format!("reproduced the violation in run {number}");
                let mut summary = ResultSummary::new(Verdict::Invalid, "", headline);
                summary.next.extend(report_line(path_of(&run)));
                return Ok(summary.conclude());
            }
        }
        if self.driver.stop().is_some() {
            let how = if self.driver.is_interrupted() { "interrupted" } else { "stopped" };
            stdout::print(&format!(
                "{how} in run {number} of {max_runs}; repeat the command for a full count\n"
            ));
            tally.summarize(target_rule.as_deref()).print();
            if !self.args.until_fail {
                self.measured_rate(&tally).set_as_json_document();
            }
            return self.driver.exit_code(exit::code_for_verdict(tally.verdict(), false));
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
            && let Some((message, run)) = open_doubt
        {
            return Ok(report_unknown(&message, path_of(&run)));
        }
        Ok(exit::code_for_verdict(tally.verdict(), false))
    }

    fn describe_test(&self, run_dir: &RunDirectory) -> Option<String> {
        let kinds = Vec::from_iter(self.plan.fault_kinds()).join(", ");
        let faults = if kinds.is_empty() { "none" } else { &kinds };
        let system = RunListEntry::from_run_dir(run_dir)?.system;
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
        let (mut valid, mut inconclusive) = (0, 0);
        while valid < n_runs_needed && inconclusive < n_runs_needed + 10 {
            let number = valid + inconclusive + 1;
            let run = self.run_quietly()?;
            if let Some(run) = run.as_ref().filter(|run| run.has_violation()) {
                return Ok(self.report_unfixed(number, run));
            }
            if self.driver.is_interrupted() {
                stdout::print(&format!(
                    "interrupted: no violation in {valid} of the {n_runs_needed} runs needed to confirm \
                     the fix\n"
                ));
            }
            let (Some(run), None) = (run, self.driver.stop()) else { return self.report_stop() };
            if run.outcome.verdict == Some(Verdict::Valid) {
                valid += 1;
            } else if is_inconclusive_by_store(&run) {
                let why =
                    format!("cannot confirm the fix: in run {number}, {}", run.outcome.message);
                return Ok(report_unknown(&why, path_of(&run)));
            } else {
                inconclusive += 1;
                report_inconclusive_run(number, &run.outcome.message);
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

    /// Reports that run `number`, which was to confirm a fix, has a violation.
    fn report_unfixed(&self, number: u32, run: &FinishedRun) -> u8 {
        let outcome = &run.outcome;
        let (result, found, message) = match self.target.as_ref().map(|it| it.find_in(outcome)) {
            Some(None) => ("cannot confirm the fix", "a different violation", outcome.describe()),
            Some(Some(hit)) => ("not fixed", "a violation", hit.message.clone()),
            None => ("not fixed", "a violation", outcome.describe()),
        };
        let headline = format!("{result}: run {number} found {found}: {message}");
        let mut summary = ResultSummary::verbatim(Verdict::Invalid, "", escape_text(&headline));
        let sentence = describe_recurrence(outcome, self.target.as_ref(), run.was_cut_short);
        summary.context.push(SummaryLine::new(escape_text(&sentence)));
        summary.next.extend(report_line(path_of(run)));
        summary.conclude()
    }

    /// Executes one run without printing its output.
    fn run_quietly(&mut self) -> Result<Option<FinishedRun>> {
        let run = self.execute_run(ChildOutput::Memory)?;
        if self.args.verbose
            && let Some(FinishedRun { dir: Some(dir), outcome, .. }) = &run
        {
            stdout::print_note(&format!("{}: {}", dir.root().display(), outcome.describe()));
        }
        Ok(run)
    }

    /// Returns `None` if the driver has stopped.
    fn execute_run(&mut self, output: ChildOutput) -> Result<Option<FinishedRun>> {
        let plan = Some(self.plan.to_json());
        let spec = ChildRunSpec { plan, output, ..ChildRunSpec::from_args(&self.run_args) };
        let Some(run) = self.driver.run_one(RunRequest::new(self.args.out.clone(), spec))? else {
            return Ok(None);
        };
        self.series.add(&run);
        let outcome = AttemptOutcome::new(&run.outcome, self.target.as_ref());
        if outcome == AttemptOutcome::Hit && !self.is_known_to_fail() {
            self.rate_file.record_failure();
        }
        Ok(Some(run))
    }

    fn is_known_to_fail(&self) -> bool {
        self.rate_file.is_known_to_fail(self.target.is_some())
    }
}

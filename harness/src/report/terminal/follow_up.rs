//! Decides which commands can follow a check. The hints in the terminal and the HTML report both
//! take their commands from here.

use std::fs;
use std::path::Path;

use squall_checker::check::{Remedy, Rule};
use squall_checker::history::event::{EventType, HistoryEvent};
use squall_checker::verdict::Verdict;
use squall_workloads::MISMATCH;

use super::rerun::{ClusterFileRun, cluster_file_settings};
use crate::report::Report;
use crate::results::run_outcome::RunEnding;
use crate::results::{RunDirectory, STANDARD_INPUT};
use crate::stores::cluster_file::ClusterFileSettings;
use crate::support::command_line::{SquallCommand, TypedArguments, shell_quote_path};

/// The number of runs with which to measure how often a violation reproduces.
const REPLAY_RUNS: u32 = 10;

/// The options of `squall check` that say how to check a history, rather than how to read it.
const CHECKER_OPTIONS: [&str; 5] =
    ["--model", "--model-program", "--model-timeout", "--promises", "--budget"];

/// The commands that work on one checked run or history. Each method returns `None` if its command
/// would fail or mislead.
pub(in crate::report) struct FollowUpCommands<'a> {
    report: &'a Report,
    input: &'a Path,
    run_dir: Option<&'a RunDirectory>,
    settings: Option<ClusterFileSettings>,
}

impl<'a> FollowUpCommands<'a> {
    /// `input` is the path by which commands name the run or history.
    pub(in crate::report) fn new(
        report: &'a Report,
        input: &'a Path,
        run_dir: Option<&'a RunDirectory>,
    ) -> FollowUpCommands<'a> {
        let settings = report.header.as_ref().and_then(cluster_file_settings);
        FollowUpCommands { report, input, run_dir, settings }
    }

    /// Returns false for standard input and other pipes.
    fn can_read_input_again(&self) -> bool {
        let is_descriptor =
            ["/dev/fd", "/dev/stdin", "/proc"].iter().any(|it| self.input.starts_with(it));
        let is_stream = fs::metadata(self.input).is_ok_and(|it| !it.is_file() && !it.is_dir());
        !(self.input == Path::new(STANDARD_INPUT) || is_descriptor || is_stream)
    }

    fn check_with(&self, options: &TypedArguments) -> Option<SquallCommand> {
        self.can_read_input_again()
            .then(|| SquallCommand::new("check").path(self.input).typed(options))
    }

    /// Repeats the check, with all options that affect its verdict.
    pub(in crate::report) fn check(&self) -> Option<SquallCommand> {
        self.check_with(&self.report.objects.check_options)
    }

    /// Repeats the check with an answer to each question that the file leaves open.
    pub(in crate::report) fn check_with_remedy(&self) -> Option<SquallCommand> {
        let remedy = self.report.remedy()?;
        let mut options = self.report.objects.check_options.clone();
        match remedy {
            Remedy::MapFields(items, _) => options = options.with("--fields", items),
            Remedy::Assume(_) => {}
            _ => return None,
        }
        if let Some(assumption) = remedy.assumption() {
            options = options.with(assumption.option, &assumption.value);
        }
        Some(SquallCommand::new("check").path(self.input).typed(&options))
    }

    /// Repeats the check with the limits `budget`.
    pub(in crate::report) fn check_with_budget(&self, budget: &str) -> Option<SquallCommand> {
        self.check_with(&self.report.objects.check_options.clone().with("--budget", budget))
    }

    /// Checks registers that are not linearizable against weaker guarantees: those that held, or
    /// else `durable` if reads were stale. Also returns when that is useful, as a clause.
    pub(in crate::report) fn weaker_check(&self) -> Option<(&'static str, SquallCommand)> {
        let cause = &self.report.evidence.cause;
        let (why, promises) = match &cause.weaker_guarantees.as_ref()?[..] {
            _ if !cause.is_weaker_check_useful => return None,
            [] => ("if the store allows stale reads, check only for lost writes", "durable".into()),
            kept => ("if the store promises no more, check only what held", kept.join(",")),
        };
        let options = self.report.objects.check_options.clone().without(&["--model", "--promises"]);
        // The check may have guessed it.
        let options = cause.initial.iter().fold(options, |options, it| options.with("--init", it));
        Some((why, self.check_with(&options)?.option("--promises", promises)))
    }

    /// Finds the faults that the violation needs, if none stands out.
    pub(in crate::report) fn shrink(&self) -> Option<SquallCommand> {
        if !self.report.evidence.cause.has_open_cause() {
            return None;
        }
        self.replay().map(|_| SquallCommand::new("shrink").path(self.input))
    }

    /// Prints an operation, once `--op` is added. It reads the history as the check did.
    pub(in crate::report) fn show(&self) -> SquallCommand {
        let options = self.report.objects.check_options.clone().without(&CHECKER_OPTIONS);
        SquallCommand::new("show").path(self.input).typed(&options)
    }

    /// Replays the recording of a run in the emulator.
    pub(in crate::report) fn exact_replay(&self) -> Option<SquallCommand> {
        self.run_dir.filter(|run_dir| run_dir.replay_recording_dir().is_dir())?;
        Some(SquallCommand::new("replay").path(self.input).arg("--exact"))
    }

    /// Measures how often the violation reproduces.
    pub(in crate::report) fn replay(&self) -> Option<SquallCommand> {
        // A replay is checked with the default options, under which it may never be invalid.
        let has_default_rules =
            self.report.objects.check_options.clone().without(&["--budget", "--format"]).is_empty();
        let has_plan = match self.run_dir {
            Some(run_dir) => run_dir.plan().exists(),
            None => {
                self.report.header.as_ref().is_some_and(|header| !header.system.is_empty())
                    && self.settings.as_ref().is_none_or(|settings| settings.files.is_dir())
                    && self.can_read_input_again()
            }
        };
        let is_live = self.settings.iter().any(|it| it.cluster.describes_existing_cluster());
        (self.report.judgement.verdict == Verdict::Invalid && has_default_rules && has_plan).then(
            || {
                let replay = SquallCommand::new("replay").path(self.input);
                let replay = replay.option("--runs", REPLAY_RUNS).flag_if("--live", is_live);
                // Only the user may name the servers of someone else's run.
                let is_own = self.run_dir.is_some_and(|dir| !dir.is_unpacked());
                let url = self.settings.iter().filter_map(|it| it.cluster.server_url());
                url.filter(|_| is_own).fold(replay, |replay, url| replay.option("--server", url))
            },
        )
    }

    /// Runs the client self-test, if the result casts doubt on the client or a remedy asks for it.
    /// Also returns the reason, as a clause.
    pub(in crate::report) fn self_test(&self) -> Option<(&'static str, SquallCommand)> {
        let account = self.report.evidence.run_evidence.as_ref();
        let why = if has_failed_write(self.report) {
            "a read returned a value whose write was reported as failed; see whether the store or \
             its client is at fault"
        } else if account.is_some_and(|it| it.needs_self_test) {
            "run the client self-test"
        } else {
            return None;
        };
        let run = ClusterFileRun::from_header(self.report.header.as_ref()?, self.run_dir)?;
        Some((why, run.self_test_command()?))
    }

    /// Looks for the cause of a harness error. Also returns what the shell command does.
    pub(in crate::report) fn diagnosis(&self) -> Option<(&'static str, String)> {
        let result = &self.report.judgement;
        if result.verdict != Verdict::HarnessError || self.report.header.is_none() {
            return None;
        }
        if self.report.outcome().ending == RunEnding::DiskFull {
            let what = "free some space, or use `--out` on another disk";
            return Some((what, format!("df -h {}", shell_quote_path(self.input))));
        }
        if self.settings.is_none() {
            let doctor = SquallCommand::new("doctor").to_string();
            return Some(("check what this machine supports", doctor));
        }
        // The cluster file is a more likely cause than the machine.
        if result.findings.iter().any(|it| it.remedy == Some(Remedy::PasteLines)) {
            return None;
        }
        let run_dir = self.run_dir?;
        let has_content = |path: &Path| fs::metadata(path).is_ok_and(|file| file.len() > 0);
        let mut nodes = fs::read_dir(run_dir.nodes()).into_iter().flatten().flatten();
        let dir = shell_quote_path(self.input);
        let mut errors = result.findings.iter().filter(|it| it.verdict == result.verdict);
        if errors.any(|it| matches!(it.rule, Rule::Driver | Rule::Finally | Rule::Check)) {
            return Some(("read the drivers' logs", format!("tail {dir}/drivers/*.log")));
        }
        let has_failed_before_load = self.report.outcome().ending == RunEnding::HarnessFailed
            && self.report.numbers.latency.is_empty();
        if has_failed_before_load && has_content(&run_dir.exchange_transcript()) {
            let what = "compare the requests with the store's API, and read the node logs";
            return Some((what, format!("tail {dir}/exchange.txt {dir}/nodes/*/log.txt")));
        }
        if nodes.any(|node| has_content(&node.path().join("log.txt"))) {
            return Some(("read the node logs", format!("tail {dir}/nodes/*/log.txt")));
        }
        has_content(&run_dir.client_log())
            .then(|| ("read the clients' log", format!("tail {dir}/clients.log")))
    }
}

/// Returns whether the witness contains a write that its client reported as definitely failed.
fn has_failed_write(report: &Report) -> bool {
    let lines = report.judgement.witness.as_ref().map(|witness| witness.history_lines());
    let lines = String::from_utf8_lossy(lines.as_deref().unwrap_or_default()).into_owned();
    lines.lines().filter_map(|line| serde_json::from_str::<HistoryEvent>(line).ok()).any(|event| {
        event.kind == EventType::Fail && event.f != "read" && event.error_kind() != Some(MISMATCH)
    })
}

//! The document that `--json` prints for several runs of `squall run` or `squall replay`.

use std::path::PathBuf;

use serde::Serialize;
use squall_checker::verdict::Verdict;

use crate::jobs::drive::FinishedRun;
use crate::results::run_outcome::RunOutcome;
use crate::support::codec;
use crate::support::console::json_output;

/// The runs that child processes make in one results directory, one after another.
#[derive(Serialize)]
pub(in crate::cli) struct RunSeries {
    squall_runs: u32,
    verdict: Verdict,
    interrupted: bool,
    runs: Vec<RunInSeries>,
}

#[derive(Serialize)]
struct RunInSeries {
    /// `None` if the run ended before it had one.
    directory: Option<PathBuf>,
    verdict: Option<Verdict>,
    outcome: RunOutcome,
}

impl RunSeries {
    pub(in crate::cli) fn new() -> RunSeries {
        RunSeries {
            squall_runs: 1,
            verdict: Verdict::Unknown,
            interrupted: false,
            runs: Vec::new(),
        }
    }

    /// Adds the run that has just ended, and makes the series the command's result.
    pub(in crate::cli) fn add(&mut self, run: &FinishedRun) {
        self.runs.push(RunInSeries {
            directory: run.dir.as_ref().map(|dir| dir.root().to_owned()),
            verdict: run.outcome.verdict,
            outcome: run.outcome.clone(),
        });
        self.interrupted |= run.was_cut_short;
        let verdicts = self.runs.iter().map(|it| it.verdict.unwrap_or(Verdict::Unknown));
        self.verdict = Verdict::merge(verdicts.chain(self.interrupted.then_some(Verdict::Unknown)));
        json_output::set_document(|| codec::to_pretty_json(self));
    }
}

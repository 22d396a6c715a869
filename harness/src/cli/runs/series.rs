//! The document that `--json` prints for several runs of `squall run` or `squall replay`.

use std::path::{Path, PathBuf};

use serde::Serialize;
use squall_checker::verdict::Verdict;

use crate::results::LATEST;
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
    #[serde(skip)]
    out: PathBuf,
    #[serde(skip)]
    latest: Option<PathBuf>,
}

#[derive(Clone, Serialize)]
pub(in crate::cli) struct RunInSeries {
    /// `None` if the run ended before it had one.
    pub(in crate::cli) directory: Option<PathBuf>,
    verdict: Option<Verdict>,
    pub(in crate::cli) outcome: RunOutcome,
}

impl RunSeries {
    pub(in crate::cli) fn new(out: &Path) -> RunSeries {
        RunSeries {
            squall_runs: 1,
            verdict: Verdict::Unknown,
            interrupted: false,
            runs: Vec::new(),
            out: out.to_owned(),
            latest: std::fs::read_link(out.join(LATEST)).ok(),
        }
    }

    /// Adds and returns the run that has just ended, and makes the series the command's result.
    pub(in crate::cli) fn add_latest_run(&mut self, was_interrupted: bool) -> &RunInSeries {
        let latest = std::fs::read_link(self.out.join(LATEST)).ok();
        let mut run =
            RunInSeries { directory: None, verdict: None, outcome: RunOutcome::default() };
        // If the run made no directory, `latest` is an earlier run, perhaps the one being replayed.
        if latest != self.latest {
            run.directory = latest.as_ref().map(|name| self.out.join(name));
            run.outcome = RunOutcome::from_latest_run(&self.out);
            run.verdict = run.outcome.verdict;
        }
        self.latest = latest;
        self.interrupted |= was_interrupted;
        self.runs.push(run);
        let verdicts = self.runs.iter().map(|it| it.verdict.unwrap_or(Verdict::Unknown));
        self.verdict = Verdict::merge(verdicts.chain(self.interrupted.then_some(Verdict::Unknown)));
        json_output::set_document(|| codec::to_pretty_json(self));
        self.runs.last().expect("a run was just added")
    }
}

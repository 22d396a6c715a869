//! Executes a batch of simulated runs in one child process.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::drive::helper_command;
use crate::jobs::sim::explore::SimRunSummary;
use crate::support::codec;

/// Name of the file that lists the runs to simulate. Each line holds one run's arguments as JSON.
const ARGS_FILE: &str = "words.jsonl";
/// Output file of a batch: one line per finished run.
const OUTCOMES_FILE: &str = "outcomes.jsonl";

/// Returns the command that simulates one run per element of `run_args`, in order, and writes the
/// outcomes to `dir`.
///
/// # Errors
/// If `dir` is not writable.
pub(crate) fn simulator_command(dir: &Path, run_args: &[Vec<String>]) -> Result<Command> {
    // Use files instead of pipes, so that neither process blocks on the other.
    let args_path = dir.join(ARGS_FILE);
    let mut file = File::create(&args_path)
        .with_context(|| format!("cannot create {}", args_path.display()))?;
    for run_args in run_args {
        let line = codec::to_json(run_args);
        writeln!(file, "{line}").context("cannot write the list of runs to simulate")?;
    }
    let input = File::open(&args_path).context("cannot open the list of runs to simulate")?;
    let output = File::create(dir.join(OUTCOMES_FILE))
        .context("cannot create the file for the simulator's results")?;
    let mut command = helper_command();
    command.arg("__simulate").stdin(input).stdout(output);
    Ok(command)
}

/// Returns the outcomes that the simulator process has written to `dir` so far.
pub(crate) fn read_batch_outcomes(dir: &Path) -> impl Iterator<Item = SimRunSummary> {
    let lines = File::open(dir.join(OUTCOMES_FILE)).map(|file| BufReader::new(file).lines());
    let lines = lines.into_iter().flatten().map_while(Result::ok);
    // Stop at a partially written line.
    lines.map_while(|line| codec::from_json(&line).ok())
}

//! Checks a history and builds its report. This is the harness's entry point to the checker.

use std::io::BufReader;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;

use anyhow::Result;

use squall_checker::check::{
    AvailableTraces, CheckOptions, CheckResult, check_history_with, check_interpretations,
};
use squall_checker::history::History;
use squall_checker::trace::NodeTraces;
use squall_checker::verdict::Verdict;

use crate::codec;
use crate::options::checking::CheckerArgs;
use crate::options::history_file::{self, HistoryArgs};
use crate::plan::Plan;
use crate::report::stats::RunStats;
use crate::report::{PageInputs, Report, ReportExtent};
use crate::results::{RunDirectory, results_error_to_anyhow};
use crate::sim::export;
use crate::systems::program::TestedProgram;

/// Read buffer size for traces, which are read sequentially.
const READ_BUFFER_BYTES: usize = 1 << 20;

/// Below this many operations, computing the statistics is faster than starting a thread.
const PARALLEL_OPERATIONS_MIN: usize = 10_000;

impl Report {
    /// Checks a history and its traces with the default options, and computes its statistics.
    pub fn from_history(history: &History, traces: AvailableTraces<'_>) -> Report {
        Report::with_options(history, traces, &CheckOptions::default(), ReportExtent::ALL)
    }

    /// Like [`Report::from_history`], but with a given model and budget, and only the parts in
    /// `extent`.
    pub fn with_options(
        history: &History,
        traces: AvailableTraces<'_>,
        options: &CheckOptions<'_>,
        extent: ReportExtent,
    ) -> Report {
        Report::from_check(history, extent, || check_history_with(history, traces, options))
    }

    /// Builds a report from the result of `check` and the history's statistics.
    pub fn from_check(
        history: &History,
        extent: ReportExtent,
        check: impl FnOnce() -> CheckResult,
    ) -> Report {
        if history.operations.len() < PARALLEL_OPERATIONS_MIN {
            return Report::from_parts(
                history,
                extent,
                check(),
                RunStats::from_history(history, extent.latencies),
            );
        }
        // The check and the statistics are independent full passes, so run them in parallel.
        let (result, numbers) = thread::scope(|scope| {
            let numbers = scope.spawn(|| RunStats::from_history(history, extent.latencies));
            let result = check();
            (result, numbers.join().unwrap_or_else(|panic| resume_unwind(panic)))
        });
        Report::from_parts(history, extent, result, numbers)
    }
}

/// Checks a run's history and writes the result files, without printing the report.
pub(crate) fn check_and_store(run_dir: &RunDirectory) -> Result<()> {
    with_run_report(run_dir, |report, material| write_results(run_dir, report, material))
}

/// Checks a run and writes the result files only if it is invalid. Returns whether it is.
pub(crate) fn check_and_store_if_invalid(run_dir: &RunDirectory) -> Result<bool> {
    let mut is_invalid = false;
    with_run_report(run_dir, |report, material| {
        is_invalid = report.judgement.verdict == Verdict::Invalid;
        if is_invalid { write_results(run_dir, report, material) } else { Ok(()) }
    })?;
    Ok(is_invalid)
}

fn write_results(run_dir: &RunDirectory, report: &Report, material: &PageInputs<'_>) -> Result<()> {
    run_dir.write_check_result(&report.files()).map_err(results_error_to_anyhow)?;
    write_replay_plan(run_dir, material.history);
    run_dir.write_page(&report.page(material)).map_err(results_error_to_anyhow)
}

/// Returns a note if clients were served by a child of the program under test, not by that program.
pub(crate) fn serving_program_note(run_dir: &RunDirectory) -> Option<String> {
    let program = TestedProgram::from_run_directory(run_dir)?;
    let started = program.starts?.describe();
    Some(format!(
        "clients were not served by {} itself, but by a program that it started: {started}",
        program.path.display()
    ))
}

/// Runs and checks a simulation, writing a run directory under `out` like that of a real run.
///
/// # Errors
/// If the directory cannot be written.
pub(crate) fn simulate_and_check(out: &Path, plan: &Plan) -> Result<RunDirectory> {
    let run_dir = RunDirectory::create(out, plan.system.name(), plan.seed)
        .map_err(results_error_to_anyhow)?;
    export::write_run(&run_dir, plan)?;
    check_and_store(&run_dir)?;
    Ok(run_dir)
}

/// Checks a run and passes the report and its inputs to `write`.
pub(crate) fn with_run_report(
    run_dir: &RunDirectory,
    write: impl FnOnce(&Report, &PageInputs<'_>) -> Result<()>,
) -> Result<()> {
    let interpretations =
        history_file::read_interpretations(&run_dir.history(), &HistoryArgs::default())?;
    let history = &interpretations.main.history;
    let traces = read_traces(run_dir, history);
    let options = CheckerArgs::default();
    let deadline = options.start_deadline();
    let stop = || deadline.has_passed();
    let options = options.check_options(&stop);
    let mut report = Report::from_check(history, ReportExtent::ALL, || {
        check_interpretations(&interpretations, AvailableTraces::AtHand(&traces), &options)
    });
    report.judgement.notes.extend(serving_program_note(run_dir));
    let named = run_dir.display_path().display().to_string();
    let material =
        PageInputs { history, traces: Some(&traces), folder: Some(run_dir), named: &named };
    write(&report, &material)
}

/// Reads the traces of the run's nodes; the checker reports any defects. Call this after reading
/// the history: if the history is complete, the nodes have exited and the traces are complete too.
pub(crate) fn read_traces(run_dir: &RunDirectory, history: &History) -> NodeTraces {
    let header = history.header.as_ref().filter(|header| header.traces);
    // A spare node that was never started has no trace.
    let nodes = header.iter().flat_map(|header| header.nodes.iter().chain(&header.spares));
    NodeTraces::read(nodes.map(|node| {
        let opened = run_dir.node(node).open_trace();
        (node.clone(), opened.map(|file| BufReader::with_capacity(READ_BUFFER_BYTES, file)))
    }))
}

/// Writes a plan that repeats the run's faults on the same nodes, if any were injected. A failure
/// is only logged, because the file is not essential.
pub(crate) fn write_replay_plan(run_dir: &RunDirectory, history: &History) {
    let Some(plan) =
        codec::read_file(run_dir.plan()).ok().and_then(|text| Plan::from_json(&text).ok())
    else {
        return;
    };
    let replay = plan.replay(history);
    if !replay.schedule.is_empty()
        && let Err(error) = std::fs::write(run_dir.replay(), replay.to_json())
    {
        tracing::warn!(%error, "cannot write replay.json");
    }
}

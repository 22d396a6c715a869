//! Checks a history and builds its report. This is the harness's entry point to the checker.

use std::io::BufReader;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;

use anyhow::Result;

use squall_checker::history::History;
use squall_checker::judge::{Judgement, Judging, Traces, judge_interpretations, judge_with};
use squall_checker::trace::NodeTraces;
use squall_checker::verdict::Verdict;

use crate::codec;
use crate::options::history_file::{self, HistoryArgs};
use crate::options::judging::JudgeArgs;
use crate::plan::Plan;
use crate::report::numbers::Numbers;
use crate::report::{Extent, Material, Report};
use crate::results::{RunFolder, results_error};
use crate::sim::folder;
use crate::systems::program::Program;

/// Read buffer size for traces, which are read sequentially.
const READ_BYTES: usize = 1 << 20;

/// Below this many operations, computing the statistics is faster than starting a thread.
const FEW_OPERATIONS: usize = 10_000;

impl Report {
    /// Checks a history and its traces with the default options, and computes its statistics.
    pub fn of(history: &History, traces: Traces<'_>) -> Report {
        Report::with(history, traces, &Judging::default(), Extent::ALL)
    }

    /// Like [`Report::from_history`], but with a given model and budget, and only the parts in
    /// `extent`.
    pub fn with(
        history: &History,
        traces: Traces<'_>,
        judging: &Judging<'_>,
        extent: Extent,
    ) -> Report {
        Report::by(history, extent, || judge_with(history, traces, judging))
    }

    /// Builds a report from the result of `check` and the history's statistics.
    pub fn by(history: &History, extent: Extent, judge: impl FnOnce() -> Judgement) -> Report {
        if history.operations.len() < FEW_OPERATIONS {
            return Report::on(history, extent, judge(), Numbers::of(history, extent.latencies));
        }
        // The check and the statistics are independent full passes, so run them in parallel.
        let (judgement, numbers) = thread::scope(|scope| {
            let numbers = scope.spawn(|| Numbers::of(history, extent.latencies));
            let judgement = judge();
            (judgement, numbers.join().unwrap_or_else(|panic| resume_unwind(panic)))
        });
        Report::on(history, extent, judgement, numbers)
    }
}

/// Checks a run's history and writes the result files, without printing the report.
pub(crate) fn judge(folder: &RunFolder) -> Result<()> {
    of_report(folder, |report, material| store(folder, report, material))
}

/// Checks a run and writes the result files only if it is invalid. Returns whether it is.
pub(crate) fn judge_if_invalid(folder: &RunFolder) -> Result<bool> {
    let mut is_invalid = false;
    of_report(folder, |report, material| {
        is_invalid = report.judgement.verdict == Verdict::Invalid;
        if is_invalid { store(folder, report, material) } else { Ok(()) }
    })?;
    Ok(is_invalid)
}

fn store(folder: &RunFolder, report: &Report, material: &Material<'_>) -> Result<()> {
    folder.write_judgement(&report.files()).map_err(results_error)?;
    store_replay(folder, material.history);
    folder.write_page(&report.page(material)).map_err(results_error)
}

/// Returns a note if clients were served by a child of the program under test, not by that program.
pub(crate) fn what_served(folder: &RunFolder) -> Option<String> {
    let program = Program::in_folder(folder)?;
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
pub(crate) fn of_simulated(out: &Path, plan: &Plan) -> Result<RunFolder> {
    let folder = RunFolder::create(out, plan.system.name(), plan.seed).map_err(results_error)?;
    folder::fill(&folder, plan)?;
    judge(&folder)?;
    Ok(folder)
}

/// Checks a run and passes the report and its inputs to `write`.
pub(crate) fn of_report(
    folder: &RunFolder,
    write: impl FnOnce(&Report, &Material<'_>) -> Result<()>,
) -> Result<()> {
    let interpretations = history_file::understand(&folder.history(), &HistoryArgs::default())?;
    let history = &interpretations.main.history;
    let traces = read_traces(folder, history);
    let judging = JudgeArgs::default();
    let deadline = judging.deadline();
    let stop = || deadline.passed();
    let judging = judging.judging(&stop);
    let mut report = Report::by(history, Extent::ALL, || {
        judge_interpretations(&interpretations, Traces::AtHand(&traces), &judging)
    });
    report.judgement.notes.extend(what_served(folder));
    let named = folder.typed().display().to_string();
    let material = Material { history, traces: Some(&traces), folder: Some(folder), named: &named };
    write(&report, &material)
}

/// Reads the traces of the run's nodes; the checker reports any defects. Call this after reading
/// the history: if the history is complete, the nodes have exited and the traces are complete too.
pub(crate) fn read_traces(folder: &RunFolder, history: &History) -> NodeTraces {
    let header = history.header.as_ref().filter(|header| header.traces);
    // A spare node that was never started has no trace.
    let nodes = header.iter().flat_map(|header| header.nodes.iter().chain(&header.spares));
    NodeTraces::read(nodes.map(|node| {
        let opened = folder.node(node).open_trace();
        (node.clone(), opened.map(|file| BufReader::with_capacity(READ_BYTES, file)))
    }))
}

/// Writes a plan that repeats the run's faults on the same nodes, if any were injected. A failure
/// is only logged, because the file is not essential.
pub(crate) fn store_replay(folder: &RunFolder, history: &History) {
    let Some(plan) =
        codec::read_file(folder.plan()).ok().and_then(|text| Plan::from_json(&text).ok())
    else {
        return;
    };
    let replay = plan.replay(history);
    if !replay.schedule.is_empty()
        && let Err(error) = std::fs::write(folder.replay(), replay.to_json())
    {
        tracing::warn!(%error, "cannot write replay.json");
    }
}

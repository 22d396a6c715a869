//! Judging a history for a report: the one place of the program that asks the judge.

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

/// Bytes of a trace read at once: traces are read front to back.
const READ_BYTES: usize = 1 << 20;

/// So many are counted before another thread has started.
const FEW_OPERATIONS: usize = 10_000;

impl Report {
    /// Judges a history with its traces as usual, and counts it.
    pub fn of(history: &History, traces: Traces<'_>) -> Report {
        Report::with(history, traces, &Judging::default(), Extent::ALL)
    }

    /// [`Report::of`] by a model and within a budget, with what is wanted of it.
    pub fn with(
        history: &History,
        traces: Traces<'_>,
        judging: &Judging<'_>,
        extent: Extent,
    ) -> Report {
        Report::by(history, extent, || judge_with(history, traces, judging))
    }

    /// The report on a history that is judged so.
    pub fn by(history: &History, extent: Extent, judge: impl FnOnce() -> Judgement) -> Report {
        if history.operations.len() < FEW_OPERATIONS {
            return Report::on(history, extent, judge(), Numbers::of(history, extent.latencies));
        }
        // Neither knows of the other, and both look at every operation.
        let (judgement, numbers) = thread::scope(|scope| {
            let numbers = scope.spawn(|| Numbers::of(history, extent.latencies));
            let judgement = judge();
            (judgement, numbers.join().unwrap_or_else(|panic| resume_unwind(panic)))
        });
        Report::on(history, extent, judgement, numbers)
    }
}

/// Judges a run without a word, and writes all that follows from its history.
pub(crate) fn judge(folder: &RunFolder) -> Result<()> {
    of_report(folder, |report, material| store(folder, report, material))
}

/// The same, but writes nothing unless the history shows a violation. Returns whether it does.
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

/// That clients were served by another program than the one under test, if they were.
pub(crate) fn what_served(folder: &RunFolder) -> Option<String> {
    let program = Program::in_folder(folder)?;
    let started = program.starts?.describe();
    Some(format!(
        "clients were not served by {} itself, but by a program that it started: {started}",
        program.path.display()
    ))
}

/// Plays a simulated run into a folder of its own below `out`, like that of a real one.
///
/// # Errors
/// If the folder cannot be written.
pub(crate) fn of_simulated(out: &Path, plan: &Plan) -> Result<RunFolder> {
    let folder = RunFolder::create(out, plan.system.name(), plan.seed).map_err(results_error)?;
    folder::fill(&folder, plan)?;
    judge(&folder)?;
    Ok(folder)
}

/// Judges a run, and hands over what came of it.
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

/// The traces of the run's nodes. What is wrong with one, the judge says. Read after the
/// history: if that has an end, the nodes had ended by then, and the traces are whole.
pub(crate) fn read_traces(folder: &RunFolder, history: &History) -> NodeTraces {
    let header = history.header.as_ref().filter(|header| header.traces);
    // A spare node that no fault took has written nothing.
    let nodes = header.iter().flat_map(|header| header.nodes.iter().chain(&header.spares));
    NodeTraces::read(nodes.map(|node| {
        let opened = folder.node(node).open_trace();
        (node.clone(), opened.map(|file| BufReader::with_capacity(READ_BYTES, file)))
    }))
}

/// Writes the plan that strikes the same nodes again, if any fault struck. It is a convenience, and
/// no reason to lose a run.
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

//! Checks a history and builds its report. This is the harness's entry point to the checker.

#[cfg(test)]
mod cause_tests;
pub(crate) mod history_file;
pub(crate) mod model_program;

use std::borrow::Cow;
use std::io::BufReader;
use std::path::Path;
use std::time::Instant;

use anyhow::Result;
use squall_checker::check::damage::explain_violation;
use squall_checker::check::name_violation_kinds;
use squall_checker::check::{
    CheckOptions, CheckResult, NodeTraceAvailability, unrecorded_trace_violations,
};
use squall_checker::files::check_and_choose_interpretation;
use squall_checker::formats::interpret::HistoryInterpretations;
use squall_checker::history::History;
use squall_checker::note::Note;
use squall_checker::parallel;
use squall_checker::trace::NodeTraces;
use squall_checker::transactions::IsolationLevel;
use squall_checker::verdict::Verdict;

use self::history_file::HistoryArgs;
use crate::plan::RunPlan;
use crate::plan::options::checking::CheckerArgs;
use crate::report::cause::{ViolationDiagnosis, name_violations};
use crate::report::stats::RunStats;
use crate::report::{HtmlReportInputs, Report, ReportSections};
use crate::results::run_outcome::RunViolation;
use crate::results::{RunDirectory, results_error_to_anyhow};
use crate::run::record::insert_before_end;
use crate::run::sim::export;
use crate::stores::program::TestedProgram;
use crate::support::codec;
use crate::support::files;

/// Read buffer size for traces, which are read sequentially.
const READ_BUFFER_BYTES: usize = 1 << 20;

/// Below this many operations, computing the statistics is faster than starting a thread.
const PARALLEL_OPERATIONS_MIN: usize = 10_000;

impl Report {
    /// Checks a history and its traces with the default options, and computes its statistics.
    #[cfg(test)]
    pub(crate) fn from_history(history: &History, traces: NodeTraceAvailability<'_>) -> Report {
        Report::with_options(history, traces, &CheckOptions::default(), ReportSections::ALL)
    }

    /// Checks a history and returns its report. `options` sets the model and the search budget;
    /// `sections` selects the optional parts of the report, such as latencies and diagrams.
    #[cfg(test)]
    pub(crate) fn with_options(
        history: &History,
        traces: NodeTraceAvailability<'_>,
        options: &CheckOptions<'_>,
        sections: ReportSections,
    ) -> Report {
        let check = || {
            (
                squall_checker::check::check_history_with(history, traces, options),
                Cow::Borrowed(history),
            )
        };
        Report::from_chosen_history(history, sections, (options, None, false), check)
            .with_traces(traces)
    }

    /// Builds a report from the result of `run_check` and the history's statistics.
    pub(crate) fn from_check(
        history: &History,
        sections: ReportSections,
        run_check: impl FnOnce() -> CheckResult,
    ) -> Report {
        let check = || (run_check(), Cow::Borrowed(history));
        Report::from_chosen_history(
            history,
            sections,
            (&CheckOptions::default(), None, false),
            check,
        )
    }

    /// Checks a history file in each way that it can be read.
    pub(crate) fn from_file(
        file: &HistoryInterpretations,
        traces: NodeTraceAvailability<'_>,
        (options, level): (&CheckOptions<'_>, Option<IsolationLevel>),
        sections: ReportSections,
    ) -> Report {
        let check = || check_and_choose_interpretation(file, traces, options, level);
        Report::from_chosen_history(
            &file.main.history,
            sections,
            (options, level, !file.initial_is_known),
            check,
        )
        .with_traces(traces)
    }

    /// Builds a report from the result of `run_check`, which also says how it read `history`. The
    /// check had these `options` and this isolation `level`.
    pub(crate) fn from_chosen_history<'a>(
        history: &'a History,
        sections: ReportSections,
        (options, level, initial_state_unknown): (&CheckOptions<'_>, Option<IsolationLevel>, bool),
        run_check: impl FnOnce() -> (CheckResult, Cow<'a, History>),
    ) -> Report {
        let check = || {
            let (mut result, chosen) = run_check();
            let account =
                explain_violation(&chosen, &mut result, (options, level), initial_state_unknown);
            let mut cause = ViolationDiagnosis::find(&chosen, &result, &account);
            // The hinted check starts from all outcomes of a run, including the guessed ones.
            let hinted = if history.header.is_some() { history } else { &chosen };
            cause.try_weaker_check(hinted, &result, options);
            // `find_violations` names those of another tool's history, if a job needs them.
            if chosen.header.is_some() {
                let damage = account.damage_by_finding(&chosen, &result, options);
                cause.violations = name_violations(&chosen, &result, &damage, &cause);
            }
            ((result, cause), chosen)
        };
        let count = || RunStats::from_history(history, sections.latencies);
        // The check and the statistics are independent full passes, so run them in parallel.
        let threads = if history.operations.len() < PARALLEL_OPERATIONS_MIN { 1 } else { 2 };
        let ((checked, chosen), numbers) = parallel::join(threads, check, count);
        Report::from_check_result(&chosen, sections, checked, numbers)
    }
}

/// Returns the violations that `squall check` finds in a file, with the likeliest root cause first.
pub(crate) fn find_violations(file: &HistoryInterpretations) -> Vec<RunViolation> {
    let options = &CheckOptions::default();
    let (mut result, history) =
        check_and_choose_interpretation(file, NodeTraceAvailability::Missing, options, None);
    if history.header.is_none() {
        name_violation_kinds(&history, &mut result, options);
    }
    let account = explain_violation(&history, &mut result, (options, None), !file.initial_is_known);
    let cause = ViolationDiagnosis::find(&history, &result, &account);
    let damage = account.damage_by_finding(&history, &result, options);
    name_violations(&history, &result, &damage, &cause)
}

/// Checks a run's history and writes the result files, without printing the report.
pub(crate) fn check_and_store(run_dir: &RunDirectory) -> Result<()> {
    check_run_then(run_dir, |report, page_inputs| write_results(run_dir, report, page_inputs))
}

/// Checks a run and writes the result files only if it is invalid. Returns whether it is. At
/// `until`, the check gives up on what is still undecided.
pub(crate) fn check_and_save_if_invalid(
    run_dir: &RunDirectory,
    until: Option<Instant>,
) -> Result<bool> {
    let mut is_invalid = false;
    check_run_until(run_dir, until, |report, page_inputs| {
        is_invalid = report.judgement.verdict == Verdict::Invalid;
        if is_invalid { write_results(run_dir, report, page_inputs) } else { Ok(()) }
    })?;
    Ok(is_invalid)
}

fn write_results(
    run_dir: &RunDirectory,
    report: &Report,
    page_inputs: &HtmlReportInputs<'_>,
) -> Result<()> {
    report.save(run_dir).map_err(results_error_to_anyhow)?;
    record_trace_violations(run_dir, page_inputs.history, report);
    write_replay_plan(run_dir, page_inputs.history);
    run_dir.write_html_and_json_report(&report.page(page_inputs)).map_err(results_error_to_anyhow)
}

/// Adds the violations that only the nodes' traces show to the run's `history`, so that the file is
/// invalid on its own too. Returns whether the file has changed.
pub(crate) fn record_trace_violations(
    run_dir: &RunDirectory,
    history: &History,
    report: &Report,
) -> bool {
    let events = unrecorded_trace_violations(history, &report.judgement.findings);
    if events.is_empty() {
        return false;
    }
    let inserted = insert_before_end(&run_dir.history(), &events);
    if let Err(error) = &inserted {
        tracing::warn!(%error, "cannot record the violations of trace rules");
    }
    inserted.is_ok()
}

/// Returns a note for the report if the tested program did not serve the clients itself. An example
/// is a start-up script that launches the real server.
pub(crate) fn note_if_server_is_child_process(run_dir: &RunDirectory) -> Option<Note> {
    let program = TestedProgram::from_run_directory(run_dir)?;
    // A node with several programs says itself which of them it starts.
    let plan = RunPlan::from_json(&codec::read_file(run_dir.plan()).ok()?).ok();
    let has_programs =
        plan.is_some_and(|it| it.system.roles().iter().any(|role| !role.programs.is_empty()));
    let started = program.starts.as_ref().filter(|_| !has_programs)?.describe();
    Some(Note::Layout(format!(
        "clients were not served by {}, but by another program on the node: {started}",
        program.code_path().display()
    )))
}

/// Runs and checks a simulation, writing a run directory under `out` like that of a real run.
///
/// # Errors
/// If the directory cannot be written.
pub(crate) fn simulate_and_check(out: &Path, plan: &RunPlan) -> Result<RunDirectory> {
    let run_dir = RunDirectory::create(out, plan.system.name(), plan.seed)
        .map_err(results_error_to_anyhow)?;
    export::write_run(&run_dir, plan)?;
    check_and_store(&run_dir)?;
    Ok(run_dir)
}

/// Checks the run in `run_dir`, and calls `use_report` with the report and the data needed to
/// render its HTML page.
pub(crate) fn check_run_then(
    run_dir: &RunDirectory,
    use_report: impl FnOnce(&Report, &HtmlReportInputs<'_>) -> Result<()>,
) -> Result<()> {
    check_run_until(run_dir, None, use_report)
}

fn check_run_until(
    run_dir: &RunDirectory,
    until: Option<Instant>,
    use_report: impl FnOnce(&Report, &HtmlReportInputs<'_>) -> Result<()>,
) -> Result<()> {
    let interpretations =
        history_file::read_history_interpretations(&run_dir.history(), &HistoryArgs::default())?;
    let history = &interpretations.main.history;
    let traces = read_traces(run_dir, history);
    let options = CheckerArgs::default();
    let deadline = options.start_timer();
    let stop = || deadline.has_passed() || until.is_some_and(|until| Instant::now() >= until);
    let options = options.to_check_options(&stop);
    let mut report = Report::from_file(
        &interpretations,
        NodeTraceAvailability::AtHand(&traces),
        (&options, None),
        ReportSections::ALL,
    );
    report.quote_nodes(history, run_dir);
    report.judgement.notes.extend(note_if_server_is_child_process(run_dir));
    let named = run_dir.display_path().display().to_string();
    let page_inputs =
        HtmlReportInputs { history, traces: Some(&traces), folder: Some(run_dir), named: &named };
    use_report(&report, &page_inputs)
}

/// Checks a history file with the default options.
pub(crate) fn check_history_file(path: &Path) -> Result<Report> {
    let interpretations =
        history_file::read_history_interpretations(path, &HistoryArgs::default())?;
    let (traces, options) = (NodeTraceAvailability::Missing, CheckOptions::default());
    Ok(Report::from_file(&interpretations, traces, (&options, None), ReportSections::ALL))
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

/// Writes `replay.json`, a plan that injects this run's faults again on the same nodes. Does
/// nothing if the run had no faults. A write error is only logged, because the file is not
/// essential.
pub(crate) fn write_replay_plan(run_dir: &RunDirectory, history: &History) {
    let Some(mut plan) =
        codec::read_file(run_dir.plan()).ok().and_then(|text| RunPlan::from_json(&text).ok())
    else {
        return;
    };
    let planned = plan.clone();
    plan.adopt_findings_of(history);
    if plan != planned
        && let Err(error) = files::replace(&run_dir.plan(), plan.to_json())
    {
        tracing::warn!(%error, "cannot update plan.json");
    }
    // This machine may have left out or replaced faults of `plan.json`.
    let executed =
        RunPlan::recorded_in(history).and_then(Result::ok).filter(|it| !it.schedule.is_empty());
    let replay = executed.unwrap_or(plan).replay(history);
    if !replay.schedule.is_empty()
        && let Err(error) = files::replace(&run_dir.replay_plan_file(), replay.to_json())
    {
        tracing::warn!(%error, "cannot write replay.json");
    }
}

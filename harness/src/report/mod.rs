//! Presents the results of a run to people and programs.
//!
//! [`Report`] holds a check result and the history's statistics; `text` renders it for people and
//! `json` for programs. A report depends only on the files of the run, so
//! `squall check` prints the same as `squall run` did.

mod axis;
pub(crate) mod cause;
mod content;
mod evidence;
mod html;
mod isolation;
mod json;
pub(crate) mod markdown;
mod notes;
mod objects;
pub(crate) mod outages;
pub(crate) mod outcome;
mod quotes;
pub(crate) mod result_summary;
pub(crate) mod run_page;
mod run_summary;
pub(crate) mod serve;
mod spacetime;
pub(crate) mod stats;
pub(crate) mod table;
mod terminal;
#[cfg(test)]
mod tests;
pub(crate) mod violation_time;
pub(crate) mod witness;

use std::path::Path;

use squall_checker::check::CheckResult;
use squall_checker::check::evidence::RunEvidence;
use squall_checker::history::History;
use squall_checker::history::mark::HistoryHeader;
use squall_checker::history::operation::Operation;
use squall_checker::trace::NodeTraces;
use squall_checker::transactions::IsolationReport;
use squall_checker::verdict::Verdict;

use self::cause::ViolationDiagnosis;
pub(crate) use self::content::RunListEntry;
use self::evidence::ReportEvidence;
use self::html::{compressed_axis, shown_plan};
pub(crate) use self::html::{links, markup, page, runs_page, svg};
use self::notes::{
    account, client_limits, crash_points, known_bugs, sandbox_notes, scope, service_notes,
};
pub(crate) use self::notes::{debug_build, losses, refusals, roles, strict_disk_rules};
use self::objects::CheckedObjects;
use self::result_summary::SummaryLength;
use self::stats::RunStats;
pub(crate) use self::terminal::hints;
pub(crate) use self::terminal::rerun;
use self::terminal::{follow_up, stats_text, text};
use crate::results::DiagramFiles;
use crate::results::RenderedReport;
use crate::results::exit_notes::describe_restarts;
use crate::results::{CheckResultFiles, ResultsError, RunDirectory};
use crate::support::exit;
use crate::support::files;

/// The result of checking a history, with its statistics and diagrams.
#[derive(Debug)]
pub(crate) struct Report {
    /// Header of the run; `None` for another tool's history.
    pub header: Option<HistoryHeader>,
    /// The result of the check: the verdict and the findings behind it.
    pub judgement: CheckResult,
    /// The check result of each object, such as a register, as written to `verdict.json`.
    pub objects: CheckedObjects,
    /// Further facts, such as outages and power losses.
    evidence: ReportEvidence,
    /// Statistics of the run, such as operation counts and latencies.
    pub numbers: RunStats,
    /// Diagram of the witness, if a safety property is violated and diagrams were requested.
    pub picture: Option<DiagramFiles>,
    /// Space-time diagram of the messages between nodes around a violation. Present only if the
    /// violation was found in the nodes' traces and its events are known.
    pub spacetime: Option<DiagramFiles>,
}

/// The inputs of a report page other than the report itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HtmlReportInputs<'a> {
    /// The history that was checked.
    pub history: &'a History,
    /// The nodes' traces, if there are any.
    pub traces: Option<&'a NodeTraces>,
    /// The run directory, which holds the plan and the logs.
    pub folder: Option<&'a RunDirectory>,
    /// The argument that selects this run or history file in the example `squall` commands on the
    /// page.
    pub named: &'a str,
}

/// Location of the witness, which the report refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WitnessLocation {
    /// The witness is in files, whose paths are given as the user would type them.
    Files {
        /// Path of `witness.txt`.
        witness: String,
        /// Path of `spacetime.html`.
        spacetime: String,
    },
    /// There are no files, so the witness is printed in the report.
    Inline,
}

impl WitnessLocation {
    /// Returns the location of the witness files in `run_dir`.
    pub(crate) fn in_run_dir(run_dir: &RunDirectory) -> WitnessLocation {
        let display_path = |file: &Path| run_dir.display_path_of(file).display().to_string();
        WitnessLocation::Files {
            witness: display_path(&run_dir.witness_text()),
            spacetime: display_path(&run_dir.spacetime_page()),
        }
    }
}

/// Limits on the length of a text report: compact for a terminal, or complete for `report.txt`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TextReportLimits {
    /// Maximum number of findings shown in addition to the one that determined the verdict.
    findings: usize,
    /// Maximum number of evidence lines for the finding that determined the verdict. Other findings
    /// show their evidence only in the full report.
    evidence: usize,
    /// Maximum number of rows in the fault table.
    faults: usize,
    /// Maximum length of a fault's target description.
    fault_chars: usize,
    /// Maximum line length, since names and log lines from the input may be arbitrarily long.
    line_chars: usize,
}

impl TextReportLimits {
    /// Limits for a terminal or a CI log. A reader can compare about a dozen faults at a glance.
    pub(crate) const COMPACT: TextReportLimits = TextReportLimits {
        findings: 4,
        evidence: 10,
        faults: 12,
        fault_chars: 18,
        line_chars: 240,
    };
    /// Limits for `report.txt`, which omits practically nothing.
    pub(crate) const FULL: TextReportLimits = TextReportLimits {
        findings: usize::MAX,
        evidence: usize::MAX,
        faults: usize::MAX,
        fault_chars: 2_000,
        line_chars: 100_000,
    };
}

/// Selects the optional parts of a report. They are optional because each can take as long to
/// compute as a fast check of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReportSections {
    /// True to compute latencies per operation kind and phase.
    pub latencies: bool,
    /// True to draw diagrams of violations.
    pub pictures: bool,
}

impl ReportSections {
    /// All optional parts, as stored in a run directory.
    pub(crate) const ALL: ReportSections = ReportSections { latencies: true, pictures: true };
}

/// Returns the operation that the HTML report labels `number`. Operations are numbered from 1 in
/// invocation order.
pub(crate) fn operation_at(history: &History, number: u32) -> Option<&Operation> {
    let order = axis::rows::invocation_order(history);
    let index = *order.get(usize::try_from(number).ok()?.checked_sub(1)?)?;
    history.operations.get(index as usize)
}

/// Returns the number of `operation`; the inverse of [`operation_at`].
fn operation_number(history: &History, operation: &Operation) -> u64 {
    let rank = |it: &Operation| (it.invoked_ns, it.invoke_line());
    let before = history.operations.iter().filter(|it| rank(it) < rank(operation));
    before.count() as u64 + 1
}

/// Draws the transactions that violate a guaranteed isolation level.
fn isolation_violation_picture(
    history: &History,
    levels: &IsolationReport,
) -> Option<DiagramFiles> {
    let run = history.header.as_ref().map(|header| page::breadcrumb(header, &[]));
    Some(isolation::build_violation_section(levels)?.to_files(&run.unwrap_or_default()))
}

impl Report {
    /// Assembles the report from a history's check result, its explanation and the statistics.
    pub(crate) fn from_check_result(
        history: &History,
        sections: ReportSections,
        (mut result, cause): (CheckResult, ViolationDiagnosis),
        stats: RunStats,
    ) -> Report {
        let objects = CheckedObjects::new(history, &result.examination);
        let mut evidence = ReportEvidence::from_history(history, sections);
        evidence.cause = cause;
        evidence.setting = content::setting::find_permissive_setting(
            history,
            &result,
            &evidence.cause,
            &stats.faults,
        );
        if sections.pictures {
            evidence.further_diagrams = evidence.cause.draw_further_violations(history);
        }
        if result.verdict == Verdict::Invalid {
            result.notes.extend(cause::note_on_listings(history));
        }
        result.notes.extend(client_limits::describe_client_crashes(history));
        result.notes.extend(client_limits::describe_unknown_rows(history));
        result.notes.extend(client_limits::describe_skipped_workloads(history));
        result.notes.extend(notes::stack_traces::describe_stack_traces(history));
        result.notes.extend(describe_restarts(history));
        result.notes.extend(sandbox_notes::notes_for_verdict(history, &evidence, result.verdict));
        result.notes.extend(strict_disk_rules::note_for_verdict(
            history.header.as_ref(),
            &stats.faults,
            result.verdict,
        ));
        let without_clients = RunEvidence::default();
        let has_only_drivers = history.header.as_ref().is_some_and(HistoryHeader::has_only_drivers);
        let run_evidence =
            evidence.run_evidence.as_ref().or(has_only_drivers.then_some(&without_clients));
        evidence.untested = run_evidence.map(|it| scope::find_untested(history, it, &stats.faults));
        Report {
            header: history.header.clone(),
            objects,
            evidence,
            numbers: stats,
            picture: result
                .witness
                .as_ref()
                .filter(|_| sections.pictures)
                .and_then(|witness| DiagramFiles::from_witness(history, witness))
                .or_else(|| {
                    let is_wanted = sections.pictures && result.verdict == Verdict::Invalid;
                    isolation_violation_picture(
                        history,
                        result.levels.as_ref().filter(|_| is_wanted)?,
                    )
                }),
            spacetime: spacetime::render_diagram_files(history.header.as_ref(), &result.findings),
            judgement: result,
        }
    }

    /// Returns whether the run had no client, so that the report has no operations to describe.
    fn has_only_drivers(&self) -> bool {
        self.header.as_ref().is_some_and(HistoryHeader::has_only_drivers)
    }

    /// Returns the process exit code for this report's verdict.
    pub(crate) fn exit_code(&self) -> u8 {
        exit::code_for_verdict(self.judgement.verdict, self.judgement.interrupted)
    }

    /// Returns the verdict and its evidence, styled for [`stdout::print`] and ending with a
    /// newline.
    pub(crate) fn verdict_text(&self, witness: &WitnessLocation) -> String {
        text::summarize_at_length(self, witness, &TextReportLimits::COMPACT)
            .to_text(SummaryLength::Full)
    }

    /// Returns the contents of `verdict.json`.
    pub(crate) fn verdict_json(&self) -> String {
        json::render_verdict_json(self)
    }

    /// Returns the verdict, its evidence and the statistics, styled for [`stdout::print`].
    pub(crate) fn long_text(&self, witness: &WitnessLocation, limits: &TextReportLimits) -> String {
        let mut summary = text::summarize_at_length(self, witness, limits);
        summary.sections.push(stats_text::statistics_section(self, limits));
        summary.to_text(SummaryLength::Full)
    }

    /// Renders this report as an HTML page.
    pub(crate) fn page(&self, inputs: &HtmlReportInputs<'_>) -> RenderedReport {
        run_page::render_run_page(self, inputs)
    }

    /// Returns the result files for the run directory, which depend only on the recorded files.
    pub(crate) fn files(&self) -> CheckResultFiles {
        let at = WitnessLocation::Files {
            witness: "witness.txt".into(),
            spacetime: "spacetime.html".into(),
        };
        let report = self.long_text(&at, &TextReportLimits::FULL);
        let ReportEvidence { cause, quotations, .. } = &self.evidence;
        let quoted: String = quotations.iter().map(quotes::NodeQuotation::to_paragraph).collect();
        let witness = witness::files::witness_files(&self.judgement, cause);
        CheckResultFiles {
            verdict: self.verdict_json(),
            report: anstream::adapter::strip_str(&report).to_string(),
            witness: witness.map(|(text, history)| (text + &quoted, history)),
            picture: self.picture.clone(),
            spacetime: self.spacetime.clone(),
        }
    }

    /// Writes the verdict and its evidence to `dir`.
    pub(crate) fn save(&self, dir: &RunDirectory) -> Result<(), ResultsError> {
        let violation = witness::files::decisive_transactions(&self.judgement);
        let script =
            violation.and_then(|it| witness::sql_script::sql_script(self.header.as_ref(), it));
        dir.write_witness_sql(script.as_deref())?;
        for (number, svg) in &self.evidence.further_diagrams {
            let path = dir.violation_diagram(*number);
            files::replace(&path, svg).map_err(|cause| ResultsError::Io { path, cause })?;
        }
        dir.write_check_result(&self.files())
    }
}

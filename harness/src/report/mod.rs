//! Presents the results of a run to people and programs. Apart from the command line, only this
//! module prints.
//!
//! [`Report`] holds a check result and the history's statistics; [`text`] renders it for people and
//! [`json`] for programs. A report depends only on the history and the nodes' traces, so
//! `squall check` prints the same as `squall run` did.

mod account;
mod axis;
mod brief;
mod crash_points;
pub(crate) mod debug_build;
mod evidence;
pub mod hints;
mod isolation;
mod json;
mod known;
pub(crate) mod links;
pub(crate) mod losses;
mod markup;
pub(crate) mod moment;
pub mod numbers;
mod numbers_text;
mod objects;
pub(crate) mod outages;
pub(crate) mod page;
pub mod progress;
pub(crate) mod run_page;
pub(crate) mod runs_page;
mod sandbox_notes;
pub(crate) mod serve;
mod spacetime;
pub mod stdout;
mod summary;
pub(crate) mod svg;
pub(crate) mod table;
#[cfg(test)]
mod tests;
mod text;
mod timeline;
mod tokens;
mod untried;
pub mod witness;
pub mod words;

use std::path::Path;

use squall_checker::history::History;
use squall_checker::history::mark::Header;
use squall_checker::history::operation::Operation;
use squall_checker::judge::Judgement;
use squall_checker::trace::NodeTraces;
use squall_checker::transactions::Levels;
use squall_checker::verdict::Verdict;

use self::numbers::Numbers;
use self::objects::Objects;
pub use self::summary::Card;
use crate::exit;
use crate::results::Page;
use crate::results::Picture;
use crate::results::{JudgementFiles, RunFolder};

/// The result of checking a history, with its statistics and diagrams.
#[derive(Debug)]
pub struct Report {
    /// Header of the run; `None` for another tool's history.
    pub header: Option<Header>,
    /// The verdict and its findings.
    pub judgement: Judgement,
    /// Summary of what was checked, per object.
    pub objects: Objects,
    /// Statistics of the operations, such as counts and latencies.
    pub numbers: Numbers,
    /// Diagram of the witness, if a safety property is violated and diagrams were requested.
    pub picture: Option<Picture>,
    /// Space-time diagram of the messages around a violated trace rule, if its events are known.
    pub spacetime: Option<Picture>,
}

/// The inputs of a report page other than the report itself.
#[derive(Debug, Clone, Copy)]
pub struct Material<'a> {
    /// The history that was checked.
    pub history: &'a History,
    /// The nodes' traces, if there are any.
    pub traces: Option<&'a NodeTraces>,
    /// The run directory, which holds the plan and the logs.
    pub folder: Option<&'a RunFolder>,
    /// The argument that identifies this run or file in suggested commands.
    pub named: &'a str,
}

/// Location of the witness, which the report refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitnessAt {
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

impl WitnessAt {
    /// Returns the location of the witness files in `run_dir`.
    pub fn folder(folder: &RunFolder) -> WitnessAt {
        let typed = |file: &Path| folder.as_typed(file).display().to_string();
        WitnessAt::Files {
            witness: typed(&folder.witness_text()),
            spacetime: typed(&folder.spacetime_page()),
        }
    }
}

/// Limits on the length of a text report: compact for a terminal, or complete for `report.txt`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of findings besides the decisive one.
    findings: usize,
    /// Maximum evidence lines of the decisive finding. Other findings show evidence only in the
    /// full report.
    evidence: usize,
    /// Maximum number of rows in the fault table.
    faults: usize,
    /// Maximum length of a fault's target description.
    fault_chars: usize,
    /// Maximum line length, since names and log lines from the input may be arbitrarily long.
    line_chars: usize,
}

impl Limits {
    /// Limits for a terminal or a CI log. A reader can compare about a dozen faults at a glance.
    pub const COMPACT: Limits =
        Limits { findings: 4, evidence: 10, faults: 12, fault_chars: 18, line_chars: 240 };
    /// Limits for `report.txt`, which omits practically nothing.
    pub const FULL: Limits = Limits {
        findings: usize::MAX,
        evidence: usize::MAX,
        faults: usize::MAX,
        fault_chars: 2_000,
        line_chars: 100_000,
    };
}

/// Selects the optional parts of a report. Each costs about as much as a fast-path check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// True to compute latencies per operation kind and phase.
    pub latencies: bool,
    /// True to draw diagrams of violations.
    pub pictures: bool,
}

impl Extent {
    /// All optional parts, as stored in a run directory.
    pub const ALL: Extent = Extent { latencies: true, pictures: true };
}

/// Returns the operation with the given number, counting from 1 in invocation order, as pages do.
pub fn operation_at(history: &History, number: u32) -> Option<&Operation> {
    let order = axis::rows::by_time(history);
    let place = *order.get(usize::try_from(number).ok()?.checked_sub(1)?)?;
    history.operations.get(place as usize)
}

/// Returns the number of `operation`; the inverse of [`operation_at`].
fn number_of(history: &History, operation: &Operation) -> u64 {
    let rank = |it: &Operation| (it.invoked_ns, it.invoke_line());
    let before = history.operations.iter().filter(|it| rank(it) < rank(operation));
    before.count() as u64 + 1
}

/// Draws the transactions that violate a guaranteed isolation level.
fn of_transactions(history: &History, levels: &Levels) -> Option<Picture> {
    let run = history.header.as_ref().map(|header| page::crumb(header, &[]));
    Some(isolation::exhibit(levels)?.picture(&run.unwrap_or_default()))
}

impl Report {
    /// Assembles the report from a history's check result and statistics.
    pub(crate) fn on(
        history: &History,
        extent: Extent,
        mut judgement: Judgement,
        numbers: Numbers,
    ) -> Report {
        let objects = Objects::of(history, &judgement.examination, extent);
        judgement.notes.extend(sandbox_notes::of(history, &objects.evidence, judgement.verdict));
        Report {
            header: history.header.clone(),
            objects,
            numbers,
            picture: judgement
                .witness
                .as_ref()
                .filter(|_| extent.pictures)
                .and_then(|witness| Picture::of(history, witness))
                .or_else(|| {
                    let is_wanted = extent.pictures && judgement.verdict == Verdict::Invalid;
                    of_transactions(history, judgement.levels.as_ref().filter(|_| is_wanted)?)
                }),
            spacetime: spacetime::picture(history.header.as_ref(), &judgement.findings),
            judgement,
        }
    }

    /// Returns the process exit code for this report's verdict.
    pub fn exit_code(&self) -> u8 {
        exit::of_verdict(self.judgement.verdict, self.judgement.interrupted)
    }

    /// Returns the verdict and its evidence, styled for [`stdout::print`] and ending with a
    /// newline.
    pub fn verdict_text(&self, witness: &WitnessAt) -> String {
        text::verdict(self, witness, &Limits::COMPACT)
    }

    /// Returns the default output of `squall run`: the verdict, the most useful hints, and `link`,
    /// the line that names the report page.
    pub(crate) fn brief_text(&self, witness: &WitnessAt, folder: &RunFolder, link: &str) -> String {
        let end = hints::brief(self, folder) + link.trim_start();
        let paragraphs = text::paragraphs(self, witness, &Limits::COMPACT);
        brief::fit(paragraphs, brief::LINES_MAX.saturating_sub(end.lines().count())) + &end
    }

    /// Returns the statistics as a compact block set off by an empty line; empty if there are none.
    pub fn numbers_text(&self) -> String {
        self.numbers_within(&Limits::COMPACT)
    }

    fn numbers_within(&self, limits: &Limits) -> String {
        let mut lines = numbers_text::lines(&self.numbers, &self.objects.evidence, limits);
        if self.judgement.verdict == Verdict::Valid {
            lines.extend(losses::of_disks(&self.objects.evidence.losses, limits.findings));
        }
        lines.extend(self.objects.line());
        if debug_build::recorded(self.header.as_ref()) {
            lines.push(debug_build::WARNING.into());
        }
        text::set_off(&lines)
    }

    /// Renders this report as an HTML page.
    pub fn page(&self, of: &Material<'_>) -> Page {
        run_page::page(self, of)
    }

    /// Returns the result files for the run directory, which depend only on the history and traces.
    pub fn files(&self) -> JudgementFiles {
        let witness = self.judgement.witness.as_ref();
        let at =
            WitnessAt::Files { witness: "witness.txt".into(), spacetime: "spacetime.html".into() };
        let verdict = text::verdict(self, &at, &Limits::FULL);
        let numbers = self.numbers_within(&Limits::FULL);
        JudgementFiles {
            verdict: json::verdict(self),
            report: anstream::adapter::strip_str(&(verdict + &numbers)).to_string(),
            // History lines are JSON, which was parsed as UTF-8, so this conversion loses nothing.
            witness: witness
                .map(|witness| {
                    (witness.text(), String::from_utf8_lossy(&witness.history_lines()).into_owned())
                })
                .or_else(|| witness::transactions::files(&self.judgement)),
            picture: self.picture.clone(),
            spacetime: self.spacetime.clone(),
        }
    }
}

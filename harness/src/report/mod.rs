//! What a person or a program reads about a run, and the only code beside the command line that
//! prints.
//!
//! [`Report`] holds a judgement with the numbers of its history; [`text`] says it to a person,
//! [`json`] to a program. Everything follows from the history and the nodes' traces, so that
//! `squall check` says what `squall run` said.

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

/// A judged history.
#[derive(Debug)]
pub struct Report {
    /// What was run; none for a foreign history.
    pub header: Option<Header>,
    /// What it is worth.
    pub judgement: Judgement,
    /// What was judged, object by object.
    pub objects: Objects,
    /// What it cost.
    pub numbers: Numbers,
    /// The proof as a picture, if a safety rule is broken and pictures are wanted.
    pub picture: Option<Picture>,
    /// The messages around a broken trace rule, if its events are known.
    pub spacetime: Option<Picture>,
}

/// What a page tells beside the judgement.
#[derive(Debug, Clone, Copy)]
pub struct Material<'a> {
    /// What was judged.
    pub history: &'a History,
    /// The traces of the nodes, if there are any.
    pub traces: Option<&'a NodeTraces>,
    /// The run's folder, with its plan and logs.
    pub folder: Option<&'a RunFolder>,
    /// How a command names the run or the file.
    pub named: &'a str,
}

/// Where the reader finds the witness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitnessAt {
    /// In these files, as the reader would type them.
    Files {
        /// `witness.txt`.
        witness: String,
        /// `spacetime.html`.
        spacetime: String,
    },
    /// Nowhere: it has to be printed.
    Inline,
}

impl WitnessAt {
    /// In the files of this run.
    pub fn folder(folder: &RunFolder) -> WitnessAt {
        let typed = |file: &Path| folder.as_typed(file).display().to_string();
        WitnessAt::Files {
            witness: typed(&folder.witness_text()),
            spacetime: typed(&folder.spacetime_page()),
        }
    }
}

/// How much is said, so that a terminal shows the decisive lines together and `report.txt` all of
/// them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Findings beside the decisive one.
    findings: usize,
    /// Evidence lines of the decisive finding; the others have theirs only in the full report.
    evidence: usize,
    /// Rows in the table of faults.
    faults: usize,
    /// Characters about the target of a fault.
    fault_chars: usize,
    /// Characters of one line: names and log lines are as long as somebody else made them.
    line_chars: usize,
}

impl Limits {
    /// For a terminal or a CI log. A dozen faults are what a person compares by eye.
    pub const COMPACT: Limits =
        Limits { findings: 4, evidence: 10, faults: 12, fault_chars: 18, line_chars: 240 };
    /// For `report.txt`.
    pub const FULL: Limits = Limits {
        findings: usize::MAX,
        evidence: usize::MAX,
        faults: usize::MAX,
        fault_chars: 2_000,
        line_chars: 100_000,
    };
}

/// What a report holds beside the verdict and its reasons: each costs as much as judging a history
/// by a fast rule does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// Latencies per kind and phase.
    pub latencies: bool,
    /// Pictures of what is broken.
    pub pictures: bool,
}

impl Extent {
    /// What a run folder holds.
    pub const ALL: Extent = Extent { latencies: true, pictures: true };
}

/// The operation of this number, as a page names it: 1 was invoked first.
pub fn operation_at(history: &History, number: u32) -> Option<&Operation> {
    let order = axis::rows::by_time(history);
    let place = *order.get(usize::try_from(number).ok()?.checked_sub(1)?)?;
    history.operations.get(place as usize)
}

/// The number of an operation, as [`operation_at`] takes it.
fn number_of(history: &History, operation: &Operation) -> u64 {
    let rank = |it: &Operation| (it.invoked_ns, it.invoke_line());
    let before = history.operations.iter().filter(|it| rank(it) < rank(operation));
    before.count() as u64 + 1
}

/// The transactions that break a promised level.
fn of_transactions(history: &History, levels: &Levels) -> Option<Picture> {
    let run = history.header.as_ref().map(|header| page::crumb(header, &[]));
    Some(isolation::exhibit(levels)?.picture(&run.unwrap_or_default()))
}

impl Report {
    /// The report on a history that was judged and counted.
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

    /// The exit code of the run that was judged.
    pub fn exit_code(&self) -> u8 {
        exit::of_verdict(self.judgement.verdict, self.judgement.interrupted)
    }

    /// The verdict and what proves it, styled for [`stdout::print`]; ends with a line end.
    pub fn verdict_text(&self, witness: &WitnessAt) -> String {
        text::verdict(self, witness, &Limits::COMPACT)
    }

    /// What `squall run` prints by default: the verdict, the most useful hints, and `link`, the
    /// line that names the report page.
    pub(crate) fn brief_text(&self, witness: &WitnessAt, folder: &RunFolder, link: &str) -> String {
        let end = hints::brief(self, folder) + link.trim_start();
        let paragraphs = text::paragraphs(self, witness, &Limits::COMPACT);
        brief::fit(paragraphs, brief::LINES_MAX.saturating_sub(end.lines().count())) + &end
    }

    /// The operator's numbers as a compact block, set off by an empty line; empty if there is
    /// nothing to count.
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

    /// The page of this report.
    pub fn page(&self, of: &Material<'_>) -> Page {
        run_page::page(self, of)
    }

    /// The files that go into the run folder. They depend on the history and the traces alone.
    pub fn files(&self) -> JudgementFiles {
        let witness = self.judgement.witness.as_ref();
        let at =
            WitnessAt::Files { witness: "witness.txt".into(), spacetime: "spacetime.html".into() };
        let verdict = text::verdict(self, &at, &Limits::FULL);
        let numbers = self.numbers_within(&Limits::FULL);
        JudgementFiles {
            verdict: json::verdict(self),
            report: anstream::adapter::strip_str(&(verdict + &numbers)).to_string(),
            // Lines of a history are JSON and so UTF-8; what is not could not have been read.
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

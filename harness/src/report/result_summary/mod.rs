//! What a command has to say about its result. Each command builds one [`ResultSummary`], which the
//! terminal, Markdown, JUnit and the top of the command's page render.
//!
//! All text in a summary is already escaped for a terminal. Commands stand in backticks.

mod html;
mod junit;
mod markdown;
#[cfg(test)]
mod tests;
mod text;

use squall_checker::verdict::Verdict;

use super::table::ReportTable;
use crate::support::console::stdout;
use crate::support::exit;

/// The result of a run or a job. The short form on a terminal has the fields in this order.
#[derive(Debug, Clone)]
pub(crate) struct ResultSummary {
    pub(crate) table: Option<ReportTable>,
    /// The failures of a campaign, or the checks of a gate.
    pub(crate) entries: Vec<SummaryEntry>,
    /// The system, the operations and the faults. A job has its caveats here too, so that it ends with its verdict.
    pub(crate) context: Vec<SummaryLine>,
    /// Decides the color and the symbol.
    pub(crate) verdict: Verdict,
    /// The word that scripts look for, such as `INVALID`. It is empty for a comparison and a gate.
    pub(crate) word: String,
    /// It is empty if the summary has only sections.
    pub(crate) headline: String,
    /// Whether the headline is never wrapped.
    pub(crate) is_headline_verbatim: bool,
    /// The counterexample, the cause and the caveats of a run.
    pub(crate) explanation: Vec<SummaryLine>,
    /// The commands to type next.
    pub(crate) next: Vec<SummaryLine>,
    /// Further parts, with which the long form ends.
    pub(crate) sections: Vec<SummarySection>,
}

/// Selects how much of a summary a terminal gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SummaryLength {
    Short,
    /// With every line, and with the verdict first, as suits a file.
    Long,
    /// With every line, in the order and the style of the short form.
    Full,
}

#[derive(Debug, Clone)]
pub(crate) struct SummaryLine {
    pub(crate) text: String,
    pub(crate) kind: SummaryLineKind,
    /// Whether only the long form has the line.
    pub(crate) is_detail: bool,
    /// A line belongs to the last one before it with a smaller depth.
    pub(crate) depth: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SummaryLineKind {
    Sentence,
    /// A sentence that a page puts first.
    Cause,
    /// A line of a counterexample or a log. A page has a section for these.
    Evidence,
    /// Evidence that is never wrapped, such as a row of a table or a frame of a stack trace.
    EvidenceRow,
    /// A line that is never wrapped, so that it can be pasted or searched for.
    Verbatim,
}

/// One failure or check, which is also one test case.
#[derive(Debug, Clone)]
pub(crate) struct SummaryEntry {
    pub(crate) outcome: EntryOutcome,
    /// The word before the title, such as `passed` or `new:`. It may be empty.
    pub(crate) label: &'static str,
    pub(crate) title: String,
    /// CI systems track a test by its name, so this has no counts.
    pub(crate) test_name: String,
    pub(crate) lines: Vec<SummaryLine>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryOutcome {
    Passed,
    /// A failure that a triage file accepts.
    Accepted,
    Inconclusive,
    /// A failure, with the verdict that JUnit gives as its type.
    Failed(Verdict),
}

/// Lines and tables under a title, which may be empty.
#[derive(Debug, Clone)]
pub(crate) struct SummarySection {
    title: String,
    blocks: Vec<SummaryBlock>,
}

#[derive(Debug, Clone)]
enum SummaryBlock {
    Line(SummaryLine),
    Table { table: ReportTable, is_nested: bool },
}

impl ResultSummary {
    pub(crate) fn new(verdict: Verdict, word: &str, headline: String) -> ResultSummary {
        ResultSummary {
            table: None,
            entries: Vec::new(),
            context: Vec::new(),
            verdict,
            word: word.to_uppercase(),
            headline,
            is_headline_verbatim: false,
            explanation: Vec::new(),
            next: Vec::new(),
            sections: Vec::new(),
        }
    }

    /// Creates a summary whose headline is never wrapped, so that it can be searched for.
    pub(crate) fn verbatim(verdict: Verdict, word: &str, headline: String) -> ResultSummary {
        ResultSummary { is_headline_verbatim: true, ..ResultSummary::new(verdict, word, headline) }
    }

    /// Creates a summary without a verdict of its own.
    pub(crate) fn from_sections(sections: Vec<SummarySection>) -> ResultSummary {
        ResultSummary { sections, ..ResultSummary::new(Verdict::Unknown, "", String::new()) }
    }

    /// Prints the long form.
    pub(crate) fn print(&self) {
        stdout::print(&self.to_text(SummaryLength::Long));
    }

    /// Prints the long form, and returns the exit code for the verdict.
    pub(crate) fn conclude(&self) -> u8 {
        self.print();
        exit::code_for_verdict(self.verdict, false)
    }
}

impl SummaryLength {
    pub(crate) fn from_verbose_flag(is_verbose: bool) -> SummaryLength {
        if is_verbose { SummaryLength::Long } else { SummaryLength::Short }
    }
}

impl SummaryLine {
    pub(crate) fn new(text: impl Into<String>) -> SummaryLine {
        SummaryLine {
            text: text.into(),
            kind: SummaryLineKind::Sentence,
            is_detail: false,
            depth: 0,
        }
    }

    pub(crate) fn detail(text: impl Into<String>) -> SummaryLine {
        SummaryLine { is_detail: true, ..SummaryLine::new(text) }
    }

    pub(crate) fn cause(text: impl Into<String>) -> SummaryLine {
        SummaryLine { kind: SummaryLineKind::Cause, ..SummaryLine::new(text) }
    }

    pub(crate) fn evidence(text: impl Into<String>) -> SummaryLine {
        SummaryLine { kind: SummaryLineKind::Evidence, ..SummaryLine::new(text) }
    }

    pub(crate) fn evidence_row(text: impl Into<String>) -> SummaryLine {
        SummaryLine { kind: SummaryLineKind::EvidenceRow, ..SummaryLine::new(text) }
    }

    pub(crate) fn verbatim(text: impl Into<String>) -> SummaryLine {
        SummaryLine { kind: SummaryLineKind::Verbatim, ..SummaryLine::new(text) }
    }

    pub(crate) fn nested(self) -> SummaryLine {
        SummaryLine { depth: self.depth + 1, ..self }
    }

    /// Returns this line, and then `others` nested in it.
    pub(crate) fn followed_by(self, others: Vec<String>) -> Vec<SummaryLine> {
        let nested = others.into_iter().map(|text| SummaryLine { text, ..self }.nested());
        [self.clone()].into_iter().chain(nested).collect()
    }
}

impl SummarySection {
    pub(crate) fn new(title: impl Into<String>) -> SummarySection {
        SummarySection { title: title.into(), blocks: Vec::new() }
    }

    pub(crate) fn with_lines(
        mut self,
        lines: impl IntoIterator<Item = SummaryLine>,
    ) -> SummarySection {
        self.blocks.extend(lines.into_iter().map(SummaryBlock::Line));
        self
    }

    pub(crate) fn with_table(mut self, table: ReportTable) -> SummarySection {
        self.blocks.push(SummaryBlock::Table { table, is_nested: false });
        self
    }

    pub(crate) fn with_nested_table(mut self, table: ReportTable) -> SummarySection {
        self.blocks.push(SummaryBlock::Table { table, is_nested: true });
        self
    }
}

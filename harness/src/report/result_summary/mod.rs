//! What a command has to say about its result. Each command builds one [`ResultSummary`], which the
//! terminal, Markdown, JUnit and the top of the command's page render.
//!
//! All text in a summary is already escaped for a terminal. Commands stand in backticks.

mod html;
mod junit;
mod markdown;
mod text;

use squall_checker::verdict::Verdict;

/// The result of a run or a job. The short form on a terminal has the fields in this order.
#[derive(Debug, Clone)]
pub(crate) struct ResultSummary {
    pub(crate) table: Option<SummaryTable>,
    /// The failures of a campaign, or the checks of a gate.
    pub(crate) entries: Vec<SummaryEntry>,
    /// The system, the operations and the faults. A job has its caveats here too, so that it ends with its verdict.
    pub(crate) context: Vec<SummaryLine>,
    /// Decides the color and the symbol.
    pub(crate) verdict: Verdict,
    /// The word that scripts look for, such as `INVALID`. It is empty for a comparison and a gate.
    pub(crate) word: String,
    pub(crate) headline: String,
    /// The counterexample, the cause and the caveats of a run.
    pub(crate) explanation: Vec<SummaryLine>,
    /// The commands to type next.
    pub(crate) next: Vec<SummaryLine>,
}

/// Selects how much of a summary a terminal gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SummaryLength {
    Short,
    /// With every line, and with the verdict first, as suits a file.
    Long,
}

#[derive(Debug, Clone)]
pub(crate) struct SummaryLine {
    pub(crate) text: String,
    pub(crate) kind: SummaryLineKind,
    /// Whether only the long form has the line.
    pub(crate) is_detail: bool,
    /// Whether the line belongs to the one before it.
    pub(crate) is_nested: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SummaryLineKind {
    Sentence,
    /// A sentence that a page puts first.
    Cause,
    /// A line of a counterexample or a log. A page has a section for these.
    Evidence,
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

/// A table with one row for each system or setting.
#[derive(Debug, Clone)]
pub(crate) struct SummaryTable {
    /// A terminal breaks a heading at its `\n`.
    pub(crate) headings: Vec<String>,
    /// The number of columns that name a row. The others have figures.
    pub(crate) n_names: usize,
    pub(crate) rows: Vec<Vec<SummaryCell>>,
}

#[derive(Debug, Clone)]
pub(crate) struct SummaryCell {
    pub(crate) text: String,
    pub(crate) is_bad: bool,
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
            explanation: Vec::new(),
            next: Vec::new(),
        }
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
            is_nested: false,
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

    pub(crate) fn nested(self) -> SummaryLine {
        SummaryLine { is_nested: true, ..self }
    }

    /// Returns this line, and then `others` nested in it.
    pub(crate) fn followed_by(self, others: Vec<String>) -> Vec<SummaryLine> {
        let nested = others.into_iter().map(|text| SummaryLine { text, is_nested: true, ..self });
        [self.clone()].into_iter().chain(nested).collect()
    }
}

impl SummaryCell {
    pub(crate) fn new(text: impl Into<String>) -> SummaryCell {
        SummaryCell { text: text.into(), is_bad: false }
    }
}

impl SummaryTable {
    /// Removes each column of figures in which `is_blank` holds for the heading and every cell.
    pub(crate) fn remove_blank_columns(&mut self, is_blank: impl Fn(&str, &str) -> bool) {
        for column in (self.n_names..self.headings.len()).rev() {
            if self.rows.iter().all(|row| is_blank(&self.headings[column], &row[column].text)) {
                self.headings.remove(column);
                self.rows.iter_mut().for_each(|row| drop(row.remove(column)));
            }
        }
    }
}

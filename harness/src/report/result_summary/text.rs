//! Renders a summary for a terminal or a text file.

use anstyle::{AnsiColor, Style};
use squall_checker::verdict::Verdict;

use super::{
    ResultSummary, SummaryBlock, SummaryEntry, SummaryLength, SummaryLine, SummaryLineKind,
    SummarySection,
};
use crate::report::table::ReportTable;
use crate::support::console::formatting::wrap_text;

impl ResultSummary {
    /// The long form is not styled.
    pub(crate) fn to_text(&self, length: SummaryLength) -> String {
        let mut before = String::from_iter(self.table.iter().map(ReportTable::to_text));
        before.extend(self.entries.iter().map(|entry| entry.to_text(length)));
        before += &lines_to_text(&self.context, "", length);
        let verdict =
            self.headline_to_text(length) + &lines_to_text(&self.explanation, "  ", length);
        let next = lines_to_text(&self.next, "", length);
        let mut parts = vec![match length {
            SummaryLength::Short | SummaryLength::Full => [before, verdict, next].concat(),
            SummaryLength::Long => [verdict, before, next].concat(),
        }];
        if length != SummaryLength::Short {
            parts.extend(self.sections.iter().map(SummarySection::to_text));
        }
        parts.retain(|part| !part.is_empty());
        parts.join("\n")
    }

    fn headline_to_text(&self, length: SummaryLength) -> String {
        let style = match length {
            SummaryLength::Short | SummaryLength::Full => verdict_style(self.verdict),
            SummaryLength::Long => Style::new(),
        };
        let word = match self.word.as_str() {
            "" if self.headline.is_empty() => return String::new(),
            "" => String::new(),
            word => format!("{style}{word}{style:#}  "),
        };
        if self.is_headline_verbatim {
            format!("{word}{}\n", self.headline)
        } else {
            wrap_text(&self.headline, &word, "  ")
        }
    }
}

fn verdict_style(verdict: Verdict) -> Style {
    let color = match verdict {
        Verdict::Valid => AnsiColor::Green,
        Verdict::Invalid => AnsiColor::Red,
        Verdict::Unknown | Verdict::Vacuous => AnsiColor::Yellow,
        Verdict::HarnessError => AnsiColor::Magenta,
    };
    color.on_default().bold()
}

impl SummaryEntry {
    fn to_text(&self, length: SummaryLength) -> String {
        let label = match self.label {
            "" => String::new(),
            label if label.ends_with(':') => format!("{label} "),
            label => format!("{label:<8} "),
        };
        wrap_text(&self.title, &label, "      ") + &lines_to_text(&self.lines, "    ", length)
    }
}

impl SummarySection {
    pub(crate) fn to_text(&self) -> String {
        let mut text = self.title.clone();
        if !text.is_empty() {
            text.push('\n');
        }
        for block in &self.blocks {
            match block {
                SummaryBlock::Line(line) => text += &line.to_text(""),
                SummaryBlock::Table { table, is_nested: false } => text += &table.to_text(),
                SummaryBlock::Table { table, is_nested: true } => {
                    text.extend(table.to_text().lines().map(|line| format!("  {line}\n")));
                }
            }
        }
        text
    }
}

fn lines_to_text(lines: &[SummaryLine], indent: &str, length: SummaryLength) -> String {
    let shown = lines.iter().filter(|it| length != SummaryLength::Short || !it.is_detail);
    shown.map(|line| line.to_text(indent)).collect()
}

impl SummaryLine {
    fn to_text(&self, indent: &str) -> String {
        let indent = format!("{indent}{}", "  ".repeat(self.depth));
        match self.kind {
            SummaryLineKind::Verbatim | SummaryLineKind::EvidenceRow => {
                format!("{indent}{}\n", self.text)
            }
            SummaryLineKind::Sentence | SummaryLineKind::Cause | SummaryLineKind::Evidence => {
                wrap_text(&self.text, &indent, &format!("{indent}  "))
            }
        }
    }
}

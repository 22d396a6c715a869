//! Renders a summary for a terminal or a text file.

use super::{
    ResultSummary, SummaryBlock, SummaryEntry, SummaryLength, SummaryLine, SummaryLineKind,
    SummarySection,
};
use crate::report::formatting::wrap_text;
use crate::report::table::ReportTable;
use crate::report::text::verdict_style;

/// Longer text before a command is a sentence, and may be wrapped.
const LABEL_CHARS_MAX: usize = 20;

impl ResultSummary {
    /// Only the short form is styled.
    pub(crate) fn to_text(&self, length: SummaryLength) -> String {
        let mut before = String::from_iter(self.table.iter().map(ReportTable::to_text));
        before.extend(self.entries.iter().map(|entry| entry.to_text(length)));
        before += &lines_to_text(&self.context, "", length);
        let style = match length {
            SummaryLength::Short => verdict_style(self.verdict),
            SummaryLength::Long => anstyle::Style::new(),
        };
        let word = match self.word.as_str() {
            "" => String::new(),
            word => format!("{style}{word}{style:#}  "),
        };
        let verdict = wrap_text(&self.headline, &word, "  ")
            + &lines_to_text(&self.explanation, "  ", length);
        let next = lines_to_text(&self.next, "", length);
        match length {
            SummaryLength::Short => [before, verdict, next].concat(),
            SummaryLength::Long => {
                let mut parts = vec![[verdict, before, next].concat()];
                parts.extend(self.sections.iter().map(SummarySection::to_text));
                parts.join("\n")
            }
        }
    }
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
    let shown = lines.iter().filter(|it| length == SummaryLength::Long || !it.is_detail);
    shown.map(|line| line.to_text(indent)).collect()
}

impl SummaryLine {
    fn to_text(&self, indent: &str) -> String {
        let indent = format!("{indent}{}", if self.is_nested { "  " } else { "" });
        // A row keeps its columns, and a command or a name stays beside its label.
        let is_row = self.kind == SummaryLineKind::Evidence && self.text.starts_with("  ");
        let is_labelled =
            self.text.split_once(": `").is_some_and(|it| it.0.len() <= LABEL_CHARS_MAX);
        if self.kind == SummaryLineKind::Verbatim
            || is_row
            || (is_labelled && self.text.ends_with('`'))
        {
            format!("{indent}{}\n", self.text)
        } else {
            wrap_text(&self.text, &indent, &format!("{indent}  "))
        }
    }
}

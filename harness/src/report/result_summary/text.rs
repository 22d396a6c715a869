//! Renders a summary for a terminal or a text file.

use super::{
    ResultSummary, SummaryEntry, SummaryLength, SummaryLine, SummaryLineKind, SummaryTable,
};
use crate::report::formatting::wrap_text;
use crate::report::table::TextTable;
use crate::report::text::verdict_style;

/// Longer text before a command is a sentence, and may be wrapped.
const LABEL_CHARS_MAX: usize = 20;

impl ResultSummary {
    /// Only the short form is styled.
    pub(crate) fn to_text(&self, length: SummaryLength) -> String {
        let mut before = String::from_iter(self.table.iter().map(SummaryTable::to_text));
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
            SummaryLength::Long => [verdict, before, next].concat(),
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

impl SummaryTable {
    fn to_text(&self) -> String {
        let halves = self.headings.iter().map(|it| it.split_once('\n').unwrap_or(("", it)));
        let mut table = TextTable::new(self.n_names, halves.clone().map(|(upper, _)| upper));
        table.add_row(halves.map(|(_, lower)| lower.to_owned()));
        for row in &self.rows {
            table.add_row(row.iter().map(|cell| cell.text.clone()));
        }
        table
            .to_lines()
            .into_iter()
            .filter(|line| !line.is_empty())
            .map(|line| line + "\n")
            .collect()
    }
}

fn lines_to_text(lines: &[SummaryLine], indent: &str, length: SummaryLength) -> String {
    let mut text = String::new();
    for line in lines.iter().filter(|it| length == SummaryLength::Long || !it.is_detail) {
        let indent = format!("{indent}{}", if line.is_nested { "  " } else { "" });
        // A row keeps its columns, and a command or a name stays beside its label.
        let is_row = line.kind == SummaryLineKind::Evidence && line.text.starts_with("  ");
        let is_labelled =
            line.text.split_once(": `").is_some_and(|it| it.0.len() <= LABEL_CHARS_MAX);
        if is_row || (is_labelled && line.text.ends_with('`')) {
            text += &format!("{indent}{}\n", line.text);
        } else {
            text += &wrap_text(&line.text, &indent, &format!("{indent}  "));
        }
    }
    text
}

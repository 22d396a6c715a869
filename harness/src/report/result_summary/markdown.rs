//! Renders a summary as Markdown, for a CI job or a pull request.

use super::{ResultSummary, SummaryLine};
use crate::report::markdown::markdown_text;

impl ResultSummary {
    /// Without a `title`, the headline is the title.
    pub(crate) fn to_markdown(&self, title: Option<&str>) -> String {
        let headline = markdown_text(&self.headline, false);
        let mut text = match title {
            Some(title) => format!("## {title}\n\n{headline}.\n\n"),
            None => format!("## {headline}\n\n"),
        };
        if let Some(table) = &self.table {
            text += &table.to_markdown();
            text.push('\n');
        }
        for entry in &self.entries {
            let title = format!("{} {}", entry.label, entry.title);
            text += &format!("**{}**\n\n", markdown_text(title.trim(), false));
            text += &lines_to_markdown(&entry.lines);
        }
        if !self.entries.is_empty() {
            text += "---\n\n";
        }
        text + &lines_to_markdown(&[&self.explanation[..], &self.context, &self.next].concat())
    }
}

/// Lists the lines of the short form, and folds the others.
fn lines_to_markdown(lines: &[SummaryLine]) -> String {
    let item = |line: &SummaryLine| {
        let indent = "  ".repeat(line.depth);
        format!("{indent}- {}\n", markdown_text(line.text.trim_start(), false))
    };
    let mut text: String = lines.iter().filter(|it| !it.is_detail).map(item).collect();
    let details: String = lines.iter().filter(|it| it.is_detail).map(item).collect();
    if !details.is_empty() {
        text += &format!("\n<details><summary>Details</summary>\n\n{details}\n</details>\n");
    }
    text + "\n"
}

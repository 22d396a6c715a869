//! Renders a summary as the top of a page.

use maud::{Html, html};

use super::{EntryOutcome, ResultSummary, SummaryEntry, SummaryLine, SummaryLineKind};
use crate::report::page::to_sentence;
use crate::report::run_page::verdict_style;

impl ResultSummary {
    /// Renders the short form under the heading `word`, with the cause first. The page places the
    /// entries and the evidence itself, beside their diagrams.
    pub(crate) fn to_html(&self, word: &str) -> Html {
        let (symbol, class) = verdict_style(self.verdict);
        let lines = || self.explanation.iter().chain(&self.context).filter(|it| !it.is_detail);
        let causes = lines().filter(|it| it.kind == SummaryLineKind::Cause);
        let facts = lines()
            .filter(|it| matches!(it.kind, SummaryLineKind::Sentence | SummaryLineKind::Verbatim));
        html! {
            h1 { span class=(class) { (symbol) " " (word) } b { (to_sentence(&self.headline)) } }
            @for line in causes { p.cause { (to_sentence(&line.text)) } }
            @if let Some(table) = &self.table { div.panel.summary { (table.to_bare_html()) } }
            ul.lead { @for line in facts { (line.to_html()) } }
        }
    }
}

impl SummaryEntry {
    /// Renders the short form, then `figure`, and folds the rest.
    pub(crate) fn to_html(&self, figure: &Html) -> Html {
        let class = match self.outcome {
            EntryOutcome::Passed => "pill good",
            EntryOutcome::Accepted | EntryOutcome::Inconclusive => "pill unknown",
            EntryOutcome::Failed(_) => "pill bad",
        };
        let (details, short): (Vec<_>, Vec<_>) = self.lines.iter().partition(|it| it.is_detail);
        html! {
            h3 {
                @if !self.label.is_empty() { span class=(class) { (self.label.trim_end_matches(':')) } " " }
                (self.title)
            }
            @if !short.is_empty() { ul.lead { @for line in short { (line.to_html()) } } }
            (figure)
            @if !details.is_empty() {
                details.more { summary { "Details" } ul.lead { @for line in details { (line.to_html()) } } }
            }
        }
    }
}

impl SummaryLine {
    fn to_html(&self) -> Html {
        html! { li { (self.text) } }
    }
}

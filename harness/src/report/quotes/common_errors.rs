//! Quotes the errors that the clients got most often.

use std::cmp::Reverse;

use squall_checker::history::History;
use squall_checker::history::responses::{ResponseForm, ResponseMeaning};

use super::{NodeQuotation, RunLogs};
use crate::report::formatting::format_count;

const ERRORS_MAX: usize = 5;

/// The kinds of error that any fault causes, and that say nothing about the store.
const SILENCES: [&str; 3] = ["timeout", "unreachable", "connection-lost"];

/// The summary gets `n_brief` of the errors.
pub(super) fn quote(history: &History, logs: &RunLogs, n_brief: usize) -> Option<NodeQuotation> {
    let mut errors = Vec::from_iter(ResponseForm::all_in(history).into_values());
    errors.retain(|it| it.error.is_some() && it.meaning != ResponseMeaning::Mismatch);
    let is_silence =
        |form: &ResponseForm| form.error.iter().any(|it| SILENCES.contains(&it.as_str()));
    errors.sort_by_key(|it| (is_silence(it), Reverse(it.count)));
    errors.first()?;
    let describe = |it: &ResponseForm| {
        logs.quote(&format!(
            "{} × {}, {}: {}",
            format_count(it.count),
            it.request,
            it.meaning,
            it.example
        ))
    };
    let lines = Vec::from_iter(errors.iter().take(ERRORS_MAX).map(describe));
    let excerpt = lines.iter().take(n_brief).cloned().collect();
    Some(NodeQuotation {
        title: "the commonest errors, with the store's own first".into(),
        lines,
        excerpt,
    })
}

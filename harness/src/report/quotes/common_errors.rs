//! Quotes the errors that the clients got most often.

use std::cmp::Reverse;
use std::collections::btree_map::{BTreeMap, Entry};

use squall_checker::history::History;
use squall_checker::history::responses::{ResponseForm, ResponseMeaning};

use super::{NodeQuotation, RunLogs};
use crate::support::console::formatting::format_count;

const ERRORS_MAX: usize = 10;

/// The kinds of error that any fault causes, and that say nothing about the store.
const SILENCES: [&str; 4] = ["not-sent", "timeout", "unreachable", "connection-lost"];

/// Counts an error once for all kinds of request, so that an outage does not fill the list.
pub(super) fn rank_errors(forms: impl IntoIterator<Item = ResponseForm>) -> Vec<ResponseForm> {
    let mut errors: BTreeMap<(ResponseMeaning, String), ResponseForm> = BTreeMap::new();
    for form in forms {
        if form.error.is_none() || form.meaning == ResponseMeaning::Mismatch {
            continue;
        }
        match errors.entry((form.meaning, form.example.clone())) {
            Entry::Vacant(entry) => {
                entry.insert(form);
            }
            Entry::Occupied(entry) => {
                let first = entry.into_mut();
                first.count += form.count;
                if first.request.split(" or ").all(|it| it != form.request) {
                    first.request = format!("{} or {}", first.request, form.request);
                }
            }
        }
    }
    let mut errors = Vec::from_iter(errors.into_values());
    let is_silence =
        |form: &ResponseForm| form.error.iter().any(|it| SILENCES.contains(&it.as_str()));
    errors.sort_by_key(|it| (is_silence(it), Reverse(it.count)));
    errors
}

/// The summary gets `n_brief` of the errors.
pub(super) fn quote(history: &History, logs: &RunLogs, n_brief: usize) -> Option<NodeQuotation> {
    let errors = rank_errors(history.response_forms().into_values());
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

//! Quotes the error that clients kept getting from a store that did not recover.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};

use squall_checker::history::History;
use squall_checker::history::event::HistoryEvent;
use squall_checker::history::operation::Operation;
use squall_checker::seconds::seconds;

use super::{NodeQuotation, RunLogs};
use crate::report::outages::AnswerRule;
use crate::results::RunDirectory;
use crate::support::codec;
use crate::support::console::formatting::plural;

/// Quotes the last error of the kind that was most frequent from `since_ns` on.
pub(super) fn quote(
    history: &History,
    since_ns: u64,
    run_dir: &RunDirectory,
    logs: &RunLogs,
) -> Option<NodeQuotation> {
    let answers = AnswerRule::new(history);
    let mut by_kind: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history.operations.iter().filter(|it| it.invoked_ns >= since_ns) {
        if let Some(kind) = history.error_kind(operation)
            && !answers.is_answered(operation)
        {
            by_kind.entry(kind).or_default().push(operation);
        }
    }
    let (kind, operations) = by_kind.into_iter().max_by_key(|(_, all)| all.len())?;
    let last = operations.last()?;

    let event = read_completion(run_dir, last)?;
    let message = event.error_message()?;

    // The error may be older than the outage, and than the faults.
    let alike = history.operations.iter().filter(|it| history.error_kind(it) == Some(kind));
    let first = read_completion(run_dir, alike.min_by_key(|it| it.complete_line())?)?;
    let (since, first_seen) = (seconds(since_ns), seconds(first.time));
    let count = plural(operations.len() as u64, "request");
    let title = logs.quote(&format!(
        "{count} after {since} ended with `{kind}`, a kind of error first seen at {first_seen}; the last one"
    ));
    let lines = vec![logs.quote(&format!("{}: {message}", history.node(last)?))];
    Some(NodeQuotation { title, excerpt: lines.clone(), lines })
}

/// Only the file has the message and the time of an unknown outcome.
fn read_completion(run_dir: &RunDirectory, operation: &Operation) -> Option<HistoryEvent> {
    let index = usize::try_from(operation.complete_line()?).ok()?.checked_sub(1)?;
    let line = BufReader::new(File::open(run_dir.history()).ok()?).lines().nth(index)?.ok()?;
    codec::from_json(&line).ok()
}

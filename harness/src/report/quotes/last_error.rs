//! Quotes the error that clients kept getting from a store that did not recover.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};

use serde_json::Value;
use squall_checker::history::History;
use squall_checker::history::operation::Operation;
use squall_checker::seconds::seconds;

use super::{NodeQuotation, RunLogs};
use crate::codec;
use crate::report::formatting::plural;
use crate::report::outages::AnswerRule;
use crate::results::RunDirectory;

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

    // Only the file has the message.
    let index = usize::try_from(last.complete_line()?).ok()?.checked_sub(1)?;
    let line = BufReader::new(File::open(run_dir.history()).ok()?).lines().nth(index)?.ok()?;
    let event: Value = codec::from_json(&line).ok()?;
    let message = event["error"]["message"].as_str()?;

    // The error may be older than the outage, and than the faults.
    let first = history.operations.iter().find(|it| history.error_kind(it) == Some(kind))?;
    let (since, first_seen) = (seconds(since_ns), seconds(first.invoked_ns));
    let count = plural(operations.len() as u64, "request");
    let title = logs.quote(&format!(
        "{count} after {since} ended with `{kind}`; the run's first such error was at {first_seen}"
    ));
    let lines = vec![logs.quote(&format!("{}: {message}", history.node(last)?))];
    Some(NodeQuotation { title, excerpt: lines.clone(), lines })
}

//! Finds the responses to a counterexample's operations, and the log lines with its values.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};

use squall_checker::history::event::HistoryEvent;
use squall_checker::history::operation::Outcome;
use squall_checker::linearizability::WitnessRow;
use squall_checker::seconds::seconds_with_digits;
use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use super::{NodeQuotation, RunLogs};
use crate::report::Report;
use crate::report::witness::files::witness_files;
use crate::results::RunDirectory;
use crate::stores::client::raw_exchange::SavedResponse;
use crate::support::codec;
use crate::support::text_form::variable_words;

/// Limits on the operations and the log lines that are quoted.
const OPERATIONS_MAX: usize = 40;
const LINES_MAX: usize = 40;

/// A small value also occurs as a term or an index, and must not crowd out the others.
const LINES_PER_NODE_AND_VALUE_MAX: usize = 5;

pub(super) fn quote_responses(
    report: &Report,
    run_dir: &RunDirectory,
    logs: &RunLogs,
) -> Option<NodeQuotation> {
    let witness = report
        .judgement
        .witness
        .as_ref()
        .filter(|_| report.judgement.verdict == Verdict::Invalid)?;
    let rows = &witness.operations[witness.operations.len().saturating_sub(OPERATIONS_MAX)..];
    let times = Vec::from_iter(rows.iter().map(|row| row.invoked_ns.to_string()));
    let saved = BufReader::new(File::open(run_dir.responses()).ok()?).lines().map_while(Result::ok);
    let saved = saved.filter(|line| times.iter().any(|it| line.contains(it.as_str())));
    let saved = Vec::from_iter(saved.filter_map(|it| codec::from_json::<SavedResponse>(&it).ok()));
    let lines = rows.iter().map(|row| {
        let own =
            saved.iter().rfind(|it| (it.process, it.invoked_ns) == (row.process, row.invoked_ns));
        let response =
            own.map_or("no response".into(), |it| format!("{}: {}", it.node, it.response));
        let (shown, f, value) = (&row.shown, &row.f, &row.value);
        logs.quote(&format!(
            "process {}, {f} {value} at {}, {response}",
            shown.process, shown.invoked
        ))
    });
    let lines = Vec::from_iter(lines);
    // A rule that takes an open outcome for a failure makes a correct store invalid.
    let is_failed_write = |row: &WitnessRow| row.outcome == Outcome::Fail && row.f == "write";
    let excerpt = rows.iter().zip(&lines).filter(|it| is_failed_write(it.0)).map(|it| it.1.clone());
    let mut excerpt = Vec::from_iter(excerpt.take(1));
    let doubt =
        if excerpt.is_empty() { "" } else { "; `failed` must match only requests without effect" };
    // A failed compare-and-set or else the last write, and the operation that contradicts it.
    if excerpt.is_empty() {
        let updates = rows.iter().zip(&lines).filter(|it| it.0.f != "read");
        let last_write = updates.max_by_key(|it| it.0.outcome == Outcome::Fail).map(|it| it.1);
        excerpt.extend(last_write.into_iter().chain(lines.last()).cloned());
        excerpt.dedup();
    }
    let title = format!("responses to the operations of the counterexample{doubt}");
    Some(NodeQuotation { title, lines, excerpt })
}

/// Returns the values that the counterexample writes, each with its key and the time of its write.
fn written_values(report: &Report) -> Option<BTreeMap<String, (String, u64)>> {
    let (_, history) = witness_files(&report.judgement, &Default::default())?;
    let rows = report.judgement.witness.iter().flat_map(|it| &it.operations);
    let earlier = Vec::from_iter(rows.filter_map(|row| row.stands_for_write.as_ref()));
    // The amounts of a counter or a bank are not unique.
    let is_counter = report.objects.model.contains("counter");
    let mut values = BTreeMap::new();
    for event in history.lines().filter_map(|line| codec::from_json::<HistoryEvent>(line).ok()) {
        let key = event.key.as_deref();
        let value = &event.value;
        let writes = match event.f.as_str() {
            "add" if !is_counter => vec![(key, value)],
            "write" | "enqueue" | "append" => vec![(key, value)],
            "cas" => vec![(key, &value[1])],
            "txn" => {
                let steps = value.as_array().into_iter().flatten().filter(|it| it[0] != "r");
                steps.map(|step| (step[1].as_str(), &step[2])).collect()
            }
            _ => Vec::new(),
        };
        for (key, value) in writes.into_iter().filter(|it| it.1.is_u64()) {
            let time_ns = if earlier.contains(&&value.to_string()) { 0 } else { event.time };
            let key = key.unwrap_or_default().to_owned();
            values.entry(value.to_string()).or_insert((key, time_ns));
        }
    }
    Some(values).filter(|it| !it.is_empty())
}

pub(super) fn quote_lines_with_values(report: &Report, logs: &RunLogs) -> Option<NodeQuotation> {
    let values = written_values(report)?;
    let (mut found, mut n_lines) = (Vec::new(), 0);
    for (node, lines) in logs.read() {
        let mut counts: BTreeMap<(&str, bool), usize> = BTreeMap::new();
        for (time_ns, line) in lines {
            let words =
                || variable_words(&line).flat_map(|it| line[it].trim_matches('.').split('/'));
            let mut written = words().filter_map(|word| values.get_key_value(word));
            let Some((value, (key, _))) = written.find(|(_, it)| it.1 <= time_ns) else { continue };
            let lacks_key = !words().any(|word| word.ends_with(key.as_str()));
            let count = counts.entry((value, lacks_key)).or_default();
            (*count, n_lines) = (*count + 1, n_lines + 1);
            if *count <= LINES_PER_NODE_AND_VALUE_MAX {
                found.push((lacks_key, *count, time_ns, node, logs.quote(&line)));
            }
        }
    }
    found.light_sort_by_key(|it| (it.0, it.1));
    found.truncate(LINES_MAX);
    found.light_sort_by_key(|it| it.2);
    let part = if found.len() < n_lines {
        format!(" ({} of {n_lines})", found.len())
    } else {
        String::new()
    };
    let title = format!("log lines with a value of the counterexample{part}");
    let lines = found.iter().map(|(.., time_ns, node, line)| {
        format!("{} {node}: {line}", seconds_with_digits(*time_ns, 6))
    });
    if n_lines == 0 {
        return None;
    }
    Some(NodeQuotation { title, lines: lines.collect(), excerpt: Vec::new() })
}

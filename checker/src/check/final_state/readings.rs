//! Lists what each node returned for each key, whether in a plain read or in a transaction.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::escape::printable;
use crate::history::History;
use crate::history::final_reads::{FINAL_FIELD, RunExtent};
use crate::history::micro_operations::{MicroOpKind, parse_known_micro_ops};
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::seconds::seconds;

/// Maximum length of a key or a value in a message, in characters.
pub(super) const VALUE_CHARS_MAX: usize = 80;

/// The value of one key in a successful read.
pub(super) struct Reading<'a> {
    pub(super) operation: &'a Operation,
    /// JSON text. The elements of a set are sorted.
    pub(super) value: String,
}

impl Reading<'_> {
    pub(super) fn describe(&self, history: &History) -> String {
        format!(
            "{} returned {} at {} (line {})",
            printable(history.node(self.operation).unwrap_or("the store"), VALUE_CHARS_MAX),
            printable(&self.value, VALUE_CHARS_MAX),
            seconds(self.operation.returned_ns),
            self.operation.complete_line().unwrap_or_default()
        )
    }
}

/// The readings of one key. A bank is one key with an empty name.
pub(super) struct KeyReadings<'a> {
    pub(super) name: String,
    /// Each list is in history order, and not empty. The node's name is empty if it is unknown.
    pub(super) by_node: BTreeMap<&'a str, Vec<Reading<'a>>>,
}

impl<'a> KeyReadings<'a> {
    /// Returns the last reading of each node.
    pub(super) fn last(&self) -> impl Iterator<Item = &Reading<'a>> {
        self.by_node.values().filter_map(|it| it.last())
    }

    pub(super) fn is_disputed(&self) -> bool {
        self.last().zip(self.last().skip(1)).any(|(one, next)| one.value != next.value)
    }

    /// Returns whether some node's readings span `duration_ns`.
    pub(super) fn was_read_for(&self, duration_ns: u64) -> bool {
        self.by_node.values().any(|it| span_ns(it) >= duration_ns)
    }
}

/// Returns the time from the end of the first of `readings` to the start of the last.
pub(super) fn span_ns(readings: &[Reading<'_>]) -> u64 {
    let ends = readings.first().zip(readings.last());
    ends.map_or(0, |(first, last)| {
        last.operation.invoked_ns.saturating_sub(first.operation.returned_ns)
    })
}

/// Returns the readings of a run's final phase, or those that a file marks as final.
pub(super) fn final_readings(history: &History) -> Vec<KeyReadings<'_>> {
    let run = RunExtent::from_history(history);
    readings(history, |read| match run {
        Some(run) => read.invoked_ns >= run.final_reads_ns,
        None => history.has_flag(read, FINAL_FIELD),
    })
}

pub(super) fn readings(
    history: &History,
    is_wanted: impl Fn(&Operation) -> bool,
) -> Vec<KeyReadings<'_>> {
    let mut keys: BTreeMap<String, BTreeMap<&str, Vec<Reading<'_>>>> = BTreeMap::new();
    for operation in
        history.operations.iter().filter(|it| it.outcome == Outcome::Ok && is_wanted(it))
    {
        let Some(result) = operation.observed().map(|it| history.value(it)) else { continue };
        let mut add = |key: &str, value: String| {
            let nodes = keys.entry(key.trim_matches('"').to_owned()).or_default();
            nodes
                .entry(history.node(operation).unwrap_or_default())
                .or_default()
                .push(Reading { operation, value });
        };
        if operation.f == OpFunction::Read {
            let sorted = elements(&result).map(|mut all| {
                all.sort_unstable();
                format!("[{}]", all.join(","))
            });
            add(
                history.key(operation).unwrap_or_default(),
                absent_as_null(sorted.as_deref().unwrap_or(&result)),
            );
        } else if let Some(steps) = parse_known_micro_ops(&result)
            && steps.iter().all(|[f, ..]| MicroOpKind::from_json(f) == Some(MicroOpKind::Read))
        {
            steps.into_iter().for_each(|[_, key, value]| add(key, absent_as_null(value)));
        }
    }
    keys.into_iter().map(|(name, by_node)| KeyReadings { name, by_node }).collect()
}

fn absent_as_null(value: &str) -> String {
    if value == "[]" { "null" } else { value }.to_owned()
}

/// Returns the elements of a JSON list.
pub(super) fn elements(json: &str) -> Option<Vec<&str>> {
    let all: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    Some(all.into_iter().map(RawValue::get).collect())
}

//! Detects an unrecognised field that may be the key, such as `sku` or `account`. If the file has a
//! key already, the field may be part of a composite key, as `table` is.

use std::collections::BTreeMap;

use super::given::FieldNames;
use super::layout::Layout;
use super::record::{Record, words};
use super::roles::{Role, plain};
use super::words::Stage;

/// Substrings of field names that describe the request, the client or the log line, not the key.
const OF_OTHERS: [&str; 20] = [
    "latency", "duration", "elapsed", "attempt", "retry", "retries", "version", "revision", "seq",
    "offset", "level", "logger", "message", "comment", "trace", "span", "region", "zone",
    "address", "port",
];

/// Returns the field that may be the key or part of it. Every invocation must have the field, a
/// completion must repeat or omit it, and some operations must share a value.
pub(super) fn possible_key(
    layout: &Layout,
    given: &FieldNames,
    sample: &[Record],
) -> Option<String> {
    let is_txn = |record: &Record| {
        layout.get(record, Role::Value).is_some_and(|value| value.starts_with("[["))
    };
    if layout.ignored.is_empty() || sample.iter().any(is_txn) {
        return None;
    }
    let mut open = layout.ignored.iter().filter(|name| given.role(name).is_none());
    open.find(|name| may_be_key(name, layout, sample) && splits_keys(name, layout, sample)).cloned()
}

/// Returns whether operations on the same key have different values in this field.
fn splits_keys(name: &str, layout: &Layout, sample: &[Record]) -> bool {
    let mut seen: BTreeMap<String, &str> = BTreeMap::new();
    sample.iter().any(|record| {
        let Some(value) = record.get(name) else { return false };
        let key = layout.key(record).unwrap_or_default();
        *seen.entry(key).or_insert(value) != value
    })
}

/// Returns whether a field name describes the request, the client or the log line.
pub(super) fn speaks_of_others(name: &str) -> bool {
    let plain = plain(name.rsplit('.').next().unwrap_or(name));
    OF_OTHERS.iter().any(|other| plain.contains(other))
}

fn may_be_key(name: &str, layout: &Layout, sample: &[Record]) -> bool {
    if speaks_of_others(name) {
        return false;
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    // The field's value in each process's latest invocation.
    let mut named: BTreeMap<&str, &str> = BTreeMap::new();
    for record in sample {
        let process = layout.get(record, Role::Process).unwrap_or_default();
        let Some(value) = record.get(name).filter(|value| *value != "null") else {
            // A completion may omit the value that its invocation had.
            if named.contains_key(process) && layout.has(Role::Type) {
                continue;
            }
            return false;
        };
        let is_name = value.starts_with(['"', '{', '[']) || value.parse::<i64>().is_ok();
        if !is_name {
            return false;
        }
        let stage = layout.get(record, Role::Type).map(words).and_then(|word| Stage::of(&word));
        if matches!(stage, Some(Stage::Returned | Stage::Ended(_))) {
            if named.get(process).is_some_and(|named| *named != value) {
                return false;
            }
            continue;
        }
        named.insert(process, value);
        *counts.entry(value).or_default() += 1;
    }
    counts.len() > 1 && counts.len() < counts.values().sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(lines: &[&str]) -> Option<String> {
        let records = lines
            .iter()
            .zip(1..)
            .map(|(line, number)| Record::of_json(line.as_bytes(), number).expect("a record"));
        let records: Vec<Record> = records.collect();
        let given = FieldNames::default();
        possible_key(&Layout::of(&records, &given).expect("a layout"), &given, &records)
    }

    fn lines(fields: [&str; 6]) -> Vec<String> {
        let line = |(place, field): (usize, &&str)| {
            let kind = ["invoke", "ok"][place % 2];
            format!(
                r#"{{"time":{place},"type":"{kind}","process":0,"f":"write","value":{place}{field}}}"#
            )
        };
        fields.iter().enumerate().map(line).collect()
    }

    #[test]
    fn a_field_that_operations_share_may_be_the_key() {
        let found = |fields| found(&lines(fields).iter().map(String::as_str).collect::<Vec<_>>());
        let (tea, rum) = (r#","sku":"tea""#, r#","sku":"rum""#);
        assert_eq!(found([tea, tea, rum, rum, tea, tea]).as_deref(), Some("sku"));
        assert_eq!(found([tea, "", rum, "", tea, ""]).as_deref(), Some("sku"));
        // No key: a completion differs, an invocation lacks the field, or values are all equal or
        // unique.
        assert_eq!(found([tea, rum, rum, rum, tea, tea]), None);
        assert_eq!(found([tea, tea, rum, rum, "", ""]), None);
        assert_eq!(found([tea, tea, tea, tea, tea, tea]), None);
        let [one, two, three] = [r#","n":1"#, r#","n":2"#, r#","n":3"#];
        assert_eq!(found([one, one, two, two, three, three]), None);
        let (one, two) = (r#","attempt":1"#, r#","attempt":2"#);
        assert_eq!(found([one, one, two, two, one, one]), None);
    }
}

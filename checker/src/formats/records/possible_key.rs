//! Detects an unrecognised field that may be the key, such as `sku` or `account`. If the file has a
//! key already, the field may be part of a composite key, as `table` is.

use std::collections::BTreeMap;

use super::layout::FieldLayout;
use super::mapping::FieldMapping;
use super::record::{RawRecord, unquote};
use super::roles::{FieldRole, normalize_name};
use super::synonyms::EventPhase;

/// Words that mark a field as metadata about the request, client or log line. A field whose name
/// contains one is never suggested as the key.
const METADATA_NAMES: [&str; 20] = [
    "latency", "duration", "elapsed", "attempt", "retry", "retries", "version", "revision", "seq",
    "offset", "level", "logger", "message", "comment", "trace", "span", "region", "zone",
    "address", "port",
];

/// Returns an unrecognised field that looks like the operations' key, or like part of it.
///
/// Such a field is present in every invocation, and its values repeat across operations. A
/// completion either omits it or has the same value as its invocation.
pub(super) fn find_possible_key(
    layout: &FieldLayout,
    mapping: &FieldMapping,
    sample: &[RawRecord],
) -> Option<String> {
    let is_txn = |record: &RawRecord| {
        layout.get(record, FieldRole::Value).is_some_and(|value| value.starts_with("[["))
    };
    if layout.ignored.is_empty() || sample.iter().any(is_txn) {
        return None;
    }
    let mut unrecognized = layout.ignored.iter().filter(|name| mapping.role(name).is_none());
    unrecognized
        .find(|name| {
            may_be_key_field(name, layout, sample) && differs_for_same_key(name, layout, sample)
        })
        .cloned()
}

/// Returns whether two records in `sample` have the same key but different values in `field`.
fn differs_for_same_key(field: &str, layout: &FieldLayout, sample: &[RawRecord]) -> bool {
    let mut seen: BTreeMap<String, &str> = BTreeMap::new();
    sample.iter().any(|record| {
        let Some(value) = record.get(field) else { return false };
        let key = layout.key(record).unwrap_or_default();
        *seen.entry(key).or_insert(value) != value
    })
}

/// Returns whether a field name describes the request, the client or the log line.
pub(super) fn is_metadata_name(name: &str) -> bool {
    let plain = normalize_name(name.rsplit('.').next().unwrap_or(name));
    METADATA_NAMES.iter().any(|other| plain.contains(other))
}

fn may_be_key_field(name: &str, layout: &FieldLayout, sample: &[RawRecord]) -> bool {
    if is_metadata_name(name) {
        return false;
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    // The field's value in each process's latest invocation.
    let mut last_values: BTreeMap<&str, &str> = BTreeMap::new();
    for record in sample {
        let process = layout.get(record, FieldRole::Process).unwrap_or_default();
        let Some(value) = record.get(name).filter(|value| *value != "null") else {
            // A completion may omit the value that its invocation had.
            if last_values.contains_key(process) && layout.has_role(FieldRole::Type) {
                continue;
            }
            return false;
        };
        let is_name = value.starts_with(['"', '{', '[']) || value.parse::<i64>().is_ok();
        if !is_name {
            return false;
        }
        let stage = layout
            .get(record, FieldRole::Type)
            .map(unquote)
            .and_then(|word| EventPhase::from_synonym(&word));
        if matches!(stage, Some(EventPhase::Returned | EventPhase::Completed(_))) {
            if last_values.get(process).is_some_and(|last_values| *last_values != value) {
                return false;
            }
            continue;
        }
        last_values.insert(process, value);
        *counts.entry(value).or_default() += 1;
    }
    counts.len() > 1 && counts.len() < counts.values().sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detect(lines: &[&str]) -> Option<String> {
        let records = lines
            .iter()
            .zip(1..)
            .map(|(line, number)| RawRecord::from_json(line.as_bytes(), number).expect("a record"));
        let records: Vec<RawRecord> = records.collect();
        let mapping = FieldMapping::default();
        find_possible_key(
            &FieldLayout::infer(&records, &mapping).expect("a layout"),
            &mapping,
            &records,
        )
    }

    fn event_lines(fields: [&str; 6]) -> Vec<String> {
        let line = |(index, field): (usize, &&str)| {
            let kind = ["invoke", "ok"][index % 2];
            format!(
                r#"{{"time":{index},"type":"{kind}","process":0,"f":"write","value":{index}{field}}}"#
            )
        };
        fields.iter().enumerate().map(line).collect()
    }

    #[test]
    fn a_field_that_operations_share_may_be_the_key() {
        let found =
            |fields| detect(&event_lines(fields).iter().map(String::as_str).collect::<Vec<_>>());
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

//! Turns a transaction's sets of reads and writes, as in `"reads":{"x":1},"writes":{"y":2}`, into its
//! steps.
//!
//! The sets do not say which came first. A read precedes the writes, unless it returned the
//! transaction's own write.

use serde::Deserialize;
use serde_json::value::RawValue;
use squall_history::extra_fields::object_fields;

use super::mapping::FieldMapping;
use super::record::{RawRecord, unquote};
use super::roles::FieldRole;
use super::step_objects::step_value_to_json;

const READS: [&str; 4] = ["read", "reads", "read_set", "readSet"];
const WRITES: [&str; 4] = ["write", "writes", "write_set", "writeSet"];

/// A key and a value, both as JSON.
type AccessJson = (String, String);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccessEntry<'j> {
    #[serde(borrow)]
    key: &'j RawValue,
    #[serde(borrow)]
    value: &'j RawValue,
}

fn is_set(name: &str) -> bool {
    READS.contains(&name) || WRITES.contains(&name)
}

/// Returns `None` unless the set is missing, an object, a list of keys with values, or a text such as
/// `x=1;y=2`.
fn parse_set(record: &RawRecord, names: [&str; 4]) -> Option<Vec<AccessJson>> {
    let json = names.into_iter().find_map(|name| record.get(name)).filter(|it| *it != "null");
    if let Some(text) = json.filter(|it| it.starts_with('"')).map(unquote) {
        let parse = |entry: &str| {
            let (key, value) = entry.split_once('=')?;
            Some((serde_json::Value::from(key).to_string(), step_value_to_json(value)))
        };
        return text.split([';', ',', ' ', '|']).filter(|it| !it.is_empty()).map(parse).collect();
    }
    if let Some(list) = json.filter(|it| it.starts_with('[')) {
        let entries: Vec<AccessEntry<'_>> = serde_json::from_str(list).ok()?;
        return Some(
            entries.iter().map(|it| (it.key.get().to_owned(), it.value.get().to_owned())).collect(),
        );
    }
    let entries = object_fields(json.unwrap_or("{}").as_bytes()).ok()?;
    let accesses = entries.iter().map(|(key, value)| {
        (serde_json::Value::from(key.as_str()).to_string(), value.get().to_owned())
    });
    Some(accesses.collect())
}

/// Returns `record` as a `txn`, if it is a client's record with such sets and no function.
pub(super) fn with_steps(record: &RawRecord, mapping: &FieldMapping) -> Option<RawRecord> {
    let n_sets = record.fields.iter().filter(|it| is_set(&it.0)).count();
    if n_sets == 0 || mapping.keeps_operations_verbatim() {
        return None;
    }
    let role_of = |name: &str| mapping.role(name).or(FieldRole::from_field_name(name));
    let has_role = |role| record.fields.iter().any(|it| role_of(&it.0) == Some(role));
    let is_mapped = record.fields.iter().any(|it| is_set(&it.0) && mapping.role(&it.0).is_some());
    if is_mapped
        || has_role(FieldRole::F)
        || has_role(FieldRole::Value)
        || n_sets == 1 && !has_role(FieldRole::Process)
    {
        return None;
    }
    let writes = parse_set(record, WRITES)?;
    let (own, foreign): (Vec<AccessJson>, Vec<AccessJson>) =
        parse_set(record, READS)?.into_iter().partition(|read| writes.contains(read));
    let mut steps = Vec::new();
    for (function, accesses) in [("r", foreign), ("w", writes), ("r", own)] {
        steps.extend(accesses.iter().map(|(key, value)| format!("[\"{function}\",{key},{value}]")));
    }
    let mut record = RawRecord { needs_general_reader: true, ..record.clone() };
    record.fields.retain(|it| !is_set(&it.0));
    record.fields.push(("f".to_owned(), "\"txn\"".to_owned()));
    record.fields.push(("value".to_owned(), format!("[{}]", steps.join(","))));
    Some(record)
}

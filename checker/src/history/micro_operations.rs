//! Parses the value of a transaction, which is a list of micro-operations `[f, key, value]` as in
//! Jepsen and Elle. All functions work on JSON text and borrow from it.

use serde_json::value::RawValue;

use super::value_text::name_of;

/// The function of a micro-operation in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Read,
    Write,
    Append,
    Delete,
    /// Increments the key by a number.
    Add,
}

impl Part {
    /// Parses a function name given as JSON text, such as `"r"` or `":append"`.
    pub(crate) fn of(f: &str) -> Option<Part> {
        const NAMES: [(Part, &[&str]); 5] = [
            (Part::Read, &["r", "read", "get"]),
            (Part::Write, &["w", "write", "put"]),
            (Part::Append, &["append"]),
            (Part::Delete, &["delete", "del", "remove", "d"]),
            (Part::Add, &["inc", "incr", "increment"]),
        ];
        let name = name_of(f)?;
        let is_it = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
        NAMES.into_iter().find_map(|(part, names)| is_it(names).then_some(part))
    }
}

/// Returns whether a transaction's result contains a read, or an increment that returned a value.
pub(crate) fn has_read(seen: &str) -> bool {
    let is_read = |[f, _, value]: &[&str; 3]| match Part::of(f) {
        Some(Part::Read) => true,
        Some(Part::Add) => *value != "null",
        _ => false,
    };
    parts(seen).unwrap_or_default().iter().any(is_read)
}

/// Returns the keys that a transaction reads if `reads` is set, otherwise the keys that it changes.
pub(crate) fn keys_of(json: &str, read: bool) -> Vec<String> {
    let parts = parts(json).unwrap_or_default().into_iter();
    let wanted = parts.filter(|[f, ..]| (Part::of(f) == Some(Part::Read)) == read);
    wanted.map(|[_, key, _]| key.trim_matches('"').to_owned()).collect()
}

/// Parses a transaction into `[f key value]` triples of JSON text. Returns `None` for a value of
/// another shape, or if a function is unknown.
pub(crate) fn parts(json: &str) -> Option<Vec<[&str; 3]>> {
    let parts = steps(json).filter(|_| json.starts_with("[["))?;
    (!parts.is_empty() && parts.iter().all(|[f, ..]| Part::of(f).is_some())).then_some(parts)
}

/// Parses a transaction into `[f key value]` triples, accepting unknown functions. A missing key or
/// value becomes null, and items after the value are dropped.
pub(crate) fn steps(json: &str) -> Option<Vec<[&str; 3]>> {
    let items: Vec<Vec<&RawValue>> = serde_json::from_str(json).ok()?;
    items.into_iter().map(step).collect()
}

fn step(items: Vec<&RawValue>) -> Option<[&str; 3]> {
    let mut step = ["null"; 3];
    for (text, item) in step.iter_mut().zip(items) {
        *text = item.get();
    }
    name_of(step[0]).is_some().then_some(step)
}

/// Returns whether a write or append completed with a different value than it was invoked with. An
/// invocation with null takes its value from the completion, so it never differs.
pub(crate) fn is_answered_otherwise(asked: [&str; 3], answered: [&str; 3]) -> bool {
    asked[2] != answered[2]
        && asked[..2] == answered[..2]
        && asked[2] != "null"
        && matches!(Part::of(asked[0]), Some(Part::Write | Part::Append))
}

//! Parses the value of a transaction, which is a list of micro-operations `[f, key, value]` as in
//! Jepsen and Elle. All functions work on JSON text and borrow from it.

use serde_json::value::RawValue;

use super::value_text::name_of;

/// What a part of a transaction does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Read,
    Write,
    Append,
    Delete,
    /// Adds a number.
    Add,
}

impl Part {
    /// The part with this function, as JSON text.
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

/// Whether a transaction that saw this has read something. An increment tells what it left.
pub(crate) fn has_read(seen: &str) -> bool {
    let is_read = |[f, _, value]: &[&str; 3]| match Part::of(f) {
        Some(Part::Read) => true,
        Some(Part::Add) => *value != "null",
        _ => false,
    };
    parts(seen).unwrap_or_default().iter().any(is_read)
}

/// The keys that a transaction reads, or those that it changes.
pub(crate) fn keys_of(json: &str, read: bool) -> Vec<String> {
    let parts = parts(json).unwrap_or_default().into_iter();
    let wanted = parts.filter(|[f, ..]| (Part::of(f) == Some(Part::Read)) == read);
    wanted.map(|[_, key, _]| key.trim_matches('"').to_owned()).collect()
}

/// The parts of a transaction, `[f key value]` each, as JSON text; `None` for a value of another
/// shape.
pub(crate) fn parts(json: &str) -> Option<Vec<[&str; 3]>> {
    let parts = steps(json).filter(|_| json.starts_with("[["))?;
    (!parts.is_empty() && parts.iter().all(|[f, ..]| Part::of(f).is_some())).then_some(parts)
}

/// The same, whatever the parts do. A key or a value that is missing is null, and what follows the
/// value is left out.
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

/// Whether an answer is that to this write or append, and has another value in it. A request without
/// a value leaves it to the answer.
pub(crate) fn is_answered_otherwise(asked: [&str; 3], answered: [&str; 3]) -> bool {
    asked[2] != answered[2]
        && asked[..2] == answered[..2]
        && asked[2] != "null"
        && matches!(Part::of(asked[0]), Some(Part::Write | Part::Append))
}

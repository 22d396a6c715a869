//! Parses the value of a transaction, which is a list of micro-operations `[f, key, value]` as in
//! Jepsen and Elle. All functions work on valid JSON text and borrow from it.

use super::list_items::ListItems;
use super::value_text::unquote_name;

/// The function of an SQL transaction, whose value lists statements instead (docs/sql.md).
pub const SQL_FUNCTION: &str = "sql";

/// Returns whether `value`, which is canonical JSON, looks like a list of SQL statements.
pub fn lists_statements(value: &str) -> bool {
    value.starts_with("[{\"f\":")
}

/// The function of a micro-operation in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MicroOpKind {
    /// Reads the key.
    Read,
    /// Replaces the key's value.
    Write,
    /// Appends an element to the key's list.
    Append,
    /// Removes the key.
    Delete,
    /// Increments the key by a number.
    Add,
}

impl MicroOpKind {
    /// Parses a function name given as JSON text, such as `"r"` or `":append"`.
    pub fn from_json(f: &str) -> Option<MicroOpKind> {
        const NAMES: [(MicroOpKind, &[&str]); 5] = [
            (MicroOpKind::Read, &["r", "read", "get"]),
            (MicroOpKind::Write, &["w", "write", "put"]),
            (MicroOpKind::Append, &["append"]),
            (MicroOpKind::Delete, &["delete", "del", "remove", "d"]),
            (MicroOpKind::Add, &["inc", "incr", "increment"]),
        ];
        let name = unquote_name(f)?;
        let has_name = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
        NAMES.into_iter().find_map(|(part, names)| has_name(names).then_some(part))
    }
}

/// Returns whether a transaction's result contains a read, or an increment that returned a value.
pub fn contains_read(result_json: &str) -> bool {
    let is_read = |[f, _, value]: &[&str; 3]| match MicroOpKind::from_json(f) {
        Some(MicroOpKind::Read) => true,
        Some(MicroOpKind::Add) => *value != "null",
        _ => false,
    };
    parse_known_micro_ops(result_json).unwrap_or_default().iter().any(is_read)
}

/// Parses a transaction into `[f key value]` triples of JSON text. Returns `None` for a value of
/// another shape, or if a function is unknown.
pub fn parse_known_micro_ops(json: &str) -> Option<Vec<[&str; 3]>> {
    if !json.starts_with("[[") {
        return None;
    }
    let parts = parse_micro_ops(json)?;
    (!parts.is_empty() && parts.iter().all(|[f, ..]| MicroOpKind::from_json(f).is_some()))
        .then_some(parts)
}

/// Parses a transaction into `[f key value]` triples, accepting unknown functions. A missing key or
/// value becomes null, and items after the value are dropped.
pub fn parse_micro_ops(json: &str) -> Option<Vec<[&str; 3]>> {
    let mut items = ListItems::new(json)?;
    let mut steps = Vec::new();
    while !items.is_at_end() {
        let step: [&str; 3] = items.next_list()?;
        unquote_name(step[0])?;
        steps.push(step);
    }
    Some(steps)
}

/// Returns whether a write or append micro-operation has a different value in its completion than
/// in its invocation. Both are `[f, key, value]` as JSON text. An invoked value of `null` is a
/// placeholder that matches any value.
pub fn write_value_differs(invoked: [&str; 3], completed: [&str; 3]) -> bool {
    invoked[2] != completed[2]
        && invoked[..2] == completed[..2]
        && invoked[2] != "null"
        && matches!(
            MicroOpKind::from_json(invoked[0]),
            Some(MicroOpKind::Write | MicroOpKind::Append)
        )
}

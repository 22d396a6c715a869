//! Splits the rows of a table into cells, and converts those to JSON.

use std::borrow::Cow;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::text::float_to_integer;

/// Joins the lines of a row whose quoted cell contains line breaks.
pub(super) struct RowJoiner {
    separator: char,
    /// The first line and the text of the row that is still in a quoted cell.
    open: Option<(u64, String)>,
}

impl RowJoiner {
    pub(super) fn new(separator: char) -> RowJoiner {
        RowJoiner { separator, open: None }
    }

    /// Adds a line. If it ends a row, returns that row's first line and its text.
    pub(super) fn push<'t>(&mut self, line: u64, text: &'t str) -> Option<(u64, Cow<'t, str>)> {
        if self.open.is_none() && (!text.contains('"') || text.starts_with("# ")) {
            return Some((line, text.into()));
        }
        let (is_open, row) = match self.open.take() {
            Some((first, row)) => {
                let is_open = split_cells(&format!("\"{text}"), self.separator).1;
                (is_open, (first, row + "\n" + text))
            }
            None => (split_cells(text, self.separator).1, (line, text.to_owned())),
        };
        if is_open {
            self.open = Some(row);
            return None;
        }
        Some((row.0, row.1.into()))
    }

    /// Returns the first line and the length of a row whose quoted cell was never closed.
    pub(super) fn unfinished(self) -> Option<(u64, usize)> {
        self.open.map(|(line, row)| (line, row.len()))
    }
}

/// Splits a row into cells. Also returns whether the row ends inside quotes.
pub(super) fn split_cells(row: &str, separator: char) -> (Vec<String>, bool) {
    let mut cells = Vec::new();
    let in_quotes = for_each_cell(row, separator, |cell| cells.push(cell.trim().to_owned()));
    (cells, in_quotes)
}

/// Visits the cells of a row, and returns whether it ends inside quotes. A quoted cell may contain the
/// separator, and `""` for a quote, and keeps its white space.
pub(super) fn for_each_cell(row: &str, separator: char, mut visit: impl FnMut(&str)) -> bool {
    if separator == ' ' {
        row.split_whitespace().for_each(visit);
        return false;
    }
    // Markdown has a bar at both ends of a row. Elsewhere, a bar at one end borders an empty cell.
    let framed = || row.trim().strip_prefix('|')?.strip_suffix('|');
    let mut rest = if separator == '|' { framed().unwrap_or(row) } else { row };
    let end_of =
        |text: &str| text.bytes().position(|it| char::from(it) == separator).unwrap_or(text.len());
    let mut quoted = String::new();
    loop {
        let mut end = end_of(rest);
        let cell = rest[..end].trim_ascii();
        if cell.starts_with('"') {
            quoted.clear();
            rest = rest.trim_ascii_start();
            while let Some(inner) = rest.strip_prefix('"') {
                let Some((part, after)) = inner.split_once('"') else {
                    visit(&(quoted + inner));
                    return true;
                };
                quoted.push_str(part);
                quoted.extend(after.starts_with('"').then_some('"'));
                rest = after;
            }
            end = end_of(rest);
            quoted.push_str(rest[..end].trim_ascii_end());
            visit(&quoted);
        } else {
            visit(cell);
        }
        let Some(next) = rest.get(end + 1..) else { return false };
        rest = next;
    }
}

/// Converts a cell to JSON text, keeping numbers, arrays and objects and quoting anything else.
/// Returns `None` for an empty cell or a spreadsheet placeholder such as `#N/A`.
pub(crate) fn cell_to_json(cell: &str) -> Option<String> {
    let mut json = String::new();
    push_cell(cell, &mut json);
    Some(json).filter(|it| !it.is_empty())
}

pub(super) fn push_cell(cell: &str, json: &mut String) {
    // redis-cli names the type of a number.
    let cell = cell.strip_prefix("(integer) ").unwrap_or(cell);
    let Some(inner) = unwrap_printed_value(cell) else { return push_plain_cell(cell, json) };
    if let Ok(text) = serde_json::from_str::<String>(inner) {
        push_string(&text, json);
    } else if inner != "()" {
        push_plain_cell(inner, json);
    }
}

fn push_plain_cell(cell: &str, json: &mut String) {
    let is_number =
        cell.starts_with(|it: char| it == '-' || it.is_ascii_digit()) && !cell.contains(':');
    match cell {
        _ if is_number && !cell.starts_with('0') && cell.bytes().all(|it| it.is_ascii_digit()) => {
            json.push_str(cell)
        }
        "" | "NaN" | "nan" | "n/a" | "N/A" | "NA" | "#N/A" => {}
        _ if cell.starts_with('#')
            && cell.ends_with(['!', '?'])
            && !cell.contains(char::is_lowercase) => {}
        "null" | "NULL" | "nil" | "None" | "Optional.empty" | "\\N" => json.push_str("null"),
        "set()" => json.push_str("[]"),
        "true" | "True" | "TRUE" => json.push_str("true"),
        "false" | "False" | "FALSE" => json.push_str("false"),
        _ if !is_number && !cell.starts_with(['[', '{']) => push_string(cell, json),
        _ => match float_to_integer(cell.as_bytes()) {
            Some(integer) => json.push_str(&integer),
            None if serde_json::from_str::<&RawValue>(cell).is_ok() => json.push_str(cell),
            None => match python_collection_to_json(cell).or_else(|| go_slice_to_json(cell)) {
                Some(list) => json.push_str(&list),
                None => push_string(cell, json),
            },
        },
    }
}

/// Returns the value in an optional or a successful result, as Java and Rust print them.
fn unwrap_printed_value(cell: &str) -> Option<&str> {
    const WRAPPERS: [(&str, char); 3] = [("Optional[", ']'), ("Some(", ')'), ("Ok(", ')')];
    let mut inner = cell;
    while let Some(next) =
        WRAPPERS.iter().find_map(|(open, close)| inner.strip_suffix(*close)?.strip_prefix(open))
    {
        inner = next;
    }
    (inner.len() < cell.len()).then_some(inner)
}

/// Converts a JSON string that holds such a printed result, as `"Ok(Some(2))"` does.
pub(super) fn printed_result_to_json(json: &str) -> Option<String> {
    if !json.ends_with(")\"") && !json.ends_with("]\"") {
        return None;
    }
    let text: String = serde_json::from_str(json).ok()?;
    unwrap_printed_value(&text)?;
    Some(cell_to_json(&text).unwrap_or_else(|| "null".to_owned()))
}

/// Converts a list, a dictionary or a set as Python prints it, such as `['a', 'b']` or `{1, 2}`.
fn python_collection_to_json(cell: &str) -> Option<String> {
    if !cell.starts_with(['[', '{']) || cell.contains(['"', '\\']) {
        return None;
    }
    let is_json = |text: &String| serde_json::from_str::<&RawValue>(text).is_ok();
    let json = cell.replace('\'', "\"");
    if is_json(&json) {
        return Some(json);
    }
    let members = json.strip_prefix('{')?.strip_suffix('}')?;
    Some(format!("[{members}]")).filter(is_json)
}

/// Converts a slice of integers as Go prints it, such as `[1 2]`.
pub(super) fn go_slice_to_json(cell: &str) -> Option<String> {
    let items = cell.strip_prefix('[')?.strip_suffix(']')?.split_whitespace();
    let numbers: Vec<i64> = items.map(|it| it.parse().ok()).collect::<Option<_>>()?;
    Some(Value::from(numbers).to_string())
}

pub(super) fn push_string(text: &str, json: &mut String) {
    if text.bytes().any(|it| matches!(it, b'"' | b'\\' | 0..b' ')) {
        json.push_str(&Value::from(text).to_string());
    } else {
        json.push('"');
        json.push_str(text);
        json.push('"');
    }
}

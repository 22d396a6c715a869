//! Tests the history formats: what each reader accepts and rejects, and that exports round-trip.

mod edn;
mod encodings;
mod export;
mod fuzz;
mod json_layouts;
mod operation_lines;
mod peers;
mod porcupine;

use super::{ImportedHistory, ReadOptions, read};

/// Reads `text`, detecting its format.
fn import(text: &str) -> ImportedHistory {
    read(text.as_bytes(), &ReadOptions::default()).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Returns the error message for an invalid file.
fn read_error(text: &str) -> String {
    read(text.as_bytes(), &ReadOptions::default()).expect_err("the file is broken").to_string()
}

/// Formats each operation as `process f key argument observed outcome`.
fn describe_operations(import: &ImportedHistory) -> Vec<String> {
    let history = &import.history;
    let value = |value| history.value(value).into_owned();
    let each = history.operations.iter().map(|operation| {
        format!(
            "{} {} {} {} {} {:?}",
            operation.process,
            history.function(operation),
            history.key(operation).unwrap_or("-"),
            value(operation.argument),
            operation.observed().map_or_else(|| "-".into(), value),
            operation.outcome
        )
    });
    each.collect()
}

//! Two laws about the fields of a file: a new column that changes the meaning of some rows never leaves
//! a wrong verdict, and the layout never changes a verdict.

use std::collections::BTreeMap;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use squall_checker::verdict::Verdict::{self, Invalid, Unknown, Valid};

use super::recording::RecordedRows;
use super::{TypedOptions, check, verdict_after_printed_option};
use crate::oracle::{OracleOutcome, SoundnessAction, is_linearizable_with};

type RowCells = BTreeMap<String, Value>;

const LAYOUTS: [&str; 6] = ["json", "array", "edn", "logfmt", ",", "\t"];
const COLUMN_NAMES: [&str; 8] =
    ["as_of", "acks", "column", "dry", "consistency", "mode", "shard", "attempt"];

/// Gives each operation a client of its own, so that only the times order them.
fn to_cells(rows: &RecordedRows, rng: &mut ChaCha8Rng) -> Vec<RowCells> {
    let status_field = ["status", "outcome"].choose(rng).expect("a name");
    let cells = rows.operations.iter().zip(&rows.exact_times_ns).enumerate();
    let cells = cells.map(|(client, (operation, [start, end]))| {
        let (op, key, value) = match operation.action {
            SoundnessAction::Write(key, 0) => ("delete", key, 0),
            SoundnessAction::Write(key, value) => ("write", key, value),
            SoundnessAction::Read(key, value) => ("read", key, value),
            _ => unreachable!("the store has only registers"),
        };
        let status = if operation.outcome == OracleOutcome::Completed { "ok" } else { "timeout" };
        let row = json!({
            "client": client, "op": op, "key": format!("k{key}"), "start": start + 1, "end": end + 1,
            "value": if value == 0 { Value::Null } else { json!(value) }, *status_field: status,
        });
        serde_json::from_value(row).expect("an object")
    });
    cells.collect()
}

fn write(rows: &[RowCells], layout: &str) -> String {
    let join = |row: &RowCells, separator, cell: fn(&str, &Value) -> String| {
        Vec::from_iter(row.iter().map(|(name, value)| cell(name, value))).join(separator)
    };
    let lines = rows.iter().map(|row| match layout {
        "json" | "array" => json!(row).to_string(),
        "edn" => {
            let fields = join(row, " ", |name, value| format!(":{name} {value}"));
            format!("{{{}}}", fields.replace(" null", " nil"))
        }
        "logfmt" => join(row, " ", |name, value| format!("{name}={value}")),
        _ => join(row, layout, |_, value| value.to_string().replace("null", "").replace('"', "")),
    });
    let lines = Vec::from_iter(lines);
    match layout {
        "array" => format!("[{}]\n", lines.join(",\n")),
        "," | "\t" => {
            let header = join(&rows[0], layout, |name, _| name.to_owned());
            format!("{header}\n{}\n", lines.join("\n"))
        }
        _ => lines.join("\n") + "\n",
    }
}

/// Returns the verdict on which all layouts must agree. A refusal counts as unknown.
fn verdict_in_all_layouts(rows: &[RowCells]) -> Verdict {
    let verdicts = LAYOUTS.map(|layout| match TypedOptions::default().read(&write(rows, layout)) {
        Ok(file) => check(&file, "").verdict,
        Err(_) => Unknown,
    });
    assert!(verdicts.iter().all(|it| *it == verdicts[0]), "{verdicts:?}\n{}", write(rows, ","));
    verdicts[0]
}

#[test]
fn the_layout_never_changes_a_verdict() {
    let mut verdicts = Vec::new();
    for seed in 0..100 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let rows = RecordedRows::generate(rng);
        let verdict = verdict_in_all_layouts(&to_cells(&rows, rng));
        assert!(!rows.is_correct || verdict != Invalid, "seed {seed}");
        verdicts.push(verdict);
    }
    assert!(verdicts.contains(&Valid) && verdicts.contains(&Invalid));
}

/// The column says that some operations do not count, as for a dry run or a read of the past.
#[test]
fn a_column_that_changes_the_meaning_of_rows_never_leaves_a_wrong_verdict() {
    let mut n_changed = 0;
    for seed in 0..100 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let rows = RecordedRows::generate(rng);
        let mut cells = to_cells(&rows, rng);
        let name = COLUMN_NAMES.choose(rng).expect("a name");
        let spellings = [json!([null, 12]), json!([false, true]), json!(["a", "b"]), json!([1, 0])];
        let spelling = spellings.choose(rng).expect("a spelling");
        let first_marked = rng.random_range(1..cells.len());
        let mut counted = Vec::new();
        for (index, row) in cells.iter_mut().enumerate() {
            let is_marked = index == first_marked || index > first_marked && rng.random_bool(0.3);
            row.insert((*name).to_owned(), spelling[usize::from(is_marked)].clone());
            if !is_marked {
                let mut operation = rows.operations[index].clone();
                [operation.invoked_ns, operation.returned_ns] = rows.exact_times_ns[index];
                counted.push(operation);
            }
        }
        let is_valid = is_linearizable_with(&counted, |_, _| false);
        n_changed += usize::from(is_valid != rows.is_correct);
        let wrong = if is_valid { Invalid } else { Valid };
        assert_ne!(verdict_in_all_layouts(&cells), wrong, "{}", write(&cells, ","));
    }
    assert!(n_changed > 10, "the column changed only {n_changed} verdicts");
}

/// The marked operations are writes that had no effect, or reads of the past.
#[test]
fn the_printed_option_reads_a_column_that_cancels_rows() {
    let columns = [
        ("committed", "write", json!(["Y", "N"])),
        ("applied", "write", json!([true, false])),
        ("dry_run", "write", json!([false, true])),
        ("rolledBack", "write", json!([null, 1])),
        ("took_effect", "write", json!([true, false])),
        ("deduplicated", "write", json!([false, true])),
        ("note", "write", json!([null, "rolled_back"])),
        ("as_of", "read", json!([null, 12])),
    ];
    let mut n_changed = 0;
    for seed in 0..100 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let rows = RecordedRows::generate(rng);
        let mut cells = to_cells(&rows, rng);
        let (name, function, spelling) = columns.choose(rng).expect("a column");
        let mut counted = Vec::new();
        let mut n_candidates = 0;
        for (index, row) in cells.iter_mut().enumerate() {
            let mut operation = rows.operations[index].clone();
            let is_candidate =
                row["op"] == *function && operation.outcome == OracleOutcome::Completed;
            n_candidates += usize::from(is_candidate);
            let is_marked = is_candidate && n_candidates.is_multiple_of(2);
            row.insert((*name).to_owned(), spelling[usize::from(is_marked)].clone());
            if !is_marked {
                [operation.invoked_ns, operation.returned_ns] = rows.exact_times_ns[index];
                counted.push(operation);
            }
        }
        let is_valid = is_linearizable_with(&counted, |_, _| false);
        n_changed += usize::from(is_valid != rows.is_correct);
        let text = write(&cells, LAYOUTS.choose(rng).expect("a layout"));
        let expected = if is_valid { [Valid, Verdict::Vacuous] } else { [Invalid; 2] };
        assert!(expected.contains(&verdict_after_printed_option(&text)), "seed {seed}\n{text}");
    }
    assert!(n_changed > 10, "the column changed only {n_changed} verdicts");
}

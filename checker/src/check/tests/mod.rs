//! Tests that each check rule passes and fails when it should, and how verdicts combine, on small
//! purpose-built histories.

mod crashes;
mod drivers;
mod dropped_keys;
mod evidence;
mod excuses;
mod field_names;
mod fixture;
mod format_invariance;
mod guesses;
mod interpretation;
mod key_value;
mod key_value_oracle;
mod late_fields;
mod logs;
mod merge;
mod mixed;
mod raft;
mod reading;
mod renamed_fields;
mod results;
mod roles;
mod rules;
mod serving;
mod times;
mod traces;
mod unknown_functions;
mod unknown_parts;
mod update_fields;
mod vacuity;
mod wrapped;

use fixture::RunHistoryFixture;

use super::{CheckOptions, CheckResult, NodeTraceAvailability, Remedy, check_history};
use crate::files::check_interpretations;
use crate::formats::{FieldMapping, ReadOptions, read_interpretations};
use crate::history::History;
use crate::trace::NodeTraces;
use crate::transactions::IsolationLevel;

fn check_run(run: &RunHistoryFixture) -> CheckResult {
    check_history(
        &History::read(run.to_json_lines().as_bytes()).unwrap(),
        NodeTraceAvailability::AtHand(&NodeTraces::default()),
    )
}

/// Checks an external history file, read with the given `--fields` value.
fn check_file(file: &[u8], fields: &str) -> Result<CheckResult, String> {
    check_file_with(file, fields.parse()?, None)
}

fn check_file_with(
    file: &[u8],
    fields: FieldMapping,
    level: Option<IsolationLevel>,
) -> Result<CheckResult, String> {
    let check_options = CheckOptions { model: fields.model(), ..CheckOptions::default() };
    let options = ReadOptions { fields, ..ReadOptions::default() };
    let read =
        read_interpretations(file, None, &options, None).map_err(|error| error.to_string())?;
    Ok(check_interpretations(
        &read.interpretations,
        NodeTraceAvailability::Missing,
        &check_options,
        level,
    ))
}

/// Returns the valid run with `change` applied to it.
fn valid_run_with(change: impl FnOnce(&mut RunHistoryFixture)) -> RunHistoryFixture {
    let mut run = RunHistoryFixture::valid();
    change(&mut run);
    run
}

/// Returns the `--fields` value of the command that `result` offers, in the form that messages have.
fn offered_option(result: &CheckResult) -> String {
    match result.most_severe_finding().and_then(|it| it.remedy.as_ref()) {
        Some(Remedy::MapFields(items, _)) => format!("`--fields {items}`"),
        _ => String::new(),
    }
}

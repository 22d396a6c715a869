//! Reads the `[usual]` table of a cluster file as [`RunOptions`].
//!
//! This goes through clap's description of the options, so a new option of `squall run` works in
//! `[usual]` without any change here.

use std::any::TypeId;
use std::path::Path;

use clap::{Arg, ArgAction};
use serde_json::{Value, json};

use super::run_options::{RunOptions, definition};
use crate::stores::BUILT_IN_HEADING;
use crate::stores::cluster_file::{ClusterFile, option_values};
use crate::support::codec;
use crate::support::spelling::{did_you_mean, near_miss};

/// Options that a file must not set, because they decide what a run reads, writes or disturbs.
const COMMAND_LINE_ONLY: [&str; 4] = ["live", "out", "plan", "scenario"];

/// The names that `--help` gives to values that may be paths.
const PATH_VALUE_NAMES: [&str; 3] = ["FILE", "PATH", "SHAPE"];

/// Returns the options that `[usual]` may set, each with the name of its field.
fn options_by_field() -> Vec<(String, Arg)> {
    let field = |it: &Arg| Some((it.get_long()?.replace('-', "_"), it.clone()));
    definition()
        .get_arguments()
        .filter_map(field)
        .filter(|(field, _)| !COMMAND_LINE_ONLY.contains(&&**field))
        .collect()
}

/// Returns whether `[usual]` has a field of this name.
pub(super) fn is_usual_field(field: &str) -> bool {
    options_by_field().iter().any(|(name, _)| name == field)
}

/// Returns the JSON schema of cluster files, with every option of `[usual]`.
pub(crate) fn cluster_file_schema() -> Value {
    let mut schema = ClusterFile::schema();
    let usual = &mut schema["$defs"]["Usual"];
    usual["additionalProperties"] = false.into();
    for (field, option) in options_by_field() {
        let is_built_in = option.get_help_heading() == Some(BUILT_IN_HEADING);
        if is_built_in || usual["properties"].get(&field).is_some() {
            continue;
        }
        let words = option.get_possible_values();
        let words: Vec<&str> = words.iter().map(|word| word.get_name()).collect();
        let mut property = match option.get_action().takes_values() {
            false => json!({ "type": "boolean" }),
            true if !words.is_empty() => json!({ "enum": words }),
            true if option.get_value_parser().type_id() == TypeId::of::<u32>() => {
                json!({ "type": "integer", "minimum": 0 })
            }
            true => json!({ "type": ["string", "integer", "array", "object"] }),
        };
        property["description"] =
            option.get_help().map(ToString::to_string).unwrap_or_default().into();
        usual["properties"][field] = property;
    }
    schema
}

/// Converts a field to arguments. A path is relative to `dir` if it exists there.
fn field_arguments(written: &Value, option: &Arg, dir: &Path) -> Result<Vec<String>, String> {
    let flag = format!("--{}", option.get_long().unwrap_or_default());
    if !option.get_action().takes_values() {
        let is_set = written.as_bool().ok_or("expected `true` or `false`, without quotes")?;
        return Ok(is_set.then_some(flag).into_iter().collect());
    }
    let mut values = option_values(Some(written))?;
    if !matches!(option.get_action(), ArgAction::Append) {
        values = vec![values.join(",")];
    }
    let mut value_names = option.get_value_names().into_iter().flatten();
    let may_be_path = value_names.any(|name| PATH_VALUE_NAMES.contains(&name.as_str()));
    let argument = |value: String| match dir.join(&value) {
        path if may_be_path && path.exists() => format!("{flag}={}", path.display()),
        _ => format!("{flag}={value}"),
    };
    Ok(values.into_iter().map(argument).collect())
}

/// Reads the `[usual]` table of `file`, which is in `dir`.
///
/// # Errors
/// The field that is wrong, and the reason.
pub(super) fn usual_options(
    file: &ClusterFile,
    dir: &Path,
) -> Result<RunOptions, (String, String)> {
    let (table, known) = (codec::to_value(&file.usual), options_by_field());
    let fields: Vec<String> = known.iter().map(|(field, _)| field.clone()).collect();
    if let Some(unknown) = file.usual.options.keys().find(|field| !fields.contains(field)) {
        return Err((unknown.clone(), explain_unknown_field(unknown, &fields)));
    }
    let (mut options, mut arguments) = (RunOptions::default(), Vec::new());
    // An option is defined after those that it requires, so the first error is about the last field.
    for (field, option) in known.iter().filter(|(field, _)| table.get(field).is_some()) {
        let wrong = |why: String| (field.clone(), why);
        arguments.extend(field_arguments(&table[field], option, dir).map_err(wrong)?);
        options = RunOptions::parse(&arguments).map_err(|error| wrong(error.to_string()))?;
        options.check_requirements(&options).map_err(wrong)?;
        options.test.check_for_cluster_file(file).map_err(wrong)?;
    }
    options.test.faults.take_if(|_| !options.test.overlap.is_empty());
    Ok(options)
}

fn explain_unknown_field(field: &str, known: &[String]) -> String {
    if COMMAND_LINE_ONLY.contains(&field) {
        return format!("a file cannot set this option; pass `--{field}` on the command line");
    }
    if ClusterFile::has_top_level_field(field) {
        return "the field does not belong in this table; move it above the first table".into();
    }
    let respelt = field.replace('-', "_");
    let names = || known.iter().map(String::as_str);
    let meant = names().find(|name| *name == respelt).or_else(|| near_miss(field, names()));
    let advice = "; expected one of the options in `squall run --help-all`, with `_` for `-`";
    format!("unknown field `{field}`{}", meant.map_or_else(|| advice.into(), did_you_mean))
}

#[cfg(test)]
mod tests;

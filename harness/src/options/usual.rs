//! Checks the `[usual]` table of a cluster file, and adds its options to a command line.
//!
//! Both steps read clap's description of the options, so a new option of `squall run` works in
//! `[usual]` without any change here.

use std::any::TypeId;
use std::ffi::OsString;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Value, json};

use super::plan::{ParsedRunArgs, PlanArgs, default_system, read_usual_table};
use super::run_mode::RunModeArgs;
use super::upgrade::UpgradeArgs;
use crate::spelling::{did_you_mean, near_miss};
use crate::systems::cluster_file::{ClusterFile, RunDefaults};

/// Options that a file must not set, because they decide what a run reads, writes or disturbs.
const COMMAND_LINE_ONLY: [&str; 3] = ["live", "out", "plan"];

/// Options whose entries the planner merges by name with those of the command line.
const MERGED_OPTIONS: [&str; 2] = ["nodes", "set"];

/// The names that `--help` gives to values that may be paths.
const PATH_VALUE_NAMES: [&str; 3] = ["FILE", "PATH", "SHAPE"];

fn command_of<A: Args>() -> Command {
    A::augment_args(Command::new("run").no_binary_name(true).disable_help_flag(true))
}

/// Returns a command with the options that `[usual]` may set.
fn usual_command() -> Command {
    RunModeArgs::augment_args(command_of::<ParsedRunArgs>())
}

/// Returns the visible options of `command`, each with the name of its field in `[usual]`.
fn options_by_field(command: &Command) -> impl Iterator<Item = (String, &Arg)> {
    let visible = command.get_arguments().filter(|option| !option.is_hide_set());
    visible.filter_map(|option| Some((option.get_long()?.replace('-', "_"), option)))
}

/// Returns whether `[usual]` has a field of this name.
pub(super) fn is_usual_field(field: &str) -> bool {
    options_by_field(&usual_command()).any(|(name, _)| name == field)
}

/// Returns the JSON schema of cluster files, with every option of `[usual]`.
pub(crate) fn cluster_file_schema() -> Value {
    let mut schema = ClusterFile::schema();
    let usual = &mut schema["$defs"]["Usual"];
    usual["additionalProperties"] = false.into();
    let built_in = PlanArgs::flags_of_built_in_systems();
    for (field, option) in options_by_field(&usual_command()) {
        let is_built_in = built_in.iter().any(|flag| Some(&**flag) == option.get_long());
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
fn field_arguments(
    usual: &RunDefaults,
    (field, option): (&str, &Arg),
    dir: &Path,
) -> Result<Vec<OsString>, String> {
    let Some(written) = usual.options.get(field) else { return Ok(Vec::new()) };
    let flag = format!("--{}", field.replace('_', "-"));
    if !option.get_action().takes_values() {
        let is_set = written.as_bool().ok_or("expected `true` or `false`, without quotes")?;
        return Ok(is_set.then(|| flag.into()).into_iter().collect());
    }
    let mut values = usual.option_values(field)?;
    if !matches!(option.get_action(), ArgAction::Append) {
        values = vec![values.join(",")];
    }
    let mut value_names = option.get_value_names().into_iter().flatten();
    let may_be_path = value_names.any(|name| PATH_VALUE_NAMES.contains(&name.as_str()));
    let argument = |value: String| match dir.join(&value) {
        path if may_be_path && path.exists() => format!("{flag}={}", path.display()).into(),
        _ => format!("{flag}={value}").into(),
    };
    Ok(values.into_iter().map(argument).collect())
}

/// Checks the options in `[usual]`.
///
/// # Errors
/// The field that is wrong, and the reason.
pub(super) fn check_usual_table(file: &ClusterFile) -> Result<(), (String, String)> {
    if file.usual.options.is_empty() {
        return Ok(());
    }
    let command = usual_command();
    let fields: Vec<String> = options_by_field(&command).map(|(field, _)| field).collect();
    if let Some(unknown) = file.usual.options.keys().find(|field| !fields.contains(field)) {
        return Err((unknown.clone(), explain_unknown_field(unknown, &fields)));
    }
    let (mut parser, mut arguments) = (command.clone(), Vec::new());
    // An option is defined after those that it requires, so the first error is about the last field.
    for (field, option) in options_by_field(&command) {
        if !file.usual.options.contains_key(&field) {
            continue;
        }
        let wrong = |why: String| (field.clone(), why);
        let more = field_arguments(&file.usual, (&field, option), Path::new(""));
        arguments.extend(more.map_err(wrong)?);
        let parsed = parser.try_get_matches_from_mut(&arguments);
        let plan = parsed.and_then(|matches| PlanArgs::from_arg_matches(&matches));
        let plan = plan.map_err(|error| wrong(first_paragraph(&error)))?;
        plan.check_for_cluster_file(file).map_err(wrong)?;
    }
    Ok(())
}

/// Returns the message of `error` as one line, without the usage text.
pub(crate) fn first_paragraph(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines = text.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
    lines.map(str::trim).collect::<Vec<_>>().join(" ")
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
    let advice = "; expected one of the options in `squall run --help`, with `_` for `-`";
    format!("unknown field `{field}`{}", meant.map_or_else(|| advice.into(), did_you_mean))
}

/// Returns `typed`, the arguments of a command `A` that plans a run, preceded by the options from
/// `[usual]` that they neither set nor contradict. Errors are left for the command to report.
pub(crate) fn with_usual_options<A: Args>(typed: Vec<OsString>) -> Vec<OsString> {
    [usual_arguments(command_of::<A>, &typed).unwrap_or_default(), typed].concat()
}

fn usual_arguments(build: fn() -> Command, typed: &[OsString]) -> Option<Vec<OsString>> {
    // Campaigns plan thousands of runs, which should not be parsed twice without need.
    let words = typed.iter().filter_map(|word| word.to_str()).chain([default_system()]);
    if words.filter_map(read_usual_table).all(|(usual, _)| usual.options.is_empty()) {
        return None;
    }
    let command = build();
    let matches = command.clone().ignore_errors(true).try_get_matches_from(typed).ok()?;
    let is_typed = |id: &str| {
        matches.ids().any(|it| it == id)
            && matches.value_source(id) == Some(ValueSource::CommandLine)
    };
    let named = matches.get_one::<String>("system").map(String::as_str);
    let file = named.or_else(|| (!is_typed("plan")).then(default_system))?;
    let (usual, dir) = read_usual_table(file)?;
    let (modes, upgrades) = (command_of::<RunModeArgs>(), command_of::<UpgradeArgs>());
    let applies = |field: &str| {
        let is_in = |group: &Command| options_by_field(group).any(|(name, _)| name == field);
        match () {
            // A plan describes the whole test, except for the program.
            () if is_typed("plan") => field == "program",
            () if is_typed("examine") => !is_in(&modes) && !is_in(&upgrades),
            () if is_typed("supervised") => !is_in(&modes),
            () => true,
        }
    };
    let mut parser = command.clone();
    let mut fits = |added: &[OsString]| {
        parser.try_get_matches_from_mut([added, typed].concat()).is_ok_and(|it| is_consistent(&it))
    };
    let mut added = Vec::new();
    for (field, option) in options_by_field(&command) {
        let more = field_arguments(&usual, (&field, option), &dir).ok()?;
        let is_set = is_typed(option.get_id().as_str()) || MERGED_OPTIONS.contains(&&*field);
        if more.is_empty() || is_set || !applies(&field) {
            continue;
        }
        let longer = [added.clone(), more].concat();
        // The typed options may require one that is still to come.
        if fits(&longer) || !fits(&added) {
            added = longer;
        }
    }
    Some(added)
}

fn is_consistent(matches: &ArgMatches) -> bool {
    PlanArgs::from_arg_matches(matches).is_ok_and(|plan| plan.contradiction().is_none())
}

#[cfg(test)]
mod tests;

//! Adds Squall-specific tips to clap's errors for common mistakes on the command line.

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::cli::Cli;
use crate::plan::options::near_misses::{intended_argument, remove_suggestions};
use crate::plan::options::plan::PlanArgs;
use crate::support::command_line::SquallCommand;
use crate::support::parse::database;

/// Tips for options that users pass to a command that does not have them, such as `--budget` to
/// `run`. Each entry is `(command, option, tip)`.
const MISPLACED_OPTIONS: [(&str, &str, &str); 5] = [
    (
        "compare",
        "--budget",
        "use `--time` to set the length of each run, and `--runs` to set the number of runs",
    ),
    (
        "run",
        "--budget",
        "use `--time` to set the length of each run, and `--runs` to set the number of runs",
    ),
    ("sim", "--budget", "use `--runs` to set the number of runs"),
    ("fuzz", "--runs", "use `--budget` to set how long the campaign runs"),
    ("fuzz", "--time", "use `--budget` to set how long the campaign runs"),
];

const GENERIC_TEMPLATES_TIP: &str =
    "for any other store, start from a generic template: `squall init http`, `python` or `sh`";

/// Makes an error about an option name the alias that the user typed, where clap gives its main name.
fn name_option_as_typed(error: &mut clap::Error, command: &clap::Command, argv: &[String]) {
    let Some(ContextValue::String(shown)) = error.get(ContextKind::InvalidArg) else { return };
    let Some((name, value)) = shown.split_once(' ') else { return };
    let is_shown = |it: &&clap::Arg| it.get_long().is_some_and(|long| name == format!("--{long}"));
    let aliases = command.get_arguments().find(is_shown).and_then(clap::Arg::get_all_aliases);
    let mut spellings = aliases.into_iter().flatten().map(|alias| format!("--{alias}"));
    if let Some(typed) = spellings.find(|it| argv.contains(it)) {
        error.insert(ContextKind::InvalidArg, ContextValue::String(format!("{typed} {value}")));
    }
}

/// Replaces clap's suggestions in `error` with a tip of Squall's, where one is known.
pub(in crate::cli) fn with_tip(mut error: clap::Error, argv: &[String]) -> clap::Error {
    use ErrorKind::{InvalidSubcommand, InvalidValue, UnknownArgument};
    if error.kind() == ErrorKind::ValueValidation
        && let Some(tip) = tip_for_list(&error, argv)
    {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    if !matches!(error.kind(), InvalidSubcommand | InvalidValue | UnknownArgument) {
        return error;
    }
    let mut command = <Cli as clap::CommandFactory>::command();
    // The subcommands have no options until they are built.
    command.build();
    for word in argv.iter().skip(1) {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand.clone();
        }
    }
    name_option_as_typed(&mut error, &command, argv);
    let near_miss = intended_argument(&error, &command).map(|it| format!("did you mean `{it}`?"));
    let tip = match (error.kind(), error.get(ContextKind::InvalidArg), argv.get(2)) {
        (UnknownArgument, Some(ContextValue::String(typed)), _) => MISPLACED_OPTIONS
            .iter()
            .find(|(of, name, _)| *of == command.get_name() && name == typed)
            .map(|(.., tip)| (*tip).to_owned())
            .or_else(|| tip_for_other_spelling(typed, &command))
            .or(near_miss),
        (InvalidSubcommand, ..) if argv.get(1).is_some_and(|it| it.starts_with("repro")) => {
            Some("`squall replay` reproduces a saved run or history".into())
        }
        (InvalidValue, _, Some(kind)) if command.get_name() == "init" => {
            Some(match database::unknown_system_hint(kind) {
                tip if tip.starts_with("`squall init") => tip,
                _ => near_miss.unwrap_or_else(|| GENERIC_TEMPLATES_TIP.into()),
            })
        }
        _ => near_miss,
    };
    remove_suggestions(&mut error, &mut command);
    if let Some(tip) = tip {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Recognizes an option in forms such as `-r` and `R=1`, and an option of `squall run` in a job.
fn tip_for_other_spelling(typed: &str, command: &clap::Command) -> Option<String> {
    let (name, value) = typed.split_once('=').unwrap_or((typed, ""));
    let name = name.trim_start_matches('-').to_lowercase();
    let has_it =
        |command: &clap::Command| command.get_arguments().any(|it| it.get_long() == Some(&name));
    let value = if typed.contains('=') { format!(" {value}") } else { String::new() };
    if has_it(command) {
        return Some(format!("did you mean `--{name}{value}`?"));
    }
    if !has_it(&<PlanArgs as clap::Args>::augment_args(clap::Command::new("run"))) {
        return None;
    }
    let place = match command.get_name() {
        "fuzz" => "after `--`, as in `squall fuzz quorum -- --r 1 --w 1`",
        "replay" | "shrink" => "at the end, after `--`",
        "compare" => {
            "into each configuration, as in `squall compare 'raft --nodes 3' 'raft --nodes 5'`"
        }
        "gate" => "into the `run` of a check",
        _ => return None,
    };
    Some(format!("`--{name}` is an option of the runs; put it {place}"))
}

/// Turns `compare --n 3,5` into a configuration for each value.
fn tip_for_list(error: &clap::Error, argv: &[String]) -> Option<String> {
    let option = error.get(ContextKind::InvalidArg)?.to_string();
    let option = option.split(' ').next().filter(|it| ["--n", "--r", "--w"].contains(it))?;
    let list = error.get(ContextKind::InvalidValue)?.to_string();
    let values: Vec<u32> =
        list.replace("..", ",").split(',').map(|it| it.parse().ok()).collect::<Option<_>>()?;
    if argv.get(1)? != "compare" || values.len() < 2 {
        return None;
    }
    let command =
        SquallCommand::new("compare").args(values.iter().map(|it| format!("quorum {option} {it}")));
    Some(format!("name each configuration: `{command}`"))
}

/// Returns a warning if a duration has no unit, since `--budget 6` rarely means six seconds.
pub(in crate::cli) fn missing_unit_warning(argv: &[String]) -> Option<String> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let next = argv.iter().skip(1).map(String::as_str).chain(std::iter::repeat(""));
    let typed = argv.iter().zip(next).filter_map(|(arg, next)| {
        let (name, value) = arg.split_once('=').unwrap_or((arg, next));
        is_number(value).then_some((name.strip_prefix("--")?, value))
    });
    let mut typed = typed.peekable();
    typed.peek()?;
    let mut program = <Cli as clap::CommandFactory>::command();
    program.build();
    let options = program.find_subcommand(argv.get(1)?)?;
    let is_time = |name: &str| {
        let option = options.get_arguments().find(|option| option.get_long() == Some(name));
        let values = option.and_then(clap::Arg::get_value_names).unwrap_or_default();
        values.iter().any(|value| value == "TIME")
    };
    let (name, value) = typed.find(|(name, _)| is_time(name))?;
    Some(format!(
        "`--{name} {value}` has no unit and is read as {value} seconds; use `{value}s`, or \
         `{value}m` for minutes"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_args(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    fn error_text(line: &str) -> String {
        let argv = split_args(line);
        let parsed = <Cli as clap::CommandFactory>::command().try_get_matches_from(&argv);
        with_tip(parsed.expect_err("it is a slip"), &argv).to_string()
    }

    #[test]
    fn an_option_of_another_command_or_case_is_named() {
        assert!(error_text("squall compare --budget 2m").contains("`--runs` to set the number"));
        assert!(error_text("squall run --N 3").contains("did you mean `--n`"));
        assert!(error_text("squall run --fault_every 3s").contains("did you mean `--fault-every`"));
        let other = error_text("squall run --nix 3");
        assert!(!other.contains("as a value"), "{other}");
    }

    #[test]
    fn only_a_near_miss_among_the_visible_names_is_proposed() {
        for (line, meant) in [
            ("squall rnu", "run"),
            ("squall run --nods 3", "--nodes"),
            ("squall run --bind folow", "follow"),
            ("squall list fault", "faults"),
        ] {
            assert!(error_text(line).contains(&format!("did you mean `{meant}`?")), "{line}");
        }
        for line in
            ["squall run --results x", "squall run --examin", "squall _live", "squall plan --live"]
        {
            let text = error_text(line);
            assert!(!text.contains("tip:") && !text.contains("--faults"), "{text}");
        }
    }

    #[test]
    fn a_database_without_a_file_of_its_own_gets_one_to_begin_with() {
        assert!(error_text("squall init cassandra").contains("`squall init http`"));
        assert!(error_text("squall init postgresql").contains("`squall init postgres`"));
    }

    #[test]
    fn a_time_without_a_unit_gets_a_warning() {
        let note = missing_unit_warning(&split_args("squall fuzz --budget 6")).unwrap();
        assert!(note.starts_with("`--budget 6` has no unit and is read as 6 seconds"), "{note}");
        for slip in ["squall run --time=90", "squall shrink x --budget 5"] {
            assert!(missing_unit_warning(&split_args(slip)).is_some(), "{slip}");
        }
        for fine in ["squall run --time 90s", "squall run --seed 6", "squall run --time"] {
            assert_eq!(missing_unit_warning(&split_args(fine)), None);
        }
    }
}

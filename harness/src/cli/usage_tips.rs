//! Adds Squall-specific tips to clap's errors for common mistakes on the command line.

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::Cli;
use crate::parse::database;

/// Tips for options that users pass to a command that does not have them, such as `--budget` to
/// `run`. Each entry is `(command, option, tip)`.
const MISPLACED_OPTIONS: [(&str, &str, &str); 5] = [
    (
        "compare",
        "--budget",
        "use `--time` to set the length of each run, and `--repetitions` to set the number of runs",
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

/// Adds a tip to a clap error where one is known, and removes clap's misleading suggestions.
pub(super) fn with_tip(mut error: clap::Error, argv: &[String]) -> clap::Error {
    let is_init = argv.get(1).is_some_and(|command| command == "init");
    if let (ErrorKind::InvalidValue, true, Some(kind)) = (error.kind(), is_init, argv.get(2)) {
        let tip = match database::unknown_system_hint(kind) {
            tip if tip.starts_with("`squall init") => tip,
            _ => {
                "for any other store, start from a generic template: `squall init http`, `python` \
                 or `sh`"
                    .into()
            }
        };
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        return error;
    }
    if error.kind() != ErrorKind::UnknownArgument {
        return error;
    }
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidArg) else {
        return error;
    };
    let tip = argv.get(1).and_then(|command| tip_for_option(command, typed));
    match tip {
        Some(tip) => {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        // Drop clap's suggestion to pass the unknown option as a value, which is never intended.
        None if suggests_passing_as_value(error.get(ContextKind::Suggested)) => {
            error.remove(ContextKind::Suggested);
        }
        None => {}
    }
    error
}

fn suggests_passing_as_value(tips: Option<&ContextValue>) -> bool {
    let is_one = |tip: &StyledStr| tip.to_string().contains("as a value");
    matches!(tips, Some(ContextValue::StyledStrs(tips)) if tips.iter().all(is_one))
}

fn tip_for_option(command: &str, option_name: &str) -> Option<String> {
    let elsewhere =
        MISPLACED_OPTIONS.iter().find(|(of, name, _)| *of == command && *name == option_name);
    if let Some((.., tip)) = elsewhere {
        return Some((*tip).to_owned());
    }
    let mut program = <Cli as clap::CommandFactory>::command();
    // The subcommands have no options until they are built.
    program.build();
    let lower = option_name.trim_start_matches('-').to_ascii_lowercase().replace('_', "-");
    let mut options = program.find_subcommand(command)?.get_arguments();
    let is_there = options.any(|option| option.get_long() == Some(lower.as_str()));
    is_there.then(|| format!("did you mean `--{lower}`?"))
}

/// Returns a warning if a duration has no unit, since `--budget 6` rarely means six seconds.
pub(super) fn missing_unit_warning(argv: &[String]) -> Option<String> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let next = argv.iter().skip(1).map(String::as_str).chain(std::iter::repeat(""));
    let typed = argv.iter().zip(next).filter_map(|(arg, next)| {
        let (name, value) = arg.split_once('=').unwrap_or((arg, next));
        Some((name.strip_prefix("--")?, value)).filter(|_| is_number(value))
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
        assert!(
            error_text("squall compare --budget 2m").contains("`--repetitions` to set the number")
        );
        assert!(error_text("squall run --N 3").contains("did you mean `--n`"));
        assert!(error_text("squall run --fault_every 3s").contains("did you mean `--fault-every`"));
        let other = error_text("squall run --nix 3");
        assert!(!other.contains("as a value"), "{other}");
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

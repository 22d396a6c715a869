//! Prints the help in three lengths: `-h`, `--help` and `--help-all`.
//!
//! The shorter ones are derived only on request, so parsing, completions and man pages always have
//! every option.

use std::collections::BTreeMap;
use std::io;

use clap::{Arg, CommandFactory};

use crate::cli::Cli;

/// The text of `squall --help`, which fits 80 by 24 characters.
pub(in crate::cli) const OVERVIEW: &str = include_str!("overview.txt");

const TEMPLATE: &str = "{about}\n\n{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}";

/// A table of `screens.toml`. It also applies to the command's subcommands.
#[derive(Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
struct HelpScreen {
    examples: String,
    /// The arguments of `-h`, one per line, as a name and a summary. If empty, `-h` has all.
    common: String,
    /// Those that `--help` adds. If empty, `--help` has all, with their full descriptions.
    further: String,
    /// The headings of the options that only `--help-all` has.
    rare: Vec<String>,
}

fn load_screens() -> BTreeMap<String, HelpScreen> {
    toml::from_str(include_str!("screens.toml")).expect("a test loads the file")
}

fn argument_name(argument: &Arg) -> Option<&str> {
    argument.get_long().or_else(|| Some(argument.get_value_names()?.first()?.as_str()))
}

/// Prints the help that the command line `argv` asks for.
pub(in crate::cli) fn print_help(argv: &[String]) -> io::Result<()> {
    let flag = argv.iter().find(|it| ["-h", "--help", "--help-all"].contains(&it.as_str()));
    let (flag, mut command) = (flag.map_or("-h", String::as_str), Cli::command());
    command.build();
    let Some(screen) = argv.get(1).and_then(|name| load_screens().remove(name)) else {
        return command.override_help((flag != "--help-all").then_some(OVERVIEW)).print_help();
    };
    for word in argv.iter().take(3) {
        command = command.find_subcommand(word).cloned().unwrap_or(command);
    }
    let summaries: Vec<&str> = match flag {
        "-h" => screen.common.lines().collect(),
        "--help" if !screen.further.is_empty() => {
            screen.common.lines().chain(screen.further.lines()).collect()
        }
        _ => Vec::new(),
    };
    command = command.mut_args(|it| {
        let is_rare = screen.rare.iter().any(|rare| it.get_help_heading() == Some(rare));
        match summaries.iter().position(|line| line.split(' ').next() == argument_name(&it)) {
            Some(at) => summarise(it.display_order(at), summaries[at], flag == "-h"),
            None if it.get_id() == "help_all" || flag == "--help-all" => it,
            None if is_rare || !summaries.is_empty() => it.hide(true),
            None => it,
        }
    });
    command =
        command.help_template(TEMPLATE).before_help(format!("Examples:\n{}", screen.examples));
    match flag == "-h" || !summaries.is_empty() {
        true => command.next_line_help(flag != "-h").print_help(),
        false => command.print_long_help(),
    }
}

fn summarise(argument: Arg, line: &str, is_brief: bool) -> Arg {
    let summary = line.split_once(' ').unwrap_or_default().1.trim().to_owned();
    let argument = if is_brief { argument.help_heading(None) } else { argument };
    argument.help(summary).visible_alias(None).hide_possible_values(true).hide_default_value(true)
}

#[cfg(test)]
mod tests;

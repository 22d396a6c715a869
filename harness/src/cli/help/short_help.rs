//! Builds the summary for `squall run -h`, which fits the common options on an 80 by 24 screen.
//!
//! The summary is built only on request, so it affects neither `--help` nor start-up time.

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory};

use crate::cli::Cli;

/// The arguments that `squall run -h` lists, in order, as (clap argument ID, one-line description).
const COMMON: &[(&str, &str)] = &[
    ("system", "A cluster file, or quorum, raft or etcd [default: ./squall.toml]"),
    ("time", "Length of the run, such as 30s or 2m [default: 15s]"),
    ("seed", "Seed for the fault schedule and the workload"),
    ("faults", "Faults to inject (see `squall list faults`)"),
    ("workload", "Workload to run (see `squall list workloads`)"),
    ("nodes", "Number of nodes"),
    ("clients", "Number of clients"),
    ("rate", "Total operations per second"),
    ("runs", "Number of runs; stops at the first violation"),
    ("program", "Binary or container image to test"),
    ("out", "Directory for saved runs"),
    ("verbose", "Also print detailed statistics"),
    ("help", "Print this summary"),
];

const FOOTER: &str = "Without a cluster file, Squall tests its built-in `quorum` store.\n\
                      Use `squall run --help` to see all options.";

/// If the user typed `squall run -h`, returns a clap command that prints the one-screen help.
pub(in crate::cli) fn short_help_if_requested(
    error: &clap::Error,
    argv: &[String],
) -> Option<Command> {
    let flag = argv.iter().find(|arg| ["-h", "--help"].contains(&arg.as_str()))?;
    if error.kind() != ErrorKind::DisplayHelp || argv.get(1)? != "run" || flag != "-h" {
        return None;
    }
    let mut program = Cli::command();
    program.build();
    Some(program.find_subcommand("run")?.clone().mut_args(summarise_argument).after_help(FOOTER))
}

fn summarise_argument(argument: Arg) -> Arg {
    match COMMON.iter().position(|(id, _)| argument.get_id() == id) {
        Some(index) => argument.help(COMMON[index].1).help_heading(None).display_order(index),
        None => argument.hide(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_common_argument_exists() {
        let mut program = Cli::command();
        program.build();
        let run = program.find_subcommand("run").expect("`run` is a command");
        for (id, _) in COMMON {
            assert!(run.get_arguments().any(|argument| argument.get_id() == id), "{id}");
        }
    }
}

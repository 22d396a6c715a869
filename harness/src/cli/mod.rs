//! Parses the command line, dispatches to the subcommands and maps their results to exit codes.
//!
//! The exit codes are listed in docs/verdicts.md. A usage error exits with 254 instead of clap's
//! default of 2, which means `unknown` in Squall.

mod bisect;
mod check;
mod compare;
mod demo;
mod exact;
mod examine;
mod export;
mod fuzz;
mod gate;
mod hold;
mod init;
mod interrupt;
mod kv;
mod list;
mod live;
mod maelstrom;
mod man;
mod many;
mod network;
mod overview;
mod pack;
pub(crate) mod page;
mod plan;
mod proof;
mod proof_gaps;
mod refusal;
mod replay;
mod run;
mod serve;
mod short_help;
mod show;
mod shrink;
mod sim;
mod slips;
mod verb;
mod zoo;

use self::verb::Flags;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::codec;
use crate::doctor;
use crate::exit;
use crate::image;
use crate::release;
use crate::report::stdout;
use crate::sandbox::enter::Orders;
use crate::sandbox::groups;

/// Jepsen-style testing for distributed databases: inject faults and check consistency
#[derive(Debug, Parser)]
#[command(
    name = "squall",
    version = crate::build::ID,
    propagate_version = true,
    max_term_width = 100,
    help_expected = true,
    disable_help_subcommand = true
)]
#[command(
    after_help = "Exit codes: 0 valid, 1 invalid, 2 unknown, 3 vacuous, 130 interrupted, 254 usage error, 255 harness error."
)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

// Only the flags of the verb that was typed are made: those of all verbs take a millisecond.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
enum Verb {
    /// Start a cluster, run a workload while injecting faults, and check the history
    Run(Flags<run::RunArgs>),
    /// Create a starter cluster file, which defines how to run and query a database
    #[command(name = "init")]
    Template(Flags<init::InitArgs>),
    /// Check a saved run or a history file for consistency violations
    Check(Flags<check::CheckArgs>),
    /// Rerun a saved run or history, and report how often its violation recurs
    Replay(Flags<replay::ReplayArgs>),
    /// Minimize a failed run: reproduce its violation with fewer faults, nodes and clients
    Shrink(Flags<shrink::ShrinkArgs>),
    /// Find the Git commit that introduced a violation
    Bisect(Flags<bisect::BisectArgs>),
    /// Archive a run in one file, for `squall replay` on another machine
    Pack(Flags<pack::PackArgs>),
    /// Regenerate the HTML report of a run, or summarize several fuzzing campaigns
    Report(Flags<page::ReportArgs>),
    /// Browse runs, fuzzing campaigns, comparisons and release gates in a web browser
    Serve(Flags<serve::ServeArgs>),
    /// Print one operation of a history with its exact times and values
    Show(Flags<show::ShowArgs>),
    /// Convert a saved history for other checkers, such as Knossos and Elle
    Export(Flags<export::ExportArgs>),
    /// Print the plan (settings and fault schedule) that `squall run` would execute
    Plan(Flags<plan::PrintArgs>),
    /// Check what this machine supports, or test the clients of a cluster file
    Doctor(Flags<DoctorArgs>),
    /// List the available systems, workloads, faults or planted bugs
    List(Flags<list::ListArgs>),
    /// Test a built-in store with thousands of runs in a deterministic simulator
    Sim(Flags<Box<sim::SimArgs>>),
    /// Run a fuzzing campaign: many runs with random settings and faults, and one verdict
    ///
    /// Squall groups similar failures. It reruns and minimizes the first failure of each group, and
    /// every tenth failure after that, in case the group hides a second bug. Minimizing uses at
    /// most a fifth of the campaign time.
    Fuzz(Flags<fuzz::FuzzArgs>),
    /// Combine the results of `squall fuzz --shard` from several machines into one verdict
    Merge(Flags<fuzz::MergeArgs>),
    /// Compare configurations of a store with each other and with theoretical predictions
    Compare(Flags<compare::CompareArgs>),
    /// Run a release gate: the checks that a version must pass before it ships
    Gate(Flags<gate::GateArgs>),
    /// Reproduce published bugs of released databases on this machine
    Demo(Flags<demo::DemoArgs>),
    /// Measure Squall's detection rate on bugs deliberately planted in its built-in stores
    Zoo(Flags<zoo::ZooArgs>),
    /// Run one node of a built-in store
    Node(Flags<squall_node::cli::NodeCommand>),
    /// Send one request to a node of a built-in store
    Kv(Flags<kv::KvArgs>),
    /// Run or query a node written for Jepsen's Maelstrom (used in cluster files)
    Maelstrom(Flags<maelstrom::MaelstromArgs>),
    /// Print a shell completion script
    Completions {
        /// Shell to generate completions for
        shell: clap_complete::Shell,
    },
    /// Write man pages for all commands to a directory
    Man {
        /// Directory to write the pages to, such as ~/.local/share/man/man1; created if missing
        directory: PathBuf,
    },

    #[command(name = "__enter", hide = true)]
    Enter {
        /// Make a user namespace too
        #[arg(long)]
        user_namespace: bool,
        #[command(flatten)]
        orders: Orders,
        /// The run folder
        folder: PathBuf,
    },
    #[command(name = "__inside", hide = true)]
    Inside {
        #[command(flatten)]
        orders: Orders,
        /// The run folder
        folder: PathBuf,
    },
    #[command(name = "__launch", hide = true)]
    Launch {
        /// A node and its place, as JSON
        spec: String,
    },
    #[command(name = "__init", hide = true)]
    Init {
        /// A node and its place, as JSON
        spec: String,
    },
    #[command(name = "__user", hide = true)]
    User {
        /// What to run, as JSON
        task: String,
    },
    #[command(name = "__live", hide = true)]
    Live {
        /// Ends faults that are open, instead of a run
        #[arg(long)]
        end: bool,
        /// The folder of the run, or the nodes of the cluster
        place: Vec<String>,
    },
    #[command(name = "__container", hide = true)]
    Container {
        /// What to run, as JSON
        spec: String,
    },
    #[command(name = "__clocks", hide = true)]
    Clocks,
    #[command(name = "__groups", hide = true)]
    Groups {
        /// The run's name
        run: String,
    },
    #[command(name = "__burn", hide = true)]
    Burn {
        /// Files by which to join control groups
        doors: Vec<PathBuf>,
    },
    #[command(name = "__hog", hide = true)]
    Hog {
        /// How much to take
        bytes: u64,
        /// Files by which to join control groups
        doors: Vec<PathBuf>,
    },
    #[command(name = "__exact", hide = true)]
    Exact {
        /// Which part of an emulated machine this is
        what: String,
        /// Its words
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
    #[command(name = "__leashed", hide = true)]
    Leashed {
        /// A program and its words, which dies with whoever started it
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
    #[command(name = "__simulate", hide = true)]
    Simulate,
    #[command(name = "__probe", hide = true)]
    Probe {
        /// The mechanism
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct DoctorArgs {
    /// Cluster file whose clients to self-test, to verify that they report the outcome of each
    /// operation correctly. If omitted, Squall checks this machine and prints a command to fix each
    /// missing feature
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
    /// Time to wait for a node restart, and for a failover, during the client self-test [default:
    /// 45s, or longer if the cluster file sets long restart or failover times (`returns`,
    /// `takes_over`)]
    #[arg(long, value_name = "TIME", requires = "file", value_parser = crate::parse::duration::parse_time_ms)]
    wait: Option<u64>,
    /// Exit when the parent process exits
    #[arg(long, hide = true)]
    of_run: bool,
}

/// Parses the command line, runs the subcommand and returns the exit code.
pub fn main() -> ExitCode {
    let words: Vec<std::ffi::OsString> = std::env::args_os().collect();
    if let Some(args) = check::CheckArgs::without_options(&words) {
        return execute(|| check::check(&args));
    }
    let words: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let parsed = self::overview::grouped(Cli::command()).try_get_matches();
    let cli = match parsed.and_then(|typed| Cli::from_arg_matches(&typed)) {
        Ok(cli) => cli,
        Err(error) => {
            let code = if error.use_stderr() { exit::USAGE } else { exit::VALID };
            // If even the error cannot be printed, there is nothing left to do.
            let _ = match short_help::requested(&error, &words) {
                Some(mut command) => command.print_help(),
                None => slips::helped(error, &words).print(),
            };
            return ExitCode::from(code);
        }
    };
    if let Some(note) = slips::without_unit(&words) {
        stdout::note(&note);
    }
    image::announce_by(stdout::note);
    image::users::allow_restart();
    execute(|| dispatch(cli.verb))
}

/// Runs a subcommand, prints its error if it fails, and converts the result to an exit code.
fn execute(command: impl FnOnce() -> anyhow::Result<u8> + std::panic::UnwindSafe) -> ExitCode {
    ExitCode::from(match std::panic::catch_unwind(command) {
        Ok(Ok(code)) => code,
        Ok(Err(error)) => {
            stdout::error(&error);
            exit::of_error(&error)
        }
        Err(_) => exit::HARNESS_ERROR, // The panic hook has already printed the location.
    })
}

fn dispatch(verb: Verb) -> anyhow::Result<u8> {
    match verb {
        Verb::Run(args) => run::run(&args),
        Verb::Template(args) => init::init(&args),
        Verb::Check(args) => check::check(&args),
        Verb::Replay(args) => replay::replay(&args),
        Verb::Shrink(args) => shrink::shrink(&args),
        Verb::Bisect(args) => bisect::bisect(&args),
        Verb::Pack(args) => pack::pack(&args),
        Verb::Report(args) => page::report(&args),
        Verb::Serve(args) => serve::serve(&args),
        Verb::Show(args) => show::show(&args),
        Verb::Export(args) => export::export(&args),
        Verb::Plan(args) => plan::print(&args),
        Verb::Doctor(args) => doctor(&args),
        Verb::List(args) => list::list(&args),
        Verb::Sim(args) => sim::explore_all(&args),
        Verb::Fuzz(args) => fuzz::fuzz(&args),
        Verb::Merge(args) => fuzz::merge(&args),
        Verb::Compare(args) => compare::compare(&args),
        Verb::Gate(args) => gate::gate(&args),
        Verb::Demo(args) => demo::demo(&args),
        Verb::Zoo(args) => zoo::visit(&args),
        Verb::Node(command) => node(&command),
        Verb::Kv(args) => kv::talk(&args),
        Verb::Maelstrom(args) => maelstrom::maelstrom(&args),
        Verb::Completions { shell } => completions(shell),
        Verb::Man { directory } => man::write_all(&directory),
        Verb::Enter { user_namespace, orders, folder } => {
            hidden(crate::sandbox::enter::enter(&folder, &orders, user_namespace))
        }
        Verb::Inside { orders, folder } => hidden(crate::run::inside(&folder, &orders)),
        Verb::Live { end: true, place } => hidden(crate::run::live::end_open(&place)),
        Verb::Live { place, .. } => hidden(crate::run::live::inside(place.concat().as_ref())),
        Verb::Groups { run } => hidden(groups::keep(&run)),
        Verb::Burn { doors } => burn(&doors),
        Verb::Hog { bytes, doors } => {
            squall_nemeses::limits::load::hog(&doors, bytes)?;
            Ok(exit::VALID)
        }
        Verb::Launch { spec } => hidden(crate::sandbox::place::launch(&spec)),
        Verb::Init { spec } => hidden(crate::sandbox::place::init(&spec)),
        Verb::User { task } => hidden(crate::sandbox::user::become_and_run(&task)),
        Verb::Container { spec } => hidden(crate::sandbox::container::enter_and_run(&spec)),
        Verb::Clocks => {
            stdout::print(&crate::run::faults::mechanism::clocks::readings());
            Ok(exit::VALID)
        }
        Verb::Exact { what, words } => crate::exact::hidden(&what, &words),
        Verb::Simulate => sim::serve_batch(),
        Verb::Leashed { words } => Err(release::leashed(&words)),
        Verb::Probe { name } => probe(&name),
    }
}

/// Forwards the exit code of the next process in the sandbox's process chain.
fn hidden(code: anyhow::Result<i32>) -> anyhow::Result<u8> {
    Ok(u8::try_from(code?).unwrap_or(exit::HARNESS_ERROR))
}

fn completions(shell: clap_complete::Shell) -> anyhow::Result<u8> {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "squall", &mut text);
    stdout::print(&String::from_utf8_lossy(&text));
    Ok(exit::VALID)
}

fn doctor(args: &DoctorArgs) -> anyhow::Result<u8> {
    if args.of_run {
        crate::sandbox::enter::die_with_parent()?;
    }
    if let Some(file) = &args.file {
        return examine::examine(examine::named(file)?, args.wait, args.json);
    }
    // Cgroups are the only thing that a run can leave on the host, if its cleanup process is killed
    // too.
    let leftovers = squall_nemeses::limits::Groups::remove_leftovers()?;
    let report = doctor::examine(&doctor::Options::default());
    if args.json {
        let text = codec::pretty(&report);
        stdout::print(&format!("{text}\n"));
    } else {
        stdout::print(&doctor::render(&report));
        stdout::print(&exact::ready());
        for group in &leftovers {
            stdout::print(&format!(
                "removed a cgroup left behind by a killed run: {}\n",
                group.display()
            ));
        }
    }
    Ok(report.exit_code())
}

/// Burns CPU time inside the given cgroups, and prints how many microseconds it got.
fn burn(doors: &[PathBuf]) -> anyhow::Result<u8> {
    let got_us = groups::burn(doors)?;
    stdout::print(&format!("{got_us}\n"));
    Ok(exit::VALID)
}

/// Runs a `squall doctor` probe in this child process, before any thread starts, and prints the
/// result as a JSON line.
fn probe(name: &str) -> anyhow::Result<u8> {
    let outcome = doctor::run_probe(name);
    stdout::print(&format!("{}\n", codec::json(&outcome)));
    Ok(exit::VALID)
}

fn node(command: &squall_node::cli::NodeCommand) -> anyhow::Result<u8> {
    crate::log::to_stderr();
    match squall_node::cli::run(command) {
        Ok(()) => Ok(exit::VALID),
        Err(squall_node::error::NodeError::Usage(message)) => {
            Err(exit::usage(message, "see `squall node quorum --help`"))
        }
        Err(error) => Err(error.into()),
    }
}

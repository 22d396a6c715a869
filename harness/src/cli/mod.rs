//! Parses the command line, dispatches to the subcommands and maps their results to exit codes.
//!
//! The exit codes are listed in docs/verdicts.md. A usage error exits with 254 instead of clap's
//! default of 2, which means `unknown` in Squall.

mod deferred;
mod help;
mod histories;
mod init;
mod jobs;
mod kv;
mod maelstrom;
mod runs;
mod store_client;

use self::deferred::DeferredArgs;
use self::help::{list, man, screens, usage_tips};
pub(crate) use self::histories::page;
use self::histories::{check, export, interrupt, pack, proof, serve, show};
use self::jobs::{bisect, compare, demo, fuzz, gate, replay, shrink, triage, zoo};
use self::runs::{clean, exact, hold, live, network, no_sandbox, plan, run, self_test, sim};

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::host::doctor;
use crate::host::image;
use crate::host::runner::reaper;
use crate::host::sandbox::enter::SandboxArgs;
use crate::host::sandbox::unconfined::{self, UnconfinedRole};
use crate::host::sandbox::{availability, groups};
use crate::plan::options::program::program_arg;
use crate::support::codec;
use crate::support::console::json_output;
use crate::support::console::stdout;
use crate::support::exit;

/// Jepsen-style testing for distributed databases: inject faults and check consistency
#[derive(Debug, Parser)]
#[command(
    name = "squall",
    version = crate::support::build::ID,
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
    verb: CliCommand,
    /// Print all options in full
    #[arg(long, global = true, action = clap::ArgAction::HelpLong, display_order = 999)]
    help_all: Option<bool>,
}

// Only the flags of the verb that was typed are made: those of all verbs take a millisecond.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
enum CliCommand {
    /// Start a cluster, run a workload while injecting faults, and check the history
    Run(DeferredArgs<Box<run::RunArgs>>),
    /// Create a starter cluster file for a database, or a gate file
    #[command(name = "init")]
    Template(DeferredArgs<init::InitArgs>),
    /// Check a saved run or a history file for consistency violations
    Check(DeferredArgs<check::CheckArgs>),
    /// Rerun a saved run or history, and report how often its violation recurs
    Replay(DeferredArgs<replay::ReplayArgs>),
    /// Minimize a failed run: reproduce its violation with fewer faults, nodes and clients
    Shrink(DeferredArgs<shrink::ShrinkArgs>),
    /// Find the Git commit that introduced a violation
    Bisect(DeferredArgs<bisect::BisectArgs>),
    /// Archive a run in one file, for `squall replay` on another machine
    Pack(DeferredArgs<pack::PackArgs>),
    /// Remove the tables or keys that a run has kept on a running server
    Clean(DeferredArgs<clean::CleanArgs>),
    /// Regenerate the HTML report of a run, or summarize several fuzzing campaigns
    Report(DeferredArgs<page::ReportArgs>),
    /// Browse runs, fuzzing campaigns, comparisons and release gates in a web browser
    Serve(DeferredArgs<serve::ServeArgs>),
    /// Print one operation of a history with its exact times and values
    Show(DeferredArgs<show::ShowArgs>),
    /// Convert a saved history for other checkers, such as Knossos and Elle
    Export(DeferredArgs<export::ExportArgs>),
    /// Print the plan (settings and fault schedule) that `squall run` would execute
    Plan(DeferredArgs<Box<plan::PrintPlanArgs>>),
    /// Check what this machine supports, or test the clients of a cluster file
    Doctor(DeferredArgs<DoctorArgs>),
    /// List the available systems, workloads, faults or planted bugs
    List(DeferredArgs<list::ListArgs>),
    /// Test a built-in store with thousands of runs in a deterministic simulator
    Sim(DeferredArgs<Box<sim::SimArgs>>),
    /// Run a fuzzing campaign: many runs with random settings and faults, and one verdict
    ///
    /// Squall groups similar failures. It reruns and minimizes the first failure of each group, and
    /// every tenth failure after that, in case the group hides a second bug. Minimizing uses at
    /// most a fifth of the campaign time.
    Fuzz(DeferredArgs<fuzz::FuzzArgs>),
    /// Combine the results of `squall fuzz --shard` from several machines into one verdict
    Merge(DeferredArgs<fuzz::MergeArgs>),
    /// Accept a campaign's failure as known, or declare two failures the same
    Triage(DeferredArgs<triage::TriageArgs>),
    /// Compare configurations of a store with each other and with theoretical predictions
    Compare(DeferredArgs<compare::CompareArgs>),
    /// Run a release gate: the checks that a version must pass before it ships
    Gate(DeferredArgs<gate::GateArgs>),
    /// Reproduce published bugs of released databases on this machine
    Demo(DeferredArgs<demo::DemoArgs>),
    /// Measure Squall's detection rate on bugs deliberately planted in test stores
    Zoo(DeferredArgs<zoo::ZooArgs>),
    /// Run one node of a built-in store
    Node(DeferredArgs<squall_node::cli::RunNodeCommand>),
    /// Send one request to a node of a built-in store
    Kv(DeferredArgs<kv::KvArgs>),
    /// Run or query a node written for Jepsen's Maelstrom (used in cluster files)
    Maelstrom(DeferredArgs<maelstrom::MaelstromArgs>),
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
        /// Also create a user namespace
        #[arg(long)]
        user_namespace: bool,
        #[command(flatten)]
        orders: SandboxArgs,
        /// The run directory
        folder: PathBuf,
    },
    #[command(name = "__inside", hide = true)]
    Inside {
        #[command(flatten)]
        orders: SandboxArgs,
        /// The run directory
        folder: PathBuf,
    },
    #[command(name = "__unconfined", hide = true)]
    Unconfined {
        #[command(flatten)]
        orders: SandboxArgs,
        /// The role of this process in a run without the sandbox
        role: UnconfinedRole,
        /// The run directory
        folder: PathBuf,
    },
    #[command(name = "__try", hide = true)]
    Try {
        /// The facility to try; the output says why it is refused
        facility: availability::HostFacility,
    },
    #[command(name = "__launch", hide = true)]
    Launch {
        /// The node and its sandbox, as JSON
        spec: String,
    },
    #[command(name = "__init", hide = true)]
    Init {
        /// The node and its sandbox, as JSON
        spec: String,
    },
    #[command(name = "__user", hide = true)]
    User {
        /// What to run, as JSON
        task: String,
    },
    #[command(name = "__programs", hide = true)]
    Programs {
        /// The programs of a node, as JSON
        spec: String,
    },
    #[command(name = "__program", hide = true)]
    Program {
        /// The name of the program
        name: String,
        /// What to run, as JSON
        command: String,
    },
    #[command(name = "__live", hide = true)]
    Live {
        /// Heal leftover faults instead of starting a run
        #[arg(long)]
        end: bool,
        /// The risks that the user accepts
        #[arg(long)]
        allow: Vec<crate::stores::SideEffect>,
        /// The run directory or, with `--end`, the nodes of the cluster
        place: Vec<String>,
    },
    #[command(name = "__container", hide = true)]
    Container {
        /// What to run, as JSON
        spec: String,
    },
    #[command(name = "__exec", hide = true)]
    Exec {
        /// What to run, and in which node, as JSON
        spec: String,
    },
    #[command(name = "__id-namespace", hide = true)]
    IdNamespace,
    #[command(name = "__release-files", hide = true)]
    ReleaseFiles {
        /// The directory of a run's nodes
        nodes_dir: std::path::PathBuf,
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
        /// Files to write to in order to join the cgroups
        doors: Vec<PathBuf>,
    },
    #[command(name = "__hog", hide = true)]
    Hog {
        /// Memory to allocate, in bytes
        bytes: u64,
        /// Files to write to in order to join the cgroups
        doors: Vec<PathBuf>,
    },
    #[command(name = "__exact", hide = true)]
    Exact {
        /// The role of this process in the emulated machine
        what: String,
        /// Arguments for that role
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
    #[command(name = "__reap", hide = true)]
    Reap {
        /// A program and its arguments; its daemons are killed when the parent process exits
        #[arg(required = true)]
        words: Vec<std::ffi::OsString>,
    },
    #[command(name = "__version", hide = true)]
    Version {
        /// The program to ask for its version, inside a sandbox
        program: PathBuf,
    },
    #[command(name = "__store-client", hide = true)]
    StoreClient(DeferredArgs<store_client::StoreClientArgs>),
    #[command(name = "__simulate", hide = true)]
    Simulate,
    #[command(name = "__probe", hide = true)]
    Probe {
        /// Name of the mechanism to probe on this machine
        name: String,
    },
}

impl CliCommand {
    fn may_start_nodes(&self) -> bool {
        use CliCommand::{Bisect, Compare, Doctor, Fuzz, Gate, Replay, Run, Shrink};
        match self {
            Gate(args) => !args.dry_run,
            Run(_) | Replay(_) | Shrink(_) | Bisect(_) | Doctor(_) | Fuzz(_) | Compare(_) => true,
            _ => false,
        }
    }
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
    #[
        arg(
            long, value_name = "TIME", requires = "file",
            value_parser = crate::support::parse::duration::parse_time_ms
        )
    ]
    wait: Option<u64>,
    /// Number of nodes in the client self-test [default: as for `squall run`]
    #[arg(long, value_name = "[ROLE=]NUM", requires = "file")]
    nodes: Vec<String>,
    /// Value of a setting in the client self-test, as for `squall run`
    #[arg(long, value_name = "NAME=VALUE", requires = "file")]
    set: Vec<String>,
    /// Program under test in the client self-test, as for `squall run`
    #[arg(long, value_name = "PATH", requires = "file")]
    program: Option<PathBuf>,
    /// For the hosts of a running cluster: also try a partition that blocks nothing
    #[arg(long, requires = "file")]
    live: bool,
    /// For those hosts: the risks to accept, as for `squall run`
    #[arg(long, value_name = "EFFECTS", value_delimiter = ',', requires = "file")]
    allow: Vec<crate::stores::SideEffect>,
    /// Exit when the parent process exits
    #[arg(long, hide = true)]
    of_run: bool,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

/// Parses the command line, runs the subcommand and returns the exit code.
pub fn main() -> ExitCode {
    let argv: Vec<std::ffi::OsString> =
        crate::support::server_url::credentials::process_arguments();
    if let Some(args) = check::CheckArgs::parse_fast_path(&argv) {
        return run_and_report(|| check::run_check(&args));
    }
    let parsed = Cli::command().override_help(screens::OVERVIEW).try_get_matches_from(&argv);
    let argv: Vec<String> = argv.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let cli = match parsed
        .inspect(no_sandbox::apply_flag)
        .and_then(|matches| Cli::from_arg_matches(&matches))
    {
        Ok(cli) => cli,
        Err(error) => {
            let code = if error.use_stderr() { exit::USAGE } else { exit::VALID };
            if code == exit::USAGE && argv.iter().any(|word| word == "--json") {
                let message = error.to_string().lines().next().map(str::to_owned);
                stdout::print(&json_output::exit_document(code, message));
            }
            let printed = match error.kind() {
                clap::error::ErrorKind::DisplayHelp => screens::print_help(&argv),
                _ => stdout::print_clap_error(&usage_tips::with_tip(error, &argv)),
            };
            stdout::keep_error(printed);
            return ExitCode::from(stdout::final_exit_code(code));
        }
    };
    if let Some(note) = usage_tips::missing_unit_warning(&argv) {
        stdout::print_note(&note);
    }
    crate::host::supervise::keep_exit_statuses();
    image::set_progress_callback(stdout::print_note);
    image::users::allow_self_reexec();
    reaper::HAS_SUBCOMMANDS.store(true, std::sync::atomic::Ordering::Relaxed);
    run_and_report(|| dispatch(cli.verb))
}

/// Runs a subcommand, prints its error if it fails, and converts the result to an exit code.
fn run_and_report(
    command: impl FnOnce() -> anyhow::Result<u8> + std::panic::UnwindSafe,
) -> ExitCode {
    let (code, error) = match std::panic::catch_unwind(command) {
        Ok(Ok(code)) => (code, None),
        Ok(Err(error)) => {
            stdout::print_error(&error);
            (exit::code_for_error(&error), Some(format!("{error:#}")))
        }
        // The panic hook has already printed the location.
        Err(_) => (exit::HARNESS_ERROR, Some("Squall panicked".to_owned())),
    };
    json_output::finish(code, error);
    ExitCode::from(stdout::final_exit_code(code))
}

fn dispatch(subcommand: CliCommand) -> anyhow::Result<u8> {
    if subcommand.may_start_nodes() {
        crate::plan::options::plan::peer_trial::allow_trials();
    }
    match subcommand {
        CliCommand::Run(args) => run::run_test(&args),
        CliCommand::Template(args) => init::run_init(&args),
        CliCommand::Check(args) => check::run_check(&args),
        CliCommand::Replay(args) => replay::run_replay(&args),
        CliCommand::Shrink(args) => shrink::run_shrink(&args),
        CliCommand::Bisect(args) => bisect::run_bisect(&args),
        CliCommand::Pack(args) => pack::run_pack(&args),
        CliCommand::Clean(args) => clean::run_clean(&args),
        CliCommand::Report(args) => page::run_report(&args),
        CliCommand::Serve(args) => serve::run_serve(&args),
        CliCommand::Show(args) => show::run_show(&args),
        CliCommand::Export(args) => export::run_export(&args),
        CliCommand::Plan(args) => plan::print_plan(&args),
        CliCommand::Doctor(args) => run_doctor(&args),
        CliCommand::List(args) => list::run_list(&args),
        CliCommand::Sim(args) => sim::run_sim(&args),
        CliCommand::Fuzz(args) => fuzz::run_fuzz(&args),
        CliCommand::Merge(args) => fuzz::run_merge(&args),
        CliCommand::Triage(args) => triage::run_triage(&args),
        CliCommand::Compare(args) => compare::run_compare(&args),
        CliCommand::Gate(args) => gate::run_release_gate(&args),
        CliCommand::Demo(args) => demo::run_demo(&args),
        CliCommand::Zoo(args) => zoo::run_zoo(&args),
        CliCommand::Node(command) => run_node(&command),
        CliCommand::Kv(args) => kv::run_kv(&args),
        CliCommand::Maelstrom(args) => maelstrom::run_maelstrom(&args),
        CliCommand::Completions { shell } => print_completions(shell),
        CliCommand::Man { directory } => man::write_man_pages(&directory),
        CliCommand::Enter { user_namespace, orders, folder: dir } => {
            forward_exit_code(crate::host::sandbox::enter::enter(&dir, &orders, user_namespace))
        }
        CliCommand::Inside { orders, folder: dir } => {
            forward_exit_code(crate::run::run_in_sandbox(&dir, &orders))
        }
        CliCommand::Unconfined { orders, role, folder } => {
            forward_exit_code(run_unconfined(role, &folder, &orders))
        }
        CliCommand::Try { facility } => {
            if let Err(refusal) = availability::try_facility(facility) {
                stdout::print(&format!("{refusal:#}"));
            }
            Ok(exit::VALID)
        }
        CliCommand::Live { end: true, place: targets, .. } => {
            forward_exit_code(crate::run::live::heal_faults_from_earlier_run(&targets))
        }
        CliCommand::Live { place: targets, allow, .. } => {
            forward_exit_code(crate::run::live::run_worker(targets.concat().as_ref(), &allow))
        }
        CliCommand::Groups { run } => forward_exit_code(groups::run_keeper(&run)),
        CliCommand::Burn { doors: cgroup_files } => burn_cpu(&cgroup_files),
        CliCommand::Hog { bytes, doors: cgroup_files } => {
            squall_nemeses::limits::load::hog_memory(&cgroup_files, bytes)?;
            Ok(exit::VALID)
        }
        CliCommand::Launch { spec } => {
            forward_exit_code(crate::host::sandbox::launch::run_node_launcher(&spec))
        }
        CliCommand::Init { spec } => {
            forward_exit_code(crate::host::sandbox::launch::run_node_init(&spec))
        }
        CliCommand::User { task } => {
            forward_exit_code(crate::host::sandbox::user::exec_as_node_user(&task))
        }
        CliCommand::Programs { spec } => {
            forward_exit_code(crate::host::sandbox::programs::run_programs(&spec))
        }
        CliCommand::Program { name, command } => {
            forward_exit_code(crate::host::sandbox::programs::supervise_program(&name, &command))
        }
        CliCommand::Container { spec } => {
            forward_exit_code(Ok(crate::host::sandbox::container::exec_container(&spec)))
        }
        CliCommand::Exec { spec } => {
            forward_exit_code(Ok(crate::host::sandbox::exec::run_exec(&spec)))
        }
        CliCommand::IdNamespace => {
            forward_exit_code(crate::host::sandbox::id_namespace::hold_new_namespace())
        }
        CliCommand::ReleaseFiles { nodes_dir } => forward_exit_code(
            crate::host::sandbox::node_files::release_after_parent_exits(&nodes_dir),
        ),
        CliCommand::Clocks => {
            stdout::print(&crate::run::faults::mechanism::clocks::read_and_format_clocks());
            Ok(exit::VALID)
        }
        CliCommand::Exact { what, words: argv } => {
            crate::run::exact::run_internal_subcommand(&what, &argv)
        }
        CliCommand::Version { program } => {
            stdout::print(&crate::stores::version_query::enter_sandbox_and_query(&program)?);
            Ok(exit::VALID)
        }
        CliCommand::StoreClient(args) => store_client::run_store_client(&args),
        CliCommand::Simulate => sim::run_batch_worker(),
        CliCommand::Reap { words } => forward_exit_code(reaper::run_reaper(&words)),
        CliCommand::Probe { name } => run_probe_child(&name),
    }
}

fn run_unconfined(role: UnconfinedRole, dir: &Path, args: &SandboxArgs) -> anyhow::Result<i32> {
    match role {
        UnconfinedRole::Guard => unconfined::supervise(UnconfinedRole::Keeper, dir, args),
        UnconfinedRole::Keeper => unconfined::supervise(UnconfinedRole::Controller, dir, args),
        UnconfinedRole::Controller => {
            unconfined::become_controller(dir)?;
            crate::run::run_in_sandbox(dir, args)
        }
    }
}

/// Converts the exit code of a sandbox child process to this process's own. A code outside 0 to 255
/// counts as a harness error.
fn forward_exit_code(code: anyhow::Result<i32>) -> anyhow::Result<u8> {
    Ok(u8::try_from(code?).unwrap_or(exit::HARNESS_ERROR))
}

fn print_completions(shell: clap_complete::Shell) -> anyhow::Result<u8> {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "squall", &mut text);
    stdout::print(&String::from_utf8_lossy(&text));
    Ok(exit::VALID)
}

fn run_doctor(args: &DoctorArgs) -> anyhow::Result<u8> {
    if args.of_run {
        crate::host::sandbox::enter::die_with_parent()?;
    }
    if let Some(file) = &args.file {
        let nodes = args.nodes.iter().map(|nodes| format!("--nodes={nodes}"));
        let settings = args.set.iter().map(|setting| format!("--set={setting}"));
        let options: Vec<String> =
            nodes.chain(settings).chain(args.program.as_deref().map(program_arg)).collect();
        let file = self_test::require_existing(file)?;
        return self_test::run_self_test(file, &options, args);
    }
    // Cgroups are the only thing that a run can leave on the host, if its cleanup process is killed
    // too.
    let leftovers = squall_nemeses::limits::RunCgroups::remove_leftovers()?;
    let report = doctor::probe_machine(&doctor::Options::default());
    if args.json {
        let text = codec::to_pretty_json(&report);
        stdout::print(&format!("{text}\n"));
    } else {
        if availability::why_unavailable().is_some() {
            stdout::print(&no_sandbox::describe_fallback());
        }
        stdout::print(&doctor::render(&report));
        if let Some(why) = availability::why_interception_fails() {
            stdout::print(&format!(
                "`sync` and `syncfs` cannot be intercepted ({why}), so data that a power failure \
                 loses makes a run UNKNOWN\n"
            ));
        }
        stdout::print(&exact::describe_replay_support());
        for group in &leftovers {
            stdout::print(&format!(
                "removed a cgroup left behind by a killed run: {}\n",
                group.display()
            ));
        }
    }
    if availability::is_turned_off() && availability::why_interception_fails().is_none() {
        return Ok(exit::VALID);
    }
    Ok(report.exit_code())
}

/// Burns CPU time inside the given cgroups, and prints how many microseconds it got.
fn burn_cpu(cgroup_files: &[PathBuf]) -> anyhow::Result<u8> {
    let got_us = groups::run_cpu_burner(cgroup_files)?;
    stdout::print(&format!("{got_us}\n"));
    Ok(exit::VALID)
}

/// Runs a `squall doctor` probe in this child process, before any thread starts, and prints the
/// result as a JSON line.
fn run_probe_child(name: &str) -> anyhow::Result<u8> {
    let outcome = doctor::run_probe(name);
    stdout::print(&format!("{}\n", codec::to_json(&outcome)));
    Ok(exit::VALID)
}

fn run_node(command: &squall_node::cli::RunNodeCommand) -> anyhow::Result<u8> {
    crate::support::log::to_stderr();
    match squall_node::cli::run(command) {
        Ok(()) => Ok(exit::VALID),
        Err(squall_node::error::NodeError::Usage(message)) => {
            Err(exit::usage(message, "see `squall node quorum --help`"))
        }
        Err(error) => Err(error.into()),
    }
}

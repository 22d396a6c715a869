//! Implements `squall shrink`, which finds the smallest plan that still reproduces a violation.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::cli::no_sandbox;
use crate::host::sandbox::enter::die_with_parent;
use crate::jobs::checking::history_file::{self, HistoryArgs};
use crate::jobs::replay::levels;
use crate::jobs::replay::location::{ClusterDirArgs, ClusterDirNeeds};
use crate::jobs::replay::original::{RunToReplay, read_violations};
use crate::jobs::shrink::report;
use crate::jobs::shrink::{self, Options, ShrinkHint};
use crate::jobs::{TargetArgs, TargetFailure};
use crate::plan::options::program::ProgramArgs;
use crate::results::coverage::short_hash;
use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::{RunOutcome, RunViolation};
use crate::run::sim;
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::parse::duration::parse_time_ms;

/// Arguments of `squall shrink`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ShrinkArgs {
    /// Run directory, run archive or history file that shows the violation; `latest` is the most
    /// recent run
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// Deadline for shrinking, including the runs that measure how often the minimized plan fails.
    /// Runs that are still in progress are stopped, and do not count
    #[arg(long, value_name = "TIME", default_value = "30m", value_parser = parse_time_ms)]
    budget: u64,

    /// Stop after this many runs, even if time is left
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u32).range(1..))]
    runs: Option<u32>,

    /// Number of runs to execute in parallel [default: number of CPUs]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,

    /// For the `quorum` and `raft` stores: run in the simulator, which completes many runs per
    /// second. Faults that it cannot simulate are omitted
    #[arg(long = "sim", alias = "simulator", conflicts_with = "program")]
    simulator: bool,

    /// Shrink a run against the already running cluster that it tested, one run at a time: write
    /// keys that start with `squall-`, and inject the faults of its cluster file
    #[arg(long, conflicts_with_all = ["simulator", "program", "jobs"])]
    live: bool,

    #[command(flatten)]
    allow: crate::cli::live::AllowArgs,

    /// With `--live` and a built-in client: name the run's servers, so that they get the password
    /// in this URL or in an environment variable such as `PGPASSWORD`
    #[arg(long, value_name = "URL", requires = "live")]
    server: Option<String>,

    /// Directory for the minimized plan and the intermediate steps; repeating the command resumes
    /// from there [default: results/shrink-RUN]
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,

    #[command(flatten)]
    program: ProgramArgs,

    #[command(flatten)]
    cluster_dir: ClusterDirArgs,

    #[command(flatten)]
    target: TargetArgs,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    #[command(flatten)]
    history: HistoryArgs,

    /// Exit when the parent process exits
    #[arg(long, hide = true)]
    supervised: bool,

    /// `squall run` arguments for settings that the history does not record
    #[arg(last = true, value_name = "OPTIONS")]
    with: Vec<String>,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

/// Shrinks a failed run. Returns 1 if its failure reproduced, or else 2.
pub(in crate::cli) fn run_shrink(args: &ShrinkArgs) -> Result<u8> {
    let began = Instant::now();
    if args.supervised {
        die_with_parent()?;
        if args.simulator {
            // Lower the priority, so that concurrent real runs are not delayed.
            let _ = rustix::process::nice(19);
        }
    }
    let input = history_file::resolve_input(&args.input, &args.out)?;
    let reported = TargetFailure::from_run_or_usage_error(&input, (&args.history, &args.target))?;
    let mut original = RunToReplay::load(&input, &args.history, &args.with)?;
    if !args.simulator {
        let has_own_program = args.program.program.is_some();
        let needs = ClusterDirNeeds { has_own_program, ..ClusterDirNeeds::default() };
        original.locate_cluster_dir(&args.cluster_dir, &input, needs)?;
        original.show_commands(&input, &args.program);
        original.check_live_flag(args.live)?;
        crate::cli::live::confirm_servers(&original.plan, args.server.as_deref())?;
        crate::cli::network::adapt_replay_to_host(&mut original, args.program.program.is_some())?;
    }
    if args.simulator {
        sim::ensure_plan_can_be_simulated(&original.plan)
            .map_err(|why| usage(why, "remove `--sim`"))?;
        original.adapt_to_simulator().map_err(|why| usage(why, "remove `--sim`"))?;
    }
    original.omissions.print();
    let run = input.run_dir().map_or_else(|| args.input.clone(), |dir| dir.display_path());
    let run = run.file_name().unwrap_or_default().display().to_string();
    let n_cpus = std::thread::available_parallelism().map_or(1, |all| all.get() as u32);
    // Each failure of a run is shrunk in a directory of its own.
    let suffix = args.target.named().map(|it| format!("-{}", short_hash(&it)));
    let name = format!("shrink-{run}{}", suffix.unwrap_or_default());
    let to = args.to.clone().unwrap_or_else(|| args.out.join(name));
    let violations = read_violations(&input, &args.history)?;

    let is_other_failure_of_run = |saved: &TargetFailure| {
        let is_saved = |key: &FailureKey| saved.key.is_of_kind(&key.in_system_of(&saved.key));
        !is_saved(&reported.key) && violations.iter().any(|it| is_saved(&it.key))
    };
    let target = match shrink::read_target(&to) {
        // A shrink resumes with the target that it began with.
        Some(saved)
            if !reported.is_named && (saved.is_named || is_other_failure_of_run(&saved)) =>
        {
            saved
        }
        _ => reported,
    };
    super::job::announce_target(&target, &input);
    let original_run = RunOutcome { violations, ..RunOutcome::default() };
    let mut triggered_variants = match args.simulator || args.live || !original.is_original {
        // Neither the simulator nor a running cluster supports event-triggered faults.
        true => Vec::new(),
        false => levels::event_triggered_plans(&original.plan, &input, &args.history)?,
    };
    // Episodes reproduce a violation more often than their recorded times, so they are tried first.
    if let Some(episodes) = triggered_variants.iter_mut().find(|plan| plan.has_episodes()) {
        std::mem::swap(&mut original.plan, episodes);
    }
    let is_reported = target.find_in(&original_run).is_some_and(RunViolation::is_in_report);
    let hint = match input.run_dir() {
        _ if !is_reported => ShrinkHint::default(),
        Some(dir) => ShrinkHint::from_run(dir, &original.plan),
        None => {
            let history = history_file::read_history(&input.history_path(), &args.history)?;
            ShrinkHint::from_history(&history, &original.plan)
        }
    };
    let mut run_args = Vec::new();
    if !args.simulator {
        run_args = original.select_program_under_test(&args.program, &input)?;
        run_args.extend(original.upgrade_args());
        run_args.extend(args.allow.live_run_args(args.live).into_iter().map(Into::into));
        run_args.extend(args.server.iter().map(|url| format!("--server={url}").into()));
        // The original run has the tables to inspect.
        run_args.extend(args.live.then(|| crate::jobs::live::REMOVE_DATA.into()));
    }
    let options = Options {
        example: if is_reported && !args.live { input.run_dir().cloned() } else { None },
        target,
        triggered_variants,
        hint,
        run_args,
        simulated: args.simulator,
        plan: original.plan,
        out_dir: to,
        run,
        budget: Duration::from_millis(args.budget),
        began,
        runs: args.runs,
        jobs: if args.live { 1 } else { args.jobs.map_or(n_cpus, u32::from) },
    };
    let result = shrink::shrink_run(&options)?;
    let mut code = if result.state.has_recurred() { exit::INVALID } else { exit::UNKNOWN };
    if let Some(stop) = &result.stop {
        code = stop.limit_exit_code(code)?;
    }
    stdout::print(&report::render_text(&result, &options.out_dir));
    Ok(code)
}

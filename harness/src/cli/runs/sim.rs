//! Implements `squall sim`, which runs a plan or a system thousands of times in the simulator.

use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use squall_checker::verdict::Verdict;

use super::unsupported_faults::FaultRequestSource;
use crate::cli::interrupt::InterruptHandler;
use crate::jobs::checking;
use crate::jobs::drive::{JobProgress, RunTime};
use crate::jobs::sim::explore::{self, simulate_in_parallel};
use crate::jobs::sim::report::{self as report, SimCampaignSummary};
use crate::plan::RunPlan;
use crate::plan::options::plan::UsualScope;
use crate::plan::options::plan::{PlanArgs, Planner, read_plan, simulated_plan_from_args};
use crate::plan::options::run_options::RunOptions;
use crate::run::sim;
use crate::stores::SYSTEMS;
use crate::support::codec;
use crate::support::command_line::{SquallCommand, TypedArguments};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::seed::random_seed;
use crate::support::seed::seed_for_run;

/// Arguments of `squall sim`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each run has its own seed, and `--runs 1 --seed NUM` reproduces that run \
     deterministically.",
    mut_args(describe_system)
)]
pub(in crate::cli) struct SimArgs {
    #[command(flatten)]
    plan_args: PlanArgs,

    /// Number of runs, each with its own seed derived from `--seed`
    #[
        arg(
            long, value_name = "NUM", default_value_t = 1_000,
            value_parser = clap::value_parser!(u64).range(1..=1_000_000_000)
        )
    ]
    runs: u64,

    /// Number of runs to execute in parallel [default: number of CPUs]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,

    /// Directory to save runs in; only the first run of each distinct failure is saved
    #[arg(long, visible_alias = "to", value_name = "DIR", default_value = "results")]
    out: PathBuf,
}

/// Unlike the other commands, this one takes no cluster file.
fn describe_system(argument: clap::Arg) -> clap::Arg {
    if argument.get_id() != "system" {
        return argument;
    }
    argument.help("Store to simulate: `quorum`, `raft` or the path of a plan")
}

/// The source of the plans that `squall sim` runs.
enum SimPlanSource<'a> {
    /// A plan loaded from a file. Every run uses its fault schedule, but with different operations,
    /// delays and fault targets.
    Plan(Box<RunPlan>, &'a Path),
    /// Command-line options, from which each seed generates its own schedule.
    Generated(Box<Planner>),
}

impl SimPlanSource<'_> {
    fn from_args(args: &PlanArgs) -> Result<SimPlanSource<'_>> {
        let name = args.system_name();
        if SYSTEMS.iter().any(|system| system.name == name) || !Path::new(name).is_file() {
            let options = RunOptions { test: args.clone(), ..RunOptions::default() };
            return Ok(SimPlanSource::Generated(Box::new(Planner::new(
                &options,
                UsualScope::Simulator,
            )?)));
        }
        let mut defaults = RunOptions::parse(&[name])?.test;
        defaults.seed = args.seed;
        if defaults != *args {
            return Err(usage(
                format!(
                    "`{name}` is a plan file, so only its seed can be overridden on the command \
                     line"
                ),
                "remove the other options, or edit the plan",
            ));
        }
        Ok(SimPlanSource::Plan(Box::new(read_plan(Path::new(name))?), Path::new(name)))
    }

    fn seed(&self) -> Result<u64> {
        match self {
            SimPlanSource::Plan(plan, _) => Ok(plan.seed),
            SimPlanSource::Generated(_) => random_seed(),
        }
    }

    fn plan(&self, seed: u64) -> Result<RunPlan> {
        match self {
            SimPlanSource::Plan(plan, _) => Ok(plan.with_seed(seed)),
            SimPlanSource::Generated(planner) => planner.plan(seed),
        }
    }

    /// Returns the command that runs the same plan on a real cluster.
    fn real_run_command(&self) -> SquallCommand {
        let run = SquallCommand::new("run");
        match self {
            SimPlanSource::Plan(_, path) => run.path_option("--plan", path),
            SimPlanSource::Generated(planner) => {
                let run = run.typed(
                    &TypedArguments::from_process::<SimArgs>().without(&["--jobs", "--runs"]),
                );
                if planner.is_default_run_of_built_in_store() {
                    return run.option("--faults", planner.faults_spec());
                }
                run
            }
        }
    }

    /// Checks that the simulator can run the plan. A fault that cannot be simulated is an error if
    /// the user asked for it explicitly; otherwise a note says that it is left out.
    fn validate(&self, first_plan: &RunPlan) -> Result<()> {
        sim::ensure_plan_can_be_simulated(first_plan).map_err(|why| {
            usage(why, format!("test a real cluster: `{}`", self.real_run_command()))
        })?;
        let refusals = sim::unsupported_faults(first_plan);
        let reasons: Vec<String> =
            refusals.iter().map(|(kind, why)| format!("{kind}: {why}")).collect();
        match self {
            SimPlanSource::Plan(..) if reasons.is_empty() => Ok(()),
            SimPlanSource::Plan(..) => Err(usage(
                format!("the plan has faults that cannot be simulated: {}", reasons.join("; ")),
                format!(
                    "remove these faults, or test a real cluster: `{}`",
                    self.real_run_command()
                ),
            )),
            SimPlanSource::Generated(args) => {
                if let Some(refusal) =
                    FaultRequestSource::Flag(args.faults_spec()).refusal(first_plan, &refusals)
                {
                    return Err(refusal);
                }
                reasons
                    .iter()
                    .for_each(|why| stdout::print_note(&format!("omitted the fault {why}")));
                Ok(())
            }
        }
    }
}

/// Runs the simulations and prints a summary. Returns 1 if any run had a violation.
pub(in crate::cli) fn run_sim(args: &SimArgs) -> Result<u8> {
    let source = SimPlanSource::from_args(&args.plan_args)?;
    let seed = args.plan_args.seed.map_or_else(|| source.seed(), Ok)?;
    let first = source.plan(seed)?;
    source.validate(&first)?;
    stdout::print_note(&format!("seed {seed}"));
    let interrupt = InterruptHandler::install()?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = args.jobs.map_or(cores, usize::from);
    let mut explored = SimCampaignSummary::new(
        first.system.name(),
        single_run_command(TypedArguments::from_process::<SimArgs>()),
    );
    let mut error = None;
    let progress = JobProgress::start(RunTime::Simulated);
    interrupt.run_interruptible(|| {
        let plan = |number| source.plan(seed_for_run(seed, number));
        simulate_in_parallel(
            0..args.runs,
            jobs,
            || interrupt.poll_stop(),
            plan,
            |number, outcome| match outcome {
                Ok(outcome) => {
                    explored.add_run(number, seed_for_run(seed, number), outcome);
                    progress.set_status(format!(
                        "{} of {} simulated runs",
                        explored.n_runs(),
                        args.runs
                    ));
                }
                // This seed's fault schedule may not fit, even though the first seed's did.
                Err(why) => error = Some(why),
            },
        );
    });
    if let Some(error) = error.filter(|_| explored.n_runs() == 0) {
        return Err(error);
    }
    for group in explored.groups_mut() {
        let plan = source.plan(group.seed)?;
        let dir = checking::simulate_and_check(&args.out, &plan)?;
        group.run_dir = Some(dir.display_path().display().to_string());
    }
    report::summarize(&explored).print();
    Ok(exit::code_for_verdict(explored.verdict(), explored.n_runs() < args.runs))
}

/// Returns the command with the `typed` arguments that repeats a single run, once a seed is added.
fn single_run_command(typed: TypedArguments) -> SquallCommand {
    SquallCommand::new("sim").typed(&typed.without(&["--jobs", "--seed"]).with("--runs", 1))
}

/// Reads the arguments of runs from stdin, one JSON list per line, and writes each simulated
/// outcome as a line. This runs in its own process, so that a hung state machine affects nothing
/// else.
pub(in crate::cli) fn run_batch_worker() -> Result<u8> {
    crate::host::sandbox::enter::die_with_parent()?;
    // Lower the priority, so that concurrent real runs are not delayed.
    let _ = rustix::process::nice(19);
    let mut out = std::io::stdout().lock();
    for line in std::io::stdin().lock().lines() {
        let args: Vec<String> =
            codec::from_json(&line.context("cannot read the next run to simulate")?)
                .context("cannot parse the arguments of the run to simulate")?;
        let outcome = explore::simulate_and_summarise(&simulated_plan_from_args(&args)?);
        let line = codec::to_json(&outcome);
        writeln!(out, "{line}").and_then(|()| out.flush()).context("cannot write the result")?;
    }
    Ok(exit::code_for_verdict(Verdict::Valid, false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_single_run_command_omits_batch_options() {
        let typed = "sim raft --nodes 5 --runs 100 --seed=7 --out x --jobs=2 --cas 50";
        let command = single_run_command(TypedArguments::parse::<SimArgs>(typed.split(' ')));
        assert_eq!(command.to_string(), "squall sim raft --cas 50 --nodes 5 --out x --runs 1");
    }
}

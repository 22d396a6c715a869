//! Implements `squall sim`, which runs a plan or a system thousands of times in the simulator.

use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use squall_checker::verdict::Verdict;

use super::interrupt::Interrupt;
use super::refusal::Asked;
use crate::codec;
use crate::exit::{self, usage};
use crate::judging;
use crate::options::plan::{PlanArgs, of_words, parse, read};
use crate::plan::Plan;
use crate::report::stdout;
use crate::seed::derived_seed;
use crate::seed::draw_seed;
use crate::sim;
use crate::sim::explore::{self, explore};
use crate::sim::report::{self as report, Explored};
use crate::systems::SYSTEMS;

/// What `squall sim` takes.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "SYSTEM can also be a plan file: `squall sim plan.json`.\nEach run has its own seed, and \
     `--runs 1 --seed NUM` reproduces that run deterministically."
)]
pub(super) struct SimArgs {
    #[command(flatten)]
    plan_args: PlanArgs,

    /// Number of runs, each with its own seed derived from `--seed`
    #[arg(long, value_name = "NUM", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    runs: u64,

    /// Number of runs to execute in parallel [default: number of CPUs]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,

    /// Directory to save runs in; only the first run of each distinct failure is saved
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,
}

/// The source of the plans that `squall sim` runs.
enum Subject<'a> {
    /// A plan file, whose schedule is rerun with different operations, delays and targets.
    Plan(Box<Plan>),
    /// Command-line options, from which each seed generates its own schedule.
    Words(&'a PlanArgs),
}

impl Subject<'_> {
    fn of(args: &PlanArgs) -> Result<Subject<'_>> {
        let name = args.system_name();
        if SYSTEMS.iter().any(|system| system.name == name) || !Path::new(name).is_file() {
            return Ok(Subject::Words(args));
        }
        let mut usual = parse(&[name.to_owned()])?.plan;
        usual.seed = args.seed;
        if format!("{usual:?}") != format!("{args:?}") {
            return Err(usage(
                format!(
                    "`{name}` is a plan file, so only its seed can be overridden on the command \
                     line"
                ),
                "remove the other options, or edit the plan",
            ));
        }
        Ok(Subject::Plan(Box::new(read(Path::new(name))?)))
    }

    fn seed(&self) -> Result<u64> {
        match self {
            Subject::Plan(plan) => Ok(plan.seed),
            Subject::Words(_) => draw_seed(),
        }
    }

    fn plan(&self, seed: u64) -> Result<Plan> {
        match self {
            Subject::Plan(plan) => Ok(plan.with_seed(seed)),
            Subject::Words(args) => args.plan(seed),
        }
    }

    /// Rejects a plan that the simulator cannot run, and prints the generated faults that it omits.
    fn refuse(&self, first: &Plan) -> Result<()> {
        sim::check(first)
            .map_err(|why| usage(why, "use `squall run` to test on a real cluster"))?;
        let refusals = sim::refusals(first);
        let said: Vec<String> =
            refusals.iter().map(|(kind, why)| format!("{kind}: {why}")).collect();
        match self {
            Subject::Plan(_) if said.is_empty() => Ok(()),
            Subject::Plan(_) => Err(usage(
                format!("the plan has faults that cannot be simulated: {}", said.join("; ")),
                "run the plan on a real cluster with `squall run --plan`, or remove these faults",
            )),
            Subject::Words(args) => {
                if let Some(refusal) =
                    Asked::Words(args.faults()).refusal(&first.kinds(), &refusals)
                {
                    return Err(refusal);
                }
                said.iter().for_each(|why| stdout::note(&format!("omitted the fault {why}")));
                Ok(())
            }
        }
    }
}

/// Runs the simulations and prints a summary. Returns 1 if any run had a violation.
pub(super) fn explore_all(args: &SimArgs) -> Result<u8> {
    let subject = Subject::of(&args.plan_args)?;
    let seed = args.plan_args.seed.map_or_else(|| subject.seed(), Ok)?;
    let first = subject.plan(seed)?;
    subject.refuse(&first)?;
    stdout::note(&format!("seed {seed}"));
    let interrupt = Interrupt::watch()?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = args.jobs.map_or(cores, usize::from);
    let mut explored = Explored::new(first.system.name(), repeat(std::env::args().skip(1)));
    let mut error = None;
    interrupt.during(|| {
        let plan = |number| subject.plan(derived_seed(seed, number));
        explore(
            0..args.runs,
            jobs,
            || interrupt.asked(),
            plan,
            |number, outcome| match outcome {
                Ok(outcome) => explored.take(number, derived_seed(seed, number), outcome),
                // This seed's fault schedule may not fit, even though the first seed's did.
                Err(why) => error = Some(why),
            },
        );
    });
    if let Some(error) = error.filter(|_| explored.runs() == 0) {
        return Err(error);
    }
    for group in explored.groups_mut() {
        let plan = subject.plan(group.seed)?;
        let folder = judging::of_simulated(&args.out, &plan)?;
        group.folder = Some(folder.typed().display().to_string());
    }
    stdout::print(&report::text(&explored));
    Ok(exit::of_verdict(explored.verdict(), explored.runs() < args.runs))
}

/// Returns the command that repeats one run, apart from its seed: `argv` without the options that
/// apply to many runs.
fn repeat(typed: impl Iterator<Item = String>) -> String {
    const OF_MANY: [&str; 4] = ["--runs", "--jobs", "--out", "--seed"];
    let (mut words, mut is_value) = (vec!["squall".to_owned()], false);
    for word in typed {
        if std::mem::take(&mut is_value) {
            continue;
        }
        match OF_MANY.iter().find_map(|flag| word.strip_prefix(flag)) {
            Some("") => is_value = true,
            Some(rest) if rest.starts_with('=') => {}
            _ => words.push(crate::report::hints::pasted(Path::new(&word))),
        }
    }
    words.join(" ")
}

/// Reads the arguments of runs from stdin, one JSON list per line, and writes each simulated
/// outcome as a line. This runs in its own process, so that a hung state machine affects nothing
/// else.
pub(super) fn serve_batch() -> Result<u8> {
    crate::sandbox::enter::die_with_parent()?;
    // Lower the priority, so that concurrent real runs are not delayed.
    let _ = rustix::process::nice(19);
    let mut out = std::io::stdout().lock();
    for line in std::io::stdin().lock().lines() {
        let words: Vec<String> =
            codec::from_json(&line.context("cannot read the next run to simulate")?)
                .context("cannot parse the arguments of the run to simulate")?;
        let outcome = explore::play(&of_words(&words)?);
        let line = codec::json(&outcome);
        writeln!(out, "{line}").and_then(|()| out.flush()).context("cannot write the result")?;
    }
    Ok(exit::of_verdict(Verdict::Valid, false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_for_one_run_leaves_out_what_is_about_many() {
        let typed = "sim raft --nodes 5 --runs 100 --seed=7 --out x --jobs=2 --cas 50";
        let words = typed.split(' ').map(str::to_owned);
        assert_eq!(repeat(words), "squall sim raft --nodes 5 --cas 50");
    }
}

//! Implements `squall shrink`, which finds the smallest plan that still reproduces a violation.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;

use crate::campaign::replay::levels;
use crate::campaign::replay::recall::{Broken, Recalled};
use crate::campaign::shrink::report;
use crate::campaign::shrink::{self, Clue, Options};
use crate::exit::{self, usage};
use crate::options::history_file::{self, HistoryArgs};
use crate::options::program::ProgramArgs;
use crate::parse::duration::parse_time_ms;
use crate::report::stdout;
use crate::results::group;
use crate::results::left::Left;
use crate::sandbox::enter::die_with_parent;
use crate::sim;

/// What `squall shrink` takes.
#[derive(Debug, clap::Args)]
pub(super) struct ShrinkArgs {
    /// Run directory, run archive or history file that shows the violation; `latest` is the most
    /// recent run
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// Total time limit, including the runs that measure how often the minimized plan fails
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
    #[arg(long, conflicts_with = "program")]
    simulator: bool,

    /// Directory for the minimized plan and the intermediate steps; repeating the command resumes
    /// from there [default: results/shrink-RUN]
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,

    #[command(flatten)]
    program: ProgramArgs,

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
}

/// Shrinks a failed run. Returns 1 if any violation reproduced, or 2 if none did.
pub(super) fn shrink(args: &ShrinkArgs) -> Result<u8> {
    if args.supervised {
        die_with_parent()?;
        if args.simulator {
            // Lower the priority, so that concurrent real runs are not delayed.
            let _ = rustix::process::nice(19);
        }
    }
    let input = history_file::open(&args.input, &args.out)?;
    let broken = Broken::expected(&input, &args.history)?;
    let mut recalled = Recalled::of(&input, &args.history, &args.with)?;
    recalled.left_out.iter().for_each(|what| {
        stdout::note(&format!("the replay differs from the original run: {what}"))
    });
    if args.simulator {
        sim::check(&recalled.plan).map_err(|why| usage(why, "remove `--simulator`"))?;
        let refusals = sim::refusals(&recalled.plan);
        refusals
            .iter()
            .for_each(|(kind, why)| stdout::note(&format!("omitted the fault {kind}: {why}")));
        recalled.plan.leave_out(&refusals);
    }
    let run = input.folder().map_or_else(|| args.input.clone(), |folder| folder.typed());
    let run = run.file_name().unwrap_or_default().display().to_string();
    let processors = std::thread::available_parallelism().map_or(1, |all| all.get() as u32);
    let to = args.to.clone().unwrap_or_else(|| args.out.join(format!("shrink-{run}")));
    let seen = broken.group(&recalled.plan);
    let left = input.folder().and_then(Left::in_folder);
    let root = left.and_then(|left| group::of(recalled.plan.system.name(), &left));
    let root = root.map_or_else(|| seen.clone(), |(group, _)| group);
    let options = Options {
        // A shrink that began with the client-visible violation resumes with the same target.
        wanted: if shrink::wanted_in(&to).as_ref() == Some(&seen) { seen } else { root },
        triggered: match args.simulator {
            // The simulator does not support event-triggered faults.
            true => Vec::new(),
            false => levels::all_triggered(&recalled.plan, &input, &args.history)?,
        },
        clue: input.folder().map(Clue::of).unwrap_or_default(),
        words: match args.simulator {
            true => Vec::new(),
            false => recalled.program(&args.program, &input)?,
        },
        simulated: args.simulator,
        plan: recalled.plan,
        to,
        run,
        budget: Duration::from_millis(args.budget),
        runs: args.runs,
        jobs: args.jobs.map_or(processors, u32::from),
    };
    let shrunk = shrink::play(&options)?;
    stdout::print(&report::text(&shrunk, &options.to));
    let is_found = shrunk.state.before.hits > 0 || !shrunk.state.others.is_empty();
    Ok(match (is_found, shrunk.interrupted) {
        (true, _) => exit::INVALID,
        (false, true) => exit::INTERRUPTED,
        (false, false) => exit::UNKNOWN,
    })
}

//! Implements `squall zoo`, which measures how well the harness detects the planted bugs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use chrono::Utc;
use squall_node::bugs::Bug;

use crate::campaign::zoo::{self, Options};
use crate::exit::{self, usage};
use crate::parse::duration::parse_time_ms;
use crate::report::stdout;
use crate::seed::random_seed;

/// Arguments of `squall zoo`.
#[derive(Debug, clap::Args)]
pub(super) struct ZooArgs {
    /// Comma-separated planted bugs to look for; see `squall list bugs` [default: all]
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    bugs: Vec<Bug>,

    /// Do not start new runs after this time
    #[arg(long, value_name = "TIME", default_value = "30m", value_parser = parse_time_ms)]
    budget: u64,

    /// Maximum number of runs [default: no limit]
    #[arg(long, value_name = "NUM")]
    runs: Option<u32>,

    /// Stop once all planted bugs have been found, and each store has also been tested without a
    /// bug to check for false positives
    #[arg(long)]
    until_found: bool,

    /// Make the bugs easier to find: half of the runs for each bug use the faults and client
    /// options that `squall list bugs` suggests for it. By default, all bugs are tested under the
    /// same faults
    #[arg(long)]
    hints: bool,

    /// Minimum number of bugs to find; the exit code is 2 if fewer are found
    #[arg(long, value_name = "NUM")]
    expect: Option<usize>,

    /// Seed for all random choices [default: a random seed, printed first]
    #[arg(long, value_name = "NUM")]
    seed: Option<u64>,

    /// Before the real runs, test each planted bug and each bug-free store this many times in the
    /// simulator. These results get a separate column and do not count towards the detection rate
    #[arg(long, value_name = "NUM", default_value_t = 0)]
    simulated: u32,

    /// Number of runs to execute in parallel [default: three per CPU]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,

    /// Print the score as JSON
    #[arg(long)]
    json: bool,

    /// Directory in which to create the results directory, `zoo-TIME-seedSEED`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,
}

/// Runs the zoo. Returns 1 for a false positive, 2 if fewer bugs were found than expected, or else
/// 0.
pub(super) fn run_zoo(args: &ZooArgs) -> Result<u8> {
    let seed = args.seed.map_or_else(random_seed, Ok)?;
    stdout::print_note(&format!("seed {seed}"));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let dir = create_results_dir(&args.out, seed)?;
    let options = Options {
        bugs: args.bugs.clone(),
        budget: Duration::from_millis(args.budget),
        runs_max: args.runs,
        until_found: args.until_found,
        seed,
        simulated: args.simulated,
        jobs: args.jobs.map_or(cores * 3, usize::from),
        folder: dir.clone(),
    };
    let result = zoo::run_zoo_session(&options, args.hints)
        // Remove the empty directory if the session never started.
        .inspect_err(|_| drop(std::fs::remove_dir(&dir)))?;
    stdout::print(if args.json { &result.json } else { &result.text });
    stdout::print_note(&format!("results saved in {}", dir.display()));
    Ok(match args.expect {
        _ if result.false_alarms > 0 => exit::INVALID,
        _ if result.interrupted => exit::INTERRUPTED,
        Some(least) if result.found < least => exit::UNKNOWN,
        _ => exit::VALID,
    })
}

/// Creates the results directory for one invocation of `squall zoo`, named after the time and the
/// seed.
fn create_results_dir(out: &Path, seed: u64) -> Result<PathBuf> {
    let dir = out.join(format!("zoo-{}-seed{seed}", Utc::now().format("%Y%m%dT%H%M%SZ")));
    std::fs::create_dir_all(out).and_then(|()| std::fs::create_dir(&dir)).map_err(|error| {
        usage(
            format!("cannot create `{}`: {error}", dir.display()),
            "choose a writable directory with `--out DIR`",
        )
    })?;
    Ok(dir)
}

//! Implements `squall zoo`, which measures how well the harness detects the planted bugs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use chrono::Utc;

use crate::cli::no_sandbox;
use crate::jobs::zoo::outside::{
    self, OutsideZooOptions, ZooBugSelector, ZooSearchMethod, ZooSelection, ZooStore,
};
use crate::jobs::zoo::{self, Options};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::parse::duration::parse_time_ms;
use crate::support::seed::random_seed;

/// The default of `--budget` without `--outside`.
const DEFAULT_BUDGET: Duration = Duration::from_secs(30 * 60);

const OUTSIDE_HEADING: &str = "Testing through cluster files";

/// Arguments of `squall zoo`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ZooArgs {
    /// Stores whose bugs to look for [default: the stores of `--bugs`, or raft and quorum]
    #[arg(value_name = "STORE")]
    stores: Vec<ZooStore>,

    /// Comma-separated planted bugs to look for; see `squall list bugs`. The bugs of minikv are M01
    /// to M24 [default: all]
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    bugs: Vec<ZooBugSelector>,

    /// Do not start new runs after this time [default: 30m, or no limit with `--outside`]
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    budget: Option<u64>,

    /// Maximum number of runs [default: no limit]
    #[arg(long, value_name = "NUM")]
    runs: Option<u32>,

    /// Stop once all planted bugs have been found, and each store has also been tested without a
    /// bug to check for false positives. With `--outside`, skip the remaining runs of each bug that
    /// has been found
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
    #[arg(long = "sim", alias = "simulated", value_name = "NUM", default_value_t = 0)]
    simulated: u32,

    /// Number of runs to execute in parallel [default: 3 per CPU; 1 per CPU with `--outside`]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,

    /// Print the score as JSON
    #[arg(long)]
    json: bool,

    /// Directory in which to create the results directory, `zoo-TIME-seedSEED`
    #[arg(long, visible_alias = "to", value_name = "DIR", default_value = "results")]
    out: PathBuf,

    /// Test the stores like any other database: through a cluster file and a client program, with
    /// default options, and without the nodes' internal event traces
    #[arg(long, help_heading = OUTSIDE_HEADING)]
    outside: bool,

    /// Number of default runs for each bug; 0 runs only the controls [default: 2]
    #[arg(long, value_name = "NUM", help_heading = OUTSIDE_HEADING)]
    runs_per_bug: Option<u32>,

    /// Instead of default runs, give each bug a fuzzing campaign with this budget, which stops at
    /// its first violation
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms, help_heading = OUTSIDE_HEADING)]
    #[arg(conflicts_with_all = ["runs_per_bug", "runs"])]
    fuzz: Option<u64>,

    /// Number of default runs of each store without a bug [default: 4]
    #[arg(long, value_name = "NUM", help_heading = OUTSIDE_HEADING)]
    controls: Option<u32>,

    /// Has no effect, as the report shows all bugs
    #[arg(long, hide = true)]
    reveal: bool,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

impl ZooArgs {
    /// Returns the settings for testing through cluster files, or `None` if that is not requested.
    /// Fails if a given option belongs to the other mode.
    fn outside_options(&self, selection: &ZooSelection) -> Result<Option<OutsideZooOptions>> {
        if !self.outside && !selection.needs_cluster_files() {
            let has_effort = self.runs_per_bug.or(self.controls).is_some() || self.fuzz.is_some();
            if has_effort || self.reveal {
                return Err(usage(
                    "`--runs-per-bug`, `--fuzz`, `--controls` and `--reveal` require `--outside`",
                    "add `--outside`, or test the store `minikv`",
                ));
            }
            return Ok(None);
        }
        if self.hints || self.simulated > 0 {
            return Err(usage(
                "`--hints` and `--sim` do not work with `--outside` or with minikv",
                "remove these options",
            ));
        }
        let method = match self.fuzz.map(Duration::from_millis) {
            Some(budget) => ZooSearchMethod::FuzzSeconds(budget.as_secs_f64()),
            None => ZooSearchMethod::DefaultRuns(self.runs_per_bug.unwrap_or(2)),
        };
        Ok(Some(OutsideZooOptions {
            selection: selection.clone(),
            method,
            controls: self.controls.unwrap_or(4),
        }))
    }
}

/// Runs the zoo. Returns 1 for a false positive, 2 if fewer bugs were found than expected, or else
/// 0.
pub(in crate::cli) fn run_zoo(args: &ZooArgs) -> Result<u8> {
    let selection = ZooSelection::new(&args.stores, &args.bugs)?;
    let outside = args.outside_options(&selection)?;
    let seed = args.seed.map_or_else(random_seed, Ok)?;
    stdout::print_note(&format!("seed {seed}"));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (budget, jobs) =
        if outside.is_some() { (Duration::MAX, cores) } else { (DEFAULT_BUDGET, cores * 3) };
    let dir = create_results_dir(&args.out, seed)?;
    let options = Options {
        bugs: selection.built_in_bugs(),
        budget: args.budget.map_or(budget, Duration::from_millis),
        runs_max: args.runs,
        until_found: args.until_found,
        seed,
        simulated: args.simulated,
        jobs: args.jobs.map_or(jobs, usize::from),
        folder: dir.clone(),
    };
    let result = match &outside {
        Some(outside) => outside::run_outside_zoo(&options, outside),
        None => zoo::run_zoo_session(&options, args.hints),
    };
    // Remove the empty directory if the session never started.
    let result = result.inspect_err(|_| drop(std::fs::remove_dir(&dir)))?;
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

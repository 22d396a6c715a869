//! Implements `squall gate`, which runs the checks that a version must pass before it ships.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::campaign::expected_duration;
use crate::campaign::gate::report;
use crate::campaign::gate::{Arm, Check, Checked, Gate, Outcome, play};
use crate::codec;
use crate::exit::{self, usage};
use crate::options::plan::of_run;
use crate::options::program::ProgramArgs;
use crate::report::stdout;
use crate::report::words::{plural, shown};
use crate::results::stored;
use crate::seed::draw_seed;

/// What `squall gate` takes.
#[derive(Debug, clap::Args)]
pub(super) struct GateArgs {
    /// TOML file that defines the checks; see docs/release.md
    #[arg(value_name = "FILE")]
    file: PathBuf,

    #[command(flatten)]
    program: ProgramArgs,

    /// Seed for all random choices [default: a random seed, printed first]
    #[arg(long, value_name = "NUM")]
    seed: Option<u64>,

    /// Validate the file and print the runs that it defines, without running them
    #[arg(long)]
    dry_run: bool,

    /// Directory for the summary and for the runs that violated a guarantee [default:
    /// results/gate-SEED]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// Runs the gate's checks. Returns 1 if any failed, 2 if any was inconclusive, and 0 otherwise.
pub(super) fn gate(args: &GateArgs) -> Result<u8> {
    let named = args.file.display();
    let text = Gate::text(&args.file).map_err(|error| usage(format!("{named}: {error}"), ""))?;
    let mut gate = Gate::from_toml(&text)
        .map_err(|error| usage(format!("{named}: {error}"), "see docs/release.md"))?;
    // `--program` does not apply to saved plans, which name their system, or to other Squall
    // builds.
    let is_drawn = |check: &&mut Check| check.plan.is_none() && check.squall.is_none();
    let mut drawn: Vec<&mut Check> = gate.checks.iter_mut().filter(is_drawn).collect();
    let runs: Vec<_> = drawn.iter().map(|check| check.words(1, Arm::New)).collect();
    for (check, program) in drawn.iter_mut().zip(args.program.of_runs(&runs)?) {
        check.program = program.or(check.program.take());
    }
    if !args.dry_run {
        gate.checks.iter().try_for_each(Check::fetch)?;
    }
    let seed = args.seed.map_or_else(draw_seed, Ok)?;
    if args.dry_run {
        for check in &gate.checks {
            let arms = [Arm::New].into_iter().chain(check.old().map(|_| Arm::Old));
            for arm in arms {
                let command = format!("squall run {}", check.words(seed, arm).join(" "));
                stdout::print(&format!("{:>4} x {}\n", check.runs(), shown(&command)));
            }
        }
        return Ok(exit::VALID);
    }
    stdout::note(&format!("seed {seed}"));
    stdout::note(&expected(&gate, seed));
    let out = args.out.clone().unwrap_or_else(|| format!("results/gate-{seed}").into());
    let (checks, interrupted) = play(&gate, seed, &out)?;
    let today = chrono::Utc::now().format("%Y-%m-%d %H:%M");
    write_all(&checks, &out, &format!("{named}, seed {seed}, {today} UTC"))?;
    stdout::print(&report::text(&checks));
    Ok(match checks.iter().map(|check| check.outcome).max() {
        Some(Outcome::Failed) => exit::INVALID,
        _ if interrupted => exit::INTERRUPTED,
        Some(Outcome::Passed) => exit::VALID,
        Some(Outcome::Unknown) | None => exit::UNKNOWN,
    })
}

/// Describes the expected duration of all checks. Runs that only another build can plan count with
/// the default duration.
fn expected(gate: &Gate, seed: u64) -> String {
    let (mut n_runs, mut load_ms) = (0, 0);
    for check in &gate.checks {
        let runs = u64::from(check.runs()) * (1 + u64::from(check.old().is_some()));
        let plan = of_run(&check.words(seed, Arm::New));
        n_runs += runs;
        load_ms += runs * plan.map(|plan| plan.timing).unwrap_or_default().total_ms();
    }
    format!(
        "expected duration: {} for {}",
        expected_duration(n_runs, load_ms),
        plural(n_runs, "run")
    )
}

/// Name of the field that holds each check's format version in `gate.json`.
const CHECK: &str = "squall_check";

/// Writes the results to `out` in every output format. `subject` names what was checked.
fn write_all(checks: &[Checked], out: &Path, how: &str) -> Result<()> {
    // The top level stays a list for compatibility, so each check carries its own format version.
    let checks_told: Vec<_> = checks.iter().map(|check| stored::fields(CHECK, check)).collect();
    let json = codec::pretty(&checks_told) + "\n";
    std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    for (name, text) in [
        ("gate.txt", report::text(checks)),
        ("gate.md", report::markdown(checks)),
        ("gate.html", report::page(checks, how, out)),
        ("gate.json", json),
        ("junit.xml", report::junit(checks)?),
    ] {
        let path = out.join(name);
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

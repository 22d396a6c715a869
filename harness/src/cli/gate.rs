//! Implements `squall gate`, which runs the checks that a version must pass before it ships.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::campaign::expected_duration;
use crate::campaign::gate::report;
use crate::campaign::gate::{
    GateCheck, GateCheckResult, GateFile, GateOutcome, GatePurpose, TestedVersion, needs_download,
    run_checks,
};
use crate::codec;
use crate::exit::{self, usage};
use crate::options::program::ProgramArgs;
use crate::report::formatting::{escape_text, plural};
use crate::report::stdout;
use crate::results::versioned_json;
use crate::seed::random_seed;

/// Arguments of `squall gate`.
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
    #[arg(long, visible_alias = "to", value_name = "DIR")]
    out: Option<PathBuf>,
}

/// Runs the gate's checks. Returns 1 if any failed, 2 if any was inconclusive, and 0 otherwise.
pub(super) fn run_release_gate(args: &GateArgs) -> Result<u8> {
    let named = args.file.display();
    let text = GateFile::read_source(&args.file)
        .map_err(|error| usage(format!("{named}: {error}"), ""))?;
    let mut gate = GateFile::from_toml(&text)
        .map_err(|error| usage(format!("{named}: {error}"), "see docs/release.md"))?;
    assign_programs(&mut gate, args)?;
    let seed = args.seed.map_or_else(random_seed, Ok)?;
    if args.dry_run {
        gate.checks.iter().for_each(|check| print_runs(check, seed));
        return Ok(exit::VALID);
    }
    gate.checks.iter().try_for_each(GateCheck::fetch_releases)?;
    // Saved plans have their own seeds.
    if gate.checks.iter().any(|check| check.plan.is_none()) {
        stdout::print_note(&format!("seed {seed}"));
    }
    stdout::print_note(&describe_expected_duration(&gate, seed));
    let out = args.out.clone().unwrap_or_else(|| format!("results/gate-{seed}").into());
    let (checks, interrupted) = run_checks(&gate, seed, &out, GatePurpose::Release)?;
    let today = chrono::Utc::now().format("%Y-%m-%d %H:%M");
    write_gate_reports(&checks, &out, &format!("{named}, seed {seed}, {today} UTC"))?;
    stdout::print(&report::render_text(&checks));
    stdout::print_note(&format!("report: {}", out.join("gate.html").display()));
    Ok(match checks.iter().map(|check| check.outcome).max() {
        Some(GateOutcome::Failed) => exit::INVALID,
        _ if interrupted => exit::INTERRUPTED,
        Some(GateOutcome::Passed) => exit::VALID,
        Some(GateOutcome::Unknown) | None => exit::UNKNOWN,
    })
}

/// Validates the programs of the checks, and gives `--program` to the checks that can test it. A
/// dry run takes releases and images on trust, because validating them would download them.
fn assign_programs(gate: &mut GateFile, args: &GateArgs) -> Result<()> {
    // `--program` does not apply to saved plans, which name their system, or to other Squall
    // builds.
    let is_generated = |check: &&mut GateCheck| check.plan.is_none() && check.squall.is_none();
    let mut generated: Vec<&mut GateCheck> = gate.checks.iter_mut().filter(is_generated).collect();
    let run_args = |check: &&mut GateCheck| match args.dry_run {
        true => check.run_options_without_downloads(1),
        false => check.run_options(1, TestedVersion::New),
    };
    let runs: Vec<_> = generated.iter().map(run_args).collect();
    let programs = match &args.program.program {
        Some(program) if args.dry_run && needs_download(program) => {
            ProgramArgs::default().programs_for_runs(&runs)?;
            vec![Some(program.clone()); runs.len()]
        }
        _ => args.program.programs_for_runs(&runs)?,
    };
    for (check, program) in generated.iter_mut().zip(programs) {
        if !check.names_program() {
            check.program = program;
        }
    }
    Ok(())
}

/// Prints the number of runs of `check`, and the command of the first one, for each version.
fn print_runs(check: &GateCheck, seed: u64) {
    let old = check.old_version_program().map(|_| TestedVersion::Old);
    for version in std::iter::once(TestedVersion::New).chain(old) {
        let command = escape_text(&check.command_line(seed, version));
        stdout::print(&format!("{:>4} x {command}\n", check.n_runs()));
    }
    check.describe_untested_claims(seed, check.n_runs()).inspect(|it| stdout::print_note(it));
}

/// Describes how long the release gate's checks will take. If the plan for a run cannot be
/// generated, the default run duration is assumed.
fn describe_expected_duration(gate: &GateFile, seed: u64) -> String {
    let (mut n_runs, mut load_ms) = (0, 0);
    for check in &gate.checks {
        let runs =
            u64::from(check.n_runs()) * (1 + u64::from(check.old_version_program().is_some()));
        let plan = check.run_options(seed, TestedVersion::New).to_plan();
        n_runs += runs;
        load_ms += runs * plan.map(|plan| plan.timing).unwrap_or_default().total_ms();
    }
    format!(
        "expected duration: {} for {}",
        expected_duration(n_runs, load_ms),
        plural(n_runs, "run")
    )
}

/// Name of the JSON field that gives the format version of each entry in `gate.json`.
const CHECK_FORMAT_FIELD: &str = "squall_check";

/// Writes the results to `out_dir` in every output format. `description` identifies this gate run
/// in the HTML report, including its seed and date.
fn write_gate_reports(checks: &[GateCheckResult], out_dir: &Path, description: &str) -> Result<()> {
    // The top level stays a list for compatibility, so each check carries its own format version.
    let versioned_checks: Vec<_> = checks
        .iter()
        .map(|check| versioned_json::versioned_fields(CHECK_FORMAT_FIELD, check))
        .collect();
    let json = codec::to_pretty_json(&versioned_checks) + "\n";
    std::fs::create_dir_all(out_dir)
        .with_context(|| format!("cannot create {}", out_dir.display()))?;
    for (name, text) in [
        ("gate.txt", report::render_text(checks)),
        ("gate.md", report::render_markdown(checks)),
        ("gate.html", report::render_html(checks, description, out_dir)),
        ("gate.json", json),
        ("junit.xml", report::render_junit(checks)?),
    ] {
        let path = out_dir.join(name);
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

//! Implements `squall gate`, which runs the checks that a version must pass before it ships.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::job;
use crate::cli::live::LiveJobArgs;
use crate::cli::no_sandbox;
use crate::jobs::drive::{JOURNAL_FILE, JobDriver, JobJournal};
use crate::jobs::gate::report;
use crate::jobs::gate::{
    ExpectedVerdict, GateCheck, GateCheckResult, GateFile, GatePurpose, GateRunner, TestedVersion,
    gate_account, needs_download,
};
use crate::plan::options::init_template::init_command;
use crate::plan::options::program::ProgramArgs;
use crate::report::result_summary::SummaryLength;
use crate::results::{OutputFolder, versioned_json};
use crate::support::codec;
use crate::support::console::formatting::escape_text;
use crate::support::console::json_output::{self, JsonArgs};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::files::parent_of;
use crate::support::seed::seed_for_run;

/// Arguments of `squall gate`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct GateArgs {
    /// TOML file that defines the checks; `squall init gate` writes one
    #[arg(value_name = "FILE")]
    file: PathBuf,

    #[command(flatten)]
    program: ProgramArgs,

    /// Seed for all random choices [default: a random seed, printed first]
    #[arg(long, value_name = "NUM")]
    seed: Option<u64>,

    /// Validate the file and print the runs that it defines, without running them
    #[arg(long)]
    pub(in crate::cli) dry_run: bool,

    #[command(flatten)]
    live: LiveJobArgs,

    /// Directory for the summary and for the runs that violated a guarantee; an unfinished gate in
    /// this directory is resumed if nothing has changed [default: results/gate-SEED]
    #[arg(long, visible_alias = "to", value_name = "DIR")]
    out: Option<PathBuf>,

    /// Also print the measurements and the faults of each check
    #[arg(long, help_heading = None)]
    verbose: bool,

    #[command(flatten)]
    json: JsonArgs,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

/// Runs the gate's checks. Returns 1 if any failed, 2 if any was inconclusive, and 0 otherwise.
pub(in crate::cli) fn run_release_gate(args: &GateArgs) -> Result<u8> {
    args.json.apply()?;
    let named = args.file.display();
    if args.file != Path::new("-") && matches!(args.file.try_exists(), Ok(false)) {
        let init = init_command(Some("gate"), &args.file);
        return Err(usage(format!("{named}: no such file; `{init}` writes gate.toml"), ""));
    }
    let text = GateFile::read_source(&args.file)
        .map_err(|error| usage(format!("{named}: {error}"), ""))?;
    let mut gate = GateFile::from_toml_in(&text, parent_of(&args.file))
        .map_err(|error| usage(format!("{named}: {error}"), "see docs/plans.md"))?;
    assign_programs(&mut gate, args)?;
    assign_live_args(&mut gate, args)?;
    let seed = job::choose_seed(args.seed, args.out.as_deref())?;
    if args.dry_run {
        gate.checks.iter().for_each(|check| print_runs(check, seed));
        return Ok(exit::VALID);
    }
    gate.checks.iter().try_for_each(GateCheck::fetch_releases)?;
    for check in &gate.checks {
        no_sandbox::check_job_run(&check.run_options(seed, TestedVersion::New))?;
    }
    // Saved plans have their own seeds.
    if gate.checks.iter().any(|check| check.plan.is_none()) {
        stdout::print_note(&format!("seed {seed}"));
    }
    stdout::print_note(&gate.describe_expected_duration(seed));
    let out = args.out.clone().unwrap_or_else(|| format!("results/gate-{seed}").into());
    let mut names = gate.dir_names();
    names.extend(REPORT_FILES.map(str::to_owned));
    names.push(JOURNAL_FILE.to_owned());
    let folder = Rc::new(OutputFolder::for_job(&out, "--out", &names)?);
    let journal = JobJournal::open(Rc::clone(&folder), seed, gate.identity())?;
    let mut driver = JobDriver::new(gate.job_terms(seed))?.with_journal(journal);
    let write = |checks: &[GateCheckResult]| {
        let today = chrono::Utc::now().format("%Y-%m-%d %H:%M");
        write_gate_reports(checks, &folder, &format!("{named}, seed {seed}, {today} UTC"))
    };
    let mut runner = GateRunner {
        gate: &gate,
        seed,
        purpose: GatePurpose::Release,
        driver: &mut driver,
        folder: &folder,
        publish: &write,
    };
    let (checks, ended) = runner.run_checks();
    let (written, account) = (write(&checks), gate_account(&checks));
    let summary = report::summarize(&checks);
    stdout::print(&summary.to_text(SummaryLength::from_verbose_flag(args.verbose)));
    let ended =
        ended.and(job::finish(&driver, &account, written, Some(seed), &out.join("gate.html")));
    if args.live.live {
        crate::cli::clean::mention_kept_data(&out);
    }
    let verdict = summary.verdict;
    match ended {
        Err(error) if verdict == Verdict::Invalid => {
            stdout::print_note(&format!("error: {error:#}"))
        }
        ended => ended?,
    }
    Ok(exit::code_for_verdict(account.limit_verdict(verdict), account.interrupted))
}

/// Validates the programs of the checks, and gives `--program` to the checks that can test it. A
/// dry run takes releases and images on trust, because validating them would download them.
fn assign_programs(gate: &mut GateFile, args: &GateArgs) -> Result<()> {
    // `--program` applies neither to other Squall builds, nor to a saved plan that must find its bug.
    let tests_release = |check: &&mut GateCheck| {
        check.squall.is_none() && (check.plan.is_none() || check.expect == ExpectedVerdict::Valid)
    };
    let mut checks: Vec<&mut GateCheck> = gate.checks.iter_mut().filter(tests_release).collect();
    let run_args = |check: &&mut GateCheck| match args.dry_run {
        true => check.run_options_without_downloads(1),
        false => check.run_options(1, TestedVersion::New),
    };
    let runs: Vec<_> = checks.iter().map(run_args).collect();
    let programs = match &args.program.program {
        Some(program) if args.dry_run && needs_download(program) => {
            ProgramArgs::default().programs_for_runs(&runs)?;
            vec![Some(program.clone()); runs.len()]
        }
        _ => args.program.programs_for_runs(&runs)?,
    };
    for (check, program) in checks.iter_mut().zip(programs) {
        if !check.names_program() {
            check.program = program;
        }
        let name = format!("check `{}`", check.name);
        run_args(&&mut **check)
            .to_plan()
            .map_err(|error| usage(format!("{name}: {error:#}"), ""))?;
    }
    Ok(())
}

/// Gives `--live` to the checks that test a running cluster, and fails if a secret is missing. A dry
/// run needs neither.
fn assign_live_args(gate: &mut GateFile, args: &GateArgs) -> Result<()> {
    let mut live = args.live.clone();
    live.live |= args.dry_run;
    for check in &mut gate.checks {
        let plan = check.run_options_without_downloads(1).to_plan().ok();
        plan.as_ref().filter(|_| !args.dry_run).map(|it| it.system.read_secrets()).transpose()?;
        if let Some(plan) = plan.filter(|it| it.system.spec().is_existing_cluster) {
            check.live_args = live.run_args(&plan)?;
        }
    }
    match args.live.live && gate.checks.iter().all(|check| check.live_args.is_empty()) {
        true => Err(usage("--live: no check tests a running cluster", "remove the option")),
        false => Ok(()),
    }
}

/// Prints the number of runs of `check`, and the command of the first one, for each version and
/// each variant of an upgrade.
fn print_runs(check: &GateCheck, seed: u64) {
    let old = check.old_version_program().map(|_| TestedVersion::Old);
    let n_variants = check.variants().len().max(1) as u32;
    for number in 0..n_variants {
        let (seed, n_runs) =
            (seed_for_run(seed, number.into()), (check.n_runs() - number).div_ceil(n_variants));
        for version in std::iter::once(TestedVersion::New).chain(old) {
            let command = escape_text(&check.for_run(number).command_line(seed, version));
            stdout::print(&format!("{n_runs:>4} x {command}\n"));
        }
    }
    check.describe_omitted_variants(false).inspect(|it| stdout::print_note(it));
    check.describe_untested_claims(seed, check.n_runs(), None).inspect(|it| stdout::print_note(it));
}

const REPORT_FILES: [&str; 5] = ["gate.txt", "gate.md", "gate.html", "gate.json", "junit.xml"];

/// Name of the JSON field that gives the format version of each entry in `gate.json`.
const CHECK_FORMAT_FIELD: &str = "squall_check";

/// Writes the results to `folder` in every output format. `description` identifies this gate run
/// in the HTML report, including its seed and date.
fn write_gate_reports(
    checks: &[GateCheckResult],
    folder: &OutputFolder,
    description: &str,
) -> Result<()> {
    // The top level stays a list for compatibility, so each check carries its own format version, and
    // the account of the whole gate.
    let account = codec::to_value(&gate_account(checks));
    let entry = |check| {
        let mut fields = versioned_json::versioned_fields(CHECK_FORMAT_FIELD, check);
        fields.insert("gate".into(), account.clone());
        fields
    };
    let entries: Vec<_> = checks.iter().map(entry).collect();
    json_output::set_document(|| codec::to_pretty_json(&entries));
    let contents = [
        report::render_text(checks),
        report::render_markdown(checks),
        report::render_html(checks, description, folder.root()),
        codec::to_pretty_json(&entries) + "\n",
        report::render_junit(checks)?,
    ];
    folder.write_reports(&REPORT_FILES, &contents)
}

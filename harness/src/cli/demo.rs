//! Implements `squall demo`, which reproduces published bugs of released databases on this machine.
//!
//! A demo is a directory with a `squall gate` file of two checks: one must find the bug in an
//! affected release, and the other must pass on a fixed release. This command adds a name for the
//! demo and an explanation of the finding.

mod built_in;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use self::built_in::DEMOS;
use super::check::{self, CheckOutputArgs};
use crate::campaign::gate::{
    BugDemoInfo, ExpectedVerdict, GateCheckResult, GateFile, GateOutcome, run_checks,
};
use crate::exit::{self, UsageError, usage};
use crate::options::checking::CheckerArgs;
use crate::options::history_file::HistoryArgs;
use crate::parse::typo;
use crate::report::formatting::{escape_text, plural};
use crate::report::hints::ReportingSubcommand;
use crate::report::stdout;
use crate::results::{self, CheckInput, LATEST};
use crate::seed::random_seed;

/// Name of the file in each demo directory that lists the checks to run.
const GATE_FILE: &str = "gate.toml";

/// Arguments of `squall demo`.
#[derive(Debug, clap::Args)]
pub(super) struct DemoArgs {
    /// Name of a built-in demo, or a directory that contains a demo; if omitted, the demos are
    /// listed
    #[arg(value_name = "NAME|DIR")]
    name: Option<PathBuf>,

    /// Seed for all random choices [default: a random seed, printed first]
    #[arg(long, value_name = "NUM")]
    seed: Option<u64>,

    /// Check the history that was recorded when the bug was found, instead of starting a cluster
    #[arg(long)]
    recorded: bool,

    /// Directory for the demo's files and runs [default: results/demo-NAME]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// Lists the demos, or runs one. Returns 0 if the bug was found in the affected release only.
pub(super) fn run_demo(args: &DemoArgs) -> Result<u8> {
    let Some(named) = &args.name else {
        stdout::print(&list_demos());
        return Ok(exit::VALID);
    };
    let stem = named.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let out = args.out.clone().unwrap_or_else(|| format!("results/demo-{stem}").into());
    let out = std::path::absolute(out).context("cannot determine the current directory")?;
    let dir = match built_in::demo_files(named) {
        Some(files) => {
            write_demo_files(files, &out)?;
            out.clone()
        }
        None if named.is_dir() => {
            std::path::absolute(named).context("cannot resolve the demo directory")?
        }
        None => return Err(unknown_demo_error(named)),
    };
    // The checks refer to files by paths relative to the demo directory.
    std::env::set_current_dir(&dir)
        .with_context(|| format!("cannot change to the directory {}", dir.display()))?;
    let text = GateFile::read_source(Path::new(GATE_FILE)).map_err(|error| {
        usage(
            format!("{}: `{GATE_FILE}`: {error}", dir.display()),
            "a demo directory must contain a `gate.toml` file; see docs/demos.md",
        )
    })?;
    let mut gate = GateFile::from_toml(&text)
        .map_err(|error| usage(format!("{GATE_FILE}: {error}"), "see docs/demos.md"))?;
    let Some(demo) = gate.demo.clone() else {
        return Err(usage(
            format!("{GATE_FILE}: the `[demo]` table, which describes the demo, is missing"),
            format!(
                "add the table (see docs/demos.md), or run the checks with `squall gate {GATE_FILE}`"
            ),
        ));
    };
    stdout::print(&format!("{}\n", escape_text(&demo.about)));
    if args.recorded {
        return check_bundled_history(&demo, None);
    }
    let (mut fetch_error, n_checks) = (None, gate.checks.len());
    gate.checks.retain(|check| match check.fetch_releases() {
        Ok(()) => true,
        // The bug cannot be reproduced without the affected release.
        Err(error) if check.expect == ExpectedVerdict::Invalid => {
            fetch_error.get_or_insert(error);
            false
        }
        Err(error) => {
            stdout::print_note(&format!(
                "skipped the check {}: {error:#}",
                escape_text(&check.name)
            ));
            false
        }
    });
    match fetch_error {
        Some(error) => check_bundled_history(&demo, Some(error)),
        None => {
            let code = run_demo_checks(&gate, &demo, args.seed, &out)?;
            // Finding the bug proves little if the check of the fixed release was skipped.
            let ran_all_checks = gate.checks.len() == n_checks;
            Ok(if code == exit::VALID && !ran_all_checks { exit::UNKNOWN } else { code })
        }
    }
}

fn list_demos() -> String {
    let width = DEMOS.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    let lines = DEMOS.iter().map(|(name, files)| {
        let demo =
            built_in::parse_gate_file(files).demo.expect("every built-in demo has a description");
        let indent = " ".repeat(width);
        format!(
            "{name:<width$}  {}\n{indent}  takes about {}; source: {}\n",
            demo.about, demo.takes, demo.source
        )
    });
    format!("{}\nto run a demo: `squall demo {}`\n", lines.collect::<String>(), DEMOS[0].0)
}

fn unknown_demo_error(named: &Path) -> anyhow::Error {
    let message =
        format!("unknown demo `{}`: it is neither built in nor a directory", named.display());
    let names = DEMOS.iter().map(|(name, _)| *name);
    usage(typo::with_suggestion(&message, names), "run `squall demo` to list the demos")
}

fn write_demo_files(files: &[built_in::DemoFile], out: &Path) -> Result<()> {
    let written = std::fs::create_dir_all(out).and_then(|()| {
        files.iter().try_for_each(|(name, text)| std::fs::write(out.join(name), text))
    });
    written.map_err(|error| {
        usage(
            format!("cannot write to {}: {error}", out.display()),
            "choose another directory with `--out DIR`",
        )
    })
}

/// Checks the history that was recorded when the demo's bug was found. `live_run_error` is the
/// error that prevented a live run, if any.
fn check_bundled_history(demo: &BugDemoInfo, live_run_error: Option<anyhow::Error>) -> Result<u8> {
    let Some(history) = &demo.recorded else {
        let live_run_error =
            live_run_error.unwrap_or_else(|| usage("this demo has no recorded history", ""));
        return Err(live_run_error);
    };
    if let Some(live_run_error) = &live_run_error {
        let hint =
            live_run_error.downcast_ref::<UsageError>().map(UsageError::hint).unwrap_or_default();
        let hint = if hint.is_empty() { String::new() } else { format!("\n  {hint}") };
        stdout::print_note(&format!("{live_run_error:#}{hint}"));
    }
    stdout::print_note(
        "not starting a cluster: checking the history that was recorded when the bug was found",
    );
    let code = check::check_and_print_verdict(
        &CheckInput::File(history.clone()),
        history,
        &HistoryArgs::default(),
        &CheckerArgs::default(),
        &CheckOutputArgs::default(),
        ReportingSubcommand::Check { numbers: false },
    )?;
    stdout::print(&format!("\n{}", explain_bug(demo)));
    Ok(match code {
        exit::INVALID => exit::VALID,
        // If the recorded history has no violation, the demo is broken.
        exit::VALID => exit::INVALID,
        code => code,
    })
}

/// Explains what the finding means and where the bug was published.
fn explain_bug(demo: &BugDemoInfo) -> String {
    let meaning =
        demo.meaning.as_ref().map(|it| format!("{}\n", escape_text(it))).unwrap_or_default();
    format!("{meaning}published: {}\n", escape_text(&demo.source))
}

fn run_demo_checks(
    check_list: &GateFile,
    demo: &BugDemoInfo,
    seed: Option<u64>,
    out: &Path,
) -> Result<u8> {
    let seed = seed.map_or_else(random_seed, Ok)?;
    stdout::print_note(&format!("seed {seed}; this demo takes about {}", escape_text(&demo.takes)));
    let (checks, interrupted) = run_checks(check_list, seed, out)?;
    for (index, check) in checks.iter().enumerate() {
        stdout::print(&format!(
            "\n{}\n",
            describe_check_result(check, &out.join((index + 1).to_string()))
        ));
    }
    stdout::print(&format!("\n{}", explain_bug(demo)));
    let worst = checks.iter().map(|check| check.outcome).max();
    Ok(match worst {
        _ if interrupted => exit::INTERRUPTED,
        Some(GateOutcome::Failed) => exit::INVALID,
        Some(GateOutcome::Passed) => exit::VALID,
        Some(GateOutcome::Unknown) | None => exit::UNKNOWN,
    })
}

/// Describes the violation that a check found, with its witness, or why it found none.
fn describe_check_result(check: &GateCheckResult, out: &Path) -> String {
    let name = escape_text(&check.name);
    let found = check.runs.iter().position(|run| run.violated == Some(true));
    let Some(found) = found else {
        let reasons: Vec<String> = check.reasons.iter().map(|reason| escape_text(reason)).collect();
        return format!("{name}: {}", reasons.join("; "));
    };
    let runs = plural(found as u64 + 1, "run");
    let folder = out.join(format!("{}-new", found + 1));
    let run = results::open(Path::new(LATEST), &folder);
    let run = run.ok().and_then(|input| input.run_dir().cloned());
    let Some(run) = run else { return format!("{name}: found in {runs}") };
    let text = std::fs::read_to_string(run.root().join("report.txt")).unwrap_or_default();
    let verdict = text.lines().skip_while(|line| !line.starts_with("INVALID"));
    let verdict: Vec<&str> = verdict.take_while(|line| !line.is_empty()).collect();
    format!(
        "{name}: found in {runs}\n{}\nreport: {}#why",
        verdict.join("\n"),
        run.root().join("report.html").display()
    )
}

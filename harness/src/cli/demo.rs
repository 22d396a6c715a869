//! Implements `squall demo`, which reproduces published bugs of released databases on this machine.
//!
//! A demo is a directory with a `squall gate` file of two checks: one must find the bug in an
//! affected release, and the other must pass on a fixed release. This command adds a name for the
//! demo and an explanation of the finding.

mod built_in;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use self::built_in::DEMOS;
use super::check::{self, Wishes};
use crate::campaign::gate::{Checked, Demo, Expected, Gate, Outcome, play};
use crate::exit::{self, UsageError, usage};
use crate::options::history_file::HistoryArgs;
use crate::options::judging::JudgeArgs;
use crate::parse::typo;
use crate::report::hints::Done;
use crate::report::stdout;
use crate::report::words::{plural, shown};
use crate::results::{self, Input, LATEST};
use crate::seed::draw_seed;

/// Name of the gate file in each demo directory.
const GATE: &str = "gate.toml";

/// What `squall demo` takes.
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
pub(super) fn demo(args: &DemoArgs) -> Result<u8> {
    let Some(named) = &args.name else {
        stdout::print(&list());
        return Ok(exit::VALID);
    };
    let stem = named.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let out = args.out.clone().unwrap_or_else(|| format!("results/demo-{stem}").into());
    let out = std::path::absolute(out).context("cannot determine the current directory")?;
    let folder = match built_in::files(named) {
        Some(files) => {
            write(files, &out)?;
            out.clone()
        }
        None if named.is_dir() => {
            std::path::absolute(named).context("cannot resolve the demo directory")?
        }
        None => return Err(unknown(named)),
    };
    // The checks refer to files by paths relative to the demo directory.
    std::env::set_current_dir(&folder)
        .with_context(|| format!("cannot change to the directory {}", folder.display()))?;
    let text = Gate::text(Path::new(GATE)).map_err(|error| {
        usage(
            format!("{}: `{GATE}`: {error}", folder.display()),
            "a demo directory must contain a `gate.toml` file; see docs/demos.md",
        )
    })?;
    let mut gate = Gate::from_toml(&text)
        .map_err(|error| usage(format!("{GATE}: {error}"), "see docs/demos.md"))?;
    let Some(demo) = gate.demo.clone() else {
        return Err(usage(
            format!("{GATE}: the `[demo]` table, which describes the demo, is missing"),
            format!(
                "add the table (see docs/demos.md), or run the checks with `squall gate {GATE}`"
            ),
        ));
    };
    stdout::print(&format!("{}\n", shown(&demo.about)));
    if args.recorded {
        return judge_recorded(&demo, None);
    }
    let (mut refusal, n_checks) = (None, gate.checks.len());
    gate.checks.retain(|check| match check.fetch() {
        Ok(()) => true,
        // The bug cannot be reproduced without the affected release.
        Err(error) if check.expect == Expected::Invalid => {
            refusal.get_or_insert(error);
            false
        }
        Err(error) => {
            stdout::note(&format!("skipped the check {}: {error:#}", shown(&check.name)));
            false
        }
    });
    match refusal {
        Some(error) => judge_recorded(&demo, Some(error)),
        None => {
            let code = play_it(&gate, &demo, args.seed, &out)?;
            // Finding the bug proves little if the check of the fixed release was skipped.
            let is_whole = gate.checks.len() == n_checks;
            Ok(if code == exit::VALID && !is_whole { exit::UNKNOWN } else { code })
        }
    }
}

fn list() -> String {
    let width = DEMOS.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    let lines = DEMOS.iter().map(|(name, files)| {
        let demo = built_in::gate(files).demo.expect("each of them says what it shows");
        let indent = " ".repeat(width);
        format!(
            "{name:<width$}  {}\n{indent}  takes about {}; source: {}\n",
            demo.about, demo.takes, demo.source
        )
    });
    format!("{}\nto run a demo: `squall demo {}`\n", lines.collect::<String>(), DEMOS[0].0)
}

fn unknown(named: &Path) -> anyhow::Error {
    let message =
        format!("unknown demo `{}`: it is neither built in nor a directory", named.display());
    let names = DEMOS.iter().map(|(name, _)| *name);
    usage(typo::suggested(&message, names), "run `squall demo` to list the demos")
}

fn write(files: &[built_in::File], out: &Path) -> Result<()> {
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

/// Checks the history recorded when the bug was found. `why` is the error that prevented a live
/// run.
fn judge_recorded(demo: &Demo, why: Option<anyhow::Error>) -> Result<u8> {
    let Some(history) = &demo.recorded else {
        let why = why.unwrap_or_else(|| usage("this demo has no recorded history", ""));
        return Err(why);
    };
    if let Some(why) = &why {
        let hint = why.downcast_ref::<UsageError>().map(UsageError::hint).unwrap_or_default();
        let hint = if hint.is_empty() { String::new() } else { format!("\n  {hint}") };
        stdout::note(&format!("{why:#}{hint}"));
    }
    stdout::note(
        "not starting a cluster: checking the history that was recorded when the bug was found",
    );
    let code = check::judge_and_print(
        &Input::File(history.clone()),
        history,
        &HistoryArgs::default(),
        &JudgeArgs::default(),
        &Wishes::default(),
        Done::Check { numbers: false },
    )?;
    stdout::print(&format!("\n{}", told(demo)));
    Ok(match code {
        exit::INVALID => exit::VALID,
        // If the recorded history has no violation, the demo is broken.
        exit::VALID => exit::INVALID,
        code => code,
    })
}

/// Explains what the finding means and where the bug was published.
fn told(demo: &Demo) -> String {
    let meaning = demo.meaning.as_ref().map(|it| format!("{}\n", shown(it))).unwrap_or_default();
    format!("{meaning}published: {}\n", shown(&demo.source))
}

fn play_it(gate: &Gate, demo: &Demo, seed: Option<u64>, out: &Path) -> Result<u8> {
    let seed = seed.map_or_else(draw_seed, Ok)?;
    stdout::note(&format!("seed {seed}; this demo takes about {}", shown(&demo.takes)));
    let (checks, interrupted) = play(gate, seed, out)?;
    for (place, check) in checks.iter().enumerate() {
        stdout::print(&format!("\n{}\n", told_check(check, &out.join((place + 1).to_string()))));
    }
    stdout::print(&format!("\n{}", told(demo)));
    let worst = checks.iter().map(|check| check.outcome).max();
    Ok(match worst {
        _ if interrupted => exit::INTERRUPTED,
        Some(Outcome::Failed) => exit::INVALID,
        Some(Outcome::Passed) => exit::VALID,
        Some(Outcome::Unknown) | None => exit::UNKNOWN,
    })
}

/// Describes the violation that a check found, with its witness, or why it found none.
fn told_check(check: &Checked, out: &Path) -> String {
    let name = shown(&check.name);
    let found = check.runs.iter().position(|run| run.violated == Some(true));
    let Some(found) = found else {
        let reasons: Vec<String> = check.reasons.iter().map(|reason| shown(reason)).collect();
        return format!("{name}: {}", reasons.join("; "));
    };
    let runs = plural(found as u64 + 1, "run");
    let folder = out.join(format!("{}-new", found + 1));
    let run = results::open(Path::new(LATEST), &folder);
    let run = run.ok().and_then(|input| input.folder().cloned());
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

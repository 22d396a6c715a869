//! Implements `squall demo`, which reproduces published bugs of released databases on this machine.
//!
//! A demo is a directory with a `squall gate` file of two checks: one must find the bug in an
//! affected release, and the other must pass on a fixed release. This command adds a name for the
//! demo and an explanation of the finding.

mod built_in;
mod output;

use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, Result};

use self::built_in::DEMOS;
use crate::cli::no_sandbox;
use crate::jobs::drive::{JobDriver, JobJournal};
use crate::jobs::gate::{
    BugDemoInfo, ExpectedVerdict, GateFile, GateOutcome, GatePurpose, GateRunner, gate_account,
};
use crate::results::OutputFolder;
use crate::support::codec;
use crate::support::command_line::{SquallCommand, shell_quote_path};
use crate::support::console::formatting::{escape_text, wrap_text};
use crate::support::console::stdout;
use crate::support::exit::{self, UsageError, usage};
use crate::support::seed::random_seed;

/// Name of the file in each demo directory that lists the checks to run.
const GATE_FILE: &str = "gate.toml";

/// Arguments of `squall demo`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct DemoArgs {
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
    #[arg(long, visible_alias = "to", value_name = "DIR")]
    out: Option<PathBuf>,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

/// Where a demo is, for the paths and commands that it prints. The demo runs in its own directory,
/// but they must work in the user's.
struct DemoLocation {
    /// The directory in which the user started Squall.
    start_dir: PathBuf,
    /// The demo's directory, as an absolute path.
    dir: PathBuf,
    /// The command that runs the demo on a real cluster.
    command: SquallCommand,
}

impl DemoLocation {
    /// Returns `path`, which is absolute or in the demo's directory, as the user would type it.
    fn display_path(&self, path: &Path) -> PathBuf {
        let path = self.dir.join(path);
        path.strip_prefix(&self.start_dir).map_or_else(|_| path.clone(), Path::to_owned)
    }
}

/// Lists the demos, or runs one. Returns 0 if the bug was found in the affected release only.
pub(in crate::cli) fn run_demo(args: &DemoArgs) -> Result<u8> {
    let Some(named) = &args.name else {
        stdout::print(&list_demos());
        return Ok(exit::VALID);
    };
    let stem = named.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let out = args.out.clone().unwrap_or_else(|| format!("results/demo-{stem}").into());
    let start_dir = std::env::current_dir().context("cannot determine the current directory")?;
    let out = std::path::absolute(out).context("cannot resolve the output directory")?;
    let mut folder = OutputFolder::open(&out, Some("--out"))?;
    let dir = match built_in::demo_files(named) {
        Some(files) => {
            write_demo_files(&stem, files, &mut folder)?;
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
            "a demo directory must contain a `gate.toml` file; see docs/plans.md",
        )
    })?;
    let mut gate = GateFile::from_toml(&text)
        .map_err(|error| usage(format!("{GATE_FILE}: {error}"), "see docs/plans.md"))?;
    let Some(demo) = gate.demo.clone() else {
        return Err(usage(
            format!("{GATE_FILE}: the `[demo]` table, which describes the demo, is missing"),
            format!(
                "add the table (see docs/plans.md), or run the checks with `cd {} && {}`",
                shell_quote_path(named),
                SquallCommand::new("gate").arg(GATE_FILE)
            ),
        ));
    };
    let mut command = SquallCommand::new("demo").path(named);
    if let Some(out) = &args.out {
        command = command.path_option("--out", out);
    }
    let location = DemoLocation { start_dir, dir, command };
    stdout::print(&format!("{}\n", escape_text(&demo.about)));
    if args.recorded {
        return check_bundled_history(&demo, &location, None);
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
        Some(error) => check_bundled_history(&demo, &location, Some(error)),
        None => {
            folder.take(&gate.dir_names())?;
            let code = run_demo_checks(&gate, &demo, &location, args.seed, &Rc::new(folder))?;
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
    let first = SquallCommand::new("demo").arg(DEMOS[0].0);
    format!("{}\nto run a demo: `{first}`\n", lines.collect::<String>())
}

fn unknown_demo_error(named: &Path) -> anyhow::Error {
    let typed = named.to_string_lossy();
    let message = match near_demo_names(&typed)[..] {
        [] => format!("unknown demo `{typed}`: it is neither built in nor a directory"),
        ref near => format!("unknown demo `{typed}`; did you mean `{}`?", near.join("` or `")),
    };
    usage(message, format!("run `{}` to list the demos", SquallCommand::new("demo")))
}

/// Returns the built-in demos that `typed` may mean: those that begin with it, else the nearest
/// misspellings, else those of the same database.
fn near_demo_names(typed: &str) -> Vec<&'static str> {
    let typed = typed.to_lowercase();
    let database =
        |name: &str| name.chars().take_while(char::is_ascii_alphabetic).collect::<String>();
    let rank = |name: &str| match strsim::osa_distance(&typed, name) {
        _ if typed.len() > 1 && name.starts_with(&typed) => Some(0),
        edits @ ..=2 => Some(edits),
        _ => (strsim::osa_distance(&database(&typed), &database(name)) <= database(name).len() / 4)
            .then_some(usize::MAX),
    };
    let names = DEMOS.iter().map(|(name, _)| *name);
    let best = names.clone().filter_map(rank).min();
    names.filter(|name| best.is_some() && rank(name) == best).collect()
}

fn write_demo_files(
    name: &str,
    files: &[built_in::DemoFile],
    folder: &mut OutputFolder,
) -> Result<()> {
    let gate = built_in::parse_gate_file(files);
    let mut names = Vec::from_iter(files.iter().map(|(name, _)| (*name).to_owned()));
    // Its source tells an earlier release's copy of this demo from the user's own gate.
    let earlier = codec::read_file(folder.root().join(GATE_FILE)).unwrap_or_default();
    if gate.demo.as_ref().is_some_and(|demo| earlier.contains(&demo.source)) {
        folder.adopt_unlisted(&names);
    }
    names.extend(gate.dir_names());
    folder.take(&names)?;
    // A recorded history names the directory of its cluster file, which a replay needs.
    let recorded_dir = codec::to_json(&format!("/demos/{name}"));
    let dir = codec::to_json(&folder.root().to_string_lossy());
    for (name, text) in files {
        folder.write(name, &text.replace(&recorded_dir, &dir))?;
    }
    Ok(())
}

/// Checks the history that was recorded when the demo's bug was found. `live_run_error` is the
/// error that prevented a live run, if any.
fn check_bundled_history(
    demo: &BugDemoInfo,
    location: &DemoLocation,
    live_run_error: Option<anyhow::Error>,
) -> Result<u8> {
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
    let code = output::print_recorded_history(history, location, live_run_error.is_none())?;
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
        demo.meaning.as_ref().map(|it| wrap_text(&escape_text(it), "", "")).unwrap_or_default();
    format!("{meaning}published: {}\n", escape_text(&demo.source))
}

fn run_demo_checks(
    check_list: &GateFile,
    demo: &BugDemoInfo,
    location: &DemoLocation,
    seed: Option<u64>,
    folder: &Rc<OutputFolder>,
) -> Result<u8> {
    let has_only_plans = check_list.checks.iter().all(|check| check.plan.is_some());
    if has_only_plans && seed.is_some() {
        stdout::print_note("`--seed` has no effect: this demo runs a plan with a fixed seed");
    }
    let seed = seed.map_or_else(random_seed, Ok)?;
    let first_seed = check_list.checks.first().map_or(seed, |check| check.seed_of_run(seed, 0));
    stdout::print_note(&format!("seed {first_seed}; this demo takes about {}", demo.takes));
    let journal = JobJournal::without_file(Rc::clone(folder));
    let mut driver = JobDriver::new(check_list.job_terms(seed))?.with_journal(journal);
    let mut runner = GateRunner {
        gate: check_list,
        seed,
        purpose: GatePurpose::Demo,
        driver: &mut driver,
        folder,
        publish: &|_| Ok(()),
    };
    let (checks, ended) = runner.run_checks();
    ended?;
    for (check, result) in check_list.checks.iter().zip(&checks) {
        output::print_check_result(check, result, location)?;
    }
    if check_list.checks.iter().all(|check| check.expect == ExpectedVerdict::Invalid) {
        stdout::print("\ncontrol: none; no release without the bug was run\n");
    }
    stdout::print(&format!("\n{}", explain_bug(demo)));
    let worst = checks.iter().map(|check| check.outcome).max();
    Ok(match worst {
        _ if gate_account(&checks).interrupted => exit::INTERRUPTED,
        Some(GateOutcome::Failed) => exit::INVALID,
        Some(GateOutcome::Passed) => exit::VALID,
        Some(GateOutcome::Unknown) | None => exit::UNKNOWN,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_gets_all_the_demos_that_it_may_mean() {
        for typed in ["postgres", "PostgreSQL", "postgers", "postgres-9.6.1"] {
            let all = ["postgres-12.3", "postgres-14.3", "postgres-15.18", "postgres-17.4"];
            assert_eq!(near_demo_names(typed), all, "{typed}");
        }
        assert_eq!(near_demo_names("etcd-3.4"), ["etcd-3.4.3", "etcd-3.4.23"]);
        assert_eq!(near_demo_names("postgres12.3"), ["postgres-12.3"]);
        assert_eq!(near_demo_names("redis"), [""; 0]);
    }
}

//! Implements `squall doctor FILE`, which self-tests the clients of a cluster file and records
//! which files passed.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::Path;

use anyhow::{Context, Result};
use clap::Parser;
use squall_checker::escape::printable;
use squall_checker::verdict::Verdict;

use super::run::{self, RunArgs};
use crate::cli::DoctorArgs;
use crate::plan::RunPlan;
use crate::plan::options::init_template::advise_on_missing_cluster_file;
use crate::report::rerun::ClusterFileRun;
use crate::results::RunDirectory;
use crate::results::ownership;
use crate::run::client_check::{SelfTestOutcome, SelfTestStep};
use crate::stores::cluster_file::ClusterFileSettings;
use crate::stores::recovery_times::StoreRecoveryTimes;
use crate::support::codec;
use crate::support::console::formatting::wrap_line;
use crate::support::console::stdout;
use crate::support::exit;
use crate::support::hash::sha256_hex;

/// File in the results directory that lists the hashes of the cluster files that passed.
const PASSED_FILE: &str = ".examined";

/// Arguments of the client self-test, which is a run without faults or load.
#[derive(Debug, clap::Parser)]
#[command(no_binary_name = true)]
struct SelfTestCli {
    #[command(flatten)]
    run: RunArgs,
}

/// How long the self-test waits by default for a restart or a failover. A store that is known to be
/// slow gets extra time.
const DEFAULT_RECOVERY_TIMEOUT_MS: u64 = 45_000;

/// Tests that the client programs of a cluster file work, and prints the results. `options` are
///  further options of `squall run`.
pub(in crate::cli) fn run_self_test(
    file: &Path,
    options: &[String],
    args: &DoctorArgs,
) -> Result<u8> {
    let (wait_ms, json) = (args.wait, args.json);
    let argv = ["--faults=none", "--time=2s", "--seed=1", "--examine"];
    let file = file
        .to_str()
        .ok_or_else(|| exit::usage("the path of the cluster file is not valid UTF-8", ""))?;
    // A name without a directory or an extension would be parsed as a built-in system.
    let file = if crate::plan::options::plan::is_cluster_file(file) {
        file.into()
    } else {
        format!("./{file}")
    };
    let argv = argv.into_iter().chain([file.as_str()]).chain(options.iter().map(String::as_str));
    let SelfTestCli { run } = SelfTestCli::try_parse_from(argv)?;
    ensure_list_is_own(&run.results_dir().join(PASSED_FILE))?;
    let planner = run.planner()?;
    let mut plan = planner.plan(1)?;
    if plan.system.has_host_faults() {
        let argv = [&file].into_iter().chain(options);
        return check_hosts(&SelfTestCli::try_parse_from(argv)?.run.planner()?.plan(1)?, args);
    }
    let allowance_ms =
        plan.system.spec().recovery_times.map_or(0, StoreRecoveryTimes::timeout_extension_ms);
    let wait_ms = wait_ms.unwrap_or(DEFAULT_RECOVERY_TIMEOUT_MS + allowance_ms);
    plan.timing.recovery_bound_ms = wait_ms;
    plan.timing.start_bound_ms = plan.timing.start_bound_ms.max(wait_ms);
    stdout::print_note(&format!(
        "expected duration: 15 s, plus a restart and a failover of at most {} s each",
        wait_ms.div_ceil(1_000)
    ));
    let dir = match run::run_client_self_test(&run, &planner, &plan)? {
        ControlFlow::Continue(dir) => dir,
        ControlFlow::Break(code) => return Ok(code),
    };
    let text = fs::read_to_string(dir.client_self_test_file())
        .context("cannot read the results of the client self-test")?;
    let mut results: Vec<SelfTestStep> =
        codec::from_json(&text).context("cannot read the results of the client self-test")?;
    if !plan.system.has_client() {
        results.insert(0, check_drivers(&dir)?);
    }
    if json {
        stdout::print(&format!("{}\n", codec::to_pretty_json(&results)));
    } else {
        results.iter().for_each(|results| stdout::print(&format!("{results}\n")));
    }
    stdout::print_note(&format!("the nodes' logs are in {}", dir.display_path().display()));
    if results.iter().any(SelfTestStep::has_failed) {
        return Ok(exit::INVALID);
    }
    if results.iter().any(SelfTestStep::could_not_run) {
        stdout::print_note(
            "the client self-test found no problems, but could not complete every check",
        );
        return Ok(exit::UNKNOWN);
    }
    record_self_test_passed(run.results_dir(), &plan)
        .context("cannot record that the client self-test passed")?;
    if !json {
        let unobserved = results.iter().filter(|results| results.had_nothing_to_check());
        let unobserved: Vec<&str> = unobserved.map(|results| &*results.tried).collect();
        stdout::print(&match &unobserved[..] {
            [] => {
                "the client self-test passed: this cluster file is ready for `squall run`\n".into()
            }
            steps => wrap_line(&format!(
                "the client self-test found no problems, but could not observe these cases: {}",
                steps.join("; ")
            )),
        });
    }
    Ok(exit::VALID)
}

/// Inspects the hosts of a running cluster, as a run of `plan` would.
fn check_hosts(plan: &RunPlan, args: &DoctorArgs) -> Result<u8> {
    let problem = crate::run::live::inspect_hosts(plan, &args.allow, args.live)?.err();
    let step = SelfTestStep {
        tried: "each host can carry out the file's faults".into(),
        result: problem.map_or(SelfTestOutcome::Fine, SelfTestOutcome::Wrong),
    };
    let text = if args.json { codec::to_pretty_json(&[&step]) } else { step.to_string() };
    stdout::print(&(text + "\n"));
    stdout::print_note("the client was not tested, which needs a cluster that Squall starts");
    Ok(if step.has_failed() { exit::INVALID } else { exit::VALID })
}

/// Checks the history of a self-test that began with the drivers.
fn check_drivers(dir: &RunDirectory) -> Result<SelfTestStep> {
    let checked = crate::jobs::checking::check_history_file(&dir.history())?.judgement;
    let result = match checked.most_severe_finding().filter(|it| it.verdict != Verdict::Valid) {
        None => SelfTestOutcome::Fine,
        Some(finding) => {
            let lines = [&finding.message].into_iter().chain(&finding.evidence);
            let lines =
                Vec::from_iter(lines.map(|line| printable(&line.replace('\t', " "), usize::MAX)));
            SelfTestOutcome::Wrong(lines.join("\n             "))
        }
    };
    Ok(SelfTestStep { tried: "the drivers check something, and nothing fails".into(), result })
}

/// Prints a reminder if the clients of the plan's cluster file have not passed the self-test.
pub(in crate::cli) fn warn_if_self_test_not_passed(
    results_dir: &Path,
    plan: &RunPlan,
    dir: &RunDirectory,
) {
    let Some(settings) = plan.system.file() else { return };
    if settings.cluster.protocol().is_some() || !settings.cluster.has_client() {
        return;
    }
    // The self-test writes to the default directory, wherever the runs go.
    let lists = [results_dir, Path::new("results")].map(|dir| dir.join(PASSED_FILE));
    let passed: String = lists.iter().filter_map(|list| fs::read_to_string(list).ok()).collect();
    let fingerprint = client_fingerprint(settings);
    if passed.lines().any(|line| line == fingerprint) {
        return;
    }
    if let Some(doctor) = ClusterFileRun::from_plan(plan, dir).and_then(|it| it.self_test_command())
    {
        stdout::print_note(&format!(
            "the clients of {} have not passed the self-test yet; run it with `{doctor}`",
            settings.name
        ));
    }
}

/// Returns a usage error if the file at `path` has anything but hashes.
fn ensure_list_is_own(path: &Path) -> Result<()> {
    let is_hashes = |text: String| text.chars().all(|it| it.is_ascii_hexdigit() || it == '\n');
    if path.symlink_metadata().is_err() || fs::read_to_string(path).is_ok_and(is_hashes) {
        return Ok(());
    }
    Err(ownership::foreign_file_error(path, None))
}

fn record_self_test_passed(results_dir: &Path, plan: &RunPlan) -> std::io::Result<()> {
    let Some(settings) = plan.system.file() else { return Ok(()) };
    fs::create_dir_all(results_dir)?;
    let mut file =
        fs::File::options().create(true).append(true).open(results_dir.join(PASSED_FILE))?;
    writeln!(file, "{}", client_fingerprint(settings))
}

/// Hashes what the self-test examines: how Squall talks to the store, and the programs and scripts
/// on both sides. A copy of the file with other settings of the store has the same hash.
fn client_fingerprint(settings: &ClusterFileSettings) -> String {
    const FIELDS: [&str; 7] = ["client", "http", "port", "tls", "ready", "leader", "image"];
    let file = codec::to_value(&settings.cluster);
    let programs: BTreeSet<&String> = settings.programs.values().collect();
    let mut fields = FIELDS.map(|name| &file[name]).to_vec();
    fields.extend(["leads", "tcp", "command", "grpc"].iter().flat_map(|name| file.get(name)));
    for role in file["role"].as_object().into_iter().flat_map(|roles| roles.values()) {
        fields.extend(FIELDS.into_iter().chain(["leads", "clients"]).map(|name| &role[name]));
    }
    hash(&codec::to_json(&(fields, programs)))
}

fn hash(text: &str) -> String {
    sha256_hex(text)
}

/// Returns `file`, or a usage error if it does not exist.
pub(in crate::cli) fn require_existing(file: &Path) -> Result<&Path> {
    if file.to_str().is_some_and(crate::support::server_url::is_url) {
        let hint = "`squall run URL --live` checks a running server before it begins";
        return Err(exit::usage("the self-test needs a cluster file, not a URL", hint));
    }
    if !file.exists() {
        let message = format!("{}: no such file", file.display());
        return Err(exit::usage(message, advise_on_missing_cluster_file(file)));
    }
    Ok(file)
}

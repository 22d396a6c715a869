//! Implements `squall run FILE --live`, which tests an already running cluster. A worker process
//! executes the run, while this process supervises it and heals any fault that it leaves active.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use squall_checker::history::mark::EndReason;

use crate::exit::usage;
use crate::plan::Plan;
use crate::report::stdout;
use crate::results::{RunFolder, results_error};
use crate::run::live::open::{Claim, Holder, Ledger, OpenFaults, clusters_with};
use crate::run::live::{cluster_file, described};
use crate::run::record::seal;
use crate::supervise::{Signals, spawn_unblocked};

/// Validates `--live`: an already running cluster requires the flag, and other systems reject it.
pub(super) fn check(plan: &Plan, live: bool) -> Result<()> {
    let settings = plan.system.settings();
    match (settings.is_elsewhere(), live) {
        (true, false) => Err(usage(
            format!(
                "{} is an already running cluster, which Squall does not modify by default",
                plan.system.name()
            ),
            "add `--live` to allow Squall to write keys that start with `squall-` and to inject \
             the faults that the cluster file defines",
        )),
        (false, true) => Err(usage(
            format!(
                "--live needs an already running cluster, but Squall starts {} itself",
                plan.system.name()
            ),
            "list the addresses of a running cluster in the `nodes` field of a cluster file",
        )),
        (true, true) if plan.schedule.iter().any(|injection| injection.when.is_some()) => {
            Err(usage(
                "`--live` does not support faults that are triggered by an event; give each fault \
                 a start time",
                "",
            ))
        }
        (true, true) => check_rate(plan),
        (false, false) => Ok(()),
    }
}

fn check_rate(plan: &Plan) -> Result<()> {
    let rate = plan.workload.options().rate;
    match plan.system.settings().rate_max() {
        Some(most) if rate == 0 || rate > most => Err(usage(
            format!(
                "the plan sends {rate} requests per second, but the cluster file allows at most \
                 {most}"
            ),
            "change `rate` in the cluster file, or in the plan",
        )),
        _ => Ok(()),
    }
}

/// Executes a run against a live cluster and records its history, without checking it.
pub(super) fn record(plan: &Plan, out: &Path) -> Result<RunFolder> {
    let settings = cluster_file(&plan.system)?;
    let nodes = &settings.cluster.nodes;
    let refuse = |error: anyhow::Error| usage(format!("{error:#}"), "wait for that run to finish");
    let _claim = Claim::of(nodes, Holder::Run).map_err(refuse)?;
    drop(Claim::of(nodes, Holder::Worker).map_err(refuse)?);
    let signals = Signals::take()?;
    for then in clusters_with(nodes)? {
        let ledger = Ledger::of(&then)?;
        let Some(left) = ledger.left() else { continue };
        stdout::note(&format!("{}; healing it now", said_of(&left)));
        ledger.adopt(&plan.system)?;
        end(&signals, &then)?;
    }
    let folder = RunFolder::create(out, plan.system.name(), plan.seed).map_err(results_error)?;
    let root = std::fs::canonicalize(folder.root()).context("cannot find the run directory")?;
    std::fs::write(folder.plan(), plan.to_json()).context("cannot write the plan")?;
    let (mut child, mut lifeline) = start(&["__live".as_ref(), root.as_ref()])?;
    let ended = signals.wait_for(&mut child, |_| {
        // A broken pipe means that the worker is already exiting.
        let _ = lifeline.write_all(b"stop\n");
    })?;
    drop(lifeline);
    // A worker that was killed, or failed to heal a fault, has left the fault active.
    if let Some(left) = Ledger::of(nodes)?.left() {
        stdout::note(&format!("{}; healing it now", said_of(&left)));
        if let Err(error) = end(&signals, nodes) {
            stdout::note(&format!("{error:#}; the next run will try again"));
        }
    }
    if !folder.history().exists() {
        anyhow::bail!("the run ended before anything was recorded; see {}", folder.log().display());
    }
    let reason = if ended.interrupted { EndReason::Interrupted } else { EndReason::HarnessError };
    let why = format!("the recording process exited with {}", ended.status);
    seal(&folder.history(), reason, &why).context("cannot finalize the history")?;
    Ok(folder)
}

/// Describes the faults that an earlier run left active.
fn said_of(left: &OpenFaults) -> String {
    let name = left.run.file_name().unwrap_or_default().to_string_lossy();
    let faults = left.open.iter().map(|fault| match cluster_file(&left.system) {
        Ok(settings) => described(settings, fault),
        Err(_) => fault.0.clone(),
    });
    let faults: Vec<String> = faults.collect();
    format!("the run {name} left faults active: {}", faults.join(", "))
}

/// Heals the faults that are still active on the cluster with these nodes.
fn end(signals: &Signals, nodes: &[String]) -> Result<()> {
    let mut words: Vec<&std::ffi::OsStr> = vec!["__live".as_ref(), "--end".as_ref()];
    words.extend(nodes.iter().map(std::ffi::OsStr::new));
    let (mut child, _lifeline) = start(&words)?;
    // If the user aborts the healing, the faults stay in the ledger for the next run.
    let ended = signals.wait_for(&mut child, |_| {})?;
    if !ended.status.success() {
        return Err(usage(
            "a fault from an earlier run is still active",
            "fix the fault's `end` command in the cluster file; it must also succeed if the fault \
             is already healed",
        ));
    }
    Ok(())
}

/// Spawns this binary as a worker in its own process group, so that Ctrl-C reaches only the
/// supervisor, which then stops the worker gracefully.
fn start(words: &[&std::ffi::OsStr]) -> Result<(Child, std::process::ChildStdin)> {
    use std::os::unix::process::CommandExt;
    let mut command = Command::new("/proc/self/exe");
    command.args(words).stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
    let mut child = spawn_unblocked(&mut command).context("cannot start the run's process")?;
    let lifeline = child.stdin.take().context("cannot open a pipe to the run's process")?;
    Ok((child, lifeline))
}

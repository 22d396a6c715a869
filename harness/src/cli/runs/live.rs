//! Implements `squall run FILE --live`, which tests an already running cluster. A worker process
//! executes the run, while this process supervises it and heals any fault that it leaves active.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use squall_checker::history::mark::EndReason;

use super::clean::removal_advice;
use crate::host::supervise::{SignalReceiver, spawn_unblocked};
use crate::jobs::pack::OpenedFilesWatch;
use crate::plan::RunPlan;
use crate::results::{RunDirectory, results_error_to_anyhow};
use crate::run::client_pool::workload_requirements;
use crate::run::live::fault_journal::{FaultJournal, UnhealedFaults, find_unhealed_clusters};
use crate::run::live::servers::{LockHolder, NodeLocks};
use crate::run::live::{describe_fault, existing_cluster_settings};
use crate::run::record::seal;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::stores::{LiveTerms, SideEffect};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::files;
use crate::support::server_url::{ServerUrl, credentials};

const DRIVER_WARNING: &str = "Squall can neither prefix the keys of a driver nor limit its rate, and removes none of its data";

/// The option with which the user accepts harm to a running server.
#[derive(Debug, Clone, Default, clap::Args)]
pub(in crate::cli) struct AllowArgs {
    /// With `--live`: go on although the run may harm the servers or their other users in these
    /// ways, separated by commas
    #[arg(long, value_name = "EFFECTS", value_delimiter = ',', requires = "live")]
    allow: Vec<SideEffect>,
}

impl AllowArgs {
    /// Returns the arguments for a child run: none unless `is_live`.
    pub(in crate::cli) fn live_run_args(&self, is_live: bool) -> Vec<String> {
        let allowed = self.allow.iter().map(|effect| format!("--allow={effect}"));
        std::iter::once("--live".into()).chain(allowed).filter(|_| is_live).collect()
    }

    /// Sets up the plan's servers, unless that would harm their other users.
    fn prepare_servers(&self, plan: &mut RunPlan) -> Result<()> {
        let terms = LiveTerms {
            // Squall's own probes need one more.
            connections: plan.workload.clients() + 1,
            operations: u64::from(plan.workload.total_rate()) * plan.timing.total_ms() / 1_000,
            has_faults: plan.has_faults(),
            allowed: self.allow.clone(),
        };
        let first = workload_requirements(plan, plan.workload.component_workloads()[0]);
        settings_mut(plan)?.prepare_running_servers(terms, &first)
    }
}

/// The options with which a job may test a running cluster.
#[derive(Debug, Clone, Default, clap::Args)]
pub(in crate::cli) struct LiveJobArgs {
    /// Allow runs against an already running cluster, one at a time
    #[arg(long)]
    pub(in crate::cli) live: bool,

    #[command(flatten)]
    allow: AllowArgs,
}

impl LiveJobArgs {
    /// Validates `--live` for a job's run, and returns the arguments that the run then needs.
    pub(in crate::cli) fn run_args(&self, plan: &RunPlan) -> Result<Vec<String>> {
        validate_live_flag(plan, self.live)?;
        Ok(self.allow.live_run_args(self.live))
    }
}

/// Checks that `--live` is given if, and only if, the plan targets an already running cluster.
pub(in crate::cli) fn validate_live_flag(plan: &RunPlan, live: bool) -> Result<()> {
    match (plan.system.spec().is_existing_cluster, live) {
        (true, false) => {
            let url = plan.system.server_url();
            Err(usage(
                format!(
                    "{} is an already running cluster, which Squall does not modify by default",
                    url.as_deref().unwrap_or(plan.system.name())
                ),
                match url {
                    _ if plan.system.driver().is_some() => {
                        format!("add `--live` to run the file's commands; {DRIVER_WARNING}")
                    }
                    Some(_) => "add `--live` to allow Squall to create tables or keys that start \
                         with `squall`, which it removes afterwards"
                        .into(),
                    None => "add `--live` to allow Squall to write keys that start with `squall-` \
                         and to inject the faults that the cluster file defines"
                        .into(),
                },
            ))
        }
        (false, true) => Err(usage(
            format!(
                "--live needs an already running cluster, but Squall starts {} itself",
                plan.system.name()
            ),
            "list the addresses of a running cluster in the `nodes` field of a cluster file",
        )),
        (true, true) if plan.schedule.iter().any(|it| it.when.is_some()) => Err(usage(
            "`--live` does not support faults that are triggered by an event; give each fault \
                 a start time",
            "",
        )),
        (true, true) => validate_rate(plan),
        (false, false) => Ok(()),
    }
}

fn validate_rate(plan: &RunPlan) -> Result<()> {
    let is_unlimited = plan.workload.component_workloads().iter().any(|it| it.options().rate == 0);
    let rate = if is_unlimited { 0 } else { plan.workload.total_rate() };
    match plan.system.spec().ops_per_second_max {
        Some(limit) if rate == 0 || rate > limit => Err(usage(
            format!(
                "the plan sends {rate} requests per second, but the cluster file allows at most \
                 {limit}"
            ),
            "change `rate` in the cluster file, or in the plan",
        )),
        _ => Ok(()),
    }
}

/// Lets the credentials in the environment go to the plan's servers. Call it only if the user named
/// them on the command line, by a URL or a cluster file.
pub(in crate::cli) fn allow_environment_credentials(plan: &RunPlan) {
    if let Ok(ClusterFileSettings { cluster, .. }) = existing_cluster_settings(&plan.system)
        && let Some(login) = cluster.login()
    {
        credentials::allow_environment(login, &cluster.server_addresses());
    }
}

/// Applies `--server`, with which the user names the servers of a saved run.
pub(in crate::cli) fn confirm_servers(plan: &RunPlan, url: Option<&str>) -> Result<()> {
    let Some(url) = url else { return Ok(()) };
    let named = ServerUrl::parse(url).map_err(|why| usage(format!("--server: {why}"), ""))?;
    let cluster = &existing_cluster_settings(&plan.system)?.cluster;
    let is_named =
        |address: &String| named.addresses.iter().any(|it| it.eq_ignore_ascii_case(address));
    // The user of `redis://USER@HOST` was taken out of the URL, as it might have been a password.
    let lone_word = credentials::look_up((named.protocol, None), &named.addresses[0]).access_key;
    let is_same_login = |user| cluster.login() == Some((named.protocol, user));
    let is_same_login = is_same_login(named.user.as_deref())
        || is_same_login(lone_word.as_deref().or(named.user.as_deref()));
    match cluster.server_url() {
        None => Err(usage("--server needs a run with a built-in client", "remove the option")),
        Some(_) if is_same_login && cluster.server_addresses().iter().all(is_named) => {
            allow_environment_credentials(plan);
            Ok(())
        }
        Some(tested) => Err(usage(
            format!("--server: the run tested {tested}, not {url}"),
            "to run its plan on another server, give that URL and `--plan` to `squall run`",
        )),
    }
}

fn settings_mut(plan: &mut RunPlan) -> Result<&mut ClusterFileSettings> {
    plan.system
        .file_mut()
        .ok_or_else(|| anyhow::anyhow!("a live run needs a cluster file or a URL"))
}

/// Checks that the servers which the user named can be tested, and leaves nothing on them.
pub(in crate::cli) fn check_servers(plan: &mut RunPlan, allow: &AllowArgs) -> Result<()> {
    allow_environment_credentials(plan);
    if settings_mut(plan)?.cluster.setup.is_some() {
        return Ok(());
    }
    allow.prepare_servers(plan)?;
    settings_mut(plan)?.clean_up_running_servers()
}

/// Executes a run against a live cluster, and calls `check` for its exit code. Then removes what a
/// built-in client has created. `keeps_data` overrides the default, which keeps it after a
/// violation.
pub(in crate::cli) fn run_live(
    mut plan: RunPlan,
    (out, keeps_data): (&Path, Option<bool>),
    allow: &AllowArgs,
    check: &dyn Fn(RunDirectory) -> Result<u8>,
) -> Result<u8> {
    let cluster = &existing_cluster_settings(&plan.system)?.cluster;
    let refuse = |error: anyhow::Error| usage(format!("{error:#}"), "wait for that run to finish");
    let _claim = NodeLocks::acquire(cluster, LockHolder::Run).map_err(refuse)?;
    drop(NodeLocks::acquire(cluster, LockHolder::Worker).map_err(refuse)?);
    let signals = SignalReceiver::install()?;
    heal_earlier_runs(&plan, &signals)?;
    allow.prepare_servers(&mut plan)?;
    let settings = existing_cluster_settings(&plan.system)?;
    let data = settings.cluster.describe_live_data();
    if let Some(data) = &data {
        let rate = plan.workload.total_rate();
        stdout::print_note(&format!("using {data}, at up to {rate} operations per second"));
    }
    if plan.system.driver().is_some() {
        stdout::print_note(&format!("warning: {DRIVER_WARNING}"));
    }
    if settings.cluster.has_unlogged_tables() {
        stdout::print_note(
            "the tables are unlogged, so that no publication sends them to a subscriber; the run \
             tests neither the write-ahead log nor replication",
        );
    }
    let dir = match create_run_directory(&plan, out, data.is_some()) {
        Ok(dir) => dir,
        Err(error) => return settings.clean_up_running_servers().and(Err(error)),
    };
    let recorded = record_live_run((&plan, allow), &dir, &signals);
    drop(signals);
    let (marker, path) = (dir.live_data_marker(), dir.root().to_owned());
    let result = recorded.and_then(|()| check(dir));
    let Some(data) = data else { return result };
    let advice = removal_advice(&path, &settings.cluster);
    if keeps_data.unwrap_or(matches!(result, Ok(exit::INVALID))) {
        stdout::print_note(&format!("kept {data} for inspection; {advice}"));
    } else if let Err(error) = settings.clean_up_running_servers() {
        stdout::print_note(&format!("cannot remove {data} now ({error:#}); {advice}"));
    } else {
        let _ = std::fs::remove_file(marker);
    }
    result
}

fn create_run_directory(plan: &RunPlan, out: &Path, has_data: bool) -> Result<RunDirectory> {
    let dir = RunDirectory::create(out, plan.system.name(), plan.seed)
        .map_err(results_error_to_anyhow)?;
    files::replace(&dir.plan(), plan.to_json()).context("cannot write the plan")?;
    if has_data {
        std::fs::write(dir.live_data_marker(), "").context("cannot write to the run directory")?;
    }
    Ok(dir)
}

/// Heals the faults that earlier runs left active on the plan's nodes.
fn heal_earlier_runs(plan: &RunPlan, signals: &SignalReceiver) -> Result<()> {
    let cluster = &existing_cluster_settings(&plan.system)?.cluster;
    for earlier_nodes in find_unhealed_clusters(cluster)? {
        let journal = FaultJournal::open(&earlier_nodes)?;
        let Some(leftover) = journal.unhealed_faults() else { continue };
        stdout::print_note(&format!("{}; healing it now", describe_unhealed_faults(&leftover)));
        journal.update_fault_commands(&plan.system)?;
        heal_leftover_faults(signals, &earlier_nodes)?;
    }
    Ok(())
}

/// Executes a run against a live cluster and records its history, without checking it.
fn record_live_run(
    (plan, allow): (&RunPlan, &AllowArgs),
    dir: &RunDirectory,
    signals: &SignalReceiver,
) -> Result<()> {
    let nodes = &existing_cluster_settings(&plan.system)?.cluster.nodes;
    let root = std::fs::canonicalize(dir.root()).context("cannot find the run directory")?;
    let secrets = plan.system.read_secrets()?;
    let allowed = allow.live_run_args(true);
    let mut args = vec!["__live".as_ref(), root.as_os_str()];
    args.extend(allowed[1..].iter().map(std::ffi::OsStr::new));
    let opened_files = OpenedFilesWatch::start(&plan.system, dir, &[]);
    let (mut child, mut lifeline) = spawn_worker(&args)?;
    let ended = signals.wait_for(&mut child, |_| {
        // A broken pipe means that the worker is already exiting.
        let _ = lifeline.write_all(b"stop\n");
    })?;
    drop(lifeline);
    drop(opened_files);
    dir.hide_secrets(secrets);
    // A worker that was killed, or failed to heal a fault, has left the fault active.
    if let Some(leftover) = FaultJournal::open(nodes)?.unhealed_faults() {
        stdout::print_note(&format!("{}; healing it now", describe_unhealed_faults(&leftover)));
        if let Err(error) = heal_leftover_faults(signals, nodes) {
            stdout::print_note(&format!("{error:#}; the next run will try again"));
        }
    }
    if !dir.history().exists() {
        anyhow::bail!("the run ended before anything was recorded; see {}", dir.log().display());
    }
    let reason = if ended.interrupted { EndReason::Interrupted } else { EndReason::HarnessError };
    let why = format!("the recording process exited with {}", ended.status);
    seal(&dir.history(), reason, &why).context("cannot finalize the history")?;
    Ok(())
}

/// Describes the faults that an earlier run left active.
fn describe_unhealed_faults(leftover: &UnhealedFaults) -> String {
    let name = leftover.run.file_name().unwrap_or_default().to_string_lossy();
    let faults =
        leftover.open.iter().map(|fault| match existing_cluster_settings(&leftover.system) {
            Ok(settings) => describe_fault(settings, fault),
            Err(_) => fault.0.clone(),
        });
    let faults: Vec<String> = faults.collect();
    format!("the run {name} left faults active: {}", faults.join(", "))
}

/// Heals the faults that are still active on the cluster with these nodes.
fn heal_leftover_faults(signals: &SignalReceiver, nodes: &[String]) -> Result<()> {
    let mut args: Vec<&std::ffi::OsStr> = vec!["__live".as_ref(), "--end".as_ref()];
    args.extend(nodes.iter().map(std::ffi::OsStr::new));
    let (mut child, _lifeline) = spawn_worker(&args)?;
    // If the user aborts the healing, the faults stay in the journal for the next run.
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
fn spawn_worker(args: &[&std::ffi::OsStr]) -> Result<(Child, std::process::ChildStdin)> {
    use std::os::unix::process::CommandExt;
    let mut command = Command::new("/proc/self/exe");
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
    credentials::pass_to_child(&mut command);
    let mut child = spawn_unblocked(&mut command).context("cannot start the run's process")?;
    let lifeline = child.stdin.take().context("cannot open a pipe to the run's process")?;
    Ok((child, lifeline))
}

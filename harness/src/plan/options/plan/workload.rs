//! Builds the clients' workload from the command-line options, or picks the system's default.

use anyhow::Result;
use squall_checker::history::mark::DRIVER_WORKLOAD;
use squall_workloads::{
    Options, TRANSACTION_WORKLOADS, TransactionWorkloadKind, WORKLOADS, WorkloadKind,
};

use super::Planner;
use super::sql::choose_shape;
use crate::plan::schedule::TargetPolicy;
use crate::plan::schedule::profiles::FaultProfile;
use crate::plan::{MIXED, MixedWorkload, RunWorkload, feeds};
use crate::stores::SystemPlan;
use crate::stores::cluster_file::OptionalOperation;
use crate::support::console::stdout;
use crate::support::exit::usage;
use crate::support::spelling::{did_you_mean, near_miss};

/// Default number of operations per key in runs that kill nodes at file operations. It is low so
/// that clients move on to another key while a node is down. Otherwise the first write after the
/// crash would hide any data loss.
const OPS_PER_KEY_AT_CRASHES: u32 = 30;

/// Percentages of the updates that are compare-and-sets and deletes, if a running cluster declares
/// these operations. Such a cluster runs a single workload.
const EXISTING_CLUSTER_CAS_PERCENT: u32 = 35;
const EXISTING_CLUSTER_DELETES_PERCENT: u32 = 20;

/// Default operations per second with `[command]`. Each starts processes, which compete with the
/// nodes for the CPUs.
const COMMAND_RATE: u32 = 60;

impl Planner {
    /// Returns the workload, the number of change feeds that run alongside it, and the reason for
    /// the workload.
    pub(super) fn workload_plan(&self, seed: u64) -> Result<(RunWorkload, u32, &'static str)> {
        let (system, options) = (&self.store, self.workload_options(seed));
        if !system.has_client() {
            self.reject_client_options()?;
            let reason = "the cluster file has `[driver]`, but no client";
            return Ok((RunWorkload::Driver(Default::default()), 0, reason));
        }
        let (rate, (name, reason)) = (options.rate, self.workload_name());
        let (mut workload, feeds) = self.choose_workload(name, options)?;
        match workload.sql_shape_mut() {
            // `--sql` overrides the entries of `[usual.sql]` one by one.
            Some(shape) => {
                *shape = choose_shape(seed, &[&self.usual.test.sql[..], &self.sql].concat())?
            }
            None if self.sql.is_empty() => {}
            None => {
                return Err(usage(
                    "--sql applies only to the workload `sql`",
                    "use `--workload sql`",
                ));
            }
        }
        if let (RunWorkload::Mixed(mixed), true) =
            (&mut workload, system.spec().is_existing_cluster)
        {
            mixed.share_rate(rate);
        }
        Ok((workload, feeds, reason))
    }

    /// Refuses the options that would have no effect without a client.
    fn reject_client_options(&self) -> Result<()> {
        let workload = self.workload.as_ref().or(self.usual.test.workload.as_ref());
        let options = [
            ("workload", workload.is_some_and(|name| name != DRIVER_WORKLOAD)),
            ("clients", self.clients.is_some()),
            ("clients-per-key", self.clients_per_key.is_some()),
            ("keys-at-once", self.keys_at_once.is_some()),
            ("ops-per-key", self.ops_per_key.is_some()),
            ("rate", self.rate.is_some()),
            ("reads", self.reads.is_some()),
            ("cas", self.cas.is_some()),
            ("deletes", self.deletes.is_some()),
            ("retry", self.retry.is_some()),
            ("feeds", self.feeds.is_some()),
            ("sql", !self.sql.is_empty()),
            ("lb", self.topology.lb),
        ];
        let Some((name, _)) = options.iter().find(|(_, is_set)| *is_set) else { return Ok(()) };
        Err(usage(
            format!(
                "--{name} applies to Squall's clients, but the cluster file has only `[driver]`"
            ),
            "remove the option; `count` and `[settings]` configure a driver",
        ))
    }

    /// Returns the name of the workload and its reason.
    ///
    /// `mixed` runs several workloads, each with its own clients. So if the user sets an option such as
    /// `--clients 3`, a built-in store gets a single workload instead, with three clients in total.
    fn workload_name(&self) -> (&str, &'static str) {
        let (declared, sql) =
            (self.store.spec().declared_workloads, TransactionWorkloadKind::Sql.name());
        let is_built_in = self.store.spec().is_built_in;
        let numbers = [
            self.clients,
            self.clients_per_key,
            self.keys_at_once,
            self.ops_per_key,
            self.rate,
            self.reads,
            self.cas,
            self.deletes,
        ];
        let has_load_options = numbers.iter().any(Option::is_some) || self.retry.is_some();
        let register = WorkloadKind::Register.name();
        match (&self.workload, &self.usual.test.workload, declared.as_deref()) {
            (Some(name), ..) => (name, "set on the command line"),
            _ if !self.sql.is_empty() && declared.iter().flatten().all(|it| *it != sql) => {
                (sql, "implied by `--sql`")
            }
            (_, Some(name), _) => (name, "set in `[usual]`"),
            (.., Some([first, _, ..])) if runs_one_workload(&self.store) => {
                (first, "the first that `promises` covers, as this running cluster takes only one")
            }
            (.., Some([_, _, ..])) => (MIXED, "all that `promises` covers"),
            (.., Some([only])) => {
                (only, "the one that `promises` covers, with any declared `operations`")
            }
            (.., None) if is_built_in && has_load_options => {
                (register, "an option such as `--clients` or `--rate` describes one workload")
            }
            (.., None) if is_built_in => (MIXED, "the default for a built-in store"),
            _ => (register, "the default, with the operations that the client declares"),
        }
    }

    fn choose_workload(&self, name: &str, options: Options) -> Result<(RunWorkload, u32)> {
        let (system, seed) = (&self.store, options.seed);
        let (name, feeds) =
            feeds::resolve_workload_and_feeds(name, self.feeds, system, self.workload.is_none());
        let has_crash_points = FaultProfile::named(self.faults_spec())
            .is_some_and(|it| it.aim == TargetPolicy::CrashPoint);
        // Later writes would hide the loss of the last writes before a crash or a version change.
        let needs_resting_keys = has_crash_points || self.options.upgrade.upgrade_from.is_some();
        let options = match self.ops_per_key {
            None if needs_resting_keys => {
                Options { ops_per_key: OPS_PER_KEY_AT_CRASHES, ..options }
            }
            _ => options,
        };
        let has_chosen_operations = self.cas.is_some() || self.deletes.is_some();
        if name == MIXED {
            if runs_one_workload(system) {
                return Err(usage(
                    "--workload mixed: without `protocol`, a running cluster can only be tested \
                     with one workload at a time",
                    "",
                ));
            }
            let mixed = match has_chosen_operations && system.spec().declared_workloads.is_some() {
                true => MixedWorkload::without_declared_operations(system, &options, seed),
                false => MixedWorkload::generate(system, &options, seed),
            };
            return Ok((mixed.into(), feeds));
        }
        let workload = RunWorkload::from_name(name, options).ok_or_else(|| {
            let names = WORKLOADS.iter().chain(TRANSACTION_WORKLOADS).map(|info| info.name);
            let meant = near_miss(name, names.chain([MIXED, feeds::FEED_WORKLOAD.name]));
            let advice = meant.map(did_you_mean).unwrap_or_default();
            usage(
                format!("--workload {name}: unknown workload{advice}"),
                "see `squall list workloads`",
            )
        })?;
        if self.workload.is_some() || has_chosen_operations || !self.sql.is_empty() {
            return Ok((workload, feeds));
        }
        Ok((add_declared_operations(system, workload, seed), feeds))
    }

    /// Returns the operations per second, capped at the system's maximum.
    fn limited_rate(&self) -> u32 {
        let runs_commands = self.store.spec().starts_process_for_each_request;
        let default = if runs_commands { COMMAND_RATE } else { Options::default().rate };
        match (self.rate.unwrap_or(default), self.store.spec().ops_per_second_max) {
            (asked, Some(limit)) if asked == 0 || asked > limit => limit,
            (asked, _) => asked,
        }
    }

    pub(super) fn warn_about_limited_rate(&self) {
        let rate = self.limited_rate();
        if self.rate.is_some_and(|asked| asked != rate) {
            stdout::print_note(&format!(
                "limiting the load to {rate} operations per second; raise `rate` in the cluster \
                 file or the URL to allow more"
            ));
        }
    }

    fn workload_options(&self, seed: u64) -> Options {
        let default = Options::default();
        let clients = self.clients.unwrap_or(default.clients);
        Options {
            clients,
            clients_per_key: self.clients_per_key.unwrap_or(default.clients_per_key).min(clients),
            keys_at_once: self.keys_at_once.unwrap_or(default.keys_at_once),
            ops_per_key: self.ops_per_key.unwrap_or(default.ops_per_key),
            rate: self.limited_rate(),
            reads_percent: self.reads.unwrap_or(default.reads_percent),
            cas_percent: self.cas.unwrap_or(0),
            deletes_percent: self.deletes.unwrap_or(0),
            retry: self.retry.map_or(default.retry, Into::into),
            seed,
        }
    }
}

/// Returns whether `system` is a running cluster that has a client program or a table of requests.
fn runs_one_workload(system: &SystemPlan) -> bool {
    let spec = system.spec();
    spec.is_existing_cluster && spec.protocol.is_none()
}

/// Adds the operations that `system` declares to its default workload. A cluster file that selects
/// another workload than `register` in `[usual]` gets just that workload.
fn add_declared_operations(system: &SystemPlan, workload: RunWorkload, seed: u64) -> RunWorkload {
    let operations = system.spec().declared_operations;
    let is_selected = system.spec().has_default_workload;
    let is_existing = runs_one_workload(system);
    let percent = |operation, percent| if operations.contains(&operation) { percent } else { 0 };
    match workload {
        _ if operations.is_empty() => workload,
        RunWorkload::Register(options) if is_existing => RunWorkload::Register(Options {
            cas_percent: percent(OptionalOperation::Cas, EXISTING_CLUSTER_CAS_PERCENT),
            deletes_percent: percent(OptionalOperation::Delete, EXISTING_CLUSTER_DELETES_PERCENT),
            ..options
        }),
        _ if matches!(workload, RunWorkload::Register(_)) || !(is_selected || is_existing) => {
            MixedWorkload::with_declared_operations(system, workload, seed).into()
        }
        _ => workload,
    }
}

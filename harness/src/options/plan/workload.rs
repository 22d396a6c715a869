//! Builds the clients' workload from the command-line options, or picks the system's default.

use anyhow::Result;
use squall_workloads::{Options, WorkloadKind};

use super::PlanArgs;
use crate::exit::usage;
use crate::plan::schedule::TargetPolicy;
use crate::plan::schedule::profiles::FaultProfile;
use crate::plan::{MIXED, MixedWorkload, WorkloadPlan, feeds};
use crate::report::stdout;
use crate::systems::SystemPlan;

/// Default number of operations per key in runs that kill nodes at file operations. It is low so
/// that clients move on to another key while a node is down. Otherwise the first write after the
/// crash would hide any data loss.
const OPS_PER_KEY_AT_CRASHES: u32 = 30;

impl PlanArgs {
    /// Returns the workload and the number of change feeds that run alongside it.
    pub(super) fn workload_plan(
        &self,
        system: &SystemPlan,
        seed: u64,
    ) -> Result<(WorkloadPlan, u32)> {
        let options = self.workload_options(system, seed);
        let name = self.workload.as_deref().unwrap_or_else(|| default_workload(system, &options));
        let (name, feeds) =
            feeds::resolve_workload_and_feeds(name, self.feeds, system, self.workload.is_none());
        let has_crash_points = FaultProfile::named(self.faults_spec())
            .is_some_and(|it| it.aim == TargetPolicy::CrashPoint);
        let options = match self.ops_per_key {
            None if has_crash_points => Options { ops_per_key: OPS_PER_KEY_AT_CRASHES, ..options },
            _ => options,
        };
        if name == MIXED {
            if system.settings().is_existing_cluster() {
                return Err(usage(
                    "--workload mixed: a running cluster can only be tested with one workload at \
                     a time",
                    "",
                ));
            }
            return Ok((MixedWorkload::generate(system, &options, seed).into(), feeds));
        }
        let workload = WorkloadPlan::from_name(name, options).ok_or_else(|| {
            usage(format!("--workload {name}: unknown workload"), "see `squall list workloads`")
        })?;
        Ok((workload, feeds))
    }

    /// Returns the workload options, with the rate capped at the system's maximum.
    fn workload_options(&self, system: &SystemPlan, seed: u64) -> Options {
        let rate = match system.settings().ops_per_second_max() {
            Some(max_rate) if self.rate == 0 => max_rate,
            Some(max_rate) => self.rate.min(max_rate),
            None => self.rate,
        };
        if rate != self.rate && self.rate != Options::default().rate {
            stdout::print_note(&format!(
                "limiting the load to {rate} operations per second; raise `rate` in the cluster \
                 file to allow more"
            ));
        }
        Options {
            clients: self.clients,
            clients_per_key: self.clients_per_key.min(self.clients),
            keys_at_once: self.keys_at_once,
            ops_per_key: self.ops_per_key.unwrap_or(Options::default().ops_per_key),
            rate,
            reads_percent: self.reads,
            cas_percent: self.cas,
            deletes_percent: self.deletes,
            retry: self.retry.into(),
            seed,
        }
    }
}

/// Returns the workload to use if the user names none: the one that the cluster file declares, or
/// `mixed` for Squall's own stores.
///
/// `mixed` runs several workloads, each with its own clients. So if the user sets an option such as
/// `--clients 3`, a single workload is used instead, with three clients in total.
fn default_workload<'a>(system: &'a SystemPlan, options: &Options) -> &'a str {
    let settings = system.settings();
    if let SystemPlan::ClusterFile(file) = system
        && let Some(named) = &file.cluster.usual.workload
    {
        return named;
    }
    let is_built_in = matches!(system, SystemPlan::Quorum(_) | SystemPlan::Raft(_));
    let has_load_options = *options != Options { seed: options.seed, ..Options::default() };
    match settings.declared_workloads().as_deref() {
        Some([first, _, ..]) if settings.is_existing_cluster() => first,
        Some([_, _, ..]) => MIXED,
        Some([only]) => only,
        None if is_built_in && !has_load_options => MIXED,
        Some([]) | None => WorkloadKind::Register.name(),
    }
}

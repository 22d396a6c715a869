//! Builds the clients' workload from the command-line options, or picks the system's default.

use anyhow::Result;
use squall_workloads::{Kind, Options};

use super::PlanArgs;
use crate::exit::usage;
use crate::plan::schedule::Aim;
use crate::plan::schedule::profiles::Profile;
use crate::plan::{MIXED, Mixed, WorkloadPlan, feeds};
use crate::report::stdout;
use crate::systems::SystemPlan;

/// Low enough that clients leave a key while its node is down. Otherwise the first write after the
/// crash would hide the data loss.
const OPS_PER_KEY_AT_CRASHES: u32 = 30;

impl PlanArgs {
    /// Returns the workload and the number of change feeds that run alongside it.
    pub(super) fn workload_plan(
        &self,
        system: &SystemPlan,
        seed: u64,
    ) -> Result<(WorkloadPlan, u32)> {
        let options = self.load(system, seed);
        let name = self.workload.as_deref().unwrap_or_else(|| usual(system, &options));
        let (name, feeds) = feeds::of_workload(name, self.feeds, system, self.workload.is_none());
        let is_crashed = Profile::named(self.faults()).is_some_and(|it| it.aim == Aim::CrashPoint);
        let options = match self.ops_per_key {
            None if is_crashed => Options { ops_per_key: OPS_PER_KEY_AT_CRASHES, ..options },
            _ => options,
        };
        if name == MIXED {
            if system.settings().is_elsewhere() {
                return Err(usage(
                    "--workload mixed: a running cluster can only be tested with one workload at \
                     a time",
                    "",
                ));
            }
            return Ok((Mixed::draw(system, &options, seed).into(), feeds));
        }
        let workload = WorkloadPlan::named(name, options).ok_or_else(|| {
            usage(format!("--workload {name}: unknown workload"), "see `squall list workloads`")
        })?;
        Ok((workload, feeds))
    }

    /// Returns the workload options, with the rate capped at the system's maximum.
    fn load(&self, system: &SystemPlan, seed: u64) -> Options {
        let rate = match system.settings().rate_max() {
            Some(most) if self.rate == 0 => most,
            Some(most) => self.rate.min(most),
            None => self.rate,
        };
        if rate != self.rate && self.rate != Options::default().rate {
            stdout::note(&format!(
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

/// Returns the workload to use if none is named: what a cluster file declares, or `mixed` for
/// Squall's own stores. Any load option selects a single workload instead, so that `--clients 3`
/// means three clients in total.
fn usual<'a>(system: &'a SystemPlan, options: &Options) -> &'a str {
    let settings = system.settings();
    if let SystemPlan::ClusterFile(file) = system
        && let Some(named) = &file.cluster.usual.workload
    {
        return named;
    }
    let is_own = matches!(system, SystemPlan::Quorum(_) | SystemPlan::Raft(_));
    let is_shaped = *options != Options { seed: options.seed, ..Options::default() };
    match settings.declared_workloads().as_deref() {
        Some([first, _, ..]) if settings.is_elsewhere() => first,
        Some([_, _, ..]) => MIXED,
        Some([only]) => only,
        None if is_own && !is_shaped => MIXED,
        Some([]) | None => Kind::Register.name(),
    }
}

//! Generates the schedule of the `crash-points` profile, and finds the crashes that a run paces.
//!
//! The number of crashes that fit into a run depends on how fast the store recovers. The schedule
//! therefore has more than enough, all with the same start time, and the run uses them in turn.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use rand::RngExt;
use squall_checker::sorting::LightSort as _;
use squall_nemeses::fault::disk::power::{PowerLossFault, PowerLossScope};
use squall_nemeses::fault::process::KillFault;
use squall_nemeses::{Fault, FaultRng, TargetChoice, Topology};

use super::trigger::FaultTrigger;
use super::{FaultDuration, ScheduleRecipe, generator};
use crate::plan::{FaultInjection, INJECTIONS_MAX, RunPlan, RunTiming, node_names};
use crate::stores::SystemPlan;

/// Default time for which a crashed node stays down.
const OUTAGE_MS: RangeInclusive<u64> = 30..=120;
/// The schedule has one crash for this much of the fault phase. Few stores recover faster.
const CYCLE_MS_MIN: u64 = 250;
/// Which of every three power failures hit all nodes.
const HITS_ALL: [bool; 3] = [true, false, false];
const MEMBERSHIP_INTERVAL_MS: usize = 5_000;
const MEMBERSHIP_DURATION_MS: RangeInclusive<u64> = 400..=900;

/// Generates crashes at crash points: power failures if `recipe` allows them, and otherwise faults
/// of its first kind. `recipe` must have at least one kind.
pub(super) fn generate(
    seed: u64,
    (system, topology): (&SystemPlan, Option<&Topology>),
    timing: &RunTiming,
    recipe: &ScheduleRecipe,
) -> Vec<FaultInjection> {
    let (nodes, capabilities) = (node_names(system.nodes()), system.capabilities());
    let mut time_rng = generator(seed, "schedule.times");
    let mut parameter_rng = generator(seed, "schedule.targets");
    let mut fault_rng = FaultRng::new(&nodes, &capabilities, &mut parameter_rng);
    fault_rng.topology = topology;
    fault_rng.intensity = recipe.intensity.clone();
    let allows = |kind: &str| recipe.kinds.iter().any(|allowed| allowed == kind);
    let end_ms = timing.warm_up_ms + timing.storm_ms;
    let mut schedule = Vec::new();
    // Membership changes only serve to reach more crash points. Only `raft` gets them, since other
    // stores need seconds without faults to complete one.
    if allows("membership") && system.spec().has_raft_traces() {
        let times = (timing.warm_up_ms..end_ms).step_by(MEMBERSHIP_INTERVAL_MS);
        for at_ms in times.take(INJECTIONS_MAX / 10) {
            let for_ms = time_rng.random_range(MEMBERSHIP_DURATION_MS).min(end_ms - at_ms);
            let fault = Fault::generate("membership", &mut fault_rng);
            schedule.push(FaultInjection::new(0, at_ms, for_ms, fault));
        }
    }
    fault_rng.aim = Some(TargetChoice::Source);
    let outage_ms = match &recipe.lasts {
        FaultDuration::Between(range) => range.clone(),
        FaultDuration::Suggested | FaultDuration::Storm => OUTAGE_MS,
    };
    let mut at_ms = timing.warm_up_ms;
    for (index, hits_all) in (0..).zip(HITS_ALL.iter().cycle()) {
        let is_enough = recipe.every_ms.is_none() && index * CYCLE_MS_MIN >= timing.storm_ms;
        if is_enough || at_ms >= end_ms || schedule.len() == INJECTIONS_MAX {
            break;
        }
        let fault = match (allows("power"), hits_all) {
            (true, true) => Fault::Power(PowerLossFault { hits: PowerLossScope::All }),
            (true, false) => {
                Fault::Power(PowerLossFault { hits: PowerLossScope::One(TargetChoice::Source) })
            }
            (false, _) => Fault::generate(&recipe.kinds[0], &mut fault_rng),
        };
        let for_ms = time_rng.random_range(outage_ms.clone()).min(end_ms - at_ms);
        let when = Some(FaultTrigger::CrashPoint {});
        schedule.push(FaultInjection { when, ..FaultInjection::new(0, at_ms, for_ms, fault) });
        at_ms += recipe.every_ms.clone().map_or(0, |every| time_rng.random_range(every).max(1));
    }
    schedule.light_sort_by_key(|injection| injection.at_ms);
    schedule.iter_mut().zip(0..).for_each(|(injection, id)| injection.id = id);
    schedule
}

impl FaultInjection {
    /// Returns whether this is a kill or power failure at a crash point that no episode paces.
    pub(crate) fn is_paced_crash(&self) -> bool {
        self.when == Some(FaultTrigger::CrashPoint {})
            && self.episode.is_none()
            && matches!(self.fault, Fault::Kill(_) | Fault::Power(_) | Fault::Torn(_))
    }
}

/// Splits `schedule` into the crashes that happen one at a time, ordered by time, and all other
/// faults. A crash that is planned to start in the middle of the previous one is among the others.
pub(crate) fn split_off_series(
    schedule: &[FaultInjection],
) -> (Vec<FaultInjection>, Vec<FaultInjection>) {
    let (mut crashes, mut others): (Vec<_>, Vec<_>) =
        schedule.iter().cloned().partition(FaultInjection::is_paced_crash);
    crashes.light_sort_by_key(|crash| crash.at_ms);
    let mut series: Vec<FaultInjection> = Vec::new();
    for crash in crashes {
        let overlaps = series
            .last()
            .is_some_and(|last| last.at_ms < crash.at_ms && crash.at_ms < last.at_ms + last.for_ms);
        if overlaps { &mut others } else { &mut series }.push(crash);
    }
    (series, others)
}

impl RunPlan {
    /// If `power` is among the fault kinds that this machine does not support, turns the power
    /// failures at crash points into kills of one node.
    pub(crate) fn kill_where_power_is_unsupported(
        &mut self,
        unsupported: &BTreeMap<String, String>,
    ) {
        let kill = Fault::Kill(KillFault { target: TargetChoice::Source });
        let is_disclaimed = self.system.settings().unsupported_fault_reason(kill.info()).is_some();
        if !unsupported.contains_key("power") || is_disclaimed {
            return;
        }
        let crashes = self.schedule.iter_mut().filter(|injection| injection.is_paced_crash());
        for crash in crashes.filter(|crash| matches!(crash.fault, Fault::Power(_))) {
            crash.fault = kill.clone();
            crash.struck.take_if(|targets| targets.nodes.len() > 1);
            if !self.requested.iter().any(|kind| kind == "kill") {
                self.requested.push("kill".into());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan_for(args: &str) -> RunPlan {
        let args = format!("{args} --faults crash-points --time 25s --seed 1");
        let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
        crate::plan::options::plan::plan_from_args(&args).expect("a valid plan")
    }

    fn plan_for_cluster_file(fields: &str) -> RunPlan {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("squall.toml");
        let text = format!(
            "port = 1\nrun = \"true\"\ntakes_over = \"2s\"\n{fields}\n[http]\n\
             read = \"GET /$KEY\"\nwrite = \"PUT /$KEY/$VALUE\"\n"
        );
        std::fs::write(&file, text).expect("a cluster file");
        plan_for(&file.display().to_string())
    }

    #[test]
    fn every_crash_is_a_short_power_failure_however_slow_the_failover_is() {
        let plan = plan_for_cluster_file("");
        let (crashes, others) = split_off_series(&plan.schedule);
        assert!(crashes.len() > 50 && others.is_empty());
        assert!(crashes.iter().all(|it| it.for_ms < 200 && it.at_ms == plan.timing.warm_up_ms));
        assert_eq!(plan.requested, ["power"]);
        let of_all = Fault::Power(PowerLossFault { hits: PowerLossScope::All });
        assert!(crashes.iter().filter(|it| it.fault == of_all).count() * 3 >= crashes.len());
    }

    #[test]
    fn crashes_kill_one_node_where_power_is_disclaimed_or_unsupported() {
        let mut unsupported = plan_for("quorum");
        let kinds = BTreeMap::from([("power".to_owned(), "no FUSE".to_owned())]);
        unsupported.kill_where_power_is_unsupported(&kinds);
        unsupported.remove_fault_kinds(&kinds);
        let kill = Fault::Kill(KillFault { target: TargetChoice::Source });
        for plan in [plan_for_cluster_file("disclaims = [\"power\"]"), unsupported] {
            assert!(plan.schedule.len() > 50 && plan.schedule.iter().all(|it| it.fault == kill));
            assert_eq!((plan.validate(), plan.requested), (Ok(()), vec!["kill".to_owned()]));
        }
    }

    #[test]
    fn only_raft_changes_members_and_keys_are_short_lived() {
        let (raft, etcd) = (plan_for("raft"), plan_for("etcd"));
        assert!(raft.fault_kinds().contains("membership"));
        assert!(raft.workload.component_workloads().len() > 1);
        assert!(!etcd.fault_kinds().contains("membership"));
        assert_eq!(etcd.workload.options().ops_per_key, 30);
        assert_eq!(plan_for("etcd --ops-per-key 200").workload.options().ops_per_key, 200);
    }

    #[test]
    fn crashes_overlap_only_if_the_plan_starts_one_during_another() {
        let mut schedule = plan_for("quorum --fault-every 4s --fault-for 1s").schedule;
        assert_eq!((schedule.len(), split_off_series(&schedule).1.len()), (5, 0));
        schedule[1].at_ms = schedule[0].at_ms + 500;
        assert_eq!(split_off_series(&schedule).1, [schedule[1].clone()]);
    }
}

//! Adds link faults and clock skew to the `storm` of a built-in store's default run.
//!
//! They run beside the other faults, which keep their times. Each avoids the faults that could hide
//! it from its probe, or that it could make fail.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use squall_nemeses::TargetChoice;
use squall_nemeses::fault::links::LinkSelector;
use squall_nemeses::{Fault, FaultRng, NetworkKind};

use crate::plan::{FaultInjection, RunPlan, node_names};
use crate::support::seed::generator;

/// The kinds to add. A kernel that has neither netem nor iptables can still limit a link's rate.
pub(crate) const KINDS: [&str; 3] = ["delay", "rate", "clock"];

const DURATION_MS_MAX: u64 = 800;

/// The probe of a slower link would outlast its fault, and hold up the next one.
const LINK_INTENSITY: RangeInclusive<u32> = 10..=60;

/// The distance to the faults that are avoided, whose injection and healing take time.
const MARGIN_MS: u64 = 100;

fn may_overlap(added: &str, other: &str) -> bool {
    match added {
        "clock" => ["partition", "transfer", "delay", "rate"].contains(&other),
        _ => ["kill", "pause"].contains(&other),
    }
}

impl RunPlan {
    /// Moves link faults to the links of the clients: all faults of a single server, and beside
    /// `client-cut`, three in four of each kind.
    pub(crate) fn aim_link_faults_at_clients(&mut self) {
        let is_single = self.system.nodes() == 1;
        if !is_single && !self.fault_kinds().contains("client-cut") {
            return;
        }
        let serving = self.system.roles().into_iter().filter(|role| role.serves_clients);
        let nodes = Vec::from_iter(serving.flat_map(|role| role.nodes));
        let mut n_by_kind: BTreeMap<&str, usize> = BTreeMap::new();
        for (injection, node) in self.schedule.iter_mut().zip(nodes.iter().cycle()) {
            let (kind, has_role) = (injection.fault.kind(), injection.role.is_some());
            let Some(links) = injection.fault.links_mut() else { continue };
            let n_earlier = n_by_kind.entry(kind).or_default();
            *n_earlier += 1;
            let is_moved = is_single || (!n_earlier.is_multiple_of(4) && !has_role);
            let target = match links {
                LinkSelector::Clients(_) => continue,
                _ if !is_moved => continue,
                LinkSelector::Around(it) | LinkSelector::From(it) | LinkSelector::To(it) => {
                    it.clone()
                }
                LinkSelector::Everywhere | LinkSelector::Links(_) => {
                    TargetChoice::Node(node.clone())
                }
            };
            *links = LinkSelector::Clients(target);
        }
    }

    /// Adds one fault of each of `kinds`, which are among [`KINDS`].
    pub(crate) fn add_link_and_clock_faults(
        &mut self,
        kinds: &[&str],
        intensity: Option<&RangeInclusive<u32>>,
    ) {
        let network = self.network_kind();
        let nodes = node_names(self.system.nodes());
        let mut rng = generator(self.seed, "schedule.links-and-clocks");
        // Without capabilities, no target depends on a leader, which may be down at that time.
        let mut fault_rng = FaultRng::new(&nodes, &[], &mut rng);
        for kind in kinds {
            let default = if *kind == "clock" { 0..=100 } else { LINK_INTENSITY };
            fault_rng.intensity = intensity.cloned().unwrap_or(default);
            let Some(free_ms) = self.longest_period_for(kind) else { continue };
            let for_ms = DURATION_MS_MAX.min(free_ms.end - free_ms.start);
            let fault = Fault::generate(kind, &mut fault_rng);
            self.schedule.push(FaultInjection::new(0, free_ms.start, for_ms, fault));
            self.schedule.sort_by_key(|injection| injection.at_ms);
            self.requested.push((*kind).to_owned());
        }
        for (id, injection) in (0..).zip(&mut self.schedule) {
            injection.id = id;
        }
        // Link faults would otherwise move the partitions from the packet filter to the switch.
        if network == NetworkKind::Kernel && self.has_link_faults() {
            self.network = Some(network);
        }
    }

    /// Returns the longest part of the fault phase in which a fault of this `kind` may be active.
    fn longest_period_for(&self, kind: &str) -> Option<Range<u64>> {
        let mut free_from_ms = self.timing.warm_up_ms;
        let mut periods = Vec::new();
        for other in self.schedule.iter().filter(|it| !may_overlap(kind, it.fault.kind())) {
            periods.push(free_from_ms..other.at_ms.saturating_sub(MARGIN_MS));
            free_from_ms = free_from_ms.max(other.at_ms + other.for_ms + MARGIN_MS);
        }
        periods.push(free_from_ms..self.timing.warm_up_ms + self.timing.storm_ms);
        periods.into_iter().filter(|it| !it.is_empty()).max_by_key(|it| it.end - it.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::options::plan::{Planner, UsualScope};
    use crate::plan::options::run_options::RunOptions;

    fn planner(line: &str) -> Planner {
        let options = RunOptions::parse(&Vec::from_iter(line.split(' '))).unwrap();
        Planner::new(&options, UsualScope::All).unwrap()
    }

    fn added(plan: &RunPlan) -> Vec<&'static str> {
        KINDS.into_iter().filter(|it| plan.fault_kinds().contains(it)).collect()
    }

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn a_default_run_has_its_storm_and_link_faults_and_clock_skew() {
        for system in ["quorum", "raft", "quorum --r 1 --w 1", "raft --nodes 5"] {
            let default = planner(system);
            let storm = planner(&format!("{system} --faults storm"));
            for seed in 0..100 {
                let plan = default.plan(seed).unwrap();
                assert_eq!(added(&plan), KINDS, "{system}, seed {seed}");
                assert!(plan.schedule.iter().all(|it| it.for_ms >= 300), "{system}, seed {seed}");
                assert_eq!(plan.network_kind(), NetworkKind::Kernel);
                assert_eq!(plan.timing.total_ms(), 15_000);
                let others = |plan: RunPlan| {
                    let kept =
                        plan.schedule.into_iter().filter(|it| !KINDS.contains(&it.fault.kind()));
                    Vec::from_iter(kept.map(|it| FaultInjection { id: 0, ..it }))
                };
                assert_eq!(others(plan), others(storm.plan(seed).unwrap()));
            }
        }
        assert_eq!(added(&planner("quorum --topology 3x2").plan(1).unwrap()), ["clock"]);
        assert_eq!(added(&planner("quorum --lb").plan(1).unwrap()), ["clock"]);
    }

    #[test]
    fn settings_that_depend_on_clocks_get_no_skew() {
        for system in ["raft --read-mode lease", "quorum --versions wall-clock"] {
            assert_eq!(added(&planner(system).plan(1).unwrap()), ["delay", "rate"]);
        }
    }

    #[test]
    fn jobs_and_runs_that_choose_their_faults_or_times_get_none() {
        for options in
            ["--faults storm", "--time 15s", "--fault-for 1s", "--fault-every 2s", "--exact"]
        {
            assert!(added(&planner(&format!("raft {options}")).plan(1).unwrap()).is_empty());
        }
        assert!(added(&planner("etcd").plan(1).unwrap()).is_empty());
        assert!(added(&RunOptions::from_line("raft").unwrap().to_plan().unwrap()).is_empty());
    }
}

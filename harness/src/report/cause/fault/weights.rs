//! Weighs each fault as the cause of a violation, by its times, its nodes and its kind.
//!
//! A fault can destroy what was written before it, spoil what happens while it lasts, or leave a
//! node in a bad state when it ends. Each of these predicts that the damage begins or ends at one of
//! the fault's edges. The weights were fitted to runs with a known cause (docs/benchmarks.md).

use std::collections::BTreeSet;

use squall_checker::history::timeline::InjectionRecord;

use super::{
    FaultNeed, LAG_NS, LeaderTakeover, NODE_CRASHES, RECOVERY_NS, RunFaults, ViolationSite, end_ns,
    families_of, has_deposed, is_background, is_clock, is_on_node, start_ns, targets,
};

impl ViolationSite<'_> {
    /// Returns this site as if a slow write had taken effect when it was sent.
    fn when_sent(&self) -> Option<Self> {
        let is_slow = self.is_loss && self.written_ns.saturating_sub(self.sent_ns) > LAG_NS;
        let last_ns = if self.n_affected == 1 { self.sent_ns } else { self.affected_ns.1 };
        is_slow.then(|| ViolationSite {
            written_ns: self.sent_ns,
            affected_ns: (self.sent_ns, last_ns),
            ..self.clone()
        })
    }

    /// Returns how close `time_ns` is to the period `edge_ns`, in 1/s. The fewer operations were
    /// affected, the less precisely they show when the damage began and ended.
    fn closeness(&self, (from_ns, to_ns): (u64, u64), time_ns: u64) -> f64 {
        let tolerance_s = 0.1 + 0.8 / self.n_affected.max(1) as f64;
        let distance_ns = from_ns.saturating_sub(time_ns).max(time_ns.saturating_sub(to_ns));
        // The longer a period is, the less it means that a time falls into it.
        let distance_ns =
            distance_ns.saturating_add((to_ns - from_ns.min(to_ns)).min(RECOVERY_NS) / 10);
        1.0 / (distance_ns as f64 / 1e9 + tolerance_s)
    }
}

impl RunFaults<'_> {
    /// A write is at risk from the moment that it is sent until it returns.
    pub(super) fn weigh_over_time_at_risk(
        &self,
        fault: &InjectionRecord,
        site: &ViolationSite<'_>,
    ) -> f64 {
        let when_sent = site.when_sent().map_or(0.0, |it| self.weigh_with_pauses(fault, &it));
        self.weigh_with_pauses(fault, site).max(when_sent)
    }

    /// To clients, a node that crashes while it is paused has been gone since the pause. Without a
    /// failover, only the crash can have lost writes, so it takes the weight of the pause.
    fn weigh_with_pauses(&self, fault: &InjectionRecord, site: &ViolationSite<'_>) -> f64 {
        let supersedes = |crash: &InjectionRecord, pause: &InjectionRecord| {
            site.is_loss
                && crashes_during(crash, pause)
                && start_ns(crash).0 <= site.found_ns
                && !self.takeovers.iter().any(|it| has_deposed(pause, it))
        };
        if self.faults.iter().any(|crash| supersedes(crash, fault)) {
            return 0.0;
        }
        let pauses = self.faults.iter().filter(|pause| supersedes(fault, pause));
        pauses.map(|pause| self.weigh(pause, site)).fold(self.weigh(fault, site), f64::max)
    }

    fn weigh(&self, fault: &InjectionRecord, site: &ViolationSite<'_>) -> f64 {
        let (start, end) = (start_ns(fault), self.recovery_ns(fault));
        let (first_ns, last_ns) = site.affected_ns;
        let is_before = |one_ns: u64, other_ns: u64| one_ns <= other_ns.saturating_add(50_000_000);
        let near_if =
            |holds: bool, edge, time_ns| if holds { site.closeness(edge, time_ns) } else { 0.0 };
        // A failover does not explain the loss of what the new leader acknowledged afterwards.
        let is_over = |it: &LeaderTakeover| {
            site.is_loss && it.time_ns < site.written_ns && !site.nodes.contains(&*it.from)
        };
        // A wrong clock may last through many failovers that outages cause.
        let is_cause = |it: &LeaderTakeover| match is_clock(fault) {
            true => self.deposer(it).is_some_and(|deposer| deposer.id == fault.id),
            false => has_deposed(fault, it),
        };
        let is_survived = self.can_only_have_hidden_damage(fault, site);
        let has_failover =
            !is_survived && self.takeovers.iter().any(|it| is_cause(it) && !is_over(it));
        let family = FaultNeed::candidates_for(&fault.kind)[0];
        // A former leader may show its writes for a while after their fate is sealed.
        let intact_ns = if has_failover { last_ns } else { site.intact_ns };
        let stops = matches!(family, FaultNeed::Crash | FaultNeed::Disk | FaultNeed::Pause);
        let lag_ns = if stops { LAG_NS / 6 } else { LAG_NS };
        let destroys = near_if(intact_ns <= start.1.saturating_add(lag_ns), start, intact_ns)
            .max(0.6 * near_if(end.0 <= site.found_ns && start.0 <= intact_ns, end, intact_ns));
        let onset =
            site.closeness(start, first_ns).max(0.5 * site.closeness(start, site.written_ns));
        let is_throughout = is_before(start.0, first_ns) && last_ns <= end.1.saturating_add(LAG_NS);
        let spoils = match start.0 <= last_ns && end.0 >= site.written_ns {
            true if is_throughout => onset + 0.3 * site.closeness(end, last_ns) + 1.0,
            true => 0.3 * (onset + 1.0),
            false => 0.0,
        };
        // What a fault leaves behind shows at once, or not at all.
        let after = |time_ns: u64| {
            let delay_s = time_ns.saturating_sub(end.1) as f64 / 1e9;
            near_if(is_before(end.0, time_ns), end, time_ns) / (1.0 + delay_s)
        };
        let lingers = 1.5 * after(first_ns).max(0.7 * after(site.written_ns));
        // How likely each kind is to destroy, to spoil and to linger. A stopped node spoils nothing.
        let likelihoods = match family {
            // One that is aimed at the leader may have deposed it.
            _ if is_background(fault) && has_failover && targets(fault).len() == 1 => {
                [0.3, 0.3, 0.3]
            }
            _ if is_background(fault) => [0.01, 0.03, 0.01],
            _ if has_failover => [2.0, 2.0, 2.0],
            FaultNeed::Clock => [0.03, 0.1, 0.03],
            FaultNeed::Network => [0.65, 1.0, 0.7],
            FaultNeed::Pause => [0.75, 0.2, 1.0],
            FaultNeed::Crash | FaultNeed::Disk => [1.0, 0.2, 1.0],
            _ => [0.75, 1.0, 0.5],
        };
        // Writes that were read and then vanished together were destroyed, unless a lone node kept them.
        let is_not_split = site.is_spread || site.other_nodes == site.nodes;
        let gradual = if site.is_sudden && is_not_split { 0.08 } else { 1.0 };
        let fits = [if site.is_loss { destroys } else { 0.0 }, gradual * spoils, gradual * lingers];
        let mut timing = 0.0;
        if !is_survived {
            timing = fits.iter().zip(likelihoods).map(|(fit, likelihood)| fit * likelihood).sum();
        }
        // A fault that fits no pattern is still more suspect the closer it is.
        let rest = 0.05 * likelihoods[2] * site.closeness((start.0, end.1), last_ns);
        let was_replaced = |it: &LeaderTakeover| {
            site.is_loss
                && site.nodes.contains(&*it.from)
                && (last_ns..start.0).contains(&it.time_ns)
        };
        let lateness = if self.takeovers.iter().any(was_replaced) { 0.1 } else { 1.0 };
        let nodes = self.weigh_nodes(fault, site).max(if has_failover { 0.4 } else { 0.0 });
        (timing + rest) * nodes * lateness
    }

    fn weigh_nodes(&self, fault: &InjectionRecord, site: &ViolationSite<'_>) -> f64 {
        let targets = targets(fault);
        let is_on = |nodes: &BTreeSet<&str>| targets.iter().any(|node| nodes.contains(node));
        match is_on(&site.nodes) {
            true => 1.0,
            false if site.is_spread => 0.9,
            false if targets.is_empty() || !is_on(&self.serving) => {
                if self.answers_ns.len() > 1 {
                    0.35
                } else {
                    1.0
                }
            }
            false if is_on(&site.other_nodes) || site.n_affected == 1 && site.is_loss => 0.25,
            false => 0.1,
        }
    }
}

/// Returns whether `crash` ended all the nodes that `pause` had stopped, before they resumed.
fn crashes_during(crash: &InjectionRecord, pause: &InjectionRecord) -> bool {
    pause.kind == "pause"
        && families_of(&crash.kind).contains(&NODE_CRASHES)
        && (start_ns(pause).0..end_ns(pause).0).contains(&start_ns(crash).0)
        && targets(pause).iter().all(|node| is_on_node(crash, node))
}

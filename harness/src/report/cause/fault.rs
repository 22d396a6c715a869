//! Names the fault behind a violation: `fit` says which faults the records allow, and `weights`
//! ranks those by their timing.

mod attribution;
mod fit;
mod weights;

use std::collections::{BTreeMap, BTreeSet};

use squall_checker::check::evidence::leader_claims;
use squall_checker::check::upgrade::UpgradeRecord;
use squall_checker::history::History;
use squall_checker::history::mark::{RecordedRole, node_of};
use squall_checker::history::operation::Outcome;
use squall_checker::history::timeline::{InjectionRecord, Timeline};

pub(super) use self::attribution::describe_foreign_nemesis_event;
pub(in crate::report) use self::attribution::{FaultAttribution, SuspectFault};
use super::takeovers::{LeaderTakeover, find_takeovers};
use crate::results::fault_family::{NODE_CRASHES, POWER_FAILURES, families_of};
use crate::results::symptom::FaultNeed;

/// A fault is singled out if it weighs this many times as much as any other.
const MARGIN: f64 = 1.7;

/// The least weight of a fault that is singled out.
const WEIGHT_MIN: f64 = 0.45;

/// How long a store may take to react to the start or the end of a fault.
const LAG_NS: u64 = 300_000_000;

/// How long a node may take to serve clients again after a heal.
const RECOVERY_NS: u64 = 800_000_000;

/// How long after a fault a leader change still counts as its consequence.
const TAKEOVER_NS: u64 = 1_000_000_000;

/// A fault that ended this long before the first write involved is not singled out.
const LINGER_NS: u64 = 1_500_000_000;

/// A leader change further than this from the damage is not cited.
const NEAR_NS: u64 = 3_000_000_000;

const CANDIDATES_MAX: usize = 4;

/// Faults that only degrade a node or link, and that often last for much of a run.
const BACKGROUND_KINDS: [&str; 11] = [
    "delay",
    "loss",
    "duplicate",
    "reorder",
    "corrupt",
    "rate",
    "slow-receiver",
    "region-slow",
    "slow-disk",
    "disk-rate",
    "cpu",
];

/// Where and when a violation, or a series of them, happened.
#[derive(Debug, Clone)]
pub(super) struct ViolationSite<'a> {
    /// The nodes that acknowledged the lost writes, or that gave the wrong results.
    pub(super) nodes: BTreeSet<&'a str>,
    /// The nodes of the other operations.
    pub(super) other_nodes: BTreeSet<&'a str>,
    /// When the first write involved was sent, from which on it was at risk.
    pub(super) sent_ns: u64,
    /// When it returned.
    pub(super) written_ns: u64,
    /// When the first and the last affected operation returned: a write that vanished, or an
    /// operation with a wrong result.
    pub(super) affected_ns: (u64, u64),
    pub(super) n_affected: usize,
    /// The last invocation that still found one of the writes, or else that of the last write.
    pub(super) intact_ns: u64,
    /// The earliest such time among the writes.
    pub(super) first_intact_ns: u64,
    /// For each node, the last invocation by which it showed all of the lost writes that are sampled.
    pub(super) shown_ns: BTreeMap<&'a str, u64>,
    /// When a result first revealed the damage.
    pub(super) found_ns: u64,
    /// When the first write returned that followed the lost ones, and that a final read found.
    pub(super) next_survivor_ns: Option<u64>,
    /// The node whose process ended, if that is the violation.
    pub(super) crashed_node: Option<&'a str>,
    pub(super) is_loss: bool,
    /// Whether lost writes had been read, and none was missed until the last had been acknowledged.
    pub(super) is_sudden: bool,
    /// Whether the damage is on so many nodes that it points to none of them.
    pub(super) is_spread: bool,
}

impl ViolationSite<'_> {
    /// Returns whether a leader change is close enough to belong to the damage. It can destroy
    /// earlier writes, but cannot spoil results that were already returned.
    fn is_near(&self, takeover: &LeaderTakeover) -> bool {
        let (first_ns, last_ns) = self.affected_ns;
        let is_in_time = match self.is_loss {
            true => takeover.vacant_ns <= last_ns.max(self.intact_ns).saturating_add(NEAR_NS),
            false => takeover.time_ns <= last_ns,
        };
        is_in_time && first_ns <= takeover.time_ns.saturating_add(NEAR_NS)
    }

    /// Returns whether `fault` cut the power of the writes' nodes after one write was last seen.
    fn may_be_lost_to_power_failure(&self, fault: &InjectionRecord) -> bool {
        self.is_loss
            && is_power_failure(fault)
            && self.first_intact_ns <= start_ns(fault).1
            && self.nodes.iter().all(|node| is_on_node(fault, node))
    }
}

/// The faults and leader changes of a run.
pub(super) struct RunFaults<'a> {
    pub(super) faults: Vec<&'a InjectionRecord>,
    pub(super) takeovers: Vec<LeaderTakeover>,
    /// The nodes that answered clients, or are their peers. Any other node may be behind all of them.
    serving: BTreeSet<&'a str>,
    /// For each node, when it gave its answers.
    answers_ns: BTreeMap<&'a str, Vec<u64>>,
    /// For each node, when it said whether it leads.
    claims: BTreeMap<&'a str, Vec<(u64, bool)>>,
    /// Whether the history says which faults there were.
    pub(super) are_recorded: bool,
    pub(super) upgrade: Option<UpgradeRecord>,
}

impl<'a> RunFaults<'a> {
    pub(super) fn new(history: &'a History, timeline: &'a Timeline) -> RunFaults<'a> {
        let faults = timeline.injected().filter(|it| it.was_applied() && it.kind != "heal-all");
        // The restarts of a bout are part of it.
        let bouts = Vec::from_iter(timeline.injected().filter(|it| it.kind == "rounds"));
        let is_in_bout = |it: &InjectionRecord| {
            it.kind == "kill" && bouts.iter().any(|bout| is_active_at(bout, start_ns(it).0))
        };
        let faults = faults.filter(|it| !is_in_bout(it));
        let is_run = history.header.as_ref().is_some_and(|header| header.has_nodes_or_faults());
        let are_recorded = is_run || !timeline.injections.is_empty();
        let mut answers_ns: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for operation in
            history.operations.iter().filter(|it| are_recorded && it.outcome == Outcome::Ok)
        {
            if let Some(node) = history.node(operation) {
                answers_ns.entry(node).or_default().extend(operation.returned_ns());
            }
        }
        answers_ns.values_mut().for_each(|times_ns| times_ns.sort_unstable());
        let mut serving: BTreeSet<&str> = answers_ns.keys().copied().collect();
        let claims = leader_claims(history);
        let roles =
            history.header.iter().flat_map(RecordedRole::from_header).filter(|it| it.clients);
        let roles: Vec<RecordedRole> = roles.collect();
        let is_peer = |node: &&str| roles.is_empty() || roles.iter().any(|it| it.contains(node));
        serving.extend(claims.iter().map(|it| it.1.node).filter(is_peer));
        let mut by_node: BTreeMap<&str, Vec<(u64, bool)>> = BTreeMap::new();
        claims
            .iter()
            .for_each(|(ns, it)| by_node.entry(it.node).or_default().push((*ns, it.leads)));
        RunFaults {
            claims: by_node,
            faults: faults.collect(),
            takeovers: find_takeovers(history),
            serving,
            answers_ns,
            are_recorded,
            upgrade: UpgradeRecord::from_history(history),
        }
    }

    pub(super) fn begun_by(&self, time_ns: u64) -> impl Iterator<Item = &'a InjectionRecord> {
        self.faults.iter().copied().filter(move |fault| start_ns(fault).0 <= time_ns)
    }

    pub(super) fn has_begun_between(&self, from_ns: u64, to_ns: u64) -> bool {
        self.begun_by(to_ns).any(|fault| start_ns(fault).0 > from_ns)
    }

    /// Returns when another node took over from `node`, unless that leads again by `time_ns`.
    pub(super) fn deposed_since_ns(&self, node: &str, time_ns: u64) -> Option<u64> {
        let earlier = self.takeovers.iter().take_while(|it| it.time_ns <= time_ns);
        let last = earlier.filter(|it| it.from == node || it.to == node).last()?;
        (last.from == node && !last.is_of_group).then_some(last.time_ns)
    }

    pub(super) fn claims_to_lead(&self, node: &str, time_ns: u64) -> bool {
        let claims = self.claims.get(node).map_or(&[][..], Vec::as_slice);
        claims[..claims.partition_point(|it| it.0 <= time_ns)].last().is_some_and(|it| it.1)
    }

    /// Names the fault behind one violation. If it may be a loss or a stale read, it has two `sites`.
    pub(super) fn attribute(&self, sites: &[ViolationSite<'_>]) -> FaultAttribution {
        let Some(site) = sites.first() else { return FaultAttribution::default() };
        let version_change = self.version_change_behind(site);
        let evident = version_change
            .or_else(|| sites.iter().find_map(|site| self.removal_behind(site)))
            .or_else(|| self.restart_behind(site))
            .or_else(|| self.bout_behind(site))
            .or_else(|| sites.iter().find_map(|site| self.cut_behind_late_writes(site)));
        if let Some(fault) = evident {
            let likely_fault = Some(SuspectFault::new(fault));
            let is_version_change = version_change.is_some();
            return FaultAttribution { likely_fault, is_version_change, ..Default::default() };
        }
        let weigh =
            |fault| sites.iter().map(|site| self.weigh_over_time_at_risk(fault, site)).sum();
        let mut suspects = Vec::from_iter(self.begun_by(site.found_ns));
        let fits =
            |fault: &InjectionRecord| sites.iter().any(|site| !self.is_acquitted(fault, site));
        // Without any suspect, the report would say that the damage preceded the faults.
        let has_suspect = suspects.iter().any(|it| fits(it));
        suspects.retain(|it| fits(it) || !has_suspect);
        let weighed = suspects.into_iter().map(|it| (weigh(it), it));
        let mut weighed: Vec<(f64, &InjectionRecord)> = weighed.collect();
        weighed.sort_by(|one, other| other.0.total_cmp(&one.0));
        let Some(&(best, first)) = weighed.first() else { return FaultAttribution::default() };
        // What an earlier fault may have left behind explains less than a cut around the write.
        if end_ns(first).1 < site.sent_ns
            && let Some(cut) = self.cut_behind_missed_writes(site)
        {
            let likely_fault = Some(SuspectFault::new(cut));
            let leader_change = self.find_leader_change(site, Some(cut)).cloned();
            return FaultAttribution { likely_fault, leader_change, ..Default::default() };
        }
        let n_close = weighed.iter().filter(|(weight, _)| weight * MARGIN > best).count();
        let is_recent = site.sent_ns <= self.recovery_ns(first).1.saturating_add(LINGER_NS)
            || self.has_left_deposed_leader(first, site);
        // Faults that last long fit no edge of the damage, and may still be what it needs.
        let is_lasting = |it: &InjectionRecord| {
            (is_background(it) || is_clock(it))
                && end_ns(it).1 >= site.written_ns
                && start_ns(it).0 <= site.affected_ns.1.saturating_add(LAG_NS)
        };
        let is_outlasted = end_ns(first).1 < site.written_ns
            && !self.takeovers.iter().any(|it| has_deposed(first, it))
            && weighed.iter().any(|(_, it)| {
                is_clock(it) && is_lasting(it) && start_ns(it).0 >= start_ns(first).0
            });
        let crash = self.crash_behind_older_writes(first, site);
        let has_rival = crash.is_some()
            || self.fits_loosely(first, site)
                && weighed.iter().any(|(_, it)| site.may_be_lost_to_power_failure(it));
        let is_strong = has_suspect && best >= WEIGHT_MIN;
        let is_clear = n_close == 1 && is_strong && is_recent && !is_outlasted && !has_rival;
        let sole = if has_suspect && !is_clear { self.sole_direct_cause(site) } else { None };
        let first = sole.unwrap_or(first);
        let is_clear = is_clear || sole.is_some();
        // A list must not omit the cause, so it also has the faults that fit less well.
        let listed = weighed.iter().enumerate().filter(|(rank, (weight, it))| {
            let fits = *rank < CANDIDATES_MAX && weight * MARGIN * MARGIN > best;
            let is_rival = site.may_be_lost_to_power_failure(it)
                || crash.is_some_and(|crash| crash.id == it.id);
            !is_clear && (fits || is_lasting(it) || is_rival)
        });
        FaultAttribution {
            likely_fault: is_clear.then(|| SuspectFault::new(first)),
            held_back_by: None,
            candidate_faults: listed.map(|(_, it)| SuspectFault::new(it.1)).collect(),
            leader_change: self.find_leader_change(site, is_clear.then_some(first)).cloned(),
            is_version_change: false,
        }
    }

    /// Returns whether `fault` deposed one of the site's nodes, and no election followed until the
    /// writes. Such a node may act on its old state long after the fault.
    fn has_left_deposed_leader(&self, fault: &InjectionRecord, site: &ViolationSite<'_>) -> bool {
        let last = self.takeovers.iter().rfind(|it| it.time_ns <= site.sent_ns);
        last.is_some_and(|it| has_deposed(fault, it) && site.nodes.contains(&*it.from))
    }

    fn likely_fault(&self, cause: &FaultAttribution) -> Option<&'a InjectionRecord> {
        let id = cause.likely_fault.as_ref()?.id;
        self.faults.iter().copied().find(|it| it.id == id)
    }

    /// If `cause` singles out a power failure, returns when the previous one began that hit the same
    /// nodes, or all `writers`.
    pub(super) fn previous_power_failure_ns(
        &self,
        cause: &FaultAttribution,
        writers: &[&str],
    ) -> Option<u64> {
        let blamed = self.likely_fault(cause).filter(|it| is_power_failure(it))?;
        let nodes = targets(blamed);
        let has_hit = |fault, nodes: &[&str]| nodes.iter().all(|node| is_on_node(fault, node));
        self.faults
            .iter()
            .filter(|it| is_power_failure(it))
            .filter(|it| has_hit(it, &nodes) || !writers.is_empty() && has_hit(it, writers))
            .map(|it| start_ns(it).1)
            .filter(|ns| *ns < start_ns(blamed).0)
            .max()
    }

    /// Returns whether the timing says little about `fault`: the writes were intact after it began,
    /// and they outlived it, or there is only one.
    fn fits_loosely(&self, fault: &InjectionRecord, site: &ViolationSite<'_>) -> bool {
        let has_outlived = site.intact_ns > self.recovery_ns(fault).1.saturating_add(LAG_NS);
        start_ns(fault).1 < site.intact_ns
            && (has_outlived || site.n_affected == 1)
            && !self.takeovers.iter().any(|it| has_deposed(fault, it))
    }

    /// Returns the bout during which the first write involved returned, if no other fault began before
    /// the damage showed.
    fn bout_behind(&self, site: &ViolationSite<'_>) -> Option<&'a InjectionRecord> {
        let last = self.begun_by(site.found_ns).max_by_key(|it| start_ns(it))?;
        (last.kind == "rounds" && is_active_at(last, site.written_ns)).then_some(last)
    }

    /// Returns the change that had removed all the nodes that gave wrong results, while they did so.
    fn removal_behind(&self, site: &ViolationSite<'_>) -> Option<&'a InjectionRecord> {
        if site.is_loss || site.nodes.is_empty() {
            return None;
        }
        let (first_ns, last_ns) = site.affected_ns;
        self.begun_by(first_ns).find(|fault| {
            matches!(&*fault.kind, "membership" | "shrink")
                && start_ns(fault).1 <= first_ns.saturating_add(LAG_NS)
                && first_ns <= end_ns(fault).0
                && last_ns <= end_ns(fault).1
                && site.nodes.iter().all(|node| targets(fault).contains(node))
        })
    }

    /// Returns the fault that deposed the leader: the last one that hit it, if possible not merely
    /// a slow link.
    pub(super) fn deposer(&self, takeover: &LeaderTakeover) -> Option<&'a InjectionRecord> {
        let all = self.faults.iter().copied().filter(|it| has_deposed(it, takeover));
        all.max_by_key(|it| (!is_background(it) && !is_clock(it), start_ns(it)))
    }

    /// Names the faults behind the writes that `takeover` lost. If they began to vanish before the
    /// leader was deposed, another fault may have held its successor back.
    pub(super) fn attribute_failover(
        &self,
        site: &ViolationSite<'_>,
        takeover: &LeaderTakeover,
    ) -> FaultAttribution {
        let deposer = self.deposer(takeover);
        let holders = self.begun_by(site.written_ns.saturating_add(LAG_NS)).filter(|it| {
            let began_ns = start_ns(it).0.max(site.written_ns).saturating_add(LAG_NS / 3);
            deposer.is_some_and(|deposer| began_ns < start_ns(deposer).0)
                && site.written_ns <= self.recovery_ns(it).1
                && is_on_node(it, &takeover.to)
                && !is_clock(it)
        });
        let holder =
            holders.min_by_key(|it| (is_background(it), start_ns(it).0.abs_diff(site.written_ns)));
        let leader_change = Some(takeover.clone());
        // Of several faults on the leader, the first may already have sealed the loss.
        let rivals = self
            .faults
            .iter()
            .filter(|it| has_deposed(it, takeover) && !is_background(it) && !is_clock(it));
        let is_unclear =
            rivals.count() != 1 || deposer.is_some_and(|it| start_ns(it).0 > site.found_ns);
        let is_acquitted = deposer.is_some_and(|it| self.is_acquitted(it, site));
        if is_acquitted {
            return self.attribute(std::slice::from_ref(site));
        }
        if holder.is_none() && is_unclear || self.version_change_behind(site).is_some() {
            return FaultAttribution {
                leader_change,
                ..self.attribute(std::slice::from_ref(site))
            };
        }
        let (likely_fault, held_back_by) =
            (deposer.map(SuspectFault::new), holder.map(SuspectFault::new));
        FaultAttribution { likely_fault, held_back_by, leader_change, ..Default::default() }
    }

    /// Returns the first leader change during the violation that involves its nodes or its fault.
    fn find_leader_change(
        &self,
        site: &ViolationSite<'_>,
        cause: Option<&InjectionRecord>,
    ) -> Option<&LeaderTakeover> {
        let since_ns = site.written_ns.min(cause.map_or(u64::MAX, |it| start_ns(it).0));
        let period_ns =
            since_ns.saturating_sub(TAKEOVER_NS / 10)..site.found_ns.saturating_add(TAKEOVER_NS);
        let during = || {
            let all = self.takeovers.iter().filter(|it| site.is_near(it));
            all.filter(|it| period_ns.contains(&it.time_ns) || period_ns.contains(&it.vacant_ns))
        };
        let is_of_site = |it: &&LeaderTakeover| {
            site.nodes.contains(&*it.from) || !site.is_loss && site.nodes.contains(&*it.to)
        };
        let caused = during().find(|it| cause.is_some_and(|cause| has_deposed(cause, it)));
        // Beside a likely cause, an earlier change or that of a later fault would seem to be its effect.
        let may_follow_cause = |takeover: &&LeaderTakeover| {
            let Some(began_ns) = cause.map(|it| start_ns(it).0) else { return true };
            began_ns <= takeover.time_ns
                && self.deposer(takeover).is_none_or(|it| start_ns(it).0 <= began_ns)
        };
        caused.or_else(|| during().filter(may_follow_cause).find(is_of_site))
    }

    /// Returns the period from the heal of a fault to the first answer of its target.
    fn recovery_ns(&self, fault: &InjectionRecord) -> (u64, u64) {
        let (asked_ns, healed_ns) = end_ns(fault);
        let answers_ns = targets(fault).into_iter().filter_map(|node| {
            let all = self.answers_ns.get(node)?;
            all.get(all.partition_point(|ns| *ns < asked_ns)).copied()
        });
        let first_ns = answers_ns.min().unwrap_or(healed_ns);
        (asked_ns, first_ns.clamp(healed_ns, healed_ns.saturating_add(RECOVERY_NS)))
    }
}

fn is_background(fault: &InjectionRecord) -> bool {
    BACKGROUND_KINDS.contains(&&*fault.kind)
}

fn is_power_failure(fault: &InjectionRecord) -> bool {
    families_of(&fault.kind).contains(&POWER_FAILURES)
}

fn is_clock(fault: &InjectionRecord) -> bool {
    FaultNeed::candidates_for(&fault.kind)[0] == FaultNeed::Clock
}

/// Returns whether the fault hit a leader that was replaced before the fault was long over.
fn has_deposed(fault: &InjectionRecord, takeover: &LeaderTakeover) -> bool {
    let period_ns = start_ns(fault).0..end_ns(fault).1.saturating_add(TAKEOVER_NS);
    period_ns.contains(&takeover.time_ns)
        && start_ns(fault).0 <= takeover.vacant_ns
        && is_on_node(fault, &takeover.from)
}

/// Returns the period within which the fault began.
pub(super) fn start_ns(fault: &InjectionRecord) -> (u64, u64) {
    let applied_ns = fault.applied_ns.or(fault.asked_ns).unwrap_or_default();
    (fault.asked_ns.unwrap_or(applied_ns), applied_ns)
}

/// Returns the period within which the fault ended.
pub(super) fn end_ns(fault: &InjectionRecord) -> (u64, u64) {
    let healed_ns = fault.healed_ns.unwrap_or(u64::MAX);
    (fault.heal_asked_ns.unwrap_or(healed_ns), healed_ns)
}

/// Returns the nodes at which the fault was aimed. A partition without targets has none.
fn targets(fault: &InjectionRecord) -> Vec<&str> {
    let effect = fault.effect();
    [effect.targets, effect.down, effect.paused].concat()
}

/// Returns whether `node` is a target of the fault or, if it has no targets, is affected by it.
pub(super) fn is_on_node(fault: &InjectionRecord, node: &str) -> bool {
    fault.effect().is_on(node_of(node))
}

fn is_active_at(fault: &InjectionRecord, time_ns: u64) -> bool {
    (start_ns(fault).0..=end_ns(fault).1).contains(&time_ns)
}

//! Decides from the records alone which faults can have caused a violation, before timing ranks them.

use std::collections::BTreeSet;

use squall_checker::check::damage::MissedWrite;
use squall_checker::history::timeline::InjectionRecord;

use super::{
    FaultAttribution, FaultNeed, LAG_NS, NEAR_NS, NODE_CRASHES, RunFaults, ViolationSite, end_ns,
    families_of, has_deposed, is_active_at, is_background, is_clock, is_on_node, start_ns, targets,
};
use crate::report::cause::returned_ns;
use crate::results::fault_family::DISK_FAULTS;

/// A node that fails this soon after its restart, without having served, has failed to start.
const FIRST_START_NS: u64 = 10_000_000_000;

impl<'a> RunFaults<'a> {
    /// Returns whether the lost writes were demonstrably whole after `fault`. Only a disk can hide
    /// damage if all these nodes showed them: those that the fault hit, their successors, some other
    /// node, and those that later missed the writes.
    pub(super) fn is_acquitted(&self, fault: &InjectionRecord, site: &ViolationSite<'_>) -> bool {
        let over_ns = end_ns(fault).1;
        let has_shown = |node: &str| site.shown_ns.get(node).is_some_and(|ns| *ns > over_ns);
        let deposed = self.takeovers.iter().filter(|it| has_deposed(fault, it));
        let successors = deposed.map(|it| &*it.to);
        let mut witnesses =
            site.other_nodes.iter().copied().chain(targets(fault)).chain(successors);
        let others = Vec::from_iter(self.serving.iter().filter(|node| !is_on_node(fault, node)));
        site.is_loss
            && !families_of(&fault.kind).contains(&DISK_FAULTS)
            && site.sent_ns <= over_ns
            && !site.other_nodes.is_empty()
            && witnesses.all(has_shown)
            && (others.is_empty() || others.iter().any(|node| has_shown(node)))
    }

    /// Returns whether a read found the write long after `fault`, when even a deposed leader would
    /// have stepped down, and another fault followed.
    pub(in crate::report::cause) fn was_survived(
        &self,
        fault: &InjectionRecord,
        intact_ns: u64,
        found_ns: u64,
    ) -> bool {
        let is_later =
            |it: &InjectionRecord| end_ns(it).1 >= intact_ns && !is_background(it) && !is_clock(it);
        intact_ns > self.recovery_ns(fault).1.saturating_add(NEAR_NS)
            && self.begun_by(found_ns).any(is_later)
    }

    /// Returns whether all lost writes survived `fault`, so that it can at most have damaged a replica
    /// that a later fault brought to light. Damage on a disk needs no second fault.
    pub(super) fn can_only_have_hidden_damage(
        &self,
        fault: &InjectionRecord,
        site: &ViolationSite<'_>,
    ) -> bool {
        site.is_loss
            && !families_of(&fault.kind).contains(&DISK_FAULTS)
            && self.was_survived(fault, site.first_intact_ns, site.found_ns)
    }

    /// Returns whether the lost write of `miss` survived the fault that `cause` singles out.
    pub(in crate::report::cause) fn has_survived_cause(
        &self,
        miss: &MissedWrite<'_>,
        cause: &FaultAttribution,
    ) -> bool {
        let fault = self.likely_fault(cause);
        fault.is_some_and(|it| self.was_survived(it, miss.intact_ns, returned_ns(miss.read)))
    }

    /// Returns the fault that had cut off the node of the lost writes when they were sent, if they were
    /// acknowledged only after its heal, and no read found them.
    pub(in crate::report::cause) fn cut_behind_late_writes(
        &self,
        site: &ViolationSite<'_>,
    ) -> Option<&'a InjectionRecord> {
        let is_unseen = site.is_loss && site.shown_ns.is_empty();
        let mut cuts = self.begun_by(site.sent_ns).filter(|it| is_unseen && has_cut_off(it, site));
        cuts.find(|it| end_ns(it).0 <= site.written_ns)
    }

    /// Returns the partition that cut off a writer before the first write had time to spread,
    /// and until another node missed it.
    pub(super) fn cut_behind_missed_writes(
        &self,
        site: &ViolationSite<'_>,
    ) -> Option<&'a InjectionRecord> {
        if site.is_loss {
            return None;
        }
        self.begun_by(site.written_ns.saturating_add(LAG_NS)).find(|fault| {
            is_cut(fault)
                && is_active_at(fault, site.affected_ns.0)
                && site.other_nodes.iter().any(|writer| is_on_node(fault, writer))
                && site.nodes.iter().any(|reader| !is_on_node(fault, reader))
        })
    }

    /// Returns the first crash of a writer after `fault`, if `fault` neither destroyed a node's state nor
    /// replaced a leader, the first write is older, and no write in between survived. The writes may
    /// then end at `fault` only because it stopped the store.
    pub(super) fn crash_behind_older_writes(
        &self,
        fault: &InjectionRecord,
        site: &ViolationSite<'_>,
    ) -> Option<&'a InjectionRecord> {
        let began_ns = start_ns(fault).0;
        let is_harmless = is_cut(fault) || fault.kind == "pause";
        let has_failover = self.takeovers.iter().any(|it| has_deposed(fault, it));
        let is_older = site.written_ns.saturating_add(LAG_NS) < began_ns;
        if !site.is_loss || !is_harmless || has_failover || !is_older {
            return None;
        }
        let until_ns = site.next_survivor_ns.unwrap_or(u64::MAX).min(site.found_ns);
        self.begun_by(until_ns).find(|crash| {
            is_crash(crash)
                && start_ns(crash).0 > began_ns
                && site.nodes.iter().any(|node| is_on_node(crash, node))
        })
    }

    /// Returns the only fault that hit the nodes of a loss while the writes were at risk, if it cut off
    /// their node when they were sent, or crashed the nodes that had them or later lacked them.
    pub(super) fn sole_direct_cause(
        &self,
        site: &ViolationSite<'_>,
    ) -> Option<&'a InjectionRecord> {
        let is_involved = |fault: &InjectionRecord| {
            let hit = targets(fault);
            let is_hit = |node: &&str| site.nodes.contains(node) || site.other_nodes.contains(node);
            hit.is_empty() || hit.iter().any(|node| is_hit(node) || !self.serving.contains(node))
        };
        let at_risk =
            self.begun_by(site.found_ns).filter(|it| self.recovery_ns(it).1 >= site.sent_ns);
        let suspects = Vec::from_iter(at_risk.filter(|it| {
            is_involved(it)
                && !self.is_acquitted(it, site)
                && !self.can_only_have_hidden_damage(it, site)
        }));
        let [fault] = suspects[..] else { return None };
        let has_hit_all = |nodes: &BTreeSet<&str>| {
            !nodes.is_empty() && nodes.iter().all(|node| is_on_node(fault, node))
        };
        let has_destroyed = is_crash(fault)
            && site.intact_ns <= start_ns(fault).1
            && (has_hit_all(&site.nodes) || has_hit_all(&site.other_nodes));
        (site.is_loss && (has_cut_off(fault, site) || has_destroyed)).then_some(fault)
    }

    /// Returns the crash after which the node of a failure at `site` started, and never served again.
    pub(super) fn restart_behind(&self, site: &ViolationSite<'_>) -> Option<&'a InjectionRecord> {
        let node = site.crashed_node?;
        let faults = self.begun_by(site.found_ns).filter(|it| is_crash(it) && is_on_node(it, node));
        let last = faults.max_by_key(|it| start_ns(it))?;
        let started_ns = end_ns(last).0;
        let since_ns = started_ns..=site.found_ns;
        let has_served =
            self.answers_ns.get(node).is_some_and(|all| all.iter().any(|ns| since_ns.contains(ns)));
        let is_soon = site.found_ns.checked_sub(started_ns).is_some_and(|ns| ns <= FIRST_START_NS);
        (is_soon && !has_served).then_some(last)
    }
}

fn is_cut(fault: &InjectionRecord) -> bool {
    FaultNeed::candidates_for(&fault.kind)[0] == FaultNeed::Network && !is_background(fault)
}

fn has_cut_off(fault: &InjectionRecord, site: &ViolationSite<'_>) -> bool {
    is_cut(fault)
        && is_active_at(fault, site.sent_ns)
        && !site.nodes.is_empty()
        && site.nodes.iter().all(|node| is_on_node(fault, node))
}

fn is_crash(fault: &InjectionRecord) -> bool {
    families_of(&fault.kind).contains(&NODE_CRASHES) || fault.kind == "wipe"
}

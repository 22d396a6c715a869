//! Divides the lost writes and the stale reads of a history into windows of time that each have one
//! cause.

mod misfits;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::check::damage::{Damage, MissOutcome, MissedWrite};
use squall_checker::history::History;
use squall_checker::history::operation::Operation;

use super::fault::{FaultAttribution, RunFaults, ViolationSite, start_ns};
use super::returned_ns;
use super::sightings::{date_vanished_writes, last_sightings_ns};
use crate::support::console::formatting::plural;

/// The least time without a vanished write, or without a wrong result, that can end a window.
const LOSS_GAP_NS: u64 = 200_000_000;
const RESULT_GAP_NS: u64 = 700_000_000;

/// How long after its heal a fault still explains a further window.
const AFTERMATH_NS: u64 = 500_000_000;

/// How long a write may take to reach another node, even if that was never seen to lag.
const REPLICATION_NS: u64 = 300_000_000;

/// Staleness is far worse than that before the first fault if it is this many times as old, and at
/// least this old.
const FAR_WORSE: (u64, u64) = (10, 100_000_000);

/// The lost writes or the wrong results of one period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(in crate::report) struct DamageWindow {
    /// When the first and the last of them returned.
    pub(in crate::report) from_ns: u64,
    pub(in crate::report) to_ns: u64,
    pub(super) count: u64,
    /// The longest time for which a returned value had been outdated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_age_ns: Option<u64>,
    /// The reads among them whose newer value was overwritten unseen, and so may have been lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) undecided: Option<u64>,
    /// The nodes that acknowledged the writes, or served the results.
    pub(super) nodes: BTreeSet<String>,
    #[serde(flatten)]
    pub(super) cause: FaultAttribution,
    /// When a read first revealed the damage.
    pub(super) found_ns: u64,
    /// When the writes that were missed had been invoked.
    #[serde(skip)]
    written_ns: std::ops::RangeInclusive<u64>,
    /// The lines on which its operations were invoked. Windows can overlap in time.
    #[serde(skip)]
    lines: Vec<u64>,
    /// When the last write that a read missed, and a later read returned, had been invoked.
    #[serde(skip)]
    last_kept_ns: u64,
    #[serde(skip)]
    pub(super) when: String,
    #[serde(skip)]
    pub(in crate::report) label: String,
}

/// Describes a series of vanished writes if `is_loss`, or else of wrong results.
pub(super) fn site_of_misses<'a>(
    history: &'a History,
    misses: &[MissedWrite<'_>],
    is_loss: bool,
) -> ViolationSite<'a> {
    let writers = misses.iter().filter_map(|it| history.node(it.write)).collect();
    let readers = misses.iter().filter_map(|it| history.node(it.read)).collect();
    let written_ns = misses.iter().map(|it| returned_ns(it.write)).min().unwrap_or_default();
    let affected = || misses.iter().map(|it| returned_ns(if is_loss { it.write } else { it.read }));
    let affected_ns = (affected().min().unwrap_or_default(), affected().max().unwrap_or_default());
    let intact_ns = misses.iter().map(|it| it.intact_ns).max().unwrap_or_default();
    // A read may miss a write by chance, before the write is lost.
    let found =
        misses.iter().map(|it| returned_ns(it.read)).filter(|ns| !is_loss || *ns >= intact_ns);
    let is_sudden = is_loss
        && misses.iter().any(|it| it.intact_ns > it.write.invoked_ns)
        && misses.iter().all(|it| returned_ns(it.read) > affected_ns.1);
    let (nodes, other_nodes): (BTreeSet<_>, _) =
        if is_loss { (writers, readers) } else { (readers, writers) };
    let found_ns = found.min().unwrap_or(intact_ns);
    ViolationSite {
        is_sudden,
        is_spread: nodes.len() != 1,
        nodes,
        other_nodes,
        sent_ns: misses.iter().map(|it| it.write.invoked_ns).min().unwrap_or_default(),
        written_ns,
        shown_ns: if is_loss { last_sightings_ns(history, misses) } else { BTreeMap::new() },
        crashed_node: None,
        affected_ns,
        n_affected: misses.len(),
        intact_ns,
        first_intact_ns: misses.iter().map(|it| it.intact_ns).min().unwrap_or_default(),
        found_ns,
        next_survivor_ns: None,
        is_loss,
    }
}

fn age_ns(miss: &MissedWrite<'_>) -> u64 {
    miss.read.invoked_ns.saturating_sub(returned_ns(miss.write))
}

pub(super) struct WindowFinder<'a> {
    history: &'a History,
    faults: &'a RunFaults<'a>,
    missed: &'a Damage<'a>,
    /// For each node, the longest time for which it lagged behind a write that was kept.
    lags_ns: BTreeMap<Option<&'a str>, u64>,
}

impl<'a> WindowFinder<'a> {
    pub(super) fn new(
        history: &'a History,
        faults: &'a RunFaults<'a>,
        missed: &'a Damage<'a>,
    ) -> Self {
        let mut lags_ns = BTreeMap::new();
        for miss in
            missed.stale.iter().filter(|it| faults.are_recorded && it.outcome == MissOutcome::Kept)
        {
            let lag_ns = lags_ns.entry(history.node(miss.read)).or_default();
            *lag_ns = age_ns(miss).max(*lag_ns);
        }
        WindowFinder { history, faults, missed, lags_ns }
    }

    /// Returns the stale reads from before the first fault.
    fn stale_without_faults(&self) -> impl Iterator<Item = &MissedWrite<'a>> {
        let is_calm =
            |it: &&MissedWrite<'_>| self.faults.begun_by(returned_ns(it.read)).next().is_none();
        self.missed.stale.iter().take_while(is_calm)
    }

    /// Returns the windows of the lost writes: one for each failover, and those of the others.
    pub(super) fn find_losses(&self) -> Vec<DamageWindow> {
        // If reads are stale all the time, only the proven losses show when writes vanished.
        let is_always_stale = self.stale_without_faults().next().is_some();
        let mut survivors_ns: BTreeMap<Option<&str>, Vec<u64>> = BTreeMap::new();
        for write in self.missed.survivors.iter().filter(|_| !self.faults.takeovers.is_empty()) {
            for node in [None].into_iter().chain(self.history.node(write).map(Some)) {
                survivors_ns.entry(node).or_default().push(write.invoked_ns);
            }
        }
        let mut by_failover: BTreeMap<Option<usize>, Vec<MissedWrite<'_>>> = BTreeMap::new();
        let mut by_cut: BTreeMap<u64, Vec<MissedWrite<'_>>> = BTreeMap::new();
        let mut latest: BTreeMap<Option<&str>, (u64, Option<usize>)> = BTreeMap::new();
        let mut vanished = Cow::Borrowed(&self.missed.vanished[..]);
        if self.faults.are_recorded {
            vanished = date_vanished_writes(self.history, self.faults, &vanished).into();
        }
        for miss in vanished.iter().filter(|it| it.outcome == MissOutcome::Lost || !is_always_stale)
        {
            if let Some(cut) = self.find_cut_behind(miss) {
                by_cut.entry(cut).or_default().push(*miss);
                continue;
            }
            let (node, written_ns) = (self.history.node(miss.write), returned_ns(miss.write));
            let previous =
                latest.get(&node).filter(|it| written_ns <= it.0.saturating_add(LOSS_GAP_NS));
            let failover = self.find_failover(miss, &survivors_ns, previous.and_then(|it| it.1));
            latest.insert(node, (written_ns, failover));
            by_failover.entry(failover).or_default().push(*miss);
        }
        let others = by_failover.remove(&None).unwrap_or_default();
        let mut windows = self.find_windows(&others, true, &[]);
        for (at, mut misses) in by_failover {
            let Some(takeover) = at.map(|at| &self.faults.takeovers[at]) else { continue };
            let attribute = |misses: &[MissedWrite<'_>]| {
                let site = self.loss_site(misses);
                (self.faults.attribute_failover(&site, takeover), site.found_ns)
            };
            // Its timing alone may blame another window on the same fault.
            let cause = attribute(&misses).0;
            let is_alone = |it: &DamageWindow| {
                let own =
                    others.iter().filter(|miss| it.written_ns.contains(&miss.write.invoked_ns));
                own.filter(|miss| miss.outcome == MissOutcome::Lost).count() as u64 == it.count
            };
            for window in
                windows.extract_if(.., |it| it.cause.has_same_failover(&cause) && is_alone(it))
            {
                misses.extend(
                    others.iter().filter(|it| window.written_ns.contains(&it.write.invoked_ns)),
                );
            }
            misses.sort_by_key(|it| it.write.invoked_ns);
            windows.extend(self.build_window(&misses, attribute(&misses), true));
        }
        for misses in by_cut.into_values() {
            let site = self.loss_site(&misses[..1]);
            let cause = self.faults.attribute(std::slice::from_ref(&site));
            windows.extend(self.build_window(&misses, (cause, site.found_ns), true));
        }
        windows.sort_by_key(|window| window.from_ns);
        windows
    }

    /// Returns the id of the fault during which a cut-off node held the lost write of `miss`.
    fn find_cut_behind(&self, miss: &MissedWrite<'_>) -> Option<u64> {
        let took_ns = returned_ns(miss.write).saturating_sub(miss.write.invoked_ns);
        if miss.outcome != MissOutcome::Lost || took_ns < REPLICATION_NS {
            return None;
        }
        let site = site_of_misses(self.history, &[*miss], true);
        self.faults.cut_behind_late_writes(&site).map(|fault| fault.id)
    }

    /// Returns the position of the leader change that lost the write of `miss`. The node that
    /// acknowledged it kept no write between the two, and nobody had noticed the loss before.
    /// `previous` is the change that lost the node's write just before this one.
    fn find_failover(
        &self,
        miss: &MissedWrite<'_>,
        survivors_ns: &BTreeMap<Option<&str>, Vec<u64>>,
        previous: Option<usize>,
    ) -> Option<usize> {
        let (node, written_ns) = (self.history.node(miss.write), returned_ns(miss.write));
        let has_survivor = |node: Option<&str>, from_ns: u64, to_ns: u64| {
            let all = survivors_ns.get(&node).map_or(&[][..], Vec::as_slice);
            all.get(all.partition_point(|ns| *ns <= from_ns)).is_some_and(|ns| *ns < to_ns)
        };
        let takeovers = &self.faults.takeovers;
        let n_before = takeovers.partition_point(|it| it.time_ns < written_ns);
        let is_own = |at: &usize| Some(&*takeovers[*at].from) == node;
        // A deposed leader may go on acknowledging writes, and a follower may forward them.
        let deposed = (0..n_before).rfind(|at| is_own(at) || Some(&*takeovers[*at].to) == node);
        let deposed = deposed.filter(|at| {
            let since_ns = takeovers[*at].time_ns;
            // A node that forwards writes would have some that survived, as the others do.
            let has_diverged = !miss.has_spread && has_survivor(None, since_ns, written_ns);
            is_own(at)
                && (previous == Some(*at)
                    || has_diverged
                    || self.faults.claims_to_lead(&takeovers[*at].from, miss.write.invoked_ns))
                && !has_survivor(node, since_ns, written_ns)
        });
        let next = (n_before..takeovers.len()).find(|at| is_own(at) || !takeovers[*at].is_of_group);
        deposed.into_iter().chain(next).find(|at| {
            let Some(fault) = self.faults.deposer(&takeovers[*at]) else { return false };
            let is_of_successor = self.history.node(miss.read) == Some(&takeovers[*at].to);
            let is_stranded = deposed == Some(*at) && !miss.has_spread;
            (is_stranded
                || !self.faults.was_survived(fault, miss.intact_ns, returned_ns(miss.read)))
                && !has_survivor(node.filter(|_| is_own(at)), written_ns, start_ns(fault).0)
                && (is_of_successor
                    || self.observed_ns(miss).is_none_or(|ns| ns >= start_ns(fault).0))
        })
    }

    /// Describes a series of vanished writes. A read that may only have lagged does not show that
    /// they were lost by then.
    fn loss_site(&self, misses: &[MissedWrite<'_>]) -> ViolationSite<'a> {
        let site = site_of_misses(self.history, misses, true);
        let lost = misses.iter().filter(|it| it.outcome == MissOutcome::Lost);
        let (calm, later): (Vec<u64>, Vec<u64>) = lost
            .map(|it| returned_ns(it.read).max(self.overdue_ns(it)))
            .partition(|ns| self.faults.begun_by(*ns).next().is_none());
        // A few stale reads before the first fault do not date the loss of all other writes.
        let known_ns = if later.len() > 2 * calm.len() { later } else { calm }.into_iter().min();
        let found_ns = site.found_ns.max(known_ns.unwrap_or(0));
        let survivors = &self.missed.survivors;
        let next = survivors.partition_point(|it| it.invoked_ns <= site.affected_ns.1);
        let next_survivor_ns = survivors.get(next).map(|it| returned_ns(it));
        ViolationSite { found_ns, next_survivor_ns, ..site }
    }

    /// Returns the time by which the write of `miss` should have reached the node of its read.
    fn overdue_ns(&self, miss: &MissedWrite<'_>) -> u64 {
        let node = self.history.node(miss.read);
        let lag_ns = self.lags_ns.get(&node).map_or(0, |ns| ns.saturating_mul(2));
        let is_own = node.is_some() && node == self.history.node(miss.write);
        returned_ns(miss.write).saturating_add(if is_own {
            lag_ns
        } else {
            lag_ns.max(REPLICATION_NS)
        })
    }

    /// Returns when the read of `miss` revealed a loss, unless its node may only have lagged.
    fn observed_ns(&self, miss: &MissedWrite<'_>) -> Option<u64> {
        let is_telling = miss.read.invoked_ns >= self.overdue_ns(miss);
        (is_telling && miss.outcome == MissOutcome::Lost).then(|| returned_ns(miss.read))
    }

    /// Returns the windows of the stale reads. Those that are no worse than before the first fault
    /// share one.
    pub(super) fn find_stale_reads(&self, losses: &[DamageWindow]) -> Vec<DamageWindow> {
        let (all, n_calm) = (&self.missed.stale, self.stale_without_faults().count());
        let Some(usual_ns) = all[..n_calm].iter().map(age_ns).max().filter(|_| n_calm < all.len())
        else {
            return self.find_windows(all, false, losses);
        };
        let bound_ns = usual_ns.saturating_mul(FAR_WORSE.0).max(FAR_WORSE.1);
        let write_id = |it: &MissedWrite<'_>| (it.write.invoke_line(), it.write.process);
        let overdue: BTreeSet<_> =
            all.iter().filter(|it| age_ns(it) > bound_ns).map(write_id).collect();
        let (worse, usual): (Vec<_>, Vec<_>) =
            all[n_calm..].iter().partition(|it| overdue.contains(&write_id(it)));
        let usual = [&all[..n_calm], &usual].concat();
        [self.find_windows(&usual, false, &[]), self.find_windows(&worse, false, losses)].concat()
    }

    /// Divides `misses`, which are in order of time, into windows. Reads that may only have missed the
    /// writes of a window of `losses` get its cause.
    pub(super) fn find_windows(
        &self,
        misses: &[MissedWrite<'_>],
        is_loss: bool,
        losses: &[DamageWindow],
    ) -> Vec<DamageWindow> {
        if !self.faults.are_recorded {
            let found_ns = misses.iter().map(|it| returned_ns(it.read)).min().unwrap_or_default();
            return Vec::from_iter(self.build_window(
                misses,
                (FaultAttribution::default(), found_ns),
                is_loss,
            ));
        }
        // Each window as the end of its range in `misses`, with its cause and when it was found.
        let mut windows: Vec<(usize, FaultAttribution, u64)> = Vec::new();
        let mut start = 0;
        for end in self.split(misses, is_loss) {
            let sites = self.sites(&misses[start..end], is_loss);
            let explains = |loss: &&DamageWindow| {
                let is_part = |it: &MissedWrite<'_>| {
                    it.outcome == MissOutcome::Undecided
                        && loss.written_ns.contains(&it.write.invoked_ns)
                };
                misses[start..end].iter().all(is_part)
                    && loss.cause.began_by(sites[0].found_ns)
                    && self.faults.begun_by(sites[0].found_ns).next().is_some()
            };
            let shared = losses.iter().find(explains).map(|loss| loss.cause.clone());
            let (cause, site) =
                (shared.unwrap_or_else(|| self.faults.attribute(&sites)), &sites[0]);
            let is_continued = |earlier: &FaultAttribution| match &earlier.likely_fault {
                Some(fault) => {
                    let until_ns = fault.to_ns.unwrap_or(u64::MAX).saturating_add(AFTERMATH_NS);
                    cause.likely_fault.as_ref() == Some(fault)
                        || site.affected_ns.1 <= until_ns
                            && !(is_loss && cause.has_later_failover_than(earlier))
                }
                // What happens before any fault needs none later.
                None => earlier.candidate_faults.is_empty() || earlier.has_same_suspects(&cause),
            };
            let is_repeated =
                !is_loss && self.repeats_damage(&misses[..start], &misses[start..end]);
            match windows.last_mut().filter(|window| is_repeated || is_continued(&window.1)) {
                Some(window) => window.0 = end,
                None => windows.push((end, cause, site.found_ns)),
            }
            start = end;
        }
        let mut start = 0;
        let windows = windows.into_iter().flat_map(|(end, cause, found_ns)| {
            let misses = &misses[std::mem::replace(&mut start, end)..end];
            if is_loss {
                self.split_off_survivors(misses, (cause, found_ns))
            } else {
                self.split_before_cause(misses, (cause, found_ns), false)
            }
        });
        windows.collect()
    }

    /// Returns whether `series` only shows the damage of the `earlier` reads again: the same node
    /// missed writes that it should have had by then, and no fault has begun since.
    fn repeats_damage(&self, earlier: &[MissedWrite<'_>], series: &[MissedWrite<'_>]) -> bool {
        let (Some(previous), Some(first)) = (earlier.last(), series.first()) else { return false };
        let is_as_before = |it: &MissedWrite<'_>| {
            it.read.node == previous.read.node && returned_ns(it.write) < previous.read.invoked_ns
        };
        let n_faults = |read: &Operation| self.faults.begun_by(returned_ns(read)).count();
        n_faults(previous.read) == n_faults(first.read) && series.iter().all(is_as_before)
    }

    /// Returns the ways to read a series. Unless a read was only stale, the wrong results may stem from
    /// the nodes of the writes. They do if several nodes gave them, and not if several wrote.
    fn sites(&self, series: &[MissedWrite<'_>], is_loss: bool) -> Vec<ViolationSite<'_>> {
        if is_loss {
            return vec![self.loss_site(series)];
        }
        let own = site_of_misses(self.history, series, false);
        if series.iter().any(|it| it.outcome == MissOutcome::Kept) {
            return vec![own];
        }
        if series.iter().all(|it| it.outcome == MissOutcome::Raced) {
            // The node to blame takes part in every race.
            let takes_part = |node: &&str| {
                series.iter().all(|it| {
                    [it.write, it.read].iter().any(|it| self.history.node(it) == Some(node))
                })
            };
            let nodes: BTreeSet<&str> =
                own.nodes.union(&own.other_nodes).copied().filter(takes_part).collect();
            return vec![ViolationSite { is_spread: nodes.is_empty(), nodes, ..own }];
        }
        let period_ns = own.affected_ns.0..=own.affected_ns.1;
        let vanished =
            self.missed.vanished.iter().filter(|it| period_ns.contains(&returned_ns(it.read)));
        let vanished: Vec<MissedWrite<'_>> = vanished.copied().collect();
        let loss = site_of_misses(
            self.history,
            if vanished.is_empty() { series } else { &vanished },
            true,
        );
        match (own.nodes.len(), loss.nodes.len()) {
            (2.., _) => vec![loss],
            (_, 2..) => vec![own],
            _ => vec![own, loss],
        }
    }

    /// Returns where each series of `misses` ends. A pause between two vanished writes ends one only
    /// if a write survived in it, the leader changed, or the loss had been found by then: one fault can
    /// destroy both.
    fn split(&self, misses: &[MissedWrite<'_>], is_loss: bool) -> Vec<usize> {
        let (mut ends, mut found_ns) = (Vec::new(), u64::MAX);
        // A read that misses a write of a later leader has another cause.
        let is_of_new_leader = |start: usize, miss: &MissedWrite<'_>| {
            let period_ns = misses[start].read.invoked_ns..miss.write.invoked_ns;
            self.faults.takeovers.iter().any(|it| period_ns.contains(&it.time_ns))
        };
        for (end, pair) in (1..).zip(misses.windows(2)) {
            found_ns = found_ns.min(returned_ns(pair[0].read));
            let (before_ns, after_ns) = (pair[0].write.invoked_ns, pair[1].write.invoked_ns);
            let survivors = &self.missed.survivors;
            let next = survivors.partition_point(|it| it.invoked_ns <= returned_ns(pair[0].write));
            let has_survivor = survivors.get(next).is_some_and(|it| it.invoked_ns < after_ns);
            let has_failover = || {
                self.faults.takeovers.iter().any(|it| (before_ns..after_ns).contains(&it.time_ns))
            };
            let is_end = match is_loss {
                true => {
                    after_ns - before_ns > LOSS_GAP_NS
                        && (has_survivor || found_ns < after_ns || has_failover())
                }
                false => {
                    pair[1].read.invoked_ns - pair[0].read.invoked_ns > RESULT_GAP_NS
                        || is_of_new_leader(ends.last().copied().unwrap_or(0), &pair[1])
                }
            };
            if is_end {
                ends.push(end);
                found_ns = u64::MAX;
            }
        }
        ends.extend((!misses.is_empty()).then_some(misses.len()));
        ends
    }

    fn build_window(
        &self,
        misses: &[MissedWrite<'_>],
        (cause, found_ns): (FaultAttribution, u64),
        is_loss: bool,
    ) -> Option<DamageWindow> {
        let counted = || misses.iter().filter(|it| !is_loss || it.outcome == MissOutcome::Lost);
        let operations = || counted().map(|it| if is_loss { it.write } else { it.read });
        let (from_ns, to_ns) =
            (operations().map(returned_ns).min()?, operations().map(returned_ns).max()?);
        let nodes: BTreeSet<&str> = operations().filter_map(|it| self.history.node(it)).collect();
        let count = counted().count() as u64;
        let undecided = counted().filter(|it| it.outcome == MissOutcome::Undecided).count() as u64;
        let [from, to] = [from_ns, to_ns].map(|ns| self.history.format_time(ns, 3));
        let when = if from == to { format!("at {from}") } else { format!("from {from} to {to}") };
        let noun = match (is_loss, undecided == count) {
            (true, _) => "lost write",
            (false, true) => "outdated read",
            (false, false) => "stale read",
        };
        // Some files order their operations without saying when they began.
        let is_timed =
            |it: &&MissedWrite<'_>| self.history.format_time(it.read.invoked_ns, 0).ends_with(" s");
        // Ties were separated by nanoseconds that the file does not have.
        let recorded_age_ns = |it: &MissedWrite<'_>| {
            let [read_ns, written_ns] = [it.read.invoked_ns, returned_ns(it.write)]
                .map(|ns| self.history.moments.to_file_time_ns(ns));
            read_ns.saturating_sub(written_ns)
        };
        let oldest = counted().filter(|_| !is_loss).max_by_key(|it| age_ns(it));
        let kept = counted().filter(|it| it.outcome == MissOutcome::Kept);
        Some(DamageWindow {
            when,
            max_age_ns: oldest.filter(is_timed).map(recorded_age_ns).filter(|ns| *ns > 0),
            label: plural(count, noun),
            from_ns,
            to_ns,
            count,
            undecided: (!is_loss).then_some(undecided),
            nodes: nodes.into_iter().map(str::to_owned).collect(),
            cause,
            found_ns,
            lines: operations().map(Operation::invoke_line).collect(),
            last_kept_ns: kept.map(|it| it.write.invoked_ns).max().unwrap_or(0),
            written_ns: misses.first()?.write.invoked_ns..=misses.last()?.write.invoked_ns,
        })
    }
}

impl DamageWindow {
    /// Returns whether a later read proves that one of the window's reads was only stale.
    pub(super) fn has_stale_read(&self) -> bool {
        self.undecided.is_some_and(|undecided| undecided < self.count)
    }

    pub(super) fn has(&self, operation: &Operation) -> bool {
        self.lines.contains(&operation.invoke_line())
    }

    pub(super) fn is_near(&self, operation: &Operation, margin_ns: u64) -> bool {
        (self.from_ns.saturating_sub(margin_ns)..=self.to_ns.saturating_add(margin_ns))
            .contains(&returned_ns(operation))
    }

    /// Returns whether `other` may be a side effect of this damage: it has the same likely fault, and
    /// no stale read of a write from well after that fault's heal.
    pub(super) fn explains(&self, other: &DamageWindow) -> bool {
        let fault = self.cause.likely_fault.as_ref();
        let written_ns = other.last_kept_ns.saturating_sub(AFTERMATH_NS);
        fault == other.cause.likely_fault.as_ref()
            && fault.is_some_and(|it| it.to_ns.is_none_or(|ns| written_ns <= ns))
    }
}

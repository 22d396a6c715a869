//! Sums up the lost writes and stale reads of a history, and divides them into windows of time that
//! each have one cause.

use std::collections::BTreeSet;

use serde::Serialize;
use squall_checker::history::History;
use squall_checker::history::operation::Operation;

use super::fault::{FaultAttribution, RunFaults, ViolationSite};
use super::misses::{MissOutcome, MissedWrite, MissedWrites};
use super::wording::list_nodes;
use crate::report::formatting::{format_count, plural};
use crate::report::witness::short_text::format_duration;

/// The least time without a vanished write, or without a wrong result, that can end a window.
const LOSS_GAP_NS: u64 = 200_000_000;
const RESULT_GAP_NS: u64 = 700_000_000;

/// How long after its heal a fault still explains a further window.
const AFTERMATH_NS: u64 = 500_000_000;

/// The damage that a history proves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(in crate::report) struct HistoryDamage {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lost_writes: Option<DamageTotal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stale_reads: Option<DamageTotal>,
    #[serde(skip)]
    pub(super) lost_updates: Vec<DamageWindow>,
}

/// All lost writes, or all stale reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct DamageTotal {
    count: u64,
    /// The acknowledged writes, or the reads, of all registers, sets and lists.
    of: u64,
    /// Whether there may be more, which the history cannot show.
    at_least: bool,
    /// The longest time for which a returned value had been outdated.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_age_ns: Option<u64>,
    pub(super) windows: Vec<DamageWindow>,
}

/// The lost writes or the wrong results of one period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(in crate::report) struct DamageWindow {
    /// When the first and the last of them returned.
    pub(in crate::report) from_ns: u64,
    pub(in crate::report) to_ns: u64,
    count: u64,
    /// The reads among them whose newer value was overwritten unseen, and so may have been lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) undecided: Option<u64>,
    /// The nodes that acknowledged the writes, or served the results.
    nodes: BTreeSet<String>,
    #[serde(flatten)]
    pub(super) cause: FaultAttribution,
    #[serde(skip)]
    pub(super) found_ns: u64,
    /// When the writes that were missed had been invoked.
    #[serde(skip)]
    written_ns: std::ops::RangeInclusive<u64>,
    /// Its counts, nodes and times, and then its cause if the history records faults.
    #[serde(skip)]
    text: String,
    #[serde(skip)]
    pub(in crate::report) label: String,
}

impl HistoryDamage {
    pub(super) fn new(
        history: &History,
        faults: &RunFaults<'_>,
        missed: &MissedWrites<'_>,
    ) -> Self {
        let finder = WindowFinder { history, faults, missed };
        // If reads are stale all the time, only the proven losses show when writes vanished.
        let first_ns = missed.stale.first().map(|it| returned_ns(it.read));
        let is_always_stale = first_ns.is_some_and(|ns| faults.begun_by(ns).next().is_none());
        let is_telling = |it: &MissedWrite<'_>| it.outcome == MissOutcome::Lost || !is_always_stale;
        let vanished: Vec<_> = missed.vanished.iter().copied().filter(is_telling).collect();
        let total = |windows: Vec<DamageWindow>, of, at_least, max_age_ns| {
            let count = windows.iter().map(|window| window.count).sum();
            (count > 0).then_some(DamageTotal { count, of, at_least, max_age_ns, windows })
        };
        // Some files order their operations without saying when they began.
        let is_timed =
            |it: &&MissedWrite<'_>| history.format_time(it.read.invoked_ns, 0).ends_with(" s");
        let age_ns =
            |it: &MissedWrite<'_>| it.read.invoked_ns.saturating_sub(returned_ns(it.write));
        let max_age_ns =
            missed.stale.iter().max_by_key(|it| age_ns(it)).filter(is_timed).map(age_ns);
        let max_age_ns = max_age_ns.filter(|ns| *ns > 0);
        let lost = finder.find_windows(&vanished, true, &[]);
        let stale = finder.find_windows(&missed.stale, false, &lost);
        HistoryDamage {
            lost_writes: total(lost, missed.n_writes, missed.may_hide_losses, None),
            stale_reads: total(stale, missed.n_reads, false, max_age_ns),
            lost_updates: finder.find_windows(&missed.lost_updates, false, &[]),
        }
    }

    pub(in crate::report) fn is_empty(&self) -> bool {
        self.lost_writes.is_none() && self.stale_reads.is_none()
    }

    pub(in crate::report) fn has_lost_writes(&self) -> bool {
        self.lost_writes.is_some()
    }

    pub(super) fn lost_windows(&self) -> impl Iterator<Item = &DamageWindow> {
        self.lost_writes.iter().flat_map(|total| &total.windows)
    }

    pub(super) fn stale_windows(&self) -> impl Iterator<Item = &DamageWindow> {
        self.stale_reads.iter().flat_map(|total| &total.windows)
    }

    /// Returns the totals that reports show. Outdated values that may all be losses add nothing to
    /// the proven ones.
    fn shown(&self) -> impl Iterator<Item = &DamageTotal> {
        let is_news = |it: &&DamageTotal| self.lost_writes.is_none() || it.n_undecided() < it.count;
        self.lost_writes.iter().chain(self.stale_reads.iter().filter(is_news))
    }

    pub(in crate::report) fn windows(&self) -> impl Iterator<Item = &DamageWindow> {
        self.shown().flat_map(|total| &total.windows)
    }

    /// Returns the sentence of each total, with those of its `windows_max` largest windows.
    pub(in crate::report) fn describe(&self, windows_max: usize) -> Vec<(String, Vec<String>)> {
        let describe = |total: &DamageTotal| {
            let mut largest: Vec<&DamageWindow> = total.windows.iter().collect();
            largest.sort_by_key(|window| std::cmp::Reverse(window.count));
            let rest = largest.split_off(windows_max.min(largest.len()));
            largest.sort_by_key(|window| window.from_ns);
            let more = (!rest.is_empty()).then(|| {
                let count = format_count(rest.iter().map(|window| window.count).sum());
                format!("{count} in {}", plural(rest.len() as u64, "other window"))
            });
            (total.describe(), largest.iter().map(|it| it.text.clone()).chain(more).collect())
        };
        self.shown().map(describe).collect()
    }
}

impl DamageTotal {
    fn n_undecided(&self) -> u64 {
        self.windows.iter().filter_map(|window| window.undecided).sum()
    }

    fn describe(&self) -> String {
        let (count, was) = (format_count(self.count), if self.count == 1 { "was" } else { "were" });
        let windows = match self.windows.len() as u64 {
            1 => String::new(),
            count => format!(", in {count} windows"),
        };
        if self.windows.iter().all(|window| window.undecided.is_none()) {
            let (least, all) = (if self.at_least { "at least " } else { "" }, self.of);
            return format!(
                "{least}{count} of {} {was} lost{windows}",
                plural(all, "acknowledged write")
            );
        }
        let age = self.max_age_ns.map(|ns| format!(", by up to {}", format_duration(ns)));
        let (reads, age) = (plural(self.of, "read"), age.unwrap_or_default());
        match self.n_undecided() == self.count {
            true => format!(
                "{count} of {reads} {was} outdated{age}{windows}; it is open whether writes were lost"
            ),
            false => format!("{count} of {reads} {was} stale{age}{windows}"),
        }
    }
}

fn returned_ns(operation: &Operation) -> u64 {
    operation.returned_ns().unwrap_or(operation.invoked_ns)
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
        written_ns,
        affected_ns,
        n_affected: misses.len(),
        intact_ns,
        found_ns,
        is_loss,
    }
}

struct WindowFinder<'a> {
    history: &'a History,
    faults: &'a RunFaults<'a>,
    missed: &'a MissedWrites<'a>,
}

impl WindowFinder<'_> {
    /// Divides `misses`, which are in order of time, into windows. Reads that may only have missed the
    /// writes of a window of `losses` get its cause.
    fn find_windows(
        &self,
        misses: &[MissedWrite<'_>],
        is_loss: bool,
        losses: &[DamageWindow],
    ) -> Vec<DamageWindow> {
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
                None => {
                    earlier.candidate_faults.is_empty() && self.faults.are_recorded
                        || earlier.has_same_suspects(&cause)
                }
            };
            match windows.last_mut().filter(|window| is_continued(&window.1)) {
                Some(window) => window.0 = end,
                None => windows.push((end, cause, site.found_ns)),
            }
            start = end;
        }
        let mut start = 0;
        let windows = windows.into_iter().filter_map(|(end, cause, found_ns)| {
            self.build_window(
                &misses[std::mem::replace(&mut start, end)..end],
                (cause, found_ns),
                is_loss,
            )
        });
        windows.collect()
    }

    /// Returns the ways to read a series. Unless a read was only stale, the wrong results may stem from
    /// the nodes of the writes. They do if several nodes gave them, and not if several wrote.
    fn sites(&self, series: &[MissedWrite<'_>], is_loss: bool) -> Vec<ViolationSite<'_>> {
        let own = site_of_misses(self.history, series, is_loss);
        if is_loss || series.iter().any(|it| it.outcome == MissOutcome::Kept) {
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
            let next =
                self.missed.survivors_ns.partition_point(|ns| *ns <= returned_ns(pair[0].write));
            let has_survivor = self.missed.survivors_ns.get(next).is_some_and(|ns| *ns < after_ns);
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
        let by =
            if nodes.is_empty() { String::new() } else { format!(" by {}", list_nodes(&nodes)) };
        let (verb, noun) = match (is_loss, undecided == count) {
            (true, _) => ("acknowledged", "lost write"),
            (false, true) => ("served", "outdated read"),
            (false, false) => ("served", "stale read"),
        };
        let why = self.faults.are_recorded.then(|| format!("; {}", cause.describe()));
        Some(DamageWindow {
            text: format!("{} {verb}{by} {when}{}", format_count(count), why.unwrap_or_default()),
            label: plural(count, noun),
            from_ns,
            to_ns,
            count,
            undecided: (!is_loss).then_some(undecided),
            nodes: nodes.into_iter().map(str::to_owned).collect(),
            cause,
            found_ns,
            written_ns: misses.first()?.write.invoked_ns..=misses.last()?.write.invoked_ns,
        })
    }
}

impl DamageWindow {
    /// Returns whether a later read proves that one of the window's reads was only stale.
    pub(super) fn has_stale_read(&self) -> bool {
        self.undecided.is_some_and(|undecided| undecided < self.count)
    }

    pub(super) fn is_near(&self, operation: &Operation, margin_ns: u64) -> bool {
        (self.from_ns.saturating_sub(margin_ns)..=self.to_ns.saturating_add(margin_ns))
            .contains(&returned_ns(operation))
    }

    /// Returns whether both windows have the same likely fault.
    pub(super) fn shares_cause_with(&self, other: &DamageWindow) -> bool {
        self.cause.likely_fault.is_some() && self.cause.likely_fault == other.cause.likely_fault
    }
}

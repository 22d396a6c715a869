//! Gives the writes of a window another cause if they cannot have been lost to its own: they were
//! seen too late, last seen too early, or missed before it began.

use std::collections::BTreeSet;

use squall_checker::check::damage::MissedWrite;

use super::{DamageWindow, FaultAttribution, WindowFinder, returned_ns};

impl WindowFinder<'_> {
    /// Builds the windows of the vanished writes `misses`. Those that reads still found long after
    /// the `cause` have another.
    pub(super) fn split_off_survivors(
        &self,
        misses: &[MissedWrite<'_>],
        (cause, found_ns): (FaultAttribution, u64),
    ) -> Vec<DamageWindow> {
        let (survivors, victims): (Vec<_>, Vec<_>) =
            misses.iter().partition(|it| self.faults.has_survived_cause(it, &cause));
        if survivors.is_empty() || victims.is_empty() {
            return self.split_at_power_failures(misses, (cause, found_ns));
        }
        let mut windows = self.split_at_power_failures(&victims, (cause, found_ns));
        let site = self.loss_site(&survivors);
        let later_cause = self.faults.attribute(std::slice::from_ref(&site));
        windows.extend(self.split_off_survivors(&survivors, (later_cause, site.found_ns)));
        windows
    }

    /// Builds the windows of the vanished writes `misses`. A power failure destroys only unsynced
    /// data, so it is not the `cause` for writes that nobody saw after an earlier one.
    fn split_at_power_failures(
        &self,
        misses: &[MissedWrite<'_>],
        (cause, found_ns): (FaultAttribution, u64),
    ) -> Vec<DamageWindow> {
        let writers =
            BTreeSet::from_iter(misses.iter().filter_map(|it| self.history.node(it.write)));
        let previous_ns = self.faults.previous_power_failure_ns(&cause, &Vec::from_iter(writers));
        let Some(previous_ns) = previous_ns else {
            return self.split_before_cause(misses, (cause, found_ns), true);
        };
        let last_seen_ns = |it: &MissedWrite<'_>| it.intact_ns.max(returned_ns(it.write));
        let (early, late): (Vec<_>, Vec<_>) =
            misses.iter().partition(|it| last_seen_ns(it) <= previous_ns);
        let mut windows = self.split_before_cause(&late, (cause, found_ns), true);
        if !early.is_empty() {
            let mut site = self.loss_site(&early);
            let found_ns = site.found_ns;
            // Only the faults up to the earlier power failure are suspects.
            site.found_ns = found_ns.min(previous_ns);
            let cause = self.faults.attribute(&[site]);
            windows.extend(self.split_at_power_failures(&early, (cause, found_ns)));
        }
        windows
    }

    /// Builds the window of `misses`. Losses that were observed before its `cause` began have
    /// another, and get windows of their own.
    pub(super) fn split_before_cause(
        &self,
        misses: &[MissedWrite<'_>],
        (cause, found_ns): (FaultAttribution, u64),
        is_loss: bool,
    ) -> Vec<DamageWindow> {
        let is_early =
            |it: &MissedWrite<'_>| self.observed_ns(it).is_some_and(|ns| !cause.began_by(ns));
        if !misses.iter().any(is_early) {
            return Vec::from_iter(self.build_window(misses, (cause, found_ns), is_loss));
        }
        let (early, late): (Vec<_>, Vec<_>) =
            misses.iter().partition(|it| !cause.began_by(returned_ns(it.read)));
        let has_late = !late.is_empty();
        let parts = [early, late].into_iter().filter(|it| !it.is_empty()).flat_map(|part| {
            let mut site = self.loss_site(&part);
            let observed_ns = part.iter().filter_map(|it| self.observed_ns(it)).min();
            site.found_ns = observed_ns.filter(|_| !has_late).unwrap_or(site.found_ns);
            let cause = self.faults.attribute(std::slice::from_ref(&site));
            self.split_at_power_failures(&part, (cause, site.found_ns))
        });
        parts.collect()
    }
}

//! Determines, for coverage, which faults of a run took effect, when they were active and which
//! nodes they targeted.

use std::collections::BTreeSet;

use squall_checker::history::timeline::{InjectionRecord, Timeline};
use squall_checker::sorting::{self, LightSort as _};

/// The faults that were injected during a run, whether or not they had an effect.
pub(super) struct RunFaultJournal<'a> {
    all: Vec<&'a InjectionRecord>,
    /// IDs of the faults that were active when the run's violation occurred. If none was active,
    /// the ID of the last fault before it.
    during_violation: Vec<u64>,
}

/// An injected fault that was verified to have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConfirmedFault<'a> {
    pub(super) at_ns: u64,
    pub(super) kind: &'a str,
    pub(super) targets: Vec<&'a str>,
    /// Whether the fault was active during the violation.
    pub(super) is_during_violation: bool,
}

impl<'a> RunFaultJournal<'a> {
    /// Collects the injected faults from `timeline`. `violation_ns` is the start and end of the
    /// run's violation, if it had one.
    pub(super) fn new(
        timeline: &'a Timeline,
        violation_ns: Option<(u64, u64)>,
    ) -> RunFaultJournal<'a> {
        let all = timeline.injected().filter(|fault| fault.applied_ns.is_some());
        let all: Vec<&InjectionRecord> = all.collect();
        let during_violation = violation_ns
            .map_or_else(Vec::new, |violation_ns| fault_ids_during_or_before(&all, violation_ns));
        RunFaultJournal { all, during_violation }
    }

    /// Returns the pairs of different fault kinds that took effect and were active at the same time.
    pub(super) fn overlapping_pairs(&self) -> BTreeSet<String> {
        let mut faults: Vec<_> = self.all.iter().filter(|fault| fault.bit == Some(true)).collect();
        faults.light_sort_by_key(|fault| fault.applied_ns);
        let mut pairs = BTreeSet::new();
        for (index, first) in faults.iter().enumerate() {
            let during =
                faults[index + 1..].iter().take_while(|it| it.applied_ns < first.heal_asked_ns);
            let others = during.filter(|other| other.kind != first.kind);
            pairs.extend(others.map(|other| super::fault_pair_name(&first.kind, &other.kind)));
        }
        pairs
    }

    /// Returns the fault kinds active at `at_ns`, joined as in `kill+partition`.
    pub(super) fn describe_active_faults(&self, at_ns: u64) -> String {
        let is_active = |fault: &&&InjectionRecord| {
            fault.applied_ns.is_some_and(|applied_ns| applied_ns <= at_ns)
                && fault.heal_asked_ns.is_none_or(|healed_ns| at_ns < healed_ns)
        };
        let kinds: BTreeSet<&str> = sorting::collect_set(
            self.all.iter().filter(is_active).map(|fault| fault.kind.as_str()),
        );
        kinds.into_iter().collect::<Vec<_>>().join("+")
    }

    /// Returns the faults that took effect, in chronological order.
    pub(super) fn confirmed_faults(&self) -> Vec<ConfirmedFault<'a>> {
        let took_effect = self.all.iter().filter(|fault| fault.bit == Some(true));
        let hits = took_effect.filter_map(|fault| {
            Some(ConfirmedFault {
                at_ns: fault.applied_ns?,
                kind: fault.kind.as_str(),
                targets: fault.effect().victims(),
                is_during_violation: self.during_violation.contains(&fault.id),
            })
        });
        let mut hits: Vec<ConfirmedFault<'a>> = hits.collect();
        hits.light_sort();
        hits
    }
}

/// Returns the IDs of the faults that were in effect between `from_ns` and `to_ns`. If there were
/// none, returns the last fault that took effect before then.
fn fault_ids_during_or_before(
    injections: &[&InjectionRecord],
    (from_ns, to_ns): (u64, u64),
) -> Vec<u64> {
    let healed_ns = |fault: &InjectionRecord| fault.heal_asked_ns.unwrap_or(u64::MAX);
    let before = |fault: &&&InjectionRecord| {
        fault.bit == Some(true) && fault.applied_ns.is_some_and(|applied_ns| applied_ns <= to_ns)
    };
    let active = injections.iter().filter(before).filter(|fault| healed_ns(fault) >= from_ns);
    let active: Vec<u64> = active.map(|fault| fault.id).collect();
    if active.is_empty() {
        let last = injections.iter().filter(before).max_by_key(|fault| healed_ns(fault));
        return last.map(|fault| fault.id).into_iter().collect();
    }
    active
}

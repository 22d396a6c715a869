//! Recognizes the custom faults for which no probe has confirmed an effect.

use std::collections::BTreeMap;

use squall_checker::history::fault_remarks::FaultRemark;
use squall_checker::history::timeline::{InjectionRecord, Timeline};

/// Returns whether the only evidence for a fault is the word of its own command.
pub(crate) fn is_unverified(injection: &InjectionRecord) -> bool {
    injection.remark() == Some(FaultRemark::Unverified)
}

/// Counts the faults that took effect, by kind. A custom fault without `check` is marked.
pub(crate) fn count_effective_faults(timeline: &Timeline) -> BTreeMap<String, u32> {
    let mut counts = BTreeMap::new();
    for fault in timeline.injected().filter(|it| it.applied_ns.is_some() && it.bit == Some(true)) {
        let caveat = if is_unverified(fault) { " (not verified)" } else { "" };
        *counts.entry(format!("{}{caveat}", fault.kind)).or_default() += 1;
    }
    counts
}

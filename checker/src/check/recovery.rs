//! Decides what it means that a store never recovered from its faults (docs/verdicts.md).
//!
//! That is a liveness violation if the store promises to recover, and nothing but the store can have
//! kept it from doing so.

use std::collections::BTreeSet;

use super::evidence::WorkloadTable;
use crate::finding::{Rule, RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::mark::{HarnessEvent, HistoryHeader};
use crate::history::operation::Outcome;
use crate::history::timeline::{InjectionRecord, Timeline};
use crate::seconds::seconds;
use crate::verdict::Verdict;

pub(super) fn recovery_bound_ns(history: &History) -> Option<u64> {
    Some(history.header.as_ref()?.recovery_bound_ms?.saturating_mul(1_000_000))
}

/// Says that the store may be waiting for an operator, if it has acknowledged no write since a fault
/// took away its majority, and does not claim to recover from that.
pub(super) fn describe_need_for_operator(history: &History) -> Option<String> {
    let ids = history.events().filter_map(|(_, event)| match event {
        HarnessEvent::MayNeedOperator { fault } => Some(*fault),
        _ => None,
    });
    let ids = BTreeSet::from_iter(ids);
    if ids.is_empty() {
        return None;
    }
    let workloads = WorkloadTable::from_history(history);
    let mut acknowledged = history.operations.iter().rev().filter(|it| it.outcome == Outcome::Ok);
    let last_write_ns =
        acknowledged.find(|it| workloads.object_access(it).is_write()).map(|it| it.invoked_ns);
    let mut faults = history.timeline().injected().filter(|it| ids.contains(&it.id));
    let fault = faults.find(|it| it.heal_asked_ns > last_write_ns)?;
    Some(format!(
        "liveness cannot be checked: the store may need an operator since it lost its majority in \
         {}; add `rounds` to `disclaims` in the cluster file if so, and otherwise to `survives`",
        fault.name()
    ))
}

/// One way in which a store can promise to recover.
pub(super) struct RecoveryPromise {
    /// The field of the cluster file that makes the promise.
    pub(super) field: &'static str,
    pub(super) is_in_header: fn(&HistoryHeader) -> bool,
    pub(super) rule: Rule,
    /// The verdict if the store did not recover, but that is not proved to be a violation.
    pub(super) unproved: Verdict,
}

impl RecoveryPromise {
    pub(super) fn is_made(&self, history: &History) -> bool {
        history.header.as_ref().is_some_and(self.is_in_header)
    }

    /// Returns the finding for a store that did not recover, as `what` describes. It is a violation
    /// if the promise was made, and it `is_proved` that the store was asked throughout.
    pub(super) fn check(
        &self,
        history: &History,
        timeline: &Timeline,
        what: &str,
        is_proved: bool,
    ) -> RuleFinding {
        let message = format!("the store never recovered: {what}");
        if !self.is_made(history) {
            let field = self.field;
            let advice =
                format!("to make this a violation, add `{field} = true` to the cluster file");
            return RuleFinding::new(self.rule.clone(), self.unproved, message).with_advice(advice);
        }
        let untolerated = history.header.as_ref().map(|it| &it.outside_the_fault_model);
        let is_healed = |it: &InjectionRecord| it.healed == Some(true) || !it.was_applied();
        let obstacle = if untolerated.is_some_and(|it| !it.is_empty()) {
            "the store does not claim to survive these faults"
        } else if !timeline.injected().all(is_healed) {
            "a fault was not verified as healed"
        } else if history.has_event(|it| matches!(it, HarnessEvent::NodesThatNeedNotServe(_))) {
            "a fault may have damaged or removed a node for good"
        } else if !is_proved {
            "fresh clients could not ask every node throughout"
        } else {
            return RuleFinding::violation(self.rule.clone(), ViolationClass::Liveness, message);
        };
        RuleFinding::new(self.rule.clone(), self.unproved, message)
            .with_evidence([format!("liveness cannot be checked: {obstacle}")])
    }
}

/// Names the last fault on a `node` that was last well at `well_ns`.
pub(super) fn describe_last_fault(timeline: &Timeline, node: &str, well_ns: u64) -> String {
    match last_fault_on(timeline, node, well_ns) {
        Some(fault) => format!("the last fault on {node} was {}", name_with_start(fault)),
        None => format!("no fault targeted {node}"),
    }
}

/// Names the fault whose start is closest to the last write, at `write_ns`.
pub(super) fn describe_fault_nearest_to(timeline: &Timeline, write_ns: u64) -> String {
    match timeline.injected().min_by_key(|it| start_ns(it).abs_diff(write_ns)) {
        Some(fault) => format!("the fault closest to that write was {}", name_with_start(fault)),
        None => "there was no fault".to_owned(),
    }
}

fn start_ns(fault: &InjectionRecord) -> u64 {
    fault.applied_ns.or(fault.began_ns()).unwrap_or_default()
}

fn name_with_start(fault: &InjectionRecord) -> String {
    format!("fault {} (`{}`) at {}", fault.id, fault.kind, seconds(start_ns(fault)))
}

/// Returns the last fault on `node`. A fault that targeted the node and was not over when the node
/// last served, at `served_ns`, takes precedence over later faults that only affected its links.
fn last_fault_on<'a>(
    timeline: &'a Timeline,
    node: &str,
    served_ns: u64,
) -> Option<&'a InjectionRecord> {
    let on_node = timeline.injected().filter(|it| it.effect().affects(node));
    on_node.max_by_key(|fault| {
        let was_over = fault.healed_ns.is_some_and(|healed_ns| healed_ns < served_ns);
        (fault.effect().is_aimed_at(node) && !was_over, fault.began_ns())
    })
}

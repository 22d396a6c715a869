//! Chooses the fault to name as the one before a violation. Faults often overlap, so a fault on one
//! of the violation's nodes is preferred to a later fault elsewhere.

use std::cmp::Reverse;

use serde_json::Value;
use squall_checker::check::timeline::{InjectionRecord, Timeline};
use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::event::EventProcess;
use squall_checker::seconds::seconds;

use crate::report::stats_text::describe_fault_target;

/// How long after its heal a fault on one of the violation's nodes is still preferred.
const RECENT_NS: u64 = 2_000_000_000;

/// Maximum number of overlapping faults that are named besides the chosen one.
const OTHERS_MAX: usize = 2;

/// Maximum length of a fault's kind or target, in characters.
const NAME_CHARS_MAX: usize = 40;

/// Where and when a violation happened.
pub(super) struct ViolationSite<'a> {
    /// The nodes involved, the most suspect first.
    pub(super) nodes: Vec<&'a str>,
    /// The times of the first operation involved and of the result that revealed the violation.
    pub(super) span_ns: (u64, u64),
    /// The line of that result in the history file.
    pub(super) line: Option<u64>,
}

impl ViolationSite<'_> {
    /// Names the fault before the violation, or says that there was none. Returns `None` if the
    /// history may not record its faults.
    pub(super) fn describe_preceding_fault(
        &self,
        history: &History,
        timeline: &Timeline,
    ) -> Option<String> {
        let is_run = history.header.as_ref().is_some_and(|header| header.has_nodes_or_faults());
        if !is_run && timeline.injections.is_empty() {
            return self.describe_foreign_nemesis_event(history);
        }
        let to_ns = self.span_ns.1;
        let begun = faults(timeline).filter(|it| it.began_ns().is_some_and(|ns| ns <= to_ns));
        let mut begun: Vec<&InjectionRecord> = begun.collect();
        begun.sort_by_key(|fault| Reverse(self.relevance(fault)));
        let Some((chosen, others)) = begun.split_first() else {
            return Some("no fault had been injected yet".into());
        };
        // As everywhere in a report, a fault is active until its heal is requested.
        let when = match chosen.heal_asked_ns.or(chosen.healed_ns).filter(|end_ns| *end_ns < to_ns)
        {
            _ if start_ns(chosen) > to_ns => "which was being injected".to_owned(),
            Some(end_ns) => format!("from {} to {}", seconds(start_ns(chosen)), seconds(end_ns)),
            None => format!("active since {}", seconds(start_ns(chosen))),
        };
        let others = others.iter().filter(|it| self.overlaps(it)).take(OTHERS_MAX);
        let others: Vec<String> = others.map(|fault| name(fault)).collect();
        let also = if others.is_empty() { "" } else { "; also " };
        Some(format!("fault before it: {}, {when}{also}{}", name(chosen), others.join(", ")))
    }

    /// Returns a key that is highest for the fault that most likely led to the violation.
    fn relevance(&self, fault: &InjectionRecord) -> impl Ord + use<> {
        let is_recent = end_ns(fault).saturating_add(RECENT_NS) >= self.span_ns.0;
        let node = self.nodes.iter().position(|node| is_recent && is_on_node(fault, node));
        let is_applied = start_ns(fault) <= self.span_ns.1;
        let time_ns = if self.overlaps(fault) { start_ns(fault) } else { end_ns(fault) };
        (node.is_some(), is_applied, self.overlaps(fault), node.map(Reverse), time_ns)
    }

    fn overlaps(&self, fault: &InjectionRecord) -> bool {
        start_ns(fault) <= self.span_ns.1 && end_ns(fault) >= self.span_ns.0
    }

    /// Quotes the last nemesis event in another tool's history, whose meaning Squall does not know.
    fn describe_foreign_nemesis_event(&self, history: &History) -> Option<String> {
        let line = self.line?;
        let mark = history.marks.iter().rev().find(|mark| {
            let is_nemesis =
                matches!(&mark.event.process, EventProcess::Named(it) if it == "nemesis");
            is_nemesis && mark.line < line
        })?;
        let f = printable(&mark.event.f, NAME_CHARS_MAX);
        Some(format!("last nemesis event before it: {f}, on line {}", mark.line))
    }
}

/// Returns whether a fault on `node` began between the two times.
pub(super) fn began_on_node(timeline: &Timeline, node: &str, (from_ns, to_ns): (u64, u64)) -> bool {
    faults(timeline).any(|fault| {
        let has_begun = fault.began_ns().is_some_and(|began_ns| began_ns <= to_ns);
        has_begun && start_ns(fault) >= from_ns && is_on_node(fault, node)
    })
}

pub(super) fn faults(timeline: &Timeline) -> impl Iterator<Item = &InjectionRecord> {
    timeline.injected().filter(|fault| fault.was_applied() && fault.kind != "heal-all")
}

fn start_ns(fault: &InjectionRecord) -> u64 {
    fault.applied_ns.or(fault.asked_ns).unwrap_or_default()
}

pub(super) fn end_ns(fault: &InjectionRecord) -> u64 {
    fault.healed_ns.unwrap_or(u64::MAX)
}

/// Names a fault with its target, such as `kill (n1)`.
fn name(fault: &InjectionRecord) -> String {
    let kind = printable(&fault.kind, NAME_CHARS_MAX);
    let target = describe_fault_target(&fault.kind, fault.asked.as_ref(), fault.resolved.as_ref());
    if target == "?" { kind } else { format!("{kind} ({})", printable(&target, NAME_CHARS_MAX)) }
}

/// Returns whether `node` is a target of the fault or, if it has no targets, is affected by it.
fn is_on_node(fault: &InjectionRecord, node: &str) -> bool {
    let Some(receipt) = &fault.resolved else { return false };
    let resolved = receipt.get("resolved").unwrap_or(receipt);
    let has_targets = resolved["nodes"].as_array().is_some_and(|nodes| !nodes.is_empty());
    mentions(if has_targets { &resolved["nodes"] } else { resolved }, node)
}

fn mentions(value: &Value, node: &str) -> bool {
    match value {
        Value::String(text) => text == node,
        Value::Array(items) => items.iter().any(|item| mentions(item, node)),
        Value::Object(fields) => fields.iter().any(|(key, it)| key == node || mentions(it, node)),
        _ => false,
    }
}

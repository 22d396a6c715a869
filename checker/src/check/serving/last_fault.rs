//! Finds the fault that most likely made a node stop serving.

use crate::check::roles::mentions;
use crate::check::timeline::{InjectionRecord, Timeline};

/// Returns the last fault on `node`. A fault that targeted the node and was not over when the node
/// last served, at `served_ns`, takes precedence over later faults that only affected its links.
pub(super) fn last_fault_on<'a>(
    timeline: &'a Timeline,
    node: &str,
    served_ns: u64,
) -> Option<&'a InjectionRecord> {
    let names_node = |fault: &InjectionRecord, pointer: &str| {
        let part = fault.resolved.as_ref().and_then(|receipt| receipt.pointer(pointer));
        part.is_some_and(|part| mentions(part, node))
    };
    let is_target = |fault: &InjectionRecord| names_node(fault, "/resolved/nodes");
    let on_node =
        timeline.injected().filter(|it| is_target(it) || names_node(it, "/resolved/state"));
    on_node.max_by_key(|fault| {
        let was_over = fault.healed_ns.is_some_and(|healed_ns| healed_ns < served_ns);
        (is_target(fault) && !was_over, fault.began_ns())
    })
}

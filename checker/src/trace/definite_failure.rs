//! Rule K6: a put that was reported as `failed` (a definite failure) is stored on no replica.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{SharedStr, TraceOutcome, ValueVersion};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::violations::QuorumViolations;

pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    let failed = versions_of_failed_puts(context);
    if failed.is_empty() {
        return violations;
    }
    for event_ref in context.events() {
        let QuorumEvent::Put { key, version, .. } = &event_ref.event.kind else {
            continue;
        };
        if let Some(&response) = failed.get(&(key, version)) {
            violations.add(event_ref, move || {
                let message = format!(
                    "a put of key `{key}` was reported as failed, but its version {version} is \
                     durable on {}",
                    event_ref.trace.node
                );
                (
                    message,
                    vec![context.format_evidence(response), context.format_evidence(event_ref)],
                )
            });
        }
    }
    violations
}

/// Maps the version of each failed put to its response event. Callers must not rely on the order.
fn versions_of_failed_puts<'a>(
    context: &QuorumTraceContext<'a>,
) -> FxHashMap<(&'a SharedStr, &'a ValueVersion), QuorumEventRef<'a>> {
    let mut failed = FxHashMap::default();
    for trace in context.traces() {
        let mut assigned: BTreeMap<u64, (&SharedStr, &ValueVersion)> = BTreeMap::new();
        for event in &trace.events {
            match &event.kind {
                QuorumEvent::Start(_) => assigned.clear(),
                QuorumEvent::Assign { op, key, version, .. } => {
                    assigned.insert(op.number, (key, version));
                }
                QuorumEvent::Done(done) if done.f.is_write() => {
                    let assigned = assigned.remove(&done.op.number);
                    let reported = done.version.as_ref().map(|version| (&done.key, version));
                    if done.outcome == TraceOutcome::Failed {
                        failed.extend(
                            assigned
                                .into_iter()
                                .chain(reported)
                                .map(|id| (id, QuorumEventRef { trace, event })),
                        );
                    }
                }
                _ => {}
            }
        }
    }
    failed
}

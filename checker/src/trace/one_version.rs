//! Rule K8: a put keeps one version from its assignment to its response.
//!
//! A value that gets a second version, for example because the coordinator retried after a timeout,
//! overwrites the writes made in between.

use std::collections::BTreeMap;

use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{SharedStr, ValueVersion};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::read::NodeTrace;
use super::violations::QuorumViolations;

pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    for trace in context.traces() {
        check_node(context, trace, &mut violations);
    }
    violations
}

fn check_node<'a>(
    context: &'a QuorumTraceContext<'a>,
    trace: &'a NodeTrace,
    violations: &mut QuorumViolations<'a>,
) {
    let mut assigned: BTreeMap<u64, (&SharedStr, &ValueVersion, QuorumEventRef<'a>)> =
        BTreeMap::new();
    for event in &trace.events {
        let event_ref = QuorumEventRef { trace, event };
        let (op, key, version) = match &event.kind {
            // Operation numbers restart in each incarnation.
            QuorumEvent::Start(_) => {
                assigned.clear();
                continue;
            }
            QuorumEvent::Assign { op, key, version, .. } => {
                let first = *assigned.entry(op.number).or_insert((key, version, event_ref));
                if (first.0, first.1) == (key, version) {
                    continue;
                }
                (op, key, version)
            }
            QuorumEvent::Done(done) if done.f.is_write() => match &done.version {
                Some(version) => (&done.op, &done.key, version),
                None => continue,
            },
            _ => continue,
        };
        let Some((first_key, first, at)) = assigned.get(&op.number).copied() else { continue };
        if (first_key, first) != (key, version) {
            violations.add(event_ref, move || {
                let message = format!(
                    "one put has two different versions: {first} of key `{first_key}` and \
                     {version} of key `{key}`"
                );
                (message, vec![context.format_evidence(at), context.format_evidence(event_ref)])
            });
        }
    }
}

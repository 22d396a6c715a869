//! Checks rule K2 for version vectors: a replica may drop a value only for one that supersedes it.
//!
//! With vectors, a replica holds concurrent siblings of a key, so its versions are not totally
//! ordered. Two things are violations: accepting a value that a held sibling already supersedes,
//! and losing data in a restart. For each value held before a restart, log replay must recover that
//! value or one that supersedes it. Replay ends at the incarnation's first event of another kind;
//! see `monotonicity`.

use std::collections::BTreeMap;

use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{ValueVersion, VersionVector};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::event::QuorumTraceEvent;
use super::read::NodeTrace;
use super::violations::QuorumViolations;

/// The concurrent values that a replica holds for one key.
type TracedSiblings<'a> = Vec<(&'a ValueVersion, &'a VersionVector, &'a QuorumTraceEvent)>;

pub(super) fn check_node<'a>(
    context: &'a QuorumTraceContext<'a>,
    trace: &'a NodeTrace,
    violations: &mut QuorumViolations<'a>,
) {
    let mut held: BTreeMap<&str, TracedSiblings<'a>> = BTreeMap::new();
    // Values held by earlier incarnations, kept until the current one finishes log replay.
    let mut former: BTreeMap<&str, TracedSiblings<'a>> = BTreeMap::new();
    for event in &trace.events {
        let event_ref = QuorumEventRef { trace, event };
        let is_replay = matches!(
            &event.kind,
            QuorumEvent::Start(_)
                | QuorumEvent::Put { replayed: true, .. }
                | QuorumEvent::Reap { replayed: true, .. }
        );
        if !is_replay && !former.is_empty() {
            check_no_value_lost_in_restart(
                context,
                event_ref,
                &held,
                std::mem::take(&mut former),
                violations,
            );
        }
        match &event.kind {
            // An incarnation that was killed during log replay has not lost the unreplayed values.
            QuorumEvent::Start(_) => former.extend(std::mem::take(&mut held)),
            QuorumEvent::Reap { key, .. } => {
                held.remove(key.as_ref());
                former.remove(key.as_ref());
            }
            QuorumEvent::Put { key, version, vector, .. } if !vector.is_empty() => {
                let siblings = held.entry(key).or_default();
                check_stored_version(context, event_ref, (version, vector), siblings, violations);
            }
            _ => {}
        }
    }
}

fn check_stored_version<'a>(
    context: &'a QuorumTraceContext<'a>,
    event_ref: QuorumEventRef<'a>,
    (version, vector): (&'a ValueVersion, &'a VersionVector),
    siblings: &mut TracedSiblings<'a>,
    violations: &mut QuorumViolations<'a>,
) {
    let replaced_by =
        siblings.iter().find(|(_, other, _)| other.covers(vector) && *other != vector).copied();
    if let Some((newer, _, event)) = replaced_by {
        violations.add(event_ref, move || {
            let message = format!(
                "{} accepted version {version}, although it already held {newer}, which \
                 supersedes that version",
                event_ref.trace.node
            );
            let held = QuorumEventRef { event, ..event_ref };
            (message, vec![context.format_evidence(held), context.format_evidence(event_ref)])
        });
        return;
    }
    siblings.retain(|(_, other, _)| !vector.covers(other));
    siblings.push((version, vector, event_ref.event));
}

fn check_no_value_lost_in_restart<'a>(
    context: &'a QuorumTraceContext<'a>,
    event_ref: QuorumEventRef<'a>,
    recovered: &BTreeMap<&str, TracedSiblings<'a>>,
    before_restart: BTreeMap<&'a str, TracedSiblings<'a>>,
    violations: &mut QuorumViolations<'a>,
) {
    for (key, siblings) in before_restart {
        let recovered = recovered.get(key).map_or(&[][..], Vec::as_slice);
        let lost = siblings
            .into_iter()
            .find(|(_, vector, _)| !recovered.iter().any(|(_, other, _)| other.covers(vector)));
        if let Some((version, _, event)) = lost {
            violations.add(event_ref, move || {
                let node = &event_ref.trace.node;
                let message = format!(
                    "{node} lost version {version} of key `{key}` in a restart, and recovered no \
                     version that supersedes it"
                );
                let held = QuorumEventRef { event, ..event_ref };
                (message, vec![context.format_evidence(held)])
            });
        }
    }
}

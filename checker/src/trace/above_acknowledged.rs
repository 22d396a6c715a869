//! Rule K9: a put's version exceeds every version of its key that was acknowledged before it began.
//!
//! A coordinator queries a majority for versions after the request arrives, and W replicas held
//! each acknowledged version before its response was sent. If W and a majority intersect, the
//! common node reports that version. The rule does not apply to clock-based versions,
//! per-coordinator counters, or stores that expire tombstones by age.
//!
//! **Why comparing clocks is sound.** No message need link a response to the next request, so
//! Lamport order is not enough. All nodes read the same host's CLOCK_MONOTONIC. A response is
//! timestamped once its acknowledgements have arrived, and a put's start before any replica is
//! queried. The rule is skipped if a replica held a version before its coordinator created it,
//! which proves clock skew, and for puts without a recorded start time.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use squall_record::trace::quorum::{QuorumEvent, QuorumStartEvent};
use squall_record::trace::{SharedStr, ValueVersion};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::event::{has_monotonic_versions, is_acknowledged_write};
use super::violations::QuorumViolations;
use crate::sorting::LightSort as _;

/// The highest version of a key acknowledged so far, as (time, version, event that acknowledged
/// it).
type VersionHighWaterMark<'a> = (u64, &'a ValueVersion, QuorumEventRef<'a>);

pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    if !are_timestamps_causal(context) {
        return violations;
    }
    let acknowledged = high_water_marks_by_key(context);
    for event_ref in context.events() {
        let QuorumEvent::Assign { key, version, begun_ns: Some(begun_ns), .. } =
            &event_ref.event.kind
        else {
            continue;
        };
        let Some(known) = acknowledged
            .get(key)
            .filter(|_| guarantees_increasing_versions(event_ref.node_settings()))
        else {
            continue;
        };
        let n_before = known.partition_point(|(time_ns, ..)| time_ns < begun_ns);
        let newest = n_before.checked_sub(1).map(|last| known[last]);
        if let Some((_, newer, response)) = newest.filter(|(_, newer, _)| *newer >= version) {
            violations.add(event_ref, move || {
                let message = format!(
                    "a put of key `{key}` was assigned version {version}, although version \
                     {newer} had already been acknowledged before the put began"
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

/// Returns whether, under these settings, every put gets a higher version than the puts
/// acknowledged before it. That holds if a put first asks a majority for their versions, and W is
/// large enough to overlap every majority.
fn guarantees_increasing_versions(settings: &QuorumStartEvent) -> bool {
    has_monotonic_versions(settings) && settings.w.saturating_add(settings.n / 2 + 1) > settings.n
}

/// Returns, for each key, how its highest acknowledged version grew over time. There is one entry
/// per successful put, in time order.
fn high_water_marks_by_key<'a>(
    context: &QuorumTraceContext<'a>,
) -> BTreeMap<&'a SharedStr, Vec<VersionHighWaterMark<'a>>> {
    let mut puts: BTreeMap<&SharedStr, Vec<VersionHighWaterMark<'a>>> = BTreeMap::new();
    for event_ref in context
        .events()
        .filter(|event_ref| guarantees_increasing_versions(event_ref.node_settings()))
    {
        if let QuorumEvent::Done(done) = &event_ref.event.kind
            && is_acknowledged_write(done)
            && let Some(version) = &done.version
        {
            puts.entry(&done.key).or_default().push((event_ref.event.mono_ns, version, event_ref));
        }
    }
    for puts in puts.values_mut() {
        puts.light_sort_by_key(|(time_ns, ..)| *time_ns);
        for index in 1..puts.len() {
            let (_, before, at) = puts[index - 1];
            if puts[index].1 < before {
                (puts[index].1, puts[index].2) = (before, at);
            }
        }
    }
    puts
}

/// Returns whether timestamps from different nodes can be compared. They cannot if a replica
/// appears to store a version before the coordinator created it.
fn are_timestamps_causal(context: &QuorumTraceContext<'_>) -> bool {
    // Never iterated, so the hash order cannot affect the result.
    let mut made_ns: FxHashMap<(&SharedStr, &ValueVersion), u64> = FxHashMap::default();
    for event_ref in context.events() {
        if let QuorumEvent::Assign { key, version, .. } = &event_ref.event.kind {
            made_ns.entry((key, version)).or_insert(event_ref.event.mono_ns);
        }
    }
    context.events().all(|event_ref| match &event_ref.event.kind {
        QuorumEvent::Put { key, version, .. } => {
            made_ns.get(&(key, version)).is_none_or(|made_ns| *made_ns <= event_ref.event.mono_ns)
        }
        _ => true,
    })
}

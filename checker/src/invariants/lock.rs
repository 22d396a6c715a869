//! Checks mutual exclusion for locks with the operations `acquire` and `release`.
//!
//! A client certainly holds a lock from the completion of its `acquire` until it invokes its next
//! operation on that lock, whatever the outcome. Two such intervals of different clients must not
//! overlap. For locks that never expire this is exactly linearizability, since every hold can
//! shrink to its certain part. A client's final `acquire` starts no interval: the client may have
//! exited, and many stores then free its lock. But it must not lie wholly within another's. An
//! indeterminate `acquire` is ignored, since it may never have taken effect.
//!
//! **Without a header** it is unknown whether the lock expires, so only a successful `release`
//! proves that the client still held it. Failed requests before that `release` changed nothing.
//!
//! **Leases.** If the header gives a lease duration (`lease_ms`), a hold ends at most that long
//! after the invocation of its `acquire`, because only the store knows when the lease was granted.

use std::collections::BTreeMap;

use super::object::{ObjectHistory, TimedOperation};
use super::violation::OperationFormatter;
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::history::History;
use crate::history::operation::Outcome;
use crate::sorting::LightSort as _;

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["acquire", "release"],
    check: |object, _| check_mutual_exclusion(object),
    is_observation: |act| act.is_ok() && act.f == "acquire",
    valid_message: "was held by one client at a time",
    vacuous_message: "no lock was acquired",
    count_duplicates: None,
};

const NS_PER_MS: i64 = 1_000_000;

/// An interval during which a client certainly holds the lock.
#[derive(Clone, Copy)]
struct LockHold {
    from_ns: i64,
    until_ns: i64,
    /// Index of the `acquire` that started the hold.
    acquire_index: usize,
    /// Index of the operation that ended the hold.
    end_index: usize,
}

fn check_mutual_exclusion(object: &ObjectHistory<'_>) -> InvariantResult {
    let mut holds = definitely_held_intervals(object);
    holds.light_sort_by_key(|hold| (hold.from_ns, hold.acquire_index));
    let mut longest: Option<LockHold> = None;
    for &hold in &holds {
        if let Some(before) = longest.filter(|before| before.until_ns > hold.from_ns) {
            return Ok(Some(overlap_violation(
                object,
                before,
                hold.acquire_index,
                Some(hold.end_index),
            )));
        }
        if longest.is_none_or(|longest| longest.until_ns < hold.until_ns) {
            longest = Some(hold);
        }
    }
    Ok(find_grant_within_hold(object, &holds))
}

/// Finds an `acquire` that began and succeeded while another client held the lock. `holds` must be
/// in order, and must not overlap.
fn find_grant_within_hold(
    object: &ObjectHistory<'_>,
    holds: &[LockHold],
) -> Option<InvariantViolation> {
    let mut grants = object.ops_including_failed().filter(|op| op.f == "acquire" && op.is_ok());
    grants.find_map(|grant| {
        let hold = holds[..holds.partition_point(|it| it.from_ns < grant.start_ns)].last()?;
        (grant.end_ns < hold.until_ns).then(|| overlap_violation(object, *hold, grant.index, None))
    })
}

fn definitely_held_intervals(object: &ObjectHistory<'_>) -> Vec<LockHold> {
    let lease_ns = lease_ms(object.history).map(|ms| ms.saturating_mul(NS_PER_MS));
    // A lease duration in the header implies that locks are kept until they expire.
    let keeps_locks = object.history.is_recorded_by_squall() || lease_ns.is_some();
    let mut by_process: BTreeMap<u64, Vec<TimedOperation<'_>>> = BTreeMap::new();
    for op in object.ops_including_failed() {
        by_process.entry(op.process()).or_default().push(op);
    }
    let mut holds = Vec::new();
    for ops in by_process.values_mut() {
        ops.light_sort_by_key(|op| op.start_ns);
        for (place, op) in ops.iter().enumerate() {
            if op.f != "acquire" || !op.is_ok() {
                continue;
            }
            let later = &ops[place + 1..];
            let has_failed = |it: &&TimedOperation<'_>| {
                object.history.operations[it.index].outcome == Outcome::Fail
            };
            let next = match later.iter().find(|it| !has_failed(it)) {
                Some(release) if release.f == "release" && release.is_ok() => release,
                _ if keeps_locks && !later.is_empty() => &later[0],
                _ => continue,
            };
            let expires_ns = lease_ns.map_or(i64::MAX, |lease| op.start_ns.saturating_add(lease));
            let until_ns = next.start_ns.min(expires_ns);
            // The lease may have expired before the client learned that it was granted.
            if op.end_ns < until_ns {
                let (acquire_index, end_index) = (op.index, next.index);
                holds.push(LockHold { from_ns: op.end_ns, until_ns, acquire_index, end_index });
            }
        }
    }
    holds
}

fn lease_ms(history: &History) -> Option<i64> {
    history.header.as_ref()?.settings.lease_ms
}

fn overlap_violation(
    object: &ObjectHistory<'_>,
    first: LockHold,
    second_acquire: usize,
    second_end: Option<usize>,
) -> InvariantViolation {
    let mut indices = vec![first.acquire_index, first.end_index, second_acquire];
    indices.extend(second_end);
    let phrases = OperationFormatter::new(object.history, &indices);
    let (one, other) =
        (phrases.format_process(first.acquire_index), phrases.format_process(second_acquire));
    let notes = lease_ms(object.history).map(|ms| {
        format!(
            "a lease expires {ms} ms after the lock is acquired, and the first holder's lease had \
             not expired yet"
        )
    });
    InvariantViolation {
        summary: "was held by two clients at once",
        explanation: format!(
            "{one} held the lock from {} until {}, but {other} also acquired it in that interval, \
             at {}",
            phrases.completed_at(first.acquire_index),
            phrases.format_invocation_time(first.end_index),
            phrases.completed_at(second_acquire)
        ),
        notes: notes.into_iter().collect(),
        witnesses: indices.iter().copied().map(WitnessOperation::new).collect(),
        failing_operation: (second_acquire, format!("{one} held the lock")),
    }
}

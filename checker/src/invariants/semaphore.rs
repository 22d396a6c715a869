//! Checks a counting semaphore: clients `acquire` permits, and any client may `release` one.
//!
//! Acquisitions are linearized as late as possible and releases as early as possible. A history is
//! therefore linearizable exactly if the completed acquisitions never exceed the permits plus the
//! invoked releases. An indeterminate acquisition is assumed never to take effect, and an
//! indeterminate release to take effect at once.
//!
//! If the capacity is not given and two permits are held at once, the verdict is unknown, and the
//! message names the smallest capacity that makes the history valid.

use super::object::{ObjectHistory, TimedOperation};
use super::violation::OperationFormatter;
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::model::ModelChoice;
use crate::sorting::LightSort as _;

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["acquire", "release"],
    check: check_semaphore,
    is_observation: |act| act.is_ok() && act.f == "acquire",
    valid_message: "never granted more permits than it has",
    vacuous_message: "no permit was acquired",
    count_duplicates: None,
};

/// A moment at which more permits were held than ever before.
struct PeakPermitsHeld {
    held: usize,
    /// Indices of the `acquire` operations not yet released. There can be more than `held` of them,
    /// because a `release` with no matching `acquire` also lowers `held`.
    acquired: Vec<usize>,
}

fn check_semaphore(object: &ObjectHistory<'_>, choice: ModelChoice) -> InvariantResult {
    let permits = match choice {
        ModelChoice::Semaphore(permits) => permits.map(|permits| usize::from(permits.get())),
        _ => None,
    };
    let allowed = permits.unwrap_or(1);
    let Some(peak) = permits_held_record_highs(object).find(|peak| peak.held > allowed) else {
        return Ok(None);
    };
    if permits.is_none() {
        let most =
            permits_held_record_highs(object).map(|peak| peak.held).max().unwrap_or(peak.held);
        return Err(format!(
            "up to {most} permits were held at once, but the semaphore's capacity is unknown; \
             specify it, for example with `--model semaphore-{most}`"
        ));
    }
    Ok(Some(capacity_violation(object, &peak, allowed)))
}

/// Returns the highest number of permits that clients certainly held at the same time, on any one
/// semaphore in the history.
pub(crate) fn max_permits_held(history: &History) -> usize {
    let by_key = OperationsByKey::new(history);
    let max_for_key = |key| {
        let object = ObjectHistory { history, indices: by_key.indices(key) };
        permits_held_record_highs(&object).map(|peak| peak.held).max().unwrap_or_default()
    };
    by_key.keys().map(max_for_key).max().unwrap_or_default()
}

/// Goes through the operations in time order, and yields an item whenever more permits are held
/// than ever before.
fn permits_held_record_highs<'a>(
    object: &ObjectHistory<'a>,
) -> impl Iterator<Item = PeakPermitsHeld> + use<'a> {
    let mut events: Vec<(i64, bool, TimedOperation<'a>)> =
        object.non_failed_ops().filter_map(permit_count_change).collect();
    // At equal times releases come first, because the two operations may have overlapped.
    events.light_sort_by_key(|(time_ns, is_acquire, op)| (*time_ns, *is_acquire, op.index));
    let (mut unreleased, mut n_surplus_releases, mut most): (
        Vec<TimedOperation<'a>>,
        usize,
        usize,
    ) = (Vec::new(), 0, 0);
    events.into_iter().filter_map(move |(_, is_acquire, op)| {
        if !is_acquire {
            // Match the release with the same client's acquisition, if there is one.
            let own = unreleased.iter().rposition(|held| held.process() == op.process());
            match own.or_else(|| (!unreleased.is_empty()).then_some(0)) {
                Some(held) => drop(unreleased.remove(held)),
                None => n_surplus_releases += 1,
            }
            return None;
        }
        unreleased.push(op);
        let held = unreleased.len().saturating_sub(n_surplus_releases);
        (held > most).then(|| {
            most = held;
            PeakPermitsHeld { held, acquired: unreleased.iter().map(|op| op.index).collect() }
        })
    })
}

/// Returns when `op` changes the number of permits held, as `(time_ns, is_acquire, op)`.
///
/// To avoid false positives, a permit counts as held for as short a time as possible: from the
/// completion of `acquire` to the invocation of `release`. An indeterminate `acquire` gives `None`.
fn permit_count_change<'a>(op: TimedOperation<'a>) -> Option<(i64, bool, TimedOperation<'a>)> {
    match op.f {
        "acquire" => op.is_ok().then_some((op.end_ns, true, op)),
        _ => Some((op.start_ns, false, op)),
    }
}

fn capacity_violation(
    object: &ObjectHistory<'_>,
    peak: &PeakPermitsHeld,
    allowed: usize,
) -> InvariantViolation {
    let phrases = OperationFormatter::new(object.history, &peak.acquired);
    let last = peak.acquired[peak.acquired.len() - 1];
    let permits = if allowed == 1 { "1 permit".to_owned() } else { format!("{allowed} permits") };
    InvariantViolation {
        summary: "granted more permits than it has",
        explanation: format!(
            "{} acquired a permit at {}, although the semaphore has only {permits}, with {} \
             already held and no release in progress",
            phrases.format_process(last),
            phrases.completed_at(last),
            peak.held - 1,
        ),
        notes: Vec::new(),
        witnesses: peak.acquired.iter().copied().map(WitnessOperation::new).collect(),
        failing_operation: (last, format!("{} already held", peak.held - 1)),
    }
}

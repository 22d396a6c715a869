//! Checks locks that only their owner may release. The operations are `acquire` and `release`.
//!
//! A client certainly holds such a lock from the completion of its `acquire` until it invokes the
//! `release` that frees it. Every hold can shrink to this interval, so a history without
//! indeterminate operations is linearizable exactly if no two holds overlap and no client releases
//! a lock that it does not hold. A reentrant lock is free after as many releases as acquisitions.
//!
//! **Indeterminate operations.** A client that continues under a new process number may release a
//! lock acquired under its old one. So an indeterminate operation ends the certain hold, and after
//! its invocation a `release` without an `acquire` is not a violation.
//!
//! **Fencing tokens.** The tokens that `acquire` returns must increase from one holder to the next.
//! The order of the holders is certain, since their holds do not overlap.

use std::collections::BTreeMap;

use super::object::{ObjectHistory, TimedOperation};
use super::violation::OperationFormatter;
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::operation::{Operation, Outcome};
use crate::model::ModelValue;
use crate::sorting::LightSort as _;

pub(super) static OWNER: InvariantRule = lock_invariant_with_check(|object, _| {
    check_owned_lock(object, LockSemantics { reentrant: false, fenced: false })
});
pub(super) static REENTRANT: InvariantRule = lock_invariant_with_check(|object, _| {
    check_owned_lock(object, LockSemantics { reentrant: true, fenced: false })
});
pub(super) static FENCED: InvariantRule = lock_invariant_with_check(|object, _| {
    check_owned_lock(object, LockSemantics { reentrant: false, fenced: true })
});
pub(super) static REENTRANT_FENCED: InvariantRule = lock_invariant_with_check(|object, _| {
    check_owned_lock(object, LockSemantics { reentrant: true, fenced: true })
});

const fn lock_invariant_with_check(
    check: fn(&ObjectHistory<'_>, crate::model::ModelChoice) -> InvariantResult,
) -> InvariantRule {
    InvariantRule {
        functions: &["acquire", "release"],
        check,
        is_observation: |op| op.is_ok() && op.f == "acquire",
        valid_message: "was held by one client at a time, and released only by its owner",
        vacuous_message: "no lock was acquired",
        count_duplicates: None,
    }
}

/// Says whether the lock under test is reentrant, and whether it issues fencing tokens.
#[derive(Clone, Copy)]
struct LockSemantics {
    /// Whether the owner may acquire the lock again while holding it.
    reentrant: bool,
    /// Whether each new holder gets a larger fencing token.
    fenced: bool,
}

/// A time interval during which one client definitely held the lock.
struct LockHeldInterval {
    from_ns: i64,
    until_ns: i64,
    /// Indices of the hold's `acquire` operations, in order.
    acquire_indices: Vec<usize>,
    /// Index of the operation that ended the hold, if any.
    end_index: Option<usize>,
}

/// The holds and misuses of a lock, collected over all clients.
#[derive(Default)]
struct LockHistorySummary {
    holds: Vec<LockHeldInterval>,
    /// The first case of a client acquiring a non-reentrant lock that it already held, as the
    /// indices of its two `acquire` operations.
    double_acquire: Option<(usize, usize)>,
    /// The `release` operations by clients that did not hold the lock, each as (operation index,
    /// completion time).
    unheld_releases: Vec<(usize, i64)>,
    /// Invocation time of the earliest indeterminate operation.
    first_unknown_ns: Option<i64>,
}

fn check_owned_lock(object: &ObjectHistory<'_>, features: LockSemantics) -> InvariantResult {
    let mut usage = LockHistorySummary::from_object(object, features);
    if let Some((first, second)) = usage.double_acquire {
        return Ok(Some(double_acquire_violation(object, first, second)));
    }
    usage.holds.light_sort_by_key(|hold| (hold.from_ns, hold.until_ns));
    let mut longest: Option<&LockHeldInterval> = None;
    for hold in &usage.holds {
        if let Some(before) = longest.filter(|before| before.until_ns > hold.from_ns) {
            return Ok(Some(overlap_violation(object, before, hold)));
        }
        if longest.is_none_or(|longest| longest.until_ns < hold.until_ns) {
            longest = Some(hold);
        }
    }
    let unheld = usage.unheld_releases.iter().min_by_key(|(index, end_ns)| (*end_ns, *index));
    if let Some(&(index, end_ns)) = unheld {
        return if usage.first_unknown_ns.is_none_or(|unknown_ns| unknown_ns > end_ns) {
            Ok(Some(unheld_release_violation(object, index)))
        } else {
            Err(format!(
                "`release` on line {} frees a lock that its process did not hold; this may be \
                 legitimate, because a client gets a new process number after an unknown outcome, \
                 and it may have acquired the lock under its old number",
                object.history.operations[index].invoke_line()
            ))
        };
    }
    Ok(if features.fenced { find_stale_token(object, &usage.holds) } else { None })
}

impl LockHistorySummary {
    fn from_object(object: &ObjectHistory<'_>, features: LockSemantics) -> LockHistorySummary {
        let mut by_process: BTreeMap<u64, Vec<TimedOperation<'_>>> = BTreeMap::new();
        for op in object.non_failed_ops() {
            by_process.entry(op.process()).or_default().push(op);
        }
        let mut usage = LockHistorySummary::default();
        for ops in by_process.values_mut() {
            ops.light_sort_by_key(|op| (op.start_ns, op.end_ns));
            usage.record_client_operations(ops, features);
        }
        usage
    }

    /// Records the operations of one client, given in invocation order.
    fn record_client_operations(&mut self, ops: &[TimedOperation<'_>], semantics: LockSemantics) {
        let mut held: Option<LockHeldInterval> = None;
        let mut depth = 0_usize;
        for op in ops {
            let is_acquire = op.f == "acquire";
            if !op.is_ok() {
                let first_ns = self.first_unknown_ns.get_or_insert(op.start_ns);
                *first_ns = op.start_ns.min(*first_ns);
                self.holds.extend(held.take().map(|hold| hold.ended_by(op)));
                depth = 0;
            } else if is_acquire {
                depth += 1;
                let hold = held.get_or_insert_with(|| LockHeldInterval {
                    from_ns: op.end_ns,
                    until_ns: i64::MAX,
                    acquire_indices: Vec::new(),
                    end_index: None,
                });
                hold.acquire_indices.push(op.index);
                if let (false, &[.., first, second]) =
                    (semantics.reentrant, &hold.acquire_indices[..])
                {
                    self.double_acquire.get_or_insert((first, second));
                }
            } else if depth == 0 {
                self.unheld_releases.push((op.index, op.end_ns));
            } else {
                depth -= 1;
                if depth == 0 {
                    self.holds.extend(held.take().map(|hold| hold.ended_by(op)));
                }
            }
        }
        self.holds.extend(held);
    }
}

impl LockHeldInterval {
    fn ended_by(self, op: &TimedOperation<'_>) -> LockHeldInterval {
        LockHeldInterval { until_ns: op.start_ns, end_index: Some(op.index), ..self }
    }
}

/// Finds the first holder whose fencing token is not greater than all earlier tokens.
fn find_stale_token(
    object: &ObjectHistory<'_>,
    holds: &[LockHeldInterval],
) -> Option<InvariantViolation> {
    let tokens = |hold: &LockHeldInterval| {
        let with_token = |&index: &usize| Some((fencing_token(object.history, index)?, index));
        hold.acquire_indices.iter().filter_map(with_token).collect::<Vec<(i64, usize)>>()
    };
    let mut highest: Option<(i64, usize)> = None;
    for simultaneous in holds.chunk_by(|one, other| one.from_ns == other.from_ns) {
        let tokens: Vec<(i64, usize)> = simultaneous.iter().flat_map(tokens).collect();
        if let (Some(highest), Some(&older)) = (highest, tokens.iter().min())
            && older.0 <= highest.0
        {
            let end_index = holds.iter().find(|hold| hold.acquire_indices.contains(&highest.1));
            let end_index = end_index
                .and_then(|hold| hold.end_index.filter(|_| hold.acquire_indices.len() == 1));
            return Some(stale_token_violation(object, highest, end_index, older));
        }
        highest = highest.max(tokens.into_iter().max());
    }
    None
}

/// Returns the fencing token that an `acquire` returned, as a bare integer or as a field of a map.
fn fencing_token(history: &History, index: usize) -> Option<i64> {
    const FIELDS: [&str; 4] = ["fence", "token", "fencing-token", "fencing_token"];
    let operation = &history.operations[index];
    let result = operation.observed().filter(|result| *result != operation.argument)?;
    match ModelValue::from_id(history, result) {
        ModelValue::Integer(number) => Some(number),
        ModelValue::Json(json) => {
            let fields: BTreeMap<String, serde_json::Value> = serde_json::from_str(&json).ok()?;
            let is_number = |name: &&String| FIELDS.contains(&name.trim_start_matches(':'));
            fields.keys().find(is_number).and_then(|name| fields[name].as_i64())
        }
        ModelValue::Null => None,
    }
}

/// Returns whether `acquire` appears to return fencing tokens.
///
/// Every successful `acquire` must return a number. A constant is not taken for a token, so the
/// numbers must also vary, unless they are in a token field of a map.
pub(crate) fn has_fencing_tokens(history: &History) -> bool {
    let is_acquired = |operation: &Operation| {
        operation.outcome == Outcome::Ok && history.function(operation) == "acquire"
    };
    let indices = history.operations.iter().enumerate().filter(|(_, one)| is_acquired(one));
    let number = |(index, operation): (usize, &Operation)| {
        let is_named = operation.observed().is_some_and(|seen| seen.integer().is_none());
        Some((fencing_token(history, index)?, is_named))
    };
    let numbers: Option<Vec<(i64, bool)>> = indices.map(number).collect();
    numbers.is_some_and(|numbers| {
        let is_token = |(number, is_named): &(i64, bool)| *is_named || *number != numbers[0].0;
        numbers.iter().any(is_token)
    })
}

/// Returns whether a later `acquire` got a fencing token no greater than an earlier one's.
pub(crate) fn has_stale_fencing_token(history: &History) -> bool {
    let by_key = OperationsByKey::new(history);
    has_fencing_tokens(history)
        && by_key.keys().any(|key| {
            let object = ObjectHistory { history, indices: by_key.indices(key) };
            let acquired = object.non_failed_ops().filter(|op| op.is_ok() && op.f == "acquire");
            let mut by_end: Vec<(i64, i64, Option<i64>)> = acquired
                .map(|op| (op.end_ns, op.start_ns, fencing_token(history, op.index)))
                .collect();
            by_end.sort_unstable();
            let mut by_begin = by_end.clone();
            by_begin.light_sort_by_key(|&(_, start_ns, _)| start_ns);
            let (mut before, mut highest) = (by_end.into_iter().peekable(), None);
            by_begin.into_iter().any(|(_, start_ns, number)| {
                while let Some((.., earlier)) = before.next_if(|earlier| earlier.0 < start_ns) {
                    highest = earlier.max(highest);
                }
                number.is_some() && number <= highest
            })
        })
}

fn overlap_violation(
    object: &ObjectHistory<'_>,
    first: &LockHeldInterval,
    second: &LockHeldInterval,
) -> InvariantViolation {
    let (one, other) = (first.acquire_indices[0], second.acquire_indices[0]);
    // A reentrant holder must release the lock as often as it acquired it.
    let hold_indices = |hold: &LockHeldInterval| {
        hold.acquire_indices.iter().copied().chain(hold.end_index).collect::<Vec<usize>>()
    };
    let indices: Vec<usize> = match (first.acquire_indices.len(), second.acquire_indices.len()) {
        (1, 1) => [hold_indices(first), hold_indices(second)].concat(),
        // A reentrant hold's end only makes sense with its inner releases, so show just the first
        // acquisitions.
        _ => vec![one, other],
    };
    let phrases = OperationFormatter::new(object.history, &indices);
    let (holder, taker) = (phrases.format_process(one), phrases.format_process(other));
    let kept = match first.end_index {
        Some(end_index) => format!("held it until {}", phrases.format_invocation_time(end_index)),
        None => "never released it".to_owned(),
    };
    InvariantViolation {
        summary: "was held by two clients at once",
        explanation: format!(
            "{holder} acquired the lock at {} and {kept}, but {taker} also acquired it at {}",
            phrases.completed_at(one),
            phrases.completed_at(other)
        ),
        notes: Vec::new(),
        witnesses: indices.into_iter().map(WitnessOperation::new).collect(),
        failing_operation: (other, format!("{holder} held the lock")),
    }
}

fn double_acquire_violation(
    object: &ObjectHistory<'_>,
    first: usize,
    second: usize,
) -> InvariantViolation {
    let phrases = OperationFormatter::new(object.history, &[first, second]);
    let owner = phrases.format_process(first);
    InvariantViolation {
        summary: "was acquired twice by its owner",
        explanation: format!(
            "{owner} acquired the lock at {} and again at {}, without releasing it in between",
            phrases.completed_at(first),
            phrases.completed_at(second)
        ),
        notes: vec!["if the lock is reentrant, use the model `reentrant-lock`".to_owned()],
        witnesses: vec![WitnessOperation::new(first), WitnessOperation::new(second)],
        failing_operation: (second, "already held by this client".to_owned()),
    }
}

fn unheld_release_violation(object: &ObjectHistory<'_>, index: usize) -> InvariantViolation {
    let phrases = OperationFormatter::new(object.history, &[index]);
    InvariantViolation {
        summary: "was released by a client that did not hold it",
        explanation: format!(
            "{} released the lock at {} without holding it",
            phrases.format_process(index),
            phrases.completed_at(index)
        ),
        notes: Vec::new(),
        witnesses: vec![WitnessOperation::new(index)],
        failing_operation: (index, "not the lock's owner".to_owned()),
    }
}

/// Builds the violation for a lock owner whose fencing token is not greater than an earlier
/// owner's.
///
/// Each acquire is given as `(token, operation index)`. `release_index` is the operation with which
/// the earlier owner gave up the lock, or may have.
fn stale_token_violation(
    object: &ObjectHistory<'_>,
    earlier_acquire: (i64, usize),
    release_index: Option<usize>,
    later_acquire: (i64, usize),
) -> InvariantViolation {
    let indices = [earlier_acquire.1].into_iter().chain(release_index).chain([later_acquire.1]);
    let phrases = OperationFormatter::new(object.history, &[earlier_acquire.1, later_acquire.1]);
    InvariantViolation {
        summary: "gave a new owner an older fencing token",
        explanation: format!(
            "{} acquired the lock with fencing token {} at {}, but {} acquired it later with \
             token {}, at {}",
            phrases.format_process(earlier_acquire.1),
            earlier_acquire.0,
            phrases.completed_at(earlier_acquire.1),
            phrases.format_process(later_acquire.1),
            later_acquire.0,
            phrases.completed_at(later_acquire.1)
        ),
        notes: vec![
            "fencing tokens must increase; otherwise a store that checks them would reject the \
             new owner's requests"
                .to_owned(),
        ],
        witnesses: indices.map(WitnessOperation::new).collect(),
        failing_operation: (later_acquire.1, format!("token {} issued earlier", earlier_acquire.0)),
    }
}

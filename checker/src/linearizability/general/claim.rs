//! Explains a violation as a claim about a few operations, which a person can follow and the
//! verifier can check.
//!
//! A [`Refutation`] shows that a window has no linearization. A claim says why, in the model's
//! terms: a value was dequeued twice, or a read lacks an element. Candidates come from the
//! refutation's window, and one is kept only if
//! [`verify::verify_claim`](super::verify::verify_claim) confirms it for the whole object. The
//! explanation is therefore true independently of the search, and large windows (a counter's adds,
//! a lock's whole past) reduce to the few relevant operations. If no claim fits, the window itself
//! is the proof.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::problem::model_op;
use super::verify::claims;
use super::{ModelChoice, Refutation};
use crate::history::History;
use crate::history::interval::interval;
use crate::model::{
    CounterModel, CounterOp, Model, ModelCall, ModelValue, MutexModel, MutexOp, QueueModel,
    QueueOp, SetModel, SetOp,
};
use crate::sorting::LightSort as _;

/// The reason why an object is not linearizable. Operations are indices into
/// [`History::operations`], and values are JSON text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ViolationClaim {
    /// A value was dequeued more often than enqueues of it had begun when the dequeues returned.
    DequeuedTooOften {
        /// The dequeues that returned the value.
        dequeues: Vec<usize>,
    },
    /// Two values, each enqueued once, were dequeued out of FIFO order.
    OutOfOrder {
        /// The enqueue that had returned when `second` began.
        first: usize,
        /// The later enqueue.
        second: usize,
        /// The dequeue of the second value, which returned before any dequeue of the first began.
        taken: usize,
    },
    /// A dequeue found the queue empty, although it held some value throughout the dequeue.
    NotEmpty {
        /// The dequeue that returned empty.
        empty: usize,
        /// The enqueues of those values. Each returned before the previous value could be dequeued.
        there: Vec<usize>,
    },
    /// A read observed a value in a set before any add of it began.
    NeverAdded {
        /// The read that observed the value.
        read: usize,
        /// The value that had not been added.
        value: String,
    },
    /// A read lacks a value that was present when the read began and was not removed.
    Missing {
        /// The read that lacks the value.
        read: usize,
        /// An add of the value, or a read of it, that returned before `read` began.
        known: usize,
        /// The missing value.
        value: String,
    },
    /// A read contains one element but lacks another, whose add returned before the first's add
    /// began and which was not removed.
    Overtaken {
        /// The read that contains `saw` but not `lacks`.
        read: usize,
        /// The add of the missing value.
        first: usize,
        /// The earlier value, which the read lacks.
        lacks: String,
        /// The later value, which the read contains.
        saw: String,
    },
    /// Two reads each contain an element that the other lacks, and neither element was removed.
    Forked {
        /// The read that contains `only_one`.
        one: usize,
        /// The read that contains `only_other`.
        other: usize,
        /// The element that `one` contains and `other` lacks.
        only_one: String,
        /// The element that `other` contains and `one` lacks.
        only_other: String,
    },
    /// A read of a set lists a value twice.
    ListedTwice {
        /// The read with the duplicate.
        read: usize,
        /// The duplicated value.
        value: String,
    },
    /// A counter read is below the sum of the certain adds, or above the sum of the possible ones.
    OutOfBounds {
        /// The read whose value is out of bounds.
        read: usize,
    },
    /// Within a time span, a lock has more acquires than its releases allow, or the reverse. The
    /// excess is of `last`'s kind.
    Unbalanced {
        /// The operation whose invocation starts the span, or `None` for the start of the history,
        /// when the lock was free.
        first: Option<usize>,
        /// The operation whose return ends the span.
        last: usize,
    },
}

/// A model operation with its history index and real-time interval.
#[derive(Debug, Clone)]
pub(super) struct TimedModelOp<Op> {
    pub(super) index: usize,
    pub(super) op: Op,
    pub(super) invoked_ns: i64,
    /// [`NEVER`](crate::history::interval::NEVER) if the operation need not have taken effect.
    pub(super) returned_ns: i64,
}

/// Returns the operations at `indices` that are relevant to `model`.
pub(super) fn model_ops<'a, M: Model>(
    history: &'a History,
    model: &'a M,
    indices: impl IntoIterator<Item = usize> + 'a,
) -> impl Iterator<Item = TimedModelOp<M::Op>> + 'a {
    indices.into_iter().filter_map(move |index| {
        let operation = history.operations.get(index)?;
        let op = model_op(model, &ModelCall::from_operation(history, operation)).ok().flatten()?;
        let (invoked_ns, returned_ns) = interval(history, operation);
        Some(TimedModelOp { index, op, invoked_ns, returned_ns })
    })
}

impl ViolationClaim {
    /// Returns the indices of the operations that the claim cites.
    pub fn operations(&self) -> Vec<usize> {
        match *self {
            ViolationClaim::DequeuedTooOften { ref dequeues } => dequeues.clone(),
            ViolationClaim::OutOfOrder { first, second, taken } => vec![first, second, taken],
            ViolationClaim::NotEmpty { empty, ref there } => [&[empty], &there[..]].concat(),
            ViolationClaim::NeverAdded { read, .. }
            | ViolationClaim::ListedTwice { read, .. }
            | ViolationClaim::OutOfBounds { read } => vec![read],
            ViolationClaim::Missing { read, known, .. } => vec![read, known],
            ViolationClaim::Overtaken { read, first, .. } => vec![read, first],
            ViolationClaim::Forked { one, other, .. } => vec![one, other],
            ViolationClaim::Unbalanced { first, last } => first.into_iter().chain([last]).collect(),
        }
    }

    /// Finds a claim that explains `refutation` for the object with the operations at `indices`.
    pub fn find(
        history: &History,
        choice: ModelChoice,
        indices: &[u32],
        refutation: &Refutation,
    ) -> Option<ViolationClaim> {
        // A claim cites few operations, so a window that could not be shrunk is not worth
        // searching.
        if refutation.window.len() > WINDOW_MAX
            && !matches!(choice, ModelChoice::Counter | ModelChoice::Mutex)
        {
            return None;
        }
        let all = || indices.iter().map(|&index| index as usize);
        let window: BTreeSet<usize> = refutation.window.iter().copied().collect();
        match choice {
            ModelChoice::Queue => {
                let items: Vec<_> = model_ops(history, &QueueModel, all()).collect();
                let claims = queue_candidates(&ops_in_window(&items, &window));
                claims
                    .into_iter()
                    .find(|claim| claims::queue_claim_holds(&items, claim) == Some(true))
            }
            ModelChoice::Set => {
                let items: Vec<_> = model_ops(history, &SetModel, all()).collect();
                let claims = set_candidates(
                    &ops_in_window(&items, &window),
                    refutation.values.as_deref().unwrap_or_default(),
                );
                claims
                    .into_iter()
                    .find(|claim| claims::set_claim_holds(&items, claim) == Some(true))
            }
            ModelChoice::Counter => {
                let items: Vec<_> = model_ops(history, &CounterModel, all()).collect();
                let mut reads = ops_in_window(&items, &window);
                reads.retain(|item| matches!(item.op, CounterOp::Read(_)));
                let mut reads = reads.into_iter().take(READS_MAX).map(|read| read.index);
                let read = reads
                    .find(|&read| claims::is_read_out_of_bounds(&items, read) == Some(true))?;
                Some(ViolationClaim::OutOfBounds { read })
            }
            ModelChoice::Mutex => {
                let items: Vec<_> = model_ops(history, &MutexModel, all()).collect();
                let last = refutation.stuck;
                let mut firsts = unbalanced_span_starts(&items, last).into_iter();
                let first = firsts
                    .find(|&first| claims::is_lock_unbalanced(&items, first, last) == Some(true))?;
                Some(ViolationClaim::Unbalanced { first, last })
            }
            _ => None,
        }
    }
}

/// Returns every candidate claim about an object, true or false.
#[cfg(test)]
pub(super) fn all_candidate_claims(
    history: &History,
    choice: ModelChoice,
    indices: &[u32],
) -> Vec<ViolationClaim> {
    let all = || indices.iter().map(|&index| index as usize);
    match choice {
        ModelChoice::Queue => {
            queue_candidates(&model_ops(history, &QueueModel, all()).collect::<Vec<_>>())
        }
        ModelChoice::Set => {
            let items: Vec<_> = model_ops(history, &SetModel, all()).collect();
            let values: BTreeSet<ModelValue> =
                items.iter().flat_map(|item| SetModel.values(&item.op)).collect();
            set_candidates(&items, &values.into_iter().collect::<Vec<_>>())
        }
        ModelChoice::Counter => all().map(|read| ViolationClaim::OutOfBounds { read }).collect(),
        ModelChoice::Mutex => {
            let firsts = || all().map(Some).chain([None]);
            all()
                .flat_map(|last| {
                    firsts().map(move |first| ViolationClaim::Unbalanced { first, last })
                })
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Largest window, in operations, that is searched for a claim. The search examines all pairs.
const WINDOW_MAX: usize = 200;

/// Maximum number of counter reads to try. A small window has one or two.
const READS_MAX: usize = 20;

fn ops_in_window<Op: Clone>(
    items: &[TimedModelOp<Op>],
    window: &BTreeSet<usize>,
) -> Vec<TimedModelOp<Op>> {
    items.iter().filter(|item| window.contains(&item.index)).cloned().collect()
}

fn dequeued_value(op: &QueueOp) -> Option<&ModelValue> {
    match op {
        QueueOp::Dequeue(value) => Some(value),
        _ => None,
    }
}

fn queue_candidates(items: &[TimedModelOp<QueueOp>]) -> Vec<ViolationClaim> {
    let enqueues = || items.iter().filter(|item| matches!(item.op, QueueOp::Enqueue(_)));
    let mut claims = Vec::new();
    for item in items {
        let same: Vec<&TimedModelOp<QueueOp>> =
            items.iter().filter(|other| other.op == item.op).collect();
        if dequeued_value(&item.op).is_some() {
            // Prefer the smallest claim: a premature dequeue is a violation by itself.
            claims.push(ViolationClaim::DequeuedTooOften { dequeues: vec![item.index] });
            let dequeues = same.iter().map(|other| other.index).collect();
            claims
                .extend((same.len() > 1).then_some(ViolationClaim::DequeuedTooOften { dequeues }));
        }
    }
    claims.light_sort_by_key(
        |claim| matches!(claim, ViolationClaim::DequeuedTooOften { dequeues } if dequeues.len() > 1),
    );
    for first in enqueues() {
        for second in enqueues().filter(|second| second.invoked_ns > first.returned_ns) {
            let taken = items.iter().filter(|item| match (dequeued_value(&item.op), &second.op) {
                (Some(taken), QueueOp::Enqueue(value)) => taken == value,
                _ => false,
            });
            claims.extend(taken.map(|taken| ViolationClaim::OutOfOrder {
                first: first.index,
                second: second.index,
                taken: taken.index,
            }));
        }
    }
    for empty in items.iter().filter(|item| item.op == QueueOp::Empty) {
        claims.extend(not_empty_claim(items, empty));
    }
    claims
}

/// Builds a `NotEmpty` claim if, according to `items`, the queue held some value throughout
/// `empty`.
fn not_empty_claim(
    items: &[TimedModelOp<QueueOp>],
    empty: &TimedModelOp<QueueOp>,
) -> Option<ViolationClaim> {
    let earliest_dequeue_ns = |enqueue: &TimedModelOp<QueueOp>| {
        let QueueOp::Enqueue(value) = &enqueue.op else { return i64::MIN };
        let dequeues = items.iter().filter(|item| dequeued_value(&item.op) == Some(value));
        dequeues.map(|item| item.invoked_ns).min().unwrap_or(i64::MAX)
    };
    let mut there = Vec::new();
    let mut at_ns = empty.invoked_ns;
    while at_ns <= empty.returned_ns {
        let next = items
            .iter()
            .filter(|item| item.returned_ns < at_ns)
            .max_by_key(|item| earliest_dequeue_ns(item))?;
        if earliest_dequeue_ns(next) <= at_ns {
            return None;
        }
        at_ns = earliest_dequeue_ns(next);
        there.push(next.index);
    }
    Some(ViolationClaim::NotEmpty { empty: empty.index, there })
}

/// Returns whether `op` observed `value` as present, or `None` if it gives no information.
pub(super) fn observed_membership(op: &SetOp, value: &ModelValue) -> Option<bool> {
    match op {
        SetOp::Read(values) => Some(values.contains(value)),
        SetOp::Contains(element, is_present) if element == value => Some(*is_present),
        _ => None,
    }
}

fn set_candidates(items: &[TimedModelOp<SetOp>], values: &[ModelValue]) -> Vec<ViolationClaim> {
    let mut claims = Vec::new();
    let reads =
        || items.iter().filter(|item| matches!(item.op, SetOp::Read(_) | SetOp::Contains(..)));
    for item in items {
        if let SetOp::Twice(value) = &item.op {
            let (read, value) = (item.index, value.to_string());
            claims.push(ViolationClaim::ListedTwice { read, value });
        }
    }
    for value in values {
        for read in reads() {
            match observed_membership(&read.op, value) {
                Some(true) => claims.push(ViolationClaim::NeverAdded {
                    read: read.index,
                    value: value.to_string(),
                }),
                Some(false) => {
                    // An add is clearer evidence than a read, so list adds first.
                    let adds = items.iter().filter(|item| item.op == SetOp::Add(value.clone()));
                    let knows = adds.chain(
                        reads().filter(|item| observed_membership(&item.op, value) == Some(true)),
                    );
                    claims.extend(knows.filter(|known| known.returned_ns < read.invoked_ns).map(
                        |known| ViolationClaim::Missing {
                            read: read.index,
                            known: known.index,
                            value: value.to_string(),
                        },
                    ));
                }
                None => {}
            }
        }
    }
    claims.extend(value_pair_candidates(items, values));
    claims
}

fn value_pair_candidates(
    items: &[TimedModelOp<SetOp>],
    values: &[ModelValue],
) -> Vec<ViolationClaim> {
    let mut claims = Vec::new();
    let reads: Vec<&TimedModelOp<SetOp>> =
        items.iter().filter(|item| matches!(item.op, SetOp::Read(_))).collect();
    for lacks in values {
        for saw in values {
            let split = |read: &TimedModelOp<SetOp>| {
                observed_membership(&read.op, lacks) == Some(false)
                    && observed_membership(&read.op, saw) == Some(true)
            };
            for read in reads.iter().filter(|read| split(read)) {
                let adds = items.iter().filter(|item| item.op == SetOp::Add(lacks.clone()));
                claims.extend(adds.map(|add| ViolationClaim::Overtaken {
                    read: read.index,
                    first: add.index,
                    lacks: lacks.to_string(),
                    saw: saw.to_string(),
                }));
                let other = |other: &&&TimedModelOp<SetOp>| {
                    observed_membership(&other.op, lacks) == Some(true)
                        && observed_membership(&other.op, saw) == Some(false)
                };
                claims.extend(reads.iter().filter(other).map(|other| ViolationClaim::Forked {
                    one: read.index,
                    other: other.index,
                    only_one: saw.to_string(),
                    only_other: lacks.to_string(),
                }));
            }
        }
    }
    claims
}

/// Returns the candidate starts of an unbalanced span that ends when `stuck` returns: the latest
/// possible one, then the start of the history.
fn unbalanced_span_starts(items: &[TimedModelOp<MutexOp>], stuck: usize) -> Vec<Option<usize>> {
    let Some(last) = items.iter().find(|item| item.index == stuck) else {
        return Vec::new();
    };
    let mut done: Vec<&TimedModelOp<MutexOp>> = items
        .iter()
        .filter(|item| item.op == last.op && item.returned_ns <= last.returned_ns)
        .collect();
    done.light_sort_by_key(|item| std::cmp::Reverse((item.invoked_ns, item.index)));
    let mut others: Vec<i64> = items
        .iter()
        .filter(|item| item.op != last.op && item.invoked_ns <= last.returned_ns)
        .map(|item| item.returned_ns)
        .collect();
    others.sort_unstable();
    let is_too_many = |(index, first): &(usize, &&TimedModelOp<MutexOp>)| {
        let overlapping =
            others.len() - others.partition_point(|&returned_ns| returned_ns < first.invoked_ns);
        index + 1 >= overlapping + 2
    };
    let shortest = done.iter().enumerate().find(is_too_many).map(|(_, first)| first.index);
    shortest.map(Some).into_iter().chain([None]).collect()
}

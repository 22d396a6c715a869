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

use super::problem::to_model_op;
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
    /// A value was dequeued too often: by the time these dequeues had all returned, fewer enqueues
    /// of the value had been invoked.
    DequeuedTooOften {
        /// The dequeues that returned the value.
        dequeues: Vec<usize>,
    },
    /// Two values, each enqueued once, were dequeued out of FIFO order.
    OutOfOrder {
        /// The earlier enqueue, which returned before the enqueue `second` was invoked.
        first: usize,
        /// The later enqueue.
        second: usize,
        /// The dequeue of the value enqueued second. It returned before any dequeue of the value
        /// enqueued first was invoked.
        taken: usize,
    },
    /// A dequeue found the queue empty, although it held some value throughout the dequeue.
    NotEmpty {
        /// The dequeue that returned empty.
        empty: usize,
        /// Enqueues which show that the queue was never empty during the dequeue. They form a
        /// chain: each value was enqueued before the previous one could have been dequeued.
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
    /// A read of a set contains an element that was added later, but lacks one that was added
    /// strictly earlier and never removed.
    Overtaken {
        /// The read that contains the later element but lacks the earlier one.
        read: usize,
        /// The add of the earlier element, which the read lacks.
        first: usize,
        /// The element that was added first, yet is missing from the read.
        lacks: String,
        /// The element that was added second, which the read contains.
        saw: String,
    },
    /// Two reads each contain an element that the other lacks, and neither element was removed.
    Forked {
        /// The first of the two conflicting reads, which alone contains the element `only_one`.
        one: usize,
        /// The second of the two conflicting reads, which alone contains the element `only_other`.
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
    /// A counter read is too low or too high: below the sum of the adds that must have happened
    /// before it, or above the sum of those that may have.
    OutOfBounds {
        /// The read whose value is out of bounds.
        read: usize,
    },
    /// A lock was acquired, or released, too often within some time span for acquires and releases
    /// to alternate. For example, two acquires succeeded with no release between them. The
    /// operation `last` is one of those in excess.
    Unbalanced {
        /// The operation whose invocation starts the time span with too many acquires or releases.
        /// `None` means the start of the history, when the lock was free.
        first: Option<usize>,
        /// The operation whose return ends the time span with too many acquires or releases.
        last: usize,
    },
}

/// A model operation with its history index and real-time interval.
#[derive(Debug, Clone)]
pub(super) struct TimedModelOp<Op> {
    pub(super) index: usize,
    pub(super) op: Op,
    pub(super) invoked_ns: i64,
    /// Completion time. It is [`NEVER`](crate::history::interval::NEVER) if the outcome is unknown,
    /// in which case the operation need not take effect.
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
        let op =
            to_model_op(model, &ModelCall::from_operation(history, operation)).ok().flatten()?;
        let (invoked_ns, returned_ns) = interval(history, operation);
        Some(TimedModelOp { index, op, invoked_ns, returned_ns })
    })
}

impl ViolationClaim {
    /// Returns the history indices of the operations that this explanation mentions.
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

    /// Looks for a simple reason, such as a missing element, why an object is not linearizable.
    /// `indices` are the object's operations, and `refutation` is the checker's counterexample.
    pub fn from_counterexample(
        history: &History,
        model: ModelChoice,
        indices: &[u32],
        refutation: &Refutation,
    ) -> Option<ViolationClaim> {
        // A claim cites few operations, so a window that could not be shrunk is not worth
        // searching.
        if refutation.window.len() > WINDOW_MAX
            && !matches!(model, ModelChoice::Counter | ModelChoice::Mutex)
        {
            return None;
        }
        let all = || indices.iter().map(|&index| index as usize);
        let window: BTreeSet<usize> = refutation.window.iter().copied().collect();
        match model {
            ModelChoice::Queue => {
                let items: Vec<_> = model_ops(history, &QueueModel, all()).collect();
                let claims = candidate_queue_violations(&select_ops_by_index(&items, &window));
                claims
                    .into_iter()
                    .find(|claim| claims::confirm_queue_violation(&items, claim) == Some(true))
            }
            ModelChoice::Set => {
                let items: Vec<_> = model_ops(history, &SetModel, all()).collect();
                let claims = candidate_set_violations(
                    &select_ops_by_index(&items, &window),
                    refutation.values.as_deref().unwrap_or_default(),
                );
                claims
                    .into_iter()
                    .find(|claim| claims::confirm_set_violation(&items, claim) == Some(true))
            }
            ModelChoice::Counter => {
                let items: Vec<_> = model_ops(history, &CounterModel, all()).collect();
                let mut reads = select_ops_by_index(&items, &window);
                reads.retain(|item| matches!(item.op, CounterOp::Read(_)));
                let mut reads = reads.into_iter().take(READS_MAX).map(|read| read.index);
                let read = reads
                    .find(|&read| claims::is_read_out_of_bounds(&items, read) == Some(true))?;
                Some(ViolationClaim::OutOfBounds { read })
            }
            ModelChoice::Mutex => {
                let items: Vec<_> = model_ops(history, &MutexModel, all()).collect();
                let last = refutation.stuck;
                let mut firsts = possible_starts_of_lock_violation(&items, last).into_iter();
                let first = firsts.find(|&first| {
                    claims::are_acquires_and_releases_unbalanced(&items, first, last) == Some(true)
                })?;
                Some(ViolationClaim::Unbalanced { first, last })
            }
            _ => None,
        }
    }
}

/// Returns every explanation of a violation that could be proposed for the operations at `indices`,
/// without checking whether it is true.
#[cfg(test)]
pub(super) fn all_unverified_claims(
    history: &History,
    model: ModelChoice,
    indices: &[u32],
) -> Vec<ViolationClaim> {
    let all = || indices.iter().map(|&index| index as usize);
    match model {
        ModelChoice::Queue => {
            candidate_queue_violations(&model_ops(history, &QueueModel, all()).collect::<Vec<_>>())
        }
        ModelChoice::Set => {
            let items: Vec<_> = model_ops(history, &SetModel, all()).collect();
            let values: BTreeSet<ModelValue> =
                items.iter().flat_map(|item| SetModel.values(&item.op)).collect();
            candidate_set_violations(&items, &values.into_iter().collect::<Vec<_>>())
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

/// Maximum number of operations in a counterexample for which a simple explanation is sought. The
/// search examines all pairs of operations.
const WINDOW_MAX: usize = 200;

/// Maximum number of counter reads that are tested for being out of bounds. A small counterexample
/// has only one or two.
const READS_MAX: usize = 20;

fn select_ops_by_index<Op: Clone>(
    ops: &[TimedModelOp<Op>],
    indices: &BTreeSet<usize>,
) -> Vec<TimedModelOp<Op>> {
    ops.iter().filter(|item| indices.contains(&item.index)).cloned().collect()
}

fn dequeued_value(op: &QueueOp) -> Option<&ModelValue> {
    match op {
        QueueOp::Dequeue(value) => Some(value),
        _ => None,
    }
}

fn candidate_queue_violations(items: &[TimedModelOp<QueueOp>]) -> Vec<ViolationClaim> {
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
    claims.light_sort_by_key(|claim| {
        matches!(
            claim, ViolationClaim::DequeuedTooOften { dequeues } if dequeues.len() > 1
        )
    });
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
        claims.extend(prove_queue_was_not_empty(items, empty));
    }
    claims
}

/// Returns a `NotEmpty` explanation if `items` show that the queue held some value throughout
/// `empty_dequeue`.
fn prove_queue_was_not_empty(
    items: &[TimedModelOp<QueueOp>],
    empty_dequeue: &TimedModelOp<QueueOp>,
) -> Option<ViolationClaim> {
    let earliest_dequeue_ns = |enqueue: &TimedModelOp<QueueOp>| {
        let QueueOp::Enqueue(value) = &enqueue.op else { return i64::MIN };
        let dequeues = items.iter().filter(|item| dequeued_value(&item.op) == Some(value));
        dequeues.map(|item| item.invoked_ns).min().unwrap_or(i64::MAX)
    };
    let mut there = Vec::new();
    let mut at_ns = empty_dequeue.invoked_ns;
    while at_ns <= empty_dequeue.returned_ns {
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
    Some(ViolationClaim::NotEmpty { empty: empty_dequeue.index, there })
}

/// Returns whether `op` observed `value` as present, or `None` if it gives no information.
pub(super) fn observed_membership(op: &SetOp, value: &ModelValue) -> Option<bool> {
    match op {
        SetOp::Read(values) => Some(values.contains(value)),
        SetOp::Contains(element, is_present) if element == value => Some(*is_present),
        _ => None,
    }
}

fn candidate_set_violations(
    items: &[TimedModelOp<SetOp>],
    elements: &[ModelValue],
) -> Vec<ViolationClaim> {
    let mut claims = Vec::new();
    let reads =
        || items.iter().filter(|item| matches!(item.op, SetOp::Read(_) | SetOp::Contains(..)));
    for item in items {
        if let SetOp::Twice(value) = &item.op {
            let (read, value) = (item.index, value.to_string());
            claims.push(ViolationClaim::ListedTwice { read, value });
        }
    }
    for value in elements {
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
    claims.extend(candidate_violations_of_element_pairs(items, elements));
    claims
}

fn candidate_violations_of_element_pairs(
    items: &[TimedModelOp<SetOp>],
    elements: &[ModelValue],
) -> Vec<ViolationClaim> {
    let mut claims = Vec::new();
    let reads: Vec<&TimedModelOp<SetOp>> =
        items.iter().filter(|item| matches!(item.op, SetOp::Read(_))).collect();
    for lacks in elements {
        for saw in elements {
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

/// Returns the operations at which a lock violation may start. The violation is a time span with
/// too many acquires or releases, and ends when `failing_op` returns.
///
/// The start of the shortest such span comes first. The last entry is `None`, which means the start
/// of the history.
fn possible_starts_of_lock_violation(
    items: &[TimedModelOp<MutexOp>],
    failing_op: usize,
) -> Vec<Option<usize>> {
    let Some(last) = items.iter().find(|item| item.index == failing_op) else {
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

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

use super::problem::meaning;
use super::verify::claims;
use super::{ModelChoice, Refusal};
use crate::history::History;
use crate::history::interval::interval;
use crate::model::{
    Call, Counter, CounterOp, Model, Mutex, MutexOp, Queue, QueueOp, Set, SetOp, Value,
};
use crate::sorting::LightSort as _;

/// The reason why an object is not linearizable. Operations are indices into
/// [`History::operations`], and values are JSON text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Claim {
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
pub(super) struct Seen<Op> {
    pub(super) place: usize,
    pub(super) op: Op,
    pub(super) invoked_ns: i64,
    /// [`NEVER`](crate::history::interval::NEVER) if it need not have happened.
    pub(super) returned_ns: i64,
}

/// Returns the operations at `indices` that are relevant to `model`.
pub(super) fn seen<'a, M: Model>(
    history: &'a History,
    model: &'a M,
    places: impl IntoIterator<Item = usize> + 'a,
) -> impl Iterator<Item = Seen<M::Op>> + 'a {
    places.into_iter().filter_map(move |place| {
        let operation = history.operations.get(place)?;
        let op = meaning(model, &Call::of(history, operation)).ok().flatten()?;
        let (invoked_ns, returned_ns) = interval(history, operation);
        Some(Seen { place, op, invoked_ns, returned_ns })
    })
}

impl Claim {
    /// Returns the indices of the operations that the claim cites.
    pub fn operations(&self) -> Vec<usize> {
        match *self {
            Claim::DequeuedTooOften { ref dequeues } => dequeues.clone(),
            Claim::OutOfOrder { first, second, taken } => vec![first, second, taken],
            Claim::NotEmpty { empty, ref there } => [&[empty], &there[..]].concat(),
            Claim::NeverAdded { read, .. }
            | Claim::ListedTwice { read, .. }
            | Claim::OutOfBounds { read } => vec![read],
            Claim::Missing { read, known, .. } => vec![read, known],
            Claim::Overtaken { read, first, .. } => vec![read, first],
            Claim::Forked { one, other, .. } => vec![one, other],
            Claim::Unbalanced { first, last } => first.into_iter().chain([last]).collect(),
        }
    }

    /// Finds a claim that explains `refutation` for the object with the operations at `indices`.
    pub fn of(
        history: &History,
        choice: ModelChoice,
        places: &[u32],
        refusal: &Refusal,
    ) -> Option<Claim> {
        // A claim cites few operations, so a window that could not be shrunk is not worth
        // searching.
        if refusal.window.len() > WINDOW_MAX
            && !matches!(choice, ModelChoice::Counter | ModelChoice::Mutex)
        {
            return None;
        }
        let all = || places.iter().map(|&place| place as usize);
        let window: BTreeSet<usize> = refusal.window.iter().copied().collect();
        match choice {
            ModelChoice::Queue => {
                let items: Vec<_> = seen(history, &Queue, all()).collect();
                let claims = of_queue(&within(&items, &window));
                claims.into_iter().find(|claim| claims::queue(&items, claim) == Some(true))
            }
            ModelChoice::Set => {
                let items: Vec<_> = seen(history, &Set, all()).collect();
                let claims =
                    of_set(&within(&items, &window), refusal.values.as_deref().unwrap_or_default());
                claims.into_iter().find(|claim| claims::set(&items, claim) == Some(true))
            }
            ModelChoice::Counter => {
                let items: Vec<_> = seen(history, &Counter, all()).collect();
                let mut reads = within(&items, &window);
                reads.retain(|item| matches!(item.op, CounterOp::Read(_)));
                let mut reads = reads.into_iter().take(READS_MAX).map(|read| read.place);
                let read = reads.find(|&read| claims::counter(&items, read) == Some(true))?;
                Some(Claim::OutOfBounds { read })
            }
            ModelChoice::Mutex => {
                let items: Vec<_> = seen(history, &Mutex, all()).collect();
                let last = refusal.stuck;
                let mut firsts = starts(&items, last).into_iter();
                let first =
                    firsts.find(|&first| claims::mutex(&items, first, last) == Some(true))?;
                Some(Claim::Unbalanced { first, last })
            }
            _ => None,
        }
    }
}

/// Returns every candidate claim about an object, true or false.
#[cfg(test)]
pub(super) fn conceivable(history: &History, choice: ModelChoice, places: &[u32]) -> Vec<Claim> {
    let all = || places.iter().map(|&place| place as usize);
    match choice {
        ModelChoice::Queue => of_queue(&seen(history, &Queue, all()).collect::<Vec<_>>()),
        ModelChoice::Set => {
            let items: Vec<_> = seen(history, &Set, all()).collect();
            let values: BTreeSet<Value> =
                items.iter().flat_map(|item| Set.values(&item.op)).collect();
            of_set(&items, &values.into_iter().collect::<Vec<_>>())
        }
        ModelChoice::Counter => all().map(|read| Claim::OutOfBounds { read }).collect(),
        ModelChoice::Mutex => {
            let firsts = || all().map(Some).chain([None]);
            all()
                .flat_map(|last| firsts().map(move |first| Claim::Unbalanced { first, last }))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Largest window, in operations, that is searched for a claim. The search examines all pairs.
const WINDOW_MAX: usize = 200;

/// Maximum number of counter reads to try. A small window has one or two.
const READS_MAX: usize = 20;

fn within<Op: Clone>(items: &[Seen<Op>], window: &BTreeSet<usize>) -> Vec<Seen<Op>> {
    items.iter().filter(|item| window.contains(&item.place)).cloned().collect()
}

fn dequeued(op: &QueueOp) -> Option<&Value> {
    match op {
        QueueOp::Dequeue(value) => Some(value),
        _ => None,
    }
}

fn of_queue(items: &[Seen<QueueOp>]) -> Vec<Claim> {
    let enqueues = || items.iter().filter(|item| matches!(item.op, QueueOp::Enqueue(_)));
    let mut claims = Vec::new();
    for item in items {
        let same: Vec<&Seen<QueueOp>> = items.iter().filter(|other| other.op == item.op).collect();
        if dequeued(&item.op).is_some() {
            // Prefer the smallest claim: a premature dequeue is a violation by itself.
            claims.push(Claim::DequeuedTooOften { dequeues: vec![item.place] });
            let dequeues = same.iter().map(|other| other.place).collect();
            claims.extend((same.len() > 1).then_some(Claim::DequeuedTooOften { dequeues }));
        }
    }
    claims.light_sort_by_key(
        |claim| matches!(claim, Claim::DequeuedTooOften { dequeues } if dequeues.len() > 1),
    );
    for first in enqueues() {
        for second in enqueues().filter(|second| second.invoked_ns > first.returned_ns) {
            let taken = items.iter().filter(|item| match (dequeued(&item.op), &second.op) {
                (Some(taken), QueueOp::Enqueue(value)) => taken == value,
                _ => false,
            });
            claims.extend(taken.map(|taken| Claim::OutOfOrder {
                first: first.place,
                second: second.place,
                taken: taken.place,
            }));
        }
    }
    for empty in items.iter().filter(|item| item.op == QueueOp::Empty) {
        claims.extend(never_empty(items, empty));
    }
    claims
}

/// Builds a `NotEmpty` claim if, according to `items`, the queue held some value throughout
/// `empty`.
fn never_empty(items: &[Seen<QueueOp>], empty: &Seen<QueueOp>) -> Option<Claim> {
    let left_ns = |enqueue: &Seen<QueueOp>| {
        let QueueOp::Enqueue(value) = &enqueue.op else { return i64::MIN };
        let dequeues = items.iter().filter(|item| dequeued(&item.op) == Some(value));
        dequeues.map(|item| item.invoked_ns).min().unwrap_or(i64::MAX)
    };
    let mut there = Vec::new();
    let mut at_ns = empty.invoked_ns;
    while at_ns <= empty.returned_ns {
        let next = items
            .iter()
            .filter(|item| item.returned_ns < at_ns)
            .max_by_key(|item| left_ns(item))?;
        if left_ns(next) <= at_ns {
            return None;
        }
        at_ns = left_ns(next);
        there.push(next.place);
    }
    Some(Claim::NotEmpty { empty: empty.place, there })
}

/// Returns whether `op` observed `value` as present, or `None` if it gives no information.
pub(super) fn tells(op: &SetOp, value: &Value) -> Option<bool> {
    match op {
        SetOp::Read(values) => Some(values.contains(value)),
        SetOp::Contains(of, there) if of == value => Some(*there),
        _ => None,
    }
}

fn of_set(items: &[Seen<SetOp>], values: &[Value]) -> Vec<Claim> {
    let mut claims = Vec::new();
    let reads =
        || items.iter().filter(|item| matches!(item.op, SetOp::Read(_) | SetOp::Contains(..)));
    for item in items {
        if let SetOp::Twice(value) = &item.op {
            let (read, value) = (item.place, value.to_string());
            claims.push(Claim::ListedTwice { read, value });
        }
    }
    for value in values {
        for read in reads() {
            match tells(&read.op, value) {
                Some(true) => {
                    claims.push(Claim::NeverAdded { read: read.place, value: value.to_string() })
                }
                Some(false) => {
                    // An add is clearer evidence than a read, so list adds first.
                    let adds = items.iter().filter(|item| item.op == SetOp::Add(value.clone()));
                    let knows =
                        adds.chain(reads().filter(|item| tells(&item.op, value) == Some(true)));
                    claims.extend(knows.filter(|known| known.returned_ns < read.invoked_ns).map(
                        |known| Claim::Missing {
                            read: read.place,
                            known: known.place,
                            value: value.to_string(),
                        },
                    ));
                }
                None => {}
            }
        }
    }
    claims.extend(of_two_values(items, values));
    claims
}

fn of_two_values(items: &[Seen<SetOp>], values: &[Value]) -> Vec<Claim> {
    let mut claims = Vec::new();
    let reads: Vec<&Seen<SetOp>> =
        items.iter().filter(|item| matches!(item.op, SetOp::Read(_))).collect();
    for lacks in values {
        for saw in values {
            let split = |read: &Seen<SetOp>| {
                tells(&read.op, lacks) == Some(false) && tells(&read.op, saw) == Some(true)
            };
            for read in reads.iter().filter(|read| split(read)) {
                let adds = items.iter().filter(|item| item.op == SetOp::Add(lacks.clone()));
                claims.extend(adds.map(|add| Claim::Overtaken {
                    read: read.place,
                    first: add.place,
                    lacks: lacks.to_string(),
                    saw: saw.to_string(),
                }));
                let other = |other: &&&Seen<SetOp>| {
                    tells(&other.op, lacks) == Some(true) && tells(&other.op, saw) == Some(false)
                };
                claims.extend(reads.iter().filter(other).map(|other| Claim::Forked {
                    one: read.place,
                    other: other.place,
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
fn starts(items: &[Seen<MutexOp>], stuck: usize) -> Vec<Option<usize>> {
    let Some(last) = items.iter().find(|item| item.place == stuck) else {
        return Vec::new();
    };
    let mut done: Vec<&Seen<MutexOp>> = items
        .iter()
        .filter(|item| item.op == last.op && item.returned_ns <= last.returned_ns)
        .collect();
    done.light_sort_by_key(|item| std::cmp::Reverse((item.invoked_ns, item.place)));
    let mut others: Vec<i64> = items
        .iter()
        .filter(|item| item.op != last.op && item.invoked_ns <= last.returned_ns)
        .map(|item| item.returned_ns)
        .collect();
    others.sort_unstable();
    let is_too_many = |(index, first): &(usize, &&Seen<MutexOp>)| {
        let overlapping =
            others.len() - others.partition_point(|&returned_ns| returned_ns < first.invoked_ns);
        index + 1 >= overlapping + 2
    };
    let shortest = done.iter().enumerate().find(is_too_many).map(|(_, first)| first.place);
    shortest.map(Some).into_iter().chain([None]).collect()
}

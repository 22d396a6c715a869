//! Certificates that prove a register key not linearizable, most of them with at most six
//! operations.

use serde::{Deserialize, Serialize};

use super::time::{OperationTimes, RegisterOpRef};
use super::window::RegisterWindow;
use super::zones::ValueCluster;
use crate::history::History;

/// Proof of a violation. [`verify`](super::verify) checks it independently of the algorithm that
/// found it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Certificate {
    /// A read returned a value that was never written to this key.
    PhantomRead {
        /// The read of the unwritten value.
        read: RegisterOpRef,
    },
    /// A read returned a value whose writes all definitely failed, and so can never take effect.
    RefusedWriteRead {
        /// The read that observed the value.
        read: RegisterOpRef,
        /// A failed write of that value.
        write: RegisterOpRef,
    },
    /// A read returned before the write of its value began.
    ReadFromTheFuture {
        /// The read that returned too early.
        read: RegisterOpRef,
        /// The only write of the value read.
        write: RegisterOpRef,
    },
    /// Successive compare-and-sets force one operation before another, but real time orders them
    /// the other way round.
    AgainstChain {
        /// The operation that must come first, according to the order of the compare-and-sets.
        first: RegisterOpRef,
        /// The operation that must come second, according to the order of the compare-and-sets. Yet
        /// it returned before `first` began.
        then: RegisterOpRef,
    },
    /// Two compare-and-sets replaced the same value, which was written once.
    ReplacedTwice {
        /// An operation that proves that the first compare-and-set took effect. It is either the
        /// compare-and-set itself, or an operation that observed a value derived from it.
        one: RegisterOpRef,
        /// Evidence that the second compare-and-set took effect: that operation itself, or one that
        /// observed a value derived from it.
        other: RegisterOpRef,
    },
    /// Compare-and-sets took effect in a cycle, such as 1 → 2 and 2 → 1, although no write stored
    /// any of these values.
    Circle {
        /// An operation that proves that one of the compare-and-sets in the cycle took effect.
        operation: RegisterOpRef,
    },
    /// A compare-and-set failed although the register held the expected value for its whole
    /// duration.
    FailedAlthoughEqual {
        /// The failed compare-and-set.
        cas: RegisterOpRef,
        /// An operation that wrote or observed the expected value and returned before `cas` began.
        returned_first: RegisterOpRef,
        /// An operation that observed the expected value and began after `cas` returned.
        began_last: RegisterOpRef,
        /// Evidence that `began_last` took effect. Usually this is the same operation. If the
        /// outcome of `began_last` is unknown, it is another operation that observed its effect.
        shown_by: RegisterOpRef,
    },
    /// The operations within one time window are not linearizable. This kind of certificate is used
    /// for keys to which the same value is written more than once.
    Window(RegisterWindow),
    /// Two values cannot be put in order. An operation on value A returned before one on value B
    /// began, so A came first. Another pair of operations shows that B came first.
    Overlap {
        /// The operations on the first value.
        one: ConflictingValueOps,
        /// The operations on the second value.
        other: ConflictingValueOps,
    },
}

/// The operations on one of the two conflicting values of a [`Certificate::Overlap`]. Each writes
/// or reads that value, or a value derived from it by compare-and-sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictingValueOps {
    /// The write of this side's value.
    pub write: RegisterOpRef,
    /// An early operation on this value. It returned before a late operation on the other value
    /// ([`began_last`](ConflictingValueOps::began_last)) began.
    pub returned_first: RegisterOpRef,
    /// A late operation on this value. It began after an early operation on the other value
    /// (`returned_first`) had returned.
    pub began_last: RegisterOpRef,
    /// Evidence that `began_last` took effect. Usually this is the same operation. If `began_last`
    /// is a compare-and-set with an unknown outcome, it is another operation that observed its
    /// effect.
    #[serde(default = "ConflictingValueOps::default_shown_by")]
    pub shown_by: RegisterOpRef,
}

impl ConflictingValueOps {
    /// Returns the placeholder for a saved certificate that lacks the `shown_by` field.
    fn default_shown_by() -> RegisterOpRef {
        RegisterOpRef::INITIAL
    }
}

impl Certificate {
    /// Returns the history indices of the operations in this certificate, sorted and without
    /// duplicates.
    ///
    /// A [`Certificate::Window`] can have any number of operations. Other certificates have at most
    /// six, or eight if compare-and-sets have unknown outcomes. They omit the remaining writes and
    /// compare-and-sets that led to their values.
    pub fn operations(&self) -> Vec<usize> {
        let mut operations: Vec<usize> =
            self.cited_operations().iter().filter_map(|op_ref| op_ref.operation_index()).collect();
        operations.sort_unstable();
        operations.dedup();
        operations
    }

    fn cited_operations(&self) -> Vec<RegisterOpRef> {
        match *self {
            Certificate::Window(ref window) => [window.anchor, window.unplaceable]
                .iter()
                .chain(&window.operations)
                .copied()
                .collect(),
            Certificate::PhantomRead { read } => vec![read],
            Certificate::RefusedWriteRead { read, write }
            | Certificate::ReadFromTheFuture { read, write } => vec![read, write],
            Certificate::Overlap { one, other } => [one, other]
                .into_iter()
                .flat_map(|side| [side.write, side.returned_first, side.began_last, side.shown_by])
                .collect(),
            Certificate::AgainstChain { first, then } => vec![first, then],
            Certificate::ReplacedTwice { one, other } => vec![one, other],
            Certificate::Circle { operation } => vec![operation],
            Certificate::FailedAlthoughEqual { cas, returned_first, began_last, shown_by } => {
                vec![cas, returned_first, began_last, shown_by]
            }
        }
    }

    /// Returns the time in the history at which the violation became certain, or `None` if that
    /// time is negative.
    pub(super) fn violation_time_ns(&self, history: &History) -> Option<u64> {
        u64::try_from(self.last_event_ns(&OperationTimes::new(history))).ok()
    }

    /// Returns the time at which the last of the certificate's operations returned. From then on,
    /// the violation is certain. For an operation that never returned, the invocation time is used.
    pub(super) fn last_event_ns(&self, times: &OperationTimes<'_>) -> i64 {
        if let Certificate::Window(window) = self {
            return times.returned_or_invoked_ns(window.unplaceable);
        }
        self.cited_operations()
            .into_iter()
            .map(|op_ref| times.returned_or_invoked_ns(op_ref))
            .max()
            .unwrap_or(i64::MIN)
    }
}

/// Keeps the best of several certificates: the one with the fewest operations. Ties go to the one
/// that ends earliest, then to the one seen first.
#[derive(Debug, Clone, Default)]
pub(super) struct SmallestCertificate(Option<(usize, i64, Certificate)>);

impl SmallestCertificate {
    pub(super) fn into_certificate(self) -> Option<Certificate> {
        self.0.map(|(_, _, certificate)| certificate)
    }

    pub(super) fn keep_if_smaller(&mut self, times: &OperationTimes<'_>, certificate: Certificate) {
        let (count, certain_ns) =
            (certificate.operations().len(), certificate.last_event_ns(times));
        if self
            .0
            .as_ref()
            .is_none_or(|(best_count, best_ns, _)| (count, certain_ns) < (*best_count, *best_ns))
        {
            self.0 = Some((count, certain_ns, certificate));
        }
    }

    /// Builds the certificates which prove that two values cannot be ordered, and keeps the
    /// smallest one so far. For each value, a certificate needs its write and at most its first and
    /// last read.
    pub(super) fn consider_value_conflict(
        &mut self,
        times: &OperationTimes<'_>,
        one: &ValueCluster,
        other: &ValueCluster,
    ) {
        for one in candidate_ops_for_value(times, one) {
            for other in candidate_ops_for_value(times, other) {
                let before = |a: ConflictingValueOps, b: ConflictingValueOps| {
                    times.returned_ns(a.returned_first) < times.invoked_ns(b.began_last)
                };
                if before(one, other) && before(other, one) {
                    self.keep_if_smaller(times, Certificate::Overlap { one, other });
                }
            }
        }
    }
}

/// Returns four sets of operations that a certificate could cite for one value, smallest first:
///
/// 1. the write alone;
/// 2. the write and the operation that returned first;
/// 3. the write and the operation that began last;
/// 4. all three.
fn candidate_ops_for_value(
    times: &OperationTimes<'_>,
    cluster: &ValueCluster,
) -> [ConflictingValueOps; 4] {
    let ValueCluster { write, first_to_return: first, last_invoked: last, .. } = *cluster;
    [vec![], vec![first], vec![last], vec![first, last]].map(|reads| {
        let mut side = ConflictingValueOps {
            write,
            returned_first: write,
            began_last: write,
            shown_by: write,
        };
        for read in reads {
            if times.returned_ns(read) < times.returned_ns(side.returned_first) {
                side.returned_first = read;
            }
            if times.invoked_ns(read) > times.invoked_ns(side.began_last) {
                side.began_last = read;
            }
        }
        side.shown_by = side.began_last;
        side
    })
}

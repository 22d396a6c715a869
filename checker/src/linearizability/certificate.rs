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
    /// A chain of compare-and-sets orders two operations against their real-time order.
    AgainstChain {
        /// The operation that the chain orders first.
        first: RegisterOpRef,
        /// The operation that the chain orders second, but that returned before `first` began.
        then: RegisterOpRef,
    },
    /// Two compare-and-sets replaced the same value, which was written once.
    ReplacedTwice {
        /// Evidence that one compare-and-set took effect: that operation itself, or one that
        /// observed a value derived from it.
        one: RegisterOpRef,
        /// The same evidence for the other compare-and-set.
        other: RegisterOpRef,
    },
    /// Compare-and-sets that took effect form a cycle, with no write to start the chain.
    Circle {
        /// An operation proving that a compare-and-set of the cycle took effect.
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
        /// Evidence that `began_last` took effect: that operation itself, unless it is
        /// indeterminate.
        shown_by: RegisterOpRef,
    },
    /// A window of operations, with repeated values, that has no linearization.
    Window(RegisterWindow),
    /// Each of two values must come before the other.
    Overlap {
        /// The operations on the first value.
        one: OverlapSide,
        /// The operations on the second value.
        other: OverlapSide,
    },
}

/// The operations on one of the two values of an overlap. Each writes or reads this value, or one
/// derived from it by compare-and-sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlapSide {
    /// The write of this side's value.
    pub write: RegisterOpRef,
    /// An operation that returned before the other side's [`began_last`](OverlapSide::began_last) began.
    pub returned_first: RegisterOpRef,
    /// An operation that began after the other side's [`returned_first`](OverlapSide::returned_first) had
    /// returned.
    pub began_last: RegisterOpRef,
    /// Evidence that [`began_last`](OverlapSide::began_last) took effect: that operation itself,
    /// unless it is an indeterminate compare-and-set.
    #[serde(default = "OverlapSide::default_shown_by")]
    pub shown_by: RegisterOpRef,
}

impl OverlapSide {
    fn default_shown_by() -> RegisterOpRef {
        RegisterOpRef::INITIAL
    }
}

impl Certificate {
    /// Returns the sorted, distinct indices of the cited operations. Except in a window there are
    /// at most six, or eight with indeterminate compare-and-sets. Further writes and
    /// compare-and-sets that produced their values are not listed.
    pub fn operations(&self) -> Vec<usize> {
        let mut operations: Vec<usize> =
            self.cited_operations().iter().filter_map(|op_ref| op_ref.operation()).collect();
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

    /// Returns when the violation became certain on the history's clock, or `None` if before time
    /// zero.
    pub(super) fn certain_at_ns(&self, history: &History) -> Option<u64> {
        u64::try_from(self.certain_ns(&OperationTimes::new(history))).ok()
    }

    /// Returns when the violation became certain: the time at which its last operation was
    /// observed.
    pub(super) fn certain_ns(&self, times: &OperationTimes<'_>) -> i64 {
        if let Certificate::Window(window) = self {
            return times.last_event_ns(window.unplaceable);
        }
        self.cited_operations()
            .into_iter()
            .map(|op_ref| times.last_event_ns(op_ref))
            .max()
            .unwrap_or(i64::MIN)
    }
}

/// The best certificate offered so far. Fewer operations win, then earlier certainty, then the
/// earlier offer.
#[derive(Debug, Clone, Default)]
pub(super) struct BestCertificate(Option<(usize, i64, Certificate)>);

impl BestCertificate {
    pub(super) fn into_certificate(self) -> Option<Certificate> {
        self.0.map(|(_, _, certificate)| certificate)
    }

    pub(super) fn offer(&mut self, times: &OperationTimes<'_>, certificate: Certificate) {
        let (count, certain_ns) = (certificate.operations().len(), certificate.certain_ns(times));
        if self
            .0
            .as_ref()
            .is_none_or(|(best_count, best_ns, _)| (count, certain_ns) < (*best_count, *best_ns))
        {
            self.0 = Some((count, certain_ns, certificate));
        }
    }

    /// Offers each small subset of two conflicting clusters that already conflicts. A write alone
    /// may suffice, or the write with the reads that bound its cluster.
    pub(super) fn offer_overlap(
        &mut self,
        times: &OperationTimes<'_>,
        one: &ValueCluster,
        other: &ValueCluster,
    ) {
        for one in candidate_sides(times, one) {
            for other in candidate_sides(times, other) {
                let before = |a: OverlapSide, b: OverlapSide| {
                    times.returned_ns(a.returned_first) < times.invoked_ns(b.began_last)
                };
                if before(one, other) && before(other, one) {
                    self.offer(times, Certificate::Overlap { one, other });
                }
            }
        }
    }
}

/// Returns the cluster reduced to its write plus none, one or both of its bounding operations,
/// smallest first.
fn candidate_sides(times: &OperationTimes<'_>, cluster: &ValueCluster) -> [OverlapSide; 4] {
    let ValueCluster { write, first, last, .. } = *cluster;
    [vec![], vec![first], vec![last], vec![first, last]].map(|reads| {
        let mut side =
            OverlapSide { write, returned_first: write, began_last: write, shown_by: write };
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

// Names from earlier releases.
#[doc(hidden)]
pub use self::OverlapSide as Side;

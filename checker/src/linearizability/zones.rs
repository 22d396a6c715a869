//! Checks registers whose written values are unique. The check is exact and needs one sort.
//!
//! Source: Gibbons and Korach, "Testing Shared Memories", SIAM J. Comput. 1997 (the case where each
//! read's write is known).
//!
//! **Clusters.** If every value is written once, a read identifies its write. The operations on one
//! value, its *cluster*, must be contiguous in a linearization: the write, then its reads. The only
//! question is whether the clusters can be ordered. For a cluster, let `f` be the earliest return
//! and `s` the latest invocation of its operations. A write that never returned returns at
//! infinity.
//!
//! Cluster u must precede v if some operation of u returned before some operation of v began:
//! `f(u) < s(v)`. Two clusters that must each precede the other conflict, and **it suffices to look
//! for such pairs**. On any precedence cycle, every member precedes the member m with the largest
//! `s` (`f(x) < s(successor of x) <= s(m)`), so m already conflicts with its successor. Comparisons
//! are strict, because equal times are concurrent.
//!
//! **The sweep.** Clusters are visited in order of `f`, keeping only the one with the largest `s`
//! so far, which conflicts with any cluster that an earlier one does. A pair exists if and only if
//! `f(v) < s(kept)` and `f(kept) < s(v)` for some v.
//!
//! **Simple cases.** An unread indeterminate write may never have taken effect, and is dropped.
//! Failed and indeterminate reads are ignored. The initial null is a write before all operations.
//!
//! **Compare-and-set.** A successful one from a to b observes a and writes b, so b must directly
//! follow a. Clusters linked this way form a *chain*, which is contiguous and has a fixed internal
//! order. A chain that violates real time is a conflict (`chains`). Otherwise it acts as one
//! cluster, with the `f` and `s` of all its operations. An indeterminate compare-and-set counts as
//! applied exactly if its value was observed. A failed one that reports the actual value is a read;
//! other failed ones are handled in [`failed_cas`](super::failed_cas).
//!
//! **Repeated values.** Removing all operations on one value keeps a register history linearizable.
//! So if a value has two writers, its reads are set aside. A conflict among the rest is real;
//! otherwise the frontier search decides. The writes stay, since a write can be ordered without
//! reads. If no read is set aside, the result is exact. Compare-and-sets link values, so with any
//! of them nothing is set aside and the key goes straight to the frontier search.

mod by_value;
mod chains;

use rustc_hash::FxHashMap;

use self::by_value::{AmbiguousWriterError, ClusterBuilder};
use self::chains::CasChains;
use super::certificate::{Certificate, ConflictingValueOps, SmallestCertificate};
use super::effect::{RegisterEffect, RegisterHistory};
use super::nearly_sorted;
use super::time::{OperationTimes, RegisterOpRef};

/// The write and the reads of one value, summarised by their earliest return and latest invocation.
#[derive(Debug, Clone, Copy)]
pub(super) struct ValueCluster {
    pub(super) write: RegisterOpRef,
    /// The operation on this value that returned first. `first_ns` is its return time.
    pub(super) first_to_return: RegisterOpRef,
    pub(super) first_ns: i64,
    /// The operation on this value that was invoked last. `last_ns` is its invocation time.
    pub(super) last_invoked: RegisterOpRef,
    pub(super) last_ns: i64,
    /// Whether any read observed the value.
    is_read: bool,
    /// Whether the value was written more than once. Its reads are then ignored, because their
    /// writer is unknown.
    has_several_writers: bool,
}

impl ValueCluster {
    fn from_write(times: &OperationTimes<'_>, write: RegisterOpRef) -> ValueCluster {
        let first_ns = times.returned_ns(write);
        ValueCluster {
            write,
            first_to_return: write,
            first_ns,
            last_invoked: write,
            last_ns: times.invoked_ns(write),
            is_read: false,
            has_several_writers: false,
        }
    }

    fn add_read(&mut self, times: &OperationTimes<'_>, read: RegisterOpRef) {
        self.is_read = true;
        if times.returned_ns(read) < self.first_ns {
            (self.first_to_return, self.first_ns) = (read, times.returned_ns(read));
        }
        if times.invoked_ns(read) > self.last_ns {
            (self.last_invoked, self.last_ns) = (read, times.invoked_ns(read));
        }
    }

    /// Returns whether the write certainly took effect: it was acknowledged, or a read returned its
    /// value.
    fn took_effect(&self) -> bool {
        self.first_ns != OperationTimes::NEVER
    }
}

/// The operations on one key, prepared for the zones linearizability check. They are grouped into
/// clusters, each a write and the reads of its value.
pub(super) struct Zones {
    /// One cluster (a write and its reads) per write that took effect, sorted by earliest return
    /// time. A chain of compare-and-sets is part of the cluster of the write that it starts from.
    pub(super) clusters: Vec<ValueCluster>,
    pub(super) chains: CasChains,
    /// For a compare-and-set with an unknown outcome, the operation that proves it took effect,
    /// such as a read of its new value. Used only for lookups, so hash order does not matter.
    cas_evidence: FxHashMap<RegisterOpRef, RegisterOpRef>,
    /// Failed compare-and-sets that still need checking. Each shows only that the register did not
    /// hold the expected value at some moment.
    pub(super) failed_cas: Vec<RegisterOpRef>,
    /// Indeterminate writes whose value was never read, so they may never have taken effect.
    pub(super) unread_writes: Vec<RegisterOpRef>,
    /// Whether some reads were skipped because their value was written more than once. If so, the
    /// check can still find a violation, but cannot prove the key linearizable.
    pub(super) is_incomplete: bool,
    /// The smallest proof of a violation that was found while grouping the operations by value.
    best_violation: SmallestCertificate,
}

/// Maximum characters of a function name quoted in an unknown verdict's reason.
const NAME_CHARS_MAX: usize = 60;

/// Maximum number of conflicts to compare when looking for the smallest counterexample. A badly
/// broken key can have one conflict per operation; the limit keeps the check linear.
const PAIRS_MAX: usize = 4_096;

impl Zones {
    /// Groups the operations at `indices` into clusters, each a write and the reads of its value.
    /// All operations must have the same key.
    ///
    /// # Errors
    /// Returns the reason if an operation is not a register operation.
    pub(super) fn new(
        history: &RegisterHistory<'_>,
        indices: &[u32],
        threads: usize,
    ) -> Result<Zones, String> {
        let times = *history.times();
        let mut by_value = ClusterBuilder::from_writes(history, indices)?;
        let mut best = SmallestCertificate::default();
        for &read in indices {
            if let RegisterEffect::Observed(value) = history.effect(read) {
                by_value.add_read(&times, RegisterOpRef::new(read), value, &mut best);
            }
        }
        let mut undecided = by_value.has_ambiguous_duplicate_writes();
        let (mut chains, among_reads) = (CasChains::default(), best.clone());
        if by_value.has_cas() && !undecided {
            match by_value.build_cas_chains(&times, &mut best) {
                Ok(linked) => chains = linked,
                Err(AmbiguousWriterError) => undecided = true,
            }
        }
        if by_value.has_cas() && undecided {
            return Ok(Zones::inconclusive(among_reads));
        }
        let mut failed = by_value.check_failed_cas(&times, threads, &mut best);
        failed.sort_unstable();
        let evidence = by_value.evidence_that_cas_took_effect();
        let (mut clusters, unread) = by_value.into_clusters();
        // Break ties by operation index, so that the output is deterministic.
        nearly_sorted::sort_by_key(&mut clusters, |cluster| {
            (cluster.first_ns, cluster.last_ns, cluster.write)
        });
        Ok(Zones {
            clusters,
            chains,
            cas_evidence: evidence,
            failed_cas: failed,
            unread_writes: unread,
            is_incomplete: undecided,
            best_violation: best,
        })
    }

    /// Returns empty zones, which refute linearizability only if a read does so by itself, such as
    /// one of a value that nobody wrote. Otherwise the caller falls back to the frontier search.
    fn inconclusive(best_violation: SmallestCertificate) -> Zones {
        Zones {
            clusters: Vec::new(),
            chains: CasChains::default(),
            cas_evidence: FxHashMap::default(),
            failed_cas: Vec::new(),
            unread_writes: Vec::new(),
            is_incomplete: true,
            best_violation,
        }
    }

    /// Returns a proof that the key is not linearizable, or `None` if none is found. Prefers the
    /// proof with the fewest operations, then the earliest. `indices` must be the same as in
    /// [`Zones::new`].
    pub(super) fn find_conflict(
        &self,
        history: &RegisterHistory<'_>,
        indices: &[u32],
    ) -> Option<Certificate> {
        let times = *history.times();
        let mut best = self.best_violation.clone();
        let mut clusters = self.clusters.iter();
        // The initial value always forms a cluster, unless everything was set aside.
        let mut kept = clusters.next()?;
        let mut pairs = 0;
        for cluster in clusters {
            if cluster.first_ns < kept.last_ns
                && kept.first_ns < cluster.last_ns
                && pairs < PAIRS_MAX
            {
                pairs += 1;
                best.consider_value_conflict(&times, kept, cluster);
            }
            if cluster.last_ns > kept.last_ns {
                kept = cluster;
            }
        }
        let certificate = cite_earliest_reads(history, indices, best.into_certificate()?);
        let Certificate::Overlap { mut one, mut other } = certificate else {
            return Some(certificate);
        };
        for side in [&mut one, &mut other] {
            side.shown_by = *self.cas_evidence.get(&side.began_last).unwrap_or(&side.began_last);
        }
        Some(Certificate::Overlap { one, other })
    }
}

/// Makes an overlap certificate cite the earliest reads that still prove the violation.
///
/// The certificate shows that the register held two values at once, and initially cites the last
/// read of each. Any read that began after the other value was observed proves the same.
fn cite_earliest_reads(
    history: &RegisterHistory<'_>,
    indices: &[u32],
    certificate: Certificate,
) -> Certificate {
    let times = history.times();
    let Certificate::Overlap { one, other } = certificate else {
        return certificate;
    };
    let began_last = |side: ConflictingValueOps, opposite: ConflictingValueOps| {
        // Keep a read that is also `returned_first`, because replacing it would add an operation.
        if side.began_last == side.write || side.began_last == side.returned_first {
            return side.began_last;
        }
        let seen = history.effect_of(side.began_last);
        // Only a read can be replaced by another read, not a compare-and-set.
        if !matches!(seen, RegisterEffect::Observed(_)) {
            return side.began_last;
        }
        let is_stale_read = |read: &RegisterOpRef| {
            history.effect_of(*read) == seen
                && times.invoked_ns(*read) > times.returned_ns(opposite.returned_first)
        };
        let reads = indices.iter().map(|&index| RegisterOpRef::new(index)).filter(is_stale_read);
        reads.min_by_key(|&read| (times.returned_ns(read), read)).unwrap_or(side.began_last)
    };
    Certificate::Overlap {
        one: ConflictingValueOps { began_last: began_last(one, other), ..one },
        other: ConflictingValueOps { began_last: began_last(other, one), ..other },
    }
}

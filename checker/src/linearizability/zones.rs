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

use self::by_value::{ClusterBuilder, RepeatedValue};
use self::chains::CasChains;
use super::certificate::{BestCertificate, Certificate, OverlapSide};
use super::effect::{RegisterEffect, RegisterHistory};
use super::nearly_sorted;
use super::time::{OperationTimes, RegisterOpRef};

/// The write and the reads of one value, summarised by their earliest return and latest invocation.
#[derive(Debug, Clone, Copy)]
pub(super) struct ValueCluster {
    pub(super) write: RegisterOpRef,
    /// The operation that returned first, at `first_ns`.
    pub(super) first: RegisterOpRef,
    pub(super) first_ns: i64,
    /// The operation that was invoked last, at `last_ns`.
    pub(super) last: RegisterOpRef,
    pub(super) last_ns: i64,
    /// Whether any read observed the value.
    is_read: bool,
    /// Whether the value has another writer, in which case its reads are set aside.
    repeated: bool,
}

impl ValueCluster {
    fn from_write(times: &OperationTimes<'_>, write: RegisterOpRef) -> ValueCluster {
        let first_ns = times.returned_ns(write);
        ValueCluster {
            write,
            first: write,
            first_ns,
            last: write,
            last_ns: times.invoked_ns(write),
            is_read: false,
            repeated: false,
        }
    }

    fn add_read(&mut self, times: &OperationTimes<'_>, read: RegisterOpRef) {
        self.is_read = true;
        if times.returned_ns(read) < self.first_ns {
            (self.first, self.first_ns) = (read, times.returned_ns(read));
        }
        if times.invoked_ns(read) > self.last_ns {
            (self.last, self.last_ns) = (read, times.invoked_ns(read));
        }
    }

    /// Returns whether the write certainly took effect, because it or one of its reads returned.
    fn took_effect(&self) -> bool {
        self.first_ns != OperationTimes::NEVER
    }
}

/// The value clusters of one key, sorted for the zones sweep.
pub(super) struct Zones {
    /// The clusters that took effect, by earliest return. A chain is one cluster, identified by its
    /// first write.
    pub(super) clusters: Vec<ValueCluster>,
    pub(super) chains: CasChains,
    /// Maps each indeterminate compare-and-set that took effect to an operation proving it. Never
    /// iterated.
    evidence: FxHashMap<RegisterOpRef, RegisterOpRef>,
    /// Failed compare-and-sets that report no value and are not already refuted.
    pub(super) failed: Vec<RegisterOpRef>,
    /// Unread indeterminate writes, which need not have taken effect.
    pub(super) unread: Vec<RegisterOpRef>,
    /// Whether reads were set aside, so that finding no conflict proves nothing.
    pub(super) undecided: bool,
    /// The smallest conflict found while building the clusters, before ordering them.
    best: BestCertificate,
}

/// Maximum characters of a function name quoted in an unknown verdict's reason.
const NAME_CHARS_MAX: usize = 60;

/// Maximum number of conflicting pairs to minimise. A badly broken key has one per operation; the
/// best of these is small enough, and the check stays linear.
const PAIRS_MAX: usize = 4_096;

impl Zones {
    /// Builds the clusters of the operations at `indices`, which must all have the same key.
    ///
    /// # Errors
    /// Returns the reason if an operation is not a register operation.
    pub(super) fn new(
        facts: &RegisterHistory<'_>,
        indices: &[u32],
        threads: usize,
    ) -> Result<Zones, String> {
        let times = *facts.times();
        let mut by_value = ClusterBuilder::from_writes(facts, indices)?;
        let mut best = BestCertificate::default();
        for &read in indices {
            if let RegisterEffect::Observed(value) = facts.effect(read) {
                by_value.add_read(&times, RegisterOpRef::new(read), value, &mut best);
            }
        }
        let mut undecided = by_value.is_undecided();
        let mut chains = CasChains::default();
        if by_value.has_cas() && !undecided {
            match by_value.link_chains(&times, &mut best) {
                Ok(linked) => chains = linked,
                Err(RepeatedValue) => undecided = true,
            }
        }
        if by_value.has_cas() && undecided {
            return Ok(Zones::all_set_aside());
        }
        let mut failed = by_value.refute_failed_cas(&times, threads, &mut best);
        failed.sort_unstable();
        let evidence = by_value.indeterminate_cas_evidence();
        let (mut clusters, unread) = by_value.into_clusters();
        // Break ties by operation index, so that the output is deterministic.
        nearly_sorted::sort_by_key(&mut clusters, |cluster| {
            (cluster.first_ns, cluster.last_ns, cluster.write)
        });
        Ok(Zones { clusters, chains, evidence, failed, unread, undecided, best })
    }

    /// Returns empty zones that leave the whole key to the frontier search.
    fn all_set_aside() -> Zones {
        Zones {
            clusters: Vec::new(),
            chains: CasChains::default(),
            evidence: FxHashMap::default(),
            failed: Vec::new(),
            unread: Vec::new(),
            undecided: true,
            best: BestCertificate::default(),
        }
    }

    /// Returns the certificate with the fewest operations, and the earliest among those, or `None`
    /// without a conflict. `indices` must be those that built the zones.
    pub(super) fn find_conflict(
        &self,
        facts: &RegisterHistory<'_>,
        indices: &[u32],
    ) -> Option<Certificate> {
        let times = *facts.times();
        let mut best = self.best.clone();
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
                best.offer_overlap(&times, kept, cluster);
            }
            if cluster.last_ns > kept.last_ns {
                kept = cluster;
            }
        }
        let certificate = earliest_occurrence(facts, indices, best.into_certificate()?);
        let Certificate::Overlap { mut one, mut other } = certificate else {
            return Some(certificate);
        };
        for side in [&mut one, &mut other] {
            side.shown_by = *self.evidence.get(&side.began_last).unwrap_or(&side.began_last);
        }
        Some(Certificate::Overlap { one, other })
    }
}

/// Moves an overlap certificate to its first occurrence. A cluster's last read shows that its value
/// was held too long, but so does any read of it that began after the other value was observed.
fn earliest_occurrence(
    facts: &RegisterHistory<'_>,
    indices: &[u32],
    certificate: Certificate,
) -> Certificate {
    let times = facts.times();
    let Certificate::Overlap { one, other } = certificate else {
        return certificate;
    };
    let began_last = |side: OverlapSide, opposite: OverlapSide| {
        // Keep a read that is also `returned_first`, because replacing it would add an operation.
        if side.began_last == side.write || side.began_last == side.returned_first {
            return side.began_last;
        }
        let seen = facts.effect_at(side.began_last);
        // Only a read can be replaced by another read, not a compare-and-set.
        if !matches!(seen, RegisterEffect::Observed(_)) {
            return side.began_last;
        }
        let is_stale_read = |read: &RegisterOpRef| {
            facts.effect_at(*read) == seen
                && times.invoked_ns(*read) > times.returned_ns(opposite.returned_first)
        };
        let reads = indices.iter().map(|&index| RegisterOpRef::new(index)).filter(is_stale_read);
        reads.min_by_key(|&read| (times.returned_ns(read), read)).unwrap_or(side.began_last)
    };
    Certificate::Overlap {
        one: OverlapSide { began_last: began_last(one, other), ..one },
        other: OverlapSide { began_last: began_last(other, one), ..other },
    }
}

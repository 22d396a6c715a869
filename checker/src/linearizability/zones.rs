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

use self::by_value::{ByValue, Repeated};
use self::chains::Chains;
use super::certificate::{Best, Certificate, Side};
use super::meaning::{Facts, Meaning};
use super::nearly_sorted;
use super::time::{Place, Times};

/// The write and the reads of one value, summarised by their earliest return and latest invocation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cluster {
    pub(super) write: Place,
    /// The operation that returned first, at `first_ns`.
    pub(super) first: Place,
    pub(super) first_ns: i64,
    /// The operation that was invoked last, at `last_ns`.
    pub(super) last: Place,
    pub(super) last_ns: i64,
    /// Whether any read observed the value.
    read: bool,
    /// Whether the value has another writer, in which case its reads are set aside.
    repeated: bool,
}

impl Cluster {
    fn of_write(times: &Times<'_>, write: Place) -> Cluster {
        let first_ns = times.returned_ns(write);
        Cluster {
            write,
            first: write,
            first_ns,
            last: write,
            last_ns: times.invoked_ns(write),
            read: false,
            repeated: false,
        }
    }

    fn add_read(&mut self, times: &Times<'_>, read: Place) {
        self.read = true;
        if times.returned_ns(read) < self.first_ns {
            (self.first, self.first_ns) = (read, times.returned_ns(read));
        }
        if times.invoked_ns(read) > self.last_ns {
            (self.last, self.last_ns) = (read, times.invoked_ns(read));
        }
    }

    /// Returns whether the write certainly took effect, because it or one of its reads returned.
    fn happened(&self) -> bool {
        self.first_ns != Times::NEVER
    }
}

/// The value clusters of one key, sorted for the zones sweep.
pub(super) struct Zones {
    /// The clusters that took effect, by earliest return. A chain is one cluster, identified by its
    /// first write.
    pub(super) clusters: Vec<Cluster>,
    pub(super) chains: Chains,
    /// Maps each indeterminate compare-and-set that took effect to an operation proving it. Never
    /// iterated.
    shown: FxHashMap<Place, Place>,
    /// Failed compare-and-sets that report no value and are not already refuted.
    pub(super) failed: Vec<Place>,
    /// Unread indeterminate writes, which need not have taken effect.
    pub(super) unread: Vec<Place>,
    /// Whether reads were set aside, so that finding no conflict proves nothing.
    pub(super) undecided: bool,
    /// The smallest conflict found while building the clusters, before ordering them.
    best: Best,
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
    pub(super) fn of(facts: &Facts<'_>, places: &[u32], threads: usize) -> Result<Zones, String> {
        let times = *facts.times();
        let mut by_value = ByValue::of(facts, places)?;
        let mut best = Best::default();
        for &read in places {
            if let Meaning::Saw(value) = facts.meaning(read) {
                by_value.add_read(&times, Place::of(read), value, &mut best);
            }
        }
        let mut undecided = by_value.is_undecided();
        let mut chains = Chains::default();
        if by_value.has_cas() && !undecided {
            match by_value.link(&times, &mut best) {
                Ok(linked) => chains = linked,
                Err(Repeated) => undecided = true,
            }
        }
        if by_value.has_cas() && undecided {
            return Ok(Zones::nothing());
        }
        let mut failed = by_value.failed_certainly(&times, threads, &mut best);
        failed.sort_unstable();
        let shown = by_value.shown();
        let (mut clusters, unread) = by_value.into_clusters();
        // Break ties by operation index, so that the output is deterministic.
        nearly_sorted::sort_by_key(&mut clusters, |cluster| {
            (cluster.first_ns, cluster.last_ns, cluster.write)
        });
        Ok(Zones { clusters, chains, shown, failed, unread, undecided, best })
    }

    /// Returns empty zones that leave the whole key to the frontier search.
    fn nothing() -> Zones {
        Zones {
            clusters: Vec::new(),
            chains: Chains::default(),
            shown: FxHashMap::default(),
            failed: Vec::new(),
            unread: Vec::new(),
            undecided: true,
            best: Best::default(),
        }
    }

    /// Returns the certificate with the fewest operations, and the earliest among those, or `None`
    /// without a conflict. `indices` must be those that built the zones.
    pub(super) fn contradiction(&self, facts: &Facts<'_>, places: &[u32]) -> Option<Certificate> {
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
        let certificate = earliest(facts, places, best.certificate()?);
        let Certificate::Overlap { mut one, mut other } = certificate else {
            return Some(certificate);
        };
        for side in [&mut one, &mut other] {
            side.shown_by = *self.shown.get(&side.began_last).unwrap_or(&side.began_last);
        }
        Some(Certificate::Overlap { one, other })
    }
}

/// Moves an overlap certificate to its first occurrence. A cluster's last read shows that its value
/// was held too long, but so does any read of it that began after the other value was observed.
fn earliest(facts: &Facts<'_>, places: &[u32], certificate: Certificate) -> Certificate {
    let times = facts.times();
    let Certificate::Overlap { one, other } = certificate else {
        return certificate;
    };
    let began_last = |side: Side, opposite: Side| {
        // Keep a read that is also `returned_first`, because replacing it would add an operation.
        if side.began_last == side.write || side.began_last == side.returned_first {
            return side.began_last;
        }
        let seen = facts.meaning_at(side.began_last);
        // Only a read can be replaced by another read, not a compare-and-set.
        if !matches!(seen, Meaning::Saw(_)) {
            return side.began_last;
        }
        let shows_it = |read: &Place| {
            facts.meaning_at(*read) == seen
                && times.invoked_ns(*read) > times.returned_ns(opposite.returned_first)
        };
        let reads = places.iter().map(|&place| Place::of(place)).filter(shows_it);
        reads.min_by_key(|&read| (times.returned_ns(read), read)).unwrap_or(side.began_last)
    };
    Certificate::Overlap {
        one: Side { began_last: began_last(one, other), ..one },
        other: Side { began_last: began_last(other, one), ..other },
    }
}

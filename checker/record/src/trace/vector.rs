//! Implements version vectors, which track causality between writes.
//!
//! A vector counts the known writes of each actor (Parker et al., IEEE TSE 1983). A write whose
//! vector dominates another's happened after that write and replaces it. If neither dominates, the
//! writes are concurrent and both are kept. Lamport clocks cannot distinguish the two cases
//! (Lamport 1978).
//!
//! An actor is one incarnation of a coordinator. Counts restart with each incarnation, and
//! incarnations never repeat, so no count is reused (`node/src/incarnation.rs`). Actors are never
//! pruned, because pruning would make a superseded write look concurrent again
//! (basho/riak_core#613).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{SharedStr, ValueVersion};

/// A version vector: the number of writes seen from each incarnation of each coordinator. It is
/// serialised in order as `[["n1",incarnation,count],…]`, and is empty if the store's versions are
/// totally ordered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<(SharedStr, u64, u64)>", into = "Vec<(SharedStr, u64, u64)>")]
pub struct VersionVector(BTreeMap<(SharedStr, u64), u64>);

impl VersionVector {
    /// Returns whether the vector has no actors.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of actors (coordinator incarnations) in the vector.
    pub fn actor_count(&self) -> usize {
        self.0.len()
    }

    /// Returns the node, incarnation and count of each actor, in order.
    pub fn counts(&self) -> impl Iterator<Item = (&SharedStr, u64, u64)> {
        self.0.iter().map(|((node, incarnation), count)| (node, *incarnation, *count))
    }

    /// Returns whether this vector dominates or equals `other`.
    pub fn covers(&self, other: &VersionVector) -> bool {
        other.0.iter().all(|(actor, count)| self.0.get(actor).is_some_and(|mine| mine >= count))
    }

    /// Merges `other` into this vector by taking the maximum count of each actor.
    pub fn join(&mut self, other: &VersionVector) {
        for (actor, count) in &other.0 {
            self.raise_entry_to(actor.clone(), *count);
        }
    }

    /// Records the write that created `version`. This raises the vector's entry for the version's
    /// node and incarnation to at least its sequence number.
    pub fn include(&mut self, version: &ValueVersion) {
        self.raise_entry_to((version.node.clone(), version.incarnation), version.sequence);
    }

    fn raise_entry_to(&mut self, node_incarnation: (SharedStr, u64), count: u64) {
        let known = self.0.entry(node_incarnation).or_insert(count);
        *known = (*known).max(count);
    }
}

impl From<Vec<(SharedStr, u64, u64)>> for VersionVector {
    fn from(counts: Vec<(SharedStr, u64, u64)>) -> VersionVector {
        let mut vector = VersionVector::default();
        for (node, incarnation, count) in counts {
            vector.raise_entry_to((node, incarnation), count);
        }
        vector
    }
}

impl From<VersionVector> for Vec<(SharedStr, u64, u64)> {
    fn from(vector: VersionVector) -> Self {
        vector
            .0
            .into_iter()
            .map(|((node, incarnation), count)| (node, incarnation, count))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vector(counts: &[(&str, u64, u64)]) -> VersionVector {
        VersionVector::from(
            counts
                .iter()
                .map(|(node, incarnation, count)| (SharedStr::from(*node), *incarnation, *count))
                .collect::<Vec<_>>(),
        )
    }

    #[test]
    fn distinguishes_later_from_concurrent_writes() {
        let first = vector(&[("n1", 1, 4)]);
        let after = vector(&[("n1", 1, 4), ("n2", 1, 1)]);
        let concurrent = vector(&[("n1", 1, 3), ("n3", 1, 1)]);
        assert!(after.covers(&first) && !first.covers(&after));
        assert!(!after.covers(&concurrent) && !concurrent.covers(&after));
        assert!(first.covers(&first) && first.covers(&VersionVector::default()));
    }

    #[test]
    fn each_incarnation_is_a_separate_actor() {
        let former = vector(&[("n1", 1, 9)]);
        let present = vector(&[("n1", 2, 1)]);
        assert!(!present.covers(&former) && !former.covers(&present));
    }

    #[test]
    fn a_join_covers_both_and_nothing_more() {
        let (a, b) = (vector(&[("n1", 1, 4), ("n2", 1, 1)]), vector(&[("n1", 1, 2), ("n3", 7, 5)]));
        let mut joined = a.clone();
        joined.join(&b);
        assert!(joined.covers(&a) && joined.covers(&b));
        assert_eq!(joined, vector(&[("n1", 1, 4), ("n2", 1, 1), ("n3", 7, 5)]));
    }

    #[test]
    fn serialises_as_a_list_and_keeps_the_maximum_of_duplicates() {
        let read: VersionVector =
            serde_json::from_str(r#"[["n2",1,5],["n1",3,2],["n2",1,4]]"#).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), r#"[["n1",3,2],["n2",1,5]]"#);
    }
}

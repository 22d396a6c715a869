//! A replica's state for one key: the set of values that have not been superseded.
//!
//! With totally ordered versions the set holds at most the newest value. With version vectors,
//! concurrent writes are kept as siblings until a write that has seen them supersedes them. Merging
//! is commutative, associative and idempotent, so replicas that received the same writes in any
//! order hold the same set.

use squall_record::trace::{ValueVersion, VersionVector};

use crate::members::SharedStr;

/// Maximum number of siblings per key. A put supersedes everything that a majority held when it
/// began, so siblings come only from concurrent puts. At the limit, a replica neither stores nor
/// acknowledges further siblings.
pub(super) const SIBLINGS_MAX: usize = 64;

/// A value with its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionedValue {
    /// The version that the write's coordinator assigned.
    pub version: ValueVersion,
    /// The value; `None` for a tombstone, which marks the key as deleted.
    pub value: Option<SharedStr>,
    /// The write's version vector, including the write itself; empty if versions are totally
    /// ordered.
    pub vector: VersionVector,
}

impl VersionedValue {
    /// Returns whether this value equals or supersedes `other`.
    pub fn covers(&self, other: &VersionedValue) -> bool {
        if self.vector.is_empty() || other.vector.is_empty() {
            self.version >= other.version
        } else {
            self.vector.covers(&other.vector)
        }
    }

    /// Returns the value's length in bytes; 0 for a tombstone.
    pub(super) fn byte_count(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.len())
    }
}

/// The concurrent values of one key, sorted by version; empty if the key is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiblingSet(Vec<VersionedValue>);

impl SiblingSet {
    pub(super) fn from_value(stored: VersionedValue) -> SiblingSet {
        SiblingSet(vec![stored])
    }

    /// Returns whether the set holds neither a value nor a tombstone.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the siblings in ascending version order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &VersionedValue> {
        self.0.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the sibling with the highest version. No other sibling can supersede it, because a
    /// write always gets a higher version than the writes that it supersedes.
    pub fn newest(&self) -> Option<&VersionedValue> {
        self.0.last()
    }

    /// Returns whether the set holds `value` or a value that supersedes it.
    pub(super) fn contains_or_supersedes(&self, value: &VersionedValue) -> bool {
        self.0.iter().any(|held| held.covers(value))
    }

    /// Returns whether every value in `other` is either in this set or superseded by a value in it.
    pub(super) fn contains_or_supersedes_all(&self, other: &SiblingSet) -> bool {
        other.iter().all(|stored| self.contains_or_supersedes(stored))
    }

    /// Inserts `stored` and removes the siblings that it supersedes. Returns false and changes
    /// nothing if the set already contains `stored` or a value that supersedes it.
    pub(super) fn merge(&mut self, stored: VersionedValue) -> bool {
        if self.contains_or_supersedes(&stored) {
            return false;
        }
        self.0.retain(|held| !stored.covers(held));
        let index = self.0.partition_point(|held| held.version < stored.version);
        self.0.insert(index, stored);
        true
    }

    /// Merges every sibling of `other` into this set.
    pub(super) fn merge_all(&mut self, other: &SiblingSet) {
        for stored in other.iter() {
            self.merge(stored.clone());
        }
    }

    /// Returns the siblings' versions in ascending order.
    pub(super) fn versions(&self) -> Vec<ValueVersion> {
        self.0.iter().map(|stored| stored.version.clone()).collect()
    }

    /// Returns the tombstone if it is the only sibling.
    pub(super) fn tombstone_if_only_sibling(&self) -> Option<&VersionedValue> {
        match self.0.as_slice() {
            [only] if only.value.is_none() => Some(only),
            _ => None,
        }
    }

    /// Returns a CRC-32 of the versions and values, for digest reads.
    pub(super) fn checksum(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        for VersionedValue { version, value, .. } in &self.0 {
            hasher.update(version.to_string().as_bytes());
            match value {
                Some(value) => {
                    hasher.update(&[1]);
                    hasher.update(&(value.len() as u64).to_be_bytes());
                    hasher.update(value.as_bytes());
                }
                None => hasher.update(&[0]),
            }
        }
        hasher.finalize()
    }

    /// Returns the total length of the values in bytes.
    pub(super) fn byte_count(&self) -> usize {
        self.0.iter().map(VersionedValue::byte_count).sum()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns a test value without a version vector.
    pub(in crate::quorum) fn ordered_value(counter: u64) -> VersionedValue {
        VersionedValue {
            version: version(counter, "n1", counter),
            value: Some(counter.to_string().into()),
            vector: VersionVector::default(),
        }
    }

    fn version(counter: u64, node: &str, sequence: u64) -> ValueVersion {
        ValueVersion { counter, node: node.into(), incarnation: 1, sequence }
    }

    /// Returns a test value whose version vector covers `seen`.
    fn vector_value(
        counter: u64,
        node: &str,
        sequence: u64,
        seen: &[&VersionedValue],
    ) -> VersionedValue {
        let version = version(counter, node, sequence);
        let mut vector = VersionVector::default();
        seen.iter().for_each(|stored| vector.join(&stored.vector));
        vector.include(&version);
        VersionedValue { version, value: Some(format!("{node}{sequence}").into()), vector }
    }

    fn merge_values(values: &[&VersionedValue]) -> SiblingSet {
        let mut cell = SiblingSet::default();
        values.iter().for_each(|stored| {
            cell.merge((*stored).clone());
        });
        cell
    }

    #[test]
    fn only_the_newest_ordered_version_is_kept() {
        assert_eq!(
            merge_values(&[&ordered_value(2), &ordered_value(7), &ordered_value(5)]),
            SiblingSet::from_value(ordered_value(7))
        );
    }

    #[test]
    fn concurrent_writes_are_siblings_until_one_that_saw_both() {
        let a = vector_value(1, "n1", 1, &[]);
        let b = vector_value(1, "n2", 1, &[]);
        let c = vector_value(2, "n3", 1, &[&a, &b]);
        assert_eq!(merge_values(&[&b, &a]).len(), 2);
        assert_eq!(merge_values(&[&a, &b, &c]), SiblingSet::from_value(c.clone()));
        assert_eq!(
            merge_values(&[&c, &a]),
            SiblingSet::from_value(c),
            "what was replaced does not come back"
        );
    }

    #[test]
    fn merging_gives_the_same_in_every_order() {
        let a = vector_value(1, "n1", 1, &[]);
        let b = vector_value(1, "n2", 1, &[]);
        let c = vector_value(2, "n1", 2, &[&a]);
        let d = vector_value(3, "n3", 1, &[&b]);
        let all = [&a, &b, &c, &d];
        let expected = merge_values(&all);
        assert_eq!(expected.versions(), [c.version.clone(), d.version.clone()]);
        for first in 0..4 {
            for step in [1, 3] {
                let order: Vec<&VersionedValue> =
                    (0..4).map(|index| all[(first + index * step) % 4]).collect();
                assert_eq!(merge_values(&order), expected);
            }
        }
    }

    #[test]
    fn the_checksum_tells_values_and_tombstones_apart() {
        let mut other = ordered_value(7);
        other.value = Some("x".into());
        let mut deleted = ordered_value(7);
        deleted.value = None;
        let sums = [ordered_value(7), other, deleted.clone()]
            .map(|stored| SiblingSet::from_value(stored).checksum());
        assert!(sums[0] != sums[1] && sums[1] != sums[2] && sums[0] != sums[2]);
        assert_eq!(
            SiblingSet::from_value(deleted.clone()).tombstone_if_only_sibling(),
            Some(&deleted)
        );
        assert_eq!(SiblingSet::from_value(ordered_value(7)).tombstone_if_only_sibling(), None);
    }
}

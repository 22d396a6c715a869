//! A replica's state for one key: the set of values that have not been superseded.
//!
//! With totally ordered versions the set holds at most the newest value. With version vectors,
//! concurrent writes are kept as siblings until a write that has seen them supersedes them. Merging
//! is commutative, associative and idempotent, so replicas that received the same writes in any
//! order hold the same set.

use crate::members::Text;
use crate::vector::Vector;
use crate::version::Version;

/// Maximum number of siblings per key. A put supersedes everything that a majority held when it
/// began, so siblings come only from concurrent puts. At the limit, a replica neither stores nor
/// acknowledges further siblings.
pub(super) const SIBLINGS_MAX: usize = 64;

/// A value with its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The version that the write's coordinator assigned.
    pub version: Version,
    /// The value; `None` for a tombstone, which marks the key as deleted.
    pub value: Option<Text>,
    /// The write's version vector, including the write itself; empty if versions are totally
    /// ordered.
    pub vector: Vector,
}

impl Stored {
    /// Returns whether this value equals or supersedes `other`.
    pub fn covers(&self, other: &Stored) -> bool {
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
pub struct Cell(Vec<Stored>);

impl Cell {
    pub(super) fn of(stored: Stored) -> Cell {
        Cell(vec![stored])
    }

    /// Returns whether the set holds neither a value nor a tombstone.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the siblings in ascending version order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Stored> {
        self.0.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the sibling with the highest version. No other sibling can supersede it, because a
    /// write's counter exceeds every counter that it has seen.
    pub fn newest(&self) -> Option<&Stored> {
        self.0.last()
    }

    /// Returns whether the set holds `stored` or a value that supersedes it.
    pub(super) fn covers(&self, stored: &Stored) -> bool {
        self.0.iter().any(|held| held.covers(stored))
    }

    /// Returns whether the set covers every sibling of `other`.
    pub(super) fn covers_all(&self, other: &Cell) -> bool {
        other.iter().all(|stored| self.covers(stored))
    }

    /// Inserts `stored` and removes the siblings that it supersedes. Returns false, without a
    /// change, if `stored` is already covered.
    pub(super) fn merge(&mut self, stored: Stored) -> bool {
        if self.covers(&stored) {
            return false;
        }
        self.0.retain(|held| !stored.covers(held));
        let place = self.0.partition_point(|held| held.version < stored.version);
        self.0.insert(place, stored);
        true
    }

    /// Merges every sibling of `other` into this set.
    pub(super) fn merge_all(&mut self, other: &Cell) {
        for stored in other.iter() {
            self.merge(stored.clone());
        }
    }

    /// Returns the siblings' versions in ascending order.
    pub(super) fn versions(&self) -> Vec<Version> {
        self.0.iter().map(|stored| stored.version.clone()).collect()
    }

    /// Returns the tombstone if it is the only sibling.
    pub(super) fn tombstone(&self) -> Option<&Stored> {
        match self.0.as_slice() {
            [only] if only.value.is_none() => Some(only),
            _ => None,
        }
    }

    /// Returns a CRC-32 of the versions and values, for digest reads.
    pub(super) fn checksum(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        for Stored { version, value, .. } in &self.0 {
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
        self.0.iter().map(Stored::byte_count).sum()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns a test value without a version vector.
    pub(in crate::quorum) fn plain(counter: u64) -> Stored {
        Stored {
            version: version(counter, "n1", counter),
            value: Some(counter.to_string().into()),
            vector: Vector::default(),
        }
    }

    fn version(counter: u64, node: &str, sequence: u64) -> Version {
        Version { counter, node: node.into(), incarnation: 1, sequence }
    }

    /// Returns a test value whose version vector covers `seen`.
    fn vectored(counter: u64, node: &str, sequence: u64, seen: &[&Stored]) -> Stored {
        let version = version(counter, node, sequence);
        let mut vector = Vector::default();
        seen.iter().for_each(|stored| vector.join(&stored.vector));
        vector.include(&version);
        Stored { version, value: Some(format!("{node}{sequence}").into()), vector }
    }

    fn cell(of: &[&Stored]) -> Cell {
        let mut cell = Cell::default();
        of.iter().for_each(|stored| {
            cell.merge((*stored).clone());
        });
        cell
    }

    #[test]
    fn of_ordered_versions_the_newest_stays() {
        assert_eq!(cell(&[&plain(2), &plain(7), &plain(5)]), Cell::of(plain(7)));
    }

    #[test]
    fn concurrent_writes_are_siblings_until_one_that_saw_both() {
        let a = vectored(1, "n1", 1, &[]);
        let b = vectored(1, "n2", 1, &[]);
        let c = vectored(2, "n3", 1, &[&a, &b]);
        assert_eq!(cell(&[&b, &a]).len(), 2);
        assert_eq!(cell(&[&a, &b, &c]), Cell::of(c.clone()));
        assert_eq!(cell(&[&c, &a]), Cell::of(c), "what was replaced does not come back");
    }

    #[test]
    fn merging_gives_the_same_in_every_order() {
        let a = vectored(1, "n1", 1, &[]);
        let b = vectored(1, "n2", 1, &[]);
        let c = vectored(2, "n1", 2, &[&a]);
        let d = vectored(3, "n3", 1, &[&b]);
        let all = [&a, &b, &c, &d];
        let expected = cell(&all);
        assert_eq!(expected.versions(), [c.version.clone(), d.version.clone()]);
        for first in 0..4 {
            for step in [1, 3] {
                let order: Vec<&Stored> =
                    (0..4).map(|place| all[(first + place * step) % 4]).collect();
                assert_eq!(cell(&order), expected);
            }
        }
    }

    #[test]
    fn the_checksum_tells_values_and_tombstones_apart() {
        let mut other = plain(7);
        other.value = Some("x".into());
        let mut deleted = plain(7);
        deleted.value = None;
        let sums = [plain(7), other, deleted.clone()].map(|stored| Cell::of(stored).checksum());
        assert!(sums[0] != sums[1] && sums[1] != sums[2] && sums[0] != sums[2]);
        assert_eq!(Cell::of(deleted.clone()).tombstone(), Some(&deleted));
        assert_eq!(Cell::of(plain(7)).tombstone(), None);
    }
}

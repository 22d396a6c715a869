//! Fits the user and group IDs of an image into the IDs that this process may use.
//!
//! An unprivileged user typically has 65,536 subordinate IDs, but images also use IDs such as
//! 1000660000. On disk, a free ID substitutes for each of these. The container then runs in a user
//! namespace that maps the image's ID to the substitute, so its programs see only the original.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The substitute on disk for each of an image's IDs that cannot be used directly.
pub(crate) type IdSubstitutes = BTreeMap<u32, u32>;

/// Each substitute adds up to two lines to an ID map, which must fit into one page.
const SUBSTITUTES_MAX: usize = 80;

/// Returns the ranges of IDs that a `uid_map` or `gid_map` defines inside its namespace.
pub(crate) fn parse_id_ranges(map: &str) -> Vec<Range<u32>> {
    let range = |line: &str| {
        let mut fields = line.split_whitespace().map(str::parse::<u32>);
        let (first, count) = (fields.next()?.ok()?, fields.nth(1)?.ok()?);
        Some(first..first.saturating_add(count))
    };
    map.lines().filter_map(range).collect()
}

/// Builds the `uid_map` or `gid_map` of a child namespace, given this process's `own_map`. It maps
/// each key of `substitutes` to its value, and all other available IDs to themselves.
pub(crate) fn child_id_map(own_map: &str, substitutes: &IdSubstitutes) -> String {
    let mut lines: Vec<(u32, u32, u32)> =
        substitutes.iter().map(|(&id, &substitute)| (id, substitute, 1)).collect();
    let gaps: BTreeSet<u32> = substitutes.keys().chain(substitutes.values()).copied().collect();
    // The kernel requires each line to lie within one line of the parent's map.
    for range in parse_id_ranges(own_map) {
        let mut first = range.start;
        for end in gaps.range(range.clone()).copied().chain([range.end]) {
            lines.extend((first < end).then(|| (first, first, end - first)));
            first = end.saturating_add(1);
        }
    }
    lines.iter().map(|(inside, outside, count)| format!("{inside} {outside} {count}\n")).collect()
}

/// Assigns an ID on disk to each ID of an image. Users and groups share one assignment.
pub(super) struct ImageIdAllocator {
    /// The IDs below this number are available, both for users and for groups.
    n_available: u32,
    /// The IDs on disk that stand for some ID of the image.
    taken: BTreeSet<u32>,
    substitutes: IdSubstitutes,
}

impl ImageIdAllocator {
    /// Creates an allocator for the IDs of this process's user namespace.
    pub(super) fn for_this_process() -> ImageIdAllocator {
        let n_contiguous = |path: &str| {
            let mut ranges = parse_id_ranges(&std::fs::read_to_string(path).unwrap_or_default());
            ranges.sort_by_key(|range| range.start);
            ranges.iter().fold(0, |end, range| if range.start == end { range.end } else { end })
        };
        let n_users = n_contiguous("/proc/self/uid_map");
        ImageIdAllocator::new(n_users.min(n_contiguous("/proc/self/gid_map")))
    }

    fn new(n_available: u32) -> ImageIdAllocator {
        let (taken, substitutes) = (BTreeSet::from([0]), IdSubstitutes::new());
        ImageIdAllocator { n_available, taken, substitutes }
    }

    /// Returns the ID on disk for the image's `id`, or `None` if no substitute is left.
    pub(super) fn id_on_disk(&mut self, id: u64) -> Option<u32> {
        // The highest value means "no ID" to the kernel.
        let id = u32::try_from(id).ok().filter(|id| *id != u32::MAX)?;
        if let Some(substitute) = self.substitutes.get(&id) {
            return Some(*substitute);
        }
        if id < self.n_available && !self.substitutes.values().any(|taken| *taken == id) {
            self.taken.insert(id);
            return Some(id);
        }
        if self.substitutes.len() == SUBSTITUTES_MAX {
            return None;
        }
        // Accounts cluster at both ends of the range. The choice depends on the ID, so that two
        // versions of an image agree on the owner of their data.
        let half = self.n_available / 2;
        let preferred = half + id.checked_rem(half - half / 4)?;
        let mut candidates = (preferred..self.n_available).chain(1..preferred);
        let substitute = candidates.find(|candidate| !self.taken.contains(candidate))?;
        self.taken.insert(substitute);
        self.substitutes.insert(id, substitute);
        Some(substitute)
    }

    /// Assigns IDs to the accounts that a container may switch to: those in the image's `USER`
    /// setting, `/etc/passwd` and `/etc/group`.
    pub(super) fn add_accounts(&mut self, user: &str, passwd: &str, group: &str) {
        let users = passwd.lines().flat_map(|line| line.split(':').skip(2).take(2));
        let groups = group.lines().filter_map(|line| line.split(':').nth(2));
        for id in user.split(':').chain(users).chain(groups).filter_map(|id| id.parse().ok()) {
            self.id_on_disk(id);
        }
    }

    pub(super) fn into_substitutes(self) -> IdSubstitutes {
        self.substitutes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_ids_are_mapped_to_themselves_range_by_range() {
        let identity = |own: &str| child_id_map(own, &IdSubstitutes::new());
        assert_eq!(identity("         0          0 4294967295\n"), "0 0 4294967295\n");
        assert_eq!(identity("0 1001 1\n1 100000 65536\n"), "0 0 1\n1 1 65536\n");
    }

    #[test]
    fn a_map_has_gaps_for_substituted_ids_and_their_substitutes() {
        let substitutes = IdSubstitutes::from([(100_001, 5), (5, 9)]);
        assert_eq!(
            child_id_map("0 1001 1\n1 100000 9\n", &substitutes),
            "5 9 1\n100001 5 1\n0 0 1\n1 1 4\n6 6 3\n"
        );
    }

    #[test]
    fn different_ids_of_an_image_never_share_an_id_on_disk() {
        let mut ids = ImageIdAllocator::new(65_537);
        let substitute = ids.id_on_disk(100_001).unwrap();
        let in_image = [0, 999, 65_534, 100_001, substitute.into(), 124_577, 1_000_660_000];
        let on_disk = in_image.map(|id| ids.id_on_disk(id).unwrap());
        assert_eq!(on_disk[..4], [0, 999, 65_534, substitute]);
        assert_eq!(BTreeSet::from(on_disk).len(), in_image.len());
        assert!(on_disk.iter().all(|id| *id < 65_537));
        assert_eq!(in_image.map(|id| ids.id_on_disk(id).unwrap()), on_disk);
        assert_eq!(ids.id_on_disk(u32::MAX.into()), None);
    }

    #[test]
    fn the_largest_map_fits_into_a_page() {
        let mut ids = ImageIdAllocator::new(65_537);
        let passwd: String =
            (0..500).map(|it| format!("u:x:{}:0::/:\n", 4_000_000_000_u32 + 97 * it)).collect();
        ids.add_accounts("100001:100002", &passwd, "");
        let substitutes = ids.into_substitutes();
        assert!(substitutes.contains_key(&100_001) && substitutes.contains_key(&100_002));
        assert!(child_id_map("0 1001 1\n1 100000 65536\n", &substitutes).len() < 4096);
    }
}

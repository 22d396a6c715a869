//! Places replicas on a consistent hash ring with virtual nodes (Karger et al. 1997; Dynamo, SOSP
//! 2007, §4.2).
//!
//! Each member owns `vnodes` points on a ring of 2^64 positions. A key's home replicas are the
//! first N distinct members clockwise from the key's hash. Adding or removing a member moves only
//! the keys on its own arcs: about K/n of K keys.
//!
//! With failure domains, the clockwise walk skips members whose domain already has a replica and
//! returns to them once every domain has one, as Cassandra's `NetworkTopologyStrategy` does with
//! racks. Replicas are thus spread as evenly as the domains' sizes allow.
//!
//! The hash function is part of the format, because all nodes, builds and machines must agree on
//! placement. It is defined here because std's hasher is seeded per process.

use crate::members::{MemberTable, NodeIndex, SharedStr};

/// Default number of virtual nodes per member. A member's share of the keys has a standard
/// deviation of about `1/sqrt(vnodes)`, or 6 % at 256. Getting 1.3 times the fair share is then
/// five standard deviations away, against two at 64.
pub const VNODES_DEFAULT: u16 = 256;

/// The consistent hash ring of a cluster, determined by its members and `vnodes`.
#[derive(Clone, Debug)]
pub struct HashRing {
    /// Pairs of ring position and owner, in ascending order; ties are broken by owner.
    points: Vec<(u64, NodeIndex)>,
    n_members: usize,
    /// Failure domain number of each member; empty if no domains are configured.
    domains: Vec<usize>,
}

impl HashRing {
    /// Builds a ring with `vnodes` points per member, and at least one.
    pub fn new(members: &MemberTable, vnodes: u16) -> HashRing {
        let mut points = Vec::with_capacity(members.count() * usize::from(vnodes.max(1)));
        for index in members.indices() {
            for vnode in 0..vnodes.max(1) {
                points.push((
                    stable_hash(format!("{}#{vnode}", members.name(index)).as_bytes()),
                    index,
                ));
            }
        }
        points.sort_unstable();
        HashRing { points, n_members: members.count(), domains: Vec::new() }
    }

    /// Assigns a failure domain to each member, in member order. An empty list means no domains.
    ///
    /// # Panics
    /// Panics if `domains` is not empty and its length differs from the number of members.
    #[must_use]
    pub fn with_failure_domains(self, domains: &[SharedStr]) -> HashRing {
        assert!(
            domains.is_empty() || domains.len() == self.n_members,
            "either every member or no member must have a failure domain"
        );
        let number = |domain: &SharedStr| {
            domains
                .iter()
                .position(|first| first == domain)
                .expect("the domain comes from this list")
        };
        HashRing { domains: domains.iter().map(number).collect(), ..self }
    }

    /// Returns the `n` members that store `key`: the first distinct ones clockwise on the ring, or
    /// all members if there are fewer. If there are failure domains, each gets one replica before
    /// any gets a second.
    pub fn home_replicas(&self, key: &str, n: usize) -> Vec<NodeIndex> {
        let n_replicas = n.min(self.n_members);
        let mut homes = Vec::with_capacity(n_replicas);
        let mut skipped = Vec::new();
        for owner in self.owners_clockwise(key) {
            if homes.len() == n_replicas || homes.len() + skipped.len() == self.n_members {
                break;
            }
            if homes.contains(&owner) || skipped.contains(&owner) {
                continue;
            }
            if self.count_in_same_failure_domain(owner, &homes) == 0 {
                homes.push(owner);
            } else {
                skipped.push(owner);
            }
        }
        // Every domain has a replica. Each pass adds one more to each domain with members left.
        for pass in 1..=n_replicas {
            skipped.retain(|owner| {
                let is_due = homes.len() < n_replicas
                    && self.count_in_same_failure_domain(*owner, &homes) == pass;
                if is_due {
                    homes.push(*owner);
                }
                !is_due
            });
        }
        homes
    }

    /// Walks clockwise around the ring, starting at the hash of `key`, and yields the member that
    /// owns each virtual node. A member may appear several times.
    fn owners_clockwise(&self, key: &str) -> impl Iterator<Item = NodeIndex> + '_ {
        let start = self.points.partition_point(|(point, _)| *point < stable_hash(key.as_bytes()));
        let (before, after) = self.points.split_at(start);
        after.iter().chain(before).map(|(_, owner)| *owner)
    }

    /// Counts the `replicas` in the same failure domain as `member`; 0 if there are no domains.
    fn count_in_same_failure_domain(&self, member: NodeIndex, replicas: &[NodeIndex]) -> usize {
        let domain = |member: &NodeIndex| self.domains.get(usize::from(member.0));
        let own = domain(&member);
        replicas.iter().filter(|home| own.is_some() && domain(home) == own).count()
    }
}

/// Hashes with 64-bit FNV-1a followed by the MurmurHash3 finaliser. FNV alone leaves the high bits
/// of short, similar names nearly equal, and those bits order the ring.
pub fn stable_hash(bytes: &[u8]) -> u64 {
    let fnv = bytes.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let mut mixed = fnv;
    mixed = (mixed ^ (mixed >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    mixed = (mixed ^ (mixed >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    mixed ^ (mixed >> 33)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: usize = 8_000;

    fn node_names(count: usize) -> Vec<String> {
        (1..=count).map(|number| format!("n{number}")).collect()
    }

    fn members(names: &[String]) -> MemberTable {
        MemberTable::new(names.iter().map(String::as_str)).unwrap()
    }

    /// Counts the (key, replica) pairs that exist with the members `after` but not with `before`.
    fn count_moved_replicas(before: &[String], after: &[String], n: usize) -> usize {
        let (old, new) = (members(before), members(after));
        let (old_ring, new_ring) =
            (HashRing::new(&old, VNODES_DEFAULT), HashRing::new(&new, VNODES_DEFAULT));
        (0..KEYS)
            .map(|number| {
                let key = format!("k{number}");
                let had: Vec<_> = old_ring
                    .home_replicas(&key, n)
                    .iter()
                    .map(|home| old.name(*home).clone())
                    .collect();
                new_ring
                    .home_replicas(&key, n)
                    .iter()
                    .filter(|home| !had.contains(new.name(**home)))
                    .count()
            })
            .sum()
    }

    #[test]
    fn adding_or_removing_a_member_moves_at_most_30_percent_over_its_share() {
        for count in 2..=12 {
            for n in [1, 3] {
                if n > count {
                    continue;
                }
                let before = node_names(count);
                let more = count_moved_replicas(&before, &node_names(count + 1), n);
                let fair = KEYS * n / (count + 1);
                assert!(
                    more * 10 <= fair * 13,
                    "{count} members and one more, N={n}: {more} moved, fair {fair}"
                );
                for gone in 0..count {
                    let mut after = before.clone();
                    after.remove(gone);
                    let less = count_moved_replicas(&before, &after, n.min(after.len()));
                    let fair = KEYS * n / count;
                    assert!(
                        less * 10 <= fair * 13,
                        "{count} members without number {gone}, N={n}: {less} moved, fair {fair}"
                    );
                }
            }
        }
    }

    #[test]
    fn homes_are_distinct_and_only_the_lost_member_is_replaced() {
        let (five, four) = (node_names(5), node_names(4));
        let (all, fewer) = (members(&five), members(&four));
        let (ring, smaller) = (HashRing::new(&all, 64), HashRing::new(&fewer, 64));
        for number in 0..2000 {
            let key = format!("key-{number}");
            let homes = ring.home_replicas(&key, 3);
            assert_eq!(homes.len(), 3);
            assert!(homes[0] != homes[1] && homes[1] != homes[2] && homes[0] != homes[2]);
            let kept: Vec<_> = homes
                .iter()
                .map(|home| all.name(*home))
                .filter(|name| name.as_ref() != "n5")
                .collect();
            let now: Vec<_> = smaller
                .home_replicas(&key, 3)
                .iter()
                .map(|home| fewer.name(*home).clone())
                .collect();
            assert!(
                kept.iter().all(|name| now.contains(name)),
                "{key} lost a home that is still there"
            );
        }
    }

    /// Returns a rack name for each domain number.
    fn rack_names(numbers: &[usize]) -> Vec<SharedStr> {
        numbers.iter().map(|number| format!("rack{number}").into()).collect()
    }

    #[test]
    fn replicas_are_spread_evenly_over_failure_domains() {
        // Enumerate every assignment of six members to at most four domains.
        for layout in 0..4usize.pow(6) {
            let numbers: Vec<usize> =
                (0..6).map(|member| layout / 4usize.pow(member) % 4).collect();
            let ring = HashRing::new(&members(&node_names(6)), 8)
                .with_failure_domains(&rack_names(&numbers));
            let sizes: Vec<usize> =
                (0..4).map(|domain| numbers.iter().filter(|own| **own == domain).count()).collect();
            for (key, n) in (0..5).flat_map(|key| (1..=6).map(move |n| (format!("k{key}"), n))) {
                let homes = ring.home_replicas(&key, n);
                let mut distinct = homes.clone();
                distinct.sort_unstable();
                distinct.dedup();
                assert_eq!(distinct.len(), n, "{numbers:?} {key} {homes:?}");
                let held = |domain: usize| {
                    homes.iter().filter(|home| numbers[usize::from(home.0)] == domain).count()
                };
                for (one, other) in (0..4).flat_map(|one| (0..4).map(move |other| (one, other))) {
                    assert!(
                        held(one) <= held(other) + 1 || held(other) == sizes[other],
                        "{numbers:?} {key}, N={n}: {homes:?}"
                    );
                }
                let n_domains = sizes.iter().filter(|size| **size > 0).count();
                assert_eq!((0..4).filter(|domain| held(*domain) > 0).count(), n.min(n_domains));
            }
        }
    }

    #[test]
    fn one_shared_domain_or_all_distinct_domains_leave_placement_unchanged() {
        let (plain, all) = (HashRing::new(&members(&node_names(5)), 16), rack_names(&[0; 5]));
        let together = plain.clone().with_failure_domains(&all);
        let apart = plain.clone().with_failure_domains(&rack_names(&[0, 1, 2, 3, 4]));
        for (key, n) in (0..200).flat_map(|key| (1..=5).map(move |n| (format!("k{key}"), n))) {
            let homes = plain.home_replicas(&key, n);
            assert_eq!(
                (together.home_replicas(&key, n), apart.home_replicas(&key, n)),
                (homes.clone(), homes)
            );
        }
    }

    #[test]
    fn the_first_of_each_domain_clockwise_is_taken() {
        let ring = HashRing::new(&members(&node_names(6)), 16);
        let racks = [0, 0, 1, 1, 2, 2];
        let spread = ring.clone().with_failure_domains(&rack_names(&racks));
        for key in (0..500).map(|key| format!("k{key}")) {
            let mut seen = Vec::new();
            let first_of_each: Vec<NodeIndex> = ring
                .home_replicas(&key, 6)
                .into_iter()
                .filter(|home| {
                    let rack = racks[usize::from(home.0)];
                    let is_first = !seen.contains(&rack);
                    seen.push(rack);
                    is_first
                })
                .collect();
            assert_eq!(spread.home_replicas(&key, 3), first_of_each);
        }
    }

    #[test]
    fn more_homes_than_members_gives_all_members() {
        assert_eq!(HashRing::new(&members(&node_names(2)), 8).home_replicas("k", 5).len(), 2);
    }

    #[test]
    fn the_hash_matches_its_reference_values() {
        // Recomputed by a separate Python program from the definition in the doc comment.
        assert_eq!(stable_hash(b""), 0xefd0_1f60_ba99_2926);
        assert_eq!(stable_hash(b"k1"), 0x4a2b_30eb_9896_2955);
    }
}

//! Computes how many key replicas move when a node joins or leaves the quorum store's hash ring.
//! The ideal is one node's share.

use serde::Serialize;
use squall_node::members::{MemberTable, SharedStr};
use squall_node::ring::{HashRing, VNODES_DEFAULT};

const N_SAMPLE_KEYS: usize = 10_000;

/// The fraction of the stored data that moves between nodes when one node joins or leaves the hash
/// ring.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct KeyMovement {
    /// Number of nodes before the change.
    pub(crate) nodes: u32,
    pub(crate) joins: f64,
    pub(crate) leaves: f64,
}

impl KeyMovement {
    /// Returns the smallest fractions of the data that must move when a node joins and when one
    /// leaves. With n nodes, they are 1/(n + 1) and 1/n.
    pub(crate) fn optimal_moved_fractions(&self) -> (f64, f64) {
        (1.0 / f64::from(self.nodes + 1), 1.0 / f64::from(self.nodes))
    }
}

/// Measures the fraction of the data that moves when a node joins or leaves, using the quorum
/// store's own hash ring. Returns `None` if too few nodes would remain for `n_replicas` copies.
pub(crate) fn measure_key_movement(n_nodes: u32, n_replicas: u32) -> Option<KeyMovement> {
    let homes = |count: u32| {
        let names: Vec<String> = (1..=count).map(|number| format!("n{number}")).collect();
        let members = MemberTable::new(names.iter().map(String::as_str)).ok()?;
        let ring = HashRing::new(&members, VNODES_DEFAULT);
        let homes = |key: usize| {
            let homes = ring.home_replicas(&format!("k{key}"), n_replicas as usize);
            homes.into_iter().map(|home| members.name(home).clone()).collect()
        };
        Some((0..N_SAMPLE_KEYS).map(homes).collect::<Vec<Vec<_>>>())
    };
    if n_nodes <= n_replicas {
        return None;
    }
    let (fewer, now, more) = (homes(n_nodes - 1)?, homes(n_nodes)?, homes(n_nodes + 1)?);
    let share = |before: &[Vec<SharedStr>], after: &[Vec<SharedStr>]| {
        let new = |(before, after): (&Vec<SharedStr>, &Vec<SharedStr>)| {
            after.iter().filter(|home| !before.contains(home)).count()
        };
        before.iter().zip(after).map(new).sum::<usize>() as f64
            / (N_SAMPLE_KEYS * n_replicas as usize) as f64
    };
    Some(KeyMovement { nodes: n_nodes, joins: share(&now, &more), leaves: share(&now, &fewer) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_movement_is_close_to_the_ideal() {
        let moved = measure_key_movement(5, 3).unwrap();
        let (join, leave) = moved.optimal_moved_fractions();
        assert!((join * 0.8..join * 1.3).contains(&moved.joins), "{moved:?}");
        assert!((leave * 0.8..leave * 1.3).contains(&moved.leaves), "{moved:?}");
        assert_eq!(measure_key_movement(3, 3), None);
    }
}

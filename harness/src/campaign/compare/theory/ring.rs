//! Computes how many key replicas move when a node joins or leaves the quorum store's hash ring.
//! The ideal is one node's share.

use serde::Serialize;
use squall_node::members::{Members, Text};
use squall_node::ring::{Ring, VNODES_DEFAULT};

const KEYS: usize = 10_000;

/// The shares of key replicas that move to another node when a node joins or leaves.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct Moved {
    /// Number of nodes before the change.
    pub(crate) nodes: u32,
    pub(crate) joins: f64,
    pub(crate) leaves: f64,
}

impl Moved {
    /// Returns the minimum possible movement, one node's share, for a join and for a leave.
    pub(crate) fn at_best(&self) -> (f64, f64) {
        (1.0 / f64::from(self.nodes + 1), 1.0 / f64::from(self.nodes))
    }
}

/// Measures movement on the store's real ring with `n` replicas per key. Returns `None` if there
/// are too few nodes for one to leave.
pub(crate) fn moved_keys(nodes: u32, n: u32) -> Option<Moved> {
    let homes = |count: u32| {
        let names: Vec<String> = (1..=count).map(|number| format!("n{number}")).collect();
        let members = Members::new(names.iter().map(String::as_str)).ok()?;
        let ring = Ring::new(&members, VNODES_DEFAULT);
        let homes = |key: usize| {
            let homes = ring.homes(&format!("k{key}"), n as usize);
            homes.into_iter().map(|home| members.name(home).clone()).collect()
        };
        Some((0..KEYS).map(homes).collect::<Vec<Vec<_>>>())
    };
    if nodes <= n {
        return None;
    }
    let (fewer, now, more) = (homes(nodes - 1)?, homes(nodes)?, homes(nodes + 1)?);
    let share = |before: &[Vec<Text>], after: &[Vec<Text>]| {
        let new = |(before, after): (&Vec<Text>, &Vec<Text>)| {
            after.iter().filter(|home| !before.contains(home)).count()
        };
        before.iter().zip(after).map(new).sum::<usize>() as f64 / (KEYS * n as usize) as f64
    };
    Some(Moved { nodes, joins: share(&now, &more), leaves: share(&now, &fewer) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn little_more_than_one_share_moves() {
        let moved = moved_keys(5, 3).unwrap();
        let (join, leave) = moved.at_best();
        assert!((join * 0.8..join * 1.3).contains(&moved.joins), "{moved:?}");
        assert!((leave * 0.8..leave * 1.3).contains(&moved.leaves), "{moved:?}");
        assert_eq!(moved_keys(3, 3), None);
    }
}

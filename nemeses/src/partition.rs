//! Computes the directed links that each partition shape cuts.
//!
//! The functions are pure. Only links between nodes are cut; clients can still reach every node.

use std::collections::BTreeSet;

use crate::ordered::CollectByInsertion;

/// A set of cut links (from, to): packets from `from` do not reach `to`.
pub type NodeCuts = BTreeSet<(String, String)>;

/// Returns the cuts that separate the first half of `order` (rounded down) from the rest.
#[must_use]
pub fn halves(order: &[String]) -> NodeCuts {
    let (few, many) = order.split_at(order.len() / 2);
    cut_both_directions(few, many)
}

/// Returns the links to cut for Jepsen's `majorities-ring` partition: every node reaches a
/// majority, but no two nodes reach the same one. The nodes form a ring in `order`, and each
/// reaches only its nearest neighbours.
///
/// With 3, 7, 11, … nodes, a bare majority is impossible: an odd number of nodes cannot each have
/// an odd number of neighbours. Three nodes form a line instead, and in larger clusters each node
/// reaches one extra node. With fewer than three nodes, nothing is cut.
#[must_use]
pub fn majorities_ring(order: &[String]) -> NodeCuts {
    let n = order.len();
    if n < 3 {
        return NodeCuts::new();
    }
    if n == 3 {
        return cut_both_directions(&order[..1], &order[2..]);
    }
    let n_neighbours = n / 2;
    let (reach, opposite) = match (n_neighbours % 2 == 1, n.is_multiple_of(2)) {
        (false, _) => (n_neighbours / 2, false),
        (true, true) => (n_neighbours / 2, true),
        (true, false) => (n_neighbours.div_ceil(2), false),
    };
    let sees = |a: usize, b: usize| {
        let apart = a.abs_diff(b);
        apart.min(n - apart) <= reach || (opposite && apart == n / 2)
    };
    distinct_index_pairs(order)
        .filter(|&(a, b)| !sees(a, b))
        .map(|(a, b)| (order[a].clone(), order[b].clone()))
        .collect_btree()
}

/// Returns the cuts between two halves that both still reach the first node of `order`, the bridge.
#[must_use]
pub fn bridge(order: &[String]) -> NodeCuts {
    order.split_first().map(|(_, rest)| halves(rest)).unwrap_or_default()
}

/// Returns the cuts that drop packets from the `muted` nodes to all others, but not the reverse.
#[must_use]
pub fn one_way(muted: &[String], nodes: &[String]) -> NodeCuts {
    let (silent, others): (Vec<String>, Vec<String>) =
        nodes.iter().cloned().partition(|node| muted.contains(node));
    cut_one_direction(&silent, &others)
}

/// Returns the cuts that isolate `node` from all other nodes, in both directions.
#[must_use]
pub fn isolate(node: &str, nodes: &[String]) -> NodeCuts {
    let others: Vec<String> = nodes.iter().filter(|other| *other != node).cloned().collect();
    cut_both_directions(&[node.to_string()], &others)
}

/// Returns the links to cut so that `coordinator` cannot reach a majority of `replicas`, in either
/// direction. It still reaches the remaining replicas, so requests with too small a quorum still
/// succeed.
#[must_use]
pub fn cut_coordinator(coordinator: &str, replicas: &[String]) -> NodeCuts {
    let n_majority = replicas.len() / 2 + 1;
    let lost: Vec<String> = replicas
        .iter()
        .filter(|replica| *replica != coordinator)
        .take(n_majority)
        .cloned()
        .collect();
    cut_both_directions(&[coordinator.to_string()], &lost)
}

fn cut_both_directions(left: &[String], right: &[String]) -> NodeCuts {
    let mut cuts = cut_one_direction(left, right);
    cuts.extend(cut_one_direction(right, left));
    cuts
}

fn cut_one_direction(from: &[String], to: &[String]) -> NodeCuts {
    from.iter().flat_map(|from| to.iter().map(move |to| (from.clone(), to.clone()))).collect_btree()
}

fn distinct_index_pairs(nodes: &[String]) -> impl Iterator<Item = (usize, usize)> {
    let n = nodes.len();
    (0..n).flat_map(move |a| (0..n).map(move |b| (a, b))).filter(|(a, b)| a != b)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(n: usize) -> Vec<String> {
        (1..=n).map(|number| format!("n{number}")).collect()
    }

    /// Renders one line per sender: `#` for itself, `.` for a working link, `x` for a cut.
    fn render_matrix(order: &[String], cuts: &NodeCuts) -> String {
        let cell = |from: &String, to: &String| match cuts.contains(&(from.clone(), to.clone())) {
            _ if from == to => '#',
            true => 'x',
            false => '.',
        };
        order
            .iter()
            .map(|from| order.iter().map(|to| cell(from, to)).collect::<String>())
            .collect::<Vec<_>>()
            .join("\n")
    }

    fn reachable_from(node: &str, order: &[String], cuts: &NodeCuts) -> BTreeSet<String> {
        let sees = |other: &&String| {
            *other == node || !cuts.contains(&(node.to_string(), (*other).clone()))
        };
        order.iter().filter(sees).cloned().collect()
    }

    fn is_symmetric(cuts: &NodeCuts) -> bool {
        cuts.iter().all(|(from, to)| cuts.contains(&(to.clone(), from.clone())))
    }

    #[test]
    fn halves_of_five_are_two_and_three() {
        insta::assert_snapshot!(render_matrix(&nodes(5), &halves(&nodes(5))), @r"
        #.xxx
        .#xxx
        xx#..
        xx.#.
        xx..#
        ");
    }

    #[test]
    fn a_ring_of_five_sees_both_neighbours() {
        insta::assert_snapshot!(render_matrix(&nodes(5), &majorities_ring(&nodes(5))), @r"
        #.xx.
        .#.xx
        x.#.x
        xx.#.
        .xx.#
        ");
    }

    #[test]
    fn a_ring_of_three_is_a_line() {
        insta::assert_snapshot!(render_matrix(&nodes(3), &majorities_ring(&nodes(3))), @r"
        #.x
        .#.
        x.#
        ");
    }

    #[test]
    fn a_bridge_of_five_sees_both_halves() {
        insta::assert_snapshot!(render_matrix(&nodes(5), &bridge(&nodes(5))), @r"
        #....
        .#.xx
        ..#xx
        .xx#.
        .xx.#
        ");
    }

    #[test]
    fn a_muted_node_hears_everybody() {
        insta::assert_snapshot!(render_matrix(&nodes(5), &one_way(&nodes(5)[1..3], &nodes(5))), @r"
        #....
        x#.xx
        x.#xx
        ...#.
        ....#
        ");
    }

    #[test]
    fn an_isolated_node_sees_nobody() {
        insta::assert_snapshot!(render_matrix(&nodes(5), &isolate("n2", &nodes(5))), @r"
        #x...
        x#xxx
        .x#..
        .x.#.
        .x..#
        ");
    }

    #[test]
    fn a_coordinator_loses_a_majority_of_the_replicas() {
        let replicas = &nodes(5)[1..4];
        // A coordinator that is not a replica loses two of the three replicas.
        insta::assert_snapshot!(render_matrix(&nodes(5), &cut_coordinator("n5", replicas)), @r"
        #....
        .#..x
        ..#.x
        ...#.
        .xx.#
        ");
        // A coordinator that is a replica loses the other two.
        insta::assert_snapshot!(render_matrix(&nodes(5), &cut_coordinator("n3", replicas)), @r"
        #....
        .#x..
        .x#x.
        ..x#.
        ....#
        ");
    }

    #[test]
    fn every_ring_gives_every_node_a_majority_and_no_two_the_same() {
        for n in 3..=31 {
            let order = nodes(n);
            let cuts = majorities_ring(&order);
            assert!(is_symmetric(&cuts), "{n}");
            let seen: BTreeSet<_> =
                order.iter().map(|node| reachable_from(node, &order, &cuts)).collect();
            assert_eq!(seen.len(), n, "two of {n} nodes see the same set");
            let exact = n / 2 + 1;
            let spare = usize::from(n % 4 == 3);
            assert!(
                seen.iter().all(|set| (exact..=exact + spare).contains(&set.len())),
                "{n}: {seen:?}"
            );
        }
    }

    #[test]
    fn no_shape_cuts_a_node_from_itself_or_unknown_nodes() {
        for n in 0..=9 {
            let order = nodes(n);
            let first = order.first().map_or("n1", String::as_str);
            let shapes = [
                halves(&order),
                majorities_ring(&order),
                bridge(&order),
                isolate(first, &order),
                cut_coordinator(first, &order),
                one_way(&order[..n / 3], &order),
            ];
            for cuts in &shapes {
                assert!(cuts.iter().all(|(from, to)| from != to));
                assert!(
                    cuts.iter().all(|(from, to)| order.contains(from) && order.contains(to))
                        || n == 0
                );
            }
            assert!(shapes[..5].iter().all(is_symmetric));
        }
    }
}

//! Finds the partition shapes that cut exactly the given links.

use squall_nemeses::TargetChoice;
use squall_nemeses::fault::partition::PartitionShape;
use squall_nemeses::partition::{self, NodeCuts};

/// Returns shapes whose cuts add up to `cuts`, each with its exact targets if it needs any.
pub(super) fn shapes_for(cuts: &NodeCuts, nodes: &[String]) -> Vec<(PartitionShape, Vec<String>)> {
    if let Some(shape) = nodes.iter().find_map(|node| named_shape(cuts, nodes, node)) {
        return vec![(shape, Vec::new())];
    }
    let deaf_to = |sender: &String| {
        Vec::from_iter(cuts.iter().filter(|it| it.0 == *sender).map(|it| it.1.clone()))
    };
    let mut shapes = Vec::new();
    for receivers in nodes.iter().map(deaf_to).filter(|it| !it.is_empty()) {
        let muted = nodes.iter().filter(|it| deaf_to(it) == receivers).cloned().collect();
        let shape = (PartitionShape::OneWay { muted }, receivers);
        if !shapes.contains(&shape) {
            shapes.push(shape);
        }
    }
    shapes
}

/// Returns a single shape with these cuts, in which `first` is on the smaller side.
fn named_shape(cuts: &NodeCuts, nodes: &[String], first: &String) -> Option<PartitionShape> {
    let is_cut = |from: &String, to: &String| cuts.contains(&(from.clone(), to.clone()));
    if partition::isolate(first, nodes) == *cuts {
        return Some(PartitionShape::IsolateOne { target: TargetChoice::Node(first.clone()) });
    }
    let mut order = nodes.to_vec();
    order.sort_by_key(|node| (cuts.iter().any(|it| it.0 == *node), is_cut(first, node)));
    if partition::halves(&order) == *cuts {
        return Some(PartitionShape::Halves { order });
    }
    if partition::bridge(&order) == *cuts {
        return Some(PartitionShape::Bridge { order });
    }
    let mut order = vec![first.clone()];
    while let Some(next) =
        nodes.iter().find(|it| !order.contains(it) && !is_cut(&order[order.len() - 1], it))
    {
        order.push(next.clone());
    }
    let is_ring = order.len() == nodes.len() && partition::majorities_ring(&order) == *cuts;
    is_ring.then_some(PartitionShape::MajoritiesRing { order })
}

//! Reads from a fault's receipt what it did to which nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use crate::stored;

/// What one fault did. A name is that of a node (`n1`) or of one of its programs (`n1/etcd`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FaultEffect<'a> {
    /// The nodes at which it was aimed. Most partitions have none.
    pub targets: Vec<&'a str>,
    /// What it killed.
    pub down: Vec<&'a str>,
    /// What it paused.
    pub paused: Vec<&'a str>,
    /// The directed links that it cut.
    pub cuts: Vec<(&'a str, &'a str)>,
    /// Whether `down`, `paused` and `cuts` are all that it did.
    pub is_complete: bool,
    /// Whether the receipt has more than the targets.
    pub has_state: bool,
    mentioned: BTreeSet<&'a str>,
}

impl<'a> FaultEffect<'a> {
    /// Reads the `resolved` field of an `applied` event.
    pub fn from_json(receipt: &'a Value) -> FaultEffect<'a> {
        let mut effect = FaultEffect::default();

        let resolved = stored::resolved_part(receipt);
        effect.targets = stored::targets(resolved);
        effect.has_state = resolved["state"].is_object();
        effect.is_complete = effect.has_state;
        for (field, value) in resolved["state"].as_object().into_iter().flatten() {
            effect.is_complete &= match field.as_str() {
                "down" => read_list(value, &mut effect.down),
                "paused" => read_list(value, &mut effect.paused),
                "cuts" => read_list(value, &mut effect.cuts),
                _ => false,
            };
        }
        collect_names(resolved.get("state").unwrap_or(resolved), &mut effect.mentioned);
        effect
    }

    /// Returns whether the fault was aimed at `node`.
    pub fn is_aimed_at(&self, node: &str) -> bool {
        self.targets.iter().any(|target| node_of(target) == node)
    }

    /// Returns whether the fault changed anything for `node`, if only one of its links.
    pub fn affects(&self, node: &str) -> bool {
        self.is_aimed_at(node) || self.mentioned.contains(node)
    }

    /// Returns whether `node` is a target or, if there are none, is affected.
    pub fn is_on(&self, node: &str) -> bool {
        self.is_aimed_at(node) || self.stops(node) || self.targets.is_empty() && self.affects(node)
    }

    /// Returns whether the fault killed or paused `node`, or one of its programs.
    pub fn stops(&self, node: &str) -> bool {
        self.down.iter().chain(&self.paused).any(|process| node_of(process) == node)
    }

    /// Returns whether the fault stopped `node`, or cut it off from most of its `peers`.
    pub fn disables(&self, node: &str, peers: &[String]) -> bool {
        let is_cut =
            |peer: &&String| self.cuts.contains(&(node, peer)) || self.cuts.contains(&(peer, node));
        let is_cut_off = if self.targets.is_empty() {
            2 * peers.iter().filter(is_cut).count() >= peers.len()
        } else {
            self.is_aimed_at(node)
        };
        self.stops(node) || !self.cuts.is_empty() && is_cut_off
    }

    /// Returns the targets or, if there are none, the nodes that lost the most links.
    pub fn victims(&self) -> Vec<&'a str> {
        if !self.targets.is_empty() {
            return self.targets.clone();
        }
        let mut n_cuts: BTreeMap<&str, usize> = BTreeMap::new();
        for node in self.cuts.iter().flat_map(|(from, to)| [from, to]) {
            *n_cuts.entry(node).or_default() += 1;
        }
        let most = n_cuts.values().max().copied();
        n_cuts.retain(|_, count| Some(*count) == most);
        n_cuts.into_keys().collect()
    }
}

/// Returns whether `value` could be read.
fn read_list<'a, T: Deserialize<'a>>(value: &'a Value, list: &mut Vec<T>) -> bool {
    let Ok(items) = Vec::deserialize(value) else { return false };
    *list = items;
    true
}

fn collect_names<'a>(value: &'a Value, names: &mut BTreeSet<&'a str>) {
    match value {
        Value::String(text) => names.extend([node_of(text)]),
        Value::Array(items) => items.iter().for_each(|item| collect_names(item, names)),
        Value::Object(fields) => {
            names.extend(fields.keys().map(String::as_str));
            fields.values().for_each(|field| collect_names(field, names));
        }
        _ => {}
    }
}

/// Returns the node of `process`, which is a node (`n1`) or one of its programs (`n1/etcd`).
pub fn node_of(process: &str) -> &str {
    process.split_once('/').map_or(process, |(node, _)| node)
}

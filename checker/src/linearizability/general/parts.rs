//! Splits a history into independent parts. Each part is one object, or several that an operation
//! spans.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::problem::{Item, meaning};
use crate::history::History;
use crate::history::interval::interval;
use crate::history::operation::{KeyId, Operation};
use crate::model::{Call, Foreign, Model, Touches, Value};

/// The operations of one independent part of a history.
pub(super) struct Part<Op> {
    /// The key of the part's first operation.
    pub(super) key: Option<KeyId>,
    /// Display name: the part's keys, or `key/element` for one member of an object.
    pub(super) name: String,
    /// Indices of all the part's operations, whatever their outcome.
    pub(super) places: Vec<u32>,
    /// The operations that are relevant to the model, with their intervals.
    pub(super) items: Vec<(Item, Op)>,
    /// Index of the first operation that the model does not support.
    pub(super) foreign: Option<u32>,
}

impl<Op> Part<Op> {
    fn take(&mut self, history: &History, place: u32, op: Result<Option<Op>, Foreign>) {
        match op {
            Ok(Some(op)) => {
                let (invoked_ns, returned_ns) =
                    interval(history, &history.operations[place as usize]);
                let item = Item { place, invoked_ns, returned_ns, class: 0 };
                self.items.push((item, op));
            }
            Ok(None) => {}
            Err(Foreign) => self.foreign = self.foreign.or(Some(place)),
        }
    }
}

/// Builds the part for the operations at `indices`, which must all touch only `key`.
pub(super) fn of_key<M: Model>(
    history: &History,
    model: &M,
    key: Option<KeyId>,
    places: &[u32],
) -> Part<M::Op> {
    let mut part = Part {
        key,
        name: String::new(),
        places: places.to_vec(),
        items: Vec::new(),
        foreign: None,
    };
    for &place in places {
        let call = Call::of(history, &history.operations[place as usize]);
        part.take(history, place, meaning(model, &call));
    }
    if !part.items.is_empty() || part.foreign.is_some() {
        part.name =
            key.and_then(|key| history.keys.get(key.index())).unwrap_or_default().to_owned();
    }
    part
}

/// Splits a history by the objects that its operations touch. Parts are ordered by first operation.
pub(super) fn split<M: Model>(history: &History, model: &M) -> Vec<Part<M::Op>> {
    let mut nodes = Nodes::of(history);
    let mut read = Vec::with_capacity(history.operations.len());
    for operation in &history.operations {
        let call = Call::of(history, operation);
        let op = meaning(model, &call);
        let node = match (&op, model.touches(&call)) {
            // An irrelevant operation joins no objects.
            (Ok(None), _) => nodes.object(operation),
            // An unsupported operation may have changed its whole object, or any object if it has
            // no key.
            (Err(_), touches) => {
                nodes.touches_any |= operation.key.is_none() || touches == Touches::Any;
                nodes.whole(operation)
            }
            (_, Touches::Any) => {
                nodes.touches_any = true;
                nodes.whole(operation)
            }
            (_, Touches::Key) => nodes.whole(operation),
            (_, Touches::Member(value)) => nodes.member(operation, value),
            (_, Touches::Keys(names)) => nodes.joined(history, operation, &names),
        };
        read.push((node, op));
    }
    nodes.join_members();
    let mut parts: Vec<Part<M::Op>> = Vec::new();
    let mut places: FxHashMap<u32, usize> = FxHashMap::default();
    for (place, (operation, (node, op))) in (0..).zip(history.operations.iter().zip(read)) {
        let root = nodes.root(node);
        let part = *places.entry(root).or_insert_with(|| {
            parts.push(Part {
                key: operation.key,
                name: String::new(),
                places: Vec::new(),
                items: Vec::new(),
                foreign: None,
            });
            parts.len() - 1
        });
        let part = &mut parts[part];
        part.places.push(place);
        part.take(history, place, op);
    }
    name(&mut parts, &places, &mut nodes, history);
    // An object whose elements are checked separately has only irrelevant operations left, so drop
    // it.
    let split = |part: &Part<M::Op>| {
        part.items.is_empty() && part.foreign.is_none() && nodes.has_members(part.key)
    };
    parts.retain(|part| !split(part));
    parts
}

/// Maximum number of keys listed in a part's name.
const NAMES_MAX: usize = 10;

fn name<Op>(
    parts: &mut [Part<Op>],
    places: &FxHashMap<u32, usize>,
    nodes: &mut Nodes,
    history: &History,
) {
    let mut names: Vec<Vec<String>> = vec![Vec::new(); parts.len()];
    let named: Vec<(String, u32)> = nodes.names(history);
    for (name, node) in named {
        if let Some(&part) = places.get(&nodes.root(node)) {
            names[part].push(name);
        }
    }
    for ((value, object), node) in nodes.members.clone() {
        let alone = !nodes.read_whole[object as usize];
        if let Some(&part) = places.get(&nodes.root(node)).filter(|_| alone) {
            let key =
                parts[part].key.and_then(|key| history.keys.get(key.index())).unwrap_or_default();
            names[part].push(format!("{key}/{value}"));
        }
    }
    for (part, names) in parts.iter_mut().zip(names) {
        part.name = match names.len().checked_sub(NAMES_MAX) {
            None | Some(0) => names.join(", "),
            Some(more) => format!("{}, … {more} more", names[..NAMES_MAX].join(", ")),
        };
    }
}

/// A union-find forest over objects and their members. Node 0 is the keyless object. The keys
/// follow, then members and keys that occur only inside values.
struct Nodes {
    parents: Vec<u32>,
    /// For each object, whether some operation touches it as a whole.
    read_whole: Vec<bool>,
    touched: Vec<bool>,
    /// Whether some operation may touch any object, which merges all of them.
    touches_any: bool,
    members: BTreeMap<(Value, u32), u32>,
    named: BTreeMap<String, u32>,
}

impl Nodes {
    fn of(history: &History) -> Nodes {
        let objects = history.keys.len() + 1;
        Nodes {
            parents: (0..objects as u32).collect(),
            read_whole: vec![false; objects],
            touched: vec![false; objects],
            touches_any: false,
            members: BTreeMap::new(),
            named: BTreeMap::new(),
        }
    }

    fn object(&mut self, operation: &Operation) -> u32 {
        operation.key.map_or(0, |key| key.index() as u32 + 1)
    }

    fn whole(&mut self, operation: &Operation) -> u32 {
        let object = self.object(operation);
        self.read_whole[object as usize] = true;
        self.touched[object as usize] = true;
        object
    }

    fn member(&mut self, operation: &Operation, value: Value) -> u32 {
        let object = self.object(operation);
        let next = self.parents.len() as u32;
        let node = *self.members.entry((value, object)).or_insert(next);
        if node == next {
            self.parents.push(next);
        }
        node
    }

    fn joined(&mut self, history: &History, operation: &Operation, names: &[String]) -> u32 {
        let mut first = None;
        for name in names {
            let node = match history.keys.find(name) {
                Some(place) => {
                    self.touched[place + 1] = true;
                    place as u32 + 1
                }
                None => {
                    let next = self.parents.len() as u32;
                    let node = *self.named.entry(name.clone()).or_insert(next);
                    if node == next {
                        self.parents.push(next);
                    }
                    node
                }
            };
            let first = *first.get_or_insert(node);
            self.unite(first, node);
        }
        first.unwrap_or_else(|| self.object(operation))
    }

    fn join_members(&mut self) {
        if self.touches_any {
            (1..self.parents.len() as u32).for_each(|node| self.unite(0, node));
        }
        for ((_, object), node) in self.members.clone() {
            if self.read_whole[object as usize] {
                self.unite(object, node);
            }
        }
    }

    fn names(&self, history: &History) -> Vec<(String, u32)> {
        let keys = (1..).zip(history.keys.iter()).map(|(node, name)| (name.to_owned(), node));
        let keys = keys.filter(|(_, node)| self.touched[*node as usize]);
        keys.chain(self.named.iter().map(|(name, &node)| (name.clone(), node))).collect()
    }

    fn has_members(&self, key: Option<KeyId>) -> bool {
        let object = key.map_or(0, |key| key.index() + 1);
        !self.read_whole[object] && self.members.keys().any(|(_, of)| *of as usize == object)
    }

    fn root(&mut self, mut node: u32) -> u32 {
        while self.parents[node as usize] != node {
            let grandparent = self.parents[self.parents[node as usize] as usize];
            self.parents[node as usize] = grandparent;
            node = grandparent;
        }
        node
    }

    fn unite(&mut self, one: u32, other: u32) {
        let (one, other) = (self.root(one), self.root(other));
        // The smaller node becomes the root, so the result is independent of call order.
        self.parents[one.max(other) as usize] = one.min(other);
    }
}

//! Splits a history into independent parts. Each part is one object, or several that an operation
//! spans.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::problem::{ProblemItem, model_op};
use crate::history::History;
use crate::history::interval::interval;
use crate::history::operation::{KeyId, Operation};
use crate::model::{Model, ModelCall, ModelValue, OperationScope, UnsupportedOperation};

/// The operations of one independent part of a history.
pub(super) struct HistoryPart<Op> {
    /// The key of the part's first operation.
    pub(super) key: Option<KeyId>,
    /// Display name: the part's keys, or `key/element` for one member of an object.
    pub(super) name: String,
    /// Indices of all the part's operations, whatever their outcome.
    pub(super) indices: Vec<u32>,
    /// The operations that are relevant to the model, with their intervals.
    pub(super) items: Vec<(ProblemItem, Op)>,
    /// Index of the first operation that the model does not support.
    pub(super) unsupported: Option<u32>,
}

impl<Op> HistoryPart<Op> {
    fn push_operation(
        &mut self,
        history: &History,
        index: u32,
        op: Result<Option<Op>, UnsupportedOperation>,
    ) {
        match op {
            Ok(Some(op)) => {
                let (invoked_ns, returned_ns) =
                    interval(history, &history.operations[index as usize]);
                let item = ProblemItem { index, invoked_ns, returned_ns, class: 0 };
                self.items.push((item, op));
            }
            Ok(None) => {}
            Err(UnsupportedOperation) => self.unsupported = self.unsupported.or(Some(index)),
        }
    }
}

/// Builds the part for the operations at `indices`, which must all touch only `key`.
pub(super) fn single_key_part<M: Model>(
    history: &History,
    model: &M,
    key: Option<KeyId>,
    indices: &[u32],
) -> HistoryPart<M::Op> {
    let mut part = HistoryPart {
        key,
        name: String::new(),
        indices: indices.to_vec(),
        items: Vec::new(),
        unsupported: None,
    };
    for &index in indices {
        let call = ModelCall::from_operation(history, &history.operations[index as usize]);
        part.push_operation(history, index, model_op(model, &call));
    }
    if !part.items.is_empty() || part.unsupported.is_some() {
        part.name =
            key.and_then(|key| history.keys.get(key.index())).unwrap_or_default().to_owned();
    }
    part
}

/// Splits a history by the objects that its operations touch. Parts are ordered by first operation.
pub(super) fn split<M: Model>(history: &History, model: &M) -> Vec<HistoryPart<M::Op>> {
    let mut nodes = ObjectUnionFind::new(history);
    let mut parsed = Vec::with_capacity(history.operations.len());
    for operation in &history.operations {
        let call = ModelCall::from_operation(history, operation);
        let op = model_op(model, &call);
        let node = match (&op, model.touches(&call)) {
            // An irrelevant operation joins no objects.
            (Ok(None), _) => nodes.object_node(operation),
            // An unsupported operation may have changed its whole object, or any object if it has
            // no key.
            (Err(_), touches) => {
                nodes.touches_any |= operation.key.is_none() || touches == OperationScope::Any;
                nodes.touch_whole_object(operation)
            }
            (_, OperationScope::Any) => {
                nodes.touches_any = true;
                nodes.touch_whole_object(operation)
            }
            (_, OperationScope::Key) => nodes.touch_whole_object(operation),
            (_, OperationScope::Member(value)) => nodes.member_node(operation, value),
            (_, OperationScope::Keys(names)) => nodes.join_keys(history, operation, &names),
        };
        parsed.push((node, op));
    }
    nodes.join_members();
    let mut parts: Vec<HistoryPart<M::Op>> = Vec::new();
    let mut part_of_root: FxHashMap<u32, usize> = FxHashMap::default();
    for (index, (operation, (node, op))) in (0..).zip(history.operations.iter().zip(parsed)) {
        let root = nodes.find_root(node);
        let part = *part_of_root.entry(root).or_insert_with(|| {
            parts.push(HistoryPart {
                key: operation.key,
                name: String::new(),
                indices: Vec::new(),
                items: Vec::new(),
                unsupported: None,
            });
            parts.len() - 1
        });
        let part = &mut parts[part];
        part.indices.push(index);
        part.push_operation(history, index, op);
    }
    assign_names(&mut parts, &part_of_root, &mut nodes, history);
    // An object whose elements are checked separately has only irrelevant operations left, so drop
    // it.
    let is_split = |part: &HistoryPart<M::Op>| {
        part.items.is_empty() && part.unsupported.is_none() && nodes.has_members(part.key)
    };
    parts.retain(|part| !is_split(part));
    parts
}

/// Maximum number of keys listed in a part's name.
const NAMES_MAX: usize = 10;

fn assign_names<Op>(
    parts: &mut [HistoryPart<Op>],
    part_of_root: &FxHashMap<u32, usize>,
    nodes: &mut ObjectUnionFind,
    history: &History,
) {
    let mut names: Vec<Vec<String>> = vec![Vec::new(); parts.len()];
    let named: Vec<(String, u32)> = nodes.names(history);
    for (name, node) in named {
        if let Some(&part) = part_of_root.get(&nodes.find_root(node)) {
            names[part].push(name);
        }
    }
    for ((value, object), node) in nodes.members.clone() {
        let alone = !nodes.touched_whole[object as usize];
        if let Some(&part) = part_of_root.get(&nodes.find_root(node)).filter(|_| alone) {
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
struct ObjectUnionFind {
    parents: Vec<u32>,
    /// For each object, whether some operation touches it as a whole.
    touched_whole: Vec<bool>,
    touched: Vec<bool>,
    /// Whether some operation may touch any object, which merges all of them.
    touches_any: bool,
    members: BTreeMap<(ModelValue, u32), u32>,
    named: BTreeMap<String, u32>,
}

impl ObjectUnionFind {
    fn new(history: &History) -> ObjectUnionFind {
        let objects = history.keys.len() + 1;
        ObjectUnionFind {
            parents: (0..objects as u32).collect(),
            touched_whole: vec![false; objects],
            touched: vec![false; objects],
            touches_any: false,
            members: BTreeMap::new(),
            named: BTreeMap::new(),
        }
    }

    fn object_node(&mut self, operation: &Operation) -> u32 {
        operation.key.map_or(0, |key| key.index() as u32 + 1)
    }

    fn touch_whole_object(&mut self, operation: &Operation) -> u32 {
        let object = self.object_node(operation);
        self.touched_whole[object as usize] = true;
        self.touched[object as usize] = true;
        object
    }

    fn member_node(&mut self, operation: &Operation, value: ModelValue) -> u32 {
        let object = self.object_node(operation);
        let next = self.parents.len() as u32;
        let node = *self.members.entry((value, object)).or_insert(next);
        if node == next {
            self.parents.push(next);
        }
        node
    }

    fn join_keys(&mut self, history: &History, operation: &Operation, names: &[String]) -> u32 {
        let mut first = None;
        for name in names {
            let node = match history.keys.find(name) {
                Some(index) => {
                    self.touched[index + 1] = true;
                    index as u32 + 1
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
            self.merge(first, node);
        }
        first.unwrap_or_else(|| self.object_node(operation))
    }

    fn join_members(&mut self) {
        if self.touches_any {
            (1..self.parents.len() as u32).for_each(|node| self.merge(0, node));
        }
        for ((_, object), node) in self.members.clone() {
            if self.touched_whole[object as usize] {
                self.merge(object, node);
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
        !self.touched_whole[object]
            && self.members.keys().any(|(_, owner)| *owner as usize == object)
    }

    fn find_root(&mut self, mut node: u32) -> u32 {
        while self.parents[node as usize] != node {
            let grandparent = self.parents[self.parents[node as usize] as usize];
            self.parents[node as usize] = grandparent;
            node = grandparent;
        }
        node
    }

    fn merge(&mut self, one: u32, other: u32) {
        let (one, other) = (self.find_root(one), self.find_root(other));
        // The smaller node becomes the root, so the result is independent of call order.
        self.parents[one.max(other) as usize] = one.min(other);
    }
}

//! Splits a history into independent parts. Each part is one object, or several that an operation
//! spans.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::problem::{SearchOperation, to_model_op};
use crate::history::History;
use crate::history::interval::interval;
use crate::history::operation::{KeyId, Operation};
use crate::model::{Model, ModelCall, ModelValue, OperationScope, UnsupportedOperation};

/// A subset of a history's operations that can be checked on its own, such as those on one key.
pub(super) struct IndependentSubhistory<Op> {
    /// The key of the part's first operation.
    pub(super) key: Option<KeyId>,
    /// Name shown in reports: the keys involved, or `key/element` if only one element of a
    /// collection is.
    pub(super) name: String,
    /// Indices of all the part's operations, whatever their outcome.
    pub(super) indices: Vec<u32>,
    /// The operations to linearize, each with its time interval and its form as a model operation.
    pub(super) items: Vec<(SearchOperation, Op)>,
    /// Index of the first operation that the model does not support.
    pub(super) unsupported: Option<u32>,
}

impl<Op> IndependentSubhistory<Op> {
    fn push_operation(
        &mut self,
        history: &History,
        index: u32,
        model_op: Result<Option<Op>, UnsupportedOperation>,
    ) {
        match model_op {
            Ok(Some(model_op)) => {
                let (invoked_ns, returned_ns) =
                    interval(history, &history.operations[index as usize]);
                let item = SearchOperation { index, invoked_ns, returned_ns, class: 0 };
                self.items.push((item, model_op));
            }
            Ok(None) => {}
            Err(UnsupportedOperation) => self.unsupported = self.unsupported.or(Some(index)),
        }
    }
}

/// Builds the subhistory of the operations at `indices`, which must all touch only `key`.
pub(super) fn single_key_subhistory<M: Model>(
    history: &History,
    model: &M,
    key: Option<KeyId>,
    indices: &[u32],
) -> IndependentSubhistory<M::Op> {
    let mut part = IndependentSubhistory {
        key,
        name: String::new(),
        indices: indices.to_vec(),
        items: Vec::new(),
        unsupported: None,
    };
    for &index in indices {
        let call = ModelCall::from_operation(history, &history.operations[index as usize]);
        part.push_operation(history, index, to_model_op(model, &call));
    }
    if !part.items.is_empty() || part.unsupported.is_some() {
        part.name =
            key.and_then(|key| history.keys.get(key.index())).unwrap_or_default().to_owned();
    }
    part
}

/// Splits a history by the objects that its operations touch. Parts are ordered by first operation.
pub(super) fn split<M: Model>(history: &History, model: &M) -> Vec<IndependentSubhistory<M::Op>> {
    let mut nodes = KeyUnionFind::new(history);
    let mut parsed = Vec::with_capacity(history.operations.len());
    for operation in &history.operations {
        let call = ModelCall::from_operation(history, operation);
        let op = to_model_op(model, &call);
        let node = match (&op, model.touches(&call)) {
            // An irrelevant operation joins no objects.
            (Ok(None), _) => nodes.node_for_key_of(operation),
            // An unsupported operation may have changed its whole object, or any object if it has
            // no key.
            (Err(_), touches) => {
                nodes.has_global_operation |=
                    operation.key.is_none() || touches == OperationScope::Any;
                nodes.record_whole_object_access(operation)
            }
            (_, OperationScope::Any) => {
                nodes.has_global_operation = true;
                nodes.record_whole_object_access(operation)
            }
            (_, OperationScope::Key) => nodes.record_whole_object_access(operation),
            (_, OperationScope::Member(value)) => nodes.node_for_element(operation, value),
            (_, OperationScope::Keys(names)) => nodes.merge_keys(history, operation, &names),
        };
        parsed.push((node, op));
    }
    nodes.merge_elements_accessed_together();
    let mut parts: Vec<IndependentSubhistory<M::Op>> = Vec::new();
    let mut part_of_root: FxHashMap<u32, usize> = FxHashMap::default();
    for (index, (operation, (node, op))) in (0..).zip(history.operations.iter().zip(parsed)) {
        let root = nodes.find_root(node);
        let part = *part_of_root.entry(root).or_insert_with(|| {
            parts.push(IndependentSubhistory {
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
    name_subhistories(&mut parts, &part_of_root, &mut nodes, history);
    // An object whose elements are checked separately has only irrelevant operations left, so drop
    // it.
    let is_split = |part: &IndependentSubhistory<M::Op>| {
        part.items.is_empty() && part.unsupported.is_none() && nodes.is_split_by_element(part.key)
    };
    parts.retain(|part| !is_split(part));
    parts
}

/// Maximum number of keys listed in the display name of a group of keys that are checked together.
const NAMES_MAX: usize = 10;

fn name_subhistories<Op>(
    subhistories: &mut [IndependentSubhistory<Op>],
    subhistory_of_root: &FxHashMap<u32, usize>,
    union_find: &mut KeyUnionFind,
    history: &History,
) {
    let mut names: Vec<Vec<String>> = vec![Vec::new(); subhistories.len()];
    let named: Vec<(String, u32)> = union_find.key_names_and_nodes(history);
    for (name, node) in named {
        if let Some(&part) = subhistory_of_root.get(&union_find.find_root(node)) {
            names[part].push(name);
        }
    }
    for ((value, object), node) in union_find.members.clone() {
        let alone = !union_find.touched_whole[object as usize];
        if let Some(&part) = subhistory_of_root.get(&union_find.find_root(node)).filter(|_| alone) {
            let key = subhistories[part]
                .key
                .and_then(|key| history.keys.get(key.index()))
                .unwrap_or_default();
            names[part].push(format!("{key}/{value}"));
        }
    }
    for (part, names) in subhistories.iter_mut().zip(names) {
        part.name = match names.len().checked_sub(NAMES_MAX) {
            None | Some(0) => names.join(", "),
            Some(more) => format!("{}, … {more} more", names[..NAMES_MAX].join(", ")),
        };
    }
}

/// A union-find structure that groups the keys that must be checked together. The elements of a
/// collection, such as a set, can be grouped individually.
///
/// Node 0 stands for operations without a key. Next comes one node per key. The remaining nodes
/// stand for elements, and for keys that are only mentioned inside values.
struct KeyUnionFind {
    parents: Vec<u32>,
    /// For each key, whether some operation accesses its entire value, such as a read of a whole
    /// set, rather than one element.
    touched_whole: Vec<bool>,
    touched: Vec<bool>,
    /// Whether some operation may access every key, in which case the history cannot be split.
    has_global_operation: bool,
    members: BTreeMap<(ModelValue, u32), u32>,
    named: BTreeMap<String, u32>,
}

impl KeyUnionFind {
    fn new(history: &History) -> KeyUnionFind {
        let objects = history.keys.len() + 1;
        KeyUnionFind {
            parents: (0..objects as u32).collect(),
            touched_whole: vec![false; objects],
            touched: vec![false; objects],
            has_global_operation: false,
            members: BTreeMap::new(),
            named: BTreeMap::new(),
        }
    }

    fn node_for_key_of(&mut self, operation: &Operation) -> u32 {
        operation.key.map_or(0, |key| key.index() as u32 + 1)
    }

    fn record_whole_object_access(&mut self, operation: &Operation) -> u32 {
        let object = self.node_for_key_of(operation);
        self.touched_whole[object as usize] = true;
        self.touched[object as usize] = true;
        object
    }

    fn node_for_element(&mut self, operation: &Operation, element: ModelValue) -> u32 {
        let object = self.node_for_key_of(operation);
        let next = self.parents.len() as u32;
        let node = *self.members.entry((element, object)).or_insert(next);
        if node == next {
            self.parents.push(next);
        }
        node
    }

    fn merge_keys(
        &mut self,
        history: &History,
        operation: &Operation,
        key_names: &[String],
    ) -> u32 {
        let mut first = None;
        for name in key_names {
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
        first.unwrap_or_else(|| self.node_for_key_of(operation))
    }

    fn merge_elements_accessed_together(&mut self) {
        if self.has_global_operation {
            (1..self.parents.len() as u32).for_each(|node| self.merge(0, node));
        }
        for ((_, object), node) in self.members.clone() {
            if self.touched_whole[object as usize] {
                self.merge(object, node);
            }
        }
    }

    fn key_names_and_nodes(&self, history: &History) -> Vec<(String, u32)> {
        let keys = (1..).zip(history.keys.iter()).map(|(node, name)| (name.to_owned(), node));
        let keys = keys.filter(|(_, node)| self.touched[*node as usize]);
        keys.chain(self.named.iter().map(|(name, &node)| (name.clone(), node))).collect()
    }

    fn is_split_by_element(&self, key: Option<KeyId>) -> bool {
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

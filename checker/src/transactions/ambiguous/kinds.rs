//! Classifies each key by its data type, and infers the element order of lists that get deleted.

use rustc_hash::{FxHashMap, FxHashSet};

use super::extended::{ExtendedOp, ExtendedOps, TxnKeyState, list_state, may_have_committed};
use crate::transactions::data::{Outcome, TxnHistory, TxnKey, TxnValue};
use crate::transactions::level::Isolation;

/// The data type of a key, which determines how it is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyDataType {
    Register,
    /// An append-only list.
    List,
    /// A list that is also deleted.
    DeletedList,
    /// A key that only the order-enumerating searches can check, such as a counter or a list with a
    /// repeated element.
    Other,
}

pub(super) struct KeyDataTypes {
    kinds: Vec<KeyDataType>,
    /// For each element of a deleted list, the observed state of the list just before its append.
    state_before_append: FxHashMap<(TxnKey, TxnValue), TxnKeyState>,
}

impl KeyDataTypes {
    /// Classifies the keys for levels with the given `isolation`.
    pub(super) fn new(
        history: &TxnHistory,
        ops: &ExtendedOps,
        isolation: Isolation,
    ) -> KeyDataTypes {
        let mut appended = FxHashSet::default();
        let [mut is_list, mut is_written, mut is_deleted, mut is_other, mut is_dirty] =
            [(); 5].map(|()| vec![false; history.n_keys()]);
        for (index, steps) in (0..).zip(&ops.transactions) {
            let is_aborted = !may_have_committed(history, index);
            for (key, op) in steps {
                let number = key.0 as usize;
                is_dirty[number] |= is_aborted;
                match op {
                    ExtendedOp::Append(value) => {
                        let is_new = appended.insert((*key, *value));
                        is_other[number] |= !is_new && !is_aborted;
                        is_list[number] = true;
                    }
                    ExtendedOp::Read(TxnKeyState::List(_)) => is_list[number] = true,
                    ExtendedOp::Read(_) => {}
                    ExtendedOp::Write(_) => is_written[number] = true,
                    ExtendedOp::Delete => is_deleted[number] = true,
                    ExtendedOp::Increment(_) => is_other[number] = true,
                }
            }
        }
        let sees_aborted = isolation == Isolation::ReadUncommitted;
        let has_unsupported_writes = ops.unsupported.iter().any(|step| !step.is_read_only);
        let kind = |number: usize| match () {
            () if is_other[number] || is_list[number] && is_written[number] => KeyDataType::Other,
            () if !is_list[number] => KeyDataType::Register,
            // An unsupported operation may have determined the order of the elements.
            () if is_deleted[number] && has_unsupported_writes => KeyDataType::Other,
            // A reader of uncommitted data may see the list with or without an aborted append or
            // delete.
            () if is_deleted[number] && is_dirty[number] && sees_aborted => KeyDataType::Other,
            () if is_deleted[number] => KeyDataType::DeletedList,
            () => KeyDataType::List,
        };
        let kinds = (0..history.n_keys()).map(kind).collect();
        let mut found = KeyDataTypes { kinds, state_before_append: FxHashMap::default() };
        if found.has(KeyDataType::DeletedList) {
            found.infer_append_order(history, ops);
        }
        found
    }

    /// Infers from reads which list state each element was appended to. If two reads disagree, the
    /// first wins, and the other has observed a list that no transaction produced.
    fn infer_append_order(&mut self, history: &TxnHistory, ops: &ExtendedOps) {
        for (index, steps) in ops.transactions.iter().enumerate() {
            if history.transactions[index].outcome != Outcome::Ok {
                continue;
            }
            for (key, op) in steps {
                let ExtendedOp::Read(TxnKeyState::List(list)) = op else { continue };
                if self.for_key(*key) != KeyDataType::DeletedList {
                    continue;
                }
                for (index, &value) in list.iter().enumerate().rev() {
                    if self.state_before_append.contains_key(&(*key, value)) {
                        break;
                    }
                    self.state_before_append.insert((*key, value), list_state(&list[..index]));
                }
            }
        }
    }

    pub(super) fn for_key(&self, key: TxnKey) -> KeyDataType {
        self.kinds[key.0 as usize]
    }

    pub(super) fn has(&self, kind: KeyDataType) -> bool {
        self.kinds.contains(&kind)
    }

    /// Returns the state of a deleted list just before `value` was appended, if a read shows it.
    pub(super) fn state_before_append(&self, key: TxnKey, value: TxnValue) -> Option<TxnKeyState> {
        self.state_before_append.get(&(key, value)).cloned()
    }
}

/// Returns whether a list had an element that no transaction appended, so may not have started
/// empty.
pub(super) fn has_initial_elements(history: &TxnHistory, ops: &ExtendedOps) -> bool {
    !prefilled_keys(history, ops).is_empty()
}

/// Returns whether a list that may have had initial elements is also deleted.
pub(super) fn deletes_initial_elements(history: &TxnHistory, ops: &ExtendedOps) -> bool {
    let prefilled = prefilled_keys(history, ops);
    let mut steps = ops.transactions.iter().flatten();
    !prefilled.is_empty()
        && steps.any(|(key, op)| *op == ExtendedOp::Delete && prefilled.contains(key))
}

/// Returns the first observed list element that no transaction appended, with its key.
pub(in crate::transactions) fn first_unappended_element(
    history: &TxnHistory,
    ops: &ExtendedOps,
) -> Option<(TxnKey, TxnValue)> {
    unappended_elements(history, ops).into_iter().next()
}

fn prefilled_keys(history: &TxnHistory, ops: &ExtendedOps) -> FxHashSet<TxnKey> {
    unappended_elements(history, ops).into_iter().map(|(key, _)| key).collect()
}

fn unappended_elements(history: &TxnHistory, ops: &ExtendedOps) -> Vec<(TxnKey, TxnValue)> {
    if history.starts_empty {
        return Vec::new();
    }
    let steps = || ops.transactions.iter().flatten();
    let appended: FxHashSet<(TxnKey, TxnValue)> =
        steps()
            .filter_map(|(key, op)| {
                if let ExtendedOp::Append(value) = op { Some((*key, *value)) } else { None }
            })
            .collect();
    let element = |(key, op): &(TxnKey, ExtendedOp)| match op {
        ExtendedOp::Read(TxnKeyState::List(list)) => {
            list.iter().map(|value| (*key, *value)).find(|element| !appended.contains(element))
        }
        _ => None,
    };
    steps().filter_map(element).collect()
}

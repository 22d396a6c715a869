//! Classifies each key by its data type, and infers the element order of lists that get deleted.

use rustc_hash::{FxHashMap, FxHashSet};

use super::extended::{KeyMicroOp, MicroOpTable, TxnKeyState, list_state, may_have_committed};
use crate::transactions::data::{Outcome, TxnHistory, TxnKey, TxnValue};
use crate::transactions::level::Isolation;

/// The data type of a key, which determines how it is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyDataType {
    Register,
    /// An append-only list.
    List,
    /// A list that transactions both append to and delete.
    ListWithDeletes,
    /// Any other key, such as a counter or a list with a repeated element. It can only be checked
    /// by searching through the possible orders of transactions.
    Other,
}

pub(super) struct KeyDataTypes {
    kinds: Vec<KeyDataType>,
    /// Maps a list's key and an element to the contents of the list just before that element was
    /// appended, as inferred from reads. Only for lists that some transaction deletes.
    state_before_append: FxHashMap<(TxnKey, TxnValue), TxnKeyState>,
}

impl KeyDataTypes {
    /// Determines the data type of each key. That depends on the isolation level: if aborted writes
    /// may be read, they must be taken into account too.
    pub(super) fn new(
        history: &TxnHistory,
        ops: &MicroOpTable,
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
                    KeyMicroOp::Append(value) => {
                        let is_new = appended.insert((*key, *value));
                        is_other[number] |= !is_new && !is_aborted;
                        is_list[number] = true;
                    }
                    KeyMicroOp::Read(TxnKeyState::List(_)) => is_list[number] = true,
                    KeyMicroOp::Read(_) => {}
                    KeyMicroOp::Write(_) => is_written[number] = true,
                    KeyMicroOp::Delete => is_deleted[number] = true,
                    KeyMicroOp::Increment(_) => is_other[number] = true,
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
            () if is_deleted[number] => KeyDataType::ListWithDeletes,
            () => KeyDataType::List,
        };
        let kinds = (0..history.n_keys()).map(kind).collect();
        let mut found = KeyDataTypes { kinds, state_before_append: FxHashMap::default() };
        if found.has(KeyDataType::ListWithDeletes) {
            found.infer_states_before_appends(history, ops);
        }
        found
    }

    /// Infers from reads what a list contained just before each append. For example, a read of
    /// `[1 2 3]` shows that 3 was appended to `[1 2]`.
    ///
    /// If two reads disagree, the first one wins. The second is later reported as a read of a list
    /// that never existed.
    fn infer_states_before_appends(&mut self, history: &TxnHistory, ops: &MicroOpTable) {
        for (index, steps) in ops.transactions.iter().enumerate() {
            if history.transactions[index].outcome != Outcome::Ok {
                continue;
            }
            for (key, op) in steps {
                let KeyMicroOp::Read(TxnKeyState::List(list)) = op else { continue };
                if self.for_key(*key) != KeyDataType::ListWithDeletes {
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

    /// Returns the contents of list `key` just before `value` was appended. This is known only if
    /// some transaction deletes the list and some read returned `value`.
    pub(super) fn list_before_append(&self, key: TxnKey, value: TxnValue) -> Option<TxnKeyState> {
        self.state_before_append.get(&(key, value)).cloned()
    }
}

/// Returns whether some list may have been non-empty before the history began, because a read saw
/// an element that no transaction appended.
pub(super) fn has_prefilled_list(history: &TxnHistory, ops: &MicroOpTable) -> bool {
    !keys_of_prefilled_lists(history, ops).is_empty()
}

/// Returns whether a transaction deletes a list that may have been non-empty before the history
/// began.
pub(super) fn deletes_prefilled_list(history: &TxnHistory, ops: &MicroOpTable) -> bool {
    let prefilled = keys_of_prefilled_lists(history, ops);
    let mut steps = ops.transactions.iter().flatten();
    !prefilled.is_empty()
        && steps.any(|(key, op)| *op == KeyMicroOp::Delete && prefilled.contains(key))
}

/// Returns the first observed list element that no transaction appended, with its key.
pub(in crate::transactions) fn first_element_never_appended(
    history: &TxnHistory,
    ops: &MicroOpTable,
) -> Option<(TxnKey, TxnValue)> {
    elements_read_but_never_appended(history, ops).into_iter().next()
}

fn keys_of_prefilled_lists(history: &TxnHistory, ops: &MicroOpTable) -> FxHashSet<TxnKey> {
    elements_read_but_never_appended(history, ops).into_iter().map(|(key, _)| key).collect()
}

fn elements_read_but_never_appended(
    history: &TxnHistory,
    ops: &MicroOpTable,
) -> Vec<(TxnKey, TxnValue)> {
    if history.starts_empty {
        return Vec::new();
    }
    let steps = || ops.transactions.iter().flatten();
    let appended: FxHashSet<(TxnKey, TxnValue)> =
        steps()
            .filter_map(|(key, op)| {
                if let KeyMicroOp::Append(value) = op { Some((*key, *value)) } else { None }
            })
            .collect();
    let element = |(key, op): &(TxnKey, KeyMicroOp)| match op {
        KeyMicroOp::Read(TxnKeyState::List(list)) => {
            list.iter().map(|value| (*key, *value)).find(|element| !appended.contains(element))
        }
        _ => None,
    };
    steps().filter_map(element).collect()
}

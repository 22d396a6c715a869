//! Classifies each key by its data type, and infers the element order of lists that get deleted.

use rustc_hash::{FxHashMap, FxHashSet};

use super::script::{Act, Held, Script, may_have_happened, of_list};
use crate::transactions::data::{Key, Outcome, Transactions, Value};
use crate::transactions::level::Isolation;

/// The data type of a key, which determines how it is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Register,
    /// An append-only list.
    List,
    /// A list that is also deleted.
    Deleted,
    /// A key that only the order-enumerating searches can check, such as a counter or a list with a
    /// repeated element.
    Other,
}

pub(super) struct Kinds {
    kinds: Vec<Kind>,
    /// For each element of a deleted list, the observed state of the list just before its append.
    before: FxHashMap<(Key, Value), Held>,
}

impl Kinds {
    /// Classifies the keys for levels with the given `isolation`.
    pub(super) fn of(all: &Transactions, script: &Script, isolation: Isolation) -> Kinds {
        let mut appended = FxHashSet::default();
        let [mut is_list, mut is_written, mut is_deleted, mut is_other, mut is_dirty] =
            [(); 5].map(|()| vec![false; all.n_keys()]);
        for (place, steps) in (0..).zip(&script.transactions) {
            let is_undone = !may_have_happened(all, place);
            for (key, act) in steps {
                let number = key.0 as usize;
                is_dirty[number] |= is_undone;
                match act {
                    Act::Append(value) => {
                        let is_new = appended.insert((*key, *value));
                        is_other[number] |= !is_new && !is_undone;
                        is_list[number] = true;
                    }
                    Act::Read(Held::List(_)) => is_list[number] = true,
                    Act::Read(_) => {}
                    Act::Write(_) => is_written[number] = true,
                    Act::Delete => is_deleted[number] = true,
                    Act::Add(_) => is_other[number] = true,
                }
            }
        }
        let sees_undone = isolation == Isolation::ReadUncommitted;
        let is_blurred = script.unjudged.iter().any(|step| !step.only_reads);
        let kind = |number: usize| match () {
            () if is_other[number] || is_list[number] && is_written[number] => Kind::Other,
            () if !is_list[number] => Kind::Register,
            // An unsupported operation may have determined the order of the elements.
            () if is_deleted[number] && is_blurred => Kind::Other,
            // A reader of uncommitted data may see the list with or without an aborted append or
            // delete.
            () if is_deleted[number] && is_dirty[number] && sees_undone => Kind::Other,
            () if is_deleted[number] => Kind::Deleted,
            () => Kind::List,
        };
        let kinds = (0..all.n_keys()).map(kind).collect();
        let mut found = Kinds { kinds, before: FxHashMap::default() };
        if found.has(Kind::Deleted) {
            found.find_order(all, script);
        }
        found
    }

    /// Infers from reads which list state each element was appended to. If two reads disagree, the
    /// first wins, and the other has observed a list that no transaction produced.
    fn find_order(&mut self, all: &Transactions, script: &Script) {
        for (place, steps) in script.transactions.iter().enumerate() {
            if all.transactions[place].outcome != Outcome::Ok {
                continue;
            }
            for (key, act) in steps {
                let Act::Read(Held::List(list)) = act else { continue };
                if self.of_key(*key) != Kind::Deleted {
                    continue;
                }
                for (place, &value) in list.iter().enumerate().rev() {
                    if self.before.contains_key(&(*key, value)) {
                        break;
                    }
                    self.before.insert((*key, value), of_list(&list[..place]));
                }
            }
        }
    }

    pub(super) fn of_key(&self, key: Key) -> Kind {
        self.kinds[key.0 as usize]
    }

    pub(super) fn has(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Returns the state of a deleted list just before `value` was appended, if a read shows it.
    pub(super) fn before(&self, key: Key, value: Value) -> Option<Held> {
        self.before.get(&(key, value)).cloned()
    }
}

/// Returns whether a list had an element that no transaction appended, so may not have started
/// empty.
pub(super) fn begins_with_elements(all: &Transactions, script: &Script) -> bool {
    !filled(all, script).is_empty()
}

/// Returns whether a list that may have had initial elements is also deleted.
pub(super) fn deletes_first_elements(all: &Transactions, script: &Script) -> bool {
    let filled = filled(all, script);
    let mut steps = script.transactions.iter().flatten();
    !filled.is_empty() && steps.any(|(key, act)| *act == Act::Delete && filled.contains(key))
}

/// Returns the first observed list element that no transaction appended, with its key.
pub(in crate::transactions) fn first_unappended(
    all: &Transactions,
    script: &Script,
) -> Option<(Key, Value)> {
    unappended(all, script).into_iter().next()
}

fn filled(all: &Transactions, script: &Script) -> FxHashSet<Key> {
    unappended(all, script).into_iter().map(|(key, _)| key).collect()
}

fn unappended(all: &Transactions, script: &Script) -> Vec<(Key, Value)> {
    if all.begins_empty {
        return Vec::new();
    }
    let steps = || script.transactions.iter().flatten();
    let appended: FxHashSet<(Key, Value)> = steps()
        .filter_map(
            |(key, act)| if let Act::Append(value) = act { Some((*key, *value)) } else { None },
        )
        .collect();
    let element = |(key, act): &(Key, Act)| match act {
        Act::Read(Held::List(list)) => {
            list.iter().map(|value| (*key, *value)).find(|element| !appended.contains(element))
        }
        _ => None,
    };
    steps().filter_map(element).collect()
}

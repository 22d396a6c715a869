//! What kind of object each key is, and in which order the elements of deleted lists came.

use rustc_hash::{FxHashMap, FxHashSet};

use super::script::{Act, Held, Script, may_have_happened, of_list};
use crate::transactions::data::{Key, Outcome, Transactions, Value};
use crate::transactions::level::Isolation;

/// What kind of object a key is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Register,
    /// A list that only grows.
    List,
    /// A list that is deleted, too.
    Deleted,
    /// What only the searches know that try orders: counters, and lists to which an element is
    /// appended twice.
    Other,
}

pub(super) struct Kinds {
    kinds: Vec<Kind>,
    /// What a deleted list held before an element was appended, as far as somebody saw it.
    before: FxHashMap<(Key, Value), Held>,
}

impl Kinds {
    /// For levels of this isolation.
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
            // The order of its elements may come from a step that nobody knows.
            () if is_deleted[number] && is_blurred => Kind::Other,
            // A reader that may see what is undone may see a list without it, or without its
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

    /// From what reads saw. Where two reads differ, the first counts, and the other saw a list that
    /// nobody made.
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

    /// What a deleted list held before this element was appended, if somebody saw it.
    pub(super) fn before(&self, key: Key, value: Value) -> Option<Held> {
        self.before.get(&(key, value)).cloned()
    }
}

/// Whether a list held an element that nobody appended, so that it may not have been empty before.
pub(super) fn begins_with_elements(all: &Transactions, script: &Script) -> bool {
    !filled(all, script).is_empty()
}

/// Whether such a list is deleted, too.
pub(super) fn deletes_first_elements(all: &Transactions, script: &Script) -> bool {
    let filled = filled(all, script);
    let mut steps = script.transactions.iter().flatten();
    !filled.is_empty() && steps.any(|(key, act)| *act == Act::Delete && filled.contains(key))
}

/// The first element that was read from a list and that nobody appended, with its key.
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

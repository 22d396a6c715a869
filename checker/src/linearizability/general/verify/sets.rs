//! A [`Set`] model for replays that keeps read results as JSON text, instead of building a set for
//! every read.

use std::hash::{Hash, Hasher};

use rustc_hash::FxHashMap;

use super::super::elements::{Item, NONE, Table, count, each_item};
use crate::model::{Call, Foreign, Model, Set, SetOp, Value};

pub(super) struct SetInPlace;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum InPlace {
    /// A read, with the unparsed list that it returned.
    Saw(Value),
    Other(SetOp),
}

/// The elements of a set, each marked with the number of the last read that listed it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Elements {
    len: usize,
    reads: u32,
    integers: Table,
    others: FxHashMap<Value, u32>,
}

impl Hash for Elements {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
    }
}

/// Mark of an element that was removed.
const GONE: u32 = NONE - 1;

impl Elements {
    fn mark(&self, item: Item<'_>) -> Option<u32> {
        let mark = match item {
            Item::Integer(integer) => self.integers.get(integer),
            Item::Text(json) => self.others.get(&Value::of_json(json)).copied().unwrap_or(NONE),
        };
        (mark != NONE && mark != GONE).then_some(mark)
    }

    fn set(&mut self, item: Item<'_>, mark: u32) {
        match item {
            Item::Integer(integer) => self.integers.set(integer, mark, self.len),
            Item::Text(json) => drop(self.others.insert(Value::of_json(json), mark)),
        }
    }

    fn put(&mut self, value: &Value, is_there: bool) {
        let json = value.to_string();
        let item = Item::of(&json);
        match (self.mark(item).is_some(), is_there) {
            (false, true) => {
                self.set(item, 0);
                self.len += 1;
            }
            (true, false) => {
                self.set(item, GONE);
                self.len -= 1;
            }
            _ => {}
        }
    }

    /// Returns whether the list in `json` holds exactly these elements, each once.
    fn are(&mut self, json: &str) -> bool {
        if count(json) != Some(self.len) {
            return false;
        }
        self.reads += 1;
        let mut are = true;
        let read = each_item(json, |item| {
            // The counts are equal, so it suffices that no element is repeated or absent from the
            // set.
            are &= self.mark(item).is_some_and(|last| last != self.reads);
            if are {
                self.set(item, self.reads);
            }
        });
        are && read.is_some()
    }
}

impl Model for SetInPlace {
    type Op = InPlace;
    type State = Elements;

    fn name(&self) -> &'static str {
        Set.name()
    }

    fn read(&self, call: &Call<'_>) -> Result<Option<InPlace>, Foreign> {
        match &call.seen {
            Some(seen @ Value::Json(_)) if call.f == "read" => Ok(Some(InPlace::Saw(seen.clone()))),
            _ => Ok(Set.read(call)?.map(InPlace::Other)),
        }
    }

    fn initial(&self) -> Elements {
        Elements::default()
    }

    fn step(&self, state: &Elements, op: &InPlace) -> Option<Elements> {
        let mut after = state.clone();
        self.advance(&mut after, op).then_some(after)
    }

    fn advance(&self, state: &mut Elements, op: &InPlace) -> bool {
        match op {
            InPlace::Saw(Value::Json(json)) => return state.are(json),
            InPlace::Saw(_) => return false,
            InPlace::Other(SetOp::Add(value)) => state.put(value, true),
            InPlace::Other(SetOp::Remove(value)) => state.put(value, false),
            InPlace::Other(SetOp::Contains(value, there)) => {
                return state.mark(Item::of(&value.to_string())).is_some() == *there;
            }
            // A read of null means the empty set.
            InPlace::Other(SetOp::Read(values)) => return values.is_empty() && state.len == 0,
            InPlace::Other(SetOp::Twice(_)) => return false,
        }
        true
    }

    fn observes(&self, op: &InPlace) -> bool {
        match op {
            InPlace::Saw(_) => true,
            InPlace::Other(op) => Set.observes(op),
        }
    }
}

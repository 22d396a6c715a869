//! A [`SetModel`] model for replays that keeps read results as JSON text, instead of building a set
//! for every read.

use std::hash::{Hash, Hasher};

use rustc_hash::FxHashMap;

use super::super::elements::{IntegerIdMap, JsonElement, NONE, count_elements, for_each_element};
use crate::model::{Model, ModelCall, ModelValue, SetModel, SetOp, UnsupportedOperation};

pub(super) struct SetReplayModel;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum InPlaceSetOp {
    /// A read of the whole set, with the JSON text of the list that it returned.
    Read(ModelValue),
    Other(SetOp),
}

/// The elements of a set during a replay. Reads are numbered, and each element remembers the last
/// read that returned it. This detects a read that returns an element twice.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct InPlaceSetState {
    len: usize,
    n_reads: u32,
    integers: IntegerIdMap,
    others: FxHashMap<ModelValue, u32>,
}

impl Hash for InPlaceSetState {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
    }
}

/// Sentinel read number for an element that has been removed from the set.
const REMOVED: u32 = NONE - 1;

impl InPlaceSetState {
    fn last_read_containing(&self, element: JsonElement<'_>) -> Option<u32> {
        let mark = match element {
            JsonElement::Integer(integer) => self.integers.get(integer),
            JsonElement::Text(json) => {
                self.others.get(&ModelValue::from_json(json)).copied().unwrap_or(NONE)
            }
        };
        (mark != NONE && mark != REMOVED).then_some(mark)
    }

    fn set_last_read_containing(&mut self, element: JsonElement<'_>, read_number: u32) {
        match element {
            JsonElement::Integer(integer) => self.integers.insert(integer, read_number, self.len),
            JsonElement::Text(json) => {
                self.others.insert(ModelValue::from_json(json), read_number);
            }
        }
    }

    fn insert_or_remove(&mut self, value: &ModelValue, is_present: bool) {
        let json = value.to_string();
        let item = JsonElement::from_json(&json);
        match (self.last_read_containing(item).is_some(), is_present) {
            (false, true) => {
                self.set_last_read_containing(item, 0);
                self.len += 1;
            }
            (true, false) => {
                self.set_last_read_containing(item, REMOVED);
                self.len -= 1;
            }
            _ => {}
        }
    }

    /// Returns whether the list in `json` holds exactly these elements, each once.
    fn matches_read_result(&mut self, json: &str) -> bool {
        if count_elements(json) != Some(self.len) {
            return false;
        }
        self.n_reads += 1;
        let mut all_match = true;
        let read = for_each_element(json, |item| {
            // The counts are equal, so it suffices that no element is repeated or absent from the
            // set.
            all_match &= self.last_read_containing(item).is_some_and(|last| last != self.n_reads);
            if all_match {
                self.set_last_read_containing(item, self.n_reads);
            }
        });
        all_match && read.is_some()
    }
}

impl Model for SetReplayModel {
    type Op = InPlaceSetOp;
    type State = InPlaceSetState;

    fn name(&self) -> &'static str {
        SetModel.name()
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<InPlaceSetOp>, UnsupportedOperation> {
        match &call.seen {
            Some(seen @ ModelValue::Json(_)) if call.f == "read" => {
                Ok(Some(InPlaceSetOp::Read(seen.clone())))
            }
            _ => Ok(SetModel.read(call)?.map(InPlaceSetOp::Other)),
        }
    }

    fn initial(&self) -> InPlaceSetState {
        InPlaceSetState::default()
    }

    fn step(&self, state: &InPlaceSetState, op: &InPlaceSetOp) -> Option<InPlaceSetState> {
        let mut after = state.clone();
        self.advance(&mut after, op).then_some(after)
    }

    fn advance(&self, state: &mut InPlaceSetState, op: &InPlaceSetOp) -> bool {
        match op {
            InPlaceSetOp::Read(ModelValue::Json(json)) => return state.matches_read_result(json),
            InPlaceSetOp::Read(_) => return false,
            InPlaceSetOp::Other(SetOp::Add(value)) => state.insert_or_remove(value, true),
            InPlaceSetOp::Other(SetOp::Remove(value)) => state.insert_or_remove(value, false),
            InPlaceSetOp::Other(SetOp::Contains(value, there)) => {
                return state
                    .last_read_containing(JsonElement::from_json(&value.to_string()))
                    .is_some()
                    == *there;
            }
            // A read of null means the empty set.
            InPlaceSetOp::Other(SetOp::Read(values)) => return values.is_empty() && state.len == 0,
            InPlaceSetOp::Other(SetOp::Twice(_)) => return false,
        }
        true
    }

    fn observes(&self, op: &InPlaceSetOp) -> bool {
        match op {
            InPlaceSetOp::Read(_) => true,
            InPlaceSetOp::Other(op) => SetModel.observes(op),
        }
    }
}

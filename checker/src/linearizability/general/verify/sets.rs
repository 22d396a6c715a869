//! A [`SetModel`] model for replays that keeps read results as JSON text, instead of building a set for
//! every read.

use std::hash::{Hash, Hasher};

use rustc_hash::FxHashMap;

use super::super::elements::{IntegerIdMap, JsonElement, NONE, count_elements, for_each_element};
use crate::model::{Model, ModelCall, ModelValue, SetModel, SetOp, UnsupportedOperation};

pub(super) struct SetInPlace;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum InPlaceSetOp {
    /// A read, with the unparsed list that it returned.
    Read(ModelValue),
    Other(SetOp),
}

/// The elements of a set, each marked with the number of the last read that listed it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MarkedElements {
    len: usize,
    n_reads: u32,
    integers: IntegerIdMap,
    others: FxHashMap<ModelValue, u32>,
}

impl Hash for MarkedElements {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
    }
}

/// Mark of an element that was removed.
const REMOVED: u32 = NONE - 1;

impl MarkedElements {
    fn mark(&self, item: JsonElement<'_>) -> Option<u32> {
        let mark = match item {
            JsonElement::Integer(integer) => self.integers.get(integer),
            JsonElement::Text(json) => {
                self.others.get(&ModelValue::from_json(json)).copied().unwrap_or(NONE)
            }
        };
        (mark != NONE && mark != REMOVED).then_some(mark)
    }

    fn set_mark(&mut self, item: JsonElement<'_>, mark: u32) {
        match item {
            JsonElement::Integer(integer) => self.integers.insert(integer, mark, self.len),
            JsonElement::Text(json) => drop(self.others.insert(ModelValue::from_json(json), mark)),
        }
    }

    fn set_membership(&mut self, value: &ModelValue, is_present: bool) {
        let json = value.to_string();
        let item = JsonElement::from_json(&json);
        match (self.mark(item).is_some(), is_present) {
            (false, true) => {
                self.set_mark(item, 0);
                self.len += 1;
            }
            (true, false) => {
                self.set_mark(item, REMOVED);
                self.len -= 1;
            }
            _ => {}
        }
    }

    /// Returns whether the list in `json` holds exactly these elements, each once.
    fn matches_read(&mut self, json: &str) -> bool {
        if count_elements(json) != Some(self.len) {
            return false;
        }
        self.n_reads += 1;
        let mut all_match = true;
        let read = for_each_element(json, |item| {
            // The counts are equal, so it suffices that no element is repeated or absent from the
            // set.
            all_match &= self.mark(item).is_some_and(|last| last != self.n_reads);
            if all_match {
                self.set_mark(item, self.n_reads);
            }
        });
        all_match && read.is_some()
    }
}

impl Model for SetInPlace {
    type Op = InPlaceSetOp;
    type State = MarkedElements;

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

    fn initial(&self) -> MarkedElements {
        MarkedElements::default()
    }

    fn step(&self, state: &MarkedElements, op: &InPlaceSetOp) -> Option<MarkedElements> {
        let mut after = state.clone();
        self.advance(&mut after, op).then_some(after)
    }

    fn advance(&self, state: &mut MarkedElements, op: &InPlaceSetOp) -> bool {
        match op {
            InPlaceSetOp::Read(ModelValue::Json(json)) => return state.matches_read(json),
            InPlaceSetOp::Read(_) => return false,
            InPlaceSetOp::Other(SetOp::Add(value)) => state.set_membership(value, true),
            InPlaceSetOp::Other(SetOp::Remove(value)) => state.set_membership(value, false),
            InPlaceSetOp::Other(SetOp::Contains(value, there)) => {
                return state.mark(JsonElement::from_json(&value.to_string())).is_some() == *there;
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

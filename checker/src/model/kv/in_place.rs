//! Defines a variant of [`KvModel`] for replays, which appends to strings in place instead of
//! copying them.

use std::collections::BTreeMap;

use super::{Kv, KvOp};
use crate::model::{Call, Foreign, Model, RegisterOp, Touches, Value};

/// A [`KvModel`] whose state is updated in place.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct KvInPlace;

/// The non-null value of a key, in a form that supports cheap appends.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Held {
    /// A string as canonical JSON, without its closing quote.
    Text(String),
    /// Any value that is not a string.
    Other(Value),
}

impl Held {
    fn of(value: &Value) -> Option<Held> {
        match value {
            Value::Null => None,
            Value::Json(json) if json.starts_with('"') => {
                Some(Held::Text(json[..json.len() - 1].to_owned()))
            }
            other => Some(Held::Other(other.clone())),
        }
    }

    fn is(held: Option<&Held>, value: &Value) -> bool {
        match (held, value) {
            (None, value) => *value == Value::Null,
            (Some(Held::Text(text)), Value::Json(json)) => json.strip_suffix('"') == Some(text),
            (Some(Held::Other(other)), value) => other == value,
            (Some(Held::Text(_)), _) => false,
        }
    }

    /// Appends `text`, or returns `false` if the current value is neither a string nor null.
    fn append(held: &mut Option<Held>, text: &str) -> bool {
        let Value::Json(json) = Value::of_text(text) else { return false };
        match held {
            None => *held = Held::of(&Value::Json(json)),
            Some(Held::Text(before)) => before.push_str(&json[1..json.len() - 1]),
            Some(Held::Other(_)) => return false,
        }
        true
    }
}

impl Model for KvInPlace {
    type Op = KvOp;
    type State = BTreeMap<String, Held>;

    fn name(&self) -> &'static str {
        Kv.name()
    }

    fn read(&self, call: &Call<'_>) -> Result<Option<KvOp>, Foreign> {
        Kv.read(call)
    }

    fn failed(&self, call: &Call<'_>) -> Option<KvOp> {
        Kv.failed(call)
    }

    fn touches(&self, call: &Call<'_>) -> Touches {
        Kv.touches(call)
    }

    fn initial(&self) -> BTreeMap<String, Held> {
        BTreeMap::new()
    }

    fn step(&self, state: &BTreeMap<String, Held>, op: &KvOp) -> Option<BTreeMap<String, Held>> {
        let mut after = state.clone();
        self.advance(&mut after, op).then_some(after)
    }

    fn advance(&self, state: &mut BTreeMap<String, Held>, op: &KvOp) -> bool {
        op.0.iter().all(|micro| {
            let new = match &micro.op {
                RegisterOp::Read(seen) => return Held::is(state.get(&micro.key), seen),
                RegisterOp::NotRead(other) => return !Held::is(state.get(&micro.key), other),
                RegisterOp::Cas(expected, _) if !Held::is(state.get(&micro.key), expected) => {
                    return false;
                }
                RegisterOp::Cas(_, new) | RegisterOp::Write(new) => Held::of(new),
                RegisterOp::Append(text) => {
                    let mut held = state.remove(&micro.key);
                    if !Held::append(&mut held, text) {
                        return false;
                    }
                    held
                }
            };
            match new {
                Some(new) => drop(state.insert(micro.key.clone(), new)),
                None => drop(state.remove(&micro.key)),
            }
            true
        })
    }

    fn observes(&self, op: &KvOp) -> bool {
        Kv.observes(op)
    }
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::model::Micro;

    #[test]
    fn holds_what_a_store_holds() {
        let mut chance = rand_chacha::ChaCha8Rng::seed_from_u64(7);
        let values: Vec<Value> =
            ["null", "1", r#""""#, r#""a""#, r#""ab""#, r#""\"""#, r#""\\""#, "[1]"]
                .map(Value::of_json)
                .into();
        let texts = ["", "a", "b", "\"", "\\", "\n", "é"];
        let (mut allowed, mut refused) = (0, 0);
        for _ in 0..5_000 {
            let (mut state, mut in_place) = (Kv.initial(), KvInPlace.initial());
            for _ in 0..8 {
                let mut value = || values.choose(&mut chance).unwrap().clone();
                let held = state.get("k").cloned().unwrap_or(Value::Null);
                let (one, other) = (value(), value());
                let op = match chance.random_range(0..6) {
                    0 => RegisterOp::Read(held),
                    1 => RegisterOp::Read(one),
                    2 => RegisterOp::NotRead(one),
                    3 => RegisterOp::Write(one),
                    4 => RegisterOp::Cas(one, other),
                    _ => RegisterOp::Append((*texts.choose(&mut chance).unwrap()).into()),
                };
                let op = KvOp(vec![Micro { key: "k".into(), op }]);
                let is_allowed = Kv.advance(&mut state, &op);
                assert_eq!(KvInPlace.advance(&mut in_place, &op), is_allowed, "{op:?}");
                if !is_allowed {
                    refused += 1;
                    break;
                }
                allowed += 1;
                assert!(
                    Held::is(in_place.get("k"), state.get("k").unwrap_or(&Value::Null)),
                    "{op:?}"
                );
            }
        }
        assert!(allowed > 5_000 && refused > 1_000, "{allowed} allowed, {refused} refused");
    }
}

//! Defines a variant of [`KvModel`] for replays, which appends to strings in place instead of
//! copying them.

use std::collections::BTreeMap;

use super::{KvModel, KvOp};
use crate::model::{
    Model, ModelCall, ModelValue, OperationScope, RegisterOp, UnsupportedOperation,
};

/// A [`KvModel`] whose state is updated in place.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct InPlaceKvModel;

/// The non-null value of a key, in a form that supports cheap appends.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum AppendableValue {
    /// A string, as JSON text. The closing quote is left off so that more text can be appended.
    Text(String),
    /// Any value that is not a string.
    Other(ModelValue),
}

impl AppendableValue {
    fn from_model_value(value: &ModelValue) -> Option<AppendableValue> {
        match value {
            ModelValue::Null => None,
            ModelValue::Json(json) if json.starts_with('"') => {
                Some(AppendableValue::Text(json[..json.len() - 1].to_owned()))
            }
            other => Some(AppendableValue::Other(other.clone())),
        }
    }

    fn equals_model_value(current: Option<&AppendableValue>, value: &ModelValue) -> bool {
        match (current, value) {
            (None, value) => *value == ModelValue::Null,
            (Some(AppendableValue::Text(text)), ModelValue::Json(json)) => {
                json.strip_suffix('"') == Some(text)
            }
            (Some(AppendableValue::Other(other)), value) => other == value,
            (Some(AppendableValue::Text(_)), _) => false,
        }
    }

    /// Appends `text`, or returns `false` if the current value is neither a string nor null.
    fn try_append(current: &mut Option<AppendableValue>, text: &str) -> bool {
        let ModelValue::Json(json) = ModelValue::from_text(text) else { return false };
        match current {
            None => *current = AppendableValue::from_model_value(&ModelValue::Json(json)),
            Some(AppendableValue::Text(before)) => before.push_str(&json[1..json.len() - 1]),
            Some(AppendableValue::Other(_)) => return false,
        }
        true
    }
}

impl Model for InPlaceKvModel {
    type Op = KvOp;
    type State = BTreeMap<String, AppendableValue>;

    fn name(&self) -> &'static str {
        KvModel.name()
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<KvOp>, UnsupportedOperation> {
        KvModel.read(call)
    }

    fn failed(&self, call: &ModelCall<'_>) -> Option<KvOp> {
        KvModel.failed(call)
    }

    fn touches(&self, call: &ModelCall<'_>) -> OperationScope {
        KvModel.touches(call)
    }

    fn initial(&self) -> BTreeMap<String, AppendableValue> {
        BTreeMap::new()
    }

    fn step(
        &self,
        state: &BTreeMap<String, AppendableValue>,
        op: &KvOp,
    ) -> Option<BTreeMap<String, AppendableValue>> {
        let mut after = state.clone();
        self.advance(&mut after, op).then_some(after)
    }

    fn advance(&self, state: &mut BTreeMap<String, AppendableValue>, op: &KvOp) -> bool {
        op.0.iter().all(|micro| {
            let new = match &micro.op {
                RegisterOp::Read(seen) => {
                    return AppendableValue::equals_model_value(state.get(&micro.key), seen);
                }
                RegisterOp::NotRead(other) => {
                    return !AppendableValue::equals_model_value(state.get(&micro.key), other);
                }
                RegisterOp::Cas(expected, _)
                    if !AppendableValue::equals_model_value(state.get(&micro.key), expected) =>
                {
                    return false;
                }
                RegisterOp::Cas(_, new) | RegisterOp::Write(new) => {
                    AppendableValue::from_model_value(new)
                }
                RegisterOp::Append(text) => {
                    let mut current = state.remove(&micro.key);
                    if !AppendableValue::try_append(&mut current, text) {
                        return false;
                    }
                    current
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
        KvModel.observes(op)
    }
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::model::kv::KvMicroOp;

    #[test]
    fn agrees_with_kv_model() {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(7);
        let values: Vec<ModelValue> =
            ["null", "1", r#""""#, r#""a""#, r#""ab""#, r#""\"""#, r#""\\""#, "[1]"]
                .map(ModelValue::from_json)
                .into();
        let texts = ["", "a", "b", "\"", "\\", "\n", "é"];
        let (mut allowed, mut refused) = (0, 0);
        for _ in 0..5_000 {
            let (mut state, mut in_place) = (KvModel.initial(), InPlaceKvModel.initial());
            for _ in 0..8 {
                let mut value = || values.choose(&mut rng).unwrap().clone();
                let current = state.get("k").cloned().unwrap_or(ModelValue::Null);
                let (one, other) = (value(), value());
                let op = match rng.random_range(0..6) {
                    0 => RegisterOp::Read(current),
                    1 => RegisterOp::Read(one),
                    2 => RegisterOp::NotRead(one),
                    3 => RegisterOp::Write(one),
                    4 => RegisterOp::Cas(one, other),
                    _ => RegisterOp::Append((*texts.choose(&mut rng).unwrap()).into()),
                };
                let op = KvOp(vec![KvMicroOp { key: "k".into(), op }]);
                let is_allowed = KvModel.advance(&mut state, &op);
                assert_eq!(InPlaceKvModel.advance(&mut in_place, &op), is_allowed, "{op:?}");
                if !is_allowed {
                    refused += 1;
                    break;
                }
                allowed += 1;
                assert!(
                    AppendableValue::equals_model_value(
                        in_place.get("k"),
                        state.get("k").unwrap_or(&ModelValue::Null)
                    ),
                    "{op:?}"
                );
            }
        }
        assert!(allowed > 5_000 && refused > 1_000, "{allowed} allowed, {refused} refused");
    }
}

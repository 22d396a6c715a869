//! The plan in a header. Only the harness knows its type, so it is kept beside its parsed form.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// The plan of a run, in the format of a plan file. Clones share it and its parsed form.
#[derive(Debug, Clone)]
pub struct EmbeddedPlan(Arc<SharedPlan>);

#[derive(Debug)]
struct SharedPlan {
    json: Value,
    parsed: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl EmbeddedPlan {
    /// Returns the result of `parse`, which runs only on the first call.
    ///
    /// # Panics
    /// If an earlier call asked for another type.
    pub fn parsed<T: Any + Send + Sync>(&self, parse: impl FnOnce(&Value) -> T) -> &T {
        let parsed = self.0.parsed.get_or_init(|| Box::new(parse(&self.0.json)));
        parsed.downcast_ref().expect("one place of the harness parses the plan")
    }

    /// Returns whether the run tested a store that needs no cluster file.
    pub fn has_built_in_system(&self) -> bool {
        self.0.json.get("system").is_some_and(|system| system.get("cluster-file").is_none())
    }
}

impl From<Value> for EmbeddedPlan {
    fn from(json: Value) -> EmbeddedPlan {
        EmbeddedPlan(Arc::new(SharedPlan { json, parsed: OnceLock::new() }))
    }
}

impl PartialEq for EmbeddedPlan {
    fn eq(&self, other: &EmbeddedPlan) -> bool {
        self.0.json == other.0.json
    }
}

impl Serialize for EmbeddedPlan {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.json.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for EmbeddedPlan {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<EmbeddedPlan, D::Error> {
        Value::deserialize(deserializer).map(EmbeddedPlan::from)
    }
}

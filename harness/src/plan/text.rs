//! A plan as text: JSON, TOML, and its schema.

use serde_json::{Value, json};

use super::Plan;
use crate::codec::{self, SCHEMA, Written};

impl Plan {
    /// The plan as it is stored and printed: the same bytes for the same plan.
    pub fn to_json(&self) -> String {
        codec::pretty(self) + "\n"
    }

    /// The plan as a person edits it.
    pub fn to_toml(&self) -> String {
        codec::toml(self)
    }

    /// Reads a plan in TOML.
    ///
    /// # Errors
    /// As [`Plan::from_json`].
    pub fn from_toml(text: &str) -> Result<Plan, String> {
        Plan::read(Written::toml(text)?)
    }

    /// The JSON schema of a plan, draft 2020-12.
    pub fn schema() -> String {
        let mut schema = schemars::schema_for!(Plan);
        // What is usual there depends on the system, as their descriptions say.
        for name in ["bind", "disk_rules"] {
            let property =
                schema.pointer_mut(&format!("/properties/{name}")).and_then(Value::as_object_mut);
            property.expect("a field of a plan").remove("default");
        }
        let properties = schema.pointer_mut("/properties").and_then(Value::as_object_mut);
        properties.expect("the fields of a plan").insert(
            SCHEMA.into(),
            json!({ "description": "Path of this schema, for use by editors. Squall ignores this field.", "type": "string" }),
        );
        codec::pretty(&schema) + "\n"
    }

    /// Reads a plan in JSON.
    ///
    /// # Errors
    /// Names line, column and the offending word; or the rule that the values break.
    pub fn from_json(text: &str) -> Result<Plan, String> {
        Plan::read(Written::json(text)?)
    }

    fn read(written: Written<'_>) -> Result<Plan, String> {
        let written = written.without(&[SCHEMA])?;
        let mut plan: Plan = written.read()?;
        plan.fill(written.value());
        plan.validate().map_err(|error| written.placed(&error))?;
        Ok(plan)
    }
}

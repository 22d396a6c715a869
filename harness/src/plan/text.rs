//! Converts a plan to and from JSON and TOML, and generates its JSON schema.

use serde_json::{Value, json};

use super::Plan;
use crate::codec::{self, SCHEMA, Written};

impl Plan {
    /// Serialises the plan as pretty JSON. Equal plans give identical bytes.
    pub fn to_json(&self) -> String {
        codec::pretty(self) + "\n"
    }

    /// Serialises the plan as TOML, for editing by hand.
    pub fn to_toml(&self) -> String {
        codec::toml(self)
    }

    /// Parses and validates a plan in TOML.
    ///
    /// # Errors
    /// Those of [`Plan::from_json`].
    pub fn from_toml(text: &str) -> Result<Plan, String> {
        Plan::read(Written::toml(text)?)
    }

    /// Returns the JSON schema of plans (draft 2020-12).
    pub fn schema() -> String {
        let mut schema = schemars::schema_for!(Plan);
        // The defaults of these fields depend on the system, as their descriptions explain.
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

    /// Parses and validates a plan in JSON.
    ///
    /// # Errors
    /// A message with the line and column of the syntax error or invalid value.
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

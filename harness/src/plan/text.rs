//! Converts a plan to and from JSON and TOML, and generates its JSON schema.

use serde_json::{Value, json};

use super::RunPlan;
use crate::support::codec::{self, SCHEMA, SourceDocument};

impl RunPlan {
    /// Serialises the plan as pretty JSON. Equal plans give identical bytes.
    pub(crate) fn to_json(&self) -> String {
        codec::to_pretty_json(self) + "\n"
    }

    /// Serialises the plan as TOML, for editing by hand.
    pub(crate) fn to_toml(&self) -> String {
        codec::to_toml(self)
    }

    /// Parses and validates a plan in TOML.
    ///
    /// # Errors
    /// A message that locates the syntax error or invalid value.
    pub fn from_toml(text: &str) -> Result<RunPlan, String> {
        RunPlan::from_document(SourceDocument::from_toml(text)?)
    }

    /// Returns the JSON schema of plans (draft 2020-12).
    pub(crate) fn schema() -> String {
        let mut schema = schemars::schema_for!(RunPlan);
        // The defaults of these fields depend on the system, as their descriptions explain.
        for name in ["bind", "disk_rules"] {
            let property =
                schema.pointer_mut(&format!("/properties/{name}")).and_then(Value::as_object_mut);
            property.expect("the plan schema has this property").remove("default");
        }
        let properties = schema.pointer_mut("/properties").and_then(Value::as_object_mut);
        properties.expect("the plan schema has properties").insert(
            SCHEMA.into(),
            json!({ "description": "Path of this schema, for use by editors. Squall ignores this field.", "type": "string" }),
        );
        codec::to_pretty_json(&schema) + "\n"
    }

    /// Parses and validates a plan in JSON.
    ///
    /// # Errors
    /// A message with the line and column of the syntax error or invalid value.
    pub fn from_json(text: &str) -> Result<RunPlan, String> {
        RunPlan::from_document(SourceDocument::from_json(text)?)
    }

    fn from_document(document: SourceDocument<'_>) -> Result<RunPlan, String> {
        let document = document.without_fields(&[SCHEMA])?;
        let mut plan: RunPlan = document.deserialise()?;
        plan.fill_defaults(document.value());
        plan.validate().map_err(|error| document.prefix_error_with_location(&error))?;
        Ok(plan)
    }
}

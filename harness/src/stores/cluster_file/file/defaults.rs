//! The `[usual]` table of a cluster file: option defaults for `squall run FILE`.
//!
//! This layer does not know the command line. It keeps most options as they were written, and
//! `options::usual` checks and applies them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::setting_table::setting_value_text;
use super::span::ClusterFileDuration;
use crate::stores::client::NodeBinding;

/// Default values for options that are not given on the command line.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(expecting = "a table of options")]
#[schemars(rename = "Usual")]
pub(crate) struct RunDefaults {
    /// The default for `--nodes`: a number, or a table with a number for each role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("type" = ["integer", "string", "array", "object", "null"]))]
    pub nodes: Option<Value>,
    /// The default for `--workload`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// The default for `--faults`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub faults: Option<String>,
    /// The default for `--flush-after-setup`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub flush_after_setup: bool,
    /// The default for `--time`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<ClusterFileDuration>,
    /// The default for `--rate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    /// The default for `--bind`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind: Option<NodeBinding>,
    /// All other fields of the table.
    #[serde(flatten)]
    pub options: BTreeMap<String, Value>,
}

impl RunDefaults {
    pub(in crate::stores::cluster_file) fn is_empty(&self) -> bool {
        *self == RunDefaults::default()
    }

    /// Returns `nodes`, if it is one number.
    pub(crate) fn node_count(&self) -> Option<u32> {
        u32::try_from(self.nodes.as_ref()?.as_u64()?).ok()
    }

    /// Checks the node count. Workload and fault names are checked when the plan is generated.
    pub(in crate::stores::cluster_file) fn validate(&self) -> Result<(), String> {
        match self.node_count() {
            Some(0) => Err("`usual.nodes` is 0, but a cluster needs at least one node".into()),
            _ => Ok(()),
        }
    }
}

/// Converts a field of `[usual]` to command-line values: one for each item of a list, and
/// `NAME=VALUE` for each entry of a table.
///
/// # Errors
/// If an item is not a string, an integer or a boolean.
pub(crate) fn option_values(field: Option<&Value>) -> Result<Vec<String>, String> {
    let entry = |(name, value)| Ok(format!("{name}={}", setting_value_text(value)?));
    match field {
        Some(Value::Array(items)) => items.iter().map(setting_value_text).collect(),
        Some(Value::Object(entries)) => entries.iter().map(entry).collect(),
        value => value.into_iter().map(setting_value_text).collect(),
    }
}

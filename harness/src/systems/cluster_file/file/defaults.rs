//! The `[usual]` table of a cluster file: option defaults for `squall run FILE`.
//!
//! This layer does not know the command line. It keeps most options as they were written, and
//! `options::usual` checks and applies them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::fields::ClusterFileExtensions;
use super::setting_table::setting_value_text;
use super::span::ClusterFileDuration;
use crate::client::NodeBinding;

/// Default values for options that are not given on the command line.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "RunDefaultsDocument", into = "RunDefaultsDocument")]
#[non_exhaustive]
#[schemars(rename = "Usual")]
pub struct RunDefaults {
    /// The default for `--nodes`, if it is one number.
    pub nodes: Option<u32>,
    /// The default for `--workload`.
    pub workload: Option<String>,
    /// The default for `--faults`.
    pub faults: Option<String>,
    /// The default for `--flush-after-setup`.
    pub flush_after_setup: bool,
    pub(crate) time: Option<ClusterFileDuration>,
    pub(crate) rate: Option<u32>,
    pub(crate) bind: Option<NodeBinding>,
    /// All other fields of the table.
    pub(crate) options: BTreeMap<String, Value>,
    /// Not part of the table; see [`super::fields`].
    pub(in crate::systems::cluster_file) extensions: ClusterFileExtensions,
}

/// Default values for options that are not given on the command line.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(expecting = "a table of options")]
#[schemars(inline)]
struct RunDefaultsDocument {
    /// The default for `--nodes`: a number, or a table with a number for each role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("type" = ["integer", "string", "array", "object", "null"]))]
    nodes: Option<Value>,
    /// The default for `--workload`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    workload: Option<String>,
    /// The default for `--faults`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    faults: Option<String>,
    /// The default for `--flush-after-setup`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    flush_after_setup: bool,
    /// The default for `--time`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time: Option<ClusterFileDuration>,
    /// The default for `--rate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rate: Option<u32>,
    /// The default for `--bind`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bind: Option<NodeBinding>,
    #[serde(flatten)]
    options: BTreeMap<String, Value>,
}

impl From<RunDefaultsDocument> for RunDefaults {
    fn from(mut table: RunDefaultsDocument) -> RunDefaults {
        let nodes = table.nodes.as_ref().and_then(|it| u32::try_from(it.as_u64()?).ok());
        table
            .options
            .extend(table.nodes.filter(|_| nodes.is_none()).map(|it| ("nodes".into(), it)));
        RunDefaults {
            nodes,
            workload: table.workload,
            faults: table.faults,
            flush_after_setup: table.flush_after_setup,
            time: table.time,
            rate: table.rate,
            bind: table.bind,
            options: table.options,
            extensions: ClusterFileExtensions::default(),
        }
    }
}

impl From<RunDefaults> for RunDefaultsDocument {
    fn from(defaults: RunDefaults) -> RunDefaultsDocument {
        let RunDefaults { workload, faults, flush_after_setup, time, rate, bind, .. } = defaults;
        let mut options = defaults.options;
        let nodes = defaults.nodes.map(Value::from).or(options.remove("nodes"));
        RunDefaultsDocument {
            nodes,
            workload,
            faults,
            flush_after_setup,
            time,
            rate,
            bind,
            options,
        }
    }
}

impl RunDefaults {
    pub(in crate::systems::cluster_file) fn is_empty(&self) -> bool {
        *self == RunDefaults::default()
    }

    /// Checks the node count. Workload and fault names are checked when the plan is generated.
    pub(in crate::systems::cluster_file) fn validate(&self) -> Result<(), String> {
        match self.nodes {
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

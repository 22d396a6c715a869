//! The `[usual]` table of a cluster file: option defaults for `squall run FILE`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::fields::ClusterFileExtensions;
use super::span::ClusterFileDuration;
use crate::client::NodeBinding;

/// Default values for options that are not given on the command line.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
#[schemars(rename = "Usual")]
pub struct RunDefaults {
    /// The default for `--nodes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<u32>,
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
    pub(crate) time: Option<ClusterFileDuration>,
    /// The default for `--rate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rate: Option<u32>,
    /// The default for `--bind`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bind: Option<NodeBinding>,
    /// Not part of the table; see [`super::fields`].
    #[serde(skip)]
    pub(super) extensions: ClusterFileExtensions,
}

impl RunDefaults {
    pub(super) fn is_empty(&self) -> bool {
        *self == RunDefaults::default()
    }

    /// Checks the node count. Workload and fault names are checked when the plan is generated.
    pub(super) fn validate(&self) -> Result<(), String> {
        match self.nodes {
            Some(0) => Err("`usual.nodes` is 0, but a cluster needs at least one node".into()),
            _ => Ok(()),
        }
    }
}

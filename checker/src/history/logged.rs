//! Events for the lines in node logs that match a pattern from the user.
//!
//! They appear in the history under process `harness`, like the findings in [`mark`](super::mark).

use serde::{Deserialize, Serialize};

/// A matched line from a node's log, stored as the `f` and `value` of a `harness` event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::VariantNames)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum MatchedLogLine {
    /// A node logged a line that matches a forbidden pattern.
    LoggedNever {
        /// Name of the node that logged the forbidden line.
        node: String,
        /// The pattern that matched.
        expression: String,
        /// Full text of the log line.
        line: String,
        /// Whether a fault that may crash the node was active. If the node then exits, the line is
        /// not a violation.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        may_end: bool,
    },
    /// A node logged that it is the leader.
    LoggedLeader {
        /// Name of the node that claims leadership.
        node: String,
        /// The consensus group that the node leads, if the store has several.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        group: Option<String>,
        /// The term in which the node leads.
        term: u64,
        /// Whether it is a violation if another node also logs that it leads this term. If false,
        /// the report only mentions the conflict.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        decides: bool,
    },
}

impl MatchedLogLine {
    /// The `f` value of each variant.
    pub const NAMES: &'static [&'static str] = <MatchedLogLine as strum::VariantNames>::VARIANTS;
}

//! Events for the lines in node logs that match a pattern from the user.
//!
//! They appear in the history under process `harness`, like the findings in [`mark`](super::mark).

use serde::{Deserialize, Serialize};

/// A matched line from a node's log, stored as the `f` and `value` of a `harness` event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::VariantNames)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
#[non_exhaustive]
pub enum LogMatch {
    /// A line that no node is allowed to log.
    LoggedNever {
        /// Name of the node that logged the line.
        node: String,
        /// The pattern that matched.
        expression: String,
        /// Full text of the log line.
        line: String,
        /// Whether an active fault may terminate the node, in which case a fatal message is
        /// legitimate.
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
        /// Whether two leaders in one term violate a guarantee.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        decides: bool,
    },
}

impl LogMatch {
    /// The `f` value of each variant.
    pub const NAMES: &'static [&'static str] = <LogMatch as strum::VariantNames>::VARIANTS;
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::LogMatch as Logged;

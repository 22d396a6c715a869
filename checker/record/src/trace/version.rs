//! Defines the versions that order the values of a key.
//!
//! A version is the tuple (counter, node, incarnation, sequence), compared lexicographically, with
//! node names compared bytewise. The counter provides the order in time (Lynch and Shvartsman 1997,
//! multi-writer ABD). The other fields make the version unique: node names are distinct, each
//! incarnation number is durable before the node serves, and an incarnation uses each sequence
//! number once.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::SharedStr;

/// A version of a key's value. On the wire: `[counter, "node", incarnation, sequence]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "(u64, SharedStr, u64, u64)", into = "(u64, SharedStr, u64, u64)")]
pub struct ValueVersion {
    /// The number that is compared first when ordering versions. How the coordinating node picks it
    /// depends on `--versions`:
    ///
    /// - `quorum`: larger than every counter that the coordinator saw in a majority
    /// - `wall-clock`: the coordinator's wall clock, in ns
    /// - `coordinator-local`: the coordinator's own count
    /// - `hlc`: the coordinator's hybrid logical clock, which is its wall clock advanced past every
    ///   timestamp that it has seen
    /// - `vector`: as for `quorum`, and also larger than this incarnation's previous counter
    pub counter: u64,
    /// Name of the coordinator that assigned the version.
    pub node: SharedStr,
    /// The coordinator's incarnation, from 1.
    pub incarnation: u64,
    /// Sequence number within that incarnation, from 1.
    pub sequence: u64,
}

impl From<(u64, SharedStr, u64, u64)> for ValueVersion {
    fn from((counter, node, incarnation, sequence): (u64, SharedStr, u64, u64)) -> ValueVersion {
        ValueVersion { counter, node, incarnation, sequence }
    }
}

impl From<ValueVersion> for (u64, SharedStr, u64, u64) {
    fn from(version: ValueVersion) -> Self {
        (version.counter, version.node, version.incarnation, version.sequence)
    }
}

impl fmt::Display for ValueVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}.{}.{}", self.counter, self.node, self.incarnation, self.sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(counter: u64, node: &str, incarnation: u64, sequence: u64) -> ValueVersion {
        ValueVersion { counter, node: node.into(), incarnation, sequence }
    }

    #[test]
    fn compares_counter_then_node_then_incarnation_then_sequence() {
        let ascending = [
            version(1, "n9", 9, 9),
            version(2, "n1", 9, 9),
            version(2, "n2", 1, 9),
            version(2, "n2", 2, 1),
            version(2, "n2", 2, 2),
        ];
        assert!(ascending.is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn is_an_array_on_the_wire() {
        let text = serde_json::to_string(&version(5, "n1", 2, 9)).unwrap();
        assert_eq!(text, r#"[5,"n1",2,9]"#);
        assert_eq!(serde_json::from_str::<ValueVersion>(&text).unwrap(), version(5, "n1", 2, 9));
    }
}

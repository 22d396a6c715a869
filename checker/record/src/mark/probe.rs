//! The requests by which the harness finds out whether a node serves clients.

use serde::{Deserialize, Serialize};

/// Error kind of an operation that a node refused and will never perform.
pub const REFUSED: &str = "refused";

/// Error kind of a compare-and-set whose comparison failed.
pub const MISMATCH: &str = "mismatch";

/// Classifies how the addressed node replied to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplyClass {
    /// The node executed the request. A mismatch, a conflict and an overdraft count too.
    Served,
    /// The node responded with an error or a redirect.
    Refused,
    /// The request was sent, but the node did not respond.
    Silent,
    /// The client was not ready to send in time. Either the node accepted no connection, or the
    /// client program was still starting.
    Unreachable,
    /// The client failed, which says nothing about the node.
    Unsent,
}

impl ReplyClass {
    /// Classifies a request that did not succeed by its error kind, such as `timeout`.
    pub fn from_error_kind(kind: &str) -> ReplyClass {
        match kind {
            MISMATCH | "conflict" | "overdrawn" => ReplyClass::Served,
            "timeout" | "connection-lost" | "unknown" => ReplyClass::Silent,
            "unreachable" => ReplyClass::Unreachable,
            "client" | "unsupported" => ReplyClass::Unsent,
            _ => ReplyClass::Refused,
        }
    }
}

/// A request that the harness sent through a store client to find out whether a node serves. It
/// does not change the workload's data, so it is recorded as a harness event, at its completion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceProbe {
    /// Name of the node.
    pub node: String,
    /// When the request was sent, in nanoseconds on the history's clock.
    pub began_ns: u64,
    /// How the node replied.
    pub reply: ReplyClass,
    /// The client's error message, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl ServiceProbe {
    /// Creates the record of a probe of `node` that was sent at `began_ns`.
    pub fn new(node: &str, began_ns: u64, reply: ReplyClass, error: Option<String>) -> Self {
        ServiceProbe { node: node.to_owned(), began_ns, reply, error }
    }
}

//! Events for the crash reports that the harness found in the output of nodes.

use serde::{Deserialize, Serialize};

/// The facts that tell one crash from others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrashIdentity {
    /// The same in every run with this crash.
    pub key: String,
    /// The type and the message. Empty if only the exit status is known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// The innermost frame in the program's own code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frame: Option<String>,
    /// Whether it is a memory error or a failed assertion, with which no program ends on purpose.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_defect: bool,
}

/// The circumstances of a crash report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CrashContext {
    /// The node printed it. If it explains an exit, a further event says so.
    #[default]
    Printed,
    /// The node printed it while Squall's empty connection tested its port.
    PortProbe,
    /// It explains the node's next `exit` event.
    Exit,
    /// The same for a node that was allowed to exit only because it was not a member.
    Removal,
}

/// A crash report of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCrashEvent {
    /// The node's name.
    pub node: String,
    /// When the report began.
    pub began_ns: u64,
    /// Why the event was recorded.
    pub context: CrashContext,
    /// The crash.
    pub crash: CrashIdentity,
    /// An entry for `log.never` that matches the report.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub pattern: String,
}

impl NodeCrashEvent {
    /// Returns whether the report explains an exit.
    pub fn is_of_exit(&self) -> bool {
        matches!(self.context, CrashContext::Exit | CrashContext::Removal)
    }
}

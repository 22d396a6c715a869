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
    /// Whether a check of the language has failed, such as that of an index.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_runtime_error: bool,
    /// Other keys that release 0.2.3 may have given this crash.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_keys: Vec<String>,
}

impl CrashIdentity {
    /// Returns whether it is a memory error, a failed assertion or a runtime error.
    pub fn is_bug(&self) -> bool {
        self.is_defect || self.is_runtime_error
    }
}

/// The circumstances of a crash report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CrashContext {
    /// The node printed it. If it explains an exit, a further event says so.
    #[default]
    Printed,
    /// The node printed it while Squall's empty connection tested its port, or Squall tried a padded
    /// value.
    PortProbe,
    /// It explains the node's next `exit` event.
    Exit,
    /// The same for a node that was allowed to exit only because it was not a member.
    Removal,
    /// The same for a node that was short of descriptors.
    Shortage,
    /// The node exited so soon after its start that it may have failed to join, and was restarted.
    FailedJoin,
    /// It ended a node or service that may exit, but not in this way. The run went on.
    Survived,
    /// It ended a process of the node other than the first.
    Child,
    /// The same, while a fault allowed that.
    ExcusedChild,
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
    /// How the process ended, such as `exit status 1`, if the event may be a violation by itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// The output about such a crash.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_tail: Vec<String>,
    /// When the process had started, for [`CrashContext::FailedJoin`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_ns: Option<u64>,
    /// The request of the opening exchange of which the process died.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial_request: Option<String>,
}

impl NodeCrashEvent {
    /// Returns whether the report explains an exit.
    pub fn is_of_exit(&self) -> bool {
        use CrashContext::{Exit, FailedJoin, Removal, Shortage, Survived};
        matches!(self.context, Exit | Removal | Shortage | FailedJoin | Survived)
    }
}

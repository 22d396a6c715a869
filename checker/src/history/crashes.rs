//! Events for the crash reports that the harness found in the output of nodes.

use serde::{Deserialize, Serialize};

use super::History;

/// The `f` of the harness event whose value is a [`NodeCrashEvent`].
pub const CRASH_REPORT: &str = "crash-report";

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

impl CrashIdentity {
    /// Returns the error and its frame, or else the exit status.
    pub fn describe(&self) -> String {
        let shorten = |text: &str| crate::escape::printable(text, 160);
        match &self.frame {
            _ if self.error.is_empty() => shorten(&self.key),
            Some(frame) => format!("{} ({})", shorten(&self.error), shorten(frame)),
            None => shorten(&self.error),
        }
    }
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
    /// Returns the events of a history, each with its time.
    pub fn all_in(history: &History) -> Vec<(u64, NodeCrashEvent)> {
        let events = history.harness_events(CRASH_REPORT);
        events.filter_map(|it| Some((it.time, Self::deserialize(&it.value).ok()?))).collect()
    }

    /// Returns whether the report explains an exit.
    pub fn is_of_exit(&self) -> bool {
        matches!(self.context, CrashContext::Exit | CrashContext::Removal)
    }
}

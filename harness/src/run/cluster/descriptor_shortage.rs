//! Decides whether an `fd` fault explains the exit of a node.
//!
//! A store that cannot open its next log file is right to stop, as it is after a failed write. Such
//! a node is started again, as its operator would do. The new process has no limit.

use std::sync::Arc;

use super::NodeCluster;
use super::services::is_fatal_signal;
use crate::crashes::ExitCause;

/// How long after the heal a node may still give up because of a call that failed before it.
const REACTION_TIME_NS: u64 = 1_000_000_000;

/// The exit code of a process that called `abort`, as C++ does for an uncaught exception.
const ABORT_CODE: i32 = 128 + libc::SIGABRT;

impl NodeCluster {
    /// Records that the current process of `node` is about to run out of descriptors, and may exit.
    pub(crate) fn begin_descriptor_shortage(self: &Arc<Self>, node: &str) {
        self.restart_whenever_due(node, node);
        self.update_process(node, |process| process.descriptor_shortage_end_ns = Some(u64::MAX));
    }

    /// Records that `node` has its original limit again.
    pub(crate) fn end_descriptor_shortage(&self, node: &str) {
        let end_ns = self.clock.now_ns() + REACTION_TIME_NS;
        self.update_process(node, |process| {
            if let Some(recorded_ns) = &mut process.descriptor_shortage_end_ns {
                *recorded_ns = end_ns.min(*recorded_ns);
            }
        });
    }

    /// Returns whether the current process of `node` may be reacting to a lack of descriptors at
    /// `time_ns`.
    pub(super) fn is_short_of_descriptors(&self, node: &str, time_ns: u64) -> bool {
        let end_ns = self.with_state(node, |it| it.process.as_ref()?.descriptor_shortage_end_ns);
        end_ns.is_some_and(|end_ns| time_ns < end_ns)
    }

    /// Returns whether a lack of descriptors explains that `node` has just exited with `code`. It
    /// explains no memory error, failed assertion or signal from outside.
    pub(super) fn does_descriptor_shortage_explain(
        &self,
        node: &str,
        code: i32,
        cause: &ExitCause,
    ) -> bool {
        let has_given_up = code == ABORT_CODE || !is_fatal_signal(code);
        has_given_up
            && !cause.identity.is_defect
            && self.is_short_of_descriptors(node, cause.began_ns)
    }
}

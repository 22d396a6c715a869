//! Decides whether an `fd` fault explains the exit of a node.
//!
//! A store that cannot open its next log file is right to stop, as it is after a failed write. Such
//! a node is started again, as its operator would do. The new process has no limit.

use std::sync::Arc;

use super::NodeCluster;
use super::services::is_fatal_signal;
use crate::run::crashes::ExitCause;

/// How long after the heal a node may still give up because of a call that failed before it.
const REACTION_TIME_NS: u64 = 1_000_000_000;

/// The exit code of a process that called `abort`, as C++ does for an uncaught exception.
const ABORT_CODE: i32 = 128 + libc::SIGABRT;

/// The time in which an `fd` fault can explain that a process gives up.
#[derive(Debug, Default)]
pub(super) struct DescriptorShortage {
    is_limited: bool,
    /// The end of the reaction time after the last heal.
    reaction_end_ns: u64,
    /// When the process was paused, if it still is.
    paused_ns: Option<u64>,
    resumed_ns: Option<u64>,
}

impl DescriptorShortage {
    fn heal(&mut self, now_ns: u64) {
        if std::mem::take(&mut self.is_limited) {
            self.reaction_end_ns = now_ns + REACTION_TIME_NS;
        }
    }

    /// A paused process cannot react, so it keeps the reaction time that it had left.
    fn resume(&mut self, now_ns: u64) {
        let Some(paused_ns) = self.paused_ns.take() else { return };
        self.resumed_ns = Some(now_ns);
        let left_ns = self.reaction_end_ns.saturating_sub(paused_ns).min(REACTION_TIME_NS);
        if left_ns > 0 {
            self.reaction_end_ns = now_ns + left_ns;
        }
    }

    /// Returns whether the process may still be reacting to a pause at `time_ns`.
    pub(super) fn is_just_resumed(&self, time_ns: u64) -> bool {
        self.resumed_ns.is_some_and(|it| time_ns < it + REACTION_TIME_NS)
    }

    fn covers(&self, time_ns: u64) -> bool {
        self.is_limited || time_ns < self.reaction_end_ns
    }
}

impl NodeCluster {
    /// Records that the current process of `node` is about to run out of descriptors, and may exit.
    pub(crate) fn begin_descriptor_shortage(self: &Arc<Self>, node: &str) {
        self.restart_whenever_due(node, node);
        self.update_process(node, |process| process.descriptor_shortage.is_limited = true);
    }

    /// Records that `node` has its original limit again.
    pub(crate) fn end_descriptor_shortage(&self, node: &str) {
        let now_ns = self.clock.now_ns();
        self.update_process(node, |process| process.descriptor_shortage.heal(now_ns));
    }

    /// Records that `node` is about to be paused.
    pub(crate) fn record_pause(&self, node: &str) {
        let now_ns = self.clock.now_ns();
        self.update_process(node, |process| process.descriptor_shortage.paused_ns = Some(now_ns));
    }

    /// Records that `node` is about to be resumed.
    pub(crate) fn record_resumption(&self, node: &str) {
        let now_ns = self.clock.now_ns();
        self.update_process(node, |process| process.descriptor_shortage.resume(now_ns));
    }

    /// Returns whether the current process of `node` may be reacting to a lack of descriptors at
    /// `time_ns`.
    pub(super) fn is_short_of_descriptors(&self, node: &str, time_ns: u64) -> bool {
        self.with_state(node, |state| {
            state.process.as_ref().is_some_and(|it| it.descriptor_shortage.covers(time_ns))
        })
    }

    /// Returns whether some node may still exit for lack of descriptors, or awaits its restart.
    pub(crate) fn is_reacting_to_descriptor_shortage(&self) -> bool {
        let now_ns = self.clock.now_ns();
        self.nodes_and_services().any(|node| {
            self.is_short_of_descriptors(&node.id, now_ns)
                || self.with_state(&node.id, |it| it.service.is_restart_due)
        })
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

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Returns the end of the reaction time, in ms, if the heal is at 5 s.
    fn end_after_pause(from_ms: u64, to_ms: u64) -> u64 {
        let mut shortage = DescriptorShortage { is_limited: true, ..Default::default() };
        for now_ms in 0..=to_ms.max(5_000) {
            match now_ms {
                5_000 => shortage.heal(now_ms * MS),
                _ if now_ms == from_ms => shortage.paused_ns = Some(now_ms * MS),
                _ if now_ms == to_ms => shortage.resume(now_ms * MS),
                _ => {}
            }
        }
        (5_000..).find(|ms| !shortage.covers(ms * MS)).unwrap()
    }

    #[test]
    fn the_reaction_time_stands_still_during_a_pause() {
        assert_eq!(end_after_pause(1_000, 2_000), 6_000);
        assert_eq!(end_after_pause(1_000, 9_000), 10_000);
        assert_eq!(end_after_pause(5_300, 9_000), 9_700);
        assert_eq!(end_after_pause(6_500, 9_000), 6_000);
    }
}

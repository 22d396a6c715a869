//! Reports a store that accepted writes before the faults, and none after the last heal.

use super::requests::{RequestToNode, write_probes};
use super::window::RecoveryWindow;
use super::{ERROR_CHARS_MAX, ReplyClass, ServiceHistory};
use crate::check::evidence::WorkloadTable;
use crate::check::recovery::{RecoveryPromise, describe_fault_nearest_to, recovery_bound_ns};
use crate::escape::printable;
use crate::finding::{Rule, RuleFinding};
use crate::history::operation::{Operation, Outcome};
use crate::seconds::seconds;
use crate::verdict::Verdict;

/// This many failed writes in a row before the first fault show that no fault stopped them.
const EARLY_FAILURES_MIN: usize = 20;

const PROMISE: RecoveryPromise = RecoveryPromise {
    field: "accepts_writes_again",
    is_in_header: |header| header.accepts_writes_again,
    rule: Rule::Recovery,
    unproved: Verdict::Vacuous,
};

impl ServiceHistory<'_> {
    pub(super) fn check_writes_resume(&self) -> Option<RuleFinding> {
        self.check_writes_since(self.recovery_ns, "heal")
            .or_else(|| self.check_writes_after_last_restart())
    }

    /// Only probes write after the last restart, so they must be known to work.
    fn check_writes_after_last_restart(&self) -> Option<RuleFinding> {
        let restart_ns = self.timeline.last_restart_ns()?;
        write_probes(self.history).find(|it| it.0.reply == ReplyClass::Served)?;
        let began_ns = write_probes(self.history).map(|it| it.0.began_ns);
        self.check_writes_since(began_ns.filter(|it| *it > restart_ns).min()?, "restart")
    }

    /// `event` is what the store should have recovered from at `start_ns`.
    fn check_writes_since(&self, start_ns: u64, event: &str) -> Option<RuleFinding> {
        let window = RecoveryWindow { start_ns, bound_ns: recovery_bound_ns(self.history)? };
        let workloads = WorkloadTable::from_history(self.history);
        let is_write = |it: &&Operation| workloads.object_access(it).is_write();
        let mut acknowledged =
            self.history.operations.iter().rev().filter(|it| it.outcome == Outcome::Ok);
        let last = acknowledged.find(is_write).filter(|it| it.invoked_ns < window.start_ns)?;
        let late = self.history.operations.iter().filter(|it| it.invoked_ns >= window.start_ns);
        let late = Vec::from_iter(late.filter(is_write).map(|it| it.invoked_ns));
        let probes = Vec::from_iter(write_probes(self.history));
        let served_ns =
            || probes.iter().filter(|it| it.0.reply == ReplyClass::Served).map(|it| it.1);
        let late_probes = probes.iter().map(|it| it.0.began_ns).filter(|it| *it >= window.start_ns);
        let waited_ns = late.iter().copied().chain(late_probes.clone()).max()? - window.start_ns;
        if served_ns().any(|it| it >= window.start_ns) || waited_ns < window.bound_ns / 2 {
            return None;
        }
        let was_asked = |node: usize| {
            let own = probes.iter().filter(|it| it.0.node == self.nodes[node]);
            let own = own.map(|(probe, ended_ns)| RequestToNode::probe(probe, *ended_ns));
            self.must_serve(node)
                && self.ready_ns(node) <= Some(window.end_ns())
                && window.prove_outage(&Vec::from_iter(own), None).is_some()
        };
        let mut with_clients = (0..self.nodes.len()).filter(|node| !self.has_no_clients(*node));
        let is_proved = served_ns().any(|it| it <= self.faults_ns) && with_clients.all(was_asked);
        let what = format!(
            "it acknowledged no write after the one at {} on {}, and none of {} in {} of recovery after the last {event}; {}",
            seconds(last.returned_ns),
            printable(self.history.node(last).unwrap_or("some node"), ERROR_CHARS_MAX),
            late.len() + late_probes.count(),
            seconds(waited_ns),
            describe_fault_nearest_to(self.timeline, last.returned_ns)
        );
        let failed_early =
            |it: &&Operation| it.invoked_ns > last.returned_ns && it.invoked_ns < self.faults_ns;
        let n_early = self.history.operations.iter().filter(failed_early).filter(is_write).count();
        if !is_proved && n_early >= EARLY_FAILURES_MIN {
            let message = format!(
                "writes stopped succeeding at {}, before any fault, so recovery was not tested; \
                 the store or its clients may be too slow for the timeout",
                seconds(last.returned_ns)
            );
            return Some(RuleFinding::new(PROMISE.rule, PROMISE.unproved, message));
        }
        let errors = self.nodes.iter().filter_map(|node| {
            let error = probes
                .iter()
                .rev()
                .filter(|it| it.0.node == *node && it.0.reply != ReplyClass::Unsent)
                .find_map(|it| it.0.error.as_ref())?;
            Some(format!(
                "last write to a fresh key on {node}: {}",
                printable(error, ERROR_CHARS_MAX)
            ))
        });
        let mut unsent = probes.iter().filter(|it| it.0.reply == ReplyClass::Unsent);
        let unsent = unsent.find(|it| !is_proved && it.0.began_ns >= window.start_ns);
        let gap = unsent.and_then(|(probe, _)| {
            let error = printable(probe.error.as_ref()?, ERROR_CHARS_MAX);
            Some(format!("a write at {} was not sent: {error}", seconds(probe.began_ns)))
        });
        Some(
            PROMISE
                .check(self.history, self.timeline, &what, is_proved)
                .with_evidence(gap.into_iter().chain(errors)),
        )
    }
}

//! Applies the trace rules, and reports node traces that are missing, unreadable or truncated.
//!
//! Like readiness, the progress rules (K7, T14, T15) apply only after a verified heal, and only if
//! the harness never stalled. The client side of T15, whether clients got responses after the heal,
//! is not visible in traces and is checked here against the history.

use std::collections::BTreeSet;

use super::NodeTraceAvailability;
use super::vacuity::is_conclusive;
use crate::finding::{Rule, RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::mark::{HarnessEvent, HistoryHeader};
use crate::history::timeline::{InjectionRecord, Timeline};
use crate::seconds::seconds;
use crate::trace::{
    FaultFreePeriod, NodeTraces, SafetyOrLiveness, TraceCheckRunInfo, TraceViolation,
};
use crate::verdict::Verdict;

/// Minimum number of operations that must go unanswered, with none answered, before a liveness
/// violation is reported. A few could time out by chance.
const UNANSWERED_MIN: usize = 50;

/// Time that the cluster gets to recover after the last fault is healed. Operations invoked later
/// must get a response. The value allows for one client timeout plus twenty election timeouts of
/// 150 ms.
const RECOVERY_GRACE_NS: u64 = 5_000_000_000;

/// Checks the node traces. If some are missing or damaged, the violations that the run recorded
/// from them count too.
pub(super) fn check_traces(
    history: &History,
    timeline: &Timeline,
    traces: NodeTraceAvailability<'_>,
) -> Vec<RuleFinding> {
    let NodeTraceAvailability::AtHand(traces) = traces else {
        return recorded_violations(history).collect();
    };
    let mut findings = apply_trace_rules(history, timeline, traces);
    if findings.iter().any(|finding| finding.rule == Rule::Traces) {
        let mut recorded = Vec::from_iter(recorded_violations(history));
        recorded.retain(|it| findings.iter().all(|found| found.rule != it.rule));
        findings.extend(recorded);
    }
    findings
}

fn recorded_violations(history: &History) -> impl Iterator<Item = RuleFinding> {
    history.events().filter_map(|(_, event)| {
        let HarnessEvent::TraceViolation { rule, is_liveness, message, evidence } = event else {
            return None;
        };
        let class = if *is_liveness { ViolationClass::Liveness } else { ViolationClass::Safety };
        Some(
            RuleFinding::violation(rule.clone(), class, message)
                .with_evidence(evidence.iter().cloned()),
        )
    })
}

/// Returns the events with which `history` records the violations of trace rules among `findings`,
/// unless it has them already.
pub fn unrecorded_trace_violations(
    history: &History,
    findings: &[RuleFinding],
) -> Vec<HarnessEvent> {
    if recorded_violations(history).next().is_some() {
        return Vec::new();
    }
    let violations = findings.iter().filter(|finding| {
        finding.verdict == Verdict::Invalid && matches!(finding.rule, Rule::Trace(_))
    });
    let to_event = |finding: &RuleFinding| HarnessEvent::TraceViolation {
        rule: finding.rule.clone(),
        is_liveness: finding.class == Some(ViolationClass::Liveness),
        message: finding.message.clone(),
        evidence: finding.evidence.clone(),
    };
    violations.map(to_event).collect()
}

fn apply_trace_rules(
    history: &History,
    timeline: &Timeline,
    traces: &NodeTraces,
) -> Vec<RuleFinding> {
    let Some(header) = header_if_traced(history) else { return Vec::new() };
    let conditions = TraceCheckRunInfo {
        origin_ns: header.clock.origin_ns,
        // Without an end event, nodes may still have been running while their traces were read one
        // by one.
        settled: timeline.end.is_some(),
        calm: final_quiet_period(header, timeline),
    };

    let violations = traces.check(&conditions).into_iter().map(violation_finding);
    let no_progress = conditions
        .calm
        .as_ref()
        .and_then(|quiet_period| check_client_progress(history, traces, quiet_period));
    violations
        .chain(no_progress)
        .chain(report_unusable_traces(header, timeline, traces, &conditions))
        .collect()
}

/// Returns the history's header if it says that the nodes wrote traces.
pub(super) fn header_if_traced(history: &History) -> Option<&HistoryHeader> {
    history.header.as_ref().filter(|header| header.traces)
}

fn violation_finding(violation: TraceViolation) -> RuleFinding {
    let TraceViolation { rule, promise: guarantee, message, evidence, neighbourhood } = violation;
    let class = match guarantee {
        SafetyOrLiveness::Safety => ViolationClass::Safety,
        SafetyOrLiveness::Liveness => ViolationClass::Liveness,
    };
    let finding = RuleFinding::violation(rule.into(), class, message);
    RuleFinding { neighbourhood, ..finding.with_evidence(evidence) }
}

/// Returns the fault-free period at the end of the run. It begins when the last fault is healed or,
/// in a run without faults, when all nodes are ready. Returns `None` unless every fault was
/// confirmed as healed.
fn final_quiet_period(header: &HistoryHeader, timeline: &Timeline) -> Option<FaultFreePeriod> {
    let until_ns = timeline.end.as_ref()?.time_ns;
    let healed = |injection: &InjectionRecord| {
        injection.healed_ns.filter(|_| injection.healed == Some(true))
    };
    let heals: Option<Vec<u64>> = timeline.injected_under_load().map(healed).collect();
    let started_ns =
        header.nodes.iter().filter_map(|node| ready_times_ns(timeline, node).min()).max()?;
    let from_ns = heals?.into_iter().fold(started_ns, u64::max);
    let is_up = |node: &&String| {
        let last_exit_ns =
            timeline.exits.iter().filter(|exit| exit.node == **node).map(|exit| exit.time_ns).max();
        // A node that exited after it was last ready, or after the heal, was not up throughout.
        let last_ready_ns = ready_times_ns(timeline, node).max();
        last_ready_ns.is_some()
            && last_exit_ns.is_none_or(|exit_ns| exit_ns < from_ns && last_ready_ns > Some(exit_ns))
    };
    let live: BTreeSet<String> = header.nodes.iter().filter(is_up).cloned().collect();
    Some(FaultFreePeriod {
        from_ns,
        until_ns,
        live,
        spares: header.spares.iter().cloned().collect(),
    })
}

/// Returns the times at which `node` was found ready.
fn ready_times_ns<'a>(timeline: &'a Timeline, node: &'a str) -> impl Iterator<Item = u64> + 'a {
    let ready = timeline.readiness.iter().filter(move |ready| ready.ok && ready.node == node);
    ready.map(|ready| ready.time_ns)
}

/// Checks that clients get responses again after all faults are healed and a grace period has
/// passed. This liveness rule (T15) applies only to systems that write Raft traces.
fn check_client_progress(
    history: &History,
    traces: &NodeTraces,
    quiet_period: &FaultFreePeriod,
) -> Option<RuleFinding> {
    traces.raft()?;
    let header = history.header.as_ref()?;
    if quiet_period.live.len() <= header.nodes.len() / 2 {
        return None;
    }
    let due_ns = quiet_period.from_ns.saturating_add(RECOVERY_GRACE_NS);
    let invoked = || history.operations.iter().filter(|operation| operation.invoked_ns >= due_ns);
    // An operation invoked just before the end may still have been pending.
    let tried = || {
        invoked().filter(|tried| {
            tried.invoked_ns.saturating_add(RECOVERY_GRACE_NS) <= quiet_period.until_ns
        })
    };
    let n_tried = tried().count();
    if n_tried < UNANSWERED_MIN || invoked().any(is_conclusive) {
        return None;
    }
    let targets: BTreeSet<&str> = tried().filter_map(|tried| history.node(tried)).collect();
    let targets = match targets.len() {
        0 => String::new(),
        _ => format!(" to {}", targets.into_iter().collect::<Vec<_>>().join(", ")),
    };
    let message = format!(
        "none of the {n_tried} operations that clients sent{targets} at least {} after the last \
         heal succeeded, although {} of {} nodes were up",
        seconds(RECOVERY_GRACE_NS),
        quiet_period.live.len(),
        header.nodes.len()
    );
    Some(RuleFinding::violation("trace T15".into(), ViolationClass::Liveness, message))
}

/// Returns one finding for all missing or damaged traces. A node that never became ready needs no
/// trace.
fn report_unusable_traces(
    header: &HistoryHeader,
    timeline: &Timeline,
    traces: &NodeTraces,
    run_facts: &TraceCheckRunInfo,
) -> Option<RuleFinding> {
    let missing = header.nodes.iter().filter(|node| !traces.has_trace(node)).filter_map(|node| {
        let ready = timeline.readiness.iter().find(|ready| ready.ok && ready.node == *node)?;
        Some(format!(
            "the trace of {node} is missing, although the node was ready at {}",
            seconds(ready.time_ns)
        ))
    });
    let damaged =
        traces.errors().map(|(node, error)| format!("cannot read the trace of {node}: {error}"));
    let incomplete = traces.raft().into_iter().flat_map(|raft| raft.caveats(run_facts));
    let incomplete = incomplete
        .map(|doubt| format!("the trace of {} is incomplete: {}", doubt.node, doubt.reason));
    let mut sentences = missing.chain(damaged).chain(incomplete);
    let first = sentences.next()?;
    Some(RuleFinding::new(Rule::Traces, Verdict::Unknown, first).with_evidence(sentences))
}

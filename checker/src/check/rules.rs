//! Applies the rules that look beyond the client operations: node traces, change feeds, crashes,
//! logs, liveness and missing evidence.

use super::ending::OnlineViolationConfirmation;
use super::evidence::RunEvidence;
use super::logged_leaders;
use super::{
    CheckResult, NodeTraceAvailability, crash, drivers, ending, fault_notes, heal, logs, marks,
    mixed, notes, rare_states, readiness, recovery, scenario, serving, traces, vacuity,
    without_sandbox,
};
use crate::feeds;
use crate::finding::{Rule, RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::mark::HistoryHeader;
use crate::history::timeline::Timeline;
use crate::transactions::{IsolationLevel, IsolationReport};
use crate::verdict::Verdict;

/// The rules that need only the records of the run. Findings of equal severity keep this order.
const RULES: &[fn(&History) -> Vec<RuleFinding>] = &[
    scenario::check_steps,
    crash::check_crashes,
    drivers::check_drivers,
    logs::check_logs,
    logged_leaders::check_logged_leaders,
    check_recovery,
    serving::check_nodes_serve,
    marks::check_for_unreadable_events,
];

/// Adds the findings and notes of the other rules to the `result` of the client operations.
pub(crate) fn check_remaining_rules(
    history: &History,
    timeline: &Timeline,
    traces: NodeTraceAvailability<'_>,
    mut result: CheckResult,
) -> CheckResult {
    let mut findings = std::mem::take(&mut result.findings);
    let has_only_drivers = history.header.as_ref().is_some_and(HistoryHeader::has_only_drivers);
    if has_only_drivers && history.operations.is_empty() {
        findings.clear();
    }
    findings.extend(traces::check_traces(history, timeline, traces));
    let reads_are_valid = findings.iter().all(|finding| finding.verdict == Verdict::Valid)
        && (result.levels.as_ref().is_none_or(meets_strict_serializability)
            || mixed::has_multiple_workloads(history));
    let slowness = readiness::excuse_for_slow_recovery(timeline, &check_recovery(history));
    let feed_result = feeds::check_feeds(history, reads_are_valid, slowness.as_deref());
    findings.extend(feed_result.findings);
    for rule in RULES {
        findings.extend(rule(history));
    }
    findings = doubt_liveness(history, timeline, findings);
    result.notes.extend(feed_result.notes);
    result.notes.extend(notes::collect_notes(history, timeline, traces));
    result.interrupted = ending::was_interrupted(timeline);
    check_run_evidence(history, timeline, traces, result.with_findings(findings))
}

fn check_recovery(history: &History) -> Vec<RuleFinding> {
    let timeline = history.timeline();
    [readiness::check_readiness(history), heal::check_faults_were_healed(timeline)].concat()
}

/// Turns each liveness violation into a suspicion if Squall or its machine may have held up the
/// store, or if it may be waiting for an operator.
fn doubt_liveness(
    history: &History,
    timeline: &Timeline,
    findings: Vec<RuleFinding>,
) -> Vec<RuleFinding> {
    let stall = readiness::describe_stall(timeline);
    let stall = stall.map(|stall| format!("liveness cannot be checked: {stall}"));
    let deadline = fault_notes::clock_fault_limitation_note(history);
    let obstacle = stall.or(deadline.map(|note| note.to_string()));
    let Some(obstacle) = obstacle.or_else(|| recovery::describe_need_for_operator(history)) else {
        return findings;
    };
    let weigh = |finding: RuleFinding| match finding.class {
        Some(ViolationClass::Liveness) => finding.unproved(&obstacle),
        _ => finding,
    };
    findings.into_iter().map(weigh).collect()
}

/// Adds the findings on how the run ended, and on the evidence that it lacks.
fn check_run_evidence(
    history: &History,
    timeline: &Timeline,
    traces: NodeTraceAvailability<'_>,
    mut result: CheckResult,
) -> CheckResult {
    let Some((header, evidence)) =
        history.header.as_ref().zip(RunEvidence::from_history(history, timeline))
    else {
        return result.revised(|all| all.extend(vacuity::check_has_observations(history)));
    };
    let confirmed = confirm_online_violation(timeline, traces, &result);
    let mut added = Vec::from_iter(ending::check_how_run_ended(timeline, confirmed));
    if ending::is_complete(timeline) {
        added.extend(evidence.findings());
        let raft = traces.raft_rules();
        if !scenario::has_scenario(history) {
            added.extend(rare_states::check_election_after_leader_loss(header, timeline, raft));
        }
        // Coverage is irrelevant once a violation is found.
        if result.verdict != Verdict::Invalid {
            result.notes.splice(..0, evidence.missing_evidence_notes());
        }
    } else if result.interrupted {
        // The run may simply not have gathered its evidence yet, but a prefix without any
        // conclusive operation is still vacuous.
        added.extend(vacuity::check_has_observations(history));
    }
    let mut result = result.revised(|findings| {
        findings.extend(added);
        without_sandbox::explain_failed_start(history, findings);
    });
    if result.interrupted && result.verdict == Verdict::Vacuous {
        // The run lacks evidence only because it was stopped.
        for finding in &mut result.findings {
            finding.remove_remedy();
        }
    }
    result
}

/// Returns whether the history is strictly serializable. Also returns false if the store
/// guarantees, or the user requested, any other isolation level.
fn meets_strict_serializability(report: &IsolationReport) -> bool {
    let strict = IsolationLevel::STRICT_SERIALIZABLE;
    report.holds(strict) == Some(true)
        && report.promised.or(report.asked).is_none_or(|level| level == strict)
}

/// Returns whether `result` also has the violation that the online checker reported during the run.
fn confirm_online_violation(
    timeline: &Timeline,
    traces: NodeTraceAvailability<'_>,
    result: &CheckResult,
) -> OnlineViolationConfirmation {
    let rule = timeline.seen_online.as_ref().and_then(|seen| seen.rule.as_ref());
    let is_found = match rule {
        Some(rule) => result.violations().any(|finding| finding.rule == *rule),
        None => {
            result.witness.is_some()
                || result.findings.iter().any(|finding| finding.rule == Rule::DroppedKeys)
                || result.levels.is_some() && result.verdict == Verdict::Invalid
        }
    };
    match traces {
        _ if is_found => OnlineViolationConfirmation::Yes,
        NodeTraceAvailability::Missing if rule.is_some() => OnlineViolationConfirmation::NoTraces,
        _ => OnlineViolationConfirmation::No,
    }
}

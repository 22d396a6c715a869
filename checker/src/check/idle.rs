//! Detects runs in which clients were completely idle during faults that left a majority of the
//! nodes connected (docs/verdicts.md, "What a run must observe").
//!
//! A history does not show which clients could reach a quorum, so any innocent explanation is
//! accepted: a fault with unknown effects, clients blocked on earlier operations, or a rate too low
//! for the time available.

use std::collections::BTreeSet;

use super::vacuity::is_conclusive;
use crate::history::History;
use crate::history::mark::{FaultEffect, HistoryHeader, RecordedRole, node_of};
use crate::history::timeline::{InjectionRecord, Timeline};

/// How long a majority of the nodes must stay connected during a fault before idle clients are
/// suspicious: ten heartbeats of 50 ms. A shorter fault may pass while a client waits for one slow
/// response.
const CONNECTED_MAJORITY_NS_MIN: u64 = 500_000_000;

/// Idle clients are reported only if, at their rate before the faults, they should have invoked at
/// least this many operations. A shorter pause may be chance.
const EXPECTED_OPERATIONS_MIN: u128 = 10;

/// Maximum number of nodes for which idle clients are detected. The work is quadratic, and a
/// history may declare any number.
const NODES_MAX: usize = 100;
const FAULTS_MAX: usize = 1_000;

/// The interval during which an injected fault was active.
struct InjectionInterval<'a> {
    began_ns: u64,
    ended_ns: u64,
    injection: &'a InjectionRecord,
}

/// Returns whether the clients sent nothing and received nothing while faults were active, even
/// though a majority of the nodes stayed connected and could have served them.
pub(super) fn clients_idle_during_faults(
    header: &HistoryHeader,
    history: &History,
    timeline: &Timeline,
) -> bool {
    let faults: Vec<InjectionInterval<'_>> =
        timeline.injected_under_load().filter_map(active_interval).collect();
    if header.nodes.len() > NODES_MAX || faults.len() > FAULTS_MAX {
        return false;
    }
    let (Some(began_ns), Some(ended_ns)) = (
        faults.iter().map(|fault| fault.began_ns).min(),
        faults.iter().map(|fault| fault.ended_ns).max(),
    ) else {
        return false;
    };
    let during = |time_ns: u64| {
        faults.iter().any(|fault| (fault.began_ns..=fault.ended_ns).contains(&time_ns))
    };
    let nothing_happened = !history.operations.iter().any(|operation| {
        during(operation.invoked_ns)
            || (is_conclusive(operation) && operation.returned_ns().is_some_and(during))
    });
    nothing_happened && {
        let quorum_ns = longest_connected_majority_ns(header, &faults);
        quorum_ns >= CONNECTED_MAJORITY_NS_MIN
            && expected_operation_count(history, began_ns, quorum_ns) >= EXPECTED_OPERATIONS_MIN
            && !all_clients_blocked(header, history, began_ns, ended_ns)
    }
}

fn active_interval(injection: &InjectionRecord) -> Option<InjectionInterval<'_>> {
    Some(InjectionInterval {
        began_ns: injection.began_ns()?,
        ended_ns: injection.healed_ns?,
        injection,
    })
}

/// Returns the longest time for which a majority of the nodes stayed up and connected to each other
/// during faults. A period ends whenever any fault begins or ends.
fn longest_connected_majority_ns(header: &HistoryHeader, faults: &[InjectionInterval<'_>]) -> u64 {
    let changes: BTreeSet<u64> =
        faults.iter().flat_map(|fault| [fault.began_ns, fault.ended_ns]).collect();
    let changes: Vec<u64> = changes.into_iter().collect();
    let spans = changes.windows(2).filter(|span| {
        let mut now = faults
            .iter()
            .filter(|fault| fault.began_ns <= span[0] && span[1] <= fault.ended_ns)
            .peekable();
        // Periods without an active fault do not count.
        now.peek().is_some()
            && now
                .map(|fault| parse_fault_effect(fault.injection))
                .collect::<Option<Vec<FaultEffect<'_>>>>()
                .is_some_and(|effects| has_connected_majority(header, &effects))
    });
    spans.map(|span| span[1] - span[0]).max().unwrap_or(0)
}

/// Parses a fault's effect on the nodes, or returns `None` if it is not fully known.
pub(super) fn parse_fault_effect(injection: &InjectionRecord) -> Option<FaultEffect<'_>> {
    Some(injection.effect()).filter(|effect| effect.is_complete)
}

/// Returns whether a majority of every role is up, unpaused and connected, to each other and to the
/// other majorities. A node that lacks one of its programs does not count. The search is greedy: it
/// may miss a majority, but never reports a false one.
pub(super) fn has_connected_majority(header: &HistoryHeader, effects: &[FaultEffect<'_>]) -> bool {
    let (nodes, roles) = (&header.nodes, RecordedRole::from_header(header));
    let cuts: BTreeSet<(&str, &str)> =
        effects.iter().flat_map(|effect| &effect.cuts).copied().collect();
    let unavailable: BTreeSet<&str> = effects
        .iter()
        .flat_map(|effect| effect.down.iter().chain(&effect.paused))
        .map(|process| node_of(process))
        .collect();
    let named = |name: &str| nodes.iter().any(|node| node == name);
    if !cuts.iter().all(|(from, to)| named(from) && named(to)) {
        // A cut with an endpoint that is not a node may have isolated the clients.
        return false;
    }
    let up: Vec<&str> =
        nodes.iter().map(String::as_str).filter(|node| !unavailable.contains(node)).collect();
    let connected =
        |one: &str, other: &str| !cuts.contains(&(one, other)) && !cuts.contains(&(other, one));
    (0..up.len()).any(|first| {
        let mut clique = vec![up[first]];
        for node in &up {
            if *node != up[first] && clique.iter().all(|member| connected(member, node)) {
                clique.push(node);
            }
        }
        roles.iter().filter(|role| !role.nodes.is_empty()).all(|role| {
            2 * clique.iter().filter(|node| role.contains(node)).count() > role.nodes.len()
        })
    })
}

/// Estimates how many operations clients would invoke in `span_ns` at their rate before the first
/// fault.
fn expected_operation_count(history: &History, first_fault_ns: u64, span_ns: u64) -> u128 {
    let before = || {
        history
            .operations
            .iter()
            .map(|operation| operation.invoked_ns)
            .filter(|invoked_ns| *invoked_ns < first_fault_ns)
    };
    let Some(first_ns) = before().min() else { return 0 };
    before().count() as u128 * u128::from(span_ns) / u128::from(first_fault_ns - first_ns)
}

/// Returns whether every client may have been stuck in a single operation from `began_ns` to
/// `ended_ns`. That would explain why the clients were idle during the faults.
fn all_clients_blocked(
    header: &HistoryHeader,
    history: &History,
    began_ns: u64,
    ended_ns: u64,
) -> bool {
    let n_blocked = history
        .operations
        .iter()
        .filter(|operation| {
            operation.invoked_ns <= began_ns
                && operation.returned_ns().is_none_or(|returned_ns| returned_ns >= ended_ns)
        })
        .count();
    n_blocked >= (header.clients as usize).max(1)
}

//! Rule T3: a node's term, commit index and applied index never decrease. The two indexes may reset
//! on a restart.

use squall_record::trace::raft::{RaftStartEvent, TraceRole};

use super::context::RaftTraceContext;
use super::event::{TraceLogIndex, TraceTerm};
use super::violation::{RaftTraceRule, RaftViolations};

/// Checks that a newly persisted term is not below the previous one.
pub(super) fn check_persisted_term(
    context: RaftTraceContext<'_>,
    term: TraceTerm,
    violations: &mut RaftViolations,
) {
    let before = context.node_state().hard_state.0;
    if term < before {
        report_term_regression(context, before, term, "is durable", violations);
    }
}

/// Checks that a restarted node recovered at least the term that it had persisted.
pub(super) fn check_start(
    context: RaftTraceContext<'_>,
    start: &RaftStartEvent,
    violations: &mut RaftViolations,
) {
    let state = context.node_state();
    if state.member_name() == Some(&start.member) && start.term < state.hard_state.0 {
        report_term_regression(
            context,
            state.hard_state.0,
            start.term,
            "is read from disk",
            violations,
        );
    }
}

fn report_term_regression(
    context: RaftTraceContext<'_>,
    before: TraceTerm,
    term: TraceTerm,
    action: &str,
    violations: &mut RaftViolations,
) {
    violations.add(RaftTraceRule::Monotone, || {
        let message =
            format!("{} regressed from term {before} to term {term}", context.node_name());
        let held = context
            .node_state()
            .hard_state_at
            .map(|event_ref| event_ref.with_text(format!("term {before} is durable")));
        let now = context.event_ref.with_text(format!("term {term} {action}"));
        (message, held.into_iter().chain([now]).collect())
    });
}

/// Checks the term in which a node changes its role. It must not be below the node's persisted
/// term, and a new leader must already have persisted it.
pub(super) fn check_role_change(
    context: RaftTraceContext<'_>,
    role: TraceRole,
    term: TraceTerm,
    violations: &mut RaftViolations,
) {
    let durable = context.node_state().hard_state.0;
    let is_early = role == TraceRole::Leader && term > durable;
    if term >= durable && !is_early {
        return;
    }
    violations.add(RaftTraceRule::Monotone, || {
        let name = context.node_name();
        let message = if is_early {
            format!("{name} is the leader of term {term}, but has persisted only term {durable}")
        } else {
            format!(
                "{name} changed its role in term {term}, although it had already persisted the \
                 higher term {durable}"
            )
        };
        let held = context
            .node_state()
            .hard_state_at
            .map(|event_ref| event_ref.with_text(format!("term {durable} is durable")));
        let now = context.event_ref.with_text(format!("changes role in term {term}"));
        (message, held.into_iter().chain([now]).collect())
    });
}

/// Checks that the commit index does not decrease.
pub(super) fn check_commit_index_is_monotonic(
    context: RaftTraceContext<'_>,
    new_commit: TraceLogIndex,
    violations: &mut RaftViolations,
) {
    let before = context.node_state().commit;
    if new_commit < before {
        violations.add(RaftTraceRule::Monotone, || {
            let message = format!(
                "the commit index of {} decreased from {before} to {new_commit}",
                context.node_name()
            );
            (
                message,
                vec![
                    context
                        .event_ref
                        .with_text(format!("commit index goes back to {new_commit} from {before}")),
                ],
            )
        });
    }
}

/// Checks that entries are applied in index order without gaps.
pub(super) fn check_apply(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    violations: &mut RaftViolations,
) {
    let before = context.node_state().applied;
    if before.checked_add(1) != Some(index) {
        violations.add(RaftTraceRule::Monotone, || {
            let message = format!(
                "{} applied entries out of sequence: index {index} after index {before}",
                context.node_name()
            );
            (
                message,
                vec![context.event_ref.with_text(format!(
                    "applies index {index}; the previous applied index was {before}"
                ))],
            )
        });
    }
}

/// Checks that an installed snapshot is not older than the applied state.
pub(super) fn check_installed_snapshot_index(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    violations: &mut RaftViolations,
) {
    let before = context.node_state().applied;
    if index < before {
        violations.add(RaftTraceRule::Monotone, || {
            let message = format!(
                "the applied index of {} decreased from {before} to {index} when it installed a \
                 snapshot",
                context.node_name()
            );
            (
                message,
                vec![context.event_ref.with_text(format!(
                    "installs a snapshot at index {index}; the previous applied index was \
                         {before}"
                ))],
            )
        });
    }
}

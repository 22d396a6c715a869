//! Rules T10 and T11: a session's command takes effect once, and a response matches its log entry.

use rustc_hash::FxHashMap;
use squall_record::trace::raft::{AckEvent, ApplyEvent, RaftRequestKind};
use squall_record::trace::{SharedStr, TraceOutcome};

use super::context::RaftTraceContext;
use super::describe::format_entry;
use super::event::TraceCommandId;
use super::slots::LogSlots;
use super::violation::{RaftTraceRule, RaftViolations};

/// State for checking that a session's command takes effect only once (rule T10): the sequence
/// numbers applied so far, by client and session.
#[derive(Debug, Clone, Default)]
pub(super) struct ExactlyOnceRule {
    // Never iterated, so the hash order cannot affect the result.
    done: FxHashMap<(SharedStr, u64), SequenceRanges>,
}

/// A set of mostly consecutive numbers, stored as sorted inclusive ranges.
#[derive(Debug, Clone, Default)]
struct SequenceRanges(Vec<(u64, u64)>);

impl SequenceRanges {
    /// Inserts `number`, and returns false if it was already present.
    fn insert(&mut self, number: u64) -> bool {
        let index = self.0.partition_point(|(_, last)| *last < number);
        let touches_before = index > 0 && self.0[index - 1].1.checked_add(1) == Some(number);
        let next = self.0.get(index).map(|(first, _)| *first);
        if next.is_some_and(|first| first <= number) {
            return false;
        }
        let touches_next = number.checked_add(1).is_some_and(|after| next == Some(after));
        match (touches_before, touches_next) {
            (true, true) => {
                self.0[index - 1].1 = self.0[index].1;
                self.0.remove(index);
            }
            (true, false) => self.0[index - 1].1 = number,
            (false, true) => self.0[index].0 = number,
            (false, false) => self.0.insert(index, (number, number)),
        }
        true
    }
}

impl ExactlyOnceRule {
    /// Checks, when an entry is first applied on any node, that its command has not taken effect
    /// before.
    pub(super) fn check_not_applied_before(
        &mut self,
        context: RaftTraceContext<'_>,
        apply: &ApplyEvent,
        slots: &LogSlots,
        violations: &mut RaftViolations,
    ) {
        if !apply.took_effect() || !context.node_state().has_sessions() {
            return;
        }
        let Some(command) = TraceCommandId::from_apply(apply) else { return };
        let Some(session) = command.session else { return };
        if !self.done.entry((command.client.clone(), session)).or_default().insert(command.sequence)
        {
            violations.add(RaftTraceRule::ExactlyOnce, || {
                let message = format!(
                    "{} took effect a second time, at index {}",
                    format_command(command),
                    apply.index
                );
                let earlier = slots.find_applied_entry(|other| {
                    other.apply.took_effect()
                        && TraceCommandId::from_apply(&other.apply) == Some(command)
                        && other.apply.index != apply.index
                });
                let earlier = earlier.map(|earlier| {
                    earlier.event_ref.with_text(format!(
                        "applies the command at index {}, and it takes effect",
                        earlier.apply.index
                    ))
                });
                let now = context.event_ref.with_text(format!(
                    "applies the command at index {}, and it takes effect",
                    apply.index
                ));
                (message, earlier.into_iter().chain([now]).collect())
            });
        }
    }
}

fn format_command(command: TraceCommandId<'_>) -> String {
    format!("command {} of client {}", command.sequence, command.client)
}

/// Checks that a response to a client agrees with the command's log entry (rule T11).
pub(super) fn check_ack(
    context: RaftTraceContext<'_>,
    ack: &AckEvent,
    slots: &mut LogSlots,
    violations: &mut RaftViolations,
) {
    let Some(slot) = slots.get_or_insert(ack.index) else { return };
    match ack.outcome {
        TraceOutcome::Ok => check_ok_ack(context, ack, slots, violations),
        // Only these requests change the state whenever they are accepted.
        TraceOutcome::Failed if matches!(ack.f, RaftRequestKind::Put | RaftRequestKind::Append) => {
            slot.failed.get_or_insert((ack.term_at, context.event_ref));
            check_failed_command_has_no_effect(ack.index, slots, violations);
        }
        TraceOutcome::Failed | TraceOutcome::Unknown | TraceOutcome::Other => {}
    }
}

fn check_ok_ack(
    context: RaftTraceContext<'_>,
    ack: &AckEvent,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    let entry_text = format_entry(ack.index, ack.term_at);
    let Some(slot) = slots.get(ack.index) else { return };
    let response = || context.event_ref.with_text(format!("responds ok for {entry_text}"));
    if let Some(committed) = slot.committed.filter(|committed| committed.term_at != ack.term_at) {
        violations.add(RaftTraceRule::AckMatches, || {
            let other = format_entry(ack.index, committed.term_at);
            let message = format!(
                "{} acknowledged {entry_text} to a client, but the committed entry is {other}",
                context.node_name()
            );
            (message, vec![committed.event_ref.with_text(format!("commits {other}")), response()])
        });
    } else if let Some(seen) = slot.entry(ack.term_at).filter(|seen| seen.digest != ack.digest.0) {
        violations.add(RaftTraceRule::AckMatches, || {
            let message = format!(
                "{} acknowledged {entry_text} to a client, but that entry contains a different \
                     command",
                context.node_name()
            );
            (message, vec![seen.event_ref.with_text(format!("appends {entry_text}")), response()])
        });
    } else if let (Some(applied), Some(command)) = (&slot.applied, TraceCommandId::from_ack(ack))
        && TraceCommandId::from_apply(&applied.apply).is_some_and(|applied| applied != command)
    {
        violations.add(RaftTraceRule::AckMatches, || {
            let message = format!(
                "{} acknowledged {} as {entry_text}, but that entry contains a different command",
                context.node_name(),
                format_command(command)
            );
            (
                message,
                vec![applied.event_ref.with_text(format!("applies {entry_text}")), response()],
            )
        });
    }
}

/// Checks that a command reported to the client as `failed` never takes effect (rule T11). It is
/// called for both the response and the apply event, because either may come first.
pub(super) fn check_failed_command_has_no_effect(
    index: u64,
    slots: &LogSlots,
    violations: &mut RaftViolations,
) {
    let Some(slot) = slots.get(index) else { return };
    if let (Some((term_at, response)), Some(applied)) = (slot.failed, &slot.applied)
        && applied.apply.term_at == term_at
        && applied.apply.took_effect()
    {
        violations.add(RaftTraceRule::AckMatches, || {
            let entry_text = format_entry(index, term_at);
            let message = format!(
                "{entry_text} took effect, although the client was told that the command had \
                     definitely failed"
            );
            let evidence = vec![
                response.with_text(format!("responds failed for {entry_text}")),
                applied.event_ref.with_text(format!("applies {entry_text}, and it takes effect")),
            ];
            (message, evidence)
        });
    }
}

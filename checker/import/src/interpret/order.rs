//! Chooses whether the events of a history are ordered by timestamp or by line.
//!
//! Most files have both orders, and they usually agree. They differ if logs were concatenated,
//! clocks were skewed, or both lines of an operation were written on completion. The file cannot
//! then show which order is right.

use squall_history::History;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::operation::{NEVER_NS, Operation};
use squall_history::time_mapping::{RetimedEvent, TimeMapping};

use super::error_at_line;
use super::ties::TieSigns;

/// The source of the real-time order of a history's events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventOrder {
    /// Order by timestamp.
    Time,
    /// Order by line, or by index if the events have indices.
    Lines,
}

impl EventOrder {
    /// Returns the command-line option that selects this order.
    pub fn flag(self) -> &'static str {
        match self {
            EventOrder::Time => "--order time",
            EventOrder::Lines => "--order lines",
        }
    }
}

/// Returns the event orders (by time or by line) that are plausible for this history, the format's
/// default first. An element of `None` means that the events stay in the order that the parser gave
/// them.
///
/// # Errors
/// If the file cannot provide the `requested` order.
pub(super) fn candidate_orders(
    history: &History,
    requested: Option<EventOrder>,
) -> Result<Vec<Option<EventOrder>>, HistoryReadError> {
    let reject = |message: &str| Err(error_at_line(1, ReadErrorKind::Meaning(message.into())));
    match (&history.moments, requested) {
        (TimeMapping::Counted, Some(EventOrder::Time)) => {
            reject("`--order time` needs timestamps, but this history has none")
        }
        // Here, the option only decides the order of ties.
        (TimeMapping::Recorded, Some(_))
            if has_one_line_per_operation(history)
                && TieSigns::from_history(history).may_have_ties =>
        {
            Ok(vec![None])
        }
        (_, Some(EventOrder::Time)) if times_go_backwards_within_a_process(history) => reject(
            "cannot use `--order time`: by the timestamps, a process completes an operation \
                 before invoking it",
        ),
        (_, Some(EventOrder::Lines)) if has_one_line_per_operation(history) => reject(
            "`--order lines` needs separate lines for invocation and completion, but this history \
             has one line per operation",
        ),
        (_, Some(order)) => Ok(vec![Some(order)]),
        // The reader ordered the events by line.
        (TimeMapping::ByLines(_), None) if !times_go_backwards_within_a_process(history) => {
            Ok(vec![Some(EventOrder::Lines), Some(EventOrder::Time)])
        }
        (TimeMapping::Moved(_) | TimeMapping::ByLines(_) | TimeMapping::Counted, None) => {
            Ok(vec![None])
        }
        // The reader ordered the events by timestamp.
        (TimeMapping::Recorded, None)
            if !history.is_recorded_by_squall()
                && !has_one_line_per_operation(history)
                && line_order_contradicts_timestamps(history)
                && !are_invocations_logged_at_completion(history) =>
        {
            Ok(vec![Some(EventOrder::Time), Some(EventOrder::Lines)])
        }
        (TimeMapping::Recorded, None) => Ok(vec![None]),
    }
}

/// Returns whether the file logs an operation as one line, rather than as an invocation and a later
/// completion. Line numbers then say nothing about concurrency.
pub(super) fn has_one_line_per_operation(history: &History) -> bool {
    history.operations.iter().any(|operation| {
        operation.complete_line().is_some_and(|line| line <= operation.invoke_line())
    })
}

/// Returns whether, by the file's timestamps, some operation completes before it is invoked, or is
/// invoked before its process's previous operation completes.
fn times_go_backwards_within_a_process(history: &History) -> bool {
    let recorded = |time_ns| history.moments.to_file_time_ns(time_ns);
    let mut last = rustc_hash::FxHashMap::default();
    history.operations.iter().any(|operation| {
        let invoked_ns = recorded(operation.invoked_ns);
        let returned_ns = operation.returned_ns().map_or(invoked_ns, recorded);
        let before_ns = last.insert(operation.process, returned_ns);
        returned_ns < invoked_ns || before_ns.is_some_and(|before_ns| invoked_ns < before_ns)
    })
}

/// An invocation or completion, as (line, time, operation index, is completion).
type InvocationOrCompletion = (u64, u64, u32, bool);

/// Returns all invocations and completions, sorted by line.
fn events_sorted_by_line(history: &History) -> Vec<InvocationOrCompletion> {
    let mut ends: Vec<InvocationOrCompletion> = Vec::with_capacity(2 * history.operations.len());
    for (operation, index) in history.operations.iter().zip(0..) {
        ends.push((operation.invoke_line(), operation.invoked_ns, index, false));
        if let (Some(line), Some(returned_ns)) =
            (operation.complete_line(), operation.returned_ns())
        {
            ends.push((line, returned_ns, index, true));
        }
    }
    ends.sort_unstable();
    ends
}

/// Returns all invocations and completions in line order, each encoded as twice the operation's
/// index, plus one for a completion.
fn event_ids_in_line_order(history: &History) -> Vec<u32> {
    const NO_END: u32 = u32::MAX;
    // If every endpoint has its own line, indexing by line avoids the sort.
    let placed = || {
        let mut at_line = vec![NO_END; last_operation_line(history)? + 1];
        for (operation, index) in history.operations.iter().zip(0_u32..) {
            let completed = operation.returned_ns().and(operation.complete_line());
            for (line, side) in [Some(operation.invoke_line()), completed].into_iter().zip(0..) {
                let Some(line) = line else { continue };
                let before = std::mem::replace(&mut at_line[line as usize], 2 * index + side);
                (before == NO_END).then_some(())?;
            }
        }
        at_line.retain(|end| *end != NO_END);
        Some(at_line)
    };
    let sorted =
        || events_sorted_by_line(history).iter().map(|end| 2 * end.2 + u32::from(end.3)).collect();
    placed().unwrap_or_else(sorted)
}

/// Returns the highest line number of any operation. Returns `None` if it is too large to serve as
/// an array length, which can happen because a binary history may contain any line number.
fn last_operation_line(history: &History) -> Option<usize> {
    let last = |operation: &Operation| {
        operation.complete_line().unwrap_or_default().max(operation.invoke_line())
    };
    let lines = history.operations.iter().map(last).max().unwrap_or_default() as usize;
    (lines <= 8 * history.operations.len() + 1_000).then_some(lines)
}

/// Returns whether the client apparently logged each invocation only when the operation completed.
/// The sign is that each operation's two lines are adjacent and in completion order, although the
/// timestamps overlap. Line order then adds no information.
fn are_invocations_logged_at_completion(history: &History) -> bool {
    let mut last = (0, 0);
    let mut overlaps = false;
    let mut ended = history.operations.iter().map(|operation| {
        let end_ns = operation.returned_ns().unwrap_or(last.1);
        let follows = operation.invoke_line() > last.0
            && operation.complete_line() == Some(operation.invoke_line() + 1)
            && end_ns >= last.1;
        overlaps |= operation.invoked_ns < last.1;
        last = (operation.invoke_line() + 1, end_ns);
        follows
    });
    ended.all(|follows| follows) && overlaps
}

fn line_order_contradicts_timestamps(history: &History) -> bool {
    let Some(lines) = last_operation_line(history) else {
        return !events_sorted_by_line(history).is_sorted_by(|one, other| {
            one.1 < other.1 || (one.1 == other.1 && (!one.3 || other.3))
        });
    };
    // Pack each time with a completion flag in the low bit. No time reaches 2^63.
    let mut times = vec![NEVER_NS; lines + 1];
    for operation in &history.operations {
        times[operation.invoke_line() as usize] = operation.invoked_ns << 1;
        if let (Some(line), Some(returned_ns)) =
            (operation.complete_line(), operation.returned_ns())
        {
            times[line as usize] = returned_ns << 1 | 1;
        }
    }
    let (mut latest_ns, mut ended_ns) = (0, NEVER_NS);
    times.into_iter().filter(|&time| time != NEVER_NS).any(|time| {
        let (time_ns, is_end) = (time >> 1, time & 1 == 1);
        // An invocation at the same time as an earlier line's completion follows it by line order,
        // but is concurrent with it by time.
        let contradicts = time_ns < latest_ns || (!is_end && time_ns == ended_ns);
        latest_ns = time_ns;
        if is_end {
            ended_ns = time_ns;
        }
        contradicts
    })
}

/// Rewrites the operations' times so that they follow `order`.
pub(super) fn apply_order(history: &mut History, order: EventOrder) {
    match order {
        EventOrder::Time if history.moments == TimeMapping::Recorded => {}
        EventOrder::Time => {
            let moments = std::mem::take(&mut history.moments);
            for operation in &mut history.operations {
                operation.invoked_ns = moments.to_file_time_ns(operation.invoked_ns);
                if operation.returned_ns != NEVER_NS {
                    operation.returned_ns = moments.to_file_time_ns(operation.returned_ns);
                }
            }
        }
        // The reader has already ordered these events by line.
        EventOrder::Lines if history.moments != TimeMapping::Recorded => {}
        EventOrder::Lines => retime_by_lines(history),
    }
}

fn retime_by_lines(history: &mut History) {
    let mut last_ns = None;
    let order = event_ids_in_line_order(history);
    let mut mapping = Vec::with_capacity(order.len());
    for end in order {
        let (operation, is_completion) = (&mut history.operations[end as usize / 2], end % 2 == 1);
        let (line, at_ns) = match is_completion {
            true => (operation.complete_line, &mut operation.returned_ns),
            false => (operation.invoke_line, &mut operation.invoked_ns),
        };
        let (line, file_ns) = (line.into(), *at_ns);
        let time_ns = last_ns.map_or(0, |last_ns: u64| last_ns + 1).max(file_ns);
        last_ns = Some(time_ns);
        mapping.push(RetimedEvent { here_ns: time_ns, file_ns, line });
        *at_ns = time_ns;
    }
    history.moments = TimeMapping::ByLines(mapping);
}

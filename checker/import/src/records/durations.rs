//! Finds out how exact an interval is that a row gives as one time and a duration.
//!
//! Both numbers are rounded separately. An operation that starts at 5.9 ms and takes 0.4 ms may be
//! recorded as 5 and 0.4, and then seems to precede one that starts at 6.

use rustc_hash::FxHashSet;
use squall_history::annotations::RoundingError;

use super::clock::{RawTimestamp, epoch_unit_ns};
use super::events::{EventCollector, RecordEvent};
use super::roles::FieldRole;

const MILLISECOND_NS: u64 = 1_000_000;
const SECOND_NS: u64 = 1_000_000_000;

/// With fewer rows, round numbers are no sign of a coarse clock.
const ROWS_MIN: usize = 20;

/// Returns how much longer the operations may have lasted, unless their `times` count as exact.
///
/// Where rounding makes two operations of a client overlap, this makes them a tie.
pub(super) fn allow_for_rounding(
    collector: &EventCollector<'_>,
    times: &mut [[u64; 2]],
) -> Option<RoundingError> {
    let EventCollector { layout, events, .. } = collector;
    if !layout.is_one_line_per_operation || !layout.has_role(FieldRole::Duration) {
        return None;
    }
    let recorded = usize::from(!layout.has_role(FieldRole::Begin));
    let completed = times.iter().filter(|[_, end_ns]| *end_ns != u64::MAX);
    let clock_tick_ns = find_tick_ns(completed.clone().map(|it| it[recorded])).unwrap_or(1);
    let duration_tick_ns =
        find_tick_ns(completed.map(|it| it[1].abs_diff(it[0]))).unwrap_or(clock_tick_ns);
    let is_rounded = events.iter().any(has_wall_clock_time)
        || events.len() >= ROWS_MIN && clock_tick_ns != duration_tick_ns;
    if !is_rounded {
        return None;
    }
    if duration_tick_ns < clock_tick_ns {
        make_ties(events, times, recorded, clock_tick_ns);
    }
    let by_ns = clock_tick_ns.max(duration_tick_ns);
    Some(if recorded == 0 {
        RoundingError::EarlyEnds { by_ns }
    } else {
        RoundingError::LateStarts { by_ns }
    })
}

/// `recorded` is the end of an interval that the clock gave: 0 for its start, 1 for its end.
fn make_ties(events: &[RecordEvent], times: &mut [[u64; 2]], recorded: usize, tick_ns: u64) {
    let stamps = events.iter().zip(&*times).map(|(row, it)| (row.process, it[recorded]));
    let mut seen = FxHashSet::default();
    let repeated = FxHashSet::from_iter(stamps.filter(|it| !seen.insert(*it)));
    for (row, interval) in events.iter().zip(times).filter(|it| it.1[1] != u64::MAX) {
        let on_tick_ns = if recorded == 0 {
            interval[1] / tick_ns * tick_ns
        } else {
            interval[0].next_multiple_of(tick_ns)
        };
        let others = if on_tick_ns == interval[recorded] { &repeated } else { &seen };
        if others.contains(&(row.process, on_tick_ns)) {
            interval[1 - recorded] = on_tick_ns;
        }
    }
}

/// Returns the resolution of these times: a second, or a power of ten up to a millisecond.
fn find_tick_ns(times_ns: impl Iterator<Item = u64>) -> Option<u64> {
    let mut times_ns = times_ns.filter(|it| *it > 0).peekable();
    times_ns.peek()?;
    let mut tick_ns = SECOND_NS;
    for time_ns in times_ns {
        while !time_ns.is_multiple_of(tick_ns) {
            tick_ns = MILLISECOND_NS.min(tick_ns / 10);
        }
    }
    Some(tick_ns)
}

fn has_wall_clock_time(row: &RecordEvent) -> bool {
    match row.time.get() {
        Some(RawTimestamp::Date(_)) => true,
        Some(RawTimestamp::Number(number)) => epoch_unit_ns(number).is_some(),
        Some(RawTimestamp::Never) | None => false,
    }
}

//! Maps a history's internal times and process numbers back to those in its file.
//!
//! Checkers compare operations by time and identify processes by number. But a file may have no
//! times, be ordered by line, or name its clients. Reports always show what the file says.

use std::borrow::Cow;

use super::History;
use crate::seconds::seconds_with_digits;

/// Synthetic time between consecutive events in a file without timestamps.
pub const SYNTHETIC_STEP_NS: u64 = 1_000;

/// In [`TimeMapping::Moved`], stands for a time that the file does not have.
pub const UNRECORDED_NS: u64 = u64::MAX;

/// Relates the timestamps that the checker uses to those in the history file. They differ if the
/// file has no timestamps or its events had to be reordered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum TimeMapping {
    /// The checker uses the file's timestamps unchanged.
    #[default]
    Recorded,
    /// The file has no times, so its events are placed one microsecond apart, in order.
    Counted,
    /// Some events were shifted slightly to break ties. Holds `(adjusted time, time in the file)`
    /// for each of them, sorted by adjusted time.
    Moved(Vec<(u64, u64)>),
    /// Events were given new timestamps that follow the order of the file's lines. Holds every
    /// event, sorted by new timestamp.
    ByLines(Vec<RetimedEvent>),
}

/// An event whose timestamp was replaced, so that time follows the order of the file's lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetimedEvent {
    /// The event's new timestamp, which the checker uses instead of `file_ns`, in nanoseconds.
    pub here_ns: u64,
    /// Time recorded in the file, in nanoseconds.
    pub file_ns: u64,
    /// Line number of the event.
    pub line: u64,
}

impl TimeMapping {
    /// Converts an event's timestamp, as the checker uses it, back to the timestamp in the file.
    #[inline]
    pub fn to_file_time_ns(&self, time_ns: u64) -> u64 {
        match self {
            TimeMapping::Recorded | TimeMapping::Counted => time_ns,
            TimeMapping::Moved(events) => {
                let index = events.binary_search_by_key(&time_ns, |&(here_ns, _)| here_ns);
                index.map_or(time_ns, |index| events[index].1)
            }
            TimeMapping::ByLines(events) => {
                find_event(events, time_ns).map_or(time_ns, |event| event.file_ns)
            }
        }
    }

    /// Returns whether events were ordered by line number and the file's timestamps agree with that
    /// order. The line order then only decided between events with equal timestamps.
    #[inline]
    pub fn line_order_only_breaks_ties(&self) -> bool {
        matches!(
            self, TimeMapping::ByLines(events) if events.is_sorted_by_key(|event| event.file_ns)
        )
    }

    /// Builds the mapping for a history whose timestamps were replaced so that they increase with
    /// the line number. `to_file_ns` converts such a timestamp back to the original one.
    pub fn for_line_ordered_history(
        history: &History,
        to_file_ns: impl Fn(u64) -> u64,
    ) -> TimeMapping {
        let placed = |here_ns, line| RetimedEvent { here_ns, file_ns: to_file_ns(here_ns), line };
        let events = history.operations.iter().flat_map(|operation| {
            let returned = operation.returned_ns().zip(operation.complete_line());
            [Some((operation.invoked_ns, operation.invoke_line())), returned].into_iter().flatten()
        });
        let mut events: Vec<RetimedEvent> =
            events.map(|(here_ns, line)| placed(here_ns, line)).collect();
        events.sort_unstable_by_key(|event| event.here_ns);
        TimeMapping::ByLines(events)
    }
}

fn find_event(events: &[RetimedEvent], time_ns: u64) -> Option<&RetimedEvent> {
    let index = events.binary_search_by_key(&time_ns, |event| event.here_ns);
    index.ok().map(|index| &events[index])
}

impl History {
    /// Formats a timestamp for a report, such as `1.203 s`. The result looks like `event 17` if the
    /// file has no timestamps, and like `line 42 (1.203 s)` if its events are ordered by line
    /// number.
    pub fn format_time(&self, time_ns: u64, decimal_places: usize) -> String {
        if let TimeMapping::ByLines(events) = &self.moments
            && let Some(event) = find_event(events, time_ns)
        {
            return format!(
                "line {} ({})",
                event.line,
                seconds_with_digits(event.file_ns, decimal_places)
            );
        }
        match &self.moments {
            TimeMapping::Counted => format!("event {}", time_ns / SYNTHETIC_STEP_NS + 1),
            moments => match moments.to_file_time_ns(time_ns) {
                UNRECORDED_NS if time_ns != UNRECORDED_NS => "an unrecorded time".to_owned(),
                file_ns => seconds_with_digits(file_ns, decimal_places),
            },
        }
    }

    /// Returns the process's name in the history file, or its number if it has no name.
    #[inline]
    pub fn process_name(&self, process: u64) -> Cow<'_, str> {
        match self.process_names.get(&process) {
            Some(name) => Cow::Borrowed(name),
            None => Cow::Owned(process.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_ties_or_contradict_the_times() {
        let placed = |here_ns, file_ns| RetimedEvent { here_ns, file_ns, line: here_ns };
        let by_lines = |file_ns: [u64; 3]| {
            TimeMapping::ByLines(
                (1..).zip(file_ns).map(|(here, file)| placed(here, file)).collect(),
            )
        };
        assert!(by_lines([5, 5, 6]).line_order_only_breaks_ties());
        assert!(!by_lines([5, 6, 5]).line_order_only_breaks_ties());
        assert!(!TimeMapping::Recorded.line_order_only_breaks_ties());
    }

    #[test]
    fn reports_show_the_times_of_the_file() {
        let with = |moments| History { moments, ..History::default() };
        assert_eq!(with(TimeMapping::Recorded).format_time(1_203_000_000, 3), "1.203 s");
        assert_eq!(with(TimeMapping::Counted).format_time(16_000, 3), "event 17");
        let moved = with(TimeMapping::Moved(vec![(7, 6), (9, 6)]));
        assert_eq!(moved.format_time(9, 9), "0.000000006 s");
        assert_eq!(moved.format_time(8, 9), "0.000000008 s");
        let placed = |here_ns, file_ns, line| RetimedEvent { here_ns, file_ns, line };
        let by_lines = with(TimeMapping::ByLines(vec![
            placed(7, 2_000_000_000, 3),
            placed(8, 1_000_000_000, 4),
        ]));
        assert_eq!(by_lines.format_time(8, 3), "line 4 (1.000 s)");
    }
}

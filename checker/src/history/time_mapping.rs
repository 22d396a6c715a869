//! Maps a history's internal times and process numbers back to those in its file.
//!
//! Checkers compare operations by time and identify processes by number. But a file may have no
//! times, be ordered by line, or name its clients. Reports always show what the file says.

use std::borrow::Cow;

use super::History;
use crate::seconds::seconds_with_digits;

/// Synthetic time between consecutive events in a file without timestamps.
pub(crate) const SYNTHETIC_STEP_NS: u64 = 1_000;

/// How the internal times of a history's operations relate to the times in its file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum TimeMapping {
    /// The internal times are the file's times.
    #[default]
    Recorded,
    /// The file has no times, so its events are placed one microsecond apart, in order.
    Counted,
    /// Some events were shifted slightly to break ties. Holds their `(internal, file)` times,
    /// sorted by internal time.
    Moved(Vec<(u64, u64)>),
    /// The line order overrides the file's times. Lists every event, sorted by internal time.
    ByLines(Vec<LineOrderedEvent>),
}

/// An event whose internal time was derived from its line number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LineOrderedEvent {
    /// Internal time, in nanoseconds.
    pub here_ns: u64,
    /// Time recorded in the file, in nanoseconds.
    pub file_ns: u64,
    /// Line number of the event.
    pub line: u64,
}

impl TimeMapping {
    /// Converts an event's internal time to its time in the file.
    pub(crate) fn recorded_ns(&self, time_ns: u64) -> u64 {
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

    /// Returns whether the line order only breaks ties between equal times, and never contradicts
    /// the file's times.
    pub fn only_break_ties(&self) -> bool {
        matches!(self, TimeMapping::ByLines(events) if events.is_sorted_by_key(|event| event.file_ns))
    }

    /// Builds the mapping for a history ordered by line. `file_ns` converts internal times to file
    /// times.
    pub(crate) fn from_line_order(history: &History, file_ns: impl Fn(u64) -> u64) -> TimeMapping {
        let placed = |here_ns, line| LineOrderedEvent { here_ns, file_ns: file_ns(here_ns), line };
        let events = history.operations.iter().flat_map(|operation| {
            let returned = operation.returned_ns().zip(operation.complete_line());
            [Some((operation.invoked_ns, operation.invoke_line())), returned].into_iter().flatten()
        });
        let mut events: Vec<LineOrderedEvent> =
            events.map(|(here_ns, line)| placed(here_ns, line)).collect();
        events.sort_unstable_by_key(|event| event.here_ns);
        TimeMapping::ByLines(events)
    }
}

fn find_event(events: &[LineOrderedEvent], time_ns: u64) -> Option<&LineOrderedEvent> {
    let index = events.binary_search_by_key(&time_ns, |event| event.here_ns);
    index.ok().map(|index| &events[index])
}

impl History {
    /// Formats a time for a report, such as `1.203 s`, or `event 17` if the file has no times.
    /// Includes the line if the history is ordered by line.
    pub fn format_time(&self, time_ns: u64, digits: usize) -> String {
        if let TimeMapping::ByLines(events) = &self.moments
            && let Some(event) = find_event(events, time_ns)
        {
            return format!("line {} ({})", event.line, seconds_with_digits(event.file_ns, digits));
        }
        match &self.moments {
            TimeMapping::Counted => format!("event {}", time_ns / SYNTHETIC_STEP_NS + 1),
            moments => seconds_with_digits(moments.recorded_ns(time_ns), digits),
        }
    }

    /// Returns the name or number by which the file refers to a process.
    pub fn process_name(&self, process: u64) -> Cow<'_, str> {
        match self.process_names.get(&process) {
            Some(name) => Cow::Borrowed(name),
            None => Cow::Owned(process.to_string()),
        }
    }
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::{LineOrderedEvent as Placed, TimeMapping as Moments};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_ties_or_contradict_the_times() {
        let placed = |here_ns, file_ns| LineOrderedEvent { here_ns, file_ns, line: here_ns };
        let by_lines = |file_ns: [u64; 3]| {
            TimeMapping::ByLines(
                (1..).zip(file_ns).map(|(here, file)| placed(here, file)).collect(),
            )
        };
        assert!(by_lines([5, 5, 6]).only_break_ties());
        assert!(!by_lines([5, 6, 5]).only_break_ties());
        assert!(!TimeMapping::Recorded.only_break_ties());
    }

    #[test]
    fn reports_show_the_times_of_the_file() {
        let with = |moments| History { moments, ..History::default() };
        assert_eq!(with(TimeMapping::Recorded).format_time(1_203_000_000, 3), "1.203 s");
        assert_eq!(with(TimeMapping::Counted).format_time(16_000, 3), "event 17");
        let moved = with(TimeMapping::Moved(vec![(7, 6), (9, 6)]));
        assert_eq!(moved.format_time(9, 9), "0.000000006 s");
        assert_eq!(moved.format_time(8, 9), "0.000000008 s");
        let placed = |here_ns, file_ns, line| LineOrderedEvent { here_ns, file_ns, line };
        let by_lines = with(TimeMapping::ByLines(vec![
            placed(7, 2_000_000_000, 3),
            placed(8, 1_000_000_000, 4),
        ]));
        assert_eq!(by_lines.format_time(8, 3), "line 4 (1.000 s)");
    }
}

//! Maps a history's internal times and process numbers back to those in its file.
//!
//! Checkers compare operations by time and identify processes by number. But a file may have no
//! times, be ordered by line, or name its clients. Reports always show what the file says.

use std::borrow::Cow;

use super::History;
use crate::seconds::with_digits;

/// Synthetic time between consecutive events in a file without timestamps.
pub(crate) const STEP_NS: u64 = 1_000;

/// How the internal times of a history's operations relate to the times in its file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Moments {
    /// The internal times are the file's times.
    #[default]
    Recorded,
    /// The file has no times, so its events are placed one microsecond apart, in order.
    Counted,
    /// Some events were shifted slightly to break ties. Holds their `(internal, file)` times,
    /// sorted by internal time.
    Moved(Vec<(u64, u64)>),
    /// The line order overrides the file's times. Lists every event, sorted by internal time.
    ByLines(Vec<Placed>),
}

/// An event whose internal time was derived from its line number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placed {
    /// Internal time, in nanoseconds.
    pub here_ns: u64,
    /// Time recorded in the file, in nanoseconds.
    pub file_ns: u64,
    /// Line number of the event.
    pub line: u64,
}

impl Moments {
    /// Converts an event's internal time to its time in the file.
    pub(crate) fn recorded_ns(&self, time_ns: u64) -> u64 {
        match self {
            Moments::Recorded | Moments::Counted => time_ns,
            Moments::Moved(events) => {
                let place = events.binary_search_by_key(&time_ns, |&(here_ns, _)| here_ns);
                place.map_or(time_ns, |place| events[place].1)
            }
            Moments::ByLines(events) => {
                placed(events, time_ns).map_or(time_ns, |event| event.file_ns)
            }
        }
    }

    /// Returns whether the line order only breaks ties between equal times, and never contradicts
    /// the file's times.
    pub fn only_break_ties(&self) -> bool {
        matches!(self, Moments::ByLines(events) if events.is_sorted_by_key(|event| event.file_ns))
    }

    /// Builds the mapping for a history ordered by line. `file_ns` converts internal times to file
    /// times.
    pub(crate) fn by_lines(history: &History, file_ns: impl Fn(u64) -> u64) -> Moments {
        let placed = |here_ns, line| Placed { here_ns, file_ns: file_ns(here_ns), line };
        let events = history.operations.iter().flat_map(|operation| {
            let returned = operation.returned_ns().zip(operation.complete_line());
            [Some((operation.invoked_ns, operation.invoke_line())), returned].into_iter().flatten()
        });
        let mut events: Vec<Placed> = events.map(|(here_ns, line)| placed(here_ns, line)).collect();
        events.sort_unstable_by_key(|event| event.here_ns);
        Moments::ByLines(events)
    }
}

fn placed(events: &[Placed], time_ns: u64) -> Option<&Placed> {
    let place = events.binary_search_by_key(&time_ns, |event| event.here_ns);
    place.ok().map(|place| &events[place])
}

impl History {
    /// Formats a time for a report, such as `1.203 s`, or `event 17` if the file has no times.
    /// Includes the line if the history is ordered by line.
    pub fn moment(&self, time_ns: u64, digits: usize) -> String {
        if let Moments::ByLines(events) = &self.moments
            && let Some(event) = placed(events, time_ns)
        {
            return format!("line {} ({})", event.line, with_digits(event.file_ns, digits));
        }
        match &self.moments {
            Moments::Counted => format!("event {}", time_ns / STEP_NS + 1),
            moments => with_digits(moments.recorded_ns(time_ns), digits),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_ties_or_contradict_the_times() {
        let placed = |here_ns, file_ns| Placed { here_ns, file_ns, line: here_ns };
        let by_lines = |file_ns: [u64; 3]| {
            Moments::ByLines((1..).zip(file_ns).map(|(here, file)| placed(here, file)).collect())
        };
        assert!(by_lines([5, 5, 6]).only_break_ties());
        assert!(!by_lines([5, 6, 5]).only_break_ties());
        assert!(!Moments::Recorded.only_break_ties());
    }

    #[test]
    fn a_person_reads_the_times_of_the_file() {
        let with = |moments| History { moments, ..History::default() };
        assert_eq!(with(Moments::Recorded).moment(1_203_000_000, 3), "1.203 s");
        assert_eq!(with(Moments::Counted).moment(16_000, 3), "event 17");
        let moved = with(Moments::Moved(vec![(7, 6), (9, 6)]));
        assert_eq!(moved.moment(9, 9), "0.000000006 s");
        assert_eq!(moved.moment(8, 9), "0.000000008 s");
        let placed = |here_ns, file_ns, line| Placed { here_ns, file_ns, line };
        let by_lines =
            with(Moments::ByLines(vec![placed(7, 2_000_000_000, 3), placed(8, 1_000_000_000, 4)]));
        assert_eq!(by_lines.moment(8, 3), "line 4 (1.000 s)");
    }
}

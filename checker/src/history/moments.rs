//! When something happened and who did it, in the words of the file.
//!
//! Operations are compared by their times, and their processes are numbers. A file may have no
//! times, or an order of its own, and may call its clients by name. What a person reads is always
//! what the file says.

use std::borrow::Cow;

use super::History;
use crate::seconds::with_digits;

/// The step between the events of a file without times.
pub(crate) const STEP_NS: u64 = 1_000;

/// How the times of a history's operations relate to the times in its file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Moments {
    /// They are the same.
    #[default]
    Recorded,
    /// The file has none: its events are one microsecond apart, in their order.
    Counted,
    /// Some events were moved a little, so that no two have one time. Each has its time here and
    /// its time in the file, by the time here.
    Moved(Vec<(u64, u64)>),
    /// The order of the lines contradicts the file's times, and the lines were taken for right.
    /// Every event is listed, by its time here.
    ByLines(Vec<Placed>),
}

/// An event whose line says when it happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placed {
    /// Its time here.
    pub here_ns: u64,
    /// Its time in the file.
    pub file_ns: u64,
    /// Its line.
    pub line: u64,
}

impl Moments {
    /// The file's time of an event that has this time here.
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

    /// Whether the lines tell apart what has one time in the file, and contradict no other times. So
    /// whatever came first by the times came first by the lines.
    pub fn only_break_ties(&self) -> bool {
        matches!(self, Moments::ByLines(events) if events.is_sorted_by_key(|event| event.file_ns))
    }

    /// Those of a history whose lines say when an event happened. `file_ns` gives the file's time
    /// for a time here.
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
    /// A moment as a sentence gives it: `1.203 s`; `event 17` where the file has no times; the line
    /// too where the lines contradict the times.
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

    /// What the file calls a process: its number or its name.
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

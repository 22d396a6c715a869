//! Gives each event of a history its time in the replay.

use squall_checker::history::operation::Operation;
use squall_checker::history::time_mapping::TimeMapping;
use squall_checker::history::{History, NonClientEvent};

/// Timestamps that are closer than this on average only count the events.
const LOGICAL_STEP_NS: u64 = 2_000;

/// The time between the events of a history without times. Its faults should outlast an election.
const STEP_NS: u64 = 5_000_000;
const STEP_NS_MAX: u64 = 100_000_000;
const FAULT_NS: u64 = 3_000_000_000;

/// Returns the time of an invocation, as the file has it.
pub(super) fn time_of_request(history: &History, operation: &Operation) -> u64 {
    time_of_line(history, operation.invoke_line()).unwrap_or(operation.invoked_ns)
}

pub(super) fn time_of_mark(history: &History, mark: &NonClientEvent) -> u64 {
    time_of_line(history, mark.line).unwrap_or(mark.event.time)
}

/// Where the lines give the order, only the clients' events have kept their times.
fn time_of_line(history: &History, line: u64) -> Option<u64> {
    let TimeMapping::ByLines(events) = &history.moments else { return None };
    let index = events.partition_point(|event| event.line <= line).saturating_sub(1);
    Some(events.get(index)?.file_ns)
}

/// Maps a period of the history onto one of the replay.
#[derive(Debug, Clone, Copy)]
pub(in crate::jobs::replay) struct ReplayClock {
    from_ns: u64,
    recorded_ns: u64,
    pub(in crate::jobs::replay) start_ms: u64,
    pub(in crate::jobs::replay) duration_ns: u64,
}

impl ReplayClock {
    /// Returns a clock that keeps the distances between these times.
    pub(in crate::jobs::replay) fn spanning(times_ns: &[u64]) -> ReplayClock {
        let from_ns = times_ns.iter().copied().min().unwrap_or(0);
        let recorded_ns = times_ns.iter().max().map_or(0, |to_ns| to_ns - from_ns).max(1);
        ReplayClock { from_ns, recorded_ns, start_ms: 0, duration_ns: recorded_ns }
    }

    /// Spreads the events if `history` has no real times, and then returns true. Its faults lasted for
    /// `fault_ns` on average.
    pub(in crate::jobs::replay) fn spread_if_logical(
        &mut self,
        history: &History,
        fault_ns: Option<u64>,
    ) -> bool {
        let n_events = (2 * history.operations.len() + history.marks.len()) as u64;
        if self.recorded_ns > n_events * LOGICAL_STEP_NS && history.moments != TimeMapping::Counted
        {
            return false;
        }
        let for_faults_ns =
            fault_ns.map_or(0, |it| (FAULT_NS / it.max(1)).saturating_mul(self.recorded_ns));
        self.duration_ns = for_faults_ns.clamp(n_events * STEP_NS, n_events * STEP_NS_MAX);
        true
    }

    pub(super) fn at_us(&self, time_ns: u64) -> u64 {
        let elapsed_ns = time_ns.saturating_sub(self.from_ns).min(self.recorded_ns);
        let scaled_ns =
            u128::from(elapsed_ns) * u128::from(self.duration_ns) / u128::from(self.recorded_ns);
        self.start_ms * 1_000 + (scaled_ns / 1_000) as u64
    }

    pub(in crate::jobs::replay) fn duration_ms(&self) -> u64 {
        self.duration_ns.div_ceil(1_000_000)
    }
}

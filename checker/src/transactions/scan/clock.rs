//! Assigns a time to each line of a file, from its timestamp or its position.

/// The timestamp state of the line scanner.
#[derive(Debug, Clone, Default)]
pub(super) struct ScanClock {
    /// Whether lines come from a live run, where they may arrive slightly out of time order.
    pub(super) is_live: bool,
    /// Whether lines have timestamps; `None` before the first line.
    pub(super) has_times: Option<bool>,
    newest_ns: Option<u64>,
    max_stated_ns: u64,
    /// Completion time of the latest transaction with a known outcome.
    pub(super) last_completion_ns: Option<u64>,
    pub(super) has_ties: bool,
}

/// The synthetic interval between two lines of a file without timestamps.
const STEP_NS: u64 = 1_000;

impl ScanClock {
    /// Assigns a time to the next line, given its timestamp, if any. Returns `None` if timestamps
    /// decrease, or if only some lines have one. For EDN, assigned times strictly increase, because
    /// the order of the lines defines the order of events.
    pub(super) fn assign_line_time_ns(
        &mut self,
        timestamp_ns: Option<u64>,
        is_edn: bool,
    ) -> Option<u64> {
        let has_time = timestamp_ns.is_some();
        if *self.has_times.get_or_insert(has_time) != has_time {
            return None;
        }
        let step_ns = if has_time { u64::from(is_edn) } else { STEP_NS };
        let timestamp_ns = timestamp_ns.unwrap_or_default();
        if timestamp_ns < self.max_stated_ns && !self.is_live {
            return None;
        }
        self.max_stated_ns = self.max_stated_ns.max(timestamp_ns);
        let earliest_ns = self.newest_ns.map_or(0, |newest_ns| newest_ns + step_ns);
        let time_ns = if self.is_live { timestamp_ns } else { timestamp_ns.max(earliest_ns) };
        self.newest_ns = self.newest_ns.max(Some(time_ns));
        Some(time_ns)
    }
}

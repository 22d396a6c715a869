//! Reads the system clocks as raw nanoseconds, so that the node's timestamps are comparable with
//! the harness's.

use rustix::time::{ClockId, Timespec, clock_gettime};

use crate::core::NodeClockTimes;

/// Reads the monotonic clock and the wall clock.
pub(super) fn now() -> NodeClockTimes {
    NodeClockTimes { mono_ns: mono_ns(), wall_ns: timespec_to_ns(clock_gettime(ClockId::Realtime)) }
}

/// Reads CLOCK_MONOTONIC, in nanoseconds.
pub(super) fn mono_ns() -> u64 {
    timespec_to_ns(clock_gettime(ClockId::Monotonic))
}

/// Returns how far this process's `CLOCK_MONOTONIC` is ahead of the host's, in nanoseconds. It is 0
/// unless the process runs in a time namespace (time_namespaces(7)).
pub(super) fn time_namespace_offset_ns() -> i64 {
    std::fs::read_to_string("/proc/self/timens_offsets")
        .ok()
        .and_then(|text| parse_offset(&text))
        .unwrap_or(0)
}

fn parse_offset(text: &str) -> Option<i64> {
    let mut fields =
        text.lines().find(|line| line.starts_with("monotonic"))?.split_whitespace().skip(1);
    let (seconds, nanoseconds): (i64, i64) =
        (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    seconds.checked_mul(1_000_000_000)?.checked_add(nanoseconds)
}

/// Converts to nanoseconds. Negative seconds count as 0, so that a wall clock that was set back
/// cannot wrap around.
fn timespec_to_ns(time: Timespec) -> u64 {
    let seconds_ns = u64::try_from(time.tv_sec).unwrap_or(0).saturating_mul(1_000_000_000);
    seconds_ns.saturating_add(u64::try_from(time.tv_nsec).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_shift_of_a_time_namespace() {
        assert_eq!(
            parse_offset("monotonic      -3600  500000000\nboottime  7 0\n"),
            Some(-3_599_500_000_000)
        );
        assert_eq!(parse_offset("boottime 1 2"), None);
    }

    #[test]
    fn both_clocks_run() {
        let (first, second) = (now(), now());
        assert!(
            first.mono_ns > 0
                && second.mono_ns >= first.mono_ns
                && first.wall_ns > 1_600_000_000_000_000_000
        );
    }
}

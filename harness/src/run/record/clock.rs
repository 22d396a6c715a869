//! The monotonic clock that timestamps a run's history.

use rustix::time::{ClockId, clock_gettime};

/// Measures nanoseconds since the start of a run on `CLOCK_MONOTONIC`, which `std::time::Instant`
/// also uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunClock {
    origin_ns: u64,
}

impl RunClock {
    /// Creates a clock whose origin is the current time.
    pub fn start() -> RunClock {
        RunClock { origin_ns: monotonic_ns() }
    }

    /// Returns nanoseconds since the origin. Two readings may be equal, even across threads.
    pub fn now_ns(&self) -> u64 {
        // The kernel guarantees that this clock never goes backwards.
        monotonic_ns().saturating_sub(self.origin_ns)
    }

    /// Returns the `CLOCK_MONOTONIC` value at which the run's clock reads 0. Subtract it from a raw
    /// monotonic timestamp, such as one in a node's trace, to get a history time.
    pub(crate) fn origin_ns(&self) -> u64 {
        self.origin_ns
    }
}

fn monotonic_ns() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    // Neither field is negative, because the clock starts at boot.
    now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::RunClock;

    #[test]
    fn begins_at_zero_and_never_goes_back() {
        let clock = RunClock::start();
        let readings: Vec<u64> = (0..1000).map(|_| clock.now_ns()).collect();
        assert!(readings[0] < 1_000_000_000, "{}", readings[0]);
        assert!(readings.windows(2).all(|pair| pair[0] <= pair[1]));
    }
}

//! Measures scheduling stalls of the harness itself.
//!
//! A dedicated thread wakes every 10 ms and measures how late it is. On a starved or suspended
//! machine every store looks dead, so the checker disregards liveness findings during a stall
//! (docs/verdicts.md).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use squall_checker::history::mark::HarnessEvent;

use crate::run::record::RecorderHandle;

const NS_PER_MS: u64 = 1_000_000;

/// Interval between ticks; short compared with the stalls that matter.
const TICK_NS: u64 = 10 * NS_PER_MS;

/// If the harness itself stalls for at least this long, the checker does not check liveness. Such a
/// stall is recorded immediately, so that it is in the history even if the harness is killed.
const SEVERE_STALL_NS: u64 = 200 * NS_PER_MS;

/// Measures scheduling stalls of the harness and records them in the history.
pub(crate) struct StallMeter {
    shared: Arc<StallMeterState>,
    thread: Option<JoinHandle<()>>,
    history: RecorderHandle,
}

#[derive(Default)]
struct StallMeterState {
    /// The longest stall that has not been recorded yet.
    worst_ns: AtomicU64,
    stop: AtomicBool,
}

impl StallMeterState {
    fn record_worst_stall(&self, history: &RecorderHandle) {
        let worst_ms = self.worst_ns.swap(0, Ordering::Relaxed) / NS_PER_MS;
        history.record(HarnessEvent::Stall { worst_ms });
    }
}

impl StallMeter {
    /// Starts the measuring thread.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(crate) fn start(history: RecorderHandle) -> std::io::Result<StallMeter> {
        let shared = Arc::<StallMeterState>::default();
        let ticker = StallMeterThread { shared: Arc::clone(&shared), history: history.clone() };
        let thread =
            std::thread::Builder::new().name("stall meter".into()).spawn(move || ticker.run())?;
        Ok(StallMeter { shared, thread: Some(thread), history })
    }

    /// Records the longest scheduling stall of the phase that just ended. A stall of 0 is recorded
    /// too, because the checker checks liveness only if it knows that stalls were measured.
    pub(crate) fn record_longest_stall_of_phase(&self) {
        self.shared.record_worst_stall(&self.history);
    }

    /// Stops the measuring thread, and writes the longest stall that has not been recorded yet to
    /// the history.
    pub(crate) fn stop(mut self) {
        self.join_thread();
        self.shared.record_worst_stall(&self.history);
    }

    fn join_thread(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        self.shared.stop.store(true, Ordering::Relaxed);
        thread.thread().unpark();
        // The thread can only panic inside the recorder, which reports its own failures.
        let _ = thread.join();
    }
}

impl Drop for StallMeter {
    fn drop(&mut self) {
        self.join_thread();
    }
}

struct StallMeterThread {
    shared: Arc<StallMeterState>,
    history: RecorderHandle,
}

impl StallMeterThread {
    fn run(self) {
        let clock = self.history.clock();
        let mut ticks = TickSchedule::new(clock.now_ns());
        while !self.shared.stop.load(Ordering::Relaxed) {
            match ticks.poll(clock.now_ns()) {
                // May wake early; the loop then polls again.
                TickStatus::Early { wait_ns } => {
                    std::thread::park_timeout(Duration::from_nanos(wait_ns))
                }
                TickStatus::Due { late_ns } => {
                    self.shared.worst_ns.fetch_max(late_ns, Ordering::Relaxed);
                    if late_ns >= SEVERE_STALL_NS {
                        self.shared.record_worst_stall(&self.history);
                    }
                }
            }
        }
    }
}

/// The time of the next tick. The caller supplies the clock.
struct TickSchedule {
    due_ns: u64,
}

/// Whether the next tick is due.
#[derive(Debug, PartialEq, Eq)]
enum TickStatus {
    Early { wait_ns: u64 },
    Due { late_ns: u64 },
}

impl TickSchedule {
    fn new(now_ns: u64) -> TickSchedule {
        TickSchedule { due_ns: now_ns + TICK_NS }
    }

    fn poll(&mut self, now_ns: u64) -> TickStatus {
        if now_ns < self.due_ns {
            return TickStatus::Early { wait_ns: self.due_ns - now_ns };
        }
        let late_ns = now_ns - self.due_ns;
        // Schedule from the current time, not the due time, so that a stall is counted only once.
        self.due_ns = now_ns + TICK_NS;
        TickStatus::Due { late_ns }
    }
}

#[cfg(test)]
mod tests {
    use super::{NS_PER_MS, StallMeter, TickSchedule, TickStatus};
    use crate::run::record::test_support::{read_events, temp_recorder};

    #[test]
    fn measures_one_stall_once() {
        let ms = |ms: u64| ms * NS_PER_MS;
        let mut ticks = TickSchedule::new(0);
        assert_eq!(ticks.poll(ms(4)), TickStatus::Early { wait_ns: ms(6) });
        assert_eq!(ticks.poll(ms(10)), TickStatus::Due { late_ns: 0 });
        assert_eq!(ticks.poll(ms(520)), TickStatus::Due { late_ns: ms(500) });
        assert_eq!(ticks.poll(ms(521)), TickStatus::Early { wait_ns: ms(9) });
        assert_eq!(ticks.poll(ms(531)), TickStatus::Due { late_ns: ms(1) });
    }

    #[test]
    fn every_phase_gets_its_line_and_so_does_the_end() {
        let (folder, recorder) = temp_recorder();
        let meter = StallMeter::start(recorder.handle()).expect("a thread can be started");
        meter.record_longest_stall_of_phase();
        meter.record_longest_stall_of_phase();
        meter.stop();
        recorder.close().expect("the file can be written");
        let stalls = read_events(&folder).into_iter().filter(|event| event.f == "stall").count();
        assert!(stalls >= 3, "{stalls} lines");
    }
}

//! Makes waits with an absolute wall-clock deadline (`sem_timedwait`, `pthread_cond_timedwait`,
//! `clock_nanosleep`) follow the node's skewed clock.
//!
//! The program computes its deadline from the skewed clock, but the kernel would compare it with
//! the real clock. This module therefore holds the call until the skewed clock reaches the
//! deadline. The kernel cannot wake a held futex wait, so the futex word is polled and the call
//! returns once the word has changed. futex(2) allows spurious wake-ups, so every caller rechecks
//! its condition.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use crate::clock::{read_active_params, true_time_ns};
use crate::seccomp::{ArgumentCondition, PendingSyscall, SeccompListener, SeccompRule};

/// Start of the warning that is logged when a node waits for a deadline that clock faults cannot
/// shift. The name of the system call follows.
pub const UNMOVED_WAIT: &str = "squall: a clock fault does not move the deadline of ";

/// Interval at which held system calls are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Maximum time for which Squall emulates a futex wait before it returns a spurious wake-up.
///
/// Squall detects wake-ups by polling the futex word, so it misses those that leave the word
/// unchanged. This limit bounds the resulting delay. While the clock is not skewed, shorter waits
/// are left to the kernel.
const FUTEX_HOLD_MAX: Duration = Duration::from_millis(100);

/// Smallest deadline that is taken for a wall-clock time (the year 2001). Monotonic clocks never
/// get that high.
const WALL_CLOCK_NS_MIN: i64 = 1_000_000_000 * 1_000_000_000;

/// Mask that clears `FUTEX_PRIVATE_FLAG` from a futex operation, leaving the command and the clock
/// flag.
const FUTEX_OPERATION_MASK: libc::c_int = !libc::FUTEX_PRIVATE_FLAG;

const FUTEX_WAIT_REALTIME: libc::c_int = libc::FUTEX_WAIT_BITSET | libc::FUTEX_CLOCK_REALTIME;

/// Returns the filter rules for the system calls that can take a wall-clock deadline.
pub(super) fn seccomp_rules() -> Vec<SeccompRule> {
    let rule = |number, conditions: &[ArgumentCondition]| SeccompRule {
        number,
        conditions: conditions.to_vec(),
    };
    let futex = |value| {
        let operation =
            ArgumentCondition::MaskedEquals { argument: 1, mask: FUTEX_OPERATION_MASK, value };
        rule(libc::SYS_futex, &[operation, ArgumentCondition::NonNull { argument: 3 }])
    };
    let absolute = ArgumentCondition::MaskedEquals {
        argument: 1,
        mask: libc::TIMER_ABSTIME,
        value: libc::TIMER_ABSTIME,
    };
    let wall_clock =
        ArgumentCondition::MaskedEquals { argument: 0, mask: -1, value: libc::CLOCK_REALTIME };
    vec![
        futex(FUTEX_WAIT_REALTIME),
        futex(libc::FUTEX_LOCK_PI),
        rule(libc::SYS_clock_nanosleep, &[wall_clock, absolute]),
        rule(libc::SYS_timerfd_settime, &[absolute]),
        rule(libc::SYS_timer_settime, &[absolute]),
        rule(libc::SYS_mq_timedsend, &[ArgumentCondition::NonNull { argument: 4 }]),
        rule(libc::SYS_mq_timedreceive, &[ArgumentCondition::NonNull { argument: 4 }]),
    ]
}

/// Writes to the node's log that clock faults do not affect the deadline of `syscall_name`.
pub(super) fn warn_wait_ignores_clock_faults(syscall_name: &str) {
    // Use a single write, so that the node's own output cannot split the line.
    let _ = io::stderr().write_all(format!("{UNMOVED_WAIT}{syscall_name}\n").as_bytes());
}

/// Handles the intercepted timed waits of one node.
pub(super) struct TimedWaitHandler {
    listener: SeccompListener,
    clock_page: File,
    held: Sender<EmulatedWait>,
    has_reported: AtomicBool,
}

/// An intercepted system call, such as `clock_nanosleep`, that Squall keeps blocked until the
/// node's skewed clock reaches the call's deadline.
struct EmulatedWait {
    call: PendingSyscall,
    memory: File,
    /// The deadline, to be compared with the node's skewed wall clock; in nanoseconds since the
    /// Unix epoch.
    deadline_ns: i64,
    since: Instant,
}

impl TimedWaitHandler {
    /// Creates the handler and starts a thread that wakes each blocked system call at its deadline.
    pub(super) fn start(
        listener: SeccompListener,
        clock_page: File,
    ) -> io::Result<TimedWaitHandler> {
        let (held, arrivals) = mpsc::channel();
        let (own_listener, own_page) = (listener.clone(), clock_page.try_clone()?);
        let poll = move || poll_emulated_waits(&own_listener, &own_page, &arrivals);
        std::thread::Builder::new().name("timed-waits".into()).spawn(poll)?;
        Ok(TimedWaitHandler { listener, clock_page, held, has_reported: AtomicBool::new(false) })
    }

    /// Handles an intercepted timed wait. Where needed and possible, keeps `call` blocked until the
    /// node's skewed clock reaches its deadline. Otherwise lets the kernel execute it.
    pub(super) fn handle_syscall(&self, call: &PendingSyscall) {
        let clock = read_active_params(&self.clock_page).unwrap_or_default();
        let is_accurate = clock.is_unskewed();
        // The second half of an `itimerspec` is the first expiry.
        let (name, address, can_hold) = match call.number {
            libc::SYS_futex => (
                "futex",
                call.arguments[3],
                call.int_argument(1) & FUTEX_OPERATION_MASK == FUTEX_WAIT_REALTIME,
            ),
            libc::SYS_clock_nanosleep => ("clock_nanosleep", call.arguments[2], true),
            libc::SYS_timerfd_settime => {
                ("timerfd_settime", call.arguments[2].wrapping_add(16), false)
            }
            libc::SYS_timer_settime => ("timer_settime", call.arguments[2].wrapping_add(16), false),
            _ => ("message queues", call.arguments[4], false),
        };
        let read = || {
            let memory = call.open_memory().ok()?;
            Some((read_time_ns(&memory, address)?, memory))
        };
        match (can_hold || !is_accurate).then(read).flatten() {
            Some((deadline_ns, memory)) if can_hold => {
                let left_ns =
                    u64::try_from(deadline_ns.saturating_sub(true_time_ns())).unwrap_or(0);
                let held = EmulatedWait { call: *call, memory, deadline_ns, since: Instant::now() };
                if (!is_accurate || Duration::from_nanos(left_ns) > FUTEX_HOLD_MAX)
                    && self.held.send(held).is_ok()
                {
                    return;
                }
            }
            Some((WALL_CLOCK_NS_MIN.., _)) if !self.has_reported.swap(true, Ordering::Relaxed) => {
                warn_wait_ignores_clock_faults(name);
            }
            _ => {}
        }
        self.listener.pass_to_kernel(call);
    }
}

/// Reads a `timespec` from the caller's memory; `None` if it is unreadable or invalid.
fn read_time_ns(memory: &File, address: u64) -> Option<i64> {
    let mut bytes = [0; 16];
    memory.read_exact_at(&mut bytes, address).ok()?;
    let [seconds, nanoseconds] = [0, 1].map(|half| i64::from_ne_bytes(bytes.as_chunks().0[half]));
    let is_valid = seconds >= 0 && (0..1_000_000_000).contains(&nanoseconds);
    is_valid.then(|| seconds.saturating_mul(1_000_000_000).saturating_add(nanoseconds))
}

/// Wakes each blocked system call when its wait is over. Runs until the handler is dropped.
fn poll_emulated_waits(
    listener: &SeccompListener,
    clock_page: &File,
    new_waits: &Receiver<EmulatedWait>,
) {
    let mut held: Vec<EmulatedWait> = Vec::new();
    loop {
        if held.is_empty() {
            let Ok(first) = new_waits.recv() else { return };
            held.push(first);
        } else {
            held.extend(new_waits.recv_timeout(POLL_INTERVAL));
        }
        let now_ns =
            read_active_params(clock_page).unwrap_or_default().skewed_time_ns(true_time_ns());
        held.retain(|wait| {
            let result = wait.poll_result(now_ns);
            if let Some(result) = result {
                listener.respond(&wait.call, result);
            }
            result.is_none() && listener.is_waiting(&wait.call)
        });
    }
}

impl EmulatedWait {
    /// Returns the result of the blocked system call (a return value or an errno), or `None` if it
    /// must keep waiting. `now_ns` is the time on the node's skewed clock.
    fn poll_result(&self, now_ns: i64) -> Option<Result<i32, i32>> {
        let is_due = now_ns >= self.deadline_ns;
        if self.call.number != libc::SYS_futex {
            return is_due.then_some(Ok(0));
        }
        let mut word = [0; 4];
        match self.memory.read_exact_at(&mut word, self.call.arguments[0]) {
            Ok(()) if i32::from_ne_bytes(word) != self.call.int_argument(2) => Some(Ok(0)),
            Ok(()) if is_due => Some(Err(libc::ETIMEDOUT)),
            Ok(()) => (self.since.elapsed() >= FUTEX_HOLD_MAX).then_some(Ok(0)),
            // The futex word's memory was freed after a wake-up.
            Err(_) => Some(Ok(0)),
        }
    }
}

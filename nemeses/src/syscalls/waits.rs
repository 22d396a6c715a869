//! Waits until a time of the node's wall clock: `sem_timedwait`, `pthread_cond_timedwait`,
//! `clock_nanosleep`.
//!
//! The program computes its deadline from the moved clock, and the kernel would compare it with the
//! true one. So the call is held here until the moved clock reaches the deadline. A held futex wait
//! cannot be woken by the kernel; instead its word is polled, and the call returns when the word has
//! changed. futex(2) allows such a return at any time, and every caller checks its condition again.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use crate::clock::{read_slot, true_ns};
use crate::seccomp::{Call, Condition, Listener, Rule};

/// The start of the line in a node's log that names a call whose deadline a clock fault did not move.
pub const UNMOVED_WAIT: &str = "squall: a clock fault does not move the deadline of ";

/// Pause between two checks of the held calls.
const POLL: Duration = Duration::from_millis(1);

/// Longest time for which a futex wait is held. It bounds the delay of a wake-up that left the word
/// unchanged. While the clock is right, shorter waits are left to the kernel.
const SLICE: Duration = Duration::from_millis(100);

/// Deadlines from the year 2001 on are times of the wall clock; monotonic clocks do not get so far.
const WALL_CLOCK_NS_MIN: i64 = 1_000_000_000 * 1_000_000_000;

/// The bits of a futex operation that say what it does, and by which clock.
const OPERATION: libc::c_int = !libc::FUTEX_PRIVATE_FLAG;

const WAIT: libc::c_int = libc::FUTEX_WAIT_BITSET | libc::FUTEX_CLOCK_REALTIME;

/// The calls that may have a deadline on the wall clock.
pub(super) fn rules() -> Vec<Rule> {
    let rule = |number, conditions: &[Condition]| Rule { number, conditions: conditions.to_vec() };
    let futex = |value| {
        let operation = Condition::Bits { argument: 1, mask: OPERATION, value };
        rule(libc::SYS_futex, &[operation, Condition::Given { argument: 3 }])
    };
    let absolute =
        Condition::Bits { argument: 1, mask: libc::TIMER_ABSTIME, value: libc::TIMER_ABSTIME };
    let wall_clock = Condition::Bits { argument: 0, mask: -1, value: libc::CLOCK_REALTIME };
    vec![
        futex(WAIT),
        futex(libc::FUTEX_LOCK_PI),
        rule(libc::SYS_clock_nanosleep, &[wall_clock, absolute]),
        rule(libc::SYS_timerfd_settime, &[absolute]),
        rule(libc::SYS_timer_settime, &[absolute]),
        rule(libc::SYS_mq_timedsend, &[Condition::Given { argument: 4 }]),
        rule(libc::SYS_mq_timedreceive, &[Condition::Given { argument: 4 }]),
    ]
}

/// Writes to the node's log that a clock fault does not reach this call.
pub(super) fn report_unmoved(call: &str) {
    // One write, so that the node's own output cannot split the line.
    let _ = io::stderr().write_all(format!("{UNMOVED_WAIT}{call}\n").as_bytes());
}

/// Answers the timed waits of one node.
pub(super) struct Waits {
    listener: Listener,
    page: File,
    held: Sender<HeldWait>,
    has_reported: AtomicBool,
}

/// A call that is held until its deadline.
struct HeldWait {
    call: Call,
    memory: File,
    /// On the node's clock, in nanoseconds since 1970.
    deadline_ns: i64,
    since: Instant,
}

impl Waits {
    /// Starts the thread that ends held calls. `page` is the node's clock page.
    pub(super) fn start(listener: Listener, page: File) -> io::Result<Waits> {
        let (held, arrivals) = mpsc::channel();
        let (own_listener, own_page) = (listener.clone(), page.try_clone()?);
        let poll = move || poll(&own_listener, &own_page, &arrivals);
        std::thread::Builder::new().name("timed-waits".into()).spawn(poll)?;
        Ok(Waits { listener, page, held, has_reported: AtomicBool::new(false) })
    }

    /// Holds a call, or leaves it to the kernel.
    pub(super) fn answer(&self, call: &Call) {
        let clock = read_slot(&self.page).unwrap_or_default();
        let is_right = clock.is_right();
        // The second half of an `itimerspec` is the first expiry.
        let (name, address, can_hold) = match call.number {
            libc::SYS_futex => ("futex", call.arguments[3], call.int(1) & OPERATION == WAIT),
            libc::SYS_clock_nanosleep => ("clock_nanosleep", call.arguments[2], true),
            libc::SYS_timerfd_settime => {
                ("timerfd_settime", call.arguments[2].wrapping_add(16), false)
            }
            libc::SYS_timer_settime => ("timer_settime", call.arguments[2].wrapping_add(16), false),
            _ => ("message queues", call.arguments[4], false),
        };
        let read = || {
            let memory = call.memory().ok()?;
            Some((read_time_ns(&memory, address)?, memory))
        };
        match (can_hold || !is_right).then(read).flatten() {
            Some((deadline_ns, memory)) if can_hold => {
                let left_ns = u64::try_from(deadline_ns.saturating_sub(true_ns())).unwrap_or(0);
                let held = HeldWait { call: *call, memory, deadline_ns, since: Instant::now() };
                if (!is_right || Duration::from_nanos(left_ns) > SLICE)
                    && self.held.send(held).is_ok()
                {
                    return;
                }
            }
            Some((WALL_CLOCK_NS_MIN.., _)) if !self.has_reported.swap(true, Ordering::Relaxed) => {
                report_unmoved(name);
            }
            _ => {}
        }
        self.listener.pass_to_kernel(call);
    }
}

/// Reads a `timespec`; `None` for one that the kernel is to refuse.
fn read_time_ns(memory: &File, address: u64) -> Option<i64> {
    let mut bytes = [0; 16];
    memory.read_exact_at(&mut bytes, address).ok()?;
    let [seconds, nanoseconds] = [0, 1].map(|half| i64::from_ne_bytes(bytes.as_chunks().0[half]));
    let is_valid = seconds >= 0 && (0..1_000_000_000).contains(&nanoseconds);
    is_valid.then(|| seconds.saturating_mul(1_000_000_000).saturating_add(nanoseconds))
}

/// Ends each held call when it is due.
fn poll(listener: &Listener, page: &File, arrivals: &Receiver<HeldWait>) {
    let mut held: Vec<HeldWait> = Vec::new();
    loop {
        if held.is_empty() {
            let Ok(first) = arrivals.recv() else { return };
            held.push(first);
        } else {
            held.extend(arrivals.recv_timeout(POLL));
        }
        let now_ns = read_slot(page).unwrap_or_default().shows(true_ns());
        held.retain(|wait| {
            let result = wait.result(now_ns);
            if let Some(result) = result {
                listener.answer(&wait.call, result);
            }
            result.is_none() && listener.is_waiting(&wait.call)
        });
    }
}

impl HeldWait {
    /// What the call returns if it ends now, when the node's clock shows `now_ns`.
    fn result(&self, now_ns: i64) -> Option<Result<i32, i32>> {
        let is_due = now_ns >= self.deadline_ns;
        if self.call.number != libc::SYS_futex {
            return is_due.then_some(Ok(0));
        }
        let mut word = [0; 4];
        match self.memory.read_exact_at(&mut word, self.call.arguments[0]) {
            Ok(()) if i32::from_ne_bytes(word) != self.call.int(2) => Some(Ok(0)),
            Ok(()) if is_due => Some(Err(libc::ETIMEDOUT)),
            Ok(()) => (self.since.elapsed() >= SLICE).then_some(Ok(0)),
            // The word's memory was freed after a wake-up.
            Err(_) => Some(Ok(0)),
        }
    }
}

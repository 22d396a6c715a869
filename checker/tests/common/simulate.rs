//! Simulates a store and its clients to generate large register histories, either linearizable by
//! construction or with one definite violation.
//!
//! It reproduces `histgen`, the generator used to benchmark Squall and other checkers: the same
//! options and seed give the same file. Each operation takes effect at one point within its
//! interval. An indeterminate operation takes effect with probability one half, usually soon and
//! sometimes about a thousand latencies later.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, Write};

use super::certain;

/// Workload and fault parameters of a simulated history.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HistgenOptions {
    pub(crate) operations: usize,
    pub(crate) clients: usize,
    pub(crate) keys: usize,
    /// Fraction of reads. Operations that are neither reads nor compare-and-sets are writes.
    pub(crate) read: f64,
    pub(crate) cas: f64,
    /// Exclusive upper bound of the values, or 0 to make every value unique.
    pub(crate) domain: u64,
    /// Fraction of operations that never complete.
    pub(crate) unknown: f64,
    pub(crate) fault: InjectedAnomaly,
    pub(crate) seed: u64,
    /// Maximum number of seeds to try for a definite violation. Must be at least 1.
    pub(crate) seeds: u64,
}

impl Default for HistgenOptions {
    /// Returns the defaults of `histgen`.
    fn default() -> HistgenOptions {
        HistgenOptions {
            operations: 1_000,
            clients: 5,
            keys: 1,
            read: 0.5,
            cas: 0.0,
            domain: 0,
            unknown: 0.0,
            fault: InjectedAnomaly::None,
            seed: 1,
            seeds: 20,
        }
    }
}

/// An anomaly injected once, in the second half of the history.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum InjectedAnomaly {
    None,
    /// A read sees a value that was overwritten before it began.
    Stale,
    /// An acknowledged write never takes effect.
    Lost,
    /// A write takes effect a second time, after its completion.
    Double,
}

/// Sentinel for an empty register.
pub(crate) const NULL: i64 = i64::MIN;

/// Completion time of an operation that never completed.
pub(crate) const NEVER: u64 = u64::MAX;

/// Function and arguments of a simulated operation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum HistgenAction {
    Read,
    Write(i64),
    /// Compare-and-set with the expected and the new value.
    Cas(i64, i64),
}

/// A simulated register operation and its result.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HistgenOperation {
    pub(crate) process: u32,
    pub(crate) key: u32,
    pub(crate) action: HistgenAction,
    /// Value returned by a read.
    pub(crate) observed: i64,
    /// Whether a compare-and-set found the expected value.
    pub(crate) cas_succeeded: bool,
    pub(crate) invoked_ns: u64,
    pub(crate) returned_ns: u64,
}

impl HistgenOperation {
    pub(crate) fn is_unknown(&self) -> bool {
        self.returned_ns == NEVER
    }

    /// Returns the written value if the operation definitely changed the register.
    pub(crate) fn definite_write(&self) -> Option<i64> {
        match self.action {
            _ if self.is_unknown() => None,
            HistgenAction::Write(value) => Some(value),
            HistgenAction::Cas(_, new) if self.cas_succeeded => Some(new),
            _ => None,
        }
    }

    /// Returns the written value if the operation may have changed the register.
    pub(crate) fn possible_write(&self) -> Option<i64> {
        match self.action {
            HistgenAction::Write(value) => Some(value),
            HistgenAction::Cas(_, new) if self.cas_succeeded || self.is_unknown() => Some(new),
            _ => None,
        }
    }
}

/// Base mean latency: a tenth is fixed and the rest is exponentially distributed. One operation in
/// a hundred takes twenty times as long.
const LATENCY_NS: f64 = 1e6;
const SLOW_SHARE: f64 = 0.01;
const SLOW_FACTOR: f64 = 20.0;

/// Increment between successive seeds.
const SEED_STEP: u64 = 1_000_003;

/// A simulated register history.
pub(crate) struct HistgenHistory {
    /// Operations in invocation order.
    pub(crate) operations: Vec<HistgenOperation>,
    /// Whether the verdict is known by construction. If not, the injected anomaly may have left the
    /// history linearizable.
    pub(crate) is_certain: bool,
}

/// Returns the history of the first seed that gives a known verdict, or of the last seed tried.
pub(crate) fn simulate(options: &HistgenOptions) -> HistgenHistory {
    let mut seed = options.seed;
    loop {
        let mut operations = HistgenSimulation::new(options, seed).run();
        let is_certain = match options.fault {
            InjectedAnomaly::None => true,
            InjectedAnomaly::Stale => certain::inject_stale_read(&mut operations, options),
            InjectedAnomaly::Lost | InjectedAnomaly::Double => {
                certain::has_impossible_read(&operations, options.keys)
            }
        };
        seed += SEED_STEP;
        if is_certain || seed == options.seed + options.seeds * SEED_STEP {
            return HistgenHistory { operations, is_certain };
        }
    }
}

/// The SplitMix64 generator, as used by `histgen`.
struct HistgenRng(u64);

impl HistgenRng {
    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        bits ^ (bits >> 31)
    }

    /// Returns a uniform sample from `0.0..1.0`.
    fn next_f64(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound.max(1)
    }

    fn exponential(&mut self, mean: f64) -> u64 {
        (-(1.0 - self.next_f64()).ln() * mean) as u64
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum HistgenEvent {
    /// The client with this index invokes its next operation.
    Invoke(usize),
    /// The operation with this index takes effect.
    Effect(usize),
}

struct HistgenSimulation<'a> {
    options: &'a HistgenOptions,
    rng: HistgenRng,
    operations: Vec<HistgenOperation>,
    registers: Vec<i64>,
    /// Event queue, ordered by time and then by scheduling order.
    events: BinaryHeap<Reverse<(u64, u64, HistgenEvent)>>,
    n_scheduled: u64,
    process_of: Vec<u32>,
    next_process: u32,
    newest: i64,
    lost: Option<usize>,
    faulty: bool,
}

impl<'a> HistgenSimulation<'a> {
    fn new(options: &'a HistgenOptions, seed: u64) -> HistgenSimulation<'a> {
        let clients = u32::try_from(options.clients).expect("clients are few");
        HistgenSimulation {
            options,
            rng: HistgenRng(seed),
            operations: Vec::with_capacity(options.operations),
            registers: vec![NULL; options.keys],
            events: BinaryHeap::new(),
            n_scheduled: 0,
            process_of: (0..clients).collect(),
            next_process: clients,
            newest: 0,
            lost: None,
            faulty: false,
        }
    }

    fn run(mut self) -> Vec<HistgenOperation> {
        for client in 0..self.options.clients {
            let time_ns = self.rng.below(LATENCY_NS as u64 + 1) + 1;
            self.schedule(time_ns, HistgenEvent::Invoke(client));
        }
        while let Some(Reverse((time_ns, _, event))) = self.events.pop() {
            match event {
                HistgenEvent::Invoke(_) if self.operations.len() >= self.options.operations => {}
                HistgenEvent::Invoke(client) => self.invoke(client, time_ns),
                HistgenEvent::Effect(index) => self.take_effect(index),
            }
        }
        self.operations
    }

    fn schedule(&mut self, time_ns: u64, event: HistgenEvent) {
        self.n_scheduled += 1;
        self.events.push(Reverse((time_ns, self.n_scheduled, event)));
    }

    fn invoke(&mut self, client: usize, time_ns: u64) {
        let key = self.rng.below(self.options.keys as u64) as usize;
        let action = self.random_action(key);
        let mut latency_ns = LATENCY_NS * 0.1 + self.rng.exponential(LATENCY_NS * 0.9) as f64;
        if self.rng.next_f64() < SLOW_SHARE {
            latency_ns *= SLOW_FACTOR;
        }
        let latency_ns = latency_ns as u64 + 2;
        let unknown = self.rng.next_f64() < self.options.unknown;
        let index = self.operations.len();
        self.operations.push(HistgenOperation {
            process: self.process_of[client],
            key: key as u32,
            action,
            observed: NULL,
            cas_succeeded: false,
            invoked_ns: time_ns,
            returned_ns: if unknown { NEVER } else { time_ns + latency_ns },
        });
        if unknown {
            self.schedule_indeterminate(client, index, time_ns);
        } else {
            self.schedule_completed(client, index, time_ns, latency_ns);
        }
    }

    fn random_action(&mut self, key: usize) -> HistgenAction {
        let kind = self.rng.next_f64();
        if kind < self.options.read {
            return HistgenAction::Read;
        }
        if kind >= self.options.read + self.options.cas {
            return HistgenAction::Write(self.next_value());
        }
        let held = self.registers[key];
        let expected = if held != NULL && self.rng.next_f64() < 0.7 {
            held
        } else if self.options.domain == 0 {
            (self.newest - self.rng.below(50) as i64).max(0)
        } else {
            self.rng.below(self.options.domain) as i64
        };
        HistgenAction::Cas(expected, self.next_value())
    }

    fn next_value(&mut self) -> i64 {
        if self.options.domain == 0 {
            self.newest += 1;
            self.newest
        } else {
            self.rng.below(self.options.domain) as i64
        }
    }

    fn schedule_indeterminate(&mut self, client: usize, index: usize, time_ns: u64) {
        if self.rng.next_f64() < 0.5 {
            let late = self.rng.next_f64() < 0.1;
            let mean_ns = if late { LATENCY_NS * 1_000.0 } else { LATENCY_NS };
            let at_ns = time_ns + 1 + self.rng.exponential(mean_ns);
            self.schedule(at_ns, HistgenEvent::Effect(index));
        }
        self.process_of[client] = self.next_process;
        self.next_process += 1;
        self.schedule(time_ns + (LATENCY_NS * 10.0) as u64, HistgenEvent::Invoke(client));
    }

    fn schedule_completed(&mut self, client: usize, index: usize, time_ns: u64, latency_ns: u64) {
        let at_ns = time_ns + 1 + self.rng.below(latency_ns - 1);
        self.schedule(at_ns, HistgenEvent::Effect(index));
        let next_ns = time_ns + latency_ns + 1 + self.rng.below(LATENCY_NS as u64 / 50 + 1);
        self.schedule(next_ns, HistgenEvent::Invoke(client));
        let is_write = matches!(self.operations[index].action, HistgenAction::Write(_));
        if self.faulty || !is_write || 2 * index < self.options.operations {
            return;
        }
        match self.options.fault {
            InjectedAnomaly::Lost => self.lost = Some(index),
            InjectedAnomaly::Double => self.schedule(
                time_ns + latency_ns + (LATENCY_NS * 5.0) as u64,
                HistgenEvent::Effect(index),
            ),
            InjectedAnomaly::None | InjectedAnomaly::Stale => return,
        }
        self.faulty = true;
    }

    fn take_effect(&mut self, index: usize) {
        let operation = &mut self.operations[index];
        let held = &mut self.registers[operation.key as usize];
        match operation.action {
            HistgenAction::Read => operation.observed = *held,
            HistgenAction::Write(value) if self.lost != Some(index) => *held = value,
            HistgenAction::Write(_) => {}
            HistgenAction::Cas(expected, new) => {
                operation.cas_succeeded = *held == expected;
                if operation.cas_succeeded {
                    *held = new;
                }
            }
        }
    }
}

/// Writes the operations in the format of `histgen`, one per line.
///
/// # Errors
/// Fails if writing to `out` fails.
pub(crate) fn write_history(
    operations: &[HistgenOperation],
    out: &mut impl Write,
) -> io::Result<()> {
    for operation in operations {
        let HistgenOperation { process, key, invoked_ns, .. } = operation;
        let (f, argument) = match operation.action {
            HistgenAction::Read => ("read", "null".to_owned()),
            HistgenAction::Write(value) => ("write", value.to_string()),
            HistgenAction::Cas(expected, new) => ("cas", format!("[{expected},{new}]")),
        };
        let result = match operation.action {
            HistgenAction::Write(_) => "null".to_owned(),
            _ if operation.is_unknown() => "null".to_owned(),
            HistgenAction::Read if operation.observed == NULL => "null".to_owned(),
            HistgenAction::Read => operation.observed.to_string(),
            HistgenAction::Cas(..) => operation.cas_succeeded.to_string(),
        };
        let returned = if operation.is_unknown() {
            "null".to_owned()
        } else {
            operation.returned_ns.to_string()
        };
        writeln!(
            out,
            r#"{{"proc":{process},"f":"{f}","key":"{key}","arg":{argument},"res":{result},"inv":{invoked_ns},"ret":{returned}}}"#
        )?;
    }
    Ok(())
}

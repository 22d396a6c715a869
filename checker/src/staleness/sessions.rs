//! Session guarantees: what each client may expect of a store, whatever the others do.
//!
//! Source: Terry et al., "Session Guarantees for Weakly Consistent Replicated Data", PDIS 1994, as
//! clients can observe them. All are counted by reads, each key alone. A read that saw `a` breaks
//!
//! - *read your writes* if its client had written something newer than `a`,
//! - *monotonic reads* if its client had seen something newer,
//! - *monotonic writes* if its client had seen something newer by the client that wrote `a`,
//! - *writes follow reads* if its client had seen something whose writer had read `a` before.
//!
//! `a` is older than `b` if the write of `a` or a read of it had returned before the write of `b`
//! began. A write of unknown outcome may take effect late, so it is nobody's expectation until
//! somebody has seen it.
//!
//! A client is not a process of the history: after an unknown outcome it goes on as another one.

use std::cell::OnceCell;

use rustc_hash::FxHashMap;
use serde_json::Value as Json;

use super::registers::{NEVER, Read, Register, Registers, Value};
use crate::history::History;
use crate::history::operation::Function;
use crate::sorting::LightSort as _;

/// Reads that broke a guarantee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct SessionBreaches {
    /// Reads that missed what their client had written.
    pub read_your_writes: u64,
    /// Reads that went back behind what their client had seen.
    pub monotonic_reads: u64,
    /// Reads that saw the writes of one client in the wrong order.
    pub monotonic_writes: u64,
    /// Reads that saw an answer before what it answers.
    pub writes_follow_reads: u64,
}

/// The client behind a process. Our own histories say how many seats there are, and a client goes on
/// as process + seats; elsewhere each process is a client.
pub fn client_of(history: &History) -> impl Fn(u64) -> u64 {
    let header = history.header.as_ref();
    let seats = header.and_then(|header| header.extra.get("seats")).and_then(Json::as_u64);
    let seats = seats.filter(|seats| *seats > 0);
    move |process| seats.map_or(process, |seats| process % seats)
}

/// Counts the breaches of all registers; `client_of` names the client behind a process.
pub fn session_breaches(
    registers: &Registers<'_>,
    client_of: impl Fn(u64) -> u64,
) -> SessionBreaches {
    let mut breaches = SessionBreaches::default();
    let client = |place: usize| client_of(registers.history.operations[place].process);
    for register in &registers.keys {
        let writers: Vec<Option<u64>> =
            register.values.iter().map(|value| value.write.operation().map(&client)).collect();
        let mut steps = steps(registers.history, register, &client, &writers);
        steps.light_sort_by_key(|step| (step.client, step.time_ns, step.is_learned));
        // Who read what first is needed only once somebody saw values in the wrong order.
        let readers = OnceCell::new();
        for session in steps.chunk_by(|one, other| one.client == other.client) {
            let session = Session { register, writers: &writers, steps: session };
            session.count(&mut breaches, || readers.get_or_init(|| first_reads(register, &client)));
        }
    }
    breaches
}

/// A moment in a session.
struct Step {
    client: u64,
    time_ns: i64,
    /// Whether the client knows the value from now on; else it asks and is told this value.
    is_learned: bool,
    /// Whether it wrote the value itself.
    is_own: bool,
    value: u32,
}

fn steps(
    history: &History,
    register: &Register,
    client: &impl Fn(usize) -> u64,
    writers: &[Option<u64>],
) -> Vec<Step> {
    let mut steps = Vec::new();
    for (value, written) in (0..).zip(&register.values) {
        let is_write = written.write.operation().is_some_and(|place| {
            matches!(history.operations[place].f, Function::Write | Function::Cas)
        });
        let Some(client) = writers[value as usize].filter(|_| is_write) else { continue };
        if written.acknowledged_ns != NEVER {
            let time_ns = written.acknowledged_ns;
            steps.push(Step { client, time_ns, is_learned: true, is_own: true, value });
        }
    }
    for read in register.reads.iter().filter(|read| read.is_plain) {
        let Read { place, value, invoked_ns, returned_ns, .. } = *read;
        let client = client(place as usize);
        let step = |time_ns, is_learned| Step { client, time_ns, is_learned, is_own: false, value };
        steps.extend([step(invoked_ns, false), step(returned_ns, true)]);
    }
    steps
}

/// For each value and client the end of the first read that saw it.
type FirstReads = FxHashMap<u32, Vec<(u64, i64)>>;

fn first_reads(register: &Register, client: &impl Fn(usize) -> u64) -> FirstReads {
    let mut first: FxHashMap<(u32, u64), i64> = FxHashMap::default();
    for read in &register.reads {
        let at = first.entry((read.value, client(read.place as usize))).or_insert(NEVER);
        *at = read.returned_ns.min(*at);
    }
    let mut by_value = FirstReads::default();
    for ((value, client), returned_ns) in first {
        by_value.entry(value).or_default().push((client, returned_ns));
    }
    by_value
}

/// What one client did with one register, in order.
struct Session<'a> {
    register: &'a Register,
    writers: &'a [Option<u64>],
    steps: &'a [Step],
}

impl Session<'_> {
    fn count<'r>(&self, breaches: &mut SessionBreaches, readers: impl Fn() -> &'r FirstReads) {
        let (mut written, mut seen) = (None, None);
        let mut went_back = false;
        for step in self.steps {
            let value = &self.register.values[step.value as usize];
            if step.is_learned {
                let newest = if step.is_own { &mut written } else { &mut seen };
                *newest = (*newest).max(Some(value.begun_ns));
                continue;
            }
            let is_older = |newest: Option<i64>| newest.is_some_and(|it| value.known_ns < it);
            breaches.read_your_writes += u64::from(is_older(written));
            breaches.monotonic_reads += u64::from(is_older(seen));
            went_back |= is_older(seen);
        }
        // The other two ask for more, so that only such a session can break them.
        if went_back {
            self.count_by_writer(breaches, readers());
        }
    }

    fn count_by_writer(&self, breaches: &mut SessionBreaches, readers: &FirstReads) {
        // For each writer the begin of its newest write that was seen.
        let mut seen: FxHashMap<u64, i64> = FxHashMap::default();
        for step in self.steps.iter().filter(|step| !step.is_own) {
            let value: &Value = &self.register.values[step.value as usize];
            let writer = self.writers[step.value as usize];
            if step.is_learned {
                if let Some(writer) = writer {
                    let newest = seen.entry(writer).or_insert(value.begun_ns);
                    *newest = value.begun_ns.max(*newest);
                }
                continue;
            }
            let newest = |writer: u64| seen.get(&writer).copied();
            let by_same = writer.and_then(newest).is_some_and(|it| value.known_ns < it);
            breaches.monotonic_writes += u64::from(by_same);
            let was_answered = |(reader, read_ns): &(u64, i64)| {
                newest(*reader).is_some_and(|begun_ns| *read_ns < begun_ns)
            };
            let answered =
                readers.get(&step.value).is_some_and(|readers| readers.iter().any(was_answered));
            breaches.writes_follow_reads += u64::from(answered);
        }
    }
}

//! Counts violations of the four session guarantees, as far as clients can observe them.
//!
//! Source: Terry et al., "Session Guarantees for Weakly Consistent Replicated Data", PDIS 1994.
//! Violations are counted per read, and each key is checked separately. A read that observed `a`
//! violates
//!
//! - *read your writes* if its client had written a value newer than `a`,
//! - *monotonic reads* if its client had read a newer value,
//! - *monotonic writes* if its client had read a newer value from the writer of `a`,
//! - *writes follow reads* if its client had read a value whose writer had read `a` earlier.
//!
//! `a` is older than `b` if the write of `a`, or a read of it, completed before the write of `b`
//! was invoked. An indeterminate write may take effect late, so it is ignored until it is read.
//!
//! A client can span several processes: it gets a new process id after an indeterminate outcome.

use std::cell::OnceCell;

use rustc_hash::FxHashMap;

use super::registers::{KeyRegister, ReadOfKnownWrite, RegistersByKey, TIME_MAX, WrittenValue};
use crate::history::History;
use crate::history::operation::OpFunction;
use crate::sorting::LightSort as _;

/// Number of reads that violated each session guarantee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SessionViolations {
    /// Reads that missed an earlier write of the same client.
    pub read_your_writes: u64,
    /// Reads that returned an older value than the same client had already read.
    pub monotonic_reads: u64,
    /// Reads that saw the writes of one client in the wrong order.
    pub monotonic_writes: u64,
    /// Number of reads that violated writes-follow-reads. For example, one client reads x and then
    /// writes y; another client reads y, and afterwards the older x.
    pub writes_follow_reads: u64,
}

/// Returns a function that maps a process ID to the client that it belongs to.
///
/// As in Jepsen, a Squall client continues as process `id + n` after an indeterminate operation,
/// where `n` is the number of clients (the header's `seats` field). In other histories, each
/// process is its own client.
pub fn client_of(history: &History) -> impl Fn(u64) -> u64 {
    let header = history.header.as_ref();
    let n_clients = header.and_then(|header| header.process_stride());
    move |process| n_clients.map_or(process, |n_clients| process % n_clients)
}

/// Counts the violations in all registers. `client_of` maps a process id to its client.
pub fn session_violations(
    registers: &RegistersByKey<'_>,
    client_of: impl Fn(u64) -> u64,
) -> SessionViolations {
    let mut violations = SessionViolations::default();
    let client = |index: usize| client_of(registers.history.operations[index].process);
    for register in &registers.keys {
        let writers: Vec<Option<u64>> = register
            .values
            .iter()
            .map(|value| value.write.operation_index().map(&client))
            .collect();
        let mut steps = session_events(registers.history, register, &client, &writers);
        steps.light_sort_by_key(|step| (step.client, step.time_ns, step.is_completion));
        // Computed lazily: only a session that violates monotonic reads needs the first reads.
        let readers = OnceCell::new();
        for session in steps.chunk_by(|one, other| one.client == other.client) {
            let session = ClientSessionOnKey { register, writers: &writers, steps: session };
            session.count_violations(&mut violations, || {
                readers.get_or_init(|| first_reads_by_value(register, &client))
            });
        }
    }
    violations
}

/// A read invocation, read completion or write acknowledgement in a client's session.
struct ClientSessionEvent {
    client: u64,
    time_ns: i64,
    /// True if a read or write of `value` completes here, so that the client has now seen the
    /// value. False if a read is being invoked.
    is_completion: bool,
    is_write: bool,
    value: u32,
}

fn session_events(
    history: &History,
    register: &KeyRegister,
    client: &impl Fn(usize) -> u64,
    writers: &[Option<u64>],
) -> Vec<ClientSessionEvent> {
    let mut steps = Vec::new();
    for (value, written) in (0..).zip(&register.values) {
        let is_write = written.write.operation_index().is_some_and(|index| {
            matches!(history.operations[index].f, OpFunction::Write | OpFunction::Cas)
        });
        let Some(client) = writers[value as usize].filter(|_| is_write) else { continue };
        if written.acknowledged_ns != TIME_MAX {
            let time_ns = written.acknowledged_ns;
            steps.push(ClientSessionEvent {
                client,
                time_ns,
                is_completion: true,
                is_write: true,
                value,
            });
        }
    }
    for read in register.reads.iter().filter(|read| read.is_standalone_read) {
        let ReadOfKnownWrite { operation: index, value, invoked_ns, returned_ns, .. } = *read;
        let client = client(index as usize);
        let step = |time_ns, is_learned| ClientSessionEvent {
            client,
            time_ns,
            is_completion: is_learned,
            is_write: false,
            value,
        };
        steps.extend([step(invoked_ns, false), step(returned_ns, true)]);
    }
    steps
}

/// Maps each value to a list of (client, time at which that client first read the value).
type FirstReadsByValue = FxHashMap<u32, Vec<(u64, i64)>>;

fn first_reads_by_value(
    register: &KeyRegister,
    client: &impl Fn(usize) -> u64,
) -> FirstReadsByValue {
    let mut first: FxHashMap<(u32, u64), i64> = FxHashMap::default();
    for read in &register.reads {
        let at = first.entry((read.value, client(read.operation as usize))).or_insert(TIME_MAX);
        *at = read.returned_ns.min(*at);
    }
    let mut by_value = FirstReadsByValue::default();
    for ((value, client), returned_ns) in first {
        by_value.entry(value).or_default().push((client, returned_ns));
    }
    by_value
}

/// One client's events on one register, in time order.
struct ClientSessionOnKey<'a> {
    register: &'a KeyRegister,
    writers: &'a [Option<u64>],
    steps: &'a [ClientSessionEvent],
}

impl ClientSessionOnKey<'_> {
    fn count_violations<'r>(
        &self,
        violations: &mut SessionViolations,
        first_reads: impl Fn() -> &'r FirstReadsByValue,
    ) {
        let (mut written, mut seen) = (None, None);
        let mut went_back = false;
        for step in self.steps {
            let value = &self.register.values[step.value as usize];
            if step.is_completion {
                let newest = if step.is_write { &mut written } else { &mut seen };
                *newest = (*newest).max(Some(value.begun_ns));
                continue;
            }
            let is_older = |newest: Option<i64>| newest.is_some_and(|it| value.known_ns < it);
            violations.read_your_writes += u64::from(is_older(written));
            violations.monotonic_reads += u64::from(is_older(seen));
            went_back |= is_older(seen);
        }
        // The other two guarantees can only be violated in a session that violates monotonic reads.
        if went_back {
            self.count_write_order_violations(violations, first_reads());
        }
    }

    fn count_write_order_violations(
        &self,
        violations: &mut SessionViolations,
        first_reads: &FirstReadsByValue,
    ) {
        // For each writer, the invocation time of its newest write that this client has read.
        let mut seen: FxHashMap<u64, i64> = FxHashMap::default();
        for step in self.steps.iter().filter(|step| !step.is_write) {
            let value: &WrittenValue = &self.register.values[step.value as usize];
            let writer = self.writers[step.value as usize];
            if step.is_completion {
                if let Some(writer) = writer {
                    let newest = seen.entry(writer).or_insert(value.begun_ns);
                    *newest = value.begun_ns.max(*newest);
                }
                continue;
            }
            let newest = |writer: u64| seen.get(&writer).copied();
            let by_same = writer.and_then(newest).is_some_and(|it| value.known_ns < it);
            violations.monotonic_writes += u64::from(by_same);
            let wrote_after_read = |(reader, read_ns): &(u64, i64)| {
                newest(*reader).is_some_and(|begun_ns| *read_ns < begun_ns)
            };
            let has_seen_successor = first_reads
                .get(&step.value)
                .is_some_and(|first_reads| first_reads.iter().any(wrote_after_read));
            violations.writes_follow_reads += u64::from(has_seen_successor);
        }
    }
}

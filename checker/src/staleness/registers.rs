//! Splits a history into per-key registers and matches each read with the write that it observed.

use rustc_hash::FxHashMap;

use crate::history::History;
use crate::history::operation::{Function, Outcome};
use crate::history::values::ValueId;
use crate::linearizability::{Meaning, Place};

/// Sentinel time that precedes every event.
pub(super) const ALWAYS: i64 = i64::MIN;
/// Sentinel time that follows every event.
pub(super) const NEVER: i64 = i64::MAX;

/// The per-key registers of a history, for keys whose written values are unique.
#[derive(Debug)]
pub struct Registers<'a> {
    pub(super) history: &'a History,
    pub(super) keys: Vec<Register>,
    left_out: u64,
}

/// The writes and reads of one key.
#[derive(Debug, Default)]
pub(super) struct Register {
    /// The written values, preceded by the initial value.
    pub(super) values: Vec<Value>,
    /// Successful reads of written values, in history order.
    pub(super) reads: Vec<Read>,
    /// Reads of a value that was never written, or whose write was invoked after the read returned.
    pub(super) impossible: Vec<Place>,
}

/// A register value with the times of its write, its first observation and its last read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Value {
    pub(super) write: Place,
    pub(super) begun_ns: i64,
    /// Completion time of the write, or `TIME_MAX` if it was not acknowledged.
    pub(super) acknowledged_ns: i64,
    /// Earliest completion of the write or of a read of this value.
    pub(super) known_ns: i64,
    pub(super) known_by: Place,
    /// Latest invocation of a read of this value.
    pub(super) last_read_ns: i64,
    pub(super) last_read: Place,
}

/// A read that observed a written value or the initial value.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    pub(super) place: u32,
    /// Index of the observed value in [`KeyRegister::values`].
    pub(super) value: u32,
    pub(super) invoked_ns: i64,
    pub(super) returned_ns: i64,
    /// True for a read operation, false for the read part of a compare-and-set.
    pub(super) is_plain: bool,
}

impl Value {
    fn new(write: Place, begun_ns: i64, acknowledged_ns: i64) -> Value {
        Value {
            write,
            begun_ns,
            acknowledged_ns,
            known_ns: acknowledged_ns,
            known_by: write,
            last_read_ns: ALWAYS,
            last_read: write,
        }
    }

    /// Returns whether the write certainly took effect.
    pub(super) fn happened(&self) -> bool {
        self.known_ns != NEVER
    }

    fn add(&mut self, read: &Read) {
        let place = Place::from(Some(read.place));
        if read.returned_ns < self.known_ns {
            (self.known_ns, self.known_by) = (read.returned_ns, place);
        }
        if read.invoked_ns > self.last_read_ns {
            (self.last_read_ns, self.last_read) = (read.invoked_ns, place);
        }
    }
}

impl<'a> Registers<'a> {
    /// Groups the operations of `history` by key and matches each read with its write.
    pub fn of(history: &'a History) -> Registers<'a> {
        let mut places = vec![Vec::new(); history.keys.len() + 1];
        for (place, operation) in (0..).zip(&history.operations) {
            places[operation.key.map_or(0, |key| key.index() + 1)].push(place);
        }
        places.retain(|places: &Vec<u32>| !places.is_empty());
        let mut registers = Registers { history, keys: Vec::new(), left_out: 0 };
        for places in &places {
            match Builder::new(history).build(places) {
                Some(register) => registers.keys.push(register),
                None => registers.left_out += places.len() as u64,
            }
        }
        registers
    }

    /// Returns the number of operations on keys that cannot be analysed, because a value was
    /// written twice or the object is not a register.
    pub fn left_out(&self) -> u64 {
        self.left_out
    }

    /// Returns the number of reads of a value whose write had not been invoked when the read
    /// returned.
    pub fn impossible_reads(&self) -> u64 {
        self.keys.iter().map(|register| register.impossible.len() as u64).sum()
    }
}

struct Builder<'a> {
    history: &'a History,
    clock_error_ns: i64,
    register: Register,
    /// Index of each value in `register.values`.
    by_value: FxHashMap<ValueId, u32>,
}

impl<'a> Builder<'a> {
    fn new(history: &'a History) -> Builder<'a> {
        let initial = Value::new(Place::INITIAL, ALWAYS, ALWAYS);
        Builder {
            history,
            clock_error_ns: finite(history.clock_error_ns()),
            register: Register { values: vec![initial], ..Register::default() },
            by_value: FxHashMap::from_iter([(ValueId::NULL, 0)]),
        }
    }

    /// Builds the register from the operations at `indices`. Returns `None` if a value is written
    /// twice or an operation is not a register operation.
    fn build(mut self, places: &[u32]) -> Option<Register> {
        for &place in places {
            let meaning = self.meaning(place);
            if meaning == Meaning::Foreign {
                return None;
            }
            if let Some(value) = meaning.written() {
                let at = u32::try_from(self.register.values.len()).ok()?;
                let (begun_ns, acknowledged_ns) = self.times(place);
                let write = Place::from(Some(place));
                self.register.values.push(Value::new(write, begun_ns, acknowledged_ns));
                if self.by_value.insert(value, at).is_some() {
                    return None;
                }
            }
        }
        // An indeterminate compare-and-set counts as a read only if it took effect, which a read of
        // its new value proves.
        let is_certain =
            |place: &&u32| self.history.operations[**place as usize].outcome != Outcome::Unknown;
        let (certain, unknown): (Vec<u32>, Vec<u32>) =
            places.iter().partition(|place| is_certain(place));
        certain.iter().for_each(|&place| self.add_read(place));
        for place in unknown {
            let written = self.meaning(place).written().and_then(|it| self.by_value.get(&it));
            if written.is_some_and(|&at| self.register.values[at as usize].happened()) {
                self.add_read(place);
            }
        }
        Some(self.register)
    }

    fn meaning(&self, place: u32) -> Meaning {
        Meaning::of(self.history, &self.history.operations[place as usize])
    }

    fn times(&self, place: u32) -> (i64, i64) {
        let operation = &self.history.operations[place as usize];
        let returned_ns = operation.returned_ns().map_or(NEVER, |returned_ns| {
            finite(returned_ns).saturating_add(self.clock_error_ns).min(NEVER - 1)
        });
        (finite(operation.invoked_ns), returned_ns)
    }

    fn add_read(&mut self, place: u32) {
        let Some(seen) = self.meaning(place).found() else { return };
        let (invoked_ns, returned_ns) = self.times(place);
        let at = self.by_value.get(&seen).copied();
        let Some(value) =
            at.filter(|&at| self.register.values[at as usize].begun_ns <= returned_ns)
        else {
            return self.register.impossible.push(Place::from(Some(place)));
        };
        let is_plain = self.history.operations[place as usize].f == Function::Read;
        let read = Read { place, value, invoked_ns, returned_ns, is_plain };
        self.register.values[value as usize].add(&read);
        self.register.reads.push(read);
    }
}

/// Converts a time to `i64`, clamped below the sentinel `TIME_MAX`.
fn finite(time_ns: u64) -> i64 {
    i64::try_from(time_ns).unwrap_or(NEVER).min(NEVER - 1)
}

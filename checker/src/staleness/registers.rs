//! Splits a history into per-key registers and matches each read with the write that it observed.

use rustc_hash::FxHashMap;

use crate::history::History;
use crate::history::operation::{OpFunction, Outcome};
use crate::history::values::ValueId;
use crate::linearizability::{RegisterEffect, RegisterOpRef};

/// Sentinel time that precedes every event.
pub(super) const TIME_MIN: i64 = i64::MIN;
/// Sentinel time that follows every event.
pub(super) const TIME_MAX: i64 = i64::MAX;

/// The per-key registers of a history, for keys whose written values are unique.
#[derive(Debug)]
pub struct RegistersByKey<'a> {
    pub(super) history: &'a History,
    pub(super) keys: Vec<KeyRegister>,
    left_out: u64,
}

/// The writes and reads of one key.
#[derive(Debug, Default)]
pub(super) struct KeyRegister {
    /// The written values, preceded by the initial value.
    pub(super) values: Vec<WrittenValue>,
    /// Successful reads of written values, in history order.
    pub(super) reads: Vec<ReadOfKnownWrite>,
    /// Reads that no write can explain: the value was never written, or its write began only after
    /// the read had returned.
    pub(super) impossible: Vec<RegisterOpRef>,
}

/// A register value with the times of its write, its first observation and its last read.
#[derive(Debug, Clone, Copy)]
pub(super) struct WrittenValue {
    pub(super) write: RegisterOpRef,
    pub(super) begun_ns: i64,
    /// Completion time of the write, or `TIME_MAX` if it was not acknowledged.
    pub(super) acknowledged_ns: i64,
    /// Time at which the write was first confirmed: when it was acknowledged or when a read
    /// returned its value, whichever was earlier.
    pub(super) known_ns: i64,
    pub(super) known_by: RegisterOpRef,
    /// Latest invocation of a read of this value.
    pub(super) last_read_ns: i64,
    pub(super) last_read: RegisterOpRef,
}

/// A read that observed a written value or the initial value.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadOfKnownWrite {
    pub(super) operation: u32,
    /// Index of the observed value in [`KeyRegister::values`].
    pub(super) value: u32,
    pub(super) invoked_ns: i64,
    pub(super) returned_ns: i64,
    /// True for a read operation, false for the read part of a compare-and-set.
    pub(super) is_standalone_read: bool,
}

impl WrittenValue {
    fn new(write: RegisterOpRef, begun_ns: i64, acknowledged_ns: i64) -> WrittenValue {
        WrittenValue {
            write,
            begun_ns,
            acknowledged_ns,
            known_ns: acknowledged_ns,
            known_by: write,
            last_read_ns: TIME_MIN,
            last_read: write,
        }
    }

    /// Returns whether the write certainly took effect.
    pub(super) fn took_effect(&self) -> bool {
        self.known_ns != TIME_MAX
    }

    fn record_read(&mut self, read: &ReadOfKnownWrite) {
        let index = RegisterOpRef::from(Some(read.operation));
        if read.returned_ns < self.known_ns {
            (self.known_ns, self.known_by) = (read.returned_ns, index);
        }
        if read.invoked_ns > self.last_read_ns {
            (self.last_read_ns, self.last_read) = (read.invoked_ns, index);
        }
    }
}

impl<'a> RegistersByKey<'a> {
    /// Groups the operations of `history` by key and matches each read with its write.
    pub fn new(history: &'a History) -> RegistersByKey<'a> {
        let mut indices = vec![Vec::new(); history.keys.len() + 1];
        for (index, operation) in (0..).zip(&history.operations) {
            indices[operation.key.map_or(0, |key| key.index() + 1)].push(index);
        }
        indices.retain(|indices: &Vec<u32>| !indices.is_empty());
        let mut registers = RegistersByKey { history, keys: Vec::new(), left_out: 0 };
        for indices in &indices {
            match KeyRegisterBuilder::new(history).build(indices) {
                Some(register) => registers.keys.push(register),
                None => registers.left_out += indices.len() as u64,
            }
        }
        registers
    }

    /// Returns the number of operations on keys that cannot be analysed, because a value was
    /// written twice or the object is not a register.
    pub fn n_unanalysed_operations(&self) -> u64 {
        self.left_out
    }

    /// Returns the number of reads of a value whose write had not been invoked when the read
    /// returned.
    pub fn impossible_reads(&self) -> u64 {
        self.keys.iter().map(|register| register.impossible.len() as u64).sum()
    }
}

struct KeyRegisterBuilder<'a> {
    history: &'a History,
    clock_error_ns: i64,
    register: KeyRegister,
    /// Index of each value in `register.values`.
    by_value: FxHashMap<ValueId, u32>,
}

impl<'a> KeyRegisterBuilder<'a> {
    fn new(history: &'a History) -> KeyRegisterBuilder<'a> {
        let initial = WrittenValue::new(RegisterOpRef::INITIAL, TIME_MIN, TIME_MIN);
        KeyRegisterBuilder {
            history,
            clock_error_ns: to_signed_time(history.clock_error_ns()),
            register: KeyRegister { values: vec![initial], ..KeyRegister::default() },
            by_value: FxHashMap::from_iter([(ValueId::NULL, 0)]),
        }
    }

    /// Builds the register from the operations at `indices`. Returns `None` if a value is written
    /// twice or an operation is not a register operation.
    fn build(mut self, indices: &[u32]) -> Option<KeyRegister> {
        for &index in indices {
            let meaning = self.operation_effect(index);
            if meaning == RegisterEffect::Unsupported {
                return None;
            }
            if let Some(value) = meaning.written() {
                let at = u32::try_from(self.register.values.len()).ok()?;
                let (begun_ns, acknowledged_ns) = self.interval_ns(index);
                let write = RegisterOpRef::from(Some(index));
                self.register.values.push(WrittenValue::new(write, begun_ns, acknowledged_ns));
                if self.by_value.insert(value, at).is_some() {
                    return None;
                }
            }
        }
        // An indeterminate compare-and-set counts as a read only if it took effect, which a read of
        // its new value proves.
        let is_certain =
            |index: &&u32| self.history.operations[**index as usize].outcome != Outcome::Unknown;
        let (certain, unknown): (Vec<u32>, Vec<u32>) =
            indices.iter().partition(|index| is_certain(index));
        certain.iter().for_each(|&index| self.add_read(index));
        for index in unknown {
            let written =
                self.operation_effect(index).written().and_then(|it| self.by_value.get(&it));
            if written.is_some_and(|&at| self.register.values[at as usize].took_effect()) {
                self.add_read(index);
            }
        }
        Some(self.register)
    }

    fn operation_effect(&self, index: u32) -> RegisterEffect {
        RegisterEffect::from_operation(self.history, &self.history.operations[index as usize])
    }

    fn interval_ns(&self, index: u32) -> (i64, i64) {
        let operation = &self.history.operations[index as usize];
        let returned_ns = operation.returned_ns().map_or(TIME_MAX, |returned_ns| {
            to_signed_time(returned_ns).saturating_add(self.clock_error_ns).min(TIME_MAX - 1)
        });
        (to_signed_time(operation.invoked_ns), returned_ns)
    }

    fn add_read(&mut self, index: u32) {
        let Some(seen) = self.operation_effect(index).observed() else { return };
        let (invoked_ns, returned_ns) = self.interval_ns(index);
        let at = self.by_value.get(&seen).copied();
        let Some(value) =
            at.filter(|&at| self.register.values[at as usize].begun_ns <= returned_ns)
        else {
            return self.register.impossible.push(RegisterOpRef::from(Some(index)));
        };
        let is_plain = self.history.operations[index as usize].f == OpFunction::Read;
        let read = ReadOfKnownWrite {
            operation: index,
            value,
            invoked_ns,
            returned_ns,
            is_standalone_read: is_plain,
        };
        self.register.values[value as usize].record_read(&read);
        self.register.reads.push(read);
    }
}

/// Converts a time to `i64`, clamped below the sentinel `TIME_MAX`.
fn to_signed_time(time_ns: u64) -> i64 {
    i64::try_from(time_ns).unwrap_or(TIME_MAX).min(TIME_MAX - 1)
}

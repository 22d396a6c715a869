//! Generates one client's operations for the register, counter and set workloads.
//!
//! Unique values make the exact linearizability check linear instead of exponential (Gibbons and
//! Korach 1997). Few clients share a key, because with fifty writers another write nearly always
//! masks a lost one. Keys live for only a few hundred operations, which keeps the history around a
//! violation small.
//!
//! An operation is a function of (seed, client, count), and [`ClientPacer`] decides which count is due.
//! The only feedback from the store is the expected value of a compare-and-set, which is the value
//! that this client last observed.

use std::sync::Arc;

use crate::client::{
    ClientFunction, ClientOperation, ClientOutcome, ObservedValue, OperationArgument,
};
use crate::generator::{GeneratorStep, OperationGenerator};
use crate::options::Options;
use crate::pace::{ClientPacer, NextDue};
use crate::rng::SeekableRng;
use crate::rotation::{KeyRotation, LongLivedKeys};
use crate::workload::WorkloadKind;

/// The key that currently occupies a slot of the rotation.
#[derive(Debug, Clone)]
struct ActiveKey {
    number: u64,
    name: Arc<str>,
    /// The value that this client last observed; `None` if it knows of no write.
    last_value: Option<i64>,
}

/// The operation generator of one client.
pub(crate) struct OperationStream {
    kind: WorkloadKind,
    client: u64,
    clients: u64,
    reads_percent: u64,
    cas_percent: u64,
    deletes_percent: u64,
    pace: ClientPacer,
    rotation: KeyRotation,
    function_rng: SeekableRng,
    update_rng: SeekableRng,
    slot_rng: SeekableRng,
    /// The key last used in each slot.
    active_keys: Vec<Option<ActiveKey>>,
    /// The key slot and the operation of the last invocation.
    last_invoked: Option<(usize, ClientOperation)>,
}

impl OperationStream {
    pub(crate) fn new(
        kind: WorkloadKind,
        options: &Options,
        long_lived: LongLivedKeys,
        client: u32,
    ) -> OperationStream {
        let clients = u64::from(options.clients);
        let rotation = KeyRotation::new(options, long_lived, client);
        OperationStream {
            kind,
            client: u64::from(client),
            clients,
            reads_percent: u64::from(options.reads_percent),
            cas_percent: u64::from(options.cas_percent),
            deletes_percent: u64::from(options.deletes_percent),
            pace: ClientPacer::new(options, rotation.group_index(), client),
            active_keys: vec![None; rotation.slot_count()],
            // All workloads use the `register.` names. Renaming them would change every seeded run.
            function_rng: SeekableRng::new(options.seed, "register.function", client),
            update_rng: SeekableRng::new(options.seed, "register.change", client),
            slot_rng: SeekableRng::new(options.seed, "register.place", client),
            rotation,
            last_invoked: None,
        }
    }

    pub(crate) fn operation_at(&mut self, count: u64) -> ClientOperation {
        self.slot_and_operation_at(count).1
    }

    /// Returns the key slot and the operation for `count`.
    fn slot_and_operation_at(&mut self, count: u64) -> (usize, ClientOperation) {
        let slot = self.slot_rng.sample_at(count, self.rotation.slot_count() as u64);
        let slot = usize::try_from(slot).expect("a place is below the number of keys at once");
        let number = self.rotation.key_number(slot, count);
        let active_key =
            self.active_keys[slot].take().filter(|active_key| active_key.number == number);
        let active_key = active_key.unwrap_or_else(|| ActiveKey {
            number,
            name: self.rotation.key_name(slot, number).into(),
            last_value: None,
        });
        let (key, expected) = (Arc::clone(&active_key.name), active_key.last_value);
        self.active_keys[slot] = Some(active_key);
        if self.function_rng.sample_at(count, 100) < self.reads_percent {
            return (slot, ClientOperation::new(self.kind.read(), key, OperationArgument::None));
        }
        // The value encodes the client and the count. It is never 0, which buggy stores often
        // return.
        let unique = count * self.clients + self.client + 1;
        let unique = i64::try_from(unique).expect("a count is a moment of the run in slots");
        let update_roll = self.update_rng.sample_at(count, 100);
        if update_roll < self.cas_percent {
            return (
                slot,
                ClientOperation::new(
                    ClientFunction::Cas,
                    key,
                    OperationArgument::Pair(expected, unique),
                ),
            );
        }
        if update_roll < self.cas_percent + self.deletes_percent {
            return (
                slot,
                ClientOperation::new(ClientFunction::Write, key, OperationArgument::None),
            );
        }
        (slot, self.kind.update_operation(key, unique))
    }

    /// Updates the last observed value of the previous operation's key from its outcome.
    fn record_outcome(&mut self, last: &ClientOutcome) {
        let Some((slot, operation)) = self.last_invoked.take() else { return };
        let Some(active_key) =
            self.active_keys[slot].as_mut().filter(|active_key| active_key.name == operation.key)
        else {
            return;
        };
        let seen = match (last, operation.argument) {
            (
                ClientOutcome::Ok(_),
                OperationArgument::Value(new) | OperationArgument::Pair(_, new),
            ) => Some(new),
            (ClientOutcome::Ok(seen), OperationArgument::None) => as_number(seen),
            (ClientOutcome::Failed(error), _) => error.seen.as_ref().and_then(as_number),
            // The write may have taken effect. A later compare-and-set that expects it reveals
            // whether it did.
            (
                ClientOutcome::Unknown(_),
                OperationArgument::Value(new) | OperationArgument::Pair(_, new),
            ) => Some(new),
            (ClientOutcome::Unknown(_), OperationArgument::None) => None,
        };
        active_key.last_value = seen.or(active_key.last_value);
    }

    fn invoke(&mut self, count: u64) -> GeneratorStep {
        let (slot, operation) = self.slot_and_operation_at(count);
        self.last_invoked = Some((slot, operation.clone()));
        GeneratorStep::Invoke(operation)
    }
}

fn as_number(observed: &ObservedValue) -> Option<i64> {
    match observed {
        ObservedValue::Number(number) => Some(*number),
        ObservedValue::Nothing | ObservedValue::List(_) | ObservedValue::Foreign(_) => None,
    }
}

impl OperationGenerator for OperationStream {
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> GeneratorStep {
        if let Some(last) = last {
            self.record_outcome(last);
        }
        match self.pace.poll(now_ns) {
            NextDue::Now(count) => self.invoke(count),
            NextDue::At(due_ns) => GeneratorStep::WaitUntil(due_ns),
        }
    }
}

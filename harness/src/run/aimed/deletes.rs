//! Writes keys, deletes them a while later, and reads them on every node after a rest.
//!
//! A deleted value comes back if a replica that has it misses the delete, and the others then drop their
//! tombstones. An earlier read or write would repair that replica.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt;
use squall_workloads::{ClientFunction, ClientOperation, OperationArgument};
use tokio::time::Instant;

use super::FIRST_VALUE;
use super::groups::GroupClient;

/// Number of keys that wait for their delete. With so many, most were written before the current fault.
const WRITTEN_KEYS: usize = 16;

/// How long a deleted key rests, in milliseconds. A key without a rest waits for the final reads.
const RESTS_MS: [Option<u64>; 5] = [Some(500), Some(1_000), Some(2_000), Some(4_000), None];

/// Number of the latest deleted keys that are still read before the final reads.
const RESTING_KEYS_MAX: usize = 64;

/// A client replaces one key in this many usual pauses.
const PAUSES_PER_KEY: u32 = 16;

/// Number of keys after which the pauses grow again, so that a long run has few final reads.
const KEYS_PER_SLOWDOWN: u32 = 200;

/// The keys that the deleting clients share.
#[derive(Default)]
pub(super) struct KeysToDelete {
    n_keys: u32,
    written: Vec<u32>,
    /// Each key with the end of its rest, and the nodes that have served it since.
    resting: VecDeque<(u32, Instant, Vec<String>)>,
}

fn operation(f: ClientFunction, key: u32, argument: OperationArgument) -> ClientOperation {
    ClientOperation::new(f, format!("d{key}"), argument)
}

impl GroupClient {
    pub(super) async fn delete_keys(&mut self, keys: Arc<Mutex<KeysToDelete>>) -> Option<()> {
        let lock = || keys.lock().expect("no holder of this lock panics");
        let mut unwritten = None;
        for value in FIRST_VALUE.. {
            let key = *unwritten.get_or_insert_with(|| {
                let mut keys = lock();
                keys.n_keys += 1;
                keys.n_keys
            });
            let mut is_serving = self
                .send(operation(ClientFunction::Write, key, OperationArgument::Value(value)))
                .await?;
            let old = unwritten.take_if(|_| is_serving).and_then(|key| {
                let written = &mut lock().written;
                written.push(key);
                (written.len() > WRITTEN_KEYS)
                    .then(|| written.swap_remove(self.rng.random_range(0..WRITTEN_KEYS)))
            });
            if let Some(old) = old {
                is_serving = self
                    .send(operation(ClientFunction::Write, old, OperationArgument::None))
                    .await?;
                let resting = &mut lock().resting;
                resting.truncate(RESTING_KEYS_MAX);
                if let Some(rest_ms) = RESTS_MS[old as usize % RESTS_MS.len()] {
                    resting.push_front((
                        old,
                        Instant::now() + Duration::from_millis(rest_ms),
                        Vec::new(),
                    ));
                }
            }
            self.read_rested_keys(&keys).await?;
            // The first keys must be written before the first fault.
            let n_pauses = if is_serving && old.is_none() { 1 } else { PAUSES_PER_KEY };
            self.rest(self.pause * n_pauses * (1 + key / KEYS_PER_SLOWDOWN)).await;
        }
        None
    }

    /// Stops at the first failure, so that a node which returns gets all the reads that it missed.
    async fn read_rested_keys(&mut self, keys: &Mutex<KeysToDelete>) -> Option<()> {
        let lock = || keys.lock().expect("no holder of this lock panics");
        let due: Vec<u32> = lock()
            .resting
            .iter()
            .filter(|it| it.1 <= Instant::now() && !it.2.contains(&self.node))
            .map(|it| it.0)
            .collect();
        for key in due {
            if !self.send(operation(ClientFunction::Read, key, OperationArgument::None)).await? {
                break;
            }
            lock()
                .resting
                .iter_mut()
                .filter(|it| it.0 == key)
                .for_each(|it| it.2.push(self.node.clone()));
        }
        Some(())
    }
}

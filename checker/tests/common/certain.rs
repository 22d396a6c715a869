//! Finds and injects definitely stale reads in a simulated history: reads whose every possible
//! writer was overwritten before the read was invoked.

use std::collections::HashMap;

use super::simulate::{HistgenAction, HistgenOperation, HistgenOptions, NEVER, NULL};

/// Maximum number of earlier operations searched for an overwritten value.
const LOOKBACK_MAX: usize = 200_000;

/// A completion time, and the two latest (invocation time, value) pairs with distinct values among
/// a key's writes completed by then.
type LatestWrites = (u64, [(u64, i64); 2]);

/// Index of each key's acknowledged writes, sorted by completion time.
pub(crate) struct OverwriteIndex {
    by_return: Vec<Vec<LatestWrites>>,
}

impl OverwriteIndex {
    pub(crate) fn new(operations: &[HistgenOperation], keys: usize) -> OverwriteIndex {
        let mut writes: Vec<Vec<(u64, u64, i64)>> = vec![Vec::new(); keys];
        for operation in operations {
            if let Some(value) = operation.definite_write() {
                writes[operation.key as usize].push((
                    operation.returned_ns,
                    operation.invoked_ns,
                    value,
                ));
            }
        }
        OverwriteIndex { by_return: writes.into_iter().map(running_latest_writes).collect() }
    }

    /// Returns the latest invocation time of a write of another value that completed before
    /// `before_ns`, or 0. A write of `value` that completed before the result was overwritten.
    pub(crate) fn latest_overwrite_ns(&self, key: u32, before_ns: u64, value: i64) -> u64 {
        let writes = &self.by_return[key as usize];
        let count = writes.partition_point(|&(returned_ns, _)| returned_ns < before_ns);
        let Some(&(_, [newest, second])) = count.checked_sub(1).map(|last| &writes[last]) else {
            return 0;
        };
        if newest.1 == value { second.0 } else { newest.0 }
    }
}

fn running_latest_writes(mut writes: Vec<(u64, u64, i64)>) -> Vec<LatestWrites> {
    writes.sort_unstable();
    let mut newest = [(0, NULL); 2];
    let with_newest = writes.into_iter().map(|(returned_ns, invoked_ns, value)| {
        if newest[0].1 == value {
            newest[0].0 = newest[0].0.max(invoked_ns);
        } else if invoked_ns > newest[0].0 {
            newest = [(invoked_ns, value), newest[0]];
        } else if newest[1].1 == value || invoked_ns > newest[1].0 {
            newest[1] = (newest[1].0.max(invoked_ns), value);
        }
        (returned_ns, newest)
    });
    with_newest.collect()
}

/// Returns whether some read returned a value that no write can explain.
pub(crate) fn has_impossible_read(operations: &[HistgenOperation], keys: usize) -> bool {
    let overwritten = OverwriteIndex::new(operations, keys);
    let mut writers: HashMap<(u32, i64), Vec<(u64, u64)>> = HashMap::new();
    for operation in operations {
        if let Some(value) = operation.possible_write() {
            let interval = (operation.invoked_ns, operation.returned_ns);
            writers.entry((operation.key, value)).or_default().push(interval);
        }
    }
    operations.iter().any(|read| {
        if read.action != HistgenAction::Read || read.is_unknown() {
            return false;
        }
        let overwritten_ns =
            overwritten.latest_overwrite_ns(read.key, read.invoked_ns, read.observed);
        if read.observed == NULL {
            return overwritten_ns > 0;
        }
        let possible = |&(invoked_ns, returned_ns): &(u64, u64)| {
            invoked_ns <= read.returned_ns && returned_ns >= overwritten_ns
        };
        !writers.get(&(read.key, read.observed)).is_some_and(|writers| writers.iter().any(possible))
    })
}

/// Changes the first suitable read in the second half of the history to return the latest value
/// that was definitely overwritten. Returns `false` if there is no such read.
pub(crate) fn inject_stale_read(
    operations: &mut [HistgenOperation],
    options: &HistgenOptions,
) -> bool {
    let overwritten = OverwriteIndex::new(operations, options.keys);
    for index in operations.len() / 2..operations.len() {
        let read = operations[index];
        if read.action != HistgenAction::Read || read.is_unknown() {
            continue;
        }
        for write in (0..index).rev().take(LOOKBACK_MAX).map(|earlier| operations[earlier]) {
            let Some(value) = write
                .definite_write()
                .filter(|&value| write.key == read.key && value != read.observed)
            else {
                continue;
            };
            let overwritten_ns = overwritten.latest_overwrite_ns(read.key, read.invoked_ns, value);
            if write.returned_ns < overwritten_ns
                && (options.domain == 0
                    || !has_possible_writer(operations, &read, value, overwritten_ns))
            {
                operations[index].observed = value;
                return true;
            }
        }
    }
    false
}

/// Returns whether some write of `value` can explain `read`, given an overwrite invoked at
/// `overwritten_ns`.
fn has_possible_writer(
    operations: &[HistgenOperation],
    read: &HistgenOperation,
    value: i64,
    overwritten_ns: u64,
) -> bool {
    operations.iter().any(|write| {
        let within = write.invoked_ns <= read.returned_ns
            && (write.returned_ns >= overwritten_ns || write.returned_ns == NEVER);
        write.key == read.key && within && write.possible_write() == Some(value)
    })
}

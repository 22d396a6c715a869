//! Lists the register reads of the order search, each with a comparable id of the observed value.

use super::super::unique_writes::UniqueWriteHistory;
use crate::transactions::data::{MicroOp, TxnKey};
use crate::transactions::facts::{KeyVersion, TxnFacts};

const NONE: u32 = u32::MAX;

/// A transaction's read of a register, with the value that it returned and the write that it
/// observed.
#[derive(Clone, Copy)]
pub(super) struct RegisterRead {
    pub(super) transaction: u32,
    pub(super) key: TxnKey,
    /// Id of the observed value; equal ids mean equal values.
    pub(super) value_id: u32,
    pub(super) source: ReadOrigin,
}

/// The version that a read observed, if it is known.
#[derive(Clone, Copy)]
pub(super) enum ReadOrigin {
    Version(u32),
    /// Several writes could have produced the value. Holds an index into the list of ambiguous
    /// reads, which names them.
    Ambiguous(u32),
}

/// Returns the ID of the value stored by each version (a transaction's last write of a key),
/// indexed by version.
pub(super) fn version_value_ids(facts: &TxnFacts<'_>, unique: &UniqueWriteHistory) -> Vec<u32> {
    let value_id = |version: &KeyVersion| {
        let steps = facts.history.ops_of(version.transaction).iter().rev();
        let mut written = steps.filter_map(|packed| match packed.op() {
            MicroOp::Write(value) if packed.key() == version.key => Some(value),
            _ => None,
        });
        written.next().map_or(NONE, |value| unique.state_id_after(value))
    };
    facts.versions.iter().map(value_id).collect()
}

/// Collects the register reads of all keys that satisfy `is_relevant`, grouped by transaction. The
/// second vector gives the index at which each transaction's reads begin.
pub(super) fn collect_register_reads(
    facts: &TxnFacts<'_>,
    unique: &UniqueWriteHistory,
    version_values: &[u32],
    is_relevant: impl Fn(TxnKey) -> bool,
) -> (Vec<RegisterRead>, Vec<u32>) {
    let mut readings: Vec<RegisterRead> = Vec::new();
    let mut first = Vec::with_capacity(facts.len() + 1);
    let mut ambiguous = (0_u32..).zip(&unique.ambiguous_reads).peekable();
    for transaction in 0..facts.len() as u32 {
        first.push(readings.len() as u32);
        for read in facts.reads_of(transaction) {
            // List reads already determine the order of their writes.
            if !is_relevant(read.key) || facts.keys[read.key.0 as usize].is_list {
                continue;
            }
            let value_id = match version_values.get(read.version as usize) {
                Some(&version_values) => version_values,
                None => unique.initial_state_id(read.key),
            };
            let source = ReadOrigin::Version(read.version);
            readings.push(RegisterRead { transaction, key: read.key, value_id, source });
        }
        while let Some((number, read)) = ambiguous.next_if(|(_, read)| read.reader == transaction) {
            let source = ReadOrigin::Ambiguous(number);
            readings.push(RegisterRead {
                transaction,
                key: read.key,
                value_id: read.value_id,
                source,
            });
        }
    }
    first.push(readings.len() as u32);
    (readings, first)
}

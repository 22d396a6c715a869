//! Tests isolation level checking against brute force, known answers and simulated stores.

mod brute_force;
pub(super) mod cancellation;
mod cases;
mod damage;
mod damaged;
mod duplicates;
mod known_answers;
mod notation;
mod operations;
mod proofs;
mod random;
pub(super) mod reference;
mod sessions;
mod simulated;

use crate::files::read_transactions;
use crate::transactions::TxnHistory;

/// Reads the history of a store that started empty with the fast parser.
#[track_caller]
fn scan(lines: &str) -> TxnHistory {
    read_transactions(lines.as_bytes(), true).expect("the usual shape").transactions
}

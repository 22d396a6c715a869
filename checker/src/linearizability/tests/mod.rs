//! Tests the register checker against brute force, with injected faults, across its own algorithms,
//! and on hand-written cases.

mod cases;
#[path = "../../../tests/common/certain.rs"]
mod certain;
mod client_order;
mod differential;
mod failed_cas;
mod fuzz;
mod injected;
mod limits;
mod oracle;
mod order_oracle;
mod proofs;
pub(crate) mod random;
pub(crate) mod registers;
#[path = "../../../tests/common/simulate.rs"]
mod simulate;
pub(super) mod verification;
mod witness;

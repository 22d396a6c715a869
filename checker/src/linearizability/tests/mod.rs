//! Tests the register checker against brute force, with injected faults, across its own algorithms,
//! and on hand-written cases.

mod bare;
mod cases;
#[path = "../../../tests/common/certain.rs"]
mod certain;
mod differential;
mod ends;
mod fuzz;
mod oracle;
mod planted;
mod proofs;
pub(super) mod proved;
pub(crate) mod random;
#[path = "../../../tests/common/simulate.rs"]
mod simulate;
mod witness;

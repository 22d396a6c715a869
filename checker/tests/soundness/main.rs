//! End-to-end soundness tests through the checker's public API: comparison with brute force on up
//! to a million small histories, thousands of injected violations, and fuzzing.

#[path = "../common/certain.rs"]
mod certain;
mod damaged;
mod damaged_clients;
mod hostile;
mod judged;
mod lines;
mod million;
mod oracle;
mod planted_objects;
mod planted_registers;
mod random;
#[path = "../common/simulate.rs"]
mod simulate;
mod transaction_files;

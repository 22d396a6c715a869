//! End-to-end soundness tests through the checker's public API: comparison with brute force on up
//! to a million small histories, thousands of injected violations, and fuzzing.

#[path = "../common/certain.rs"]
mod certain;
mod damaged;
mod damaged_clients;
mod file_laws;
mod fuzz;
mod injected_objects;
mod injected_registers;
mod lines;
mod million;
mod oracle;
#[path = "../../src/linearizability/tests/order_oracle.rs"]
mod order_oracle;
mod random;
#[path = "../../src/linearizability/tests/registers.rs"]
mod registers;
mod set_results;
#[path = "../common/simulate.rs"]
mod simulate;
mod ties;
mod transaction_files;
mod verified;

use squall_checker::{history, linearizability, model};

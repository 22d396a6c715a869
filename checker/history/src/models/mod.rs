//! Names the models and guarantees that a history can be checked against, and the values that they
//! share with the import. The rules of each are in `squall-checker`.

mod choice;
mod detection;
pub mod feed_guarantees;
pub mod level;
mod register_guarantees;
mod semaphores;
mod set_changes;
mod transfers;
mod value;

pub use self::choice::ModelChoice;
pub use self::register_guarantees::RegisterGuarantees;
pub use self::set_changes::{SET_CHANGED, SET_UNCHANGED, is_set_update, parse_set_change};
pub use self::transfers::{account_name, transfer_accounts};
pub use self::value::ModelValue;

//! A client as a state machine: which node it asks, what it does about an operation that did not
//! succeed, and as which process it stands in the history.
//!
//! Pure: no socket, no clock and no thread. [`run::clients`](crate::run::clients) drives it in real
//! runs and `sim` in simulated ones, so that both do the same.

mod back_off;
mod bind;
mod choice;
mod course;
pub(crate) mod final_reads;
mod session;

pub use self::back_off::BackOff;
pub use self::bind::Bind;
pub(crate) use self::choice::{ANSWERS, Goal, NodeChoice};
pub use self::course::{ClientReport, Seat, settle};
pub(crate) use self::course::{Course, Next};
pub(crate) use self::session::Session;

//! Implements a client as a state machine: which node it contacts, how it retries a failed
//! operation, and which process ID it has in the history.
//!
//! The code is pure, with no sockets, clocks or threads. [`run::clients`](crate::run::clients)
//! drives it in real runs and `sim` in simulated ones, so that both behave the same.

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

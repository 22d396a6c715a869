//! Implements a client as a state machine: which node it contacts, how it retries a failed
//! operation, and which process ID it has in the history.
//!
//! The code is pure, with no sockets, clocks or threads. [`run::clients`](crate::run::clients)
//! drives it in real runs and `sim` in simulated ones, so that both behave the same.

mod back_off;
mod bind;
mod choice;
pub(crate) mod final_reads;
mod lifecycle;
pub(crate) mod raw_exchange;
mod session;
mod store_client;

pub use self::store_client::StoreClient;

pub(crate) use self::back_off::BackOff;
pub(crate) use self::bind::NodeBinding;
pub(crate) use self::choice::{EXPECTED_ERRORS, NextNode, NodeSelector, stays_on_its_node};
pub(crate) use self::lifecycle::fail_indeterminate_read;
pub(crate) use self::lifecycle::{AttemptDecision, ClientOperationTracker};
pub use self::lifecycle::{ClientIndex, ClientStats};
pub(crate) use self::session::StoreSession;

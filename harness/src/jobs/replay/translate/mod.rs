//! Turns the events of a history into the script and the schedule of a plan.
//!
//! - `clock`: when each event is due
//! - `requests`: what the clients asked for
//! - `script`: those requests with Squall's keys, values and clients
//! - `clients`: which client stands in for each process
//! - `nemesis`, `nemesis_operation`: what Jepsen's or Maelstrom's nemesis did
//! - `nodes`: which node stands in for each recorded one
//! - `schedule`: those faults as Squall's
//! - `partitions`: the shapes that cut exactly the given links

mod clients;
pub(super) mod clock;
pub(super) mod nemesis;
mod nemesis_operation;
pub(super) mod nodes;
mod operation_name;
mod partitions;
pub(super) mod requests;
pub(super) mod schedule;
pub(super) mod script;
#[cfg(test)]
mod tests;

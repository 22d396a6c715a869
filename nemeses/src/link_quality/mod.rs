//! Describes the faults of one directed link as plain data. [`crate::switch`] and
//! [`crate::link_control`] apply them.
//!
//! All values are integers (microseconds, parts per million, kbit/s), so that qualities compare,
//! serialise and combine exactly.
//!
//! - [`DirectedLink`]: identifies a link
//! - [`LinkQuality`]: the faults of a link
//! - `combine`: merges two faults on the same link
//! - `validate`: checks the ranges of the fields

mod combine;
mod pair;
mod quality;
mod validate;

pub use pair::{CLIENTS, DirectedLink};
pub use quality::{BurstLoss, CERTAIN_PPM, GateSchedule, LinkQuality, RateLimit, ReorderSettings};

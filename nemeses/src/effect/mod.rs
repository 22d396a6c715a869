//! Verifies link faults and their heals by sending probe packets over the affected links.
//!
//! - [`LinkProber`]: chooses the measurements for a change of links and builds the report
//! - `bound`: statistical bounds on the measured values
//! - [`LinkMeter`], [`FlowMeasurement`]: UDP probe flows and their results
//! - [`ResetProbe`]: a TCP connection that detects resets
//! - `ports`: UDP probes of blocked ports

mod at_once;
mod bound;
mod connections;
mod meter;
mod ports;
mod proof;
mod seen;
mod wanted;

pub use bound::Bound;
pub use connections::{Connection, Opening};
pub use meter::{Flow, Meter};
pub use proof::{EffectReport, LinkProber, Prepared, Turn};
pub use seen::{Arrival, Seen};

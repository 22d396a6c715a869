//! Verifies link faults and their heals by sending probe packets over the affected links.
//!
//! - [`LinkProber`]: chooses the measurements for a change of links and builds the report
//! - `bound`: statistical bounds on the measured values
//! - [`LinkMeter`], [`FlowMeasurement`]: UDP probe flows and their results
//! - `TcpResetProbe`: a TCP connection that detects resets
//! - `ports`: UDP probes of blocked ports
//! - `relayed`: the same probes over TCP, for the relay

mod bound;
mod connections;
mod expected;
mod measurement;
mod meter;
mod parallel;
mod ports;
mod prober;
mod relayed;
mod transport;

pub use bound::BoundedMeasurement;
pub use measurement::FlowMeasurement;
pub use meter::{LinkMeter, ProbeFlowConfig};
pub use prober::{ConnectionsAwaitingReset, LinkEffectReport, LinkProber, LinkQualityChange};

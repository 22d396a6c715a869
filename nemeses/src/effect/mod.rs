//! Verifies link faults and their heals by sending probe packets over the affected links.
//!
//! - [`LinkProber`]: chooses the measurements for a change of links and builds the report
//! - `bound`: statistical bounds on the measured values
//! - [`LinkMeter`], [`FlowMeasurement`]: UDP probe flows and their results
//! - [`ResetProbe`]: a TCP connection that detects resets
//! - `ports`: UDP probes of blocked ports

mod bound;
mod connections;
mod expected;
mod measurement;
mod meter;
mod parallel;
mod ports;
mod prober;

pub use bound::MeasurementBound;
pub use connections::{ConnectOutcome, ResetProbe};
pub use measurement::{DatagramArrival, FlowMeasurement};
pub use meter::{LinkMeter, ProbeFlow};
pub use prober::{EffectReport, LinkProber, PreparedConnections, QualityChange};

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    ConnectOutcome as Opening, DatagramArrival as Arrival, FlowMeasurement as Seen,
    LinkMeter as Meter, MeasurementBound as Bound, PreparedConnections as Prepared,
    ProbeFlow as Flow, QualityChange as Turn, ResetProbe as Connection,
};

//! Tests the fault-injecting disk against an independent reference model.

mod cases;
mod lockstep;
mod model;
mod random;

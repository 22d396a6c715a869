//! Tests the fault-injecting disk against an independent reference model.

mod cases;
mod legal;
mod model;
mod random;

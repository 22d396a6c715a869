//! Implements the release gate, which decides whether a version may ship. A gate file lists checks,
//! each a set of runs with an expected result, and the gate combines them into one verdict.
//!
//! Limits are evaluated over runs, never over operations, because the 99th percentile of identical
//! runs varies by half. A limit passes if the measured interval lies entirely below it, fails if
//! the interval lies entirely above it, and is inconclusive otherwise.

mod evaluate;
mod execute;
mod file;
pub(crate) mod report;
mod result;
mod run_args;
mod upgrade;

pub(crate) use self::evaluate::GateOutcome;
pub(crate) use self::execute::{GatePurpose, GateRunner};
pub(crate) use self::file::{BugDemoInfo, ExpectedVerdict, GateCheck, GateFile, TestedVersion};
pub(crate) use self::result::{GateCheckResult, gate_account};
pub(crate) use self::run_args::needs_download;

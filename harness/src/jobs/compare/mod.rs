//! `squall compare`: measures several settings under the same workload and faults, and compares the
//! results with theory.
//!
//! Each repetition uses one seed for all settings, so they get the same operations and faults. The
//! order is shuffled each time to cancel out machine drift. [`schedule`] gives the machine to one run
//! at a time wherever latency or outages are measured.
//!
//! `jobs::measure` extracts the metrics of a run, [`theory`] predicts them, [`predictions`]
//! compares the two, and [`conclusion`] picks a setting with the help of [`recommendation`]. For the
//! `[settings]` of a cluster file, [`combinations`] crosses the values and [`declared`] picks one.

mod cell;
mod combinations;
mod conclusion;
mod declared;
mod driver;
mod isolation;
mod options;
mod predictions;
mod recommendation;
pub(crate) mod report;
mod results;
mod schedule;
mod theory;

#[cfg(test)]
pub(crate) use self::cell::tests as samples;
pub(crate) use self::cell::{ComparisonCell, MetricRange};
pub(crate) use self::combinations::cross_settings;
pub(crate) use self::conclusion::ComparisonGoal;
pub(crate) use self::declared::WantedGuarantees;
pub(crate) use self::driver::run_comparison;
pub(crate) use self::options::{CompareOptions, ComparedConfiguration};
pub(crate) use self::predictions::{
    MetricComparison, PredictionKind, VisibilityPoint, compare_with_theory, stale_read_curve,
};
pub(crate) use self::recommendation::{Recommendation, RequiredGuarantee};
pub(crate) use self::results::{ClientScalingSeries, ComparisonResults};
pub(crate) use self::schedule::{mean_run_time, schedule_runs};
pub(crate) use self::theory::{
    KeyMovement, POINTS_MIN, measure_key_movement, predict, quorum_availability,
};

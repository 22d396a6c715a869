//! `squall compare`: measures several settings under the same workload and faults, and compares the
//! results with theory.
//!
//! Each repetition uses one seed for all settings, so they get the same operations and faults. The
//! order is shuffled each time to cancel out machine drift. Runs are sequential, because concurrent
//! runs would disturb each other's latencies.
//!
//! [`measurements`] extracts the metrics of a run, [`theory`] predicts them, [`predictions`]
//! compares the two, and [`recommendation`] picks a setting.

mod beside;
mod cell;
mod choice;
mod inside;
mod load;
mod measured;
mod play;
pub(crate) mod report;
mod theory;

pub(crate) use self::beside::{AfterWrite, Beside, Relation, after_write, beside};
#[cfg(test)]
pub(crate) use self::cell::tests as samples;
pub(crate) use self::cell::{Cell, Span};
pub(crate) use self::choice::{Choice, Guarantee};
pub(crate) use self::measured::{Measured, measure};
pub(crate) use self::play::{Options, Played, Scaling, Variant, play};
pub(crate) use self::theory::{Moved, POINTS_MIN, moved_keys, predict, some_of};

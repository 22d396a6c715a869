//! Defines the wall-clock faults: jump, drift, strobe and freeze.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext, hits_target};
use super::resolve::exclude_down;
use super::rng::FaultRng;
use super::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::clock::{ClockSkew, Strobe};
use crate::ordered::CollectByInsertion;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

pub(super) const CLOCK: FaultInfo = FaultInfo {
    name: "clock",
    about: "make a node's wall clock jump, drift, strobe or freeze (the monotonic clock is not \
         affected); healing resets the clock",
    needs: &[],
    nodes_min: 1,
    mechanism: FaultMechanism::Clocks,
    draw: |dice| {
        Fault::Clock(ClockFault {
            target: dice.random_target_node(),
            shape: generate_clock_fault_kind(dice),
        })
    },
};

/// Clock jumps in ms, from a bad skew within one rack up to a wrong time zone.
const JUMPS_MS: [i64; 6] = [100, 500, 2_500, 10_000, 60_000, 3_600_000];
/// Drift rates. Real oscillators are off by a few hundred ppm at most, but the drift must be
/// visible within a one-second fault.
const DRIFTS_PPM: [i64; 3] = [10_000, 50_000, 200_000];
/// Strobe amplitudes, in ms.
const STROBES_MS: [i64; 3] = [200, 5_000, 60_000];
/// Strobe periods in ms: longer than, similar to and shorter than a typical request.
const PERIODS_MS: [u32; 3] = [200, 50, 5];

/// Changes a node's wall clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Clock")]
pub struct ClockFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// How the clock is changed.
    pub shape: ClockFaultKind,
}

/// The kind of change that a clock fault makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "ClockShape")]
pub enum ClockFaultKind {
    /// The clock jumps by a fixed offset.
    Jump {
        /// The offset in ms: positive is ahead, negative is behind.
        offset_ms: i64,
    },
    /// The clock runs fast or slow.
    Drift {
        /// Microseconds gained per real second; negative if the clock runs slow.
        ppm: i64,
    },
    /// The clock jumps back and forth.
    Strobe(Strobe),
    /// The clock stops.
    Freeze,
}

impl ClockFaultKind {
    /// Returns the clock skew parameters that produce this kind of clock fault.
    #[must_use]
    pub fn skew(&self) -> ClockSkew {
        let none = ClockSkew::default();
        match *self {
            ClockFaultKind::Jump { offset_ms } => ClockSkew { offset_ms, ..none },
            ClockFaultKind::Drift { ppm } => ClockSkew { drift_ppm: ppm, ..none },
            ClockFaultKind::Strobe(strobe) => ClockSkew { strobe: Some(strobe), ..none },
            ClockFaultKind::Freeze => ClockSkew { frozen: true, ..none },
        }
    }
}

/// Generates a random clock fault. Jumps are the most common in practice (manual changes, a first
/// NTP sync), so they have probability 2/5.
fn generate_clock_fault_kind(rng: &mut FaultRng<'_>) -> ClockFaultKind {
    let sign = if rng.random_below(2) == 0 { 1 } else { -1 };
    match rng.random_below(5) {
        0 => ClockFaultKind::Drift { ppm: sign * pick_by_fault_intensity(rng, &DRIFTS_PPM) },
        1 => ClockFaultKind::Strobe(Strobe {
            offset_ms: sign * pick_by_fault_intensity(rng, &STROBES_MS),
            period_ms: pick_by_fault_intensity(rng, &PERIODS_MS),
        }),
        2 => ClockFaultKind::Freeze,
        _ => ClockFaultKind::Jump { offset_ms: sign * pick_by_fault_intensity(rng, &JUMPS_MS) },
    }
}

/// Picks a value at random. The higher the configured fault intensity, the harsher the value tends
/// to be.
fn pick_by_fault_intensity<T: Copy>(rng: &mut FaultRng<'_>, mildest_to_harshest: &[T]) -> T {
    let last =
        u32::try_from(mildest_to_harshest.len() - 1).expect("the number of values fits in u32");
    mildest_to_harshest[rng.sample_fault_parameter(0, last) as usize]
}

impl FaultBehaviour for ClockFault {
    fn info(&self) -> &'static FaultInfo {
        &CLOCK
    }

    hits_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        self.shape.skew().validate()
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let nodes = self.target.resolve(context, exclude_down(context.now))?;
        let state = DesiredState {
            clocks: nodes.iter().map(|node| (node.clone(), self.shape.skew())).collect_btree(),
            ..DesiredState::default()
        };
        Ok(ResolvedFault { nodes, key: self.target.targeted_key_placement(context.roles), state })
    }
}

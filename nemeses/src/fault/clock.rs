//! Defines the wall-clock faults: jump, drift, strobe and freeze.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::dice::Dice;
use super::family::{Family, Scene, hits_target};
use super::settle::unless_down;
use super::{Fault, FaultInfo, Mechanism, Resolved};
use crate::clock::{Skew, Strobe};
use crate::ordered::Gather;
use crate::target::{Skipped, TargetChoice};
use crate::world::State;

pub(super) const CLOCK: FaultInfo = FaultInfo {
    name: "clock",
    about: "make a node's wall clock jump, drift, strobe or freeze (the monotonic clock is not \
         affected); healing resets the clock",
    needs: &[],
    nodes_min: 1,
    mechanism: Mechanism::Clocks,
    draw: |dice| Fault::Clock(Clock { target: dice.target(), shape: draw_shape(dice) }),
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
pub struct Clock {
    /// The target nodes.
    pub target: TargetChoice,
    /// How the clock is changed.
    pub shape: ClockShape,
}

/// What happens to the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum ClockShape {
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

impl ClockShape {
    /// Returns the clock skew that implements this shape.
    #[must_use]
    pub fn skew(&self) -> Skew {
        let right = Skew::default();
        match *self {
            ClockShape::Jump { offset_ms } => Skew { offset_ms, ..right },
            ClockShape::Drift { ppm } => Skew { drift_ppm: ppm, ..right },
            ClockShape::Strobe(strobe) => Skew { strobe: Some(strobe), ..right },
            ClockShape::Freeze => Skew { frozen: true, ..right },
        }
    }
}

/// Generates a random clock fault. Jumps are the most common in practice (manual changes, a first
/// NTP sync), so they have probability 2/5.
fn draw_shape(dice: &mut Dice<'_>) -> ClockShape {
    let sign = if dice.card(2) == 0 { 1 } else { -1 };
    match dice.card(5) {
        0 => ClockShape::Drift { ppm: sign * by_intensity(dice, &DRIFTS_PPM) },
        1 => ClockShape::Strobe(Strobe {
            offset_ms: sign * by_intensity(dice, &STROBES_MS),
            period_ms: by_intensity(dice, &PERIODS_MS),
        }),
        2 => ClockShape::Freeze,
        _ => ClockShape::Jump { offset_ms: sign * by_intensity(dice, &JUMPS_MS) },
    }
}

/// Picks one of `values`, which are ordered from mildest to harshest, by the configured intensity.
fn by_intensity<T: Copy>(dice: &mut Dice<'_>, figures: &[T]) -> T {
    let last = u32::try_from(figures.len() - 1).expect("a few figures");
    figures[dice.between(0, last) as usize]
}

impl Family for Clock {
    fn info(&self) -> &'static FaultInfo {
        &CLOCK
    }

    hits_target!();

    fn check(&self) -> Result<(), String> {
        self.shape.skew().validate()
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let nodes = self.target.settle(scene, unless_down(scene.now))?;
        let state = State {
            clocks: nodes.iter().map(|node| (node.clone(), self.shape.skew())).gather(),
            ..State::default()
        };
        Ok(Resolved { nodes, key: self.target.key(scene.roles), state })
    }
}

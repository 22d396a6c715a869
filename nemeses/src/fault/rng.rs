//! Provides the random choices for generating faults. All are made when the plan is generated, none
//! at run time.

use std::ops::RangeInclusive;

use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, RngExt};

use crate::capability::Capability;
use crate::target::TargetChoice;
use crate::topology::Topology;

/// A random number generator together with the cluster properties that constrain fault generation.
pub struct FaultRng<'a> {
    /// Names of all nodes.
    pub nodes: &'a [String],
    /// The nodes' failure domains; without them, no domain fault is generated.
    pub topology: Option<&'a Topology>,
    /// Capabilities of the system; roles that it cannot report are never targeted.
    pub capabilities: &'a [Capability],
    /// Range of fault intensity in percent, from a kind's mildest parameters (0) to its harshest
    /// (100).
    pub intensity: RangeInclusive<u32>,
    /// Fixed target for all single-node faults, or `None` to choose at random.
    pub aim: Option<TargetChoice>,
    /// The source of randomness.
    pub rng: &'a mut dyn Rng,
}

impl<'a> FaultRng<'a> {
    /// Creates a generator with the full intensity range, no topology and no fixed target.
    pub fn new(
        nodes: &'a [String],
        capabilities: &'a [Capability],
        rng: &'a mut dyn Rng,
    ) -> FaultRng<'a> {
        FaultRng { nodes, topology: None, capabilities, intensity: 0..=100, aim: None, rng }
    }

    /// Samples an intensity and interpolates between `mildest` and `hardest`, either of which may
    /// be larger.
    pub fn between(&mut self, mildest: u32, hardest: u32) -> u32 {
        let percent = i64::from(self.rng.random_range(self.intensity.clone()).min(100));
        let (mildest, hardest) = (i64::from(mildest), i64::from(hardest));
        let value = mildest + (hardest - mildest) * percent / 100;
        u32::try_from(value).expect("it lies between two figures of 32 bits")
    }

    pub(super) fn has_capability(&self, capability: Capability) -> bool {
        self.capabilities.contains(&capability)
    }

    pub(super) fn shuffled_nodes(&mut self) -> Vec<String> {
        let mut order = self.nodes.to_vec();
        order.shuffle(&mut self.rng);
        order
    }

    pub(super) fn shuffled<T>(&mut self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        items.shuffle(&mut self.rng);
        items
    }

    /// Returns a random index that selects a key in use, modulo the number of keys.
    pub(super) fn random_key_index(&mut self) -> u32 {
        self.rng.random_range(0..1 << 16)
    }

    /// Returns a uniformly random integer in `0..n`.
    pub(super) fn random_below(&mut self, n: u32) -> u32 {
        self.rng.random_range(0..n)
    }

    /// Returns a random element, or `None` if `choices` is empty.
    pub(super) fn choose<T: Copy>(&mut self, choices: &[T]) -> Option<T> {
        choices.choose(&mut self.rng).copied()
    }

    /// Chooses a fault target. Half of the time it is the leader or coordinator, if the system
    /// reports one, because those nodes enforce the guarantees.
    pub(super) fn random_target(&mut self) -> TargetChoice {
        let order = self.shuffled_nodes();
        let key_pick = self.random_key_index();
        let targets_role = self.rng.random_bool(0.5);
        if let Some(aim) = &self.aim {
            aim.clone()
        } else if targets_role && self.has_capability(Capability::Leader) {
            TargetChoice::Leader
        } else if targets_role && self.has_capability(Capability::Replicas) {
            TargetChoice::Coordinator { key_pick, order }
        } else {
            TargetChoice::Any { order }
        }
    }
}

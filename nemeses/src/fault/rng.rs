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
    /// The nodes' failure domains. If `None`, no faults that target a whole failure domain are
    /// generated.
    pub topology: Option<&'a Topology>,
    /// Features of the system under test. For example, faults target the leader only if the system
    /// can report which node that is.
    pub capabilities: &'a [Capability],
    /// The range from which each fault's intensity is sampled, in percent. 0 gives the fault its
    /// mildest parameters and 100 its harshest.
    pub intensity: RangeInclusive<u32>,
    /// If set, every fault that affects a single node uses this target. Otherwise targets are
    /// chosen at random.
    pub aim: Option<TargetChoice>,
    /// The source of randomness.
    pub rng: &'a mut dyn Rng,
}

impl<'a> FaultRng<'a> {
    /// Creates a generator for faults of any intensity, with random targets and no failure domains.
    pub fn new(
        nodes: &'a [String],
        capabilities: &'a [Capability],
        rng: &'a mut dyn Rng,
    ) -> FaultRng<'a> {
        FaultRng { nodes, topology: None, capabilities, intensity: 0..=100, aim: None, rng }
    }

    /// Returns a random value for a fault parameter, such as a delay. Samples an intensity, and
    /// maps 0 % to `mildest` and 100 % to `harshest`. `mildest` may be the larger number.
    pub fn sample_fault_parameter(&mut self, mildest: u32, harshest: u32) -> u32 {
        let percent = i64::from(self.rng.random_range(self.intensity.clone()).min(100));
        let (mildest, harshest) = (i64::from(mildest), i64::from(harshest));
        let value = mildest + (harshest - mildest) * percent / 100;
        u32::try_from(value).expect("the result lies between two u32 values")
    }

    pub(super) fn system_has_capability(&self, capability: Capability) -> bool {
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

    /// Returns a random number for choosing a key. When the fault is injected, it is taken modulo
    /// the number of keys in use.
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
    pub(super) fn random_target_node(&mut self) -> TargetChoice {
        let order = self.shuffled_nodes();
        let key_pick = self.random_key_index();
        let targets_role = self.rng.random_bool(0.5);
        if let Some(aim) = &self.aim {
            aim.clone()
        } else if targets_role && self.system_has_capability(Capability::Leader) {
            TargetChoice::Leader
        } else if targets_role && self.system_has_capability(Capability::Replicas) {
            TargetChoice::Coordinator { key_pick, order }
        } else {
            TargetChoice::Any { order }
        }
    }
}

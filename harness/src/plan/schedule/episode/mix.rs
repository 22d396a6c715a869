//! Chooses the fault kinds that a run's episodes use, and how often.
//!
//! Each run weights the kinds differently and leaves some out, because one kind of fault can mask
//! the effect of another (Groce et al., "Swarm Testing", ISSTA 2012).

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_nemeses::{FAULTS, FaultInfo, FaultMechanism};

use crate::plan::{fault_info, is_rounds, is_wipe};
use crate::stores::SystemPlan;
use crate::stores::cluster_file::CONCURRENT_KILLS;
use crate::stores::spec::DURABILITY_AND_CLOCK_KINDS;

/// The kinds that every store should survive.
pub(crate) const COMMON_KINDS: [&str; 8] =
    ["partition", "kill", "pause", "delay", "reset", "transfer", "membership", "rounds"];

/// Returns the kinds that the `episodes` profile selects for `system`, before those that the system
/// does not support or disclaims are removed.
pub(crate) fn claimed_kinds(system: &SystemPlan) -> Vec<&'static FaultInfo> {
    let is_claimed = |kind: &str| system.settings().claims_to_survive(kind);
    let claimed = FAULTS.iter().filter(|info| is_claimed(info.name) || is_common(system, info));
    claimed.chain(system.spec().user_defined_fault_kinds).collect()
}

/// Returns the kinds whose pairs a fuzzing campaign covers, before those that the system does not
/// support or disclaims are removed.
pub(crate) fn pairable_kinds(system: &SystemPlan) -> Vec<&'static FaultInfo> {
    let claimed = claimed_kinds(system);
    let is_pairable = |info: &&FaultInfo| {
        DURABILITY_AND_CLOCK_KINDS.contains(&info.name)
            || claimed.iter().any(|it| it.name == info.name)
    };
    let built_in = FAULTS.iter().filter(is_pairable).filter(|info| !runs_alone(info));
    built_in.chain(system.spec().user_defined_fault_kinds).collect()
}

/// Returns whether no other fault may overlap one of this kind.
pub(crate) fn runs_alone(info: &FaultInfo) -> bool {
    is_wipe(info) || is_rounds(info)
}

fn is_common(system: &SystemPlan, info: &FaultInfo) -> bool {
    // To a failure detector, a slow or broken connection looks like a partition or a pause.
    let is_disclaimed = |kind: &str| {
        fault_info(kind).is_ok_and(|it| system.settings().unsupported_fault_reason(it).is_some())
    };
    let imitates_disclaimed = info.mechanism == FaultMechanism::Links
        && ["partition", "pause"].into_iter().any(is_disclaimed);
    let is_replaced = system.spec().user_defined_fault_kinds.iter().any(|it| it.name == info.name);
    let lacks_peers = info.mechanism == FaultMechanism::Links && system.nodes() == 1;
    COMMON_KINDS.contains(&info.name) && !imitates_disclaimed && !is_replaced && !lacks_peers
}

/// Returns whether `system` claims to survive a kill while another node is down or restarting.
pub(crate) fn survives_concurrent_kills(system: &SystemPlan) -> bool {
    system.settings().claims_to_survive(CONCURRENT_KILLS)
}

/// The fault kinds of one run, with their weights.
#[derive(Clone)]
pub(super) struct FaultMix(Vec<WeightedKind>);

#[derive(Clone)]
struct WeightedKind {
    name: String,
    weight: u32,
    n_drawn: u32,
}

/// Torn writes and resets are variants of other kinds.
fn base_weight(kind: &str) -> u32 {
    match kind {
        "torn" | "reset" => 1,
        _ => 2,
    }
}

impl FaultMix {
    /// Gives each kind a random weight. One kind in five is left out, but never an outage that has
    /// no substitute.
    pub(super) fn generate(kinds: &[String], rng: &mut ChaCha8Rng) -> FaultMix {
        let mut mix = FaultMix(Vec::new());
        for name in kinds {
            let weight = [0, 1, 2, 2, 3][rng.random_range(0..5)] * base_weight(name);
            mix.0.push(WeightedKind { name: name.clone(), weight, n_drawn: 0 });
        }
        for group in [&["partition"][..], &["kill"], &["pause"], &["power", "torn"]] {
            if !mix.has(|kind| group.contains(&kind)) {
                let members = mix.0.iter_mut().filter(|kind| group.contains(&kind.name.as_str()));
                members.for_each(|kind| kind.weight = base_weight(&kind.name));
            }
        }
        if !mix.has(|_| true) {
            mix.0.iter_mut().for_each(|kind| kind.weight = 1);
        }
        mix
    }

    /// Returns the kinds that the run has not left out.
    pub(super) fn drawable_kinds(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|kind| kind.weight > 0).map(|kind| kind.name.as_str())
    }

    /// Returns whether the run uses a kind that `accepts` accepts.
    pub(super) fn has(&self, accepts: impl Fn(&str) -> bool) -> bool {
        self.drawable_kinds().any(accepts)
    }

    /// Returns whether `kind` may support other faults, even if the run does not draw it.
    pub(super) fn allows(&self, kind: &str) -> bool {
        self.0.iter().any(|it| it.name == kind)
    }

    /// Draws one of the kinds that `accepts` accepts. A kind becomes less likely each time that it
    /// is drawn, so that even a short run has some variety.
    pub(super) fn draw(
        &mut self,
        rng: &mut ChaCha8Rng,
        accepts: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let chance = |kind: &WeightedKind| match accepts(&kind.name) {
            true => f64::from(kind.weight) / f64::from(1 + 4 * kind.n_drawn),
            false => 0.0,
        };
        let mut left = rng.random::<f64>() * self.0.iter().map(chance).sum::<f64>();
        let drawn = self.0.iter_mut().filter(|kind| chance(kind) > 0.0).find(|kind| {
            left -= chance(kind);
            left <= f64::EPSILON
        })?;
        drawn.n_drawn += 1;
        Some(drawn.name.clone())
    }
}

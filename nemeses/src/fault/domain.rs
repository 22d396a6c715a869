//! Defines the faults of failure domains: an isolated rack, a failed spine and a slow region. The
//! topology ([`crate::topology`]) determines the affected links.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::family::{Family, Ground, Scene, hits_no_target};
use super::links::{Delay, LinkKind, check_visible, resolved};
use super::{Dice, Fault, FaultInfo, Mechanism, Resolved};
use crate::link::{CLIENTS, Pair, Quality};
use crate::ordered::Gather;
use crate::target::{Skipped, TargetChoice};
use crate::topology::{Tier, Topology};
use crate::world::State;

pub(super) const RACK_DOWN: FaultInfo = FaultInfo {
    name: "rack-down",
    about: "isolate a whole rack, zone or region: its nodes keep running but cannot reach any other \
         node or any client",
    needs: &[],
    nodes_min: 1,
    mechanism: Mechanism::Cuts,
    draw: |dice| {
        let domain = draw_domain(dice, |_| Tier::Rack);
        Fault::RackDown(RackDown { domain })
    },
};

pub(super) const SPINE_CUT: FaultInfo = FaultInfo {
    name: "spine-cut",
    about: "fail a spine switch: traffic between racks that is routed through it is dropped, in one \
         or both directions",
    needs: &[],
    nodes_min: 1,
    mechanism: Mechanism::Cuts,
    draw: |dice| {
        let busy = dice.topology.map_or_else(Vec::new, busy_spines);
        Fault::SpineCut(SpineCut { spine: dice.one_of(&busy).unwrap_or(1) })
    },
};

pub(super) const REGION_SLOW: FaultInfo = FaultInfo {
    name: "region-slow",
    about: "add latency between one region and the others (between zones if there is only one \
         region, between racks if there is only one zone)",
    needs: &[],
    nodes_min: 2,
    mechanism: Mechanism::Links,
    draw: |dice| {
        let domain = draw_domain(dice, |topology| topology.outermost().unwrap_or(Tier::Rack));
        let delay_us = u64::from(dice.between(20_000, 400_000));
        let jitter_us = delay_us / dice.one_of(&[u64::MAX, 10, 4]).unwrap_or(u64::MAX);
        let quality = Quality { delay_us, jitter_us, ..Quality::default() };
        Fault::RegionSlow(RegionSlow { domain, quality })
    },
};

/// Isolates a failure domain by failing its leaf switches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RackDown {
    /// A rack, a zone or a region.
    pub domain: String,
}

/// Fails a spine switch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SpineCut {
    /// Number of the spine, starting at 1.
    pub spine: u32,
}

/// Makes the links between a domain and all others slow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegionSlow {
    /// A rack, a zone or a region.
    pub domain: String,
    /// The delay and jitter to add.
    pub quality: Quality,
}

/// Returns why the fault `kind` cannot be injected with this topology, or `None` if it can.
pub(super) fn impossible(kind: &str, topology: Option<&Topology>) -> Option<String> {
    let Some(topology) = topology else {
        return Some("this fault needs failure domains; add them with `--topology 3x2`".into());
    };
    let nowhere = kind == REGION_SLOW.name && topology.outermost().is_none();
    nowhere.then(|| "all nodes are in one rack, so there is no link to slow down".into())
}

fn draw_domain(dice: &mut Dice<'_>, tier: impl Fn(&Topology) -> Tier) -> String {
    let domains = dice.topology.map_or_else(Vec::new, |topology| topology.domains(tier(topology)));
    dice.one_of(&domains).unwrap_or_default().to_owned()
}

/// Returns the 1-based numbers of the spines that carry traffic.
fn busy_spines(topology: &Topology) -> Vec<u32> {
    (1..=topology.spines).filter(|spine| topology.is_busy(spine - 1)).collect()
}

fn check_domain(domain: &str, ground: Ground<'_>, kind: &str) -> Result<(), String> {
    let topology = ground.topology.ok_or_else(|| impossible(kind, None).unwrap_or_default())?;
    if topology.domain(domain).is_some() {
        return Ok(());
    }
    let known: Vec<&str> = Tier::ALL.into_iter().flat_map(|tier| topology.domains(tier)).collect();
    Err(format!("unknown failure domain `{domain}`; the domains are {}", known.join(", ")))
}

/// Returns the state that cuts `links`: node links as partition cuts, client links through their
/// link quality.
fn cut(links: Vec<Pair>) -> State {
    let of_clients = |pair: &Pair| pair.from == CLIENTS || pair.to == CLIENTS;
    let (clients, nodes): (Vec<Pair>, Vec<Pair>) = links.into_iter().partition(of_clients);
    State {
        cuts: nodes.into_iter().map(|pair| (pair.from, pair.to)).gather(),
        links: clients.into_iter().map(|pair| (pair, Quality::cut())).gather(),
        ..State::default()
    }
}

/// Resolves a fault that only cuts links. It is skipped if all are already cut, because it would
/// have no observable effect.
fn cut_anew(state: State, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
    let is_cut = |pair: &Pair| scene.now.links.get(pair).is_some_and(|quality| quality.cut);
    if state.cuts.is_subset(&scene.now.cuts) && state.links.keys().all(is_cut) {
        return Err(Skipped("other faults have already cut all of these links".into()));
    }
    Ok(Resolved { nodes: Vec::new(), key: None, state })
}

fn topology<'a>(scene: &Scene<'a>) -> Result<&'a Topology, Skipped> {
    scene.topology.ok_or_else(|| Skipped("the cluster has no failure domains".into()))
}

impl Family for RackDown {
    fn info(&self) -> &'static FaultInfo {
        &RACK_DOWN
    }

    hits_no_target!();

    fn validate_on(&self, ground: Ground<'_>) -> Result<(), String> {
        check_domain(&self.domain, ground, RACK_DOWN.name)
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        cut_anew(cut(topology(scene)?.links_of_domain(&self.domain)), scene)
    }
}

impl Family for SpineCut {
    fn info(&self) -> &'static FaultInfo {
        &SPINE_CUT
    }

    hits_no_target!();

    fn validate_on(&self, ground: Ground<'_>) -> Result<(), String> {
        let topology =
            ground.topology.ok_or_else(|| impossible(SPINE_CUT.name, None).unwrap_or_default())?;
        if !(1..=topology.spines).contains(&self.spine) {
            return Err(format!(
                "unknown spine {}; the spines are numbered 1 to {}",
                self.spine, topology.spines
            ));
        }
        if !topology.is_busy(self.spine - 1) {
            return Err(format!(
                "no traffic is routed through spine {}, so failing it has no effect",
                self.spine
            ));
        }
        Ok(())
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        cut_anew(cut(topology(scene)?.links_by_spine(self.spine.saturating_sub(1))), scene)
    }
}

impl Family for RegionSlow {
    fn info(&self) -> &'static FaultInfo {
        &REGION_SLOW
    }

    hits_no_target!();

    fn check(&self) -> Result<(), String> {
        if self.quality.delay_us == 0 || Delay::part(&self.quality) != self.quality {
            return Err(
                "the `quality` of a `region-slow` fault must set `delay_us`, and the only other \
                 field allowed is `jitter_us`"
                    .into(),
            );
        }
        self.quality.validate()?;
        check_visible(&self.quality)
    }

    fn validate_on(&self, ground: Ground<'_>) -> Result<(), String> {
        self.check()?;
        check_domain(&self.domain, ground, REGION_SLOW.name)?;
        let leads_out = ground.topology.is_some_and(|topology| {
            let inside = topology.domain(&self.domain);
            inside.is_some_and(|(_, nodes)| nodes.len() < topology.n_nodes())
        });
        leads_out.then_some(()).ok_or_else(|| {
            format!("all nodes are in `{}`, so there is no link to another domain", self.domain)
        })
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let slow = |pair: Pair| (pair, self.quality.clone());
        let links: BTreeMap<Pair, Quality> =
            topology(scene)?.links_across(&self.domain).into_iter().map(slow).gather();
        resolved(Vec::new(), None, links, scene)
    }
}

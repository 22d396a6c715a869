//! Defines the faults of failure domains: an isolated rack, a failed spine and a slow region. The
//! topology ([`crate::topology`]) determines the affected links.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{ClusterLayout, FaultBehaviour, FaultContext, hits_no_target};
use super::links::{Delay, LinkKind, check_fault_is_verifiable, resolve_link_fault};
use super::{Fault, FaultInfo, FaultMechanism, FaultRng, ResolvedFault};
use crate::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use crate::ordered::CollectByInsertion;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::topology::{DomainTier, Topology};
use crate::world::DesiredState;

pub(super) const RACK_DOWN: FaultInfo = FaultInfo {
    name: "rack-down",
    about: "isolate a whole rack, zone or region: its nodes keep running but cannot reach any other \
         node or any client",
    needs: &[],
    nodes_min: 1,
    mechanism: FaultMechanism::Cuts,
    draw: |dice| {
        let domain = random_failure_domain(dice, |_| DomainTier::Rack);
        Fault::RackDown(RackDownFault { domain })
    },
};

pub(super) const SPINE_CUT: FaultInfo = FaultInfo {
    name: "spine-cut",
    about: "fail a spine switch: traffic between racks that is routed through it is dropped, in one \
         or both directions",
    needs: &[],
    nodes_min: 1,
    mechanism: FaultMechanism::Cuts,
    draw: |dice| {
        let busy = dice.topology.map_or_else(Vec::new, spines_carrying_traffic);
        Fault::SpineCut(SpineCutFault { spine: dice.choose(&busy).unwrap_or(1) })
    },
};

pub(super) const REGION_SLOW: FaultInfo = FaultInfo {
    name: "region-slow",
    about: "add latency between one region and the others (between zones if there is only one \
         region, between racks if there is only one zone)",
    needs: &[],
    nodes_min: 2,
    mechanism: FaultMechanism::Links,
    draw: |dice| {
        let domain = random_failure_domain(dice, |topology| {
            topology.widest_tier_with_several_domains().unwrap_or(DomainTier::Rack)
        });
        let delay_us = u64::from(dice.sample_fault_parameter(20_000, 400_000));
        let jitter_us = delay_us / dice.choose(&[u64::MAX, 10, 4]).unwrap_or(u64::MAX);
        let quality = LinkQuality { delay_us, jitter_us, ..LinkQuality::default() };
        Fault::RegionSlow(RegionSlowFault { domain, quality })
    },
};

/// Isolates a failure domain by failing its leaf switches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RackDown")]
pub struct RackDownFault {
    /// A rack, a zone or a region.
    pub domain: String,
}

/// Fails a spine switch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "SpineCut")]
pub struct SpineCutFault {
    /// Number of the spine, starting at 1.
    pub spine: u32,
}

/// Makes the links between a domain and all others slow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RegionSlow")]
pub struct RegionSlowFault {
    /// A rack, a zone or a region.
    pub domain: String,
    /// The delay and jitter to add.
    pub quality: LinkQuality,
}

/// Returns why faults of `fault_kind` cannot be injected with this topology, or `None` if they can.
pub(super) fn unsupported_reason(fault_kind: &str, topology: Option<&Topology>) -> Option<String> {
    let Some(topology) = topology else {
        return Some("this fault needs failure domains; add them with `--topology 3x2`".into());
    };
    let has_no_link =
        fault_kind == REGION_SLOW.name && topology.widest_tier_with_several_domains().is_none();
    has_no_link.then(|| "all nodes are in one rack, so there is no link to slow down".into())
}

fn random_failure_domain(
    rng: &mut FaultRng<'_>,
    choose_tier: impl Fn(&Topology) -> DomainTier,
) -> String {
    let domains =
        rng.topology.map_or_else(Vec::new, |topology| topology.domains(choose_tier(topology)));
    rng.choose(&domains).unwrap_or_default().to_owned()
}

/// Returns the 1-based numbers of the spines that carry traffic.
fn spines_carrying_traffic(topology: &Topology) -> Vec<u32> {
    (1..=topology.spines).filter(|spine| topology.is_spine_used(spine - 1)).collect()
}

fn check_domain(domain: &str, cluster: ClusterLayout<'_>, kind: &str) -> Result<(), String> {
    let topology =
        cluster.topology.ok_or_else(|| unsupported_reason(kind, None).unwrap_or_default())?;
    if topology.domain(domain).is_some() {
        return Ok(());
    }
    let known: Vec<&str> =
        DomainTier::ALL.into_iter().flat_map(|tier| topology.domains(tier)).collect();
    Err(format!("unknown failure domain `{domain}`; the domains are {}", known.join(", ")))
}

/// Returns the fault state that cuts `links`. Node-to-node links are stored as a partition, and
/// client links as a `LinkQuality` that drops everything.
fn state_with_links_cut(links: Vec<DirectedLink>) -> DesiredState {
    let is_client_link = |pair: &DirectedLink| pair.from == CLIENTS || pair.to == CLIENTS;
    let (clients, nodes): (Vec<DirectedLink>, Vec<DirectedLink>) =
        links.into_iter().partition(is_client_link);
    DesiredState {
        cuts: nodes.into_iter().map(|pair| (pair.from, pair.to)).collect_btree(),
        links: clients.into_iter().map(|pair| (pair, LinkQuality::cut())).collect_btree(),
        ..DesiredState::default()
    }
}

/// Resolves a fault that only cuts links. It is skipped if all are already cut, because it would
/// have no observable effect.
fn resolve_link_cut_fault(
    state: DesiredState,
    context: &FaultContext<'_>,
) -> Result<ResolvedFault, FaultSkipReason> {
    let is_cut =
        |pair: &DirectedLink| context.now.links.get(pair).is_some_and(|quality| quality.cut);
    if state.cuts.is_subset(&context.now.cuts) && state.links.keys().all(is_cut) {
        return Err(FaultSkipReason("other faults have already cut all of these links".into()));
    }
    Ok(ResolvedFault { nodes: Vec::new(), key: None, state })
}

fn require_topology<'a>(context: &FaultContext<'a>) -> Result<&'a Topology, FaultSkipReason> {
    context.topology.ok_or_else(|| FaultSkipReason("the cluster has no failure domains".into()))
}

impl FaultBehaviour for RackDownFault {
    fn info(&self) -> &'static FaultInfo {
        &RACK_DOWN
    }

    hits_no_target!();

    fn validate_for_cluster(&self, cluster: ClusterLayout<'_>) -> Result<(), String> {
        check_domain(&self.domain, cluster, RACK_DOWN.name)
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        resolve_link_cut_fault(
            state_with_links_cut(require_topology(context)?.links_of_domain(&self.domain)),
            context,
        )
    }
}

impl FaultBehaviour for SpineCutFault {
    fn info(&self) -> &'static FaultInfo {
        &SPINE_CUT
    }

    hits_no_target!();

    fn validate_for_cluster(&self, cluster: ClusterLayout<'_>) -> Result<(), String> {
        let topology = cluster
            .topology
            .ok_or_else(|| unsupported_reason(SPINE_CUT.name, None).unwrap_or_default())?;
        if !(1..=topology.spines).contains(&self.spine) {
            return Err(format!(
                "unknown spine {}; the spines are numbered 1 to {}",
                self.spine, topology.spines
            ));
        }
        if !topology.is_spine_used(self.spine - 1) {
            return Err(format!(
                "no traffic is routed through spine {}, so failing it has no effect",
                self.spine
            ));
        }
        Ok(())
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        resolve_link_cut_fault(
            state_with_links_cut(
                require_topology(context)?.links_by_spine(self.spine.saturating_sub(1)),
            ),
            context,
        )
    }
}

impl FaultBehaviour for RegionSlowFault {
    fn info(&self) -> &'static FaultInfo {
        &REGION_SLOW
    }

    hits_no_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        if self.quality.delay_us == 0 || Delay::part(&self.quality) != self.quality {
            return Err(
                "the `quality` of a `region-slow` fault must set `delay_us`, and the only other \
                 field allowed is `jitter_us`"
                    .into(),
            );
        }
        self.quality.validate()?;
        check_fault_is_verifiable(&self.quality)
    }

    fn validate_for_cluster(&self, cluster: ClusterLayout<'_>) -> Result<(), String> {
        self.validate_parameters()?;
        check_domain(&self.domain, cluster, REGION_SLOW.name)?;
        let leads_out = cluster.topology.is_some_and(|topology| {
            let inside = topology.domain(&self.domain);
            inside.is_some_and(|(_, nodes)| nodes.len() < topology.n_nodes())
        });
        leads_out.then_some(()).ok_or_else(|| {
            format!("all nodes are in `{}`, so there is no link to another domain", self.domain)
        })
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let slow = |pair: DirectedLink| (pair, self.quality.clone());
        let links: BTreeMap<DirectedLink, LinkQuality> = require_topology(context)?
            .links_crossing_domain(&self.domain)
            .into_iter()
            .map(slow)
            .collect_btree();
        resolve_link_fault(Vec::new(), None, links, context)
    }
}

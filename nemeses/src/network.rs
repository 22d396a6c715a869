//! Defines the interface through which faults change the network. `kernel` and `switch` must pass
//! the tests in `nemeses/tests/network_conformance.rs`.
//!
//! | network | implementation | supported faults |
//! |---|---|---|
//! | `kernel` | veth pairs and a router, with netfilter or policy rules ([`crate::link_control`]) | cuts; others through netem or its emulation ([`ShapingMechanism`]) |
//! | `switch` | TUN devices and a forwarding thread ([`crate::switch`]) | all of [`LinkQuality`] |
//! | `relay` | TCP proxies on loopback, without a sandbox ([`crate::relay`]) | those that act on streams |
//!
//! A fault that is silently applied only in part would make a run meaningless, so each network
//! reports in advance what it does not support, and why.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::gates::LinkGates;
use crate::link_control::{
    AddressPair, BackEnd, LinkChangeSummary, LinkController, RouterPort, ShapingCapabilities,
    ShapingMechanism,
};
use crate::link_quality::{DirectedLink, LinkQuality};
use crate::ordered::CollectByInsertion;

use crate::switch::{DropCause, Switch};
use crate::{Error, Result, TargetNode};

/// The network implementation that a run uses.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkKind {
    /// The kernel's network stack: veth pairs and a router.
    Kernel,
    /// Squall's user-space switch.
    Switch,
}

impl NetworkKind {
    /// Returns the network's name, `kernel` or `switch`, as used on the command line and in files.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            NetworkKind::Kernel => "kernel",
            NetworkKind::Switch => "switch",
        }
    }
}

impl fmt::Display for NetworkKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for NetworkKind {
    type Err = String;

    fn from_str(text: &str) -> Result<NetworkKind, String> {
        [NetworkKind::Kernel, NetworkKind::Switch]
            .into_iter()
            .find(|kind| kind.name() == text)
            .ok_or_else(|| format!("unknown network `{text}`; use kernel or switch"))
    }
}

/// A network whose links can be cut and degraded.
pub trait Network: fmt::Debug + Send + Sync {
    /// Returns the name of this implementation, as the results show it.
    fn name(&self) -> &'static str;

    /// Returns the back end that applies changes.
    fn back_end(&self) -> BackEnd;

    /// Returns the mechanism, such as netem, that injects delay, loss and other link degradation.
    /// Returns `None` if the network uses no separate mechanism for that.
    fn shaping(&self) -> Option<ShapingMechanism>;

    /// Returns why this network cannot apply `quality` to the link, or `None` if it can.
    fn refuses(&self, pair: &DirectedLink, quality: &LinkQuality) -> Option<String>;

    /// Replaces the qualities of all links in one step; unlisted links become healthy.
    ///
    /// # Errors
    /// If a quality is unsupported or the change fails; the links are then unchanged.
    fn apply(&self, links: &BTreeMap<DirectedLink, LinkQuality>) -> Result<LinkChangeSummary>;

    /// Returns how many packets were dropped on each link because it was cut, or `None` if the
    /// network does not count them. The counts run from the network's creation, or from the last
    /// change if [`Network::forgets`] is true.
    ///
    /// # Errors
    /// If the back end does not respond.
    fn dropped(&self) -> Result<Option<BTreeMap<DirectedLink, u64>>>;

    /// Returns whether the dropped-packet counters reset to zero whenever a link is cut or healed.
    fn forgets(&self) -> bool;

    /// Returns the gates between the nodes, if the network can count and hold their packets.
    fn gates(&self) -> Option<LinkGates> {
        None
    }
}

impl Network for Switch {
    fn name(&self) -> &'static str {
        NetworkKind::Switch.name()
    }

    fn back_end(&self) -> BackEnd {
        BackEnd::Switch
    }

    fn shaping(&self) -> Option<ShapingMechanism> {
        None
    }

    fn refuses(&self, _pair: &DirectedLink, _quality: &LinkQuality) -> Option<String> {
        None
    }

    fn apply(&self, links: &BTreeMap<DirectedLink, LinkQuality>) -> Result<LinkChangeSummary> {
        let change = Switch::apply(self, links)?;
        let summary = summarize_change(BackEnd::Switch, links, change.took);
        Ok(LinkChangeSummary { n_reset: change.n_reset, seed: Some(self.seed()), ..summary })
    }

    fn dropped(&self) -> Result<Option<BTreeMap<DirectedLink, u64>>> {
        let by_cuts = |(pair, counts): (DirectedLink, crate::switch::LinkCounts)| {
            Some((pair, *counts.lost.get(&DropCause::Cut)?))
        };
        Ok(Some(self.counts()?.into_iter().filter_map(by_cuts).collect_btree()))
    }

    fn forgets(&self) -> bool {
        false
    }

    fn gates(&self) -> Option<LinkGates> {
        Some(self.gates.clone())
    }
}

/// Describes a change by a back end in user space, after which the links are as in `links`.
pub(crate) fn summarize_change(
    back_end: BackEnd,
    links: &BTreeMap<DirectedLink, LinkQuality>,
    took: Duration,
) -> LinkChangeSummary {
    LinkChangeSummary {
        back_end,
        shaping: None,
        n_cuts: links.values().filter(|quality| quality.cut).count(),
        n_bad: links.values().filter(|quality| !quality.cut && !quality.is_healthy()).count(),
        n_reset: 0,
        seed: None,
        duration_us: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
    }
}

/// A network in which the kernel routes all traffic between nodes through one central router, where
/// links are cut and degraded.
#[derive(Debug)]
pub struct KernelNetwork {
    links: LinkController,
    addresses: BTreeMap<String, Ipv4Addr>,
}

impl KernelNetwork {
    /// Creates a network that supports only cuts. `addresses` maps endpoint names to addresses.
    #[must_use]
    pub fn new(links: LinkController, addresses: BTreeMap<String, Ipv4Addr>) -> KernelNetwork {
        KernelNetwork { links, addresses }
    }

    /// Creates a network that can degrade links, such as with delay or loss, as well as cut them.
    /// If `mechanism` is `None`, the best one that works on this host is used.
    ///
    /// # Errors
    /// If the chosen mechanism does not work on this host.
    pub fn with_shaping(
        mut links: LinkController,
        endpoints: &[TargetNode],
        mechanism: Option<ShapingMechanism>,
        seed: u64,
    ) -> Result<KernelNetwork> {
        let port = |end: &TargetNode| RouterPort {
            address: end.address,
            interface: end.interface.clone(),
            namespace: end.namespace.clone(),
        };
        links.enable_traffic_shaping(
            &endpoints.iter().map(port).collect::<Vec<_>>(),
            mechanism,
            seed,
        )?;
        let addresses = endpoints.iter().map(|end| (end.id.clone(), end.address)).collect_btree();
        Ok(KernelNetwork { links, addresses })
    }

    /// Returns which link faults, such as delay or loss, this network can inject; `None` if it can
    /// only cut links.
    #[must_use]
    pub fn shaping_capabilities(&self) -> Option<&ShapingCapabilities> {
        self.links.shaping_capabilities()
    }

    /// Returns the ways of cutting links that were tried first but do not work on this host, each
    /// with the reason.
    #[must_use]
    pub fn unavailable_back_ends(&self) -> &[(BackEnd, String)] {
        self.links.unavailable_back_ends()
    }

    fn address(&self, id: &str) -> Result<Ipv4Addr> {
        let found = self.addresses.get(id).copied();
        found.ok_or_else(|| Error::Unusable(format!("unknown node `{id}`")))
    }

    fn endpoint_name(&self, address: Ipv4Addr) -> Option<&String> {
        self.addresses.iter().find(|(_, known)| **known == address).map(|(id, _)| id)
    }
}

impl Network for KernelNetwork {
    fn name(&self) -> &'static str {
        NetworkKind::Kernel.name()
    }

    fn back_end(&self) -> BackEnd {
        self.links.back_end()
    }

    fn shaping(&self) -> Option<ShapingMechanism> {
        self.links.shaping_capabilities().map(|abilities| abilities.shaping)
    }

    fn refuses(&self, pair: &DirectedLink, quality: &LinkQuality) -> Option<String> {
        if quality.is_healthy() || quality.is_plain_cut() {
            return None;
        }
        let why = match self.links.shaping_capabilities() {
            Some(abilities) => abilities.why_unsupported(quality)?,
            None => "it can only cut links".to_owned(),
        };
        Some(format!("the `kernel` network cannot apply this fault to link {pair}: {why}"))
    }

    fn apply(&self, links: &BTreeMap<DirectedLink, LinkQuality>) -> Result<LinkChangeSummary> {
        if let Some(why) = links.iter().find_map(|(pair, quality)| self.refuses(pair, quality)) {
            return Err(Error::Unusable(why));
        }
        let bad = links.iter().filter(|(_, quality)| !quality.is_healthy());
        let links: BTreeMap<AddressPair, LinkQuality> = bad
            .map(|(pair, quality)| {
                Ok(((self.address(&pair.from)?, self.address(&pair.to)?), quality.clone()))
            })
            .collect::<Result<_>>()?;
        self.links.apply_links(links)
    }

    fn dropped(&self) -> Result<Option<BTreeMap<DirectedLink, u64>>> {
        let installed = self.links.list_cut_links()?;
        let by_pair = |((from, to), packets): ((Ipv4Addr, Ipv4Addr), Option<u64>)| {
            let pair = DirectedLink::new(self.endpoint_name(from)?, self.endpoint_name(to)?);
            packets.map(|packets| (pair, packets))
        };
        let counts = self.links.back_end() != BackEnd::PolicyRules;
        Ok(counts.then(|| installed.into_iter().filter_map(by_pair).collect_btree()))
    }

    fn forgets(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_a_name_for_flags() {
        for kind in [NetworkKind::Kernel, NetworkKind::Switch] {
            assert_eq!(kind.name().parse(), Ok(kind));
        }
        assert_eq!(
            "netem".parse::<NetworkKind>().unwrap_err(),
            "unknown network `netem`; use kernel or switch"
        );
    }
}

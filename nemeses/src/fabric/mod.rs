//! Implements a leaf–spine network in the kernel, with one router namespace per rack.
//!
//! Every packet to an endpoint crosses that endpoint's leaf router, so a directed link is cut at
//! the leaf of its destination. A change is applied to all leaves in parallel. It is atomic on each
//! leaf, and the leaves differ by at most the duration of one update. If one leaf fails, all are
//! rolled back.
//!
//! Unlike in the star topology, client links can be cut too, because the clients have their own
//! leaf, the border. The `build` module creates the namespaces and routes.

mod build;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use crate::link_control::{
    BackEnd, BlockedAddressPairs, LinkChangeSummary, LinkController, ShapingMechanism,
};
use crate::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use crate::network::{Network, NetworkKind};
use crate::{Error, Result};

pub use self::build::{FabricEndpoint, FabricLayout, build, make_router};

/// A leaf router, as passed to [`Fabric::open`].
#[derive(Debug)]
pub struct LeafRouter {
    /// The router's network namespace.
    pub namespace: OwnedFd,
    /// IDs of the endpoints (nodes, or the clients) attached to this router.
    pub ends: BTreeSet<String>,
}

/// A leaf–spine network of kernel routers whose links can be cut.
#[derive(Debug)]
pub struct Fabric {
    leaves: Vec<(LinkController, BTreeSet<String>)>,
    addresses: BTreeMap<String, Ipv4Addr>,
    /// Source address of client traffic forwarded by the load balancer, if there is one.
    balancer: Option<Ipv4Addr>,
    /// The cuts last applied to each leaf, kept for rollback.
    applied: Mutex<Vec<BlockedAddressPairs>>,
}

impl Fabric {
    /// Prepares every leaf router for cutting links. The back end is the best one that works on the
    /// first router. `addresses` maps each endpoint ID to its address.
    ///
    /// # Errors
    /// If no back end works.
    pub fn open(
        leaves: Vec<LeafRouter>,
        addresses: BTreeMap<String, Ipv4Addr>,
        program_dirs: &[PathBuf],
    ) -> Result<Fabric> {
        let n_endpoints =
            u8::try_from(addresses.len()).map_err(|_| Error::Unusable("too many nodes".into()))?;
        let mut leaves = leaves.into_iter();
        let first = leaves.next().ok_or_else(|| {
            Error::Unusable("a leaf-spine network needs at least one leaf router".into())
        })?;
        let links = LinkController::open_for_cluster_size(
            n_endpoints,
            &first.namespace,
            None,
            program_dirs,
        )?;
        let choice = Some(links.back_end());
        let rest: Vec<LeafRouter> = leaves.collect();
        // Opening a leaf spawns programs, so open the remaining leaves in parallel.
        let open = |leaf: &LeafRouter| {
            LinkController::open_for_cluster_size(
                n_endpoints,
                &leaf.namespace,
                choice,
                program_dirs,
            )
        };
        let others =
            parallel_map(&rest, open).into_iter().collect::<Result<Vec<LinkController>>>()?;
        let ends = rest.into_iter().map(|leaf| leaf.ends);
        let leaves: Vec<_> =
            std::iter::once((links, first.ends)).chain(others.into_iter().zip(ends)).collect();
        Ok(Fabric {
            applied: Mutex::new(vec![BlockedAddressPairs::new(); leaves.len()]),
            leaves,
            addresses,
            balancer: None,
        })
    }

    /// Registers the load balancer's address, so that cutting a node off from the clients also cuts
    /// it off from the load balancer.
    #[must_use]
    pub fn with_balancer(self, balancer_address: Ipv4Addr) -> Fabric {
        Fabric { balancer: Some(balancer_address), ..self }
    }

    /// Returns the back ends for cutting links that were tried first but do not work on this host,
    /// each with the reason.
    #[must_use]
    pub fn unavailable_back_ends(&self) -> &[(BackEnd, String)] {
        self.leaves[0].0.unavailable_back_ends()
    }

    fn address(&self, id: &str) -> Result<Ipv4Addr> {
        let found = self.addresses.get(id).copied();
        found.ok_or_else(|| Error::Unusable(format!("unknown node `{id}`")))
    }

    /// Groups the cut links by the leaf router of their destination.
    fn cuts_by_leaf(
        &self,
        links: &BTreeMap<DirectedLink, LinkQuality>,
    ) -> Result<Vec<BlockedAddressPairs>> {
        let mut cuts = vec![BlockedAddressPairs::new(); self.leaves.len()];
        for pair in links.iter().filter(|(_, quality)| quality.cut).map(|(pair, _)| pair) {
            let leaf = self.leaves.iter().position(|(_, ends)| ends.contains(&pair.to));
            let leaf = leaf.ok_or_else(|| {
                Error::Unusable(format!("`{}` is not attached to any leaf router", pair.to))
            })?;
            let (from, to) = (self.address(&pair.from)?, self.address(&pair.to)?);
            let balanced = self.balancer.filter(|_| pair.from == CLIENTS);
            cuts[leaf].extend([from].into_iter().chain(balanced).map(|from| (from, to)));
        }
        Ok(cuts)
    }

    /// Applies the cuts to all leaves in parallel and returns each leaf's result.
    fn apply_all(&self, cuts: &[BlockedAddressPairs]) -> Vec<Result<LinkChangeSummary>> {
        parallel_map(self.leaves.iter().zip(cuts), |((links, _), cuts)| links.apply(cuts))
    }
}

/// Applies `work` to each item on its own thread and returns the results in input order. Panics are
/// propagated.
fn parallel_map<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let work = &work;
    thread::scope(|scope| {
        let threads: Vec<_> =
            items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        let join = |thread: thread::ScopedJoinHandle<'_, R>| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        threads.into_iter().map(join).collect()
    })
}

impl Network for Fabric {
    fn name(&self) -> &'static str {
        NetworkKind::Kernel.name()
    }

    fn back_end(&self) -> BackEnd {
        self.leaves[0].0.back_end()
    }

    fn shaping(&self) -> Option<ShapingMechanism> {
        None
    }

    fn refuses(&self, pair: &DirectedLink, quality: &LinkQuality) -> Option<String> {
        let is_cut = quality.is_healthy() || quality.is_plain_cut();
        (!is_cut).then(|| {
            format!(
                "with a topology, the `kernel` network can cut link {pair} but cannot degrade it"
            )
        })
    }

    fn apply(&self, links: &BTreeMap<DirectedLink, LinkQuality>) -> Result<LinkChangeSummary> {
        if let Some(why) = links.iter().find_map(|(pair, quality)| self.refuses(pair, quality)) {
            return Err(Error::Unusable(why));
        }
        let began = Instant::now();
        let cuts = self.cuts_by_leaf(links)?;
        let mut applied = self.applied.lock().expect("no holder of this lock panics");
        if let Some(error) = self.apply_all(&cuts).into_iter().find_map(Result::err) {
            // A failed rollback can be ignored here: the next change or its probe reveals it.
            drop(self.apply_all(&applied));
            return Err(error);
        }
        let n_cuts = links.values().filter(|quality| quality.cut).count();
        *applied = cuts;
        Ok(LinkChangeSummary {
            back_end: self.back_end(),
            shaping: None,
            n_cuts,
            n_bad: 0,
            n_reset: 0,
            seed: None,
            duration_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        })
    }

    fn dropped(&self) -> Result<Option<BTreeMap<DirectedLink, u64>>> {
        if self.back_end() == BackEnd::PolicyRules {
            return Ok(None);
        }
        let balanced = |address: Ipv4Addr| {
            self.balancer.filter(|own| *own == address).and(self.addresses.get(CLIENTS).copied())
        };
        let name = |address: Ipv4Addr| {
            let address = balanced(address).unwrap_or(address);
            self.addresses.iter().find(|(_, known)| **known == address).map(|(id, _)| id)
        };
        let mut dropped: BTreeMap<DirectedLink, u64> = BTreeMap::new();
        for (links, _) in &self.leaves {
            for ((from, to), packets) in links.list_cut_links()? {
                if let (Some(from), Some(to), Some(packets)) = (name(from), name(to), packets) {
                    *dropped.entry(DirectedLink::new(from, to)).or_default() += packets;
                }
            }
        }
        Ok(Some(dropped))
    }

    fn forgets(&self) -> bool {
        true
    }
}

//! Injects faults into the load balancer in front of the nodes, and verifies them with test
//! connections through it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use squall_nemeses::{Mechanism as Part, Proof, Resolved, State};
use tokio::time::{Instant, sleep_until};

use super::{Injector, Transition, Update, Work};
use crate::run::cluster::Cluster;
use crate::run::faults::blocking;
use crate::run::faults::network::Network;
use crate::run::faults::probe::Probe;

/// Interval at which freed ports are occupied again: short compared with a fault, and long compared
/// with the 10 ms that this takes for five nodes.
const REFILL: Duration = Duration::from_millis(200);

/// Flushes the load balancer's flow table or exhausts its ports.
pub(super) struct Balancer {
    network: Arc<Network>,
    /// Names of the nodes behind the load balancer.
    nodes: Vec<String>,
}

impl Balancer {
    pub(super) fn new(network: &Arc<Network>, cluster: &Cluster) -> Balancer {
        Balancer { network: Arc::clone(network), nodes: cluster.member_names() }
    }
}

impl Injector for Balancer {
    fn parts(&self) -> &'static [Part] {
        &[Part::Balancer]
    }

    fn back_end(&self, _fault: &Transition<'_>) -> String {
        "conntrack".to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async move {
            let Some((before, now)) = update.change.balancer else { return Ok(()) };
            let network = Arc::clone(&self.network);
            let is_reached = update.after.is_reached_by_clients(&self.nodes);
            let report = blocking(move || network.rebalance(before, now, is_reached)).await;
            update.proofs.push(report.context("cannot reconfigure the load balancer")?.into());
            Ok(())
        })
    }

    /// Keeps the ports exhausted by occupying those that older connections free when they close.
    fn hold<'a>(&'a self, resolved: &'a Resolved, until: Instant) -> Work<'a, ()> {
        Box::pin(async move {
            while resolved.state.balancer.no_ports && Instant::now() < until {
                let network = Arc::clone(&self.network);
                let refilled = blocking(move || network.refill_balancer()).await;
                refilled.context(
                    "cannot keep the load balancer's ports exhausted: failed to occupy the ports \
                     that closed connections have freed",
                )?;
                sleep_until(until.min(Instant::now() + REFILL)).await;
            }
            sleep_until(until).await;
            Ok(())
        })
    }

    fn verify_held<'a>(&'a self, resolved: &'a Resolved, now: &'a State) -> Work<'a, Vec<Proof>> {
        Box::pin(async move {
            if !resolved.state.balancer.no_ports {
                return Ok(Vec::new());
            }
            let network = Arc::clone(&self.network);
            let is_reached = now.is_reached_by_clients(&self.nodes);
            let report = blocking(move || network.prove_exhausted(is_reached)).await;
            Ok(vec![
                report.context("cannot probe the load balancer before healing the fault")?.into(),
            ])
        })
    }

    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            Ok(Some(fault.healed(
                "the heal cannot be verified, because another active fault has the same effect",
            )))
        })
    }
}

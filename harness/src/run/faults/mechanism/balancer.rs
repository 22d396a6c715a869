//! Injects faults into the load balancer in front of the nodes, and verifies them with test
//! connections through it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use squall_nemeses::{DesiredState, FaultMechanism, ProbeEvidence, ResolvedFault};
use tokio::time::{Instant, sleep_until};

use super::{FaultTransition, Injector, InjectorFuture, StateUpdate};
use crate::run::cluster::NodeCluster;
use crate::run::faults::network::RunNetwork;
use crate::run::faults::probe::StageProbe;
use crate::run::faults::run_blocking;

/// Interval at which freed ports are occupied again: short compared with a fault, and long compared
/// with the 10 ms that this takes for five nodes.
const REFILL_INTERVAL: Duration = Duration::from_millis(200);

/// Flushes the load balancer's flow table or exhausts its ports.
pub(super) struct BalancerInjector {
    network: Arc<RunNetwork>,
    /// Names of the nodes behind the load balancer.
    nodes: Vec<String>,
}

impl BalancerInjector {
    pub(super) fn new(network: &Arc<RunNetwork>, cluster: &NodeCluster) -> BalancerInjector {
        BalancerInjector { network: Arc::clone(network), nodes: cluster.member_names() }
    }
}

impl Injector for BalancerInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Balancer]
    }

    fn back_end(&self, _fault: &FaultTransition<'_>) -> String {
        "conntrack".to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut StateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            let Some((before, now)) = update.change.balancer else { return Ok(()) };
            let network = Arc::clone(&self.network);
            let is_reached = update.after.is_reached_by_clients(&self.nodes);
            let report =
                run_blocking(move || network.apply_balancer_fault(before, now, is_reached)).await;
            update.evidence.push(report.context("cannot reconfigure the load balancer")?.into());
            Ok(())
        })
    }

    /// Keeps the ports exhausted by occupying those that older connections free when they close.
    fn hold<'a>(&'a self, resolved: &'a ResolvedFault, until: Instant) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            while resolved.state.balancer.no_ports && Instant::now() < until {
                let network = Arc::clone(&self.network);
                let refilled = run_blocking(move || network.exhaust_freed_ports()).await;
                refilled.context(
                    "cannot keep the load balancer's ports exhausted: failed to occupy the ports \
                     that closed connections have freed",
                )?;
                sleep_until(until.min(Instant::now() + REFILL_INTERVAL)).await;
            }
            sleep_until(until).await;
            Ok(())
        })
    }

    fn verify_held<'a>(
        &'a self,
        resolved: &'a ResolvedFault,
        now: &'a DesiredState,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async move {
            if !resolved.state.balancer.no_ports {
                return Ok(Vec::new());
            }
            let network = Arc::clone(&self.network);
            let is_reached = now.is_reached_by_clients(&self.nodes);
            let report = run_blocking(move || network.verify_ports_exhausted(is_reached)).await;
            Ok(vec![
                report.context("cannot probe the load balancer before healing the fault")?.into(),
            ])
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultTransition<'_>,
    ) -> InjectorFuture<'a, Option<StageProbe>> {
        Box::pin(async {
            Ok(Some(fault.heal_probe(
                "the heal cannot be verified, because another active fault has the same effect",
            )))
        })
    }
}

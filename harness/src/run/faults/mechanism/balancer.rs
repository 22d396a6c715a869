//! Injects faults into the load balancer in front of the nodes, and verifies them with test
//! connections through it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use squall_nemeses::{DesiredState, FaultMechanism, ProbeEvidence, ResolvedFault};
use tokio::time::{Instant, sleep_until};

use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::run::cluster::NodeCluster;
use crate::run::faults::network::RunNetwork;
use crate::run::faults::probe::FaultVerification;
use crate::run::faults::run_blocking;

/// How often a port-exhaustion fault grabs the load balancer's ports that have become free. One
/// pass takes 10 ms for five nodes; the interval is much longer than that, but much shorter than a
/// fault.
const REFILL_INTERVAL: Duration = Duration::from_millis(200);

/// Injects load balancer faults: it makes the balancer forget its connections or run out of ports.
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

    fn back_end_name(&self, _fault: &FaultToVerify<'_>) -> String {
        "conntrack".to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            let Some((before, now)) = update.change.balancer else { return Ok(()) };
            let network = Arc::clone(&self.network);
            let is_reached = update.after.can_clients_reach_any(&self.nodes);
            let report =
                run_blocking(move || network.apply_balancer_fault(before, now, is_reached)).await;
            update.evidence.push(report.context("cannot reconfigure the load balancer")?.into());
            Ok(())
        })
    }

    /// Keeps the load balancer's ports exhausted until `until`, by occupying each port that a
    /// closing connection frees.
    fn keep_active_until<'a>(
        &'a self,
        resolved: &'a ResolvedFault,
        until: Instant,
    ) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            while resolved.state.balancer.no_ports && Instant::now() < until {
                let network = Arc::clone(&self.network);
                let refilled = run_blocking(move || network.keep_balancer_ports_exhausted()).await;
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

    fn verify_stayed_active<'a>(
        &'a self,
        resolved: &'a ResolvedFault,
        now: &'a DesiredState,
    ) -> InjectorFuture<'a, Vec<ProbeEvidence>> {
        Box::pin(async move {
            if !resolved.state.balancer.no_ports {
                return Ok(Vec::new());
            }
            let network = Arc::clone(&self.network);
            let is_reached = now.can_clients_reach_any(&self.nodes);
            let report =
                run_blocking(move || network.verify_balancer_ports_exhausted(is_reached)).await;
            Ok(vec![
                report.context("cannot probe the load balancer before healing the fault")?.into(),
            ])
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            Ok(Some(fault.conclude_heal(
                "the heal cannot be verified, because another active fault has the same effect",
            )))
        })
    }
}

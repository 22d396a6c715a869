//! Injects expired TLS certificates. A node loads its certificate on restart, and a handshake
//! verifies which one it presents.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::{AdminRequestResult, FaultMechanism, ProbeEvidence};

use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture};
use crate::run::cluster::NodeCluster;
use crate::run::faults::probe::FaultVerification;
use crate::run::faults::run_blocking;
use crate::stores::cluster_file::CertificateStatus;

/// Time allowed for a restarted node to present its certificate.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(50);

/// Replaces the nodes' certificates with expired ones, and renews them on heal.
pub(super) struct CertificateInjector {
    cluster: Arc<NodeCluster>,
}

impl CertificateInjector {
    pub(super) fn new(cluster: &Arc<NodeCluster>) -> CertificateInjector {
        CertificateInjector { cluster: Arc::clone(cluster) }
    }

    /// Repeats TLS handshakes until the node presents the `expected` certificate or time runs out.
    /// Returns `None` if the node is down.
    async fn probe_certificate(
        &self,
        node: &str,
        expected: &CertificateStatus,
    ) -> Result<Option<ProbeEvidence>> {
        let began = Instant::now();
        let limit =
            AdaptiveDeadline::for_processes(HANDSHAKE_TIMEOUT, self.cluster.target(node).init_pid);
        while self.cluster.is_running(node) {
            let (cluster, member) = (Arc::clone(&self.cluster), self.cluster.member(node).clone());
            let presented = run_blocking(move || {
                Ok(cluster.system().certificates().shown_certificate(&member))
            })
            .await?;
            let ok = presented == *expected;
            if ok || limit.is_over() {
                let message = match presented {
                    CertificateStatus::Valid => "the node's certificate is valid".to_owned(),
                    CertificateStatus::Expired => "the node's certificate has expired".to_owned(),
                    CertificateStatus::Nothing(why) => why,
                };
                let duration_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
                return Ok(Some(
                    ProbeEvidence::from(AdminRequestResult { ok, said: message, duration_us })
                        .with_node(node),
                ));
            }
            tokio::time::sleep(HANDSHAKE_INTERVAL).await;
        }
        Ok(None)
    }

    /// Probes the certificate of each target of `fault` that is running.
    async fn probe_targets(
        &self,
        fault: &FaultToVerify<'_>,
        expected: &CertificateStatus,
    ) -> Result<Vec<ProbeEvidence>> {
        let mut evidence = Vec::new();
        for node in &fault.resolved.nodes {
            evidence.extend(self.probe_certificate(node, expected).await?);
        }
        Ok(evidence)
    }
}

impl Injector for CertificateInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Certificates]
    }

    fn back_end_name(&self, _fault: &FaultToVerify<'_>) -> String {
        "openssl".to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            for (node, has_expired) in update.change.certificates.clone() {
                let (cluster, member) =
                    (Arc::clone(&self.cluster), self.cluster.member(&node).clone());
                run_blocking(move || cluster.system().certificates().certify(&member, has_expired))
                    .await
                    .with_context(|| format!("cannot replace the certificate of {node}"))?;
            }
            Ok(())
        })
    }

    fn verify_injected<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, FaultVerification> {
        Box::pin(async {
            fault.unlock_active_faults();
            fault.update.evidence = self.probe_targets(fault, &CertificateStatus::Expired).await?;
            Ok(fault.conclude_injection())
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            fault.unlock_active_faults();
            fault.update.evidence = self.probe_targets(fault, &CertificateStatus::Valid).await?;
            Ok(Some(fault.conclude_heal("the target node is down")))
        })
    }
}

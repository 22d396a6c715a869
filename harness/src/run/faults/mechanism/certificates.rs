//! Injects expired TLS certificates. A node loads its certificate on restart, and a handshake
//! verifies which one it presents.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use squall_nemeses::patience::Patience;
use squall_nemeses::{Answered, Mechanism as Part, Proof};

use super::{Injector, Transition, Update, Work};
use crate::run::cluster::Cluster;
use crate::run::faults::blocking;
use crate::run::faults::probe::Probe;
use crate::systems::cluster_file::Shown;

/// Time allowed for a restarted node to present its certificate.
const BOUND: Duration = Duration::from_secs(20);

const PAUSE: Duration = Duration::from_millis(50);

/// Replaces the nodes' certificates with expired ones, and renews them on heal.
pub(super) struct Certificates {
    cluster: Arc<Cluster>,
}

impl Certificates {
    pub(super) fn new(cluster: &Arc<Cluster>) -> Certificates {
        Certificates { cluster: Arc::clone(cluster) }
    }

    /// Repeats TLS handshakes until the node presents the `expected` certificate or time runs out.
    /// Returns `None` if the node is down.
    async fn see(&self, node: &str, wanted: &Shown) -> Result<Option<Proof>> {
        let began = Instant::now();
        let limit = Patience::with(BOUND, self.cluster.target(node).init_pid);
        while self.cluster.is_running(node) {
            let (cluster, member) = (Arc::clone(&self.cluster), self.cluster.member(node).clone());
            let shown = blocking(move || Ok(cluster.system().shown_certificate(&member))).await?;
            let ok = shown == *wanted;
            if ok || limit.is_over() {
                let said = match shown {
                    Shown::Valid => "the node's certificate is valid".to_owned(),
                    Shown::Expired => "the node's certificate has expired".to_owned(),
                    Shown::Nothing(why) => why,
                };
                let duration_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
                return Ok(Some(Proof::from(Answered { ok, said, duration_us }).on(node)));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(None)
    }

    /// Probes the certificate of each target of `fault` that is running.
    async fn see_all(&self, fault: &Transition<'_>, wanted: &Shown) -> Result<Vec<Proof>> {
        let mut proofs = Vec::new();
        for node in &fault.resolved.nodes {
            proofs.extend(self.see(node, wanted).await?);
        }
        Ok(proofs)
    }
}

impl Injector for Certificates {
    fn parts(&self) -> &'static [Part] {
        &[Part::Certificates]
    }

    fn back_end(&self, _fault: &Transition<'_>) -> String {
        "openssl".to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut Update) -> Work<'a, ()> {
        Box::pin(async move {
            for (node, has_expired) in update.change.certificates.clone() {
                let (cluster, member) =
                    (Arc::clone(&self.cluster), self.cluster.member(&node).clone());
                blocking(move || cluster.system().certify(&member, has_expired))
                    .await
                    .with_context(|| format!("cannot replace the certificate of {node}"))?;
            }
            Ok(())
        })
    }

    fn verify_injected<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Probe> {
        Box::pin(async {
            fault.release_world();
            fault.update.proofs = self.see_all(fault, &Shown::Expired).await?;
            Ok(fault.injected())
        })
    }

    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            fault.release_world();
            fault.update.proofs = self.see_all(fault, &Shown::Valid).await?;
            Ok(Some(fault.healed("the target node is down")))
        })
    }
}

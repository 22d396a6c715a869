//! Verifies the load balancer's state from its conntrack table. Test connections show nothing if
//! other faults partition every node from the clients, and only the table shows how many ports were
//! freed during port exhaustion.

use std::os::fd::AsFd;
use std::time::Instant;

use super::flows::Flows;
use super::{Balancer, BalancerProbe, BalancerReport, BalancerTrouble, N_PORTS};
use crate::effect::Bound;
use crate::{Result, netns};

impl Balancer {
    /// Checks in the conntrack table that no port is free during exhaustion, and that no dummy flow
    /// remains otherwise.
    ///
    /// # Errors
    /// If the conntrack table cannot be read.
    pub fn look_up(&self, now: BalancerTrouble) -> Result<BalancerReport> {
        let began = Instant::now();
        let fillers = self.fillers();
        let count = || -> Result<Bound> {
            let mut flows = Flows::open()?;
            Ok(if now.no_ports {
                let n_free = fillers.len() - flows.n_taken(&fillers)?;
                Bound::new(
                    "free ports, according to the conntrack table",
                    n_free as u64,
                    (0, Some(0)),
                )
            } else {
                let n_used = flows.n_standing(&fillers)?;
                Bound::new(
                    "occupied ports, according to the conntrack table",
                    n_used as u64,
                    (0, Some(0)),
                )
            })
        };
        let seen = netns::in_namespace(self.setup.router.as_fd(), count)??;
        Ok(BalancerReport::of(vec![seen], began))
    }

    /// Verifies that port exhaustion still holds, given periodic calls to
    /// [`LoadBalancer::reoccupy_ports`].
    ///
    /// Since the last call, no more ports may have been freed than closing connections explain, and
    /// no new connection may be forwarded. Without a probe, the conntrack table is checked instead.
    ///
    /// # Errors
    /// If the conntrack table cannot be read or changed, or the probe fails.
    pub fn prove_still_exhausted(&self, probe: Option<&BalancerProbe>) -> Result<BalancerReport> {
        let began = Instant::now();
        let n_back = self.refill()? as u64;
        // Clients hold fewer than `N_PORTS` ports, so freeing all of a node's ports exceeds this
        // bound.
        let mut seen = vec![Bound::new(
            "ports that became free since Squall last occupied all free ports",
            n_back,
            (0, Some(N_PORTS.into())),
        )];
        seen.extend(match probe {
            Some(probe) => {
                let mut report = probe.prove_exhausted()?;
                if !report.ok {
                    // A port may have been freed just now.
                    self.refill()?;
                    report = probe.prove_exhausted()?;
                }
                report.seen
            }
            None => {
                let exhausted = BalancerTrouble { flushes: 0, no_ports: true };
                self.look_up(exhausted)?.seen
            }
        });
        let n_all = self.now.lock().expect("no holder of this lock panics").n_back as u64;
        seen.push(Bound::new(
            "ports that became free during the fault and that Squall occupied again",
            n_all,
            (0, None),
        ));
        Ok(BalancerReport::of(seen, began))
    }
}

//! Verifies the load balancer's state from its conntrack table. Test connections show nothing if
//! other faults partition every node from the clients, and only the table shows how many ports were
//! freed during port exhaustion.

use std::os::fd::AsFd;
use std::time::Instant;

use super::flows::ConntrackTable;
use super::{BalancerFaultState, BalancerProbe, BalancerReport, LoadBalancer, N_PORTS};
use crate::effect::BoundedMeasurement;
use crate::{Result, netns};

impl LoadBalancer {
    /// Checks that the conntrack table matches the `expected` fault state. During port exhaustion,
    /// every SNAT port must be in use. At other times, none of the fake entries that use up the
    /// ports may remain.
    ///
    /// # Errors
    /// If the conntrack table cannot be read.
    pub fn verify_table(&self, expected: BalancerFaultState) -> Result<BalancerReport> {
        let began = Instant::now();
        let dummies = self.port_exhausting_flows();
        let count = || -> Result<BoundedMeasurement> {
            let mut flows = ConntrackTable::open()?;
            Ok(if expected.no_ports {
                let n_free = dummies.len() - flows.count_ports_taken(&dummies)?;
                BoundedMeasurement::new(
                    "free ports, according to the conntrack table",
                    n_free as u64,
                    (0, Some(0)),
                )
            } else {
                let n_used = flows.count_present(&dummies)?;
                BoundedMeasurement::new(
                    "occupied ports, according to the conntrack table",
                    n_used as u64,
                    (0, Some(0)),
                )
            })
        };
        let seen = netns::in_namespace(self.config.router.as_fd(), count)??;
        Ok(BalancerReport::new(vec![seen], began))
    }

    /// Verifies that the load balancer still has no free ports. The caller must have been calling
    /// [`LoadBalancer::reoccupy_ports`] periodically.
    ///
    /// Checks that only a few ports became free since the last such call, as expected from closing
    /// connections, and that no new connection is forwarded. Without a `probe`, the conntrack table
    /// is checked instead of opening connections.
    ///
    /// # Errors
    /// If the conntrack table cannot be read or changed, or the probe fails.
    pub fn verify_ports_still_exhausted(
        &self,
        probe: Option<&BalancerProbe>,
    ) -> Result<BalancerReport> {
        let began = Instant::now();
        let n_freed = self.reoccupy_ports()? as u64;
        // Clients hold fewer than `N_PORTS` ports, so freeing all of a node's ports exceeds this
        // bound.
        let mut seen = vec![BoundedMeasurement::new(
            "ports that became free since Squall last occupied all free ports",
            n_freed,
            (0, Some(N_PORTS.into())),
        )];
        seen.extend(match probe {
            Some(probe) => {
                let mut report = probe.prove_exhausted()?;
                if !report.ok {
                    // A port may have been freed just now.
                    self.reoccupy_ports()?;
                    report = probe.prove_exhausted()?;
                }
                report.seen
            }
            None => {
                let exhausted = BalancerFaultState { flushes: 0, no_ports: true };
                self.verify_table(exhausted)?.seen
            }
        });
        let n_all = self.state.lock().expect("no holder of this lock panics").n_reoccupied as u64;
        seen.push(BoundedMeasurement::new(
            "ports that became free during the fault and that Squall occupied again",
            n_all,
            (0, None),
        ));
        Ok(BalancerReport::new(seen, began))
    }
}

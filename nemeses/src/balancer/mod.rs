//! A layer 4 load balancer in front of the nodes, implemented with kernel NAT. It has one virtual
//! IP (VIP) and assigns each new connection to a node.
//!
//! ```text
//!  client ──► VIP:port ══ DNAT: the next node ══ SNAT: VIP and one of a few ports ──► node:port
//! ```
//!
//! The conntrack table maps connections to nodes, and a small range of source ports distinguishes
//! connections to the same node. As on a real device, either can fail:
//!
//! - Table flush: established connections are forgotten, and are reset when either side sends.
//! - Port exhaustion: established connections continue, but new ones are dropped. A connection that
//!   closes frees its port, which [`LoadBalancer::reoccupy_ports`] must occupy before a client gets
//!   it.
//!
//! Mid-stream pickup (`nf_conntrack_tcp_loose`) is off; otherwise a flushed connection would be
//! treated as new and sent to an arbitrary node.
//!
//! - `rules`: the iptables NAT rules
//! - `flows`: conntrack access through ctnetlink; ports are exhausted by creating dummy flows
//! - `probe`: verification by test connections through the balancer
//! - `table`: verification by the conntrack table, for when no connection can be made

mod flows;
pub mod localhost;
mod probe;
mod rules;
mod table;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Instant;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::flows::ConntrackTable;
pub use self::probe::{BalancerProbe, BalancerReport};
use crate::compose::Compose;
use crate::netlink::NetlinkSocket;
use crate::{Error, Result, netns};

/// Number of SNAT source ports per node: few enough to exhaust quickly, but more than a run's
/// clients use at once.
pub const N_PORTS: u16 = 128;
/// The lowest SNAT source port.
const FIRST_PORT: u16 = 20_000;
/// The port on which the balancer probe listens on each node.
pub const PROBE_PORT: u16 = 19_999;

/// Values for the `nf_conntrack_tcp_*` sysctls. They stop conntrack from adopting connections whose
/// handshake it has not seen, and make it free the ports of closed connections within seconds. The
/// default is two minutes, so clients that reconnect often would run out of ports without any
/// fault.
const CONNTRACK_SYSCTLS: [(&str, &str); 7] = [
    ("loose", "0"),
    ("timeout_syn_sent", "5"),
    ("timeout_fin_wait", "2"),
    ("timeout_close_wait", "2"),
    ("timeout_last_ack", "2"),
    ("timeout_time_wait", "1"),
    ("timeout_close", "1"),
];

/// The desired faults of the load balancer; none by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BalancerTrouble")]
pub struct BalancerFaultState {
    /// Number of flushes requested so far. Each increase flushes the conntrack table.
    #[serde(skip_serializing_if = "is_default")]
    pub flushes: u32,
    /// Whether the load balancer's ports are exhausted.
    #[serde(skip_serializing_if = "is_default")]
    pub no_ports: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Compose for BalancerFaultState {
    fn and(&mut self, other: &BalancerFaultState) {
        self.flushes = self.flushes.saturating_add(other.flushes);
        self.no_ports |= other.no_ports;
    }
}

/// The load balancer's namespace, address and backend nodes.
#[derive(Debug)]
pub struct BalancerConfig {
    /// The network namespace that client packets enter first.
    pub router: OwnedFd,
    /// The virtual IP that clients connect to.
    pub address: Ipv4Addr,
    /// The port on which the nodes serve clients.
    pub port: u16,
    /// The backend addresses, by node name.
    pub nodes: BTreeMap<String, Ipv4Addr>,
}

/// A NAT load balancer into which faults can be injected.
#[derive(Debug)]
pub struct LoadBalancer {
    config: BalancerConfig,
    state: Mutex<AppliedBalancerState>,
}

/// The faults currently applied to a load balancer.
#[derive(Debug, Default)]
struct AppliedBalancerState {
    faults: BalancerFaultState,
    /// Ports that were freed and occupied again during the current exhaustion fault.
    n_reoccupied: usize,
}

/// The effect of applying a fault state to the load balancer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalancerChange {
    /// Number of fake conntrack entries that were created to use up the SNAT ports, or deleted to
    /// free them.
    pub n_flows: usize,
    /// Time taken to apply the change, in microseconds.
    pub duration_us: u64,
}

impl LoadBalancer {
    /// Installs the load balancer's NAT rules and virtual IP in the network namespace
    /// `config.router`.
    ///
    /// # Errors
    /// If the kernel or iptables does not support NAT.
    pub fn open(config: BalancerConfig, program_dirs: &[PathBuf]) -> Result<LoadBalancer> {
        netns::in_namespace(&config.router, || -> Result<()> {
            rules::install_nat_rules(&config, program_dirs)?;
            for (name, value) in CONNTRACK_SYSCTLS {
                let path = format!("/proc/sys/net/netfilter/nf_conntrack_tcp_{name}");
                std::fs::write(&path, value)
                    .map_err(Error::wrap_os_error(format!("write {value} to {path}")))?;
            }
            let mut netlink = NetlinkSocket::open()?;
            let loopback = netlink.interface_index("lo")?;
            netlink.add_address(loopback, config.address, 32)
        })??;
        Ok(LoadBalancer { config, state: Mutex::default() })
    }

    /// Returns the virtual IP that clients connect to.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        self.config.address
    }

    /// Routes new client connections only to `nodes`; established ones continue. Unknown names are
    /// ignored, and with no nodes every connection is refused.
    ///
    /// # Errors
    /// If iptables rejects the rules.
    pub fn set_backends<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a str>,
        program_dirs: &[PathBuf],
    ) -> Result<()> {
        let nodes: Vec<Ipv4Addr> =
            nodes.into_iter().filter_map(|node| self.config.nodes.get(node).copied()).collect();
        netns::in_namespace(self.config.router.as_fd(), || {
            rules::set_backends(&nodes, program_dirs)
        })?
    }

    /// Brings the load balancer into the `desired` fault state.
    ///
    /// # Errors
    /// If the kernel rejects a change to the conntrack table.
    pub fn apply(&self, desired: BalancerFaultState) -> Result<BalancerChange> {
        let began = Instant::now();
        let mut state = self.state.lock().expect("no holder of this lock panics");
        let before = state.faults;
        let n_flows = netns::in_namespace(self.config.router.as_fd(), || -> Result<usize> {
            let mut flows = ConntrackTable::open()?;
            let flushes = desired.flushes > before.flushes;
            if flushes {
                flows.flush()?;
            }
            let dummies = self.port_exhausting_flows();
            match (desired.no_ports, before.no_ports) {
                // Occupy even if already exhausted: a flush removes the dummy flows, and closed
                // connections free their ports.
                (true, _) => flows.insert_missing_flows(&dummies),
                (false, true) => flows.delete_flows(&dummies),
                _ => Ok(0),
            }
        })??;
        state.faults = desired;
        if !before.no_ports {
            state.n_reoccupied = 0;
        }
        Ok(BalancerChange {
            n_flows,
            duration_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        })
    }

    /// During port exhaustion, occupies the ports that became free and returns their number. Call
    /// it periodically, because established connections keep closing.
    ///
    /// # Errors
    /// If the kernel rejects a change to the conntrack table.
    pub fn reoccupy_ports(&self) -> Result<usize> {
        let mut state = self.state.lock().expect("no holder of this lock panics");
        if !state.faults.no_ports {
            return Ok(0);
        }
        let n_reoccupied = netns::in_namespace(self.config.router.as_fd(), || {
            ConntrackTable::open()?.insert_missing_flows(&self.port_exhausting_flows())
        })??;
        state.n_reoccupied += n_reoccupied;
        Ok(n_reoccupied)
    }

    /// Returns the fake connections that use up all SNAT ports. There is one for each combination
    /// of source port, node and destination port (the service port or the probe port).
    fn port_exhausting_flows(&self) -> Vec<flows::ConntrackTuple> {
        let ports = || FIRST_PORT..FIRST_PORT + N_PORTS;
        let to = self
            .config
            .nodes
            .values()
            .flat_map(|node| [(*node, self.config.port), (*node, PROBE_PORT)]);
        let all = to.flat_map(|to| ports().map(move |port| (port, to)));
        all.map(|(port, to)| flows::ConntrackTuple { from: (self.config.address, port), to })
            .collect()
    }
}

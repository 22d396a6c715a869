//! Forwards the `localhost_ports` of a cluster file, and recognizes a store that needs them.

use std::future::pending;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, Result};
use squall_checker::history::fault_remarks::PROPOSAL_HEAD;
use squall_nemeses::balancer::localhost::forward_localhost_ports;
use tokio::time::{Instant, sleep};

use super::phases::ClusterRun;
use crate::host::sandbox::{SandboxNetwork, runtime_dir};
use crate::plan::RunPlan;
use crate::support::console::stdout;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long the ports of all nodes must stay the same before they are proposed.
const STEADY_TIME: Duration = Duration::from_secs(4);

/// The kernel chooses from these. Such a port counts as fixed only if another node's is close to it.
const EPHEMERAL_PORTS: RangeInclusive<u16> = 32_768..=60_999;

/// Sets up the sandbox's network. Without the sandbox, the relay forwards the ports.
pub(super) fn forward(network: &SandboxNetwork, plan: &RunPlan) -> Result<()> {
    let by_node = plan.system.node_setup().localhost_ports;
    if by_node.is_empty() || runtime_dir::is_in_unconfined_run() {
        return Ok(());
    }
    let mut ports = Vec::new();
    for node in &network.nodes {
        ports.extend(by_node.get(&node.id).into_iter().flatten().map(|port| (node.address, *port)));
    }
    for end in network.nodes.iter().chain([&network.clients]) {
        forward_localhost_ports(
            &end.namespace,
            end.address,
            &ports,
            &squall_nemeses::program_directories(),
        )
        .context("cannot forward `localhost_ports`; install iptables, or use `--no-sandbox`")?;
    }
    Ok(())
}

/// The line that the nodes' listening sockets call for.
#[derive(Debug, PartialEq, Eq)]
struct PortProposal {
    line: String,
    /// Whether `n1` has opened its client port, and each other node another one in its place.
    is_certain: bool,
}

fn propose_ports(listeners: &[Vec<SocketAddr>], client_port: u16) -> Option<PortProposal> {
    let has = |own: &[SocketAddr], port: u16| own.iter().any(|it| it.port() == port);
    let mut ports: Vec<Vec<u16>> = Vec::new();
    for (index, own) in listeners.iter().enumerate() {
        let others = || listeners[..index].iter().chain(&listeners[index + 1..]);
        let is_fixed = |port: u16| {
            port == client_port
                || !EPHEMERAL_PORTS.contains(&port)
                || others().flatten().any(|it| it.port().abs_diff(port) <= 10)
        };
        let needs_help = |at: &SocketAddr| {
            let differs = !others().all(|it| has(it, at.port()));
            (at.ip().is_loopback() && (differs || at.port() == client_port))
                || (at.ip().is_unspecified() && differs)
        };
        let mut own = Vec::from_iter(
            own.iter().filter(|it| is_fixed(it.port()) && needs_help(it)).map(SocketAddr::port),
        );
        own.sort_unstable();
        own.dedup();
        ports.push(own);
    }
    let (first, others) = ports.split_first()?;
    if first.is_empty() || others.iter().any(|it| it.len() != first.len()) {
        return None;
    }
    let list =
        if first.len() == 1 { format!("{:?}", ports.concat()) } else { format!("{ports:?}") };
    let is_certain =
        first.contains(&client_port) && others.iter().any(|it| !it.contains(&client_port));
    Some(PortProposal { line: format!("localhost_ports = {list}"), is_certain })
}

impl ClusterRun {
    /// Watches the ports of a cluster that is starting. Returns the error that ends the run if the file
    /// surely lacks `localhost_ports`, and only prints the line if the store may still be starting.
    pub(super) async fn watch_for_localhost_ports(&self) -> String {
        let system = &self.pool.plan.system;
        let setup = system.node_setup();
        if !setup.may_need_localhost_ports {
            return pending().await;
        }
        let mut last = None;
        let mut since = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let listeners = Vec::from_iter(
                self.cluster.members().iter().map(|it| self.cluster.listeners_of(&it.id)),
            );
            let proposal = propose_ports(&listeners, system.port());
            if proposal != last {
                last = proposal;
                since = Instant::now();
            } else if let Some(PortProposal { line, is_certain }) = proposal
                && since.elapsed() >= STEADY_TIME
            {
                let remedy =
                    format!("{PROPOSAL_HEAD}the cluster file, above the first table:\n  {line}");
                // With `ready`, only some nodes may serve clients.
                if is_certain && !setup.has_ready_command {
                    return format!(
                        "each node listens on ports of its own, as on one machine\n{remedy}"
                    );
                }
                stdout::print_note_once(&format!(
                    "hint: if the nodes expect to share one machine, {remedy}"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fixed_ports_that_others_cannot_reach_are_proposed() {
        for (nodes, expected) in [
            (
                [
                    "127.0.0.1:81 0.0.0.0:50051 127.0.0.1:41234",
                    "127.0.0.1:82 0.0.0.0:50052 127.0.0.1:38000",
                ],
                Some(("[[81, 50051], [82, 50052]]", true)),
            ),
            (["0.0.0.0:81 127.0.0.1:91", "0.0.0.0:81 127.0.0.1:92"], Some(("[91, 92]", false))),
            (["127.0.0.1:81", "127.0.0.1:81"], Some(("[81, 81]", false))),
            (["0.0.0.0:81 127.0.0.1:6060", "0.0.0.0:81 127.0.0.1:6060"], None),
            (["127.0.0.1:81", ""], None),
        ] {
            let listeners =
                nodes.map(|own| own.split_whitespace().map(|it| it.parse().unwrap()).collect());
            let expected = expected.map(|(list, is_certain)| PortProposal {
                line: format!("localhost_ports = {list}"),
                is_certain,
            });
            assert_eq!(propose_ports(&listeners, 81), expected);
        }
    }
}

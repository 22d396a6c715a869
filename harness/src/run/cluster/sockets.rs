//! Diagnoses a node that listens but cannot be reached at its port. Its user-written command may
//! specify another port or a loopback address.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use procfs::net::{TcpNetEntry, TcpState};
use procfs::process::Process;

use super::NodeCluster;
use crate::host::sandbox::relay;

/// The flag of a listening socket in `/proc/net/unix` (`__SO_ACCEPTCON`).
const UNIX_LISTEN: &str = "00010000";

/// From where a service can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ListeningScope {
    /// It does not seem to be a server.
    Nowhere,
    /// It has only Unix or loopback sockets, or has not opened its `port`.
    Private,
    Network,
}

impl NodeCluster {
    pub(in crate::run) fn listeners_of(&self, node: &str) -> Vec<SocketAddr> {
        self.target(node).init_pid.map(|pid| self.listen_addresses(node, pid)).unwrap_or_default()
    }

    pub(super) fn listening_scope(&self, node: &str) -> ListeningScope {
        let Some(pid) = self.target(node).init_pid else { return ListeningScope::Nowhere };
        let port = self.system.hosting().port_of(self.member(node)).filter(|port| *port != 0);
        let tcp = self.listen_addresses(node, pid);
        if tcp.iter().any(|at| !at.ip().is_loopback() && port.is_none_or(|it| it == at.port())) {
            return ListeningScope::Network;
        }
        let unix = std::fs::read_to_string(format!("/proc/{pid}/net/unix")).unwrap_or_default();
        // Without the sandbox, that table is the host's.
        let has_unix = relay().is_none()
            && unix.lines().any(|it| it.split_whitespace().nth(3) == Some(UNIX_LISTEN));
        let is_server = port.is_some() || has_unix || !tcp.is_empty();
        if is_server { ListeningScope::Private } else { ListeningScope::Nowhere }
    }

    /// Explains why a listening node is unreachable, or returns `None` if its address is not the
    /// cause.
    pub(super) fn find_listen_mismatch(&self, node: &str) -> Option<String> {
        let port = self.system.hosting().port_of(self.member(node))?;
        let target = self.target(node);
        let mut listeners = self.listen_addresses(node, target.init_pid?);
        let forwarded = self.localhost_ports.get().and_then(|it| it.get(node));
        for at in
            listeners.iter_mut().filter(|at| forwarded.is_some_and(|it| it.contains(&at.port())))
        {
            at.set_ip(target.address.into());
        }
        diagnose_listeners(node, (target.address, port).into(), &listeners)
    }

    fn listen_addresses(&self, node: &str, init_pid: u32) -> Vec<SocketAddr> {
        let Some(relay) = relay() else {
            return tcp_listeners(init_pid).map(|it| it.local_address).collect();
        };
        let mut addresses = Vec::from_iter(relay.listeners(node).iter().map(|it| it.requested));
        // Others can reach the node's own address, although it is a loopback address.
        for address in addresses.iter_mut().filter(|it| it.ip() == self.member(node).address) {
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        addresses
    }
}

/// Returns the listening sockets in the network namespace of a process.
fn tcp_listeners(pid: u32) -> impl Iterator<Item = TcpNetEntry> {
    let tables = Process::new(pid.cast_signed()).map(|it| [it.tcp(), it.tcp6()]);
    let sockets = tables.into_iter().flatten().flat_map(Result::unwrap_or_default);
    sockets.filter(|socket| socket.state == TcpState::Listen).map(|mut socket| {
        socket.local_address.set_ip(socket.local_address.ip().to_canonical());
        socket
    })
}

/// Returns the sockets on which a node listens at `port`, as `/proc/PID/fd` names them.
pub(super) fn listening_sockets(node: &str, pid: u32, port: u16) -> Vec<String> {
    if let Some(relay) = relay() {
        let at_port = relay.listeners(node).into_iter().filter(|it| it.requested.port() == port);
        return at_port.map(|it| format!("socket:[{}]", it.inode)).collect();
    }
    let at_port = tcp_listeners(pid).filter(|it| it.local_address.port() == port);
    at_port.map(|it| format!("socket:[{}]", it.inode)).collect()
}

fn diagnose_listeners(
    node: &str,
    expected: SocketAddr,
    listeners: &[SocketAddr],
) -> Option<String> {
    let port = expected.port();
    // An IPv6 socket also accepts IPv4 connections, unless `IPV6_V6ONLY` is set.
    let serves =
        |at: &SocketAddr| *at == expected || (at.port() == port && at.ip().is_unspecified());
    if listeners.is_empty() || listeners.iter().any(serves) {
        return None;
    }
    let is_only_loopback = listeners.iter().all(|at| at.ip().is_loopback());
    let at_port = listeners.iter().find(|at| at.ip().is_loopback() && at.port() == port);
    if let Some(loopback) = at_port.or(listeners.first().filter(|_| is_only_loopback)) {
        return Some(format!(
            "{node} listens on the loopback address {loopback}, which clients and other nodes \
             cannot reach; make it listen on $IP:{port}"
        ));
    }
    let ports = BTreeSet::from_iter(listeners.iter().map(|at| at.port().to_string()));
    Some(format!(
        "{node} listens on port {}, but the cluster file specifies `port = {port}`; if the node opens \
         that port only after `setup`, or never, it needs a `ready` check that does not use the \
         port",
        Vec::from_iter(ports).join(" and "),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_found_by_its_port_and_its_connections_are_not() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _connection =
            (std::net::TcpStream::connect(address).unwrap(), listener.accept().unwrap());
        let inode = rustix::fs::fstat(&listener).unwrap().st_ino;
        let pid = std::process::id();
        assert_eq!(listening_sockets("n1", pid, address.port()), [format!("socket:[{inode}]")]);
        assert_eq!(tcp_listeners(pid).filter(|it| it.local_address == address).count(), 1);
    }

    #[test]
    fn a_wrong_address_and_a_wrong_port_are_named() {
        let found = ["127.0.0.1:8080".parse().unwrap()];
        let diagnose = |expected: &str| diagnose_listeners("n1", expected.parse().unwrap(), &found);
        let loopback = diagnose("10.0.0.2:8080").unwrap();
        assert!(
            loopback.contains("127.0.0.1:8080, which clients and other nodes cannot reach"),
            "{loopback:?}"
        );
        let other = ["[::]:8080".parse().unwrap()];
        let port = diagnose_listeners("n1", "10.0.0.2:9090".parse().unwrap(), &other).unwrap();
        assert!(port.contains("port 8080, but the cluster file"), "{port:?}");
        let ipv6 = diagnose_listeners(
            "n1",
            "10.0.0.2:80".parse().unwrap(),
            &["[::1]:8080".parse().unwrap()],
        );
        assert!(ipv6.unwrap().contains("address [::1]:8080, which clients"));
        let all = ["0.0.0.0:8080".parse().unwrap()];
        assert_eq!(diagnose_listeners("n1", "10.0.0.2:8080".parse().unwrap(), &all), None);
        assert_eq!(diagnose_listeners("n1", "10.0.0.2:8080".parse().unwrap(), &[]), None);
    }
}

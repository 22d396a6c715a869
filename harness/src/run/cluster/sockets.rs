//! Diagnoses a node that listens but cannot be reached at its port. Its user-written command may
//! specify another port or a loopback address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::NodeCluster;
use crate::sandbox::relay;

/// The `TCP_LISTEN` state as `/proc/net/tcp` prints it (include/net/tcp_states.h).
const TCP_LISTEN: &str = "0A";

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
        let port = self.system.port_of(self.member(node)).filter(|port| *port != 0);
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
        let port = self.system.port_of(self.member(node))?;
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
            return socket_tables(init_pid).flat_map(|it| parse_listen_addresses(&it)).collect();
        };
        let mut addresses = Vec::from_iter(relay.listeners(node).iter().map(|it| it.requested));
        // Others can reach the node's own address, although it is a loopback address.
        for address in addresses.iter_mut().filter(|it| it.ip() == self.member(node).address) {
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        addresses
    }
}

fn socket_tables(pid: u32) -> impl Iterator<Item = String> {
    let tables = ["tcp", "tcp6"].map(|table| format!("/proc/{pid}/net/{table}"));
    tables.into_iter().filter_map(|table| std::fs::read_to_string(table).ok())
}

/// Returns the sockets on which a node listens at `port`, as `/proc/PID/fd` names them.
pub(super) fn listening_sockets(node: &str, pid: u32, port: u16) -> Vec<String> {
    if let Some(relay) = relay() {
        let at_port = relay.listeners(node).into_iter().filter(|it| it.requested.port() == port);
        return at_port.map(|it| format!("socket:[{}]", it.inode)).collect();
    }
    socket_tables(pid).flat_map(|table| parse_listening_inodes(&table, port)).collect()
}

fn parse_listening_inodes(sockets: &str, port: u16) -> Vec<String> {
    let port = format!(":{port:04X}");
    let number = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_match = fields.get(1)?.ends_with(&port) && *fields.get(3)? == TCP_LISTEN;
        is_match.then(|| fields.get(9).map(|number| format!("socket:[{number}]")))?
    };
    sockets.lines().skip(1).filter_map(number).collect()
}

/// Parses the addresses of the listening sockets from `/proc/net/tcp` or `tcp6` (proc(5)).
fn parse_listen_addresses(sockets: &str) -> Vec<SocketAddr> {
    let parse = |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        let (address, port) = fields.next()?.split_once(':')?;
        if fields.nth(1)? != TCP_LISTEN {
            return None;
        }
        // Each 32-bit word of the address is printed in the host's byte order.
        let words =
            (0..4).map_while(|at| u32::from_str_radix(address.get(8 * at..8 * at + 8)?, 16).ok());
        let bytes = Vec::from_iter(words.flat_map(u32::to_ne_bytes));
        let ipv4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
        let address = ipv4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
        Some(SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?))
    };
    sockets.lines().skip(1).filter_map(parse).collect()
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

    const SOCKETS: &str = "  sl  local_address rem_address   st tx_queue rx_queue
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000
   1: 0200000A:C350 0100000A:1F90 01 00000000:00000000
";

    #[test]
    fn a_connection_whose_address_contains_the_listen_state_is_not_a_listener() {
        let address = "0000000000000000FFFF00000200000A:1F90";
        let table =
            |state: &str| format!("  sl  local_address\n 0: {address} {address} {state} 0:0\n");
        assert_eq!(parse_listen_addresses(&table("01")), []);
        assert_eq!(parse_listen_addresses(&table("0A")).len(), 1);
    }

    #[test]
    fn the_socket_at_a_port_is_found_by_its_number() {
        let line = "   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 4711 1 0";
        let table = format!("  sl  local_address\n{line}\n{}\n", line.replace(" 0A ", " 01 "));
        assert_eq!(parse_listening_inodes(&table, 8080), ["socket:[4711]"]);
        assert!(parse_listening_inodes(&table, 80).is_empty());
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn a_wrong_address_and_a_wrong_port_are_named() {
        let found = parse_listen_addresses(SOCKETS);
        assert_eq!(found, ["127.0.0.1:8080".parse().unwrap()]);
        let diagnose = |expected: &str| diagnose_listeners("n1", expected.parse().unwrap(), &found);
        let loopback = diagnose("10.0.0.2:8080").unwrap();
        assert!(
            loopback.contains("127.0.0.1:8080, which clients and other nodes cannot reach"),
            "{loopback:?}"
        );
        let other = ["[::]:8080".parse().unwrap()];
        let port = diagnose_listeners("n1", "10.0.0.2:9090".parse().unwrap(), &other).unwrap();
        assert!(port.contains("port 8080, but the cluster file"), "{port:?}");
        let ipv6 = SOCKETS.replace("0100007F:1F90 0", "00000000000000000000000001000000:1F90 0");
        let ipv6 = diagnose_listeners(
            "n1",
            "10.0.0.2:80".parse().unwrap(),
            &parse_listen_addresses(&ipv6),
        );
        assert!(ipv6.unwrap().contains("address [::1]:8080, which clients"));
        let all = ["0.0.0.0:8080".parse().unwrap()];
        assert_eq!(diagnose_listeners("n1", "10.0.0.2:8080".parse().unwrap(), &all), None);
        assert_eq!(diagnose_listeners("n1", "10.0.0.2:8080".parse().unwrap(), &[]), None);
    }
}

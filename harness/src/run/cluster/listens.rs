//! Diagnoses a node that listens but cannot be reached at its port. Its user-written command may
//! specify another port or a loopback address.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use super::Cluster;

/// The `TCP_LISTEN` state as `/proc/net/tcp` prints it (include/net/tcp_states.h).
const LISTENS: &str = "0A";

/// Diagnosis of a node that listens on the wrong address or port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Misplaced {
    pub(super) why: String,
    /// Whether waiting cannot help. A wrong port may be temporary, because many stores talk to
    /// their peers and copy data before they serve clients.
    pub(super) for_good: bool,
}

impl Cluster {
    /// Explains why a listening node is unreachable, or returns `None` if its address is not the
    /// cause.
    pub(super) fn misplaced(&self, node: &str) -> Option<Misplaced> {
        let port = self.system.port()?;
        let target = self.target(node);
        let sockets =
            std::fs::read_to_string(format!("/proc/{}/net/tcp", target.init_pid?)).ok()?;
        let wide = std::fs::read_to_string(format!("/proc/{}/net/tcp6", target.init_pid?));
        // An IPv6 socket also accepts IPv4 connections, unless `IPV6_V6ONLY` is set.
        let has_wide =
            wide.is_ok_and(|wide| wide.lines().skip(1).any(|line| line.contains(LISTENS)));
        if has_wide {
            return None;
        }
        explain(node, SocketAddr::from((target.address, port)), &listeners(&sockets))
    }
}

/// Returns the sockets on which a node listens at `port`, as `/proc/PID/fd` names them.
pub(super) fn sockets_at(pid: u32, port: u16) -> Vec<String> {
    let tables = ["tcp", "tcp6"].map(|table| format!("/proc/{pid}/net/{table}"));
    let tables = tables.iter().filter_map(|table| std::fs::read_to_string(table).ok());
    tables.flat_map(|table| numbers_at(&table, port)).collect()
}

fn numbers_at(sockets: &str, port: u16) -> Vec<String> {
    let port = format!(":{port:04X}");
    let number = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let is_it = words.get(1)?.ends_with(&port) && *words.get(3)? == LISTENS;
        is_it.then(|| words.get(9).map(|number| format!("socket:[{number}]")))?
    };
    sockets.lines().skip(1).filter_map(number).collect()
}

/// Parses the addresses of the listening sockets from `/proc/net/tcp` (proc(5)).
fn listeners(sockets: &str) -> Vec<SocketAddrV4> {
    let parse = |line: &str| {
        let mut words = line.split_whitespace().skip(1);
        let (address, port) = words.next()?.split_once(':')?;
        if words.nth(1)? != LISTENS {
            return None;
        }
        // The address is printed in the host's byte order.
        let address = u32::from_str_radix(address, 16).ok()?.to_ne_bytes();
        Some(SocketAddrV4::new(Ipv4Addr::from(address), u16::from_str_radix(port, 16).ok()?))
    };
    sockets.lines().skip(1).filter_map(parse).collect()
}

fn explain(node: &str, expected: SocketAddr, listeners: &[SocketAddrV4]) -> Option<Misplaced> {
    let serves = |at: &&SocketAddrV4| {
        at.port() == expected.port() && (at.ip().is_unspecified() || at.ip() == &expected.ip())
    };
    if listeners.is_empty() || listeners.iter().any(|at| serves(&at)) {
        return None;
    }
    let loopback =
        listeners.iter().find(|at| at.ip().is_loopback() && at.port() == expected.port());
    if let Some(loopback) = loopback {
        let why = format!(
            "{node} listens on the loopback address {loopback}, which clients and other nodes \
                 cannot reach; make it listen on $IP"
        );
        return Some(Misplaced { why, for_good: true });
    }
    let ports: Vec<String> = listeners.iter().map(|at| at.port().to_string()).collect();
    let why = format!(
        "{node} listens on port {}, but the cluster file specifies `port = {}`; if the node opens \
         that port only after `setup`, or never, add a `ready` command that reports when the node \
         is up",
        ports.join(" and "),
        expected.port()
    );
    Some(Misplaced { why, for_good: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOCKETS: &str = "  sl  local_address rem_address   st tx_queue rx_queue
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000
   1: 0200000A:C350 0100000A:1F90 01 00000000:00000000
";

    #[test]
    fn the_socket_at_a_port_is_found_by_its_number() {
        let line = "   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 4711 1 0";
        let table = format!("  sl  local_address\n{line}\n{}\n", line.replace(" 0A ", " 01 "));
        assert_eq!(numbers_at(&table, 8080), ["socket:[4711]"]);
        assert!(numbers_at(&table, 80).is_empty());
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn a_wrong_address_and_a_wrong_port_are_named() {
        let found = listeners(SOCKETS);
        assert_eq!(found, ["127.0.0.1:8080".parse().unwrap()]);
        let said = |expected: &str| explain("n1", expected.parse().unwrap(), &found);
        let loopback = said("10.0.0.2:8080").unwrap();
        assert!(
            loopback.why.contains("127.0.0.1:8080, which clients and other nodes cannot reach"),
            "{loopback:?}"
        );
        let port = said("10.0.0.2:9090").unwrap();
        assert!(port.why.contains("port 8080, but the cluster file"), "{port:?}");
        assert!(loopback.for_good && !port.for_good, "a store may open its ports one by one");
        let all = ["0.0.0.0:8080".parse().unwrap()];
        assert_eq!(explain("n1", "10.0.0.2:8080".parse().unwrap(), &all), None);
        assert_eq!(explain("n1", "10.0.0.2:8080".parse().unwrap(), &[]), None);
    }
}

//! Finds the addresses by which the nodes of a running cluster reach each other, from the output of
//! the `inspect` command of `fault.partition` (docs/cluster-file.md).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// What one host has reported.
#[derive(Debug, Default)]
struct HostReport {
    addresses: BTreeSet<IpAddr>,
    /// The local address of each of the store's sockets, and the remote one if it is connected.
    sockets: Vec<(IpAddr, Option<IpAddr>)>,
}

/// The addresses and the store's sockets of all hosts, at one moment.
#[derive(Debug, Default)]
pub(super) struct HostAddresses {
    hosts: BTreeMap<String, HostReport>,
    /// The addresses of the machine that runs Squall.
    controller: BTreeSet<IpAddr>,
}

/// Reads an address as `ss` and `ip` print it, such as `[::ffff:10.0.0.1]` or `[fe80::1]%eth0`.
fn parse_address(text: &str) -> Option<IpAddr> {
    let address: IpAddr = text.split('%').next()?.trim_matches(['[', ']']).parse().ok()?;
    Some(address.to_canonical()).filter(|it| !it.is_unspecified() && !it.is_loopback())
}

/// Returns the addresses of this machine.
pub(super) fn own_addresses() -> BTreeSet<IpAddr> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|it| it.address);
    all.filter_map(|it| match it.as_sockaddr_in() {
        Some(v4) => Some(v4.ip().into()),
        None => Some(it.as_sockaddr_in6()?.ip().into()),
    })
    .collect()
}

impl HostAddresses {
    pub(super) fn new(controller: BTreeSet<IpAddr>) -> HostAddresses {
        HostAddresses { hosts: BTreeMap::new(), controller }
    }

    /// Adds the `output` for `node`, whose entry in `nodes` has the address `listed`.
    pub(super) fn add(&mut self, node: &str, listed: &str, output: &str) {
        let host = self.hosts.entry(node.to_owned()).or_default();
        host.addresses.extend(parse_address(listed));
        for line in output.lines() {
            let mut words = line.split_whitespace();
            let (kind, first) = (words.next(), words.next().and_then(parse_address));
            match (kind, first) {
                (Some("address"), Some(address)) => _ = host.addresses.insert(address),
                (Some("controller"), Some(address)) => _ = self.controller.insert(address),
                (Some("socket"), Some(local)) => {
                    host.sockets.push((local, words.next().and_then(parse_address)));
                }
                _ => {}
            }
        }
    }

    /// Returns the addresses of `node` in the store's connections between it and `peer`.
    pub(super) fn used_between(&self, node: &str, peer: &str) -> BTreeSet<IpAddr> {
        let connections = |from: &str, to: &str| {
            let (from, to) = (&self.hosts[from], &self.hosts[to]);
            let connected = from.sockets.iter().filter_map(|it| Some((it.0, it.1?)));
            connected.filter(|it| to.addresses.contains(&it.1) && !from.addresses.contains(&it.1))
        };
        let own = connections(node, peer).map(|(local, _)| local);
        own.chain(connections(peer, node).map(|(_, remote)| remote)).collect()
    }

    /// Returns the addresses of `node` that the store listens on, or uses with another node.
    pub(super) fn used_by(&self, node: &str) -> BTreeSet<IpAddr> {
        let bound = self.hosts[node].sockets.iter().filter(|it| it.1.is_none()).map(|it| it.0);
        let peers = self.hosts.keys().filter(|peer| *peer != node);
        peers.flat_map(|peer| self.used_between(node, peer)).chain(bound).collect()
    }

    /// Returns whether blocking `address` cuts off `node` and nothing else.
    pub(super) fn belongs_only_to(&self, address: &IpAddr, node: &str) -> bool {
        !self.controller.contains(address)
            && self.hosts.iter().all(|(name, it)| it.addresses.contains(address) == (name == node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_addresses_of_the_store_s_sockets_are_used() {
        let mut hosts = HostAddresses::default();
        let shared = "address 172.17.0.1\naddress ::1\ncontroller 10.0.0.9\n";
        let first = "address fd::1\naddress 10.1.0.1\naddress 10.2.0.1\naddress 10.3.0.1\n\
                     socket * *\nsocket 10.2.0.1%eth2 0.0.0.0\nsocket [fd::1] [fd::2]\n\
                     socket 10.3.0.1 10.0.0.8\nsocket 172.17.0.1 172.17.0.1";
        let second = "address fd::2\naddress 10.1.0.2\nsocket [::ffff:10.1.0.2] [::ffff:10.1.0.1]";
        hosts.add("n1", "10.0.0.1", &format!("{shared}{first}"));
        hosts.add("n2", "10.0.0.2", &format!("{shared}{second}"));
        hosts.add("n3", "10.0.0.3", "address 10.0.0.9");
        let text = |all: BTreeSet<IpAddr>| format!("{all:?}");
        assert_eq!(text(hosts.used_by("n1")), "{10.1.0.1, 10.2.0.1, fd::1}");
        assert_eq!(text(hosts.used_between("n2", "n1")), "{10.1.0.2, fd::2}");
        assert_eq!(text(hosts.used_between("n2", "n3")), "{}");
        for (address, node, expected) in
            [("fd::1", "n1", true), ("172.17.0.1", "n1", false), ("10.0.0.9", "n3", false)]
        {
            assert_eq!(hosts.belongs_only_to(&address.parse().unwrap(), node), expected);
        }
    }
}

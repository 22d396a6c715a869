//! Parses and resolves the `nodes` list of a cluster file for an existing cluster.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use super::format::ClusterFile;
use crate::systems::Member;

/// The address of a node in a cluster that Squall did not start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
    /// The entry as written in the file, which is also passed to clients.
    pub(super) said: String,
    /// The host name or IP address.
    pub(super) host: String,
    /// The resolved address for clients.
    pub(super) at: SocketAddr,
}

impl ClusterFile {
    /// Returns whether the file describes an existing cluster that Squall does not start.
    pub(crate) fn is_elsewhere(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Parses the `nodes` entries into hosts and ports.
    ///
    /// # Errors
    /// If an entry is invalid; the message names it.
    pub(super) fn hosts(&self) -> Result<Vec<(&str, u16)>, String> {
        let usual = (self.port != 0).then_some(self.port);
        self.nodes
            .iter()
            .map(|said| {
                let wrong = || {
                    format!(
                        "invalid entry `{said}` in `nodes`: expected `HOST:PORT`, such as \
                         `db1:5432`"
                    )
                };
                // An IPv6 address contains colons and is enclosed in brackets.
                let (host, port) = match said.rsplit_once(':') {
                    Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                        (host, Some(port.parse().map_err(|_| wrong())?))
                    }
                    _ => (said.as_str(), None),
                };
                let is_odd = |letter: char| letter.is_whitespace() || "/@?#".contains(letter);
                if host.is_empty() || host.contains(is_odd) {
                    return Err(wrong());
                }
                let port = port.or(usual).filter(|port| *port != 0);
                let port = port.ok_or_else(|| {
                    format!(
                        "the entry `{said}` in `nodes` has no port, and `port` is not set; write \
                         `{host}:PORT`"
                    )
                })?;
                Ok((host.trim_start_matches('[').trim_end_matches(']'), port))
            })
            .collect()
    }

    /// Resolves the `nodes` entries to socket addresses, preferring IPv4.
    ///
    /// # Errors
    /// If an entry cannot be resolved; the message names it.
    pub(super) fn places(&self) -> Result<Vec<Place>, String> {
        let hosts = self.hosts()?.into_iter().zip(&self.nodes);
        hosts
            .map(|((host, port), said)| {
                let found = (host, port).to_socket_addrs().map(Iterator::collect::<Vec<_>>);
                let found = found
                    .map_err(|error| format!("cannot resolve `{said}` in `nodes`: {error}"))?;
                let first = found.iter().find(|at| at.is_ipv4()).or(found.first());
                let at = *first.ok_or_else(|| {
                    format!("`{said}` in `nodes` does not resolve to any address")
                })?;
                Ok(Place { said: said.clone(), host: host.to_owned(), at })
            })
            .collect()
    }
}

impl Place {
    /// Returns this node as member `number`, counting from 1. An IPv6 node gets the address
    /// `0.0.0.0`.
    pub(super) fn member(&self, number: usize) -> Member {
        let address = match self.at.ip() {
            IpAddr::V4(address) => address,
            IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
        };
        Member { id: format!("n{number}"), address }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(nodes: &str, more: &str) -> Result<ClusterFile, String> {
        ClusterFile::from_toml(&format!("nodes = [{nodes}]\nclient = 'c'\n{more}"))
    }

    #[test]
    fn a_node_is_a_host_and_a_port() {
        let listed = file("'db1:5432', '10.0.0.7:1', '[::1]:9', 'db2'", "port = 80").unwrap();
        let expected = [("db1", 5432), ("10.0.0.7", 1), ("::1", 9), ("db2", 80)];
        assert_eq!(listed.hosts().unwrap(), expected);
        for (nodes, said) in [
            ("'db1'", "has no port"),
            ("'db1:x'", "expected `HOST:PORT`"),
            ("'http://db1:80'", "expected `HOST:PORT`"),
            ("':80'", "expected `HOST:PORT`"),
        ] {
            let error = file(nodes, "").unwrap_err();
            assert!(error.contains(said), "{nodes}: {error}");
        }
    }

    #[test]
    fn addresses_are_looked_up_and_members_are_numbered() {
        let places = file("'127.0.0.1:7', '[::1]:8'", "").unwrap().places().unwrap();
        assert_eq!((places[0].at.port(), places[1].at.to_string()), (7, "[::1]:8".to_owned()));
        let member = Member { id: "n1".into(), address: Ipv4Addr::LOCALHOST };
        assert_eq!(places[0].member(1), member);
    }
}

//! The nodes of a cluster that runs already, as a cluster file lists them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use super::format::ClusterFile;
use crate::systems::Member;

/// A node of a cluster that Squall has not started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
    /// As the file has it: what clients are told.
    pub(super) said: String,
    /// Its name or its address.
    pub(super) host: String,
    /// Where clients reach it.
    pub(super) at: SocketAddr,
}

impl ClusterFile {
    /// Whether the cluster runs already, and is not Squall's.
    pub(crate) fn is_elsewhere(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// The hosts and ports that the file lists.
    ///
    /// # Errors
    /// Names the entry that cannot be read.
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
                // An address of IPv6 has colons of its own, and brackets around them.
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

    /// The nodes, with their addresses looked up.
    ///
    /// # Errors
    /// Names the host that nobody knows.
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
    /// Member number `number` of the cluster, counted from 1.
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

//! Parses and resolves the `nodes` list of a cluster file for an existing cluster.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use super::format::ClusterFile;
use crate::stores::Member;

/// The address of a node in a cluster that Squall did not start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::stores::cluster_file) struct ExistingNode {
    /// The node's address exactly as written in the cluster file. Clients receive it in this form.
    pub(in crate::stores::cluster_file) entry: String,
    /// The host name or IP address.
    pub(in crate::stores::cluster_file) host: String,
    /// The resolved address for clients.
    pub(in crate::stores::cluster_file) address: SocketAddr,
}

impl ClusterFile {
    /// Returns whether the file describes an existing cluster that Squall does not start.
    pub(crate) fn describes_existing_cluster(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Parses the `nodes` entries into hosts and ports.
    ///
    /// # Errors
    /// If an entry is invalid; the message names it.
    pub(in crate::stores::cluster_file) fn parse_hosts(&self) -> Result<Vec<(&str, u16)>, String> {
        let default_port = (self.port != 0).then_some(self.port);
        self.nodes
            .iter()
            .map(|entry| {
                if entry.contains("://") && entry.contains('@') {
                    return Err(
                        "an entry of `nodes` is a URL with a login; write `HOST:PORT`, and \
                         put the login into `[connection]`"
                            .into(),
                    );
                }
                let wrong = || {
                    format!(
                        "invalid entry `{entry}` in `nodes`: expected `HOST:PORT`, such as \
                         `db1:5432`"
                    )
                };
                // An IPv6 address contains colons and is enclosed in brackets.
                let (host, port) = match entry.rsplit_once(':') {
                    Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                        (host, Some(port.parse().map_err(|_| wrong())?))
                    }
                    _ => (entry.as_str(), None),
                };
                let is_odd =
                    |character: char| character.is_whitespace() || "/@?#".contains(character);
                if host.is_empty() || host.contains(is_odd) {
                    return Err(wrong());
                }
                let port = port.or(default_port).filter(|port| *port != 0);
                let port = port.ok_or_else(|| {
                    format!(
                        "the entry `{entry}` in `nodes` has no port, and `port` is not set; write \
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
    pub(in crate::stores::cluster_file) fn resolve_nodes(
        &self,
    ) -> Result<Vec<ExistingNode>, String> {
        let hosts = self.parse_hosts()?.into_iter().zip(&self.nodes);
        hosts
            .map(|((host, port), entry)| {
                let found = (host, port).to_socket_addrs().map(Iterator::collect::<Vec<_>>);
                let found = found
                    .map_err(|error| format!("cannot resolve `{entry}` in `nodes`: {error}"))?;
                let first = found.iter().find(|address| address.is_ipv4()).or(found.first());
                let address = *first.ok_or_else(|| {
                    format!("`{entry}` in `nodes` does not resolve to any address")
                })?;
                Ok(ExistingNode { entry: entry.clone(), host: host.to_owned(), address })
            })
            .collect()
    }
}

impl ExistingNode {
    /// Returns this node as member `number`, counting from 1. An IPv6 node gets the address
    /// `0.0.0.0`.
    pub(in crate::stores::cluster_file) fn to_member(&self, number: usize) -> Member {
        let address = match self.address.ip() {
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
        assert_eq!(listed.parse_hosts().unwrap(), expected);
        for (nodes, expected_error) in [
            ("'db1'", "has no port"),
            ("'db1:x'", "expected `HOST:PORT`"),
            ("'http://db1:80'", "expected `HOST:PORT`"),
            ("':80'", "expected `HOST:PORT`"),
        ] {
            let error = file(nodes, "").unwrap_err();
            assert!(error.contains(expected_error), "{nodes}: {error}");
        }
    }

    #[test]
    fn addresses_are_looked_up_and_members_are_numbered() {
        let nodes = file("'127.0.0.1:7', '[::1]:8'", "").unwrap().resolve_nodes().unwrap();
        assert_eq!(
            (nodes[0].address.port(), nodes[1].address.to_string()),
            (7, "[::1]:8".to_owned())
        );
        let member = Member { id: "n1".into(), address: Ipv4Addr::LOCALHOST };
        assert_eq!(nodes[0].to_member(1), member);
    }
}

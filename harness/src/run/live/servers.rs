//! Identifies the servers of a running cluster under any of their names, and locks them for one run.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use nix::fcntl::{Flock, FlockArg};
use procfs::net::TcpState;

use super::fault_journal::state_dir;
use crate::stores::cluster_file::ClusterFile;
use crate::support::hash::sha256_hex;

/// The names under which other runs may know the servers of a cluster.
#[derive(Debug, Default)]
pub(crate) struct ServerNames(BTreeMap<String, ServerName>);

#[derive(Debug)]
struct ServerName {
    /// The entry of `nodes` for which the name stands.
    node: String,
    /// Whether every server with this name is that node.
    is_exclusive: bool,
}

impl ServerNames {
    pub(crate) fn resolve(cluster: &ClusterFile) -> ServerNames {
        let mut names = ServerNames::default();
        for (node, address) in cluster.nodes.iter().zip(cluster.server_addresses()) {
            names.add(address.to_lowercase(), node, true);
            for resolved in address.to_socket_addrs().into_iter().flatten() {
                let (ip, port) = (resolved.ip().to_canonical(), resolved.port());
                names.add(SocketAddr::new(ip, port).to_string(), node, true);
                // One server may have this port on all addresses of this machine, or one on each.
                if is_own_address(ip) {
                    names.add(
                        format!("*:{port}"),
                        node,
                        ip.is_unspecified() || listens_on_all_addresses(port),
                    );
                }
            }
        }
        names
    }

    fn add(&mut self, name: String, node: &str, is_exclusive: bool) {
        let new = ServerName { node: node.to_owned(), is_exclusive };
        self.0.entry(name).or_insert(new).is_exclusive |= is_exclusive;
    }

    /// Returns whether both clusters have a server in common.
    pub(super) fn overlaps(&self, other: &ServerNames) -> bool {
        self.0.iter().any(|(name, own)| {
            other.0.get(name).is_some_and(|theirs| own.is_exclusive || theirs.is_exclusive)
        })
    }
}

/// Binding sends nothing, and works only for an address of this machine.
fn is_own_address(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// Returns whether a TCP server of this machine listens on `port` of the unspecified address.
fn listens_on_all_addresses(port: u16) -> bool {
    let mut sockets = [procfs::net::tcp(), procfs::net::tcp6()].into_iter().flatten().flatten();
    sockets.any(|socket| {
        let address = socket.local_address;
        socket.state == TcpState::Listen && address.ip().is_unspecified() && address.port() == port
    })
}

/// File locks that keep other runs from using a set of nodes until this value is dropped.
#[derive(Debug)]
pub(crate) struct NodeLocks {
    _locks: Vec<Flock<File>>,
}

/// The process that holds a set of node locks. A run consists of the process that the user started
/// and a worker process. Each takes its own locks, because either may outlive the other.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LockHolder {
    /// The parent process, which the user started from the command line.
    Run,
    /// The worker process that injects faults.
    Worker,
}

impl NodeLocks {
    /// Locks the nodes of `cluster` against use by other runs.
    ///
    /// # Errors
    /// If another run is using one of the nodes.
    pub(crate) fn acquire(cluster: &ClusterFile, holder: LockHolder) -> Result<NodeLocks> {
        NodeLocks::acquire_in(&state_dir()?, &ServerNames::resolve(cluster), holder)
    }

    fn acquire_in(dir: &Path, names: &ServerNames, holder: LockHolder) -> Result<NodeLocks> {
        let mut locks = Vec::new();
        for (name, ServerName { node, is_exclusive }) in &names.0 {
            let path = dir.join(format!("{}.{holder:?}.lock", &sha256_hex(name)[..16]));
            let file = File::options().create(true).read(true).append(true).open(&path);
            let file = file.with_context(|| format!("cannot open {}", path.display()))?;
            let kind = if *is_exclusive {
                FlockArg::LockExclusiveNonblock
            } else {
                FlockArg::LockSharedNonblock
            };
            let lock = Flock::lock(file, kind);
            locks.push(lock.map_err(|_| anyhow!("another Squall run is already using {node}"))?);
        }
        Ok(NodeLocks { _locks: locks })
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn acquire(dir: &Path, hosts: &[&str], port: u16) -> Result<NodeLocks> {
        let nodes = Vec::from_iter(hosts.iter().map(|host| format!("{host}:{port}")));
        let cluster =
            ClusterFile::from_toml(&format!("nodes = {nodes:?}\nclient = 'true'")).unwrap();
        NodeLocks::acquire_in(dir, &ServerNames::resolve(&cluster), LockHolder::Run)
    }

    #[test]
    fn two_runs_never_use_a_server_at_once_under_any_name() {
        let dir = tempfile::tempdir().unwrap();
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = server.local_addr().unwrap().port();
        let claim = acquire(dir.path(), &["127.0.0.1", "127.0.0.2"], port).unwrap();
        for name in ["127.0.0.2", "localhost", "LOCALHOST", "[::ffff:127.0.0.1]", "0.0.0.0"] {
            let error = acquire(dir.path(), &["127.0.0.3", name], port).unwrap_err();
            assert!(error.to_string().contains("another Squall run"), "{name}: {error}");
        }
        acquire(dir.path(), &["127.0.0.3"], port).unwrap();
        // A child that another thread has forked has such copies until it executes its program.
        let NodeLocks { _locks: locks } = &claim;
        let _inherited = Vec::from_iter(locks.iter().map(|lock| lock.try_clone().unwrap()));
        drop(claim);
        acquire(dir.path(), &["localhost"], port).unwrap();
    }

    #[test]
    fn a_server_on_all_addresses_is_one_server() {
        let dir = tempfile::tempdir().unwrap();
        let server = TcpListener::bind("0.0.0.0:0").unwrap();
        let port = server.local_addr().unwrap().port();
        let _claim = acquire(dir.path(), &["127.0.0.1"], port).unwrap();
        drop(server);
        assert!(acquire(dir.path(), &["127.0.0.2"], port).is_err(), "even while it is down");
    }
}

//! Starts the relay of a run without the sandbox, and connects Squall's own clients through it.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::{Context, Result};
use squall_nemeses::link_quality::CLIENTS;
use squall_nemeses::relay::{LoopbackRelay, RelayConfig};
use squall_nemeses::syscalls::relayed::serve_endpoints;
use squall_nemeses::{NetworkKind, RouterNamespace};
use tokio::net::{TcpListener, TcpStream};

use super::node::write_etc_files;
use crate::host::sandbox::launch::NodeCommandLine;
use crate::host::sandbox::user::hosts_file;
use crate::host::sandbox::{NetworkEndpoint, SandboxNetwork, runtime_dir, scratch};

/// Like the clients' network namespace in the sandbox, this applies to the whole controller.
static RELAY: OnceLock<LoopbackRelay> = OnceLock::new();

/// Returns the relay, if this process controls a run without the sandbox.
pub(crate) fn relay() -> Option<&'static LoopbackRelay> {
    RELAY.get()
}

/// Starts the relay. The clients are added to the other endpoints of `config`.
pub(crate) fn start(mut config: RelayConfig) -> Result<SandboxNetwork> {
    let nodes = config.nodes.clone();
    let auxiliary = config.others.clone();
    config.others.push(CLIENTS.to_owned());
    let started = LoopbackRelay::start(config)?;
    let relay = RELAY.get_or_init(|| started);
    let addresses = relay.addresses();
    if relay.is_intercepting() {
        let socket = at_control_socket(UnixListener::bind)?;
        serve_endpoints(relay.clone(), socket).context("cannot start a thread")?;
        define_hosts(&hosts_file(nodes.iter().map(|id| (id.as_str(), addresses[id]))))?;
    }
    let endpoint = |id: String| NetworkEndpoint {
        address: addresses[&id],
        underlay: addresses[&id],
        namespace: PathBuf::new(),
        interface: String::new(),
        id,
    };
    Ok(SandboxNetwork {
        kind: NetworkKind::Kernel,
        router: RouterNamespace { namespace: PathBuf::new() },
        clients: endpoint(CLIENTS.to_owned()),
        nodes: nodes.into_iter().map(endpoint).collect(),
        auxiliary: auxiliary.into_iter().map(endpoint).collect(),
        leaves: Vec::new(),
        balancer: Ipv4Addr::UNSPECIFIED,
        gateway: Ipv4Addr::UNSPECIFIED,
    })
}

/// Sets the `/etc/hosts` of all programs that start from now on.
pub(crate) fn define_hosts(hosts: &str) -> Result<()> {
    scratch::ensure_dirs(CLIENTS)?;
    write_etc_files(CLIENTS, &scratch::temp_dir(CLIENTS), hosts)
}

pub(super) fn connect_to_relay() -> Result<UnixStream> {
    at_control_socket(UnixStream::connect)
}

/// The path of a Unix socket is limited to 108 bytes, so it goes through a descriptor.
fn at_control_socket<T>(open: impl FnOnce(String) -> io::Result<T>) -> Result<T> {
    File::open(runtime_dir::path(""))
        .and_then(|dir| open(format!("/proc/self/fd/{}/relay", dir.as_raw_fd())))
        .context("cannot open the relay's socket")
}

/// Points the `--peer NAME=ADDRESS` arguments of a built-in store at the relay, if there is one.
pub(crate) fn route_peers(node: &str, command: &mut NodeCommandLine) -> Result<()> {
    let Some(relay) = relay().filter(|relay| !relay.is_intercepting()) else { return Ok(()) };
    for argument in &mut command.args {
        if let Some((name, address)) = argument.split_once('=')
            && let Ok(address) = address.parse()
        {
            let route = relay.route(node, address).context("cannot open a route of the relay")?;
            *argument = format!("{name}={route}");
        }
    }
    Ok(())
}

/// Connects from the clients' network, with or without the sandbox.
pub(crate) async fn connect_as_client(address: SocketAddr) -> io::Result<TcpStream> {
    let Some(relay) = relay() else { return TcpStream::connect(address).await };
    let stream = TcpStream::from_std(relay.connect(CLIENTS, address)?)?;
    stream.writable().await?;
    stream.take_error()?.map_or(Ok(stream), Err)
}

/// Listens in the clients' network, with or without the sandbox.
pub(crate) async fn listen_as_client(address: SocketAddr) -> io::Result<TcpListener> {
    match relay() {
        Some(relay) => TcpListener::from_std(relay.listen(CLIENTS, address)?),
        None => TcpListener::bind(address).await,
    }
}

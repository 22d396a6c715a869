//! Launches a node without namespaces, and attaches programs to the relay.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::unistd::{getegid, geteuid};
use squall_nemeses::group_guard::ProcessGroupGuard;
use squall_nemeses::link_quality::CLIENTS;
use squall_nemeses::syscalls::relayed::{self, EndpointIdentity};

use super::network::connect_to_relay;
use super::subreaper::Subreaper;
use crate::host::sandbox::launch::{LaunchSpec, start_init};
use crate::host::sandbox::{dns, exposed, runtime_dir, scratch, sdk};
use crate::host::supervise::spawn_unblocked;

/// Starts the node's init process, and returns its exit code once all the node's processes are gone.
pub(in crate::host::sandbox) fn launch(spec_json: &str) -> Result<i32> {
    // A signal for the controller's group must not keep this process from its work.
    nix::unistd::setsid().context("cannot start a session")?;
    let subreaper = Subreaper::new()?;
    let init = start_init(spec_json, spawn_unblocked)?;
    subreaper.wait_and_end_descendants(&init)
}

/// Prepares the node's init process.
pub(in crate::host::sandbox) fn prepare_init(launch: &LaunchSpec) -> Result<()> {
    // One signal then kills the node at once, and no `kill 0` of its own reaches Squall.
    nix::unistd::setsid().context("cannot start a session")?;
    // The kernel then ends the node with this process. Some container runtimes lack the means.
    std::mem::forget(ProcessGroupGuard::new(nix::unistd::getpgrp()));
    // `Subreaper` says why a failure is harmless.
    let _ = nix::sys::prctl::set_child_subreaper(true);
    scratch::ensure_dirs(&launch.node)?;
    let Ok(hosts) = fs::read_to_string(etc_dir(CLIENTS).join("hosts")) else {
        // A built-in store needs no names, and is not intercepted.
        return Ok(());
    };
    let home = launch.command.env.get("HOME").map_or(&*launch.folder, Path::new);
    write_etc_files(&launch.node, home, &hosts)?;
    fs::write(etc_dir(&launch.node).join("hostname"), format!("{}\n", launch.host_name()))?;
    attach_to_node(launch, launch.clock.as_ref().map(|clock| &*clock.page))
}

/// Gives this process the network and the names of a node.
pub(in crate::host::sandbox) fn attach_to_node(
    launch: &LaunchSpec,
    clock_page: Option<&Path>,
) -> Result<()> {
    let node = &launch.node;
    let mut identity = identity_of(node);
    identity.host_name = Some(launch.host_name().to_owned());
    identity.own_dirs =
        vec![launch.folder.clone(), scratch::node_dir(node), sdk::dir_in_node(node)];
    identity.exposed.clone_from(&launch.reachable);
    identity.exposed.push(launch.run_folder.clone());
    relayed::attach(connect_to_relay()?, &identity, clock_page)
        .context("cannot attach to the relay")
}

/// Gives this process the network of the clients, unless it belongs to a node. It will work in `dir`.
pub(in crate::host::sandbox) fn attach_to_clients(dir: Option<&Path>) -> Result<()> {
    let mut identity = identity_of(CLIENTS);
    identity.own_dirs.extend(runtime_dir::unconfined_run_dir().map(Path::to_owned));
    identity.exposed = exposed::paths_to_expose(dir.map(Path::to_owned));
    match relayed::attach(connect_to_relay()?, &identity, None) {
        Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy => Ok(()),
        attached => attached.context("cannot attach to the relay"),
    }
}

fn identity_of(endpoint: &str) -> EndpointIdentity {
    EndpointIdentity {
        endpoint: endpoint.to_owned(),
        etc_dir: etc_dir(endpoint),
        ..EndpointIdentity::default()
    }
}

fn etc_dir(endpoint: &str) -> PathBuf {
    runtime_dir::path("etc").join(endpoint)
}

/// Writes the files that the programs of `endpoint` get instead of those in `/etc`. As in the
/// sandbox, the user is called `node`.
pub(super) fn write_etc_files(endpoint: &str, home: &Path, hosts: &str) -> Result<()> {
    // The passwd format cannot escape colons or newlines.
    let home = home.to_str().filter(|it| !it.contains([':', '\n'])).unwrap_or("/nonexistent");
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let groups = fs::read_to_string("/etc/group").unwrap_or_default();
    // The relay refuses each query, and so sees a driver's unknown host name. Asking the file again
    // afterwards makes the error "not known" rather than "try again".
    let name_sources = if endpoint == CLIENTS { "files dns files" } else { "files" };
    let files = [
        ("passwd", format!("node:x:{}:{}:node:{home}:/bin/sh\n{users}", geteuid(), getegid())),
        ("group", format!("node:x:{}:\n{groups}", getegid())),
        ("hosts", hosts.to_owned()),
        ("nsswitch.conf", format!("passwd: files\ngroup: files\nhosts: {name_sources}\n")),
        ("resolv.conf", dns::RESOLV_CONF.to_owned()),
    ];
    let dir = etc_dir(endpoint);
    fs::create_dir_all(&dir)
        .and_then(|()| files.iter().try_for_each(|(name, text)| fs::write(dir.join(name), text)))
        .with_context(|| format!("cannot write to {}", dir.display()))
}

//! Prepares the sandbox for the services of a cluster file: their addresses, names and volumes.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::host::sandbox::dns::{self, DnsRecords};
use crate::host::sandbox::network::ServiceEndpoints;
use crate::host::sandbox::volumes::{VOLUMES_DIR, create_dir};
use crate::host::sandbox::{NetworkEndpoint, SandboxNetwork, runtime_dir, unconfined, user};
use crate::plan::RunPlan;
use crate::results::RunDirectory;
use crate::stores::SystemPlan;
use crate::stores::cluster_file::{ClusterService, MountLayout};
use crate::stores::spec::HostNameSource;

/// The default name of the directory of all runs.
const RESULTS_DIR: &str = "results";

pub(super) fn service_endpoints(services: &[ClusterService]) -> ServiceEndpoints {
    let auxiliary = services.iter().filter(|it| it.is_auxiliary());
    let fixed = services.iter().filter_map(|it| Some((it.id.clone(), it.table.address?)));
    ServiceEndpoints {
        auxiliary: auxiliary.map(|it| it.id.clone()).collect(),
        fixed_addresses: fixed.collect(),
    }
}

/// Defines the user `node`, and the host names of all nodes and services. With services, images
/// or drivers, it also starts the name servers.
pub(super) fn define_names(network: &SandboxNetwork, system: &SystemPlan) -> Result<()> {
    let setup = system.node_setup();
    if setup.host_names == HostNameSource::Nowhere {
        return Ok(());
    }
    let services = system.services();
    let names_of = |end: &NetworkEndpoint| {
        let own = services.iter().filter(|it| it.id == end.id).flat_map(|it| it.host_names());
        // A service may be called `n2` without being the second node.
        let is_taken = services.iter().any(|it| it.host_names().contains(&&*end.id));
        let mut names: Vec<&str> = own.chain((!is_taken).then_some(&*end.id)).collect();
        // The first name is the canonical one, which `hostname -f` prints.
        let in_domain = format!("{}.", names.first().unwrap_or(&""));
        names.sort_by_key(|name| !name.starts_with(&in_domain));
        (names.join(" "), end.address)
    };
    let lines: Vec<_> = network.nodes.iter().chain(&network.auxiliary).map(names_of).collect();
    let lines = lines.iter().filter(|(names, _)| !names.is_empty());
    let hosts = lines.clone().map(|(names, address)| (&**names, *address));
    let mut hosts = user::hosts_file(hosts);
    // Only the ports of 127.0.0.1 are forwarded. The relay has no IPv6 addresses.
    if !setup.localhost_ports.is_empty() || runtime_dir::is_in_unconfined_run() {
        hosts = hosts.replace("::1 localhost\n", "");
    }
    if runtime_dir::is_in_unconfined_run() {
        return unconfined::network::define_hosts(&hosts);
    }
    user::mount_etc_files(hosts).context("cannot set up user and host names in the sandbox")?;
    if setup.host_names == HostNameSource::HostsFile {
        return Ok(());
    }
    let mut records = DnsRecords::new();
    for (names, address) in lines {
        names
            .split(' ')
            .for_each(|it| records.entry(it.to_lowercase()).or_default().push(*address));
    }
    let ends = network.nodes.iter().chain(&network.auxiliary).chain([&network.clients]);
    dns::serve_names(ends.map(|it| &*it.namespace), records).context("cannot start a name server")
}

/// The named volumes of a run, and its copies of the sources of bind mounts.
#[derive(Default)]
pub(super) struct RunVolumes {
    dir: PathBuf,
    layout: MountLayout,
}

impl RunVolumes {
    /// Creates the volumes. Call it before the sandbox replaces the host's files in `/etc`.
    pub(super) fn create(plan: &RunPlan, run_dir: &RunDirectory) -> Result<RunVolumes> {
        let commands = plan.system.own_commands();
        // A mount of the whole project must not copy this run or earlier ones.
        let root = run_dir.root().canonicalize()?;
        let above = root.ancestors().enumerate();
        let results = above.filter(|(level, it)| *level < 2 || it.ends_with(RESULTS_DIR));
        let beside = commands.directory().join(RESULTS_DIR).canonicalize();
        let skipped: Vec<PathBuf> = results.map(|(_, it)| it.to_owned()).chain(beside).collect();
        let volumes =
            RunVolumes { dir: run_dir.nodes().join(VOLUMES_DIR), layout: commands.mounts() };
        for source in &volumes.layout.sources {
            source.create(&volumes.dir, &skipped)?;
        }
        for path in volumes.layout.mounts.iter().filter_map(|it| it.mount.source()) {
            create_dir(&volumes.dir.join(path))?;
        }
        Ok(volumes)
    }

    /// Returns the shared mounts to which `node` can write: their paths here and in the container.
    pub(super) fn writable_shared_mounts(&self, node: &str) -> Vec<(PathBuf, PathBuf)> {
        let own = self.layout.mounts.iter().filter(|it| it.service == node).map(|it| &it.mount);
        own.filter_map(|it| Some((self.dir.join(it.writable_shared_path()?), it.target.clone())))
            .collect()
    }

    /// Removes the entries that no service can have changed, as they only repeat the host's files.
    pub(super) fn remove_unchanged(&self) {
        for source in &self.layout.sources {
            let mut written =
                self.layout.mounts.iter().filter_map(|it| it.mount.writable_shared_path());
            if !written.any(|path| path.starts_with(&source.name)) {
                let path = self.dir.join(&source.name);
                let _ = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
            }
        }
        let _ = fs::remove_dir(&self.dir);
    }
}

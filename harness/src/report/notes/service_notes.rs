//! Says which service each node is, and which of the nodes' mounts disk faults reach.

use crate::host::sandbox::volumes::{ContainerMount, MountStorage};
use crate::stores::cluster_file::ClusterFileSettings;

/// Returns why disk faults do not reach `mount`, or `None` if they do.
fn why_out_of_reach(mount: &ContainerMount) -> Option<&'static str> {
    match mount.storage {
        _ if mount.is_read_only => Some("read-only"),
        MountStorage::Disk { .. } => None,
        MountStorage::Shared(_) => Some("shared"),
        MountStorage::Memory(_) => Some("tmpfs"),
    }
}

pub(in crate::report) fn describe_services(settings: &ClusterFileSettings) -> Vec<String> {
    let mut nodes = settings.cluster.services();
    nodes.retain(|service| !service.is_auxiliary());
    let named = nodes.iter().filter(|it| it.id != it.name);
    let named: Vec<String> = named.map(|it| format!("{} = {}", it.id, it.name)).collect();
    let mut groups: Vec<(Option<&str>, String, Vec<String>)> = Vec::new();
    for own in settings.mount_layout().mounts {
        let (why, target) = (why_out_of_reach(&own.mount), own.mount.target.display().to_string());
        match groups.iter_mut().find(|it| it.0 == why && it.1 == target) {
            _ if nodes.iter().all(|node| node.id != own.service) => {}
            Some((.., ids)) => ids.push(own.service),
            None => groups.push((why, target, vec![own.service])),
        }
    }
    let list = |is_reached: bool| {
        let own = groups.iter().filter(|(why, ..)| why.is_none() == is_reached);
        let own = own.map(|(why, target, ids)| {
            let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
            format!("{target} on {}{why}", ids.join(", "))
        });
        own.collect::<Vec<_>>().join("; ")
    };
    let lines = [
        ("services", named.join(", ")),
        ("mounts that disk faults reach", list(true)),
        ("mounts that disk faults do not reach", list(false)),
    ];
    let lines = lines.into_iter().filter(|(_, list)| !list.is_empty());
    lines.map(|(title, list)| format!("{title}: {list}")).collect()
}

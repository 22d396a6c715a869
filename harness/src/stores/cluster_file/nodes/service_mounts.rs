//! Decides where the mounts of the services are stored, and so which of them disk faults reach.
//!
//! A node's faulty disk exists only inside that node, while it runs. A mount can therefore be on
//! that disk only if no other service sees it at the same time.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::services::ClusterService;
use crate::host::sandbox::volumes::{ContainerMount, MountStorage, VolumeSource};
use crate::stores::cluster_file::ClusterFileSettings;
use crate::stores::cluster_file::service_table::{MountKind, MountTable, StartCondition};
use crate::support::parse::path::normalize;

const DEFAULT_LIMIT_MB: u64 = 256;

/// A mount of one service. Its paths are relative to the run's directory of volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceMount {
    /// The ID of the service.
    pub(crate) service: String,
    pub(crate) mount: ContainerMount,
}

/// The mounts of all services, and the directories that they come from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MountLayout {
    pub(crate) mounts: Vec<ServiceMount>,
    pub(crate) sources: Vec<VolumeSource>,
}

/// Returns the names of the services that have exited before `service` first starts.
fn completed_before<'a>(
    service: &'a ClusterService,
    all: &'a [ClusterService],
) -> BTreeSet<&'a str> {
    let (mut completed, mut seen, mut pending) = (BTreeSet::new(), BTreeSet::new(), vec![service]);
    while let Some(next) = pending.pop() {
        for (name, condition) in &next.table.depends_on {
            completed.extend((*condition == StartCondition::Completed).then_some(name.as_str()));
            pending.extend(all.iter().find(|it| it.name == *name).filter(|_| seen.insert(name)));
        }
    }
    completed
}

/// Returns whether a copy of `root` has the files of `path`. It does not follow symbolic links.
fn is_part_of(path: &Path, root: &Path) -> bool {
    path.starts_with(root) && !path.ancestors().take_while(|it| *it != root).any(Path::is_symlink)
}

impl ClusterFileSettings {
    fn host_path(&self, mount: &MountTable) -> Option<PathBuf> {
        let source = mount.source.as_ref().filter(|_| mount.kind == MountKind::Bind)?;
        Some(normalize(&self.files.join(source)))
    }

    /// Returns the host paths of all bind mounts.
    pub(crate) fn bind_sources(&self) -> BTreeSet<PathBuf> {
        let mounts = self.cluster.services().into_iter().flat_map(|it| it.table.mounts);
        mounts.filter_map(|(_, mount)| self.host_path(&mount)).collect()
    }

    pub(crate) fn mount_layout(&self) -> MountLayout {
        let (services, host_paths) = (self.cluster.services(), self.bind_sources());
        let mut layout = MountLayout::default();
        let mut all = Vec::new();
        for service in &services {
            for (target, table) in &service.table.mounts {
                all.push((
                    service,
                    target,
                    table,
                    self.add_source(table, &host_paths, &mut layout),
                ));
            }
        }
        for (index, (service, target, table, path)) in all.iter().enumerate() {
            let overlaps = |other: &Option<PathBuf>| {
                path.iter().zip(other).any(|(one, it)| one.starts_with(it) || it.starts_with(one))
            };
            let others = all.iter().enumerate().filter(|(at, it)| *at != index && overlaps(&it.3));
            let (earlier, mut others) = (completed_before(service, &services), others);
            let is_shared = others.any(|(_, other)| !earlier.contains(&*other.0.name));
            let storage = match (table.kind, path.clone()) {
                (MountKind::Tmpfs, _) => MountStorage::Memory(table.options.clone()),
                (_, Some(path)) if is_shared || table.read_only => MountStorage::Shared(path),
                (_, seed) => MountStorage::Disk { seed },
            };
            let mount = ContainerMount {
                target: Path::new(target).components().collect(),
                storage,
                is_volume: table.kind == MountKind::Volume,
                is_read_only: table.read_only,
            };
            layout.mounts.push(ServiceMount { service: service.id.clone(), mount });
        }
        layout
    }

    /// Adds the source of `mount` to `layout`, and returns the path of the mount's files in it. A
    /// host path within another one is a part of that one's copy.
    fn add_source(
        &self,
        mount: &MountTable,
        host_paths: &BTreeSet<PathBuf>,
        layout: &mut MountLayout,
    ) -> Option<PathBuf> {
        let (name, host_path, inside) = match self.host_path(mount) {
            None => (format!("volume-{}", mount.source.as_ref()?), None, PathBuf::new()),
            Some(path) => {
                let (number, root) = (1..).zip(host_paths).find(|it| is_part_of(&path, it.1))?;
                let name = format!("bind-{number}-{}", root.file_name()?.to_string_lossy());
                (name, Some(root.clone()), path.strip_prefix(root).ok()?.to_owned())
            }
        };
        let limit_mb = mount.limit_mb.unwrap_or(DEFAULT_LIMIT_MB);
        match layout.sources.iter_mut().find(|source| source.name == name) {
            // A limit that one mount states wins over the default of the others.
            Some(source) => source.limit_mb = mount.limit_mb.unwrap_or(source.limit_mb),
            None => layout.sources.push(VolumeSource { name: name.clone(), host_path, limit_mb }),
        }
        Some(Path::new(&name).iter().chain(&inside).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_is_on_the_disk_only_if_no_other_service_sees_it_meanwhile() {
        let waits = "depends_on.other = 'completed'";
        for (own, other, is_on_disk) in [
            ("", "source = 'data/n2' }", true),
            ("", "source = './data/n1/', read_only = true }", false),
            ("", "source = 'data' }", false),
            ("", "source = 'data/n1/wal' }\nonce = true", false),
            (waits, "source = 'data' }\nonce = true", true),
        ] {
            let mount = "mounts.'/d' = { type = 'bind',";
            let text = format!(
                "client = 'x'\nimage = 'y'\n[role.db]\nport = 1\n[role.db.service]\n{own}\n\
                 {mount} source = 'data/$NODE' }}\n[service.other]\n{mount} {other}"
            );
            let file = ClusterFileSettings::read(Path::new("/p/x.toml"), &text, 3).unwrap();
            let storage = &file.mount_layout().mounts[0].mount.storage;
            assert_eq!(matches!(storage, MountStorage::Disk { .. }), is_on_disk, "{other}");
        }
    }
}

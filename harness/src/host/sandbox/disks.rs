//! The nodes' FUSE disks, used for disk faults. The harness serves them, and each node's init
//! process mounts its own.
//!
//! ```text
//!  __init: opens /dev/fuse, mounts the data directory ── descriptor over a socket ──► server thread
//! ```
//!
//! The mount exists only in the node's mount namespace, so the harness cannot deadlock on its own
//! file system, and the mount disappears with the node's last process. In the harness, the same
//! directory holds a mirror of the disk's contents. Stopping or killing a node does not stop its
//! server.

use std::io::{IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use litemap::LiteMap;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};
use squall_nemeses::disk::syncfs::{self, SyncInterceptionFds};
use squall_nemeses::disk::{self, DurabilityRules, FuseServerHandle, SimulatedDisk, WriteCaching};
use squall_nemeses::syscalls;
use tracing::warn;

use super::availability;

/// How long a previous mount may linger after its node exits, while writing back mapped pages.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(5);
const UNMOUNT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The paths that a node's init process needs to mount its FUSE disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DiskMountSpec {
    /// The socket over which the FUSE device is sent to the disk server.
    pub socket: PathBuf,
    /// The mount point.
    pub folder: PathBuf,
}

/// A FUSE disk that is ready to be mounted: its device is open and its server is connected. It is
/// mounted once the node's other mounts are in place.
pub(super) struct PendingDiskMount<'a> {
    spec: &'a DiskMountSpec,
    device: OwnedFd,
    server: UnixStream,
}

/// Returns why FUSE disks cannot be used, or `None` if the FUSE device can be opened. The answer is
/// the same inside a sandbox, which inherits this process's permissions.
pub(crate) fn unavailable_reason() -> Option<String> {
    if availability::is_unconfined() {
        return Some(format!(
            "cannot mount the FUSE disks that disk faults need without the sandbox; {}",
            availability::remedy(" --device /dev/fuse")
        ));
    }
    let refused = disk::open_device().err()?;
    Some(format!(
        "cannot mount the FUSE disks that disk faults need: {refused}; run `squall doctor` for \
         details"
    ))
}

/// The FUSE disks of all nodes in a run.
pub(crate) struct NodeDisks {
    nodes: LiteMap<String, (SimulatedDisk, DiskMountSpec)>,
    misses_syncs: Arc<AtomicBool>,
}

impl NodeDisks {
    /// Creates a disk and its server thread for each node. `node_dirs` has `(node ID, directory for
    /// the disk's backing files, data directory)`. `socket_dir` is a private directory for the
    /// servers' sockets.
    ///
    /// # Errors
    /// If a directory, socket or thread cannot be created.
    pub(crate) fn open(
        node_dirs: &[(String, PathBuf, PathBuf)],
        socket_dir: &Path,
        rules: DurabilityRules,
    ) -> Result<NodeDisks> {
        let misses_syncs: Arc<AtomicBool> = Arc::default();
        let open =
            |(node, objects, data): &(String, PathBuf, PathBuf)| -> Result<(
                String, (SimulatedDisk, DiskMountSpec)
            )> {
                let disk = SimulatedDisk::open(objects, data, rules)?;
                let spec =
                    DiskMountSpec {
                        socket: socket_dir.join(format!("disk-{node}")), folder: data.clone()
                    };
                let listener = UnixListener::bind(&spec.socket)
                    .with_context(|| format!("cannot listen on {}", spec.socket.display()))?;
                let (served, name) = (disk.clone(), node.clone());
                let misses_syncs = Arc::clone(&misses_syncs);
                std::thread::Builder::new()
                    .name(format!("disk-{node}"))
                    .spawn(move || serve_mounts(&name, &served, &listener, &misses_syncs))
                    .with_context(|| format!("cannot start the FUSE disk server for {node}"))?;
                Ok((node.clone(), (disk, spec)))
            };
        Ok(NodeDisks { nodes: node_dirs.iter().map(open).collect::<Result<_>>()?, misses_syncs })
    }

    /// Returns whether a node's calls of `sync` and `syncfs` could not be intercepted.
    pub(crate) fn misses_syncs(&self) -> bool {
        self.misses_syncs.load(Ordering::Relaxed)
    }

    /// Returns the disk of `node`, or `None` for an unknown node.
    pub(crate) fn disk(&self, node: &str) -> Option<&SimulatedDisk> {
        self.nodes.get(node).map(|(disk, _)| disk)
    }

    /// Returns the paths with which `node` mounts its disk, or `None` for an unknown node.
    pub(crate) fn mount_spec(&self, node: &str) -> Option<&DiskMountSpec> {
        self.nodes.get(node).map(|(_, spec)| spec)
    }
}

/// Serves a node's successive mounts, one per start of the node.
fn serve_mounts(
    node: &str,
    disk: &SimulatedDisk,
    listener: &UnixListener,
    misses_syncs: &AtomicBool,
) {
    let mut last: Option<FuseServerHandle> = None;
    for caller in listener.incoming() {
        let served = caller.context("accept").and_then(|caller| {
            let (device, calls, forward) = receive_descriptors(&caller)?;
            misses_syncs.fetch_or(calls.is_none(), Ordering::Relaxed);
            wait_for_unmount(last.take())?;
            let served = disk.serve(device, WriteCaching::Through)?;
            match calls {
                Some(calls) => disk.spawn_syscall_handler(
                    SyncInterceptionFds { calls, init: caller },
                    forward.map(UnixStream::from),
                )?,
                None => warn!(
                    node,
                    "cannot intercept `sync` and `syncfs` on this machine, so these calls will \
                     not make data durable"
                ),
            }
            Ok(served)
        });
        match served {
            Ok(served) => last = Some(served),
            // The device is closed by now, so the node's I/O fails instead of hanging.
            Err(error) => {
                warn!(node, error = format!("{error:#}"), "cannot serve the node's FUSE disk")
            }
        }
    }
}

/// Waits for the previous mount to end; two mounts would cache the same data independently.
fn wait_for_unmount(previous_mount: Option<FuseServerHandle>) -> Result<()> {
    let Some(previous_mount) = previous_mount else { return Ok(()) };
    let deadline = Instant::now() + UNMOUNT_TIMEOUT;
    while !previous_mount.is_finished() {
        if Instant::now() > deadline {
            bail!(
                "the node's FUSE disk is still mounted from its previous start, after a wait of \
                 {} ms",
                UNMOUNT_TIMEOUT.as_millis()
            );
        }
        std::thread::sleep(UNMOUNT_POLL_INTERVAL);
    }
    Ok(previous_mount.join()?)
}

impl<'a> PendingDiskMount<'a> {
    /// Opens the device and connects to the server, while `/dev` and the sandbox's `/run` are
    /// visible.
    pub(super) fn prepare(spec: &'a DiskMountSpec) -> Result<PendingDiskMount<'a>> {
        Ok(PendingDiskMount {
            spec,
            device: disk::open_device()?,
            server: UnixStream::connect(&spec.socket)
                .with_context(|| format!("cannot connect to {}", spec.socket.display()))?,
        })
    }

    /// Mounts the node's FUSE disk. Call this after the node's other mounts are in place. File
    /// accesses block until the harness starts serving the disk.
    ///
    /// Processes that this thread starts afterwards have their `sync` calls intercepted and passed
    /// to the harness. `clock` is the file that controls the node's adjustable clock, if it has
    /// one.
    pub(super) fn mount(self, clock: Option<&Path>) -> Result<()> {
        disk::mount(&self.device, &self.spec.folder)?;
        let connection = self
            .server
            .try_clone()
            .context("cannot duplicate the connection to the FUSE disk server")?;
        syncfs::spawn_write_back_thread(connection, self.spec.folder.clone())?;
        // The store also runs without interception; the server logs a warning then.
        let calls = syscalls::start_intercepting_syscalls(clock, true).ok().flatten();
        let calls = calls.into_iter().flat_map(|calls| [calls.listener, calls.forward]);
        // Sending closes our descriptors. If they stayed open, the mount would outlive its server.
        send_descriptors(&self.server, [self.device].into_iter().chain(calls).collect())
    }
}

fn send_descriptors(socket: &UnixStream, descriptors: Vec<OwnedFd>) -> Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut buffer = SendAncillaryBuffer::new(&mut space);
    let descriptors: Vec<_> = descriptors.iter().map(AsFd::as_fd).collect();
    if !buffer.push(SendAncillaryMessage::ScmRights(&descriptors)) {
        bail!(
            "cannot send {} file descriptors to the FUSE disk server in one message",
            descriptors.len()
        );
    }
    sendmsg(socket, &[IoSlice::new(&[1])], &mut buffer, SendFlags::empty())
        .context("cannot send the FUSE device to the disk server")?;
    Ok(())
}

/// Receives `(FUSE device, seccomp listener, forwarding socket)` from a node. The last two handle
/// intercepted system calls, and are `None` if interception is unavailable.
fn receive_descriptors(socket: &UnixStream) -> Result<(OwnedFd, Option<OwnedFd>, Option<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut buffer = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut buffer, RecvFlags::CMSG_CLOEXEC)
        .context("cannot receive the FUSE device from the node")?;
    let mut descriptors = buffer.drain().flat_map(|message| match message {
        RecvAncillaryMessage::ScmRights(descriptors) => descriptors.collect(),
        _ => Vec::new(),
    });
    let device = descriptors
        .next()
        .context("the node's init process exited before it sent its FUSE device")?;
    Ok((device, descriptors.next(), descriptors.next()))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Read, Seek, Write};

    use super::*;

    #[test]
    fn a_descriptor_is_passed_over_a_socket_and_eof_is_an_error() {
        let (here, there) = UnixStream::pair().unwrap();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"the same file").unwrap();
        send_descriptors(&here, vec![file.try_clone().unwrap().into()]).unwrap();
        let (received, other, _) = receive_descriptors(&there).unwrap();
        assert!(other.is_none());
        let mut received = File::from(received);
        received.rewind().unwrap();
        let mut text = String::new();
        received.read_to_string(&mut text).unwrap();
        assert_eq!(text, "the same file");
        drop(here);
        assert!(receive_descriptors(&there).unwrap_err().to_string().contains("exited before"));
    }
}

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
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use litemap::LiteMap;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};
use squall_nemeses::disk::whole::{self, Caught};
use squall_nemeses::disk::{self, Caching, Disk, Rules, Served};
use squall_nemeses::syscalls;
use tracing::warn;

/// How long a previous mount may linger after its node exits, while writing back mapped pages.
const OLD_MOUNT_BOUND: Duration = Duration::from_secs(5);
const LOOK_PAUSE: Duration = Duration::from_millis(1);

/// The paths that a node's init process needs to mount its FUSE disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Door {
    /// The socket over which the FUSE device is sent to the disk server.
    pub socket: PathBuf,
    /// The mount point.
    pub folder: PathBuf,
}

/// An open FUSE device and server connection, held while the node's mount tree is being built.
pub(super) struct Mounting<'a> {
    door: &'a Door,
    device: OwnedFd,
    server: UnixStream,
}

/// Tries to open the FUSE device and returns why disks are unavailable, if they are. The result
/// also holds in a sandbox, which has its creator's permissions.
pub fn refusal() -> Option<String> {
    let refused = disk::open_device().err()?;
    Some(format!(
        "cannot mount the FUSE disks that disk faults need: {refused}; run `squall doctor` for \
         details"
    ))
}

/// The FUSE disks of all nodes in a run.
pub struct Disks {
    nodes: LiteMap<String, (Disk, Door)>,
}

impl Disks {
    /// Creates a disk and its server thread for each `(node, object directory, data directory)`.
    /// `sockets` is a private directory for the servers' sockets.
    ///
    /// # Errors
    /// If a directory, socket or thread cannot be created.
    pub fn open(
        nodes: &[(String, PathBuf, PathBuf)],
        sockets: &Path,
        rules: Rules,
    ) -> Result<Disks> {
        let open =
            |(node, objects, data): &(String, PathBuf, PathBuf)| -> Result<(String, (Disk, Door))> {
                let disk = Disk::open(objects, data, rules)?;
                let door =
                    Door { socket: sockets.join(format!("disk-{node}")), folder: data.clone() };
                let listener = UnixListener::bind(&door.socket)
                    .with_context(|| format!("cannot listen on {}", door.socket.display()))?;
                let (served, name) = (disk.clone(), node.clone());
                std::thread::Builder::new()
                    .name(format!("disk-{node}"))
                    .spawn(move || serve_all(&name, &served, &listener))
                    .with_context(|| format!("cannot start the FUSE disk server for {node}"))?;
                Ok((node.clone(), (disk, door)))
            };
        Ok(Disks { nodes: nodes.iter().map(open).collect::<Result<_>>()? })
    }

    /// Returns the disk of `node`, or `None` for an unknown node.
    pub fn disk(&self, node: &str) -> Option<&Disk> {
        self.nodes.get(node).map(|(disk, _)| disk)
    }

    /// Returns the paths with which `node` mounts its disk, or `None` for an unknown node.
    pub fn door(&self, node: &str) -> Option<&Door> {
        self.nodes.get(node).map(|(_, door)| door)
    }
}

/// Serves a node's successive mounts, one per start of the node.
fn serve_all(node: &str, disk: &Disk, listener: &UnixListener) {
    let mut last: Option<Served> = None;
    for caller in listener.incoming() {
        let served = caller.context("accept").and_then(|caller| {
            let (device, calls, forward) = receive(&caller)?;
            wait_until_over(last.take())?;
            let served = disk.serve(device, Caching::Through)?;
            match calls {
                Some(calls) => {
                    disk.heed_calls(Caught { calls, init: caller }, forward.map(UnixStream::from))?
                }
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
fn wait_until_over(served: Option<Served>) -> Result<()> {
    let Some(served) = served else { return Ok(()) };
    let deadline = Instant::now() + OLD_MOUNT_BOUND;
    while !served.is_over() {
        if Instant::now() > deadline {
            bail!(
                "the node's FUSE disk is still mounted from its previous start, after a wait of \
                 {} ms",
                OLD_MOUNT_BOUND.as_millis()
            );
        }
        std::thread::sleep(LOOK_PAUSE);
    }
    Ok(served.join()?)
}

impl<'a> Mounting<'a> {
    /// Opens the device and connects to the server, while `/dev` and the sandbox's `/run` are
    /// visible.
    pub(super) fn begin(door: &'a Door) -> Result<Mounting<'a>> {
        Ok(Mounting {
            door,
            device: disk::open_device()?,
            server: UnixStream::connect(&door.socket)
                .with_context(|| format!("cannot connect to {}", door.socket.display()))?,
        })
    }

    /// Mounts the disk in the finished mount tree; accesses block until the server takes over. The
    /// server also handles the `sync` calls of processes that this thread starts later. `clock` is
    /// the node's clock page, if it has one.
    pub(super) fn finish(self, clock: Option<&Path>) -> Result<()> {
        disk::mount(&self.device, &self.door.folder)?;
        let asked = self
            .server
            .try_clone()
            .context("cannot duplicate the connection to the FUSE disk server")?;
        whole::write_back_when_asked(asked, self.door.folder.clone())?;
        // The store also runs without interception; the server logs a warning then.
        let calls = syscalls::intercept(clock, true).ok().flatten();
        let calls = calls.into_iter().flat_map(|calls| [calls.listener, calls.forward]);
        // Sending closes our descriptors. If they stayed open, the mount would outlive its server.
        send(&self.server, [self.device].into_iter().chain(calls).collect())
    }
}

fn send(through: &UnixStream, descriptors: Vec<OwnedFd>) -> Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut buffer = SendAncillaryBuffer::new(&mut space);
    let descriptors: Vec<_> = descriptors.iter().map(AsFd::as_fd).collect();
    if !buffer.push(SendAncillaryMessage::ScmRights(&descriptors)) {
        bail!(
            "cannot send {} file descriptors to the FUSE disk server in one message",
            descriptors.len()
        );
    }
    sendmsg(through, &[IoSlice::new(&[1])], &mut buffer, SendFlags::empty())
        .context("cannot send the FUSE device to the disk server")?;
    Ok(())
}

/// Receives the FUSE device and, if system calls can be intercepted, their listener and forwarding
/// socket.
fn receive(from: &UnixStream) -> Result<(OwnedFd, Option<OwnedFd>, Option<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut buffer = RecvAncillaryBuffer::new(&mut space);
    recvmsg(from, &mut [IoSliceMut::new(&mut [0])], &mut buffer, RecvFlags::CMSG_CLOEXEC)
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
    fn a_descriptor_goes_through_a_socket_and_its_absence_is_told() {
        let (here, there) = UnixStream::pair().unwrap();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"the same file").unwrap();
        send(&here, vec![file.try_clone().unwrap().into()]).unwrap();
        let (received, other, _) = receive(&there).unwrap();
        assert!(other.is_none());
        let mut received = File::from(received);
        received.rewind().unwrap();
        let mut text = String::new();
        received.read_to_string(&mut text).unwrap();
        assert_eq!(text, "the same file");
        drop(here);
        assert!(receive(&there).unwrap_err().to_string().contains("exited before"));
    }
}

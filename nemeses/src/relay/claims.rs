//! Notices when two runs on one machine use the same file or port at once.
//!
//! A run claims a resource by listening on an abstract Unix socket (unix(7)), which the kernel
//! releases with the process. A run that finds the name taken connects to it, so both find out.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use super::SideChannel;

/// Two runs of one store meet among its first files.
const CLAIMS_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct HostClaims {
    held: BTreeMap<SideChannel, OwnedFd>,
    /// The first resource that another run held. It is tried again, so that a third run notices
    /// this one after the first has ended.
    contested: Option<SideChannel>,
}

impl HostClaims {
    pub(crate) fn claim(&mut self, resource: &SideChannel) {
        if self.held.len() >= CLAIMS_MAX || self.held.contains_key(resource) {
            return;
        }
        match listen_or_notify(resource) {
            Ok(Some(listener)) => {
                self.held.insert(resource.clone(), listener);
            }
            Ok(None) => {
                self.contested.get_or_insert_with(|| resource.clone());
            }
            // Without descriptors, the relay reports a failure of its own.
            Err(_) => {}
        }
    }

    /// Returns a resource that another run has used during this one.
    pub(super) fn find_overlap(&mut self) -> Option<SideChannel> {
        if let Some(resource) = self.contested.clone() {
            self.claim(&resource);
            return Some(resource);
        }
        let mut polled =
            Vec::from_iter(self.held.values().map(|it| PollFd::new(it, PollFlags::IN)));
        poll(&mut polled, Some(&Timespec::default())).ok()?;
        let index = polled.iter().position(|it| it.revents().contains(PollFlags::IN))?;
        self.held.keys().nth(index).cloned()
    }
}

/// Returns `None` if another run holds `resource`.
fn listen_or_notify(resource: &SideChannel) -> io::Result<Option<OwnedFd>> {
    let mut hasher = DefaultHasher::new();
    resource.hash(&mut hasher);
    let name = format!("squall/claim/{:016x}", hasher.finish());
    let address = SocketAddrUnix::new_abstract_name(name.as_bytes())?;
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    match net::bind(&socket, &address) {
        Ok(()) => {
            net::listen(&socket, 1)?;
            Ok(Some(socket))
        }
        Err(Errno::ADDRINUSE) => {
            // If the holder's queue is full, it has been told already.
            let _ = net::connect(&socket, &address);
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_runs_notice_a_common_file_even_if_one_has_ended() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| SideChannel::File(dir.path().join(name));
        let [mut first, mut second] = [HostClaims::default(), HostClaims::default()];
        first.claim(&file("a"));
        first.claim(&file("a"));
        second.claim(&file("b"));
        assert_eq!([first.find_overlap(), second.find_overlap()], [None, None]);
        second.claim(&file("a"));
        assert_eq!(second.find_overlap(), Some(file("a")));
        drop(second);
        assert_eq!(first.find_overlap(), Some(file("a")));
    }
}

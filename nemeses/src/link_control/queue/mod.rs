//! Emulates delay, jitter, reordering, duplication and corruption in user space, for kernels that
//! have no netem and deny TUN devices. Netfilter passes a link's packets to a thread (NFQUEUE),
//! which delays its verdict or drops them.
//!
//! The switch's link model ([`crate::switch::link_model`]) makes the decisions, from the run's
//! seed. The kernel holds the packets, and the thread only schedules their IDs. Duplicates are sent
//! through a raw socket on the router.
//!
//! `queued` is the scheduling logic, without sockets or clock; `serve` is the thread.

mod queued;
mod serve;

use std::collections::BTreeMap;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::event::{EventfdFlags, eventfd};

use super::AddressPair;
use crate::link_quality::LinkQuality;
use crate::netlink::queue::PacketQueue;
use crate::{Error, Result};
use queued::QueuedPackets;
use serve::{NfqueueWorker, QueueCommand};

/// The NFQUEUE number; nothing else uses queues in the router's namespace.
pub(super) const QUEUE_NUMBER: u16 = 0;

/// Timeout for the thread's reply; one iteration of its loop takes microseconds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle to the NFQUEUE thread.
pub(super) struct NfqueueHandle {
    commands: Option<SyncSender<QueueCommand>>,
    wake_fd: OwnedFd,
    thread: Option<JoinHandle<()>>,
}

impl NfqueueHandle {
    /// Binds the NFQUEUE of the calling thread's network namespace and starts the thread that
    /// serves it.
    pub(super) fn open(seed: u64) -> Result<NfqueueHandle> {
        let wake_fd = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
            .map_err(Error::wrap_os_error("create an eventfd"))?;
        let server_wake_fd =
            wake_fd.try_clone().map_err(Error::wrap_os_error("duplicate an eventfd"))?;
        let (commands, inbox) = sync_channel(4);
        let server = NfqueueWorker::new(
            QueuedPackets::new(seed),
            PacketQueue::open(QUEUE_NUMBER)?,
            serve::open_raw_socket()?,
            inbox,
            server_wake_fd,
        );
        let thread = thread::Builder::new()
            .name("queue".into())
            .spawn(move || server.run())
            .map_err(Error::wrap_os_error("start the NFQUEUE thread"))?;
        Ok(NfqueueHandle { commands: Some(commands), wake_fd, thread: Some(thread) })
    }

    /// Replaces the qualities of the queued links; packets of other links are accepted immediately.
    pub(super) fn apply(&self, links: &BTreeMap<AddressPair, LinkQuality>) -> Result<()> {
        let (reply, response) = sync_channel(1);
        let commands = self.commands.as_ref().expect("the channel stays open until drop");
        let dead = || Error::Unusable("the NFQUEUE thread has died".into());
        commands.send((links.clone(), reply)).map_err(|_| dead())?;
        self.wake_thread();
        match response.recv_timeout(REPLY_TIMEOUT) {
            Ok(()) => Ok(()),
            Err(RecvTimeoutError::Disconnected) => Err(dead()),
            Err(RecvTimeoutError::Timeout) => Err(Error::Late {
                what: "reconfiguring the links that use NFQUEUE".into(),
                limit_ms: REPLY_TIMEOUT.as_millis() as u64,
            }),
        }
    }

    fn wake_thread(&self) {
        // The write fails only if the eventfd counter is full, which also wakes the thread.
        let _ = rustix::io::write(self.wake_fd.as_fd(), &1u64.to_ne_bytes());
    }
}

impl Drop for NfqueueHandle {
    fn drop(&mut self) {
        self.commands = None;
        self.wake_thread();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread was already reported.
            let _ = thread.join();
        }
    }
}

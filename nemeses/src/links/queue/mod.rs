//! Emulates delay, jitter, reordering, duplication and corruption in user space, for kernels that
//! have no netem and deny TUN devices. Netfilter passes a link's packets to a thread (NFQUEUE),
//! which delays its verdict or drops them.
//!
//! The switch's link model ([`crate::switch::line`]) makes the decisions, from the run's seed. The
//! kernel holds the packets, and the thread only schedules their IDs. Duplicates are sent through a
//! raw socket on the router.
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
use crate::link::Quality;
use crate::netlink::queue::PacketQueue;
use crate::{Error, Result};
use queued::QueuedPackets;
use serve::{Order, QueueServer};

/// The NFQUEUE number; nothing else uses queues in the router's namespace.
pub(super) const NUMBER: u16 = 0;

/// Timeout for the thread's reply; one iteration of its loop takes microseconds.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// A handle to the NFQUEUE thread.
pub(super) struct Queue {
    orders: Option<SyncSender<Order>>,
    bell: OwnedFd,
    thread: Option<JoinHandle<()>>,
}

impl Queue {
    /// Binds the NFQUEUE of the calling thread's network namespace and starts the thread that
    /// serves it.
    pub(super) fn open(seed: u64) -> Result<Queue> {
        let bell = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
            .map_err(Error::system("create an eventfd"))?;
        let heard = bell.try_clone().map_err(Error::system("duplicate an eventfd"))?;
        let (orders, inbox) = sync_channel(4);
        let server = QueueServer::new(
            QueuedPackets::new(seed),
            PacketQueue::open(NUMBER)?,
            serve::raw_socket()?,
            inbox,
            heard,
        );
        let thread = thread::Builder::new()
            .name("queue".into())
            .spawn(move || server.run())
            .map_err(Error::system("start the NFQUEUE thread"))?;
        Ok(Queue { orders: Some(orders), bell, thread: Some(thread) })
    }

    /// Replaces the qualities of the queued links; packets of other links are accepted immediately.
    pub(super) fn apply(&self, links: &BTreeMap<AddressPair, Quality>) -> Result<()> {
        let (reply, answer) = sync_channel(1);
        let orders = self.orders.as_ref().expect("the channel is closed by drop alone");
        let dead = || Error::Unusable("the NFQUEUE thread has died".into());
        orders.send((links.clone(), reply)).map_err(|_| dead())?;
        self.ring();
        match answer.recv_timeout(ANSWER_LIMIT) {
            Ok(()) => Ok(()),
            Err(RecvTimeoutError::Disconnected) => Err(dead()),
            Err(RecvTimeoutError::Timeout) => Err(Error::Late {
                what: "reconfiguring the links that use NFQUEUE".into(),
                limit_ms: ANSWER_LIMIT.as_millis() as u64,
            }),
        }
    }

    fn ring(&self) {
        // The write fails only if the eventfd counter is full, which also wakes the thread.
        let _ = rustix::io::write(self.bell.as_fd(), &1u64.to_ne_bytes());
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.orders = None;
        self.ring();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread was already reported.
            let _ = thread.join();
        }
    }
}

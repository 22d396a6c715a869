//! Runs the NFQUEUE thread, which waits for packets, due times and commands and sends the verdicts.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError};
use std::time::Instant;

use nix::sys::socket::{self, AddressFamily, MsgFlags, SockFlag, SockType, SockaddrIn};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use super::queued::{QueuedPackets, VerdictSink};
use crate::link_control::AddressPair;
use crate::link_quality::LinkQuality;
use crate::netlink::queue::PacketQueue;
use crate::{Error, Result};

/// New link qualities, and a channel to acknowledge that they apply.
pub(super) type QueueCommand = (BTreeMap<AddressPair, LinkQuality>, SyncSender<()>);

/// Maximum number of netlink reads before the thread checks for commands again.
const READS_PER_ITERATION: usize = 32;

/// The state of the NFQUEUE thread.
pub(super) struct NfqueueWorker {
    queued: QueuedPackets,
    verdicts: VerdictSender,
    inbox: Receiver<QueueCommand>,
    /// An eventfd that becomes readable when a command is in `inbox`.
    wake_fd: OwnedFd,
    origin: Instant,
}

/// Sends verdicts to the NFQUEUE and duplicates through a raw socket.
struct VerdictSender {
    queue: PacketQueue,
    raw: OwnedFd,
}

/// Opens a raw socket that sends complete IP packets with any source address.
pub(super) fn open_raw_socket() -> Result<OwnedFd> {
    let family = AddressFamily::Inet;
    socket::socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, socket::SockProtocol::Raw)
        .map_err(Error::wrap_os_error("open a raw socket"))
}

impl VerdictSink for VerdictSender {
    fn accept(&mut self, id: u32, changed: Option<&[u8]>) -> Result<()> {
        self.queue.accept(id, changed)
    }

    fn drop(&mut self, id: u32) -> Result<()> {
        self.queue.drop(id)
    }

    fn send_duplicate(&mut self, packet: &[u8]) -> Result<()> {
        let Some(&[a, b, c, d]) = packet.get(16..20) else { return Ok(()) };
        let to = SockaddrIn::from(std::net::SocketAddrV4::new(Ipv4Addr::new(a, b, c, d), 0));
        // If the send buffer is full, the duplicate is lost, like any packet at a full device.
        let _ = socket::sendto(self.raw.as_raw_fd(), packet, &to, MsgFlags::MSG_DONTWAIT);
        Ok(())
    }
}

impl NfqueueWorker {
    pub(super) fn new(
        queued: QueuedPackets,
        queue: PacketQueue,
        raw: OwnedFd,
        inbox: Receiver<QueueCommand>,
        wake_fd: OwnedFd,
    ) -> NfqueueWorker {
        NfqueueWorker {
            queued,
            verdicts: VerdictSender { queue, raw },
            inbox,
            wake_fd,
            origin: Instant::now(),
        }
    }

    /// Serves the queue until the command channel closes; the kernel then drops the pending
    /// packets.
    pub(super) fn run(mut self) {
        // The default timer slack delays wake-ups by up to 50 us to save power.
        if let Err(error) = nix::sys::prctl::set_timerslack(1) {
            tracing::warn!(%error, "cannot reduce the timer slack; packet delays may be up to 50 us too long");
        }
        loop {
            match self.run_iteration() {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    tracing::error!(%error, "the NFQUEUE thread stopped; from now on, all packets on links that use \
                         NFQUEUE are lost");
                    return;
                }
            }
        }
    }

    /// Runs one iteration of the event loop; returns `false` if the command channel is closed.
    fn run_iteration(&mut self) -> Result<bool> {
        self.wait_for_event()?;
        if !self.process_commands() {
            return Ok(false);
        }
        for _ in 0..READS_PER_ITERATION {
            let packets = self.verdicts.queue.receive()?;
            for queued in &packets {
                let now_ns = self.now_ns();
                self.queued.deliver_due(now_ns, &mut self.verdicts)?;
                self.queued.handle_packet(queued.id, &queued.packet, now_ns, &mut self.verdicts)?;
            }
            if packets.is_empty() {
                break;
            }
        }
        let now_ns = self.now_ns();
        self.queued.deliver_due(now_ns, &mut self.verdicts)?;
        Ok(true)
    }

    /// Waits for a command, a new packet or the next due time.
    fn wait_for_event(&self) -> Result<()> {
        let mut polled = [&self.verdicts.queue.as_fd(), &self.wake_fd.as_fd()]
            .map(|fd| PollFd::from_borrowed_fd(*fd, PollFlags::IN));
        let left = self.queued.next_due_ns().map(|due_ns| due_ns.saturating_sub(self.now_ns()));
        let left = left.map(|left| Timespec {
            tv_sec: (left / 1_000_000_000).cast_signed(),
            tv_nsec: (left % 1_000_000_000).cast_signed(),
        });
        match poll(&mut polled, left.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(Error::wrap_os_error("wait for queued packets")(error)),
        }
        if !polled[1].revents().is_empty() {
            // Reading resets the eventfd; its value is irrelevant.
            let _ = rustix::io::read(self.wake_fd.as_fd(), &mut [0u8; 8]);
        }
        Ok(())
    }

    /// Applies all pending commands; returns `false` if the channel is closed.
    fn process_commands(&mut self) -> bool {
        loop {
            match self.inbox.try_recv() {
                Ok((links, reply)) => {
                    let now_ns = self.now_ns();
                    self.queued.set_link_qualities(links, now_ns);
                    // Ignore errors: the caller may have timed out.
                    let _ = reply.send(());
                }
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).expect("a run lasts less than 584 years")
    }
}

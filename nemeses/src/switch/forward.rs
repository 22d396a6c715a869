//! Runs the switch's forwarding thread, which waits for frames, due times and commands.
//!
//! The clock is read for each packet: with one reading per loop iteration, preemption can shorten a
//! 50 ms delay to 38 ms. Commands are also checked before each packet, so that a flood cannot delay
//! a cut.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError};
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use super::engine::{Deliver, Engine};
use super::gate::{Asker, Released};
use super::log::Logged;
use super::packet::VNET;
use super::pcap::Capture;
use super::table::{LinkCounts, Table};

/// Size of the largest IPv4 packet plus its virtio-net header.
const FRAME_BYTES: usize = VNET + (1 << 16);
/// Maximum number of frames read from one endpoint before serving the next.
const TURN: usize = 32;

/// A command to the forwarding thread, with a channel for the reply.
pub(super) enum Command {
    /// Applies a table of link qualities; replies with the number of connections reset.
    Turn(Arc<Table>, SyncSender<u32>),
    /// Requests the counters of all links.
    Count(SyncSender<Vec<LinkCounts>>),
    /// Requests the most recent packets.
    Log(SyncSender<Vec<Logged>>),
    /// Starts or stops the packet capture; replies with the previous capture.
    Capture(Option<Capture>, SyncSender<Option<Capture>>),
    /// Installs a packet trigger, with the maximum hold time in nanoseconds.
    Ask(Asker, u64, SyncSender<()>),
    /// Releases the held packet with this number; replies with its outcome if it was still held.
    Release(u64, SyncSender<Option<Released>>),
}

/// The state of the forwarding thread.
pub(super) struct Forwarder {
    pub(super) engine: Engine,
    pub(super) devices: Devices,
    pub(super) inbox: Receiver<Command>,
    /// Set when a command is in `inbox`.
    pub(super) called: Arc<AtomicBool>,
    /// An eventfd that becomes readable when a command is in `inbox`.
    pub(super) bell: OwnedFd,
    /// The zero point of the switch's clock.
    pub(super) origin: Instant,
    /// A guard that keeps the CPUs out of idle states, if available.
    pub(super) _awake: Option<OwnedFd>,
}

/// The TUN devices by endpoint index; `None` for a device that was destroyed with its namespace.
pub(super) struct Devices(pub(super) Vec<Option<OwnedFd>>);

impl Deliver for Devices {
    fn deliver(&mut self, to: usize, frame: &[u8]) -> bool {
        let device = self.0.get(to).and_then(Option::as_ref);
        device.is_some_and(|device| rustix::io::write(device, frame).is_ok())
    }
}

impl Forwarder {
    /// Forwards packets until the command channel closes.
    pub(super) fn run(mut self) {
        // The default timer slack delays wake-ups by up to 50 us to save power.
        if let Err(error) = nix::sys::prctl::set_timerslack(1) {
            tracing::warn!(%error, "cannot reduce the timer slack; packet delays may be up to 50 us too long");
        }
        let mut frame = vec![0; FRAME_BYTES];
        loop {
            let ready = match self.wait() {
                Ok(ready) => ready,
                Err(Errno::INTR) => continue,
                Err(error) => {
                    tracing::error!(%error, "the switch stopped because it cannot poll for packets");
                    return;
                }
            };
            if !self.obey() {
                return;
            }
            self.deliver_due();
            for place in ready {
                if !self.drain(place, &mut frame) {
                    return;
                }
            }
        }
    }

    /// Waits for a command, a frame or the next due time; returns the indices of the readable
    /// endpoints.
    fn wait(&self) -> Result<Vec<usize>, Errno> {
        let devices = self.devices.0.iter().enumerate();
        let (places, mut polled): (Vec<usize>, Vec<PollFd<'_>>) = devices
            .filter_map(|(place, device)| {
                Some((place, PollFd::new(device.as_ref()?, PollFlags::IN)))
            })
            .unzip();
        polled.push(PollFd::new(&self.bell, PollFlags::IN));
        let left = self.engine.next_due_ns().map(|due_ns| due_ns.saturating_sub(self.now_ns()));
        let left = left.map(|left| Timespec {
            tv_sec: (left / 1_000_000_000).cast_signed(),
            tv_nsec: (left % 1_000_000_000).cast_signed(),
        });
        poll(&mut polled, left.as_ref())?;
        let ready = |polled: &PollFd<'_>| !polled.revents().is_empty();
        if polled.last().is_some_and(ready) {
            // Reading resets the eventfd; its value is irrelevant.
            rustix::io::read(self.bell.as_fd(), &mut [0u8; 8])?;
        }
        Ok(places
            .into_iter()
            .zip(&polled)
            .filter(|(_, polled)| ready(polled))
            .map(|(place, _)| place)
            .collect())
    }

    /// Forwards a batch of frames from one endpoint; returns `false` if the thread should stop.
    fn drain(&mut self, place: usize, frame: &mut [u8]) -> bool {
        for _ in 0..TURN {
            let Some(device) = &self.devices.0[place] else { return true };
            let bytes = match rustix::io::read(device, &mut *frame) {
                Ok(bytes) => bytes,
                Err(Errno::AGAIN | Errno::INTR) => return true,
                Err(error) => {
                    tracing::warn!(place, %error, "the TUN device of a network endpoint has disappeared");
                    self.devices.0[place] = None;
                    return true;
                }
            };
            if self.called.load(Ordering::Acquire) && !self.obey() {
                return false;
            }
            let now_ns = self.now_ns();
            self.engine.deliver_due(now_ns, &mut self.devices);
            self.engine.take(place, &mut frame[..bytes], now_ns, &mut self.devices);
        }
        true
    }

    fn deliver_due(&mut self) {
        let now_ns = self.now_ns();
        self.engine.deliver_due(now_ns, &mut self.devices);
    }

    /// Executes all pending commands; returns `false` if the channel is closed.
    fn obey(&mut self) -> bool {
        self.called.store(false, Ordering::Release);
        loop {
            match self.inbox.try_recv() {
                Ok(Command::Turn(table, reply)) => {
                    let now_ns = self.now_ns();
                    let n_reset = self.engine.turn(table, now_ns, &mut self.devices);
                    // Ignore errors: the caller may have timed out.
                    let _ = reply.send(n_reset);
                }
                Ok(Command::Count(reply)) => {
                    let _ = reply.send(self.engine.counts().to_vec());
                }
                Ok(Command::Log(reply)) => {
                    let _ = reply.send(self.engine.packets());
                }
                Ok(Command::Capture(capture, reply)) => {
                    // Return the old capture to the caller, because closing it blocks on the disk.
                    let _ = reply.send(self.engine.capture(capture));
                }
                Ok(Command::Ask(asker, bound_ns, reply)) => {
                    self.engine.ask(asker, bound_ns);
                    let _ = reply.send(());
                }
                Ok(Command::Release(number, reply)) => {
                    let now_ns = self.now_ns();
                    let _ = reply.send(self.engine.release(number, now_ns, &mut self.devices));
                }
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).expect("a run ends before 584 years")
    }
}

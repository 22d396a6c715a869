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

use super::engine::{FrameSink, SwitchEngine};
use super::hold::{PacketHoldPredicate, ReleaseReport};
use super::log::PacketRecord;
use super::packet::VNET_BYTES;
use super::pcap::PacketCapture;
use super::table::{LinkCounts, LinkTable};

/// Size of the largest IPv4 packet plus its virtio-net header.
const FRAME_BYTES: usize = VNET_BYTES + (1 << 16);
/// Maximum number of frames read from one endpoint before serving the next.
const FRAMES_PER_BATCH: usize = 32;

/// A command to the forwarding thread, with a channel for the reply.
pub(super) enum SwitchCommand {
    /// Replaces the fault settings (delay, loss, cuts and so on) of all links. Replies with the
    /// number of TCP connections that this reset.
    ApplyTable(Arc<LinkTable>, SyncSender<u32>),
    /// Requests the counters of all links.
    Count(SyncSender<Vec<LinkCounts>>),
    /// Requests the most recent packets.
    Log(SyncSender<Vec<PacketRecord>>),
    /// Starts or stops the packet capture; replies with the previous capture.
    Capture(Option<PacketCapture>, SyncSender<Option<PacketCapture>>),
    /// Sets the predicate that selects packets to hold back. The number is the longest time to hold
    /// a packet, in nanoseconds.
    SetTrigger(PacketHoldPredicate, u64, SyncSender<()>),
    /// Releases the held packet with this number; replies with its outcome if it was still held.
    Release(u64, SyncSender<Option<ReleaseReport>>),
}

/// The state of the forwarding thread.
pub(super) struct Forwarder {
    pub(super) engine: SwitchEngine,
    pub(super) devices: TunDevices,
    pub(super) inbox: Receiver<SwitchCommand>,
    /// Set when a command is in `inbox`, or the gates have changed.
    pub(super) has_commands: Arc<AtomicBool>,
    /// An eventfd that becomes readable when a command is in `inbox`.
    pub(super) wake_fd: OwnedFd,
    /// The zero point of the switch's clock.
    pub(super) origin: Instant,
    /// While this descriptor is open, idle CPUs do not go to sleep, which lowers forwarding
    /// latency. `None` if that is not permitted.
    pub(super) _awake: Option<OwnedFd>,
}

/// The TUN devices by endpoint index; `None` for a device that was destroyed with its namespace.
pub(super) struct TunDevices(pub(super) Vec<Option<OwnedFd>>);

impl FrameSink for TunDevices {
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
            tracing::warn!(
                %error, "cannot reduce the timer slack; packet delays may be up to 50 us too long"
            );
        }
        let mut frame = vec![0; FRAME_BYTES];
        loop {
            let ready = match self.wait_for_event() {
                Ok(ready) => ready,
                Err(Errno::INTR) => continue,
                Err(error) => {
                    tracing::error!(
                        %error, "the switch stopped because it cannot poll for packets"
                    );
                    return;
                }
            };
            if !self.process_commands() {
                return;
            }
            self.deliver_due();
            for endpoint in ready {
                if !self.forward_frames_from(endpoint, &mut frame) {
                    return;
                }
            }
        }
    }

    /// Waits for a command, a frame or the next due time; returns the indices of the readable
    /// endpoints.
    fn wait_for_event(&self) -> Result<Vec<usize>, Errno> {
        let devices = self.devices.0.iter().enumerate();
        let (indices, mut polled): (Vec<usize>, Vec<PollFd<'_>>) = devices
            .filter_map(|(index, device)| {
                Some((index, PollFd::new(device.as_ref()?, PollFlags::IN)))
            })
            .unzip();
        polled.push(PollFd::new(&self.wake_fd, PollFlags::IN));
        let left = self.engine.next_due_ns().map(|due_ns| due_ns.saturating_sub(self.now_ns()));
        let left = left.map(|left| Timespec {
            tv_sec: (left / 1_000_000_000).cast_signed(),
            tv_nsec: (left % 1_000_000_000).cast_signed(),
        });
        poll(&mut polled, left.as_ref())?;
        let ready = |polled: &PollFd<'_>| !polled.revents().is_empty();
        if polled.last().is_some_and(ready) {
            // Reading resets the eventfd; its value is irrelevant.
            rustix::io::read(self.wake_fd.as_fd(), &mut [0u8; 8])?;
        }
        Ok(indices
            .into_iter()
            .zip(&polled)
            .filter(|(_, polled)| ready(polled))
            .map(|(index, _)| index)
            .collect())
    }

    /// Forwards a batch of frames from one endpoint; returns `false` if the thread should stop.
    fn forward_frames_from(&mut self, endpoint: usize, buffer: &mut [u8]) -> bool {
        for _ in 0..FRAMES_PER_BATCH {
            let Some(device) = &self.devices.0[endpoint] else { return true };
            let bytes = match rustix::io::read(device, &mut *buffer) {
                Ok(bytes) => bytes,
                Err(Errno::AGAIN | Errno::INTR) => return true,
                Err(error) => {
                    tracing::warn!(
                        place = endpoint, %error,
                        "the TUN device of a network endpoint has disappeared"
                    );
                    self.devices.0[endpoint] = None;
                    return true;
                }
            };
            if self.has_commands.load(Ordering::Acquire) && !self.process_commands() {
                return false;
            }
            let now_ns = self.now_ns();
            self.engine.deliver_due(now_ns, &mut self.devices);
            self.engine.handle_frame(endpoint, &mut buffer[..bytes], now_ns, &mut self.devices);
        }
        true
    }

    fn deliver_due(&mut self) {
        let now_ns = self.now_ns();
        self.engine.deliver_due(now_ns, &mut self.devices);
    }

    /// Executes all pending commands; returns `false` if the channel is closed.
    fn process_commands(&mut self) -> bool {
        if self.has_commands.swap(false, Ordering::AcqRel) {
            let now_ns = self.now_ns();
            self.engine.follow_gates(now_ns, &mut self.devices);
        }
        loop {
            match self.inbox.try_recv() {
                Ok(SwitchCommand::ApplyTable(table, reply)) => {
                    let now_ns = self.now_ns();
                    let n_reset = self.engine.replace_link_table(table, now_ns, &mut self.devices);
                    // Ignore errors: the caller may have timed out.
                    let _ = reply.send(n_reset);
                }
                Ok(SwitchCommand::Count(reply)) => {
                    let _ = reply.send(self.engine.counts().to_vec());
                }
                Ok(SwitchCommand::Log(reply)) => {
                    let _ = reply.send(self.engine.packets());
                }
                Ok(SwitchCommand::Capture(capture, reply)) => {
                    // Return the old capture to the caller, because closing it blocks on the disk.
                    let _ = reply.send(self.engine.replace_capture(capture));
                }
                Ok(SwitchCommand::SetTrigger(trigger, max_hold_ns, reply)) => {
                    self.engine.set_packet_hold_predicate(trigger, max_hold_ns);
                    let _ = reply.send(());
                }
                Ok(SwitchCommand::Release(number, reply)) => {
                    let now_ns = self.now_ns();
                    let _ = reply.send(self.engine.release_held_packet(
                        number,
                        now_ns,
                        &mut self.devices,
                    ));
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

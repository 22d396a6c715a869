//! Implements a network in user space: each endpoint's `eth0` is a TUN device, and one thread
//! forwards packets between them.
//!
//! ```text
//!  n1: eth0 ══ tun ═╗                          ╔═ tun ══ eth0 :n2
//!                   ╠═ forward: engine, clock ═╣
//!  n3: eth0 ══ tun ═╝                          ╚═ tun ══ eth0 :clients
//! ```
//!
//! The qualities of all directed links are in one table, which is swapped between two packets.
//! Random decisions derive from the run's seed, the outcome of every packet is known, and it works
//! on any host that allows opening `/dev/net/tun`. Each packet costs one more wake-up than a veth
//! pair, but segmentation offload frames pass unsplit, so streams are nearly as fast.
//!
//! NFQUEUE on the kernel router is no faster and needs a program and kernel modules, so it is only
//! the fallback where TUN devices are denied (`link_control/queue`). Unlike the kernel router, the
//! switch does not decrement the TTL or send ICMP errors.
//!
//! - `engine`: packet processing without I/O or clock; it uses `link_model` (one directed link),
//!   `jitter`, `flows`, `segments` and `delay_queue`
//! - `hold`, `gated`: packets that a trigger or a gate holds before they enter their link
//! - `forward`: the thread; `tun`: the devices; `packet`: frame parsing
//! - `table`: link qualities and counters; `log`, `pcap`: records of the packets

mod delay_queue;
mod engine;
mod flows;
mod forward;
mod gated;
mod hold;
#[cfg(test)]
mod hold_tests;
mod jitter;
pub(crate) mod link_model;
mod log;
pub(crate) mod packet;
mod pcap;
mod segments;
mod table;
mod tun;

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::event::{EventfdFlags, eventfd};

use self::engine::SwitchEngine;
use self::forward::{Forwarder, SwitchCommand, TunDevices};
use self::hold::IncomingPacket;
pub use self::hold::ReleaseReport;
pub use self::link_model::DropCause;
use self::log::PacketRecord;
use self::pcap::PacketCapture;
pub use self::table::LinkCounts;
use self::table::LinkTable;
pub use self::tun::{check_access, check_support};
use crate::awake::keep_cpus_awake;
use crate::gates::LinkGates;
use crate::link_quality::{DirectedLink, LinkQuality};
use crate::ordered::CollectByInsertion;
use crate::{Error, Result};

/// Timeout for the switch thread's reply. It replies between two packets, so a timeout means that
/// it is stuck or dead.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// An endpoint to attach to the switch: a node, or the clients.
#[derive(Debug)]
pub struct SwitchEndpoint {
    /// ID of the node, or `clients`.
    pub id: String,
    /// The endpoint's IP address.
    pub address: Ipv4Addr,
    /// The endpoint's network namespace, which must not have an `eth0` yet.
    pub namespace: OwnedFd,
}

/// A handle to the user-space switch. Dropping it removes every endpoint's `eth0`.
pub struct Switch {
    ids: Vec<String>,
    seed: u64,
    commands: Option<SyncSender<SwitchCommand>>,
    alarm: ThreadAlarm,
    pub(crate) gates: LinkGates,
    thread: Option<JoinHandle<()>>,
    origin: Instant,
}

/// Makes the switch's thread look at its commands and gates.
#[derive(Clone)]
struct ThreadAlarm {
    has_commands: Arc<AtomicBool>,
    wake_fd: Arc<OwnedFd>,
}

impl ThreadAlarm {
    fn ring(&self) {
        self.has_commands.store(true, Ordering::Release);
        // The write fails only if the eventfd counter is full, which also wakes the thread.
        let _ = rustix::io::write(self.wake_fd.as_fd(), &1u64.to_ne_bytes());
    }
}

/// The result of changing the faults (delay, loss, cuts and so on) on the switch's links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkUpdateResult {
    /// Number of connections that were reset.
    pub n_reset: u32,
    /// Time from sending the command to its reply.
    pub took: Duration,
}

/// A TCP packet with a payload that is about to enter its link. A segmentation offload frame counts
/// as one packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpDataPacket<'a> {
    /// Name of the sending endpoint.
    pub from: &'a str,
    /// Name of the receiving endpoint.
    pub to: &'a str,
    /// Payload size in bytes.
    pub bytes: u64,
    /// The number to pass to [`Switch::release_held_packet`] if the packet is held.
    pub number: u64,
}

impl Switch {
    /// Creates an `eth0` in each endpoint's namespace, with its address and a default route via
    /// `gateway` (an unused address), and starts forwarding. `seed` drives the random decisions of
    /// all links.
    ///
    /// # Errors
    /// If TUN devices are unavailable (see [`check_support`]), or a namespace already has an
    /// `eth0`.
    pub fn open(endpoints: &[SwitchEndpoint], gateway: Ipv4Addr, seed: u64) -> Result<Switch> {
        let open = |end: &SwitchEndpoint| tun::open(&end.namespace, end.address, gateway).map(Some);
        let devices = endpoints.iter().map(open).collect::<Result<Vec<_>>>()?;
        let wake_fd = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
            .map_err(Error::wrap_os_error("create an eventfd"))?;
        let thread_wake_fd =
            wake_fd.try_clone().map_err(Error::wrap_os_error("duplicate an eventfd"))?;
        let (commands, inbox) = sync_channel(4);
        let (has_commands, origin) = (Arc::new(AtomicBool::new(false)), Instant::now());
        let alarm =
            ThreadAlarm { has_commands: Arc::clone(&has_commands), wake_fd: Arc::new(wake_fd) };
        let gate_alarm = alarm.clone();
        let gates = LinkGates::new(move || gate_alarm.ring());
        let engine = SwitchEngine::new(seed, endpoints.iter().map(|end| end.address).collect());
        let forwarder = Forwarder {
            engine: engine.with_gates(gates.clone()),
            devices: TunDevices(devices),
            inbox,
            has_commands,
            wake_fd: thread_wake_fd,
            origin,
            _awake: keep_cpus_awake(),
        };
        let thread = thread::Builder::new()
            .name("switch".into())
            .spawn(move || forwarder.run())
            .map_err(Error::wrap_os_error("start the switch's thread"))?;
        Ok(Switch {
            ids: endpoints.iter().map(|end| end.id.clone()).collect(),
            seed,
            commands: Some(commands),
            alarm,
            gates,
            thread: Some(thread),
            origin,
        })
    }

    /// Atomically replaces the qualities of all links; unlisted links become healthy.
    ///
    /// # Errors
    /// If an endpoint of a link is unknown, or the thread is dead; nothing changes then.
    pub fn apply(&self, links: &BTreeMap<DirectedLink, LinkQuality>) -> Result<LinkUpdateResult> {
        let start = Instant::now();
        let mut table = LinkTable::new(self.ids.len());
        for (pair, quality) in links {
            table.set(self.endpoint_index(&pair.from)?, self.endpoint_index(&pair.to)?, quality);
        }
        let n_reset = self.send_command("reconfiguring the links", |reply| {
            SwitchCommand::ApplyTable(Arc::new(table), reply)
        })?;
        Ok(LinkUpdateResult { n_reset, took: start.elapsed() })
    }

    /// Returns the packet counters of each link that has seen traffic.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn counts(&self) -> Result<BTreeMap<DirectedLink, LinkCounts>> {
        let counts = self.send_command("counting the packets", SwitchCommand::Count)?;
        let pairs = self
            .ids
            .iter()
            .flat_map(|from| self.ids.iter().map(move |to| DirectedLink::new(from, to)));
        Ok(pairs.zip(counts).filter(|(_, counts)| *counts != LinkCounts::default()).collect_btree())
    }

    /// Returns the most recent packets, oldest first, with times relative to the switch's start.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn packets(&self) -> Result<Vec<PacketRecord>> {
        self.send_command("listing the packets", SwitchCommand::Log)
    }

    /// Starts capturing packets into one pcap file per endpoint in `dir`, and returns their paths.
    /// `now_ns` is the current time on the clock that the files should use.
    ///
    /// # Errors
    /// If a file cannot be created, or the thread is dead.
    pub fn start_capture(&self, dir: &Path, now_ns: u64) -> Result<Vec<PathBuf>> {
        let own_ns = u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let capture =
            PacketCapture::create(dir, &self.ids, now_ns.cast_signed() - own_ns.cast_signed())?;
        self.send_command("starting the packet capture", |reply| {
            SwitchCommand::Capture(Some(capture), reply)
        })?;
        Ok(self.ids.iter().map(|id| pcap::pcap_path(dir, id)).collect())
    }

    /// Stops the capture and completes the files. Returns the number of packets missed because the
    /// disk was too slow.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn stop_capture(&self) -> Result<u64> {
        let capture = self.send_command("stopping the packet capture", |reply| {
            SwitchCommand::Capture(None, reply)
        })?;
        Ok(capture.map_or(0, |capture| capture.n_missed()))
    }

    /// Installs a callback that can pause traffic, so that a fault can be injected at a particular
    /// packet.
    ///
    /// `should_hold` is called for every [`TcpDataPacket`]. If it returns `true`, that packet and
    /// later ones on its connection wait until [`Switch::release_held_packet`] is called or
    /// `max_hold` has passed. Other traffic continues. The callback runs on the switch's thread, so
    /// it must not block or call the switch.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn set_packet_trigger(
        &self,
        max_hold: Duration,
        should_hold: impl Fn(&TcpDataPacket<'_>) -> bool + Send + Sync + 'static,
    ) -> Result<()> {
        let ids = self.ids.clone();
        let by_name = move |packet: &IncomingPacket| {
            should_hold(&TcpDataPacket {
                from: &ids[packet.stream.from],
                to: &ids[packet.stream.to],
                bytes: packet.bytes,
                number: packet.number,
            })
        };
        let max_hold_ns = u64::try_from(max_hold.as_nanos()).unwrap_or(u64::MAX);
        self.send_command("installing a packet trigger", |reply| {
            SwitchCommand::SetTrigger(Arc::new(by_name), max_hold_ns, reply)
        })
    }

    /// Sends on a packet that the packet trigger paused, and then the packets queued behind it. Any
    /// link faults injected meanwhile apply to them. Returns `None` if the packet was already
    /// released.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn release_held_packet(&self, packet_number: u64) -> Result<Option<ReleaseReport>> {
        self.send_command("releasing a held packet", |reply| {
            SwitchCommand::Release(packet_number, reply)
        })
    }

    /// Returns the seed of the links' random decisions.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    fn endpoint_index(&self, id: &str) -> Result<usize> {
        let found = self.ids.iter().position(|known| known == id);
        found.ok_or_else(|| {
            Error::Unusable(format!(
                "the switch has no endpoint named `{id}`; its endpoints are {}",
                self.ids.join(", ")
            ))
        })
    }

    fn send_command<T>(
        &self,
        action: &str,
        command: impl FnOnce(SyncSender<T>) -> SwitchCommand,
    ) -> Result<T> {
        let (reply, receiver) = sync_channel(1);
        let commands = self.commands.as_ref().expect("the channel stays open until drop");
        let dead = || Error::Unusable(format!("the switch's thread died while {action}"));
        commands.send(command(reply)).map_err(|_| dead())?;
        self.alarm.ring();
        await_reply(&receiver, action)
    }
}

impl fmt::Debug for Switch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Switch")
            .field("ids", &self.ids)
            .field("seed", &self.seed)
            .finish_non_exhaustive()
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.commands = None;
        self.alarm.ring();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread was already reported, and the network is gone either way.
            let _ = thread.join();
        }
    }
}

fn await_reply<T>(answer: &Receiver<T>, action: &str) -> Result<T> {
    match answer.recv_timeout(REPLY_TIMEOUT) {
        Ok(answer) => Ok(answer),
        Err(RecvTimeoutError::Timeout) => {
            Err(Error::Late { what: action.into(), limit_ms: REPLY_TIMEOUT.as_millis() as u64 })
        }
        Err(RecvTimeoutError::Disconnected) => {
            Err(Error::Unusable(format!("the switch's thread died while {action}")))
        }
    }
}

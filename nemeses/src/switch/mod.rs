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
//! on any host that allows opening [`DEVICE`]. Each packet costs one more wake-up than a veth pair,
//! but segmentation offload frames pass unsplit, so streams are nearly as fast.
//!
//! NFQUEUE on the kernel router is no faster and needs a program and kernel modules, so it is only
//! the fallback where TUN devices are denied (`link_control/queue`). Unlike the kernel router, the
//! switch does not decrement the TTL or send ICMP errors.
//!
//! - `engine`: packet processing without I/O or clock; it uses `link_model` (one directed link),
//!   `jitter`, `flows`, `segments` and `delay_queue`
//! - `gate`: packets held by a trigger before they enter their link
//! - `forward`: the thread; [`tun`]: the devices; `packet`: frame parsing
//! - `table`: link qualities and counters; `log`, `pcap`: records of the packets

mod engine;
mod flows;
mod forward;
mod gate;
#[cfg(test)]
mod gate_tests;
mod held;
mod jitter;
pub(crate) mod line;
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

use self::engine::Engine;
use self::forward::{Command, Devices, Forwarder};
use self::gate::Comer;
pub use self::gate::Released;
pub use self::line::Cause;
pub use self::log::Logged;
use self::pcap::Capture;
pub use self::table::LinkCounts;
use self::table::Table;
pub use self::tun::{DEVICE, can_open, may_open};
use crate::awake::keep_awake;
use crate::link::{Pair, Quality};
use crate::ordered::Gather;
use crate::{Error, Result};

/// Timeout for the switch thread's reply. It replies between two packets, so a timeout means that
/// it is stuck or dead.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// An endpoint to attach to the switch: a node, or the clients.
#[derive(Debug)]
pub struct End {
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
    commands: Option<SyncSender<Command>>,
    called: Arc<AtomicBool>,
    bell: Arc<OwnedFd>,
    thread: Option<JoinHandle<()>>,
    origin: Instant,
}

/// The result of applying new link qualities to the switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turned {
    /// Number of connections that were reset.
    pub n_reset: u32,
    /// Time from sending the command to its reply.
    pub took: Duration,
}

/// A TCP packet with a payload that is about to enter its link. A segmentation offload frame counts
/// as one packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passing<'a> {
    /// Name of the sending endpoint.
    pub from: &'a str,
    /// Name of the receiving endpoint.
    pub to: &'a str,
    /// Payload size in bytes.
    pub bytes: u64,
    /// The number to pass to [`Switch::release`] if the packet is held.
    pub number: u64,
}

impl Switch {
    /// Creates an `eth0` in each endpoint's namespace, with its address and a default route via
    /// `gateway` (an unused address), and starts forwarding. `seed` drives the random decisions of
    /// all links.
    ///
    /// # Errors
    /// If TUN devices are unavailable (see [`can_open`]), or a namespace already has an `eth0`.
    pub fn open(ends: &[End], gateway: Ipv4Addr, seed: u64) -> Result<Switch> {
        let open = |end: &End| tun::open(&end.namespace, end.address, gateway).map(Some);
        let devices = ends.iter().map(open).collect::<Result<Vec<_>>>()?;
        let bell = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
            .map_err(Error::system("create an eventfd"))?;
        let heard = bell.try_clone().map_err(Error::system("duplicate an eventfd"))?;
        let (commands, inbox) = sync_channel(4);
        let (called, origin) = (Arc::new(AtomicBool::new(false)), Instant::now());
        let forwarder = Forwarder {
            engine: Engine::new(seed, ends.iter().map(|end| end.address).collect()),
            devices: Devices(devices),
            inbox,
            called: Arc::clone(&called),
            bell: heard,
            origin,
            _awake: keep_awake(),
        };
        let thread = thread::Builder::new()
            .name("switch".into())
            .spawn(move || forwarder.run())
            .map_err(Error::system("start the switch's thread"))?;
        Ok(Switch {
            ids: ends.iter().map(|end| end.id.clone()).collect(),
            seed,
            commands: Some(commands),
            called,
            bell: Arc::new(bell),
            thread: Some(thread),
            origin,
        })
    }

    /// Atomically replaces the qualities of all links; unlisted links become healthy.
    ///
    /// # Errors
    /// If an endpoint of a link is unknown, or the thread is dead; nothing changes then.
    pub fn apply(&self, links: &BTreeMap<Pair, Quality>) -> Result<Turned> {
        let start = Instant::now();
        let mut table = Table::new(self.ids.len());
        for (pair, quality) in links {
            table.set(self.place(&pair.from)?, self.place(&pair.to)?, quality);
        }
        let n_reset =
            self.ask("reconfiguring the links", |reply| Command::Turn(Arc::new(table), reply))?;
        Ok(Turned { n_reset, took: start.elapsed() })
    }

    /// Returns the packet counters of each link that has seen traffic.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn counts(&self) -> Result<BTreeMap<Pair, LinkCounts>> {
        let counts = self.ask("counting the packets", Command::Count)?;
        let pairs =
            self.ids.iter().flat_map(|from| self.ids.iter().map(move |to| Pair::new(from, to)));
        Ok(pairs.zip(counts).filter(|(_, counts)| *counts != LinkCounts::default()).gather())
    }

    /// Returns the most recent packets, oldest first, with times relative to the switch's start.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn packets(&self) -> Result<Vec<Logged>> {
        self.ask("listing the packets", Command::Log)
    }

    /// Starts capturing packets into one pcap file per endpoint in `dir`, and returns their paths.
    /// `now_ns` is the current time on the clock that the files should use.
    ///
    /// # Errors
    /// If a file cannot be created, or the thread is dead.
    pub fn capture(&self, folder: &Path, now_ns: u64) -> Result<Vec<PathBuf>> {
        let own_ns = u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let capture =
            Capture::create(folder, &self.ids, now_ns.cast_signed() - own_ns.cast_signed())?;
        self.ask("starting the packet capture", |reply| Command::Capture(Some(capture), reply))?;
        Ok(self.ids.iter().map(|id| pcap::file(folder, id)).collect())
    }

    /// Stops the capture and completes the files. Returns the number of packets missed because the
    /// disk was too slow.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn stop_capture(&self) -> Result<u64> {
        let capture =
            self.ask("stopping the packet capture", |reply| Command::Capture(None, reply))?;
        Ok(capture.map_or(0, |capture| capture.n_missed()))
    }

    /// Installs a trigger that is called for every [`PassingPacket`]. If it returns `true`, the
    /// packet and those after it on its connection are held until [`Switch::release`] or for
    /// `max_hold`; other traffic continues. The trigger runs on the switch's thread, so it must not
    /// block or call the switch.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn ask_before_packet(
        &self,
        bound: Duration,
        asker: impl Fn(&Passing<'_>) -> bool + Send + Sync + 'static,
    ) -> Result<()> {
        let ids = self.ids.clone();
        let by_name = move |comer: &Comer| {
            asker(&Passing {
                from: &ids[comer.stream.from],
                to: &ids[comer.stream.to],
                bytes: comer.bytes,
                number: comer.number,
            })
        };
        let bound_ns = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX);
        self.ask("installing a packet trigger", |reply| {
            Command::Ask(Arc::new(by_name), bound_ns, reply)
        })
    }

    /// Releases a held packet and those behind it onto their link in its current state. Returns
    /// `None` if the packet is no longer held.
    ///
    /// # Errors
    /// If the thread is dead.
    pub fn release(&self, number: u64) -> Result<Option<Released>> {
        self.ask("releasing a held packet", |reply| Command::Release(number, reply))
    }

    /// Returns the seed of the links' random decisions.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    fn place(&self, id: &str) -> Result<usize> {
        let found = self.ids.iter().position(|known| known == id);
        found.ok_or_else(|| {
            Error::Unusable(format!(
                "the switch has no endpoint named `{id}`; its endpoints are {}",
                self.ids.join(", ")
            ))
        })
    }

    fn ask<T>(&self, what: &str, command: impl FnOnce(SyncSender<T>) -> Command) -> Result<T> {
        let (reply, answer) = sync_channel(1);
        let commands = self.commands.as_ref().expect("the channel is closed by drop alone");
        let dead = || Error::Unusable(format!("the switch's thread died while {what}"));
        commands.send(command(reply)).map_err(|_| dead())?;
        self.ring();
        await_answer(&answer, what)
    }

    fn ring(&self) {
        self.called.store(true, Ordering::Release);
        // The write fails only if the eventfd counter is full, which also wakes the thread.
        let _ = rustix::io::write(self.bell.as_fd(), &1u64.to_ne_bytes());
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
        self.ring();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread was already reported, and the network is gone either way.
            let _ = thread.join();
        }
    }
}

fn await_answer<T>(answer: &Receiver<T>, what: &str) -> Result<T> {
    match answer.recv_timeout(ANSWER_LIMIT) {
        Ok(answer) => Ok(answer),
        Err(RecvTimeoutError::Timeout) => {
            Err(Error::Late { what: what.into(), limit_ms: ANSWER_LIMIT.as_millis() as u64 })
        }
        Err(RecvTimeoutError::Disconnected) => {
            Err(Error::Unusable(format!("the switch's thread died while {what}")))
        }
    }
}

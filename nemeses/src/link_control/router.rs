//! Runs the thread that owns the link back end in the router's network namespace.
//!
//! Sockets and child processes belong to the namespace of the thread that creates them, so one
//! dedicated thread enters the namespace and stays there.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::choose::{SELF_TEST_NODES, open_in_current_namespace};
use super::shaping::{LinkShaper, ShapingCapabilities, ShapingMechanism};
use super::{
    AddressPair, BackEnd, BlockedAddressPairs, DropCountsByAddressPair, LinkBackEnd,
    LinkChangeSummary, RouterPort,
};
use crate::link_quality::LinkQuality;
use crate::ordered::CollectByInsertion;
use crate::{Error, Result, netns};

/// Timeout for the thread's reply. It exceeds the timeouts of the programs and sockets that the
/// thread uses, so that their more specific errors come first.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Cuts and degrades the links of a kernel router. Dropping it leaves the cuts in place until the
/// namespace is destroyed.
#[derive(Debug)]
pub struct LinkController {
    commands: Option<SyncSender<RouterCommand>>,
    thread: Option<JoinHandle<()>>,
    back_end: BackEnd,
    refused: Vec<(BackEnd, String)>,
    capabilities: Option<ShapingCapabilities>,
}

/// The qualities of all links that are not healthy.
type AddressLinks = BTreeMap<AddressPair, LinkQuality>;

enum RouterCommand {
    EnableShaping(
        Vec<RouterPort>,
        Option<ShapingMechanism>,
        u64,
        SyncSender<Result<ShapingCapabilities>>,
    ),
    Apply(AddressLinks, SyncSender<Result<LinkChangeSummary>>),
    ListCuts(SyncSender<Result<DropCountsByAddressPair>>),
}

impl LinkController {
    /// Opens the back end `choice`, or else the best one that works in the router's namespace. A
    /// failed back end is removed before the next is tried. For clusters of more than a few nodes,
    /// use [`LinkController::open_for_cluster_size`].
    ///
    /// # Errors
    /// If no back end works; the message gives the reason for each.
    pub fn open(
        router: impl AsFd,
        choice: Option<BackEnd>,
        program_dirs: &[PathBuf],
    ) -> Result<LinkController> {
        LinkController::open_for_cluster_size(SELF_TEST_NODES, router, choice, program_dirs)
    }

    /// Opens the back end `choice`, or else the best one that can cut all links between `n_nodes`
    /// nodes at once. The socket buffer limits the size of an atomic nf_tables change:
    /// `iptables-nft-restore` 1.8.9 fails at 800 links, whereas direct netlink handles 9900.
    ///
    /// # Errors
    /// If no back end works; the message gives the reason for each.
    pub fn open_for_cluster_size(
        n_nodes: u8,
        router: impl AsFd,
        choice: Option<BackEnd>,
        program_dirs: &[PathBuf],
    ) -> Result<LinkController> {
        let mut refused = Vec::new();
        let candidates = choice.map_or(BackEnd::OF_ROUTER.to_vec(), |choice| vec![choice]);
        for back_end in candidates {
            match LinkController::start(router.as_fd(), back_end, program_dirs, n_nodes) {
                Ok(mut links) => {
                    links.refused = refused;
                    return Ok(links);
                }
                Err(error) => refused.push((back_end, error.to_string())),
            }
        }
        let reasons: Vec<String> =
            refused.iter().map(|(back_end, reason)| format!("{back_end}: {reason}")).collect();
        Err(Error::Unusable(format!(
            "none of the methods for cutting links works on this machine: {}",
            reasons.join("; ")
        )))
    }

    /// Starts the router thread, which opens and self-tests `back_end`.
    pub(super) fn start(
        router: BorrowedFd<'_>,
        back_end: BackEnd,
        program_dirs: &[PathBuf],
        n_nodes: u8,
    ) -> Result<LinkController> {
        let router = router
            .try_clone_to_owned()
            .map_err(Error::wrap_os_error("keep the router's network namespace open"))?;
        let program_dirs = program_dirs.to_vec();
        let (commands, inbox) = sync_channel(1);
        let (opened, outcome) = sync_channel(1);
        let work = move || match netns::enter(&router)
            .and_then(|()| open_in_current_namespace(back_end, &program_dirs, n_nodes))
        {
            Ok(links) => {
                if opened.send(Ok(())).is_ok() {
                    run_command_loop(back_end, links, &inbox);
                }
            }
            // Ignore send errors: the caller may have timed out.
            Err(error) => drop(opened.send(Err(error))),
        };
        let thread = thread::Builder::new()
            .name("router".into())
            .spawn(work)
            .map_err(Error::wrap_os_error("start the router's thread"))?;
        let links = LinkController {
            commands: Some(commands),
            thread: Some(thread),
            back_end,
            refused: Vec::new(),
            capabilities: None,
        };
        await_reply(&outcome, "setting up the router's links").map(|()| links)
    }

    /// Returns the back end in use.
    #[must_use]
    pub fn back_end(&self) -> BackEnd {
        self.back_end
    }

    /// Returns the back ends that were tried first but do not work on this host, each with its
    /// error.
    #[must_use]
    pub fn unavailable_back_ends(&self) -> &[(BackEnd, String)] {
        &self.refused
    }

    /// Enables link faults other than cuts, using `choice` or else netem or its emulation. `seed`
    /// drives the random decisions of the emulation.
    ///
    /// # Errors
    /// If the chosen mechanism does not work on this host, or an interface is missing.
    pub fn enable_traffic_shaping(
        &mut self,
        ports: &[RouterPort],
        choice: Option<ShapingMechanism>,
        seed: u64,
    ) -> Result<&ShapingCapabilities> {
        let (reply, outcome) = sync_channel(1);
        self.send(RouterCommand::EnableShaping(ports.to_vec(), choice, seed, reply))?;
        let abilities = await_reply(&outcome, "setting up link faults")?;
        Ok(self.capabilities.insert(abilities))
    }

    /// Returns the supported link faults other than cuts, or `None` before
    /// [`LinkController::enable_traffic_shaping`].
    #[must_use]
    pub fn shaping_capabilities(&self) -> Option<&ShapingCapabilities> {
        self.capabilities.as_ref()
    }

    /// Atomically replaces all cuts with `cuts`.
    ///
    /// # Errors
    /// If the back end fails, which leaves the cuts unchanged, or times out.
    pub fn apply(&self, cuts: &BlockedAddressPairs) -> Result<LinkChangeSummary> {
        self.apply_links(cuts.iter().map(|pair| (*pair, LinkQuality::cut())).collect_btree())
    }

    /// Replaces the qualities of all links; unlisted links become healthy. Cuts and filter rules
    /// change atomically, and qdiscs in steps of a few microseconds.
    ///
    /// # Errors
    /// If a quality is unsupported, or the back end fails or times out.
    pub fn apply_links(
        &self,
        links: BTreeMap<AddressPair, LinkQuality>,
    ) -> Result<LinkChangeSummary> {
        let (reply, outcome) = sync_channel(1);
        self.send(RouterCommand::Apply(links, reply))?;
        await_reply(&outcome, "reconfiguring the router's links")
    }

    /// Reads from the kernel the installed cuts and how many packets each has dropped.
    ///
    /// # Errors
    /// If the back end fails or times out.
    pub fn list_cut_links(&self) -> Result<DropCountsByAddressPair> {
        let (reply, outcome) = sync_channel(1);
        self.send(RouterCommand::ListCuts(reply))?;
        await_reply(&outcome, "listing the links that the router has cut")
    }

    fn send(&self, command: RouterCommand) -> Result<()> {
        let commands = self.commands.as_ref().expect("the channel stays open until drop");
        // Callers wait for their reply, so the channel is full only while a command that exceeded
        // `REPLY_TIMEOUT` is still running.
        commands
            .try_send(command)
            .map_err(|_| Error::Unusable("the router's thread is stuck or has died".into()))
    }
}

impl Drop for LinkController {
    fn drop(&mut self) {
        self.commands = None;
        if let Some(thread) = self.thread.take() {
            // The join ends, because all of the thread's operations have timeouts. A panic was
            // already reported to the caller.
            let _ = thread.join();
        }
    }
}

fn run_command_loop(
    back_end_kind: BackEnd,
    mut filter: Box<dyn LinkBackEnd>,
    inbox: &Receiver<RouterCommand>,
) {
    let mut shaped: Option<(LinkShaper, u64)> = None;
    while let Ok(command) = inbox.recv() {
        match command {
            RouterCommand::EnableShaping(ports, choice, seed, reply) => {
                let opened = LinkShaper::open(&ports, choice, seed, filter.as_mut());
                let abilities =
                    opened.map(|opened| shaped.insert((opened, seed)).0.capabilities.clone());
                drop(reply.send(abilities));
            }
            RouterCommand::Apply(links, reply) => {
                let start = Instant::now();
                let outcome = cut_or_degrade_links(
                    shaped.as_mut().map(|(shaped, _)| shaped),
                    &links,
                    filter.as_mut(),
                );
                let shaping = shaped.as_ref().map(|(shaped, _)| shaped.capabilities.shaping);
                let seed = shaped.as_ref().map(|(_, seed)| *seed);
                let n_cuts = links.values().filter(|quality| quality.cut).count();
                let applied = |()| LinkChangeSummary {
                    back_end: back_end_kind,
                    shaping,
                    n_cuts,
                    n_bad: links.len() - n_cuts,
                    n_reset: 0,
                    // Netem uses the kernel's RNG, so the seed does not apply.
                    seed: seed.filter(|_| shaping == Some(ShapingMechanism::Emulated)),
                    duration_us: u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX),
                };
                drop(reply.send(outcome.map(applied)));
            }
            RouterCommand::ListCuts(reply) => drop(reply.send(filter.installed_cuts())),
        }
    }
}

fn cut_or_degrade_links(
    shaper: Option<&mut LinkShaper>,
    links: &AddressLinks,
    back_end: &mut dyn LinkBackEnd,
) -> Result<()> {
    if let Some(shaper) = shaper {
        return shaper.apply(links, back_end);
    }
    if let Some(((from, to), _)) = links.iter().find(|(_, quality)| !quality.is_plain_cut()) {
        return Err(Error::Unusable(format!(
            "this machine can cut the link from {from} to {to} but cannot degrade it"
        )));
    }
    back_end.replace_cuts(&links.keys().copied().collect_btree())
}

fn await_reply<T>(receiver: &Receiver<Result<T>>, action: &str) -> Result<T> {
    match receiver.recv_timeout(REPLY_TIMEOUT) {
        Ok(receiver) => receiver,
        Err(RecvTimeoutError::Timeout) => {
            Err(Error::Late { what: action.into(), limit_ms: REPLY_TIMEOUT.as_millis() as u64 })
        }
        Err(RecvTimeoutError::Disconnected) => {
            Err(Error::Unusable(format!("the router's thread died while {action}")))
        }
    }
}

//! Verifies a partition by sending datagrams between sockets in the nodes' namespaces: cut links
//! must drop them, and all others must deliver them.
//!
//! The probe uses UDP, because a ping needs the reverse link and cannot detect a one-way cut. It
//! has its own sockets, so it works whether a node is running, paused or dead.
//!
//! A round sends a datagram over every directed link, the cut ones first, and resends until all
//! uncut links have delivered. That measures the machine's current latency, and the cut links get a
//! short grace period beyond it. If a cut link delivers, rounds repeat until the deadline, because
//! a cut may take effect late.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::{Deserialize, Serialize};

use crate::deadline::AdaptiveDeadline;
use crate::ordered::CollectByInsertion;
use crate::partition::NodeCuts;
use crate::{Error, Result, TargetNode, netns};

/// How long to keep listening for datagrams on cut links after all intact links have delivered
/// theirs. Delivery between namespaces takes 5 us, or 36 us at the 99th percentile under load.
const GRACE: Duration = Duration::from_millis(1);
/// Initial backoff before resending; it doubles on each retry.
const RESEND_BACKOFF_MIN: Duration = Duration::from_millis(2);
const RESEND_BACKOFF_MAX: Duration = Duration::from_millis(50);
/// Maximum number of datagrams read between deadline checks, in case a node floods the probe port.
const DATAGRAMS_PER_POLL: usize = 256;

const MAGIC: [u8; 8] = *b"squallpr";
const DATAGRAM_BYTES: usize = 20;

/// Probes connectivity with a long-lived UDP socket in each node's namespace.
#[derive(Debug)]
pub struct PartitionProber {
    endpoints: Vec<ProbeEndpoint>,
    nonce: u64,
    /// How long to keep listening for datagrams on cut links after all intact links have delivered
    /// theirs.
    grace: Duration,
}

#[derive(Debug)]
struct ProbeEndpoint {
    id: String,
    address: SocketAddrV4,
    socket: UdpSocket,
}

/// The result of verifying a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProbeReport {
    /// Whether the partition was confirmed: in the last round of probes, every intact link
    /// delivered and no cut link did.
    pub ok: bool,
    /// Links that should be cut but delivered a datagram in the last round.
    pub leaked: Vec<(String, String)>,
    /// Links, as (from, to), that are not meant to be cut but delivered no probe datagram in the
    /// last round.
    pub dead: Vec<(String, String)>,
    /// Number of probe rounds.
    pub rounds: u32,
    /// Time from the first datagram to the end of the last round, in microseconds.
    pub took_us: u64,
}

/// Directed links, as pairs of indices into `endpoints`.
type LinkIndexSet = BTreeSet<(usize, usize)>;

impl PartitionProber {
    /// Opens a socket in every node's namespace.
    ///
    /// # Errors
    /// If a namespace cannot be entered or lacks its node's address.
    pub fn open(targets: &[TargetNode]) -> Result<PartitionProber> {
        let endpoints = targets
            .iter()
            .map(|target| ProbeEndpoint::open(&target.id, target.address, &target.namespace))
            .collect::<Result<_>>()?;
        Ok(PartitionProber { endpoints, nonce: 0, grace: GRACE })
    }

    /// Makes probes wait `extra` longer than the default before concluding that a cut link delivers
    /// nothing. On a delayed link, a leaked datagram arrives late.
    pub fn set_extra_grace_period(&mut self, extra: Duration) {
        self.grace = GRACE + extra;
    }

    /// Probes until exactly the `expected` links are cut or `timeout` expires, and reports any
    /// differences.
    ///
    /// # Errors
    /// If `expected` names an unknown node, or waiting on the sockets fails.
    pub fn verify_partition(
        &mut self,
        expected: &NodeCuts,
        timeout: Duration,
    ) -> Result<ProbeReport> {
        let (start, deadline) = (Instant::now(), AdaptiveDeadline::new(timeout));
        let cut = expected
            .iter()
            .map(|pair| self.link_indices(pair))
            .collect::<Result<LinkIndexSet>>()?;
        let must_pass: LinkIndexSet = self.all_links().difference(&cut).copied().collect_btree();
        for rounds in 1.. {
            let arrived = self.probe_all_links(&cut, &must_pass, &deadline)?;
            let leaked: Vec<_> =
                cut.intersection(&arrived).map(|&pair| self.endpoint_names(pair)).collect();
            let dead: Vec<_> =
                must_pass.difference(&arrived).map(|&pair| self.endpoint_names(pair)).collect();
            let ok = leaked.is_empty() && dead.is_empty();
            if ok || deadline.is_over() {
                let took_us = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
                return Ok(ProbeReport { ok, leaked, dead, rounds, took_us });
            }
        }
        unreachable!("the deadline expires before the round counter overflows")
    }

    /// Sends one round of probe datagrams over the links, and returns the links that delivered any.
    fn probe_all_links(
        &mut self,
        cut_links: &LinkIndexSet,
        intact_links: &LinkIndexSet,
        deadline: &AdaptiveDeadline,
    ) -> Result<LinkIndexSet> {
        self.nonce += 1;
        let mut arrived = LinkIndexSet::new();
        let mut backoff = RESEND_BACKOFF_MIN;
        loop {
            self.send(cut_links);
            self.send(&intact_links.difference(&arrived).copied().collect_btree());
            self.receive_probes(
                &mut arrived,
                intact_links,
                Instant::now() + backoff.min(deadline.remaining()),
            )?;
            if intact_links.is_subset(&arrived) || deadline.is_over() {
                break;
            }
            backoff = (backoff * 2).min(RESEND_BACKOFF_MAX);
        }
        // Include a link that does not exist, so that the wait lasts for the whole grace period.
        self.receive_probes(
            &mut arrived,
            &self.links_that_never_all_deliver(),
            Instant::now() + self.grace,
        )?;
        Ok(arrived)
    }

    /// Sends a probe datagram over each link; a failed send counts as a lost datagram.
    fn send(&self, pairs: &LinkIndexSet) {
        for &(from, to) in pairs {
            let mut datagram = [0; DATAGRAM_BYTES];
            datagram[..8].copy_from_slice(&MAGIC);
            datagram[8..16].copy_from_slice(&self.nonce.to_be_bytes());
            datagram[16..18].copy_from_slice(&(from as u16).to_be_bytes());
            datagram[18..].copy_from_slice(&(to as u16).to_be_bytes());
            let _ = self.endpoints[from].socket.send_to(&datagram, self.endpoints[to].address);
        }
    }

    /// Records arrivals until all `awaited` links have delivered or `deadline` passes.
    fn receive_probes(
        &self,
        delivered_links: &mut LinkIndexSet,
        awaited: &LinkIndexSet,
        deadline: Instant,
    ) -> Result<()> {
        loop {
            for to in 0..self.endpoints.len() {
                self.drain_socket(to, delivered_links);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() || awaited.is_subset(delivered_links) {
                return Ok(());
            }
            let mut polled: Vec<PollFd<'_>> =
                self.endpoints.iter().map(|end| PollFd::new(&end.socket, PollFlags::IN)).collect();
            let left = Timespec {
                tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
                tv_nsec: left.subsec_nanos().into(),
            };
            match poll(&mut polled, Some(&left)) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(Error::wrap_os_error("wait for probe datagrams")(error)),
            }
        }
    }

    fn drain_socket(&self, to: usize, arrived: &mut LinkIndexSet) {
        let mut datagram = [0; DATAGRAM_BYTES + 1];
        for _ in 0..DATAGRAMS_PER_POLL {
            let Ok((length, SocketAddr::V4(sender))) =
                self.endpoints[to].socket.recv_from(&mut datagram)
            else {
                return;
            };
            if let Some(from) = self.parse_sender(&datagram[..length], to)
                && self.endpoints[from].address == sender
            {
                arrived.insert((from, to));
            }
        }
    }

    /// Returns the sender's index if `datagram` is a probe of this round addressed to `to`.
    fn parse_sender(&self, datagram: &[u8], to: usize) -> Option<usize> {
        let datagram: &[u8; DATAGRAM_BYTES] = datagram.try_into().ok()?;
        let [magic @ .., f0, f1, t0, t1] = datagram;
        let expected = [MAGIC, self.nonce.to_be_bytes()].concat();
        let from = usize::from(u16::from_be_bytes([*f0, *f1]));
        (magic[..] == expected[..]
            && usize::from(u16::from_be_bytes([*t0, *t1])) == to
            && from < self.endpoints.len())
        .then_some(from)
    }

    fn all_links(&self) -> LinkIndexSet {
        let n = self.endpoints.len();
        (0..n)
            .flat_map(|from| (0..n).map(move |to| (from, to)))
            .filter(|(from, to)| from != to)
            .collect_btree()
    }

    fn links_that_never_all_deliver(&self) -> LinkIndexSet {
        let mut pairs = self.all_links();
        pairs.insert((self.endpoints.len(), self.endpoints.len()));
        pairs
    }

    fn link_indices(&self, (from, to): &(String, String)) -> Result<(usize, usize)> {
        let index_of = |id: &String| {
            let found = self.endpoints.iter().position(|end| end.id == *id);
            found.ok_or_else(|| Error::Unusable(format!("unknown node `{id}`")))
        };
        Ok((index_of(from)?, index_of(to)?))
    }

    fn endpoint_names(&self, (from, to): (usize, usize)) -> (String, String) {
        (self.endpoints[from].id.clone(), self.endpoints[to].id.clone())
    }
}

impl ProbeEndpoint {
    fn open(id: &str, address: Ipv4Addr, namespace: &std::path::Path) -> Result<ProbeEndpoint> {
        let namespace = netns::open(namespace)?;
        let open = || -> std::io::Result<(UdpSocket, SocketAddr)> {
            let socket = UdpSocket::bind((address, 0))?;
            socket.set_nonblocking(true)?;
            let bound = socket.local_addr()?;
            Ok((socket, bound))
        };
        let (socket, bound) = netns::in_namespace(namespace, open)?
            .map_err(Error::wrap_os_error(format!("open a probe socket in node `{id}`")))?;
        Ok(ProbeEndpoint {
            id: id.to_string(),
            address: SocketAddrV4::new(address, bound.port()),
            socket,
        })
    }
}

/// Prints one line per sender: `#` for itself, `.` for delivered, `x` for not delivered.
#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// Returns a prober with `n` endpoints on loopback, which need no namespaces.
    fn loopback_prober(n: usize) -> PartitionProber {
        let end = |number: usize| {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            socket.set_nonblocking(true).unwrap();
            let SocketAddr::V4(address) = socket.local_addr().unwrap() else {
                unreachable!("bound to IPv4")
            };
            ProbeEndpoint { id: format!("n{number}"), address, socket }
        };
        PartitionProber { endpoints: (1..=n).map(end).collect(), nonce: 0, grace: GRACE }
    }

    #[test]
    fn every_pair_passes_where_nothing_is_cut() {
        let report = loopback_prober(5).verify_partition(&NodeCuts::new(), TIMEOUT).unwrap();
        assert!(report.ok && report.dead.is_empty() && report.leaked.is_empty(), "{report:?}");
    }

    #[test]
    fn a_cut_that_does_not_cut_is_a_leak() {
        let pair = ("n1".to_string(), "n2".to_string());
        let report = loopback_prober(3)
            .verify_partition(&NodeCuts::from([pair.clone()]), Duration::from_millis(20))
            .unwrap();
        assert_eq!((report.ok, report.leaked, report.dead), (false, vec![pair], vec![]));
    }

    #[test]
    fn malformed_old_and_forged_datagrams_are_ignored() {
        let mut prober = loopback_prober(2);
        prober.nonce = 7;
        let valid = [&MAGIC[..], &7u64.to_be_bytes(), &[0, 0, 0, 1]].concat();
        let old = [&MAGIC[..], &6u64.to_be_bytes(), &[0, 0, 0, 1]].concat();
        let to_another = [&MAGIC[..], &7u64.to_be_bytes(), &[0, 0, 0, 0]].concat();
        let from_nobody = [&MAGIC[..], &7u64.to_be_bytes(), &[255, 255, 0, 1]].concat();
        let too_long = [&valid[..], &[0]].concat();
        let receiver = prober.endpoints[1].address;
        let stranger = UdpSocket::bind("127.0.0.1:0").unwrap();
        stranger.send_to(&valid, receiver).unwrap();
        for datagram in [&b""[..], b"rubbish", &old, &to_another, &from_nobody, &too_long] {
            prober.endpoints[0].socket.send_to(datagram, receiver).unwrap();
        }
        let mut arrived = LinkIndexSet::new();
        prober
            .receive_probes(
                &mut arrived,
                &LinkIndexSet::from([(0, 1)]),
                Instant::now() + Duration::from_millis(20),
            )
            .unwrap();
        assert_eq!(arrived, LinkIndexSet::new());
        prober.endpoints[0].socket.send_to(&valid, receiver).unwrap();
        prober
            .receive_probes(&mut arrived, &LinkIndexSet::from([(0, 1)]), Instant::now() + TIMEOUT)
            .unwrap();
        assert_eq!(arrived, LinkIndexSet::from([(0, 1)]));
    }
}

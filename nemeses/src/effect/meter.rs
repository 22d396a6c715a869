//! Measures directed links by sending numbered UDP datagrams and recording their arrival times.
//!
//! The meter opens its own sockets in the endpoints' namespaces and timestamps both sides with one
//! clock. One-way latencies are therefore exact, and measuring works whether or not a node is
//! running.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::time::{Duration, Instant};

use nix::sys::socket::{setsockopt, sockopt};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::measurement::{DatagramArrival, FlowMeasurement};
use crate::deadline::AdaptiveDeadline;
use crate::link_quality::DirectedLink;
use crate::ordered::CollectByInsertion;
use crate::{Error, Result, TargetNode, netns};

/// Size of the probe header: magic, nonce, sequence number, sender index, receiver index.
const HEADER_BYTES: usize = 8 + 8 + 4 + 2 + 2;
const MAGIC: [u8; 8] = *b"squallfl";
/// Combined size of the IPv4 and UDP headers.
const IP_AND_UDP_BYTES: usize = 28;
/// Receive buffer size, enough for a burst of a thousand datagrams.
const BUFFER_BYTES: usize = 4 << 20;
/// Maximum timeout of one `poll`, kept short so that a host stall shows up as a late wake-up.
const POLL_TIMEOUT_MAX: Duration = Duration::from_millis(10);

/// Parameters of the stream of probe datagrams sent over each link.
#[derive(Clone, Copy, Debug)]
pub struct ProbeFlowConfig {
    /// Number of datagrams to send over each link.
    pub n: u32,
    /// Size of each datagram as an IP packet; at least 52.
    pub bytes: usize,
    /// Interval between consecutive datagrams.
    pub spacing: Duration,
    /// How long to keep waiting for missing datagrams after the last one is sent.
    pub patience: Duration,
}

/// Measures links with a long-lived UDP socket in each endpoint's namespace.
#[derive(Debug)]
pub struct LinkMeter {
    endpoints: Vec<MeterEndpoint>,
    nonce: u64,
    longest_stall: Duration,
}

#[derive(Debug)]
struct MeterEndpoint {
    id: String,
    address: SocketAddrV4,
    socket: UdpSocket,
}

/// The measurement in progress on one link.
struct LinkMeasurementState {
    pair: DirectedLink,
    from: usize,
    to: usize,
    measurement: FlowMeasurement,
}

impl LinkMeter {
    /// Opens a UDP socket in each endpoint's namespace.
    ///
    /// # Errors
    /// If a namespace cannot be entered or lacks its endpoint's address.
    pub fn open(endpoints: &[TargetNode]) -> Result<LinkMeter> {
        let endpoints = endpoints.iter().map(MeterEndpoint::open).collect::<Result<_>>()?;
        Ok(LinkMeter { endpoints, nonce: 0, longest_stall: Duration::ZERO })
    }

    /// Sends `flow` over all `links` concurrently and returns the measurement of each link.
    ///
    /// # Errors
    /// If an endpoint of a link is unknown, or polling the sockets fails.
    pub fn measure(
        &mut self,
        links: impl IntoIterator<Item = DirectedLink>,
        flow: ProbeFlowConfig,
    ) -> Result<BTreeMap<DirectedLink, FlowMeasurement>> {
        self.nonce += 1;
        self.longest_stall = Duration::ZERO;
        let mut flows =
            links.into_iter().map(|pair| self.start_flow(pair)).collect::<Result<Vec<_>>>()?;
        if flows.is_empty() {
            return Ok(BTreeMap::new());
        }
        let start = Instant::now();
        let ns_since =
            |start: Instant| u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        for number in 0..flow.n {
            let due = start + flow.spacing * number;
            while Instant::now() < due {
                self.receive(&mut flows, start, due, flow)?;
            }
            for link in &mut flows {
                let datagram = self.build_datagram(link, number, flow);
                link.measurement.sent_ns.push(ns_since(start));
                // A failed send counts as a lost datagram.
                let _ = self.endpoints[link.from]
                    .socket
                    .send_to(&datagram, self.endpoints[link.to].address);
            }
            self.drain_sockets(&mut flows, start, flow);
        }
        let deadline = AdaptiveDeadline::new(flow.patience);
        while !deadline.is_over() && flows.iter().any(|link| link.measurement.n_lost() > 0) {
            self.receive(&mut flows, start, Instant::now() + deadline.remaining(), flow)?;
        }
        Ok(flows.into_iter().map(|link| (link.pair, link.measurement)).collect_btree())
    }

    /// Returns the longest time for which the host machine paused this process during the last
    /// measurement. Such a pause inflates the measured latencies.
    pub(super) fn longest_stall(&self) -> Duration {
        self.longest_stall
    }

    fn start_flow(&self, pair: DirectedLink) -> Result<LinkMeasurementState> {
        let index_of = |id: &String| {
            let found = self.endpoints.iter().position(|end| end.id == *id);
            found.ok_or_else(|| Error::Unusable(format!("unknown network endpoint `{id}`")))
        };
        Ok(LinkMeasurementState {
            from: index_of(&pair.from)?,
            to: index_of(&pair.to)?,
            pair,
            measurement: FlowMeasurement::default(),
        })
    }

    /// Builds a datagram whose whole content is deterministic, so that a bit flip is detected.
    fn build_datagram(
        &self,
        link: &LinkMeasurementState,
        sequence_number: u32,
        config: ProbeFlowConfig,
    ) -> Vec<u8> {
        let length = config.bytes.saturating_sub(IP_AND_UDP_BYTES).max(HEADER_BYTES);
        let mut datagram = Vec::with_capacity(length);
        datagram.extend_from_slice(&MAGIC);
        datagram.extend_from_slice(&self.nonce.to_be_bytes());
        datagram.extend_from_slice(&sequence_number.to_be_bytes());
        datagram.extend_from_slice(&(link.from as u16).to_be_bytes());
        datagram.extend_from_slice(&(link.to as u16).to_be_bytes());
        datagram.resize(length, sequence_number as u8);
        datagram
    }

    /// Waits for datagrams, at most until `until`, and records those that arrive.
    fn receive(
        &mut self,
        flows: &mut [LinkMeasurementState],
        start: Instant,
        until: Instant,
        flow: ProbeFlowConfig,
    ) -> Result<()> {
        let now = Instant::now();
        let left = until.saturating_duration_since(now).min(POLL_TIMEOUT_MAX);
        let due = now + left;
        let left = Timespec {
            tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: left.subsec_nanos().into(),
        };
        let mut polled: Vec<PollFd<'_>> =
            self.endpoints.iter().map(|end| PollFd::new(&end.socket, PollFlags::IN)).collect();
        match poll(&mut polled, Some(&left)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(Error::wrap_os_error("wait for datagrams")(error)),
        }
        self.longest_stall = self.longest_stall.max(due.elapsed());
        self.drain_sockets(flows, start, flow);
        Ok(())
    }

    fn drain_sockets(
        &self,
        flows: &mut [LinkMeasurementState],
        start: Instant,
        flow: ProbeFlowConfig,
    ) {
        let mut datagram = [0; 1 << 16];
        for (to, end) in self.endpoints.iter().enumerate() {
            while let Ok((length, SocketAddr::V4(sender))) = end.socket.recv_from(&mut datagram) {
                let arrived_ns = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
                let from = self.endpoints.iter().position(|end| end.address == sender);
                let link = flows.iter_mut().find(|link| link.to == to && Some(link.from) == from);
                if let Some(link) = link {
                    self.record_datagram(link, &datagram[..length], arrived_ns, flow);
                }
            }
        }
    }

    /// Records a datagram from the link's sender as intact or corrupted. Datagrams of earlier flows
    /// are ignored.
    fn record_datagram(
        &self,
        link: &mut LinkMeasurementState,
        datagram: &[u8],
        arrived_ns: u64,
        flow: ProbeFlowConfig,
    ) {
        let field = |range: std::ops::Range<usize>| datagram.get(range);
        let earlier = field(0..8) == Some(&MAGIC[..])
            && field(8..16).is_some_and(|nonce| {
                (1..self.nonce).any(|old| nonce == old.to_be_bytes().as_slice())
            });
        if earlier {
            return;
        }
        let number = field(16..20).and_then(|bytes| bytes.try_into().ok()).map(u32::from_be_bytes);
        let intact = number.filter(|number| {
            (*number as usize) < link.measurement.sent_ns.len()
                && self.build_datagram(link, *number, flow) == datagram
        });
        match intact {
            Some(number) => link.measurement.arrivals.push(DatagramArrival { number, arrived_ns }),
            None => link.measurement.n_damaged += 1,
        }
    }
}

impl MeterEndpoint {
    fn open(target: &TargetNode) -> Result<MeterEndpoint> {
        let address: Ipv4Addr = target.address;
        let open = || -> std::io::Result<(UdpSocket, SocketAddr)> {
            let socket = UdpSocket::bind((address, 0))?;
            socket.set_nonblocking(true)?;
            if setsockopt(&socket, sockopt::RcvBufForce, &BUFFER_BYTES).is_err() {
                // Without `CAP_NET_ADMIN`, the buffer size is capped by `net.core.rmem_max`.
                let _ = setsockopt(&socket, sockopt::RcvBuf, &BUFFER_BYTES);
            }
            let bound = socket.local_addr()?;
            Ok((socket, bound))
        };
        let namespace = netns::open(&target.namespace)?;
        let opened = netns::in_namespace(namespace, open)?;
        let (socket, bound) = opened
            .map_err(Error::wrap_os_error(format!("open a probe socket at `{}`", target.id)))?;
        Ok(MeterEndpoint {
            id: target.id.clone(),
            address: SocketAddrV4::new(address, bound.port()),
            socket,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a meter with two endpoints on loopback.
    fn loopback_meter() -> LinkMeter {
        let end = |id: &str| {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            socket.set_nonblocking(true).unwrap();
            let SocketAddr::V4(address) = socket.local_addr().unwrap() else { unreachable!() };
            MeterEndpoint { id: id.into(), address, socket }
        };
        LinkMeter { endpoints: vec![end("n1"), end("n2")], nonce: 0, longest_stall: Duration::ZERO }
    }

    const FLOW: ProbeFlowConfig = ProbeFlowConfig {
        n: 50,
        bytes: 100,
        spacing: Duration::from_micros(50),
        patience: Duration::from_secs(10),
    };

    #[test]
    fn sees_all_of_a_flow_on_a_healthy_link() {
        let mut meter = loopback_meter();
        for _ in 0..2 {
            let seen = meter
                .measure([DirectedLink::new("n1", "n2"), DirectedLink::new("n2", "n1")], FLOW)
                .unwrap();
            for seen in seen.values() {
                assert_eq!(
                    (
                        seen.n_sent(),
                        seen.n_lost(),
                        seen.n_duplicated(),
                        seen.n_reordered(),
                        seen.n_damaged
                    ),
                    (50, 0, 0, 0, 0)
                );
            }
        }
    }

    #[test]
    fn counts_corruption_but_ignores_earlier_flows_and_other_senders() {
        let mut meter = loopback_meter();
        meter.nonce = 3;
        let mut flows = [meter.start_flow(DirectedLink::new("n1", "n2")).unwrap()];
        flows[0].measurement.sent_ns = vec![0; 2];
        let good = meter.build_datagram(&flows[0], 1, FLOW);
        let mut bad = good.clone();
        bad[70] ^= 4;
        let mut old = good.clone();
        old[15] = 2;
        let stranger = UdpSocket::bind("127.0.0.1:0").unwrap();
        stranger.send_to(&good, meter.endpoints[1].address).unwrap();
        for datagram in [&good, &bad, &old, &good] {
            meter.endpoints[0].socket.send_to(datagram, meter.endpoints[1].address).unwrap();
        }
        let deadline = Instant::now() + Duration::from_secs(10);
        while flows[0].measurement.arrivals.len() < 2 && Instant::now() < deadline {
            meter.receive(&mut flows, Instant::now(), deadline, FLOW).unwrap();
        }
        let seen = &flows[0].measurement;
        assert_eq!((seen.arrivals.len(), seen.n_duplicated(), seen.n_damaged), (2, 1, 1));
    }

    #[test]
    fn reports_an_unknown_endpoint() {
        let error = loopback_meter().measure([DirectedLink::new("n1", "n9")], FLOW).unwrap_err();
        assert_eq!(error.to_string(), "unknown network endpoint `n9`");
    }
}

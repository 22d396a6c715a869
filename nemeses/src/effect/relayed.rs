//! Sends the probes through a relay, which carries only TCP. One byte stands for a datagram.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddrV4, TcpStream};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::measurement::{DatagramArrival, FlowMeasurement};
use super::meter::ProbeFlowConfig;
use crate::deadline::AdaptiveDeadline;
use crate::link_quality::DirectedLink;
use crate::partition::NodeCuts;
use crate::probe::ProbeReport;
use crate::relay::LoopbackRelay;
use crate::{Error, Result};

/// No fault blocks this port by its number.
const ANY_PORT: u16 = 0;

/// How long cut links are watched after the intact ones have delivered.
const GRACE: Duration = Duration::from_millis(2);

struct RelayedFlow {
    link: DirectedLink,
    sender: TcpStream,
    receiver: TcpStream,
    measurement: FlowMeasurement,
}

/// A probe connection over each of some links.
struct RelayedFlowSet {
    flows: Vec<RelayedFlow>,
    started: Instant,
}

impl RelayedFlowSet {
    fn open(relay: &LoopbackRelay, links: Vec<DirectedLink>, port: u16) -> Result<RelayedFlowSet> {
        let mut flows = Vec::new();
        for link in links {
            let opened = relay.open_probe(&link, port);
            let [sender, receiver] = opened.map_err(Error::wrap_os_error("probe the relay"))?;
            flows.push(RelayedFlow { link, sender, receiver, measurement: Default::default() });
        }
        Ok(RelayedFlowSet { flows, started: Instant::now() })
    }

    fn send(&mut self) {
        for flow in &mut self.flows {
            flow.measurement.sent_ns.push(self.started.elapsed().as_nanos() as u64);
            // A failed send counts as a loss.
            let _ = flow.sender.write(b".");
        }
    }

    /// Waits for any arrival, at most for `timeout`.
    fn receive(&mut self, timeout: Duration) {
        let mut polled =
            Vec::from_iter(self.flows.iter().map(|it| PollFd::new(&it.receiver, PollFlags::IN)));
        let _ = poll(&mut polled, Timespec::try_from(timeout).ok().as_ref());
        for RelayedFlow { receiver, measurement, .. } in &mut self.flows {
            for _ in 0..receiver.read(&mut [0; 256]).unwrap_or(0) {
                let number = measurement.arrivals.len() as u32;
                let arrived_ns = self.started.elapsed().as_nanos() as u64;
                measurement.arrivals.push(DatagramArrival { number, arrived_ns });
            }
        }
    }

    fn receive_until(&mut self, end: Instant) {
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            self.receive(left);
        }
    }

    fn await_delivery(&mut self, timeout: Duration, is_awaited: impl Fn(&DirectedLink) -> bool) {
        let deadline = AdaptiveDeadline::new(timeout);
        let is_pending = |it: &RelayedFlow| it.measurement.n_lost() > 0 && is_awaited(&it.link);
        while self.flows.iter().any(is_pending) && !deadline.is_over() {
            self.receive(deadline.remaining());
        }
    }
}

impl LoopbackRelay {
    /// Verifies that exactly the `cuts` among `nodes` deliver nothing. A leak may take `delay`.
    ///
    /// # Errors
    /// If the probe connections cannot be opened.
    pub fn verify_partition(
        &self,
        nodes: &[String],
        cuts: &NodeCuts,
        delay: Duration,
        timeout: Duration,
    ) -> Result<ProbeReport> {
        let is_cut = |link: &DirectedLink| cuts.contains(&(link.from.clone(), link.to.clone()));
        let pairs =
            nodes.iter().flat_map(|from| nodes.iter().map(move |to| DirectedLink::new(from, to)));
        let mut links = Vec::from_iter(pairs.filter(|link| link.from != link.to));
        // The relay then sees the probes of the cut links first.
        links.sort_by_key(|link| !is_cut(link));
        let mut set = RelayedFlowSet::open(self, links, ANY_PORT)?;
        set.send();
        set.await_delivery(timeout, |link| !is_cut(link));
        set.receive_until(Instant::now() + delay + GRACE);
        let mut leaked = Vec::new();
        let mut dead = Vec::new();
        for RelayedFlow { link, measurement, .. } in set.flows {
            match (is_cut(&link), measurement.n_arrived()) {
                (true, 1..) => leaked.push((link.from, link.to)),
                (false, 0) => dead.push((link.from, link.to)),
                _ => {}
            }
        }
        let took_us = set.started.elapsed().as_micros() as u64;
        Ok(ProbeReport {
            ok: leaked.is_empty() && dead.is_empty(),
            leaked,
            dead,
            rounds: 1,
            took_us,
        })
    }

    pub(super) fn measure(
        &self,
        links: Vec<DirectedLink>,
        flow: ProbeFlowConfig,
    ) -> Result<BTreeMap<DirectedLink, FlowMeasurement>> {
        if links.is_empty() {
            return Ok(BTreeMap::new());
        }
        let mut set = RelayedFlowSet::open(self, links, ANY_PORT)?;
        for number in 0..flow.n {
            set.receive_until(set.started + flow.spacing * number);
            set.send();
            set.receive(Duration::ZERO);
        }
        set.await_delivery(flow.patience, |_| true);
        Ok(set.flows.into_iter().map(|it| (it.link, it.measurement)).collect())
    }

    pub(super) fn is_port_reachable(
        &self,
        link: &DirectedLink,
        port: u16,
        timeout: Duration,
    ) -> Result<bool> {
        let mut set = RelayedFlowSet::open(self, vec![link.clone()], port)?;
        set.send();
        set.await_delivery(timeout, |_| true);
        Ok(set.flows[0].measurement.n_lost() == 0)
    }

    /// Like [`TcpStream::connect_timeout`], for the endpoint `from`.
    pub(crate) fn connect_timeout(
        &self,
        from: &str,
        address: SocketAddrV4,
        timeout: Duration,
    ) -> io::Result<TcpStream> {
        let stream = self.connect(from, address.into())?;
        let timeout = Timespec::try_from(timeout).ok();
        if poll(&mut [PollFd::new(&stream, PollFlags::OUT)], timeout.as_ref())? == 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        stream.set_nonblocking(false)?;
        stream.take_error()?.map_or(Ok(stream), Err)
    }
}

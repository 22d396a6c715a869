//! Verifies a change of link quality: measures each changed property and checks it against a
//! [`BoundedMeasurement`].
//!
//! The measurements are chosen from the qualities before and after the change, so the same code
//! verifies injections and heals. A failed probe is retried until the deadline, because a fault may
//! take effect late.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::bound::{BoundedMeasurement, latency_range};
use super::connections::{ConnectOutcome, TcpResetProbe, find_endpoint};
use super::expected::{
    ARRIVAL_GRACE, DEFAULT_SPACING, MEDIAN_LATENCY_LABEL, OutageProbe, SHORT_FLOW_LENGTH,
    SMALL_PACKET_BYTES, SmallPacketProbe, adds_measurable_jitter, max_transit_time,
    throughput_range,
};
use super::measurement::FlowMeasurement;
use super::meter::{LinkMeter, ProbeFlowConfig};
use super::parallel::parallel_map;
use super::ports;
use super::transport::ProbeTransport;
use crate::deadline::AdaptiveDeadline;
use crate::link_quality::{DirectedLink, LinkQuality};
use crate::ordered::CollectByInsertion;
use crate::relay::LoopbackRelay;
use crate::{Result, TargetNode};

/// Size of a full-MTU packet on a healthy link.
const LARGE_PACKET_BYTES: usize = 1500;
/// Number of datagrams in a jitter probe; small, so that they rarely queue behind each other on an
/// order-preserving link.
const JITTER_FLOW_LENGTH: u32 = 9;
/// Interval between the datagrams that measure jitter. It is long enough for the random delay that
/// the switch adds to change from one datagram to the next.
const JITTER_SPACING: Duration = Duration::from_millis(20);
/// Shortest pause of the host machine that spoils a jitter measurement. A pause this long delays
/// enough datagrams to look like jitter.
const JITTER_STALL: Duration = JITTER_SPACING.saturating_mul(JITTER_FLOW_LENGTH / 2 - 1);
/// Maximum number of times that jitter is measured. A measurement is repeated if the host machine
/// paused during it.
const JITTER_ATTEMPTS_MAX: u32 = 3;
/// Number of datagrams in a throughput probe.
const THROUGHPUT_FLOW_LENGTH: u32 = 200;
/// Each retry of a probe halves the rate at which datagrams are sent, up to this many times.
const SLOWDOWN_MAX_LOG2: u32 = 4;
/// The interval between a link's datagrams is at least this duration times the number of links
/// being probed, so that a slow machine is not overloaded.
const SPACING_PER_LINK: Duration = Duration::from_micros(15);

/// A link's quality before a change and after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkQualityChange {
    /// The link's quality before the change.
    pub before: LinkQuality,
    /// The link's quality after the change.
    pub now: LinkQuality,
}

/// The results of probing a change of link quality.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkEffectReport {
    /// Whether the change took effect: all measurements were within their expected bounds in the
    /// same attempt. Jitter is an exception, and may have passed in an earlier attempt.
    pub ok: bool,
    /// The measurements of each link in the last attempt.
    pub links: BTreeMap<DirectedLink, Vec<BoundedMeasurement>>,
    /// Number of probe attempts.
    pub tries: u32,
    /// Total duration of the probe, in microseconds.
    pub took_us: u64,
}

impl LinkEffectReport {
    /// Returns whether the probe is inconclusive because no link could be measured: all were cut,
    /// or no connection could be opened.
    #[must_use]
    pub fn has_no_measurements(&self) -> bool {
        self.links.values().all(Vec::is_empty)
    }
}

/// Verifies by measurement that changes of link quality took effect.
#[derive(Debug)]
pub struct LinkProber {
    endpoints: Vec<TargetNode>,
    meter: ProbeTransport,
    /// The lowest latency of each link before it was last delayed, in microseconds.
    idle_latency_us: BTreeMap<DirectedLink, u64>,
}

/// TCP connections opened before a change, over the links that the change will reset.
#[derive(Debug, Default)]
pub struct ConnectionsAwaitingReset {
    connections: BTreeMap<DirectedLink, TcpResetProbe>,
}

/// Returns the factor by which to lengthen the interval between datagrams on this `attempt`.
/// Retries send more slowly, because a busy machine drops packets and that would look like link
/// loss. Reordering is always probed at full speed, since a slow flow would hide it.
fn send_interval_factor(changes: &BTreeMap<DirectedLink, LinkQualityChange>, attempt: u32) -> u32 {
    let reorders = changes
        .values()
        .any(|change| change.before.reorder.is_some() || change.now.reorder.is_some());
    if reorders { 1 } else { 1 << (attempt - 1).min(SLOWDOWN_MAX_LOG2) }
}

/// For each link, its measured values and their expected bounds.
type BoundsByLink = BTreeMap<DirectedLink, Vec<BoundedMeasurement>>;

impl LinkProber {
    /// Opens a probe socket at each endpoint.
    ///
    /// # Errors
    /// If a namespace cannot be entered or lacks its endpoint's address.
    pub fn open(endpoints: &[TargetNode]) -> Result<LinkProber> {
        let meter = ProbeTransport::Datagrams(LinkMeter::open(endpoints)?);
        Ok(LinkProber { endpoints: endpoints.to_vec(), meter, idle_latency_us: BTreeMap::new() })
    }

    /// Returns a prober for the links of `relay`.
    #[must_use]
    pub fn for_relay(endpoints: &[TargetNode], relay: LoopbackRelay) -> LinkProber {
        let meter = ProbeTransport::Relay(relay);
        LinkProber { endpoints: endpoints.to_vec(), meter, idle_latency_us: BTreeMap::new() }
    }

    /// Measures the latency of the healthy links that `changes` will delay, so that the heal can be
    /// verified against it. Call this before applying the changes.
    ///
    /// # Errors
    /// If an endpoint of a link is unknown, or a socket operation fails.
    pub fn measure_idle_latency(
        &mut self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
    ) -> Result<()> {
        let delayed = changes.iter().filter(|(_, LinkQualityChange { before, now })| {
            *before == LinkQuality::default() && now.delay_us > 0
        });
        let flow = ProbeFlowConfig {
            n: JITTER_FLOW_LENGTH,
            bytes: SMALL_PACKET_BYTES,
            spacing: DEFAULT_SPACING.max(SPACING_PER_LINK * changes.len() as u32),
            patience: ARRIVAL_GRACE,
        };
        let measured = self.meter.measure(delayed.map(|(pair, _)| pair.clone()), flow)?;
        let latencies =
            measured.into_iter().filter_map(|(pair, it)| Some((pair, it.fastest_us()?)));
        self.idle_latency_us.extend(latencies);
        Ok(())
    }

    /// Opens a TCP connection over each link on which `changes` will reset connections, so that the
    /// reset can be verified later. Call this before applying the changes.
    ///
    /// # Errors
    /// If an endpoint of a link is unknown.
    pub fn prepare(
        &self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
    ) -> Result<ConnectionsAwaitingReset> {
        let is_reset = |change: &LinkQualityChange| {
            let resets = change.now.resets > change.before.resets
                || change.now.refuse != change.before.refuse;
            resets && !change.before.refuse && !change.before.cut
        };
        // A connection over a link that is cut in either direction would only time out.
        let is_open = |pair: &DirectedLink| changes.get(pair).is_none_or(|it| !it.before.cut);
        // One connection covers both directions of a link.
        let is_covered = |pair: &DirectedLink| {
            let back = pair.reversed();
            back < *pair && changes.get(&back).is_some_and(is_reset)
        };
        let to_be_reset = changes.iter().filter(|(pair, change)| {
            is_reset(change) && is_open(&pair.reversed()) && !is_covered(pair)
        });
        let opened = parallel_map(to_be_reset, |(pair, _)| -> Result<_> {
            Ok((pair.clone(), TcpResetProbe::open(self.meter.relay(), &self.endpoints, pair)?))
        });
        let mut connections = BTreeMap::new();
        for opened in opened {
            if let (pair, ConnectOutcome::Open(connection)) = opened? {
                connections.insert(pair, connection);
            }
        }
        Ok(ConnectionsAwaitingReset { connections })
    }

    /// Probes the links until they match `changes` or `timeout` expires, and reports the
    /// measurements. Links that stay cut cannot be measured and are skipped.
    ///
    /// # Errors
    /// If an endpoint of a link is unknown, or a socket operation fails.
    pub fn verify_changes(
        &mut self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
        prepared: &mut ConnectionsAwaitingReset,
        timeout: Duration,
    ) -> Result<LinkEffectReport> {
        let (start, deadline) = (Instant::now(), AdaptiveDeadline::new(timeout));
        let visible = changes
            .iter()
            .filter(|(_, change)| !change.now.cut || change.now.cut != change.before.cut);
        let changes: BTreeMap<DirectedLink, LinkQualityChange> =
            visible.map(|(pair, change)| (pair.clone(), change.clone())).collect_btree();
        let resets = self.probe_tcp_resets(&changes, prepared, timeout)?;
        let mut confirmed_jitter = BoundsByLink::new();
        for tries in 1.. {
            let mut links = resets.clone();
            for (pair, bounds) in self.run_probe_attempt(
                &changes,
                send_interval_factor(&changes, tries),
                &mut confirmed_jitter,
            )? {
                links.entry(pair).or_default().extend(bounds);
            }
            let ok = links.values().flatten().all(BoundedMeasurement::holds);
            if ok || deadline.is_over() {
                let took_us = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
                return Ok(LinkEffectReport {
                    ok: ok && links.values().any(|bounds| !bounds.is_empty()),
                    links,
                    tries,
                    took_us,
                });
            }
        }
        unreachable!("the deadline expires before the attempt counter overflows")
    }

    fn run_probe_attempt(
        &mut self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
        send_interval_factor: u32,
        passed_jitter_links: &mut BoundsByLink,
    ) -> Result<BoundsByLink> {
        let mut results = BoundsByLink::new();
        let mut add = |more: BoundsByLink| {
            more.into_iter()
                .for_each(|(pair, bounds)| results.entry(pair).or_default().extend(bounds))
        };
        add(self.probe_small_packets(changes, send_interval_factor)?);
        add(self.probe_jitter(changes, passed_jitter_links)?);
        add(self.probe_mtu(changes)?);
        add(self.probe_throughput(changes)?);
        add(self.probe_outages(changes)?);
        add(self.probe_ports(changes)?);
        Ok(results)
    }

    /// Probes reachability, loss, duplication, reordering, corruption and latency with small
    /// datagrams, on all links concurrently.
    fn probe_small_packets(
        &mut self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
        send_interval_factor: u32,
    ) -> Result<BoundsByLink> {
        let probe_for = |change: &LinkQualityChange| {
            SmallPacketProbe::from_change(change).filter(|small| small.n > 0)
        };
        let probes: BTreeMap<&DirectedLink, SmallPacketProbe> = changes
            .iter()
            .filter_map(|(pair, change)| Some((pair, probe_for(change)?)))
            .collect_btree();
        let flow = ProbeFlowConfig {
            n: probes.values().map(|small| small.n).max().unwrap_or(0),
            bytes: SMALL_PACKET_BYTES,
            spacing: probes
                .values()
                .map(|small| small.spacing)
                .max()
                .unwrap_or(DEFAULT_SPACING)
                .max(SPACING_PER_LINK * probes.len() as u32)
                * send_interval_factor,
            patience: probes.values().map(|small| small.timeout).max().unwrap_or(ARRIVAL_GRACE),
        };
        let measured = self.meter.measure(probes.keys().copied().cloned(), flow)?;
        Ok(measured
            .into_iter()
            .map(|(pair, measured)| {
                let idle_us = self.idle_latency_us.get(&pair).copied().unwrap_or(0);
                let bounds = SmallPacketProbe::compute_bounds(&changes[&pair], &measured, idle_us);
                (pair, bounds)
            })
            .collect_btree())
    }

    /// Measures latency and jitter. A link passes if its latencies are spread out, meaning that
    /// only a few lie within `jitter / 8` of their median. The median is used because a busy
    /// machine adds outliers.
    ///
    /// A link that passes is added to `passed_links` and not measured again. With many links, some
    /// would otherwise fail by chance in every attempt.
    fn probe_jitter(
        &mut self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
        passed_links: &mut BoundsByLink,
    ) -> Result<BoundsByLink> {
        let jitters = changes.iter().filter(|(pair, change)| {
            adds_measurable_jitter(change) && !passed_links.contains_key(pair)
        });
        let links: Vec<DirectedLink> = jitters.map(|(pair, _)| pair.clone()).collect();
        let flow = ProbeFlowConfig {
            n: JITTER_FLOW_LENGTH,
            bytes: SMALL_PACKET_BYTES,
            spacing: JITTER_SPACING,
            patience: links
                .iter()
                .map(|pair| max_transit_time(&changes[pair].now))
                .max()
                .unwrap_or(ARRIVAL_GRACE),
        };
        let (mut measured, mut has_stalled) = (BTreeMap::new(), false);
        for _ in 0..JITTER_ATTEMPTS_MAX {
            measured = self.meter.measure(links.iter().cloned(), flow)?;
            has_stalled = self.meter.longest_stall() >= JITTER_STALL;
            if !has_stalled {
                break;
            }
        }
        let check = |(pair, measured): (DirectedLink, FlowMeasurement)| {
            let LinkQualityChange { before, now } = &changes[&pair];
            let what = format!(
                "probe datagrams (out of {JITTER_FLOW_LENGTH}) whose latency is close to the median despite \
                 the jitter"
            );
            let alike = measured.n_near_median(now.jitter_us / 8);
            let alike =
                BoundedMeasurement::new(&what, alike, (0, Some((JITTER_FLOW_LENGTH / 2).into())));
            let median = BoundedMeasurement::new(
                MEDIAN_LATENCY_LABEL,
                measured.median_us().unwrap_or(0),
                latency_range(before, now),
            );
            let stalled = has_stalled.then(|| {
                BoundedMeasurement::new(
                    "stalls of this machine that distorted the jitter measurement",
                    1,
                    (0, Some(0)),
                )
            });
            (pair, [median, alike].into_iter().chain(stalled).collect())
        };
        let mut results: BoundsByLink = measured.into_iter().map(check).collect_btree();
        results.extend(passed_links.clone());
        passed_links.clone_from(&results);
        passed_links.retain(|_, bounds| bounds.iter().all(BoundedMeasurement::holds));
        Ok(results)
    }

    /// Probes MTU black holes with full-size packets.
    fn probe_mtu(
        &mut self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
    ) -> Result<BoundsByLink> {
        let has_mtu_changed =
            |change: &LinkQualityChange| change.now.mtu != change.before.mtu && !change.now.cut;
        let links: Vec<DirectedLink> = changes
            .iter()
            .filter(|(_, change)| has_mtu_changed(change))
            .map(|(pair, _)| pair.clone())
            .collect();
        let flow = ProbeFlowConfig {
            n: SHORT_FLOW_LENGTH,
            bytes: LARGE_PACKET_BYTES,
            spacing: DEFAULT_SPACING,
            patience: links
                .iter()
                .map(|pair| max_transit_time(&changes[pair].now))
                .max()
                .unwrap_or(ARRIVAL_GRACE),
        };
        let measured = self.meter.measure(links, flow)?;
        let check = |(pair, measured): (DirectedLink, FlowMeasurement)| {
            let drops_large =
                changes[&pair].now.mtu.is_some_and(|mtu| usize::from(mtu) < LARGE_PACKET_BYTES);
            let expected = if drops_large { (0, Some(0)) } else { (1, None) };
            let bound = BoundedMeasurement::new(
                &format!("{LARGE_PACKET_BYTES}-byte packets that arrived"),
                measured.n_arrived().into(),
                expected,
            );
            (pair, vec![bound])
        };
        Ok(measured.into_iter().map(check).collect_btree())
    }

    /// Probes rate limits by flooding the links. Limited links are measured together; links whose
    /// limit was lifted are measured one by one, so that each gets the machine's full capacity.
    fn probe_throughput(
        &mut self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
    ) -> Result<BoundsByLink> {
        let changed = changes
            .iter()
            .filter(|(_, change)| change.now.rate != change.before.rate && !change.now.cut);
        let (limited, unlimited): (Vec<_>, Vec<_>) =
            changed.partition(|(_, change)| change.now.rate.is_some());
        let mut results = BoundsByLink::new();
        for links in std::iter::once(limited).chain(unlimited.into_iter().map(|link| vec![link])) {
            let mtu = links.iter().filter_map(|(_, change)| change.now.mtu).map(usize::from).min();
            let flow = ProbeFlowConfig {
                n: THROUGHPUT_FLOW_LENGTH,
                bytes: mtu.unwrap_or(LARGE_PACKET_BYTES).min(LARGE_PACKET_BYTES),
                spacing: Duration::ZERO,
                patience: links
                    .iter()
                    .map(|(_, change)| max_transit_time(&change.now))
                    .max()
                    .unwrap_or(ARRIVAL_GRACE),
            };
            let measured =
                self.meter.measure(links.iter().map(|(pair, _)| (*pair).clone()), flow)?;
            for (pair, change) in links {
                let pace = measured[pair].kbit_per_s(flow.bytes).unwrap_or(0);
                results.insert(
                    pair.clone(),
                    vec![BoundedMeasurement::new(
                        "throughput in kbit/s",
                        pace,
                        throughput_range(change),
                    )],
                );
            }
        }
        Ok(results)
    }

    /// Verifies link stalls and link flaps with a steady stream of datagrams. A stall is measured
    /// as the longest gap between arrivals. A flap is measured as the longest run of lost
    /// datagrams, because a gap alone could also come from a pause of the host.
    fn probe_outages(
        &mut self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
    ) -> Result<BoundsByLink> {
        let probe_for = |change: &LinkQualityChange| {
            (!change.now.cut).then(|| OutageProbe::from_change(change)).flatten()
        };
        let probes: BTreeMap<&DirectedLink, OutageProbe> = changes
            .iter()
            .filter_map(|(pair, change)| Some((pair, probe_for(change)?)))
            .collect_btree();
        let Some(spacing) = probes.values().map(|probe| probe.outage / 20).min() else {
            return Ok(BoundsByLink::new());
        };
        let spacing = spacing.clamp(Duration::from_micros(500), Duration::from_millis(20));
        let length = probes.values().map(|probe| probe.flow_duration).max().unwrap_or_default();
        let flow = ProbeFlowConfig {
            n: u32::try_from(length.as_nanos() / spacing.as_nanos().max(1))
                .unwrap_or(SHORT_FLOW_LENGTH)
                .max(SHORT_FLOW_LENGTH),
            bytes: SMALL_PACKET_BYTES,
            spacing,
            patience: changes
                .values()
                .map(|change| max_transit_time(&change.now))
                .max()
                .unwrap_or(ARRIVAL_GRACE),
        };
        let measured = self.meter.measure(probes.keys().copied().cloned(), flow)?;
        let check = |(pair, measured): (DirectedLink, FlowMeasurement)| {
            let probe = &probes[&pair];
            let (what, seen_us) = if probe.drops_packets {
                ("longest period of packet loss in microseconds", measured.longest_loss_us())
            } else {
                (
                    "longest gap between packets in microseconds",
                    measured.longest_gap_caused_by_link_us(),
                )
            };
            let bound = BoundedMeasurement::new(what, seen_us, probe.expected);
            (pair, vec![bound])
        };
        Ok(measured.into_iter().map(check).collect_btree())
    }

    /// Probes the ports that the change blocks or unblocks.
    fn probe_ports(
        &self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
    ) -> Result<BoundsByLink> {
        let mut results = BoundsByLink::new();
        for (pair, LinkQualityChange { before, now }) in
            changes.iter().filter(|(_, change)| !change.now.cut)
        {
            let (from, to) = (
                find_endpoint(&self.endpoints, &pair.from)?,
                find_endpoint(&self.endpoints, &pair.to)?,
            );
            for port in before.cut_ports.symmetric_difference(&now.cut_ports) {
                let expected =
                    if now.cut_ports.contains(port) { (0, Some(0)) } else { (1, Some(1)) };
                let timeout = max_transit_time(now);
                let passes = match self.meter.relay() {
                    Some(relay) => Some(relay.is_port_reachable(pair, *port, timeout)?),
                    None => ports::is_port_reachable(from, to, *port, timeout)?,
                };
                let bound = passes.map(|passes| {
                    BoundedMeasurement::new(
                        &format!("datagrams delivered on port {port}"),
                        passes.into(),
                        expected,
                    )
                });
                results.entry(pair.clone()).or_default().extend(bound);
            }
        }
        Ok(results)
    }

    /// Verifies that a fault reset the connections that were opened before it or, after a heal,
    /// that new connections work again.
    fn probe_tcp_resets(
        &self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
        opened_before: &mut ConnectionsAwaitingReset,
        timeout: Duration,
    ) -> Result<BoundsByLink> {
        let connections = opened_before.connections.iter_mut();
        let reset = parallel_map(connections, |(pair, connection)| -> Result<_> {
            let Some(change) = changes.get(pair) else { return Ok(None) };
            let is_reset = connection.is_reset(timeout);
            let mut bounds = vec![BoundedMeasurement::new(
                "connections reset at both ends",
                is_reset.into(),
                (1, Some(1)),
            )];
            let refused = connection.is_new_connection_refused(&self.endpoints, pair)?;
            let expected = if change.now.refuse { (1, Some(1)) } else { (0, Some(0)) };
            bounds.extend(refused.map(|refused| {
                BoundedMeasurement::new("new connections refused", refused.into(), expected)
            }));
            Ok(Some((pair.clone(), bounds)))
        });
        let ends_resets = |(_, change): &(&DirectedLink, &LinkQualityChange)| {
            (change.now.resets < change.before.resets || change.before.refuse) && !change.now.refuse
        };
        let open = parallel_map(changes.iter().filter(ends_resets), |(pair, _)| -> Result<_> {
            Ok(Some((pair.clone(), self.probe_new_connection(pair, timeout)?)))
        });
        let all: Result<Vec<_>> = reset.into_iter().chain(open).collect();
        Ok(all?.into_iter().flatten().collect_btree())
    }

    /// Checks that new connections work again. A timeout is inconclusive: other faults delay and
    /// drop packets, and a cut of the reverse link prevents any connection.
    fn probe_new_connection(
        &self,
        pair: &DirectedLink,
        timeout: Duration,
    ) -> Result<Vec<BoundedMeasurement>> {
        let is_alive = match TcpResetProbe::open(self.meter.relay(), &self.endpoints, pair)? {
            ConnectOutcome::Late => return Ok(Vec::new()),
            ConnectOutcome::Open(mut connection) => connection.is_alive(timeout),
            ConnectOutcome::Refused => false,
        };
        Ok(vec![BoundedMeasurement::new(
            "new connections that work",
            is_alive.into(),
            (1, Some(1)),
        )])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link_quality::ReorderSettings;

    #[test]
    fn each_attempt_is_slower_unless_it_probes_reordering() {
        let of = |now: LinkQuality| {
            let changes = BTreeMap::from([(
                DirectedLink::new("n1", "n2"),
                LinkQualityChange { before: LinkQuality::default(), now },
            )]);
            [1, 2, 3, 5, 40].map(|tries| send_interval_factor(&changes, tries))
        };
        assert_eq!(
            of(LinkQuality { corrupt_ppm: 100_000, ..LinkQuality::default() }),
            [1, 2, 4, 16, 16]
        );
        let reorder = Some(ReorderSettings { share_ppm: 100_000, by_us: 10_000 });
        assert_eq!(of(LinkQuality { reorder, ..LinkQuality::default() }), [1; 5]);
    }
}

//! Verifies a change of link quality: measures each changed property and checks it against a
//! [`MeasurementBound`].
//!
//! The measurements are chosen from the qualities before and after the change, so the same code
//! verifies injections and heals. A failed probe is retried until the deadline, because a fault may
//! take effect late.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::at_once::ask_all;
use super::bound::{Bound, delay};
use super::connections::{Connection, Opening, target};
use super::meter::{Flow, Meter};
use super::ports;
use super::seen::Seen;
use super::wanted::{
    FEW, MEDIAN, PATIENCE, SMALL, SPACING, Silence, Small, longest, paces, shows_jitter,
};
use crate::link::{Pair, Quality};
use crate::ordered::Gather;
use crate::patience::Patience;
use crate::{Result, Target};

/// Size of a full-MTU packet on a healthy link.
const LARGE: usize = 1500;
/// Number of datagrams in a jitter probe; small, so that they rarely queue behind each other on an
/// order-preserving link.
const JITTERED: u32 = 9;
/// Interval between the datagrams of a jitter probe, long enough for the switch's jitter to change.
const JITTER_SPACING: Duration = Duration::from_millis(20);
/// A host stall of this length delays enough datagrams to be mistaken for jitter.
const JITTER_STALL: Duration = JITTER_SPACING.saturating_mul(JITTERED / 2 - 1);
/// Maximum number of jitter flows sent to get one without a host stall.
const JITTER_FLOWS: u32 = 3;
/// Number of datagrams in a throughput probe.
const PACED: u32 = 200;
/// Base-2 logarithm of the maximum factor by which a retry slows the flow down.
const SLOWNESS_MAX_LOG: u32 = 4;
/// Minimum send interval per link, so that a flow over many links does not overload a slow machine.
const PER_LINK: Duration = Duration::from_micros(15);

/// A link's quality before a change and after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Turn {
    /// The link's quality before the change.
    pub before: Quality,
    /// The link's quality after the change.
    pub now: Quality,
}

/// The results of probing a change of link quality.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EffectReport {
    /// Whether all bounds held on all links in a single attempt. Only jitter that an earlier
    /// attempt confirmed is not measured again.
    pub ok: bool,
    /// The measurements of each link in the last attempt.
    pub links: BTreeMap<Pair, Vec<Bound>>,
    /// Number of probe attempts.
    pub tries: u32,
    /// Total duration of the probe, in microseconds.
    pub took_us: u64,
}

impl EffectReport {
    /// Returns whether the probe is inconclusive because no link could be measured: all were cut,
    /// or no connection could be opened.
    #[must_use]
    pub fn saw_nothing(&self) -> bool {
        self.links.values().all(Vec::is_empty)
    }
}

/// Verifies by measurement that changes of link quality took effect.
#[derive(Debug)]
pub struct LinkProber {
    ends: Vec<Target>,
    meter: Meter,
}

/// TCP connections opened before a change, over the links that the change will reset.
#[derive(Debug, Default)]
pub struct Prepared {
    connections: BTreeMap<Pair, Connection>,
}

/// Returns the factor by which attempt `tries` slows the flow down. A busy machine drops packets
/// from full queues, which must not be blamed on the link. Reordering is probed at full speed,
/// because a slow flow would hide it.
fn slowness(turns: &BTreeMap<Pair, Turn>, tries: u32) -> u32 {
    let reorders =
        turns.values().any(|turn| turn.before.reorder.is_some() || turn.now.reorder.is_some());
    if reorders { 1 } else { 1 << (tries - 1).min(SLOWNESS_MAX_LOG) }
}

/// The measurements taken, by link.
type Found = BTreeMap<Pair, Vec<Bound>>;

impl LinkProber {
    /// Opens a probe socket at each endpoint.
    ///
    /// # Errors
    /// If a namespace cannot be entered or lacks its endpoint's address.
    pub fn open(ends: &[Target]) -> Result<LinkProber> {
        Ok(LinkProber { ends: ends.to_vec(), meter: Meter::open(ends)? })
    }

    /// Opens a connection over each link whose connections will be reset. Call this before applying
    /// the change.
    ///
    /// # Errors
    /// If an endpoint of a link is unknown.
    pub fn prepare(&self, turns: &BTreeMap<Pair, Turn>) -> Result<Prepared> {
        let is_reset = |turn: &Turn| {
            let resets =
                turn.now.resets > turn.before.resets || turn.now.refuse != turn.before.refuse;
            resets && !turn.before.refuse
        };
        // One connection covers both directions of a link.
        let is_told = |pair: &Pair| {
            let back = pair.back();
            back < *pair && turns.get(&back).is_some_and(is_reset)
        };
        let to_be_reset = turns.iter().filter(|(pair, turn)| is_reset(turn) && !is_told(pair));
        let opened = ask_all(to_be_reset, |(pair, _)| -> Result<_> {
            Ok((pair.clone(), Connection::open(&self.ends, pair)?))
        });
        let mut connections = BTreeMap::new();
        for opened in opened {
            if let (pair, Opening::Open(connection)) = opened? {
                connections.insert(pair, connection);
            }
        }
        Ok(Prepared { connections })
    }

    /// Probes the links until they match `changes` or `timeout` expires, and reports the
    /// measurements. Links that stay cut cannot be measured and are skipped.
    ///
    /// # Errors
    /// If an endpoint of a link is unknown, or a socket operation fails.
    pub fn prove(
        &mut self,
        turns: &BTreeMap<Pair, Turn>,
        prepared: &mut Prepared,
        bound: Duration,
    ) -> Result<EffectReport> {
        let (start, limit) = (Instant::now(), Patience::new(bound));
        let visible =
            turns.iter().filter(|(_, turn)| !turn.now.cut || turn.now.cut != turn.before.cut);
        let turns: BTreeMap<Pair, Turn> =
            visible.map(|(pair, turn)| (pair.clone(), turn.clone())).gather();
        let resets = self.resets(&turns, prepared, bound)?;
        let mut jittered = Found::new();
        for tries in 1.. {
            let mut links = resets.clone();
            for (pair, bounds) in self.look(&turns, slowness(&turns, tries), &mut jittered)? {
                links.entry(pair).or_default().extend(bounds);
            }
            let ok = links.values().flatten().all(Bound::holds);
            if ok || limit.is_over() {
                let took_us = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
                return Ok(EffectReport {
                    ok: ok && links.values().any(|bounds| !bounds.is_empty()),
                    links,
                    tries,
                    took_us,
                });
            }
        }
        unreachable!("every try sends datagrams, so the time is up before four billion tries")
    }

    fn look(
        &mut self,
        turns: &BTreeMap<Pair, Turn>,
        slowness: u32,
        jittered: &mut Found,
    ) -> Result<Found> {
        let mut found = Found::new();
        let mut add = |more: Found| {
            more.into_iter()
                .for_each(|(pair, bounds)| found.entry(pair).or_default().extend(bounds))
        };
        add(self.small(turns, slowness)?);
        add(self.jitter(turns, jittered)?);
        add(self.large(turns)?);
        add(self.pace(turns)?);
        add(self.gates(turns)?);
        add(self.ports(turns)?);
        Ok(found)
    }

    /// Probes reachability, loss, duplication, reordering, corruption and latency with small
    /// datagrams, on all links concurrently.
    fn small(&mut self, turns: &BTreeMap<Pair, Turn>, slowness: u32) -> Result<Found> {
        let of = |turn: &Turn| Small::of(turn).filter(|small| small.n > 0);
        let wanted: BTreeMap<&Pair, Small> =
            turns.iter().filter_map(|(pair, turn)| Some((pair, of(turn)?))).gather();
        let flow = Flow {
            n: wanted.values().map(|small| small.n).max().unwrap_or(0),
            bytes: SMALL,
            spacing: wanted
                .values()
                .map(|small| small.spacing)
                .max()
                .unwrap_or(SPACING)
                .max(PER_LINK * wanted.len() as u32)
                * slowness,
            patience: wanted.values().map(|small| small.patience).max().unwrap_or(PATIENCE),
        };
        let seen = self.meter.measure(wanted.keys().copied().cloned(), flow)?;
        Ok(seen
            .into_iter()
            .map(|(pair, seen)| (pair.clone(), Small::judge(&turns[&pair], &seen)))
            .gather())
    }

    /// Probes latency and jitter. Jitter is confirmed if few latencies lie within an eighth of the
    /// jitter of the median. The median is used because a busy machine adds outliers.
    ///
    /// A link stays in `confirmed` once its bounds held: among many links, one will always show
    /// little jitter by chance.
    fn jitter(&mut self, turns: &BTreeMap<Pair, Turn>, shown: &mut Found) -> Result<Found> {
        let jitters =
            turns.iter().filter(|(pair, turn)| shows_jitter(turn) && !shown.contains_key(pair));
        let links: Vec<Pair> = jitters.map(|(pair, _)| pair.clone()).collect();
        let flow = Flow {
            n: JITTERED,
            bytes: SMALL,
            spacing: JITTER_SPACING,
            patience: links.iter().map(|pair| longest(&turns[pair].now)).max().unwrap_or(PATIENCE),
        };
        let (mut seen, mut has_stalled) = (BTreeMap::new(), false);
        for _ in 0..JITTER_FLOWS {
            seen = self.meter.measure(links.iter().cloned(), flow)?;
            has_stalled = self.meter.longest_stall() >= JITTER_STALL;
            if !has_stalled {
                break;
            }
        }
        let judge = |(pair, seen): (Pair, Seen)| {
            let Turn { before, now } = &turns[&pair];
            let what = format!(
                "probe datagrams (out of {JITTERED}) whose latency is close to the median despite \
                 the jitter"
            );
            let alike = seen.n_near_median(now.jitter_us / 8);
            let alike = Bound::new(&what, alike, (0, Some((JITTERED / 2).into())));
            let median = Bound::new(MEDIAN, seen.median_us().unwrap_or(0), delay(before, now));
            let stalled = has_stalled.then(|| {
                Bound::new(
                    "stalls of this machine that distorted the jitter measurement",
                    1,
                    (0, Some(0)),
                )
            });
            (pair, [median, alike].into_iter().chain(stalled).collect())
        };
        let mut found: Found = seen.into_iter().map(judge).gather();
        found.extend(shown.clone());
        shown.clone_from(&found);
        shown.retain(|_, bounds| bounds.iter().all(Bound::holds));
        Ok(found)
    }

    /// Probes MTU black holes with full-size packets.
    fn large(&mut self, turns: &BTreeMap<Pair, Turn>) -> Result<Found> {
        let of = |turn: &Turn| turn.now.mtu != turn.before.mtu && !turn.now.cut;
        let links: Vec<Pair> =
            turns.iter().filter(|(_, turn)| of(turn)).map(|(pair, _)| pair.clone()).collect();
        let flow = Flow {
            n: FEW,
            bytes: LARGE,
            spacing: SPACING,
            patience: links.iter().map(|pair| longest(&turns[pair].now)).max().unwrap_or(PATIENCE),
        };
        let seen = self.meter.measure(links, flow)?;
        let judge = |(pair, seen): (Pair, Seen)| {
            let swallows = turns[&pair].now.mtu.is_some_and(|mtu| usize::from(mtu) < LARGE);
            let expected = if swallows { (0, Some(0)) } else { (1, None) };
            let bound = Bound::new(
                &format!("{LARGE}-byte packets that arrived"),
                seen.arrived().into(),
                expected,
            );
            (pair, vec![bound])
        };
        Ok(seen.into_iter().map(judge).gather())
    }

    /// Probes rate limits by flooding the links. Limited links are measured together; links whose
    /// limit was lifted are measured one by one, so that each gets the machine's full capacity.
    fn pace(&mut self, turns: &BTreeMap<Pair, Turn>) -> Result<Found> {
        let changed =
            turns.iter().filter(|(_, turn)| turn.now.rate != turn.before.rate && !turn.now.cut);
        let (narrow, wide): (Vec<_>, Vec<_>) =
            changed.partition(|(_, turn)| turn.now.rate.is_some());
        let mut found = Found::new();
        for links in std::iter::once(narrow).chain(wide.into_iter().map(|link| vec![link])) {
            let mtu = links.iter().filter_map(|(_, turn)| turn.now.mtu).map(usize::from).min();
            let flow = Flow {
                n: PACED,
                bytes: mtu.unwrap_or(LARGE).min(LARGE),
                spacing: Duration::ZERO,
                patience: links
                    .iter()
                    .map(|(_, turn)| longest(&turn.now))
                    .max()
                    .unwrap_or(PATIENCE),
            };
            let seen = self.meter.measure(links.iter().map(|(pair, _)| (*pair).clone()), flow)?;
            for (pair, turn) in links {
                let pace = seen[pair].kbit_per_s(flow.bytes).unwrap_or(0);
                found.insert(
                    pair.clone(),
                    vec![Bound::new("throughput in kbit/s", pace, paces(turn))],
                );
            }
        }
        Ok(found)
    }

    /// Probes stalls by the longest gap in a steady flow, and flaps by the longest run of lost
    /// packets, because a host stall also causes a gap but no loss.
    fn gates(&mut self, turns: &BTreeMap<Pair, Turn>) -> Result<Found> {
        let of = |turn: &Turn| (!turn.now.cut).then(|| Silence::of(turn)).flatten();
        let silences: BTreeMap<&Pair, Silence> =
            turns.iter().filter_map(|(pair, turn)| Some((pair, of(turn)?))).gather();
        let Some(spacing) = silences.values().map(|silence| silence.closed / 20).min() else {
            return Ok(Found::new());
        };
        let spacing = spacing.clamp(Duration::from_micros(500), Duration::from_millis(20));
        let length = silences.values().map(|silence| silence.length).max().unwrap_or_default();
        let flow = Flow {
            n: u32::try_from(length.as_nanos() / spacing.as_nanos().max(1)).unwrap_or(FEW).max(FEW),
            bytes: SMALL,
            spacing,
            patience: turns.values().map(|turn| longest(&turn.now)).max().unwrap_or(PATIENCE),
        };
        let seen = self.meter.measure(silences.keys().copied().cloned(), flow)?;
        let judge = |(pair, seen): (Pair, Seen)| {
            let silence = &silences[&pair];
            let (what, seen_us) = if silence.loses {
                ("longest period of packet loss in microseconds", seen.longest_loss_us())
            } else {
                ("longest gap between packets in microseconds", seen.longest_link_silence_us())
            };
            let bound = Bound::new(what, seen_us, silence.expected);
            (pair, vec![bound])
        };
        Ok(seen.into_iter().map(judge).gather())
    }

    /// Probes the ports that the change blocks or unblocks.
    fn ports(&self, turns: &BTreeMap<Pair, Turn>) -> Result<Found> {
        let mut found = Found::new();
        for (pair, Turn { before, now }) in turns.iter().filter(|(_, turn)| !turn.now.cut) {
            let (from, to) = (target(&self.ends, &pair.from)?, target(&self.ends, &pair.to)?);
            for port in before.cut_ports.symmetric_difference(&now.cut_ports) {
                let expected =
                    if now.cut_ports.contains(port) { (0, Some(0)) } else { (1, Some(1)) };
                let passes = ports::passes(from, to, *port, longest(now))?;
                let bound = passes.map(|passes| {
                    Bound::new(
                        &format!("datagrams delivered on port {port}"),
                        passes.into(),
                        expected,
                    )
                });
                found.entry(pair.clone()).or_default().extend(bound);
            }
        }
        Ok(found)
    }

    /// Probes resets with the connections opened before the change, and heals with new connections.
    fn resets(
        &self,
        turns: &BTreeMap<Pair, Turn>,
        prepared: &mut Prepared,
        bound: Duration,
    ) -> Result<Found> {
        let connections = prepared.connections.iter_mut();
        let reset = ask_all(connections, |(pair, connection)| -> Result<_> {
            let Some(turn) = turns.get(pair) else { return Ok(None) };
            let is_reset = connection.is_reset(bound);
            let mut bounds =
                vec![Bound::new("connections reset at both ends", is_reset.into(), (1, Some(1)))];
            let refused = connection.is_refused(&self.ends, pair)?;
            let expected = if turn.now.refuse { (1, Some(1)) } else { (0, Some(0)) };
            bounds
                .extend(refused.map(|refused| {
                    Bound::new("new connections refused", refused.into(), expected)
                }));
            Ok(Some((pair.clone(), bounds)))
        });
        let ends_resets = |(_, turn): &(&Pair, &Turn)| {
            (turn.now.resets < turn.before.resets || turn.before.refuse) && !turn.now.refuse
        };
        let open = ask_all(turns.iter().filter(ends_resets), |(pair, _)| -> Result<_> {
            Ok(Some((pair.clone(), self.opens(pair, bound)?)))
        });
        let all: Result<Vec<_>> = reset.into_iter().chain(open).collect();
        Ok(all?.into_iter().flatten().gather())
    }

    /// Checks that new connections work again. A timeout is inconclusive: other faults delay and
    /// drop packets, and a cut of the reverse link prevents any connection.
    fn opens(&self, pair: &Pair, bound: Duration) -> Result<Vec<Bound>> {
        let is_alive = match Connection::open(&self.ends, pair)? {
            Opening::Late => return Ok(Vec::new()),
            Opening::Open(mut connection) => connection.is_alive(bound),
            Opening::Refused => false,
        };
        Ok(vec![Bound::new("new connections that work", is_alive.into(), (1, Some(1)))])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::Reorder;

    #[test]
    fn each_try_is_slower_unless_it_has_to_show_an_order() {
        let of = |now: Quality| {
            let turns =
                BTreeMap::from([(Pair::new("n1", "n2"), Turn { before: Quality::default(), now })]);
            [1, 2, 3, 5, 40].map(|tries| slowness(&turns, tries))
        };
        assert_eq!(of(Quality { corrupt_ppm: 100_000, ..Quality::default() }), [1, 2, 4, 16, 16]);
        let reorder = Some(Reorder { share_ppm: 100_000, by_us: 10_000 });
        assert_eq!(of(Quality { reorder, ..Quality::default() }), [1; 5]);
    }
}

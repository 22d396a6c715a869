//! The proof of a change of links: each link is measured for what was changed about it, and judged
//! by [`Bound`]s.
//!
//! What is measured follows from both qualities, before and after, so that an injection and a heal
//! are proved by the same code. A probe that fails is repeated until the time is up: a link that
//! becomes bad late is proved late, one that never does is reported.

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

/// The largest packet that an ordinary link passes.
const LARGE: usize = 1500;
/// Datagrams that show jitter. Few, so that they seldom wait for each other where a link keeps
/// their order.
const JITTERED: u32 = 9;
/// Between two datagrams that show jitter: in that time the switch's changes, too.
const JITTER_SPACING: Duration = Duration::from_millis(20);
/// A stall this long delays enough datagrams to look like jitter.
const JITTER_STALL: Duration = JITTER_SPACING.saturating_mul(JITTERED / 2 - 1);
/// Flows that are sent to get one without such a stall.
const JITTER_FLOWS: u32 = 3;
/// Datagrams that show a pace.
const PACED: u32 = 200;
/// The slowest flow has the first one's datagrams in so many times the time, as a power of two.
const SLOWNESS_MAX_LOG: u32 = 4;
/// Time for one datagram, so that a flow over many links does not overrun a slow machine.
const PER_LINK: Duration = Duration::from_micros(15);

/// A link's quality before a change and after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Turn {
    /// Before.
    pub before: Quality,
    /// After.
    pub now: Quality,
}

/// What the probes of a change saw.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EffectReport {
    /// Whether every bound held on every link, all in one and the same try. Only a jitter that an
    /// earlier try has shown is not measured again.
    pub ok: bool,
    /// What was seen of each link, in the last try.
    pub links: BTreeMap<Pair, Vec<Bound>>,
    /// Tries it took.
    pub tries: u32,
    /// From the first datagram to the last, in microseconds.
    pub took_us: u64,
}

impl EffectReport {
    /// Whether no link could be looked at: a cut hides all of them, or no connection could be made.
    /// That refutes nothing, and proves nothing.
    #[must_use]
    pub fn saw_nothing(&self) -> bool {
        self.links.values().all(Vec::is_empty)
    }
}

/// Measures links.
#[derive(Debug)]
pub struct LinkProber {
    ends: Vec<Target>,
    meter: Meter,
}

/// Connections over the links that a change will reset.
#[derive(Debug, Default)]
pub struct Prepared {
    connections: BTreeMap<Pair, Connection>,
}

/// How much slower the flow of this try is than that of the first. A busy machine carries fewer datagrams,
/// and drops what its queues have no room for: that is not what a link did. Where packets are kept back
/// to be overtaken, a slow flow would not show it.
fn slowness(turns: &BTreeMap<Pair, Turn>, tries: u32) -> u32 {
    let reorders =
        turns.values().any(|turn| turn.before.reorder.is_some() || turn.now.reorder.is_some());
    if reorders { 1 } else { 1 << (tries - 1).min(SLOWNESS_MAX_LOG) }
}

/// The bounds that were looked at, by link.
type Found = BTreeMap<Pair, Vec<Bound>>;

impl LinkProber {
    /// Opens sockets at every end.
    ///
    /// # Errors
    /// If a namespace cannot be entered, or an end's address is not in it.
    pub fn open(ends: &[Target]) -> Result<LinkProber> {
        Ok(LinkProber { ends: ends.to_vec(), meter: Meter::open(ends)? })
    }

    /// What must be there before the change is made: a connection over each link whose connections
    /// it resets.
    ///
    /// # Errors
    /// If a link has no such end.
    pub fn prepare(&self, turns: &BTreeMap<Pair, Turn>) -> Result<Prepared> {
        let is_reset = |turn: &Turn| {
            let resets =
                turn.now.resets > turn.before.resets || turn.now.refuse != turn.before.refuse;
            resets && !turn.before.refuse
        };
        // One connection shows it of both directions.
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

    /// Proves that links did change so, or says within `bound` what differs. Links that are cut
    /// show nothing and are left out.
    ///
    /// # Errors
    /// If a link has no such end, or a socket fails.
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

    /// Loss, duplicates, order, damage and delay, by small datagrams on all links at once; and
    /// whether anything passes at all.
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

    /// Delay and jitter, the latter by how few datagrams take the same time to within an eighth of
    /// it. The median is the measure, as a busy machine is late by itself.
    ///
    /// A link stays in `shown` once its bounds held: among many links, one always looks even by chance.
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

    /// Black holes, by packets that are too large for them.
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

    /// Bottlenecks, by more than they pass: all at once, and one link after another where none is
    /// left, so that each gets all the machine has.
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

    /// Gates, by the longest silence in a steady flow; those that lose what comes while they are
    /// shut by what was lost in a row, as a machine that halts makes silence and loses nothing.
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

    /// Ports that are cut, or no more.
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

    /// Resets, by the connections opened before.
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

    /// Whether new connections are let through again. One that is merely late proves nothing: other
    /// faults delay and lose, and a cut of the way back keeps every connection from being made.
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

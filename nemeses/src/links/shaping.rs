//! Degrades links on the kernel network in ways other than cuts, and detects by trial which faults
//! this host supports.
//!
//! | fault | `netem` | `emulated` |
//! |---|---|---|
//! | delay, jitter, reordering, corruption | netem | NFQUEUE ([`super::queue`]) |
//! | random loss / burst loss | netem / netem | packet filter (`statistic`) / NFQUEUE |
//! | rate limit | token bucket | token bucket |
//! | blocked ports, MTU, resets | packet filter | packet filter |
//! | duplication, flap, stall, corruption past checksums | unsupported | NFQUEUE |
//!
//! The two modes are never mixed, so a run that reports `netem` does not use NFQUEUE.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::queue::{self, Queue};
use super::rules::{Rule, Rulebook, Share};
use super::shape::{Arm, Shaper, is_beyond_netem};
use super::{AddressCuts, AddressPair, LinkBackEnd};
use crate::Result;
use crate::link::Quality;
use crate::ordered::Gather;

/// Describes netem's limits. The one for jitter is lower by √3, because jitter is the standard
/// deviation of a uniform distribution.
const NETEM_ENDS: &str =
    "netem supports at most 1239 ms of jitter, and at most 2147 ms of delay for reordered packets";

/// The mechanism that degrades links on the kernel network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shaping {
    /// The kernel's network emulator.
    Netem,
    /// Token buckets, the packet filter and a user-space thread behind NFQUEUE.
    Emulated,
}

impl Shaping {
    /// All mechanisms, in order of preference.
    pub const ALL: [Shaping; 2] = [Shaping::Netem, Shaping::Emulated];

    /// Returns the name used in receipts.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Shaping::Netem => "netem",
            Shaping::Emulated => "emulated",
        }
    }

    /// Returns a human-readable description that lists the components.
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Shaping::Netem => "netem",
            Shaping::Emulated => "emulated: htb+statistic+nfqueue",
        }
    }
}

impl fmt::Display for Shaping {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// The features of a shaping mechanism that are unavailable on this host, each with the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Abilities {
    /// The shaping mechanism in use.
    pub shaping: Shaping,
    /// Why netem is unavailable, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_netem: Option<String>,
    /// Why token bucket qdiscs are unavailable, if they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_buckets: Option<String>,
    /// Why the packet filter supports only cuts, if so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_filters: Option<String>,
    /// Why NFQUEUE is unavailable, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_queue: Option<String>,
}

impl Abilities {
    /// Returns the capabilities of `shaping` on a host that lacks nothing.
    #[must_use]
    pub fn of(shaping: Shaping) -> Abilities {
        Abilities { shaping, no_netem: None, no_buckets: None, no_filters: None, no_queue: None }
    }

    /// Returns these capabilities without NFQUEUE, which leaves what the kernel does on its own.
    #[must_use]
    pub fn without_us(&self) -> Abilities {
        Abilities { no_queue: Some("NFQUEUE is disabled".to_owned()), ..self.clone() }
    }

    /// Returns why `quality` cannot be applied to a link, or `None` if it can.
    #[must_use]
    pub fn refuses(&self, quality: &Quality) -> Option<String> {
        let lacking = |(asked, lack, what): (bool, Option<String>, &str)| {
            lack.filter(|_| asked).map(|why| format!("{what}: {why}"))
        };
        self.needs(quality).into_iter().find_map(lacking)
    }

    /// Returns for each feature whether `quality` needs it, why it is unavailable (if it is) and
    /// its name.
    fn needs(&self, quality: &Quality) -> [(bool, Option<String>, &'static str); 7] {
        let Quality {
            cut,
            cut_ports,
            flap,
            resets,
            refuse,
            mtu,
            loss_ppm,
            burst,
            rate,
            delay_us,
            jitter_us,
            stall,
            reorder,
            duplicate_ppm,
            corrupt_ppm,
            corrupt_past_checksum_ppm,
        } = quality;
        let netem = self.shaping == Shaping::Netem;
        let queue = || match self.shaping {
            Shaping::Netem => Some("not supported by netem".to_owned()),
            Shaping::Emulated => self.no_queue.clone(),
        };
        let emulator = if netem { None } else { self.no_queue.clone() };
        let filters = *cut || !cut_ports.is_empty() || *refuse || *resets > 0 || mtu.is_some();
        let by_netem = *delay_us > 0
            || *jitter_us > 0
            || reorder.is_some()
            || burst.is_some()
            || *corrupt_ppm > 0;
        let by_queue = flap.is_some() || stall.is_some() || *duplicate_ppm > 0;
        [
            // A plain cut works with every back end.
            (filters && !quality.is_plain_cut(), self.no_filters.clone(), "packet filter rules"),
            (rate.is_some(), self.no_buckets.clone(), "bandwidth limits (token buckets)"),
            (
                *loss_ppm > 0 && !netem,
                self.no_filters.clone(),
                "simulating packet loss with packet filter rules",
            ),
            (by_netem, emulator, "emulating netem with NFQUEUE"),
            (by_queue, queue(), "flapping, stalled or duplicating links"),
            (*corrupt_past_checksum_ppm > 0, queue(), "corruption with a valid checksum"),
            (is_beyond_netem(quality), netem.then(|| NETEM_ENDS.to_owned()), "large jitter"),
        ]
    }
}

/// An active shaping mechanism, owned by the thread that owns the packet filter.
pub(super) struct Shaped {
    pub(super) abilities: Abilities,
    shaper: Option<Shaper>,
    queue: Option<Queue>,
    book: Rulebook,
    wanted: BTreeMap<AddressPair, Quality>,
}

impl Shaped {
    /// Opens the mechanism `choice`, or else the best one that works. `filter` is tested with every
    /// kind of rule.
    pub(super) fn open(
        arms: &[Arm],
        choice: Option<Shaping>,
        seed: u64,
        filter: &mut dyn LinkBackEnd,
    ) -> Result<Shaped> {
        let mut abilities = Abilities::of(Shaping::Netem);
        abilities.no_filters = said(try_rules(filter, every_rule()));
        if choice != Some(Shaping::Emulated) {
            match Shaper::open(arms, true) {
                Ok(shaper) => {
                    return Ok(Shaped {
                        abilities,
                        shaper: Some(shaper),
                        queue: None,
                        book: Rulebook::default(),
                        wanted: BTreeMap::new(),
                    });
                }
                Err(error) if choice == Some(Shaping::Netem) => return Err(error),
                Err(error) => abilities.no_netem = Some(error.to_string()),
            }
        }
        abilities.shaping = Shaping::Emulated;
        let shaper = kept(Shaper::open(arms, false), &mut abilities.no_buckets);
        let queued = try_rules(filter, vec![Rule::Queue(nobody(), queue::NUMBER)])
            .and_then(|()| Queue::open(seed));
        let queue = kept(queued, &mut abilities.no_queue);
        Ok(Shaped { abilities, shaper, queue, book: Rulebook::default(), wanted: BTreeMap::new() })
    }

    /// Replaces the qualities of all links. On failure, it tries to restore the previous qualities.
    pub(super) fn apply(
        &mut self,
        links: &BTreeMap<AddressPair, Quality>,
        filter: &mut dyn LinkBackEnd,
    ) -> Result<()> {
        let outcome = self.change(links, filter);
        if outcome.is_err() {
            let before = self.wanted.clone();
            // Report the original error, not that of the rollback.
            let _ = self.change(&before, filter);
        } else {
            self.wanted.clone_from(links);
        }
        outcome
    }

    /// Applies `links` without rollback. The packet filter is updated last, because its change is
    /// atomic and the NFQUEUE thread must know a link before it gets its packets.
    fn change(
        &mut self,
        links: &BTreeMap<AddressPair, Quality>,
        filter: &mut dyn LinkBackEnd,
    ) -> Result<()> {
        if let Some(shaper) = &mut self.shaper {
            shaper.apply(links)?;
        }
        if let Some(queue) = &self.queue {
            let queued = links.iter().map(|(pair, quality)| (*pair, by_queue(quality)));
            queue.apply(&queued.filter(|(_, quality)| !quality.is_healthy()).gather())?;
        }
        let share = Share {
            losses: self.abilities.shaping == Shaping::Emulated,
            queue: self.queue.as_ref().map(|_| queue::NUMBER),
        };
        let mut book = self.book.clone();
        let rules = book.rules(links, share, |quality| !by_queue(quality).is_healthy());
        let cuts: AddressCuts =
            links.iter().filter(|(_, quality)| quality.cut).map(|(pair, _)| *pair).gather();
        filter.apply_all(&cuts, &rules)?;
        self.book = book;
        Ok(())
    }
}

/// Returns the part of `quality` that the NFQUEUE thread emulates, or a healthy quality if there is
/// none. A cut is included, so that delayed packets are dropped.
fn by_queue(quality: &Quality) -> Quality {
    let part = Quality {
        flap: quality.flap,
        burst: quality.burst,
        delay_us: quality.delay_us,
        jitter_us: quality.jitter_us,
        stall: quality.stall,
        reorder: quality.reorder,
        duplicate_ppm: quality.duplicate_ppm,
        corrupt_ppm: quality.corrupt_ppm,
        corrupt_past_checksum_ppm: quality.corrupt_past_checksum_ppm,
        ..Quality::default()
    };
    let cut = quality.cut && !part.is_healthy();
    Quality { cut, ..part }
}

/// Returns two addresses that no node has, from the benchmarking range (RFC 2544, appendix C.2.2).
fn nobody() -> AddressPair {
    let address = |number| std::net::Ipv4Addr::new(198, 18, 0, number);
    (address(1), address(2))
}

fn every_rule() -> Vec<Rule> {
    let pair = nobody();
    vec![
        Rule::Ports(pair, [80].into()),
        Rule::Refuse(pair),
        Rule::Reset(pair, 1),
        Rule::TooLarge(pair, 1200),
        Rule::Lose(pair, 100_000),
    ]
}

fn try_rules(filter: &mut dyn LinkBackEnd, rules: Vec<Rule>) -> Result<()> {
    let outcome = filter.apply_all(&AddressCuts::new(), &rules);
    filter.apply(&AddressCuts::new())?;
    outcome
}

fn said(outcome: Result<()>) -> Option<String> {
    outcome.err().map(|error| error.to_string())
}

/// Returns the `Ok` value, or stores the error message in `reason` and returns `None`.
fn kept<T>(outcome: Result<T>, reason: &mut Option<String>) -> Option<T> {
    match outcome {
        Ok(opened) => Some(opened),
        Err(error) => {
            *reason = Some(error.to_string());
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::{Gate, Rate};

    fn slow() -> Quality {
        Quality { delay_us: 5000, ..Quality::default() }
    }

    #[test]
    fn netem_queues_nothing_to_us_and_says_what_it_cannot_do() {
        let netem =
            Abilities { no_queue: Some("nobody asked".into()), ..Abilities::of(Shaping::Netem) };
        assert_eq!(netem.refuses(&slow()), None);
        let twice = Quality { duplicate_ppm: 5, ..slow() };
        assert_eq!(
            netem.refuses(&twice).as_deref(),
            Some("flapping, stalled or duplicating links: not supported by netem")
        );
        assert_eq!(Abilities::of(Shaping::Emulated).refuses(&twice), None);
        let wide = Quality { delay_us: 5_000_000, jitter_us: 5_000_000, ..Quality::default() };
        assert!(netem.refuses(&wide).is_some_and(|why| why.contains("1239 ms")));
        assert_eq!(Abilities::of(Shaping::Emulated).refuses(&wide), None);
    }

    #[test]
    fn what_a_machine_lacks_is_refused_with_its_reason_and_nothing_else_is() {
        let poor = Abilities {
            no_filters: Some("no iptables".into()),
            no_queue: Some("no queue".into()),
            ..Abilities::of(Shaping::Emulated)
        };
        let narrow =
            Quality { rate: Some(Rate { kbit_per_s: 100, queue_us: 5 }), ..Quality::default() };
        assert_eq!((poor.refuses(&narrow), poor.refuses(&Quality::cut())), (None, None));
        assert_eq!(
            poor.refuses(&slow()).as_deref(),
            Some("emulating netem with NFQUEUE: no queue")
        );
        let lossy = Quality { loss_ppm: 5, ..Quality::default() };
        assert_eq!(
            poor.refuses(&lossy).as_deref(),
            Some("simulating packet loss with packet filter rules: no iptables")
        );
        assert!(poor.refuses(&lossy.with(&Quality::cut())).is_some());
    }

    #[test]
    fn only_what_nothing_else_does_is_queued() {
        let filtered = Quality { loss_ppm: 5, mtu: Some(1000), ..Quality::cut() };
        assert!(by_queue(&filtered).is_healthy());
        let gate = Gate { first_us: 0, closed_us: 1, open_us: 1 };
        let both = Quality { flap: Some(gate), ..filtered };
        let queued = Quality { flap: Some(gate), ..Quality::cut() };
        assert_eq!(by_queue(&both), queued);
    }
}

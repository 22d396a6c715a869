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

use super::queue::{self, NfqueueHandle};
use super::rules::{FilterRule, FilterRuleBuilder, FilterTasks};
use super::shape::{QdiscShaper, RouterPort, exceeds_netem_range};
use super::{AddressCuts, AddressPair, LinkBackEnd};
use crate::Result;
use crate::link_quality::LinkQuality;
use crate::ordered::Gather;

/// Describes netem's limits. The one for jitter is lower by √3, because jitter is the standard
/// deviation of a uniform distribution.
const NETEM_LIMITS_MESSAGE: &str =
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
pub struct ShapingCapabilities {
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

impl ShapingCapabilities {
    /// Returns the capabilities of `shaping` on a host that lacks nothing.
    #[must_use]
    pub fn full(shaping: Shaping) -> ShapingCapabilities {
        ShapingCapabilities {
            shaping,
            no_netem: None,
            no_buckets: None,
            no_filters: None,
            no_queue: None,
        }
    }

    /// Returns these capabilities without NFQUEUE, which leaves what the kernel does on its own.
    #[must_use]
    pub fn without_nfqueue(&self) -> ShapingCapabilities {
        ShapingCapabilities { no_queue: Some("NFQUEUE is disabled".to_owned()), ..self.clone() }
    }

    /// Returns why `quality` cannot be applied to a link, or `None` if it can.
    #[must_use]
    pub fn unsupported_reason(&self, quality: &LinkQuality) -> Option<String> {
        let lacking = |(is_needed, reason, feature): (bool, Option<String>, &str)| {
            reason.filter(|_| is_needed).map(|why| format!("{feature}: {why}"))
        };
        self.requirements(quality).into_iter().find_map(lacking)
    }

    /// Returns for each feature whether `quality` needs it, why it is unavailable (if it is) and
    /// its name.
    fn requirements(&self, quality: &LinkQuality) -> [(bool, Option<String>, &'static str); 7] {
        let LinkQuality {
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
            (
                exceeds_netem_range(quality),
                netem.then(|| NETEM_LIMITS_MESSAGE.to_owned()),
                "large jitter",
            ),
        ]
    }
}

/// An active shaping mechanism, owned by the thread that owns the packet filter.
pub(super) struct LinkShaper {
    pub(super) capabilities: ShapingCapabilities,
    shaper: Option<QdiscShaper>,
    queue: Option<NfqueueHandle>,
    rule_builder: FilterRuleBuilder,
    applied: BTreeMap<AddressPair, LinkQuality>,
}

impl LinkShaper {
    /// Opens the mechanism `choice`, or else the best one that works. `filter` is tested with every
    /// kind of rule.
    pub(super) fn open(
        ports: &[RouterPort],
        choice: Option<Shaping>,
        seed: u64,
        filter: &mut dyn LinkBackEnd,
    ) -> Result<LinkShaper> {
        let mut capabilities = ShapingCapabilities::full(Shaping::Netem);
        capabilities.no_filters = error_message(try_rules(filter, sample_rules()));
        if choice != Some(Shaping::Emulated) {
            match QdiscShaper::open(ports, true) {
                Ok(shaper) => {
                    return Ok(LinkShaper {
                        capabilities,
                        shaper: Some(shaper),
                        queue: None,
                        rule_builder: FilterRuleBuilder::default(),
                        applied: BTreeMap::new(),
                    });
                }
                Err(error) if choice == Some(Shaping::Netem) => return Err(error),
                Err(error) => capabilities.no_netem = Some(error.to_string()),
            }
        }
        capabilities.shaping = Shaping::Emulated;
        let shaper =
            ok_or_record_error(QdiscShaper::open(ports, false), &mut capabilities.no_buckets);
        let queued =
            try_rules(filter, vec![FilterRule::Queue(unused_address_pair(), queue::QUEUE_NUMBER)])
                .and_then(|()| NfqueueHandle::open(seed));
        let queue = ok_or_record_error(queued, &mut capabilities.no_queue);
        Ok(LinkShaper {
            capabilities,
            shaper,
            queue,
            rule_builder: FilterRuleBuilder::default(),
            applied: BTreeMap::new(),
        })
    }

    /// Replaces the qualities of all links. On failure, it tries to restore the previous qualities.
    pub(super) fn apply(
        &mut self,
        links: &BTreeMap<AddressPair, LinkQuality>,
        filter: &mut dyn LinkBackEnd,
    ) -> Result<()> {
        let outcome = self.try_apply(links, filter);
        if outcome.is_err() {
            let before = self.applied.clone();
            // Report the original error, not that of the rollback.
            let _ = self.try_apply(&before, filter);
        } else {
            self.applied.clone_from(links);
        }
        outcome
    }

    /// Applies `links` without rollback. The packet filter is updated last, because its change is
    /// atomic and the NFQUEUE thread must know a link before it gets its packets.
    fn try_apply(
        &mut self,
        links: &BTreeMap<AddressPair, LinkQuality>,
        filter: &mut dyn LinkBackEnd,
    ) -> Result<()> {
        if let Some(shaper) = &mut self.shaper {
            shaper.apply(links)?;
        }
        if let Some(queue) = &self.queue {
            let queued = links.iter().map(|(pair, quality)| (*pair, nfqueue_part(quality)));
            queue.apply(&queued.filter(|(_, quality)| !quality.is_healthy()).gather())?;
        }
        let tasks = FilterTasks {
            losses: self.capabilities.shaping == Shaping::Emulated,
            queue: self.queue.as_ref().map(|_| queue::QUEUE_NUMBER),
        };
        let mut builder = self.rule_builder.clone();
        let rules =
            builder.build_rules(links, tasks, |quality| !nfqueue_part(quality).is_healthy());
        let cuts: AddressCuts =
            links.iter().filter(|(_, quality)| quality.cut).map(|(pair, _)| *pair).gather();
        filter.apply_with_rules(&cuts, &rules)?;
        self.rule_builder = builder;
        Ok(())
    }
}

/// Returns the part of `quality` that the NFQUEUE thread emulates, or a healthy quality if there is
/// none. A cut is included, so that delayed packets are dropped.
fn nfqueue_part(quality: &LinkQuality) -> LinkQuality {
    let part = LinkQuality {
        flap: quality.flap,
        burst: quality.burst,
        delay_us: quality.delay_us,
        jitter_us: quality.jitter_us,
        stall: quality.stall,
        reorder: quality.reorder,
        duplicate_ppm: quality.duplicate_ppm,
        corrupt_ppm: quality.corrupt_ppm,
        corrupt_past_checksum_ppm: quality.corrupt_past_checksum_ppm,
        ..LinkQuality::default()
    };
    let cut = quality.cut && !part.is_healthy();
    LinkQuality { cut, ..part }
}

/// Returns two addresses that no node has, from the benchmarking range (RFC 2544, appendix C.2.2).
fn unused_address_pair() -> AddressPair {
    let address = |number| std::net::Ipv4Addr::new(198, 18, 0, number);
    (address(1), address(2))
}

fn sample_rules() -> Vec<FilterRule> {
    let pair = unused_address_pair();
    vec![
        FilterRule::Ports(pair, [80].into()),
        FilterRule::Refuse(pair),
        FilterRule::Reset(pair, 1),
        FilterRule::TooLarge(pair, 1200),
        FilterRule::Lose(pair, 100_000),
    ]
}

fn try_rules(filter: &mut dyn LinkBackEnd, rules: Vec<FilterRule>) -> Result<()> {
    let outcome = filter.apply_with_rules(&AddressCuts::new(), &rules);
    filter.apply(&AddressCuts::new())?;
    outcome
}

fn error_message(outcome: Result<()>) -> Option<String> {
    outcome.err().map(|error| error.to_string())
}

/// Returns the `Ok` value, or stores the error message in `reason` and returns `None`.
fn ok_or_record_error<T>(outcome: Result<T>, reason: &mut Option<String>) -> Option<T> {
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
    use crate::link_quality::{GateSchedule, RateLimit};

    fn delayed_quality() -> LinkQuality {
        LinkQuality { delay_us: 5000, ..LinkQuality::default() }
    }

    #[test]
    fn netem_reports_unsupported_faults() {
        let netem = ShapingCapabilities {
            no_queue: Some("nobody asked".into()),
            ..ShapingCapabilities::full(Shaping::Netem)
        };
        assert_eq!(netem.unsupported_reason(&delayed_quality()), None);
        let twice = LinkQuality { duplicate_ppm: 5, ..delayed_quality() };
        assert_eq!(
            netem.unsupported_reason(&twice).as_deref(),
            Some("flapping, stalled or duplicating links: not supported by netem")
        );
        assert_eq!(ShapingCapabilities::full(Shaping::Emulated).unsupported_reason(&twice), None);
        let wide =
            LinkQuality { delay_us: 5_000_000, jitter_us: 5_000_000, ..LinkQuality::default() };
        assert!(netem.unsupported_reason(&wide).is_some_and(|why| why.contains("1239 ms")));
        assert_eq!(ShapingCapabilities::full(Shaping::Emulated).unsupported_reason(&wide), None);
    }

    #[test]
    fn only_missing_features_are_refused_with_their_reason() {
        let poor = ShapingCapabilities {
            no_filters: Some("no iptables".into()),
            no_queue: Some("no queue".into()),
            ..ShapingCapabilities::full(Shaping::Emulated)
        };
        let narrow = LinkQuality {
            rate: Some(RateLimit { kbit_per_s: 100, queue_us: 5 }),
            ..LinkQuality::default()
        };
        assert_eq!(
            (poor.unsupported_reason(&narrow), poor.unsupported_reason(&LinkQuality::cut())),
            (None, None)
        );
        assert_eq!(
            poor.unsupported_reason(&delayed_quality()).as_deref(),
            Some("emulating netem with NFQUEUE: no queue")
        );
        let lossy = LinkQuality { loss_ppm: 5, ..LinkQuality::default() };
        assert_eq!(
            poor.unsupported_reason(&lossy).as_deref(),
            Some("simulating packet loss with packet filter rules: no iptables")
        );
        assert!(poor.unsupported_reason(&lossy.with(&LinkQuality::cut())).is_some());
    }

    #[test]
    fn nfqueue_handles_only_what_the_kernel_cannot() {
        let filtered = LinkQuality { loss_ppm: 5, mtu: Some(1000), ..LinkQuality::cut() };
        assert!(nfqueue_part(&filtered).is_healthy());
        let gate = GateSchedule { first_us: 0, closed_us: 1, open_us: 1 };
        let both = LinkQuality { flap: Some(gate), ..filtered };
        let queued = LinkQuality { flap: Some(gate), ..LinkQuality::cut() };
        assert_eq!(nfqueue_part(&both), queued);
    }
}

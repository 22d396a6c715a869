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
use super::rules::{FilterRule, FilterRuleBuilder, PacketFilterOptions};
use super::shape::{QdiscShaper, RouterPort, exceeds_netem_range};
use super::{AddressPair, BlockedAddressPairs, LinkBackEnd};
use crate::Result;
use crate::link_quality::LinkQuality;
use crate::ordered::CollectByInsertion;

/// Error message for a delay or jitter that is too large for netem.
///
/// The jitter limit is the delay limit divided by √3. Jitter is a standard deviation, and a uniform
/// distribution extends √3 standard deviations from its mean.
const NETEM_LIMITS_MESSAGE: &str =
    "netem supports at most 1239 ms of jitter, and at most 2147 ms of delay for reordered packets";

/// The mechanism that applies delay, loss and rate limits to links of the real (kernel) network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ShapingMechanism {
    /// The kernel's network emulator.
    Netem,
    /// A substitute for netem that combines token bucket qdiscs, packet filter rules and a
    /// user-space thread that delays packets through NFQUEUE.
    Emulated,
}

impl ShapingMechanism {
    /// All mechanisms, in order of preference.
    pub const ALL: [ShapingMechanism; 2] = [ShapingMechanism::Netem, ShapingMechanism::Emulated];

    /// Returns `netem` or `emulated`, the name under which fault receipts record the mechanism.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            ShapingMechanism::Netem => "netem",
            ShapingMechanism::Emulated => "emulated",
        }
    }

    /// Returns the mechanism's name for display. For the emulation, it includes the kernel features
    /// used: `emulated: htb+statistic+nfqueue`.
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            ShapingMechanism::Netem => "netem",
            ShapingMechanism::Emulated => "emulated: htb+statistic+nfqueue",
        }
    }
}

impl fmt::Display for ShapingMechanism {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// The features of a shaping mechanism that are unavailable on this host, each with the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShapingCapabilities {
    /// The shaping mechanism in use.
    pub shaping: ShapingMechanism,
    /// Why netem is unavailable, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_netem: Option<String>,
    /// Why token bucket qdiscs are unavailable, if they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_buckets: Option<String>,
    /// Why the packet filter cannot do more than cut a link completely; `None` if it supports all
    /// rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_filters: Option<String>,
    /// Why NFQUEUE is unavailable, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_queue: Option<String>,
}

impl ShapingCapabilities {
    /// Returns the capabilities of `shaping` on a host that lacks nothing.
    #[must_use]
    pub fn all_supported(shaping: ShapingMechanism) -> ShapingCapabilities {
        ShapingCapabilities {
            shaping,
            no_netem: None,
            no_buckets: None,
            no_filters: None,
            no_queue: None,
        }
    }

    /// Returns these capabilities with NFQUEUE disabled, so that only the faults that the kernel
    /// implements itself remain.
    #[must_use]
    pub fn without_nfqueue(&self) -> ShapingCapabilities {
        ShapingCapabilities { no_queue: Some("NFQUEUE is disabled".to_owned()), ..self.clone() }
    }

    /// Returns why `quality` cannot be applied to a link, or `None` if it can.
    #[must_use]
    pub fn why_unsupported(&self, quality: &LinkQuality) -> Option<String> {
        let lacking = |(is_needed, reason, feature): (bool, Option<String>, &str)| {
            reason.filter(|_| is_needed).map(|why| format!("{feature}: {why}"))
        };
        self.feature_support_table(quality).into_iter().find_map(lacking)
    }

    /// Returns one row for each shaping feature, as `(is_needed, reason, name)`. `is_needed` says
    /// whether `quality` uses the feature. `reason` says why this host lacks it, and is `None` if
    /// it is available.
    fn feature_support_table(
        &self,
        quality: &LinkQuality,
    ) -> [(bool, Option<String>, &'static str); 7] {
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
        let netem = self.shaping == ShapingMechanism::Netem;
        let queue = || match self.shaping {
            ShapingMechanism::Netem => Some("not supported by netem".to_owned()),
            ShapingMechanism::Emulated => self.no_queue.clone(),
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

/// Applies delay, loss and other link faults, through netem or its emulation. It belongs to the
/// same thread as the packet filter.
pub(super) struct LinkShaper {
    pub(super) capabilities: ShapingCapabilities,
    shaper: Option<QdiscShaper>,
    queue: Option<NfqueueHandle>,
    rule_builder: FilterRuleBuilder,
    applied: BTreeMap<AddressPair, LinkQuality>,
}

impl LinkShaper {
    /// Sets up traffic shaping with the mechanism `choice`, or with the best available one if that
    /// is `None`. It also tries each kind of rule on the packet `filter`, to learn whether they are
    /// supported.
    pub(super) fn open(
        ports: &[RouterPort],
        choice: Option<ShapingMechanism>,
        seed: u64,
        filter: &mut dyn LinkBackEnd,
    ) -> Result<LinkShaper> {
        let mut capabilities = ShapingCapabilities::all_supported(ShapingMechanism::Netem);
        capabilities.no_filters =
            error_message(check_rules_are_supported(filter, rules_for_capability_test()));
        if choice != Some(ShapingMechanism::Emulated) {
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
                Err(error) if choice == Some(ShapingMechanism::Netem) => return Err(error),
                Err(error) => capabilities.no_netem = Some(error.to_string()),
            }
        }
        capabilities.shaping = ShapingMechanism::Emulated;
        let shaper =
            ok_or_record_error(QdiscShaper::open(ports, false), &mut capabilities.no_buckets);
        let queued = check_rules_are_supported(
            filter,
            vec![FilterRule::Queue(unused_address_pair(), queue::QUEUE_NUMBER)],
        )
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
            let queued =
                links.iter().map(|(pair, quality)| (*pair, faults_emulated_by_nfqueue(quality)));
            queue.apply(&queued.filter(|(_, quality)| !quality.is_healthy()).collect_btree())?;
        }
        let tasks = PacketFilterOptions {
            losses: self.capabilities.shaping == ShapingMechanism::Emulated,
            queue: self.queue.as_ref().map(|_| queue::QUEUE_NUMBER),
        };
        let mut builder = self.rule_builder.clone();
        let rules = builder
            .build_rules(links, tasks, |quality| !faults_emulated_by_nfqueue(quality).is_healthy());
        let cuts: BlockedAddressPairs =
            links.iter().filter(|(_, quality)| quality.cut).map(|(pair, _)| *pair).collect_btree();
        filter.replace_cuts_and_rules(&cuts, &rules)?;
        self.rule_builder = builder;
        Ok(())
    }
}

/// Returns the faults in `quality` that the NFQUEUE thread emulates, such as delay and reordering.
///
/// If the link has such a fault and is also cut, the result includes the cut. The thread then drops
/// the packets that it is still delaying.
fn faults_emulated_by_nfqueue(quality: &LinkQuality) -> LinkQuality {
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

fn rules_for_capability_test() -> Vec<FilterRule> {
    let pair = unused_address_pair();
    vec![
        FilterRule::Ports(pair, [80].into()),
        FilterRule::Refuse(pair),
        FilterRule::Reset(pair, 1),
        FilterRule::TooLarge(pair, 1200),
        FilterRule::Lose(pair, 100_000),
    ]
}

fn check_rules_are_supported(filter: &mut dyn LinkBackEnd, rules: Vec<FilterRule>) -> Result<()> {
    let outcome = filter.replace_cuts_and_rules(&BlockedAddressPairs::new(), &rules);
    filter.replace_cuts(&BlockedAddressPairs::new())?;
    outcome
}

fn error_message(outcome: Result<()>) -> Option<String> {
    outcome.err().map(|error| error.to_string())
}

/// Converts `result` to an `Option`. If it is an error, stores its text in `error_message`.
fn ok_or_record_error<T>(result: Result<T>, error_message: &mut Option<String>) -> Option<T> {
    match result {
        Ok(opened) => Some(opened),
        Err(error) => {
            *error_message = Some(error.to_string());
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
            ..ShapingCapabilities::all_supported(ShapingMechanism::Netem)
        };
        assert_eq!(netem.why_unsupported(&delayed_quality()), None);
        let twice = LinkQuality { duplicate_ppm: 5, ..delayed_quality() };
        assert_eq!(
            netem.why_unsupported(&twice).as_deref(),
            Some("flapping, stalled or duplicating links: not supported by netem")
        );
        assert_eq!(
            ShapingCapabilities::all_supported(ShapingMechanism::Emulated).why_unsupported(&twice),
            None
        );
        let wide =
            LinkQuality { delay_us: 5_000_000, jitter_us: 5_000_000, ..LinkQuality::default() };
        assert!(netem.why_unsupported(&wide).is_some_and(|why| why.contains("1239 ms")));
        assert_eq!(
            ShapingCapabilities::all_supported(ShapingMechanism::Emulated).why_unsupported(&wide),
            None
        );
    }

    #[test]
    fn only_missing_features_are_refused_with_their_reason() {
        let poor = ShapingCapabilities {
            no_filters: Some("no iptables".into()),
            no_queue: Some("no queue".into()),
            ..ShapingCapabilities::all_supported(ShapingMechanism::Emulated)
        };
        let narrow = LinkQuality {
            rate: Some(RateLimit { kbit_per_s: 100, queue_us: 5 }),
            ..LinkQuality::default()
        };
        assert_eq!(
            (poor.why_unsupported(&narrow), poor.why_unsupported(&LinkQuality::cut())),
            (None, None)
        );
        assert_eq!(
            poor.why_unsupported(&delayed_quality()).as_deref(),
            Some("emulating netem with NFQUEUE: no queue")
        );
        let lossy = LinkQuality { loss_ppm: 5, ..LinkQuality::default() };
        assert_eq!(
            poor.why_unsupported(&lossy).as_deref(),
            Some("simulating packet loss with packet filter rules: no iptables")
        );
        assert!(poor.why_unsupported(&lossy.combined_with(&LinkQuality::cut())).is_some());
    }

    #[test]
    fn nfqueue_handles_only_what_the_kernel_cannot() {
        let filtered = LinkQuality { loss_ppm: 5, mtu: Some(1000), ..LinkQuality::cut() };
        assert!(faults_emulated_by_nfqueue(&filtered).is_healthy());
        let gate = GateSchedule { first_us: 0, closed_us: 1, open_us: 1 };
        let both = LinkQuality { flap: Some(gate), ..filtered };
        let queued = LinkQuality { flap: Some(gate), ..LinkQuality::cut() };
        assert_eq!(faults_emulated_by_nfqueue(&both), queued);
    }
}

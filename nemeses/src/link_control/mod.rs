//! Cuts directed links between addresses on the kernel router.
//!
//! All traffic between nodes crosses the router's FORWARD path, so all cuts are in one place. A
//! back end changes them in one atomic step, and no node sees a partial partition. Back ends take
//! the complete desired set rather than a difference, so applying is idempotent and healing is
//! applying the empty set.
//!
//! | back end | how the change is atomic | needs | counts drops |
//! |---|---|---|---|
//! | `iptables-legacy`, `iptables-nft` | one `iptables-restore --noflush` commit refills our own chain | the program | yes |
//! | `nftables` | one nfnetlink batch | nf_tables in the kernel | yes |
//! | `policy-rules` | one `goto` rule switches between two banks of `blackhole` rules | policy routing in the kernel | no |
//!
//! All three drop silently: a peer sees a stall, never a reset or an ICMP error.
//!
//! Other link faults are implemented by [`ShapingMechanism`]: netem, or an emulation of it.
//!
//! - `choose`: detects the working back ends by trying them
//! - `router`: the thread that runs in the router's namespace
//! - `shaping`: assigns each fault to `shape` (qdiscs), `rules` (the packet filter) or `queue`
//!   (NFQUEUE)

mod choose;
mod iptables;
mod nftables;
mod policy_rules;
mod queue;
mod router;
mod rules;
mod shape;
mod shaping;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

pub use router::LinkController;
pub use shape::{AddressPair, RouterPort};
pub use shaping::{ShapingCapabilities, ShapingMechanism};

use crate::{Error, Result};
use rules::FilterRule;

/// The directed address pairs (source, destination) whose packets are dropped.
pub type BlockedAddressPairs = BTreeSet<(Ipv4Addr, Ipv4Addr)>;

/// The cuts installed in the kernel, each with the number of packets dropped since it was applied,
/// or `None` if the back end does not count.
pub type DropCountsByAddressPair = BTreeMap<(Ipv4Addr, Ipv4Addr), Option<u64>>;

/// A mechanism for dropping packets between nodes. The first four work in the kernel, and are
/// listed in order of preference. `Switch` is never tried as a fallback, because it needs a
/// different kind of [`crate::Network`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackEnd {
    /// The iptables programs with the kernel's x_tables.
    IptablesLegacy,
    /// The iptables programs with nf_tables.
    IptablesNft,
    /// Direct use of nf_tables over netlink; needs no external program.
    Nftables,
    /// Policy routing rules over netlink; needs neither an external program nor netfilter.
    PolicyRules,
    /// The user-space switch ([`crate::switch`]), which replaces the kernel router.
    Switch,
    /// The TCP proxies of a run without a sandbox ([`crate::relay`]).
    Relay,
}

impl BackEnd {
    /// The back ends that make the kernel drop packets (all except `Switch` and `Relay`), in order of
    /// preference.
    pub const OF_ROUTER: [BackEnd; 4] =
        [BackEnd::IptablesLegacy, BackEnd::IptablesNft, BackEnd::Nftables, BackEnd::PolicyRules];

    /// Returns the name that appears in plans, command-line flags and output, such as
    /// `iptables-nft`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            BackEnd::IptablesLegacy => "iptables-legacy",
            BackEnd::IptablesNft => "iptables-nft",
            BackEnd::Nftables => "nftables",
            BackEnd::PolicyRules => "policy-rules",
            BackEnd::Switch => "switch",
            BackEnd::Relay => "relay",
        }
    }
}

impl fmt::Display for BackEnd {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// A summary of one change to the network links, such as a partition or added packet loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkChangeSummary {
    /// The back end that made the change.
    pub back_end: BackEnd,
    /// The mechanism that delays or otherwise degrades packets, such as netem. Set only for the
    /// `kernel` network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shaping: Option<ShapingMechanism>,
    /// Number of directed links that are cut after the change.
    pub n_cuts: usize,
    /// Number of links that are degraded but not cut.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub n_bad: usize,
    /// Number of connections that the change reset.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub n_reset: u32,
    /// Seed for random decisions such as which packets to drop. `None` if the back end uses no
    /// seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Time that the back end took to apply the change, in microseconds.
    pub duration_us: u64,
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A mechanism for dropping the packets between nodes. It must be opened by the thread that uses
/// it, in the router's network namespace.
trait LinkBackEnd {
    /// Atomically replaces all cuts with `cuts`.
    fn replace_cuts(&mut self, cuts: &BlockedAddressPairs) -> Result<()>;

    /// Atomically replaces the set of cut links, and the packet filter `rules` that are evaluated
    /// after the cuts. Fails if there are `rules` and the back end is not iptables.
    fn replace_cuts_and_rules(
        &mut self,
        cuts: &BlockedAddressPairs,
        rules: &[FilterRule],
    ) -> Result<()> {
        if rules.is_empty() {
            return self.replace_cuts(cuts);
        }
        Err(Error::Unusable("iptables is missing or does not work".into()))
    }

    /// Reads the installed cuts from the kernel.
    fn installed_cuts(&mut self) -> Result<DropCountsByAddressPair>;

    /// Removes everything that this back end installed. Errors are ignored, because some parts may
    /// never have been installed.
    fn remove(&mut self);
}

//! Defines the faults that degrade links: delay, loss, rate limits, reordering, flapping and
//! others. Each kind sets some of the fields of [`LinkQuality`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::behaviour::{FaultBehaviour, FaultContext, NodeRoleQuery, hits_no_target};
use super::resolve::{check_target_choice, exclude_down};
use super::{Fault, FaultInfo, FaultMechanism, FaultRng, ResolvedFault};
use crate::link_quality::{
    BurstLoss, CLIENTS, DirectedLink, GateSchedule, LinkQuality, RateLimit, ReorderSettings,
};
use crate::ordered::CollectByInsertion;
use crate::target::{FaultSkipReason, KeyPlacement, TargetChoice};
use crate::world::DesiredState;

/// Minimum per-packet probability of a link fault: 1 %, which a probe of a few thousand packets can
/// detect.
const PROBABILITY_PPM_MIN: u64 = 10_000;
/// Maximum per-packet probability of a link fault; above it, the fault amounts to a cut.
const PROBABILITY_PPM_MAX: u64 = 990_000;
/// Minimum delay; it exceeds the latency of a healthy link on a loaded machine.
const DELAY_US_MIN: u64 = 5_000;
/// Minimum time for which a flapping or stalling link stays down. It is longer than the scheduling
/// delays on a loaded machine.
const LINK_PHASE_US_MIN: u64 = 30_000;
/// Maximum time for which a flapping or stalling link stays up, or stays down. Verifying the fault
/// requires seeing both states, and other faults must wait until then.
const LINK_PHASE_US_MAX: u64 = 2_000_000;
/// Lowest rate limit; high enough for a probe to receive some packets.
const KBIT_PER_S_MIN: u64 = 256;
/// Highest rate limit; low enough for a probe to tell it from an unlimited link.
const KBIT_PER_S_MAX: u64 = 100_000;
/// Minimum queue size of a rate-limited link, as the time in microseconds needed to drain it. Even
/// at the lowest rate, this is room for a few full-size packets.
const QUEUE_US_MIN: u64 = 200_000;
/// Largest MTU that has an effect, as ordinary packets are at most 1500 bytes.
const MTU_MAX: u64 = 1_499;

/// Degrades a set of network links.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(rename = "LinkFault", bound = "", deny_unknown_fields)]
pub struct LinkFault<K> {
    /// The links to degrade.
    pub on: LinkSelector,
    /// How the links are degraded.
    pub quality: LinkQuality,
    #[schemars(skip)]
    kind: PhantomData<K>,
}

/// The serialised form of a [`LinkFault`]. It is not generic, so that the serde code is compiled
/// once rather than for each kind.
#[derive(Serialize, Deserialize)]
#[serde(rename = "LinkFault", expecting = "struct LinkFault", deny_unknown_fields)]
struct LinkFaultRepr<'a> {
    on: Cow<'a, LinkSelector>,
    quality: Cow<'a, LinkQuality>,
}

impl<K> Serialize for LinkFault<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (on, quality) = (Cow::Borrowed(&self.on), Cow::Borrowed(&self.quality));
        LinkFaultRepr { on, quality }.serialize(serializer)
    }
}

impl<'de, K> Deserialize<'de> for LinkFault<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LinkFault<K>, D::Error> {
        let LinkFaultRepr { on, quality } = LinkFaultRepr::deserialize(deserializer)?;
        Ok(LinkFault { on: on.into_owned(), quality: quality.into_owned(), kind: PhantomData })
    }
}

/// The directed links that a fault degrades.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "On")]
pub enum LinkSelector {
    /// All links between nodes.
    Everywhere,
    /// The listed links; `clients` is a valid endpoint.
    Links(Vec<DirectedLink>),
    /// The links between a node and all other nodes, in both directions.
    Around(TargetChoice),
    /// The links from a node to all other nodes.
    From(TargetChoice),
    /// The links to a node from all other nodes.
    To(TargetChoice),
    /// The links between the clients and a node, in both directions.
    Clients(TargetChoice),
}

/// A marker type for one kind of link fault.
pub trait LinkKind: Clone + std::fmt::Debug + PartialEq + Eq + 'static {
    /// Returns the static description of this fault kind.
    fn info() -> &'static FaultInfo;

    /// Returns a copy of `quality` with only the settings that belong to this kind of fault. All
    /// other settings are reset to their defaults.
    fn part(quality: &LinkQuality) -> LinkQuality;
}

impl<K: LinkKind> LinkFault<K> {
    /// Creates a fault that imposes `quality` on the links that `on` selects.
    #[must_use]
    pub fn new(on: LinkSelector, quality: LinkQuality) -> LinkFault<K> {
        LinkFault { on, quality, kind: PhantomData }
    }
}

impl<K: LinkKind> FaultBehaviour for LinkFault<K> {
    fn info(&self) -> &'static FaultInfo {
        K::info()
    }

    fn target(&self) -> Option<&TargetChoice> {
        self.on.target()
    }

    fn target_mut(&mut self) -> Option<&mut TargetChoice> {
        self.on.target_mut()
    }

    fn links_mut(&mut self) -> Option<&mut LinkSelector> {
        Some(&mut self.on)
    }

    fn link_quality(&self) -> Option<LinkQuality> {
        Some(self.quality.clone())
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        self.on.validate(nodes)?;
        let kind = K::info().name;
        if self.quality.is_healthy() {
            return Err(format!(
                "`quality` is empty; a `{kind}` fault must set at least one of its fields"
            ));
        }
        if K::part(&self.quality) != self.quality {
            return Err(format!(
                "`quality` has a field that a `{kind}` fault does not support; set that field in \
                 a separate fault that supports it"
            ));
        }
        self.quality.validate()?;
        check_fault_is_verifiable(&self.quality)
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let (nodes, pairs) = self.on.resolve(context)?;
        let links = pairs.into_iter().map(|pair| (pair, self.quality.clone())).collect_btree();
        let key = self.on.target().and_then(|target| target.targeted_key_placement(context.roles));
        resolve_link_fault(nodes, key, links, context)
    }
}

/// Rejects link settings that are too mild or too severe to verify. Test packets could not tell
/// such a link from a healthy one or from a cut one.
pub(super) fn check_fault_is_verifiable(quality: &LinkQuality) -> Result<(), String> {
    let LinkQuality { reorder, rate, burst, .. } = quality;
    let gates = [("flap", quality.flap), ("stall", quality.stall)];
    let probabilities = [
        ("loss_ppm", quality.loss_ppm),
        ("corrupt_ppm", quality.corrupt_ppm),
        ("duplicate_ppm", quality.duplicate_ppm),
        ("corrupt_past_checksum_ppm", quality.corrupt_past_checksum_ppm),
        ("reorder.share_ppm", reorder.map_or(0, |reorder| reorder.share_ppm)),
        ("burst", burst.map_or(0, BurstLoss::mean_loss_ppm)),
    ];
    for (name, probability) in probabilities.into_iter().filter(|(_, probability)| *probability > 0)
    {
        check_setting_in_range(name, probability.into(), PROBABILITY_PPM_MIN, PROBABILITY_PPM_MAX)?;
    }
    for (name, gate) in gates.into_iter().filter_map(|(name, gate)| Some((name, gate?))) {
        check_setting_in_range(
            &format!("{name}.closed_us"),
            gate.closed_us,
            LINK_PHASE_US_MIN,
            LINK_PHASE_US_MAX,
        )?;
        check_setting_in_range(&format!("{name}.open_us"), gate.open_us, 0, LINK_PHASE_US_MAX)?;
    }
    if quality.delay_us > 0 {
        check_setting_in_range("delay_us", quality.delay_us, DELAY_US_MIN, u64::MAX)?;
    }
    rate.map_or(Ok(()), |rate| {
        check_setting_in_range("rate.kbit_per_s", rate.kbit_per_s, KBIT_PER_S_MIN, KBIT_PER_S_MAX)?;
        check_setting_in_range("rate.queue_us", rate.queue_us, QUEUE_US_MIN, u64::MAX)
    })?;
    quality.mtu.map_or(Ok(()), |mtu| check_setting_in_range("mtu", mtu.into(), 0, MTU_MAX))
}

fn check_setting_in_range(
    setting_name: &str,
    value: u64,
    min: u64,
    max: u64,
) -> Result<(), String> {
    match value {
        small if small < min => Err(format!(
            "`{setting_name}` is {value}; it must be at least {min}, otherwise Squall cannot verify \
             that the fault took effect"
        )),
        large if large > max => Err(format!(
            "`{setting_name}` is {value}; it must be at most {max}, otherwise Squall cannot verify that \
             the fault took effect"
        )),
        _ => Ok(()),
    }
}

/// Resolves a link fault. It is skipped if it would have no observable effect, because other faults
/// already cut or degrade all its links.
pub(super) fn resolve_link_fault(
    nodes: Vec<String>,
    key: Option<KeyPlacement>,
    links: BTreeMap<DirectedLink, LinkQuality>,
    context: &FaultContext<'_>,
) -> Result<ResolvedFault, FaultSkipReason> {
    let is_cut =
        |pair: &DirectedLink| context.now.cuts.contains(&(pair.from.clone(), pair.to.clone()));
    if links.is_empty() {
        return Err(FaultSkipReason(format!(
            "a cluster of {} nodes has none of the links that this fault targets",
            context.nodes.len()
        )));
    }
    // A TCP connection needs both directions.
    let is_hidden = |(pair, quality): (&DirectedLink, &LinkQuality)| {
        is_cut(pair) || ((quality.resets > 0 || quality.refuse) && is_cut(&pair.reversed()))
    };
    if links.iter().all(is_hidden) {
        return Err(FaultSkipReason("another fault has already cut all of these links".into()));
    }
    let changes = |(pair, quality): (&DirectedLink, &LinkQuality)| {
        let now = context.now.links.get(pair).cloned().unwrap_or_default();
        now.combined_with(quality) != now
    };
    if !links.iter().any(changes) {
        return Err(FaultSkipReason(
            "other faults already degrade these links at least as much".into(),
        ));
    }
    let state = DesiredState { links, ..DesiredState::default() };
    Ok(ResolvedFault { nodes, key, state })
}

impl LinkSelector {
    /// Generates a random selector. Three times out of four it selects one node's links, because
    /// degrading all links only slows the whole cluster evenly.
    fn generate(rng: &mut FaultRng<'_>) -> LinkSelector {
        match rng.random_below(4) {
            0 => LinkSelector::Everywhere,
            1 => LinkSelector::From(rng.random_target_node()),
            2 => LinkSelector::To(rng.random_target_node()),
            _ => LinkSelector::Around(rng.random_target_node()),
        }
    }

    fn target(&self) -> Option<&TargetChoice> {
        match self {
            LinkSelector::Around(target)
            | LinkSelector::From(target)
            | LinkSelector::To(target)
            | LinkSelector::Clients(target) => Some(target),
            LinkSelector::Everywhere | LinkSelector::Links(_) => None,
        }
    }

    fn target_mut(&mut self) -> Option<&mut TargetChoice> {
        match self {
            LinkSelector::Around(target)
            | LinkSelector::From(target)
            | LinkSelector::To(target)
            | LinkSelector::Clients(target) => Some(target),
            LinkSelector::Everywhere | LinkSelector::Links(_) => None,
        }
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        match self {
            LinkSelector::Links(links) => check_links(links.iter(), nodes),
            _ => self.target().map_or(Ok(()), |target| check_target_choice(target, nodes)),
        }
    }

    /// Returns the target nodes and the selected links.
    fn resolve(
        &self,
        context: &FaultContext<'_>,
    ) -> Result<(Vec<String>, BTreeSet<DirectedLink>), FaultSkipReason> {
        let chosen = match self.target() {
            Some(target) => target.resolve(context, exclude_down(context.now))?,
            None => Vec::new(),
        };
        let outgoing = |node: &String| -> Vec<DirectedLink> {
            let others = context.nodes.iter().filter(|other| *other != node);
            others.map(|other| DirectedLink::new(node, other)).collect()
        };
        let links_of = |node: &String| -> Vec<DirectedLink> {
            match self {
                LinkSelector::Everywhere | LinkSelector::Links(_) => Vec::new(),
                LinkSelector::From(_) => outgoing(node),
                LinkSelector::To(_) => outgoing(node).iter().map(DirectedLink::reversed).collect(),
                LinkSelector::Around(_) => {
                    outgoing(node).into_iter().flat_map(|pair| [pair.reversed(), pair]).collect()
                }
                LinkSelector::Clients(_) => {
                    vec![DirectedLink::new(CLIENTS, node), DirectedLink::new(node, CLIENTS)]
                }
            }
        };
        let pairs = match self {
            LinkSelector::Everywhere => all_links(context.nodes).into_iter().collect_btree(),
            LinkSelector::Links(links) => links.iter().cloned().collect_btree(),
            _ => chosen.iter().flat_map(links_of).collect_btree(),
        };
        Ok((chosen, pairs))
    }
}

fn all_links(nodes: &[String]) -> Vec<DirectedLink> {
    let from = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to)));
    from.filter(|(from, to)| from != to).map(|(from, to)| DirectedLink::new(from, to)).collect()
}

fn check_links<'a>(
    links: impl Iterator<Item = &'a DirectedLink>,
    nodes: &[String],
) -> Result<(), String> {
    let mut any = false;
    for pair in links {
        any = true;
        let known = |end: &String| end == CLIENTS || nodes.contains(end);
        if let Some(unknown) = [&pair.from, &pair.to].into_iter().find(|end| !known(end)) {
            return Err(format!(
                "link `{pair}`: unknown node `{unknown}`; the nodes are {}, {CLIENTS}",
                nodes.join(", ")
            ));
        }
    }
    if any { Ok(()) } else { Err("`links` is empty".into()) }
}

/// Declares link fault kinds: for each, the marker type, its `FaultInfo`, the quality fields that
/// it may set and its random generator.
macro_rules! link_kinds {
    ($($(#[$doc:meta])* $kind:ident $info:ident $name:literal $about:literal
        [$($field:ident),+] $on:expr, $draw:expr;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $kind;

        pub(super) const $info: FaultInfo = FaultInfo {
            name: $name,
            about: $about,
            needs: &[],
            nodes_min: 1,
            mechanism: FaultMechanism::Links,
            draw: |rng| {
                let on: fn(&mut FaultRng<'_>) -> LinkSelector = $on;
                let quality: fn(&mut FaultRng<'_>) -> LinkQuality = $draw;
                let on = on(rng);
                Fault::$kind(LinkFault::new(on, quality(rng)))
            },
        };

        impl LinkKind for $kind {
            fn info() -> &'static FaultInfo {
                &$info
            }

            fn part(quality: &LinkQuality) -> LinkQuality {
                LinkQuality {
                    $($field: quality.$field.clone(),)+
                    ..LinkQuality::default()
                }
            }
        }
    )*};
}

link_kinds! {
    /// The link fault that delays packets.
    Delay DELAY "delay"
        "delay packets by a fixed time, optionally with jitter; packet order is preserved"
        [delay_us, jitter_us] LinkSelector::generate, |rng| {
            let delay_us = u64::from(rng.sample_fault_parameter(20_000, 400_000));
            LinkQuality {
                delay_us, jitter_us: delay_us / pick(rng, &[u64::MAX, 10, 4]),
                ..LinkQuality::default()
            }
        };
    /// The link fault that drops packets.
    Loss LOSS "loss"
        "drop packets, individually or in bursts"
        [loss_ppm, burst] LinkSelector::generate, |rng| match rng.random_below(3) {
            // Mean loss of 9% to 50%, in bursts of four to ten packets.
            0 => LinkQuality { burst: Some(BurstLoss {
                enter_ppm: rng.sample_fault_parameter(25_000, 100_000),
                leave_ppm: pick(rng, &[100_000, 250_000]),
                loss_ppm: 1_000_000,
            }), ..LinkQuality::default() },
            _ => LinkQuality {
                loss_ppm: rng.sample_fault_parameter(50_000, 500_000), ..LinkQuality::default()
            },
        };
    /// The link fault that duplicates packets.
    Duplicate DUPLICATE "duplicate"
        "duplicate packets"
        [duplicate_ppm] LinkSelector::generate, |rng| {
            LinkQuality {
                duplicate_ppm: rng.sample_fault_parameter(50_000, 500_000), ..LinkQuality::default()
            }
        };
    /// The link fault that reorders packets.
    Reordering REORDER "reorder"
        "reorder packets by delaying some so that later ones overtake them"
        [reorder] LinkSelector::generate, |rng| {
            let share_ppm = rng.sample_fault_parameter(50_000, 250_000);
            LinkQuality {
                reorder: Some(
                    ReorderSettings {
                        share_ppm, by_us: rng.sample_fault_parameter(2_000, 20_000).into()
                    }
                ), ..LinkQuality::default()
            }
        };
    /// The link fault that corrupts packets, so that their checksums fail.
    Corrupt CORRUPT "corrupt"
        "flip bits in packets; the receiver's kernel detects the bad checksum and drops them"
        [corrupt_ppm] LinkSelector::generate, |rng| {
            LinkQuality {
                corrupt_ppm: rng.sample_fault_parameter(50_000, 300_000), ..LinkQuality::default()
            }
        };
    /// The link fault that corrupts payloads but keeps their checksums valid.
    CorruptPastChecksum CORRUPT_PAST_CHECKSUM "corrupt-past-checksum"
        "flip bits in packet payloads and fix up the checksum, so that only the application can \
         detect the corruption"
        [corrupt_past_checksum_ppm] LinkSelector::generate, |rng| {
            LinkQuality {
                corrupt_past_checksum_ppm: rng.sample_fault_parameter(50_000, 200_000),
                ..LinkQuality::default()
            }
        };
    /// The link fault that limits bandwidth.
    Narrow RATE "rate"
        "limit the bandwidth of links; excess packets are queued"
        [rate] LinkSelector::generate, |rng| {
            let kbit_per_s = rng.sample_fault_parameter(10_000, 512).into();
            LinkQuality {
                rate: Some(RateLimit { kbit_per_s, queue_us: pick(rng, &[300_000, 800_000]) }),
                ..LinkQuality::default()
            }
        };
    /// The link fault that resets TCP connections.
    Reset RESET "reset"
        "reset TCP connections at both ends, either once or throughout the fault (on the `kernel` \
         network, each end is reset when it next sends a packet)"
        [resets, refuse] LinkSelector::generate, |rng| match rng.random_below(4) {
            0 => LinkQuality { refuse: true, ..LinkQuality::default() },
            _ => LinkQuality { resets: 1, ..LinkQuality::default() },
        };
    /// The link fault that drops large packets (a path MTU black hole).
    BlackHole MTU "mtu"
        "silently drop large packets (a path MTU black hole)"
        [mtu] LinkSelector::generate, |rng| {
            LinkQuality {
                mtu: u16::try_from(rng.sample_fault_parameter(1400, 576)).ok(),
                ..LinkQuality::default()
            }
        };
    /// The link fault that buffers a node's incoming packets and delivers them in bursts.
    SlowReceiver SLOW_RECEIVER "slow-receiver"
        "buffer the packets sent to a node and deliver them in bursts"
        [stall] |rng| LinkSelector::To(rng.random_target_node()),
        |rng| {
            let closed_us = rng.sample_fault_parameter(100_000, 600_000).into();
            LinkQuality {
                stall: Some(
                    GateSchedule {
                        first_us: 0, closed_us, open_us: pick(rng, &[20_000, 50_000, 100_000])
                    }
                ), ..LinkQuality::default()
            }
        };
    /// The link fault that repeatedly cuts and restores links.
    Flapping FLAPPING "flapping"
        "repeatedly cut and restore links"
        [flap] LinkSelector::generate, |rng| {
            let closed_us = rng.sample_fault_parameter(60_000, 300_000).into();
            LinkQuality {
                flap: Some(
                    GateSchedule {
                        first_us: 0, closed_us, open_us: pick(rng, &[60_000, 200_000, 400_000])
                    }
                ), ..LinkQuality::default()
            }
        };
    /// The link fault that cuts a node off from the clients.
    ClientCut CLIENT_CUT "client-cut"
        "cut a node off from the clients, but not from the other nodes"
        [cut, cut_ports] |rng| LinkSelector::Clients(rng.random_target_node()),
        |_| {
            LinkQuality::cut()
        };
}

/// Returns a random element, or the default value if `choices` is empty.
fn pick<T: Copy + Default>(rng: &mut FaultRng<'_>, choices: &[T]) -> T {
    rng.choose(choices).unwrap_or_default()
}

pub(super) const SWIZZLE: FaultInfo = FaultInfo {
    name: "swizzle",
    about: "cut the links of some nodes one by one, then restore them one by one in a different order",
    needs: &[],
    nodes_min: 3,
    mechanism: FaultMechanism::Links,
    draw: |dice| Fault::Swizzle(SwizzleFault::generate(dice)),
};

/// Time between two consecutive link cuts in a swizzle, and between two consecutive heals.
const SWIZZLE_STEP_US: u64 = 40_000;
/// Extra time between the last link cut of a swizzle and its first heal, during which all its links
/// are down.
const SWIZZLE_ALL_US: u64 = 150_000;

/// Cuts links one by one and heals them one by one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Swizzle")]
pub struct SwizzleFault {
    /// When each link is cut and healed.
    pub links: BTreeMap<DirectedLink, GateSchedule>,
}

impl SwizzleFault {
    /// Generates a swizzle, which cuts links one by one and then heals them in a random order. It
    /// affects both directions between a few nodes and all others.
    fn generate(rng: &mut FaultRng<'_>) -> SwizzleFault {
        let order = rng.shuffled_nodes();
        let n_targets = 1 + rng.random_below((order.len() as u32 / 2).max(1)) as usize;
        let targets = &order[..n_targets.min(order.len())];
        let mut links: Vec<DirectedLink> = all_links(&order);
        links.retain(|pair| {
            targets.contains(&pair.from) && (!targets.contains(&pair.to) || pair.from < pair.to)
        });
        let n = links.len() as u64;
        let healed = rng.shuffled(0..n);
        let gate = |(cut, heal): (u64, u64)| GateSchedule {
            first_us: cut * SWIZZLE_STEP_US,
            closed_us: (n - cut + heal) * SWIZZLE_STEP_US + SWIZZLE_ALL_US,
            open_us: 0,
        };
        let cut = rng.shuffled(0..n);
        let gates = cut.into_iter().zip(healed).map(gate);
        let links = links
            .into_iter()
            .zip(gates)
            .flat_map(|(pair, gate)| [(pair.reversed(), gate), (pair, gate)]);
        SwizzleFault { links: links.collect_btree() }
    }
}

impl FaultBehaviour for SwizzleFault {
    fn info(&self) -> &'static FaultInfo {
        &SWIZZLE
    }

    hits_no_target!();

    fn link_quality(&self) -> Option<LinkQuality> {
        self.link_qualities().into_values().next()
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        check_links(self.links.keys(), nodes)?;
        self.link_qualities().values().try_for_each(LinkQuality::validate)
    }

    fn role_query(&self) -> NodeRoleQuery {
        NodeRoleQuery::default()
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        resolve_link_fault(Vec::new(), None, self.link_qualities(), context)
    }
}

impl SwizzleFault {
    fn link_qualities(&self) -> BTreeMap<DirectedLink, LinkQuality> {
        let quality =
            |gate: &GateSchedule| LinkQuality { flap: Some(*gate), ..LinkQuality::default() };
        self.links.iter().map(|(pair, gate)| (pair.clone(), quality(gate))).collect_btree()
    }
}

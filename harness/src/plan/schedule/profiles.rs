//! Defines the named fault profiles, each with its kinds, targets, timing and intensity, and the
//! random subsets of `swarm`.

use rand::RngExt;

use super::{FaultDuration, ScheduleRecipe, TargetPolicy};
use crate::plan::FaultInjection;
use crate::support::seed::generator;

/// A named recipe for a fault schedule.
#[derive(Debug, Clone, Copy)]
pub struct FaultProfile {
    /// Name of the profile in `--faults`.
    pub name: &'static str,
    /// One-line description for users.
    pub about: &'static str,
    /// Fault kinds; those that a system does not support are omitted.
    pub kinds: &'static [&'static str],
    /// Policy for choosing the targets.
    pub aim: TargetPolicy,
    /// Minimum and maximum interval between injections, in ms. `None` spreads the faults evenly
    /// over the fault phase.
    pub every_ms: Option<(u64, u64)>,
    /// Duration of each fault.
    pub for_ms: ProfileDuration,
    /// Range of intensities, from 0 (mildest) to 100 (harshest).
    pub intensity: (u32, u32),
    /// True if faults come in pairs of different kinds that start almost together, in `kinds`
    /// order.
    pub in_pairs: bool,
}

/// Maximum delay between the two faults of a pair. It is short enough that a leader isolated by the
/// first fault has not yet stepped down.
const PAIR_DELAY_MS_MAX: u64 = 120;

/// Duration of the faults in a profile.
#[derive(Debug, Clone, Copy)]
pub enum ProfileDuration {
    /// A default duration that suits the intervals between faults.
    Suggested,
    /// A random duration between these bounds, in milliseconds.
    Between(u64, u64),
    /// Each fault lasts for the whole fault phase.
    Storm,
}

/// Name of the profile that is used if `--faults` is not given.
pub(crate) const DEFAULT: &str = "storm";

/// The profile that the others vary.
const STORM: FaultProfile = FaultProfile {
    name: "storm",
    about: "faults that every store should tolerate (partitions, kills, pauses, leadership \
             transfers, membership changes); a default run of quorum or raft adds delay, rate and clock",
    kinds: &["partition", "kill", "pause", "transfer", "membership"],
    aim: TargetPolicy::Drawn,
    every_ms: None,
    for_ms: ProfileDuration::Suggested,
    intensity: (0, 100),
    in_pairs: false,
};

/// All built-in fault profiles.
pub const PROFILES: &[FaultProfile] = &[
    STORM,
    FaultProfile {
        name: "gentle",
        about: "short and mild faults, with time to recover between them",
        kinds: &["partition", "pause", "stutter", "cpu"],
        every_ms: Some((2_000, 3_500)),
        for_ms: ProfileDuration::Between(300, 800),
        intensity: (0, 30),
        ..STORM
    },
    FaultProfile {
        name: "partitions",
        about: "network partitions only",
        kinds: &["partition"],
        ..STORM
    },
    FaultProfile {
        name: "disk",
        about: "disks that lose power, tear writes, fail, fill up, become read-only or slow down",
        kinds: &[
            "power",
            "torn",
            "fsync",
            "eio",
            "enospc",
            "slow-disk",
            "disk-full",
            "read-only",
            "disk-rate",
        ],
        ..STORM
    },
    FaultProfile {
        name: "blackout",
        about: "nodes lose power, so unsynced writes are lost or only partly written",
        kinds: &["power", "torn"],
        ..STORM
    },
    FaultProfile {
        name: "links",
        about: "degraded links: delay, loss, low bandwidth, reordering, resets, flapping",
        kinds: &[
            "delay",
            "loss",
            "duplicate",
            "reorder",
            "corrupt",
            "rate",
            "reset",
            "mtu",
            "slow-receiver",
            "flapping",
            "swizzle",
            "client-cut",
        ],
        ..STORM
    },
    FaultProfile {
        name: "domains",
        about: "whole racks and spine switches fail; needs failure domains (`--topology`)",
        kinds: &["rack-down", "spine-cut"],
        ..STORM
    },
    FaultProfile {
        name: "skew",
        about: "the wall clocks of a minority of nodes jump, drift, strobe or freeze together",
        kinds: &["clock"],
        aim: TargetPolicy::Minority,
        every_ms: Some((1_800, 3_000)),
        for_ms: ProfileDuration::Between(800, 1_600),
        ..STORM
    },
    FaultProfile {
        name: "leader-hunt",
        about: "the current leader is repeatedly isolated, killed, paused or slowed down",
        kinds: &["partition", "kill", "pause", "stutter", "cpu"],
        aim: TargetPolicy::Leader,
        // An election takes about 300 ms, so the next fault hits a new leader.
        every_ms: Some((1_000, 1_800)),
        for_ms: ProfileDuration::Between(500, 1_000),
        intensity: (50, 100),
        ..STORM
    },
    FaultProfile {
        name: "short-terms",
        about: "the fault `rounds`; where that cannot run, each new leader is isolated, killed or \
             paused soon after its election",
        kinds: &["partition", "kill", "pause"],
        aim: TargetPolicy::Leader,
        // Shorter than an election plus the new leader's first log entries.
        every_ms: Some((450, 900)),
        for_ms: ProfileDuration::Between(350, 800),
        intensity: (50, 100),
        ..STORM
    },
    FaultProfile {
        name: "members",
        about: "a member leaves or joins just after the leader is isolated",
        kinds: &["partition", "membership"],
        aim: TargetPolicy::Leader,
        every_ms: Some((500, 800)),
        for_ms: ProfileDuration::Between(400, 700),
        intensity: (50, 100),
        in_pairs: true,
    },
    FaultProfile {
        name: "crash-points",
        about: "nodes lose power just before they write, sync or rename a file, as often as the \
             store recovers; they are killed instead if the store disclaims `power`",
        kinds: &["power", "kill", "membership"],
        aim: TargetPolicy::CrashPoint,
        ..STORM
    },
    FaultProfile {
        name: "combos",
        about: "overlapping faults, such as slow links during an election, a leader failure just \
            as a lagging follower returns, or power loss after a failed fsync",
        kinds: &[
            "partition",
            "kill",
            "pause",
            "delay",
            "transfer",
            "membership",
            "shrink",
            "secede",
            "grow",
            "slow-disk",
            "fsync",
            "power",
        ],
        aim: TargetPolicy::Combined,
        ..STORM
    },
    FaultProfile {
        name: "one-down",
        about: "one node is down for the whole fault phase",
        kinds: &["kill"],
        aim: TargetPolicy::OneNode,
        for_ms: ProfileDuration::Storm,
        ..STORM
    },
    FaultProfile {
        name: "all-down",
        about: "all nodes lose power at the same time, so lost writes cannot be recovered from \
             another replica",
        kinds: &["power"],
        aim: TargetPolicy::All,
        ..STORM
    },
    FaultProfile {
        name: "minority",
        about: "a minority of nodes is killed or paused at the same time",
        kinds: &["kill", "pause"],
        aim: TargetPolicy::Minority,
        every_ms: Some((1_800, 3_000)),
        for_ms: ProfileDuration::Between(800, 1_600),
        ..STORM
    },
    FaultProfile {
        name: "majority",
        about: "enough nodes are killed or paused at the same time that no majority remains",
        kinds: &["kill", "pause"],
        aim: TargetPolicy::Majority,
        every_ms: Some((2_200, 3_400)),
        for_ms: ProfileDuration::Between(600, 1_200),
        ..STORM
    },
];

impl FaultProfile {
    /// Returns the profile called `name`, if there is one.
    pub fn named(name: &str) -> Option<&'static FaultProfile> {
        PROFILES.iter().find(|profile| profile.name == name)
    }

    /// Returns the parameters for generating a schedule that follows this profile but uses only the
    /// fault kinds in `kinds`.
    pub(crate) fn recipe(&self, kinds: Vec<String>) -> ScheduleRecipe {
        ScheduleRecipe {
            kinds,
            all: false,
            aim: self.aim,
            every_ms: self.every_ms.map(|(min, max)| min..=max),
            lasts: match self.for_ms {
                ProfileDuration::Suggested => FaultDuration::Suggested,
                ProfileDuration::Between(min, max) => FaultDuration::Between(min..=max),
                ProfileDuration::Storm => FaultDuration::Storm,
            },
            intensity: self.intensity.0..=self.intensity.1,
        }
    }

    /// If the profile injects faults in pairs, reschedules every second fault to start just after
    /// its predecessor.
    pub(crate) fn align_fault_pairs(&self, seed: u64, schedule: &mut [FaultInjection]) {
        if !self.in_pairs {
            return;
        }
        let mut rng = generator(seed, "schedule.pairs");
        let rank = |injection: &FaultInjection| {
            self.kinds.iter().position(|kind| *kind == injection.fault.kind())
        };
        for [first, second] in schedule.as_chunks_mut().0 {
            if rank(first) > rank(second) {
                std::mem::swap(&mut first.fault, &mut second.fault);
            }
            second.at_ms = first.at_ms + rng.random_range(0..=PAIR_DELAY_MS_MAX);
        }
    }
}

/// Returns a random subset of `fault_kinds`, which is empty only if `fault_kinds` is. A subset can
/// reach states that the full set does not, as one fault may mask another (Groce et al., "Swarm
/// Testing", ISSTA 2012).
pub(crate) fn choose_swarm_subset(seed: u64, fault_kinds: &[String]) -> Vec<String> {
    let mut rng = generator(seed, "schedule.swarm");
    loop {
        let subset: Vec<String> =
            fault_kinds.iter().filter(|_| rng.random_bool(0.5)).cloned().collect();
        if !subset.is_empty() || fault_kinds.is_empty() {
            return subset;
        }
    }
}

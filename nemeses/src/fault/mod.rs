//! Defines the fault kinds, as written in a plan and as resolved at run time.
//!
//! All random choices of a [`Fault`], such as node order and shape, are made when the plan is
//! generated. Only roles, such as the leader, stay open, and [`Fault::resolve`] resolves them
//! deterministically.
//!
//! Each family of faults has its own file, with a type, a `FaultInfo` and an implementation of
//! `FaultBehaviour` per kind. A kind is registered here with a variant of [`Fault`], an arm of
//! `as_family!` and an entry in [`FAULTS`]. Each kind sets one part of the [`DesiredState`], its
//! [`FaultMechanism`]; kinds with the same mechanism are applied, verified and healed by the same
//! code.

pub mod balancer;
pub mod certificates;
pub mod clock;
pub mod command;
mod dice;
pub mod disk;
pub mod domain;
mod family;
pub mod limits;
pub mod links;
pub mod member;
pub mod partition;
pub mod process;
mod resolved;
mod settle;
pub mod spare;
#[cfg(test)]
mod tests;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::balancer::{LbFlush, LbPorts};
use self::certificates::Certificates;
use self::clock::Clock;
use self::command::Command;
pub use self::dice::Dice;
use self::disk::damage::{BitRot, MisdirectedWrite};
use self::disk::power::{Power, Torn};
use self::disk::resources::{DiskFull, DiskRate, ReadOnly};
use self::disk::{Eio, Enospc, Fsync, LyingFsync, SlowDisk};
use self::domain::{RackDown, RegionSlow, SpineCut};
use self::family::Family;
pub use self::family::{Asks, Ground, Scene, Site};
use self::limits::{Cpu, Fd, Memory};
use self::links::{
    BlackHole, ClientCut, Corrupt, CorruptPastChecksum, Delay, Duplicate, Flapping, LinkFault,
    Loss, Narrow, Reordering, Reset, SlowReceiver, Swizzle,
};
use self::member::{Membership, Secede, Shrink, Transfer};
use self::partition::Partition;
use self::process::{Kill, Pause, RestartStorm, Stutter};
pub use self::resolved::{Pulse, Resolved};
use self::spare::{Grow, Replace};
use crate::capability::Capability;
use crate::target::{Roles, Skipped};
use crate::world::State;

/// Static description of a fault kind.
#[derive(Clone, Copy, Debug)]
pub struct FaultInfo {
    /// The kind's name in command-line flags and plans.
    pub name: &'static str,
    /// One-line description for help output.
    pub about: &'static str,
    /// Capabilities that the system under test must have.
    pub needs: &'static [Capability],
    /// Minimum cluster size.
    pub nodes_min: u32,
    /// The part of the desired state that this kind sets.
    pub mechanism: Mechanism,
    /// Generates a random fault of this kind. It targets a role only if the system reports that
    /// role.
    pub draw: fn(&mut Dice<'_>) -> Fault,
}

/// The part of the desired state that a fault sets, which determines how it is applied, verified
/// and healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Mechanism {
    /// [`DesiredState::cuts`]: verified by sending datagrams between every pair of nodes.
    Cuts,
    /// [`DesiredState::links`]: verified with probe datagrams and probe connections.
    Links,
    /// [`DesiredState::down`]: verified by the exit and restart of the node's processes.
    Life,
    /// [`DesiredState::paused`]: verified by the states of the node's threads.
    Motion,
    /// [`DesiredState::clocks`]: verified by reading the node's wall clock.
    Clocks,
    /// [`DesiredState::limits`]: verified by a probe process in the node's cgroup and by kernel
    /// counters.
    Limits,
    /// [`DesiredState::disks`]: verified by the content of a probe file and the results of
    /// operations on it.
    Disks,
    /// [`DesiredState::balancer`]: verified with probe connections through the load balancer.
    Balancer,
    /// [`DesiredState::expired`]: verified by the certificate that a node presents in a TLS
    /// handshake.
    Certificates,
    /// [`DesiredState::removed`], [`DesiredState::joined`] and [`DesiredState::led_by`]: requested
    /// from the system under test, which may refuse; verified by querying its leader.
    System,
    /// [`DesiredState::commands`]: verified by the commands' exit status and by a check command.
    Commands,
}

impl Mechanism {
    /// Returns whether the effect is verified on each target node, rather than on links or by
    /// querying the system.
    #[must_use]
    pub fn is_of_nodes(self) -> bool {
        match self {
            Mechanism::Life
            | Mechanism::Motion
            | Mechanism::Clocks
            | Mechanism::Limits
            | Mechanism::Disks
            | Mechanism::Certificates => true,
            Mechanism::Cuts
            | Mechanism::Links
            | Mechanism::Balancer
            | Mechanism::System
            | Mechanism::Commands => false,
        }
    }
}

/// All built-in fault kinds; excludes [user-defined faults](command).
pub const FAULTS: &[FaultInfo] = &[
    partition::PARTITION,
    process::KILL,
    process::PAUSE,
    clock::CLOCK,
    member::TRANSFER,
    member::MEMBERSHIP,
    process::RESTART_STORM,
    process::STUTTER,
    limits::CPU,
    limits::MEMORY,
    limits::FD,
    disk::power::POWER,
    disk::power::TORN,
    disk::FSYNC,
    disk::EIO,
    disk::ENOSPC,
    disk::SLOW_DISK,
    disk::LYING_FSYNC,
    links::DELAY,
    links::LOSS,
    links::DUPLICATE,
    links::REORDER,
    links::CORRUPT,
    links::CORRUPT_PAST_CHECKSUM,
    links::RATE,
    links::RESET,
    links::MTU,
    links::SLOW_RECEIVER,
    links::FLAPPING,
    links::SWIZZLE,
    links::CLIENT_CUT,
    disk::resources::DISK_FULL,
    disk::resources::READ_ONLY,
    disk::resources::DISK_RATE,
    disk::damage::BIT_ROT,
    disk::damage::MISDIRECTED_WRITE,
    member::SHRINK,
    domain::RACK_DOWN,
    domain::SPINE_CUT,
    domain::REGION_SLOW,
    balancer::LB_FLUSH,
    balancer::LB_PORTS,
    spare::GROW,
    spare::REPLACE,
    certificates::CERTIFICATES,
    member::SECEDE,
];

/// One fault in a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Fault {
    /// Cut links between nodes, silently.
    Partition(Partition),
    /// Kill a node's processes.
    Kill(Kill),
    /// Pause a node's processes.
    Pause(Pause),
    /// Change a node's wall clock.
    Clock(Clock),
    /// Transfer the leadership.
    Transfer(Transfer),
    /// Remove a member from the cluster.
    Membership(Membership),
    /// Kill a node's processes repeatedly.
    RestartStorm(RestartStorm),
    /// Pause a node's processes repeatedly.
    Stutter(Stutter),
    /// Limit a node's CPU time.
    Cpu(Cpu),
    /// Limit a node's memory until the kernel kills the node.
    Memory(Memory),
    /// Limit a node's file descriptors.
    Fd(Fd),
    /// Cut the power of nodes.
    Power(Power),
    /// Cut the power of nodes during writes.
    Torn(Torn),
    /// Make a node's fsyncs fail.
    Fsync(Fsync),
    /// Make operations on a node's disk fail with `EIO`.
    Eio(Eio),
    /// Make writes to a node's disk fail with `ENOSPC`.
    Enospc(Enospc),
    /// Slow a node's disk down.
    SlowDisk(SlowDisk),
    /// Make a node's fsyncs report success without persisting anything.
    LyingFsync(LyingFsync),
    /// Delay packets.
    Delay(LinkFault<Delay>),
    /// Drop packets.
    Loss(LinkFault<Loss>),
    /// Duplicate packets.
    Duplicate(LinkFault<Duplicate>),
    /// Reorder packets.
    #[serde(rename = "reorder")]
    Reordering(LinkFault<Reordering>),
    /// Corrupt packets on the wire.
    Corrupt(LinkFault<Corrupt>),
    /// Corrupt payloads while keeping their checksums valid.
    CorruptPastChecksum(LinkFault<CorruptPastChecksum>),
    /// Limit the bandwidth of links.
    #[serde(rename = "rate")]
    Narrow(LinkFault<Narrow>),
    /// Reset connections.
    Reset(LinkFault<Reset>),
    /// Drop large packets.
    #[serde(rename = "mtu")]
    BlackHole(LinkFault<BlackHole>),
    /// Hold the packets to a node and deliver them in bursts.
    SlowReceiver(LinkFault<SlowReceiver>),
    /// Repeatedly cut and restore links.
    Flapping(LinkFault<Flapping>),
    /// Cut links one by one and heal them in another order.
    Swizzle(Swizzle),
    /// Cut a node off from the clients.
    ClientCut(LinkFault<ClientCut>),
    /// Leave no free space on a node's disk.
    DiskFull(DiskFull),
    /// Make a node's disk read-only.
    ReadOnly(ReadOnly),
    /// Limit the bytes per second of a node's disk.
    DiskRate(DiskRate),
    /// Flip bits of a node's data on disk.
    BitRot(BitRot),
    /// Send a node's writes to the wrong offsets on its disk.
    MisdirectedWrite(MisdirectedWrite),
    /// Remove several members from the cluster at once.
    Shrink(Shrink),
    /// Cut off a failure domain.
    RackDown(RackDown),
    /// Fail a spine switch.
    SpineCut(SpineCut),
    /// Slow down the links between a failure domain and all others.
    RegionSlow(RegionSlow),
    /// Flush the load balancer's conntrack table.
    LbFlush(LbFlush),
    /// Exhaust the load balancer's ports.
    LbPorts(LbPorts),
    /// Add spare nodes to the cluster.
    Grow(Grow),
    /// Replace a member with a spare node.
    Replace(Replace),
    /// Restart a node with an expired TLS certificate.
    Certificates(Certificates),
    /// Run a user-defined command.
    Command(Command),
    /// Cut the leader off and ask it to remove the others.
    Secede(Secede),
}

impl FaultInfo {
    /// Returns whether the fault is outside the usual fault model, such as a lying fsync or silent
    /// corruption on disk or past checksums. Such faults are injected only when requested by name.
    #[must_use]
    pub fn is_beyond_promises(&self) -> bool {
        let beyond = [
            disk::LYING_FSYNC,
            links::CORRUPT_PAST_CHECKSUM,
            disk::damage::BIT_ROT,
            disk::damage::MISDIRECTED_WRITE,
        ];
        beyond.iter().any(|info| info.name == self.name)
    }

    /// Returns whether the fault targets failure domains and therefore needs a topology.
    #[must_use]
    pub fn is_by_domain(&self) -> bool {
        [domain::RACK_DOWN.name, domain::SPINE_CUT.name, domain::REGION_SLOW.name]
            .contains(&self.name)
    }

    /// Returns whether the fault targets the load balancer in front of the nodes.
    #[must_use]
    pub fn is_of_balancer(&self) -> bool {
        self.mechanism == Mechanism::Balancer
    }

    /// Returns why this fault kind cannot be injected in `deployment`, or `None` if it can.
    #[must_use]
    pub fn impossible_on(&self, site: Site<'_>) -> Option<String> {
        if self.is_by_domain() {
            return domain::impossible(self.name, site.topology);
        }
        if self.needs_spares() && !site.spares {
            return Some("this fault needs spare nodes; add them with `--spares 2`".into());
        }
        let missing = self.is_of_balancer() && !site.balancer;
        missing.then(|| "this fault needs a load balancer; add one with `--lb`".into())
    }

    /// Returns whether the fault adds spare nodes, which are not initial members.
    #[must_use]
    pub fn needs_spares(&self) -> bool {
        self.needs.contains(&Capability::Grow)
    }
}

/// Matches any `Fault` and yields its payload, for coercion to a trait object.
macro_rules! as_family {
    ($fault:expr) => {
        match $fault {
            Fault::Partition(fault) => fault,
            Fault::Kill(fault) => fault,
            Fault::Pause(fault) => fault,
            Fault::Clock(fault) => fault,
            Fault::Transfer(fault) => fault,
            Fault::Membership(fault) => fault,
            Fault::RestartStorm(fault) => fault,
            Fault::Stutter(fault) => fault,
            Fault::Cpu(fault) => fault,
            Fault::Memory(fault) => fault,
            Fault::Fd(fault) => fault,
            Fault::Power(fault) => fault,
            Fault::Torn(fault) => fault,
            Fault::Fsync(fault) => fault,
            Fault::Eio(fault) => fault,
            Fault::Enospc(fault) => fault,
            Fault::SlowDisk(fault) => fault,
            Fault::LyingFsync(fault) => fault,
            Fault::Delay(fault) => fault,
            Fault::Loss(fault) => fault,
            Fault::Duplicate(fault) => fault,
            Fault::Reordering(fault) => fault,
            Fault::Corrupt(fault) => fault,
            Fault::CorruptPastChecksum(fault) => fault,
            Fault::Narrow(fault) => fault,
            Fault::Reset(fault) => fault,
            Fault::BlackHole(fault) => fault,
            Fault::SlowReceiver(fault) => fault,
            Fault::Flapping(fault) => fault,
            Fault::Swizzle(fault) => fault,
            Fault::ClientCut(fault) => fault,
            Fault::DiskFull(fault) => fault,
            Fault::ReadOnly(fault) => fault,
            Fault::DiskRate(fault) => fault,
            Fault::BitRot(fault) => fault,
            Fault::MisdirectedWrite(fault) => fault,
            Fault::Shrink(fault) => fault,
            Fault::RackDown(fault) => fault,
            Fault::SpineCut(fault) => fault,
            Fault::RegionSlow(fault) => fault,
            Fault::LbFlush(fault) => fault,
            Fault::LbPorts(fault) => fault,
            Fault::Grow(fault) => fault,
            Fault::Replace(fault) => fault,
            Fault::Certificates(fault) => fault,
            Fault::Command(fault) => fault,
            Fault::Secede(fault) => fault,
        }
    };
}

impl Fault {
    /// Generates a random fault of the named kind, either from [`FAULTS`] or user-defined.
    ///
    /// # Panics
    /// If the kind is unknown.
    pub fn draw(kind: &str, dice: &mut Dice<'_>) -> Fault {
        match FAULTS.iter().find(|info| info.name == kind) {
            Some(info) => (info.draw)(dice),
            None => {
                command::draw(kind, dice).unwrap_or_else(|| panic!("`{kind}` is not a known fault"))
            }
        }
    }

    fn family(&self) -> &dyn Family {
        as_family!(self)
    }

    fn family_mut(&mut self) -> &mut dyn Family {
        as_family!(self)
    }

    /// Returns the static description of the fault's kind.
    #[must_use]
    pub fn info(&self) -> &'static FaultInfo {
        self.family().info()
    }

    /// Returns the name of the fault's kind, as used in flags and plans.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.info().name
    }

    /// Returns the part of the desired state that the fault sets.
    #[must_use]
    pub fn mechanism(&self) -> Mechanism {
        self.info().mechanism
    }

    /// Returns how many of `n_members` members are certain to be unavailable (not running, isolated
    /// or unable to write) for the whole duration of the fault.
    #[must_use]
    pub fn n_taken_away(&self, n_members: usize) -> usize {
        let is_steady =
            matches!(self.mechanism(), Mechanism::Life | Mechanism::Motion | Mechanism::Cuts)
                && self.pulse().is_none();
        match self {
            Fault::Power(Power { hits }) | Fault::Torn(Torn { hits, .. }) => hits.n_hit(n_members),
            Fault::Secede(_) => 1,
            _ if is_steady
                || matches!(self, Fault::Memory(_) | Fault::DiskFull(_) | Fault::ReadOnly(_)) =>
            {
                self.family().target().map_or(0, |target| target.n_hit(n_members))
            }
            _ => 0,
        }
    }

    /// Returns whether the fault is a one-off event that needs no duration.
    #[must_use]
    pub fn is_momentary(&self) -> bool {
        matches!(self, Fault::Transfer(_) | Fault::LbFlush(_))
    }

    /// Returns the node order for target selection if the plan left it empty, so that the caller
    /// can fill it.
    pub fn open_order(&mut self) -> Option<&mut Vec<String>> {
        self.family_mut().order_mut().filter(|order| order.is_empty())
    }

    /// Caps the number of spare nodes that the fault uses at `spares`.
    pub fn limit_spares(&mut self, spares: u32) {
        if let Fault::Grow(fault) = self {
            fault.by = fault.by.min(spares);
        }
    }

    /// Returns the number of spare nodes that the fault uses.
    #[must_use]
    pub fn takes_spares(&self) -> u32 {
        match self {
            Fault::Grow(fault) => fault.by,
            Fault::Replace(_) => 1,
            _ => 0,
        }
    }

    /// Returns the failure domain that the fault isolates for its whole duration, if any.
    #[must_use]
    pub fn takes_away(&self) -> Option<&str> {
        match self {
            Fault::RackDown(fault) => Some(&fault.domain),
            _ => None,
        }
    }

    /// Returns the on/off cycle of an intermittent fault, or `None` for a steady one.
    #[must_use]
    pub fn pulse(&self) -> Option<Pulse> {
        self.family().pulse()
    }

    /// Returns the quality that the fault imposes on its links, or `None` if it is not a link
    /// fault.
    #[must_use]
    pub fn quality(&self) -> Option<crate::link::Quality> {
        self.family().quality()
    }

    /// Validates a hand-written fault against the cluster.
    ///
    /// # Errors
    /// A message that names the invalid field or value.
    pub fn validate<'a>(&self, ground: impl Into<Ground<'a>>) -> Result<(), String> {
        self.family().validate_on(ground.into())
    }

    /// Returns the roles that must be looked up before the fault can be resolved.
    #[must_use]
    pub fn asks(&self) -> Asks {
        self.family().asks()
    }

    /// Returns the roles to look up when replaying the fault against the targets of an earlier run.
    /// Only a leadership transfer needs any, as it has no effect on the current leader.
    #[must_use]
    pub fn asks_again(&self) -> Asks {
        match self {
            Fault::Transfer(_) => Asks::LEADER,
            _ => Asks::default(),
        }
    }

    /// Chooses the fault's target nodes. `current` is the current desired state, plus nodes that
    /// are down for other reasons. `roles` answers [`Fault::role_query`]; in a replay, it holds the
    /// earlier targets and answers [`Fault::replay_role_query`].
    ///
    /// # Errors
    /// If there is no eligible target.
    pub fn resolve<'a>(
        &self,
        ground: impl Into<Ground<'a>>,
        now: &State,
        roles: &Roles,
    ) -> Result<Resolved, Skipped> {
        let Ground { nodes, spares, topology } = ground.into();
        let again =
            roles.struck.as_ref().map(|struck| struck.spares.as_slice()).unwrap_or_default();
        if let Some(spare) = again.iter().find(|spare| !spares.contains(spare)) {
            return Err(Skipped(format!("the spare node {spare} is in use")));
        }
        let spares = if again.is_empty() { spares } else { again };
        self.family().resolve(&Scene { nodes, spares, topology, now, roles })
    }
}

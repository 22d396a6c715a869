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
mod behaviour;
pub mod certificates;
pub mod clock;
pub mod command;
pub mod disk;
pub mod domain;
pub mod limits;
pub mod links;
pub mod member;
pub mod partition;
pub mod process;
mod resolve;
mod resolved;
mod rng;
pub mod rounds;
pub mod spare;
#[cfg(test)]
mod tests;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::balancer::{LbFlushFault, PortExhaustionFault};
use self::behaviour::FaultBehaviour;
pub use self::behaviour::{ClusterLayout, DeploymentFeatures, FaultContext, NodeRoleQuery};
use self::certificates::CertificatesFault;
use self::clock::ClockFault;
use self::command::CommandFault;
use self::disk::damage::{BitRotFault, MisdirectedWriteFault};
use self::disk::power::{PowerLossFault, TornWriteFault};
use self::disk::resources::{DiskFullFault, DiskRateFault, ReadOnlyFault};
use self::disk::{EioFault, EnospcFault, FsyncFault, LyingFsyncFault, SlowDiskFault};
use self::domain::{RackDownFault, RegionSlowFault, SpineCutFault};
use self::limits::{CpuLimitFault, FdLimitFault, MemoryLimitFault};
use self::links::{
    BlackHole, ClientCut, Corrupt, CorruptPastChecksum, Delay, Duplicate, Flapping, LinkFault,
    Loss, Narrow, Reordering, Reset, SlowReceiver, SwizzleFault,
};
use self::member::{MembershipFault, SecedeFault, ShrinkFault, TransferFault};
use self::partition::PartitionFault;
use self::process::{KillFault, PauseFault, RestartStormFault, StutterFault, WipeFault};
pub use self::resolved::{DutyCycle, ResolvedFault};
pub use self::rng::FaultRng;
use self::rounds::RoundsFault;
use self::spare::{GrowFault, ReplaceFault};
use crate::capability::Capability;
use crate::target::{FaultSkipReason, ObservedRoles};
use crate::world::DesiredState;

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
    /// The mechanism by which faults of this kind are injected and verified.
    pub mechanism: FaultMechanism,
    /// Generates a random fault of this kind. The fault targets a node by its role, such as the
    /// leader, only if the system under test can report which node has that role.
    pub draw: fn(&mut FaultRng<'_>) -> Fault,
}

/// What a fault acts on, such as links, processes or disks. This determines how it is injected,
/// verified and healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultMechanism {
    /// Cuts links ([`DesiredState::cuts`]). Verified by sending datagrams between every pair of
    /// nodes.
    Cuts,
    /// Degrades links ([`DesiredState::links`]). Verified with probe datagrams and probe
    /// connections.
    Links,
    /// Kills nodes ([`DesiredState::down`]). Verified by the exit and restart of their processes.
    Life,
    /// Freezes node processes ([`DesiredState::paused`]). Verified by checking the scheduler state
    /// of their threads.
    Motion,
    /// Skews clocks ([`DesiredState::clocks`]). Verified by reading the node's wall clock.
    Clocks,
    /// Limits resources ([`DesiredState::limits`]). Verified by a probe process in the node's
    /// cgroup and by kernel counters.
    Limits,
    /// Impairs disks ([`DesiredState::disks`]). Verified by the content of a probe file and the
    /// results of operations on it.
    Disks,
    /// Disrupts the load balancer ([`DesiredState::balancer`]). Verified with probe connections
    /// through it.
    Balancer,
    /// Gives nodes an expired TLS certificate ([`DesiredState::expired`]). Verified by inspecting
    /// the certificate that the node presents in a handshake.
    Certificates,
    /// Asks the system under test to change its members or its leader, which it may refuse.
    /// Verified by querying the leader. See [`DesiredState::removed`], [`DesiredState::joined`] and
    /// [`DesiredState::led_by`].
    System,
    /// Runs user-defined commands ([`DesiredState::commands`]). Verified by their exit status and
    /// by a separate check command.
    Commands,
    /// Counts and holds the packets between nodes ([`DesiredState::gated`]). Verified by sending
    /// datagrams to the closed gates, and by the gates' counters.
    Gates,
}

impl FaultMechanism {
    /// Returns whether faults of this mechanism are verified separately on each target node. The
    /// others are verified on links or for the cluster as a whole.
    #[must_use]
    pub fn is_per_node(self) -> bool {
        match self {
            FaultMechanism::Life
            | FaultMechanism::Motion
            | FaultMechanism::Clocks
            | FaultMechanism::Limits
            | FaultMechanism::Disks
            | FaultMechanism::Certificates => true,
            FaultMechanism::Cuts
            | FaultMechanism::Links
            | FaultMechanism::Balancer
            | FaultMechanism::System
            | FaultMechanism::Commands
            | FaultMechanism::Gates => false,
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
    process::WIPE,
    rounds::ROUNDS,
];

/// One fault in a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Fault {
    /// Cut links between nodes, silently.
    Partition(PartitionFault),
    /// Kill a node's processes.
    Kill(KillFault),
    /// Pause a node's processes.
    Pause(PauseFault),
    /// Change a node's wall clock.
    Clock(ClockFault),
    /// Transfer the leadership.
    Transfer(TransferFault),
    /// Remove a member from the cluster.
    Membership(MembershipFault),
    /// Kill a node's processes repeatedly.
    RestartStorm(RestartStormFault),
    /// Pause a node's processes repeatedly.
    Stutter(StutterFault),
    /// Limit a node's CPU time.
    Cpu(CpuLimitFault),
    /// Limit a node's memory until the kernel kills the node.
    Memory(MemoryLimitFault),
    /// Limit a node's file descriptors.
    Fd(FdLimitFault),
    /// Cut the power of nodes.
    Power(PowerLossFault),
    /// Cut the power of nodes during writes.
    Torn(TornWriteFault),
    /// Make a node's fsyncs fail.
    Fsync(FsyncFault),
    /// Make operations on a node's disk fail with `EIO`.
    Eio(EioFault),
    /// Make writes to a node's disk fail with `ENOSPC`.
    Enospc(EnospcFault),
    /// Slow a node's disk down.
    SlowDisk(SlowDiskFault),
    /// Make a node's fsyncs report success without persisting anything.
    LyingFsync(LyingFsyncFault),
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
    Swizzle(SwizzleFault),
    /// Cut a node off from the clients.
    ClientCut(LinkFault<ClientCut>),
    /// Leave no free space on a node's disk.
    DiskFull(DiskFullFault),
    /// Make a node's disk read-only.
    ReadOnly(ReadOnlyFault),
    /// Limit the bytes per second of a node's disk.
    DiskRate(DiskRateFault),
    /// Flip bits of a node's data on disk.
    BitRot(BitRotFault),
    /// Send a node's writes to the wrong offsets on its disk.
    MisdirectedWrite(MisdirectedWriteFault),
    /// Remove several members from the cluster at once.
    Shrink(ShrinkFault),
    /// Cut off a failure domain.
    RackDown(RackDownFault),
    /// Fail a spine switch.
    SpineCut(SpineCutFault),
    /// Slow down the links between a failure domain and all others.
    RegionSlow(RegionSlowFault),
    /// Flush the load balancer's conntrack table.
    LbFlush(LbFlushFault),
    /// Exhaust the load balancer's ports.
    LbPorts(PortExhaustionFault),
    /// Add spare nodes to the cluster.
    Grow(GrowFault),
    /// Replace a member with a spare node.
    Replace(ReplaceFault),
    /// Restart a node with an expired TLS certificate.
    Certificates(CertificatesFault),
    /// Run a user-defined command.
    Command(CommandFault),
    /// Cut the leader off and ask it to remove the others.
    Secede(SecedeFault),
    /// Restart a node with an empty disk.
    Wipe(WipeFault),
    /// Let one bare majority after another talk.
    Rounds(RoundsFault),
}

impl FaultInfo {
    /// Returns whether the fault is outside the usual fault model, such as a lying fsync or silent
    /// corruption on disk or past checksums. Such faults are injected only when requested by name.
    #[must_use]
    pub fn is_outside_fault_model(&self) -> bool {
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
    pub fn targets_failure_domain(&self) -> bool {
        [domain::RACK_DOWN.name, domain::SPINE_CUT.name, domain::REGION_SLOW.name]
            .contains(&self.name)
    }

    /// Returns whether the fault targets the load balancer in front of the nodes.
    #[must_use]
    pub fn targets_balancer(&self) -> bool {
        self.mechanism == FaultMechanism::Balancer
    }

    /// Returns why this fault kind cannot be injected in `deployment`, or `None` if it can.
    #[must_use]
    pub fn unsupported_reason(&self, deployment: DeploymentFeatures<'_>) -> Option<String> {
        if self.targets_failure_domain() {
            return domain::unsupported_reason(self.name, deployment.topology);
        }
        if self.needs_spares() && !deployment.spares {
            return Some("this fault needs spare nodes; add them with `--spares 2`".into());
        }
        let missing = self.targets_balancer() && !deployment.balancer;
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
            Fault::Wipe(fault) => fault,
            Fault::Rounds(fault) => fault,
        }
    };
}

impl Fault {
    /// Generates a random fault of the named kind, either from [`FAULTS`] or user-defined.
    ///
    /// # Panics
    /// If the kind is unknown.
    pub fn generate(kind: &str, rng: &mut FaultRng<'_>) -> Fault {
        // A cluster file may define a fault whose name a later release gave to a built-in one.
        command::generate_user_fault(kind, rng)
            .or_else(|| FAULTS.iter().find(|info| info.name == kind).map(|info| (info.draw)(rng)))
            .unwrap_or_else(|| panic!("`{kind}` is not a known fault"))
    }

    fn behaviour(&self) -> &dyn FaultBehaviour {
        as_family!(self)
    }

    fn behaviour_mut(&mut self) -> &mut dyn FaultBehaviour {
        as_family!(self)
    }

    /// Returns the static description of the fault's kind.
    #[must_use]
    pub fn info(&self) -> &'static FaultInfo {
        self.behaviour().info()
    }

    /// Returns the name of the fault's kind, as used in flags and plans.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.info().name
    }

    /// Returns what the fault acts on, such as links, processes or disks.
    #[must_use]
    pub fn mechanism(&self) -> FaultMechanism {
        self.info().mechanism
    }

    /// Returns how many of `n_members` members are certain to be unavailable (not running, isolated
    /// or unable to write) for the whole duration of the fault.
    #[must_use]
    pub fn n_unavailable_members(&self, n_members: usize) -> usize {
        let is_steady = matches!(
            self.mechanism(),
            FaultMechanism::Life | FaultMechanism::Motion | FaultMechanism::Cuts
        ) && self.duty_cycle().is_none();
        match self {
            Fault::Power(PowerLossFault { hits }) | Fault::Torn(TornWriteFault { hits, .. }) => {
                hits.n_targets(n_members)
            }
            Fault::Secede(_) => 1,
            _ if is_steady
                || matches!(self, Fault::Memory(_) | Fault::DiskFull(_) | Fault::ReadOnly(_)) =>
            {
                self.behaviour().target().map_or(0, |target| target.n_targets(n_members))
            }
            _ => 0,
        }
    }

    /// Returns whether the fault is a one-off event that needs no duration.
    #[must_use]
    pub fn is_momentary(&self) -> bool {
        matches!(self, Fault::Transfer(_) | Fault::LbFlush(_))
    }

    /// Returns the fault's list of preferred target nodes if the plan left it empty, so that the
    /// caller can fill it in. Returns `None` if the list is already filled or the fault has none.
    pub fn unset_target_order_mut(&mut self) -> Option<&mut Vec<String>> {
        self.behaviour_mut().target_order_mut().filter(|order| order.is_empty())
    }

    /// Caps the number of spare nodes that the fault adds to the cluster at `max_spare_nodes`.
    pub fn limit_spares(&mut self, max_spare_nodes: u32) {
        if let Fault::Grow(fault) = self {
            fault.by = fault.by.min(max_spare_nodes);
        }
    }

    /// Returns the number of spare nodes that the fault uses.
    #[must_use]
    pub fn n_spares_needed(&self) -> u32 {
        match self {
            Fault::Grow(fault) => fault.by,
            Fault::Replace(_) => 1,
            _ => 0,
        }
    }

    /// Returns the failure domain that the fault isolates for its whole duration, if any.
    #[must_use]
    pub fn isolated_domain(&self) -> Option<&str> {
        match self {
            Fault::RackDown(fault) => Some(&fault.domain),
            _ => None,
        }
    }

    /// Returns the on/off cycle of an intermittent fault, or `None` for a steady one.
    #[must_use]
    pub fn duty_cycle(&self) -> Option<DutyCycle> {
        self.behaviour().duty_cycle()
    }

    /// Returns the quality that the fault imposes on its links, or `None` if it is not a link
    /// fault.
    #[must_use]
    pub fn link_quality(&self) -> Option<crate::link_quality::LinkQuality> {
        self.behaviour().link_quality()
    }

    /// Returns the choice of the links that the fault degrades, if it has one.
    pub fn links_mut(&mut self) -> Option<&mut links::LinkSelector> {
        self.behaviour_mut().links_mut()
    }

    /// Validates a hand-written fault against the cluster.
    ///
    /// # Errors
    /// A message that names the invalid field or value.
    pub fn validate<'a>(&self, cluster: impl Into<ClusterLayout<'a>>) -> Result<(), String> {
        self.behaviour().validate_for_cluster(cluster.into())
    }

    /// Returns the roles that must be looked up before the fault can be resolved.
    #[must_use]
    pub fn role_query(&self) -> NodeRoleQuery {
        self.behaviour().role_query()
    }

    /// Returns the node roles to look up before this fault is replayed.
    ///
    /// A replay reuses the earlier run's targets, so most faults need no roles. A leadership
    /// transfer needs the current leader, because transferring to that node would do nothing.
    #[must_use]
    pub fn role_query_for_replay(&self) -> NodeRoleQuery {
        match self {
            Fault::Transfer(_) => NodeRoleQuery::LEADER,
            _ => NodeRoleQuery::default(),
        }
    }

    /// Chooses the nodes that the fault will target.
    ///
    /// - `current` is the combined effect of the active faults. It also marks nodes that are down
    ///   for other reasons.
    /// - `roles` tells which nodes have the roles that [`Fault::role_query`] asked about, such as
    ///   the leader. In a replay it answers [`Fault::role_query_for_replay`] instead, and also
    ///   holds the earlier run's targets.
    ///
    /// # Errors
    /// If there is no eligible target.
    pub fn resolve<'a>(
        &self,
        cluster: impl Into<ClusterLayout<'a>>,
        current: &DesiredState,
        roles: &ObservedRoles,
    ) -> Result<ResolvedFault, FaultSkipReason> {
        let ClusterLayout { nodes, spares, topology } = cluster.into();
        let replayed =
            roles.struck.as_ref().map(|targets| targets.spares.as_slice()).unwrap_or_default();
        if let Some(spare) = replayed.iter().find(|spare| !spares.contains(spare)) {
            return Err(FaultSkipReason(format!("the spare node {spare} is in use")));
        }
        let spares = if replayed.is_empty() { spares } else { replayed };
        self.behaviour().resolve(&FaultContext { nodes, spares, topology, now: current, roles })
    }
}

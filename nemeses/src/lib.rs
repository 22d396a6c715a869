//! Fault injection for distributed stores. Probes verify every injection and every heal.
//!
//! ```
//! use squall_nemeses::{ActiveFaults, DesiredState};
//!
//! // Two faults want the same node down: it stays down until both are healed.
//! let down = || DesiredState { down: ["n1".to_owned()].into(), ..DesiredState::default() };
//! let mut world = ActiveFaults::default();
//! world.inject(1, down());
//! world.inject(2, down());
//! world.heal(1);
//! assert_eq!(world.desired(), down());
//! world.heal(2);
//! assert_eq!(world.desired(), DesiredState::default());
//! ```
//!
//! ```text
//! plan        Fault::generate ─► Fault
//! run time    resolve ─► DesiredState ─► ActiveFaults (union) ─► link_control, process ─► probe
//! history     Receipt (from the change), ProbeEvidence (from the probe)
//! ```
//!
//! Faults are declarative. Each one registers a desired state under an ID, and the state applied is
//! the union over all active faults. Healing removes one ID and applies what remains. No back end
//! is trusted: every injection and heal is verified, by datagrams between each pair of nodes, by a
//! process's exit, or by the state of each thread.
//!
//! With imperative `inject` and `heal` methods checked by exit code, healing one of two overlapping
//! faults would undo the other, a lost heal would last for ever, and a fault that silently did
//! nothing would go unnoticed. The last is a common failure of such tools (chaos-mesh/chaos-mesh
//! #1389: no delay at all, and the error only in a daemon's log).
//!
//! This crate knows nothing of operations, histories, workloads or event timestamps. At run time,
//! it draws only the fates of packets. The harness schedules the faults, in `harness/src/plan/schedule`.
//!
//! - [`fault`] (one file per family), [`target`](crate::TargetChoice), [`world`]: the desired state
//! - [`partition`]: partition shapes, as pure functions; [`topology`]: racks, zones and regions
//! - [`link_control`]: partitions by iptables, nftables or policy routing, and degraded links by
//!   netem or a substitute; [`Fabric`]: the same for every leaf
//! - [`gates`]: counting and holding the packets between nodes, on the switch and the relay
//! - [`process`]: killing and pausing processes
//! - [`balancer`]: a NAT load balancer in front of all nodes
//! - [`clock`]: skewing a node's wall clock
//! - [`limits`]: limits on CPU time, memory and file descriptors
//! - [`probe`]: measuring connectivity between nodes
//! - [`receipt`]: the records written to the history

mod awake;
pub mod balancer;
mod capability;
pub mod clock;
mod compose;
pub mod deadline;
pub mod disk;
pub mod effect;
mod error;
pub mod fabric;
pub mod fault;
pub mod gates;
pub mod group_guard;
pub mod limits;
pub mod link_control;
pub mod link_quality;
pub mod netlink;
pub mod netns;
mod network;
mod ordered;
pub mod partition;
mod pidfd;
pub mod probe;
pub mod process;
pub mod process_exits;
mod process_table;
mod program;
pub mod receipt;
pub mod relay;
mod seccomp;
mod shorthand;
pub mod stored;
pub mod switch;
pub mod syscalls;
mod target;
pub mod topology;
pub mod world;

pub use process_table::with_descendants;

pub use capability::Capability;
pub use error::{Error, Result};
pub use fabric::Fabric;
pub use fault::{
    ClusterLayout, DeploymentFeatures, DutyCycle, FAULTS, Fault, FaultInfo, FaultMechanism,
    FaultRng, NodeRoleQuery, ResolvedFault,
};
pub use network::{KernelNetwork, Network, NetworkKind};
pub use program::{find_program, program_directories};
pub use receipt::{AdminRequestResult, FaultReceipt, ProbeEvidence};
pub use target::{
    FaultSkipReason, KeyPlacement, ObservedRoles, RecordedTargets, RouterNamespace, TargetChoice,
    TargetNode,
};
pub use topology::Topology;
pub use world::{ActiveFaults, DesiredState, StateTransition};

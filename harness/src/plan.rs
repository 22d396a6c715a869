//! The plan: everything a run will do, as a pure function of version, options and seed.
//!
//! Nothing of this machine stands in it. What the machine or the system cannot do is left out
//! afterwards, in `resolved.json`, so that the same seed means the same storm everywhere. All
//! chance is drawn here; at run time only roles are resolved.

pub(crate) mod feeds;
mod injections;
mod kinds;
mod mixed;
mod orders;
mod replay;
pub mod schedule;
mod script;
mod settings;
mod site;
#[cfg(test)]
pub(crate) mod tests;
mod text;
mod timing;
pub(crate) mod upgrade;
mod usual;
mod workload;

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::{LATENCY_US, OUTSIDE_THE_FAULT_MODEL};
use squall_checker::sorting;
use squall_nemeses::disk::Rules;
use squall_nemeses::links::Abilities;
use squall_nemeses::{Fault, FaultInfo, Ground, Mechanism, NetworkKind, Struck, Topology};
use squall_workloads::Retry;

pub use self::kinds::{impossible, left_out};
pub(crate) use self::mixed::{LastPart, MIXED, POSTED};
pub use self::mixed::{Mixed, OpenPart};
use self::schedule::Recipe;
pub use self::script::{Scripted, Word};
pub(crate) use self::settings::PLAN;
pub use self::site::only_cuts;
pub(crate) use self::timing::FINAL;
pub use self::timing::Timing;
pub use self::workload::{OpenWorkload, WorkloadPlan};
pub use crate::client::Bind;
pub use crate::parse::fault::fault_info;
use crate::plan::schedule::when::When;
pub use crate::sandbox::overlay::{OVERLAY, Overlay};
pub use crate::seed::monotonic_offsets_s;
use crate::systems::program::Program;
use crate::systems::{System, SystemPlan};

/// Spare nodes where their number is not said: so that most of those that join have never been
/// there before, and none costs much.
pub const SPARES_USUAL: u32 = 4;

/// Keys that stay for the whole storm, of each group of clients, where their number is not said.
pub const LASTING_KEYS_USUAL: u32 = 1;

/// Most spare nodes: the rules on Raft's traces follow 64 nodes, and each has a namespace and a
/// place in every probe.
pub const SPARES_MAX: u32 = 16;

/// Most injections: a day with a fault each second. Each is a task of its own from the beginning of
/// a run.
pub const INJECTIONS_MAX: usize = 100_000;

/// The name in a history's header of the level that a system with transactions promises.
pub(crate) const PROMISES: &str = "promises";

/// Version of the plan's format.
pub const FORMAT: u32 = 1;

/// A complete description of a run: the system, the workload and the fault schedule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Version of the plan format.
    pub squall_plan: u32,
    /// Version of Squall that generated the plan. Defaults to the current version.
    #[serde(default = "this_version")]
    pub version: String,
    /// The seed from which the plan was generated.
    pub seed: u64,
    /// Name of the random number generator, so that another program can reproduce the random
    /// choices.
    #[serde(default = "this_generator")]
    pub generator: String,
    /// The system under test.
    pub system: SystemPlan,
    /// The operations that clients send. Defaults to the register workload.
    #[serde(default)]
    pub workload: WorkloadPlan,
    /// Number of keys per client group that stay in use for the whole fault phase. Defaults to 1.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lasting_keys: u32,
    /// Number of change feeds that are open while the workload runs. Defaults to 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub feeds: u32,
    /// An explicit list of all client operations, used instead of generating them from the seed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub script: Vec<Scripted>,
    /// How a client chooses the node that it sends operations to. Defaults to `follow` for raft and
    /// to `node` for other systems.
    #[serde(default)]
    pub bind: Bind,
    /// Durations of the run's phases. Defaults to the durations of `--time 15s`.
    #[serde(default)]
    pub timing: Timing,
    /// Number of spare nodes that faults can add to the cluster. Spares are numbered after the
    /// initial members.
    #[serde(default, skip_serializing_if = "is_default")]
    pub spares: u32,
    /// The rules for when data on a node's disk counts as durable. Defaults to the rules that the
    /// system relies on.
    #[serde(default)]
    pub disk_rules: Rules,
    /// The racks, zones and regions that the nodes are in, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<Topology>,
    /// Whether to put a load balancer in front of the nodes. Clients then use a single address, and
    /// each connection is routed to one node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub balancer: bool,
    /// The overlay network between nodes and clients, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlay: Option<Overlay>,
    /// The network back end. Defaults to `kernel`, unless a fault needs `switch`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkKind>,
    /// Whether to capture all packets to files. Needs the network back end `switch`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pcap: bool,
    /// The kinds of faults that must take effect at least once. Defaults to the kinds in
    /// `schedule`.
    #[serde(default)]
    pub requested: Vec<String>,
    /// The fault schedule: all injections, ordered by time.
    #[serde(default)]
    pub schedule: Vec<Injection>,
}

fn this_version() -> String {
    crate::build::ID.into()
}

fn this_generator() -> String {
    "chacha8".into()
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A single injection of a fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Injection {
    /// Unique number of this injection in the fault schedule.
    pub id: u64,
    /// When the fault is injected, in milliseconds since the workload started. A fault with a
    /// trigger is armed at this time, and a fault that targets the leader waits until a leader
    /// exists.
    pub at_ms: u64,
    /// How long the fault lasts, in milliseconds.
    pub for_ms: u64,
    /// The event that triggers the fault, if any. The fault is skipped if the event occurs too late
    /// for the fault to last its full duration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<When>,
    /// The fault to inject.
    pub fault: Fault,
    /// The nodes that this fault targeted in the run being replayed. The replay targets the same
    /// nodes, regardless of their current roles, and makes no new choices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub struck: Option<Struck>,
}

/// What a plan is drawn from.
#[derive(Debug, Clone)]
pub struct Options {
    /// Decides everything that is left to chance.
    pub seed: u64,
    /// What is tested.
    pub system: SystemPlan,
    /// What clients do, but for its seed.
    pub workload: WorkloadPlan,
    /// Whom clients talk to.
    pub bind: Bind,
    /// How long everything takes.
    pub timing: Timing,
    /// Which faults, when and how.
    pub faults: Recipe,
    /// The network wanted, if any.
    pub network: Option<NetworkKind>,
    /// Whether packets are to be written to files.
    pub pcap: bool,
    /// The failure domains of the nodes, if any.
    pub topology: Option<Topology>,
    /// Spare nodes; none: as many as the schedule can use, up to [`SPARES_USUAL`].
    pub spares: Option<u32>,
}

impl Plan {
    /// Draws a plan.
    ///
    /// # Errors
    /// One sentence, if not every kind of fault finds a place in it.
    pub fn draw(options: Options) -> Result<Plan, String> {
        let Options {
            seed,
            system,
            workload,
            bind,
            timing,
            faults,
            network,
            pcap,
            mut topology,
            spares,
        } = options;
        let mut schedule = schedule::draw(seed, (&system, topology.as_ref()), &timing, &faults)?;
        let taken = schedule.iter().map(|injection| injection.fault.takes_spares());
        let spares = spares.unwrap_or_else(|| taken.sum::<u32>().min(SPARES_USUAL));
        for injection in &mut schedule {
            injection.fault.limit_spares(spares);
        }
        if let Some(topology) = &mut topology {
            let names = node_names(system.nodes() + spares);
            topology.place_more(&names[system.nodes() as usize..]);
        }
        let drawn: BTreeSet<&str> =
            sorting::set(schedule.iter().map(|injection| injection.fault.kind()));
        let appears = |kind: &String| drawn.contains(kind.as_str());
        Ok(Plan {
            squall_plan: FORMAT,
            version: this_version(),
            seed,
            generator: this_generator(),
            system,
            workload,
            lasting_keys: LASTING_KEYS_USUAL,
            feeds: 0,
            script: Vec::new(),
            bind,
            timing,
            spares,
            disk_rules: Rules::default(),
            topology,
            balancer: false,
            overlay: None,
            network,
            pcap,
            requested: faults.kinds.into_iter().filter(appears).collect(),
            schedule,
        })
    }

    /// Whether a fault of disks is asked for or scheduled, or an event that only a disk of ours can
    /// hold.
    pub fn needs_disks(&self) -> bool {
        let of_disks =
            |kind: &str| fault_info(kind).is_ok_and(|info| info.mechanism == Mechanism::Disks);
        self.holds_fsyncs() || self.kinds().into_iter().any(of_disks)
    }

    /// Whether a fault waits for an fsync.
    pub fn holds_fsyncs(&self) -> bool {
        self.whens().any(When::is_of_disks)
    }

    /// Whether a fault waits for a point where nodes were crashed least often.
    pub fn has_crash_points(&self) -> bool {
        self.whens().any(|when| *when == (When::CrashPoint {}))
    }

    /// Whether a fault waits for a packet, which the network `switch` alone can hold.
    pub fn holds_packets(&self) -> bool {
        self.whens().any(When::is_of_packets)
    }

    /// The events that faults wait for.
    fn whens(&self) -> impl Iterator<Item = &When> {
        self.schedule.iter().filter_map(|injection| injection.when.as_ref())
    }

    /// The network that is asked for; where none is, the one that is sure to do what is scheduled.
    /// What a run has is settled on its machine.
    pub fn network_kind(&self) -> NetworkKind {
        let needs_switch =
            self.pcap || self.holds_packets() || self.has_latency() || self.has_bad_links();
        match self.network {
            Some(kind) => kind,
            None if needs_switch => NetworkKind::Switch,
            None => NetworkKind::Kernel,
        }
    }

    /// Whether a fault makes links bad in other ways than by a cut between nodes.
    pub fn has_bad_links(&self) -> bool {
        !self.bad_link_kinds().is_empty()
    }

    /// The scheduled kinds of faults that do.
    pub fn bad_link_kinds(&self) -> BTreeSet<&'static str> {
        let faults = self.schedule.iter().map(|injection| &injection.fault);
        faults.filter(|fault| fault.mechanism() == Mechanism::Links).map(Fault::kind).collect()
    }

    /// The scheduled kinds of faults that the kernel's network with these abilities cannot do, each
    /// with its reason.
    pub fn refused_by(&self, abilities: &Abilities) -> BTreeMap<String, String> {
        let refused = self.schedule.iter().filter_map(|injection| {
            let why = abilities.refuses(&injection.fault.quality()?)?;
            let why =
                format!("`--network kernel` cannot inject this fault on this machine ({why})");
            Some((injection.fault.kind().to_owned(), why))
        });
        refused.collect()
    }

    /// The seed of what is left to chance on the links.
    pub fn network_seed(&self) -> u64 {
        schedule::generator(self.seed, "network").random()
    }

    /// The kinds of faults that are asked for or scheduled.
    pub fn kinds(&self) -> BTreeSet<&str> {
        let scheduled = self.schedule.iter().map(|injection| injection.fault.kind());
        self.requested.iter().map(String::as_str).chain(scheduled).collect()
    }

    /// Whether a fault waits for what only the nodes' traces tell.
    pub fn needs_gates(&self) -> bool {
        self.whens().any(When::is_traced)
    }

    /// Takes kinds of faults out, as if they had not been asked for. Nothing else moves.
    pub fn leave_out<K: Ord + std::borrow::Borrow<str>, V>(&mut self, kinds: &BTreeMap<K, V>) {
        self.requested.retain(|kind| !kinds.contains_key(kind.as_str()));
        self.schedule.retain(|injection| !kinds.contains_key(injection.fault.kind()));
    }

    /// The same schedule with another seed: clients do other things, and a simulated cluster has
    /// other delays.
    pub(crate) fn with_seed(&self, seed: u64) -> Plan {
        let mut plan = self.clone();
        if seed != self.seed {
            plan.seed = seed;
            plan.workload.set_seed(seed);
        }
        plan
    }

    /// Whether clocks are moved, so that nodes are started with clocks that can be.
    pub fn moves_clocks(&self) -> bool {
        self.schedule.iter().any(|injection| injection.fault.mechanism() == Mechanism::Clocks)
    }

    /// What clients do, ready to be asked for operations.
    ///
    /// # Errors
    /// One sentence with the option at fault.
    pub fn open_workload(&self) -> Result<OpenWorkload, String> {
        self.workload.open(self.lasting_keys)
    }

    /// The system, ready to be started where the plan places its nodes.
    ///
    /// # Errors
    /// As [`SystemPlan::open`].
    pub(crate) fn open_system(&self) -> anyhow::Result<Box<dyn System>> {
        self.open_program(None)
    }

    /// The same, with the program that the user named.
    ///
    /// # Errors
    /// As [`SystemPlan::open`].
    pub(crate) fn open_program(
        &self,
        program: Option<&Program>,
    ) -> anyhow::Result<Box<dyn System>> {
        self.system.open_program(self.latency_us().div_ceil(1_000), program)
    }

    /// What clients do about an operation that did not succeed. A store without idempotency keys
    /// cannot tell a retry from a new operation, whatever it is meant to be.
    pub fn retry(&self) -> Retry {
        match self.workload.options().retry {
            Retry::Idempotent if !self.system.settings().has_idempotency_keys() => Retry::Blind,
            retry => retry,
        }
    }

    /// How long a packet takes at most from node to node while nothing is wrong.
    fn latency_us(&self) -> u64 {
        self.topology.as_ref().map_or(0, Topology::farthest_us)
    }

    /// What a history's header says beside its fields.
    pub(crate) fn header_extra(&self, seats: u32) -> serde_json::Map<String, serde_json::Value> {
        let mut extra = self.system.header_extra(seats, !self.workload.options().retry.is_none());
        if self.latency_us() > 0 {
            extra.insert(LATENCY_US.into(), self.latency_us().into());
        }
        extra.extend(self.says_of_workloads(seats));
        extra.extend(feeds::not_promised(self));
        let outside = self.outside_the_fault_model();
        if !outside.is_empty() {
            extra.insert(OUTSIDE_THE_FAULT_MODEL.into(), outside.into());
        }
        extra
    }

    /// Requested kinds of faults that are outside of the system's declared fault model.
    pub fn outside_the_fault_model(&self) -> Vec<&str> {
        // A system that relies on a file system with a journal promises nothing on one without.
        let is_too_strict =
            self.disk_rules == Rules::PosixStrict && self.system.disk_rules() != Rules::PosixStrict;
        let is_outside = |info: &FaultInfo| {
            let disclaims = self.system.settings().disclaims_kind(info).is_some();
            info.is_beyond_promises()
                || disclaims
                || (is_too_strict && info.mechanism == Mechanism::Disks)
        };
        let outside = |kind: &&String| fault_info(kind).is_ok_and(is_outside);
        self.requested.iter().filter(outside).map(String::as_str).collect()
    }

    /// Checks what the types cannot.
    ///
    /// # Errors
    /// One sentence with the value at fault.
    pub fn validate(&self) -> Result<(), String> {
        if self.squall_plan != FORMAT {
            return Err(format!(
                "`squall_plan` is {}, but this version of Squall reads only plan format {FORMAT}",
                self.squall_plan
            ));
        }
        if self.generator != this_generator() {
            return Err(format!(
                "the plan was made with the random number generator `{}` (field `generator`), but \
                 this version of Squall uses {}",
                self.generator,
                this_generator()
            ));
        }
        self.system.validate()?;
        self.open_workload()?;
        self.workload.fits(&self.system)?;
        feeds::fit(self)?;
        if !self.script.is_empty() && self.workload.has_more_than_objects() {
            let workload = self.workload.name();
            return Err(format!(
                "the plan's `script` contains single-key operations, but the workload \
                 `{workload}` does not use such operations"
            ));
        }
        if self.timing.total_ms() > DAY_MS
            || self.timing.operation_timeout_ms == 0
            || self.timing.operation_timeout_ms > DAY_MS
        {
            return Err(
                "`timing`: a run may last at most one day, and the operation timeout must be \
                 between 1 ms and one day"
                    .into(),
            );
        }
        if self.timing.start_bound_ms == 0 {
            return Err(
                "`timing`: `start_bound_ms` is 0, but nodes need time to start; allow at least a \
                 few seconds"
                    .into(),
            );
        }
        for name in &self.requested {
            if let Some(why) = impossible(fault_info(name)?, &self.system, self.site()) {
                return Err(format!("`requested` lists the fault `{name}`: {why}"));
            }
        }
        if self.pcap && self.network_kind() == NetworkKind::Kernel {
            return Err(
                "`pcap`: packet capture needs the network back end `switch`; use `--network \
                 switch`"
                    .into(),
            );
        }
        if self.holds_packets() && self.network_kind() == NetworkKind::Kernel {
            return Err(
                "`before-packet`: this trigger needs the network back end `switch`; remove \
                 `network` from the plan to select it automatically"
                    .into(),
            );
        }
        self.validate_spares()?;
        let all = self.node_names();
        self.validate_site(&all)?;
        let (members, spares) = all.split_at(self.system.nodes() as usize);
        let nodes = members.to_vec();
        let ground = Ground { nodes: &nodes, spares, topology: self.topology.as_ref() };
        if self.schedule.len() > INJECTIONS_MAX {
            let n_injections = self.schedule.len();
            return Err(format!(
                "`schedule` has {n_injections} injections, but a plan may have at most \
                 {INJECTIONS_MAX}"
            ));
        }
        let mut ids = BTreeSet::new();
        for injection in &self.schedule {
            let id = injection.id;
            injection.validate(self, ground).map_err(|error| format!("injection {id}: {error}"))?;
            if !ids.insert(id) {
                return Err(format!("injection {id}: another injection has the same `id`"));
            }
        }
        Ok(())
    }
}

const DAY_MS: u64 = 24 * 3600 * 1000;

/// The names of a cluster's nodes: `n1`, `n2`, …
pub fn node_names(count: u32) -> Vec<String> {
    (1..=count).map(|number| format!("n{number}")).collect()
}

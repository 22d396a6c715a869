//! Defines the plan, which describes everything that a run will do. It is a pure function of
//! Squall's version, the options and the seed.
//!
//! A plan holds nothing host-specific. Faults that the host or the system cannot support are
//! dropped later and recorded in `resolved.json`, so a seed gives the same schedule everywhere. All
//! random choices are made here; at run time, only roles such as the leader are resolved to nodes.

mod aimed;
mod defaults;
mod drivers;
pub(crate) mod feeds;
pub(crate) mod inferred_rules;
mod injections;
mod kinds;
mod last_restart;
pub(crate) mod listings;
mod mixed;
mod node_order;
pub(crate) mod options;
pub(crate) mod recorded;
pub(crate) mod replay;
mod rounds;
pub(crate) mod scenario;
pub(crate) mod schedule;
pub(crate) mod scope;
mod script;
mod settings;
mod site;
pub(crate) mod skippable;
#[cfg(test)]
pub(crate) mod tests;
mod text;
mod timing;
mod unconfined;
pub(crate) mod upgrade;
mod workload;

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::HistoryHeader;
use squall_checker::history::read::FORMAT_VERSION;
use squall_checker::sorting;
use squall_nemeses::disk::DurabilityRules;
use squall_nemeses::link_control::ShapingCapabilities;
use squall_nemeses::{
    ClusterLayout, Fault, FaultInfo, FaultMechanism, NetworkKind, RecordedTargets, Topology,
};
use squall_workloads::RetryPolicy;

pub(crate) use self::aimed::{
    AimedClientGroup, AimedClientLayout, AimedRequest, ROUND_CLIENTS_FOR_BRANCHES,
    ROUND_CLIENTS_PER_NODE,
};
pub(crate) use self::drivers::DriverWorkloadPlan;
pub(crate) use self::kinds::{is_unclaimed_wipe, is_wipe};
pub(crate) use self::kinds::{omission_reason, unsupported_reason};
pub(crate) use self::last_restart::LAST_FAILOVERS_MAX;
pub(crate) use self::mixed::MixedWorkload;
pub(crate) use self::mixed::{FinalReadGenerator, MIXED, QuietPeriodWriteFilter};
pub(crate) use self::rounds::{is_rounds, why_network_has_no_gates};
use self::schedule::ScheduleRecipe;
use self::schedule::episode::EpisodeStep;
pub(crate) use self::script::{BANK_ACCOUNTS, BANK_OPENING_BALANCE};
pub(crate) use self::script::{ScriptedFunction, ScriptedOperation};

pub(crate) use self::site::why_links_cannot_degrade;
pub(crate) use self::timing::RunTiming;
pub(crate) use self::workload::{RunWorkload, WorkloadInstance};
pub(crate) use crate::host::sandbox::overlay::Overlay;
use crate::plan::schedule::trigger::FaultTrigger;
pub(crate) use crate::stores::client::NodeBinding;
use crate::stores::program::TestedProgram;
use crate::stores::{System, SystemPlan};
pub(crate) use crate::support::parse::fault::fault_info;
pub(crate) use crate::support::seed::monotonic_clock_offsets_s;

/// Default limit on the number of spare nodes, which membership faults add to the cluster. It is
/// high enough that a joining node has usually not run before, and low enough to be cheap.
pub(crate) const SPARES_DEFAULT: u32 = 4;

/// Default number of long-lived keys per group of clients. Such a key stays in use for as long as
/// faults are being injected.
pub(crate) const LASTING_KEYS_DEFAULT: u32 = 1;

/// Maximum number of spare nodes. The Raft trace checks support 64 nodes, and each spare needs a
/// namespace and takes part in every probe.
pub(crate) const SPARES_MAX: u32 = 16;

/// Maximum number of injections, about one per second for a day. Each gets its own task at the
/// start of the run.
pub(crate) const INJECTIONS_MAX: usize = 100_000;

/// Version of the plan format, stored in `squall_plan`.
pub(crate) const FORMAT: u32 = 1;

/// A complete description of a run: the system, the workload and the fault schedule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Plan")]
pub struct RunPlan {
    /// Version of the plan format.
    pub squall_plan: u32,
    /// Version of Squall that generated the plan. Defaults to the current version.
    #[serde(default = "current_version")]
    pub version: String,
    /// The seed from which the plan was generated.
    pub seed: u64,
    /// Name of the random number generator, so that another program can reproduce the random
    /// choices.
    #[serde(default = "current_rng_name")]
    pub generator: String,
    /// The system under test.
    pub system: SystemPlan,
    /// The operations that clients send. Defaults to the register workload.
    #[serde(default)]
    pub workload: RunWorkload,
    /// Number of keys per client group that stay in use for the whole fault phase. Defaults to 1.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lasting_keys: u32,
    /// Number of change feeds that are open while the workload runs. Defaults to 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub feeds: u32,
    /// An explicit list of all client operations, used instead of generating them from the seed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub script: Vec<ScriptedOperation>,
    /// The steps that the run takes instead of following `schedule` and `script`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) scenario: Option<scenario::ScenarioPlan>,
    /// Whether `script` repeats a history, so that the run may be as short as that was.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) repeats_history: bool,
    /// Whether each node gets extra clients that time their requests by the faults: reads as the
    /// node resumes or is elected, and bursts of writes while it is an isolated leader. Applies to
    /// the workloads `register` and `set`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub aimed_clients: bool,
    /// Further kinds of requests that are timed by the faults. A kind is ignored if the plan has no
    /// workload for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aimed_requests: Vec<AimedRequest>,
    /// How a client chooses the node that it sends operations to. Defaults to `follow` for raft and
    /// to `node` for other systems.
    #[serde(default)]
    pub bind: NodeBinding,
    /// Durations of the run's phases. Defaults to the durations of `--time 15s`.
    #[serde(default)]
    pub timing: RunTiming,
    /// Number of spare nodes that faults can add to the cluster. Spares are numbered after the
    /// initial members.
    #[serde(default, skip_serializing_if = "is_default")]
    pub spares: u32,
    /// The rules for when data on a node's disk counts as durable. Defaults to the rules that the
    /// system relies on.
    #[serde(default)]
    pub disk_rules: DurabilityRules,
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
    /// The stages of an upgrade from an older program, if the run tests one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) upgrade: Option<upgrade::UpgradePlan>,
    /// The kinds of faults that must take effect at least once. If it is missing or empty, all
    /// kinds in `schedule` must.
    #[serde(default)]
    pub requested: Vec<String>,
    /// The fault schedule: all injections, ordered by time.
    #[serde(default)]
    pub schedule: Vec<FaultInjection>,
}

fn current_version() -> String {
    crate::support::build::ID.into()
}

fn current_rng_name() -> String {
    "chacha8".into()
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A single injection of a fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Injection")]
pub struct FaultInjection {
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
    pub when: Option<FaultTrigger>,
    /// Whether the run is `VACUOUS` unless `when` fires. Defaults to true in a hand-written plan.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub must_fire: bool,
    /// The fault to inject.
    pub fault: Fault,
    /// The nodes that this fault targeted in the run being replayed. The replay targets the same
    /// nodes, regardless of their current roles, and makes no new choices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub struck: Option<RecordedTargets>,
    /// Makes this fault a step of an episode, so that events decide when it starts and ends.
    /// `at_ms` is then its earliest start, and `for_ms` its longest duration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub episode: Option<EpisodeStep>,
    /// Whether only the aimed clients write, from the start of this fault until shortly after its
    /// heal. Needs `aimed_clients`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quiet: bool,
    /// The role whose nodes the fault targets. Leaders, minorities, majorities and partitions are then
    /// those of this role. Defaults to all nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// For `kill`, `pause`, `restart-storm` and `stutter`: the program to hit on each target node.
    /// Defaults to the whole node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// The group whose leader the fault means, as the cluster file's `leads` prints it. By default,
    /// the fault's `id` chooses a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// For a partition: the roles from which to cut the target of `isolate-one`, or, with `halves`,
    /// all nodes of `role`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_from: Vec<String>,
    /// For a custom fault: the pause, in milliseconds, after which it is ended and started again,
    /// for as long as it lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeat_ms: Option<u64>,
    /// Whether the fault follows the final reads, which are then repeated. Its `at_ms` has no effect.
    /// One `kill` or `power` may restart nodes. One `kill` or isolation of the leader lasts until
    /// another node leads, and is repeated until each has led, at most four times.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub after_final_reads: bool,
}

impl FaultInjection {
    /// Creates an injection that starts and ends at fixed times.
    pub fn new(id: u64, at_ms: u64, for_ms: u64, fault: Fault) -> FaultInjection {
        FaultInjection {
            id,
            at_ms,
            for_ms,
            when: None,
            must_fire: false,
            fault,
            struck: None,
            episode: None,
            quiet: false,
            role: None,
            program: None,
            group: None,
            cut_from: Vec::new(),
            repeat_ms: None,
            after_final_reads: false,
        }
    }
}

/// The inputs from which a plan is generated. Other crates create it from [`Options`].
#[derive(Debug, Clone)]
pub(crate) struct PlanOptions {
    /// Seed for all random choices.
    pub seed: u64,
    /// The system under test.
    pub system: SystemPlan,
    /// The clients' workload, including its own seed.
    pub workload: RunWorkload,
    /// Policy by which clients choose a node.
    pub bind: NodeBinding,
    /// Durations of the run's phases.
    pub timing: RunTiming,
    /// Fault kinds, with their timing and intensity.
    pub faults: ScheduleRecipe,
    /// The requested network back end, if any.
    pub network: Option<NetworkKind>,
    /// True if packets are to be captured to files.
    pub pcap: bool,
    /// The failure domains of the nodes, if any.
    pub topology: Option<Topology>,
    /// Number of spare nodes. `None` means as many as the schedule uses, up to [`SPARES_DEFAULT`].
    pub spares: Option<u32>,
}

impl RunPlan {
    /// Generates a plan, including its fault schedule, from `options`.
    ///
    /// # Errors
    /// A message if the fault kinds do not fit into the schedule.
    pub(crate) fn generate(options: PlanOptions) -> Result<RunPlan, String> {
        let PlanOptions {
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
        let mut schedule =
            schedule::generate(seed, (&system, topology.as_ref()), &timing, &faults)?;
        let spares_needed = schedule.iter().map(|injection| injection.fault.n_spares_needed());
        let spares = spares.unwrap_or_else(|| spares_needed.sum::<u32>().min(SPARES_DEFAULT));
        for injection in &mut schedule {
            injection.fault.limit_spares(spares);
        }
        if let Some(topology) = &mut topology {
            let names = node_names(system.nodes() + spares);
            topology.add_nodes(&names[system.nodes() as usize..]);
        }
        let scheduled: BTreeSet<&str> =
            sorting::collect_set(schedule.iter().map(|injection| injection.fault.kind()));
        let mut requested: Vec<String> = Vec::new();
        for (kind, _) in faults.kinds.iter().map(|kind| schedule::aim::split_aim(kind)) {
            if scheduled.contains(kind) && requested.iter().all(|known| known != kind) {
                requested.push(kind.to_owned());
            }
        }
        Ok(RunPlan {
            squall_plan: FORMAT,
            version: current_version(),
            seed,
            generator: current_rng_name(),
            system,
            workload,
            lasting_keys: LASTING_KEYS_DEFAULT,
            feeds: 0,
            script: Vec::new(),
            scenario: None,
            repeats_history: false,
            aimed_clients: false,
            aimed_requests: Vec::new(),
            bind,
            timing,
            spares,
            disk_rules: DurabilityRules::default(),
            topology,
            balancer: false,
            overlay: None,
            network,
            pcap,
            upgrade: None,
            requested,
            schedule,
        })
    }

    /// Returns true if the run needs Squall's FUSE disks, for a disk fault or an fsync trigger.
    pub(crate) fn needs_disks(&self) -> bool {
        let is_disk_fault =
            |kind: &str| fault_info(kind).is_ok_and(|info| info.mechanism == FaultMechanism::Disks);
        self.has_fsync_triggers() || self.fault_kinds().into_iter().any(is_disk_fault)
    }

    /// Returns true if any fault is triggered by an fsync.
    pub(crate) fn has_fsync_triggers(&self) -> bool {
        self.triggers().any(FaultTrigger::is_disk_event) || self.crashes_first_start()
    }

    /// Returns true if any fault has the crash point trigger, which stops a node just before it
    /// writes, syncs, renames or removes a file.
    pub(crate) fn has_crash_points(&self) -> bool {
        self.triggers().any(|when| *when == (FaultTrigger::CrashPoint {}))
            || self.crashes_first_start()
    }

    /// Returns true if any fault is triggered by a packet, which requires the `switch` network.
    pub(crate) fn has_packet_triggers(&self) -> bool {
        self.triggers().any(FaultTrigger::is_packet_event)
    }

    /// Returns the triggers of all injections that have one.
    fn triggers(&self) -> impl Iterator<Item = &FaultTrigger> {
        self.schedule.iter().filter_map(|injection| injection.when.as_ref())
    }

    /// Returns the network back end that the user requested. Without one, returns `Switch` if the
    /// plan may need its features and `Kernel` otherwise. The run can still choose differently.
    pub(crate) fn network_kind(&self) -> NetworkKind {
        let needs_switch = self.pcap
            || self.has_packet_triggers()
            || self.has_inter_domain_latency()
            || self.has_link_faults()
            || self.prefers_switch();
        match self.network {
            Some(kind) => kind,
            None if needs_switch => NetworkKind::Switch,
            None => NetworkKind::Kernel,
        }
    }

    /// Returns true if the `switch` network is worth choosing wherever the machine has it. It cuts a
    /// link at once, which the next step of a scenario may rely on.
    pub(crate) fn prefers_switch(&self) -> bool {
        let has_cuts = self.possible_faults().any(|it| it.mechanism() == FaultMechanism::Cuts);
        let is_plain = self.topology.is_none() && !self.balancer && self.overlay.is_none();
        self.has_rounds()
            || (self.scenario.is_some() && has_cuts && is_plain && self.network.is_none())
    }

    /// Returns true if the schedule has a link fault other than a partition, such as delay or loss.
    pub(crate) fn has_link_faults(&self) -> bool {
        !self.link_fault_kinds().is_empty()
    }

    /// Returns the scheduled kinds of link faults other than partitions.
    pub(crate) fn link_fault_kinds(&self) -> BTreeSet<&'static str> {
        let faults = self.possible_faults();
        faults.filter(|fault| fault.mechanism() == FaultMechanism::Links).map(Fault::kind).collect()
    }

    /// Returns the scheduled fault kinds that a `kernel` network with these `capabilities` cannot
    /// inject, each with the reason.
    pub(crate) fn unsupported_link_faults(
        &self,
        capabilities: &ShapingCapabilities,
    ) -> BTreeMap<String, String> {
        let refused = self.possible_faults().filter_map(|fault| {
            let why = capabilities.why_unsupported(&fault.link_quality()?)?;
            let why =
                format!("`--network kernel` cannot inject this fault on this machine ({why})");
            Some((fault.kind().to_owned(), why))
        });
        refused.collect()
    }

    /// Returns the seed for the network's random choices, such as which packets to drop.
    pub(crate) fn network_seed(&self) -> u64 {
        schedule::generator(self.seed, "network").random()
    }

    /// Returns the fault kinds that are requested or scheduled.
    pub(crate) fn fault_kinds(&self) -> BTreeSet<&str> {
        let scheduled = self.possible_faults().map(|fault| fault.kind());
        self.requested.iter().map(String::as_str).chain(scheduled).collect()
    }

    /// Returns true if any fault is triggered by an event in a node's trace. Each node then reports
    /// its events over a socket (its gate) and waits for a reply, so that Squall can pause it at
    /// that event.
    pub(crate) fn needs_gates(&self) -> bool {
        self.triggers().any(FaultTrigger::needs_traces)
    }

    /// Removes the given fault kinds from the plan. The other injections keep their times.
    pub(crate) fn remove_fault_kinds<K: Ord + std::borrow::Borrow<str>, V>(
        &mut self,
        kinds: &BTreeMap<K, V>,
    ) {
        self.requested.retain(|kind| !kinds.contains_key(kind.as_str()));
        self.retain_injections(|injection| !kinds.contains_key(injection.fault.kind()));
        if let Some(scenario) = &mut self.scenario {
            scenario.prepared.retain(|fault| !kinds.contains_key(fault.kind()));
        }
    }

    /// Returns this plan with another seed. The fault schedule stays; client operations and
    /// simulated delays change.
    pub(crate) fn with_seed(&self, seed: u64) -> RunPlan {
        let mut plan = self.clone();
        if seed != self.seed {
            plan.seed = seed;
            plan.workload.set_seed(seed);
        }
        plan
    }

    /// Returns true if the schedule has a clock fault, so that nodes need adjustable clocks.
    pub(crate) fn has_clock_faults(&self) -> bool {
        self.possible_faults().any(|fault| fault.mechanism() == FaultMechanism::Clocks)
    }

    /// Instantiates the workload, which then generates the clients' operations.
    ///
    /// # Errors
    /// A message that names the invalid option.
    pub(crate) fn open_workload(&self) -> Result<WorkloadInstance, String> {
        self.workload.instantiate(self.lasting_keys)
    }

    /// Instantiates the system under test, configured for the latency of the plan's topology.
    ///
    /// # Errors
    /// If [`SystemPlan::open`] fails.
    pub(crate) fn open_system(&self) -> anyhow::Result<Box<dyn System>> {
        self.open_system_with_program(None)
    }

    /// Instantiates the system under test, with `program` in place of its default program if one is
    /// given.
    ///
    /// # Errors
    /// If [`SystemPlan::open`] fails.
    pub(crate) fn open_system_with_program(
        &self,
        program: Option<&TestedProgram>,
    ) -> anyhow::Result<Box<dyn System>> {
        self.system.open_with_program(self.max_latency_us().div_ceil(1_000), program)
    }

    /// Returns the retry policy that clients actually use. If the store has no idempotency keys,
    /// `Idempotent` falls back to `Blind`, which may apply an operation twice.
    pub fn retry(&self) -> RetryPolicy {
        match self.workload.options().retry {
            RetryPolicy::Idempotent if !self.system.spec().supports_idempotency_keys => {
                RetryPolicy::Blind
            }
            retry => retry,
        }
    }

    /// Returns the highest one-way latency between two nodes in the absence of faults.
    fn max_latency_us(&self) -> u64 {
        self.topology.as_ref().map_or(0, Topology::max_latency_us)
    }

    /// Returns a history header with all that follows from this plan. `n_clients` includes the
    /// final readers.
    pub(crate) fn history_header(&self, n_clients: u32) -> HistoryHeader {
        let mut header = HistoryHeader::default();
        header.squall_history = FORMAT_VERSION;
        header.seed = self.seed;
        header.requested.clone_from(&self.requested);
        header.nodes = node_names(self.system.nodes());
        header.spares = self.spare_names();
        header.workload = self.workload.name().into();
        header.clients = self.workload.clients();
        header.seats = Some(n_clients.into());
        header.retries = !self.workload.options().retry.is_none();
        header.latency_us = self.max_latency_us();
        if self.system.has_client() {
            self.describe_workloads(&mut header, n_clients);
        }
        self.system.describe_semantics(&mut header);
        if let Some(driver) = self.system.driver() {
            header.driver = Some(driver.commands().map(|(command, _)| command).collect());
        }
        header.feeds = feeds::feed_deviations(self);
        header.opening = self.opening();
        if self.repeats_history && !self.script.is_empty() {
            header.scripted_requests = Some(self.n_scripted_requests() as u64);
            // Squall's own faults follow a warm-up.
            if self.timing.warm_up_ms == 0 {
                header.translated_faults = Some(self.schedule.len() as u64);
            }
        }
        header.outside_the_fault_model =
            self.faults_outside_fault_model().into_iter().map(str::to_owned).collect();
        header
    }

    /// Returns the requested fault kinds that are outside the system's declared fault model.
    pub(crate) fn faults_outside_fault_model(&self) -> Vec<&str> {
        // A system that relies on a journalling file system gives no guarantees under strict POSIX
        // rules. A cluster file that claims to survive power failures must declare that reliance.
        let store = self.system.spec();
        let is_too_strict = self.disk_rules == DurabilityRules::PosixStrict
            && !store.claims_any_disk_rules
            && store.disk_rules != DurabilityRules::PosixStrict;
        let is_outside = |info: &FaultInfo| {
            let disclaims = kinds::disclaimer(info, &self.system).is_some();
            info.is_outside_fault_model()
                || is_unclaimed_wipe(info, &self.system)
                || disclaims
                || (is_too_strict && info.mechanism == FaultMechanism::Disks)
        };
        let steps = self.schedule.iter().filter(|it| it.episode.is_some() || it.after_final_reads);
        let mut kinds: Vec<&str> = self.requested.iter().map(String::as_str).collect();
        for kind in steps.map(|injection| injection.fault.kind()) {
            kinds.extend((!kinds.contains(&kind)).then_some(kind));
        }
        kinds.retain(|kind| fault_info(kind).is_ok_and(is_outside));
        kinds
    }

    /// Checks that the plan's values are in range and consistent with each other.
    ///
    /// # Errors
    /// A message that names the invalid value.
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.squall_plan != FORMAT {
            return Err(format!(
                "`squall_plan` is {}, but this version of Squall reads only plan format {FORMAT}",
                self.squall_plan
            ));
        }
        if self.generator != current_rng_name() {
            return Err(format!(
                "the plan was made with the random number generator `{}` (field `generator`), but \
                 this version of Squall uses {}",
                self.generator,
                current_rng_name()
            ));
        }
        self.system.validate()?;
        self.validate_drivers()?;
        self.open_workload()?;
        self.workload.check_supported_by(&self.system)?;
        feeds::validate_feeds(self)?;
        self.validate_script()?;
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
            if let Some(why) =
                unsupported_reason(fault_info(name)?, &self.system, self.deployment_features())
            {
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
        if self.has_packet_triggers() && self.network_kind() == NetworkKind::Kernel {
            return Err(
                "`before-packet`: this trigger needs the network back end `switch`; remove \
                 `network` from the plan to select it automatically"
                    .into(),
            );
        }
        self.validate_rounds()?;
        self.validate_spares()?;
        let all = self.node_names();
        self.validate_site(&all)?;
        let (members, spares) = all.split_at(self.system.nodes() as usize);
        let nodes = members.to_vec();
        let ground = ClusterLayout { nodes: &nodes, spares, topology: self.topology.as_ref() };
        if self.schedule.len() > INJECTIONS_MAX {
            let n_injections = self.schedule.len();
            return Err(format!(
                "`schedule` has {n_injections} injections, but a plan may have at most \
                 {INJECTIONS_MAX}"
            ));
        }
        let (mut ids, roles) = (BTreeSet::new(), self.system.roles());
        for injection in &self.schedule {
            let id = injection.id;
            injection
                .validate(self, ground, &roles)
                .map_err(|error| format!("injection {id}: {error}"))?;
            if !ids.insert(id) {
                return Err(format!("injection {id}: another injection has the same `id`"));
            }
        }
        self.validate_aimed_clients()?;
        self.validate_last_restart()?;
        self.validate_upgrade()?;
        self.validate_scenario()?;
        self.validate_episodes()
    }
}

const DAY_MS: u64 = 24 * 3600 * 1000;

/// Returns the names of `count` nodes: `n1`, `n2`, …
pub(crate) fn node_names(count: u32) -> Vec<String> {
    (1..=count).map(|number| format!("n{number}")).collect()
}

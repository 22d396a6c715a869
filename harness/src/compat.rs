//! Forwards the names that methods had in earlier releases to their current names.
//!
//! Code in this workspace uses the current names. Earlier names of types, modules and free
//! functions are hidden re-exports next to the items.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use squall_checker::check::{AvailableTraces, CheckOptions, CheckResult};
use squall_checker::history::History;
use squall_checker::linearizability::LinearizabilityWitness;
use squall_nemeses::clock::ClockBypasses;
use squall_nemeses::link_control::ShapingCapabilities;
use squall_nemeses::switch::Switch;
use squall_nemeses::{FaultMechanism, RoleQuery};
use squall_workloads::WorkloadKind;

use crate::client::BackOff;
use crate::doctor::FeatureNeed;
use crate::plan::schedule::packet::{ObservedPacket, PacketTrigger};
use crate::plan::schedule::profiles::FaultProfile;
use crate::plan::schedule::trigger::{FaultTrigger, ObservedNodeEvent};
use crate::plan::{Injection, Plan, RunTiming, WorkloadPlan};
use crate::report::stats::{OutcomeCounts, RunStats};
use crate::report::{Report, ReportExtent, WitnessLocation};
use crate::results::{CheckInput, CheckResultFiles, DiagramFiles, ResultsError, RunDirectory};
use crate::run::clocks::NodeClocks;
use crate::run::cluster::NodeCluster;
use crate::sandbox::SandboxNetwork;
use crate::sandbox::disks::{DiskMountSpec, NodeDisks};
use crate::sandbox::groups::HostResources;
use crate::sandbox::launch::NodeClockSpec;
use crate::supervise::SignalReceiver;
use crate::systems::{NodeStatus, System, SystemPlan};

#[doc(hidden)]
impl Report {
    pub fn of(history: &History, traces: AvailableTraces<'_>) -> Report {
        Self::from_history(history, traces)
    }

    pub fn with(
        history: &History,
        traces: AvailableTraces<'_>,
        options: &CheckOptions<'_>,
        extent: ReportExtent,
    ) -> Report {
        Self::with_options(history, traces, options, extent)
    }

    pub fn by(
        history: &History,
        extent: ReportExtent,
        check: impl FnOnce() -> CheckResult,
    ) -> Report {
        Self::from_check(history, extent, check)
    }
}

#[doc(hidden)]
impl BackOff {
    pub fn count(&mut self, was_reached: bool) {
        self.record_attempt(was_reached)
    }
}

#[doc(hidden)]
impl FeatureNeed {
    pub fn word(self) -> &'static str {
        self.label()
    }
}

#[doc(hidden)]
impl Plan {
    pub fn draw(options: crate::plan::Options) -> Result<Plan, String> {
        Self::generate(options)
    }

    pub fn holds_fsyncs(&self) -> bool {
        self.has_fsync_triggers()
    }

    pub fn holds_packets(&self) -> bool {
        self.has_packet_triggers()
    }

    pub fn has_bad_links(&self) -> bool {
        self.has_link_faults()
    }

    pub fn bad_link_kinds(&self) -> BTreeSet<&'static str> {
        self.link_fault_kinds()
    }

    pub fn refused_by(&self, abilities: &ShapingCapabilities) -> BTreeMap<String, String> {
        self.unsupported_link_faults(abilities)
    }

    pub fn kinds(&self) -> BTreeSet<&str> {
        self.fault_kinds()
    }

    pub fn leave_out<K: Ord + Borrow<str>, V>(&mut self, kinds: &BTreeMap<K, V>) {
        self.remove_fault_kinds::<K, V>(kinds)
    }

    pub fn moves_clocks(&self) -> bool {
        self.has_clock_faults()
    }
}

#[doc(hidden)]
impl Injection {
    pub fn asks(&self) -> RoleQuery {
        self.required_lookups()
    }
}

#[doc(hidden)]
impl PacketTrigger {
    pub fn fits(&self, packet: &ObservedPacket<'_>, leaders: &BTreeSet<String>) -> bool {
        self.matches(packet, leaders)
    }
}

#[doc(hidden)]
impl FaultProfile {
    pub fn pair(&self, seed: u64, schedule: &mut [Injection]) {
        self.align_pairs(seed, schedule)
    }
}

#[doc(hidden)]
impl FaultTrigger {
    pub fn is_traced(&self) -> bool {
        self.needs_traces()
    }

    pub fn is_of_disks(&self) -> bool {
        self.is_disk_event()
    }

    pub fn is_of_packets(&self) -> bool {
        self.is_packet_event()
    }

    pub fn fits(&self, node: &str, is_leader: bool, event: ObservedNodeEvent) -> bool {
        self.matches_event(node, is_leader, event)
    }

    pub fn fits_packet(&self, packet: &ObservedPacket<'_>, leaders: &BTreeSet<String>) -> bool {
        self.matches_packet(packet, leaders)
    }
}

#[doc(hidden)]
impl RunTiming {
    pub fn of(total_ms: u64, operation_timeout_ms: u64) -> RunTiming {
        Self::from_total(total_ms, operation_timeout_ms)
    }
}

#[doc(hidden)]
impl WorkloadPlan {
    pub fn of(kind: WorkloadKind, options: squall_workloads::Options) -> WorkloadPlan {
        Self::from_kind(kind, options)
    }
}

#[doc(hidden)]
impl WitnessLocation {
    pub fn folder(run_dir: &RunDirectory) -> WitnessLocation {
        Self::in_run_dir(run_dir)
    }
}

#[doc(hidden)]
impl OutcomeCounts {
    pub fn all(&self) -> u64 {
        self.total()
    }
}

#[doc(hidden)]
impl RunStats {
    pub fn of(history: &History, with_latencies: bool) -> RunStats {
        Self::from_history(history, with_latencies)
    }
}

#[doc(hidden)]
impl DiagramFiles {
    pub fn of(history: &History, witness: &LinearizabilityWitness) -> Option<DiagramFiles> {
        Self::from_witness(history, witness)
    }
}

#[doc(hidden)]
impl RunDirectory {
    pub fn at(root: impl Into<PathBuf>) -> RunDirectory {
        Self::from_path(root)
    }

    pub fn typed(&self) -> PathBuf {
        self.display_path()
    }

    pub fn as_typed(&self, file: &Path) -> PathBuf {
        self.display_path_of(file)
    }

    pub fn resolved(&self) -> PathBuf {
        self.resolved_plan()
    }

    pub fn rate(&self) -> PathBuf {
        self.reproduction_rate()
    }

    pub fn write_judgement(&self, files: &CheckResultFiles) -> Result<(), ResultsError> {
        self.write_check_result(files)
    }
}

#[doc(hidden)]
impl CheckInput {
    pub fn folder(&self) -> Option<&RunDirectory> {
        self.run_dir()
    }
}

#[doc(hidden)]
impl NodeClocks {
    pub fn of_node(&self, node: &str) -> NodeClockSpec {
        self.launch_settings(node)
    }

    pub fn watched(&self, node: &str, bypass: ClockBypasses) {
        self.record_bypasses(node, bypass)
    }

    pub fn is_passed_by(&self, node: &str) -> bool {
        self.bypasses_redirect(node)
    }
}

#[doc(hidden)]
impl NodeCluster {
    pub fn has_entered(&self, node: &str, may_exit: bool) {
        self.mark_joined(node, may_exit)
    }

    pub fn folder(&self, node: &str) -> &Path {
        self.node_dir(node)
    }

    pub fn settle(&self, node: &str) {
        self.settle_membership(node)
    }

    pub async fn wait_gone(&self, node: &str, timeout: Duration) -> anyhow::Result<()> {
        self.wait_for_exit(node, timeout).await
    }

    pub async fn ask_ready(&self, node: &str, timeout: Duration) -> Result<NodeStatus, String> {
        self.poll_until_ready(node, timeout).await
    }

    pub fn saw_incarnation(&self, node: &str, incarnation: Option<u64>) -> bool {
        self.record_incarnation(node, incarnation)
    }
}

#[doc(hidden)]
impl NodeDisks {
    pub fn door(&self, node: &str) -> Option<&DiskMountSpec> {
        self.mount_spec(node)
    }
}

#[doc(hidden)]
impl HostResources {
    pub fn folders(&self) -> Vec<PathBuf> {
        self.cgroup_dirs()
    }
}

#[doc(hidden)]
impl SandboxNetwork {
    pub fn plug_in(&self, seed: u64) -> anyhow::Result<Switch> {
        self.start_switch(seed)
    }
}

#[doc(hidden)]
impl SignalReceiver {
    pub fn take() -> anyhow::Result<SignalReceiver> {
        Self::install()
    }

    pub fn came(&self) -> anyhow::Result<usize> {
        self.drain_stop_requests()
    }
}

#[doc(hidden)]
impl SystemPlan {
    pub fn disclaims(&self, fault: FaultMechanism) -> Option<&'static str> {
        self.unsupported_mechanism_reason(fault)
    }

    pub fn promises(&self) -> Option<String> {
        self.isolation_level()
    }

    pub fn open_across(&self, latency_ms: u64) -> anyhow::Result<Box<dyn System>> {
        self.open_with_latency(latency_ms)
    }
}

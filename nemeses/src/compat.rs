//! Forwards the names that methods had in earlier releases to their current names.
//!
//! Code in this workspace uses the current names. Earlier names of types, modules and free
//! functions are hidden re-exports next to the items.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::wait::WaitStatus;

use crate::DutyCycle;
use crate::Fabric;
use crate::balancer::{
    BalancerFaultState, BalancerProbe, BalancerReport, BalancerTestConnection, LoadBalancer,
};
use crate::clock::ClockBypasses;
use crate::clock::{
    ClockPage, ClockParams, ClockReading, ClockReadingVerdict, ClockSkew, ClockTrajectory,
    LauncherTracer,
};
use crate::deadline::AdaptiveDeadline;
use crate::disk::FuseServerHandle;
use crate::disk::probe::{DiskProbe, DiskReport, PowerCutProbe};
use crate::disk::syncfs::SyncInterceptionFds;
use crate::disk::{BitFlip, BitRot, DiskFaultState, FileAction, SimulatedDisk};
use crate::effect::ConnectionsAwaitingReset;
use crate::effect::FlowMeasurement;
use crate::effect::LinkEffectReport;
use crate::effect::LinkProber;
use crate::effect::LinkQualityChange;
use crate::effect::TcpResetProbe;
use crate::limits::NodeCgroup;
use crate::link_control::BackEnd;
use crate::link_control::{
    DropCountsByAddressPair, LinkController, RouterPort, ShapingCapabilities, ShapingMechanism,
};
use crate::link_quality::{DirectedLink, LinkQuality};
use crate::netlink::NetlinkSocket;
use crate::netlink::queue::PacketQueue;
use crate::netlink::wire::NetlinkMessage;
use crate::partition::NodeCuts;
use crate::probe::ConnectivityMatrix;
use crate::probe::PartitionProber;
use crate::probe::ProbeReport;
use crate::switch::ReleaseReport;
use crate::switch::{Switch, TcpDataPacket};
use crate::topology::DomainLatency;
use crate::topology::DomainTier;
use crate::topology::subnets::{AddressPlan, Cidr};
use crate::{
    Capability, DeploymentFeatures, DesiredState, Fault, FaultInfo, FaultMechanism, FaultRng,
    KernelNetwork, NodeRoleQuery, ProbeEvidence, TargetChoice, TargetNode, Topology,
};

#[doc(hidden)]
impl LoadBalancer {
    pub fn prove_still_exhausted(
        &self,
        probe: Option<&BalancerProbe>,
    ) -> crate::Result<BalancerReport> {
        self.verify_ports_still_exhausted(probe)
    }

    pub fn serve<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a str>,
        program_dirs: &[PathBuf],
    ) -> crate::Result<()> {
        self.set_backends(nodes, program_dirs)
    }

    pub fn refill(&self) -> crate::Result<usize> {
        self.reoccupy_ports()
    }

    pub fn look_up(&self, expected: BalancerFaultState) -> crate::Result<BalancerReport> {
        self.verify_table(expected)
    }
}

#[doc(hidden)]
impl BalancerProbe {
    pub fn prepare(&self, timeout: Duration) -> crate::Result<Option<BalancerTestConnection>> {
        self.open_connection(timeout)
    }

    pub fn bound(&self) -> Duration {
        self.worst_case_connect_timeout()
    }

    pub fn spread(&self, n: usize, timeout: Duration) -> crate::Result<usize> {
        self.count_reached_nodes(n, timeout)
    }

    pub fn prove(
        &self,
        (before, now): (BalancerFaultState, BalancerFaultState),
        established: Option<BalancerTestConnection>,
        timeout: Duration,
        refill: impl Fn() -> crate::Result<()>,
    ) -> crate::Result<BalancerReport> {
        self.verify_fault_state_change((before, now), established, timeout, refill)
    }
}

#[doc(hidden)]
impl ClockReading {
    pub fn off_us(&self) -> i64 {
        self.offset_us()
    }
}

#[doc(hidden)]
impl ClockPage {
    pub fn slot(&self) -> ClockParams {
        self.params()
    }

    pub fn shows(&self, true_ns: i64) -> i64 {
        self.skewed_time_ns(true_ns)
    }
}

#[doc(hidden)]
impl LauncherTracer {
    pub fn heed(&self, status: &WaitStatus) -> crate::Result<()> {
        self.handle_wait_status(status)
    }
}

#[doc(hidden)]
impl ClockParams {
    pub fn shows(&self, true_ns: i64) -> i64 {
        self.skewed_time_ns(true_ns)
    }

    pub fn look(&self, reading: &ClockReading) -> ClockReadingVerdict {
        self.classify_reading(reading)
    }
}

#[doc(hidden)]
impl ClockTrajectory {
    pub fn slot(&self) -> ClockParams {
        self.params()
    }

    pub fn set(&self, skew: &ClockSkew, now_ns: i64) -> ClockTrajectory {
        self.with_skew(skew, now_ns)
    }
}

#[doc(hidden)]
impl AdaptiveDeadline {
    pub fn of_all(timeout: Duration) -> AdaptiveDeadline {
        Self::for_process_tree(timeout)
    }

    pub fn with(timeout: Duration, watched: impl IntoIterator<Item = u32>) -> AdaptiveDeadline {
        Self::for_processes(timeout, watched)
    }

    pub fn left(&self) -> Duration {
        self.remaining()
    }
}

#[doc(hidden)]
impl DiskFaultState {
    pub fn hides_a_power_cut(&self) -> bool {
        self.prevents_power_cut_verification()
    }

    pub fn lies(&self) -> bool {
        self.ignores_syncs()
    }

    pub fn may_end_a_node(&self) -> bool {
        self.may_crash_node()
    }

    pub fn damages(&self) -> bool {
        self.corrupts_data()
    }

    pub fn with_power(&self) -> DiskFaultState {
        self.without_power_cut()
    }
}

#[doc(hidden)]
impl DiskReport {
    pub fn of_strays(node: &str, disk: &SimulatedDisk) -> DiskReport {
        Self::from_misdirected_writes(node, disk)
    }
}

#[doc(hidden)]
impl DiskProbe {
    pub fn prove(
        &self,
        faults: &DiskFaultState,
        before: &DiskFaultState,
    ) -> crate::Result<DiskReport> {
        self.verify_faults(faults, before)
    }

    pub fn rot(&self, rot: &BitRot) -> crate::Result<DiskReport> {
        self.inject_bit_rot(rot)
    }

    pub fn leave(self) -> crate::Result<PowerCutProbe> {
        self.prepare_power_cut()
    }
}

#[doc(hidden)]
impl SimulatedDisk {
    pub fn turn_off(&self) {
        self.disconnect_mounts()
    }

    pub fn hold_fsync(&self, nth: u64) {
        self.block_from_nth_fsync(nth)
    }

    pub fn wait_held(&self, timeout: Duration) -> bool {
        self.wait_for_blocked_operation(timeout)
    }

    pub fn release(&self) -> usize {
        self.unblock()
    }

    pub fn fsyncs(&self) -> u64 {
        self.n_fsyncs()
    }

    pub fn n_misplaced(&self) -> u64 {
        self.n_misdirected_writes()
    }

    pub fn take_misplaced(&self) -> u64 {
        self.take_misdirected_write_count()
    }

    pub fn release_killed(&self) {
        self.unblock_after_kill()
    }

    pub fn take_failures(&self) -> u64 {
        self.take_failure_count()
    }

    pub fn set_trouble(&self, faults: DiskFaultState) {
        self.set_faults(faults)
    }

    pub fn trouble(&self) -> DiskFaultState {
        self.faults()
    }

    pub fn rot(&self, rot: &BitRot) -> crate::Result<Vec<BitFlip>> {
        self.flip_bits(rot)
    }

    pub fn room(&self) -> Option<u64> {
        self.free_bytes()
    }

    pub fn ask_before_fsync(&self, predicate: impl Fn() -> bool + Send + Sync + 'static) {
        self.block_fsyncs_when(predicate)
    }

    pub fn ask_before_fsync_of(&self, predicate: impl Fn(&Path) -> bool + Send + Sync + 'static) {
        self.block_fsyncs_when_path_matches(predicate)
    }

    pub fn ask_before_acts(
        &self,
        predicate: impl Fn(FileAction, &Path) -> bool + Send + Sync + 'static,
    ) {
        self.block_file_actions_when(predicate)
    }

    pub fn holds_folder(&self) -> bool {
        self.is_root_dir_locked()
    }

    pub fn heed_syncs(&self, channels: SyncInterceptionFds) -> crate::Result<()> {
        self.spawn_sync_handler(channels)
    }
}

#[doc(hidden)]
impl FlowMeasurement {
    pub fn sent(&self) -> u32 {
        self.n_sent()
    }

    pub fn arrived(&self) -> u32 {
        self.n_arrived()
    }

    pub fn lost(&self) -> u32 {
        self.n_lost()
    }

    pub fn duplicated(&self) -> u32 {
        self.n_duplicated()
    }

    pub fn overtaken(&self) -> u32 {
        self.n_reordered()
    }
}

#[doc(hidden)]
impl NodeRoleQuery {
    pub fn servers_of(key_pick: u32) -> NodeRoleQuery {
        Self::for_key(key_pick)
    }

    pub fn needs(&self) -> Vec<Capability> {
        self.required_capabilities()
    }
}

#[doc(hidden)]
impl FaultMechanism {
    pub fn is_of_nodes(self) -> bool {
        self.is_per_node()
    }
}

#[doc(hidden)]
impl FaultInfo {
    pub fn is_beyond_promises(&self) -> bool {
        self.is_outside_fault_model()
    }

    pub fn is_by_domain(&self) -> bool {
        self.targets_failure_domain()
    }

    pub fn is_of_balancer(&self) -> bool {
        self.targets_balancer()
    }

    pub fn impossible_on(&self, deployment: DeploymentFeatures<'_>) -> Option<String> {
        self.unsupported_reason(deployment)
    }
}

#[doc(hidden)]
impl Fault {
    pub fn quality(&self) -> Option<LinkQuality> {
        self.link_quality()
    }

    pub fn pulse(&self) -> Option<DutyCycle> {
        self.duty_cycle()
    }

    pub fn draw(kind: &str, rng: &mut FaultRng<'_>) -> Fault {
        Self::generate(kind, rng)
    }

    pub fn n_taken_away(&self, n_members: usize) -> usize {
        self.n_unavailable_members(n_members)
    }

    pub fn open_order(&mut self) -> Option<&mut Vec<String>> {
        self.unset_target_order_mut()
    }

    pub fn takes_spares(&self) -> u32 {
        self.n_spares_needed()
    }

    pub fn takes_away(&self) -> Option<&str> {
        self.isolated_domain()
    }

    pub fn asks(&self) -> NodeRoleQuery {
        self.role_query()
    }

    pub fn asks_again(&self) -> NodeRoleQuery {
        self.role_query_for_replay()
    }
}

#[doc(hidden)]
impl TargetChoice {
    pub fn n_hit(&self, n_members: usize) -> usize {
        self.n_targets(n_members)
    }
}

#[doc(hidden)]
impl NodeCgroup {
    pub fn doors(&self) -> Vec<PathBuf> {
        self.procs_files()
    }
}

#[doc(hidden)]
impl LinkController {
    pub fn open_for(
        n_nodes: u8,
        router: impl AsFd,
        choice: Option<BackEnd>,
        program_dirs: &[PathBuf],
    ) -> crate::Result<LinkController> {
        Self::open_for_cluster_size(n_nodes, router, choice, program_dirs)
    }

    pub fn refused(&self) -> &[(BackEnd, String)] {
        self.unavailable_back_ends()
    }

    pub fn abilities(&self) -> Option<&ShapingCapabilities> {
        self.shaping_capabilities()
    }

    pub fn shape(
        &mut self,
        ports: &[RouterPort],
        choice: Option<ShapingMechanism>,
        seed: u64,
    ) -> crate::Result<&ShapingCapabilities> {
        self.enable_traffic_shaping(ports, choice, seed)
    }

    pub fn standing(&self) -> crate::Result<DropCountsByAddressPair> {
        self.list_cut_links()
    }
}

#[doc(hidden)]
impl ShapingCapabilities {
    pub fn of(shaping: ShapingMechanism) -> ShapingCapabilities {
        Self::all_supported(shaping)
    }

    pub fn without_us(&self) -> ShapingCapabilities {
        self.without_nfqueue()
    }

    pub fn refuses(&self, quality: &LinkQuality) -> Option<String> {
        self.why_unsupported(quality)
    }
}

#[doc(hidden)]
impl DirectedLink {
    pub fn back(&self) -> DirectedLink {
        self.reversed()
    }
}

#[doc(hidden)]
impl NetlinkSocket {
    pub fn index(&mut self, name: &str) -> crate::Result<u32> {
        self.interface_index(name)
    }

    pub fn set_large_sends(&mut self, index: u32, enabled: bool) -> crate::Result<()> {
        self.set_segmentation_offload(index, enabled)
    }

    pub fn add_arm(
        &mut self,
        interface: &str,
        namespace: impl AsFd,
        address: Ipv4Addr,
        gateway: Ipv4Addr,
    ) -> crate::Result<()> {
        self.attach_namespace(interface, namespace, address, gateway)
    }
}

#[doc(hidden)]
impl KernelNetwork {
    pub fn abilities(&self) -> Option<&ShapingCapabilities> {
        self.shaping_capabilities()
    }

    pub fn refused(&self) -> &[(BackEnd, String)] {
        self.unavailable_back_ends()
    }

    pub fn shaped(
        links: LinkController,
        endpoints: &[TargetNode],
        choice: Option<ShapingMechanism>,
        seed: u64,
    ) -> crate::Result<KernelNetwork> {
        Self::with_shaping(links, endpoints, choice, seed)
    }
}

#[doc(hidden)]
impl ProbeEvidence {
    pub fn on(self, node: &str) -> ProbeEvidence {
        self.with_node(node)
    }
}

#[doc(hidden)]
impl Switch {
    pub fn release(&self, packet_number: u64) -> crate::Result<Option<ReleaseReport>> {
        self.release_held_packet(packet_number)
    }

    pub fn capture(&self, dir: &Path, now_ns: u64) -> crate::Result<Vec<PathBuf>> {
        self.start_capture(dir, now_ns)
    }

    pub fn ask_before_packet(
        &self,
        max_hold: Duration,
        should_hold: impl Fn(&TcpDataPacket<'_>) -> bool + Send + Sync + 'static,
    ) -> crate::Result<()> {
        self.set_packet_trigger(max_hold, should_hold)
    }
}

#[doc(hidden)]
impl Topology {
    pub fn links_across(&self, name: &str) -> Vec<DirectedLink> {
        self.links_crossing_domain(name)
    }

    pub fn idle_latencies(&self) -> Vec<String> {
        self.unused_latency_warnings()
    }

    pub fn outermost(&self) -> Option<DomainTier> {
        self.widest_tier_with_several_domains()
    }

    pub fn place_more(&mut self, nodes: &[String]) {
        self.add_nodes(nodes)
    }

    pub fn base(&self) -> BTreeMap<DirectedLink, LinkQuality> {
        self.baseline_link_qualities()
    }

    pub fn farthest_us(&self) -> u64 {
        self.max_latency_us()
    }
}

#[doc(hidden)]
impl Cidr {
    pub const fn of(network: Ipv4Addr, bits: u8) -> Cidr {
        Self::new(network, bits)
    }

    pub fn bits(self) -> u8 {
        self.prefix_len()
    }

    pub fn at(self, offset: u32) -> Ipv4Addr {
        self.address_at(offset)
    }
}

#[doc(hidden)]
impl AddressPlan {
    pub fn carve(topology: &Topology) -> Result<AddressPlan, String> {
        Self::allocate(topology)
    }
}

#[doc(hidden)]
impl DesiredState {
    pub fn is_reached_by_clients(&self, nodes: &[String]) -> bool {
        self.can_clients_reach_any(nodes)
    }

    pub fn network(&self) -> BTreeMap<DirectedLink, LinkQuality> {
        self.link_qualities()
    }
}

#[doc(hidden)]
impl ClockBypasses {
    pub fn is_none(&self) -> bool {
        self.is_empty()
    }
}

#[doc(hidden)]
impl LinkEffectReport {
    pub fn saw_nothing(&self) -> bool {
        self.has_no_measurements()
    }
}

#[doc(hidden)]
impl LinkProber {
    pub fn prove(
        &mut self,
        changes: &BTreeMap<DirectedLink, LinkQualityChange>,
        prepared: &mut ConnectionsAwaitingReset,
        timeout: Duration,
    ) -> crate::Result<LinkEffectReport> {
        self.verify_changes(changes, prepared, timeout)
    }
}

#[doc(hidden)]
impl Fabric {
    pub fn refused(&self) -> &[(BackEnd, String)] {
        self.unavailable_back_ends()
    }
}

#[doc(hidden)]
impl<'a> FaultRng<'a> {
    pub fn between(&mut self, mildest: u32, hardest: u32) -> u32 {
        self.sample_fault_parameter(mildest, hardest)
    }
}

#[doc(hidden)]
impl LinkQuality {
    pub fn with(&self, other: &LinkQuality) -> LinkQuality {
        self.combined_with(other)
    }
}

#[doc(hidden)]
impl PacketQueue {
    pub fn pass(&mut self, id: u32, replacement: Option<&[u8]>) -> crate::Result<()> {
        self.accept(id, replacement)
    }
}

#[doc(hidden)]
impl NetlinkMessage {
    pub fn fixed(self, part: &[u8]) -> NetlinkMessage {
        self.append_struct(part)
    }
}

#[doc(hidden)]
impl PartitionProber {
    pub fn wait_longer(&mut self, extra: Duration) {
        self.set_extra_grace_period(extra)
    }

    pub fn matrix(&mut self, wait: Duration) -> crate::Result<ConnectivityMatrix> {
        self.measure_connectivity(wait)
    }

    pub fn prove(&mut self, expected: &NodeCuts, timeout: Duration) -> crate::Result<ProbeReport> {
        self.verify_partition(expected, timeout)
    }
}

#[doc(hidden)]
impl DomainLatency {
    pub fn is_none(&self) -> bool {
        self.is_zero()
    }
}

#[doc(hidden)]
impl FuseServerHandle {
    pub fn is_over(&self) -> bool {
        self.is_finished()
    }
}

#[doc(hidden)]
impl TcpResetProbe {
    pub fn is_refused(
        &self,
        endpoints: &[TargetNode],
        link: &DirectedLink,
    ) -> crate::Result<Option<bool>> {
        self.is_new_connection_refused(endpoints, link)
    }
}

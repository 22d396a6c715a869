//! Translates a cluster file into the plain description that the rest of Squall decides from.

use std::path::{Path, PathBuf};

use anyhow::Result;
use squall_nemeses::disk::DurabilityRules;

use super::guarantee::FEED;
use super::settings::intern;
use super::{
    ChangeFeedCommand, ClusterFile, ClusterFileSettings, CustomFaultRunner, DriverTable,
    MountLayout, RequestTransport,
};
use crate::stores::client::NodeBinding;
use crate::stores::program::TestedProgram;
use crate::stores::recovery_times::StoreRecoveryTimes;
use crate::stores::spec::{
    ChangeFeedSupport, HostNameSource, NodeSetup, StaleReadOption, StoreSpec,
};
use crate::stores::{Member, OwnCommands, OwnFaults};

/// Default minimum time between faults, used if the cluster file does not say how long the store
/// takes to recover. Some stores take seconds to elect a leader.
const DEFAULT_SETTLE_MS: u64 = 3_000;

const REPLICA_READS: StaleReadOption = StaleReadOption {
    allows: "replica_reads=on sends reads to replicas, which may lag",
    remedy: "--set replica_reads=off",
    needs_clock_faults: false,
};

impl ClusterFileSettings {
    pub(super) fn describe_store(&self) -> StoreSpec {
        let table = self.cluster.request_table();
        let roles = self.roles_with_files();
        let slower = |one: StoreRecoveryTimes, other: StoreRecoveryTimes| StoreRecoveryTimes {
            restart_ms: one.restart_ms.max(other.restart_ms),
            failover_ms: one.failover_ms.max(other.failover_ms),
        };
        let recovery_times = roles.iter().filter_map(|(role, _)| role.times).reduce(slower);
        let has_leader = roles.iter().any(|(role, _)| role.serves_clients && role.has_leader);
        let workloads = self.declared_workloads();
        let plain = StoreSpec::for_registers(&self.name);
        StoreSpec {
            is_existing_cluster: self.cluster.describes_existing_cluster(),
            is_managed_by_commands: true,
            has_member_commands: self.cluster.members.is_some(),
            has_metrics: false,
            may_send_assertions: true,
            may_hide_lost_writes: true,
            protocol: self.cluster.protocol(),
            operations: self.supported_operations(),
            declared_operations: self.cluster.declared_operations(),
            declared_workloads: Some(workloads.into_iter().map(intern).collect()),
            transactions: self.check_transaction_support(),
            queues_and_locks: self.check_queue_and_lock_support(),
            sql: Ok(()),
            change_feeds: self.describe_change_feeds(plain.change_feeds.clone()),
            has_default_workload: self.cluster.usual.workload.is_some(),
            may_guess_responses: true,
            starts_process_for_each_request: self.cluster.request_transport()
                == Some(RequestTransport::Command),
            supports_deletes: table.as_ref().is_none_or(|table| table.delete.is_some()),
            supports_cas_on_absent_keys: table.is_none_or(|table| table.create.is_some()),
            padding: self.cluster.value_padding(),
            client_binding: if has_leader { NodeBinding::Follow } else { NodeBinding::Node },
            ops_per_second_max: self.ops_per_second_max(),
            isolation_level: self.cluster.current_isolation_level(),
            register_guarantees: self.register_guarantees(),
            followers_may_refuse_requests: self.followers_may_refuse_requests(&roles),
            stale_reads: self.cluster.reads_replicas().then_some(REPLICA_READS),
            overruled_setting: self.cluster.describe_overruled_setting(),
            chosen_settings: self.cluster.current_settings(),
            user_defined_fault_kinds: self.cluster.custom_fault_kinds(),
            // Most databases expect a journalling file system.
            disk_rules: self.cluster.disk_rules.unwrap_or(DurabilityRules::Ext4Ordered),
            claims_any_disk_rules: self.cluster.claims_to_survive("power")
                && self.cluster.disk_rules.is_none(),
            survives: Some(self.cluster.survives.clone()),
            power_disclaimer: self.cluster.line_that_disclaims_power(),
            upgrade_limits: self.cluster.upgrade.unwrap_or_default(),
            has_known_pace: false,
            recovery_times,
            settle_ms: recovery_times
                .map_or(DEFAULT_SETTLE_MS, StoreRecoveryTimes::time_between_fault_starts_ms),
            ..plain
        }
    }

    fn describe_change_feeds(&self, lacking: ChangeFeedSupport) -> ChangeFeedSupport {
        let file = &self.cluster;
        let is_existing = file.describes_existing_cluster();
        let availability = match file.feed_command() {
            _ if is_existing => {
                Err("change feeds need a cluster that Squall starts; this one is already running"
                    .into())
            }
            Some(_) => Ok(()),
            None => lacking.availability,
        };
        ChangeFeedSupport {
            availability,
            is_promised: file.promises.has_change_feed_entry() && !is_existing,
            relaxations: file.current_guarantee(FEED).feed_relaxations().map(str::to_owned),
        }
    }

    pub(super) fn describe_node_setup(&self) -> NodeSetup {
        let file = &self.cluster;
        let localhost_ports = file.ports_by_node();
        let has_services = !file.services().is_empty();
        let needs_dns = has_services || !file.images().is_empty() || file.driver().is_some();
        NodeSetup {
            may_need_localhost_ports: localhost_ports.is_empty()
                && !file.has_roles()
                && !has_services,
            localhost_ports,
            has_ready_command: file.ready.is_some(),
            host_names: if needs_dns {
                HostNameSource::HostsFileAndDns
            } else {
                HostNameSource::HostsFile
            },
            has_joiners: file.first_run.is_some(),
            starts_before_join: file.start_before_join,
            log: file.log.clone(),
            has_setup_command: file.setup.is_some(),
            setup_signal_timeout: file.setup_signal_timeout(),
            flushes_after_setup: file.usual.flush_after_setup,
        }
    }
}

impl OwnFaults for ClusterFile {
    fn names(&self) -> Vec<&str> {
        self.fault.keys().map(String::as_str).collect()
    }

    fn defines(&self, kind: &str) -> bool {
        self.has_custom_fault(kind)
    }

    fn carries_out(&self, kind: &str) -> bool {
        self.has_host_fault(kind)
    }

    fn is_instantaneous(&self, kind: &str) -> bool {
        self.fault.get(kind).is_some_and(|fault| fault.end.is_none()) && !self.is_held(kind)
    }

    fn targets_nodes(&self, kind: &str) -> bool {
        self.fault.get(kind).is_some_and(|fault| fault.targets_nodes())
    }

    fn disclaims(&self, kind: &str) -> bool {
        self.is_disclaimed(kind)
    }
}

impl OwnCommands for ClusterFileSettings {
    fn directory(&self) -> &Path {
        &self.files
    }

    fn program_hashes(&self) -> Option<Vec<&str>> {
        let own = self.programs.iter().filter(|(path, _)| path.starts_with(&self.files));
        Some(own.map(|(_, hash)| hash.as_str()).collect())
    }

    fn single_server_reason(&self) -> Option<&'static str> {
        self.cluster.single_server_reason(&self.files)
    }

    fn mounts(&self) -> MountLayout {
        self.mount_layout()
    }

    fn driver(&self) -> Option<&DriverTable> {
        self.cluster.driver()
    }

    fn change_feed(
        &self,
        members: &[Member],
        program: Option<&TestedProgram>,
        log: PathBuf,
    ) -> Result<ChangeFeedCommand> {
        self.build_change_feed_command(members, program, log)
    }

    fn fault_runner(
        &self,
        members: &[Member],
        program: Option<&TestedProgram>,
        has_row_table: bool,
    ) -> Result<CustomFaultRunner> {
        self.build_custom_fault_runner(members, program, has_row_table)
    }
}

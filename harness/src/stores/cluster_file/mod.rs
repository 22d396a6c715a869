//! Adapter for any database described by a cluster file, which says how to start nodes and how
//! clients send requests.
//!
//! Commands are shell lines, and a client is any program that reads and writes lines. This keeps
//! the cost of trying Squall low: users need not write a Rust adapter first.

mod clients;
mod description;
mod faults;
mod file;
pub(crate) mod location;
mod nodes;
mod open;
mod settings;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use anyhow::{Result, anyhow};
use squall_checker::history::mark::REFUSED;
use squall_workloads::TransactionWorkloadKind;

use self::certificates::CertificateAuthority;
pub(crate) use self::certificates::CertificateStatus;
pub(crate) use self::claims::{CONCURRENT_KILLS, OptionalOperation, REMOVED_NODES};
use self::client_processes::ClientProcessPool;
use self::clients::{
    client_processes, exchange, feeds, prefixed, protocol, redirect_targets, redirects, requests,
    server_setup,
};
pub(crate) use self::container::conflicting_image_variables;
pub(crate) use self::custom_faults::HOST_FAULTS;
pub(crate) use self::defaults::option_values;
pub(crate) use self::driver_table::DriverTable;
use self::exchange::OpeningExchange;
pub(crate) use self::exchange::{MissingFeature, TrialObject, mentions_timeout};
use self::existing::ExistingNode;
pub(crate) use self::fault_runner::{
    CheckExpectation, CustomFaultRunner, CustomFaultStep, FaultCheck, command_evidence,
};
use self::faults::{custom_faults, fault_runner, hold};
pub(crate) use self::feeds::{ChangeFeedCommand, ChangeFeedProcess};
use self::file::{
    claims, commands, connection_table, defaults, driver_table, existing, format, guarantee,
    log_table, node_checks, service_checks, span,
};
pub(crate) use self::file::{
    secret_table, service_table, setting_guarantee, setting_table, upgrade_table,
};
pub(crate) use self::format::ClusterFile;
use self::format::{CommandVariables, NodeProbe};
pub(crate) use self::guarantee::{LockLease, StoreGuarantee};
pub(crate) use self::guarantee::{NO_GUARANTEE, is_valid_guarantee};
pub(crate) use self::hold::HeldCommand;
use self::leaders::LeaderTracker;
pub(crate) use self::log_table::{LogRules, LogSection};
use self::members::JoiningNodes;
pub(crate) use self::nodes::relative_paths;
use self::nodes::{
    certificates, container, leaders, members, probe, program_under_test, readiness,
    service_mounts, services,
};
use self::prefixed::KeyPrefixingClient;
use self::probe::{NodeProber, READY_TIMEOUT, probe_now};

pub(crate) use self::protocol::SQL_ISOLATION_VALUES;
use self::readiness::ClientPortTracker;
use self::redirect_targets::RedirectTargets;
use self::redirects::FollowerRefusals;
pub(crate) use self::redirects::{BAD_REDIRECT, REDIRECT_LIMIT};
pub(crate) use self::relative_paths::possible_scripts;
pub(crate) use self::requests::InferredRules;
use self::requests::RequestProtocol;
pub(crate) use self::requests::{
    ERROR_IN_RESPONSE, RequestTransport, UNMATCHED_RESPONSE, propose_grpc_table,
};
pub(crate) use self::service_checks::is_kernel_path;
pub(crate) use self::service_mounts::MountLayout;
pub(crate) use self::services::{ClusterService, natural_sort_key};
pub(crate) use self::settings::ClusterFileSettings;
pub(crate) use self::span::ClusterFileDuration;
use super::trials::{RecentTrials, TrialRequest};
use super::{
    AdminRequestOutcome, ClientSetup, JoinMode, Leadership, Member, Membership, MembershipView,
    NodeCertificates, NodeFiles, NodeHosting, NodeInspection, NodePeers, NodeStatus, System,
    SystemFuture, WorkloadRequirements,
};
use crate::host::sandbox::launch::NodeCommandLine;
use crate::host::sandbox::user::is_scratch;
use crate::stores::client::StoreClient;
use crate::stores::protocols::{ProtocolSettings, TlsSettings};
use crate::stores::roles::NodeRole;
use crate::stores::stop::NodeStopPolicy;
use crate::support::codec;
use crate::support::parse::path::normalize;

/// Timeout for nodes to become ready; some databases copy their data first.
pub(crate) const START_TIMEOUT_MS: u64 = 60_000;

/// Timeout for adding or removing a member. It is long because some stores refuse such changes for
/// seconds after a partition, and must copy all their data to a new member.
const JOIN_TIMEOUT: Duration = Duration::from_secs(12);

/// Limits on the opening exchange of a further workload in a mixed run, if the client may not
/// implement that workload: its time, and its requests to each node.
const OPTIONAL_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);
const OPTIONAL_EXCHANGE_ROUNDS: usize = 2;

/// Timeout for the cluster file's `setup` command. The wait for a node to open its client port has
/// the same timeout. A store that is known to be slow gets extra time.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

/// A role, or one service, with everything that is needed to start its nodes.
struct OpenRole {
    role: NodeRole,
    /// The cluster file, with the role's fields applied.
    file: ClusterFile,
    image: Option<container::NodeImage>,
    service: Option<ClusterService>,
}

/// The [`System`] implementation for a cluster file.
pub(super) struct ClusterFileAdapter {
    settings: ClusterFileSettings,
    /// Node addresses of an existing cluster; empty if Squall starts the nodes.
    existing_nodes: Vec<ExistingNode>,
    /// Path of the program under test, which commands receive as `$PROGRAM`.
    program: Option<PathBuf>,
    /// An entry for each service, and for each role that has no services.
    roles: Vec<OpenRole>,
    /// The initial members, once they are known.
    founders: OnceLock<Vec<Member>>,
    /// The `PATH` for all commands.
    path: String,
    version: Option<String>,
    requests: Option<Arc<RequestProtocol>>,
    /// Created with the first client, when the certificates of `tls = true` exist.
    grpc_tls: OnceLock<Option<Arc<TlsSettings>>>,
    /// The settings of the built-in client; see [`ClusterFileAdapter::protocol_settings`].
    built_in: OnceLock<(Arc<ProtocolSettings>, Arc<ClusterFile>)>,
    prober: Arc<NodeProber>,
    leaders: LeaderTracker,
    client_ports: ClientPortTracker,
    trials: RecentTrials,
    redirect_targets: RedirectTargets,
    refusals: FollowerRefusals,
    newcomers: JoiningNodes,
    /// TLS certificates, created when the first node starts if TLS is enabled.
    certificates: OnceLock<Result<CertificateAuthority, String>>,
    /// The pool of client processes, created once the cluster's members are known.
    client_pool: OnceLock<Arc<ClientProcessPool>>,
    /// Log file for the client programs' error output.
    client_log: OnceLock<PathBuf>,
    /// The transactional workload that the clients run; `None` if they run no transactions.
    transaction_workload: OnceLock<Option<TransactionWorkloadKind>>,
    operation_timeout: OnceLock<std::time::Duration>,
}

impl ClusterFileAdapter {
    /// Returns the role of `member`. A spare node, a load balancer or a proxy counts as a node of the
    /// first role that serves clients.
    fn role_of(&self, member: &Member) -> &OpenRole {
        let own = self.roles.iter().find(|open| match &open.service {
            Some(service) => service.id == member.id,
            None => open.role.contains(&member.id),
        });
        own.or_else(|| self.roles.iter().find(|open| open.role.serves_clients))
            .expect("a valid cluster file has a role that serves clients")
    }

    fn members_for_clients(&self, members: &[Member]) -> Vec<Member> {
        members.iter().filter(|it| self.role_of(it).role.serves_clients).cloned().collect()
    }

    fn variables(&self, member: &Member, members: &[Member]) -> CommandVariables {
        let ClusterFileSettings { files, cluster, .. } = &self.settings;
        let variables = CommandVariables::new(member, members.len(), files)
            .with("PROMISES", cluster.current_guarantee_name());
        let variables = self.with_role_variables(variables, member, members);
        let variables = cluster.add_setting_variables(variables);
        let variables = cluster
            .table_list(false)
            .into_iter()
            .fold(variables, |all, list| all.with("TABLES", list));
        let variables = match &self.program {
            Some(program) => {
                variables.with(program_under_test::PROGRAM, program.display().to_string())
            }
            None => variables,
        };
        // The command of a node replaces this with the node's own directory.
        let variables = match CertificateAuthority::client_dir_of_run() {
            Some(dir) if cluster.tls => variables.with("TLS", dir.display().to_string()),
            _ => variables,
        };
        let Some(existing) = self.find_existing_node(&member.id) else { return variables };
        let all =
            self.existing_nodes.iter().map(|it| (it.entry == existing.entry, it.entry.clone()));
        self.with_list(variables, "PEERS", &Vec::from_iter(all))
            .with("NODE", existing.host.clone())
            .with("HOST", existing.host.clone())
            .with("IP", existing.address.ip().to_string())
            .with("PORT", existing.address.port().to_string())
            .inherit_environment()
    }

    /// Looks up a node of a cluster that Squall did not start. The name `n2` refers to the second
    /// address in the cluster file's `nodes` list.
    fn find_existing_node(&self, node_name: &str) -> Option<&ExistingNode> {
        let number: usize = node_name.strip_prefix('n')?.parse().ok()?;
        self.existing_nodes.get(number.checked_sub(1)?)
    }

    /// Returns the address at which clients reach `member`.
    fn client_address(&self, member: &Member) -> SocketAddr {
        let default = || {
            SocketAddr::from((member.address, self.role_of(member).file.client_port_of(&member.id)))
        };
        self.find_existing_node(&member.id).map_or_else(default, |existing| existing.address)
    }

    /// Returns a prefix that keeps this run's keys apart from other data in an existing cluster.
    /// Returns `None` if Squall starts the cluster itself, or if a built-in client chooses the
    /// names. The prefix contains the timestamp from the run directory's name.
    fn key_prefix(&self) -> Option<String> {
        if self.existing_nodes.is_empty() || self.settings.cluster.protocol().is_some() {
            return None;
        }
        let run = self.client_log.get().and_then(|log| log.parent()?.file_name()?.to_str());
        let time = run.and_then(|run| run.split('-').next()).unwrap_or("run");
        // Runs that start in the same second may come from different machines.
        static RUN_TOKEN: LazyLock<u32> = LazyLock::new(rand::random);
        Some(format!("squall-{time}-{:08x}-", *RUN_TOKEN))
    }

    /// Returns the shell variables, such as `$NODE`, for a command that runs against `member`
    /// alone.
    fn node_variables(&self, member: &Member) -> CommandVariables {
        let nodes = self.role_of(member).role.nodes.len().to_string();
        let members = self.founders.get().map_or(std::slice::from_ref(member), Vec::as_slice);
        self.variables(member, members).with("N", nodes)
    }

    /// Returns the variables of a request or a membership command, which must reach only `member`.
    /// In a file without roles, their `$PEERS` has no other node.
    fn request_variables(&self, member: &Member) -> CommandVariables {
        let variables = self.node_variables(member);
        let cluster = &self.settings.cluster;
        if cluster.has_roles() || cluster.describes_existing_cluster() {
            return variables;
        }
        let own = variables.expand(cluster.peers.as_deref().unwrap_or("$IP"));
        self.with_list(variables, "PEERS", &[(true, own)])
    }
}

impl System for ClusterFileAdapter {
    fn describe(&self) -> String {
        let name = self.settings.shown_name();
        self.settings.cluster.describe_with_settings(match &self.version {
            Some(version) => format!("{name} ({version})"),
            None => name.to_owned(),
        })
    }

    /// Returns the paths that the sandbox must not hide under its tmpfs mounts. They are the
    /// cluster file's directory, the program under test, the `PATH` directories, the container
    /// images and the sources of bind mounts.
    fn binaries(&self) -> Vec<PathBuf> {
        let path_dirs =
            std::env::split_paths(&self.path).filter(|dir| dir.is_dir() && !is_scratch(dir));
        let own = std::iter::once(self.settings.files.clone()).chain(self.program.clone());
        let image =
            self.roles.iter().flat_map(|open| &open.image).map(container::NodeImage::cache_dir);
        let sources = self.settings.bind_sources().into_iter().filter(|path| !is_scratch(path));
        // A program such as `../target/debug/store`.
        let above = self.settings.node_files().into_iter().map(|path| normalize(&path));
        let above = above.chain(self.settings.cluster.proto_files(&self.settings.files));
        let own = own.chain(above.filter(|path| !path.starts_with(&self.settings.files)));
        own.chain(path_dirs).chain(image).chain(sources).collect()
    }

    fn command(&self, member: &Member, peers: NodePeers<'_>, files: &NodeFiles) -> NodeCommandLine {
        if peers.entry.is_some() {
            self.allow_redirects_to(member);
        }
        self.node_command(member, peers, files)
    }

    fn status<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<NodeStatus>> {
        Box::pin(async move { Ok(self.check_readiness(member).await) })
    }

    fn client(&self, member: &Member, name: &str) -> Box<dyn StoreClient> {
        let client = self.client_without_key_prefix(member, name);
        match self.key_prefix() {
            Some(prefix) => Box::new(KeyPrefixingClient::new(client, &prefix)),
            None => client,
        }
    }

    fn leadership(&self) -> &dyn Leadership {
        self
    }

    fn membership(&self) -> &dyn Membership {
        self
    }

    fn certificates(&self) -> &dyn NodeCertificates {
        self
    }

    fn inspection(&self) -> &dyn NodeInspection {
        self
    }

    fn hosting(&self) -> &dyn NodeHosting {
        self
    }

    fn client_setup(&self) -> &dyn ClientSetup {
        self
    }
}

impl Leadership for ClusterFileAdapter {
    fn is_leader<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<Option<bool>>> {
        Box::pin(async move {
            let OpenRole { role, file, .. } = self.role_of(member);
            if role.has_groups {
                return Ok(Some(!self.leaders.groups(&member.id).is_empty()));
            }
            let Some(leader) = &file.leader else {
                // A node is known not to be the leader if it redirects or its client port never
                // opened.
                let serves_nobody = !self.serves_clients(member);
                let leads = self.leaders.is_leader(&member.id).filter(|leads| !leads);
                return Ok(if serves_nobody { Some(false) } else { leads });
            };
            Ok(Some(match self.leaders.is_leader(&member.id) {
                Some(leads) => leads,
                None => self.probe_member(member, leader).await.is_ok(),
            }))
        })
    }

    fn is_leader_now<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Result<Option<bool>>> {
        Box::pin(async move {
            let OpenRole { file, .. } = self.role_of(member);
            if let Some(command) = &file.leads {
                return Ok(Some(self.refresh_groups(member, command).await));
            }
            let Some(leader) = &file.leader else { return self.is_leader(member).await };
            let (probe, variables) = (NodeProbe::parse(leader), self.node_variables(member));
            let paths = (&*self.path, &*self.settings.files);
            let leads = probe_now(&probe, &variables, paths, READY_TIMEOUT).await.is_ok();
            self.leaders.record(&member.id, leads);
            Ok(Some(leads))
        })
    }

    fn led_groups<'a>(&'a self, member: &'a Member) -> SystemFuture<'a, Vec<String>> {
        Box::pin(async move {
            if self.role_of(member).role.has_groups {
                return self.leaders.groups(&member.id);
            }
            let leads = matches!(self.is_leader(member).await, Ok(Some(true)));
            Vec::from_iter(leads.then(String::new))
        })
    }
}

impl Membership for ClusterFileAdapter {
    fn standing<'a>(
        &'a self,
        member: &'a Member,
    ) -> SystemFuture<'a, Result<Option<MembershipView>>> {
        Box::pin(self.query_membership(member))
    }

    fn joining(&self) -> JoinMode {
        match self.settings.cluster.members {
            Some(_) => JoinMode::Announced,
            None => JoinMode::Started,
        }
    }

    fn join_bound(&self) -> Duration {
        self.settings.timeout_with_recovery_time(JOIN_TIMEOUT)
    }

    fn change_members<'a>(
        &'a self,
        leader: &'a Member,
        add: &'a [Member],
        remove: &'a [Member],
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        Box::pin(self.run_membership_change(leader, add, remove))
    }

    fn promote<'a>(
        &'a self,
        _leader: &'a Member,
        member: &'a Member,
    ) -> SystemFuture<'a, AdminRequestOutcome> {
        Box::pin(self.finish_join_if_ready(member))
    }
}

impl NodeCertificates for ClusterFileAdapter {
    fn certify(&self, member: &Member, has_expired: bool) -> Result<()> {
        self.certificate_authority()?.reissue(member, has_expired)
    }

    fn shown_certificate(&self, member: &Member) -> CertificateStatus {
        self.certificate_authority().map_or_else(
            |why| CertificateStatus::Nothing(format!("{why:#}")),
            |made| {
                made.check_handshake(member, self.role_of(member).file.client_port_of(&member.id))
            },
        )
    }
}

impl NodeInspection for ClusterFileAdapter {
    fn reported_version(&self) -> Option<String> {
        self.version.clone()
    }

    fn count_dropped_keys<'a>(
        &'a self,
        member: &'a Member,
    ) -> Option<SystemFuture<'a, Option<super::DroppedKeyCount>>> {
        let (settings, cluster) = self.protocol_settings()?;
        let endpoint = cluster.endpoint(&self.to_redirect_target(member));
        (settings.may_drop_keys() && self.serves_clients(member))
            .then(|| Box::pin(async move { endpoint.count_dropped_keys(settings).await }) as _)
    }
}

impl NodeHosting for ClusterFileAdapter {
    fn is_probing_port(&self, node: &str) -> bool {
        self.client_ports.is_probing(node)
    }

    fn check_program_ready<'a>(
        &'a self,
        member: &'a Member,
        program: &'a str,
    ) -> SystemFuture<'a, Result<(), String>> {
        Box::pin(self.probe_program(member, program))
    }

    fn check_health<'a>(
        &'a self,
        member: &'a Member,
    ) -> SystemFuture<'a, Option<Result<(), String>>> {
        Box::pin(self.run_health_check(member))
    }

    fn run_post_start<'a>(
        &'a self,
        member: &'a Member,
        timeout: Duration,
    ) -> SystemFuture<'a, Result<()>> {
        Box::pin(self.run_hooks(member, timeout))
    }

    fn port(&self) -> Option<u16> {
        self.roles.iter().find(|open| open.role.serves_clients).map(|open| open.file.port)
    }

    fn port_of(&self, member: &Member) -> Option<u16> {
        Some(self.role_of(member).file.client_port_of(&member.id)).filter(|port| *port != 0)
    }

    fn command_environment(&self, members: &[Member]) -> BTreeMap<String, String> {
        let serving = self.members_for_clients(members);
        let Some(first) = serving.first() else { return BTreeMap::new() };
        self.variables(first, members).environment(&self.path)
    }

    fn first_files(&self) -> Option<PathBuf> {
        self.roles.iter().find_map(|open| open.image.as_ref()).map(container::NodeImage::root_dir)
    }

    fn image_root(&self, member: &Member) -> Option<PathBuf> {
        self.role_of(member).image.as_ref().map(container::NodeImage::root_dir)
    }

    fn accepts_joiners<'a>(&'a self, first: &'a Member) -> SystemFuture<'a, bool> {
        Box::pin(self.serves_alone(first))
    }

    fn stop_policy(&self, member: &Member) -> NodeStopPolicy {
        let OpenRole { file, image, .. } = self.role_of(member);
        let of_image = || image.as_ref()?.config().stop_signal.clone()?.try_into().ok();
        NodeStopPolicy {
            signal: file.stop_signal.or_else(of_image).unwrap_or_default(),
            grace_period: file.stop_grace_period.map(|it| Duration::from_millis(it.as_ms())),
        }
    }

    fn advise_on_failed_start(&self, member: &Member, files: &NodeFiles) -> Option<String> {
        self.advise_on_relative_paths(member, &files.data)
    }
}

impl ClientSetup for ClusterFileAdapter {
    /// Runs `setup` and the opening exchange.
    fn begin<'a>(
        &'a self,
        members: &'a [Member],
        work: &'a WorkloadRequirements,
    ) -> SystemFuture<'a, Result<()>> {
        Box::pin(async move {
            let (all, members) = (members, &self.members_for_clients(members));
            let Some(first) = members.first() else { return Ok(()) };
            let timeout = self.settings.timeout_with_recovery_time(SETUP_TIMEOUT);
            if let Some(setup) = &self.settings.cluster.setup {
                let variables = self.variables(first, all);
                let shell = variables.shell(setup, &self.path, &self.settings.files);
                let done = probe::run_setup(setup, shell, timeout).await;
                if !done.map_err(|error| anyhow!("`setup`: {error}"))? {
                    (work.print_note)(
                        "warning: a background job of `setup` did not finish; if the store needs \
                         its work, end `setup` with `wait`",
                    );
                }
            }
            self.watch_leaders(all);
            self.wait_for_client_port(members, timeout).await?;
            members.iter().for_each(|member| self.allow_redirects_to(member));
            // Cannot fail: no client has been created yet.
            let _ = self.client_log.set(work.log.clone());
            let _ = self.transaction_workload.set(work.transactions);
            let _ = self.operation_timeout.set(work.operation_timeout);
            if !self.settings.cluster.has_client() {
                return self.wait_for_leader_probe().await;
            }
            Box::pin(self.set_up_servers(members, 2 * timeout)).await?;
            let exchange = OpeningExchange::first(self, members, work);
            let trial = Box::pin(exchange.run());
            if self.settings.cluster.client.is_none() {
                trial.await?;
                return self.wait_for_leader_probe().await;
            }
            // Start the client programs during the exchange: interpreters are slow to start, and
            // the exchange has to wait for the nodes anyway.
            let programs = self.client_process_pool(first);
            let stock = programs.start_spares(members, work.clients as usize);
            let (tried, stocked) = tokio::join!(trial, stock);
            tried?;
            // The exchange has taken some of the processes.
            let n_missing = (work.clients as usize).saturating_sub(programs.n_spares());
            let stocked = match stocked {
                Ok(()) => programs.start_spares(members, n_missing).await,
                failed => failed,
            };
            stocked.map_err(|error| anyhow!("the client program failed: {error}"))?;
            programs.keep_spares(work.spare_clients as usize);
            self.wait_for_leader_probe().await
        })
    }

    fn try_more<'a>(
        &'a self,
        members: &'a [Member],
        work: &'a WorkloadRequirements,
    ) -> SystemFuture<'a, Result<()>> {
        Box::pin(async move {
            let members = &self.members_for_clients(members);
            let exchange = OpeningExchange::first(self, members, work);
            let is_declared = work.is_named || !work.declared_operations.is_empty();
            if self.settings.cluster.protocol().is_some() || is_declared {
                // The client is known to have the workload, so a slow store is waited for.
                Box::pin(exchange.for_further_workload(usize::MAX).run()).await?;
            } else {
                let exchange = exchange.for_further_workload(OPTIONAL_EXCHANGE_ROUNDS);
                let tried =
                    tokio::time::timeout(OPTIONAL_EXCHANGE_TIMEOUT, Box::pin(exchange.run()));
                tried.await.unwrap_or_else(|_| Err(anyhow!("no node served it within 2 s")))?;
            }
            let Some(first) = members.first().filter(|_| self.settings.cluster.client.is_some())
            else {
                return Ok(());
            };
            // Start one extra client program, as the exchange may have killed one.
            let stocked = self
                .client_process_pool(first)
                .start_spares(members, work.clients as usize + 1)
                .await;
            stocked.map_err(|error| anyhow!("the client program failed: {error}"))
        })
    }

    fn probe_for_surprises<'a>(
        &'a self,
        members: &'a [Member],
    ) -> SystemFuture<'a, Option<String>> {
        Box::pin(async move {
            let (settings, cluster) = self.protocol_settings()?;
            for member in self.members_for_clients(members) {
                let endpoint = cluster.endpoint(&self.to_redirect_target(&member));
                let Some(is_ignored) = endpoint.ignores_watch(settings).await else { continue };
                return is_ignored.then(|| format!(
                    "`WATCH` had no effect on {}: `EXEC` ran although another connection had changed the key; compare-and-set and bank transfers rely on it",
                    member.id
                ));
            }
            None
        })
    }

    fn announce_inferred_rules(&self, print_note: fn(&str)) -> Option<serde_json::Value> {
        let rules = self.requests.as_ref()?.rules();
        if rules.inferred.is_empty() || rules.inferred == self.settings.cluster.inferred_rules {
            return None;
        }
        rules.inferred.announcement(rules.transport).iter().for_each(|line| print_note(line));
        Some(codec::to_value(&rules.inferred))
    }

    fn recent_trials(&self) -> Vec<TrialRequest> {
        self.trials.to_vec()
    }

    fn serves_clients(&self, member: &Member) -> bool {
        self.role_of(member).role.serves_clients
            && !self.client_ports.is_ready_without_port(&member.id)
    }

    fn serves_listings(&self) -> Result<bool, String> {
        let is_declared = self.settings.cluster.lists_keys();
        let missing = self.protocol_settings().and_then(|(it, _)| it.missing_listings());
        missing.filter(|_| is_declared).map_or(Ok(is_declared), Err)
    }

    fn n_spare_clients(&self) -> Option<usize> {
        self.client_pool.get().map(|pool| pool.n_spares())
    }

    fn key_as_sent(&self, key: &str) -> String {
        self.requests.as_ref().map_or_else(|| key.to_owned(), |it| it.key_text(key))
    }
}

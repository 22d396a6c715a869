//! The plan's settings for a database that a cluster file describes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};

use anyhow::{Context, Result, anyhow};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::WorkloadSettings;
use squall_checker::model::RegisterGuarantees;
use squall_nemeses::{Capability, FaultInfo};
use squall_workloads::{ClientFunction, TransactionWorkloadKind, WorkloadKind};

use super::format::{ClusterFile, referenced_files};
use super::guarantee::{REGISTER, StoreGuarantee};
use super::relative_paths::foreground_command;
use super::requests::RequestProtocol;
use super::server_setup::NAME_THE_GUARANTEE;
use super::setting_guarantee::STRICT_SERIALIZABLE;

use crate::host::image;
use crate::stores::identity::DEFAULT_FILE;
use crate::stores::program::TestedProgram;
use crate::stores::roles::NodeRole;
use crate::stores::spec::{NodeSetup, StoreSpec, WorkloadPromise};
use crate::stores::{OwnCommands, OwnFaults, StoreProgram, System, SystemSettings, find_program};
use crate::support::hash::sha256;

/// File stem of the default cluster file, `squall.toml`.
const DEFAULT_STEM: &str = "squall";

/// Default rate limit, in operations per second, when testing a cluster that Squall did not start.
const DEFAULT_EXTERNAL_RATE: u32 = 100;

/// The same for a built-in client, which shares the rate among up to twelve workloads.
const DEFAULT_BUILT_IN_EXTERNAL_RATE: u32 = 500;

/// The settings of a database that is described by a cluster file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Settings")]
pub struct ClusterFileSettings {
    /// The name of the cluster file, without its extension.
    pub name: String,
    /// Number of nodes in the cluster.
    pub nodes: u32,
    /// The directory of the cluster file, available to commands as `$FILES`.
    pub files: PathBuf,
    /// The contents of the cluster file.
    pub cluster: ClusterFile,
    /// The SHA-256 hash of each program and script that the cluster file's commands refer to.
    #[serde(default)]
    pub programs: std::collections::BTreeMap<PathBuf, String>,
}

impl ClusterFileSettings {
    /// Number of nodes if neither `--nodes` nor the cluster file sets it.
    pub(crate) const DEFAULT_NODES: u32 = 3;

    pub(super) const NODES_MAX: u32 = 100;

    /// Parses `text`, the contents of the cluster file at `path`.
    ///
    /// # Errors
    /// A one-line message with the location and the invalid value.
    pub fn read(path: &Path, text: &str, nodes: u32) -> Result<ClusterFileSettings, String> {
        let mut cluster = ClusterFile::from_toml(text)?;
        cluster.move_credentials_to_memory();
        let path = std::path::absolute(path).map_err(|error| error.to_string())?;
        let files = path.parent().unwrap_or(Path::new("/")).to_owned();
        RequestProtocol::from_cluster_file(&cluster, &files)?;
        let name = system_name(&path);
        let find = |word: &str| find_program(word);
        let nodes = if cluster.describes_existing_cluster() {
            u32::try_from(cluster.nodes.len()).unwrap_or(u32::MAX)
        } else if cluster.single_server_reason(&files).is_some() {
            1
        } else {
            cluster.n_nodes_in_roles().unwrap_or(nodes)
        };
        let mut lines = cluster.host_start_commands();
        lines.extend(cluster.feed_command().cloned().into_iter().chain(cluster.request_commands()));
        lines.extend(cluster.driver_lines());
        lines.extend(cluster.role_files().into_iter().filter_map(|(_, file)| file.init));
        let programs = lines.iter().flat_map(|line| referenced_files(line, &files, find));
        let hashed = |path: PathBuf| Some((path.clone(), sha256(&path).ok()?));
        let programs = programs.filter_map(hashed).collect();
        let mut settings = ClusterFileSettings { name, nodes, programs, files, cluster };
        let own = settings.configured_program().ok().flatten();
        settings.programs.extend(own.and_then(hashed));
        Ok(settings)
    }

    /// Returns the files in the cluster file's directory that the nodes are started from.
    pub(crate) fn node_files(&self) -> Vec<PathBuf> {
        let lines =
            self.cluster.host_start_commands().into_iter().chain(self.cluster.program.clone());
        let files = lines.flat_map(|line| referenced_files(&line, &self.files, |_| None));
        files.filter(|path| path.starts_with(&self.files)).collect()
    }

    /// Returns the name of the system under test, derived from the path of its cluster file. The
    /// file is not read.
    pub(crate) fn system_name_for_path(path: &Path) -> String {
        std::path::absolute(path).map_or_else(|_| String::new(), |path| system_name(&path))
    }

    /// Returns the name that runs and failures show. Only the directories of runs have the name of
    /// a default file's folder.
    pub(super) fn shown_name(&self) -> &str {
        let has_own_file = self.files.join(format!("{}.toml", self.name)).is_file();
        if self.files.ends_with(&self.name) && !has_own_file { DEFAULT_FILE } else { &self.name }
    }

    /// Returns the path of the cluster file that these settings came from, or `None` if it no
    /// longer exists.
    pub(crate) fn cluster_file_path(&self) -> Option<PathBuf> {
        let names = [self.name.as_str(), DEFAULT_STEM].map(|stem| format!("{stem}.toml"));
        let mut files = names.into_iter().map(|name| self.files.join(name));
        files.find(|file| file.is_file() && system_name(file) == self.name)
    }
}

impl ClusterFile {
    /// Returns the files that any command names, for a cluster file in `dir`.
    pub(crate) fn command_files(&self, dir: &Path) -> Vec<PathBuf> {
        self.command_files_and_programs(dir, |_| None)
    }

    /// Like [`ClusterFile::command_files`], with each command's program if `find` locates it.
    pub(crate) fn command_files_and_programs(
        &self,
        dir: &Path,
        find: fn(&str) -> Option<PathBuf>,
    ) -> Vec<PathBuf> {
        let files = |(_, line): (String, &mut String)| referenced_files(line, dir, find);
        let mut all = Vec::from_iter(self.clone().templates_mut().into_iter().flat_map(files));
        all.extend(self.proto_files(dir));
        all
    }
}

/// Derives a system's name from the absolute path of its cluster file.
fn system_name(path: &Path) -> String {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    // The default file name identifies nothing, so use the directory's name.
    match path.parent().and_then(Path::file_name) {
        Some(dir) if stem == DEFAULT_STEM => dir.to_string_lossy().into_owned(),
        _ => stem,
    }
}

/// Interns `text` as a static string. This leaks one string per distinct cluster file name.
pub(super) fn intern(text: &str) -> &'static str {
    static INTERNED: OnceLock<Mutex<BTreeSet<&'static str>>> = OnceLock::new();
    let mut kept =
        INTERNED.get_or_init(Mutex::default).lock().expect("no holder of this lock panics");
    if let Some(known) = kept.get(text) {
        return known;
    }
    let text: &'static str = Box::leak(text.to_owned().into_boxed_str());
    kept.insert(text);
    text
}

impl SystemSettings for ClusterFileSettings {
    fn name(&self) -> &'static str {
        intern(&self.name)
    }

    fn n_nodes(&self) -> u32 {
        self.nodes
    }

    fn port(&self) -> u16 {
        self.serving_files().next().map_or(0, |file| file.port)
    }

    fn validate(&self) -> Result<(), String> {
        if !(1..=Self::NODES_MAX).contains(&self.nodes) {
            return Err(format!(
                "--nodes {}: the number of nodes must be between 1 and 100",
                self.nodes
            ));
        }
        self.cluster.validate()?;
        self.cluster.validate_habits(self.nodes)?;
        if self.nodes > 1 && self.cluster.assumes_single_primary() {
            return Err(format!(
                "cannot infer what an isolation level guarantees across {} nodes; \
                 {NAME_THE_GUARANTEE}",
                self.nodes
            ));
        }
        match self.cluster.n_nodes_in_roles().filter(|count| *count != self.nodes) {
            Some(count) => Err(format!(
                "the roles have {count} nodes, not {}; resize a role with `--nodes ROLE=COUNT`",
                self.nodes
            )),
            None => Ok(()),
        }
    }

    fn unsupported_fault_reason(&self, fault: &FaultInfo) -> Option<String> {
        let is_listed = self.cluster.is_disclaimed(fault.name);
        is_listed.then(|| "the cluster file lists this fault as not tolerated (`disclaims`)".into())
    }

    fn open(&self, _latency_ms: u64, program: Option<&TestedProgram>) -> Result<Box<dyn System>> {
        Ok(Box::new(self.build_system_under_test(program)?))
    }

    fn spec(&self) -> StoreSpec {
        self.describe_store()
    }

    fn node_setup(&self) -> NodeSetup {
        self.describe_node_setup()
    }

    fn own_faults(&self) -> &dyn OwnFaults {
        &self.cluster
    }

    fn own_commands(&self) -> &dyn OwnCommands {
        self
    }

    fn capabilities(&self) -> Vec<Capability> {
        let of_roles = self.cluster.role.values().flat_map(|role| [&role.leader, &role.leads]);
        let mut commands = of_roles.chain([&self.cluster.leader, &self.cluster.leads]);
        let leader = commands.any(Option::is_some).then_some(Capability::Leader);
        if self.cluster.describes_existing_cluster() {
            let own = [
                ("kill", Capability::Kill),
                ("kill", Capability::Restart),
                ("pause", Capability::Pause),
            ];
            let own = own.into_iter().filter(|(kind, _)| self.cluster.has_host_fault(kind));
            return own.map(|it| it.1).chain(leader).collect();
        }
        let members = self.cluster.members.as_ref();
        let members = members.map_or(&[][..], |_| &[Capability::Membership, Capability::Grow]);
        [Capability::Kill, Capability::Pause, Capability::Restart]
            .into_iter()
            .chain(leader)
            .chain(members.iter().copied())
            .chain(self.cluster.tls.then_some(Capability::Certificates))
            .collect()
    }

    fn promise_for(&self, workload: &str) -> WorkloadPromise {
        let guarantee = self.cluster.current_guarantee(workload);
        WorkloadPromise {
            is_claimed: guarantee.has_guarantee_for(workload),
            is_omitted: guarantee.guarantee_for(workload).is_none(),
            is_listed: matches!(&self.cluster.promises, StoreGuarantee::Each(each) if each.contains_key(workload)),
            isolation_level: self.isolation_level_for(workload),
            settings: self.workload_settings(workload),
        }
    }

    fn claims_to_survive(&self, kind: &str) -> bool {
        self.cluster.claims_to_survive(kind)
    }
}

impl StoreProgram for ClusterFileSettings {
    fn program_names(&self) -> Vec<String> {
        self.node_program_names()
    }

    fn default_program(&self) -> Result<(PathBuf, String)> {
        if let Some(image) = self.cluster.images().first() {
            let unpacked = image::open_image(image, &self.files)?;
            return Ok((unpacked.dir, unpacked.image.name));
        }
        if let Some(own) = self.configured_program().map_err(|why| anyhow!(why))? {
            return Ok((own, String::new()));
        }
        let mut lines = self.cluster.host_start_commands();
        let clients =
            self.cluster.client.clone().into_iter().chain(self.cluster.request_commands());
        lines.extend(
            clients
                .chain(self.cluster.driver_lines())
                .filter(|_| self.cluster.describes_existing_cluster()),
        );
        // A node's command ends with the program that stays in the foreground.
        let serving = lines.iter().filter(|_| !self.cluster.describes_existing_cluster()).take(1);
        let serving = serving.flat_map(|line| foreground_command(line)).map(str::to_owned);
        let lines = Vec::from_iter(serving.chain(lines.iter().cloned()));
        let first =
            lines.iter().flat_map(|line| referenced_files(line, &self.files, find_program)).next();
        let path = first
            .context("cannot identify the program under test from the cluster file's commands")?;
        Ok((path, String::new()))
    }

    fn parse_version(&self, output: &str) -> Result<String> {
        Ok(output.lines().next().unwrap_or_default().chars().take(80).collect())
    }
}

impl ClusterFileSettings {
    pub(super) fn supported_operations(&self) -> &'static [ClientFunction] {
        match self.cluster.request_table().map(|table| table.cas.is_some()) {
            Some(true) => &[ClientFunction::Read, ClientFunction::Write, ClientFunction::Cas],
            Some(false) => &[ClientFunction::Read, ClientFunction::Write],
            None => &ClientFunction::ALL,
        }
    }

    pub(super) fn check_transaction_support(&self) -> Result<(), String> {
        match self.cluster.request_transport() {
            Some(transport) => Err(format!(
                "`[{}]` requests cannot express a transaction; set `client` to a client program \
                 instead",
                transport.name()
            )),
            None => self.cluster.check_protocol_has("list-append"),
        }
    }

    pub(super) fn check_queue_and_lock_support(&self) -> Result<(), String> {
        match self.cluster.request_transport() {
            Some(transport) => Err(format!(
                "`[{}]` supports only registers; set `client` to a client program instead",
                transport.name()
            )),
            None => self.cluster.check_protocol_has("queue"),
        }
    }

    pub(super) fn register_guarantees(&self) -> Option<RegisterGuarantees> {
        self.cluster.current_guarantee(REGISTER).model_of(REGISTER)?.register_guarantees()
    }

    fn workload_settings(&self, workload: &str) -> WorkloadSettings {
        let model = self.cluster.current_guarantee(workload).model_of(workload);
        let lease = self.cluster.lease.filter(|_| workload == TransactionWorkloadKind::Lock.name());
        WorkloadSettings {
            model: model.map(|model| model.name().into()),
            lease_ms: lease.and_then(|lease| lease.as_ms().try_into().ok()),
            ..WorkloadSettings::default()
        }
    }

    fn isolation_level_for(&self, workload: &str) -> Option<String> {
        if self.cluster.has_linearizable_transactions(workload) {
            return Some(STRICT_SERIALIZABLE.into());
        }
        self.cluster.current_guarantee(workload).isolation_level_for(workload).map(str::to_owned)
    }

    pub(super) fn declared_workloads(&self) -> Vec<&str> {
        if self.cluster.protocol().is_some() {
            return self.cluster.protocol_workloads();
        }
        let mut default = vec![WorkloadKind::Register.name()];
        default
            .extend(self.cluster.reads_ranges().then(|| TransactionWorkloadKind::LongFork.name()));
        self.cluster.promises.workloads_in_table().unwrap_or(default)
    }

    /// Returns whether a healthy node may refuse client requests. That is possible in four cases:
    /// - The store has a leader.
    /// - It has a table of requests, to which a node may respond with a redirect or a refusal.
    /// - It has a built-in client and several nodes, of which some may be replicas.
    /// - It has a `ready` command, which a node may pass without serving clients.
    pub(super) fn followers_may_refuse_requests(&self, roles: &[(NodeRole, ClusterFile)]) -> bool {
        roles.iter().any(|(role, file)| {
            let has_replicas = file.protocol().is_some() && self.nodes > 1;
            role.serves_clients
                && (role.has_leader
                    || has_replicas
                    || file.request_transport().is_some()
                    || file.ready.is_some())
        })
    }

    pub(super) fn ops_per_second_max(&self) -> Option<u32> {
        let is_built_in = self.cluster.protocol().is_some();
        let default =
            if is_built_in { DEFAULT_BUILT_IN_EXTERNAL_RATE } else { DEFAULT_EXTERNAL_RATE };
        let is_limited = self.cluster.describes_existing_cluster() && self.cluster.has_client();
        is_limited.then(|| self.cluster.rate.unwrap_or(default))
    }
}

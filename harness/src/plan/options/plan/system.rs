//! Builds the settings of the system under test from the command-line options.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use squall_nemeses::Topology;

use super::PlanArgs;
use super::cluster_file::{
    default_system, is_cluster_file, read_cluster_file, reject_connection_string,
};
use super::nodes::PeerKnowledge;
use crate::plan::options::run_options::RunOptions;
use crate::stores::cluster_file::{ClusterFile, ClusterFileSettings};
use crate::stores::{SYSTEMS, SystemPlan, etcd, quorum, raft};
use crate::support::console::stdout;
use crate::support::exit::usage;
use crate::support::parse::database;
use crate::support::spelling::{did_you_mean, suggest_or_list};

impl PlanArgs {
    /// Returns the system named on the command line, else ./squall.toml if it exists, else
    /// `quorum`.
    pub(crate) fn system_name(&self) -> &str {
        self.system.as_deref().unwrap_or(default_system())
    }

    /// Reads the cluster file, or returns `None` for a built-in system.
    pub(crate) fn read_cluster_file(&self) -> Result<Option<ClusterFileSettings>> {
        reject_connection_string(self.system_name())?;
        let name = Some(self.system_name()).filter(|name| is_cluster_file(name));
        name.map(|name| read_cluster_file(Path::new(name))).transpose()
    }

    /// Builds the system from `file`, which [`PlanArgs::read_cluster_file`] returned.
    pub(super) fn system_plan(
        &self,
        file: Option<ClusterFileSettings>,
        topology: Option<&Topology>,
        peers: PeerKnowledge,
    ) -> Result<SystemPlan> {
        self.check_node_counts(file.is_some())?;
        let bug = self.bug.as_deref().map(str::parse).transpose();
        let bug = bug.map_err(|why| usage(format!("--bug: {why}"), ""))?;
        let nodes = |default| self.topology.node_count(topology, self.total_nodes(), default);
        let mut system = match (self.system_name(), file) {
            (_, Some(mut file)) => {
                self.resize_cluster(&mut file, topology)?;
                self.reject_flags_of_other_systems("a cluster file")?;
                file.warnings(peers == PeerKnowledge::Related)
                    .for_each(|warning| stdout::print_note_once(&warning));
                SystemPlan::ClusterFile(Box::new(file))
            }
            ("quorum", None) => {
                self.reject_flags_of_other_systems("quorum")?;
                let nodes = nodes(quorum::default_nodes())?;
                let n = self.n.unwrap_or_else(|| quorum::default_replicas(nodes));
                SystemPlan::Quorum(quorum::QuorumSettings {
                    nodes,
                    n,
                    r: self.r.unwrap_or_else(|| quorum::default_quorum(n)),
                    w: self.w.unwrap_or_else(|| quorum::default_quorum(n)),
                    write_back: !self.no_write_back,
                    versions: self.versions.unwrap_or_default(),
                    clock_offset_ms: self.clock_offset.iter().cloned().collect::<BTreeMap<_, _>>(),
                    domains: self.topology.failure_domain_by_node(topology)?,
                    extras: self.extras.clone(),
                    bug,
                })
            }
            ("raft", None) => {
                self.reject_flags_of_other_systems("raft")?;
                let default = raft::RaftSettings::default();
                SystemPlan::Raft(raft::RaftSettings {
                    nodes: nodes(default.nodes)?,
                    reads: self.read_mode.unwrap_or(default.reads),
                    snapshot_every: self.snapshot_every.unwrap_or(default.snapshot_every),
                    bug,
                })
            }
            ("etcd", None) => {
                self.reject_flags_of_other_systems("etcd")?;
                SystemPlan::Etcd(etcd::EtcdSettings {
                    nodes: nodes(etcd::EtcdSettings::default().nodes)?,
                    serializable: self.serializable,
                })
            }
            (other, None) => {
                let known: Vec<&str> = SYSTEMS.iter().map(|system| system.name).collect();
                let file = format!("{other}.toml");
                let advice = match Path::new(&file).is_file() {
                    true => did_you_mean(&file),
                    false => suggest_or_list(other, &known),
                };
                return Err(usage(
                    format!("unknown system `{other}`{advice}"),
                    database::unknown_system_hint(other),
                ));
            }
        };
        if self.deletes.is_some_and(|percent| percent > 0) && !system.spec().supports_deletes {
            return Err(inapplicable("--deletes", system.name_without_deletes()));
        }
        self.choose_settings(&mut system)?;
        system.validate().map_err(|error| usage(error, ""))?;
        Ok(system)
    }

    /// Checks options from the `[usual]` table of `file`.
    pub(crate) fn check_for_cluster_file(&self, file: &ClusterFile) -> Result<(), String> {
        self.reject_flags_of_other_systems("a cluster file").map_err(|error| error.to_string())?;
        let mut file = file.clone();
        self.set.iter().try_for_each(|(name, value)| file.allow_client_setting(name, value))?;
        let settings = &file.settings;
        self.set.iter().try_for_each(|(name, value)| settings.check_value(name, value))?;
        // These three give way to the table's other fields.
        let rest = PlanArgs { faults: None, workload: None, nodes: Vec::new(), ..self.clone() };
        rest.contradiction().map_or(Ok(()), |why| Err(format!("{why}; remove one of them")))
    }

    /// Rejects the options of built-in systems other than `system`.
    fn reject_flags_of_other_systems(&self, system: &str) -> Result<()> {
        let options = RunOptions { test: self.clone(), ..RunOptions::default() };
        options.flag_of_other_system(system).map_or(Ok(()), |flag| Err(inapplicable(&flag, system)))
    }
}

fn inapplicable(flag: &str, system: &str) -> anyhow::Error {
    let hint = "see the section \"Built-in systems\" of `squall run --help-all`";
    usage(format!("{flag} does not apply to {system}"), hint)
}

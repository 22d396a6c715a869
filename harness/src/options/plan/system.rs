//! Builds the settings of the system under test from the command-line options.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use squall_nemeses::Topology;

use super::PlanArgs;
use super::cluster_file::{USUAL_FILE, USUAL_NODES, is_cluster_file, read_cluster_file};
use crate::exit::usage;
use crate::parse::database;
use crate::systems::{SYSTEMS, SystemPlan, etcd, quorum, raft};

impl PlanArgs {
    /// Returns the system named on the command line, else ./squall.toml if it exists, else
    /// `quorum`.
    pub(crate) fn system_name(&self) -> &str {
        let beside = Path::new(USUAL_FILE).is_file().then_some(USUAL_FILE);
        self.system.as_deref().or(beside).unwrap_or("quorum")
    }

    pub(super) fn system_plan(&self, topology: Option<&Topology>) -> Result<SystemPlan> {
        let nodes = |usual| self.topology.nodes(topology, self.nodes, usual);
        let system = match self.system_name() {
            name if is_cluster_file(name) => {
                let mut own = [self.of_quorum(), self.of_raft(), self.of_etcd()].concat();
                own.push(("--bug", self.bug.is_some()));
                let mut system = read_cluster_file(Path::new(name), nodes(USUAL_NODES)?)?;
                if let SystemPlan::ClusterFile(settings) = &mut system {
                    let usual = &settings.cluster.usual;
                    if let Some(faults) = &usual.faults {
                        self.usual_faults.get_or_init(|| faults.clone());
                    }
                    settings.nodes = usual.nodes.map_or(Ok(settings.nodes), nodes)?;
                }
                // A client program may implement `delete`, so allow `--deletes`.
                let has_program = matches!(&system, SystemPlan::ClusterFile(settings) if settings.cluster.http.is_none());
                own.retain(|(flag, _)| *flag != "--deletes" || !has_program);
                self.refuse("a cluster file", &own)?;
                system
            }
            "quorum" => {
                self.refuse("quorum", &[self.of_raft(), self.of_etcd()].concat())?;
                let nodes = nodes(quorum::usual_nodes())?;
                let n = self.n.unwrap_or_else(|| quorum::usual_n(nodes));
                SystemPlan::Quorum(quorum::Settings {
                    nodes,
                    n,
                    r: self.r.unwrap_or_else(|| quorum::usual_quorum(n)),
                    w: self.w.unwrap_or_else(|| quorum::usual_quorum(n)),
                    write_back: !self.no_write_back,
                    versions: self.versions.unwrap_or_default(),
                    clock_offset_ms: self.clock_offset.iter().cloned().collect::<BTreeMap<_, _>>(),
                    domains: self.topology.placed(topology)?,
                    extras: self.extras.clone(),
                    bug: self.bug,
                })
            }
            "raft" => {
                self.refuse("raft", &[self.of_quorum(), self.of_etcd()].concat())?;
                let usual = raft::Settings::default();
                SystemPlan::Raft(raft::Settings {
                    nodes: nodes(usual.nodes)?,
                    reads: self.read_mode.unwrap_or(usual.reads),
                    snapshot_every: self.snapshot_every.unwrap_or(usual.snapshot_every),
                    bug: self.bug,
                })
            }
            "etcd" => {
                let bug = vec![("--bug", self.bug.is_some())];
                self.refuse("etcd", &[self.of_quorum(), self.of_raft(), bug].concat())?;
                SystemPlan::Etcd(etcd::Settings {
                    nodes: nodes(etcd::Settings::default().nodes)?,
                    serializable: self.serializable,
                })
            }
            other => {
                let known: Vec<&str> = SYSTEMS.iter().map(|system| system.name).collect();
                return Err(usage(
                    format!("unknown system `{other}`; choose one of {}", known.join(", ")),
                    database::hint(other),
                ));
            }
        };
        system.validate().map_err(|error| usage(error, ""))?;
        if system.settings().is_elsewhere() && self.nodes.is_some_and(|n| n != system.nodes()) {
            let what = "--nodes cannot change the size of a running cluster, whose nodes are listed in \
                 the cluster file";
            return Err(usage(what, ""));
        }
        Ok(system)
    }

    /// Returns the flags specific to the `quorum` store, each with whether it was given.
    fn of_quorum(&self) -> Vec<(&'static str, bool)> {
        let extras = self.extras.names().map(|name| (name, true));
        let own = [
            ("--n", self.n.is_some()),
            ("--r", self.r.is_some()),
            ("--w", self.w.is_some()),
            ("--no-write-back", self.no_write_back),
            ("--versions", self.versions.is_some()),
            ("--clock-offset", !self.clock_offset.is_empty()),
            ("--deletes", self.deletes > 0),
            ("--placement", self.topology.has_placement()),
        ];
        own.into_iter().chain(extras).collect()
    }

    fn of_raft(&self) -> Vec<(&'static str, bool)> {
        vec![
            ("--read-mode", self.read_mode.is_some()),
            ("--snapshot-every", self.snapshot_every.is_some()),
        ]
    }

    fn of_etcd(&self) -> Vec<(&'static str, bool)> {
        vec![("--serializable", self.serializable)]
    }

    fn refuse(&self, system: &str, flags: &[(&str, bool)]) -> Result<()> {
        match flags.iter().find(|(_, given)| *given) {
            Some((flag, _)) => Err(usage(
                format!("{flag} does not apply to {system}"),
                "see the \"System\" section of `squall run --help`",
            )),
            None => Ok(()),
        }
    }
}

//! The settings of a system, as they stand in a plan, and all that a plan must know of them.

use std::path::PathBuf;

use anyhow::Result;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use squall_checker::history::mark::REPLICAS_REFUSE;
use squall_checker::siblings::{READS, READS_ARE_SETS, WRITES_REPLACE};
use squall_nemeses::disk::Rules;
use squall_nemeses::{Capability, FaultInfo, Mechanism};
use squall_workloads::Function;

use super::program::{self, Program};
use super::rhythm::Rhythm;
use super::{System, cluster_file, etcd, quorum, raft};
use crate::client::Bind;

/// What each system says of its settings. A new system implements this, and has one line in
/// [`SystemPlan`].
pub(crate) trait SystemSettings {
    /// The name under which the system is run.
    fn name(&self) -> &'static str;

    /// Number of members.
    fn nodes(&self) -> u32;

    /// The port on which every node serves clients.
    fn port(&self) -> u16;

    /// Checks what the types cannot: quorums that fit, names that exist.
    ///
    /// # Errors
    /// One sentence with the values at fault.
    fn validate(&self) -> Result<(), String>;

    /// What faults may rely on; a property of the system, not of this machine.
    fn capabilities(&self) -> Vec<Capability>;

    /// What its clients can ask.
    fn functions(&self) -> &'static [Function];

    /// Whether its clients can do transactions.
    ///
    /// # Errors
    /// One sentence that says why they cannot.
    fn transactions(&self) -> Result<(), String> {
        Err(format!("`{}` does not support transactions", self.name()))
    }

    /// Whether its clients can use queues and locks.
    ///
    /// # Errors
    /// One sentence that says why they cannot.
    fn queues_and_locks(&self) -> Result<(), String> {
        Err(format!(
            "the built-in client for `{}` does not support this workload; use a cluster file with \
             a client program",
            self.name()
        ))
    }

    /// The isolation level that it promises for transactions, where that is known.
    fn promises(&self) -> Option<String> {
        None
    }

    /// The same for one workload.
    fn promises_of(&self, _workload: &str) -> Option<String> {
        self.promises()
    }

    /// Whether it promises anything of what clients do there. If not, nothing that they see breaks a
    /// promise.
    fn promises_anything_of(&self, _workload: &str) -> bool {
        true
    }

    /// The workloads that somebody has declared; `None` where its functions say what it can do.
    fn declared_workloads(&self) -> Option<Vec<&str>> {
        None
    }

    /// Whether keys can be deleted.
    fn has_deletes(&self) -> bool {
        false
    }

    /// What the history's header says of the objects of a workload, beside its name.
    fn says_of_objects(&self, _workload: &str) -> Map<String, Value> {
        Map::new()
    }

    /// How far apart the faults of a storm are at the least, where a packet takes up to `latency_ms`
    /// from node to node. Two elections fit into it, or two attempts at an operation without them:
    /// faults that follow each other just as a cluster settles find more than the same faults apart.
    fn settles_in_ms(&self, latency_ms: u64) -> u64;

    /// How long it needs to be itself again after a fault, if somebody has measured that.
    fn rhythm(&self) -> Option<Rhythm> {
        None
    }

    /// The system, ready to be started where a packet takes up to `latency_ms` from node to node,
    /// from this program or its usual one.
    ///
    /// # Errors
    /// When its binary is not on this machine; says how to get it.
    fn open(&self, latency_ms: u64, program: Option<&Program>) -> Result<Box<dyn System>>;

    /// Names by which its program may be known in a published release, the likeliest first.
    fn program_names(&self) -> Vec<String> {
        vec![self.name().to_owned()]
    }

    /// The program that its nodes run where the user names none, and its version.
    ///
    /// # Errors
    /// When it is not on this machine; says how to get it.
    fn usual_program(&self) -> Result<(PathBuf, String)> {
        program::this_program()
    }

    /// The version in what a program says to `--version`.
    ///
    /// # Errors
    /// If it is a program of another system, or too old.
    fn version_in(&self, said: &str) -> Result<String> {
        program::squall_version_in(said)
    }

    /// Whether nodes that were upgraded one by one from a version to another may go back, as the
    /// store's own documents say.
    ///
    /// # Errors
    /// If the two versions do not run together.
    fn upgrades(&self, _from: &str, _to: &str) -> Result<bool, String> {
        Ok(true)
    }

    /// What it relies on where something is to become durable.
    fn disk_rules(&self) -> Rules {
        Rules::PosixStrict
    }

    /// Why a fault is outside of what the system, with these settings, claims to survive.
    fn disclaims(&self, _fault: Mechanism) -> Option<&'static str> {
        None
    }

    /// The same for one kind of fault; a system may disclaim some of a mechanism's.
    fn disclaims_kind(&self, fault: &FaultInfo) -> Option<String> {
        self.disclaims(fault.mechanism).map(str::to_owned)
    }

    /// Whether a cluster file describes it.
    fn is_described(&self) -> bool {
        false
    }

    /// Whether it runs already, so that Squall starts nothing.
    fn is_elsewhere(&self) -> bool {
        false
    }

    /// Most operations per second that it may be asked, where it belongs to somebody.
    fn rate_max(&self) -> Option<u32> {
        None
    }

    /// Kinds of faults that it brings along.
    fn own_kinds(&self) -> Vec<&'static FaultInfo> {
        Vec::new()
    }

    /// Whom its clients talk to. In a store with a leader one that stayed with its node would mostly
    /// be refused.
    fn usual_bind(&self) -> Bind {
        Bind::Node
    }

    /// Where reads are sets: whether a write replaces all that was acknowledged before it began.
    fn writes_replace(&self) -> bool {
        false
    }

    /// Whether nodes that do not lead may refuse all that clients ask.
    fn replicas_may_refuse(&self) -> bool {
        false
    }

    /// Whether it knows an operation again that is sent twice, and does it once.
    fn has_idempotency_keys(&self) -> bool {
        false
    }

    /// Whether a read gives all values that were written concurrently, rather than one.
    fn reads_are_sets(&self) -> bool {
        false
    }
}

/// The system under test and its settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum SystemPlan {
    /// Squall's built-in quorum store.
    Quorum(quorum::Settings),
    /// Squall's built-in Raft store.
    Raft(raft::Settings),
    /// etcd 3.
    Etcd(etcd::Settings),
    /// A database that is described by a cluster file.
    ClusterFile(Box<cluster_file::Settings>),
}

impl SystemPlan {
    /// The settings, whichever system they are of.
    pub(crate) fn settings(&self) -> &dyn SystemSettings {
        match self {
            SystemPlan::Quorum(settings) => settings,
            SystemPlan::Raft(settings) => settings,
            SystemPlan::Etcd(settings) => settings,
            SystemPlan::ClusterFile(settings) => &**settings,
        }
    }

    /// The name under which the system is run.
    pub fn name(&self) -> &'static str {
        self.settings().name()
    }

    /// Number of members.
    pub fn nodes(&self) -> u32 {
        self.settings().nodes()
    }

    /// The port on which every node serves clients.
    pub fn port(&self) -> u16 {
        self.settings().port()
    }

    /// Whether its nodes run from a container image.
    pub(crate) fn has_image(&self) -> bool {
        matches!(self, SystemPlan::ClusterFile(settings) if settings.cluster.image.is_some())
    }

    /// Checks what the types cannot: quorums that fit, names that exist.
    ///
    /// # Errors
    /// One sentence with the values at fault.
    pub fn validate(&self) -> Result<(), String> {
        self.settings().validate()
    }

    /// What faults may rely on; a property of the system, not of this machine.
    pub fn capabilities(&self) -> Vec<Capability> {
        self.settings().capabilities()
    }

    /// What it relies on where something is to become durable.
    pub fn disk_rules(&self) -> Rules {
        self.settings().disk_rules()
    }

    /// Why a fault is outside of what the system, with these settings, claims to survive; `None` if
    /// it is not. Such a fault is injected only by name.
    pub fn disclaims(&self, fault: Mechanism) -> Option<&'static str> {
        self.settings().disclaims(fault)
    }

    /// What its clients can ask.
    pub fn functions(&self) -> &'static [Function] {
        self.settings().functions()
    }

    /// The isolation level that it promises for transactions, where that is known.
    pub fn promises(&self) -> Option<String> {
        self.settings().promises()
    }

    /// Whether a read gives all values that were written concurrently, rather than one.
    pub fn reads_are_sets(&self) -> bool {
        self.settings().reads_are_sets()
    }

    /// What a history's header says beside its fields: how many seats there are, and whether
    /// clients ask again.
    pub(crate) fn header_extra(
        &self,
        seats: u32,
        retries: bool,
    ) -> serde_json::Map<String, serde_json::Value> {
        // The stride of process numbers: by it a reader tells which processes are the same client.
        let mut extra = serde_json::Map::from_iter([
            ("seats".into(), seats.into()),
            ("retries".into(), retries.into()),
        ]);
        if self.settings().replicas_may_refuse() {
            extra.insert(REPLICAS_REFUSE.into(), true.into());
        }
        if self.reads_are_sets() {
            extra.insert(READS.into(), READS_ARE_SETS.into());
        }
        if self.settings().writes_replace() {
            extra.insert(WRITES_REPLACE.into(), true.into());
        }
        extra
    }

    /// The system, ready to be started with all nodes near each other.
    ///
    /// # Errors
    /// When its binary is not on this machine; says how to get it.
    pub fn open(&self) -> Result<Box<dyn System>> {
        self.open_across(0)
    }

    /// The system, ready to be started where a packet takes up to `latency_ms` from node to node.
    /// Heartbeats and elections wait accordingly: a cluster whose leader is missed before its
    /// heartbeat can arrive elects for ever.
    ///
    /// # Errors
    /// As [`SystemPlan::open`].
    pub fn open_across(&self, latency_ms: u64) -> Result<Box<dyn System>> {
        self.settings().open(latency_ms, None)
    }

    /// The same, with the program that the user named.
    ///
    /// # Errors
    /// As [`SystemPlan::open`].
    pub(crate) fn open_program(
        &self,
        latency_ms: u64,
        program: Option<&Program>,
    ) -> Result<Box<dyn System>> {
        self.settings().open(latency_ms, program)
    }
}

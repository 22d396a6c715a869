//! Provides Raft cores with in-memory disks, but no network or clock, for the script and limit
//! tests.

use std::collections::BTreeMap;

use squall_node::core::{CoreEffect, CoreEvent, NodeClockTimes, StoreCore};
use squall_node::members::{MemberTable, NodeIndex};
use squall_node::raft::{RaftConfig, RaftCore, RaftMessage};

pub(crate) const MS: u64 = 1_000_000;

/// A write that a node has submitted to its disk.
#[derive(Clone, Debug)]
enum UnsyncedWrite {
    Record(Vec<u8>),
    Replacement(Vec<Vec<u8>>),
}

/// A test node: its core while it runs, and the disk contents that survive a crash.
pub(crate) struct RaftTestNode {
    pub(crate) core: Option<RaftCore>,
    pub(crate) config: RaftConfig,
    pub(crate) incarnation: u64,
    pub(crate) disk: Vec<Vec<u8>>,
    unsynced: Vec<UnsyncedWrite>,
    n_durable: u64,
}

impl RaftTestNode {
    pub(crate) fn unsynced_count(&self) -> usize {
        self.unsynced.len()
    }

    fn persist(&mut self, count: usize) {
        for write in self.unsynced.drain(..count) {
            match write {
                UnsyncedWrite::Record(record) => self.disk.push(record),
                UnsyncedWrite::Replacement(records) => self.disk = records,
            }
        }
    }
}

pub(crate) struct RaftTestCluster {
    pub(crate) members: MemberTable,
    nodes: BTreeMap<NodeIndex, RaftTestNode>,
    seed: u64,
}

impl RaftTestCluster {
    /// Creates a cluster with all nodes down.
    pub(crate) fn new(
        configs: impl Iterator<Item = RaftConfig>,
        members: &MemberTable,
        seed: u64,
    ) -> RaftTestCluster {
        let nodes = configs.map(|config| {
            config.check().unwrap();
            let node = RaftTestNode {
                core: None,
                incarnation: 0,
                disk: Vec::new(),
                unsynced: Vec::new(),
                n_durable: 0,
                config,
            };
            (node.config.me, node)
        });
        RaftTestCluster { members: members.clone(), nodes: nodes.collect(), seed }
    }

    pub(crate) fn node(&self, at: NodeIndex) -> &RaftTestNode {
        &self.nodes[&at]
    }

    pub(crate) fn node_mut(&mut self, at: NodeIndex) -> &mut RaftTestNode {
        self.nodes.get_mut(&at).unwrap()
    }

    pub(crate) fn core(&self, at: NodeIndex) -> Option<&RaftCore> {
        self.nodes[&at].core.as_ref()
    }

    /// Steps a node. Queues its disk writes and returns the other effects in order.
    pub(crate) fn step(
        &mut self,
        at: NodeIndex,
        now: NodeClockTimes,
        event: CoreEvent<RaftMessage>,
    ) -> Vec<CoreEffect<RaftMessage>> {
        let node = self.node_mut(at);
        let Some(core) = &mut node.core else { return Vec::new() };
        let mut effects = Vec::new();
        core.step(now, event, &mut effects);
        let mut rest = Vec::new();
        for effect in effects {
            match effect {
                CoreEffect::Append { record } => node.unsynced.push(UnsyncedWrite::Record(record)),
                CoreEffect::Compact { records } => {
                    node.unsynced.push(UnsyncedWrite::Replacement(records))
                }
                CoreEffect::Send { to, .. } if to == at => panic!("a core sends to itself"),
                other => rest.push(other),
            }
        }
        rest
    }

    /// Makes the first `count` unsynced writes durable and returns the total for
    /// `CoreEvent::Durable`.
    pub(crate) fn sync(&mut self, at: NodeIndex, count: usize) -> u64 {
        let node = self.node_mut(at);
        node.persist(count);
        node.n_durable += count as u64;
        node.n_durable
    }

    /// Crashes a node. Only the first `kept` of its unsynced writes survive.
    pub(crate) fn crash(&mut self, at: NodeIndex, kept: usize) {
        let node = self.node_mut(at);
        node.core = None;
        node.persist(kept.min(node.unsynced.len()));
        node.unsynced.clear();
    }

    /// Starts a new incarnation of a node from its disk.
    pub(crate) fn start(
        &mut self,
        at: NodeIndex,
        now: NodeClockTimes,
    ) -> Vec<CoreEffect<RaftMessage>> {
        let seed = self.seed;
        let node = self.node_mut(at);
        node.incarnation += 1;
        node.n_durable = 0;
        let mut core = RaftCore::new(node.config.clone(), node.incarnation, seed);
        for record in &node.disk {
            core.load(record).unwrap();
        }
        node.core = Some(core);
        self.step(at, now, CoreEvent::Start { mono_offset_ns: 0 })
    }
}

//! The configuration of a Raft node.

use std::collections::BTreeSet;

use clap::ValueEnum;
use squall_record::trace::raft::ReadBasis;

use crate::bugs::PlantedBug;
use crate::members::{MemberTable, NodeIndex, SharedStr};

/// How reads are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RaftReadMode {
    /// The leader confirms its leadership with a majority before it responds (Ongaro 2014, §6.4)
    ReadIndex,
    /// The leader serves reads locally while it holds a lease from a majority; incorrect if its
    /// wall clock is set back or runs slow
    Lease,
    /// Every node serves reads from its local state, so stale reads are expected
    Local,
}

impl RaftReadMode {
    /// Returns the mode as it appears in the trace.
    pub fn basis(self) -> ReadBasis {
        match self {
            RaftReadMode::ReadIndex => ReadBasis::ReadIndex,
            RaftReadMode::Lease => ReadBasis::Lease,
            RaftReadMode::Local => ReadBasis::Local,
        }
    }
}

/// The parameters of a [`crate::raft::RaftCore`].
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// All nodes that are or can become members. Members added later are looked up here by name.
    pub nodes: MemberTable,
    /// This node's index in `nodes`.
    pub me: NodeIndex,
    /// The ID under which this node is a Raft member. It is the node's name, or a new ID such as
    /// `n1.2` if the node rejoins after losing its data. Used only if the data directory is empty.
    pub member: SharedStr,
    /// A unique ID of this member's data directory, by which peers detect that the data was lost.
    /// Used only if the directory is empty.
    pub birth: u64,
    /// The initial voters. Used only if the data directory is empty.
    pub voters: BTreeSet<SharedStr>,
    /// Whether the node starts without a configuration and waits to be added.
    pub join: bool,
    /// How reads are served.
    pub reads: RaftReadMode,
    /// Minimum election timeout, in ms; the maximum is just below twice this value.
    pub election_ms: u64,
    /// Interval between heartbeats, in ms.
    pub heartbeat_ms: u64,
    /// Number of applied entries between snapshots.
    pub snapshot_every: u64,
    /// Maximum number of open sessions; opening another closes the least recently used one.
    pub sessions_max: u64,
    /// Timeout for a client operation, in ms.
    pub op_timeout_ms: u64,
    /// The enabled planted bug, if any.
    pub planted: PlantedBug,
}

impl RaftConfig {
    /// Checks that the parameters are in range and consistent.
    ///
    /// # Errors
    /// A message for the user that names the option, its value and the valid values.
    pub fn check(&self) -> Result<(), String> {
        if self.heartbeat_ms == 0 || self.heartbeat_ms.saturating_mul(2) > self.election_ms {
            return Err(format!(
                "--heartbeat-ms {} is not between 1 and half of --election-ms {}",
                self.heartbeat_ms, self.election_ms
            ));
        }
        for (option, value) in [
            ("--snapshot-every", self.snapshot_every),
            ("--sessions-max", self.sessions_max),
            ("--op-timeout-ms", self.op_timeout_ms),
        ] {
            if value == 0 {
                return Err(format!("{option} is 0; it must be at least 1"));
            }
        }
        if node_of_member(&self.nodes, &self.member) != Some(self.me) {
            let node = self.nodes.name(self.me);
            return Err(format!("--member {} is neither {node} nor {node}.NUMBER", self.member));
        }
        if self.voters.is_empty() {
            return Err("--voters is empty".to_owned());
        }
        if let Some(unknown) =
            self.voters.iter().find(|voter| node_of_member(&self.nodes, voter).is_none())
        {
            return Err(format!("`{unknown}` in --voters is not a node listed with --peer"));
        }
        if !self.join && !self.voters.contains(&self.member) {
            return Err(format!(
                "{} is not one of the initial voters ({}); start it with --join and add it later",
                self.member,
                self.voters.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(",")
            ));
        }
        Ok(())
    }

    /// Returns a checksum of the settings that all nodes must share: the store and the node names.
    pub fn shared_settings_checksum(&self) -> u32 {
        let mut text = "raft".to_owned();
        for name in self.nodes.names() {
            text.push('\n');
            text.push_str(name);
        }
        crc32fast::hash(text.as_bytes())
    }
}

/// Returns the node on which the Raft member `member` runs. A member ID is a node's name,
/// optionally followed by a number: both `n1` and `n1.2` run on node `n1`.
pub(super) fn node_of_member(nodes: &MemberTable, member: &str) -> Option<NodeIndex> {
    nodes.index(member).or_else(|| {
        let (node, number) = member.rsplit_once('.')?;
        let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
        nodes.index(node).filter(|_| is_number)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> RaftConfig {
        RaftConfig {
            nodes: MemberTable::new(["n1", "n2", "n3"]).unwrap(),
            me: NodeIndex(0),
            member: "n1".into(),
            birth: 1,
            voters: ["n1", "n2", "n3"].map(SharedStr::from).into(),
            join: false,
            reads: RaftReadMode::ReadIndex,
            election_ms: 150,
            heartbeat_ms: 30,
            snapshot_every: 100,
            sessions_max: 10,
            op_timeout_ms: 1000,
            planted: PlantedBug::default(),
        }
    }

    #[test]
    fn errors_name_the_invalid_option() {
        assert_eq!(config().check(), Ok(()));
        let check = |change: fn(&mut RaftConfig)| {
            let mut config = config();
            change(&mut config);
            config.check().unwrap_err()
        };
        assert!(check(|config| config.heartbeat_ms = 76).contains("--heartbeat-ms 76"));
        assert!(check(|config| config.snapshot_every = 0).contains("--snapshot-every is 0"));
        assert!(check(|config| config.member = "n2".into()).contains("--member n2"));
        assert!(
            check(|config| config.voters = ["n9"].map(SharedStr::from).into()).contains("`n9`")
        );
        assert!(
            check(|config| config.voters = ["n2"].map(SharedStr::from).into()).contains("--join")
        );
    }

    #[test]
    fn a_numbered_member_maps_to_the_node_before_the_dot() {
        let nodes = MemberTable::new(["n1", "n2.1"]).unwrap();
        assert_eq!(node_of_member(&nodes, "n1.17"), Some(NodeIndex(0)));
        assert_eq!(
            node_of_member(&nodes, "n2.1"),
            Some(NodeIndex(1)),
            "a node's own name comes first"
        );
        assert_eq!(node_of_member(&nodes, "n2.1.3"), Some(NodeIndex(1)));
        assert_eq!(node_of_member(&nodes, "n1.x"), None);
        assert_eq!(node_of_member(&nodes, "n3"), None);
    }
}

//! Adapts a store to the simulator. Implement [`SimStore`] to simulate another store.

mod quorum;
mod raft;

use squall_node::members::{MemberTable, NodeIndex};
use squall_node::message::{ReplyBody, RequestBody};
use squall_node::sim::SimulatedCore;
use squall_workloads::{RequestResult, StoreRequest};

pub(super) use self::quorum::SimQuorumStore;
pub(super) use self::raft::SimRaftStore;

/// Adapter that lets the simulator run one kind of store, such as the built-in Raft store.
pub(super) trait SimStore {
    /// The state machine of one node.
    type Core: SimulatedCore + 'static;

    /// Returns all members, sorted by name.
    fn members(&self) -> &MemberTable;

    /// Returns a function that creates a node's state machine, given the node's index and
    /// incarnation number. The node gets the same configuration as in a real run. `seed` is the
    /// run's seed.
    fn node_factory(&self, seed: u64) -> Box<dyn Fn(NodeIndex, u64) -> Self::Core>;

    /// Returns whether a node considers itself the leader.
    fn is_leader(&self, _core: &Self::Core) -> bool {
        false
    }

    /// Returns whether clients must open a session before they write.
    fn has_sessions(&self) -> bool {
        false
    }

    /// Returns the nodes that replicate a key, if the store can tell.
    fn replicas(&self, _key: &str) -> Option<Vec<String>> {
        None
    }

    /// Converts a workload request to a node message.
    fn encode_request(&self, request: &StoreRequest) -> RequestBody;

    /// Converts a node's response to an outcome, exactly as a real client would.
    fn decode_response(&self, request: &StoreRequest, answer: ReplyBody) -> RequestResult;
}

//! Adapts a store to the simulator. Implement [`SimStore`] to simulate another store.

mod quorum;
mod raft;

use squall_node::members::{Members, NodeIndex};
use squall_node::message::{Outcome as Answer, RequestBody};
use squall_node::sim::Simulated;
use squall_workloads::{Ended, Request};

pub(super) use self::quorum::Quorum;
pub(super) use self::raft::Raft;

/// A configured store that can be simulated.
pub(super) trait Store {
    /// The state machine of one node.
    type Core: Simulated + 'static;

    /// Returns all members, sorted by name.
    fn members(&self) -> &Members;

    /// Returns a factory that creates a node's core from its index and incarnation, configured as
    /// by its command line. `seed` is the run's seed.
    fn maker(&self, seed: u64) -> Box<dyn Fn(NodeIndex, u64) -> Self::Core>;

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
    fn request(&self, request: &Request) -> RequestBody;

    /// Converts a node's response to an outcome, exactly as a real client would.
    fn ended(&self, request: &Request, answer: Answer) -> Ended;
}

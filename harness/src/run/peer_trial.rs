//! Observes whether the nodes of a cluster are unrelated servers: no node sends a packet to another,
//! and none returns another's write.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, eth, recv, socket_with};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::netns;
use squall_workloads::{
    ClientOperation, ClientOutcome, IdempotencyKey, ObservedValue, StoreRequest,
};

use super::cluster::NodeCluster;
use super::lifeline::RunStopReason;
use super::phases::ClusterRun;
use crate::codec;
use crate::systems::Member;

/// If this variable is set, a run makes the trial instead of testing the store.
pub(crate) const TRIAL_VARIABLE: &str = "SQUALL_PEER_TRIAL";

/// The file in the run directory that says whether the nodes were unrelated.
pub(crate) const RESULT_FILE: &str = "unrelated.json";

/// How long the nodes have to pass a write on.
const TRIAL_TIME: Duration = Duration::from_secs(6);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const READ_INTERVAL: Duration = Duration::from_millis(200);

/// Short enough that no socket's queue overflows.
const PACKET_POLL_INTERVAL: Duration = Duration::from_millis(5);

const TRIAL_VALUE: i64 = 7;

/// Receives a copy of each IP packet that reaches one node.
struct PeerPacketWatch {
    socket: OwnedFd,
    peers: Vec<Ipv4Addr>,
}

impl PeerPacketWatch {
    fn open(cluster: &NodeCluster, node: &Member) -> Result<PeerPacketWatch> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let open = || socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, Some(eth::IP));
        let socket = netns::in_namespace(netns::open(&cluster.target(&node.id).namespace)?, open)??;
        let peers = cluster.members().iter().filter(|it| it.id != node.id);
        Ok(PeerPacketWatch { socket, peers: peers.map(|it| it.address).collect() })
    }

    fn has_packet_from_peer(&self) -> bool {
        // These bytes end with the source address (RFC 791).
        let mut header = [0; 16];
        while recv(&self.socket, &mut header, RecvFlags::empty()).is_ok() {
            let [.., a, b, c, d] = header;
            if self.peers.contains(&Ipv4Addr::new(a, b, c, d)) {
                return true;
            }
        }
        false
    }
}

/// Returns a function that tells whether a node has tried to reach another.
fn watch_for_contact(cluster: &NodeCluster) -> Result<Box<dyn Fn() -> bool>> {
    if let Some(relay) = crate::sandbox::relay() {
        return Ok(Box::new(|| relay.observations().has_peer_contact));
    }
    let watches = cluster.members().iter().map(|it| PeerPacketWatch::open(cluster, it));
    let watches: Vec<PeerPacketWatch> = watches.collect::<Result<_>>()?;
    Ok(Box::new(move || watches.iter().any(PeerPacketWatch::has_packet_from_peer)))
}

impl ClusterRun {
    /// Starts the cluster, observes it, and writes [`RESULT_FILE`].
    pub(super) async fn run_peer_trial(&self) -> Result<(), RunStopReason> {
        let has_contact = watch_for_contact(&self.cluster)?;
        let contact = async {
            while !has_contact() {
                tokio::time::sleep(PACKET_POLL_INTERVAL).await;
            }
        };
        let sharing = async {
            self.start_cluster().await?;
            let shared =
                self.pool.clients.spawn(is_any_write_shared(Arc::clone(&self.cluster))).await;
            Ok::<bool, RunStopReason>(shared.map_err(anyhow::Error::from)??)
        };
        let are_unrelated = tokio::select! {
            () = contact => false,
            is_shared = sharing => !is_shared?,
        };
        let saved =
            std::fs::write(self.dir.root().join(RESULT_FILE), codec::to_json(&are_unrelated));
        Ok(saved.map_err(anyhow::Error::from)?)
    }
}

/// Keeps writing one key through each node, and returns whether another node ever has it.
///
/// # Errors
/// If no node returns even its own write, which proves nothing.
async fn is_any_write_shared(cluster: Arc<NodeCluster>) -> Result<bool> {
    let send = async |node: &Member, operation: ClientOperation| {
        let request = StoreRequest::from(operation);
        let mut client = cluster.system().client(node, "trial");
        client.prepare(&request, IdempotencyKey(1), REQUEST_TIMEOUT).await.ok()?;
        Some(client.perform(&request, REQUEST_TIMEOUT).await.0)
    };
    let deadline = AdaptiveDeadline::for_process_tree(TRIAL_TIME);
    let mut is_any_stored = false;
    while !deadline.is_over() {
        for writer in cluster.members() {
            let key = format!("squall-trial-{}", writer.id);
            send(writer, ClientOperation::write(&*key, TRIAL_VALUE)).await;
            for reader in cluster.members() {
                let read = send(reader, ClientOperation::read(&*key)).await;
                let has_value = read == Some(ClientOutcome::Ok(ObservedValue::Number(TRIAL_VALUE)));
                if has_value && reader.id != writer.id {
                    return Ok(true);
                }
                is_any_stored |= has_value;
            }
        }
        tokio::time::sleep(READ_INTERVAL).await;
    }
    ensure!(is_any_stored, "no node returned a write");
    Ok(false)
}

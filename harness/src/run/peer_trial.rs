//! Observes whether the nodes of a cluster are unrelated servers: no node sends a packet to another,
//! and each serves every key, but lacks the others' writes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, eth, recv, socket_with};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::netns;
use squall_workloads::{
    ClientOutcome, IdempotencyKey, ObservedValue, StoreRequest, TransactionWorkloadKind,
};

use super::client_pool::workload_requirements;
use super::cluster::NodeCluster;
use super::lifeline::RunStopReason;
use super::phases::ClusterRun;
use crate::plan::options::plan::peer_trial::RESULT_FILE;
use crate::stores::Member;
use crate::stores::cluster_file::TrialObject;
use crate::support::codec;

/// How long the nodes have to pass a write on.
const TRIAL_TIME: Duration = Duration::from_secs(6);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const CLIENT_START_TIMEOUT: Duration = Duration::from_secs(10);
const READ_INTERVAL: Duration = Duration::from_millis(200);

/// Short enough that no socket's queue overflows.
const PACKET_POLL_INTERVAL: Duration = Duration::from_millis(5);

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
    if let Some(relay) = crate::host::sandbox::relay() {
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
            let plan = &self.pool.plan;
            let work = workload_requirements(plan, plan.workload.component_workloads()[0]);
            let trial = SharingTrial {
                cluster: Arc::clone(&self.cluster),
                object: TrialObject::from_workload(&work),
                n_requests: 0,
                early_names: BTreeMap::new(),
            };
            let shared = self.pool.clients.spawn(trial.run()).await;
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

/// The outcome of writing through one node, and reading through the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriteSpread {
    /// Another node has the write.
    Shared,
    /// The node has the write, and all others answered that they lack it.
    Private,
    /// A node did not answer, as a shard does for the keys of another.
    Unclear,
}

/// Writes through each node in turn.
struct SharingTrial {
    cluster: Arc<NodeCluster>,
    object: TrialObject,
    n_requests: u64,
    /// The first object that each node has stored, which has had time to spread.
    early_names: BTreeMap<usize, String>,
}

impl SharingTrial {
    /// Returns whether a node ever has another's write.
    ///
    /// # Errors
    /// If the nodes neither share a write nor each keep their own, which proves nothing.
    async fn run(mut self) -> Result<bool> {
        let n_nodes = self.cluster.members().len();
        let deadline = AdaptiveDeadline::for_process_tree(TRIAL_TIME);
        let mut private_nodes = BTreeSet::new();
        while !deadline.is_over() {
            for writer in 0..n_nodes {
                match self.write_through(writer).await {
                    WriteSpread::Shared => return Ok(true),
                    WriteSpread::Private => _ = private_nodes.insert(writer),
                    WriteSpread::Unclear => {}
                }
            }
            tokio::time::sleep(READ_INTERVAL).await;
        }
        ensure!(private_nodes.len() == n_nodes, "not every node serves every key");
        Ok(false)
    }

    async fn write_through(&mut self, writer: usize) -> WriteSpread {
        use TransactionWorkloadKind::{Lock, Queue};
        let name = format!("squall-trial-{}", self.n_requests);
        let (write, read, written) = self.object.requests(&name);
        if self.send(writer, &write).await.is_none() {
            return WriteSpread::Unclear;
        }
        let early_name = self.early_names.entry(writer).or_insert_with(|| name.clone()).clone();
        let (_, early_read, _) = self.object.requests(&early_name);
        let mut have_all_answered = true;
        for reader in (0..self.cluster.members().len()).filter(|reader| *reader != writer) {
            if self.object == TrialObject::Transactional(Lock) {
                // Only an unrelated server grants a lock that is held.
                have_all_answered &= self.send(reader, &write).await.is_some();
                continue;
            }
            for request in [&read, &early_read] {
                match self.send(reader, request).await {
                    Some(value) if value == written => return WriteSpread::Shared,
                    Some(_) => {}
                    // A client may report an empty queue as a failure.
                    None => have_all_answered &= self.object == TrialObject::Transactional(Queue),
                }
            }
        }
        // The writer leaves its first object alone, as a read may consume it.
        if have_all_answered
            && name != early_name
            && self.send(writer, &read).await == Some(written)
        {
            return WriteSpread::Private;
        }
        WriteSpread::Unclear
    }

    /// Returns the result of `request`, if it succeeds.
    async fn send(&mut self, node: usize, request: &StoreRequest) -> Option<ObservedValue> {
        self.n_requests += 1;
        let mut client = self.cluster.system().client(&self.cluster.members()[node], "trial");
        client
            .prepare(request, IdempotencyKey(self.n_requests), CLIENT_START_TIMEOUT)
            .await
            .ok()?;
        let (outcome, step_results) = client.perform(request, REQUEST_TIMEOUT).await;
        match outcome {
            ClientOutcome::Ok(value) => Some(step_results.into_iter().next().unwrap_or(value)),
            ClientOutcome::Failed(_) => None,
            ClientOutcome::Unknown(_) => {
                client.abandon();
                None
            }
        }
    }
}

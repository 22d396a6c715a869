//! Tests that the simulator provides each guarantee of the driver, using a minimal core.

use std::collections::BTreeSet;

use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{NodeTraceEvent, TraceId};

use super::{SimCluster, SimEnvironment, SimNotification};
use crate::core::{
    ClientRequestId, CoreEffect, CoreEvent, NodeClockTimes, StoreCore, StoreStatusCounters,
};
use crate::members::{MemberTable, NodeIndex};
use crate::message::{ReplyBody, RequestBody, RequestFrameHeader};

const MS: u64 = 1_000_000;
const N1: NodeIndex = NodeIndex(0);
const N2: NodeIndex = NodeIndex(1);

/// A minimal core that logs each put, notifies its peers at once, replies when the put is durable,
/// and records the events it receives.
#[derive(Default)]
struct RecordingCore {
    me: u16,
    /// Values recovered from the log.
    recovered: Vec<String>,
    /// Values appended in this incarnation, in order.
    appended: Vec<String>,
    waiting: Vec<ClientRequestId>,
    n_answered: usize,
    /// Senders of the received messages, in order.
    senders: Vec<NodeIndex>,
    links: Vec<NodeIndex>,
    wake_at_ns: Option<u64>,
    woken_ns: Vec<u64>,
}

impl StoreCore for RecordingCore {
    type Message = u32;

    fn load(&mut self, record: &[u8]) -> Result<(), String> {
        let value = String::from_utf8(record.to_vec()).map_err(|error| error.to_string())?;
        if value == "unreadable" {
            return Err("this record is of nobody".to_owned());
        }
        self.recovered.push(value);
        Ok(())
    }

    fn step(
        &mut self,
        now: NodeClockTimes,
        event: CoreEvent<u32>,
        effects: &mut Vec<CoreEffect<u32>>,
    ) {
        match event {
            CoreEvent::Request { client, body: RequestBody::Put { key, value }, .. } => {
                assert_ne!(key.as_ref(), "panic", "told to");
                effects.push(CoreEffect::Append { record: value.as_bytes().to_vec() });
                self.appended.push(value.to_string());
                self.waiting.push(client);
                let peers = (0..3).filter(|peer| *peer != self.me).map(NodeIndex);
                effects.extend(peers.map(|to| CoreEffect::Send { to, message: 1 }));
                effects.push(CoreEffect::Trace(NodeTraceEvent::Quorum(QuorumEvent::Get {
                    op: TraceId { name: "n1".into(), incarnation: 1, number: now.wall_ns },
                    key,
                    replies: Vec::new(),
                })));
            }
            CoreEvent::Durable { appended } => {
                let appended = usize::try_from(appended).unwrap();
                for client in self.waiting[self.n_answered..appended].iter().copied() {
                    let outcome = ReplyBody::Replicas { nodes: Vec::new() };
                    effects.push(CoreEffect::Reply { client, outcome });
                }
                self.n_answered = appended;
            }
            CoreEvent::Message { from, .. } => self.senders.push(from),
            CoreEvent::LinkUp { peer } => self.links.push(peer),
            CoreEvent::Wake => {
                self.woken_ns.push(now.mono_ns);
                self.wake_at_ns = None;
            }
            CoreEvent::Start { .. } => self.wake_at_ns = Some(now.mono_ns + 50 * MS),
            CoreEvent::Request { .. } => {}
        }
    }

    fn wake_at_ns(&self) -> Option<u64> {
        self.wake_at_ns
    }

    fn health(&self) -> StoreStatusCounters {
        StoreStatusCounters::default()
    }
}

fn lossless_environment() -> SimEnvironment {
    SimEnvironment { lost_per_mille: 0, doubled_per_mille: 0, ..SimEnvironment::default() }
}

/// Returns a cluster of three started and connected nodes.
fn start_cluster(environment: SimEnvironment, seed: u64) -> SimCluster<RecordingCore> {
    let members = MemberTable::new(["n1", "n2", "n3"]).unwrap();
    let mut cluster = SimCluster::new(&members, environment, seed, |at, _| RecordingCore {
        me: at.0,
        ..RecordingCore::default()
    });
    cluster.nodes().for_each(|at| cluster.start(at));
    let notifications = run_for(&mut cluster, 100 * MS);
    assert!(notifications.is_empty(), "{notifications:?}");
    cluster
}

/// Advances virtual time by `span_ns` and returns the notifications from that period.
fn run_for(cluster: &mut SimCluster<RecordingCore>, span_ns: u64) -> Vec<SimNotification> {
    cluster.schedule_timer(cluster.now_ns() + span_ns, u64::MAX);
    std::iter::from_fn(|| match cluster.next_notice() {
        Some(SimNotification::Timer(u64::MAX)) => None,
        notifications => notifications,
    })
    .collect()
}

fn put(
    cluster: &mut SimCluster<RecordingCore>,
    at: NodeIndex,
    request: u64,
    key: &str,
    value: &str,
) -> bool {
    let client = ClientRequestId { connection: 1, request };
    let body = RequestBody::Put { key: key.into(), value: value.into() };
    cluster.request(at, client, RequestFrameHeader::default(), body)
}

fn count_replies(notifications: &[SimNotification]) -> usize {
    notifications.iter().filter(|notice| matches!(notice, SimNotification::Reply { .. })).count()
}

#[test]
fn the_digest_is_determined_by_the_seed() {
    let digest = |seed| {
        let mut cluster = start_cluster(SimEnvironment::default(), seed);
        (0..50).for_each(|request| assert!(put(&mut cluster, N1, request, "k", "v")));
        run_for(&mut cluster, 1_000 * MS);
        cluster.digest().value()
    };
    assert_eq!(digest(7), digest(7));
    assert_ne!(digest(7), digest(8));
}

#[test]
fn a_crash_keeps_all_that_was_acknowledged_and_some_prefix_of_the_rest() {
    let (mut n_lost, mut n_kept) = (0, 0);
    for seed in 0..400 {
        let mut cluster = start_cluster(lossless_environment(), seed);
        let mut n_acknowledged = 0;
        for request in 0..20 {
            put(&mut cluster, N1, request, "k", &format!("value {request}"));
            n_acknowledged += count_replies(&run_for(&mut cluster, 200_000));
        }
        let appended = cluster.core(N1).unwrap().appended.clone();
        cluster.kill(N1);
        cluster.start(N1);
        let found = &cluster.core(N1).unwrap().recovered;
        assert!(found.len() >= n_acknowledged, "seed {seed}: an acknowledged record is lost");
        assert_eq!(found[..], appended[..found.len()], "seed {seed}: no prefix");
        n_lost += usize::from(found.len() < appended.len());
        n_kept += usize::from(found.len() > n_acknowledged);
    }
    assert!(
        n_lost > 100 && n_kept > 20,
        "{n_lost} lost and {n_kept} kept what was not acknowledged"
    );
}

#[test]
fn a_new_incarnation_does_not_answer_requests_to_the_previous_one() {
    let mut cluster = start_cluster(lossless_environment(), 1);
    assert!(put(&mut cluster, N1, 1, "k", "a"));
    cluster.kill(N1);
    assert!(!put(&mut cluster, N1, 2, "k", "b"), "nobody listens");
    cluster.start(N1);
    assert_eq!(cluster.incarnation(N1), 2);
    assert_eq!(
        count_replies(&run_for(&mut cluster, 100 * MS)),
        0,
        "the request was for the first life"
    );
    assert!(put(&mut cluster, N1, 3, "k", "c"));
    assert_eq!(count_replies(&run_for(&mut cluster, 100 * MS)), 1);
}

#[test]
fn a_paused_node_handles_its_queued_inputs_when_resumed() {
    let mut cluster = start_cluster(lossless_environment(), 1);
    cluster.pause(N2);
    (0..10).for_each(|request| assert!(put(&mut cluster, N1, request, "k", "v")));
    assert!(put(&mut cluster, N2, 99, "k", "v"), "the kernel takes the connection");
    assert_eq!(count_replies(&run_for(&mut cluster, 500 * MS)), 10, "its peers go on");
    assert!(cluster.is_paused(N2) && cluster.core(N2).unwrap().senders.is_empty());
    cluster.resume(N2);
    assert_eq!(cluster.core(N2).unwrap().senders.len(), 10);
    assert_eq!(
        count_replies(&run_for(&mut cluster, 100 * MS)),
        1,
        "the request that waited is answered"
    );
}

#[test]
fn the_timer_of_a_paused_node_fires_once_after_it_resumes() {
    let members = MemberTable::new(["n1", "n2", "n3"]).unwrap();
    let mut cluster =
        SimCluster::new(&members, lossless_environment(), 1, |_, _| RecordingCore::default());
    cluster.start(N1);
    cluster.pause(N1);
    run_for(&mut cluster, 200 * MS);
    assert!(cluster.core(N1).unwrap().woken_ns.is_empty());
    let resumed_ns = cluster.now_ns();
    cluster.resume(N1);
    run_for(&mut cluster, 200 * MS);
    let woken_ns = &cluster.core(N1).unwrap().woken_ns;
    assert!(woken_ns.len() == 1 && woken_ns[0] >= resumed_ns, "{woken_ns:?}");
}

#[test]
fn an_fsync_completes_while_the_node_is_paused() {
    let mut cluster = start_cluster(lossless_environment(), 1);
    put(&mut cluster, N1, 1, "k", "v");
    run_for(&mut cluster, MS / 4);
    cluster.pause(N1);
    assert_eq!(count_replies(&run_for(&mut cluster, 100 * MS)), 0);
    assert_eq!(cluster.disk(N1).unsynced_bytes(), 0);
    cluster.kill(N1);
    cluster.start(N1);
    assert_eq!(cluster.core(N1).unwrap().recovered, ["v"]);
}

#[test]
fn a_one_way_cut_blocks_one_direction_and_healing_notifies_both_ends() {
    let mut cluster = start_cluster(lossless_environment(), 1);
    cluster.set_cuts(&BTreeSet::from([(N1, N2)]));
    put(&mut cluster, N1, 1, "k", "v");
    put(&mut cluster, N2, 2, "k", "v");
    run_for(&mut cluster, 100 * MS);
    let heard = |cluster: &SimCluster<RecordingCore>, at| cluster.core(at).unwrap().senders.clone();
    assert!(heard(&cluster, N2).is_empty() && heard(&cluster, N1) == [N2]);
    let links = |cluster: &SimCluster<RecordingCore>, at| cluster.core(at).unwrap().links.len();
    let before = (links(&cluster, N1), links(&cluster, N2));
    cluster.set_cuts(&BTreeSet::new());
    run_for(&mut cluster, 100 * MS);
    assert_eq!((links(&cluster, N1), links(&cluster, N2)), (before.0 + 1, before.1 + 1));
}

#[test]
fn a_core_that_panics_is_a_node_that_exits() {
    let mut cluster = start_cluster(lossless_environment(), 1);
    put(&mut cluster, N1, 1, "panic", "v");
    let notifications = run_for(&mut cluster, 100 * MS);
    assert!(
        matches!(&notifications[..], [SimNotification::Exited { node: N1, reason }] if reason.contains("told to")
            && reason.starts_with("panicked at node/src/sim/tests.rs:")),
        "{notifications:?}"
    );
    assert!(!cluster.is_up(N1) && cluster.is_up(N2));
}

#[test]
fn a_log_that_the_core_refuses_keeps_the_node_down() {
    let mut cluster = start_cluster(lossless_environment(), 1);
    put(&mut cluster, N1, 1, "k", "unreadable");
    run_for(&mut cluster, 100 * MS);
    cluster.kill(N1);
    cluster.start(N1);
    let notifications = run_for(&mut cluster, MS);
    assert!(
        matches!(&notifications[..], [SimNotification::Exited { node: N1, reason }] if reason.contains("of nobody")),
        "{notifications:?}"
    );
    assert!(!cluster.is_up(N1));
}

#[test]
fn traces_are_printed_as_real_nodes_print_them_with_skewed_wall_clocks() {
    let environment = SimEnvironment { wall_skew_ns: vec![0, 5_000], ..lossless_environment() };
    let mut cluster = start_cluster(environment, 1);
    put(&mut cluster, N2, 1, "k", "v");
    run_for(&mut cluster, 10 * MS);
    let mut lines = Vec::new();
    cluster.trace(N2).write_lines(&mut lines).unwrap();
    let line: serde_json::Value = serde_json::from_slice(&lines).unwrap();
    let mono_ns = line["mono_ns"].as_u64().unwrap();
    let wall_ns: u64 = line["op"].as_str().unwrap().strip_prefix("n1/1/").unwrap().parse().unwrap();
    assert_eq!(wall_ns, (1 << 60) + mono_ns + 5_000);
    assert_eq!(
        (line["node"].as_str(), line["incarnation"].as_u64(), line["seq"].as_u64()),
        (Some("n2"), Some(1), Some(0))
    );
    assert!(line["lamport"].as_u64() > Some(1 << 32));
}

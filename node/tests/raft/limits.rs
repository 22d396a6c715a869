//! Tests back-pressure: an overloaded leader rejects commands immediately and definitely instead of
//! queueing without bound.

use std::collections::BTreeSet;

use squall_node::core::{ClientRequestId, CoreEffect, CoreEvent, NodeClockTimes};
use squall_node::members::{MemberTable, NodeIndex, SharedStr};
use squall_node::message::{ReplyBody, RequestBody, RequestFrameHeader};
use squall_node::raft::{RaftConfig, RaftMessage, RaftReadMode};
use squall_record::trace::raft::TraceRole;

use crate::cluster::{MS, RaftTestCluster};

const NODE: NodeIndex = NodeIndex(0);

/// Returns a single-node cluster whose node is leader. Its disk syncs only on request.
fn single_node_leader() -> RaftTestCluster {
    let members = MemberTable::new(["n1"]).unwrap();
    let config = RaftConfig {
        nodes: members.clone(),
        me: NODE,
        member: "n1".into(),
        birth: 1,
        voters: BTreeSet::from([SharedStr::from("n1")]),
        join: false,
        reads: RaftReadMode::ReadIndex,
        election_ms: 100,
        heartbeat_ms: 10,
        snapshot_every: 1_000_000,
        sessions_max: 4,
        op_timeout_ms: 1000,
        planted: Default::default(),
    };
    let mut cluster = RaftTestCluster::new(std::iter::once(config), &members, 1);
    cluster.start(NODE, now_at_ms(0));
    for ms in [0, 0, 200, 200, 200] {
        let count = cluster.node(NODE).unsynced_count();
        let appended = cluster.sync(NODE, count);
        cluster.step(NODE, now_at_ms(ms), CoreEvent::Durable { appended });
    }
    assert_eq!(cluster.core(NODE).unwrap().traced_role(), TraceRole::Leader);
    cluster
}

fn now_at_ms(ms: u64) -> NodeClockTimes {
    NodeClockTimes { mono_ns: ms * MS, wall_ns: ms * MS }
}

fn put(cluster: &mut RaftTestCluster, request: u64, value: &str) -> Option<ReplyBody> {
    let event: CoreEvent<RaftMessage> = CoreEvent::Request {
        client: ClientRequestId { connection: 1, request },
        header: RequestFrameHeader::default(),
        body: RequestBody::Put { key: "k".into(), value: value.into() },
    };
    let effects = cluster.step(NODE, now_at_ms(200), event);
    effects.into_iter().find_map(|effect| match effect {
        CoreEffect::Reply { outcome, .. } => Some(outcome),
        _ => None,
    })
}

fn is_overloaded(outcome: Option<ReplyBody>) -> bool {
    matches!(outcome, Some(ReplyBody::Failed { kind, .. }) if kind.as_ref() == "overloaded")
}

#[test]
fn a_command_over_the_limit_is_rejected_and_never_takes_effect() {
    let mut cluster = single_node_leader();
    for request in 0..8192 {
        assert_eq!(put(&mut cluster, request, "v"), None, "request {request} waits for the disk");
    }
    assert!(is_overloaded(put(&mut cluster, 8192, "refused")));
    let count = cluster.node(NODE).unsynced_count();
    let appended = cluster.sync(NODE, count);
    let effects = cluster.step(NODE, now_at_ms(201), CoreEvent::Durable { appended });
    let answered = effects.iter().filter(|effect| {
        matches!(effect, CoreEffect::Reply { outcome: ReplyBody::Stored { .. }, .. })
    });
    assert_eq!(answered.count(), 8192);
    assert_eq!(cluster.core(NODE).unwrap().machine().get("k").unwrap().value.as_ref(), "v");
    assert_eq!(put(&mut cluster, 9000, "v"), None, "there is room again");
}

#[test]
fn bytes_are_bounded_too() {
    let mut cluster = single_node_leader();
    let value = "x".repeat(1_000_000);
    let refused = (0..50).find(|request| is_overloaded(put(&mut cluster, *request, &value)));
    assert!(refused.is_some_and(|request| (30..36).contains(&request)), "{refused:?}");
}

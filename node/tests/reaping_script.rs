//! Tests tombstone removal on one core, the key's first home replica, with scripted peers. The
//! simulator in `harness/src/run/sim` covers the interleavings that no script does.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod fixtures;

use squall_node::core::{ClientRequestId, CoreEffect, CoreEvent, NodeClockTimes, StoreCore};
use squall_node::members::{MemberTable, NodeIndex, SharedStr};
use squall_node::message::{ReplyBody, RequestBody, RequestFrameHeader};
use squall_node::quorum::{MaintenanceConfig, OpId, QuorumConfig, QuorumCore, QuorumMessage};
use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{NodeTraceEvent, ValueVersion, VersionVector};

const MS: u64 = 1_000_000;

/// A core under test: node n1 of three, and the first home replica of `key`.
struct ReapingScript {
    core: QuorumCore,
    key: SharedStr,
    now_ms: u64,
    appended: u64,
    reaped: bool,
}

type ReapingOutbox = Vec<(u16, QuorumMessage)>;

impl ReapingScript {
    /// Creates a core that durably stores a tombstone, which can be reaped after 10 ms.
    fn with_tombstone() -> ReapingScript {
        let config = QuorumConfig {
            members: MemberTable::new(["n1", "n2", "n3"]).unwrap(),
            n: 3,
            r: 2,
            w: 2,
            upkeep: MaintenanceConfig {
                anti_entropy_ms: 0,
                reap_after_ms: 10,
                ..MaintenanceConfig::default()
            },
            vnodes: 4,
            ..fixtures::single_node()
        };
        let mut script = ReapingScript {
            core: QuorumCore::new(config, 1),
            key: "k".into(),
            now_ms: 0,
            appended: 0,
            reaped: false,
        };
        script.step(CoreEvent::Start { mono_offset_ns: 0 });
        let keys = (0..).map(|number| SharedStr::from(format!("k{number}")));
        script.key = keys.into_iter().find(|key| script.first_home_replica(key) == "n1").unwrap();
        assert!(script.deliver_write(1, 3, 7, None).is_empty());
        let sent = script.complete_fsync();
        assert!(matches!(sent[..], [(1, QuorumMessage::WriteReply { op })] if op == op_id(3)));
        script
    }

    fn first_home_replica(&mut self, key: &SharedStr) -> String {
        let mut effects = Vec::new();
        let client = ClientRequestId { connection: 1, request: 1 };
        let body = RequestBody::Replicas { key: key.clone() };
        let header = RequestFrameHeader::default();
        self.core.step(self.now(), CoreEvent::Request { client, header, body }, &mut effects);
        match &effects[..] {
            [CoreEffect::Reply { outcome: ReplyBody::Replicas { nodes }, .. }] => {
                nodes[0].to_string()
            }
            other => panic!("{other:?}"),
        }
    }

    fn now(&self) -> NodeClockTimes {
        let mono_ns = self.now_ms * MS;
        NodeClockTimes { mono_ns, wall_ns: mono_ns }
    }

    fn step(&mut self, event: CoreEvent<QuorumMessage>) -> ReapingOutbox {
        let mut effects = Vec::new();
        self.core.step(self.now(), event, &mut effects);
        let mut sent = ReapingOutbox::new();
        for effect in effects {
            match effect {
                CoreEffect::Append { .. } => self.appended += 1,
                CoreEffect::Send { to, message } => sent.push((to.0, message)),
                CoreEffect::Trace(NodeTraceEvent::Quorum(QuorumEvent::Reap { .. })) => {
                    self.reaped = true
                }
                _ => {}
            }
        }
        sent
    }

    fn deliver(&mut self, from: u16, message: QuorumMessage) -> ReapingOutbox {
        let from = NodeIndex(from);
        self.step(CoreEvent::Message { from, message })
    }

    fn deliver_write(
        &mut self,
        from: u16,
        op: u64,
        counter: u64,
        value: Option<&str>,
    ) -> ReapingOutbox {
        let write = QuorumMessage::Write {
            op: op_id(op),
            key: self.key.clone(),
            version: version(counter),
            value: value.map(SharedStr::from),
            vector: VersionVector::default(),
            siblings: Vec::new(),
        };
        self.deliver(from, write)
    }

    fn complete_fsync(&mut self) -> ReapingOutbox {
        let appended = self.appended;
        self.step(CoreEvent::Durable { appended })
    }

    fn wake_at(&mut self, now_ms: u64) -> ReapingOutbox {
        self.now_ms = now_ms;
        self.step(CoreEvent::Wake)
    }

    fn deliver_fence_reply(
        &mut self,
        from: u16,
        op: OpId,
        (last, closed, hinted): (u64, u64, bool),
    ) -> ReapingOutbox {
        let reply =
            QuorumMessage::FenceReply { op, last: op_id(last), closed: op_id(closed), hinted };
        self.deliver(from, reply)
    }

    /// Has both other replicas acknowledge the tombstone, and returns the ID of the fence requests.
    fn replicate_tombstone(&mut self) -> OpId {
        let op = tombstone_write_op(&self.wake_at(10));
        assert!(self.deliver(1, QuorumMessage::WriteReply { op }).is_empty());
        let sent = self.deliver(2, QuorumMessage::WriteReply { op });
        assert_eq!(fence_receivers(&sent), [1, 2]);
        op
    }
}

fn op_id(number: u64) -> OpId {
    OpId { incarnation: 1, number }
}

fn version(counter: u64) -> ValueVersion {
    ValueVersion { counter, node: "n2".into(), incarnation: 1, sequence: counter }
}

/// Returns the ID of the operation that wrote the tombstone to both other replicas.
fn tombstone_write_op(sent: &ReapingOutbox) -> OpId {
    match sent[..] {
        [
            (1 | 2, QuorumMessage::Write { op, value: None, .. }),
            (1 | 2, QuorumMessage::Write { .. }),
        ] => op,
        _ => panic!("{sent:?}"),
    }
}

/// Returns the receivers of the `Fence` messages.
fn fence_receivers(sent: &ReapingOutbox) -> Vec<u16> {
    let is_fence = |(to, message): &(u16, QuorumMessage)| {
        matches!(message, QuorumMessage::Fence { .. }).then_some(*to)
    };
    sent.iter().filter_map(is_fence).collect()
}

/// Returns the receivers of the `Reap` messages.
fn reap_receivers(sent: &ReapingOutbox) -> Vec<u16> {
    let is_reap = |(to, message): &(u16, QuorumMessage)| {
        matches!(message, QuorumMessage::Reap { .. }).then_some(*to)
    };
    sent.iter().filter_map(is_reap).collect()
}

#[test]
fn no_fence_is_requested_before_all_home_replicas_hold_the_tombstone() {
    let mut script = ReapingScript::with_tombstone();
    assert!(script.wake_at(9).is_empty(), "it is too young");
    let op = tombstone_write_op(&script.wake_at(10));
    assert!(script.deliver(1, QuorumMessage::WriteReply { op }).is_empty());
    assert!(
        script.deliver(1, QuorumMessage::WriteReply { op }).is_empty(),
        "one replica counts once"
    );
    let again = script.wake_at(310);
    assert!(matches!(again[..], [(2, QuorumMessage::Write { .. })]), "{again:?}");
}

#[test]
fn a_tombstone_is_reaped_once_all_older_operations_and_hints_have_ended() {
    let mut script = ReapingScript::with_tombstone();
    let op = script.replicate_tombstone();
    assert!(script.deliver_fence_reply(1, op, (9, 9, false)).is_empty());
    assert!(
        script.deliver_fence_reply(2, op, (5, 4, false)).is_empty(),
        "operation 5 of n3 is open"
    );
    let sent = script.wake_at(310);
    assert_eq!(fence_receivers(&sent), [2]);
    let Some((_, QuorumMessage::Fence { op, .. })) = sent.first() else { panic!("{sent:?}") };
    let op = *op;
    assert!(script.deliver_fence_reply(2, op, (6, 6, true)).is_empty(), "it keeps a hint");
    let sent = script.deliver_fence_reply(2, op, (8, 7, false));
    assert_eq!(reap_receivers(&sent), [1, 2], "what it began since is no matter");
    let fences = sent.iter().find_map(|(_, message)| match message {
        QuorumMessage::Reap { fences, .. } => Some(fences.clone()),
        _ => None,
    });
    let fences = fences.unwrap();
    assert_eq!(fences[1..], [("n2".into(), op_id(9)), ("n3".into(), op_id(5))]);
    assert!(!script.reaped, "its own disk is not asked yet");
    script.complete_fsync();
    assert!(script.reaped && script.core.durable_value(&script.key).is_none());
}

#[test]
fn writes_sent_before_a_fence_are_rejected_permanently() {
    let mut script = ReapingScript::with_tombstone();
    let op = script.replicate_tombstone();
    script.deliver_fence_reply(1, op, (9, 9, false));
    script.deliver_fence_reply(2, op, (5, 5, false));
    script.complete_fsync();
    let appended = script.appended;
    assert!(script.deliver_write(1, 9, 6, Some("old")).is_empty());
    assert!(script.deliver_write(2, 5, 6, Some("old")).is_empty());
    assert_eq!(script.appended, appended, "refused as if it were lost");
    script.deliver_write(2, 6, 8, Some("new"));
    script.complete_fsync();
    assert_eq!(script.core.durable_value(&script.key).unwrap().version, version(8));
}

#[test]
fn a_tombstone_that_was_replaced_is_left_alone() {
    let mut script = ReapingScript::with_tombstone();
    let op = script.replicate_tombstone();
    script.deliver_fence_reply(1, op, (9, 9, false));
    script.deliver_write(1, 10, 8, Some("new"));
    script.complete_fsync();
    script.deliver_fence_reply(2, op, (5, 5, false));
    script.complete_fsync();
    assert!(!script.reaped);
    assert_eq!(script.core.durable_value(&script.key).unwrap().version, version(8));
    assert!(script.wake_at(310).is_empty());
}

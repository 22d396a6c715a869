//! Tests one quorum core with scripted peers. Each test sends a few messages and checks the core's
//! decision. The simulator in `harness/src/run/sim` covers the interleavings that no script does.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod fixtures;

use squall_node::core::{ClientRequestId, CoreEffect, CoreEvent, NodeClockTimes, StoreCore};
use squall_node::members::{MemberTable, NodeIndex, SharedStr};
use squall_node::message::{ReplyBody, RequestBody, RequestFrameHeader};
use squall_node::quorum::{
    MaintenanceConfig, OpId, QuorumConfig, QuorumCore, QuorumMessage, TombstonePolicy,
};
use squall_record::trace::quorum::{QuorumEvent, QuorumStartEvent};
use squall_record::trace::{NodeTraceEvent, ValueVersion, VersionVector};

const CLIENT: ClientRequestId = ClientRequestId { connection: 1, request: 7 };
const MS: u64 = 1_000_000;

/// Disables all background work, so that the core only serves client requests.
const NO_UPKEEP: MaintenanceConfig = MaintenanceConfig {
    anti_entropy_ms: 0,
    hints: false,
    reaping: TombstonePolicy::Never,
    reap_after_ms: 0,
};

/// A core under test and its recorded output. It is node n1, and every node replicates every key.
struct QuorumScript {
    core: QuorumCore,
    now_ms: u64,
    appended: u64,
    traces: Vec<NodeTraceEvent>,
}

type QuorumOutbox = Vec<(u16, QuorumMessage)>;

impl QuorumScript {
    fn new(n: usize, r: usize, w: usize) -> QuorumScript {
        QuorumScript::with_config(n, r, w, |config| config)
    }

    fn with_config(
        n: usize,
        r: usize,
        w: usize,
        change: impl FnOnce(QuorumConfig) -> QuorumConfig,
    ) -> QuorumScript {
        let names: Vec<String> = (1..=n).map(|number| format!("n{number}")).collect();
        let config = change(QuorumConfig {
            members: MemberTable::new(names.iter().map(String::as_str)).unwrap(),
            n,
            r,
            w,
            upkeep: NO_UPKEEP,
            vnodes: 4,
            ..fixtures::single_node()
        });
        config.check().unwrap();
        QuorumScript {
            core: QuorumCore::new(config, 1),
            now_ms: 0,
            appended: 0,
            traces: Vec::new(),
        }
    }

    /// Steps the core and returns its messages to peers and its reply to the client, if any.
    fn step(&mut self, event: CoreEvent<QuorumMessage>) -> (QuorumOutbox, Option<ReplyBody>) {
        let mut effects = Vec::new();
        let mono_ns = self.now_ms * MS;
        self.core.step(NodeClockTimes { mono_ns, wall_ns: mono_ns + 5 }, event, &mut effects);
        let (mut sent, mut reply) = (QuorumOutbox::new(), None);
        for effect in effects {
            match effect {
                CoreEffect::Append { .. } => self.appended += 1,
                CoreEffect::Send { to, message } => sent.push((to.0, message)),
                CoreEffect::Reply { client, outcome } => {
                    assert_eq!((client, reply.replace(outcome)), (CLIENT, None));
                }
                CoreEffect::Trace(event) => self.traces.push(event),
                CoreEffect::Compact { .. } | CoreEffect::Stop { .. } => {
                    panic!("the quorum store has no such effect")
                }
            }
        }
        (sent, reply)
    }

    fn request(&mut self, body: RequestBody) -> (QuorumOutbox, Option<ReplyBody>) {
        self.step(CoreEvent::Request {
            client: CLIENT,
            header: RequestFrameHeader::default(),
            body,
        })
    }

    fn put(&mut self) -> (QuorumOutbox, Option<ReplyBody>) {
        self.request(RequestBody::Put { key: "k".into(), value: "new".into() })
    }

    fn get(&mut self) -> (QuorumOutbox, Option<ReplyBody>) {
        self.request(RequestBody::Get { key: "k".into() })
    }

    fn deliver(&mut self, from: u16, message: QuorumMessage) -> (QuorumOutbox, Option<ReplyBody>) {
        self.step(CoreEvent::Message { from: NodeIndex(from), message })
    }

    /// Delivers a peer's read reply with this version counter, or with no value.
    fn deliver_read_reply(
        &mut self,
        from: u16,
        op: u64,
        counter: Option<u64>,
    ) -> (QuorumOutbox, Option<ReplyBody>) {
        self.deliver(from, read_reply(op, counter.map(version), counter.map(value)))
    }

    fn deliver_write_ack(&mut self, from: u16, op: u64) -> (QuorumOutbox, Option<ReplyBody>) {
        self.deliver(from, QuorumMessage::WriteReply { op: op_id(op) })
    }

    fn complete_fsync(&mut self) -> (QuorumOutbox, Option<ReplyBody>) {
        let appended = self.appended;
        self.step(CoreEvent::Durable { appended })
    }

    fn wake_at(&mut self, now_ms: u64) -> (QuorumOutbox, Option<ReplyBody>) {
        self.now_ms = now_ms;
        self.step(CoreEvent::Wake)
    }
}

fn read_reply(op: u64, version: Option<ValueVersion>, value: Option<SharedStr>) -> QuorumMessage {
    QuorumMessage::ReadReply {
        op: op_id(op),
        version,
        value,
        deleted: false,
        vector: VersionVector::default(),
        siblings: Vec::new(),
        checksum: None,
        floor: 0,
    }
}

fn op_id(number: u64) -> OpId {
    OpId { incarnation: 1, number }
}

fn version(counter: u64) -> ValueVersion {
    ValueVersion { counter, node: "n9".into(), incarnation: 1, sequence: counter }
}

fn value(counter: u64) -> SharedStr {
    format!("v{counter}").into()
}

fn local_version(counter: u64, sequence: u64) -> ValueVersion {
    ValueVersion { counter, node: "n1".into(), incarnation: 1, sequence }
}

/// Returns the receiver and version of each write in `sent`, sorted by receiver.
fn sent_writes(sent: &QuorumOutbox) -> Vec<(u16, ValueVersion)> {
    let version = |message: &QuorumMessage| match message {
        QuorumMessage::Write { version, .. } => Some(version.clone()),
        _ => None,
    };
    let mut writes: Vec<_> =
        sent.iter().filter_map(|(to, message)| Some((*to, version(message)?))).collect();
    writes.sort();
    writes
}

fn describe_outcome(outcome: Option<ReplyBody>) -> String {
    match outcome {
        Some(ReplyBody::Failed { kind, .. }) => format!("failed {kind}"),
        Some(ReplyBody::Unknown { kind, .. }) => format!("unknown {kind}"),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_put_takes_the_version_after_the_largest_of_a_majority() {
    let mut script = QuorumScript::new(3, 2, 2);
    assert_eq!(script.put().0.len(), 2, "both peers are asked, the own replica is asked directly");
    let (sent, reply) = script.deliver_read_reply(1, 1, Some(41));
    assert_eq!(sent_writes(&sent), [(1, local_version(42, 1)), (2, local_version(42, 1))]);
    assert_eq!(reply, None);
    assert_eq!(script.deliver_write_ack(1, 1).1, None, "one of two");
    assert_eq!(
        script.complete_fsync().1,
        Some(ReplyBody::Stored { version: local_version(42, 1) }),
        "the own disk is the second"
    );
}

#[test]
fn two_puts_of_one_key_at_once_get_two_versions() {
    let mut script = QuorumScript::new(3, 2, 2);
    script.put();
    script.put();
    let first = sent_writes(&script.deliver_read_reply(1, 1, Some(5)).0);
    let second = sent_writes(&script.deliver_read_reply(1, 2, Some(5)).0);
    assert_eq!(
        (first[0].1.clone(), second[0].1.clone()),
        (local_version(6, 1), local_version(6, 2))
    );
}

#[test]
fn the_local_acknowledgement_waits_for_the_local_fsync() {
    let mut script = QuorumScript::new(1, 1, 1);
    assert_eq!(script.put().1, None);
    assert_eq!(
        script.get().1,
        Some(ReplyBody::Value { value: None, version: None }),
        "what is not durable is not shown"
    );
    assert_eq!(script.complete_fsync().1, Some(ReplyBody::Stored { version: local_version(1, 1) }));
    assert_eq!(
        script.get().1,
        Some(ReplyBody::Value { value: Some("new".into()), version: Some(local_version(1, 1)) })
    );
}

#[test]
fn a_put_that_sent_no_write_fails_definitely() {
    let mut script = QuorumScript::new(3, 2, 2);
    script.put();
    assert_eq!(script.wake_at(999).1, None);
    assert_eq!(describe_outcome(script.wake_at(1000).1), "failed no-quorum");
    assert!(
        sent_writes(&script.deliver_read_reply(1, 1, Some(3)).0).is_empty(),
        "a late version starts nothing"
    );
}

#[test]
fn a_sent_put_is_retried_with_one_version_and_times_out_as_unknown() {
    let mut script = QuorumScript::new(3, 2, 2);
    script.put();
    script.deliver_read_reply(1, 1, None);
    script.complete_fsync();
    for now_ms in [300, 600, 900] {
        let (sent, reply) = script.wake_at(now_ms);
        assert_eq!(
            sent_writes(&sent),
            [(1, local_version(1, 1)), (2, local_version(1, 1))],
            "the same version again at {now_ms} ms"
        );
        assert_eq!(reply, None);
    }
    assert_eq!(describe_outcome(script.wake_at(1000).1), "unknown timeout");
    assert_eq!(script.deliver_write_ack(1, 1).1, None, "a late acknowledgement changes nothing");
}

#[test]
fn a_shorter_client_deadline_ends_the_operation_sooner() {
    let mut script = QuorumScript::new(3, 2, 2);
    let header = RequestFrameHeader { deadline_ms: Some(50), ..RequestFrameHeader::default() };
    script.step(CoreEvent::Request {
        client: CLIENT,
        header,
        body: RequestBody::Get { key: "k".into() },
    });
    assert_eq!(script.core.wake_at_ns(), Some(50 * MS));
    assert_eq!(describe_outcome(script.wake_at(50).1), "failed no-quorum");
    assert_eq!(script.core.wake_at_ns(), None);
}

#[test]
fn an_acknowledgement_counts_once() {
    let mut script = QuorumScript::new(5, 3, 3);
    script.put();
    script.deliver_read_reply(1, 1, None);
    script.deliver_read_reply(2, 1, None);
    script.deliver_write_ack(1, 1);
    script.deliver_write_ack(1, 1);
    assert_eq!(script.deliver_write_ack(1, 1).1, None);
    script.deliver_write_ack(2, 1);
    assert!(script.deliver_write_ack(3, 1).1.is_some());
}

#[test]
fn a_reply_to_an_earlier_incarnation_is_ignored() {
    let mut script = QuorumScript::new(3, 2, 1);
    script.put();
    script.deliver_read_reply(1, 1, None);
    let former = OpId { incarnation: 0, number: 1 };
    assert_eq!(script.deliver(1, QuorumMessage::WriteReply { op: former }).1, None);
    assert!(script.deliver_write_ack(1, 1).1.is_some());
}

#[test]
fn a_get_of_a_key_never_written_needs_no_write_back() {
    let mut script = QuorumScript::new(3, 2, 2);
    script.get();
    assert_eq!(
        script.deliver_read_reply(2, 1, None).1,
        Some(ReplyBody::Value { value: None, version: None })
    );
}

#[test]
fn a_get_that_meets_enough_holders_returns_at_once() {
    let mut script = QuorumScript::new(3, 2, 2);
    script.get();
    // The peer's reply completes the read quorum, but the local replica has no value, so only one
    // of the two holds the version and a write-back is needed.
    let (sent, reply) = script.deliver_read_reply(1, 1, Some(8));
    assert_eq!((sent_writes(&sent), reply), (vec![(2, version(8))], None));
    let outcome = script.deliver_write_ack(2, 1).1;
    assert_eq!(
        outcome,
        Some(ReplyBody::Value { value: Some(value(8)), version: Some(version(8)) })
    );
    // Once the local replica has the version too, the next get needs no write-back.
    script.complete_fsync();
    script.get();
    assert!(
        matches!(script.deliver_read_reply(1, 2, Some(8)), (sent, Some(ReplyBody::Value { .. })) if sent.is_empty())
    );
}

#[test]
fn a_write_back_is_acknowledged_durably_before_the_reply() {
    let mut script = QuorumScript::new(3, 2, 2);
    script.get();
    script.deliver_read_reply(1, 1, Some(8));
    assert_eq!(script.appended, 1, "the own replica takes the write-back");
    assert!(
        matches!(script.complete_fsync().1, Some(ReplyBody::Value { .. })),
        "and counts once its disk has it"
    );
}

#[test]
fn two_holders_of_four_replies_are_too_few_among_five_replicas() {
    // N - R + 1 is 2, but the version query of a later put reaches only 3 of 5 replicas and could
    // miss both holders.
    let mut script = QuorumScript::new(5, 4, 3);
    script.get();
    script.deliver_read_reply(1, 1, Some(8));
    script.deliver_read_reply(2, 1, Some(8));
    let (sent, reply) = script.deliver_read_reply(3, 1, Some(7));
    assert_eq!(reply, None);
    assert_eq!(sent_writes(&sent), [(3, version(8)), (4, version(8))]);
    let needed = script.traces.iter().any(|event| {
        matches!(
            event,
            NodeTraceEvent::Quorum(QuorumEvent::WriteBack { needed: true, holders: 2, .. })
        )
    });
    assert!(needed, "{:?}", script.traces);
    assert!(script.deliver_write_ack(4, 1).1.is_some());
}

#[test]
fn a_get_whose_write_back_is_not_acknowledged_fails() {
    let mut script = QuorumScript::new(5, 3, 3);
    script.get();
    script.deliver_read_reply(1, 1, Some(8));
    script.deliver_read_reply(2, 1, None);
    assert_eq!(describe_outcome(script.wake_at(1000).1), "failed no-quorum");
}

#[test]
fn without_write_back_the_newest_reply_is_returned_at_once() {
    let mut script =
        QuorumScript::with_config(3, 2, 2, |config| QuorumConfig { write_back: false, ..config });
    script.get();
    let (sent, reply) = script.deliver_read_reply(1, 1, Some(8));
    assert_eq!(
        (sent, reply),
        (vec![], Some(ReplyBody::Value { value: Some(value(8)), version: Some(version(8)) }))
    );
}

#[test]
fn unanswered_requests_are_resent_when_a_link_comes_up() {
    let mut script = QuorumScript::new(5, 3, 3);
    script.put();
    script.deliver_read_reply(1, 1, None);
    script.deliver_read_reply(2, 1, None);
    script.deliver_write_ack(1, 1);
    let link_up = |peer| CoreEvent::LinkUp { peer: NodeIndex(peer) };
    assert_eq!(sent_writes(&script.step(link_up(3)).0), [(3, local_version(1, 1))]);
    assert!(script.step(link_up(1)).0.is_empty(), "it has answered");
}

#[test]
fn a_put_fails_definitely_when_the_version_counter_is_exhausted() {
    let mut script = QuorumScript::new(3, 2, 2);
    script.put();
    assert_eq!(
        describe_outcome(script.deliver_read_reply(1, 1, Some(u64::MAX)).1),
        "failed version-exhausted"
    );
}

#[test]
fn events_are_traced_before_what_depends_on_them() {
    let mut script = QuorumScript::new(1, 1, 1);
    let mut effects = Vec::new();
    let now = NodeClockTimes { mono_ns: 0, wall_ns: 0 };
    let body = RequestBody::Put { key: "k".into(), value: "new".into() };
    script.core.step(
        now,
        CoreEvent::Request { client: CLIENT, header: RequestFrameHeader::default(), body },
        &mut effects,
    );
    script.core.step(now, CoreEvent::Durable { appended: 1 }, &mut effects);
    let order: Vec<&str> = effects
        .iter()
        .map(|effect| match effect {
            CoreEffect::Append { .. } => "append",
            CoreEffect::Send { .. } => "send",
            CoreEffect::Reply { .. } => "reply",
            CoreEffect::Trace(NodeTraceEvent::Quorum(QuorumEvent::Assign { .. })) => "assign",
            CoreEffect::Trace(NodeTraceEvent::Quorum(QuorumEvent::Put { .. })) => "put",
            CoreEffect::Trace(NodeTraceEvent::Quorum(QuorumEvent::Done(_))) => "done",
            CoreEffect::Trace(_) | CoreEffect::Compact { .. } | CoreEffect::Stop { .. } => "other",
        })
        .collect();
    assert_eq!(order, ["assign", "append", "put", "done", "reply"]);
}

#[test]
fn a_restarted_replica_traces_its_recovered_versions() {
    let mut first = QuorumScript::new(1, 1, 1);
    let mut effects = Vec::new();
    let now = NodeClockTimes { mono_ns: 0, wall_ns: 0 };
    let body = RequestBody::Put { key: "k".into(), value: "new".into() };
    first.core.step(
        now,
        CoreEvent::Request { client: CLIENT, header: RequestFrameHeader::default(), body },
        &mut effects,
    );
    let record = effects.into_iter().find_map(|effect| match effect {
        CoreEffect::Append { record } => Some(record),
        _ => None,
    });
    let mut second = QuorumScript::new(1, 1, 1);
    second.core.load(&record.unwrap()).unwrap();
    second.step(CoreEvent::Start { mono_offset_ns: 0 });
    assert!(matches!(
        &second.traces[0],
        NodeTraceEvent::Quorum(QuorumEvent::Start(QuorumStartEvent { n: 1, .. }))
    ));
    assert!(
        matches!(&second.traces[1], NodeTraceEvent::Quorum(QuorumEvent::Put { replayed: true, version, .. }) if *version == local_version(1, 1))
    );
}

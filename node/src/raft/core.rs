//! The Raft core's state, and the dispatch of events and timers to the other modules.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_record::trace::NodeTraceEvent;
use squall_record::trace::raft::{RaftEvent, TraceRole};

use super::clients::PendingCommands;
use super::config::{RaftConfig, node_of_member};
use super::describe::{message_sent_event, receive_event};
use super::disk::DurabilityTracker;
use super::election::VoteTally;
use super::identity::IdentityState;
use super::leader::LeaderState;
use super::log::RaftLog;
use super::machine::StateMachine;
use super::membership::{MembershipHistory, RaftMembership};
use super::message::RaftMessage;
use super::reads::PendingReads;
use super::snapshot::{IncomingSnapshot, RaftSnapshot};
use super::transfer::TransferAwaitingNewLeader;
use crate::bugs::Bug;
use crate::core::{
    ClientRequestId, CoreEffect, CoreEvent, FrameTimestamp, NodeClockTimes, StoreCore,
    StoreStatusCounters,
};
use crate::members::{NodeIndex, SharedStr};
use crate::message::ReplyBody;
use crate::status::RaftStatus;

pub(super) const NS_PER_MS: u64 = 1_000_000;

/// Interval between `health` trace events.
const HEALTH_INTERVAL_NS: u64 = 1_000_000_000;

/// The state machine of one node of the Raft store.
#[derive(Debug)]
pub struct RaftCore {
    pub(super) config: RaftConfig,
    pub(super) incarnation: u64,
    pub(super) rng: ChaCha8Rng,
    /// This member's identity, and the identities that it knows of its peers.
    pub(super) identities: IdentityState,
    pub(super) hard_state: HardState,
    pub(super) log: RaftLog,
    pub(super) configs: MembershipHistory,
    pub(super) machine: StateMachine,
    /// The latest snapshot taken or installed.
    pub(super) snapshot: RaftSnapshot,
    /// A snapshot that is being loaded from disk or received from the leader.
    pub(super) incoming: Option<IncomingSnapshot>,
    pub(super) commit: u64,
    pub(super) applied: u64,
    pub(super) disk: DurabilityTracker,
    pub(super) role: RaftRole,
    /// The leader of the current term, if known.
    pub(super) leader: Option<SharedStr>,
    /// Leader stickiness: until this time the node grants no votes, because it recently heard from
    /// a leader.
    pub(super) sticky_until_ns: u64,
    pub(super) election_at_ns: u64,
    pub(super) pending: PendingCommands,
    pub(super) reads: PendingReads,
    pub(super) handover: Option<TransferAwaitingNewLeader>,
    health_at_ns: u64,
    pub(super) n_messages: u64,
    pub(super) n_appends: u64,
    pub(super) is_stopped: bool,
}

/// The current term and vote. They change together, and are durable before any message that depends
/// on them is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HardState {
    pub(super) term: u64,
    pub(super) vote: Option<SharedStr>,
}

/// The node's Raft role in the current term.
#[derive(Debug)]
pub(super) enum RaftRole {
    Follower,
    PreCandidate(VoteTally),
    Candidate(VoteTally),
    Leader(Box<LeaderState>),
}

/// The context of one step of the Raft core: the current time and the effect buffer.
pub(super) struct RaftStepContext<'a> {
    pub(super) now: NodeClockTimes,
    pub(super) effects: &'a mut Vec<CoreEffect<RaftMessage>>,
}

impl RaftStepContext<'_> {
    pub(super) fn trace(&mut self, event: RaftEvent) {
        self.effects.push(CoreEffect::Trace(NodeTraceEvent::Raft(event)));
    }

    pub(super) fn reply(&mut self, client: ClientRequestId, outcome: ReplyBody) {
        self.effects.push(CoreEffect::Reply { client, outcome });
    }
}

impl StoreCore for RaftCore {
    type Message = RaftMessage;

    fn load(&mut self, record: &[u8]) -> Result<(), String> {
        self.load_record(record)
    }

    fn step(
        &mut self,
        now: NodeClockTimes,
        event: CoreEvent<RaftMessage>,
        effects: &mut Vec<CoreEffect<RaftMessage>>,
    ) {
        if self.is_stopped {
            return;
        }
        let step = &mut RaftStepContext { now, effects };
        match event {
            CoreEvent::Start { mono_offset_ns } => return self.start(step, mono_offset_ns),
            CoreEvent::Durable { appended } => self.on_records_durable(step, appended),
            CoreEvent::Request { client, header, body } => {
                self.on_request(step, client, header, body)
            }
            CoreEvent::Message { from, message } => self.on_message(step, from, message),
            CoreEvent::LinkUp { peer } => self.on_link_up(step, peer),
            CoreEvent::Wake => {}
        }
        self.handle_timers(step);
    }

    fn wake_at_ns(&self) -> Option<u64> {
        if self.is_stopped {
            return None;
        }
        let role_ns = match &self.role {
            RaftRole::Leader(leader) => leader.wake_at_ns(),
            _ => self.election_at_ns,
        };
        [
            Some(role_ns),
            Some(self.health_at_ns),
            self.identities.next_introduction_ns(),
            self.pending.wake_at_ns(),
            self.reads.wake_at_ns(),
            self.reads.forwarded.wake_at_ns(self.heartbeat_ns()),
            self.handover.as_ref().map(|handover| handover.deadline_ns),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn health(&self) -> StoreStatusCounters {
        StoreStatusCounters {
            keys: self.machine.key_count() as u64,
            open_operations: (self.pending.count() + self.reads.count()) as u64,
        }
    }

    fn standing(&self) -> Option<RaftStatus> {
        let (index, membership) = self.configs.latest();
        Some(RaftStatus {
            member: self.member_id().clone(),
            role: self.traced_role().to_string().into(),
            term: self.hard_state.term,
            leader: self.leader_node(),
            commit: self.commit,
            applied: self.applied,
            last: self.log.last_index(),
            last_term: self.log.last().1,
            snapshot: self.snapshot.last.0,
            voters: membership.voters.iter().cloned().collect(),
            learners: membership.learners.iter().cloned().collect(),
            changing: index > self.commit || membership.is_joint(),
        })
    }

    fn sent(
        &self,
        _to: NodeIndex,
        message: &RaftMessage,
        stamp: FrameTimestamp,
    ) -> Option<NodeTraceEvent> {
        Some(NodeTraceEvent::Raft(message_sent_event(message, stamp)))
    }

    fn received(
        &self,
        _from: NodeIndex,
        message: &RaftMessage,
        stamp: FrameTimestamp,
    ) -> Option<NodeTraceEvent> {
        Some(NodeTraceEvent::Raft(receive_event(message, stamp)))
    }
}

impl RaftCore {
    /// Creates the core for one incarnation. `config` must be validated, and `incarnation` must be
    /// durable and not used before. All randomness comes from `seed`.
    pub fn new(config: RaftConfig, incarnation: u64, seed: u64) -> RaftCore {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // Use a separate stream per node and incarnation, so that nodes with the same seed do not
        // time out together or repeat their timeouts after a restart.
        rng.set_stream(incarnation << 16 | u64::from(config.me.0));
        RaftCore {
            identities: IdentityState::new(&config),
            config,
            incarnation,
            rng,
            hard_state: HardState::default(),
            log: RaftLog::default(),
            configs: MembershipHistory::new(0, RaftMembership::default()),
            machine: StateMachine::default(),
            snapshot: RaftSnapshot::default(),
            incoming: None,
            commit: 0,
            applied: 0,
            disk: DurabilityTracker::default(),
            role: RaftRole::Follower,
            leader: None,
            sticky_until_ns: 0,
            election_at_ns: 0,
            pending: PendingCommands::default(),
            reads: PendingReads::default(),
            handover: None,
            health_at_ns: 0,
            n_messages: 0,
            n_appends: 0,
            is_stopped: false,
        }
    }

    /// Returns whether `bug` is enabled; always false in a build without planted bugs.
    pub(super) fn has_bug(&self, bug: Bug) -> bool {
        self.config.planted.has(bug)
    }

    /// Returns the key-value state machine, with all entries applied so far.
    pub fn machine(&self) -> &StateMachine {
        &self.machine
    }

    /// Returns the incarnation number that this core was created with.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Returns this node's member ID.
    pub fn member_id(&self) -> &SharedStr {
        &self.identities.identity.member
    }

    /// Returns the node's role, in which a follower that does not vote is a learner.
    pub fn traced_role(&self) -> TraceRole {
        match self.role {
            RaftRole::Leader(_) => TraceRole::Leader,
            RaftRole::Candidate(_) => TraceRole::Candidate,
            RaftRole::PreCandidate(_) => TraceRole::PreCandidate,
            RaftRole::Follower if self.is_voter() => TraceRole::Follower,
            RaftRole::Follower => TraceRole::Learner,
        }
    }

    pub(super) fn is_voter(&self) -> bool {
        self.configs.latest().1.is_voter(self.member_id())
    }

    /// Returns the name of the node that hosts the leader, to which clients can be redirected.
    pub(super) fn leader_node(&self) -> Option<SharedStr> {
        let node = node_of_member(&self.config.nodes, self.leader.as_ref()?)?;
        Some(self.config.nodes.name(node).clone())
    }

    pub(super) fn set_role(&mut self, step: &mut RaftStepContext<'_>, role: RaftRole) {
        self.role = role;
        step.trace(RaftEvent::Role {
            role: self.traced_role(),
            term: self.hard_state.term,
            last: self.log.last(),
        });
    }

    /// Restarts the election timer with a random duration of one to two minimum timeouts.
    pub(super) fn reset_election_timer(&mut self, now: NodeClockTimes) {
        let shortest_ns = self.config.election_ms.saturating_mul(NS_PER_MS);
        let wait_ns = self.rng.random_range(shortest_ns..shortest_ns.saturating_mul(2));
        self.election_at_ns = now.mono_ns.saturating_add(wait_ns);
    }

    pub(super) fn election_timeout_ns(&self) -> u64 {
        self.config.election_ms.saturating_mul(NS_PER_MS)
    }

    pub(super) fn heartbeat_ns(&self) -> u64 {
        self.config.heartbeat_ms.saturating_mul(NS_PER_MS)
    }

    fn start(&mut self, step: &mut RaftStepContext<'_>, mono_offset_ns: i64) {
        let is_new = self.init_identity_if_new();
        self.emit_startup_event(step, mono_offset_ns);
        if is_new {
            self.persist_identity(step);
        }
        // The previous incarnation may have promised a leader not to vote for one election timeout.
        // That promise is not persisted, so assume that it was made.
        self.sticky_until_ns = step.now.mono_ns.saturating_add(self.election_timeout_ns());
        self.health_at_ns = step.now.mono_ns.saturating_add(HEALTH_INTERVAL_NS);
        self.reset_election_timer(step.now);
    }

    /// Handles every timer that has expired.
    fn handle_timers(&mut self, step: &mut RaftStepContext<'_>) {
        let now_ns = step.now.mono_ns;
        self.expire_commands(step);
        self.expire_reads(step);
        self.advance_follower_reads(step);
        self.expire_transfer_reply(step);
        self.resend_introductions(step);
        match &self.role {
            RaftRole::Leader(_) => self.tick_leader(step),
            _ if now_ns >= self.election_at_ns => self.start_pre_vote(step),
            _ => {}
        }
        if now_ns >= self.health_at_ns {
            self.health_at_ns = now_ns.saturating_add(HEALTH_INTERVAL_NS);
            step.trace(RaftEvent::Health {
                commit: self.commit,
                applied: self.applied,
                term: self.hard_state.term,
                role: self.traced_role(),
                messages: self.n_messages,
                appends: self.n_appends,
            });
        }
    }

    fn on_link_up(&mut self, step: &mut RaftStepContext<'_>, peer: NodeIndex) {
        self.introduce_to(step, peer);
        self.retransmit_to_node(step, peer);
    }
}

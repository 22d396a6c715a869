//! Passes each Raft trace event to the rules that need it, then applies it to the node's state.

use std::collections::BTreeMap;

use squall_record::trace::raft::{
    AckEvent, ApplyEvent, CommitSource, ConfigStage, LogEntryKind, RaftEvent, RaftStartEvent,
    TraceRole,
};
use squall_record::trace::{SharedStr, TraceOutcome};

use super::amplification::AmplificationRule;
use super::clocks::ClockMonitor;
use super::commit::{self, CommitRules};
use super::completeness::LeaderCompletenessRule;
use super::confirm::{self, ReadConfirmationRule, TracedMessage};
use super::context::RaftTraceContext;
use super::election::ElectionRules;
use super::event::{RaftTraceEvent, TraceLogIndex, TraceTerm, VoterConfig};
use super::freshness::{ReadFreshnessRule, TracedRaftRead};
use super::log::{ShadowEntry, ShadowLog};
use super::membership::{self, MembershipRules};
use super::neighbours::RecentEvents;
use super::node::{ConfigChangeCause, LogFsync, StartupLogReplay, TracedNode};
use super::progress::LivenessRule;
use super::slots::LogSlots;
use super::stream::IncarnationAndLamportTime;
use super::truncation::TruncationDetector;
use super::violation::{RaftEventRef, RaftViolations, TraceNodeIndex};
use super::{deposed, exactly_once, matching, monotone, provenance, state, term_order};

/// Number of apply events between two compactions of the checker's state.
const COMPACTION_INTERVAL: u64 = 1_024;

/// Owns the state of all Raft rules and nodes, and dispatches events to them.
#[derive(Debug)]
pub(super) struct RuleDispatcher {
    pub(super) nodes: Vec<TracedNode>,
    pub(super) violations: RaftViolations,
    pub(super) clocks: ClockMonitor,
    pub(super) truncation: TruncationDetector,
    pub(super) progress: LivenessRule,
    pub(super) slots: LogSlots,
    pub(super) n_events: u64,
    member_nodes: BTreeMap<SharedStr, TraceNodeIndex>,
    election: ElectionRules,
    completeness: LeaderCompletenessRule,
    commits: CommitRules,
    exactly_once: exactly_once::ExactlyOnceRule,
    freshness: ReadFreshnessRule,
    confirmations: ReadConfirmationRule,
    membership: MembershipRules,
    amplification: AmplificationRule,
    recent: RecentEvents,
    /// Whether a violation was just found, so that the events that follow are still being collected
    /// for its report.
    is_capturing: bool,
    n_applied: u64,
}

impl RuleDispatcher {
    pub(super) fn new(names: &[String]) -> RuleDispatcher {
        let n_nodes = names.len();
        RuleDispatcher {
            nodes: names.iter().map(|name| TracedNode::new(name)).collect(),
            violations: RaftViolations::default(),
            clocks: ClockMonitor::new(n_nodes),
            truncation: TruncationDetector::new(n_nodes),
            progress: LivenessRule::new(n_nodes),
            slots: LogSlots::default(),
            n_events: 0,
            member_nodes: BTreeMap::new(),
            election: ElectionRules::default(),
            completeness: LeaderCompletenessRule::default(),
            commits: CommitRules::default(),
            exactly_once: exactly_once::ExactlyOnceRule::default(),
            freshness: ReadFreshnessRule::default(),
            confirmations: ReadConfirmationRule::new(n_nodes),
            membership: MembershipRules::default(),
            amplification: AmplificationRule::new(n_nodes),
            recent: RecentEvents::new(n_nodes),
            is_capturing: false,
            n_applied: 0,
        }
    }

    /// Checks the next event. All events that happened before it must have been processed.
    pub(super) fn process_event(&mut self, node: TraceNodeIndex, event: &RaftTraceEvent) {
        self.n_events += 1;
        let event_ref = RaftEventRef {
            node: u8::try_from(node).expect("there are at most 64 nodes"),
            line: event.line,
            mono_ns: event.mono_ns,
        };
        if matches!(event.kind, RaftEvent::Start(_)) {
            self.nodes[node].incarnation = event.incarnation;
            self.clocks.on_node_start(node);
        }
        self.clocks.on_event(event_ref);
        self.recent.push(node, event);
        if self.is_capturing {
            self.is_capturing = false;
            for violation in &mut self.violations.groups {
                self.is_capturing |= violation.earliest.nearby_events.add_later_event(node, event);
            }
        }
        let n_known = self.violations.groups.len();
        self.check_log_after_replay(node, event_ref, &event.kind);
        self.dispatch(node, event_ref, &event.kind);
        if self.violations.groups.len() > n_known {
            let nearby = self.recent.capture_around_violation();
            for violation in &mut self.violations.groups[n_known..] {
                violation.earliest.nearby_events = nearby.clone();
            }
            self.is_capturing = true;
        }
    }

    fn dispatch(&mut self, node: TraceNodeIndex, event_ref: RaftEventRef, kind: &RaftEvent) {
        match kind {
            RaftEvent::Start(start) => self.on_start(node, event_ref, start),
            RaftEvent::Hard { term, vote } => {
                self.on_hard_state(node, event_ref, *term, vote.as_ref())
            }
            RaftEvent::Role { role, term, last } => {
                self.on_role_change(node, event_ref, *role, (*term, *last))
            }
            RaftEvent::Append { index, term, digest, entry, .. } => {
                let is_config = *entry == LogEntryKind::Config;
                self.on_append(node, event_ref, (*index, *term, digest.0), is_config)
            }
            RaftEvent::Truncate { from, term } => self.on_truncate(node, event_ref, *from, *term),
            RaftEvent::Fsync { upto, term_at, .. } => {
                self.on_fsync(node, event_ref, (*upto, *term_at))
            }
            RaftEvent::Commit { to, term_at, by, term } => {
                self.on_commit(node, event_ref, (*to, *term_at, *term), *by)
            }
            RaftEvent::Apply(apply) => self.on_apply(node, event_ref, apply),
            RaftEvent::SnapTake { index, term_at, state_hash } => {
                self.on_snapshot_taken(node, event_ref, (*index, *term_at, state_hash.0))
            }
            RaftEvent::SnapInstall { index, term_at, state_hash, .. } => {
                self.on_snapshot_installed(node, event_ref, (*index, *term_at, state_hash.0))
            }
            RaftEvent::Config { index, voters, voters_old, stage, .. } => {
                let config = VoterConfig::new(voters, voters_old.as_deref());
                let (context, rules) = self.borrow_context_and_rules(node, event_ref);
                rules.membership.check_config(context, *index, *stage, &config, rules.violations);
                let state = &mut self.nodes[node];
                // The configuration took effect when it was appended, and a later one may have
                // replaced it.
                let is_past = *stage == ConfigStage::Committed
                    && state.config_entries.last().is_some_and(|(last, _)| last > index);
                if !is_past {
                    state.config = config;
                }
            }
            RaftEvent::Ack(ack) => self.on_ack(node, event_ref, ack),
            RaftEvent::Read { index, applied, basis, begun_ns, term, .. } => {
                let confirmed =
                    confirm::ReadToConfirm { basis: *basis, begun_ns: *begun_ns, term: *term };
                let read = TracedRaftRead {
                    index: *index,
                    applied: *applied,
                    basis: *basis,
                    begun_ns: *begun_ns,
                };
                self.amplification.n_responses += 1;
                let (context, rules) = self.borrow_context_and_rules(node, event_ref);
                rules.freshness.check_read(context, read, rules.clocks, rules.violations);
                rules.confirmations.check_read(context, confirmed, rules.violations);
            }
            RaftEvent::Send { to, id, m: message, term, ok, .. } => {
                let incarnation = self.nodes[node].incarnation;
                self.truncation.record_send(node, incarnation, id.number);
                self.clocks.on_send(event_ref, incarnation, id.number);
                let traced =
                    TracedMessage { id: (incarnation, id.number), message: *message, term: *term };
                self.confirmations.on_send(event_ref, self.node_hosting_member(to), traced);
                let (context, rules) = self.borrow_context_and_rules(node, event_ref);
                rules.election.check_send(context, to, *message, *term, *ok, rules.violations);
                deposed::check_deposed_leader_is_silent(context, *message, *term, rules.violations);
                if let Some(change) = context.node_state().config_switch {
                    rules.membership.check_config_switch(context, change, rules.violations);
                    membership::finish_config_switch(&mut self.nodes[node]);
                }
            }
            RaftEvent::Receive { id, m: message, term, .. } => {
                let traced = TracedMessage {
                    id: (id.incarnation, id.number),
                    message: *message,
                    term: *term,
                };
                self.on_receive(event_ref, &id.name, traced);
            }
            RaftEvent::Health { messages, appends, .. } => {
                let (context, rules) = self.borrow_context_and_rules(node, event_ref);
                rules.amplification.check_health_report(
                    context,
                    *messages,
                    *appends,
                    rules.violations,
                );
                self.sample_commit_and_applied_index(node, event_ref);
            }
            RaftEvent::Other => {}
        }
    }

    fn on_start(&mut self, node: TraceNodeIndex, event_ref: RaftEventRef, start: &RaftStartEvent) {
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        rules.election.check_start(context, start, rules.violations);
        monotone::check_start(context, start, rules.violations);
        state::check_startup_state_hash(context, start, rules.slots, rules.violations);
        self.commits.on_node_start(start.commit);
        self.amplification.on_node_start(node);
        self.progress.on_role_change(event_ref, TraceRole::Follower, start.term);
        self.member_nodes.insert(start.member.clone(), node);
        self.truncation.on_start(node, self.nodes[node].incarnation);
        let seen = self.slots.get(start.base.0).and_then(|slot| slot.entry(start.base.1)?.hash);
        let state = &mut self.nodes[node];
        if state.start.is_none() && start.last.0 > 0 {
            self.membership.has_untraced_prefix = true;
        }
        if state.member_name() != Some(&start.member) {
            state.durable.clear();
        }
        let hash = state.prefix_hash_at(start.base.0).or(seen);
        state.replay = Some(StartupLogReplay { event_ref, must_recover: state.durable.last() });
        state.log = ShadowLog::from_base(start.base, hash);
        (state.hard_state, state.hard_state_at) =
            ((start.term, start.vote.clone()), Some(event_ref));
        (state.role, state.role_at, state.higher_term) =
            (TraceRole::Follower, Some(event_ref), None);
        (state.commit, state.applied, state.snapshot) = (start.commit, start.applied, start.base.0);
        state.config = VoterConfig::new(&start.voters, start.voters_old.as_deref());
        state.config_entries.clear();
        (state.base_config, state.config_switch, state.installed) = (None, None, None);
        state.maybe_durable_upto = 0;
        state.start = Some(Box::new(start.clone()));
        self.sample_commit_and_applied_index(node, event_ref);
    }

    /// Checks the log that a restarted node recovered from disk. The check runs at the first event
    /// after the node has finished replaying its log; for other events this does nothing.
    fn check_log_after_replay(
        &mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
        kind: &RaftEvent,
    ) {
        let is_replay = matches!(
            kind,
            RaftEvent::Start(_)
                | RaftEvent::Append { replayed: true, .. }
                | RaftEvent::Fsync { replayed: true, .. }
        );
        let Some(replay) = self.nodes[node].replay.filter(|_| !is_replay) else {
            return;
        };
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        commit::check_recovered_log(context, replay.event_ref, rules.violations);
        if let Some(start) = &context.node_state().start {
            let context = RaftTraceContext { event_ref: replay.event_ref, ..context };
            matching::check_reported_last_entry(context, start.last, rules.violations);
        }
        let state = &mut self.nodes[node];
        if state.config_entries.is_empty() {
            state.base_config = Some(state.config.clone());
            self.membership.record_initial_config(state);
        }
        state.replay = None;
        // Clear the marks so that a loss is reported only once.
        if state.durable.last().is_some_and(|mark| mark.upto > state.log.last_index()) {
            state.durable.clear();
        }
    }

    fn on_hard_state(
        &mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
        term: TraceTerm,
        vote: Option<&SharedStr>,
    ) {
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        monotone::check_persisted_term(context, term, rules.violations);
        rules.election.check_hard_state(context, term, vote, rules.violations);
        let state = &mut self.nodes[node];
        (state.hard_state, state.hard_state_at) = ((term, vote.cloned()), Some(event_ref));
    }

    fn on_role_change(
        &mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
        role: TraceRole,
        (term, last_entry): (TraceTerm, (TraceLogIndex, TraceTerm)),
    ) {
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        monotone::check_role_change(context, role, term, rules.violations);
        matching::check_reported_last_entry(context, last_entry, rules.violations);
        if role == TraceRole::Leader {
            rules.election.check_leader(context, term, rules.violations);
            rules.completeness.on_elected(context, term, rules.violations);
            rules.membership.check_uses_latest_config(context, "leads", rules.violations);
        } else if role == TraceRole::Candidate {
            rules.membership.check_uses_latest_config(context, "requests votes", rules.violations);
        }
        self.progress.on_role_change(event_ref, role, term);
        let state = &mut self.nodes[node];
        (state.role, state.role_at) = (role, Some(event_ref));
    }

    fn on_append(
        &mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
        (index, term, digest): (TraceLogIndex, TraceTerm, u64),
        is_config: bool,
    ) {
        let is_new = self.slots.get(index).is_none_or(|slot| slot.entry(term).is_none());
        self.amplification.n_entries += u64::from(is_new);
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        let hash = matching::check_append_and_hash_log(
            context,
            index,
            term,
            digest,
            rules.slots,
            rules.violations,
        );
        let state = &mut self.nodes[node];
        let last = state.log.last_index();
        if index <= last {
            state.log.truncate(index);
            membership::truncate_config_entries(state, index, event_ref);
        }
        if index != state.log.last_index() + 1 {
            // T4 has already reported the gap; restart the log copy here and continue.
            state.log = ShadowLog::from_base((index - 1, 0), None);
        }
        state.log.push(ShadowEntry { term, digest, hash });
        if is_config {
            membership::push_config_entry(state, index, term);
        }
    }

    fn on_truncate(
        &mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
        from: TraceLogIndex,
        term: TraceTerm,
    ) {
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        matching::check_truncate(context, from, term, rules.slots, rules.violations);
        let state = &mut self.nodes[node];
        if from <= state.log.base_index() {
            state.log = ShadowLog::from_base((from - 1, 0), None);
            state.durable.clear();
        } else {
            state.durable.truncate(from, state.log.term_at(from - 1));
            state.maybe_durable_upto = state.maybe_durable_upto.min(from - 1);
            state.log.truncate(from);
        }
        membership::truncate_config_entries(state, from, event_ref);
    }

    fn on_fsync(
        &mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
        (last_synced_index, entry_term): (TraceLogIndex, TraceTerm),
    ) {
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        term_order::check_synced_entry_term(
            context,
            (last_synced_index, entry_term),
            rules.violations,
        );
        let state = &mut self.nodes[node];
        // If the entry was replaced while the fsync was in progress, the new one may not be
        // durable.
        if state.log.term_at(last_synced_index) == Some(entry_term) {
            state.maybe_durable_upto = 0;
            state.durable.record(LogFsync {
                upto: last_synced_index,
                term_at: entry_term,
                event_ref,
            });
        }
    }

    fn on_commit(
        &mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
        (commit_index, entry_term, current_term): (TraceLogIndex, TraceTerm, TraceTerm),
        source: CommitSource,
    ) {
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        monotone::check_commit_index_is_monotonic(context, commit_index, rules.violations);
        // A snapshot's index is known to be committed before the log has it.
        if source != CommitSource::Snapshot {
            state::check_commit_advance(
                context,
                commit_index,
                entry_term,
                rules.slots,
                rules.violations,
            );
        }
        if source == CommitSource::Count {
            rules.membership.check_uses_latest_config(context, "commits", rules.violations);
            if rules.commits.check_leader_commit(
                context,
                (commit_index, entry_term, current_term),
                rules.clocks,
                rules.slots,
                rules.violations,
            ) {
                rules.completeness.on_commit(context, commit_index, current_term, rules.violations);
            }
        } else {
            rules.commits.check_follower_commit(
                context,
                commit_index,
                entry_term,
                source,
                rules.violations,
            );
        }
        let state = &mut self.nodes[node];
        state.commit = state.commit.max(commit_index);
        self.sample_commit_and_applied_index(node, event_ref);
    }

    fn on_apply(&mut self, node: TraceNodeIndex, event_ref: RaftEventRef, apply: &ApplyEvent) {
        let is_first =
            self.slots.get_or_insert(apply.index).is_some_and(|slot| slot.applied.is_none());
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        monotone::check_apply(context, apply.index, rules.violations);
        state::check_applied_entry(context, apply, rules.slots, rules.violations);
        if is_first {
            rules.exactly_once.check_not_applied_before(
                context,
                apply,
                rules.slots,
                rules.violations,
            );
            exactly_once::check_failed_command_has_no_effect(
                apply.index,
                rules.slots,
                rules.violations,
            );
            provenance::check_entry_came_from_leader(context, apply, rules.slots, rules.violations);
        }
        rules.membership.on_apply(apply.index, apply.term_at);
        self.nodes[node].applied = apply.index;
        self.sample_commit_and_applied_index(node, event_ref);
        self.n_applied += 1;
        if self.n_applied.is_multiple_of(COMPACTION_INTERVAL) {
            self.discard_applied_entries();
        }
    }

    /// Frees the checker's own records of the log entries that every node has applied.
    fn discard_applied_entries(&mut self) {
        let begun = self.nodes.iter().filter(|state| state.start.is_some());
        let by_all = begun.map(|state| state.applied).min().unwrap_or(0);
        let forgotten = self.slots.discard_applied_slots(by_all);
        for state in &mut self.nodes {
            state.compact(forgotten);
        }
    }

    fn on_snapshot_taken(
        &mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
        (index, entry_term, state_hash): (TraceLogIndex, TraceTerm, u64),
    ) {
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        state::check_locally_created_snapshot(
            context,
            index,
            entry_term,
            state_hash,
            rules.slots,
            rules.violations,
        );
        let state = &mut self.nodes[node];
        let hash = state.log.hash_at(index);
        state.record_snapshot_hash(index, hash);
        state.snapshot = state.snapshot.max(index);
    }

    fn on_snapshot_installed(
        &mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
        (index, term_at, state_hash): (TraceLogIndex, TraceTerm, u64),
    ) {
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        monotone::check_installed_snapshot_index(context, index, rules.violations);
        state::check_snapshot_installed(
            context,
            index,
            term_at,
            state_hash,
            rules.slots,
            rules.violations,
        );
        let seen = self.slots.get(index).and_then(|slot| slot.entry(term_at)?.hash);
        let state = &mut self.nodes[node];
        if state.log.term_at(index) == Some(term_at) {
            state.maybe_durable_upto = state.log.last_index();
            state.log.compact(index);
        } else {
            state.log = ShadowLog::from_base((index, term_at), seen);
            state.durable.clear();
            state.config_entries.clear();
            (state.base_config, state.config_switch) =
                (None, Some(ConfigChangeCause::Installed(index, event_ref)));
        }
        state.installed = Some((index, term_at, event_ref));
        let hash = state.log.hash_at(index);
        state.record_snapshot_hash(index, hash);
        state.applied = index;
        state.commit = state.commit.max(index);
        state.snapshot = state.snapshot.max(index);
        self.sample_commit_and_applied_index(node, event_ref);
    }

    fn on_ack(&mut self, node: TraceNodeIndex, event_ref: RaftEventRef, ack: &AckEvent) {
        self.amplification.n_responses += 1;
        if ack.index == 0 {
            return;
        }
        let (context, rules) = self.borrow_context_and_rules(node, event_ref);
        exactly_once::check_ack(context, ack, rules.slots, rules.violations);
        if ack.outcome == TraceOutcome::Ok {
            rules.commits.check_client_ack(context, ack.index, ack.term_at, rules.violations);
            rules.freshness.check_ack(context, ack.index, rules.clocks, rules.violations);
        }
    }

    fn on_receive(&mut self, event_ref: RaftEventRef, from: &SharedStr, traced: TracedMessage) {
        let (incarnation, stamp) = traced.id;
        let Some(sender_node) = self.node_hosting_member(from) else { return };
        self.truncation.record_receive(sender_node, incarnation, stamp, event_ref);
        let (sender, receiver) =
            (&self.nodes[sender_node].name, &self.nodes[usize::from(event_ref.node)].name);
        self.clocks.on_receive(event_ref, (sender_node, sender), receiver, (incarnation, stamp));
        self.confirmations.on_receive(event_ref, sender_node, traced);
        let receiver = &self.nodes[usize::from(event_ref.node)];
        let received = (from, traced.message, traced.term);
        if let Some(term) =
            deposed::higher_term_in_reply(receiver, &self.nodes[sender_node], received)
        {
            self.nodes[usize::from(event_ref.node)].higher_term = Some((term, event_ref));
        }
    }

    /// For a `receive` event, returns the sending node and the send's incarnation and timestamp.
    pub(super) fn locate_matching_send(
        &self,
        event: &RaftTraceEvent,
    ) -> Option<(TraceNodeIndex, IncarnationAndLamportTime)> {
        let RaftEvent::Receive { id, .. } = &event.kind else {
            return None;
        };
        Some((self.node_hosting_member(&id.name)?, (id.incarnation, id.number)))
    }

    fn node_hosting_member(&self, member: &str) -> Option<TraceNodeIndex> {
        let by_name = || self.nodes.iter().position(|state| state.name == member);
        self.member_nodes.get(member).copied().or_else(by_name)
    }

    fn sample_commit_and_applied_index(&mut self, node: TraceNodeIndex, event_ref: RaftEventRef) {
        let state = &self.nodes[node];
        self.progress.record_sample(event_ref, state.commit, state.applied);
    }

    /// Splits the borrow of `self` into the read-only context and the mutable rule state.
    fn borrow_context_and_rules<'a>(
        &'a mut self,
        node: TraceNodeIndex,
        event_ref: RaftEventRef,
    ) -> (RaftTraceContext<'a>, BorrowedRaftRules<'a>) {
        let context = RaftTraceContext {
            nodes: &self.nodes,
            member_nodes: &self.member_nodes,
            node,
            event_ref,
        };
        let rules = BorrowedRaftRules {
            violations: &mut self.violations,
            clocks: &self.clocks,
            slots: &mut self.slots,
            election: &mut self.election,
            completeness: &mut self.completeness,
            commits: &mut self.commits,
            exactly_once: &mut self.exactly_once,
            freshness: &mut self.freshness,
            confirmations: &self.confirmations,
            membership: &mut self.membership,
            amplification: &mut self.amplification,
        };
        (context, rules)
    }
}

/// The fields of [`RuleDispatcher`] that hold the rules' state, borrowed separately. This lets a
/// rule update its state while it reads a `RaftTraceContext`.
struct BorrowedRaftRules<'a> {
    violations: &'a mut RaftViolations,
    clocks: &'a ClockMonitor,
    slots: &'a mut LogSlots,
    election: &'a mut ElectionRules,
    completeness: &'a mut LeaderCompletenessRule,
    commits: &'a mut CommitRules,
    exactly_once: &'a mut exactly_once::ExactlyOnceRule,
    freshness: &'a mut ReadFreshnessRule,
    confirmations: &'a ReadConfirmationRule,
    membership: &'a mut MembershipRules,
    amplification: &'a mut AmplificationRule,
}

//! Rules T1 (election safety) and T2 (one durable vote per term).

use std::collections::BTreeMap;

use squall_record::trace::SharedStr;
use squall_record::trace::raft::{RaftStartEvent, TraceMessageKind};

use super::context::RaftTraceContext;
use super::event::TraceTerm;
use super::violation::{RaftEventRef, RaftTraceRule, RaftViolations};

/// Maximum number of votes kept, enough for 13,000 elections among five nodes. The lowest terms are
/// evicted first.
const VOTES_MAX: usize = 1 << 16;

/// State for checking that each term has at most one leader (rule T1) and one vote per member (rule
/// T2).
#[derive(Debug, Clone, Default)]
pub(super) struct ElectionRules {
    votes: BTreeMap<(TraceTerm, SharedStr), (SharedStr, RaftEventRef)>,
    leaders: BTreeMap<TraceTerm, (SharedStr, RaftEventRef)>,
}

impl ElectionRules {
    /// Checks a newly persisted term and vote against the node's earlier votes.
    pub(super) fn check_hard_state(
        &mut self,
        context: RaftTraceContext<'_>,
        term: TraceTerm,
        vote: Option<&SharedStr>,
        violations: &mut RaftViolations,
    ) {
        let state = context.node_state();
        let Some(member) = state.member_name() else { return };
        let (term_before, vote_before) = &state.hard_state;
        if term == *term_before
            && vote.is_none()
            && let Some(before) = vote_before
        {
            self.report_forgotten_vote(context, term, before, violations);
        }
        self.record_vote(context, term, member, vote, violations);
    }

    /// Checks that a restarted node recovered the vote that it had persisted.
    pub(super) fn check_start(
        &mut self,
        context: RaftTraceContext<'_>,
        start: &RaftStartEvent,
        violations: &mut RaftViolations,
    ) {
        let state = context.node_state();
        if state.member_name() == Some(&start.member)
            && state.hard_state.0 == start.term
            && start.vote.is_none()
            && let Some(before) = &state.hard_state.1
        {
            self.report_forgotten_vote(context, start.term, before, violations);
        }
        self.record_vote(context, start.term, &start.member, start.vote.as_ref(), violations);
    }

    fn report_forgotten_vote(
        &self,
        context: RaftTraceContext<'_>,
        term: TraceTerm,
        voted_for: &SharedStr,
        violations: &mut RaftViolations,
    ) {
        violations.add(RaftTraceRule::OneVote, || {
            let message =
                format!("{} forgot its vote for {voted_for} in term {term}", context.node_name());
            let voted = context.node_state().hard_state_at.map(|event_ref| {
                event_ref.with_text(format!("vote for {voted_for} in term {term} is durable"))
            });
            let now = context.event_ref.with_text(format!("term {term} without a vote"));
            (message, voted.into_iter().chain([now]).collect())
        });
    }

    fn record_vote(
        &mut self,
        context: RaftTraceContext<'_>,
        term: TraceTerm,
        member: &SharedStr,
        vote: Option<&SharedStr>,
        violations: &mut RaftViolations,
    ) {
        let Some(vote) = vote else { return };
        let votes = self.votes.entry((term, member.clone()));
        let (before, at) = votes.or_insert_with(|| (vote.clone(), context.event_ref));
        if before != vote {
            violations.add(RaftTraceRule::OneVote, || {
                let message =
                    format!("{member} voted twice in term {term}: for {before} and for {vote}");
                let cite = |name: &str| format!("vote for {name} in term {term} is durable");
                (message, vec![at.with_text(cite(before)), context.event_ref.with_text(cite(vote))])
            });
        }
        if self.votes.len() > VOTES_MAX {
            self.votes.pop_first();
        }
    }

    /// Checks that a vote is durable before the reply that grants it is sent.
    pub(super) fn check_send(
        &self,
        context: RaftTraceContext<'_>,
        to: &SharedStr,
        message: TraceMessageKind,
        term: TraceTerm,
        ok: Option<bool>,
        violations: &mut RaftViolations,
    ) {
        let Some(member) = context.node_state().member_name() else { return };
        if (message, ok) != (TraceMessageKind::VoteReply, Some(true)) {
            return;
        }
        let vote = self.votes.get(&(term, member.clone()));
        if vote.is_some_and(|(vote, _)| context.is_same_member(vote, to)) {
            return;
        }
        violations.add(RaftTraceRule::OneVote, || {
            let message = format!(
                "{} granted {to} its vote in term {term} before the vote was durable",
                context.node_name()
            );
            let other = vote.map(|(vote, at)| {
                at.with_text(format!("vote for {vote} in term {term} is durable"))
            });
            let grant =
                context.event_ref.with_text(format!("vote reply (yes) to {to}, term {term}"));
            (message, other.into_iter().chain([grant]).collect())
        });
    }

    /// Checks that a new leader is the only one in `term` and was elected by a majority.
    pub(super) fn check_leader(
        &mut self,
        context: RaftTraceContext<'_>,
        term: TraceTerm,
        violations: &mut RaftViolations,
    ) {
        let Some(member) = context.node_state().member_name() else { return };
        let (first, at) = self.leaders.entry(term).or_insert((member.clone(), context.event_ref));
        let cite = |event_ref: RaftEventRef, leader: &SharedStr| {
            event_ref.with_text(format!("{leader} is leader in term {term}"))
        };
        if first != member {
            violations.add(RaftTraceRule::ElectionSafety, || {
                let message = format!("term {term} has two leaders, {first} and {member}");
                (message, vec![cite(*at, first), cite(context.event_ref, member)])
            });
        }
        self.check_vote_majority(context, term, member, violations);
        if self.leaders.len() > VOTES_MAX {
            self.leaders.pop_first();
        }
    }

    fn check_vote_majority(
        &self,
        context: RaftTraceContext<'_>,
        term: TraceTerm,
        member: &SharedStr,
        violations: &mut RaftViolations,
    ) {
        let vote_of = |voter: &SharedStr| self.votes.get(&(term, voter.clone()));
        let config = &context.node_state().config;
        let has_voted = |voter: &SharedStr| vote_of(voter).is_some_and(|(vote, _)| vote == member);
        let Some(missing) = context.find_quorum_shortfall(config, |voter, _| has_voted(voter))
        else {
            return;
        };
        violations.add_assuming_complete_traces(RaftTraceRule::ElectionSafety, missing.absent, || {
            let (n_votes, n_voters) = (missing.n_counted, missing.n_voters);
            let message = format!(
                "{member} became leader in term {term} with durable votes from only {n_votes} of \
                 {n_voters} voters"
            );
            let votes = config.voter_sets().flatten().filter_map(|voter| {
                let (vote, at) = vote_of(voter)?;
                Some(at.with_text(format!("{voter} votes for {vote} in term {term}")))
            });
            let mut evidence: Vec<_> = votes.collect();
            evidence.dedup();
            evidence
                .push(context.event_ref.with_text(format!("{member} is leader in term {term}")));
            (message, evidence)
        });
    }
}

//! Rule T7, leader completeness: a leader has every entry committed in lower terms.
//!
//! Only lower terms count. A paused candidate can win a stale term late, long after entries of
//! higher terms were committed, and need not have those (evidence-fuzzing §5.2, the false-alarm
//! lesson). Elections and commits may arrive in any order, so each is compared with all earlier
//! events of the other kind.

use std::collections::BTreeMap;

use squall_record::trace::SharedStr;

use super::context::RaftTraceContext;
use super::describe::format_entry;
use super::event::{TraceLogIndex, TraceTerm};
use super::log::{LogTermSummary, TermLookup};
use super::violation::{RaftEventRef, RaftTraceRule, RaftViolations};

/// Maximum number of terms kept. The lowest are evicted first.
const TERMS_MAX: usize = 1 << 12;

/// Checks Raft's leader completeness property (rule T7). For each term, it remembers the log that
/// the leader was elected with, and the highest index committed.
#[derive(Debug, Clone, Default)]
pub(super) struct LeaderCompletenessRule {
    elected: BTreeMap<TraceTerm, ElectedLeader>,
    committed: BTreeMap<TraceTerm, (TraceLogIndex, RaftEventRef)>,
}

#[derive(Debug, Clone)]
struct ElectedLeader {
    member: SharedStr,
    log: LogTermSummary,
    event_ref: RaftEventRef,
}

impl LeaderCompletenessRule {
    /// Checks that a new leader of `term` has the entries committed in lower terms.
    pub(super) fn on_elected(
        &mut self,
        context: RaftTraceContext<'_>,
        term: TraceTerm,
        violations: &mut RaftViolations,
    ) {
        let state = context.node_state();
        let Some(member) = state.member_name() else { return };
        let elected = ElectedLeader {
            member: member.clone(),
            log: state.log.term_summary(),
            event_ref: context.event_ref,
        };
        // Each term's highest committed index is enough: by T4, a log with that entry has all
        // earlier ones.
        for (commit_term, (index, at)) in self.committed.range(..term) {
            check_leader_has_entry(term, &elected, (*commit_term, *index, *at), violations);
        }
        self.elected.insert(term, elected);
        if self.elected.len() > TERMS_MAX {
            self.elected.pop_first();
        }
    }

    /// Checks that the known leaders of higher terms have the entry committed at `index` in `term`.
    pub(super) fn on_commit(
        &mut self,
        context: RaftTraceContext<'_>,
        index: TraceLogIndex,
        term: TraceTerm,
        violations: &mut RaftViolations,
    ) {
        let highest = self.committed.entry(term).or_insert((index, context.event_ref));
        if highest.0 < index {
            *highest = (index, context.event_ref);
        }
        for (leader_term, elected) in self.elected.range(term.saturating_add(1)..) {
            check_leader_has_entry(
                *leader_term,
                elected,
                (term, index, context.event_ref),
                violations,
            );
        }
        if self.committed.len() > TERMS_MAX {
            self.committed.pop_first();
        }
    }
}

fn check_leader_has_entry(
    leader_term: TraceTerm,
    elected: &ElectedLeader,
    (commit_term, index, commit_event): (TraceTerm, TraceLogIndex, RaftEventRef),
    violations: &mut RaftViolations,
) {
    let has = match elected.log.lookup(index) {
        // By T8, the committed entry belongs to the term in which it was committed.
        TermLookup::Term(own) if own == commit_term => return,
        TermLookup::Compacted => return,
        TermLookup::Term(own) => format!("has {}", format_entry(index, own)),
        TermLookup::PastTheEnd => "ends before that index".into(),
    };
    violations.add(RaftTraceRule::LeaderCompleteness, || {
        let leader = &elected.member;
        let entry_text = format_entry(index, commit_term);
        let message = format!(
            "{leader} is the leader of term {leader_term} but is missing {entry_text}, which was committed in \
             term {commit_term}: its log {has}"
        );
        let evidence = vec![
            commit_event.with_text(
                format!("commits {entry_text} by counting replicas, in term {commit_term}")
            ),
            elected.event_ref.with_text(format!("{leader} is leader in term {leader_term}")),
        ];
        (message, evidence)
    });
}

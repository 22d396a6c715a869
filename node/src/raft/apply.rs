//! Applies committed entries in order, replies to the clients that proposed them, and triggers
//! snapshots.

use squall_record::trace::raft::{ApplyEvent, CommitSource, RaftEvent};

use super::core::{RaftCore, RaftStepContext};
use super::describe::client_request_for_trace;
use super::entry::{CommandOrigin, RaftCommand};
use crate::bugs::Bug;

impl RaftCore {
    /// Advances the commit index, applies the newly committed entries, and takes a snapshot if one
    /// is due. `reason` goes into the trace: `count` if this leader counted a majority, or `leader`
    /// if a follower learnt the index from its leader.
    pub(super) fn advance_commit(
        &mut self,
        step: &mut RaftStepContext<'_>,
        new_commit_index: u64,
        reason: CommitSource,
    ) {
        self.commit = new_commit_index;
        step.trace(RaftEvent::Commit {
            to: new_commit_index,
            term_at: self.log.term_at(new_commit_index).unwrap_or(0),
            by: reason,
            term: self.hard_state.term,
        });
        self.apply_committed_entries(step);
        self.serve_ready_follower_reads(step);
        if self.applied.saturating_sub(self.snapshot.last.0) >= self.config.snapshot_every {
            self.take_snapshot(step);
        }
    }

    fn apply_committed_entries(&mut self, step: &mut RaftStepContext<'_>) {
        while self.applied < self.commit {
            let Some(entry) = self.log.entry(self.applied + 1).cloned() else {
                return;
            };
            let applied = if self.has_bug(Bug::R20) {
                self.machine.apply_without_deduplication(&entry)
            } else {
                self.machine.apply(&entry)
            };
            self.applied = entry.index();
            let origin = entry.command().origin();
            let CommandOrigin { client, sequence, session } = client_request_for_trace(origin);
            step.trace(RaftEvent::Apply(ApplyEvent {
                index: entry.index(),
                term_at: entry.term(),
                digest: entry.digest(),
                state_hash: self.machine.hash(),
                client,
                sequence,
                session,
                effect: applied.effect,
            }));
            match entry.command() {
                RaftCommand::Noop { births } => self.learn_data_directory_ids(step, births),
                RaftCommand::Config(membership) => {
                    self.trace_config_committed(step, entry.index(), membership)
                }
                RaftCommand::Open { .. } | RaftCommand::Write { .. } => {
                    self.reply_to_proposer(step, &entry, &applied)
                }
            }
        }
    }
}

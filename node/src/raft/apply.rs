//! Applies committed entries in order, replies to the clients that proposed them, and triggers
//! snapshots.

use super::core::{RaftCore, RaftStepContext};
use super::describe::origin_if_in_session;
use super::entry::RaftCommand;
use crate::bugs::Bug;
use crate::trace::RaftNodeEvent;

impl RaftCore {
    /// Advances the commit index to `to`, applies the newly committed entries, and takes a snapshot
    /// if one is due.
    pub(super) fn advance_commit(
        &mut self,
        step: &mut RaftStepContext<'_>,
        to: u64,
        by: &'static str,
    ) {
        self.commit = to;
        step.trace(RaftNodeEvent::Commit {
            to,
            term_at: self.log.term_at(to).unwrap_or(0),
            by,
            term: self.hard_state.term,
        });
        self.apply_committed_entries(step);
        self.serve_applied_reads(step);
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
            step.trace(RaftNodeEvent::Apply {
                index: entry.index(),
                term_at: entry.term(),
                digest: entry.digest(),
                state_hash: self.machine.hash(),
                origin: origin_if_in_session(origin),
                effect: applied.effect,
            });
            match entry.command() {
                RaftCommand::Noop { births } => self.record_birth_ids(step, births),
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

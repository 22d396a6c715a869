//! Implements leadership transfer (Ongaro 2014, §3.10). The leader stops accepting commands, waits
//! for the target to catch up, then sends it `TimeoutNow`.

use super::core::{RaftCore, RaftStepContext};
use super::message::RaftMessageBody;
use crate::bugs::Bug;
use crate::core::ClientRequestId;
use crate::members::SharedStr;
use crate::message::ReplyBody;

/// A leadership transfer in progress on the current leader.
#[derive(Debug)]
pub(super) struct LeadershipTransfer {
    client: ClientRequestId,
    to: SharedStr,
    pub(super) deadline_ns: u64,
}

/// A leadership transfer after the old leader stepped down, while it waits to learn the new leader.
#[derive(Debug)]
pub(super) struct TransferAwaitingNewLeader {
    client: ClientRequestId,
    pub(super) deadline_ns: u64,
}

impl From<LeadershipTransfer> for TransferAwaitingNewLeader {
    fn from(
        LeadershipTransfer { client, deadline_ns, .. }: LeadershipTransfer,
    ) -> TransferAwaitingNewLeader {
        TransferAwaitingNewLeader { client, deadline_ns }
    }
}

impl RaftCore {
    pub(super) fn begin_transfer(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        to: &SharedStr,
    ) {
        if let Some(refusal) = self.command_rejection() {
            return step.reply(client, refusal);
        }
        if to == self.member_id() {
            let leader = to.clone();
            return step.reply(client, ReplyBody::Transferred { leader });
        }
        if !self.configs.latest().1.voters.contains(to) {
            let message = format!("`{to}` is not a voter in this cluster");
            return step.reply(client, ReplyBody::failed("change-refused", message));
        }
        // The transfer is abandoned if the target needs more than one election timeout.
        let deadline_ns = step.now.mono_ns.saturating_add(self.election_timeout_ns());
        let is_revoked = !self.has_bug(Bug::R18);
        if let Some(leader) = self.leader_mut() {
            // Revoke the lease for the rest of the term: followers may now vote despite recent
            // contact with this leader, and a `TimeoutNow` in flight cannot be recalled.
            leader.rounds.is_lease_revoked = is_revoked;
            leader.transfer = Some(LeadershipTransfer { client, to: to.clone(), deadline_ns });
        }
        self.advance_leadership_transfer(step);
    }

    /// Sends `TimeoutNow` to the transfer target once its log has caught up.
    pub(super) fn advance_leadership_transfer(&mut self, step: &mut RaftStepContext<'_>) {
        let Some(leader) = self.leader_state() else { return };
        let Some(transfer) = &leader.transfer else { return };
        if leader.match_index(&transfer.to) == self.log.last_index() {
            let to = transfer.to.clone();
            self.send(step, &to, RaftMessageBody::TimeoutNow {});
        }
    }

    /// Starts an election immediately, at the leader's request.
    pub(super) fn on_timeout_now(&mut self, step: &mut RaftStepContext<'_>) {
        if self.is_voter() {
            self.start_election(step, true);
        }
    }

    /// Aborts a leadership transfer that has passed its deadline. This node remains leader.
    pub(super) fn expire_transfer(&mut self, step: &mut RaftStepContext<'_>) {
        let now_ns = step.now.mono_ns;
        let late = |transfer: &mut LeadershipTransfer| now_ns >= transfer.deadline_ns;
        if let Some(transfer) = self.leader_mut().and_then(|leader| leader.transfer.take_if(late)) {
            let message = format!(
                "`{}` did not become leader in time, but may still start an election",
                transfer.to
            );
            step.reply(transfer.client, ReplyBody::unknown("timeout", message));
        }
    }

    /// Replies to the client that requested a leadership transfer, once the new leader is known.
    pub(super) fn send_transfer_reply(&mut self, step: &mut RaftStepContext<'_>) {
        if let Some(leader) = self.leader_node()
            && let Some(handover) = self.handover.take()
        {
            step.reply(handover.client, ReplyBody::Transferred { leader });
        }
    }

    pub(super) fn expire_transfer_reply(&mut self, step: &mut RaftStepContext<'_>) {
        let now_ns = step.now.mono_ns;
        if let Some(handover) = self.handover.take_if(|handover| now_ns >= handover.deadline_ns) {
            step.reply(
                handover.client,
                ReplyBody::unknown(
                    "timeout",
                    "this node is no longer the leader and does not know the new leader yet",
                ),
            );
        }
    }
}

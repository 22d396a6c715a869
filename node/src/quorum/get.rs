//! The coordinator's state machine for a get: merges R replies and, if necessary, writes the result
//! back so that later operations observe it.
//!
//! With **digest reads**, one replica is asked for the value and the others for versions and a
//! checksum. If the value covers all digests, it is the result, as if every replica had sent it. If
//! a digest is newer, or has the same version with another checksum, or the value does not arrive
//! in time, the get restarts and asks every replica for values. That is equivalent to a get that
//! used full reads from the start.

use super::cell::SiblingSet;
use super::message::{OpId, QuorumMessage, ReadResponse};
use crate::bugs::{Bug, PlantedBug};
use crate::members::{NodeIndex, SharedStr};

/// One replica's reply to a get. It has no values if only a digest was requested.
#[derive(Debug)]
pub(super) struct ReplicaReply {
    pub(super) from: NodeIndex,
    pub(super) response: ReadResponse,
}

/// The coordinator's next action after a get receives a reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum GetProgress {
    /// More replies are needed.
    Wait,
    /// Enough replicas have replied, so the coordinator can compute the value to return.
    Decide,
    /// A digest does not match the value, so all replicas must be asked for values.
    DigestMismatch,
}

/// The state of a get in progress.
#[derive(Debug)]
pub(super) struct CoordinatedGet {
    pub(super) key: SharedStr,
    homes: Vec<NodeIndex>,
    /// With digest reads, the one replica that is asked for the value; `None` if all are.
    value_replica: Option<NodeIndex>,
    replies: Vec<ReplicaReply>,
    is_decided: bool,
    merged: SiblingSet,
    /// Replicas that durably hold the result or superseding values: those that replied with it,
    /// plus those that acknowledged the write-back.
    holders: Vec<NodeIndex>,
    is_writing_back: bool,
    planted: PlantedBug,
}

impl CoordinatedGet {
    pub(super) fn new(
        key: SharedStr,
        home_replicas: Vec<NodeIndex>,
        full_read_replica: Option<NodeIndex>,
        planted: PlantedBug,
    ) -> CoordinatedGet {
        CoordinatedGet {
            key,
            homes: home_replicas,
            value_replica: full_read_replica,
            replies: Vec::new(),
            is_decided: false,
            merged: SiblingSet::default(),
            holders: Vec::new(),
            is_writing_back: false,
            planted,
        }
    }

    /// Records a replica's reply. Replies after the result is decided are ignored.
    pub(super) fn on_reply(
        &mut self,
        from: NodeIndex,
        response: ReadResponse,
        read_quorum: usize,
    ) -> GetProgress {
        let is_new =
            !self.replies.iter().any(|reply| reply.from == from) && self.homes.contains(&from);
        // If a value was requested, a reply without it answers an earlier request. Ignore it; the
        // request will be resent.
        let is_answer = response.has_values
            || self.value_replica.is_some_and(|full| {
                full != from && (response.checksum.is_some() || response.siblings.is_empty())
            });
        if self.is_decided || !is_new || !is_answer {
            return GetProgress::Wait;
        }
        self.replies.push(ReplicaReply { from, response });
        if self.replies.len() < read_quorum {
            return GetProgress::Wait;
        }
        if self.value_replica.is_none() {
            self.merge_replies();
            return GetProgress::Decide;
        }
        let Some(full) = self
            .replies
            .iter()
            .find(|reply| reply.response.has_values && Some(reply.from) == self.value_replica)
        else {
            return GetProgress::Wait;
        };
        let cell = &full.response.siblings;
        if self.planted.has(Bug::Q18)
            || self.replies.iter().all(|reply| matches_digest(cell, &reply.response))
        {
            self.merge_replies();
            return GetProgress::Decide;
        }
        self.fall_back_to_full_read();
        GetProgress::DigestMismatch
    }

    fn merge_replies(&mut self) {
        self.is_decided = true;
        let counted = if self.planted.has(Bug::Q11) { 1 } else { self.replies.len() };
        for reply in self.replies.iter().filter(|reply| reply.response.has_values).take(counted) {
            self.merged.merge_all(&reply.response.siblings);
        }
        let versions = self.merged.versions();
        let holds = |reply: &&ReplicaReply| {
            !versions.is_empty() && reply.response.siblings.versions() == versions
        };
        self.holders = self.replies.iter().filter(holds).map(|reply| reply.from).collect();
    }

    /// Restarts an undecided digest read as a full read. Returns whether it did so.
    pub(super) fn fall_back_to_full_read(&mut self) -> bool {
        if self.is_decided || self.value_replica.take().is_none() {
            return false;
        }
        self.replies.clear();
        true
    }

    /// Starts the phase that writes the result to the replicas not known to hold it.
    pub(super) fn start_write_back(&mut self) {
        self.is_writing_back = true;
    }

    /// Records an acknowledgement of the write-back. Returns true once W replicas hold the result.
    pub(super) fn on_write_back_ack(&mut self, from: NodeIndex, write_quorum: usize) -> bool {
        if !self.is_writing_back {
            return false;
        }
        if !self.holders.contains(&from) && self.homes.contains(&from) {
            self.holders.push(from);
        }
        self.holders.len() >= write_quorum
    }

    /// Returns the merged siblings of the replies.
    pub(super) fn merged_result(&self) -> &SiblingSet {
        &self.merged
    }

    /// Returns whether enough replies have arrived to determine the result.
    pub(super) fn is_decided(&self) -> bool {
        self.is_decided
    }

    /// Returns the accepted replies, in order of arrival.
    pub(super) fn replies(&self) -> &[ReplicaReply] {
        &self.replies
    }

    /// Returns the replicas known to hold the result durably.
    pub(super) fn up_to_date_replicas(&self) -> &[NodeIndex] {
        &self.holders
    }

    /// Returns the requests for the replicas that have not responded in the current phase.
    pub(super) fn unanswered_requests(&self, op: OpId) -> Vec<(NodeIndex, QuorumMessage)> {
        if self.is_writing_back {
            let Some(message) = QuorumMessage::new_write(op, self.key.clone(), &self.merged) else {
                return Vec::new();
            };
            let unanswered = self.homes.iter().filter(|home| !self.holders.contains(home));
            return unanswered.map(|home| (*home, message.clone())).collect();
        }
        let unanswered =
            self.homes.iter().filter(|home| !self.replies.iter().any(|reply| reply.from == **home));
        unanswered
            .map(|home| {
                let value_wanted = self.value_replica.is_none_or(|full| full == *home);
                let read = QuorumMessage::Read {
                    op,
                    key: self.key.clone(),
                    value_wanted,
                    digest: !value_wanted,
                };
                (*home, read)
            })
            .collect()
    }
}

/// Returns whether a digest reply is consistent with `siblings`, the values from the full read. The
/// reply must have no version that `siblings` neither holds nor supersedes. If both have the same
/// versions, their checksums must match.
fn matches_digest(siblings: &SiblingSet, response: &ReadResponse) -> bool {
    let is_same = siblings.versions() == response.siblings.versions();
    let is_equal = response.has_values
        || siblings.is_empty()
        || response.checksum == Some(siblings.checksum());
    siblings.contains_or_supersedes_all(&response.siblings) && (!is_same || is_equal)
}

//! The coordinator's state machine for a get: merges R replies and, if necessary, writes the result
//! back so that later operations observe it.
//!
//! With **digest reads**, one replica is asked for the value and the others for versions and a
//! checksum. If the value covers all digests, it is the result, as if every replica had sent it. If
//! a digest is newer, or has the same version with another checksum, or the value does not arrive
//! in time, the get restarts and asks every replica for values. That is equivalent to a get that
//! used full reads from the start.

use super::cell::Cell;
use super::message::{OpId, QuorumMessage, Shown};
use crate::bugs::{Bug, Planted};
use crate::members::{NodeIndex, Text};

/// One replica's reply to a get. It has no values if only a digest was requested.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) from: NodeIndex,
    pub(super) shown: Shown,
}

/// The coordinator's next action after a get receives a reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// More replies are needed.
    Wait,
    /// Enough replies have arrived to determine the result.
    Decide,
    /// A digest does not match the value, so all replicas must be asked for values.
    Disagree,
}

/// The state of a get in progress.
#[derive(Debug)]
pub(super) struct Get {
    pub(super) key: Text,
    homes: Vec<NodeIndex>,
    /// With digest reads, the one replica that is asked for the value; `None` if all are.
    full: Option<NodeIndex>,
    replies: Vec<Reply>,
    is_decided: bool,
    merged: Cell,
    /// Replicas that durably hold the result or superseding values: those that replied with it,
    /// plus those that acknowledged the write-back.
    holders: Vec<NodeIndex>,
    is_writing_back: bool,
    planted: Planted,
}

impl Get {
    pub(super) fn new(
        key: Text,
        homes: Vec<NodeIndex>,
        full: Option<NodeIndex>,
        planted: Planted,
    ) -> Get {
        Get {
            key,
            homes,
            full,
            replies: Vec::new(),
            is_decided: false,
            merged: Cell::default(),
            holders: Vec::new(),
            is_writing_back: false,
            planted,
        }
    }

    /// Records a replica's reply. Replies after the result is decided are ignored.
    pub(super) fn on_reply(&mut self, from: NodeIndex, shown: Shown, r: usize) -> Step {
        let is_new =
            !self.replies.iter().any(|reply| reply.from == from) && self.homes.contains(&from);
        // If a value was requested, a reply without it answers an earlier request. Ignore it; the
        // request will be resent.
        let is_answer = shown.has_values
            || self.full.is_some_and(|full| {
                full != from && (shown.checksum.is_some() || shown.cell.is_empty())
            });
        if self.is_decided || !is_new || !is_answer {
            return Step::Wait;
        }
        self.replies.push(Reply { from, shown });
        if self.replies.len() < r {
            return Step::Wait;
        }
        if self.full.is_none() {
            self.decide();
            return Step::Decide;
        }
        let Some(full) = self
            .replies
            .iter()
            .find(|reply| reply.shown.has_values && Some(reply.from) == self.full)
        else {
            return Step::Wait;
        };
        let cell = &full.shown.cell;
        if self.planted.has(Bug::Q18) || self.replies.iter().all(|reply| agrees(cell, &reply.shown))
        {
            self.decide();
            return Step::Decide;
        }
        self.ask_all_for_values();
        Step::Disagree
    }

    fn decide(&mut self) {
        self.is_decided = true;
        let counted = if self.planted.has(Bug::Q11) { 1 } else { self.replies.len() };
        for reply in self.replies.iter().filter(|reply| reply.shown.has_values).take(counted) {
            self.merged.merge_all(&reply.shown.cell);
        }
        let versions = self.merged.versions();
        let holds =
            |reply: &&Reply| !versions.is_empty() && reply.shown.cell.versions() == versions;
        self.holders = self.replies.iter().filter(holds).map(|reply| reply.from).collect();
    }

    /// Restarts an undecided digest read as a full read. Returns whether it did so.
    pub(super) fn ask_all_for_values(&mut self) -> bool {
        if self.is_decided || self.full.take().is_none() {
            return false;
        }
        self.replies.clear();
        true
    }

    /// Starts the phase that writes the result to the replicas not known to hold it.
    pub(super) fn write_back(&mut self) {
        self.is_writing_back = true;
    }

    /// Records an acknowledgement of the write-back. Returns true once W replicas hold the result.
    pub(super) fn on_ack(&mut self, from: NodeIndex, w: usize) -> bool {
        if !self.is_writing_back {
            return false;
        }
        if !self.holders.contains(&from) && self.homes.contains(&from) {
            self.holders.push(from);
        }
        self.holders.len() >= w
    }

    /// Returns the merged siblings of the replies.
    pub(super) fn found(&self) -> &Cell {
        &self.merged
    }

    /// Returns whether enough replies have arrived to determine the result.
    pub(super) fn is_decided(&self) -> bool {
        self.is_decided
    }

    /// Returns the accepted replies, in order of arrival.
    pub(super) fn replies(&self) -> &[Reply] {
        &self.replies
    }

    /// Returns the replicas known to hold the result durably.
    pub(super) fn holders(&self) -> &[NodeIndex] {
        &self.holders
    }

    /// Returns the requests for the replicas that have not responded in the current phase.
    pub(super) fn calls(&self, op: OpId) -> Vec<(NodeIndex, QuorumMessage)> {
        if self.is_writing_back {
            let Some(message) = QuorumMessage::write(op, self.key.clone(), &self.merged) else {
                return Vec::new();
            };
            let open = self.homes.iter().filter(|home| !self.holders.contains(home));
            return open.map(|home| (*home, message.clone())).collect();
        }
        let open =
            self.homes.iter().filter(|home| !self.replies.iter().any(|reply| reply.from == **home));
        open.map(|home| {
            let value_wanted = self.full.is_none_or(|full| full == *home);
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

/// Returns whether `cell` is consistent with a digest reply: it covers the reply's versions and, if
/// the versions are identical, so is the checksum.
fn agrees(cell: &Cell, shown: &Shown) -> bool {
    let is_same = cell.versions() == shown.cell.versions();
    let is_equal = shown.has_values || cell.is_empty() || shown.checksum == Some(cell.checksum());
    cell.covers_all(&shown.cell) && (!is_same || is_equal)
}

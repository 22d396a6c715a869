//! Detects a member that lost its data and rejoins under its old ID. That would be unsafe, because
//! the member has forgotten its votes and acknowledgements.
//!
//! Each new data directory gets a random number, its birth ID, which every message carries. Members
//! persist the birth ID of each peer they meet, and a leader lists all birth IDs in the first entry
//! of its term. A sender whose birth ID differs from the known one receives `Stranger` and stops. A
//! node with a new directory takes no part in Raft until enough peers confirm that they know of no
//! older one.
//!
//! One gap remains: a member that lost its data and reaches only peers that never learned its first
//! birth ID, directly or from a leader. With three nodes, no rule can close that gap and still let
//! two of them start alone.

use std::collections::{BTreeMap, BTreeSet};

use super::config::RaftConfig;
use super::core::{RaftCore, RaftStepContext};
use super::membership::{MembershipHistory, RaftMembership};
use super::message::RaftMessageBody;
use super::record::{MemberIdentity, RaftRecord};
use crate::core::CoreEffect;
use crate::members::{NodeIndex, SharedStr};

/// This member's identity and the birth IDs (data directory IDs) of its peers.
#[derive(Debug)]
pub(super) struct IdentityState {
    pub(super) identity: MemberIdentity,
    /// True once an identity has been loaded or created.
    is_loaded: bool,
    /// Each known peer's birth ID, which identifies its data directory and changes if the peer
    /// loses its data.
    pub(super) births: BTreeMap<SharedStr, u64>,
    /// Whether enough peers have confirmed that this member has not lost its data. Until then, it
    /// must not vote or acknowledge entries.
    pub(super) is_confirmed: bool,
    /// The peers that have confirmed this member's identity: they have never seen it with a
    /// different data directory.
    confirmed_by: BTreeSet<SharedStr>,
    introduce_at_ns: u64,
}

impl IdentityState {
    pub(super) fn new(config: &RaftConfig) -> IdentityState {
        let membership = if config.join {
            RaftMembership::default()
        } else {
            RaftMembership::from_voters(config.voters.clone())
        };
        IdentityState {
            identity: MemberIdentity {
                member: config.member.clone(),
                birth: config.birth,
                membership,
            },
            is_loaded: false,
            births: BTreeMap::new(),
            is_confirmed: false,
            confirmed_by: BTreeSet::new(),
            introduce_at_ns: 0,
        }
    }

    pub(super) fn next_introduction_ns(&self) -> Option<u64> {
        (!self.is_confirmed).then_some(self.introduce_at_ns)
    }
}

impl RaftCore {
    pub(super) fn load_identity(&mut self, identity: MemberIdentity) {
        self.configs = MembershipHistory::new(0, identity.membership.clone());
        self.identities.identity = identity;
        self.identities.is_loaded = true;
    }

    /// Adopts the configured identity if the disk held none. Returns true in that case.
    pub(super) fn init_identity_if_new(&mut self) -> bool {
        let is_new = !self.identities.is_loaded;
        if is_new {
            self.load_identity(self.identities.identity.clone());
        }
        is_new
    }

    /// Writes this member's ID and data directory ID to the log, which must happen before any peer
    /// learns of them.
    pub(super) fn persist_identity(&mut self, step: &mut RaftStepContext<'_>) {
        self.append_record(step, &RaftRecord::Identity(self.identities.identity.clone()));
        self.try_confirm_identity(step);
    }

    /// Returns how many peers must confirm this member's identity. Together with this member, they
    /// form a majority of the initial voters.
    fn n_identity_confirmations_needed(&self) -> usize {
        let is_alone = !self.config.join && self.config.voters.len() == 1;
        if is_alone { 0 } else { (self.config.voters.len() / 2).max(1) }
    }

    fn try_confirm_identity(&mut self, step: &mut RaftStepContext<'_>) {
        if !self.identities.is_confirmed
            && self.identities.confirmed_by.len() >= self.n_identity_confirmations_needed()
        {
            self.identities.is_confirmed = true;
            self.append_record(step, &RaftRecord::Confirmed {});
        }
    }

    /// Asks all peers again to confirm this member's identity. Does so once per election timeout,
    /// until enough of them have.
    pub(super) fn resend_introductions(&mut self, step: &mut RaftStepContext<'_>) {
        if self.identities.is_confirmed || step.now.mono_ns < self.identities.introduce_at_ns {
            return;
        }
        self.identities.introduce_at_ns =
            step.now.mono_ns.saturating_add(self.election_timeout_ns());
        for peer in self.config.nodes.indices() {
            self.introduce_to(step, peer);
        }
    }

    /// Asks `peer` to confirm this member's identity, unless it is confirmed already. The message
    /// is addressed to the node, so the peer's member ID need not be known.
    pub(super) fn introduce_to(&mut self, step: &mut RaftStepContext<'_>, peer: NodeIndex) {
        if !self.identities.is_confirmed && peer != self.config.me {
            let to = self.config.nodes.name(peer).clone();
            self.send_when_durable(step, &to, RaftMessageBody::Introduce {});
        }
    }

    /// Checks that the sender has not lost its data, by comparing `birth_id` with the known ID of
    /// its data directory. Also handles the messages that confirm identities.
    ///
    /// Returns true if the message was handled or rejected here, and false if the caller should
    /// process it.
    pub(super) fn check_sender_identity(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        birth_id: u64,
        body: &RaftMessageBody,
    ) -> bool {
        if let RaftMessageBody::Stranger { birth: birth_id } = body {
            if *birth_id == self.identities.identity.birth {
                self.stop_on_identity_mismatch(step, from);
            }
            return true;
        }
        if !self.check_or_record_birth_id(step, from, birth_id) {
            self.send(step, from, RaftMessageBody::Stranger { birth: birth_id });
            return true;
        }
        match body {
            RaftMessageBody::Introduce {} => {
                self.send_when_durable(step, from, RaftMessageBody::Known {})
            }
            RaftMessageBody::Known {} => {
                self.identities.confirmed_by.insert(from.clone());
                self.try_confirm_identity(step);
            }
            _ => return !self.identities.is_confirmed,
        }
        true
    }

    /// Returns whether `birth_id`, the ID of a data directory, is the one known for `member`. If
    /// none is known yet, stores it and returns true.
    fn check_or_record_birth_id(
        &mut self,
        step: &mut RaftStepContext<'_>,
        member: &SharedStr,
        birth_id: u64,
    ) -> bool {
        if member == self.member_id() {
            return birth_id == self.identities.identity.birth;
        }
        match self.identities.births.get(member) {
            Some(known) => *known == birth_id,
            None => {
                self.identities.births.insert(member.clone(), birth_id);
                self.append_record(
                    step,
                    &RaftRecord::Met { member: member.clone(), birth: birth_id },
                );
                true
            }
        }
    }

    /// Returns the data directory ID (birth ID) of each known member, including this one. A new
    /// leader records them in its no-op entry.
    pub(super) fn known_birth_ids(&self) -> BTreeMap<SharedStr, u64> {
        let mut births = self.identities.births.clone();
        births.insert(self.member_id().clone(), self.identities.identity.birth);
        births
    }

    /// Stores the IDs of the members' data directories, which a leader lists in its no-op entry.
    pub(super) fn learn_data_directory_ids(
        &mut self,
        step: &mut RaftStepContext<'_>,
        births: &BTreeMap<SharedStr, u64>,
    ) {
        for (member, birth) in births {
            if member != self.member_id() {
                self.check_or_record_birth_id(step, member, *birth);
            }
        }
    }

    fn stop_on_identity_mismatch(&mut self, step: &mut RaftStepContext<'_>, from: &SharedStr) {
        let member = self.member_id();
        let node = self.config.nodes.name(self.config.me);
        let reason = format!(
            "this node's data directory is new or belongs to another member: `{from}` knows \
             member `{member}` with a different data directory. A member that lost its data has \
             also lost its votes and must rejoin under a new ID: start this node with an empty \
             data directory, --join and a new --member {node}.NUMBER, then add that member to the \
             cluster"
        );
        self.is_stopped = true;
        step.effects.push(CoreEffect::Stop { reason });
    }
}

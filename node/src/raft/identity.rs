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
use super::core::{RaftCore, Step};
use super::membership::{Configs, Membership};
use super::message::RaftBody;
use super::record::{Identity, Record};
use crate::core::Effect;
use crate::members::{NodeIndex, Text};

/// This member's identity and the birth IDs (data directory IDs) of its peers.
#[derive(Debug)]
pub(super) struct Acquaintance {
    pub(super) identity: Identity,
    /// True once an identity has been loaded or created.
    is_loaded: bool,
    /// Birth ID of each known peer.
    pub(super) births: BTreeMap<Text, u64>,
    /// Whether this member may vote and acknowledge.
    pub(super) is_confirmed: bool,
    /// Peers that know of no older data directory of this member.
    confirmed_by: BTreeSet<Text>,
    introduce_at_ns: u64,
}

impl Acquaintance {
    pub(super) fn new(config: &RaftConfig) -> Acquaintance {
        let membership = if config.join {
            Membership::default()
        } else {
            Membership::of_voters(config.voters.clone())
        };
        Acquaintance {
            identity: Identity { member: config.member.clone(), birth: config.birth, membership },
            is_loaded: false,
            births: BTreeMap::new(),
            is_confirmed: false,
            confirmed_by: BTreeSet::new(),
            introduce_at_ns: 0,
        }
    }

    pub(super) fn wake_at_ns(&self) -> Option<u64> {
        (!self.is_confirmed).then_some(self.introduce_at_ns)
    }
}

impl RaftCore {
    pub(super) fn load_identity(&mut self, identity: Identity) {
        self.configs = Configs::new(0, identity.membership.clone());
        self.acquaintance.identity = identity;
        self.acquaintance.is_loaded = true;
    }

    /// Adopts the configured identity if the disk held none. Returns true in that case.
    pub(super) fn settle_identity(&mut self) -> bool {
        let is_new = !self.acquaintance.is_loaded;
        if is_new {
            self.load_identity(self.acquaintance.identity.clone());
        }
        is_new
    }

    /// Persists this member's identity before any peer learns of it.
    pub(super) fn record_identity(&mut self, step: &mut Step<'_>) {
        self.record(step, &Record::Identity(self.acquaintance.identity.clone()));
        self.confirm_if_known(step);
    }

    /// Returns the number of peers that must confirm: with this member, a majority of the initial
    /// voters.
    fn answers_needed(&self) -> usize {
        let is_alone = !self.config.join && self.config.voters.len() == 1;
        if is_alone { 0 } else { (self.config.voters.len() / 2).max(1) }
    }

    fn confirm_if_known(&mut self, step: &mut Step<'_>) {
        if !self.acquaintance.is_confirmed
            && self.acquaintance.confirmed_by.len() >= self.answers_needed()
        {
            self.acquaintance.is_confirmed = true;
            self.record(step, &Record::Confirmed {});
        }
    }

    /// Resends `Introduce` to all peers, once per election timeout, until the identity is
    /// confirmed.
    pub(super) fn introduce_again(&mut self, step: &mut Step<'_>) {
        if self.acquaintance.is_confirmed || step.now.mono_ns < self.acquaintance.introduce_at_ns {
            return;
        }
        self.acquaintance.introduce_at_ns = step.now.mono_ns.saturating_add(self.election_ns());
        for peer in self.config.nodes.indices() {
            self.introduce_to(step, peer);
        }
    }

    /// Sends `Introduce` to a node, whatever its member ID, unless the identity is already
    /// confirmed.
    pub(super) fn introduce_to(&mut self, step: &mut Step<'_>, peer: NodeIndex) {
        if !self.acquaintance.is_confirmed && peer != self.config.me {
            let to = self.config.nodes.name(peer).clone();
            self.send_after_all(step, &to, RaftBody::Introduce {});
        }
    }

    /// Checks the sender's birth ID and handles identity messages. Returns true if the message
    /// needs no further handling.
    pub(super) fn is_about_identity(
        &mut self,
        step: &mut Step<'_>,
        from: &Text,
        birth: u64,
        body: &RaftBody,
    ) -> bool {
        if let RaftBody::Stranger { birth } = body {
            if *birth == self.acquaintance.identity.birth {
                self.stop_as_stranger(step, from);
            }
            return true;
        }
        if !self.is_known_as(step, from, birth) {
            self.send(step, from, RaftBody::Stranger { birth });
            return true;
        }
        match body {
            RaftBody::Introduce {} => self.send_after_all(step, from, RaftBody::Known {}),
            RaftBody::Known {} => {
                self.acquaintance.confirmed_by.insert(from.clone());
                self.confirm_if_known(step);
            }
            _ => return !self.acquaintance.is_confirmed,
        }
        true
    }

    /// Returns whether `birth` matches the member's known birth ID. Records it on first contact.
    fn is_known_as(&mut self, step: &mut Step<'_>, member: &Text, birth: u64) -> bool {
        if member == self.member() {
            return birth == self.acquaintance.identity.birth;
        }
        match self.acquaintance.births.get(member) {
            Some(known) => *known == birth,
            None => {
                self.acquaintance.births.insert(member.clone(), birth);
                self.record(step, &Record::Met { member: member.clone(), birth });
                true
            }
        }
    }

    /// Returns the birth IDs of all known members, including this one, for the leader's no-op
    /// entry.
    pub(super) fn births_known(&self) -> BTreeMap<Text, u64> {
        let mut births = self.acquaintance.births.clone();
        births.insert(self.member().clone(), self.acquaintance.identity.birth);
        births
    }

    /// Records the birth IDs from a leader's no-op entry.
    pub(super) fn learn_births(&mut self, step: &mut Step<'_>, births: &BTreeMap<Text, u64>) {
        for (member, birth) in births {
            if member != self.member() {
                self.is_known_as(step, member, *birth);
            }
        }
    }

    fn stop_as_stranger(&mut self, step: &mut Step<'_>, from: &Text) {
        let member = self.member();
        let node = self.config.nodes.name(self.config.me);
        let reason = format!(
            "this node's data directory is new or belongs to another member: `{from}` knows \
             member `{member}` with a different data directory. A member that lost its data has \
             also lost its votes and must rejoin under a new ID: start this node with an empty \
             data directory, --join and a new --member {node}.NUMBER, then add that member to the \
             cluster"
        );
        self.is_stopped = true;
        step.effects.push(Effect::Stop { reason });
    }
}

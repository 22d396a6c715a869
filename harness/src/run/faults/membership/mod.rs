//! Members that come and go, and leaders that hand over: what only the system itself can do.
//!
//! The system may refuse, or not answer and do it all the same. So a change is asked for until a
//! leader shows it, or until a bound, while other faults go on. What was not confirmed is asked for
//! again when everything else is healed ([`Membership::sweep`]).
//!
//! - [`requests`]: one request, repeated until a leader shows that it holds
//! - [`secession`]: one request to a leader that is cut off
//! - [`spares`]: nodes that run before they join and after they left
//! - [`announced`], [`steps`]: nodes that are announced before they run, step by step

mod announced;
pub(crate) mod requests;
pub(super) mod secession;
mod spares;
mod steps;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use squall_nemeses::{Capability, Change, Fault, Mechanism as Part, Proof, World};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::warn;

use self::requests::{HEAL_BOUND, INJECT_BOUND, NO_LEADER, SystemRequest};
use self::steps::Goal;
use super::mechanism::{Injector, Transition, Work};
use super::probe::{Probe, Seen};
use crate::run::cluster::Cluster;
use crate::systems::Joining;

/// Asks the system to change its members and its leader.
pub(super) struct Membership {
    cluster: Arc<Cluster>,
    /// What all faults in force ask for: held while a node is started or stopped.
    world: Arc<Mutex<World>>,
    /// Whether the system hands its leadership over when it is asked to.
    can_transfer: bool,
    /// Healed faults whose nodes nobody confirmed to be out, or in again.
    lingering: std::sync::Mutex<BTreeSet<u64>>,
    /// Spare nodes that were started, and that nobody has confirmed to be out again.
    staying: std::sync::Mutex<BTreeSet<String>>,
    /// Held while members change, where that must be one after the other.
    turn: Mutex<()>,
    /// When a member came or went last, there.
    moved: std::sync::Mutex<Option<Instant>>,
}

/// How long a change of the members is asked for.
#[derive(Debug, Clone, Copy)]
struct Patience {
    /// For each node that comes or goes.
    bound: Duration,
    /// The end of the storm, for the last fault of its kind: some systems need longer then.
    storm_end: Option<Instant>,
}

impl From<Duration> for Patience {
    fn from(bound: Duration) -> Patience {
        Patience { bound, storm_end: None }
    }
}

impl Injector for Membership {
    fn parts(&self) -> &'static [Part] {
        &[Part::System]
    }

    fn back_end(&self, _fault: &Transition<'_>) -> String {
        "system".to_owned()
    }

    /// Shows who was taken in or out, by whom, and that it serves or ended.
    fn verify_injected<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Probe> {
        Box::pin(async {
            if fault.update.proofs.len() < 2 {
                return Ok(fault.injected());
            }
            let proofs = std::mem::take(&mut fault.update.proofs);
            Ok(Probe::of_proofs(proofs.iter().all(|proof| proof.ok), proofs))
        })
    }

    /// What is not confirmed is no failure of ours: a cluster that takes nobody in or out is not
    /// alive, which the recovery shows.
    fn verify_healed<'a>(&'a self, fault: &'a mut Transition<'_>) -> Work<'a, Option<Probe>> {
        Box::pin(async {
            fault.release_world();
            let change = &fault.update.change;
            let mut proofs = self.change(change, HEAL_BOUND).await?;
            let is_swept = !change.leave.is_empty()
                || (!change.add.is_empty()
                    && self.cluster.system().joining() == Joining::Announced);
            if is_swept && proofs.iter().any(|proof| !proof.ok) {
                warn!(id = fault.id, ?proofs, "the membership fault is not healed yet");
                self.lingering.lock().expect("no holder of this lock panics").insert(fault.id);
                return Ok(None);
            }
            let ok = proofs.iter().all(|proof| proof.ok || proof.answered.is_some());
            Ok(Some(match proofs.len() {
                0 => Probe::One(Seen::nothing(true, "there is nothing to heal")),
                1 => Probe::Request { ok, proof: Box::new(proofs.remove(0)) },
                _ => Probe::of_proofs(ok, proofs),
            }))
        })
    }
}

impl Membership {
    /// The members of a cluster whose faults ask for `world`.
    pub(super) fn new(
        cluster: &Arc<Cluster>,
        world: &Arc<Mutex<World>>,
        can_transfer: bool,
    ) -> Arc<Membership> {
        Arc::new(Membership {
            cluster: Arc::clone(cluster),
            world: Arc::clone(world),
            can_transfer,
            lingering: std::sync::Mutex::default(),
            staying: std::sync::Mutex::default(),
            turn: Mutex::default(),
            moved: std::sync::Mutex::default(),
        })
    }

    /// Asks for what only the system can do of a fault that was just applied. `storm_end` is set
    /// for the last fault of its kind. `Some` says why the system did not confirm it.
    pub(super) async fn request(
        &self,
        fault: &mut Transition<'_>,
        storm_end: Option<Instant>,
    ) -> Result<Option<String>> {
        if SystemRequest::of(&fault.update.change).is_empty() {
            return Ok(None);
        }
        // An answer may take an election.
        fault.release_world();
        let bound =
            match self.is_announced(&fault.update.change) || !fault.update.change.join.is_empty() {
                true => self.cluster.system().join_bound(),
                false => INJECT_BOUND,
            };
        let proofs = self.change(&fault.update.change, Patience { bound, storm_end }).await?;
        let refused = proofs.iter().filter_map(|proof| proof.answered.as_ref());
        if let Some(refused) = refused.into_iter().find(|answered| !answered.ok) {
            return Ok(Some(refused.said.clone()));
        }
        fault.update.proofs.extend(proofs);
        Ok(None)
    }

    /// Until when the last fault of its kind may wait for members that are away, if the system
    /// gives it longer than other faults.
    pub(super) fn last_deadline(&self, fault: &Fault, storm_end: Instant) -> Option<Instant> {
        let is_change =
            |needed: &Capability| matches!(needed, Capability::Membership | Capability::Grow);
        let moved = *self.moved.lock().expect("no holder of this lock panics");
        let system = self.cluster.system();
        system
            .last_change_deadline(storm_end, moved)
            .filter(|_| fault.info().needs.iter().any(is_change))
    }

    /// Whether nodes come or go by this change, in a system to which they are announced.
    fn is_announced(&self, change: &Change) -> bool {
        self.cluster.system().joining() == Joining::Announced && Goal::of(change) != Goal::default()
    }

    /// Asks for everything in `change` that only the system can do, and starts and stops nodes that
    /// come and go around it. The first proof that is not as it should be is the last one.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    async fn change(&self, change: &Change, patience: impl Into<Patience>) -> Result<Vec<Proof>> {
        let patience = patience.into();
        change.join.iter().for_each(|node| self.cluster.record(node, |node| node.touch()));
        match self.cluster.system().joining() {
            Joining::Started => self.move_started(change, patience.bound).await,
            Joining::Announced => {
                let mut proofs = self.move_announced(change, patience).await?;
                if proofs.iter().all(|proof| proof.ok) {
                    proofs.extend(self.ask_system(&leadership_of(change), patience.bound).await);
                }
                Ok(proofs)
            }
        }
    }

    /// Takes back what faults had asked the system for. What it does not do in time is the judge's
    /// matter: its nodes will not be ready.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn restore(&self, change: &Change) -> Result<()> {
        self.change(change, HEAL_BOUND).await.map(drop)
    }

    /// Takes every spare node out that is still a member, now that nothing else is wrong, and stops
    /// it; and brings every member of the plan back that is out. Says what this showed, and which
    /// faults are healed only now.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(super) async fn sweep(&self) -> Result<(Probe, BTreeSet<u64>)> {
        // Whoever was ever to join or to leave: a request that nobody answered may have been done
        // later.
        let change = Change {
            leave: self.cluster.touched_spares(),
            add: self.cluster.touched_members(),
            ..Change::default()
        };
        if change.leave.is_empty() && change.add.is_empty() {
            return Ok((Probe::of_proofs(true, Vec::new()), BTreeSet::new()));
        }
        let proofs = self.change(&change, HEAL_BOUND).await?;
        // A cluster with a leader that does not let them go, or come, has not been healed.
        let without_leader = |proof: &Proof| {
            proof.answered.as_ref().is_some_and(|answered| answered.said == NO_LEADER)
        };
        let ok = proofs.iter().all(|proof| proof.ok || without_leader(proof));
        if proofs.iter().all(|proof| proof.ok) {
            // Nothing is wrong, and each of them serves through a majority: a request that nobody
            // answered is done by now, or lost.
            change.add.iter().for_each(|node| self.cluster.settle(node));
        }
        if !ok {
            warn!(?proofs, "the cluster's membership differs from the plan");
        }
        let lingering =
            std::mem::take(&mut *self.lingering.lock().expect("no holder of this lock panics"));
        Ok((Probe::of_proofs(ok, proofs), lingering))
    }
}

/// Of a change who is to lead.
fn leadership_of(change: &Change) -> Change {
    Change { transfer: change.transfer.clone(), ..Change::default() }
}

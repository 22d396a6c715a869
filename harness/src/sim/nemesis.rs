//! Injects a plan's faults into a simulated cluster. The counterpart of `faults/engine.rs`, with
//! the same target resolution and stages.
//!
//! A simulated fault always takes effect, but the code that applies it may have bugs. Probes
//! therefore inspect the cluster's actual state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litemap::LiteMap;
use serde_json::{Value, json};
use squall_checker::history::mark::{FaultStage, Finding, Stage};
use squall_checker::sorting;
use squall_nemeses::clock::Course;
use squall_nemeses::{
    Asks, Change, Fault, KeyRoles, Mechanism, Proof, Receipt, Resolved, Roles, State, World,
};
use squall_node::core::Core;
use squall_node::members::NodeIndex;

use super::members::Purpose;
use super::play::{NS_PER_MS, Play, Timer, is_leader};
use super::store::Store;
use crate::codec;
use crate::plan::Injection;
use crate::run::faults::ELECTION_BOUND;
use crate::run::faults::membership::requests::{HEAL_BOUND, INJECT_BOUND};

/// The fault state of a simulated run.
#[derive(Debug, Default)]
pub(super) struct Nemesis {
    world: World,
    /// The wall clocks of all nodes that have had a clock fault.
    clocks: LiteMap<String, Course>,
    /// The resolved targets of each active fault, by schedule index.
    resolved: LiteMap<usize, Resolved>,
    /// Active faults that the system did not confirm. They may have taken effect, or do so later.
    unconfirmed: BTreeSet<usize>,
    /// Faults that are waiting for a target, such as a leader, to exist.
    waiting: BTreeSet<usize>,
}

/// Interval between attempts to resolve a waiting fault's targets.
const POLL_NS: u64 = 50 * NS_PER_MS;

impl Nemesis {
    pub(super) fn is_at_work(&self) -> bool {
        !self.resolved.is_empty()
    }
}

impl<S: Store> Play<'_, S> {
    /// Injects the fault at `index` in the schedule.
    pub(super) fn inject(&mut self, place: usize) {
        let injection = &self.plan.schedule[place];
        let (id, fault) = (injection.id, &injection.fault);
        if !self.nemesis.waiting.remove(&place) {
            let asked = codec::value(fault);
            self.stage(fault, FaultStage { asked: Some(asked), ..stage(id, Stage::Asked) });
        }
        let skip = |why: String| FaultStage { reason: Some(why), ..stage(id, Stage::Skipped) };
        let mut roles = self.find_roles(injection.asks());
        if let Some(struck) = &injection.struck {
            roles.key.clone_from(&struck.key);
            roles.struck = Some(struck.clone());
        }
        let resolved = match fault.resolve(&self.names, &self.state_now(), &roles) {
            Ok(resolved) => resolved,
            Err(_) if self.can_wait(place) => {
                self.nemesis.waiting.insert(place);
                return self.call_at(self.cluster.now_ns() + POLL_NS, Timer::Inject(place));
            }
            Err(skipped) => return self.stage(fault, skip(skipped.to_string())),
        };
        let before = self.nemesis.world.desired();
        self.nemesis.world.inject(id, resolved.state.clone());
        let change = self.nemesis.world.desired().change_from(&before);
        self.change(&change);
        self.nemesis.resolved.insert(place, resolved);
        // Membership and leadership faults have to be carried out by the system.
        if fault.mechanism() == Mechanism::System {
            return self.ask_system(Purpose::Inject(place), &change, INJECT_BOUND);
        }
        let does_something = change != Change::default()
            || matches!(fault.mechanism(), Mechanism::Cuts | Mechanism::Clocks);
        let probe = self.probe(does_something);
        self.applied(place, probe);
    }

    /// Returns whether a fault without targets may be retried. As in a real run, the last fault of
    /// its kind waits as long as it can still last its full duration, and others wait for one
    /// election.
    fn can_wait(&self, place: usize) -> bool {
        let (injection, timing) = (&self.plan.schedule[place], self.plan.timing);
        let election_ms = ELECTION_BOUND.as_millis() as u64;
        let kind = injection.fault.kind();
        let is_last = self.plan.schedule[place + 1..].iter().all(|it| it.fault.kind() != kind);
        let end_ms = (timing.warm_up_ms + timing.storm_ms).saturating_sub(injection.for_ms);
        let until_ms = if is_last { end_ms } else { end_ms.min(injection.at_ms + election_ms) };
        self.cluster.now_ns() + POLL_NS <= self.began_ns + until_ms * NS_PER_MS
    }

    /// Records that the fault at `index` was applied and probed, and schedules its healing.
    fn applied(&mut self, place: usize, probe: Value) {
        let injection = &self.plan.schedule[place];
        let (id, fault) = (injection.id, &injection.fault);
        let receipt = self.nemesis.resolved.get(&place).map(|resolved| Receipt {
            back_end: "simulator".to_owned(),
            resolved: resolved.clone(),
            links: None,
            clocks: BTreeMap::new(),
            beat: None,
            waited_ms: 0,
            trigger: None,
        });
        let resolved = receipt.map(|receipt| codec::value(&receipt));
        self.stage(fault, FaultStage { resolved, ..stage(id, Stage::Applied) });
        self.stage(fault, FaultStage { probe: Some(probe), ..stage(id, Stage::Probed) });
        self.call_at(self.cluster.now_ns() + injection.for_ms * NS_PER_MS, Timer::Heal(place));
    }

    /// Records the outcome of a membership or leadership change.
    pub(super) fn was_asked(&mut self, purpose: Purpose, proofs: Vec<Proof>) {
        let unanswered =
            proofs.iter().filter_map(|proof| proof.answered.as_ref()).find(|answered| !answered.ok);
        match (purpose, unanswered) {
            (Purpose::Inject(place), None) => {
                let probe = proofs.into_iter().next();
                let probe = probe
                    .map_or(json!({"ok": false, "reason": "the fault changed nothing"}), |proof| {
                        codec::value(&proof)
                    });
                self.applied(place, probe);
            }
            (Purpose::Inject(place), Some(answered)) => {
                let injection = &self.plan.schedule[place];
                let reason = format!(
                    "{}; the fault will still be healed on schedule, in case it takes effect later",
                    answered.said
                );
                self.stage(
                    &injection.fault,
                    FaultStage { reason: Some(reason), ..stage(injection.id, Stage::Skipped) },
                );
                self.nemesis.unconfirmed.insert(place);
                self.call_at(
                    self.cluster.now_ns() + injection.for_ms * NS_PER_MS,
                    Timer::Heal(place),
                );
            }
            // A cluster that cannot re-add a member has lost liveness. That is for the checker to
            // report, and is not a harness error.
            (Purpose::Heal(place), _) => {
                let probe = match proofs.into_iter().next() {
                    Some(proof) => json!({"ok": true, "proof": codec::value(&proof)}),
                    None => json!({"ok": true, "reason": "there is nothing to heal"}),
                };
                self.healed(place, probe);
            }
            (Purpose::Undo, _) => {}
        }
        self.calm_down();
    }

    /// Heals the fault at `index` in the schedule.
    pub(super) fn heal(&mut self, place: usize) {
        let injection = &self.plan.schedule[place];
        let (id, fault) = (injection.id, &injection.fault);
        let is_confirmed = !self.nemesis.unconfirmed.remove(&place);
        if is_confirmed {
            self.stage(fault, stage(id, Stage::HealAsked));
        }
        let before = self.nemesis.world.desired();
        self.nemesis.world.heal(id);
        self.nemesis.resolved.remove(&place);
        let change = self.nemesis.world.desired().change_from(&before);
        match fault.mechanism() {
            _ if !is_confirmed => self.ask_system(Purpose::Undo, &change, HEAL_BOUND),
            Mechanism::System => self.ask_system(Purpose::Heal(place), &change, HEAL_BOUND),
            // Faults that cannot be simulated never get here.
            _ => {
                self.change(&change);
                let probe = self.probe(true);
                self.healed(place, probe);
            }
        }
    }

    fn healed(&mut self, place: usize, probe: Value) {
        let injection = &self.plan.schedule[place];
        self.stage(
            &injection.fault,
            FaultStage { probe: Some(probe), ..stage(injection.id, Stage::Healed) },
        );
    }

    fn stage(&mut self, fault: &Fault, stage: FaultStage) {
        self.book.fault(self.cluster.now_ns(), fault.kind(), &stage);
    }

    /// Returns the faults' desired state, extended by the nodes that are down for other reasons.
    fn state_now(&self) -> State {
        let mut now = self.nemesis.world.desired();
        let is_down = |name: &&String| !self.cluster.is_up(self.place_of(name));
        now.down.extend(self.names.iter().filter(is_down).cloned());
        now
    }

    /// Determines the node roles and key replicas that `query` requires.
    fn find_roles(&self, asks: Asks) -> Roles {
        let leads = |at: &NodeIndex| is_leader(self.store, &self.cluster, *at);
        let leader = self.cluster.nodes().find(leads).filter(|_| asks.leader);
        let key = asks.key_pick.and_then(|pick| {
            let keys: BTreeSet<&Arc<str>> =
                sorting::set(self.clients.iter().filter_map(|client| client.key.as_ref()));
            let place = (pick as usize).checked_rem(keys.len())?;
            let key = keys.into_iter().nth(place)?;
            Some(KeyRoles {
                key: key.to_string(),
                coordinator: None,
                replicas: self.store.replicas(key)?,
            })
        });
        let name = |at: NodeIndex| self.store.members().name(at).to_string();
        let standing = |at: NodeIndex| Some((name(at), Core::standing(self.cluster.core(at)?)?));
        let runs = |at: &NodeIndex| !self.cluster.is_paused(*at);
        let standings: Vec<_> = self.cluster.nodes().filter(runs).filter_map(standing).collect();
        let campaigns = |role: &str| matches!(role, "candidate" | "pre-candidate");
        let candidate = standings.iter().find(|(_, standing)| campaigns(&standing.role));
        let logs = standings
            .iter()
            .map(|(name, standing)| (name.clone(), (standing.last_term, standing.last)));
        Roles {
            leader: leader.map(name),
            candidate: candidate.filter(|_| asks.candidate).map(|(name, _)| name.clone()),
            logs: logs.filter(|_| asks.logs).collect(),
            source: None,
            key,
            struck: None,
        }
    }

    fn change(&mut self, change: &Change) {
        for (name, skew) in &change.clocks {
            let course = self.nemesis.clocks.entry(name.clone()).or_default();
            *course = course.set(skew, signed(self.cluster.true_wall_ns()));
            let slot = course.slot();
            let shows = move |true_ns: u64| slot.shows(signed(true_ns)).unsigned_abs();
            self.cluster.set_wall_clock(self.place_of(name), shows);
        }
        if let Some(cuts) = &change.cuts {
            let cuts =
                cuts.iter().map(|(from, to)| (self.place_of(from), self.place_of(to))).collect();
            self.cluster.set_cuts(&cuts);
        }
        for name in &change.kill {
            let at = self.place_of(name);
            if self.cluster.is_up(at) {
                self.cluster.kill(at);
                self.reset_connections(at);
                self.find(&Finding::Exit {
                    node: name.clone(),
                    expected: true,
                    status: "killed by a simulated power loss".into(),
                    log_tail: Vec::new(),
                });
            }
        }
        for name in &change.resume {
            self.cluster.resume(self.place_of(name));
        }
        for name in &change.restart {
            self.cluster.start(self.place_of(name));
        }
        for name in &change.pause {
            self.cluster.pause(self.place_of(name));
        }
    }

    /// Checks that the cluster's processes, links and clocks match the desired state of all active
    /// faults.
    fn probe(&self, does_something: bool) -> Value {
        if !does_something {
            return json!({"ok": false, "reason": "the fault changed nothing"});
        }
        let wanted = self.nemesis.world.desired();
        let unlike = self.names.iter().find(|name| {
            let (at, is_down) = (self.place_of(name), wanted.down.contains(*name));
            let is_paused = wanted.paused.contains(*name) && !is_down;
            // A node that exited on its own is reported separately.
            (is_down && self.cluster.is_up(at))
                || (self.cluster.is_up(at) && self.cluster.is_paused(at) != is_paused)
        });
        let links = self
            .names
            .iter()
            .flat_map(|from| self.names.iter().map(move |to| (from.clone(), to.clone())));
        let unlike_link = links.filter(|(from, to)| from != to).find(|pair| {
            let is_cut = self.cluster.is_cut(self.place_of(&pair.0), self.place_of(&pair.1));
            is_cut != wanted.cuts.contains(pair)
        });
        let true_ns = self.cluster.true_wall_ns();
        let unlike_clock = self.nemesis.clocks.iter().find(|(name, course)| {
            let is_as_wanted =
                wanted.clocks.get(*name).cloned().unwrap_or_default() == *course.skew();
            let shown = signed(self.cluster.wall_ns(self.place_of(name)));
            !is_as_wanted || shown != course.slot().shows(signed(true_ns))
        });
        if let Some((node, _)) = unlike_clock {
            return json!({"ok": false, "clock": node});
        }
        match (unlike, unlike_link) {
            (None, None) => json!({"ok": true}),
            (Some(node), _) => json!({"ok": false, "node": node}),
            (_, Some(link)) => json!({"ok": false, "link": link}),
        }
    }

    fn place_of(&self, name: &str) -> NodeIndex {
        self.store.members().index(name).expect("a valid plan names members only")
    }
}

/// Converts a Unix time in nanoseconds to `i64`, which is lossless until the year 2262.
fn signed(ns: u64) -> i64 {
    i64::try_from(ns).unwrap_or(i64::MAX)
}

/// Returns why `injection` cannot be simulated, or `None` if it can.
pub(super) fn refusal(injection: &Injection) -> Option<&'static str> {
    match injection.fault.mechanism() {
        _ if injection.fault.pulse().is_some() => {
            Some("the simulator does not support faults that repeatedly kill or pause a node")
        }
        _ if injection.fault.info().is_by_domain() => {
            Some("simulated nodes have no racks or zones")
        }
        _ if injection.fault.takes_spares() > 0 => Some("a simulated cluster has no spare nodes"),
        _ if matches!(injection.fault, Fault::Secede(_)) => Some(
            "the simulator does not support the `secede` fault, which sends a membership \
                 change to an isolated leader; simulated membership changes always go to the most \
                 recently elected leader",
        ),
        _ if injection.when.is_some() => {
            Some("the simulator triggers faults only by time, not by events")
        }
        Mechanism::Cuts
        | Mechanism::Life
        | Mechanism::Motion
        | Mechanism::Clocks
        | Mechanism::System => None,
        Mechanism::Links => Some("simulated network links can be cut, but not degraded"),
        Mechanism::Limits => Some("the simulator does not support CPU or memory limits"),
        Mechanism::Disks => {
            Some("the simulator supports no disk faults other than the power loss of a whole node")
        }
        Mechanism::Certificates => Some("simulated nodes do not use TLS"),
        Mechanism::Balancer => {
            Some("simulated clients connect directly to the nodes, without a load balancer")
        }
        _ => Some("the simulator does not support this fault"),
    }
}

/// Returns a stage record with no optional fields set.
fn stage(id: u64, stage: Stage) -> FaultStage {
    FaultStage { id, stage, asked: None, resolved: None, probe: None, reason: None }
}

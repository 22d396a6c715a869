//! The schedule of a plan, played on a simulated cluster. The counterpart of `faults/engine.rs`:
//! the same resolution, the same stages.
//!
//! A simulated fault cannot fail to bite, but the code that applies it can be wrong: its probe
//! looks at the cluster, not at what was asked.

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

/// The faults in force.
#[derive(Debug, Default)]
pub(super) struct Nemesis {
    world: World,
    /// The wall clocks that were ever set.
    clocks: LiteMap<String, Course>,
    /// What each injection in force came to, by its place in the schedule.
    resolved: LiteMap<usize, Resolved>,
    /// Those among them that the system did not confirm: they may be in force, or be so later.
    unconfirmed: BTreeSet<usize>,
    /// Injections that wait for a role that nobody has yet.
    waiting: BTreeSet<usize>,
}

/// How often a role is looked for, in ns.
const POLL_NS: u64 = 50 * NS_PER_MS;

impl Nemesis {
    /// Whether any fault is in force.
    pub(super) fn is_at_work(&self) -> bool {
        !self.resolved.is_empty()
    }
}

impl<S: Store> Play<'_, S> {
    /// The injection at this place is due.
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
        // Only the system itself can do it.
        if fault.mechanism() == Mechanism::System {
            return self.ask_system(Purpose::Inject(place), &change, INJECT_BOUND);
        }
        let does_something = change != Change::default()
            || matches!(fault.mechanism(), Mechanism::Cuts | Mechanism::Clocks);
        let probe = self.probe(does_something);
        self.applied(place, probe);
    }

    /// Whether a fault that hits nobody may still do so, as in a real run: the last of its kind while
    /// it can last its full time, others for the time of an election.
    fn can_wait(&self, place: usize) -> bool {
        let (injection, timing) = (&self.plan.schedule[place], self.plan.timing);
        let election_ms = ELECTION_BOUND.as_millis() as u64;
        let kind = injection.fault.kind();
        let is_last = self.plan.schedule[place + 1..].iter().all(|it| it.fault.kind() != kind);
        let end_ms = (timing.warm_up_ms + timing.storm_ms).saturating_sub(injection.for_ms);
        let until_ms = if is_last { end_ms } else { end_ms.min(injection.at_ms + election_ms) };
        self.cluster.now_ns() + POLL_NS <= self.began_ns + until_ms * NS_PER_MS
    }

    /// The fault at this place is in force.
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

    /// What the system said to a request of ours.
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
            // A cluster that takes nobody in is not alive, which is the judge's matter and no
            // failure of ours.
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

    /// The time of the injection at this place is over.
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
            // Those that cannot be simulated were skipped.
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

    /// What is asked of the world, with the nodes that are down for other reasons.
    fn state_now(&self) -> State {
        let mut now = self.nemesis.world.desired();
        let is_down = |name: &&String| !self.cluster.is_up(self.place_of(name));
        now.down.extend(self.names.iter().filter(is_down).cloned());
        now
    }

    /// What all nodes that answer say of who leads and who holds a key in use.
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

    /// Whether the cluster is as all faults in force together ask for: who runs, who is stopped,
    /// which links are cut.
    fn probe(&self, does_something: bool) -> Value {
        if !does_something {
            return json!({"ok": false, "reason": "the fault changed nothing"});
        }
        let wanted = self.nemesis.world.desired();
        let unlike = self.names.iter().find(|name| {
            let (at, is_down) = (self.place_of(name), wanted.down.contains(*name));
            let is_paused = wanted.paused.contains(*name) && !is_down;
            // One that exited by itself is a finding of its own.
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

/// Times since 1970 in ns fit both until the year 2262.
fn signed(ns: u64) -> i64 {
    i64::try_from(ns).unwrap_or(i64::MAX)
}

/// Why a simulated cluster cannot suffer it; `None` if it can.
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

/// A stage with nothing but its number.
fn stage(id: u64, stage: Stage) -> FaultStage {
    FaultStage { id, stage, asked: None, resolved: None, probe: None, reason: None }
}

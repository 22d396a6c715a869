//! Injects a plan's faults into a simulated cluster. The counterpart of `faults/engine.rs`, with
//! the same target resolution and stages.
//!
//! A simulated fault always takes effect, but the code that applies it may have bugs. Probes
//! therefore inspect the cluster's actual state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litemap::LiteMap;
use serde_json::{Value, json};
use squall_checker::history::mark::{FaultStageEvent, HarnessEvent, InjectionStage};
use squall_checker::sorting;
use squall_nemeses::clock::ClockTrajectory;
use squall_nemeses::{
    ActiveFaults, DesiredState, Fault, FaultMechanism, FaultReceipt, KeyPlacement, NodeRoleQuery,
    ObservedRoles, ProbeEvidence, ResolvedFault, StateTransition,
};
use squall_node::core::StoreCore;
use squall_node::members::NodeIndex;

use super::members::AdminChangeReason;
use super::simulation::{NS_PER_MS, SimRun, SimTimer, is_leader};
use super::store::SimStore;
use crate::plan::FaultInjection;
use crate::run::faults::ELECTION_TIMEOUT;
use crate::run::faults::membership::requests::{HEAL_TIMEOUT, INJECT_TIMEOUT};
use crate::support::codec;

/// The fault state of a simulated run.
#[derive(Debug, Default)]
pub(super) struct SimNemesis {
    active_faults: ActiveFaults,
    /// The wall clocks of all nodes that have had a clock fault.
    clocks: LiteMap<String, ClockTrajectory>,
    /// The resolved targets of each active fault, by schedule index.
    resolved: LiteMap<usize, ResolvedFault>,
    /// Schedule indices of the active faults whose request the system under test never
    /// acknowledged. They may have taken effect, or may still do so.
    unconfirmed: BTreeSet<usize>,
    /// Faults that are waiting for a target, such as a leader, to exist.
    waiting: BTreeSet<usize>,
}

/// Interval between attempts to resolve a waiting fault's targets.
const POLL_NS: u64 = 50 * NS_PER_MS;

impl SimNemesis {
    pub(super) fn has_active_faults(&self) -> bool {
        !self.resolved.is_empty()
    }
}

impl<S: SimStore> SimRun<'_, S> {
    /// Injects the fault at `index` in the schedule.
    pub(super) fn inject(&mut self, index: usize) {
        let injection = &self.plan.schedule[index];
        let (id, fault) = (injection.id, &injection.fault);
        if !self.nemesis.waiting.remove(&index) {
            let requested = codec::to_value(fault);
            self.record_fault_stage(
                fault,
                FaultStageEvent {
                    asked: Some(requested),
                    ..new_fault_stage(id, InjectionStage::Asked)
                },
            );
        }
        let skip = |why: String| FaultStageEvent {
            reason: Some(why),
            ..new_fault_stage(id, InjectionStage::Skipped)
        };
        let mut roles = self.find_roles(injection.roles_to_look_up());
        if let Some(targets) = &injection.struck {
            roles.key.clone_from(&targets.key);
            roles.struck = Some(targets.clone());
        }
        let resolved = match fault.resolve(&self.names, &self.current_fault_state(), &roles) {
            Ok(resolved) => resolved,
            Err(_) if self.may_postpone_fault(index) => {
                self.nemesis.waiting.insert(index);
                return self.schedule(self.cluster.now_ns() + POLL_NS, SimTimer::Inject(index));
            }
            Err(skipped) => return self.record_fault_stage(fault, skip(skipped.to_string())),
        };
        let before = self.nemesis.active_faults.desired();
        self.nemesis.active_faults.inject(id, resolved.state.clone());
        let change = self.nemesis.active_faults.desired().change_from(&before);
        self.apply_fault_transition(&change);
        self.nemesis.resolved.insert(index, resolved);
        // Membership and leadership faults have to be carried out by the system.
        if fault.mechanism() == FaultMechanism::System {
            return self.start_admin_change(
                AdminChangeReason::Inject(index),
                &change,
                INJECT_TIMEOUT,
            );
        }
        let has_effect = change != StateTransition::default()
            || matches!(fault.mechanism(), FaultMechanism::Cuts | FaultMechanism::Clocks);
        let probe = self.probe_active_faults(has_effect);
        self.record_fault_applied(index, probe);
    }

    /// Returns whether a fault may keep waiting for its target, such as a leader, to exist.
    ///
    /// As in a real run, the limit is one election timeout. The last fault of each kind may wait
    /// longer, provided that it can still finish within the fault phase.
    fn may_postpone_fault(&self, fault_index: usize) -> bool {
        let (injection, timing) = (&self.plan.schedule[fault_index], self.plan.timing);
        let election_ms = ELECTION_TIMEOUT.as_millis() as u64;
        let kind = injection.fault.kind();
        let is_last =
            self.plan.schedule[fault_index + 1..].iter().all(|it| it.fault.kind() != kind);
        let end_ms = (timing.warm_up_ms + timing.storm_ms).saturating_sub(injection.for_ms);
        let until_ms = if is_last { end_ms } else { end_ms.min(injection.at_ms + election_ms) };
        self.cluster.now_ns() + POLL_NS <= self.began_ns + until_ms * NS_PER_MS
    }

    /// Records in the history that the fault at `index` was injected, with the `probe_result` that
    /// verifies it. Also schedules the fault's healing.
    fn record_fault_applied(&mut self, index: usize, probe_result: Value) {
        let injection = &self.plan.schedule[index];
        let (id, fault) = (injection.id, &injection.fault);
        let receipt = self.nemesis.resolved.get(&index).map(|resolved| FaultReceipt {
            back_end: "simulator".to_owned(),
            resolved: resolved.clone(),
            links: None,
            clocks: BTreeMap::new(),
            beat: None,
            waited_ms: 0,
            trigger: None,
        });
        let resolved = receipt.map(|receipt| codec::to_value(&receipt));
        self.record_fault_stage(
            fault,
            FaultStageEvent { resolved, ..new_fault_stage(id, InjectionStage::Applied) },
        );
        self.record_fault_stage(
            fault,
            FaultStageEvent {
                probe: Some(probe_result),
                ..new_fault_stage(id, InjectionStage::Probed)
            },
        );
        self.schedule(self.cluster.now_ns() + injection.for_ms * NS_PER_MS, SimTimer::Heal(index));
    }

    /// Records the outcome of a membership or leadership change.
    pub(super) fn on_admin_change_finished(
        &mut self,
        purpose: AdminChangeReason,
        request_results: Vec<ProbeEvidence>,
    ) {
        let failure = request_results
            .iter()
            .filter_map(|proof| proof.answered.as_ref())
            .find(|answered| !answered.ok);
        match (purpose, failure) {
            (AdminChangeReason::Inject(index), None) => {
                let probe = request_results.into_iter().next();
                let probe = probe
                    .map_or(json!({"ok": false, "reason": "the fault changed nothing"}), |proof| {
                        codec::to_value(&proof)
                    });
                self.record_fault_applied(index, probe);
            }
            (AdminChangeReason::Inject(index), Some(answered)) => {
                let injection = &self.plan.schedule[index];
                let reason = format!(
                    "{}; the fault will still be healed on schedule, in case it takes effect later",
                    answered.said
                );
                self.record_fault_stage(
                    &injection.fault,
                    FaultStageEvent {
                        reason: Some(reason),
                        ..new_fault_stage(injection.id, InjectionStage::Skipped)
                    },
                );
                self.nemesis.unconfirmed.insert(index);
                self.schedule(
                    self.cluster.now_ns() + injection.for_ms * NS_PER_MS,
                    SimTimer::Heal(index),
                );
            }
            // A cluster that cannot re-add a member has lost liveness. That is for the checker to
            // report, and is not a harness error.
            (AdminChangeReason::Heal(index), _) => {
                let probe = match request_results.into_iter().next() {
                    Some(proof) => json!({"ok": true, "proof": codec::to_value(&proof)}),
                    None => json!({"ok": true, "reason": "there is nothing to heal"}),
                };
                self.record_fault_healed(index, probe);
            }
            (AdminChangeReason::Undo, _) => {}
        }
        self.begin_recovery_if_healed();
    }

    /// Heals the fault at `index` in the schedule.
    pub(super) fn heal(&mut self, index: usize) {
        let injection = &self.plan.schedule[index];
        let (id, fault) = (injection.id, &injection.fault);
        let is_confirmed = !self.nemesis.unconfirmed.remove(&index);
        if is_confirmed {
            self.record_fault_stage(fault, new_fault_stage(id, InjectionStage::HealAsked));
        }
        let before = self.nemesis.active_faults.desired();
        self.nemesis.active_faults.heal(id);
        self.nemesis.resolved.remove(&index);
        let change = self.nemesis.active_faults.desired().change_from(&before);
        match fault.mechanism() {
            _ if !is_confirmed => {
                self.start_admin_change(AdminChangeReason::Undo, &change, HEAL_TIMEOUT)
            }
            FaultMechanism::System => {
                self.start_admin_change(AdminChangeReason::Heal(index), &change, HEAL_TIMEOUT)
            }
            // Faults that cannot be simulated never get here.
            _ => {
                self.apply_fault_transition(&change);
                let probe = self.probe_active_faults(true);
                self.record_fault_healed(index, probe);
            }
        }
    }

    fn record_fault_healed(&mut self, fault_index: usize, probe_result: Value) {
        let injection = &self.plan.schedule[fault_index];
        self.record_fault_stage(
            &injection.fault,
            FaultStageEvent {
                probe: Some(probe_result),
                ..new_fault_stage(injection.id, InjectionStage::Healed)
            },
        );
    }

    fn record_fault_stage(&mut self, fault: &Fault, stage: FaultStageEvent) {
        self.recorder.record_fault_stage(self.cluster.now_ns(), fault.kind(), &stage);
    }

    /// Returns the combined effect of the active faults. Nodes that crashed on their own are listed
    /// as down too.
    fn current_fault_state(&self) -> DesiredState {
        let mut state = self.nemesis.active_faults.desired();
        let is_down = |name: &&String| !self.cluster.is_up(self.node_index(name));
        state.down.extend(self.names.iter().filter(is_down).cloned());
        state
    }

    /// Looks up what `query` asks about the cluster, such as which node is the leader or which
    /// nodes replicate a key.
    fn find_roles(&self, query: NodeRoleQuery) -> ObservedRoles {
        let leads = |at: &NodeIndex| is_leader(self.store, &self.cluster, *at);
        let leader = self.cluster.nodes().find(leads).filter(|_| query.leader);
        let key = query.key_pick.and_then(|pick| {
            let keys: BTreeSet<&Arc<str>> =
                sorting::collect_set(self.clients.iter().filter_map(|client| client.key.as_ref()));
            let index = (pick as usize).checked_rem(keys.len())?;
            let key = keys.into_iter().nth(index)?;
            Some(KeyPlacement {
                key: key.to_string(),
                coordinator: None,
                replicas: self.store.replicas(key)?,
            })
        });
        let name = |at: NodeIndex| self.store.members().name(at).to_string();
        let status = |at: NodeIndex| Some((name(at), StoreCore::standing(self.cluster.core(at)?)?));
        let runs = |at: &NodeIndex| !self.cluster.is_paused(*at);
        let statuses: Vec<_> = self.cluster.nodes().filter(runs).filter_map(status).collect();
        let campaigns = |role: &str| matches!(role, "candidate" | "pre-candidate");
        let candidate = statuses.iter().find(|(_, status)| campaigns(&status.role));
        let logs =
            statuses.iter().map(|(name, status)| (name.clone(), (status.last_term, status.last)));
        ObservedRoles {
            leader: leader.map(name),
            candidate: candidate.filter(|_| query.candidate).map(|(name, _)| name.clone()),
            logs: logs.filter(|_| query.logs).collect(),
            source: None,
            key,
            struck: None,
        }
    }

    fn apply_fault_transition(&mut self, change: &StateTransition) {
        for (name, skew) in &change.clocks {
            let clock = self.nemesis.clocks.entry(name.clone()).or_default();
            *clock = clock.with_skew(skew, to_signed_ns(self.cluster.true_wall_ns()));
            let slot = clock.params();
            let wall_clock =
                move |true_ns: u64| slot.skewed_time_ns(to_signed_ns(true_ns)).unsigned_abs();
            self.cluster.set_wall_clock(self.node_index(name), wall_clock);
        }
        if let Some(cuts) = &change.cuts {
            let cuts = cuts
                .iter()
                .map(|(from, to)| (self.node_index(from), self.node_index(to)))
                .collect();
            self.cluster.set_cuts(&cuts);
        }
        for name in &change.kill {
            let at = self.node_index(name);
            if self.cluster.is_up(at) {
                self.cluster.kill(at);
                self.reset_connections(at);
                self.record(&HarnessEvent::Exit {
                    node: name.clone(),
                    expected: true,
                    status: "killed by a simulated power loss".into(),
                    log_tail: Vec::new(),
                });
            }
        }
        for name in &change.resume {
            self.cluster.resume(self.node_index(name));
        }
        for name in &change.restart {
            self.cluster.start(self.node_index(name));
        }
        for name in &change.pause {
            self.cluster.pause(self.node_index(name));
        }
    }

    /// Checks that the cluster's processes, links and clocks match the desired state of all active
    /// faults.
    fn probe_active_faults(&self, had_any_effect: bool) -> Value {
        if !had_any_effect {
            return json!({"ok": false, "reason": "the fault changed nothing"});
        }
        let desired = self.nemesis.active_faults.desired();
        let wrong_node = self.names.iter().find(|name| {
            let (at, is_down) = (self.node_index(name), desired.down.contains(*name));
            let is_paused = desired.paused.contains(*name) && !is_down;
            // A node that exited on its own is reported separately.
            (is_down && self.cluster.is_up(at))
                || (self.cluster.is_up(at) && self.cluster.is_paused(at) != is_paused)
        });
        let links = self
            .names
            .iter()
            .flat_map(|from| self.names.iter().map(move |to| (from.clone(), to.clone())));
        let wrong_link = links.filter(|(from, to)| from != to).find(|pair| {
            let is_cut = self.cluster.is_cut(self.node_index(&pair.0), self.node_index(&pair.1));
            is_cut != desired.cuts.contains(pair)
        });
        let true_ns = self.cluster.true_wall_ns();
        let wrong_clock = self.nemesis.clocks.iter().find(|(name, clock)| {
            let is_as_desired =
                desired.clocks.get(*name).cloned().unwrap_or_default() == *clock.skew();
            let actual_ns = to_signed_ns(self.cluster.wall_ns(self.node_index(name)));
            !is_as_desired || actual_ns != clock.params().skewed_time_ns(to_signed_ns(true_ns))
        });
        if let Some((node, _)) = wrong_clock {
            return json!({"ok": false, "clock": node});
        }
        match (wrong_node, wrong_link) {
            (None, None) => json!({"ok": true}),
            (Some(node), _) => json!({"ok": false, "node": node}),
            (_, Some(link)) => json!({"ok": false, "link": link}),
        }
    }

    fn node_index(&self, name: &str) -> NodeIndex {
        self.store.members().index(name).expect("a valid plan names members only")
    }
}

/// Converts a Unix time in nanoseconds to `i64`, which is lossless until the year 2262.
fn to_signed_ns(ns: u64) -> i64 {
    i64::try_from(ns).unwrap_or(i64::MAX)
}

/// Returns why `injection` cannot be simulated, or `None` if it can.
pub(super) fn unsupported_reason(injection: &FaultInjection) -> Option<&'static str> {
    match injection.fault.mechanism() {
        _ if injection.fault.duty_cycle().is_some() => {
            Some("the simulator does not support faults that repeatedly kill or pause a node")
        }
        _ if injection.fault.info().targets_failure_domain() => {
            Some("simulated nodes have no racks or zones")
        }
        _ if injection.fault.n_spares_needed() > 0 => {
            Some("a simulated cluster has no spare nodes")
        }
        _ if matches!(injection.fault, Fault::Secede(_)) => Some(
            "the simulator does not support the `secede` fault, which sends a membership \
                 change to an isolated leader; simulated membership changes always go to the most \
                 recently elected leader",
        ),
        _ if matches!(injection.fault, Fault::Wipe(_)) => Some("the simulator cannot erase a disk"),
        _ if injection.when.is_some() || injection.episode.is_some() => {
            Some("the simulator triggers faults only by time, not by events")
        }
        FaultMechanism::Cuts
        | FaultMechanism::Life
        | FaultMechanism::Motion
        | FaultMechanism::Clocks
        | FaultMechanism::System => None,
        FaultMechanism::Gates => Some("the simulator does not count or hold packets"),
        FaultMechanism::Links => Some("simulated network links can be cut, but not degraded"),
        FaultMechanism::Limits => Some("the simulator does not support CPU or memory limits"),
        FaultMechanism::Disks => Some(
            "the simulator has no disk faults, but each `kill` there also loses unsynced writes",
        ),
        FaultMechanism::Certificates => Some("simulated nodes do not use TLS"),
        FaultMechanism::Balancer => {
            Some("simulated clients connect directly to the nodes, without a load balancer")
        }
        _ => Some("the simulator does not support this fault"),
    }
}

/// Returns a history record saying that fault `id` has reached `stage`, with no further details.
fn new_fault_stage(id: u64, stage: InjectionStage) -> FaultStageEvent {
    FaultStageEvent { id, stage, asked: None, resolved: None, probe: None, reason: None }
}

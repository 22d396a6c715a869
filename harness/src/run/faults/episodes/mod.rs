//! Runs the episodes of a schedule, in which events decide when each fault starts and ends
//! (`plan/schedule/episode`).
//!
//! The store's progress is observed through the clients: it serves again when it acknowledges a
//! write that began after the fault did. Without a client, a new leader or the declared failover time
//! stands for that write. Every such wait is bounded, so a store that stays down only
//! gets fewer faults. Only the wait for a restarted node to become ready lasts as long as it takes,
//! because killing another node before that could exceed what the store claims to survive.

mod failover;
pub(super) mod progress;
mod targets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::Fault;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::{Instrument, info_span};

use self::failover::FailoverLessons;
use self::targets::{StepVictim, point_at};
use super::engine::{FaultEngine, FaultWindow, join_fault_tasks};
use super::groups::leaders_by_group;
use super::inject::InjectionOutcome;
use super::stages::to_json;
use crate::plan::schedule::episode::FaultMilestone::{
    Elected, Healed, Injected, Joining, Ready, Recovered, Requested, Served, Settled,
};
use crate::plan::schedule::episode::mix::survives_concurrent_kills;
use crate::plan::schedule::episode::pace::StorePace;
use crate::plan::schedule::episode::{EpisodeStep, StepTarget};
use crate::plan::{FaultInjection, RunPlan};
use crate::run::recovery::RecoveryNeeds;

/// Poll interval for acknowledged writes; short compared with a failover.
const WRITE_POLL_INTERVAL: Duration = Duration::from_millis(3);

/// Poll interval for a node that another step keeps down.
const RESTART_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a step waits for its trigger before it is injected without one.
const TRIGGER_TIMEOUT: Duration = Duration::from_millis(500);

/// Without a client, the time that drivers get to use a store that seems to serve again.
const DRIVER_WORK_TIME: Duration = Duration::from_millis(400);

/// A step does not start this close to the end of the fault phase.
const TIME_LEFT_MIN: Duration = Duration::from_millis(150);

/// Runs the steps of all episodes.
pub(super) struct EpisodeRunner {
    engine: Arc<FaultEngine>,
    /// The pace of each role. `None` stands for the whole cluster.
    paces: BTreeMap<Option<String>, StorePace>,
    window: FaultWindow,
    lessons: Mutex<FailoverLessons>,
    /// For each node, the id of the latest step that chose it.
    latest_hits: Mutex<BTreeMap<String, u64>>,
    /// The steps for whose election another step waits.
    awaited_elections: BTreeSet<u64>,
    /// False if only drivers send requests. Readiness, leaders and time then pace the steps.
    sees_writes: bool,
    /// Whether steps meet unfinished membership changes of a store that needs a majority alive.
    crashes_only_minorities: bool,
}

fn is_crash(fault: &Fault) -> bool {
    matches!(fault, Fault::Kill(_) | Fault::Power(_) | Fault::Torn(_))
}

impl EpisodeRunner {
    pub(super) fn new(engine: &Arc<FaultEngine>, plan: &RunPlan, window: FaultWindow) -> Arc<Self> {
        let roles = engine.cluster.roles().iter();
        let paces = roles.map(|role| (Some(role.name.clone()), StorePace::for_role(plan, role)));
        let paces = paces.chain([(None, StorePace::from_plan(plan))]).collect();
        let steps = plan.schedule.iter().filter_map(|injection| injection.episode.as_ref());
        let moments = steps.flat_map(|step| step.after.into_iter().chain(step.until));
        let crashes_only_minorities = !survives_concurrent_kills(&plan.system)
            && moments.clone().any(|it| matches!(it.event, Requested | Joining));
        let awaited_elections =
            moments.filter(|it| it.event == Elected).map(|it| it.fault).collect();
        let (engine, lessons) = (Arc::clone(engine), Mutex::default());
        let sees_writes = plan.system.has_client();
        Arc::new(EpisodeRunner {
            engine,
            paces,
            window,
            lessons,
            latest_hits: Mutex::default(),
            awaited_elections,
            sees_writes,
            crashes_only_minorities,
        })
    }

    /// Returns the time after which the failover that `step` causes is no longer awaited.
    fn patience(&self, step: &FaultInjection) -> Duration {
        Duration::from_millis(self.paces[&step.role].patience_ms)
    }

    /// Runs the episodes of `schedule` in order, until the fault phase ends. Steps for which no time
    /// is left do not appear in the history.
    pub(super) async fn run(self: Arc<Self>, schedule: Vec<FaultInjection>) -> Result<()> {
        let mut episodes: BTreeMap<u32, Vec<(FaultInjection, EpisodeStep)>> = BTreeMap::new();
        // For each step that others refer to, the last episode that does.
        let mut needed_until: BTreeMap<u64, u32> = BTreeMap::new();
        for injection in schedule {
            let Some(step) = injection.episode.clone() else { continue };
            let same_as = step.on.and_then(StepTarget::other_fault);
            for id in step.after.map(|moment| moment.fault).into_iter().chain(same_as) {
                let last = needed_until.entry(id).or_default();
                *last = step.number.max(*last);
            }
            needed_until.extend(step.held.then_some((injection.id, u32::MAX)));
            episodes.entry(step.number).or_default().push((injection, step));
        }
        let mut held = JoinSet::new();
        for (number, steps) in episodes {
            if !self.has_time_left() {
                break;
            }
            self.engine.progress.retain(|id| needed_until.get(&id).is_some_and(|it| *it >= number));
            let (mut tasks, mut starting) = (JoinSet::new(), Vec::new());
            for (injection, step) in steps {
                starting.extend((step.held && step.after.is_none()).then_some(injection.id));
                let span = info_span!("fault", id = injection.id, kind = injection.fault.kind());
                let tasks = if step.held { &mut held } else { &mut tasks };
                tasks.spawn(Arc::clone(&self).run_step(injection, step).instrument(span));
            }
            join_fault_tasks(tasks).await?;
            self.wait_for_ready_members().await;
            if self.crashes_only_minorities {
                self.engine.membership.confirm_members_in_doubt(self.recovery_deadline()).await?;
            }
            // The next episode could take down the target of a held fault.
            for id in starting {
                let _ =
                    timeout_at(self.window.end, self.engine.progress.wait_for(id, Injected)).await;
            }
        }
        join_fault_tasks(held).await
    }

    /// Gives all members time to become ready. One that was only cut off may still have to rebuild
    /// its data, and `ready` is how a store says that it must not be disturbed.
    async fn wait_for_ready_members(&self) {
        let cluster = &self.engine.cluster;
        let held = self.engine.progress.active_steps();
        let mut nodes = cluster.member_names();
        nodes.retain(|node| {
            cluster.is_running(node) && held.iter().all(|step| !step.disabled.contains(node))
        });
        let needs = RecoveryNeeds::new(&self.engine.activity).ready(cluster, nodes);
        let _ = needs.wait_until(self.recovery_deadline()).await;
    }

    /// Returns the end of a wait between two episodes that begins now.
    fn recovery_deadline(&self) -> Instant {
        let patience = Duration::from_millis(self.paces[&None].patience_ms);
        self.window.end.min(Instant::now() + patience)
    }

    fn has_time_left(&self) -> bool {
        Instant::now() + TIME_LEFT_MIN < self.window.end
    }

    /// Runs one step until the store has recovered from it, or the fault phase is over.
    async fn run_step(self: Arc<Self>, planned: FaultInjection, step: EpisodeStep) -> Result<()> {
        let (id, end, progress) = (planned.id, self.window.end, &self.engine.progress);
        let due = timeout_at(end, self.wait_until_due(&planned, &step)).await.ok();
        if let Some(victim) = due.filter(|_| self.has_time_left()) {
            self.engine.history.record(HarnessEvent::EpisodeStep(to_json(&planned)));
            match victim {
                Err(why) => {
                    self.engine.record_skipped_fault(&planned, why, InjectionOutcome::Skipped);
                }
                Ok(victim) => {
                    let fault = async {
                        self.inject_and_heal(planned.clone(), victim.as_ref()).await?;
                        [Injected, Healed, Joining]
                            .into_iter()
                            .for_each(|it| progress.reach(id, it));
                        let _ = timeout_at(end, self.wait_for_recovery(&planned)).await;
                        anyhow::Ok(())
                    };
                    let failover = async {
                        self.wait_for_service(&planned, victim.as_ref()).await;
                        progress.reach(id, Served);
                        std::future::pending().await
                    };
                    let settling = async {
                        self.wait_until_settled(&planned, victim.as_ref()).await;
                        [Elected, Settled].into_iter().for_each(|it| progress.reach(id, it));
                        std::future::pending().await
                    };
                    tokio::select! {
                        result = fault => result?,
                        () = failover => {}
                        () = settling => {}
                    }
                }
            }
        }
        // Steps that wait for this one go ahead even if it was skipped.
        for milestone in [Injected, Elected, Served, Settled, Healed, Joining, Ready, Recovered] {
            progress.reach(id, milestone);
        }
        Ok(())
    }

    /// Waits until the step may start, and returns its target if it names one.
    async fn wait_until_due(
        &self,
        planned: &FaultInjection,
        step: &EpisodeStep,
    ) -> Result<Option<StepVictim>, String> {
        sleep_until(self.window.workload_start + Duration::from_millis(planned.at_ms)).await;
        if let Some(moment) = step.after {
            self.engine.progress.wait_until(moment).await;
        }
        if let Some(other) = step.on.and_then(StepTarget::other_fault) {
            let milestone = match (step.on, step.after) {
                (Some(StepTarget::SuccessorOf(_)), _) => Elected,
                (_, Some(moment)) if moment.event == Requested => Requested,
                _ => Injected,
            };
            self.engine.progress.wait_for(other, milestone).await;
        }
        let Some(target) = step.on else { return Ok(None) };
        let victim = self.find_victim(target, planned).await?;
        if self.crashes_only_minorities && is_crash(&planned.fault) {
            self.engine.membership.check_minority_crash(&victim.node).await?;
        }
        Ok(Some(victim))
    }

    async fn inject_and_heal(
        &self,
        mut injection: FaultInjection,
        victim: Option<&StepVictim>,
    ) -> Result<()> {
        if let Some(StepVictim { node, led, .. }) = victim {
            let nodes = injection.nodes_in_scope(self.engine.cluster.roles());
            point_at(&mut injection, node, &nodes);
            self.engine.progress.record_target(injection.id, node, led.clone());
        }
        let event = match &injection.when {
            Some(when) => {
                let deadline =
                    (Instant::now() + TRIGGER_TIMEOUT).min(self.window.end - TIME_LEFT_MIN / 2);
                self.engine.triggers.wait_for(&injection, when, deadline).await.ok()
            }
            None => {
                self.engine.activity.cues.give_notice(victim.map(|it| it.node.clone())).await;
                None
            }
        };
        let left = self.window.end.saturating_duration_since(Instant::now());
        injection.for_ms =
            injection.for_ms.min(u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
        self.engine.inject_and_heal(&injection, event, self.window).await
    }

    /// Waits until the store has acknowledged a write despite a step, or after its heal.
    async fn wait_for_service(&self, planned: &FaultInjection, victim: Option<&StepVictim>) {
        let (id, failover) =
            (planned.id, Duration::from_millis(self.paces[&planned.role].failover_ms));
        let is_leader_known = victim.is_some_and(|it| it.is_leader_known);
        let mut injected_at = self.engine.progress.wait_for(id, Injected).await;
        if let Some(victim) = victim.filter(|victim| !victim.groups.is_empty()) {
            self.wait_for_successors(planned, &victim.groups).await;
            injected_at = Instant::now();
        }
        if !self.sees_writes {
            let failover = async {
                match victim.filter(|it| it.led.as_ref().is_some_and(|led| !led.is_empty())) {
                    Some(leader) => self.wait_for_election(planned, leader).await,
                    None => sleep_until(injected_at + failover).await,
                }
            };
            tokio::select! {
                () = failover => {}
                _ = self.engine.progress.wait_for(id, Healed) => {}
            }
            return sleep(DRIVER_WORK_TIME).await;
        }
        let may_fail_over = !self.seems_leaderless(planned);
        loop {
            let step = self.engine.progress.step(id);
            let is_healed = step.reached_at(Healed).is_some();
            // Without a single known leader, other shards or other replicas may serve all along.
            let needs_time =
                may_fail_over && !is_leader_known && !is_healed && !step.disabled.is_empty();
            let since = if needs_time { injected_at + failover } else { injected_at };
            let writers = self.engine.activity.writes.nodes_since(since);
            if writers.iter().any(|node| is_healed || !step.disabled.contains(node)) {
                return;
            }
            sleep(WRITE_POLL_INTERVAL).await;
        }
    }

    /// Waits until each of `groups` has a leader that no step has disabled, or the step is healed.
    async fn wait_for_successors(&self, planned: &FaultInjection, groups: &[String]) {
        while self.engine.progress.step(planned.id).reached_at(Healed).is_none() {
            let leaders =
                leaders_by_group(&self.engine.cluster, &self.unaffected_nodes(planned)).await;
            if groups.iter().all(|group| leaders.contains_key(group)) {
                return;
            }
            sleep(RESTART_POLL_INTERVAL).await;
        }
    }

    /// Waits until the nodes that a step restarted are ready, and the store has acknowledged a
    /// write since the heal.
    async fn wait_for_recovery(&self, planned: &FaultInjection) {
        let (id, patience) = (planned.id, self.patience(planned));
        let (step, cluster) = (self.engine.progress.step(id), &self.engine.cluster);
        if step.restarts_nodes {
            let restarted: BTreeSet<String> =
                step.disabled.iter().chain(&step.target).cloned().collect();
            let needs = RecoveryNeeds::new(&self.engine.activity).ready(cluster, restarted);
            if needs.wait_until(self.window.end).await.is_err() {
                return;
            }
        }
        self.engine.progress.reach(id, Ready);
        if !self.sees_writes {
            let has_leader = cluster.roles().iter().any(|role| role.has_leader);
            let (nodes, deadline) = (self.unaffected_nodes(planned), Instant::now() + patience);
            while has_leader
                && leaders_by_group(cluster, &nodes).await.is_empty()
                && Instant::now() < deadline
            {
                sleep(RESTART_POLL_INTERVAL).await;
            }
            return sleep(DRIVER_WORK_TIME).await;
        }
        let healed_at = step.reached_at(Healed).unwrap_or_else(Instant::now);
        let needs = RecoveryNeeds::new(&self.engine.activity).write_since(healed_at);
        let _ = needs.wait_until(Instant::now() + patience).await;
    }
}

//! Executes the fault schedule, running each fault from its scheduled time to its heal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use squall_checker::history::mark::HarnessEvent;
use squall_nemeses::{ActiveFaults, DesiredState, Fault, FaultMechanism};
use tokio::sync::{Mutex, MutexGuard, RwLock};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{Instrument, info_span};

use super::activity::ClientActivity;
use super::episodes::EpisodeRunner;
use super::episodes::progress::EpisodeProgress;
use super::heal::FaultObservations;
use super::inject::InjectionOutcome;
use super::interference::RecentFaults;
use super::mechanism::commands::CommandInjector;
use super::mechanism::gates::GateInjector;
use super::mechanism::{self, FaultStateUpdate, Injector};
use super::membership::MembershipInjector;
use super::network::RunNetwork;
use super::rounds::RoundRules;
use super::targets::TargetResolver;
use super::triggers::watcher::TriggerWatcher;
use super::triggers::{FaultTriggers, FiredTrigger};
use super::turns::has_only_separate_faults;
use crate::plan::schedule::crash_points;
use crate::plan::schedule::episode::FaultMoment;
use crate::plan::schedule::episode::pace::StorePace;
use crate::plan::{FaultInjection, RunPlan};
use crate::run::cluster::NodeCluster;
use crate::run::record::RecorderHandle;
use crate::run::recovery::RecoveryNeeds;

/// How long a `torn` fault waits for a store that is still recovering, and so has no write to tear.
const WRITES_RESUME_WAIT: Duration = Duration::from_secs(2);

/// Injects and heals faults, and records their stages.
pub(crate) struct FaultEngine {
    /// The active faults and the state that they request.
    pub(super) active_faults: Arc<Mutex<ActiveFaults>>,
    pub(super) mechanisms: Vec<Arc<dyn Injector>>,
    pub(super) membership: Arc<MembershipInjector>,
    pub(super) targets: Arc<TargetResolver>,
    pub(super) triggers: FaultTriggers,
    pub(super) cluster: Arc<NodeCluster>,
    pub(super) activity: Arc<ClientActivity>,
    pub(super) progress: Arc<EpisodeProgress>,
    pub(super) recent_faults: RecentFaults,
    /// Every fault holds this lock while it lasts, and one that runs alone holds it exclusively.
    pub(super) exclusive: RwLock<()>,
    pub(super) nodes_that_always_serve: OnceLock<Vec<String>>,
    pub(super) commands: CommandInjector,
    /// `None` unless the plan has rounds.
    pub(super) gates: Option<GateInjector>,
    pub(super) round_rules: RoundRules,
    /// Whether each fault waits until the one before is healed and all nodes are ready.
    takes_turns: bool,
    n_active_faults: AtomicU64,
    next_unused_id: AtomicU64,
    outcomes: std::sync::Mutex<InjectionLog>,
    pub(super) history: RecorderHandle,
}

/// What has become of the injections so far, by their ids.
#[derive(Default)]
pub(super) struct InjectionLog {
    /// Why each was skipped or had no effect.
    pub(super) failures: BTreeMap<u64, String>,
    /// Those whose trigger has fired.
    pub(super) triggered: BTreeSet<u64>,
}

impl FaultEngine {
    /// Creates an engine with no active faults. A running cluster has no `network`.
    pub(in crate::run) fn new(
        cluster: &Arc<NodeCluster>,
        network: Option<&Arc<RunNetwork>>,
        history: RecorderHandle,
        activity: &Arc<ClientActivity>,
        watch: Arc<TriggerWatcher>,
        plan: &RunPlan,
        commands: CommandInjector,
    ) -> Arc<FaultEngine> {
        let active_faults = Arc::default();
        let progress = Arc::default();
        let membership =
            MembershipInjector::new(cluster, &active_faults, activity, &progress, plan);
        let topology = plan.topology.clone();
        let targets =
            Arc::new(TargetResolver::new(cluster, &membership, activity, topology, &active_faults));
        let restart_ms = plan.system.spec().recovery_times.map_or(0, |it| it.restart_ms);
        let recovery = Duration::from_millis(restart_ms + StorePace::from_plan(plan).patience_ms);
        let gated = network.filter(|_| plan.has_rounds());
        let gates = gated.and_then(|network| GateInjector::new(network, plan.network_seed()));
        let mut mechanisms =
            mechanism::all_injectors(cluster, network, &membership, (&commands, activity), plan);
        mechanisms.extend(gates.iter().map(|it| Arc::new(it.clone()) as Arc<dyn Injector>));
        Arc::new(FaultEngine {
            mechanisms,
            gates,
            round_rules: RoundRules::from_plan(plan),
            recent_faults: RecentFaults::new(recovery),
            exclusive: RwLock::default(),
            nodes_that_always_serve: OnceLock::new(),
            commands,
            takes_turns: plan.system.has_host_faults() && has_only_separate_faults(plan),
            triggers: FaultTriggers::new(cluster, activity, watch, &targets),
            cluster: Arc::clone(cluster),
            activity: Arc::clone(activity),
            progress,
            active_faults,
            membership,
            targets,
            n_active_faults: AtomicU64::new(0),
            next_unused_id: AtomicU64::new(plan.unused_fault_id()),
            outcomes: std::sync::Mutex::default(),
            history,
        })
    }

    pub(super) fn outcomes(&self) -> std::sync::MutexGuard<'_, InjectionLog> {
        self.outcomes.lock().expect("no holder of this lock panics")
    }

    /// Returns why the injection `id` was skipped or had no effect, if that is so.
    pub(super) fn failure_of(&self, id: u64) -> Option<String> {
        self.outcomes().failures.get(&id).cloned()
    }

    /// Records each trigger of the schedule that had to fire, and has not.
    pub(crate) fn record_missed_triggers(&self, plan: &RunPlan) {
        for injection in plan.schedule.iter().filter(|it| it.must_fire) {
            if let Some(when) = &injection.when
                && !self.outcomes().triggered.contains(&injection.id)
            {
                let trigger = when.to_string();
                self.history.record(HarnessEvent::MissedTrigger { fault: injection.id, trigger });
            }
        }
    }

    /// Executes the whole schedule, from the start of the load to the end of the fault phase.
    /// Dropping the future leaves faults active, so always call [`FaultEngine::heal_all`]
    /// afterwards.
    ///
    /// # Errors
    /// If a mechanism fails. A fault that has no effect is not an error; its probe records that.
    pub(crate) async fn run_schedule(
        self: &Arc<Self>,
        plan: &RunPlan,
        began: Instant,
        end: Instant,
    ) -> Result<()> {
        self.note_nodes_that_always_serve();
        let mut tasks = JoinSet::new();
        let (steps, timed): (Vec<_>, Vec<_>) = plan
            .schedule
            .iter()
            .filter(|it| !it.after_final_reads)
            .cloned()
            .partition(|injection| injection.episode.is_some());
        let window = FaultWindow { workload_start: began, end, last: None };
        tasks.spawn(EpisodeRunner::new(self, plan, window).run(steps));
        let (crashes, timed) = crash_points::split_off_series(&timed);
        tasks.spawn(Arc::clone(self).run_crash_series(crashes, began, end));
        for (injection, is_last) in mark_last_of_each_fault_kind(&timed) {
            let last = InjectionRetryDeadline {
                latest_start: end - Duration::from_millis(injection.for_ms),
                end,
            };
            let span = info_span!("fault", id = injection.id, kind = injection.fault.kind());
            let times = FaultWindow { last: is_last.then_some(last), ..window };
            tasks.spawn(Arc::clone(self).run_fault(injection.clone(), times).instrument(span));
        }
        join_fault_tasks(tasks).await
    }

    /// Injects and heals one fault after the fault phase. It is skipped unless it starts by `end`.
    ///
    /// # Errors
    /// If a mechanism fails.
    pub(crate) async fn run_now(&self, injection: &FaultInjection, end: Instant) -> Result<()> {
        let window = FaultWindow { workload_start: Instant::now(), end, last: None };
        self.run_injection(injection, None, window).await
    }

    /// Returns the id for a fault that the run decides on, and that is therefore not in the plan.
    pub(in crate::run) fn take_unused_id(&self) -> u64 {
        self.next_unused_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns a function that counts the active faults, for the progress bar.
    pub(crate) fn active_fault_counter(self: &Arc<Self>) -> impl Fn() -> u64 + use<> {
        let engine = Arc::downgrade(self);
        move || engine.upgrade().map_or(0, |it| it.n_active_faults.load(Ordering::Relaxed))
    }

    /// Locks the set of active faults, so that none is injected or healed while the guard is held.
    /// Waits for any injection or heal in progress. Call it only after the fault schedule has
    /// stopped.
    pub(crate) async fn lock_active_faults(&self) -> MutexGuard<'_, ActiveFaults> {
        self.active_faults.lock().await
    }

    /// Checks that no fault remains after all were healed, before the final reads. Each heal
    /// verifies only its own fault; this inspects the links and nodes as they are.
    ///
    /// # Errors
    /// If a fault remains. That is a harness failure, since the system's behaviour could be due to
    /// it.
    pub(crate) async fn check_no_leftovers(&self) -> Result<()> {
        for mechanism in &self.mechanisms {
            if let Some(leftover) = mechanism.describe_unhealed_fault().await? {
                bail!("a fault is still in effect after all faults were healed: {leftover}");
            }
        }
        Ok(())
    }

    /// Runs one fault from start to finish. Waits until it is due and its trigger (if any) fires,
    /// injects it, and heals it after its duration.
    async fn run_fault(
        self: Arc<Self>,
        injection: FaultInjection,
        times: FaultWindow,
    ) -> Result<()> {
        let FaultWindow { workload_start: began, end, .. } = times;
        let duration = Duration::from_millis(injection.for_ms);
        tokio::time::sleep_until(began + Duration::from_millis(injection.at_ms)).await;
        if matches!(injection.fault, Fault::Torn(_)) && injection.when.is_none() {
            let due = Instant::now();
            let needs = RecoveryNeeds::new(&self.activity).write_since(due);
            let _ = needs.wait_until((due + WRITES_RESUME_WAIT).min(end - duration)).await;
        }
        let event = match &injection.when {
            None if injection.roles_to_look_up().leader => {
                // As with a trigger, wait only while the fault can still last its full duration.
                self.targets.await_leader(&injection, end - duration).await;
                None
            }
            None => None,
            Some(when) => match self.triggers.wait_for(&injection, when, end - duration).await {
                Ok(event) => Some(event),
                Err(why) => {
                    let why = format!("the fault's trigger ({when}) {why}");
                    self.record_skipped_fault(&injection, why, InjectionOutcome::Skipped);
                    return Ok(());
                }
            },
        };
        self.inject_and_heal(&injection, event, times).await
    }

    /// Injects a fault now, and heals it when it is over. `event` is the event that triggered it.
    pub(super) async fn inject_and_heal(
        self: &Arc<Self>,
        injection: &FaultInjection,
        mut event: Option<FiredTrigger>,
        mut window: FaultWindow,
    ) -> Result<()> {
        if matches!(injection.fault, Fault::Wipe(_)) {
            return self.wipe_alone(injection, event, window).await;
        }
        if let Fault::Rounds(rounds) = &injection.fault {
            return self.play_bout(injection, rounds, window.end).await;
        }
        // A clock may stay skewed beneath a wipe or a bout of rounds.
        let is_held = injection.episode.as_ref().is_some_and(|step| step.held);
        if is_held && injection.fault.mechanism() == FaultMechanism::Clocks {
            return self.run_injection(injection, event, window).await;
        }
        if self.takes_turns {
            return self.inject_in_turn(injection, window).await;
        }
        let _shared = match self.exclusive.try_read() {
            Ok(guard) => guard,
            Err(_) => {
                event.iter_mut().for_each(FiredTrigger::unblock_node);
                let guard = self.exclusive.read().await;
                // If the wiped node has not caught up by the end, not even a last fault may follow.
                window.last.take_if(|last| Instant::now() >= last.end);
                guard
            }
        };
        self.run_injection(injection, event, window).await
    }

    pub(super) async fn run_injection(
        &self,
        injection: &FaultInjection,
        mut event: Option<FiredTrigger>,
        FaultWindow { end, last, .. }: FaultWindow,
    ) -> Result<()> {
        let duration = Duration::from_millis(injection.for_ms);
        if injection.fault.mechanism() == FaultMechanism::System {
            // The nodes must carry out this fault themselves, which a node held at its gate cannot
            // do.
            event.iter_mut().for_each(FiredTrigger::unblock_node);
        }
        // Hold the turn until the heal, so that the nodes of an upgrade restart one at a time.
        let turn =
            match self.targets.node_program_versions().filter(|_| injection.program.is_none()) {
                Some(versions) => versions.begin_version_switch(&injection.fault).await,
                None => None,
            };
        // If another fault has the node down, its upgrade waits instead of being skipped.
        let retry = InjectionRetryDeadline { latest_start: end - duration, end };
        let last = last.or(turn.as_ref().map(|_| retry));
        let due = Instant::now();
        self.triggers.notify_if_membership_change(&injection.fault);
        let injected = self.inject(injection, event.as_ref(), (last, end)).await?;
        if let (Some(turn), InjectionOutcome::Active(..)) = (&turn, &injected) {
            turn.switch_node_version();
        }
        // Release the node that the trigger held, so that it runs into the fault.
        let packet = match event {
            Some(event) => event.release_node_or_packet().await,
            None => None,
        };
        match injected {
            InjectionOutcome::Skipped => Ok(()),
            InjectionOutcome::Active(resolved, since, secession) => {
                // The fault lasts as long as planned, however long it waited for its target and its
                // turn. That wait does not extend it past the fault phase, unless it started after
                // the phase.
                let until = match last {
                    Some(_) if since >= end => since + duration,
                    _ => (since + duration).min(end.max(due + duration)),
                };
                let mut pulses = match injection.fault.duty_cycle() {
                    Some(pulse) => Some(
                        self.toggle_fault_until(
                            injection.id,
                            &resolved.state,
                            pulse,
                            tokio::time::sleep_until(until),
                        )
                        .await?,
                    ),
                    None => None,
                };
                let kept = self.injector_for(&injection.fault)?.keep_active_until(&resolved, until);
                let over = async {
                    match injection.episode.as_ref().and_then(|step| step.until) {
                        Some(moment) => tokio::select! {
                            kept = kept => kept,
                            () = self.wait_for_end_of_step(injection, moment) => Ok(()),
                        },
                        None => kept.await,
                    }
                };
                match injection.repeat_ms {
                    Some(ms) => pulses = Some(self.repeat_until(&resolved.state, ms, over).await?),
                    None => over.await?,
                }
                self.announce_return(injection, &resolved).await;
                let observations = FaultObservations { pulses, packet, secession };
                self.heal(injection, &resolved, observations).await.map(drop)
            }
            InjectionOutcome::Defeated(resolved, reason) => {
                self.withdraw(injection, &resolved, reason).await
            }
            InjectionOutcome::Unconfirmed => {
                if injection.episode.is_none() {
                    tokio::time::sleep_until(due + duration).await;
                }
                self.revert_unconfirmed_fault(injection.id).await
            }
        }
    }

    async fn wait_for_end_of_step(&self, injection: &FaultInjection, moment: FaultMoment) {
        // The store may confirm a membership change only after the event that ends it.
        if injection.fault.mechanism() == FaultMechanism::System {
            tokio::time::sleep(Duration::from_millis(moment.delay_ms)).await;
        }
        self.progress.wait_until(moment).await;
    }

    /// Returns the injector that applies and verifies `fault`.
    pub(super) fn injector_for(&self, fault: &Fault) -> Result<&dyn Injector> {
        let mechanism_kind = fault.mechanism();
        let found = self
            .mechanisms
            .iter()
            .find(|mechanism| mechanism.mechanisms().contains(&mechanism_kind));
        found
            .map(AsRef::as_ref)
            .with_context(|| format!("this run cannot inject faults of type {mechanism_kind:?}"))
    }

    /// Changes the cluster from the state `before` to the state that the active faults request.
    /// Skips changes that must be requested from the system under test, such as membership changes.
    pub(super) async fn apply_desired_state(
        &self,
        before: DesiredState,
        active_faults: &ActiveFaults,
    ) -> Result<FaultStateUpdate> {
        self.n_active_faults.store(active_faults.active().count() as u64, Ordering::Relaxed);
        let after = active_faults.desired();
        let change = mechanism::programs::without_programs(after.change_from(&before));
        let change = self.membership.drop_unneeded_restarts(change, &after);
        let mut update = FaultStateUpdate { before, after, change, ..FaultStateUpdate::default() };
        for mechanism in &self.mechanisms {
            mechanism.apply(&mut update).await?;
        }
        for mechanism in self.mechanisms.iter().rev() {
            mechanism.finish_update(&mut update).await?;
        }
        Ok(update)
    }
}

/// Waits for all `tasks`, or until one fails.
pub(super) async fn join_fault_tasks(mut tasks: JoinSet<Result<()>>) -> Result<()> {
    while let Some(task) = tasks.join_next().await {
        task.context("the task that runs a fault panicked")??;
    }
    Ok(())
}

/// The time window in which a fault may be active.
#[derive(Clone, Copy)]
pub(super) struct FaultWindow {
    /// Time at which the clients started. Faults are scheduled relative to it.
    pub(super) workload_start: Instant,
    /// End of the fault phase.
    pub(super) end: Instant,
    /// Set if this is the last scheduled fault of its kind.
    last: Option<InjectionRetryDeadline>,
}

/// The deadline for injecting the last scheduled fault of each kind. If that fault cannot be
/// injected on time, it waits instead of being skipped. Otherwise the run might never test that
/// kind of fault.
#[derive(Clone, Copy)]
pub(super) struct InjectionRetryDeadline {
    /// The latest time at which the fault can be injected and still last its full duration.
    pub(super) latest_start: Instant,
    /// End of the run's fault phase. For systems that are slow to accept membership changes, the
    /// deadline is computed from this time instead of `latest_start`.
    pub(super) end: Instant,
}

/// Pairs each injection with whether it is the last of its kind in the schedule.
fn mark_last_of_each_fault_kind(schedule: &[FaultInjection]) -> Vec<(&FaultInjection, bool)> {
    let mut seen = BTreeSet::new();
    let mut marked: Vec<_> = schedule
        .iter()
        .rev()
        .map(|injection| (injection, seen.insert(injection.fault.kind())))
        .collect();
    marked.reverse();
    marked
}

//! Event triggers for faults.
//!
//! A node that has a gate is held at the event until the fault is injected. Events that nodes do
//! not report are detected by polling.

mod crash_points;
mod crashes;
pub(crate) mod held_fsync;
pub(crate) mod held_packet;
pub(crate) mod recorded;
pub(super) mod start_sweep;
pub(crate) mod watcher;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::fault_remarks::NEEDS_FUSE;
use squall_nemeses::receipt::TriggerRecord;
use squall_nemeses::switch::ReleaseReport;
use squall_nemeses::{Capability, Fault, NodeRoleQuery};
use tokio::time::{Instant, sleep, timeout_at};

use self::crash_points::{CrashPhase, CrashRequest};
pub(in crate::run::faults) use self::crashes::PendingRecovery;
use self::watcher::{TriggerPauseGuard, TriggerWatcher};
use super::activity::ClientActivity;
use super::targets::TargetResolver;
use crate::plan::FaultInjection;
use crate::plan::schedule::trigger::{FaultTrigger, ObservedNodeEvent};
use crate::run::cluster::NodeCluster;

/// Poll interval for the operation count; short compared with an operation.
const COUNT_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Poll interval for the leader; short compared with an election, long compared with a query.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An event that has triggered a fault.
pub(in crate::run::faults) struct FiredTrigger {
    description: String,
    /// Time of the triggering event. If polling detected it, this is the start of the last poll
    /// before the event was seen.
    since: Instant,
    /// The node on which the event occurred, if any.
    pub(in crate::run::faults) node: Option<String>,
    /// The leader at the time of the event, if known.
    pub(in crate::run::faults) leader: Option<String>,
    /// Keeps the node blocked, or the packet delayed, at the triggering event. Dropping this lets
    /// it continue.
    hold: Option<TriggerPauseGuard>,
}

impl FiredTrigger {
    /// Describes the triggering event for the history. Call this once the fault is applied, since
    /// the record includes the time elapsed since the event.
    pub(in crate::run::faults) fn to_record(&self) -> TriggerRecord {
        TriggerRecord {
            event: self.description.clone(),
            node: self.node.clone(),
            packet: self
                .hold
                .as_ref()
                .and_then(|hold| Some(hold.packet.as_ref()?.description.clone())),
            held: self.hold.as_ref().is_some_and(TriggerPauseGuard::is_still_paused),
            latency_us: u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX),
        }
    }

    /// Lets the node continue if the trigger blocked it at the triggering event. It is called
    /// before the fault is injected. A delayed packet is not released.
    pub(in crate::run::faults) fn unblock_node(&mut self) {
        self.hold.take_if(|hold| hold.packet.is_none());
    }

    /// Lets the node or packet that the trigger stopped continue. For a packet, returns how long it
    /// was delayed and whether it was dropped.
    pub(in crate::run::faults) async fn release_node_or_packet(self) -> Option<ReleaseReport> {
        self.hold?.resume().await
    }
}

/// Waits for the events that trigger faults.
pub(in crate::run::faults) struct FaultTriggers {
    cluster: Arc<NodeCluster>,
    /// Client activity, for counting completed operations.
    activity: Arc<ClientActivity>,
    /// Reports the trace events, disk operations and packets that can trigger a fault.
    watch: Arc<TriggerWatcher>,
    targets: Arc<TargetResolver>,
}

impl FaultTriggers {
    pub(in crate::run::faults) fn new(
        cluster: &Arc<NodeCluster>,
        activity: &Arc<ClientActivity>,
        watch: Arc<TriggerWatcher>,
        targets: &Arc<TargetResolver>,
    ) -> FaultTriggers {
        watch.update_crash_points(|points| points.begin_service(Instant::now()));
        FaultTriggers {
            cluster: Arc::clone(cluster),
            activity: Arc::clone(activity),
            watch,
            targets: Arc::clone(targets),
        }
    }

    /// Waits for the event `when`, which triggers `injection`, until `deadline`.
    ///
    /// # Errors
    /// The reason why the event did not occur.
    pub(in crate::run::faults) async fn wait_for(
        &self,
        injection: &FaultInjection,
        when: &FaultTrigger,
        deadline: Instant,
    ) -> Result<FiredTrigger, &'static str> {
        let crash = (*when == FaultTrigger::CrashPoint {})
            .then(|| CrashRequest::from_injection(injection, deadline));
        self.wait_for_event(injection, when, crash, deadline).await
    }

    /// Waits for the event `when`. `crash` must be set if the event is a crash point.
    async fn wait_for_event(
        &self,
        injection: &FaultInjection,
        when: &FaultTrigger,
        crash: Option<CrashRequest>,
        deadline: Instant,
    ) -> Result<FiredTrigger, &'static str> {
        let traces = self.cluster.system().traces();
        let event = match when {
            FaultTrigger::Operations { completed } => {
                self.wait_for_operations(*completed, deadline).await
            }
            FaultTrigger::BeforeFsync(_) | FaultTrigger::CrashPoint {}
                if !self.has_fuse_disks() =>
            {
                let instead = when.fallback_without_fuse().filter(|_| traces);
                let instead = instead.ok_or(NEEDS_FUSE)?;
                let event = self.wait_for_watcher_event(&instead, None, deadline).await;
                let description = format!(
                    "{instead} (used instead of the fsync trigger, which needs the FUSE disk)"
                );
                return event
                    .map(|event| FiredTrigger { description, ..event })
                    .ok_or("did not occur in time");
            }
            FaultTrigger::BeforeFsync(_)
            | FaultTrigger::CrashPoint {}
            | FaultTrigger::BeforePacket(_)
                if when.needs_traces() && !traces =>
            {
                tokio::select! {
                    event = self.wait_for_watcher_event(when, crash, deadline) => event,
                    never = self.poll_leader_forever(injection) => match never {},
                }
            }
            FaultTrigger::BeforeFsync(_) | FaultTrigger::BeforePacket(_) => {
                self.wait_for_watcher_event(when, crash, deadline).await
            }
            _ if traces => self.wait_for_watcher_event(when, crash, deadline).await,
            _ => self.poll_for_leader_change(injection, when, deadline).await,
        };
        if let Some(crash) = event.as_ref().and_then(FiredTrigger::crash_point) {
            self.delay_crash(crash, deadline).await;
        }
        let description = |event: &FiredTrigger| {
            event.crash_point().map_or_else(|| when.to_string(), |crash| crash.point.to_string())
        };
        event
            .map(|event| FiredTrigger { description: description(&event), ..event })
            .ok_or("did not occur in time")
    }

    fn has_fuse_disks(&self) -> bool {
        self.cluster.members().iter().all(|node| self.cluster.disk(&node.id).is_some())
    }

    /// Tells the trigger watcher if `fault` will change the cluster's membership. The file
    /// operations that follow then become separate crash points. Call this just before injecting
    /// the fault.
    pub(in crate::run::faults) fn notify_if_membership_change(&self, fault: &Fault) {
        let changes_members =
            |need: &Capability| matches!(need, Capability::Membership | Capability::Grow);
        if fault.info().needs.iter().any(changes_members) {
            self.watch.update_crash_points(|points| {
                points.begin_cluster_phase(Instant::now(), CrashPhase::MembershipChange);
            });
        }
    }

    /// Polls the leader forever, for systems whose traces do not report it.
    async fn poll_leader_forever(&self, injection: &FaultInjection) -> Infallible {
        loop {
            let leader = self
                .targets
                .query_roles_in_scope(injection, NodeRoleQuery::LEADER, &BTreeSet::new())
                .await
                .leader;
            self.watch.set_leaders(leader.into_iter().collect());
            sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    async fn wait_for_watcher_event(
        &self,
        when: &FaultTrigger,
        crash: Option<CrashRequest>,
        deadline: Instant,
    ) -> Option<FiredTrigger> {
        let fired = match crash {
            Some(request) => self.watch.arm_crash(request),
            None => self.watch.arm_trigger(when),
        };
        let hold = timeout_at(deadline, fired).await.ok()?.ok()?;
        Some(FiredTrigger {
            description: String::new(),
            since: hold.since,
            node: Some(hold.node.clone()),
            leader: hold.leader.clone(),
            hold: Some(hold),
        })
    }

    async fn wait_for_operations(&self, completed: u64, deadline: Instant) -> Option<FiredTrigger> {
        let mut since = Instant::now();
        while self.activity.n_completed() < completed {
            if Instant::now() >= deadline {
                return None;
            }
            since = Instant::now();
            sleep(COUNT_POLL_INTERVAL).await;
        }
        Some(FiredTrigger {
            description: String::new(),
            since,
            node: None,
            leader: None,
            hold: None,
        })
    }

    /// Polls the nodes until the leader has changed as often as `when` specifies. Only changes that
    /// match `when` count, and the initial leader is not a change.
    async fn poll_for_leader_change(
        &self,
        injection: &FaultInjection,
        when: &FaultTrigger,
        deadline: Instant,
    ) -> Option<FiredTrigger> {
        let mut known: Option<String> = None;
        let mut n_elected = 0;
        let mut since = Instant::now();
        while Instant::now() < deadline {
            let began = Instant::now();
            let leader = self
                .targets
                .query_roles_in_scope(injection, NodeRoleQuery::LEADER, &BTreeSet::new())
                .await
                .leader;
            if let Some(leader) = leader {
                let is_new = known.as_ref().is_some_and(|known| *known != leader);
                n_elected += u64::from(
                    is_new && when.matches_event(&leader, true, ObservedNodeEvent::Leads),
                );
                if is_new && n_elected == when.occurrence_number() {
                    return Some(FiredTrigger {
                        description: String::new(),
                        since,
                        node: Some(leader.clone()),
                        leader: Some(leader),
                        hold: None,
                    });
                }
                known = Some(leader);
            }
            since = began;
            sleep(LEADER_POLL_INTERVAL).await;
        }
        None
    }
}

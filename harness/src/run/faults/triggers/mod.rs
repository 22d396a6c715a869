//! Event triggers for faults.
//!
//! A node that has a gate is held at the event until the fault is injected. Events that nodes do
//! not report are detected by polling.

mod crash_points;
pub(crate) mod gate;
pub(crate) mod held_fsync;
pub(crate) mod held_packet;
pub(crate) mod past;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use squall_nemeses::receipt::Triggered;
use squall_nemeses::switch::Released;
use squall_nemeses::{Asks, Capability, Fault};
use tokio::time::{Instant, sleep, timeout_at};

use self::gate::{Kept, Watch};
use super::activity::Activity;
use super::targets::Targets;
use crate::plan::schedule::when::{Seen, When};
use crate::run::cluster::Cluster;

/// Poll interval for the operation count; short compared with an operation.
const COUNT_LOOK: Duration = Duration::from_millis(1);
/// Poll interval for the leader; short compared with an election, long compared with a query.
const LEADER_LOOK: Duration = Duration::from_millis(20);
/// Time a node is held at a crash point, simulating a slow disk. Meanwhile its other threads may
/// acknowledge writes that are not yet durable.
const LINGER: Duration = Duration::from_millis(40);

/// An event that has triggered a fault.
pub(in crate::run::faults) struct Event {
    what: String,
    /// Time of the event. For a polled event, the start of the last poll that did not show it.
    since: Instant,
    /// The node on which the event occurred, if any.
    pub(in crate::run::faults) node: Option<String>,
    /// The leader at the time of the event, if known.
    pub(in crate::run::faults) leader: Option<String>,
    /// The held node or packet, released when this value is dropped.
    kept: Option<Kept>,
}

impl Event {
    /// Returns the trigger's part of the fault's receipt. Call this once the fault is applied.
    pub(in crate::run::faults) fn receipt(&self) -> Triggered {
        Triggered {
            event: self.what.clone(),
            node: self.node.clone(),
            packet: self.kept.as_ref().and_then(|kept| Some(kept.packet.as_ref()?.said.clone())),
            held: self.kept.as_ref().is_some_and(Kept::is_held),
            latency_us: u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX),
        }
    }

    /// Releases a held node before the fault is injected. A held packet stays held.
    pub(in crate::run::faults) fn free_node(&mut self) {
        self.kept.take_if(|kept| kept.packet.is_none());
    }

    /// Releases the held node or packet. Returns the packet's fate, if it was a packet.
    pub(in crate::run::faults) async fn let_go(self) -> Option<Released> {
        self.kept?.let_go().await
    }
}

/// Waits for the events that trigger faults.
pub(in crate::run::faults) struct Triggers {
    cluster: Arc<Cluster>,
    /// Client activity, for counting completed operations.
    activity: Arc<Activity>,
    /// Source of node, disk and packet events.
    watch: Arc<Watch>,
    targets: Arc<Targets>,
}

impl Triggers {
    pub(in crate::run::faults) fn new(
        cluster: &Arc<Cluster>,
        activity: &Arc<Activity>,
        watch: Arc<Watch>,
        targets: &Arc<Targets>,
    ) -> Triggers {
        Triggers {
            cluster: Arc::clone(cluster),
            activity: Arc::clone(activity),
            watch,
            targets: Arc::clone(targets),
        }
    }

    /// Waits for the event that `when` describes, until `deadline`.
    ///
    /// # Errors
    /// The reason why the event did not occur.
    pub(in crate::run::faults) async fn wait_for(
        &self,
        when: &When,
        deadline: Instant,
    ) -> Result<Event, &'static str> {
        let traces = self.cluster.system().traces();
        let event = match when {
            When::Operations { completed } => self.count_operations(*completed, deadline).await,
            When::BeforeFsync(_) | When::CrashPoint {}
                if self
                    .cluster
                    .members()
                    .iter()
                    .any(|node| self.cluster.disk(&node.id).is_none()) =>
            {
                let instead = when.without_disks().filter(|_| traces);
                let instead = instead.ok_or(
                    "needs the FUSE disk, which is not available; run `squall doctor` to see \
                         why",
                )?;
                let event = self.be_told(&instead, deadline).await;
                let what = format!(
                    "{instead} (used instead of the fsync trigger, which needs the FUSE disk)"
                );
                return event.map(|event| Event { what, ..event }).ok_or("did not occur in time");
            }
            When::BeforeFsync(_) | When::CrashPoint {} | When::BeforePacket(_)
                if when.is_traced() && !traces =>
            {
                tokio::select! {
                    event = self.be_told(when, deadline) => event,
                    never = self.tell_who_leads() => match never {},
                }
            }
            When::BeforeFsync(_) | When::BeforePacket(_) => self.be_told(when, deadline).await,
            _ if traces => self.be_told(when, deadline).await,
            _ => self.look_for_leader(when, deadline).await,
        };
        if event.is_some() && *when == (When::CrashPoint {}) {
            sleep(LINGER).await;
        }
        let what = |event: &Event| {
            let point = event.kept.as_ref().and_then(|kept| kept.point.clone());
            point.unwrap_or_else(|| when.to_string())
        };
        event.map(|event| Event { what: what(&event), ..event }).ok_or("did not occur in time")
    }

    /// Notes that `fault` is about to be injected. A membership fault starts a crash point phase.
    pub(in crate::run::faults) fn announce(&self, fault: &Fault) {
        let changes_members =
            |need: &Capability| matches!(need, Capability::Membership | Capability::Grow);
        if fault.info().needs.iter().any(changes_members) {
            self.watch.note_change_of_members();
        }
    }

    /// Polls the leader forever, for systems whose traces do not report it.
    async fn tell_who_leads(&self) -> Infallible {
        loop {
            let leader = self.targets.ask_roles(Asks::LEADER, &BTreeSet::new()).await.leader;
            self.watch.set_leaders(leader.into_iter().collect());
            sleep(LEADER_LOOK).await;
        }
    }

    async fn be_told(&self, when: &When, deadline: Instant) -> Option<Event> {
        let kept = timeout_at(deadline, self.watch.wait_for(when)).await.ok()?.ok()?;
        Some(Event {
            what: String::new(),
            since: kept.since,
            node: Some(kept.node.clone()),
            leader: kept.leader.clone(),
            kept: Some(kept),
        })
    }

    async fn count_operations(&self, completed: u64, deadline: Instant) -> Option<Event> {
        let mut since = Instant::now();
        while self.activity.completed() < completed {
            if Instant::now() >= deadline {
                return None;
            }
            since = Instant::now();
            sleep(COUNT_LOOK).await;
        }
        Some(Event { what: String::new(), since, node: None, leader: None, kept: None })
    }

    /// Polls until the `nth` matching change of leader. The first leader observed does not count.
    async fn look_for_leader(&self, when: &When, deadline: Instant) -> Option<Event> {
        let mut known: Option<String> = None;
        let mut n_elected = 0;
        let mut since = Instant::now();
        while Instant::now() < deadline {
            let began = Instant::now();
            let leader = self.targets.ask_roles(Asks::LEADER, &BTreeSet::new()).await.leader;
            if let Some(leader) = leader {
                let is_new = known.as_ref().is_some_and(|known| *known != leader);
                n_elected += u64::from(is_new && when.fits(&leader, true, Seen::Leads));
                if is_new && n_elected == when.nth() {
                    return Some(Event {
                        what: String::new(),
                        since,
                        node: Some(leader.clone()),
                        leader: Some(leader),
                        kept: None,
                    });
                }
                known = Some(leader);
            }
            since = began;
            sleep(LEADER_LOOK).await;
        }
        None
    }
}

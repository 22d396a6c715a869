//! Faults that wait for an event: its node is kept at it where it has a gate; what nobody tells us
//! is looked for.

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

/// Between two looks at a count of ours: short against an operation.
const COUNT_LOOK: Duration = Duration::from_millis(1);
/// Between two questions who leads: short against an election, long against an answer.
const LEADER_LOOK: Duration = Duration::from_millis(20);
/// How long a node stays at a crash point, as on a slow disk. Its other threads may acknowledge meanwhile
/// what is not durable.
const LINGER: Duration = Duration::from_millis(40);

/// The event came.
pub(in crate::run::faults) struct Event {
    what: String,
    /// When it was seen; of what is looked for, when the last look began that did not show it.
    since: Instant,
    /// Where it happened, if on a node.
    pub(in crate::run::faults) node: Option<String>,
    /// Who leads, if that is known.
    pub(in crate::run::faults) leader: Option<String>,
    /// The node at its gate, or the packet. It goes on when this value does.
    kept: Option<Kept>,
}

impl Event {
    /// How it goes into the receipt, now that the fault is applied.
    pub(in crate::run::faults) fn receipt(&self) -> Triggered {
        Triggered {
            event: self.what.clone(),
            node: self.node.clone(),
            packet: self.kept.as_ref().and_then(|kept| Some(kept.packet.as_ref()?.said.clone())),
            held: self.kept.as_ref().is_some_and(Kept::is_held),
            latency_us: u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX),
        }
    }

    /// Lets a node that was kept at it go on before the fault is injected.
    pub(in crate::run::faults) fn free_node(&mut self) {
        self.kept.take_if(|kept| kept.packet.is_none());
    }

    /// Lets whoever was kept at it go on; says what became of the packet, if it was one.
    pub(in crate::run::faults) async fn let_go(self) -> Option<Released> {
        self.kept?.let_go().await
    }
}

/// Waits for the events that let faults loose.
pub(in crate::run::faults) struct Triggers {
    cluster: Arc<Cluster>,
    /// How much clients have done.
    activity: Arc<Activity>,
    /// What nodes and packets are about to do.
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

    /// Waits for an event until `deadline`.
    ///
    /// # Errors
    /// What became of the event instead of its coming.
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

    /// Says that a fault is about to be injected: it may begin a phase for crashes that wait.
    pub(in crate::run::faults) fn announce(&self, fault: &Fault) {
        let changes_members =
            |need: &Capability| matches!(need, Capability::Membership | Capability::Grow);
        if fault.info().needs.iter().any(changes_members) {
            self.watch.note_change_of_members();
        }
    }

    /// Keeps known who leads, of programs that do not tell by themselves.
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

    /// Another node than before says that it leads. Whoever leads when the waiting begins was
    /// elected before.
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

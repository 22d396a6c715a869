//! Gathers the evidence for the rules that every node serves clients and that the store accepts
//! writes again, if the cluster file promises that (docs/verdicts.md).
//!
//! The workload alone may never ask a node: its clients may follow the leader, go through a load
//! balancer or wait for a client program to start. A node that the workload does not show to be
//! serving therefore gets probes, in the warm-up and again in the recovery phase.

mod kinds;
mod probe;
mod replies;
mod writes;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use squall_checker::history::mark::ReplyClass;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::probe::ServiceProber;
pub(crate) use self::replies::NodeReplyLog;
use super::client_pool::ClientPool;
use super::faults::activity::ClientActivity;
use crate::plan::RunTiming;
use crate::stores::{Member, System};

/// Pause between two probes of a node.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// How many keys are tried at a serving node, which may refuse the keys of other shards.
const PEER_PROBES_MAX: usize = 16;

/// The warm-up stops waiting for a probe to succeed after so many refusals, each of another key.
const WARM_UP_REFUSALS_MAX: u64 = 32;

/// Pause between two checks for the end of the recovery, and after the first probe of a node.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Upper limit of the time that the workload gets to reach a node before probes do.
const HEAD_START_MAX: Duration = Duration::from_millis(250);

/// Time after which a client program that is starting at the probed node is started at a serving
/// node instead.
const START_PATIENCE: Duration = Duration::from_secs(1);

/// Finds out which nodes serve before the faults, and waits for them to serve afterwards. It does
/// nothing unless the store promises to recover, or the run ends with a restart.
pub(super) struct ServiceWatch {
    shared: Option<Arc<ServiceWatchState>>,
    timing: RunTiming,
    /// The probing tasks of the warm-up. They are not aborted before the watch is dropped, because
    /// a client program with a request in flight must not be reused.
    warm_up_tasks: JoinSet<()>,
}

struct ServiceWatchState {
    prober: ServiceProber,
    nodes: Vec<Member>,
    activity: Arc<ClientActivity>,
    must_all_serve: bool,
    must_write: bool,
    /// Whether a write probe succeeded in the warm-up.
    has_written: AtomicBool,
    /// Whether the warm-up still waits for a write probe: none has succeeded, and few were refused.
    owes_write: AtomicBool,
    /// Whether write probes are being sent, and none has succeeded yet.
    awaits_write: AtomicBool,
    replies: Arc<NodeReplyLog>,
    n_probes: AtomicU64,
    is_warm_up_over: AtomicBool,
    /// Whether a node only refused clients in the warm-up, contrary to the declaration. The checker
    /// then accepts refusals from every node.
    are_refusals_normal: AtomicBool,
}

impl ServiceWatch {
    /// Starts to watch `nodes` at the beginning of the warm-up. The workload fills `activity`.
    pub(super) fn start(
        pool: &ClientPool,
        (system, nodes): (&Arc<dyn System>, &[Member]),
        activity: &Arc<ClientActivity>,
    ) -> ServiceWatch {
        let timing = pool.plan.timing;
        let mut watch = ServiceWatch { shared: None, timing, warm_up_tasks: JoinSet::new() };
        let (must_all_serve, must_write) = (
            pool.plan.system.declares_that_every_node_serves(),
            pool.plan.system.promises_writes_again(),
        );
        let store = &pool.plan.system;
        let is_restarted = pool.plan.last_restart().is_some()
            && store.spec().may_hide_lost_writes
            && store.has_client();
        if !must_all_serve && !must_write && !is_restarted {
            return watch;
        }
        // The history does not show all nodes that a retried operation tried.
        let has_retries = (0..pool.plan.workload.clients())
            .any(|client| !pool.plan.client_retry(client).is_none());
        let shared = Arc::new(ServiceWatchState {
            prober: ServiceProber::new(pool, system),
            nodes: nodes.to_vec(),
            replies: if has_retries { Arc::default() } else { Arc::clone(&activity.replies) },
            activity: Arc::clone(activity),
            must_all_serve,
            must_write,
            has_written: AtomicBool::new(false),
            owes_write: AtomicBool::new(false),
            awaits_write: AtomicBool::new(false),
            n_probes: AtomicU64::new(0),
            is_warm_up_over: AtomicBool::new(false),
            are_refusals_normal: AtomicBool::new(false),
        });
        let delay = head_start(timing.warm_up_ms);
        if (must_write || is_restarted) && shared.prober.can_write() {
            shared.owes_write.store(true, Ordering::Relaxed);
            watch.warm_up_tasks.spawn(Arc::clone(&shared).write_in_warm_up());
        }
        for node in nodes.iter().filter(|_| must_all_serve) {
            watch.warm_up_tasks.spawn(Arc::clone(&shared).probe_in_warm_up(node.clone(), delay));
        }
        watch.shared = Some(shared);
        watch
    }

    /// Returns whether the warm-up lacks the result of a probe, as when client programs start slowly.
    /// A promise is tested after the faults only where a request worked before them.
    pub(super) fn lacks_probe_results(&self) -> bool {
        let Some(shared) = &self.shared else { return false };
        let is_undecided = |node: &Member| {
            let latest = shared.replies.latest(&node.id);
            match latest.served {
                Some(_) => shared.is_write_undecided(node),
                None => latest.n_refusals < WARM_UP_REFUSALS_MAX,
            }
        };
        let must_read = shared.must_all_serve && shared.prober.can_read();
        shared.owes_write.load(Ordering::Relaxed)
            || (must_read && shared.nodes.iter().any(is_undecided))
    }

    /// Stops the probes of the warm-up, without waiting for those in flight.
    pub(super) fn end_warm_up(&self) {
        let Some(shared) = &self.shared else { return };
        let mut latest = shared.nodes.iter().map(|node| shared.replies.latest(&node.id));
        let only_refused = latest.any(|it| it.served.is_none() && it.refused.is_some());
        shared.are_refusals_normal.store(only_refused, Ordering::Relaxed);
        shared.is_warm_up_over.store(true, Ordering::Relaxed);
        if shared.must_all_serve {
            shared.replies.expect_served_kinds();
        }
    }

    /// Starts to probe the nodes that have ever served and satisfy `must_serve`. Call it at the
    /// start of the recovery phase. The returned future completes when each of them has served
    /// again, or has been asked for the whole recovery bound, and likewise for a write.
    pub(super) fn start_recovery(
        &self,
        must_serve: &dyn Fn(&str) -> bool,
    ) -> impl Future<Output = ()> + use<> {
        let (began, mut tasks, mut awaited) = (Instant::now(), JoinSet::new(), Vec::new());
        let mut writes = None;
        if let Some(shared) = &self.shared {
            if shared.must_write && shared.has_written.load(Ordering::Relaxed) {
                writes = Some(shared.await_write(began, self.timing));
            }
            let has_served = |node: &Member| {
                shared.must_all_serve && shared.replies.latest(&node.id).served.is_some()
            };
            for node in shared.nodes.iter().filter(|it| has_served(it) && must_serve(&it.id)) {
                tasks.spawn(Arc::clone(shared).probe_in_recovery(node.clone(), began, self.timing));
                awaited.push(node.clone());
            }
        }
        let shared = self.shared.clone();
        let timing = self.timing;
        async move {
            let Some(shared) = shared else { return };
            let has_recovered =
                |node: &Member| shared.is_back(node, began) && !shared.owes_write_at(node, began);
            // The workload may reach a node while a probe still waits for its client to start.
            while !tasks.is_empty() && !awaited.iter().all(has_recovered) {
                sleep(POLL_INTERVAL).await;
                while tasks.try_join_next().is_some() {}
            }
            if let Some(writes) = writes {
                writes.await;
            }
            // The rule for whole nodes covers one that serves nothing.
            awaited.retain(|node| shared.is_back(node, began));
            shared.await_all_kinds(&awaited, began, timing).await;
        }
    }
}

fn head_start(phase_ms: u64) -> Duration {
    Duration::from_millis(phase_ms / 4).min(HEAD_START_MAX)
}

impl ServiceWatchState {
    async fn probe_in_warm_up(self: Arc<Self>, node: Member, head_start: Duration) {
        sleep(head_start).await;
        let mut pause = Duration::ZERO;
        while !self.is_warm_up_over.load(Ordering::Relaxed)
            && self.replies.latest(&node.id).served.is_none()
        {
            self.probe(&node, &node, pending()).await;
            pause = (pause + POLL_INTERVAL).min(PROBE_INTERVAL);
            sleep(pause).await;
        }
        self.write_at_node_in_warm_up(&node).await;
    }

    /// Probes `node` until it serves, or until a probe that began after the recovery bound fails.
    async fn probe_in_recovery(self: Arc<Self>, node: Member, began: Instant, timing: RunTiming) {
        sleep(head_start(timing.recovery_ms)).await;
        let mut is_last = false;
        while !is_last && !self.is_back(&node, began) {
            // The same client asks a serving node first. That shows that the client works and that
            // others serve, and a client program does not have to start at a node that hangs.
            let peer = self.latest_serving_node(began);
            if let Some(peer) = peer {
                for _ in 0..PEER_PROBES_MAX {
                    if self.probe(peer, &node, pending()).await != ReplyClass::Refused {
                        break;
                    }
                }
            }
            let better_start = async {
                sleep(START_PATIENCE).await;
                while peer.is_some() || self.latest_serving_node(began).is_none() {
                    sleep(PROBE_INTERVAL).await;
                }
            };
            is_last = began.elapsed() >= Duration::from_millis(timing.recovery_bound_ms);
            self.probe(&node, &node, better_start).await;
            sleep(PROBE_INTERVAL).await;
        }
        if self.is_back(&node, began) {
            self.write_at_node_in_recovery(&node, began, timing).await;
        }
    }

    /// Probes `node` with the client that watches the node `watched`.
    async fn probe(
        &self,
        node: &Member,
        watched: &Member,
        give_up: impl Future<Output = ()>,
    ) -> ReplyClass {
        let name = format!("probe-{}", watched.id);
        let number = self.n_probes.fetch_add(1, Ordering::Relaxed) + 1;
        let reply = self.prober.probe((node, &name), (number, false), give_up).await;
        self.replies.record(&node.id, reply);
        reply
    }

    /// Returns the node that served most recently, if any has served since `since`.
    fn latest_serving_node(&self, since: Instant) -> Option<&Member> {
        let served = |node: &&Member| self.replies.latest(&node.id).served;
        self.nodes.iter().filter(|node| served(node) > Some(since)).max_by_key(served)
    }

    fn is_back(&self, node: &Member, since: Instant) -> bool {
        let latest = self.replies.latest(&node.id);
        latest.served > Some(since)
            || (self.are_refusals_normal.load(Ordering::Relaxed) && latest.refused > Some(since))
    }
}

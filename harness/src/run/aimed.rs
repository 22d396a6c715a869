//! Aimed clients, which send the requests that a fault makes most revealing.
//!
//! Ordinary clients are absent when it matters: they follow the leader, so they all block when it
//! fails, and they overwrite a lost write before anyone reads it. Aimed clients fill these gaps.
//!
//! - A *node writer* stays on one node, so it is the first to reach a new leader. It moves to a new
//!   key often, and at every fault, so that later writes do not hide a lost one. If the store has
//!   compare-and-set, each write expects the one before. A replica that misses one write of such a
//!   chain rejects all later ones, so a single read verifies the whole chain.
//! - A *node reader* stays on one node and reads the latest writes. It reads rapidly while the store
//!   takes no writes, and so reaches a new leader just as it is elected. Whenever its node starts
//!   serving, it also rereads the keys that were written around earlier faults.
//! - *Burst writers* build a backlog at a node that has just been cut off or paused.
//! - *Resume readers* send reads that a node finds waiting when it resumes or reconnects. One sends
//!   a compare-and-set if it can, because a store may reject that from outdated local state.
//!
//! [`deletes`], [`transactions`] and [`round_clients`] have further clients, and [`late`] keeps some
//! requests open.

mod deletes;
mod groups;
mod late;
mod round_clients;
mod transactions;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use squall_workloads::{
    ClientFunction, ClientOperation, ClientOutcome, OperationArgument, RetryPolicy, StoreRequest,
    WorkloadKind,
};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::late::PatientClient;
pub(crate) use self::round_clients::{BranchCounts, RoundClients};
use super::binding::NodeSelectingClient;
use super::clients::{
    ClientDriver, ClientIndex, ClientStats, DriverSettings, is_stopped, wait_for_stop,
};
use super::faults::activity::ClientActivity;
use super::faults::cues::FaultCue;
use super::record::RecorderHandle;
use crate::plan::AimedClientLayout;
use crate::stores::client::{NodeBinding, NodeSelector};
use crate::stores::{Member, System};

/// The first value that aimed clients write. Ordinary clients stay below it, and the values still
/// fit into a 32-bit column.
const FIRST_VALUE: i64 = 1_000_000_000;

/// A node reader or writer sends one request for this many of the first workload.
const ORDINARY_REQUESTS_PER_AIMED: u64 = 20;

/// Bounds on the pause between two requests of a node reader or writer, in milliseconds.
const PAUSE_MS: (u64, u64) = (20, 200);

/// During an outage, a node reader sends its requests this many times faster.
const OUTAGE_SPEED_UP: u32 = 10;

/// Together, the node writers whose writes succeed are this many times faster than one at its usual
/// pace, so that most batches of the store contain one of their writes.
const WRITER_SPEED_UP: u32 = 10;

/// The store counts as out of service once it has acknowledged no write for this many pauses.
const PAUSES_PER_OUTAGE: u32 = 3;

/// Number of writes after which a node writer moves on to a new key in any case.
const WRITES_PER_KEY_MAX: u32 = 500;

/// Without compare-and-set, a node writer moves on to a new key after this many times the latency of
/// a write. The final reads of its keys then take a small fraction of the run's time.
const LATENCIES_PER_KEY: u32 = 20;

/// Number of keys after which a node writer no longer moves on early, to bound a long run's keys.
const SHORT_LIVED_KEYS_MAX: u64 = 300;

/// Number of keys from earlier faults that a node reader rereads.
const REREAD_KEYS_MAX: usize = 96;

/// A burst writer gives up on each of its first writes after this time, to send another.
const BURST_TIMEOUT: Duration = Duration::from_millis(100);

/// Number of writes in a burst, per writer. The last one waits for a late response.
const BURST_WRITES: u32 = 3;

/// Number of burst writers that wait for the heal. Half of them do so with their first write,
/// because a leader may soon notice that it is cut off.
const PATIENT_WRITERS: u32 = 4;

/// Number of spare client programs that bursts leave to the other clients.
const SPARES_RESERVED: usize = 4;

/// Returns the usual pause between two requests of a node reader or writer, for the first workload's `rate`.
fn usual_pause(rate: u32) -> Duration {
    let pause_ms = (1_000 * ORDINARY_REQUESTS_PER_AIMED).checked_div(rate.into());
    Duration::from_millis(pause_ms.unwrap_or(0).clamp(PAUSE_MS.0, PAUSE_MS.1))
}

/// The state that the aimed clients of a run share.
pub(super) struct AimedLoad {
    pub(super) layout: AimedClientLayout,
    pub(super) system: Arc<dyn System>,
    /// The members that serve clients.
    pub(super) nodes: Arc<[Member]>,
    pub(super) activity: Arc<ClientActivity>,
    pub(super) history: RecorderHandle,
    pub(super) n_client_indices: u32,
    pub(super) operation_timeout: Duration,
    /// The timeout of the requests that wait for a heal, if the plan has such requests.
    pub(super) late_timeout: Option<Duration>,
    /// Operations per second of the first workload; 0 means unlimited.
    pub(super) rate: u32,
    pub(super) n_writes: AtomicI64,
    /// The keys that were written around the faults so far, newest first.
    pub(super) keys_at_risk: Mutex<VecDeque<Arc<str>>>,
    /// The latest key that a node writer has left with a known value, and that value.
    pub(super) settled_key: Mutex<Option<(Arc<str>, i64)>>,
}

/// One aimed client.
struct AimedClient {
    load: Arc<AimedLoad>,
    number: u32,
    driver: ClientDriver,
    cues: broadcast::Receiver<FaultCue>,
    stop: watch::Receiver<bool>,
}

impl AimedLoad {
    /// Runs the aimed client with index `number` until `stop` is set.
    pub(super) async fn drive(
        self: Arc<Self>,
        number: u32,
        stop: watch::Receiver<bool>,
    ) -> ClientStats {
        let AimedClientLayout { node_writers, burst_writers, node_readers, .. } =
            self.layout.clone();
        let own_node = [&node_writers, &node_readers].into_iter().find(|it| it.contains(&number));
        let own_node = own_node.map(|numbers| number - numbers.start);
        if own_node.is_some_and(|index| index as usize >= self.nodes.len()) {
            return ClientStats::default();
        }
        let index = ClientIndex { number, of: self.n_client_indices };
        let settings = DriverSettings {
            operation_timeout: self.operation_timeout,
            seed: 0,
            retry: RetryPolicy::None,
        };
        let connection = Box::new(self.connect(number, own_node.unwrap_or(0)));
        let driver = ClientDriver::new(connection, self.history.clone(), index, settings);
        let cues = self.activity.cues.subscribe();
        let mut client = AimedClient { load: self, number, driver, cues, stop };
        // Each task ends with `None` when the load stops.
        let _ = match own_node {
            Some(_) if node_writers.contains(&number) => client.write_to_own_node().await,
            Some(_) => client.read_from_own_node().await,
            None if burst_writers.contains(&number) => client.write_bursts().await,
            None => client.read_before_resumes().await,
        };
        client.driver.report().clone()
    }

    fn connect(&self, number: u32, node_index: u32) -> NodeSelectingClient {
        let selector = NodeSelector::new(NodeBinding::Node, node_index, self.nodes.len());
        let (system, nodes) = (Arc::clone(&self.system), Arc::clone(&self.nodes));
        NodeSelectingClient::new(system, nodes, (number, selector), Arc::clone(&self.activity))
    }

    fn pause(&self) -> Duration {
        usual_pause(self.rate)
    }

    /// Returns for how long the store has acknowledged no write, if that is unusually long.
    fn outage(&self) -> Option<Duration> {
        let silence = self.activity.writes.acknowledged_at()?.elapsed();
        (silence > self.pause() * PAUSES_PER_OUTAGE).then_some(silence)
    }

    /// Returns the pause of a node writer after a write that succeeded or not.
    fn pause_after_write(&self, is_ok: bool) -> Duration {
        if !is_ok {
            return self.pause() / if self.outage().is_some() { 2 } else { 1 };
        }
        let writers = self.activity.writes.nodes_since(Instant::now() - self.pause());
        self.pause() * u32::try_from(writers.len().max(1)).unwrap_or(1) / WRITER_SPEED_UP
    }

    fn can_afford_timeout(&self) -> bool {
        // Each write that times out costs a client program.
        self.system.client_setup().n_spare_clients().is_none_or(|n| n > SPARES_RESERVED)
    }

    /// Returns the timeout of the next write to `node`. At the start of another node's outage, all
    /// other writers wait for that node, so only one that gives up early can reach its successor.
    fn write_timeout(&self, node: &str) -> Duration {
        let (cues, full) = (&self.activity.cues, self.operation_timeout);
        let gives_up_early = self.late_timeout.is_some()
            && cues.is_outage_beginning(full)
            && !cues.is_stranded(node)
            && self.can_afford_timeout();
        let short = BURST_TIMEOUT.max(self.activity.writes.latest_latency() * 4);
        if gives_up_early { short.min(full) } else { full }
    }

    /// Returns a write of a new value, and that value. The write is conditional if the store has
    /// compare-and-set and the key's `current` value is known.
    fn write(&self, key: &Arc<str>, current: Option<i64>) -> (StoreRequest, i64) {
        let value = FIRST_VALUE + self.n_writes.fetch_add(1, Ordering::Relaxed);
        let (f, argument) = match (self.layout.kind, current) {
            (WorkloadKind::Set, _) => (ClientFunction::AddElement, OperationArgument::Value(value)),
            (_, Some(_)) if self.layout.uses_cas => {
                (ClientFunction::Cas, OperationArgument::Pair(current, value))
            }
            _ => (ClientFunction::Write, OperationArgument::Value(value)),
        };
        (ClientOperation::new(f, Arc::clone(key), argument).into(), value)
    }

    fn lock_settled_key(&self) -> MutexGuard<'_, Option<(Arc<str>, i64)>> {
        self.settled_key.lock().expect("no holder of this lock panics")
    }

    fn read(&self, key: Arc<str>) -> StoreRequest {
        ClientOperation::new(self.layout.kind.read_function(), key, OperationArgument::None).into()
    }

    /// Returns the keys of the latest acknowledged writes of this workload, newest first.
    fn latest_keys(&self) -> Vec<Arc<str>> {
        self.activity.writes.keys(|f| match self.layout.kind {
            WorkloadKind::Set => f == ClientFunction::AddElement,
            _ => matches!(f, ClientFunction::Write | ClientFunction::Cas),
        })
    }

    /// Adds `keys` to the keys at risk, and returns all of those.
    fn note_keys_at_risk(&self, keys: Vec<Arc<str>>) -> VecDeque<Arc<str>> {
        let mut at_risk = self.keys_at_risk.lock().expect("no holder of this lock panics");
        at_risk.retain(|key| !keys.contains(key));
        keys.into_iter().rev().for_each(|key| at_risk.push_front(key));
        at_risk.truncate(REREAD_KEYS_MAX);
        at_risk.clone()
    }
}

impl AimedClient {
    /// Performs `request`, and returns whether it succeeded.
    async fn send(&mut self, request: &StoreRequest) -> Option<bool> {
        if is_stopped(&self.stop) {
            return None;
        }
        let _permit = self.load.activity.load_pause.enter(request, &mut self.stop).await?;
        let outcome = self.driver.attempt(request).await.ok()?;
        Some(matches!(outcome, ClientOutcome::Ok(_)))
    }

    /// Waits for `pause`, unless the load stops.
    async fn rest(&mut self, pause: Duration) -> Option<()> {
        tokio::select! {
            () = sleep(pause) => Some(()),
            () = wait_for_stop(&mut self.stop) => None,
        }
    }

    /// Returns whether the faults have changed since the last call.
    fn take_cues(&mut self) -> bool {
        let has_cues = !self.cues.is_empty();
        self.cues = self.cues.resubscribe();
        has_cues
    }

    /// Waits for a cue that `select` maps to nodes, and connects to one of them. Cues that arrived
    /// while the client was busy are outdated.
    async fn connect_on_cue(
        &mut self,
        select: fn(FaultCue) -> Option<Arc<[String]>>,
    ) -> Option<()> {
        self.take_cues();
        loop {
            let cue = tokio::select! {
                cue = self.cues.recv() => cue,
                () = wait_for_stop(&mut self.stop) => return None,
            };
            let nodes = match cue {
                Ok(cue) => select(cue).unwrap_or_default(),
                Err(RecvError::Lagged(_)) => continue,
                Err(RecvError::Closed) => return None,
            };
            let node = (self.number as usize).checked_rem(nodes.len()).map(|index| &nodes[index]);
            let index = (0..).zip(self.load.nodes.iter()).find(|(_, it)| Some(&it.id) == node);
            if let Some((index, _)) = index {
                self.driver.replace_client(Box::new(PatientClient {
                    inner: Box::new(self.load.connect(self.number, index)),
                    activity: Arc::clone(&self.load.activity),
                    operation_timeout: self.load.operation_timeout,
                    stop: self.stop.clone(),
                }));
                return Some(());
            }
        }
    }

    fn key(&self, serial: u64) -> Arc<str> {
        format!("a{}-{serial}", self.number - self.load.layout.all().start).into()
    }

    async fn write_to_own_node(&mut self) -> Option<()> {
        let mut follows_failure = false;
        for serial in 0.. {
            let key = self.key(serial);
            let ends_early = !self.load.layout.uses_cas && serial < SHORT_LIVED_KEYS_MAX;
            let last_value = self.fill_key(&key, ends_early, follows_failure).await?;
            follows_failure = last_value.is_none();
            if self.load.layout.uses_cas {
                self.load.note_keys_at_risk(vec![Arc::clone(&key)]);
                if let Some(value) = last_value {
                    *self.load.lock_settled_key() = Some((key, value));
                }
            }
        }
        None
    }

    /// Writes to `key` until it is time for a new one, and returns its value if that is known. The
    /// first write that succeeds after a failure gets a key of its own.
    async fn fill_key(
        &mut self,
        key: &Arc<str>,
        ends_early: bool,
        mut follows_failure: bool,
    ) -> Option<Option<i64>> {
        let (mut current, mut n_written, key_began) = (None, 0, Instant::now());
        loop {
            let (n_unknown, began) = (self.driver.report().unknown, Instant::now());
            let (request, value) = self.load.write(key, current);
            let node =
                &self.load.nodes[(self.number - self.load.layout.node_writers.start) as usize];
            self.driver.set_timeout(self.load.write_timeout(&node.id));
            let is_ok = self.send(&request).await?;
            current = is_ok.then_some(value);
            follows_failure |= !is_ok;
            n_written += u32::from(is_ok || self.driver.report().unknown > n_unknown);
            let lifetime = (began.elapsed() * LATENCIES_PER_KEY).max(self.load.pause() * 2);
            self.rest(self.load.pause_after_write(is_ok)).await?;
            let is_used_up =
                (ends_early && key_began.elapsed() > lifetime) || n_written >= WRITES_PER_KEY_MAX;
            if (self.take_cues() || follows_failure || is_used_up) && n_written > 0 {
                return Some(current);
            }
        }
    }

    async fn read_from_own_node(&mut self) -> Option<()> {
        let (mut to_reread, mut was_serving) = (VecDeque::new(), false);
        for turn in 0_usize.. {
            let (latest, outage) = (self.load.latest_keys(), self.load.outage());
            if self.take_cues() || (!was_serving && outage.is_some()) {
                to_reread = self.load.note_keys_at_risk(latest.clone());
            }
            // The very last write is the one that a new leader is least likely to have applied.
            let index = if turn % 2 == 0 { 0 } else { turn / 2 % latest.len().max(1) };
            let old =
                (was_serving && outage.is_none() && turn % 4 != 0).then(|| to_reread.pop_front());
            if let Some(key) = old.flatten().or_else(|| latest.get(index).cloned()) {
                was_serving = self.send(&self.load.read(key)).await?;
            }
            let (usual, rapid) = (self.load.pause(), self.load.pause() / OUTAGE_SPEED_UP);
            let pause = match outage {
                // Slow down in a long outage, which would otherwise fill the history.
                Some(outage) => (outage / 400).clamp(rapid, usual),
                None if was_serving && !to_reread.is_empty() => rapid * 2,
                None => usual,
            };
            self.rest(pause).await?;
        }
        None
    }

    async fn write_bursts(&mut self) -> Option<()> {
        let own = self.number - self.load.layout.burst_writers.start;
        let late_timeout = self.load.late_timeout.filter(|_| own < PATIENT_WRITERS);
        let n_writes =
            if late_timeout.is_some() && own < PATIENT_WRITERS / 2 { 1 } else { BURST_WRITES };
        for serial in 0.. {
            let stranded =
                |cue| if let FaultCue::Injected(nodes) = cue { Some(nodes) } else { None };
            self.connect_on_cue(stranded).await?;
            let (key, began) = (self.key(serial), Instant::now());
            for left in (0..n_writes).rev() {
                let can_go_on = self.load.can_afford_timeout()
                    && began.elapsed() < BURST_TIMEOUT * BURST_WRITES;
                let (is_last, full) = (left == 0 || !can_go_on, self.load.operation_timeout);
                self.driver.set_timeout(if is_last {
                    late_timeout.unwrap_or(full)
                } else {
                    BURST_TIMEOUT.min(full)
                });
                self.send(&self.load.write(&key, None).0).await?;
                if is_last {
                    break;
                }
            }
            if self.driver.report().written.contains(&key) {
                self.load.note_keys_at_risk(vec![key]);
            }
        }
        None
    }

    async fn read_before_resumes(&mut self) -> Option<()> {
        loop {
            let returning =
                |cue| if let FaultCue::Returning(nodes) = cue { Some(nodes) } else { None };
            self.connect_on_cue(returning).await?;
            let own = (self.number - self.load.layout.resume_readers.start) as usize;
            let latest = self.load.latest_keys();
            let is_last = self.number + 1 == self.load.layout.resume_readers.end;
            let settled = is_last.then(|| self.load.lock_settled_key().take()).flatten();
            if let Some((key, value)) = settled {
                self.send(&self.load.write(&key, Some(value)).0).await?;
            } else if let Some(key) = latest.get(own).or(latest.first()) {
                self.send(&self.load.read(Arc::clone(key))).await?;
            }
        }
    }
}

//! One round of a checkpoint: reads each key of a workload, at every live node if time permits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use litemap::LiteMap;
use squall_checker::history::mark::{HarnessEvent, REFUSED};
use squall_workloads::{ClientOutcome, OperationError, RetryPolicy, StoreRequest};
use tokio::task::JoinSet;

use super::clients::{ClientDriver, DriverSettings};
use super::header::final_readers_per_node;
use super::phases::ClusterRun;
use crate::plan::FinalReadGenerator;
use crate::run::record::{RecorderGone, RecorderHandle};
use crate::stores::client::final_reads::{NodeFinalReads, OPTIONAL_READS_BUDGET};
use crate::stores::{Member, System};

/// Delay before retrying a failed final read. It gives a node time to notice that a peer is back.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Maximum backoff between rounds of the reads that no node has answered.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// How long a final read is retried on the node chosen for it. After that, the reads that this node
/// still owes are tried on all nodes.
const ASSIGNED_NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// An extra client is started for the final reads only if it gets this many reads, because starting
/// one takes about 100 ms.
const READS_PER_READER: usize = 200;

/// The reads of one workload in one round.
pub(super) struct ReadRound<'a> {
    pub(super) run: &'a ClusterRun,
    pub(super) workload: &'a FinalReadGenerator<'a>,
    /// How long failed reads are retried.
    pub(super) timeout: Duration,
    pub(super) operation_timeout: Duration,
}

/// Completed and total final reads, for the progress line.
#[derive(Debug, Default)]
pub(super) struct FinalReadProgress {
    done: AtomicU64,
    total: AtomicU64,
}

impl FinalReadProgress {
    /// Forgets the earlier rounds, which read the same keys.
    pub(super) fn start_round(&self) {
        for counter in [&self.total, &self.done] {
            counter.store(0, Ordering::Relaxed);
        }
    }

    /// Returns the text for the progress line.
    pub(super) fn describe(&self) -> String {
        let (done, all) = (self.done.load(Ordering::Relaxed), self.total.load(Ordering::Relaxed));
        if all == 0 { "final".into() } else { format!("final, {done} of {all} reads") }
    }
}

impl ReadRound<'_> {
    /// Sends the reads, and retries each until it succeeds at some node or the timeout expires. Returns
    /// the number of those that never did.
    ///
    /// `assign_reads` distributes the reads among nodes. Followers that refuse all reads get none, if
    /// the store allows that.
    pub(super) async fn send(
        &self,
        assign_reads: impl FnOnce(&[String]) -> Vec<NodeFinalReads>,
    ) -> u64 {
        let ClusterRun { pool, cluster, .. } = self.run;
        let progress = &pool.final_read_progress;
        let mut live_nodes = self.run.members_serving_clients();
        live_nodes.retain(|member| cluster.is_running(&member.id));
        let mut drivers: LiteMap<String, FinalReader> = live_nodes
            .iter()
            .map(|member| (member.id.clone(), self.open_reader(&member.id, 0)))
            .collect();
        let test_reads = self.workload.probe_requests();
        let limits = FinalReadRetryPolicy {
            began: Instant::now(),
            timeout: self.timeout,
            may_be_refused: !test_reads.is_empty()
                && pool.plan.system.spec().followers_may_refuse_requests,
        };
        let mut names = Vec::from_iter(live_nodes.iter().map(|member| member.id.clone()));
        if limits.may_be_refused {
            let nodes = (cluster.system(), &*live_nodes);
            let refusing =
                find_nodes_that_refuse_reads(nodes, &mut drivers, &test_reads, self.timeout / 2)
                    .await;
            names.retain(|node| !refusing.contains(node));
        }
        // Dropping the set ends the readers of a run that is stopped.
        let mut reading = JoinSet::new();
        let mut all_reads = Vec::new();
        for share in assign_reads(&names) {
            progress.total.fetch_add(share.required.len() as u64, Ordering::Relaxed);
            all_reads.extend(share.required.iter().cloned());
            let parts = share.split(final_readers_per_node(&pool.plan) as usize, READS_PER_READER);
            for (number, part) in (0..).zip(parts) {
                let node = part.node.clone();
                let driver =
                    drivers.remove(&node).unwrap_or_else(|| self.open_reader(&node, number));
                let reads = run_final_reads_on_node(driver, part, limits, Arc::clone(progress));
                reading.spawn(async move { (node, reads.await) });
            }
        }
        let mut unread = Vec::new();
        let mut silent = BTreeSet::new();
        while let Some(joined) = reading.join_next().await {
            // A reader that panicked leaves reads missing, which the checker reports as vacuous.
            let Ok((node, result)) = joined else { continue };
            unread.extend(result.remaining.into_iter().map(|read| (read, AtomicBool::new(false))));
            if !result.has_answered {
                silent.insert(node.clone());
            }
            drivers.insert(node, result.driver);
        }
        // A shard may have moved to another node, or a node may have lost leadership since the probe.
        let leftovers =
            Arc::new(RemainingReads { unread, all_reads, limits, count: Arc::clone(progress) });
        let mut retrying = JoinSet::new();
        for (node, driver) in drivers {
            retrying
                .spawn(Arc::clone(&leftovers).retry_reads_on_node(driver, !silent.contains(&node)));
        }
        while retrying.join_next().await.is_some() {}
        leftovers.unread.iter().filter(|it| !it.1.load(Ordering::Relaxed)).count() as u64
    }

    /// Opens the reader with this `number` among those of `node`. Its client index is the same in every
    /// round, so that no process ever moves to another node.
    fn open_reader(&self, node: &str, number: u32) -> FinalReader {
        let ClusterRun { pool, cluster, .. } = self.run;
        let position = cluster.members().iter().take_while(|it| it.id != node).count() as u32;
        let row = self.workload.index * final_readers_per_node(&pool.plan) + number;
        let index = pool.plan.workload.clients() + row * pool.plan.system.nodes() + position;
        let is_new = pool.used_readers.lock().expect("no holder of this lock panics").insert(index);
        if !is_new {
            pool.history.record(HarnessEvent::Session { process: index.into(), continues: None });
        }
        let client = cluster.system().client(cluster.member(node), &format!("final-{index}"));
        let settings = DriverSettings {
            operation_timeout: self.operation_timeout,
            seed: 0,
            retry: RetryPolicy::None,
        };
        let driver = ClientDriver::new(
            client,
            pool.history.clone(),
            pool.index_among_all_clients(index),
            settings,
        );
        FinalReader { driver, history: pool.history.clone(), has_recorded_redirect: false }
    }
}

/// A client that sends final reads to one node.
struct FinalReader {
    driver: ClientDriver,
    history: RecorderHandle,
    has_recorded_redirect: bool,
}

impl FinalReader {
    /// Performs one read. The first redirect that leads to a result is recorded, because nothing
    /// else shows that a node without keys of its own responded.
    async fn attempt(&mut self, read: &StoreRequest) -> Result<ClientOutcome, RecorderGone> {
        let outcome = self.driver.attempt(read).await?;
        if let (ClientOutcome::Ok(_), Some((node, to))) = (&outcome, self.driver.last_redirect())
            && !self.has_recorded_redirect
        {
            self.has_recorded_redirect = true;
            self.history.record(HarnessEvent::RedirectedRead {
                node: node.to_string(),
                to: to.to_string(),
            });
        }
        Ok(outcome)
    }

    /// Returns whether `error` is a refusal by this reader's node, not by the target of a redirect.
    fn is_own_refusal(&self, error: &OperationError) -> bool {
        error.kind == REFUSED && self.driver.last_redirect().is_none()
    }
}

/// Decides when to stop retrying a final read.
#[derive(Clone, Copy)]
struct FinalReadRetryPolicy {
    began: Instant,
    timeout: Duration,
    /// Whether the store allows followers to refuse all reads, so that a refusal counts as a
    /// response.
    may_be_refused: bool,
}

impl FinalReadRetryPolicy {
    fn has_timed_out(self) -> bool {
        self.began.elapsed() >= self.timeout
    }

    /// Returns whether `outcome` proves that the node is available. A success does, and so does a
    /// refusal if the store lets followers refuse reads.
    fn shows_node_is_responsive(self, reader: &FinalReader, outcome: &ClientOutcome) -> bool {
        match outcome {
            ClientOutcome::Ok(_) => true,
            ClientOutcome::Failed(note) => self.may_be_refused && reader.is_own_refusal(note),
            ClientOutcome::Unknown(_) => false,
        }
    }
}

/// Reads that failed on their assigned node and are retried on all nodes.
struct RemainingReads {
    /// The reads to retry, each with a flag that is set once it has succeeded on any node.
    unread: Vec<(StoreRequest, AtomicBool)>,
    /// All final reads, including the successful ones. They are reused to test whether a node that
    /// has not answered yet is responsive.
    all_reads: Vec<StoreRequest>,
    limits: FinalReadRetryPolicy,
    count: Arc<FinalReadProgress>,
}

impl RemainingReads {
    /// Retries the failed reads on one node until each has succeeded on some node. Then keeps
    /// reading until this node has answered at least once. Gives up at the timeout.
    async fn retry_reads_on_node(
        self: Arc<Self>,
        mut driver: FinalReader,
        mut node_has_answered: bool,
    ) {
        let is_pending =
            |(_, is_done): &&(StoreRequest, AtomicBool)| !is_done.load(Ordering::Relaxed);
        let mut pause = RETRY_DELAY;
        while self.unread.iter().any(|read| is_pending(&read)) {
            for (read, is_done) in self.unread.iter().filter(is_pending) {
                let Ok(outcome) = driver.attempt(read).await else { return };
                node_has_answered |= self.limits.shows_node_is_responsive(&driver, &outcome);
                if matches!(outcome, ClientOutcome::Ok(_)) {
                    let is_new = !is_done.swap(true, Ordering::Relaxed);
                    self.count.done.fetch_add(u64::from(is_new), Ordering::Relaxed);
                } else if self.limits.has_timed_out() {
                    return;
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(BACKOFF_MAX);
        }
        for read in self.all_reads.iter().cycle() {
            if node_has_answered || self.limits.has_timed_out() {
                return;
            }
            let Ok(outcome) = driver.attempt(read).await else { return };
            node_has_answered = self.limits.shows_node_is_responsive(&driver, &outcome);
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the followers that refuse reads. Sends a test request to every node until some node
/// serves it; returns an empty set if none does before `timeout`.
async fn find_nodes_that_refuse_reads(
    (system, live_nodes): (&Arc<dyn System>, &[Member]),
    drivers: &mut LiteMap<String, FinalReader>,
    test_reads: &[StoreRequest],
    timeout: Duration,
) -> BTreeSet<String> {
    let began = Instant::now();
    loop {
        let mut refusing = BTreeSet::new();
        let mut serves = false;
        for ((node, driver), probe) in drivers.iter_mut().zip(test_reads.iter().cycle()) {
            match driver.attempt(probe).await {
                Ok(ClientOutcome::Ok(_)) => serves = true,
                Ok(ClientOutcome::Failed(note)) if driver.is_own_refusal(&note) => {
                    let Some(member) = live_nodes.iter().find(|member| member.id == *node) else {
                        continue;
                    };
                    if matches!(system.leadership().is_leader(member).await, Ok(Some(false))) {
                        refusing.insert(node.clone());
                    }
                }
                Ok(_) => {}
                Err(_) => return BTreeSet::new(),
            }
        }
        if serves {
            return refusing;
        }
        if began.elapsed() > timeout {
            return BTreeSet::new();
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The result of the final reads that were assigned to one node.
struct AssignedReadsResult {
    driver: FinalReader,
    has_answered: bool,
    /// Reads that have not succeeded yet.
    remaining: Vec<StoreRequest>,
}

/// Performs the final reads that are assigned to one node, giving up if a read keeps failing.
async fn run_final_reads_on_node(
    driver: FinalReader,
    reads: NodeFinalReads,
    limits: FinalReadRetryPolicy,
    progress: Arc<FinalReadProgress>,
) -> AssignedReadsResult {
    let mut result = AssignedReadsResult { driver, has_answered: false, remaining: Vec::new() };
    if reads.one_is_enough {
        for task in reads.required.iter().cycle() {
            match result.driver.attempt(task).await {
                Ok(ClientOutcome::Ok(_)) | Err(_) => break,
                Ok(_) if limits.has_timed_out() => break,
                Ok(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
        return AssignedReadsResult { has_answered: true, ..result };
    }
    let own_node_for = ASSIGNED_NODE_TIMEOUT.min(limits.timeout / 4);
    for (index, task) in reads.required.iter().enumerate() {
        let first_attempt = Instant::now();
        loop {
            let Ok(outcome) = result.driver.attempt(task).await else { return result };
            result.has_answered |= limits.shows_node_is_responsive(&result.driver, &outcome);
            if matches!(outcome, ClientOutcome::Ok(_)) {
                progress.done.fetch_add(1, Ordering::Relaxed);
                break;
            }
            if first_attempt.elapsed() > own_node_for {
                return AssignedReadsResult {
                    remaining: reads.required[index..].to_vec(),
                    ..result
                };
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    for task in reads.optional {
        if limits.began.elapsed() >= OPTIONAL_READS_BUDGET
            || result.driver.attempt(&task).await.is_err()
        {
            break;
        }
    }
    result
}

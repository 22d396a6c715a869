//! The final read phase: reads every key once more, at every live node if time permits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use litemap::LiteMap;
use squall_checker::history::mark::REFUSED;
use squall_workloads::{ClientOutcome, RetryPolicy, StoreRequest};

use super::clients::{self, ClientDriver, ClientIndex};
use crate::client::final_reads::{NodeReads, OPTIONAL_READS_BUDGET};
use crate::plan::FINAL_PHASE;
use crate::run::record::RecorderHandle;
use crate::systems::{Member, System};
use crate::tasks;

/// Delay before retrying a failed final read; long enough for a node to notice a returning peer.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Maximum backoff between rounds of the reads that no node has answered.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// How long a read is retried on its assigned node before the remaining reads go to all nodes.
const ASSIGNED_NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of reads that justifies an additional reader, since a client program takes about 100 ms
/// to start.
const READS_PER_READER: usize = 200;

pub(super) struct FinalReadSettings {
    /// Client index of the first reader; the others follow consecutively.
    pub(super) first: ClientIndex,
    /// Maximum readers per node. With one reader per workload client, the final reads take no
    /// longer than the workload did.
    pub(super) readers: u32,
    pub(super) operation_timeout: Duration,
    /// How long failed reads are retried.
    pub(super) timeout: Duration,
}

/// Completed and total final reads, for the progress line.
#[derive(Debug, Default)]
pub(super) struct FinalReadProgress {
    done: AtomicU64,
    total: AtomicU64,
}

impl FinalReadProgress {
    /// Returns the text for the progress line.
    pub(super) fn describe(&self) -> String {
        let (done, all) = (self.done.load(Ordering::Relaxed), self.total.load(Ordering::Relaxed));
        if all == 0 { FINAL_PHASE.into() } else { format!("{FINAL_PHASE}, {done} of {all} reads") }
    }
}

/// Reads every key, retrying until the read succeeds at some node or the timeout expires.
///
/// `shares` assigns each read to the node that is tried first. If replicas may refuse reads,
/// `probes` identifies those that do, and they get no share. The checker detects unread keys from
/// the history.
pub(super) async fn run_final_reads(
    (system, live): (&Arc<dyn System>, Vec<Member>),
    history: &RecorderHandle,
    (shares, probes): (impl FnOnce(&[String]) -> Vec<NodeReads>, Vec<StoreRequest>),
    settings: FinalReadSettings,
    count: &Arc<FinalReadProgress>,
) {
    let FinalReadSettings { first, readers, operation_timeout, timeout } = settings;
    let mut client_indices = first.number..;
    let mut open = |member: &Member| {
        let number = client_indices.next().expect("there are billions of seats");
        let client = system.client(member, &format!("final-{number}"));
        let settings =
            clients::DriverSettings { operation_timeout, seed: 0, retry: RetryPolicy::None };
        ClientDriver::new(client, history.clone(), ClientIndex { number, of: first.of }, settings)
    };
    let mut drivers: LiteMap<String, ClientDriver> =
        live.iter().map(|member| (member.id.clone(), open(member))).collect();
    let limits =
        FinalReadLimits { began: Instant::now(), timeout, may_be_refused: !probes.is_empty() };
    let refusing = match limits.may_be_refused {
        true => find_refusing_replicas((system, &live), &mut drivers, &probes, timeout / 2).await,
        false => BTreeSet::new(),
    };
    // Shares are empty if no node is live. That means all nodes exited, which is already recorded.
    let names = live.iter().map(|member| member.id.clone());
    let names: Vec<String> = names.filter(|node| !refusing.contains(node)).collect();
    let (mut reading, mut all_reads) = (Vec::new(), Vec::new());
    for share in shares(&names) {
        count.total.fetch_add(share.required.len() as u64, Ordering::Relaxed);
        let Some(member) = live.iter().find(|member| member.id == share.node) else { continue };
        all_reads.extend(share.required.iter().cloned());
        let mut driver = drivers.remove(&share.node);
        for part in share.split(readers as usize, READS_PER_READER) {
            let driver = driver.take().unwrap_or_else(|| open(member));
            let reader = tasks::spawn(read_share(driver, part, limits, Arc::clone(count)));
            reading.push((member.id.clone(), reader));
        }
    }
    let (mut unread, mut silent) = (Vec::new(), BTreeSet::new());
    for (node, reader) in reading {
        // A reader that panicked leaves reads missing, which the checker reports as vacuous.
        let Ok(ShareReadResult { driver, has_answered, remaining: left }) = reader.await else {
            continue;
        };
        unread.extend(left.into_iter().map(|read| (read, AtomicBool::new(false))));
        silent.extend((!has_answered).then(|| node.clone()));
        drivers.insert(node, driver);
    }
    // A shard may have moved to another node, or a node may have lost leadership since the probe.
    let leftovers =
        Arc::new(RemainingReads { unread, all_reads, limits, count: Arc::clone(count) });
    let spawn_reader = |(node, driver): (String, ClientDriver)| {
        tasks::spawn(Arc::clone(&leftovers).retry_on_node(driver, !silent.contains(&node)))
    };
    for reader in drivers.into_iter().map(spawn_reader).collect::<Vec<_>>() {
        let _ = reader.await;
    }
}

/// The rules for when final reads stop being retried.
#[derive(Clone, Copy)]
struct FinalReadLimits {
    began: Instant,
    timeout: Duration,
    /// Whether a non-leader may refuse reads indefinitely.
    may_be_refused: bool,
}

impl FinalReadLimits {
    fn is_expired(self) -> bool {
        self.began.elapsed() >= self.timeout
    }

    /// Returns whether the checker accepts `outcome` as a response from the node.
    fn counts_as_response(self, outcome: &ClientOutcome) -> bool {
        match outcome {
            ClientOutcome::Ok(_) => true,
            ClientOutcome::Failed(note) => self.may_be_refused && note.kind == REFUSED,
            ClientOutcome::Unknown(_) => false,
        }
    }
}

/// Reads that failed on their assigned node and are retried on all nodes.
struct RemainingReads {
    /// Each read, with a flag that is set once it has succeeded on any node.
    unread: Vec<(StoreRequest, AtomicBool)>,
    /// Reads to send to a node that has not yet responded, once `unread` is finished.
    all_reads: Vec<StoreRequest>,
    limits: FinalReadLimits,
    count: Arc<FinalReadProgress>,
}

impl RemainingReads {
    /// Reads from one node until all reads are done and the node has responded, or time runs out.
    async fn retry_on_node(self: Arc<Self>, mut driver: ClientDriver, mut has_answered: bool) {
        let is_pending =
            |(_, is_done): &&(StoreRequest, AtomicBool)| !is_done.load(Ordering::Relaxed);
        let mut pause = RETRY_DELAY;
        while self.unread.iter().any(|read| is_pending(&read)) {
            for (read, is_done) in self.unread.iter().filter(is_pending) {
                let Ok(outcome) = driver.attempt(read).await else { return };
                has_answered |= self.limits.counts_as_response(&outcome);
                if matches!(outcome, ClientOutcome::Ok(_)) {
                    let is_new = !is_done.swap(true, Ordering::Relaxed);
                    self.count.done.fetch_add(u64::from(is_new), Ordering::Relaxed);
                } else if self.limits.is_expired() {
                    return;
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(BACKOFF_MAX);
        }
        for read in self.all_reads.iter().cycle() {
            if has_answered || self.limits.is_expired() {
                return;
            }
            let Ok(outcome) = driver.attempt(read).await else { return };
            has_answered = self.limits.counts_as_response(&outcome);
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Sends a probe to every node. Once any node serves one, returns the non-leaders that refused.
/// Returns an empty set on timeout.
async fn find_refusing_replicas(
    (system, live): (&Arc<dyn System>, &[Member]),
    drivers: &mut LiteMap<String, ClientDriver>,
    probes: &[StoreRequest],
    timeout: Duration,
) -> BTreeSet<String> {
    let began = Instant::now();
    loop {
        let mut refusing = BTreeSet::new();
        let mut serves = false;
        for ((node, driver), probe) in drivers.iter_mut().zip(probes.iter().cycle()) {
            match driver.attempt(probe).await {
                Ok(ClientOutcome::Ok(_)) => serves = true,
                Ok(ClientOutcome::Failed(note)) if note.kind == REFUSED => {
                    let Some(member) = live.iter().find(|member| member.id == *node) else {
                        continue;
                    };
                    if matches!(system.is_leader(member).await, Ok(Some(false))) {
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

/// The result of reading one node's share of the keys.
struct ShareReadResult {
    driver: ClientDriver,
    has_answered: bool,
    /// Reads that have not succeeded yet.
    remaining: Vec<StoreRequest>,
}

/// Performs one node's share of the reads, giving up if a read keeps failing.
async fn read_share(
    driver: ClientDriver,
    share: NodeReads,
    limits: FinalReadLimits,
    count: Arc<FinalReadProgress>,
) -> ShareReadResult {
    let mut result = ShareReadResult { driver, has_answered: false, remaining: Vec::new() };
    if share.one_is_enough {
        for task in share.required.iter().cycle() {
            match result.driver.attempt(task).await {
                Ok(ClientOutcome::Ok(_)) | Err(_) => break,
                Ok(_) if limits.is_expired() => break,
                Ok(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
        return ShareReadResult { has_answered: true, ..result };
    }
    let own_node_for = ASSIGNED_NODE_TIMEOUT.min(limits.timeout / 4);
    for (index, task) in share.required.iter().enumerate() {
        let first_attempt = Instant::now();
        loop {
            let Ok(outcome) = result.driver.attempt(task).await else { return result };
            result.has_answered |= limits.counts_as_response(&outcome);
            if matches!(outcome, ClientOutcome::Ok(_)) {
                count.done.fetch_add(1, Ordering::Relaxed);
                break;
            }
            if first_attempt.elapsed() > own_node_for {
                return ShareReadResult { remaining: share.required[index..].to_vec(), ..result };
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    for task in share.optional {
        if limits.began.elapsed() >= OPTIONAL_READS_BUDGET
            || result.driver.attempt(&task).await.is_err()
        {
            break;
        }
    }
    result
}

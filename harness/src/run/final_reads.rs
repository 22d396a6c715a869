//! The final read phase: reads every key once more, at every live node if time permits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use litemap::LiteMap;
use squall_checker::history::mark::REFUSED;
use squall_workloads::{Outcome, Request, Retry};

use super::clients::{self, Driver, Seat};
use crate::client::final_reads::{MORE_FOR, Share};
use crate::plan::FINAL;
use crate::run::record::RecorderHandle;
use crate::systems::{Member, System};
use crate::tasks;

/// Delay before retrying a failed final read; long enough for a node to notice a returning peer.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Maximum backoff between rounds of the reads that no node has answered.
const ROUND_PAUSE_MAX: Duration = Duration::from_millis(500);

/// How long a read is retried on its assigned node before the remaining reads go to all nodes.
const OWN_NODE_FOR: Duration = Duration::from_secs(2);

/// Number of reads that justifies an additional reader, since a client program takes about 100 ms
/// to start.
const READS_PER_READER: usize = 200;

pub(super) struct Settings {
    /// Client index of the first reader; the others follow consecutively.
    pub(super) first: Seat,
    /// Maximum readers per node. With one reader per workload client, the final reads take no
    /// longer than the workload did.
    pub(super) readers: u32,
    pub(super) operation_timeout: Duration,
    /// How long failed reads are retried.
    pub(super) bound: Duration,
}

/// Completed and total final reads, for the progress line.
#[derive(Debug, Default)]
pub(super) struct ReadCount {
    done: AtomicU64,
    all: AtomicU64,
}

impl ReadCount {
    /// Returns the text for the progress line.
    pub(super) fn describe(&self) -> String {
        let (done, all) = (self.done.load(Ordering::Relaxed), self.all.load(Ordering::Relaxed));
        if all == 0 { FINAL.into() } else { format!("{FINAL}, {done} of {all} reads") }
    }
}

/// Reads every key, retrying until the read succeeds at some node or the timeout expires.
///
/// `shares` assigns each read to the node that is tried first. If replicas may refuse reads,
/// `probes` identifies those that do, and they get no share. The checker detects unread keys from
/// the history.
pub(super) async fn read_everything(
    (system, live): (&Arc<dyn System>, Vec<Member>),
    history: &RecorderHandle,
    (shares, probes): (impl FnOnce(&[String]) -> Vec<Share>, Vec<Request>),
    settings: Settings,
    count: &Arc<ReadCount>,
) {
    let Settings { first, readers, operation_timeout, bound } = settings;
    let mut seats = first.number..;
    let mut open = |member: &Member| {
        let number = seats.next().expect("there are billions of seats");
        let client = system.client(member, &format!("final-{number}"));
        let settings = clients::Settings { operation_timeout, seed: 0, retry: Retry::None };
        Driver::new(client, history.clone(), Seat { number, of: first.of }, settings)
    };
    let mut drivers: LiteMap<String, Driver> =
        live.iter().map(|member| (member.id.clone(), open(member))).collect();
    let limits = Limits { began: Instant::now(), bound, may_be_refused: !probes.is_empty() };
    let refusing = match limits.may_be_refused {
        true => find_refusing((system, &live), &mut drivers, &probes, bound / 2).await,
        false => BTreeSet::new(),
    };
    // Shares are empty if no node is live. That means all nodes exited, which is already recorded.
    let names = live.iter().map(|member| member.id.clone());
    let names: Vec<String> = names.filter(|node| !refusing.contains(node)).collect();
    let (mut reading, mut all_reads) = (Vec::new(), Vec::new());
    for share in shares(&names) {
        count.all.fetch_add(share.must.len() as u64, Ordering::Relaxed);
        let Some(member) = live.iter().find(|member| member.id == share.node) else { continue };
        all_reads.extend(share.must.iter().cloned());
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
        let Ok(ShareRead { driver, has_answered, left }) = reader.await else { continue };
        unread.extend(left.into_iter().map(|read| (read, AtomicBool::new(false))));
        silent.extend((!has_answered).then(|| node.clone()));
        drivers.insert(node, driver);
    }
    // A shard may have moved to another node, or a node may have lost leadership since the probe.
    let leftovers = Arc::new(Leftovers { unread, all_reads, limits, count: Arc::clone(count) });
    let ask = |(node, driver): (String, Driver)| {
        tasks::spawn(Arc::clone(&leftovers).read(driver, !silent.contains(&node)))
    };
    for reader in drivers.into_iter().map(ask).collect::<Vec<_>>() {
        let _ = reader.await;
    }
}

/// The rules for when final reads stop being retried.
#[derive(Clone, Copy)]
struct Limits {
    began: Instant,
    bound: Duration,
    /// Whether a non-leader may refuse reads indefinitely.
    may_be_refused: bool,
}

impl Limits {
    fn are_over(self) -> bool {
        self.began.elapsed() >= self.bound
    }

    /// Returns whether the checker accepts `outcome` as a response from the node.
    fn is_answer(self, outcome: &Outcome) -> bool {
        match outcome {
            Outcome::Ok(_) => true,
            Outcome::Failed(note) => self.may_be_refused && note.kind == REFUSED,
            Outcome::Unknown(_) => false,
        }
    }
}

/// Reads that failed on their assigned node and are retried on all nodes.
struct Leftovers {
    /// Each read, with a flag that is set once it has succeeded on any node.
    unread: Vec<(Request, AtomicBool)>,
    /// Reads to send to a node that has not yet responded, once `unread` is finished.
    all_reads: Vec<Request>,
    limits: Limits,
    count: Arc<ReadCount>,
}

impl Leftovers {
    /// Reads from one node until all reads are done and the node has responded, or time runs out.
    async fn read(self: Arc<Self>, mut driver: Driver, mut has_answered: bool) {
        let is_open = |(_, is_done): &&(Request, AtomicBool)| !is_done.load(Ordering::Relaxed);
        let mut pause = RETRY_PAUSE;
        while self.unread.iter().any(|read| is_open(&read)) {
            for (read, is_done) in self.unread.iter().filter(is_open) {
                let Ok(outcome) = driver.attempt(read).await else { return };
                has_answered |= self.limits.is_answer(&outcome);
                if matches!(outcome, Outcome::Ok(_)) {
                    let is_new = !is_done.swap(true, Ordering::Relaxed);
                    self.count.done.fetch_add(u64::from(is_new), Ordering::Relaxed);
                } else if self.limits.are_over() {
                    return;
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(ROUND_PAUSE_MAX);
        }
        for read in self.all_reads.iter().cycle() {
            if has_answered || self.limits.are_over() {
                return;
            }
            let Ok(outcome) = driver.attempt(read).await else { return };
            has_answered = self.limits.is_answer(&outcome);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Sends a probe to every node. Once any node serves one, returns the non-leaders that refused.
/// Returns an empty set on timeout.
async fn find_refusing(
    (system, live): (&Arc<dyn System>, &[Member]),
    drivers: &mut LiteMap<String, Driver>,
    probes: &[Request],
    bound: Duration,
) -> BTreeSet<String> {
    let began = Instant::now();
    loop {
        let mut refusing = BTreeSet::new();
        let mut serves = false;
        for ((node, driver), probe) in drivers.iter_mut().zip(probes.iter().cycle()) {
            match driver.attempt(probe).await {
                Ok(Outcome::Ok(_)) => serves = true,
                Ok(Outcome::Failed(note)) if note.kind == REFUSED => {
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
        if began.elapsed() > bound {
            return BTreeSet::new();
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// The result of reading one node's share of the keys.
struct ShareRead {
    driver: Driver,
    has_answered: bool,
    /// Reads that have not succeeded yet.
    left: Vec<Request>,
}

/// Performs one node's share of the reads, giving up if a read keeps failing.
async fn read_share(
    driver: Driver,
    share: Share,
    limits: Limits,
    count: Arc<ReadCount>,
) -> ShareRead {
    let mut result = ShareRead { driver, has_answered: false, left: Vec::new() };
    if share.one_is_enough {
        for task in share.must.iter().cycle() {
            match result.driver.attempt(task).await {
                Ok(Outcome::Ok(_)) | Err(_) => break,
                Ok(_) if limits.are_over() => break,
                Ok(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        return ShareRead { has_answered: true, ..result };
    }
    let own_node_for = OWN_NODE_FOR.min(limits.bound / 4);
    for (index, task) in share.must.iter().enumerate() {
        let asked = Instant::now();
        loop {
            let Ok(outcome) = result.driver.attempt(task).await else { return result };
            result.has_answered |= limits.is_answer(&outcome);
            if matches!(outcome, Outcome::Ok(_)) {
                count.done.fetch_add(1, Ordering::Relaxed);
                break;
            }
            if asked.elapsed() > own_node_for {
                return ShareRead { left: share.must[index..].to_vec(), ..result };
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    for task in share.more {
        if limits.began.elapsed() >= MORE_FOR || result.driver.attempt(&task).await.is_err() {
            break;
        }
    }
    result
}

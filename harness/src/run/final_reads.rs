//! The last phase: every key is read once more, at every live node if there is time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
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

/// Pause before a failed final read is tried again: long enough for a node to notice that a peer is
/// back.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Where replicas may refuse: a node that has refused a read for this long hands its reads to others.
const REFUSES_FOR: Duration = Duration::from_secs(2);

/// Reads of a share for which another reader pays: a client program takes a tenth of a second to
/// start.
const READS_PER_READER: usize = 200;

/// How everything is read.
pub(super) struct Settings {
    /// The readers take this seat and those after it.
    pub(super) first: Seat,
    /// How many of them a node may have. With one for each client of the load, the reads take no longer
    /// than the load did.
    pub(super) readers: u32,
    /// How long an operation may take.
    pub(super) operation_timeout: Duration,
    /// How long a read is tried again.
    pub(super) bound: Duration,
}

/// How many reads are done, and how many there are, for the progress line.
#[derive(Debug, Default)]
pub(super) struct ReadCount {
    done: AtomicU64,
    all: AtomicU64,
}

impl ReadCount {
    /// What is going on, in words.
    pub(super) fn describe(&self) -> String {
        let (done, all) = (self.done.load(Ordering::Relaxed), self.all.load(Ordering::Relaxed));
        if all == 0 { FINAL.into() } else { format!("{FINAL}, {done} of {all} reads") }
    }
}

/// Reads all keys, spread over the live nodes, each until it succeeds or the bound ends. `shares` says
/// which of these nodes reads what. Where replicas may refuse, which `probes` tell, those that do have
/// answered, and the others are asked for all keys. What failed is seen by the judge in the history.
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
    let began = Instant::now();
    if !probes.is_empty() {
        leave_out_refusing((system, &live), &mut drivers, &probes, bound / 2).await;
    }
    // Without a live node there is no share: every node exited by itself, which is recorded.
    let is_asked = |member: &&Member| drivers.contains_key(&member.id);
    let asked: Vec<&Member> = live.iter().filter(is_asked).collect();
    let names: Vec<String> = asked.iter().map(|member| member.id.clone()).collect();
    let limits = Limits { began, bound, may_be_refused: !probes.is_empty() };
    let mut reading = Vec::new();
    for share in shares(&names) {
        count.all.fetch_add(share.must.len() as u64, Ordering::Relaxed);
        let Some(member) = asked.iter().find(|member| member.id == share.node) else { continue };
        let mut driver = drivers.remove(&share.node);
        for part in share.split(readers as usize, READS_PER_READER) {
            let driver = driver.take().unwrap_or_else(|| open(member));
            reading.push(tasks::spawn(read_all(driver, part, limits, Arc::clone(count))));
        }
    }
    // A node may stop leading after it was asked. What it refuses goes to the next one.
    while !reading.is_empty() {
        let (mut readers, mut left) = (Vec::new(), Vec::new());
        for reader in std::mem::take(&mut reading) {
            // A reader that panicked leaves reads missing, which the judge reports as vacuous.
            let Ok((driver, refused)) = reader.await else { continue };
            readers.push((refused.is_empty(), driver));
            left.extend(refused);
        }
        if left.is_empty() {
            return;
        }
        // Where nobody serves, all of them go on trying.
        if readers.iter().any(|(serves, _)| *serves) {
            readers.retain(|(serves, _)| *serves);
        }
        let all = Share { node: String::new(), must: left, one_is_enough: false, more: Vec::new() };
        let mut parts = all.split(readers.len(), 1).into_iter();
        for (_, driver) in readers {
            let part = parts.next().unwrap_or_default();
            reading.push(tasks::spawn(read_all(driver, part, limits, Arc::clone(count))));
        }
    }
}

/// For how long reads are tried.
#[derive(Clone, Copy)]
struct Limits {
    began: Instant,
    bound: Duration,
    /// Whether a node that does not lead may refuse for ever.
    may_be_refused: bool,
}

/// Asks every node for one of these, and leaves those out that refuse and do not lead, as soon as any other
/// serves.
async fn leave_out_refusing(
    (system, live): (&Arc<dyn System>, &[Member]),
    drivers: &mut LiteMap<String, Driver>,
    probes: &[Request],
    bound: Duration,
) {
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
                Err(_) => return,
            }
        }
        if serves {
            drivers.retain(|node, _| !refusing.contains(node));
        }
        if serves || began.elapsed() > bound {
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Reads a share; returns the reads that are left because the node refuses them.
async fn read_all(
    mut driver: Driver,
    share: Share,
    Limits { began, bound, may_be_refused }: Limits,
    count: Arc<ReadCount>,
) -> (Driver, Vec<Request>) {
    if share.one_is_enough {
        for task in share.must.iter().cycle() {
            match driver.attempt(task).await {
                Ok(Outcome::Ok(_)) | Err(_) => break,
                Ok(_) if began.elapsed() < bound => tokio::time::sleep(RETRY_PAUSE).await,
                Ok(_) => break,
            }
        }
        return (driver, Vec::new());
    }
    for (place, task) in share.must.iter().enumerate() {
        let asked = Instant::now();
        loop {
            match driver.attempt(task).await {
                Ok(Outcome::Ok(_)) => {
                    count.done.fetch_add(1, Ordering::Relaxed);
                    break;
                }
                Ok(_) if began.elapsed() >= bound => return (driver, Vec::new()),
                Ok(Outcome::Failed(note))
                    if may_be_refused && note.kind == REFUSED && asked.elapsed() > REFUSES_FOR =>
                {
                    return (driver, share.must[place..].to_vec());
                }
                Ok(_) => tokio::time::sleep(RETRY_PAUSE).await,
                Err(_) => return (driver, Vec::new()),
            }
        }
    }
    for task in share.more {
        if began.elapsed() >= MORE_FOR || driver.attempt(&task).await.is_err() {
            break;
        }
    }
    (driver, Vec::new())
}

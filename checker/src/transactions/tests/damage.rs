//! Generates small transaction histories and damages them in ways seen in real stores and files.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute_force::{OracleMicroOp, OracleTxn, OracleTxnOutcome};

/// Lowest of the values that no transaction writes.
const FIRST_UNWRITTEN_VALUE: u32 = 70;

/// Label of the damage that can make a read's writer ambiguous.
pub(super) const RETRIED: &str = "written again after a failure";

/// A generated transaction history with injected damage.
pub(super) struct DamagedTxnHistory {
    pub(super) txns: Vec<OracleTxn>,
    pub(super) n_keys: usize,
    /// Labels of the kinds of damage applied.
    pub(super) damage: Vec<&'static str>,
}

/// A simulated store that runs random transactions and sometimes serves stale versions.
struct StaleTxnStore {
    rng: ChaCha8Rng,
    /// Whether each key is a list.
    is_list: Vec<bool>,
    versions: Vec<Vec<u32>>,
    next: u32,
    staleness: f64,
}

impl StaleTxnStore {
    fn random_transaction(&mut self, process: u64, begin: u64, end: u64) -> OracleTxn {
        let outcome = match self.rng.random_range(0..12) {
            0 => OracleTxnOutcome::Fail,
            1 => OracleTxnOutcome::Unknown,
            _ => OracleTxnOutcome::Ok,
        };
        let n_keys = self.is_list.len();
        let mut own: Vec<Vec<u32>> = vec![Vec::new(); n_keys];
        let seen: Vec<usize> = (0..n_keys)
            .map(|key| {
                let newest = self.versions[key].len();
                let is_stale = self.rng.random_bool(self.staleness);
                if is_stale { self.rng.random_range(0..=newest) } else { newest }
            })
            .collect();
        let mut ops = Vec::new();
        for _ in 0..self.rng.random_range(1..=3) {
            let key = self.rng.random_range(0..n_keys);
            let is_list = self.is_list[key];
            if self.rng.random_bool(0.5) {
                let value = self.next;
                self.next += 1;
                own[key].push(value);
                ops.push(if is_list {
                    OracleMicroOp::Append(key, value)
                } else {
                    OracleMicroOp::Write(key, value)
                });
            } else if outcome == OracleTxnOutcome::Ok {
                let visible = self.versions[key][..seen[key]].iter().chain(&own[key]).copied();
                ops.push(if is_list {
                    OracleMicroOp::ReadList(key, visible.collect())
                } else {
                    OracleMicroOp::ReadValue(key, visible.last())
                });
            }
        }
        if outcome == OracleTxnOutcome::Ok
            || self.rng.random_bool(if outcome == OracleTxnOutcome::Fail { 0.1 } else { 0.5 })
        {
            self.versions.iter_mut().zip(own).for_each(|(versions, own)| versions.extend(own));
        }
        OracleTxn { process, begin, end, outcome, ops }
    }
}

/// Generates a history from `seed` and damages it up to three times.
pub(super) fn random_damaged_history(seed: u64) -> DamagedTxnHistory {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let n = rng.random_range(2..=6);
    let n_keys = rng.random_range(1..=3);
    let is_list = (0..n_keys).map(|_| rng.random_bool(0.7)).collect();
    let staleness = [0.0, 0.0, 0.3][rng.random_range(0..3)];
    let versions = vec![Vec::new(); n_keys];
    let mut store = StaleTxnStore { rng, is_list, versions, next: 1, staleness };
    let mut free_at = [0_u64; 3];
    let mut txns: Vec<OracleTxn> = Vec::new();
    for _ in 0..n {
        let client = store.rng.random_range(0..3_usize);
        let begin = free_at[client] + store.rng.random_range(1..6);
        let end = begin + store.rng.random_range(1..8);
        free_at[client] = end;
        let txn = store.random_transaction(client as u64, begin, end);
        txns.push(txn);
    }
    let mut rng = store.rng;
    let mut damage = Vec::new();
    for _ in 0..rng.random_range(0..=3) {
        damage.extend(damage_once(&mut txns, &mut rng));
    }
    normalize_times(&mut txns);
    DamagedTxnHistory { txns, n_keys, damage }
}

/// Sorts the transactions, and renumbers times so that all are distinct.
fn normalize_times(txns: &mut [OracleTxn]) {
    txns.sort_by_key(|txn| txn.begin);
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (index, txn) in txns.iter().enumerate() {
        events.push((txn.begin, false, index));
        events.push((txn.end, true, index));
    }
    events.sort_unstable();
    for (time, (_, is_end, index)) in (1..).zip(events) {
        let txn = &mut txns[index];
        *if is_end { &mut txn.end } else { &mut txn.begin } = time;
    }
}

/// Picks a random non-empty list read. Returns all such reads of its key, and its index among them.
fn pick_list_reads<'t>(
    txns: &'t mut [OracleTxn],
    rng: &mut ChaCha8Rng,
) -> Option<(Vec<&'t mut Vec<u32>>, usize)> {
    let mut lists: Vec<(usize, &mut Vec<u32>)> = txns
        .iter_mut()
        .filter(|txn| txn.outcome == OracleTxnOutcome::Ok)
        .flat_map(|txn| &mut txn.ops)
        .filter_map(|op| match op {
            OracleMicroOp::ReadList(key, list) if !list.is_empty() => Some((*key, list)),
            _ => None,
        })
        .collect();
    if lists.is_empty() {
        return None;
    }
    let chosen = rng.random_range(0..lists.len());
    let key = lists[chosen].0;
    let before = lists[..chosen].iter().filter(|(other, _)| *other == key).count();
    lists.retain(|(other, _)| *other == key);
    Some((lists.into_iter().map(|(_, list)| list).collect(), before))
}

/// Applies one random kind of damage and returns its label, or `None` if it is not applicable.
fn damage_once(txns: &mut [OracleTxn], rng: &mut ChaCha8Rng) -> Option<&'static str> {
    let kind = rng.random_range(0..12);
    match kind {
        0..=5 => {
            let everywhere = rng.random_bool(0.5);
            let (mut lists, first) = pick_list_reads(txns, rng)?;
            let longest = lists[first].clone();
            let (index, other) =
                (rng.random_range(0..longest.len()), rng.random_range(0..longest.len()));
            let invented = FIRST_UNWRITTEN_VALUE + rng.random_range(0..3);
            let n_changed = if everywhere { lists.len() - first } else { 1 };
            for list in lists.iter_mut().skip(first).take(n_changed) {
                let sees = list.get(index) == Some(&longest[index]);
                match kind {
                    0..=2 if sees => list.insert(index + 1, longest[other]),
                    3 if sees => drop(list.remove(index)),
                    4 if sees && other < list.len() => list.swap(index, other),
                    5 if sees => list.insert(index + usize::from(other > 0), invented),
                    _ => {}
                }
            }
            Some(
                ["element doubled", "element lost", "elements swapped", "element invented"]
                    [(kind as usize).saturating_sub(2)],
            )
        }
        6 | 7 => {
            let written: Vec<u32> = txns
                .iter()
                .flat_map(|txn| &txn.ops)
                .filter_map(|op| {
                    if let OracleMicroOp::Write(_, value) = op { Some(*value) } else { None }
                })
                .chain([FIRST_UNWRITTEN_VALUE, FIRST_UNWRITTEN_VALUE + 1])
                .collect();
            let mut reads: Vec<&mut Option<u32>> = txns
                .iter_mut()
                .flat_map(|txn| &mut txn.ops)
                .filter_map(|op| {
                    if let OracleMicroOp::ReadValue(_, seen) = op { Some(seen) } else { None }
                })
                .collect();
            if reads.is_empty() {
                return None;
            }
            let read = rng.random_range(0..reads.len());
            let value = written[rng.random_range(0..written.len())];
            *reads[read] = (kind == 6 || rng.random_bool(0.5)).then_some(value);
            Some("another value read")
        }
        8 | 9 => {
            let txn = rng.random_range(0..txns.len());
            let txn = &mut txns[txn];
            txn.outcome = [OracleTxnOutcome::Ok, OracleTxnOutcome::Fail, OracleTxnOutcome::Unknown]
                [rng.random_range(0..3)];
            if txn.outcome != OracleTxnOutcome::Ok {
                txn.ops.retain(|op| {
                    matches!(op, OracleMicroOp::Append(..) | OracleMicroOp::Write(..))
                });
            }
            Some("another outcome")
        }
        10 => inject_retry(txns, rng),
        _ => {
            let index = rng.random_range(0..txns.len());
            let process = rng.random_range(0..3);
            txns[index].process = process;
            Some("another client")
        }
    }
}

/// Makes a write reuse the value of a failed write to the same key, as a retrying client would.
fn inject_retry(txns: &mut [OracleTxn], rng: &mut ChaCha8Rng) -> Option<&'static str> {
    let writes = |txn: &OracleTxn| -> Vec<(usize, u32)> {
        let writes = txn.ops.iter().filter_map(|op| match op {
            OracleMicroOp::Append(key, value) | OracleMicroOp::Write(key, value) => {
                Some((*key, *value))
            }
            _ => None,
        });
        writes.collect()
    };
    let failed = txns.iter().filter(|txn| txn.outcome == OracleTxnOutcome::Fail).flat_map(writes);
    let others = txns.iter().filter(|txn| txn.outcome != OracleTxnOutcome::Fail).flat_map(writes);
    let others: Vec<(usize, u32)> = others.collect();
    let pairs: Vec<(usize, u32, u32)> = failed
        .flat_map(|(key, value)| {
            let same = others.iter().filter(move |(other, _)| *other == key);
            same.map(move |&(_, later)| (key, value, later))
        })
        .collect();
    if pairs.is_empty() {
        return None;
    }
    let (key, value, later) = pairs[rng.random_range(0..pairs.len())];
    let renamed = |seen: &mut u32| {
        if *seen == later {
            *seen = value;
        }
    };
    for op in txns.iter_mut().flat_map(|txn| &mut txn.ops) {
        match op {
            OracleMicroOp::Append(other, written) | OracleMicroOp::Write(other, written)
                if *other == key =>
            {
                renamed(written);
            }
            OracleMicroOp::ReadList(other, list) if *other == key => {
                list.iter_mut().for_each(renamed)
            }
            OracleMicroOp::ReadValue(other, Some(seen)) if *other == key => renamed(seen),
            _ => {}
        }
    }
    Some(RETRIED)
}

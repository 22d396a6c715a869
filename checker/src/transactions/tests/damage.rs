//! Generates small transaction histories and damages them in ways seen in real stores and files.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute_force::{Act, End, Txn};

/// Lowest of the values that no transaction writes.
const INVENTED: u32 = 70;

/// Label of the damage that can make a read's writer ambiguous.
pub(super) const RETRIED: &str = "written again after a failure";

/// A generated transaction history with injected damage.
pub(super) struct Damaged {
    pub(super) txns: Vec<Txn>,
    pub(super) n_keys: usize,
    /// Labels of the kinds of damage applied.
    pub(super) damage: Vec<&'static str>,
}

/// A simulated store that runs random transactions and sometimes serves stale versions.
struct Store {
    chance: ChaCha8Rng,
    /// Whether each key is a list.
    is_list: Vec<bool>,
    versions: Vec<Vec<u32>>,
    next: u32,
    staleness: f64,
}

impl Store {
    fn transaction(&mut self, process: u64, begin: u64, end: u64) -> Txn {
        let how = match self.chance.random_range(0..12) {
            0 => End::Fail,
            1 => End::Unknown,
            _ => End::Ok,
        };
        let n_keys = self.is_list.len();
        let mut own: Vec<Vec<u32>> = vec![Vec::new(); n_keys];
        let seen: Vec<usize> = (0..n_keys)
            .map(|key| {
                let newest = self.versions[key].len();
                let is_stale = self.chance.random_bool(self.staleness);
                if is_stale { self.chance.random_range(0..=newest) } else { newest }
            })
            .collect();
        let mut acts = Vec::new();
        for _ in 0..self.chance.random_range(1..=3) {
            let key = self.chance.random_range(0..n_keys);
            let is_list = self.is_list[key];
            if self.chance.random_bool(0.5) {
                let value = self.next;
                self.next += 1;
                own[key].push(value);
                acts.push(if is_list { Act::Append(key, value) } else { Act::Write(key, value) });
            } else if how == End::Ok {
                let there = self.versions[key][..seen[key]].iter().chain(&own[key]).copied();
                acts.push(if is_list {
                    Act::List(key, there.collect())
                } else {
                    Act::Value(key, there.last())
                });
            }
        }
        if how == End::Ok || self.chance.random_bool(if how == End::Fail { 0.1 } else { 0.5 }) {
            self.versions.iter_mut().zip(own).for_each(|(versions, own)| versions.extend(own));
        }
        Txn { process, session: 0, begin, end, how, acts }
    }
}

/// Generates a history from `seed` and damages it up to three times.
pub(super) fn damaged(seed: u64) -> Damaged {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let n = chance.random_range(2..=6);
    let n_keys = chance.random_range(1..=3);
    let is_list = (0..n_keys).map(|_| chance.random_bool(0.7)).collect();
    let staleness = [0.0, 0.0, 0.3][chance.random_range(0..3)];
    let versions = vec![Vec::new(); n_keys];
    let mut store = Store { chance, is_list, versions, next: 1, staleness };
    let mut free_at = [0_u64; 3];
    let mut txns: Vec<Txn> = Vec::new();
    for _ in 0..n {
        let client = store.chance.random_range(0..3_usize);
        let begin = free_at[client] + store.chance.random_range(1..6);
        let end = begin + store.chance.random_range(1..8);
        free_at[client] = end;
        let txn = store.transaction(client as u64, begin, end);
        txns.push(txn);
    }
    let mut chance = store.chance;
    let mut damage = Vec::new();
    for _ in 0..chance.random_range(0..=3) {
        damage.extend(damage_once(&mut txns, &mut chance));
    }
    in_order(&mut txns);
    Damaged { txns, n_keys, damage }
}

/// Sorts the transactions, assigns sessions, and renumbers times so that all are distinct.
fn in_order(txns: &mut [Txn]) {
    txns.sort_by_key(|txn| txn.begin);
    let mut sessions = [0, 1, 2];
    for txn in txns.iter_mut() {
        let session = &mut sessions[txn.process as usize];
        txn.session = *session;
        *session += if txn.how == End::Unknown { 10 } else { 0 };
    }
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (place, txn) in txns.iter().enumerate() {
        events.push((txn.begin, false, place));
        events.push((txn.end, true, place));
    }
    events.sort_unstable();
    for (time, (_, is_end, place)) in (1..).zip(events) {
        let txn = &mut txns[place];
        *if is_end { &mut txn.end } else { &mut txn.begin } = time;
    }
}

/// Picks a random non-empty list read. Returns all such reads of its key, and its index among them.
fn lists<'t>(
    txns: &'t mut [Txn],
    chance: &mut ChaCha8Rng,
) -> Option<(Vec<&'t mut Vec<u32>>, usize)> {
    let mut lists: Vec<(usize, &mut Vec<u32>)> = txns
        .iter_mut()
        .filter(|txn| txn.how == End::Ok)
        .flat_map(|txn| &mut txn.acts)
        .filter_map(|act| match act {
            Act::List(key, list) if !list.is_empty() => Some((*key, list)),
            _ => None,
        })
        .collect();
    if lists.is_empty() {
        return None;
    }
    let chosen = chance.random_range(0..lists.len());
    let key = lists[chosen].0;
    let before = lists[..chosen].iter().filter(|(other, _)| *other == key).count();
    lists.retain(|(other, _)| *other == key);
    Some((lists.into_iter().map(|(_, list)| list).collect(), before))
}

/// Applies one random kind of damage and returns its label, or `None` if it is not applicable.
fn damage_once(txns: &mut [Txn], chance: &mut ChaCha8Rng) -> Option<&'static str> {
    let kind = chance.random_range(0..12);
    match kind {
        0..=5 => {
            let everywhere = chance.random_bool(0.5);
            let (mut lists, first) = lists(txns, chance)?;
            let longest = lists[first].clone();
            let (place, other) =
                (chance.random_range(0..longest.len()), chance.random_range(0..longest.len()));
            let invented = INVENTED + chance.random_range(0..3);
            let n_changed = if everywhere { lists.len() - first } else { 1 };
            for list in lists.iter_mut().skip(first).take(n_changed) {
                let sees = list.get(place) == Some(&longest[place]);
                match kind {
                    0..=2 if sees => list.insert(place + 1, longest[other]),
                    3 if sees => drop(list.remove(place)),
                    4 if sees && other < list.len() => list.swap(place, other),
                    5 if sees => list.insert(place + usize::from(other > 0), invented),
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
                .flat_map(|txn| &txn.acts)
                .filter_map(|act| if let Act::Write(_, value) = act { Some(*value) } else { None })
                .chain([INVENTED, INVENTED + 1])
                .collect();
            let mut reads: Vec<&mut Option<u32>> = txns
                .iter_mut()
                .flat_map(|txn| &mut txn.acts)
                .filter_map(|act| if let Act::Value(_, seen) = act { Some(seen) } else { None })
                .collect();
            if reads.is_empty() {
                return None;
            }
            let read = chance.random_range(0..reads.len());
            let value = written[chance.random_range(0..written.len())];
            *reads[read] = (kind == 6 || chance.random_bool(0.5)).then_some(value);
            Some("another value read")
        }
        8 | 9 => {
            let txn = chance.random_range(0..txns.len());
            let txn = &mut txns[txn];
            txn.how = [End::Ok, End::Fail, End::Unknown][chance.random_range(0..3)];
            if txn.how != End::Ok {
                txn.acts.retain(|act| matches!(act, Act::Append(..) | Act::Write(..)));
            }
            Some("another outcome")
        }
        10 => retry(txns, chance),
        _ => {
            let place = chance.random_range(0..txns.len());
            let process = chance.random_range(0..3);
            txns[place].process = process;
            Some("another client")
        }
    }
}

/// Makes a write reuse the value of a failed write to the same key, as a retrying client would.
fn retry(txns: &mut [Txn], chance: &mut ChaCha8Rng) -> Option<&'static str> {
    let writes = |txn: &Txn| -> Vec<(usize, u32)> {
        let writes = txn.acts.iter().filter_map(|act| match act {
            Act::Append(key, value) | Act::Write(key, value) => Some((*key, *value)),
            _ => None,
        });
        writes.collect()
    };
    let failed = txns.iter().filter(|txn| txn.how == End::Fail).flat_map(writes);
    let others = txns.iter().filter(|txn| txn.how != End::Fail).flat_map(writes);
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
    let (key, value, later) = pairs[chance.random_range(0..pairs.len())];
    let renamed = |seen: &mut u32| {
        if *seen == later {
            *seen = value;
        }
    };
    for act in txns.iter_mut().flat_map(|txn| &mut txn.acts) {
        match act {
            Act::Append(other, written) | Act::Write(other, written) if *other == key => {
                renamed(written);
            }
            Act::List(other, list) if *other == key => list.iter_mut().for_each(renamed),
            Act::Value(other, Some(seen)) if *other == key => renamed(seen),
            _ => {}
        }
    }
    Some(RETRIED)
}

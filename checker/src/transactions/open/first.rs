//! Infers possible initial values of keys when the history does not state them.

use rustc_hash::{FxHashMap, FxHashSet};

use super::script::{Act, Addition, Held, Script, of_list};
use crate::sorting::LightSort as _;
use crate::transactions::data::{Key, Outcome, Packed, Step, Transactions, Value};
use crate::transactions::facts::{Facts, Read};
use crate::transactions::writers::Writers;

/// Maximum number of initial states to try when registers have several candidate values.
const STARTS_MAX: usize = 8;

/// Returns whether a register read returned a value before any write of that value was invoked.
pub(in crate::transactions) fn reads_too_early(facts: &Facts<'_>) -> bool {
    let transactions = &facts.all.transactions;
    let is_seen_early = (0..facts.len() as u32).any(|reader| {
        let read_ns = transactions[reader as usize].returned_ns;
        let is_early = |read: &Read| {
            let writer = facts.writer(read.version);
            !facts.keys[read.key.0 as usize].is_list
                && writer.is_some_and(|writer| transactions[writer as usize].invoked_ns > read_ns)
        };
        facts.reads_of(reader).iter().any(is_early)
    });
    is_seen_early || facts.faults.has_dirty_reads() && reads_dirty_too_early(facts.all)
}

/// Returns whether a read returned an aborted or intermediate value before its write was invoked.
fn reads_dirty_too_early(all: &Transactions) -> bool {
    let writers = Writers::of(all);
    all.transactions.iter().zip(0..).any(|(one, place)| {
        let is_early = |packed: &Packed| match packed.step() {
            Step::ReadValue(value) => {
                let writer = writers.writer(all, packed.key(), value);
                writer.is_some_and(|writer| {
                    all.transactions[writer as usize].invoked_ns > one.returned_ns
                })
            }
            _ => false,
        };
        one.outcome == Outcome::Ok && all.steps(place).iter().any(is_early)
    })
}

/// The candidate initial states of the store.
#[derive(Default)]
pub(in crate::transactions) struct Starts {
    /// The candidates, most likely first. Each maps a register to a value that was read before any
    /// write of that value was invoked.
    pub(in crate::transactions) values: Vec<FxHashMap<Key, Held>>,
    /// Whether `values` lists every candidate.
    pub(in crate::transactions) is_whole: bool,
}

/// Returns the candidate initial states. A register from which several values were read prematurely
/// may have started with any of them.
pub(in crate::transactions) fn first_values(all: &Transactions, script: &Script) -> Starts {
    let reads = early_reads(all, script).into_iter().map(|(key, held)| (key, held.clone()));
    let mut early: Vec<(Key, Held)> = reads.collect();
    early.extend(early_counts(all, script));
    let mut first: FxHashMap<Key, Held> = FxHashMap::default();
    for (key, held) in &early {
        first.entry(*key).or_insert_with(|| held.clone());
    }
    if first.is_empty() {
        return Starts { values: Vec::new(), is_whole: true };
    }
    let mut others: Vec<(Key, Held)> =
        early.into_iter().filter(|(key, held)| first[key] != *held).collect();
    let mut known = FxHashSet::default();
    others.retain(|other| known.insert(other.clone()));
    let is_whole = others.len() < STARTS_MAX && others.iter().all(|other| other.0 == others[0].0);
    let mut values = vec![first.clone()];
    values.extend(others.into_iter().take(STARTS_MAX - 1).map(|(key, held)| {
        let mut start = first.clone();
        start.insert(key, held);
        start
    }));
    Starts { values, is_whole }
}

/// Returns candidate initial values for counters whose first observed value the increments so far
/// cannot explain: that value minus each possible sum of earlier increments.
fn early_counts(all: &Transactions, script: &Script) -> Vec<(Key, Held)> {
    let mut additions: FxHashMap<Key, Vec<(u32, i64)>> = FxHashMap::default();
    let mut is_other: FxHashSet<Key> = FxHashSet::default();
    // The first observation of each counter: its time, its reader, and the value without the
    // reader's own increments.
    let mut shown: FxHashMap<Key, (u64, u32, i64)> = FxHashMap::default();
    for (place, (one, steps)) in (0..).zip(all.transactions.iter().zip(&script.transactions)) {
        let mut own: FxHashMap<Key, i64> = FxHashMap::default();
        for (key, act) in steps {
            let own = own.entry(*key).or_default();
            let number = match act {
                Act::Add(Addition { step, result, may_be_step }) => {
                    *own = own.saturating_add(*step);
                    additions.entry(*key).or_default().push((place, *step));
                    result.filter(|_| !may_be_step)
                }
                Act::Read(Held::Number(number)) => Some(*number),
                Act::Read(Held::Nothing) => Some(script.zero),
                _ => {
                    is_other.insert(*key);
                    None
                }
            };
            let Some(number) = number.filter(|_| one.outcome == Outcome::Ok) else { continue };
            let seen = (one.returned_ns, place, number.saturating_sub(*own));
            shown.entry(*key).and_modify(|first| *first = seen.min(*first)).or_insert(seen);
        }
    }
    let mut found: Vec<(Key, Held)> = Vec::new();
    for (key, (shown_ns, reader, number)) in shown {
        let Some(additions) = additions.get(&key).filter(|_| !is_other.contains(&key)) else {
            continue;
        };
        let mut starts = vec![number];
        for (place, step) in additions {
            let one = &all.transactions[*place as usize];
            if *place == reader || one.outcome == Outcome::Fail || one.invoked_ns > shown_ns {
                continue;
            }
            let more: Vec<i64> = starts.iter().map(|start| start.saturating_sub(*step)).collect();
            starts.extend(more);
            starts.sort_unstable();
            starts.dedup();
            // Too many sums are possible to enumerate them all.
            if starts.len() > STARTS_MAX {
                break;
            }
        }
        if !starts.contains(&script.zero) {
            found.extend(starts.into_iter().map(|start| (key, Held::Number(start))));
        }
    }
    found.light_sort_by_key(|(key, _)| *key);
    found
}

/// Returns the register values that were read before any write of them was invoked, earliest first.
/// A register that was ever read as null is taken to start empty.
fn early_reads<'s>(all: &Transactions, script: &'s Script) -> Vec<(Key, &'s Held)> {
    let mut written: FxHashMap<(Key, &Held), u64> = FxHashMap::default();
    let mut is_other: FxHashSet<Key> = FxHashSet::default();
    let mut read: Vec<(u64, Key, &Held)> = Vec::new();
    for (one, steps) in all.transactions.iter().zip(&script.transactions) {
        let mut own: FxHashSet<Key> = FxHashSet::default();
        for (key, act) in steps {
            match act {
                Act::Write(held) => {
                    let first_ns = written.entry((*key, held)).or_insert(one.invoked_ns);
                    *first_ns = one.invoked_ns.min(*first_ns);
                }
                Act::Read(held @ Held::Value(_)) if one.outcome == Outcome::Ok => {
                    if !own.contains(key) {
                        read.push((one.returned_ns, *key, held));
                    }
                }
                _ => drop(is_other.insert(*key)),
            }
            if act.changes() {
                own.insert(*key);
            }
        }
    }
    read.light_sort_by_key(|(returned_ns, ..)| *returned_ns);
    read.retain(|(returned_ns, key, held)| {
        let first_ns = written.get(&(*key, *held));
        !is_other.contains(key) && first_ns.is_none_or(|first_ns| first_ns > returned_ns)
    });
    read.into_iter().map(|(_, key, held)| (key, held)).collect()
}

/// Returns a copy of `history` without reads of the candidate initial values, which have two
/// possible sources.
pub(in crate::transactions) fn without_reads_of(
    all: &Transactions,
    starts: &[FxHashMap<Key, Held>],
) -> Transactions {
    let mut others = all.clone();
    others.steps.clear();
    for (place, one) in (0..).zip(&mut others.transactions) {
        let begin = others.steps.len() as u32;
        others.steps.extend(all.steps(place).iter().filter(|packed| match packed.step() {
            Step::ReadValue(value) => {
                !starts.iter().any(|first| first.get(&packed.key()) == Some(&Held::Value(value)))
            }
            _ => true,
        }));
        one.steps = [begin, others.steps.len() as u32];
    }
    others
}

/// Adds the initial contents of lists to `initial`: leading elements that no transaction appended.
pub(in crate::transactions) fn with_elements(
    all: &Transactions,
    script: &Script,
    mut first: FxHashMap<Key, Held>,
) -> FxHashMap<Key, Held> {
    if all.begins_empty {
        return first;
    }
    let steps = || script.transactions.iter().flatten();
    let appended: FxHashSet<(Key, Value)> = steps()
        .filter_map(|(key, act)| match act {
            Act::Append(value) => Some((*key, *value)),
            _ => None,
        })
        .collect();
    for (key, act) in steps() {
        let Act::Read(Held::List(list)) = act else { continue };
        let n_first = list.iter().take_while(|value| !appended.contains(&(*key, **value))).count();
        if n_first > 0 {
            first.entry(*key).or_insert_with(|| of_list(&list[..n_first]));
        }
    }
    first
}

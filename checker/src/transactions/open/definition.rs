//! Every level by its definition, whatever the steps of transactions are: all of them that may have
//! happened, in all orders, and each read from whichever transaction left what it saw.
//!
//! The definitions are those of Biswas and Enea (2019) for an order of commits: a transaction reads
//! a key from the last writer before it among those that it sees. Read uncommitted and read
//! committed are Adya's. Lists must show the appends in the order of commits.
//!
//! It takes for ever with more than [`MOST`] transactions.

use super::script::{Act, Held, Script, did_before, may_have_happened, of_list};
use crate::transactions::data::{Key, Outcome, Transactions, Value};
use crate::transactions::effort::Effort;
use crate::transactions::level::{Isolation, Level, Order};
use crate::transactions::start::starts;

/// The largest number of transactions for which trying all orders is feasible.
pub(super) const MOST: usize = 6;

/// Returns whether `level` holds for a few transactions that only read, write and append unique
/// values. Initial values are inferred by [`starts`], and timestamps are treated as exact.
pub(in crate::transactions) fn holds_by_definition(all: &Transactions, level: Level) -> bool {
    let mut all = all.clone();
    all.clock_error_ns = 0;
    let first = starts(&all)
        .into_iter()
        .map(|(key, start)| (key, start.value.map_or_else(|| of_list(&start.list), Held::Value)));
    let script = Script { first: first.collect(), ..Script::of(&all) };
    holds(&all, &script, level, &mut Effort::endless()) == Some(true)
}

/// Returns whether `level` holds, or `None` if the budget runs out.
pub(super) fn holds(
    all: &Transactions,
    script: &Script,
    level: Level,
    effort: &mut Effort<'_>,
) -> Option<bool> {
    order(all, script, level, effort).map(|order| order.is_some())
}

/// Returns a commit order that satisfies `level`, if one exists. The outer `None` means that the
/// budget ran out.
pub(super) fn order(
    all: &Transactions,
    script: &Script,
    level: Level,
    effort: &mut Effort<'_>,
) -> Option<Option<Vec<u32>>> {
    let left: Vec<u32> =
        (0..all.len() as u32).filter(|&place| may_have_happened(all, place)).collect();
    let mut trial = Trial { all, script, level, order: Vec::new(), left_by: Vec::new() };
    let found = trial.any_order(&left, effort)?;
    Some(found.then_some(trial.order))
}

/// Returns whether this commit order satisfies `level`.
pub(super) fn keeps(all: &Transactions, script: &Script, level: Level, order: &[u32]) -> bool {
    let mut trial = Trial { all, script, level, order: Vec::new(), left_by: Vec::new() };
    for (number, &place) in order.iter().enumerate() {
        let Some(states) = trial.states_after(place) else { return false };
        if order[number..].iter().any(|&later| trial.is_before(later, place)) {
            return false;
        }
        trial.order.push(place);
        trial.left_by.push(states);
    }
    trial.keeps(&mut Effort::endless()).unwrap_or(false)
}

/// Returns whether `list` equals `expected`, allowing each `aborted` element to be interspersed
/// once.
fn is_with(list: &[Value], there: &[Value], undone: &[Value]) -> bool {
    let Some((first, rest)) = list.split_first() else { return there.is_empty() };
    if there.first() == Some(first) && is_with(rest, &there[1..], undone) {
        return true;
    }
    let Some(place) = undone.iter().position(|value| value == first) else { return false };
    is_with(rest, there, &[&undone[..place], &undone[place + 1..]].concat())
}

/// A commit order under construction by backtracking.
struct Trial<'t> {
    all: &'t Transactions,
    script: &'t Script,
    level: Level,
    order: Vec<u32>,
    /// For each transaction in `order`, the resulting state of every key that it modified.
    left_by: Vec<Vec<(Key, Held)>>,
}

/// An external read and the transactions that it may have read from (`None` for the initial state).
struct Source {
    reader: usize,
    step: usize,
    key: Key,
    writers: Vec<Option<usize>>,
}

/// The writer that was chosen for one read.
struct Chosen<'c> {
    source: &'c Source,
    writer: Option<usize>,
}

impl Trial<'_> {
    /// Tries to extend the order with the `remaining` transactions so that it satisfies the level,
    /// and keeps the extension on success. Indeterminate transactions may be omitted.
    fn any_order(&mut self, left: &[u32], effort: &mut Effort<'_>) -> Option<bool> {
        effort.spend(1)?;
        let is_ok = |place: &u32| self.all.transactions[*place as usize].outcome == Outcome::Ok;
        if !left.iter().any(is_ok) && self.keeps(effort)? {
            return Some(true);
        }
        for &next in left {
            let others: Vec<u32> = left.iter().copied().filter(|&other| other != next).collect();
            if others.iter().any(|&other| self.is_before(other, next)) {
                continue;
            }
            let Some(states) = self.states_after(next) else { continue };
            self.order.push(next);
            self.left_by.push(states);
            let is_possible =
                self.level.isolation == Isolation::ReadUncommitted || self.sources().is_some();
            if is_possible && self.any_order(&others, effort)? {
                return Some(true);
            }
            self.order.pop();
            self.left_by.pop();
        }
        Some(false)
    }

    /// Returns whether session or real-time order puts `first` before `second`.
    fn is_before(&self, first: u32, second: u32) -> bool {
        let [one, two] = [first, second].map(|place| &self.all.transactions[place as usize]);
        let same_client = did_before(self.all, first, second);
        let has_ended = one.returned_ns.saturating_add(self.all.clock_error_ns) < two.invoked_ns;
        match self.level.order {
            Order::Free => false,
            Order::Session => same_client,
            Order::RealTime => same_client || has_ended,
        }
    }

    /// Returns the state of `key` after the first `n_first` transactions of the order.
    fn held(&self, key: Key, n_first: usize) -> Held {
        let mut before = self.left_by[..n_first].iter().rev().flatten();
        let found = before.find(|(other, _)| *other == key);
        found.map_or_else(|| self.script.first(key), |(_, held)| held.clone())
    }

    /// Returns the key states that `txn` produces if it runs next, or `None` if one of its
    /// operations cannot be applied.
    fn states_after(&self, place: u32) -> Option<Vec<(Key, Held)>> {
        let mut states: Vec<(Key, Held)> = Vec::new();
        for (key, act) in self.script.steps(place).iter().filter(|(_, act)| act.changes()) {
            let own = states.iter().position(|(other, _)| other == key);
            let held =
                own.map_or_else(|| self.held(*key, self.order.len()), |own| states[own].1.clone());
            let after = self.script.after(&held, act)?;
            match own {
                Some(own) => states[own].1 = after,
                None => states.push((*key, after)),
            }
        }
        Some(states)
    }

    fn writes(&self, place: usize, key: Key) -> bool {
        self.left_by[place].iter().any(|(other, _)| *other == key)
    }

    fn keeps(&self, effort: &mut Effort<'_>) -> Option<bool> {
        if !self.states_exist() {
            return Some(false);
        }
        if self.level.isolation == Isolation::ReadUncommitted {
            return Some(true);
        }
        match self.sources() {
            Some(sources) => self.any_choice(&sources, &mut Vec::new(), effort),
            None => Some(false),
        }
    }

    /// Returns the candidate writers of each read, or `None` if some read has none.
    fn sources(&self) -> Option<Vec<Source>> {
        let mut sources = Vec::new();
        for (reader, &place) in self.order.iter().enumerate() {
            if self.all.transactions[place as usize].outcome != Outcome::Ok {
                continue;
            }
            let steps = self.script.steps(place);
            for (step, (key, act)) in steps.iter().enumerate() {
                let Some(seen) = self.script.seen(act) else { continue };
                // The result of an increment includes its own effect.
                let end = step + usize::from(act.changes());
                let own: Vec<&Act> = steps[..end]
                    .iter()
                    .filter(|(other, act)| other == key && act.changes())
                    .map(|(_, act)| act)
                    .collect();
                let leads_there = |held: Held| {
                    let after =
                        own.iter().try_fold(held, |held, act| self.script.after(&held, act));
                    after.as_ref() == Some(&seen)
                };
                if own.iter().any(|act| matches!(act, Act::Write(_) | Act::Delete)) {
                    if !leads_there(Held::Nothing) {
                        return None;
                    }
                    continue;
                }
                let left = |writer: usize| self.held(*key, writer + 1);
                let mut writers: Vec<Option<usize>> = (0..reader)
                    .rev()
                    .filter(|&writer| self.writes(writer, *key) && leads_there(left(writer)))
                    .map(Some)
                    .collect();
                if leads_there(self.script.first(*key)) {
                    writers.push(None);
                }
                if self.level.isolation >= Isolation::RepeatableRead {
                    let last = (0..reader).rev().find(|&writer| self.writes(writer, *key));
                    writers.retain(|writer| *writer == last);
                }
                if writers.is_empty() {
                    return None;
                }
                sources.push(Source { reader, step, key: *key, writers });
            }
        }
        Some(sources)
    }

    fn any_choice<'c>(
        &self,
        sources: &'c [Source],
        chosen: &mut Vec<Chosen<'c>>,
        effort: &mut Effort<'_>,
    ) -> Option<bool> {
        let Some(source) = sources.get(chosen.len()) else { return Some(self.isolated(chosen)) };
        effort.spend(1)?;
        for &writer in &source.writers {
            chosen.push(Chosen { source, writer });
            let found = self.any_choice(sources, chosen, effort)?;
            chosen.pop();
            if found {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Checks that no read misses a write that the level makes visible to it.
    fn isolated(&self, chosen: &[Chosen<'_>]) -> bool {
        let n = self.order.len();
        let reads_from = |reader: usize, writer: usize| {
            let is_it =
                |one: &Chosen<'_>| one.source.reader == reader && one.writer == Some(writer);
            chosen.iter().any(is_it)
        };
        let mut direct = vec![vec![false; n]; n];
        for (reader, row) in direct.iter_mut().enumerate() {
            for (writer, seen) in row.iter_mut().enumerate().take(reader) {
                *seen = reads_from(reader, writer)
                    || self.is_before(self.order[writer], self.order[reader]);
            }
        }
        let mut sees = direct.clone();
        for (reader, direct) in direct.iter().enumerate() {
            let (earlier, later) = sees.split_at_mut(reader);
            for middle in (0..reader).rev().filter(|&middle| direct[middle]) {
                let more = earlier[middle][..middle].iter();
                later[0].iter_mut().zip(more).for_each(|(seen, more)| *seen |= more);
            }
        }
        let prefix =
            |reader: usize, writer: usize| (writer..reader).any(|middle| direct[reader][middle]);
        let conflict = |reader: usize, writer: usize| {
            (writer..reader)
                .any(|middle| self.left_by[middle].iter().any(|(key, _)| self.writes(reader, *key)))
        };
        chosen.iter().all(|Chosen { source, writer }| {
            let reader = source.reader;
            let newer = writer.map_or(0, |writer| writer + 1);
            !(newer..reader).filter(|&other| self.writes(other, source.key)).any(|other| match self
                .level
                .isolation
            {
                Isolation::ReadUncommitted | Isolation::ReadCommitted => false,
                Isolation::MonotonicReadCommitted => chosen.iter().any(|earlier| {
                    earlier.source.reader == reader
                        && earlier.source.step < source.step
                        && earlier.writer == Some(other)
                }),
                Isolation::ReadAtomic => direct[reader][other],
                Isolation::Causal => sees[reader][other],
                Isolation::Prefix => prefix(reader, other),
                Isolation::SnapshotIsolation => prefix(reader, other) || conflict(reader, other),
                _ => true,
            })
        })
    }

    /// Checks that every observed state existed at some point or stems from an aborted write.
    fn states_exist(&self) -> bool {
        let ended = self
            .order
            .iter()
            .filter(|&&place| self.all.transactions[place as usize].outcome == Outcome::Ok);
        let mut steps = ended.flat_map(|&place| self.script.steps(place));
        steps.all(|(key, act)| self.script.seen(act).is_none_or(|seen| self.existed(*key, &seen)))
    }

    fn existed(&self, key: Key, seen: &Held) -> bool {
        let failed =
            (0..self.all.len() as u32).filter(|&place| !may_have_happened(self.all, place));
        let undone: Vec<&Act> = failed
            .flat_map(|place| self.script.steps(place))
            .filter(|(other, act)| *other == key && act.changes())
            .map(|(_, act)| act)
            .collect();
        // A state built on top of an aborted operation may have been observed too.
        let is_dirty = |act: &&Act| match act {
            Act::Write(held) => held == seen,
            Act::Delete => self.script.deleted == *seen || matches!(seen, Held::List(_)),
            Act::Add(_) => matches!(seen, Held::Nothing | Held::Number(_)),
            _ => false,
        };
        if undone.iter().any(is_dirty) {
            return true;
        }
        let appended = undone.iter().filter_map(|act| match act {
            Act::Append(value) => Some(*value),
            _ => None,
        });
        let appended: Vec<Value> = appended.collect();
        let mut held = self.script.first(key);
        let is_it = |held: &Held| {
            let list = |held: &'_ Held| match held {
                Held::Nothing => Some(Vec::new()),
                Held::List(list) => Some(list.to_vec()),
                _ => None,
            };
            let lists = list(seen).zip(list(held));
            held == seen || lists.is_some_and(|(seen, held)| is_with(&seen, &held, &appended))
        };
        if is_it(&held) {
            return true;
        }
        let steps = self.order.iter().flat_map(|&place| self.script.steps(place));
        for (_, act) in steps.filter(|(other, act)| *other == key && act.changes()) {
            match self.script.after(&held, act) {
                Some(after) => held = after,
                None => return false,
            }
            if is_it(&held) {
                return true;
            }
        }
        false
    }
}

//! Projects a history with ambiguous reads onto a subset of its transactions.
//!
//! The effects of the other transactions are removed: their elements are dropped from lists, and a
//! read that may have observed one of them is dropped entirely. Any valid order of the whole
//! history is then valid for the subset, so a level that the subset violates is violated by the
//! whole history.

use rustc_hash::{FxHashMap, FxHashSet};

use super::script::{Act, Addition, Held, Script, may_have_happened, of_list};
use super::unsteady::Unsteady;
use crate::transactions::data::{Builder, Ended, Key, Outcome, Transactions, Value};
use crate::transactions::level::{Isolation, Level, Order};
use crate::transactions::lines::lines_of;

/// Returns the sub-history of the transactions `txns`, which must be sorted.
pub(in crate::transactions) fn alone(
    all: &Transactions,
    script: &Script,
    level: Level,
    places: &[u32],
) -> Option<(Transactions, Script)> {
    let kept: FxHashSet<u32> = places.iter().copied().collect();
    let changes = Changes::of(all, script, level, &kept);
    let mut names = Names {
        all,
        builder: Builder::like(all),
        keys: FxHashMap::default(),
        values: FxHashMap::default(),
    };
    let mut part = Script { zero: script.zero, ..Script::default() };
    part.deleted = names.held(&script.deleted);
    for &place in places {
        let one = all.transactions[place as usize];
        // A non-repeatable read violates the level whichever writes it observed, so keep it.
        let unsteady = Unsteady::of(all, script, level, place).map(|unsteady| unsteady.key);
        let steps = script.steps(place).iter().filter_map(|(key, act)| {
            let act = match unsteady == Some(*key) {
                true => act.clone(),
                false => changes.kept(script, place, *key, act)?,
            };
            Some((names.key(*key), names.act(&act)))
        });
        part.transactions.push(steps.collect());
        names.builder.end(Ended {
            process: one.process,
            invoked_ns: one.invoked_ns,
            returned_ns: one.returned_ns,
            lines: one.lines,
            outcome: one.outcome,
        });
    }
    for (key, held) in &script.first {
        if names.keys.contains_key(key) {
            let held = names.held(held);
            part.first.insert(names.key(*key), held);
        }
    }
    let mut alone = names.builder.finish().ok()?;
    alone.sessions = places.iter().map(|&place| all.sessions[place as usize]).collect();
    Some((alone, part))
}

/// Formats a history with extended operations as JSON lines.
pub(super) fn lines(all: &Transactions, script: &Script) -> String {
    let held = |held: &Held| match held {
        Held::Nothing => "null".to_owned(),
        Held::Value(value) => all.value_text(*value),
        Held::Number(number) => number.to_string(),
        Held::List(list) => {
            let elements: Vec<String> = list.iter().map(|value| all.value_text(*value)).collect();
            format!("[{}]", elements.join(","))
        }
    };
    let step = |key: Key, act: &Act, has_ended: bool| {
        let name = all.key_name(key);
        match act {
            Act::Read(seen) if has_ended => format!(r#"["r",{name},{}]"#, held(seen)),
            Act::Read(_) => format!(r#"["r",{name},null]"#),
            Act::Write(new) => format!(r#"["w",{name},{}]"#, held(new)),
            Act::Delete => format!(r#"["delete",{name},null]"#),
            Act::Append(value) => format!(r#"["append",{name},{}]"#, all.value_text(*value)),
            Act::Add(Addition { result: Some(result), .. }) if has_ended => {
                format!(r#"["inc",{name},{result}]"#)
            }
            Act::Add(Addition { step, .. }) => format!(r#"["inc",{name},{step}]"#),
        }
    };
    lines_of(&all.transactions, |place, has_ended| {
        script.steps(place).iter().map(|(key, act)| step(*key, act, has_ended)).collect()
    })
}

/// Maps the key and value ids of a history to those of its sub-history.
struct Names<'n> {
    all: &'n Transactions,
    builder: Builder,
    keys: FxHashMap<Key, Key>,
    values: FxHashMap<Value, Value>,
}

impl Names<'_> {
    fn key(&mut self, key: Key) -> Key {
        let (all, builder) = (self.all, &mut self.builder);
        *self.keys.entry(key).or_insert_with(|| builder.key(all.key_name(key)))
    }

    fn value(&mut self, value: Value) -> Value {
        if value == Value::UNSEEN {
            return value;
        }
        let (all, builder) = (self.all, &mut self.builder);
        *self.values.entry(value).or_insert_with(|| builder.value_of(all, value))
    }

    fn held(&mut self, held: &Held) -> Held {
        match held {
            Held::Value(value) => Held::Value(self.value(*value)),
            Held::List(list) => Held::List(list.iter().map(|value| self.value(*value)).collect()),
            Held::Nothing | Held::Number(_) => held.clone(),
        }
    }

    fn act(&mut self, act: &Act) -> Act {
        match act {
            Act::Read(held) => Act::Read(self.held(held)),
            Act::Write(held) => Act::Write(self.held(held)),
            Act::Append(value) => Act::Append(self.value(*value)),
            Act::Delete | Act::Add(_) => act.clone(),
        }
    }
}

/// The writes of excluded transactions to the keys that the kept transactions read.
struct Changes<'c> {
    all: &'c Transactions,
    level: Level,
    /// For each key, the excluded transactions that modify it, with their operations.
    others: FxHashMap<Key, Vec<(u32, &'c Act)>>,
    /// For each key, the completion and invocation times of its kept, successful writers.
    ended: FxHashMap<Key, Vec<[u64; 2]>>,
    /// Elements that both a kept and an excluded transaction appended.
    shared: FxHashSet<(Key, Value)>,
    foreign: FxHashSet<(Key, Value)>,
}

impl<'c> Changes<'c> {
    fn of(
        all: &'c Transactions,
        script: &'c Script,
        level: Level,
        kept: &FxHashSet<u32>,
    ) -> Changes<'c> {
        let steps = |place: &u32| script.steps(*place).iter();
        let is_read = |(key, act): &(Key, Act)| script.seen(act).is_some().then_some(*key);
        let mut changes = Changes {
            all,
            level,
            others: kept
                .iter()
                .flat_map(steps)
                .filter_map(is_read)
                .map(|key| (key, Vec::new()))
                .collect(),
            ended: FxHashMap::default(),
            shared: FxHashSet::default(),
            foreign: FxHashSet::default(),
        };
        let is_committed = level.isolation >= Isolation::ReadCommitted;
        for place in 0..all.len() as u32 {
            let one = &all.transactions[place as usize];
            let steps = script.steps(place);
            if kept.contains(&place) {
                for (key, _) in steps.iter().filter(|(_, act)| act.changes()) {
                    if one.outcome == Outcome::Ok {
                        let ended_ns = one.returned_ns.saturating_add(all.clock_error_ns);
                        changes.ended.entry(*key).or_default().push([ended_ns, one.invoked_ns]);
                    }
                }
                continue;
            }
            if is_committed && !may_have_happened(all, place) {
                continue;
            }
            for (number, (key, act)) in
                steps.iter().enumerate().filter(|(_, (_, act))| act.changes())
            {
                let Some(others) = changes.others.get_mut(key) else { continue };
                // A write that its own transaction overwrites is invisible from read committed up.
                let is_replaced = steps[number + 1..]
                    .iter()
                    .any(|(other, act)| other == key && matches!(act, Act::Write(_) | Act::Delete));
                if !is_replaced || !is_committed {
                    others.push((place, act));
                }
                if let Act::Append(value) = act {
                    changes.foreign.insert((*key, *value));
                }
            }
        }
        for place in kept {
            for (key, act) in script.steps(*place) {
                if let Act::Append(value) = act
                    && changes.foreign.contains(&(*key, *value))
                {
                    changes.shared.insert((*key, *value));
                }
            }
        }
        changes
    }

    /// Returns `op` without the effects of excluded transactions, or `None` for a read that must be
    /// dropped.
    fn kept(&self, script: &Script, reader: u32, key: Key, act: &Act) -> Option<Act> {
        let Some(seen) = script.seen(act) else { return Some(act.clone()) };
        if let Some(left) = self.seen_alone(script, reader, key, &seen) {
            return Some(if act.changes() { act.clone() } else { Act::Read(left) });
        }
        // Keep an increment, but drop its result.
        let mut act = act.clone();
        act.forget_result();
        act.changes().then_some(act)
    }

    fn seen_alone(&self, script: &Script, reader: u32, key: Key, seen: &Held) -> Option<Held> {
        if script.is_blurred(self.all, self.level, reader, key) {
            return None;
        }
        let others = self.others.get(&key).map_or(&[][..], Vec::as_slice);
        let mut others = others.iter().filter(|(place, _)| self.may_be_seen(*place, reader, key));
        let may_be_theirs = |act: &Act| match act {
            Act::Write(held) => held == seen,
            Act::Delete => script.deleted == *seen || matches!(seen, Held::List(_)),
            Act::Add(_) => true,
            Act::Append(_) | Act::Read(_) => false,
        };
        if others.any(|(_, act)| may_be_theirs(act)) {
            return None;
        }
        let Held::List(list) = seen else { return Some(seen.clone()) };
        if list.iter().any(|value| self.shared.contains(&(key, *value))) {
            return None;
        }
        let own: Vec<Value> =
            list.iter().filter(|value| !self.foreign.contains(&(key, **value))).copied().collect();
        Some(of_list(&own))
    }

    /// Returns whether `reader` may have observed the write of `other`. Under real-time order, it
    /// cannot observe a later transaction or a write that was overwritten before it began.
    fn may_be_seen(&self, other: u32, reader: u32, key: Key) -> bool {
        let [one, reader] = [other, reader].map(|place| &self.all.transactions[place as usize]);
        let Level { isolation, order } = self.level;
        if order != Order::RealTime || isolation < Isolation::ReadCommitted {
            return true;
        }
        let error_ns = self.all.clock_error_ns;
        if one.invoked_ns > reader.returned_ns.saturating_add(error_ns) {
            return false;
        }
        if isolation < Isolation::ReadAtomic || one.outcome != Outcome::Ok {
            return true;
        }
        let ended_ns = one.returned_ns.saturating_add(error_ns);
        let writers = self.ended.get(&key).into_iter().flatten();
        !writers
            .filter(|[replaced_ns, _]| *replaced_ns < reader.invoked_ns)
            .any(|[_, invoked_ns]| ended_ns < *invoked_ns)
    }
}

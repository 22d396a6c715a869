//! Rewrites a history so that every write has a distinct value, which then identifies the write
//! that a read observed.
//!
//! A read with several candidate writers is *ambiguous*. It is left out, and
//! [`decide`](super::decide) searches for its source. A list that gets deleted becomes a register
//! whose values are whole lists, and an append to it becomes a read followed by a write.

use rustc_hash::FxHashMap;

use super::kinds::{Kind, Kinds, begins_with_elements};
use super::script::{Act, Held, Script, Words, may_have_happened};
use super::sources::{Source, Sources, Write};
use crate::transactions::data::{Builder, Ended, Key, Outcome, Seen, Transactions, Value};
use crate::transactions::effort::Effort;
use crate::transactions::facts::{Facts, LOOSE};
use crate::transactions::level::{Isolation, Level, Order};

/// A read that may have observed any of several writes.
pub(super) struct OpenRead {
    pub(super) reader: u32,
    pub(super) key: Key,
    /// Number of micro-operations in the rewritten history that precede the read.
    pub(super) step: usize,
    /// Id of the observed state.
    pub(super) seen: u32,
    /// The candidate sources, most likely first.
    pub(super) sources: Vec<Source>,
    /// Whether `sources` was truncated.
    pub(super) has_more: bool,
}

/// A history rewritten so that every write has a distinct value, and its ambiguous reads.
pub(super) struct Versions {
    pub(super) all: Transactions,
    pub(super) open: Vec<OpenRead>,
    /// Whether the rewrite lost no constraint. If it did, only violations carry over to the
    /// original.
    pub(super) is_whole: bool,
    /// The id of the state that each write produced.
    left: FxHashMap<Value, u32>,
    /// The id of each key's initial state.
    first: Vec<u32>,
    /// Marks indeterminate transactions that are treated as committed because a read may have
    /// observed them.
    is_unsure: Vec<bool>,
}

/// The properties of a level that affect the rewrite. Levels that agree on them share one rewritten
/// history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Matters {
    sees_undone: bool,
    is_in_time: bool,
    follows: bool,
    /// The whole level, which matters only if there are unsupported operations.
    level: Option<Level>,
}

impl Matters {
    pub(super) fn of(script: &Script, level: Level) -> Matters {
        let Level { isolation, order } = level;
        let deletes = || script.transactions.iter().flatten().any(|(_, act)| *act == Act::Delete);
        Matters {
            sees_undone: isolation == Isolation::ReadUncommitted,
            is_in_time: order == Order::RealTime && isolation >= Isolation::ReadAtomic,
            follows: isolation >= Isolation::SnapshotIsolation && deletes(),
            level: (!script.unjudged.is_empty()).then_some(level),
        }
    }
}

/// The id of an initial state that no transaction writes.
const ONLY_FIRST: u32 = u32::MAX - 1;

impl Versions {
    /// Rewrites `original` for `level`, or returns `None` if the budget runs out. Ambiguous reads
    /// are omitted, so a violation in the result holds whichever writes they observed.
    /// Indeterminate writers count as committed, and can be ordered last if no read observed them.
    pub(super) fn of(
        whole: &Transactions,
        script: &Script,
        level: Level,
        effort: &mut Effort<'_>,
    ) -> Option<Versions> {
        let kinds = Kinds::of(whole, script, level.isolation);
        let is_filled = begins_with_elements(whole, script);
        let mut builder = Builder::with_names_of(whole);
        if !is_filled {
            // The initial register values come from `ops`, not from inference.
            builder.begins_empty();
        }
        // These levels forbid concurrent writers of a key, so an appender has seen the current
        // list.
        let follows = level.isolation >= Isolation::SnapshotIsolation;
        let mut making = Making {
            whole,
            script,
            builder,
            sources: Sources::default(),
            unwritten: FxHashMap::default(),
            own: Vec::with_capacity(whole.len()),
            made: Versions {
                all: Transactions::default(),
                open: Vec::new(),
                is_whole: !kinds.has(Kind::Other)
                    && script.unjudged.is_empty()
                    && (follows || !kinds.has(Kind::Deleted)),
                left: FxHashMap::default(),
                first: Vec::new(),
                is_unsure: vec![false; whole.len()],
            },
            kinds,
            level,
            follows,
            is_filled,
        };
        making.find_writes(effort)?;
        for place in 0..whole.len() as u32 {
            effort.spend(1)?;
            making.transaction(place);
        }
        let at_first = |key| making.sources.number(key, &script.first(key)).unwrap_or(ONLY_FIRST);
        making.made.first = (0..whole.n_keys() as u32).map(|key| at_first(Key(key))).collect();
        let Making { builder, mut made, .. } = making;
        made.all = builder.finish().ok()?;
        made.all.sessions.clone_from(&whole.sessions);
        Some(made)
    }

    /// Returns the id of the state that `write` produced.
    pub(super) fn left_by(&self, write: Value) -> u32 {
        self.left.get(&write).copied().unwrap_or(u32::MAX)
    }

    /// Returns the id of the initial state of `key`.
    pub(super) fn at_first(&self, key: Key) -> u32 {
        self.first[key.0 as usize]
    }

    /// Returns an empty literal list for each transaction that may be omitted, and `None` for the
    /// rest. A transaction may be omitted if it is indeterminate and no unambiguous read observed
    /// it.
    pub(super) fn may_be_missing(&self, facts: &Facts<'_>) -> Vec<Option<Vec<u32>>> {
        let mut missing: Vec<Option<Vec<u32>>> =
            self.is_unsure.iter().map(|is_unsure| is_unsure.then(Vec::new)).collect();
        let seen = facts.reads.iter().filter_map(|read| facts.writer(read.version));
        let placed = facts.versions.iter().filter(|version| version.place != LOOSE);
        for writer in seen.chain(placed.map(|version| version.transaction)) {
            missing[writer as usize] = None;
        }
        missing
    }
}

struct Making<'m> {
    whole: &'m Transactions,
    script: &'m Script,
    kinds: Kinds,
    level: Level,
    follows: bool,
    /// Whether lists may have had elements before the first transaction.
    is_filled: bool,
    builder: Builder,
    sources: Sources,
    /// Placeholder values for states that were read but never written.
    unwritten: FxHashMap<(Key, Held), Value>,
    /// The writes of each transaction, in program order.
    own: Vec<Vec<(Key, Value)>>,
    made: Versions,
}

impl Making<'_> {
    fn is_register(&self, key: Key) -> bool {
        matches!(self.kinds.of_key(key), Kind::Register | Kind::Deleted)
    }

    fn new_value(&mut self, held: &Held) -> Value {
        let text = Words { all: self.whole, script: self.script }.held(held);
        self.builder.another_value(&text)
    }

    fn find_writes(&mut self, effort: &mut Effort<'_>) -> Option<()> {
        let script = self.script;
        for transaction in 0..self.whole.len() as u32 {
            effort.spend(1)?;
            let mut own: Vec<(Key, Held, Value)> = Vec::new();
            for (key, act) in script.steps(transaction).iter().filter(|(_, act)| act.changes()) {
                if !self.is_register(*key) {
                    continue;
                }
                let before = own.iter().rev().find(|(other, ..)| other == key);
                let before = before.map(|(_, held, _)| held.clone()).or_else(|| match act {
                    Act::Append(value) => self.kinds.before(*key, *value),
                    _ => Some(Held::Nothing),
                });
                // The exact contents of a list that no read observed are irrelevant.
                let held = before.and_then(|before| script.after(&before, act));
                let held = held.unwrap_or_else(|| Held::List([Value::UNSEEN].into()));
                let value = self.new_value(&held);
                own.push((*key, held, value));
            }
            for (place, (key, held, value)) in own.iter().enumerate() {
                let is_last = own[place + 1..].iter().all(|(other, ..)| other != key);
                let write = Write { transaction, value: *value, is_last };
                let seen = self.sources.add(self.whole, *key, held, write);
                self.made.left.insert(*value, seen);
            }
            self.own.push(own.into_iter().map(|(key, _, value)| (key, value)).collect());
        }
        self.sources.finish();
        Some(())
    }

    fn transaction(&mut self, place: u32) {
        let (script, steps) = (self.script, self.script.steps(place));
        let mut missed: Vec<Key> = Vec::new();
        let mut followed = false;
        let is_follower = self.follows && may_have_happened(self.whole, place);
        for (number, (key, act)) in steps.iter().enumerate() {
            match (self.kinds.of_key(*key), act) {
                (Kind::Other, _) => {}
                (Kind::List, Act::Read(_))
                    if script.is_blurred(self.whole, self.level, place, *key) => {}
                (Kind::List, Act::Append(value)) => self.builder.append(*key, *value),
                (Kind::List, Act::Read(Held::List(list))) => {
                    self.builder.read(*key, Seen::List(list));
                }
                (Kind::List, _) => self.builder.read(*key, Seen::Nothing),
                (_, act) => {
                    let own = || {
                        let before = steps[..number].iter().filter(|(other, _)| other == key);
                        before.map(|(_, act)| act).filter(|act| act.changes())
                    };
                    let seen = match act {
                        Act::Read(seen) => outside(script, own(), seen),
                        Act::Append(value) if is_follower && own().next().is_none() => {
                            let Some(before) = self.kinds.before(*key, *value) else { continue };
                            followed = true;
                            Outside::Saw(before)
                        }
                        _ => continue,
                    };
                    match seen {
                        Outside::Saw(held) => self.read(place, *key, held),
                        Outside::Own => {}
                        // The unsupported operation may lie between the write and the read.
                        Outside::Missed if script.touches(place, *key) => {}
                        // At read uncommitted, it only matters whether some transaction wrote the
                        // value.
                        Outside::Missed if self.level.isolation == Isolation::ReadUncommitted => {
                            self.read(place, *key, script.seen(act).unwrap_or_default());
                        }
                        Outside::Missed => missed.push(*key),
                    }
                }
            }
        }
        let own = std::mem::take(&mut self.own[place as usize]);
        let may_be_seen = !own.is_empty();
        for (key, value) in own {
            self.builder.write(key, value);
        }
        for key in missed {
            let value = self.builder.another_value("another value");
            self.builder.read(key, Seen::Value(value));
        }
        let is_unsure = may_be_seen && !followed;
        let is_unknown = self.whole.transactions[place as usize].outcome == Outcome::Unknown;
        self.made.is_unsure[place as usize] = is_unsure && is_unknown;
        self.end(place, followed || is_unsure);
    }

    fn end(&mut self, place: u32, has_happened: bool) {
        let one = self.whole.transactions[place as usize];
        let mut ended = Ended {
            process: one.process,
            invoked_ns: one.invoked_ns,
            returned_ns: one.returned_ns,
            lines: one.lines,
            outcome: one.outcome,
        };
        if has_happened && one.outcome == Outcome::Unknown {
            // The transaction may have committed at any time after its invocation.
            (ended.outcome, ended.returned_ns) = (Outcome::Ok, u64::MAX);
        }
        self.builder.end(ended);
    }

    /// Adds a read of another transaction's write, or records it as ambiguous.
    fn read(&mut self, reader: u32, key: Key, held: Held) {
        if self.script.is_blurred(self.whole, self.level, reader, key) {
            return;
        }
        let found = self.sources.of_read(self.whole, self.script, self.level, (reader, key, &held));
        let (sources, has_more) = found;
        if sources.is_empty() && has_more {
            self.made.is_whole = false;
            return;
        }
        let is_open = sources.len() > 1 || has_more;
        let source = sources.first().copied();
        if is_open {
            let seen = self.sources.number(key, &held).unwrap_or(ONLY_FIRST);
            let step = self.builder.n_steps();
            self.made.open.push(OpenRead { reader, key, step, seen, sources, has_more });
        }
        let seen = match source {
            _ if is_open => return,
            Some(Source { value: Some(value), .. }) => Seen::Value(value),
            Some(Source { value: None, .. }) => Seen::Nothing,
            None => Seen::Value(match self.unwritten.get(&(key, held.clone())) {
                Some(value) => *value,
                None => {
                    let value = self.new_value(&held);
                    self.unwritten.insert((key, held), value);
                    value
                }
            }),
        };
        if source.is_none() && self.is_filled {
            // Only lists may have had initial contents beyond those in `ops`.
            self.builder.read(key, Seen::Nothing);
        }
        self.builder.read(key, seen);
    }
}

/// What a read reveals about other transactions, after discounting its own transaction's writes.
enum Outside {
    /// Other transactions had left this state.
    Saw(Held),
    /// The read observed its own transaction's write and reveals nothing about others.
    Own,
    /// The read missed its own transaction's write.
    Missed,
}

/// Classifies a read of `observed`, given the transaction's earlier updates `own` to the same key.
fn outside<'a>(script: &Script, own: impl Iterator<Item = &'a Act>, seen: &Held) -> Outside {
    let own: Vec<&Act> = own.collect();
    if own.iter().any(|act| !matches!(act, Act::Append(_))) {
        let held = own.iter().try_fold(Held::Nothing, |held, act| script.after(&held, act));
        return if held.as_ref() == Some(seen) { Outside::Own } else { Outside::Missed };
    }
    let appended: Vec<Value> = own
        .iter()
        .filter_map(|act| if let Act::Append(value) = act { Some(*value) } else { None })
        .collect();
    let list: &[Value] = if let Held::List(list) = seen { list } else { &[] };
    match list.strip_suffix(&appended[..]) {
        _ if appended.is_empty() => Outside::Saw(seen.clone()),
        Some(others) => Outside::Saw(super::script::of_list(others)),
        None => Outside::Missed,
    }
}

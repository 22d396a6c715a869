//! The same history with a value of its own for each write, so that a value says whose write was
//! read.
//!
//! Where several transactions may have left what a read saw, the read is open: it is left out, and
//! [`decide`](super::decide) looks for its source. A list that is deleted becomes a
//! register, whose values are whole lists; who appended to it followed another write.

use rustc_hash::FxHashMap;

use super::kinds::{Kind, Kinds, begins_with_elements};
use super::script::{Act, Held, Script, Words, may_have_happened};
use super::sources::{Source, Sources, Write};
use crate::transactions::data::{Builder, Ended, Key, Outcome, Seen, Transactions, Value};
use crate::transactions::effort::Effort;
use crate::transactions::facts::{Facts, LOOSE};
use crate::transactions::level::{Isolation, Level, Order};

/// A read that several transactions may have left.
pub(super) struct OpenRead {
    pub(super) reader: u32,
    pub(super) key: Key,
    /// The number of steps before it.
    pub(super) step: usize,
    /// Stands for what it saw.
    pub(super) seen: u32,
    /// The likeliest first.
    pub(super) sources: Vec<Source>,
    /// Whether there are more than these.
    pub(super) has_more: bool,
}

/// A history with a value of its own for each write.
pub(super) struct Versions {
    pub(super) all: Transactions,
    pub(super) open: Vec<OpenRead>,
    /// Whether what is said of the level holds for the whole history, not only what breaks it.
    pub(super) is_whole: bool,
    /// What each write left, as a number that stands for it.
    left: FxHashMap<Value, u32>,
    /// The same for what each key held at first.
    first: Vec<u32>,
    /// Transactions of unknown outcome that count as happened, since somebody may have seen them.
    is_unsure: Vec<bool>,
}

/// What of a level matters here: levels that agree in it have the same versions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Matters {
    sees_undone: bool,
    is_in_time: bool,
    follows: bool,
    /// Steps that nobody knows matter by the whole level.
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

/// Stands for what a key held at first where nobody wrote it.
const ONLY_FIRST: u32 = u32::MAX - 1;

impl Versions {
    /// What matters for this level. The transactions lack the reads that are open, so that what is
    /// wrong with them is wrong whatever those saw. What may have happened did, at the very end if
    /// nobody saw it. `None` if the effort ended first.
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
            // What registers hold at first is said by the script.
            builder.begins_empty();
        }
        // Only one transaction at a time may write a key there, so who appends has seen the list.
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

    /// What a write left, as a number that stands for it.
    pub(super) fn left_by(&self, write: Value) -> u32 {
        self.left.get(&write).copied().unwrap_or(u32::MAX)
    }

    /// The same for what a key held at first.
    pub(super) fn at_first(&self, key: Key) -> u32 {
        self.first[key.0 as usize]
    }

    /// A list for each transaction that may be missing: nobody knows its outcome, and no certain
    /// read saw it.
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
    /// Whether lists may have held elements before the first transaction.
    is_filled: bool,
    builder: Builder,
    sources: Sources,
    /// Stands for what nobody wrote.
    unwritten: FxHashMap<(Key, Held), Value>,
    /// The writes of each transaction, in order.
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
                // A list that nobody saw matters to nobody.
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
                        // The unknown step may stand between the two.
                        Outside::Missed if script.touches(place, *key) => {}
                        // There it only matters whether somebody wrote it.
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
            // At any time after its begin.
            (ended.outcome, ended.returned_ns) = (Outcome::Ok, u64::MAX);
        }
        self.builder.end(ended);
    }

    /// A read of what others left.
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
            // Only lists may have begun with more than the script says.
            self.builder.read(key, Seen::Nothing);
        }
        self.builder.read(key, seen);
    }
}

/// What a read says of other transactions.
enum Outside {
    /// They had left this.
    Saw(Held),
    /// Nothing, since it saw what its own transaction had written.
    Own,
    /// It missed what its own transaction had written.
    Missed,
}

/// `own` is what the transaction had done to the key before.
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

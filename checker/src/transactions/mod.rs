//! Transactions: which isolation levels a history has, all of them in one pass.
//!
//! ```
//! use squall_checker::transactions::{Levels, Options, scan};
//!
//! // Two clients read the same list and both append to it.
//! let lines = r#"{"time":1,"process":0,"type":"invoke","f":"txn","value":[["r","x",null],["append","x",1]]}
//! {"time":2,"process":1,"type":"invoke","f":"txn","value":[["r","x",null],["append","x",2]]}
//! {"time":3,"process":0,"type":"ok","f":"txn","value":[["r","x",[]],["append","x",1]]}
//! {"time":4,"process":1,"type":"ok","f":"txn","value":[["r","x",[]],["append","x",2]]}"#;
//! let all = scan(lines.as_bytes(), true).unwrap().expect("transactions").unwrap();
//! let levels = Levels::of(&all, &Options::default()).unwrap();
//! assert_eq!(levels.holds("prefix".parse().unwrap()), Some(true));
//! assert_eq!(levels.holds("snapshot-isolation".parse().unwrap()), Some(false));
//! assert_eq!(levels.violations[0].anomaly, "lost update");
//! ```
//!
//! The way from the lines to the answer:
//!
//! ```text
//! lines ─ scan, from_history ─► data ─ facts ─► edges ─► search ─► levels ─► witness ─► words
//! ```
//!
//! [`data`] keeps names as numbers and lists as lengths. `facts` says which write each read saw,
//! and what is known of the order of writes. `edges` turns a level into points that must come one
//! after the other. A list shows its order, so a circle decides; where the order is open, `search`
//! looks for one. `witness` leaves out transactions while the level stays broken, and
//! `open::definition` tries all orders of what is left.
//!
//! Where values return, or steps are more than reads, writes and appends, `open` makes such a
//! history of it first.

mod circle;
pub mod data;
mod edges;
mod effort;
mod elements;
mod facts;
mod fault;
mod forced;
mod from_history;
mod from_operations;
mod graph;
mod interned;
pub mod level;
mod levels;
mod lines;
pub mod online;
mod open;
mod orders;
mod part;
mod proof;
mod readings;
mod retried;
mod ruling;
mod scan;
mod search;
mod sentences;
mod start;
#[cfg(test)]
mod tests;
mod times;
mod visible;
mod whole;
mod witness;
mod words;
mod writers;

use rustc_hash::FxHashMap;

use self::data::Outcome;
pub(crate) use self::data::Transactions;
use self::facts::Facts;
pub use self::from_history::of_history;
pub use self::from_operations::{FromOperations, NotTransactions, all_of, of_operations};
pub use self::level::{Isolation, Level, Order};
use self::levels::Answers;
use self::open::Opened;
use self::open::script::Script;
pub use self::proof::{LevelProof, NotProved};
pub(crate) use self::readings::{OtherSpelling, Times};
pub(crate) use self::scan::{Aside, Scan};
pub use self::scan::{Scanned, scan, scan_lines};
pub use self::words::{Shown, Violation};
use crate::sorting::LightSort as _;

/// Maximum number of keys to report as the cause of an undecided level.
const OPEN_KEYS_SHOWN: usize = 5;

/// The explanation for levels left undecided because the caller cancelled the check.
const STOPPED: &str = "the check was stopped before it finished";

/// Limits on the work that an isolation check may do.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Options<'a> {
    /// Maximum number of edges to visit per level when the version order is unknown.
    pub steps: u64,
    /// Polled periodically. Once it returns true, all levels not yet decided are unknown.
    pub stop: Option<&'a (dyn Fn() -> bool + Sync)>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Options { steps: 300_000_000, stop: None }
    }
}

impl std::fmt::Debug for Options<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = f.debug_struct("Options");
        shown.field("steps", &self.steps).field("stop", &self.stop.is_some()).finish()
    }
}

impl<'a> Options<'a> {
    /// Sets the maximum number of edges to visit per level.
    pub fn with_steps(self, steps: u64) -> Options<'a> {
        Options { steps, ..self }
    }

    /// Sets or clears the cancellation callback.
    pub fn with_stop(self, stop: Option<&'a (dyn Fn() -> bool + Sync)>) -> Options<'a> {
        Options { stop, ..self }
    }
}

/// A read could have observed several writes. [`IsolationReport::check`] never returns this error:
/// it searches the candidate writers, or leaves the level undecided.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "two transactions wrote {value} to `{key}`, so the checker cannot determine which write a \
     read observed"
)]
pub struct Ambiguous {
    key: String,
    value: String,
}

/// A value that the store may have held before the first transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Before {
    /// The key that was read.
    pub key: String,
    /// The value that was read although no transaction had written it.
    pub value: String,
    /// Whether the value is an element of a list.
    pub in_list: bool,
    /// Whether the value is the initial value of a counter.
    pub counts: bool,
}

/// The isolation levels that a history satisfies, violates or leaves undecided.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Levels {
    /// The strongest levels that are known to hold.
    pub strongest: Vec<Level>,
    /// A violation for each of the weakest violated levels.
    pub violations: Vec<Violation>,
    /// The levels that could not be decided within the budget.
    pub undecided: Vec<Level>,
    /// Up to five keys with an unknown version order, if a level is undecided.
    pub open_keys: Vec<String>,
    /// Why levels are undecided and what would decide them, one sentence per reason.
    pub open_because: Vec<String>,
    /// A value that was read before any transaction wrote it. The results assume that the store
    /// held it initially.
    pub before: Option<Before>,
    /// Number of reads in successful transactions. If there are none, the check is vacuous.
    pub n_reads: usize,
    /// Number of transactions by outcome: ok, failed, unknown.
    pub outcomes: [u64; 3],
    /// The level that the store claims to guarantee, if one was given.
    pub promised: Option<Level>,
    /// The level that the workload is designed to test, if its shape reveals that: Jepsen's
    /// `long-fork` tests prefix consistency.
    pub asked: Option<Level>,
    answers: Answers,
    /// The results for an initially empty store, if the initial value is only an assumption.
    without_before: Option<Answers>,
    /// Whether some transaction read all keys at once.
    reads_all_keys: bool,
    /// Whether each transaction is considered committed.
    happened: Vec<bool>,
    /// Whether a read may have several candidate writers, so that only some orders can be replayed.
    has_open_reads: bool,
    /// Whether the file has invocation and completion times for every transaction.
    pub(crate) has_real_time: bool,
}

impl Levels {
    /// Checks the history against every isolation level.
    ///
    /// # Errors
    /// Never returns an error.
    pub fn of(all: &Transactions, options: &Options<'_>) -> Result<Levels, Ambiguous> {
        Ok(Levels::all_of(all, options))
    }

    pub(crate) fn all_of(all: &Transactions, options: &Options<'_>) -> Levels {
        let mut levels = Levels::judged(all, options);
        if levels.holds(Level::STRICT_SERIALIZABLE) != Some(true)
            && let Some(found) = all.with_found_numbers()
        {
            levels = levels.or(Levels::judged(&found, options));
        }
        if !levels.undecided.is_empty() && options.stop.is_some_and(|stop| stop()) {
            levels.open_because.insert(0, STOPPED.to_owned());
        }
        levels
    }

    fn judged(all: &Transactions, options: &Options<'_>) -> Levels {
        let is_usual = all.script.is_none() && !all.writes_null();
        if is_usual && let Ok(mut facts) = Facts::of(all) {
            facts.stop = options.stop;
            let may_begin_with_values = !all.begins_empty && open::reads_too_early(&facts);
            let levels = Levels::of_facts(facts, options);
            if !may_begin_with_values || levels.holds(Level::STRICT_SERIALIZABLE) == Some(true) {
                return levels;
            }
            if is_stopped(options) {
                return levels.without_accusations();
            }
            let has_begun_empty = open::first_values(all, &Script::of(all)).values.is_empty();
            return if has_begun_empty {
                levels
            } else {
                Levels::of_script(all, options, Some(levels.answers.of_those(&levels.happened)))
            };
        }
        Levels::of_script(all, options, None)
    }

    /// Checks a history in which every written value is unique.
    fn of_facts(facts: Facts<'_>, options: &Options<'_>) -> Levels {
        let all = facts.all;
        let answers = Answers::of(&facts, options.steps);
        let violations = answers.weakest_broken().into_iter().filter_map(|(level, breach)| {
            Violation::of(all, level, &witness::witness(&facts, level, breach)?)
        });
        let open_keys = || {
            let points = edges::Points::of(&facts, Level::STRICT_SERIALIZABLE);
            let keys = points.open_keys().take(OPEN_KEYS_SHOWN);
            keys.map(|key| all.key_name(key).trim_matches('"').to_owned()).collect()
        };
        let violations = violations.collect();
        let undecided = answers.undecided();
        let is_undecided = !undecided.is_empty();
        let is_uncommitted = |level: &Level| level.isolation == Isolation::ReadUncommitted;
        let open_because = undecided.iter().any(is_uncommitted).then(|| retried::OPEN.to_owned());
        Levels {
            open_because: open_because.into_iter().collect(),
            open_keys: if is_undecided { open_keys() } else { Vec::new() },
            before: facts.before.map(|before| Before {
                key: all.key_name(before.key).trim_matches('"').to_owned(),
                value: all.value_text(before.value),
                in_list: !all.lists[before.key.0 as usize].is_empty(),
                counts: false,
            }),
            n_reads: n_reads(all),
            asked: asks_for_forks(all)
                .then_some(Level { isolation: Isolation::Prefix, order: Order::Free }),
            ..Levels::with(all, answers, violations, facts.committed)
        }
    }

    /// Checks a history with ambiguous reads or extended operations. `basic_results` are the
    /// results if registers start empty or with a value that no transaction wrote.
    fn of_script(all: &Transactions, options: &Options<'_>, usual: Option<Answers>) -> Levels {
        let of_steps = all.script.is_none().then(|| Script::of(all));
        let Some(script) = all.script.as_deref().or(of_steps.as_ref()) else {
            return Levels::with(all, Answers::default(), Vec::new(), Vec::new());
        };
        let judged = open::judge(all, script, options);
        let n_reads = script.n_reads(all);
        let happened = vec![true; all.len()];
        let name = |key: &data::Key| all.key_name(*key).trim_matches('"').to_owned();
        // Any level that holds relies on this element having been in the list initially.
        let element = open::first_unappended(all, script).map(|(key, value)| Before {
            key: name(&key),
            value: all.value_text(value),
            in_list: true,
            counts: false,
        });
        let levels = |judged: Opened| Levels {
            before: element.clone(),
            open_keys: judged.keys.iter().take(OPEN_KEYS_SHOWN).map(name).collect(),
            open_because: judged.because,
            reads_all_keys: script.reads_all_keys,
            has_open_reads: true,
            n_reads,
            ..Levels::with(all, judged.answers, judged.violations, happened.clone())
        };
        let is_open =
            !all.begins_empty && judged.answers.holds(Level::STRICT_SERIALIZABLE) != Some(true);
        if is_open && is_stopped(options) {
            return levels(judged).without_accusations();
        }
        let starts = if is_open { open::first_values(all, script) } else { Default::default() };
        let before = starts.values.first().and_then(|first| script.first_of(all, first));
        let Some((key, value, counts)) = before else { return levels(judged) };
        let begun =
            |first: &_| open::judge(all, &script.beginning_with(FxHashMap::clone(first)), options);
        let mut with_first = begun(&starts.values[0]);
        let others: Vec<Opened> = starts.values[1..].iter().map(begun).collect();
        let mut readings: Vec<Answers> = others.iter().map(|other| other.answers.clone()).collect();
        readings.extend(usual);
        if !starts.is_whole {
            readings.push(Answers::default());
        }
        if !readings.is_empty() {
            readings.push(with_first.answers);
            with_first.answers = Answers::of_any(&readings);
            let broken = with_first.answers.weakest_broken();
            let broken: Vec<Level> = broken.into_iter().map(|(level, _)| level).collect();
            let mut violations = vec![with_first.violations];
            violations.extend(others.into_iter().map(|other| other.violations));
            with_first.violations = words::of_levels(&violations, &broken);
        }
        Levels {
            before: element.clone().or(Some(Before { key, value, in_list: false, counts })),
            without_before: element.is_none().then_some(judged.answers),
            ..levels(with_first)
        }
    }

    /// Merges the reports for the two interpretations of increments: all return the new value, or
    /// all return the old one.
    fn or(self, other: Levels) -> Levels {
        let n_holding = |levels: &Levels| {
            Level::all().filter(|level| levels.holds(*level) == Some(true)).count()
        };
        let (better, worse) =
            if n_holding(&other) > n_holding(&self) { (other, self) } else { (self, other) };
        let answers = Answers::of_any(&[better.answers.clone(), worse.answers]);
        let broken: Vec<Level> = answers.weakest_broken().iter().map(|(level, _)| *level).collect();
        let mut violations = Vec::new();
        for level in broken {
            let Some(violation) = better.violation_of(level) else { continue };
            let mut violation = Violation { level, ..violation.clone() };
            // The proof must refute both interpretations.
            let others = worse.violations.iter().find(|violation| level.implies(violation.level));
            violation
                .transactions
                .extend(others.iter().flat_map(|other| other.transactions.clone()));
            violation.transactions.light_sort_by_key(|shown| shown.place);
            violation.transactions.dedup_by_key(|shown| shown.place);
            violations.push(violation);
        }
        let (strongest, undecided) = (answers.strongest(), answers.undecided());
        Levels { answers, strongest, undecided, violations, ..better }
    }

    /// Marks violated levels as undecided, for when no time is left to try other initial states.
    fn without_accusations(self) -> Levels {
        let answers = Answers::of_any(&[self.answers, Answers::default()]);
        let (strongest, undecided) = (answers.strongest(), answers.undecided());
        Levels { answers, strongest, undecided, violations: Vec::new(), ..self }
    }

    fn with(
        all: &Transactions,
        answers: Answers,
        violations: Vec<Violation>,
        happened: Vec<bool>,
    ) -> Levels {
        Levels {
            strongest: answers.strongest(),
            violations,
            undecided: answers.undecided(),
            open_keys: Vec::new(),
            open_because: Vec::new(),
            before: None,
            n_reads: 0,
            outcomes: [Outcome::Ok, Outcome::Fail, Outcome::Unknown].map(|outcome| {
                all.transactions.iter().filter(|one| one.outcome == outcome).count() as u64
            }),
            promised: None,
            asked: None,
            answers,
            without_before: None,
            reads_all_keys: false,
            happened,
            has_open_reads: false,
            has_real_time: true,
        }
    }

    /// Returns whether `level` holds, or `None` if it is undecided.
    pub fn holds(&self, level: Level) -> Option<bool> {
        let held = self.answers.holds(level);
        // Repeatable read allows phantoms in a read of all rows; otherwise it equals serializable.
        let is_for_rows = self.reads_all_keys && level.isolation == Isolation::RepeatableRead;
        held.filter(|held| *held || !is_for_rows)
    }

    /// Returns the assumed initial value, if the result for `level` depends on it.
    pub fn before_matters(&self, level: Level) -> Option<&Before> {
        let without = self.without_before.as_ref().map(|answers| answers.holds(level));
        self.before.as_ref().filter(|_| without != Some(self.answers.holds(level)))
    }

    /// Returns the violation of the claimed or tested level or, without such a level, the first
    /// one.
    pub fn decisive(&self) -> Option<&Violation> {
        match self.promised.or(self.asked) {
            Some(level) => self.violation_of(level),
            None => self.violations.first(),
        }
    }

    /// Returns a violation of `level` or of a weaker level.
    pub fn violation_of(&self, level: Level) -> Option<&Violation> {
        self.violations.iter().find(|violation| level.implies(violation.level))
    }
}

/// Returns whether the caller has cancelled the check.
fn is_stopped(options: &Options<'_>) -> bool {
    options.stop.is_some_and(|stop| stop())
}

/// Verifies a proof by replaying it. Returns the proof's level and whether that level holds.
///
/// # Errors
/// Fails if the proof is not valid for this history.
pub fn replay(all: &Transactions, proof: &LevelProof) -> Result<(Level, bool), NotProved> {
    let as_new = replay_one(all, proof);
    match (all.with_found_numbers(), proof) {
        (None, _) => as_new,
        (Some(found), LevelProof::Holds { .. }) => as_new.or_else(|_| replay_one(&found, proof)),
        (Some(found), LevelProof::Broken { .. }) => as_new.and_then(|_| replay_one(&found, proof)),
    }
}

/// Verifies a proof under one interpretation of what increments return.
fn replay_one(all: &Transactions, proof: &LevelProof) -> Result<(Level, bool), NotProved> {
    let is_usual = all.script.is_none() && !all.writes_null();
    let facts = if is_usual { Facts::of(all).ok() } else { None };
    let may_begin_with_values =
        !all.begins_empty && facts.as_ref().is_none_or(open::reads_too_early);
    if facts.is_some() && !may_begin_with_values {
        return proof::replay(all, proof);
    }
    let of_steps = Script::of(all);
    let script = all.script.as_deref().unwrap_or(&of_steps);
    let mut starts = match may_begin_with_values {
        true => open::first_values(all, script).values,
        false => Vec::new(),
    };
    if facts.is_some() {
        // A violation that is independent of the initial values has an ordinary proof.
        let is_proved = match proof {
            LevelProof::Holds { .. } => proof::replay(all, proof),
            LevelProof::Broken { .. } => {
                proof::replay(&open::without_reads_of(all, &starts), proof)
            }
        };
        if is_proved.is_ok() {
            return is_proved;
        }
    }
    if starts.is_empty() {
        starts.push(FxHashMap::default());
    }
    let starts = starts.into_iter().map(|first| open::with_elements(all, script, first));
    let mut scripts: Vec<Script> = starts.map(|first| script.beginning_with(first)).collect();
    let named = |name: &str| name.parse::<Level>().map_err(|error| NotProved(error.to_string()));
    match proof {
        LevelProof::Holds { level, order } => {
            let level = named(level)?;
            scripts.push(script.clone());
            let replayed = |script| open::replay::holds(all, script, level, order);
            let found = scripts.iter().map(replayed).reduce(Result::or).unwrap_or(Ok(()));
            found.map_err(NotProved)?;
            Ok((level, true))
        }
        LevelProof::Broken { level, transactions } => {
            let level = named(level)?;
            scripts.iter().try_for_each(|script| {
                open::replay::broken(all, script, level, transactions).map_err(NotProved)
            })?;
            Ok((level, false))
        }
    }
}

/// Returns whether each transaction writes 1 to one key or only reads, as in Jepsen's `long-fork`.
fn asks_for_forks(all: &Transactions) -> bool {
    let one = data::Value::small(1);
    let mut has = [false; 2];
    let mut fits = |place: u32| match all.steps(place) {
        [only] => {
            has[0] = true;
            matches!(only.step(), data::Step::Write(value) if Some(value) == one)
        }
        steps => {
            has[1] = true;
            let writes = |packed: &data::Packed| {
                matches!(packed.step(), data::Step::Append(_) | data::Step::Write(_))
            };
            !steps.iter().any(writes)
        }
    };
    (0..all.len() as u32).all(&mut fits) && has == [true; 2]
}

fn n_reads(all: &Transactions) -> usize {
    let places = 0..all.len() as u32;
    let ended = places.filter(|&place| all.transactions[place as usize].outcome == Outcome::Ok);
    let is_read = |packed: &&data::Packed| {
        !matches!(packed.step(), data::Step::Append(_) | data::Step::Write(_))
    };
    ended.map(|place| all.steps(place).iter().filter(is_read).count()).sum()
}

//! Guesses the roles of unrecognised fields from their values.
//!
//! The guesses never affect how a file is read. They only fill in the `--fields` option that an
//! error message suggests, and only where exactly one field fits.

use std::collections::{BTreeMap, BTreeSet};

use super::clock::Stamp;
use super::content::looks_like;
use super::given::FieldNames;
use super::layout::Layout;
use super::record::{Record, words};
use super::roles::Role;
use super::words::{Meaning, SEE, Stage};
use crate::history::event::EventType;
use crate::sorting::LightSort as _;

/// Maximum number of distinct values in an event type field.
const STAGES_MAX: usize = 6;

/// Guessed `--fields` items that the user must confirm.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Proposal {
    pub(super) fields: Vec<(Role, String)>,
    /// Pairs of a Squall event type and the file's name for it.
    pub(super) words: Vec<(&'static str, String)>,
}

impl Proposal {
    /// Guesses which of the roles missing from the layout the `unassigned` fields have.
    pub(super) fn of(
        layout: &Layout,
        open: Vec<String>,
        sample: &[Record],
        given: &FieldNames,
    ) -> Proposal {
        let mut found = Finding { layout, sample, given, open, proposal: Proposal::default() };
        found.spans();
        found.stages();
        found.function(Finding::is_named_function);
        found.sides();
        found.value();
        found.function(Finding::is_function);
        found.process();
        found.time();
        found.outcomes();
        found.last_value();
        found.proposal
    }

    /// Returns the field that is proposed for this role.
    pub(super) fn field(&self, role: Role) -> Option<&str> {
        self.fields.iter().find(|(of, _)| *of == role).map(|(_, name)| name.as_str())
    }

    /// Returns the guesses as `OURS=THEIRS` items.
    pub(super) fn items(&self) -> Vec<String> {
        let fields = self.fields.iter().map(|(role, name)| format!("{}={name}", role.word()));
        fields.chain(self.words.iter().map(|(ours, theirs)| format!("{ours}={theirs}"))).collect()
    }
}

struct Finding<'s> {
    layout: &'s Layout,
    sample: &'s [Record],
    given: &'s FieldNames,
    open: Vec<String>,
    proposal: Proposal,
}

impl Finding<'_> {
    fn has(&self, role: Role) -> bool {
        self.layout.has(role) || self.proposal.field(role).is_some()
    }

    fn get<'r>(&self, record: &'r Record, role: Role) -> Option<&'r str> {
        let own = self.layout.get(record, role).filter(|value| *value != "null");
        own.or_else(|| value_of(record, self.proposal.field(role)?))
    }

    /// Proposes a field for `role` if it alone fits, using the field names to break ties.
    fn take(&mut self, role: Role, fits: impl Fn(&Self, &str) -> bool) -> Option<String> {
        let mut fitting: Vec<&String> = self.open.iter().filter(|name| fits(self, name)).collect();
        if fitting.len() > 1 {
            fitting.retain(|name| looks_like(name, role, self.sample));
        }
        let [name] = fitting[..] else { return None };
        let name = name.clone();
        self.open.retain(|open| *open != name);
        self.proposal.fields.push((role, name.clone()));
        Some(name)
    }

    /// Proposes two time fields as invocation and completion, choosing the closest pair.
    fn spans(&mut self) {
        if [Role::Type, Role::Time, Role::Begin, Role::End].into_iter().any(|role| self.has(role)) {
            return;
        }
        let times: Vec<(&String, Vec<i128>)> =
            self.open.iter().filter_map(|name| Some((name, times(name, self.sample)?))).collect();
        let mut pairs: Vec<(i128, [String; 2])> = Vec::new();
        for (begin, began) in times.iter().filter(|(_, began)| began.is_sorted_by(|a, b| a < b)) {
            for (end, ended) in &times {
                if began.iter().zip(ended).all(|(began, ended)| began < ended) {
                    let gap = began.iter().zip(ended).map(|(began, ended)| ended - began).sum();
                    pairs.push((gap, [(*begin).clone(), (*end).clone()]));
                }
            }
        }
        pairs.sort();
        let is_clear = pairs.get(1).is_none_or(|second| second.0 > pairs[0].0);
        if let Some((_, [begin, end])) = pairs.into_iter().next().filter(|_| is_clear) {
            self.open.retain(|name| *name != begin && *name != end);
            self.proposal.fields.extend([(Role::Begin, begin), (Role::End, end)]);
        }
    }

    /// Proposes the event type field and its values, from lines that pair up as invocation and
    /// completion.
    fn stages(&mut self) {
        if [Role::Begin, Role::End].into_iter().any(|role| self.has(role)) {
            return;
        }
        let name = if self.layout.has(Role::Type) {
            let name = self.layout.name(Role::Type).to_owned();
            let first = words_of(&name, self.sample).into_iter().next();
            let is_known = first.is_none_or(|word| self.stage(&word).is_some());
            Some(name).filter(|name| !is_known && self.alike(name).is_some())
        } else {
            // The more fields two lines share, the more likely they belong to the same operation.
            let alike = |name: &String| Some((self.alike(name)?, name.clone()));
            let mut found: Vec<(usize, String)> = self.open.iter().filter_map(alike).collect();
            found.sort();
            let last = found.pop().filter(|(most, _)| found.last().is_none_or(|one| one.0 < *most));
            last.and_then(|(_, name)| self.take(Role::Type, |_, other| other == name))
        };
        let Some(name) = name else { return };
        let words = words_of(&name, self.sample);
        let begin = &words[0];
        if self.stage(begin) != Some(Stage::Begun) {
            self.proposal.words.push(("invoke", begin.clone()));
        }
        let ends: BTreeSet<&String> =
            words.iter().filter(|word| *word != begin && self.stage(word).is_none()).collect();
        if let [end] = ends.into_iter().collect::<Vec<_>>()[..] {
            self.proposal.words.push(("ok", end.clone()));
        }
    }

    /// Pairs the lines, assuming that the first value of field `name` marks invocations and all
    /// others mark completions. Returns how many other fields agree within every pair, or `None` if
    /// pairing fails.
    fn alike(&self, name: &str) -> Option<usize> {
        let words = words_of(name, self.sample);
        let kinds: BTreeSet<&String> = words.iter().collect();
        if words.len() < self.sample.len() || !(2..=STAGES_MAX).contains(&kinds.len()) {
            return None;
        }
        let others: Vec<&String> = self.open.iter().filter(|other| *other != name).collect();
        let alike = |by: Option<&String>| {
            let who = |record: &Record| match by {
                Some(other) => record.get(other).map(str::to_owned),
                None => self.get(record, Role::Process).map(str::to_owned),
            };
            let mut open: BTreeMap<Option<String>, &Record> = BTreeMap::new();
            let mut pairs: Vec<[&Record; 2]> = Vec::new();
            for (record, word) in self.sample.iter().zip(&words) {
                if *word == words[0] {
                    if open.insert(who(record), record).is_some() {
                        return None;
                    }
                } else {
                    pairs.push([open.remove(&who(record))?, record]);
                }
            }
            let is_same = |role: Role| {
                pairs.iter().all(|[begin, end]| {
                    let both = self.get(begin, role).zip(self.get(end, role));
                    both.is_none_or(|(begin, end)| begin == end)
                })
            };
            let is_alike = |other: &&&String| {
                let is_same = |[begin, end]: &[&Record; 2]| {
                    value_of(begin, other).is_some_and(|begin| value_of(end, other) == Some(begin))
                };
                Some(**other) != by && pairs.iter().all(is_same)
            };
            (pairs.len() > 1 && [Role::F, Role::Key].into_iter().all(is_same))
                .then(|| others.iter().filter(is_alike).count())
        };
        let by_others =
            others.iter().filter(|_| !self.has(Role::Process)).map(|other| Some(*other));
        std::iter::once(None).chain(by_others).filter_map(alike).max()
    }

    fn stage(&self, word: &str) -> Option<Stage> {
        self.given.stage(word).or_else(|| Stage::of(word))
    }

    /// Proposes event types for unrecognised outcome values. The most frequent becomes `ok` unless
    /// success is already known; the rest become `info`, which cannot cause a false positive.
    fn outcomes(&mut self) {
        let says_it = |record: &Record| {
            let kind = self.layout.get(record, Role::Type).map(words);
            matches!(kind.and_then(|kind| self.stage(&kind)), Some(Stage::Ended(_)))
        };
        if !self.layout.has(Role::Outcome) || self.sample.iter().any(says_it) {
            return;
        }
        let words = words_of(self.layout.name(Role::Outcome), self.sample);
        let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
        words.iter().for_each(|word| *counts.entry(word).or_default() += 1);
        let is_known =
            counts.keys().any(|word| self.stage(word) == Some(Stage::Ended(EventType::Ok)));
        let mut unknown: Vec<(&String, usize)> =
            counts.into_iter().filter(|(word, _)| self.stage(word).is_none()).collect();
        unknown.light_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        for (place, (word, _)) in unknown.into_iter().enumerate() {
            let ours = if place == 0 && !is_known { "ok" } else { "info" };
            self.proposal.words.push((ours, word.clone()));
        }
    }

    /// Returns whether a record is an invocation. Without a type field, every record is one.
    fn is_begin(&self, record: &Record) -> bool {
        let Some(word) = self.get(record, Role::Type).map(words) else { return true };
        let mut proposed = self.proposal.words.iter();
        proposed.any(|(ours, theirs)| *ours == "invoke" && *theirs == word)
            || self.stage(&word) == Some(Stage::Begun)
    }

    /// Proposes as the value a field that only some invocations have, and that some completions
    /// have.
    fn value(&mut self) {
        let has_value =
            [Role::Value, Role::Argument, Role::Result].into_iter().any(|role| self.has(role));
        if has_value || self.is_bare() {
            return;
        }
        let is_value = |this: &Self, name: &str| {
            let is_given = |wanted: bool| {
                let mut of = this.sample.iter().filter(|record| this.is_begin(record) == wanted);
                let given = of.clone().any(|record| value_of(record, name).is_some());
                given && (!wanted || of.any(|record| value_of(record, name).is_none()))
            };
            is_given(true) && (!this.has(Role::Type) || is_given(false))
        };
        self.take(Role::Value, is_value);
    }

    /// Proposes a field that only writes have as the argument, and one that only reads have as the
    /// result.
    fn sides(&mut self) {
        let roles = [Role::Type, Role::Value, Role::Argument, Role::Result];
        if !self.has(Role::F) || roles.into_iter().any(|role| self.has(role)) || self.is_bare() {
            return;
        }
        let is_of = |this: &Self, name: &str, sees: bool| {
            let mut given = this.sample.iter().filter(|record| value_of(record, name).is_some());
            given.clone().next().is_some()
                && given.all(|record| {
                    let word = this.get(record, Role::F).map(words).unwrap_or_default();
                    matches!(Meaning::of(&word), Meaning::Is(ours) if SEE.contains(&ours) == sees)
                })
        };
        self.take(Role::Argument, |this, name| is_of(this, name, false));
        self.take(Role::Result, |this, name| is_of(this, name, true));
    }

    fn function(&mut self, fits: fn(&Self, &str) -> bool) {
        if !self.has(Role::F) {
            self.take(Role::F, fits);
        }
    }

    /// Returns whether all values of a field are function names that Squall knows.
    fn is_named_function(&self, name: &str) -> bool {
        let words = words_of(name, self.sample);
        let is_known = |word: &String| !matches!(Meaning::of(word), Meaning::Unknown);
        !words.is_empty() && words.iter().all(is_known)
    }

    /// Returns whether this field alone determines if an invocation has a value, as a function
    /// would.
    fn is_function(&self, name: &str) -> bool {
        let mut asks: BTreeMap<String, bool> = BTreeMap::new();
        for record in self.sample.iter().filter(|record| self.is_begin(record)) {
            let Some(word) = value_of(record, name).map(words) else { return false };
            let roles = [Role::Value, Role::Argument];
            let is_asked = roles.into_iter().any(|role| self.get(record, role).is_some());
            if word.parse::<f64>().is_ok() || *asks.entry(word).or_insert(is_asked) != is_asked {
                return false;
            }
        }
        let asks: BTreeSet<bool> = asks.into_values().collect();
        asks.len() == 2
    }

    /// Returns whether no sampled operation takes a value, as with locks.
    fn is_bare(&self) -> bool {
        let is_bare = |record: &Record| {
            let function = self.get(record, Role::F).map(words).unwrap_or_default();
            matches!(Meaning::of(&function), Meaning::Is("acquire" | "release" | "generate"))
        };
        self.sample.iter().all(is_bare)
    }

    /// Proposes the only remaining non-empty field as the value, if operations need one.
    fn last_value(&mut self) {
        let roles = [Role::Value, Role::Argument, Role::Result];
        let has_value = roles.into_iter().any(|role| self.has(role));
        let function = |record: &Record| self.get(record, Role::F).map(words).unwrap_or_default();
        if !has_value && self.sample.iter().any(|record| takes_value(&function(record))) {
            self.take(Role::Value, |this, name| {
                this.sample.iter().any(|record| value_of(record, name).is_some())
            });
        }
    }

    /// Proposes the process field: by its name, or because invocations and completions alternate
    /// for each of its values.
    fn process(&mut self) {
        if self.has(Role::Process) || self.has(Role::Id) {
            return;
        }
        let joins = |this: &Self, name: &str| {
            let mut open = BTreeSet::new();
            let fits = this.sample.iter().all(|record| {
                let Some(value) = value_of(record, name) else { return false };
                if this.is_begin(record) { open.insert(value) } else { open.remove(value) }
            });
            fits && this.has(Role::Type)
        };
        let is_named = |this: &Self, name: &str| looks_like(name, Role::Process, this.sample);
        if self.take(Role::Process, is_named).is_none() {
            self.take(Role::Process, joins);
        }
    }

    /// Proposes as the time a field whose values never decrease and are mostly distinct.
    fn time(&mut self) {
        if [Role::Time, Role::Begin, Role::End].into_iter().any(|role| self.has(role)) {
            return;
        }
        let is_time = |this: &Self, name: &str| {
            times(name, this.sample).is_some_and(|times| {
                times.is_sorted() && times.iter().collect::<BTreeSet<_>>().len() > times.len() / 2
            })
        };
        self.take(Role::Time, is_time);
    }
}

/// Returns whether operations of this function cannot be checked without their argument.
pub(super) fn takes_value(function: &str) -> bool {
    let of = Meaning::of(function);
    matches!(of, Meaning::Is("write" | "put" | "cas" | "append" | "enqueue"))
}

/// Returns a field's value, unless it is missing, null or an empty string.
fn value_of<'r>(record: &'r Record, name: &str) -> Option<&'r str> {
    record.get(name).filter(|value| !matches!(*value, "null" | "\"\""))
}

pub(super) fn words_of(name: &str, sample: &[Record]) -> Vec<String> {
    sample.iter().filter_map(|record| value_of(record, name)).map(words).collect()
}

/// Returns a field's timestamps if the sample has several and all are numbers or all are dates.
fn times(name: &str, sample: &[Record]) -> Option<Vec<i128>> {
    let time = |record: &Record| match Stamp::of(record.get(name)?)? {
        Stamp::Number(time) => Some((false, time)),
        Stamp::Date(time) => Some((true, time)),
        Stamp::Never => None,
    };
    let times: Vec<(bool, i128)> = sample.iter().map(time).collect::<Option<_>>()?;
    let is_one_kind = times.windows(2).all(|two| two[0].0 == two[1].0);
    (times.len() > 1 && is_one_kind).then(|| times.into_iter().map(|(_, time)| time).collect())
}

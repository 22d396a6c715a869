//! Guesses the roles of unrecognised fields from their values.
//!
//! The guesses never affect how a file is read. They only fill in the `--fields` option that an
//! error message suggests, and only where exactly one field fits.

use std::collections::{BTreeMap, BTreeSet};

use squall_history::event::EventType;
use squall_history::sorting::LightSort as _;

use super::clock::RawTimestamp;
use super::content::could_field_have_role;
use super::layout::FieldLayout;
use super::mapping::FieldMapping;
use super::record::{RawRecord, unquote};
use super::roles::FieldRole;
use super::synonyms::{EventPhase, FunctionMeaning, RESULT_FUNCTIONS};
use crate::normalize::is_transaction_control;

/// Maximum number of distinct values in an event type field.
const EVENT_TYPES_MAX: usize = 6;

/// A guessed mapping from a file's field names and event types to Squall's. The user must confirm
/// it by passing it as `--fields`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct MappingProposal {
    pub(super) fields: Vec<(FieldRole, String)>,
    /// Pairs of a Squall event type and the file's name for it.
    pub(super) event_types: Vec<(&'static str, String)>,
    /// The values of the outcome field whose meaning only the user knows.
    pub(super) unknown_statuses: Vec<String>,
}

impl MappingProposal {
    /// Guesses what each of `unrecognised_fields` means (process, time, value and so on) from its
    /// values in `sample`. Meanings that `layout` already assigns to a field are not guessed.
    pub(super) fn from_sample(
        layout: &FieldLayout,
        unrecognised_fields: Vec<String>,
        sample: &[RawRecord],
        mapping: &FieldMapping,
    ) -> MappingProposal {
        let mut guesser = RoleGuesser {
            layout,
            sample,
            mapping,
            unassigned: unrecognised_fields,
            proposal: MappingProposal::default(),
        };
        guesser.guess_begin_and_end();
        guesser.guess_event_types();
        guesser.guess_function_field(RoleGuesser::has_only_known_function_names);
        guesser.guess_argument_and_result();
        guesser.guess_value();
        guesser.guess_function_field(RoleGuesser::looks_like_function_field);
        guesser.guess_process();
        guesser.guess_time();
        guesser.guess_outcomes();
        guesser.guess_value_field_by_elimination();
        guesser.proposal
    }

    /// Returns the field that is proposed for this role.
    pub(super) fn field(&self, role: FieldRole) -> Option<&str> {
        self.fields.iter().find(|(of, _)| *of == role).map(|(_, name)| name.as_str())
    }

    /// Formats each guess as an item of the `--fields` option, such as `process=thread`.
    pub(super) fn to_fields_option_args(&self) -> Vec<String> {
        let fields =
            self.fields.iter().map(|(role, name)| format!("{}={name}", role.option_name()));
        fields
            .chain(
                self.event_types
                    .iter()
                    .map(|(canonical, external)| format!("{canonical}={external}")),
            )
            .collect()
    }
}

struct RoleGuesser<'s> {
    layout: &'s FieldLayout,
    sample: &'s [RawRecord],
    mapping: &'s FieldMapping,
    unassigned: Vec<String>,
    proposal: MappingProposal,
}

impl RoleGuesser<'_> {
    fn has_field_for(&self, role: FieldRole) -> bool {
        self.layout.has_role(role) || self.proposal.field(role).is_some()
    }

    fn value_for_role<'r>(&self, record: &'r RawRecord, role: FieldRole) -> Option<&'r str> {
        let own = self.layout.get(record, role).filter(|value| *value != "null");
        own.or_else(|| non_empty_value(record, self.proposal.field(role)?))
    }

    /// Proposes the unassigned field that satisfies `is_candidate` for `role`, and returns its
    /// name. If several do, their names break the tie. Returns `None` unless exactly one field
    /// remains.
    fn propose_field(
        &mut self,
        role: FieldRole,
        is_candidate: impl Fn(&Self, &str) -> bool,
    ) -> Option<String> {
        let mut fitting: Vec<&String> =
            self.unassigned.iter().filter(|name| is_candidate(self, name)).collect();
        if fitting.len() > 1 {
            fitting.retain(|name| could_field_have_role(name, role, self.sample));
        }
        let [name] = fitting[..] else { return None };
        let name = name.clone();
        self.unassigned.retain(|other| *other != name);
        self.proposal.fields.push((role, name.clone()));
        Some(name)
    }

    /// Guesses which two timestamp fields hold the invocation and completion times. If several
    /// pairs are possible, it picks the pair that gives the shortest operations.
    fn guess_begin_and_end(&mut self) {
        if [FieldRole::Type, FieldRole::Time, FieldRole::Begin, FieldRole::End]
            .into_iter()
            .any(|role| self.has_field_for(role))
        {
            return;
        }
        let times: Vec<(&String, Vec<i128>)> = self
            .unassigned
            .iter()
            .filter(|name| !self.is_row_index(name))
            .filter_map(|name| Some((name, field_timestamps(name, self.sample)?)))
            .collect();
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
            self.unassigned.retain(|name| *name != begin && *name != end);
            self.proposal.fields.extend([(FieldRole::Begin, begin), (FieldRole::End, end)]);
        }
    }

    /// pandas writes its index in a first column, which alone has no name.
    fn is_row_index(&self, name: &str) -> bool {
        name == "1" && self.sample.iter().all(|record| record.get("2").is_none())
    }

    /// Guesses which field tells invocations from completions (Jepsen's `:type`), and what its
    /// values mean. It looks for a field by which the lines pair up.
    fn guess_event_types(&mut self) {
        if [FieldRole::Begin, FieldRole::End].into_iter().any(|role| self.has_field_for(role)) {
            return;
        }
        let name = if self.layout.has_role(FieldRole::Type) {
            let name = self.layout.field_name_for(FieldRole::Type).to_owned();
            let first = field_values(&name, self.sample).into_iter().next();
            let is_known = first.is_none_or(|word| self.parse_event_phase(&word).is_some());
            Some(name).filter(|name| !is_known && self.score_as_event_type_field(name).is_some())
        } else {
            // The more fields two lines share, the more likely they belong to the same operation.
            let alike = |name: &String| Some((self.score_as_event_type_field(name)?, name.clone()));
            let mut found: Vec<(usize, String)> =
                self.unassigned.iter().filter_map(alike).collect();
            found.sort();
            let last = found.pop().filter(|(most, _)| found.last().is_none_or(|one| one.0 < *most));
            last.and_then(|(_, name)| self.propose_field(FieldRole::Type, |_, other| other == name))
        };
        let Some(name) = name else { return };
        let values = field_values(&name, self.sample);
        let begin = &values[0];
        if self.parse_event_phase(begin) != Some(EventPhase::Invoked) {
            self.proposal.event_types.push(("invoke", begin.clone()));
        }
        let ends: BTreeSet<&String> = values
            .iter()
            .filter(|word| *word != begin && self.parse_event_phase(word).is_none())
            .collect();
        if let [end] = ends.into_iter().collect::<Vec<_>>()[..] {
            self.proposal.event_types.push(("ok", end.clone()));
        }
    }

    /// Returns how well field `name` works as Jepsen's `:type`, or `None` if it does not work.
    ///
    /// The value on the first line is assumed to mean "invocation", and any other value
    /// "completion". The lines must then pair up. The score counts the other fields on which the
    /// two lines of every pair agree.
    fn score_as_event_type_field(&self, name: &str) -> Option<usize> {
        let values = field_values(name, self.sample);
        let kinds: BTreeSet<&String> = values.iter().collect();
        // The lines of `lock` and `unlock` pair up too.
        let is_function =
            |word: &&String| matches!(FunctionMeaning::from_name(word), FunctionMeaning::Known(_));
        if values.len() < self.sample.len()
            || !(2..=EVENT_TYPES_MAX).contains(&kinds.len())
            || kinds.iter().all(is_function)
        {
            return None;
        }
        let others: Vec<&String> = self.unassigned.iter().filter(|other| *other != name).collect();
        let alike = |by: Option<&String>| {
            let process = |record: &RawRecord| match by {
                Some(other) => record.get(other).map(str::to_owned),
                None => self.value_for_role(record, FieldRole::Process).map(str::to_owned),
            };
            let mut pending: BTreeMap<Option<String>, &RawRecord> = BTreeMap::new();
            let mut pairs: Vec<[&RawRecord; 2]> = Vec::new();
            for (record, word) in self.sample.iter().zip(&values) {
                if *word == values[0] {
                    if pending.insert(process(record), record).is_some() {
                        return None;
                    }
                } else {
                    pairs.push([pending.remove(&process(record))?, record]);
                }
            }
            let is_same = |role: FieldRole| {
                pairs.iter().all(|[begin, end]| {
                    let both = self.value_for_role(begin, role).zip(self.value_for_role(end, role));
                    both.is_none_or(|(begin, end)| begin == end)
                })
            };
            let is_alike = |other: &&&String| {
                let is_same = |[begin, end]: &[&RawRecord; 2]| {
                    non_empty_value(begin, other)
                        .is_some_and(|begin| non_empty_value(end, other) == Some(begin))
                };
                Some(**other) != by && pairs.iter().all(is_same)
            };
            (pairs.len() > 1 && [FieldRole::F, FieldRole::Key].into_iter().all(is_same))
                .then(|| others.iter().filter(is_alike).count())
        };
        let by_others = others
            .iter()
            .filter(|_| !self.has_field_for(FieldRole::Process))
            .map(|other| Some(*other));
        std::iter::once(None).chain(by_others).filter_map(alike).max()
    }

    fn parse_event_phase(&self, event_type: &str) -> Option<EventPhase> {
        self.mapping.event_phase_of(event_type).or_else(|| EventPhase::from_synonym(event_type))
    }

    /// Collects the unrecognised values of the outcome field. If there are several and no value is
    /// known to mean success, the most frequent one is proposed as `ok`.
    fn guess_outcomes(&mut self) {
        let has_outcome = |record: &RawRecord| {
            let kind = self.layout.get(record, FieldRole::Type).map(unquote);
            let phase = kind.and_then(|kind| self.parse_event_phase(&kind));
            !self.layout.has_constant_type && matches!(phase, Some(EventPhase::Completed(_)))
        };
        if !self.layout.has_role(FieldRole::Outcome) || self.sample.iter().any(has_outcome) {
            return;
        }
        let values = field_values(self.layout.field_name_for(FieldRole::Outcome), self.sample);
        let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
        values.iter().for_each(|word| *counts.entry(word).or_default() += 1);
        let is_known = counts
            .keys()
            .any(|word| self.parse_event_phase(word) == Some(EventPhase::Completed(EventType::Ok)));
        let mut unknown: Vec<(&String, usize)> =
            counts.into_iter().filter(|(word, _)| self.parse_event_phase(word).is_none()).collect();
        unknown.light_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let mut words: Vec<String> = unknown.into_iter().map(|(word, _)| word.clone()).collect();
        // JavaScript rejects a promise for any error, even a timeout.
        if words == ["fulfilled"] {
            self.proposal
                .event_types
                .extend([("ok", words.remove(0)), ("info", "rejected".to_owned())]);
        }
        if !is_known && words.len() > 1 {
            self.proposal.event_types.push(("ok", words.remove(0)));
        }
        self.proposal.unknown_statuses = words;
    }

    /// Returns whether a record is an invocation. Without a type field, every record is one.
    fn is_invocation(&self, record: &RawRecord) -> bool {
        let Some(word) = self.value_for_role(record, FieldRole::Type).map(unquote) else {
            return true;
        };
        let mut proposed = self.proposal.event_types.iter();
        proposed.any(|(canonical, external)| *canonical == "invoke" && *external == word)
            || self.parse_event_phase(&word) == Some(EventPhase::Invoked)
    }

    /// Guesses which field holds an operation's value. Such a field is set when a write is invoked
    /// but not when a read is, and it is set in some completions.
    fn guess_value(&mut self) {
        let has_value = [FieldRole::Value, FieldRole::Argument, FieldRole::Result]
            .into_iter()
            .any(|role| self.has_field_for(role));
        if has_value || self.no_operation_takes_a_value() {
            return;
        }
        let is_value = |this: &Self, name: &str| {
            let is_given = |wanted: bool| {
                let mut records =
                    this.sample.iter().filter(|record| this.is_invocation(record) == wanted);
                let given = records.clone().any(|record| non_empty_value(record, name).is_some());
                given && (!wanted || records.any(|record| non_empty_value(record, name).is_none()))
            };
            is_given(true) && (!this.has_field_for(FieldRole::Type) || is_given(false))
        };
        self.propose_field(FieldRole::Value, is_value);
    }

    /// Guesses which fields hold an operation's argument and its result. The argument field is set
    /// only in writes, and the result field only in reads.
    fn guess_argument_and_result(&mut self) {
        let roles = [FieldRole::Type, FieldRole::Value, FieldRole::Argument, FieldRole::Result];
        if !self.has_field_for(FieldRole::F)
            || roles.into_iter().any(|role| self.has_field_for(role))
            || self.no_operation_takes_a_value()
        {
            return;
        }
        let is_only_in = |this: &Self, name: &str, in_reads: bool| {
            let mut given =
                this.sample.iter().filter(|record| non_empty_value(record, name).is_some());
            given.clone().next().is_some()
                && given.all(|record| {
                    let word =
                        this.value_for_role(record, FieldRole::F).map(unquote).unwrap_or_default();
                    matches!(
                        FunctionMeaning::from_name(&word),
                        FunctionMeaning::Known(canonical)
                            if RESULT_FUNCTIONS.contains(&canonical) == in_reads
                    )
                })
        };
        // A flag of updates says whether they applied.
        let is_flag = |this: &Self, name: &str| {
            field_values(name, this.sample).iter().all(|it| it == "true" || it == "false")
        };
        self.propose_field(FieldRole::Argument, |this, name| {
            is_only_in(this, name, false) && !is_flag(this, name)
        });
        self.propose_field(FieldRole::Result, |this, name| is_only_in(this, name, true));
    }

    fn guess_function_field(&mut self, is_candidate: fn(&Self, &str) -> bool) {
        if !self.has_field_for(FieldRole::F) {
            self.propose_field(FieldRole::F, is_candidate);
        }
    }

    /// Returns whether all values of a field are function names that Squall knows, apart from the
    /// statements that begin and end transactions.
    fn has_only_known_function_names(&self, field: &str) -> bool {
        let mut values = field_values(field, self.sample);
        values.retain(|it| !is_transaction_control(it));
        let is_known =
            |word: &String| !matches!(FunctionMeaning::from_name(word), FunctionMeaning::Unknown);
        !values.is_empty() && values.iter().all(is_known)
    }

    /// Returns whether field `name` looks like the operation's function (`:f`): some of its values
    /// always come with an argument, like `write`, and the others never do, like `read`.
    fn looks_like_function_field(&self, name: &str) -> bool {
        let mut has_argument_by_name: BTreeMap<String, bool> = BTreeMap::new();
        for record in self.sample.iter().filter(|record| self.is_invocation(record)) {
            let Some(word) = non_empty_value(record, name).map(unquote) else { return false };
            let roles = [FieldRole::Value, FieldRole::Argument];
            let has_argument =
                roles.into_iter().any(|role| self.value_for_role(record, role).is_some());
            if word.parse::<f64>().is_ok()
                || *has_argument_by_name.entry(word).or_insert(has_argument) != has_argument
            {
                return false;
            }
        }
        let has_argument_by_name: BTreeSet<bool> = has_argument_by_name.into_values().collect();
        has_argument_by_name.len() == 2
    }

    /// Returns whether no sampled operation takes a value, as with locks.
    fn no_operation_takes_a_value(&self) -> bool {
        let is_bare = |record: &RawRecord| {
            let function =
                self.value_for_role(record, FieldRole::F).map(unquote).unwrap_or_default();
            matches!(
                FunctionMeaning::from_name(&function),
                FunctionMeaning::Known("acquire" | "release" | "generate")
            )
        };
        self.sample.iter().all(is_bare)
    }

    /// Guesses the value field as a last resort: if only one non-empty field is still unexplained,
    /// it must hold the value. Applies only if the sample has operations that need an argument.
    fn guess_value_field_by_elimination(&mut self) {
        let roles = [FieldRole::Value, FieldRole::Argument, FieldRole::Result];
        let has_value = roles.into_iter().any(|role| self.has_field_for(role));
        let function = |record: &RawRecord| {
            self.value_for_role(record, FieldRole::F).map(unquote).unwrap_or_default()
        };
        if !has_value && self.sample.iter().any(|record| requires_argument(&function(record))) {
            self.propose_field(FieldRole::Value, |this, name| {
                this.sample.iter().any(|record| non_empty_value(record, name).is_some())
            });
        }
    }

    /// Guesses which field identifies the process. If no field name suggests it, looks for a field
    /// that behaves like a process ID: each ID has an invocation, then a completion, and so on.
    fn guess_process(&mut self) {
        if self.has_field_for(FieldRole::Process) || self.has_field_for(FieldRole::Id) {
            return;
        }
        let alternates = |this: &Self, name: &str| {
            let mut pending = BTreeSet::new();
            let fits = this.sample.iter().all(|record| {
                let Some(value) = non_empty_value(record, name) else { return false };
                if this.is_invocation(record) {
                    pending.insert(value)
                } else {
                    pending.remove(value)
                }
            });
            fits && this.has_field_for(FieldRole::Type)
        };
        let is_named =
            |this: &Self, name: &str| could_field_have_role(name, FieldRole::Process, this.sample);
        if self.propose_field(FieldRole::Process, is_named).is_none() {
            self.propose_field(FieldRole::Process, alternates);
        }
    }

    /// Guesses which field holds the time. Its values must never decrease, and most must be
    /// distinct.
    fn guess_time(&mut self) {
        if [FieldRole::Time, FieldRole::Begin, FieldRole::End]
            .into_iter()
            .any(|role| self.has_field_for(role))
        {
            return;
        }
        let is_time = |this: &Self, name: &str| {
            field_timestamps(name, this.sample).is_some_and(|times| {
                times.is_sorted() && times.iter().collect::<BTreeSet<_>>().len() > times.len() / 2
            })
        };
        self.propose_field(FieldRole::Time, is_time);
    }
}

/// Returns alternative `--fields` items for one recognised field inside the objects `name`.
pub(super) fn opening_items(name: &str, sample: &[RawRecord]) -> Option<Vec<String>> {
    let objects =
        sample.iter().filter_map(|it| RawRecord::from_json(it.get(name)?.as_bytes(), 0).ok());
    let inner = objects.flat_map(|it| it.fields);
    let known = inner.filter_map(|(inner, _)| Some((FieldRole::from_field_name(&inner)?, inner)));
    let (role, inner) = known.min_by_key(|(role, _)| *role != FieldRole::Value)?;
    let roles = match role {
        FieldRole::Value => vec![FieldRole::Argument, FieldRole::Result, role],
        _ => vec![role],
    };
    let inner = inner.trim_start_matches(':');
    Some(roles.iter().map(|role| format!("{}={name}.{inner}", role.option_name())).collect())
}

/// Returns whether `function` needs an argument to be checked, as `write` and `cas` do.
pub(super) fn requires_argument(function: &str) -> bool {
    let meaning = FunctionMeaning::from_name(function);
    matches!(meaning, FunctionMeaning::Known("write" | "put" | "cas" | "append" | "enqueue"))
}

/// Returns a field's value, unless it is missing, null or an empty string.
fn non_empty_value<'r>(record: &'r RawRecord, name: &str) -> Option<&'r str> {
    record.get(name).filter(|value| !matches!(*value, "null" | "\"\""))
}

pub(super) fn field_values(name: &str, sample: &[RawRecord]) -> Vec<String> {
    sample.iter().filter_map(|record| non_empty_value(record, name)).map(unquote).collect()
}

/// Parses field `name` of every record as a timestamp. Returns `None` if a value is not a
/// timestamp, if numbers and dates are mixed, or if there are fewer than two records.
fn field_timestamps(name: &str, sample: &[RawRecord]) -> Option<Vec<i128>> {
    let time = |record: &RawRecord| match RawTimestamp::parse(record.get(name)?)? {
        RawTimestamp::Number(time) => Some((false, time)),
        RawTimestamp::Date(time) => Some((true, time)),
        RawTimestamp::Never => None,
    };
    let times: Vec<(bool, i128)> = sample.iter().map(time).collect::<Option<_>>()?;
    let is_one_kind = times.windows(2).all(|two| two[0].0 == two[1].0);
    (times.len() > 1 && is_one_kind).then(|| times.into_iter().map(|(_, time)| time).collect())
}

//! Finds the ignored fields that could have a role that the file lacks, such as the key.
//!
//! Fields are judged by their values. A candidate never decides a verdict: the
//! [ledger](crate::formats::ledger) reads the file again with it, and the two verdicts must agree.

mod updates;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::{FxHashMap, FxHashSet};

use super::clock::{RawTimestamp, suffix_unit_ns};
use super::content::DURATION_NAMES;
use super::dates::DAY_NS;
use super::mapping::FieldMapping;
use super::record::unquote;
use super::roles::{FieldRole, normalize_name, value_role_in_wrapper};
use super::synonyms::{EventPhase, RESULT_FUNCTIONS};
use crate::formats::text::ImportAmbiguities;
use crate::history::History;
use crate::history::event::EventType;
use crate::history::extra_fields::{ExtraFields, object_fields};
use crate::history::micro_operations::parse_known_micro_ops;
use crate::history::operation::{KeyId, OpFunction, Operation, Outcome, UNSPECIFIED_ERROR};
use crate::history::time_mapping::TimeMapping;
use crate::history::values::ValueId;
use crate::history::vocabulary::FieldMeaning;
use crate::sorting::LightSort as _;

/// Parts of names that describe the request, the client or the log line. Such a field is a
/// candidate only on strong evidence from its values.
const METADATA_NAMES: [&str; 20] = [
    "latency", "duration", "elapsed", "attempt", "retry", "retrie", "version", "revision", "seq",
    "offset", "level", "logger", "message", "comment", "trace", "span", "region", "zone",
    "address", "port",
];

/// In a history of at most this many operations, no key need occur twice.
const FEW_OPERATIONS: usize = 8;

/// So many rows show whether a field mostly reports a success.
const SAMPLED_ROWS: usize = 1_000;

/// The most fields of a nested object that are considered.
const INNER_FIELDS_MAX: usize = 16;

/// Which verdicts a candidate can overturn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CandidateEffect {
    /// A status of failed reads may be an answer, which may reveal a violation.
    Answers,
    /// It may reveal a violation.
    Reveals,
    /// It may explain a violation away.
    Excuses,
    /// It may do either.
    Either,
    /// It may give the real-time order that the history lacks.
    Orders,
    /// It may do either, and is more likely to have the role than not.
    Likely,
    /// It may reveal a violation. The field is not ignored, but its `false` was read as unknown.
    Refuses,
    /// Like `Likely`, but about words that would count as values, not about a field.
    Reinterprets,
    /// It can only decide what is undecided. It is about words too.
    Decides,
}

/// A role that ignored fields could have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RoleCandidate {
    pub(crate) fields: Vec<String>,
    /// The role, such as "the invocation time".
    pub(crate) role: &'static str,
    /// The `--fields` items that assign the role.
    pub(crate) items: Vec<String>,
    pub(crate) effect: CandidateEffect,
}

/// The values of one ignored field, by operation. Null counts as absent.
struct FieldValues<'h> {
    name: String,
    history: &'h History,
    /// The first and the last value of each operation.
    values: Vec<Option<[&'h str; 2]>>,
}

/// Returns the roles that `fields` could have.
pub(in crate::formats) fn find_role_candidates(
    history: &History,
    fields: &[String],
    file: &ImportAmbiguities,
    mapping: &FieldMapping,
) -> Vec<RoleCandidate> {
    let fields = fields.iter().map(|name| FieldValues::from_history(history, name));
    let (mut candidates, mut timestamps) = (Vec::new(), Vec::new());
    // A user's model interprets conditions and results itself.
    let is_interpreted = !mapping.keeps_operations_verbatim();
    let has_conditions = LazyCell::new(|| {
        crate::formats::normalize::is_set_history(history, mapping)
            || history.operations.iter().any(|it| updates::is_conditional(history, it))
    });
    let as_update_field = |field: &FieldValues<'_>| {
        let results = has_conditions.then(|| field.as_condition_result(mapping));
        [results.unwrap_or_default(), field.as_write_option(mapping)].concat()
    };
    for name in file.update_results.names().filter(|_| is_interpreted) {
        for part in FieldValues::from_table(history, &file.update_results, name).inner_fields() {
            candidates.extend(part.as_outcome(file));
            candidates.extend(
                has_conditions.then(|| part.as_condition_result(mapping)).into_iter().flatten(),
            );
        }
    }
    for field in fields {
        if is_interpreted {
            candidates.extend(as_update_field(&field));
            if *has_conditions || !field.present().any(|(it, _)| is_completed_read(history, it)) {
                candidates.extend(field.inner_fields().iter().flat_map(as_update_field));
            }
        }
        let mut outcomes = field.as_outcome(file);
        let is_status = |it: &RoleCandidate| it.role == FieldRole::Outcome.description();
        if outcomes.is_empty() && is_interpreted {
            outcomes.extend(field.as_response_status(file).or_else(|| field.as_status_name(file)));
        }
        // A user's model gets all fields, and most texts are its own arguments.
        outcomes.retain(|it| is_status(it) || !mapping.keeps_operations_verbatim());
        let code =
            if is_interpreted && outcomes.is_empty() { field.as_return_code(file) } else { None };
        let is_status =
            outcomes.iter().any(is_status) || code.is_some() && !history.keys.is_empty();
        outcomes.extend(code);
        let may_be_key =
            !is_status && !field.is_named_like_result() && !mapping.has_role(FieldRole::Key);
        let key = may_be_key.then(|| field.as_key(file));
        // For such a model, only reads of written values show that a field is the key.
        let for_model = |key: RoleCandidate| match mapping.keeps_operations_verbatim() {
            true => Some(RoleCandidate { effect: CandidateEffect::Excuses, ..key })
                .filter(|_| history.keys.is_empty() && field.count_reads_by_key_of_write().0 > 0),
            false => Some(key),
        };
        candidates.extend(field.as_process(file));
        candidates.extend(key.flatten().and_then(for_model));
        candidates.extend(outcomes);
        candidates.extend(
            field
                .as_written_value()
                .or_else(|| field.as_amount())
                .or_else(|| field.as_result())
                .or_else(|| field.as_expected_value())
                .or_else(|| field.as_named_result(file)),
        );
        if file.lacks_real_time() || history.moments == TimeMapping::Counted || file.has_one_end() {
            let parts = field.inner_fields().into_iter().chain([field]);
            timestamps.extend(parts.filter_map(|field| field.timestamps().map(|it| (field, it))));
        }
    }
    candidates
        .extend(updates::outcome_as_condition_result(history, file).filter(|_| is_interpreted));
    candidates.splice(..0, time_candidates(&timestamps, file));
    candidates
}

fn candidate(roles: &[(FieldRole, &str)], effect: CandidateEffect) -> RoleCandidate {
    RoleCandidate {
        fields: vec![roles[0].1.to_owned()],
        role: roles[0].0.description(),
        items: roles.iter().map(|(role, name)| format!("{}={name}", role.option_name())).collect(),
        effect,
    }
}

/// The first and the last timestamp of each operation in one field.
type OperationTimestamps = Vec<Option<[i128; 2]>>;

fn time_candidates(
    fields: &[(FieldValues<'_>, OperationTimestamps)],
    file: &ImportAmbiguities,
) -> Vec<RoleCandidate> {
    use CandidateEffect::{Either, Orders, Reveals};
    use FieldRole::{Begin, Duration, End, Time};
    let known = |role: FieldRole| file.fields_with_role(role.option_name()).next();
    let mut found = Vec::new();
    for (field, times) in fields {
        let name = field.name.as_str();
        let mut add = |roles: &[(FieldRole, &str)], effect| found.push(candidate(roles, effect));
        let is_duration = could_be_durations(times) || field.is_named_like_duration();
        match (known(Time), known(Begin), known(End)) {
            (_, Some(_), None) if !file.lacks_real_time() => add(&[(End, name)], Either),
            (_, None, Some(_)) if !file.lacks_real_time() => add(&[(Begin, name)], Either),
            _ if !file.lacks_real_time() => {
                let mut operations = times.iter().flatten();
                if operations.clone().all(|[begin, end]| begin <= end)
                    && operations.any(|[begin, end]| begin < end)
                {
                    add(&[(Time, name)], Either);
                }
            }
            (_, Some(_), _) if file.lacks_completions => {
                add(&[(End, name)], Orders);
                add(&[(Duration, name)], Reveals);
            }
            (_, _, Some(_)) => {
                add(&[(Begin, name)], Orders);
                is_duration.then(|| add(&[(Duration, name)], Reveals));
            }
            (Some(time), _, None) => {
                add(&[(Begin, name)], Orders);
                add(&[(End, name), (Begin, time)], Orders);
                for known in [Begin, End].into_iter().filter(|_| is_duration) {
                    add(&[(Duration, name), (known, time)], Reveals);
                }
            }
            (None, _, None) => {
                for (other, ends) in fields.iter().filter(|(other, _)| other.name != name) {
                    let second = other.name.as_str();
                    let both = if could_be_intervals(times, ends) {
                        vec![candidate(&[(Begin, name), (End, second)], Orders)]
                    } else if could_be_durations(ends) {
                        [Begin, End]
                            .map(|it| candidate(&[(it, name), (Duration, second)], Reveals))
                            .into()
                    } else {
                        continue;
                    };
                    found.extend(both.into_iter().map(|pair| {
                        let fields = vec![name.to_owned(), second.to_owned()];
                        RoleCandidate { fields, role: "the operations' times", ..pair }
                    }));
                }
            }
        }
        let is_own_duration = |it: &&RoleCandidate| it.items[0] == format!("duration={name}");
        let unit =
            field.coarsest_duration_unit(times, file).map(|it| format!("duration_unit={it}"));
        let with_unit = found.iter().filter(is_own_duration).filter_map(|plain| {
            let items = plain.items.iter().cloned().chain([unit.clone()?]).collect();
            Some(RoleCandidate { items, ..plain.clone() })
        });
        found.extend(with_unit.collect::<Vec<_>>());
    }
    found
}

/// Returns whether no operation ends before it begins, except that a few may pass midnight.
fn could_be_intervals(begins: &OperationTimestamps, ends: &OperationTimestamps) -> bool {
    let pairs = begins.iter().zip(ends).filter_map(|(begin, end)| begin.zip(*end));
    let mut backwards = pairs.clone().filter(|(begin, end)| begin > end && end[0] >= 0);
    let passes_midnight = |(begin, end): ([i128; 2], [i128; 2])| {
        (3 * DAY_NS / 4..DAY_NS).contains(&begin[0]) && end[0] < DAY_NS / 4
    };
    2 * backwards.clone().count() <= pairs.count() && backwards.all(passes_midnight)
}

/// Returns whether the values neither grow from line to line, as times and sequence numbers do, nor
/// differ only in their last digits.
fn could_be_durations(values: &OperationTimestamps) -> bool {
    let values: Vec<i128> = values.iter().flatten().map(|[_, last]| *last).collect();
    let (least, most) = (values.iter().min().copied(), values.iter().max().copied());
    let is_growing = values.len() > FEW_OPERATIONS && values.is_sorted_by(|one, next| one < next);
    !is_growing && least.zip(most).is_some_and(|(least, most)| least / 1_000 <= most - least)
}

impl<'h> FieldValues<'h> {
    fn from_history(history: &'h History, name: &str) -> FieldValues<'h> {
        FieldValues::collect(history, name, |it| history.extra_fields(it))
    }

    fn from_table(history: &'h History, table: &'h ExtraFields, name: &str) -> FieldValues<'h> {
        FieldValues::collect(history, name, |it| table.operation_fields(it))
    }

    fn collect<I: Iterator<Item = (&'h str, &'h str)>>(
        history: &'h History,
        name: &str,
        fields: impl Fn(&'h Operation) -> I,
    ) -> FieldValues<'h> {
        let values = history.operations.iter().map(|operation| {
            let mut values =
                fields(operation).filter(|it| it.0 == name && it.1 != "null").map(|it| it.1);
            let first = values.next()?;
            Some([first, values.last().unwrap_or(first)])
        });
        FieldValues { name: name.to_owned(), history, values: values.collect() }
    }

    /// If the values are objects, returns their fields at any depth, with dotted names.
    fn inner_fields(&self) -> Vec<FieldValues<'h>> {
        let mut fields: BTreeMap<String, Vec<Option<[&'h str; 2]>>> = BTreeMap::new();
        for (index, values) in self.values.iter().enumerate() {
            let objects = values.iter().flatten().filter(|json| json.starts_with('{'));
            for (name, value) in
                objects.flat_map(|it| object_fields(it.as_bytes()).unwrap_or_default())
            {
                let (name, value) = (name.as_str().trim_start_matches(':'), value.get());
                if fields.len() < INNER_FIELDS_MAX && !fields.contains_key(name) {
                    fields.insert(name.to_owned(), vec![None; self.values.len()]);
                }
                if let Some(values) = fields.get_mut(name).filter(|_| value != "null") {
                    values[index].get_or_insert([value; 2])[1] = value;
                }
            }
        }
        let inner = fields.into_iter().flat_map(|(name, values)| {
            let field = FieldValues { name: format!("{}.{name}", self.name), values, ..*self };
            let is_shallow = field.name.matches('.').count() < 3;
            let parts = is_shallow.then(|| field.inner_fields());
            parts.into_iter().flatten().chain([field])
        });
        inner.collect()
    }

    fn plain_name(&self) -> String {
        normalize_name(self.name.rsplit('.').next().unwrap_or(&self.name))
    }

    fn is_metadata(&self) -> bool {
        let name = self.plain_name();
        METADATA_NAMES.iter().any(|other| name.contains(other))
    }

    /// Returns the operations that have the field, each with its last value.
    fn present(&self) -> impl Iterator<Item = (&'h Operation, &'h str)> + Clone + '_ {
        let operations = self.history.operations.iter().zip(&self.values);
        operations.filter_map(|(operation, values)| Some((operation, (*values)?[1])))
    }

    /// Returns the number of distinct values, if the field could name something: every operation
    /// has one value, and that is neither a fraction nor a boolean.
    fn count_names(&self) -> Option<usize> {
        let name = |values: &Option<[&'h str; 2]>| {
            let [first, last] = (*values)?;
            let is_name = first.starts_with(['"', '{', '[']) || first.parse::<i64>().is_ok();
            (first == last && is_name).then_some(first)
        };
        Some(self.values.iter().map(name).collect::<Option<FxHashSet<&str>>>()?.len())
    }

    /// Parses the values as timestamps. Returns `None` if one is not, or if they are all equal and no
    /// durations.
    fn timestamps(&self) -> Option<OperationTimestamps> {
        let time = |json: &str| {
            RawTimestamp::parse(json).map(|stamp| match stamp {
                RawTimestamp::Number(time) | RawTimestamp::Date(time) => Some(time),
                RawTimestamp::Never => None,
            })
        };
        let both = |values: &Option<[&str; 2]>| match values {
            Some([first, last]) => Some(time(first)?.zip(time(last)?).map(<[i128; 2]>::from)),
            None => Some(None),
        };
        let times: OperationTimestamps = self.values.iter().map(both).collect::<Option<_>>()?;
        let mut all = times.iter().flatten().flatten();
        let first = all.next()?;
        (all.any(|time| time != first) || self.is_named_like_duration()).then_some(times)
    }

    /// Returns the coarsest unit in which most `durations` fit between two operations of a process.
    fn coarsest_duration_unit(
        &self,
        durations: &OperationTimestamps,
        file: &ImportAmbiguities,
    ) -> Option<&'static str> {
        (!file.lacks_unit && suffix_unit_ns(&self.name).is_none()).then_some(())?;
        let mut previous_ns: FxHashMap<u64, u64> = FxHashMap::default();
        let ratios = self.history.operations.iter().zip(durations).filter_map(|(it, duration)| {
            let time_ns = if file.lacks_completions { it.invoked_ns } else { it.returned_ns()? };
            let gap_ns = time_ns.abs_diff(previous_ns.insert(it.process, time_ns)?);
            (i128::from(gap_ns) * 1_000_000_000).checked_div((*duration)?[1])
        });
        let mut ratios: Vec<i128> = ratios.collect();
        ratios.sort_unstable();
        let longest_ns = *ratios.get(ratios.len() / 2)?;
        let fits = |unit: &&str| suffix_unit_ns(&format!("_{unit}")) <= Some(2 * longest_ns);
        ["s", "ms", "us", "ns"].into_iter().find(fits)
    }

    fn as_process(&self, file: &ImportAmbiguities) -> Option<RoleCandidate> {
        (file.lacks_processes && self.count_names()? < self.values.len())
            .then(|| candidate(&[(FieldRole::Process, &self.name)], CandidateEffect::Either))
    }

    /// Considers the field as the key, or as one more part of it.
    fn as_key(&self, file: &ImportAmbiguities) -> Option<RoleCandidate> {
        let history = self.history;
        let known: Vec<&str> = file.fields_with_role("key").collect();
        let has_key = !history.keys.is_empty();
        let is_txn = |operation: &Operation| history.function(operation) == "txn";
        if known.is_empty() && has_keyless_statements(history) && !self.is_metadata() {
            return Some(candidate(&[(FieldRole::Key, &self.name)], CandidateEffect::Excuses));
        }
        // Transactions and `[key value]` tuples hold their keys in their values.
        if has_key && known.is_empty()
            || history.has_sql_transactions()
            || history.operations.iter().any(is_txn)
        {
            return None;
        }
        let repeats = self.count_names()? < self.values.len();
        let mut by_key: FxHashMap<Option<KeyId>, &str> = FxHashMap::default();
        self.present().find(|(it, value)| *by_key.entry(it.key).or_insert(value) != *value)?;
        let (own, others) = self.count_reads_by_key_of_write();
        let is_few = self.values.len() <= FEW_OPERATIONS && history.functions.is_empty();
        // A bank has all its accounts in one object, and most rows have one and the same status.
        let is_success = |it: &(&Operation, &str)| {
            EventPhase::from_synonym(it.1) == Some(EventPhase::Completed(EventType::Ok))
        };
        let is_unlikely = history.functions.find("transfer").is_some()
            || 2 * self.present().take(SAMPLED_ROWS).filter(is_success).count()
                > self.values.len().min(SAMPLED_ROWS);
        // A store that mixes up its keys causes only a few reads of another key's value.
        let effect = match (repeats, self.is_metadata() || is_unlikely, 10 * others > own) {
            (true, false, false) => CandidateEffect::Likely,
            _ if has_key => return None,
            (true, true, false) if own > 0 => CandidateEffect::Either,
            (true, true, false) => CandidateEffect::Excuses,
            (true, false, true) if others == 1 => CandidateEffect::Reveals,
            (false, false, false) if is_few && FieldRole::from_field_name(&self.name).is_none() => {
                CandidateEffect::Excuses
            }
            _ => return None,
        };
        let items =
            known.into_iter().chain([&*self.name]).map(|name| format!("key={name}")).collect();
        Some(RoleCandidate { items, ..candidate(&[(FieldRole::Key, &self.name)], effect) })
    }

    /// With this field in the key, counts the reads of a value that was written only to the same
    /// key, and those of a value that was written only to another key.
    fn count_reads_by_key_of_write(&self) -> (usize, usize) {
        let history = self.history;
        let mut written: FxHashMap<ValueId, Option<(Option<KeyId>, &str)>> = FxHashMap::default();
        for (operation, part) in self.present() {
            let key = (operation.key, part);
            // Every key is null at first, so reading null says nothing about another key's delete.
            if let Some(value) = written_value(history, operation).filter(|it| *it != ValueId::NULL)
            {
                let only = written.entry(value).or_insert(Some(key));
                *only = only.filter(|only| *only == key);
            }
        }
        let (mut own, mut others) = (0, 0);
        for (operation, part) in self.present().filter(|(it, _)| is_completed_read(history, it)) {
            match operation.observed().and_then(|seen| written.get(&seen)) {
                Some(Some(key)) if *key == (operation.key, part) => own += 1,
                Some(Some(_)) => others += 1,
                _ => {}
            }
        }
        (own, others)
    }

    /// Considers the field as a report of success or failure.
    fn as_outcome(&self, file: &ImportAmbiguities) -> Vec<RoleCandidate> {
        use CandidateEffect::{Either, Excuses};
        let values: BTreeSet<&str> = self.present().map(|(_, value)| value).collect();
        let phase = |value: &&str| EventPhase::from_synonym(&unquote(value));
        let has = |kind| values.iter().any(|it| phase(it) == Some(EventPhase::Completed(kind)));
        let is_response = |value: &&str| {
            let kind = serde_json::from_str::<serde_json::Value>(value).unwrap_or_default();
            let text = kind["kind"].as_str().map_or_else(|| unquote(value), str::to_owned);
            FieldMeaning::from_response_text(&text).is_some()
        };
        let is_definite = has(EventType::Fail) || values.iter().any(is_response);
        let effect = if is_definite { Either } else { Excuses };
        let is_text = values.iter().all(|value| value.starts_with('"') || *value == "{}");
        let is_boolean = values.iter().all(|value| matches!(*value, "true" | "false"));
        let n_truthy = self.present().filter(|it| !matches!(it.1, "false" | "\"\"")).count();
        let is_sometimes_set = (1..self.values.len()).contains(&n_truthy);
        let is_hint = file.has_implicit_outcomes && is_sometimes_set && !self.is_metadata();
        let lacks_errors = self.history.error_kinds.iter().all(|kind| kind == UNSPECIFIED_ERROR);
        let is_good_news = is_boolean && updates::SUCCESS_FLAGS.contains(&&*self.plain_name());
        let is_error = is_hint && (is_text || is_boolean) && !is_good_news
            || lacks_errors && is_sometimes_set && values.iter().any(is_response);
        let is_status = file.has_implicit_outcomes
            && values.iter().all(|value| phase(value).is_some())
            && has(EventType::Ok)
            && values.len() > 1
            && (is_hint || !is_boolean);
        let as_status = if has(EventType::Fail) { CandidateEffect::Likely } else { effect };
        let roles =
            [(FieldRole::Outcome, as_status, is_status), (FieldRole::Error, effect, is_error)];
        let roles = roles.into_iter().filter(|it| it.2);
        roles.map(|(role, effect, _)| candidate(&[(role, &self.name)], effect)).collect()
    }

    /// Considers the field as a code that is 0 on success, as it is for all reads that returned a value.
    fn as_return_code(&self, file: &ImportAmbiguities) -> Option<RoleCandidate> {
        let has_value = |it: &Operation| {
            is_completed_read(self.history, it)
                && it.observed().is_some_and(|seen| seen != ValueId::NULL)
        };
        let fits = |(it, code): (&Operation, &str)| {
            code == "0" || code.parse::<i32>().is_ok() && !has_value(it)
        };
        let is_successful_write =
            |(it, code): (&Operation, &str)| code == "0" && !is_completed_read(self.history, it);
        let is_code = file.has_implicit_outcomes
            && !self.is_metadata()
            && self.present().all(fits)
            // A size is also 0 for reads, but positive for all writes.
            && self.present().any(|it| is_successful_write(it) || it.1.starts_with('-'))
            && self.present().any(|it| it.1 != "0");
        is_code.then(|| candidate(&[(FieldRole::Error, &self.name)], CandidateEffect::Excuses))
    }

    /// Considers the field as the value of writes, if they all have none.
    fn as_written_value(&self) -> Option<RoleCandidate> {
        let history = self.history;
        let written = history.operations.iter().map(|it| written_value(history, it));
        let writes: Vec<_> = written.zip(&self.values).filter(|it| it.0.is_some()).collect();
        writes.first()?;
        writes.iter().all(|it| it.0 == Some(ValueId::NULL) && it.1.is_some()).then_some(())?;
        let is_on_reads = self.present().any(|(it, _)| is_completed_read(history, it));
        let role = if is_on_reads { FieldRole::Value } else { FieldRole::Argument };
        (!self.is_metadata()).then(|| candidate(&[(role, &self.name)], CandidateEffect::Either))
    }

    /// Considers the field as the result of reads, if they all returned null.
    fn as_result(&self) -> Option<RoleCandidate> {
        let history = self.history;
        let is_read = |operation: &Operation| is_completed_read(history, operation);
        let is_null = |it: &Operation| it.observed().is_none_or(|seen| seen == ValueId::NULL);
        history.operations.iter().filter(|it| is_read(it)).all(is_null).then_some(())?;
        let (read, other): (Vec<_>, Vec<_>) = self.present().partition(|(it, _)| is_read(it));
        let written = history.operations.iter().filter_map(|it| written_value(history, it));
        let written: FxHashSet<_> = written.map(|value| history.value(value)).collect();
        let is_flag = |it: &(&Operation, &str)| matches!(it.1, "true" | "false");
        if self.is_metadata() || read.is_empty() || read.iter().any(is_flag) {
            return None;
        }
        let of_others = FxHashSet::from_iter(other.iter().map(|it| it.1));
        let has_written_value =
            read.iter().any(|it| written.contains(it.1) && !of_others.contains(it.1));
        let effect = if has_written_value || self.is_named_like_result() {
            CandidateEffect::Likely
        } else if other.is_empty() {
            CandidateEffect::Either
        } else {
            return None;
        };
        Some(candidate(&[(FieldRole::Result, &self.name)], effect))
    }

    fn is_named_like_duration(&self) -> bool {
        let name = self.plain_name();
        DURATION_NAMES.iter().any(|it| name.contains(it))
    }

    fn is_named_like_result(&self) -> bool {
        value_role_in_wrapper(&self.name) == Some(Some(FieldRole::Result))
    }

    /// Considers a field such as `reply` as the result, whatever its values.
    fn as_named_result(&self, file: &ImportAmbiguities) -> Option<RoleCandidate> {
        let has_result = file.fields_with_role(FieldRole::Result.option_name()).next().is_some();
        if has_result || !self.is_named_like_result() {
            return None;
        }
        Some(candidate(&[(FieldRole::Result, &self.name)], CandidateEffect::Excuses))
    }

    /// Considers the field as the condition of writes, if it holds only other writes' values.
    fn as_expected_value(&self) -> Option<RoleCandidate> {
        let history = self.history;
        self.present().next()?;
        self.present().all(|(it, _)| it.f == OpFunction::Write).then_some(())?;
        let written = |it: &Operation| Some((it.key, history.value(written_value(history, it)?)));
        let written: FxHashSet<_> = history.operations.iter().filter_map(written).collect();
        let is_other_value = |(write, value): (&Operation, &str)| {
            history.value(write.argument) != value && written.contains(&(write.key, value.into()))
        };
        (!self.is_metadata() && self.present().all(is_other_value))
            .then(|| candidate(&[(FieldRole::Expected, &self.name)], CandidateEffect::Reveals))
    }
}

/// Returns whether the first transaction was put together from rows without a key.
fn has_keyless_statements(history: &History) -> bool {
    let Some(first) = history.operations.first() else { return false };
    let text = history.value(first.argument);
    parse_known_micro_ops(&text).is_some_and(|steps| steps.iter().any(|[_, key, _]| *key == "\"\""))
}

fn written_value(history: &History, operation: &Operation) -> Option<ValueId> {
    match history.function(operation) {
        "write" | "put" | "add" | "enqueue" => Some(operation.argument),
        "cas" => history.values.pair(operation.argument).map(|(_, new)| new),
        _ => None,
    }
}

fn is_completed_read(history: &History, operation: &Operation) -> bool {
    operation.outcome == Outcome::Ok && RESULT_FUNCTIONS.contains(&history.function(operation))
}

/// Returns the objects that updates returned, as a field called `name`. Interpreting the history
/// discards them, although one of their fields may say that the update did not apply.
pub(in crate::formats) fn collect_update_results(history: &History, name: &str) -> ExtraFields {
    let mut results: Vec<(u64, ValueId)> = Vec::new();
    for it in history.operations.iter().filter(|it| it.f != OpFunction::Read) {
        let result = it.observed().filter(|result| *result != it.argument && !result.is_inline());
        let is_update =
            || matches!(history.function(it), "cas" | "acquire" | "write" | "put" | "delete");
        let result = result.filter(|result| is_update() && history.value(*result).starts_with('{'));
        results.extend(it.complete_line().zip(result));
    }
    results.light_sort_by_key(|it| it.0);
    let mut table = ExtraFields::default();
    results.into_iter().for_each(|(line, result)| table.push(line, name, &history.value(result)));
    table
}

/// Counts the different values, other than null and flags, that reads returned.
pub(in crate::formats) fn count_distinct_results(history: &History) -> usize {
    let reads = history.operations.iter().filter(|it| is_completed_read(history, it));
    let results = FxHashSet::from_iter(reads.filter_map(Operation::observed));
    results
        .into_iter()
        .filter(|it| !matches!(&*history.value(*it), "null" | "true" | "false"))
        .count()
}

/// Counts the reads that returned a value that some operation wrote.
pub(in crate::formats) fn count_reads_of_written_values(history: &History) -> usize {
    let written = history.operations.iter().filter_map(|it| written_value(history, it));
    let written: FxHashSet<ValueId> = written.filter(|value| *value != ValueId::NULL).collect();
    let reads = history.operations.iter().filter(|it| is_completed_read(history, it));
    reads.filter(|read| read.observed().is_some_and(|seen| written.contains(&seen))).count()
}

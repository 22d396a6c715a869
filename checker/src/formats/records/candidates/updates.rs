//! Finds the ignored fields that could change what an update did: whether it applied, its
//! condition, or its expiry.

use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};

use super::super::mapping::FieldMapping;
use super::super::record::unquote;
use super::super::result_words::looks_like_failure;
use super::super::synonyms::EventPhase;
use super::CandidateEffect::{Either, Excuses, Reveals};
use super::{
    CandidateEffect, FEW_OPERATIONS, FieldRole, FieldValues, RoleCandidate, candidate,
    written_value,
};
use crate::formats::normalize::is_set_history;
use crate::formats::text::ImportAmbiguities;
use crate::history::History;
use crate::history::event::EventType;
use crate::history::operation::{OpFunction, Operation, Outcome, UNSPECIFIED_ERROR};
use crate::history::values::ValueId;
use crate::history::vocabulary::FieldMeaning;
use crate::model::is_set_update;
use crate::sorting::{LightSort as _, collect_set};

/// The most values that a field with the result of a condition has.
const RESULTS_MAX: usize = 4;

/// gRPC has this many status codes.
const STATUS_NAMES_MAX: usize = 17;

const CONDITION_RESULT: &str = "the result of an update's condition";

/// Returns whether the store may answer an operation and yet not apply it.
pub(super) fn is_conditional(history: &History, operation: &Operation) -> bool {
    let details = history.annotations().and_then(|it| it.metadata(operation));
    matches!(history.function(operation), "cas" | "acquire")
        || details.is_some_and(|it| it.requires_presence || it.requires_tag.is_some())
}

/// Considers the outcome field as the result of conditions, if only conditional updates have it
/// false without an error, as with etcd's `"succeeded":false`.
pub(super) fn outcome_as_condition_result(
    history: &History,
    file: &ImportAmbiguities,
) -> Option<RoleCandidate> {
    file.ambiguous_status.as_ref().filter(|word| *word == "false")?;
    let field = file.fields_with_role("outcome").next()?;
    let unknown = history.operations.iter().filter(|it| it.outcome == Outcome::Unknown);
    let mut unexplained = unknown.filter(|it| {
        it.complete_line().is_some()
            && history.error_kind(it).is_none_or(|it| it == UNSPECIFIED_ERROR)
    });
    unexplained.clone().next()?;
    unexplained.all(|it| is_conditional(history, it)).then(|| RoleCandidate {
        fields: vec![field.to_owned()],
        role: CONDITION_RESULT,
        items: vec![format!("applied={field}")],
        effect: CandidateEffect::Refuses,
    })
}

fn is_delete(history: &History, operation: &Operation) -> bool {
    written_value(history, operation) == Some(ValueId::NULL)
}

fn has_digit(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_digit())
}

/// The names of flags that are true if an operation got what it asked for.
pub(super) const SUCCESS_FLAGS: [&str; 5] = ["applied", "swapped", "acquired", "granted", "hit"];

type ValueSet<'h> = FxHashSet<Option<&'h str>>;

impl<'h> FieldValues<'h> {
    fn candidate_for(&self, meaning: FieldMeaning, effect: CandidateEffect) -> RoleCandidate {
        let role = match meaning {
            FieldMeaning::Applied | FieldMeaning::Refused => CONDITION_RESULT,
            FieldMeaning::Lease => "an expiry",
            _ => "a condition",
        };
        let items = vec![format!("{}={}", meaning.option_name(), self.name)];
        RoleCandidate { fields: vec![self.name.clone()], role, items, effect }
    }

    /// Returns the distinct values of the successful operations that `counts`, with `None` for a
    /// missing field, and the number of those operations.
    fn distinct_values(&self, counts: impl Fn(&Operation) -> bool) -> (ValueSet<'h>, usize) {
        let all = self.history.operations.iter().zip(&self.values);
        let values = all.filter(|(it, _)| it.outcome == Outcome::Ok && counts(it));
        let mut n = 0;
        (values.map(|(_, values)| values.map(|it| it[1])).inspect(|_| n += 1).collect(), n)
    }

    /// Considers the field as the report of whether conditional updates applied.
    ///
    /// A field that also varies among unconditional writes has another cause. If the evidence is
    /// weak, the field may explain a violation, but does not put a valid history in doubt.
    pub(super) fn as_condition_result(&self, mapping: &FieldMapping) -> Vec<RoleCandidate> {
        let history = self.history;
        // The results of deletes are also expressed as conditions.
        let has_deletes = self.present().any(|(it, _)| is_delete(history, it));
        let counts = |it: &Operation| has_deletes || !is_delete(history, it);
        let is_set = is_set_history(history, mapping);
        let may_not_apply =
            |it: &Operation| is_conditional(history, it) || is_set && is_set_update(history, it);
        let (results, n) = self.distinct_values(|it| may_not_apply(it) && counts(it));
        let mut words: Vec<&str> = results.iter().flatten().copied().collect();
        let is_few = words.len() <= RESULTS_MAX;
        // A log level such as `info` is on every line.
        let is_constant = self.is_metadata() && self.count_names() == Some(1);
        if words.is_empty()
            || is_constant
            || !(is_few || results.contains(&None) || results.contains(&Some("\"\"")))
        {
            return Vec::new();
        }
        words.light_sort_by_key(|word| *word);
        let applies = |word: &str| mapping.flag_outcome(word) == Outcome::Ok;
        let is_known = |word: &str| EventPhase::from_synonym(&unquote(word)).is_some();
        let (successes, refusals): (Vec<&str>, Vec<&str>) =
            words.iter().partition(|it| applies(it));
        // A word such as `mismatch` is better evidence than `false`.
        let names_refusal = refusals.iter().any(|word| mapping.is_set(word));
        let are_words = is_few && !words.iter().any(|word| word.contains([',', '{', '[']));
        let are_labels = are_words && words.iter().all(|it| is_known(it) || !has_digit(it));
        // Several values, such as `hit` and `miss`, of which any may mean success.
        let are_choices = successes.len() > 1 && (are_labels || are_words && 4 * words.len() <= n);
        let varies = |values: &ValueSet<'_>| match are_choices {
            true => values.len() > 1,
            false => [true, false]
                .iter()
                .all(|kind| values.iter().any(|it| it.is_some_and(applies) == *kind)),
        };
        let first_line = self.present().map(|(it, _)| it.invoke_line()).min();
        let [writes, reads] = [true, false].map(|is_write| {
            // A delete may find nothing, as its count of affected rows then shows.
            let is_plain = |it: &Operation| !may_not_apply(it) && !is_delete(history, it);
            // That a recorder began to write the field late says nothing about the operations.
            let is_recorded = |it: &Operation| Some(it.invoke_line()) >= first_line;
            self.distinct_values(|it| {
                (it.f == OpFunction::Write) == is_write && is_plain(it) && is_recorded(it)
            })
            .0
        });
        let is_shared =
            |values: &ValueSet<'_>| values.iter().any(|it| it.is_some() && results.contains(it));
        let effect = match (varies(&results), successes.is_empty()) {
            _ if names_refusal => Either,
            _ if self.is_metadata() || varies(&writes) => return Vec::new(),
            // Where all have the same value, only the name tells `conflict` from `swapped`.
            (false, false)
                if self.plain_name() == "conflict"
                    || mapping.flag_outcome(&self.plain_name()) == Outcome::Fail =>
            {
                return vec![self.candidate_for(FieldMeaning::Refused, Either)];
            }
            (false, false) => return Vec::new(),
            (false, true) if is_shared(&writes) || is_shared(&reads) => Excuses,
            (false, true) if n > FEW_OPERATIONS && !results.contains(&None) => Excuses,
            (true, _) if varies(&reads) && is_shared(&reads) => Excuses,
            (true, _) if !are_labels && (are_choices || words.len() > 2) => Excuses,
            _ => Either,
        };
        // A counterexample must not show an update that plainly says that it was refused.
        if effect == Either
            && words == ["false", "true"]
            && SUCCESS_FLAGS.contains(&&*self.plain_name())
        {
            return vec![self.candidate_for(FieldMeaning::Applied, CandidateEffect::Likely)];
        }
        let applied = self.candidate_for(FieldMeaning::Applied, effect);
        if !are_choices {
            let is_either_way = !names_refusal && !successes.is_empty();
            let refused = is_either_way.then(|| self.candidate_for(FieldMeaning::Refused, effect));
            return [applied].into_iter().chain(refused).collect();
        }
        let with_success = |success: &&str| {
            let others = successes.iter().filter(|it| *it != success && !is_known(it));
            let mut candidate = applied.clone();
            candidate.items.extend(others.map(|word| format!("fail={}", unquote(word))));
            candidate
        };
        let known = successes.iter().find(|it| is_known(it));
        known.map_or_else(
            || successes.iter().map(with_success).collect(),
            |it| vec![with_success(it)],
        )
    }

    /// Considers a field beside the result, in the same response object, as a status in unknown
    /// words. The word of all reads that returned a value would mean success.
    pub(super) fn as_response_status(&self, file: &ImportAmbiguities) -> Option<RoleCandidate> {
        let wrapper = |name: &str| Some(name.rsplit_once('.')?.0.to_owned());
        let is_in_response =
            wrapper(file.fields_with_role("result").next()?)? == wrapper(&self.name)?;
        (is_in_response && file.has_implicit_outcomes && !self.is_metadata()).then_some(())?;
        let has_value = |it: &Operation| it.observed().is_some_and(|seen| seen != ValueId::NULL);
        let reads = self.distinct_values(|it| it.f == OpFunction::Read && has_value(it)).0;
        let [Some(success)] = Vec::from_iter(reads)[..] else { return None };
        let mut words = self.distinct_values(|it| it.f != OpFunction::Read).0;
        (words.remove(&Some(success)) && (1..RESULTS_MAX).contains(&words.len())).then_some(())?;
        let failures = words.into_iter().map(|it| Some(format!("fail={}", unquote(it?))));
        let mut status = candidate(&[(FieldRole::Outcome, &self.name)], Either);
        status.items.push(format!("ok={}", unquote(success)));
        status.items.extend(collect_set(failures.collect::<Option<Vec<_>>>()?));
        Some(status)
    }

    /// Considers the field as a status, if it has `OK` and a few unknown words, such as gRPC's
    /// `Unavailable`.
    pub(super) fn as_status_name(&self, file: &ImportAmbiguities) -> Option<RoleCandidate> {
        let words: BTreeSet<&str> = collect_set(self.present().map(|(_, json)| json));
        let is_name = |json: &&str| json.starts_with('"') && !json.contains(',');
        let is_success = |json: &&str| {
            EventPhase::from_synonym(&unquote(json)) == Some(EventPhase::Completed(EventType::Ok))
        };
        let fits = file.has_implicit_outcomes
            && (2..=STATUS_NAMES_MAX).contains(&words.len())
            && words.iter().all(is_name)
            && words.iter().any(is_success);
        if !fits {
            return None;
        }
        let mut status = candidate(&[(FieldRole::Outcome, &self.name)], Excuses);
        let words = words.into_iter().map(unquote);
        let unknown = words.filter(|word| EventPhase::from_synonym(word).is_none());
        status.items.extend(unknown.map(|word| format!("info={word}")));
        Some(status)
    }

    /// Considers a number as the amount of increments and decrements, if none of them has one.
    pub(super) fn as_amount(&self) -> Option<RoleCandidate> {
        let is_step = |it: &Operation| {
            matches!(self.history.function(it), "inc" | "dec" | "increment" | "decrement")
        };
        let is_amount = |(it, json): (&Operation, &str)| match json.parse::<f64>() {
            Ok(number) => is_step(it) || number == 0.0,
            Err(_) => false,
        };
        let mut steps = self.history.operations.iter().zip(&self.values).filter(|it| is_step(it.0));
        steps.clone().next()?;
        let fits = steps.all(|(it, field)| it.argument == ValueId::NULL && field.is_some())
            && self.present().all(is_amount)
            && !self.is_metadata();
        fits.then(|| candidate(&[(FieldRole::Argument, &self.name)], Excuses))
    }

    /// Considers a field that only writes have as their expiry or condition.
    pub(super) fn as_write_option(&self, mapping: &FieldMapping) -> Vec<RoleCandidate> {
        let set = self.present().filter(|(_, value)| mapping.is_set(value));
        let is_update =
            |it: &(&Operation, &str)| matches!(it.0.f, OpFunction::Write | OpFunction::Cas);
        let values = set.map(|it| is_update(&it).then_some(it.1)).collect::<Option<FxHashSet<_>>>();
        let values = values.filter(|_| FieldMeaning::from_field(&self.name).is_none());
        let Some(values) = values.filter(|it| !it.is_empty()) else { return Vec::new() };
        let is_time =
            |it: &&str| *it == "true" || unquote(it).starts_with(|c: char| c.is_ascii_digit());
        let is_word = |it: &&str| {
            !has_digit(it)
                && !it.contains([' ', '{', '['])
                && mapping.flag_outcome(it) == Outcome::Ok
                && !looks_like_failure(it)
        };
        let flag = values.iter().find(|it| values.len() == 1 && (**it == "1" || is_word(it)));
        let [if_absent, if_present] = flag.map_or([false; 2], |flag| self.fits_existence(flag));
        let is_plain = !self.is_metadata();
        let roles = [
            (FieldMeaning::Lease, Excuses, is_plain && values.iter().all(is_time)),
            (FieldMeaning::IfAbsent, Reveals, is_plain && if_absent),
            (FieldMeaning::IfPresent, Reveals, is_plain && if_present),
            (FieldMeaning::IfMatch, Reveals, self.holds_returned_tags()),
        ];
        roles.into_iter().filter(|it| it.2).map(|it| self.candidate_for(it.0, it.1)).collect()
    }

    /// Returns whether `flag` could mean that a write requires its key to be absent, and whether it
    /// could require the key to be present. A flag that many successful writes violate is no
    /// condition. Most writes find their key, so that fits any flag, unless such writes also fail.
    fn fits_existence(&self, flag: &str) -> [bool; 2] {
        let (mut exists, mut n_flagged, mut n_overwrites) = (FxHashMap::default(), 0, 0);
        let (mut has_failures, mut has_others) = (false, false);
        let all = self.history.operations.iter().zip(&self.values);
        for (write, value) in all.filter(|(it, _)| it.f == OpFunction::Write) {
            let (is_flagged, is_ok) =
                (value.is_some_and(|it| it[1] == flag), write.outcome == Outcome::Ok);
            let existed =
                is_ok && exists.insert(write.key, !is_delete(self.history, write)) == Some(true);
            n_flagged += usize::from(is_flagged);
            n_overwrites += usize::from(is_flagged && existed);
            has_failures |= is_flagged && write.outcome == Outcome::Fail;
            has_others |= !is_flagged;
        }
        let is_few = self.values.len() <= FEW_OPERATIONS;
        let fits = [n_overwrites <= 2.max(n_flagged / 4), has_others && (is_few || has_failures)];
        fits.map(|fits| fits && n_flagged > 0)
    }

    /// Returns whether each value is 0, or an ETag or version that another operation returned for
    /// the same key.
    fn holds_returned_tags(&self) -> bool {
        let is_tag = |name: &&str| FieldMeaning::from_field(name) == Some(FieldMeaning::Tag);
        self.history.extra_field_names().filter(is_tag).any(|name| {
            let mut tags = FxHashMap::default();
            for (operation, tag) in FieldValues::from_history(self.history, name).present() {
                tags.entry((operation.key, tag)).or_insert(operation.invoke_line());
            }
            let is_returned = |(it, value): (&Operation, &str)| {
                value == "0"
                    || tags.get(&(it.key, value)).is_some_and(|line| *line != it.invoke_line())
            };
            self.present().all(is_returned)
        })
    }
}

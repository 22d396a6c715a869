//! Finds the ignored fields that could change what an update did: whether it applied, its
//! condition, or its expiry.

use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};

use super::super::mapping::FieldMapping;
use super::super::record::unquote;
use super::super::synonyms::EventPhase;
use super::CandidateEffect::{Either, Excuses, Reveals};
use super::{CandidateEffect, FEW_OPERATIONS, FieldValues, RoleCandidate, written_value};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::values::ValueId;
use crate::history::vocabulary::FieldMeaning;

/// The most values that a field with the result of a condition has.
const RESULTS_MAX: usize = 4;

/// Returns whether the store may answer an operation and yet not apply it.
pub(super) fn is_conditional(history: &History, operation: &Operation) -> bool {
    let details = history.annotations().and_then(|it| it.metadata(operation));
    matches!(history.function(operation), "cas" | "acquire")
        || details.is_some_and(|it| it.requires_presence || it.requires_tag.is_some())
}

impl<'h> FieldValues<'h> {
    fn candidate_for(&self, meaning: FieldMeaning, effect: CandidateEffect) -> RoleCandidate {
        let role = match meaning {
            FieldMeaning::Applied | FieldMeaning::Refused => "the result of an update's condition",
            FieldMeaning::Lease => "an expiry",
            _ => "a condition",
        };
        let items = vec![format!("{}={}", meaning.option_name(), self.name)];
        RoleCandidate { fields: vec![self.name.clone()], role, items, effect }
    }

    /// Returns the values of the operations that `counts`, with `None` where the field is missing.
    fn values_where(&self, counts: impl Fn(&Operation) -> bool) -> Vec<Option<&'h str>> {
        let all = self.history.operations.iter().zip(&self.values);
        all.filter(|(it, _)| counts(it)).map(|(_, values)| values.map(|it| it[1])).collect()
    }

    /// Considers the field as the report of whether conditional updates applied.
    ///
    /// A field that also varies among unconditional writes has another cause. If the evidence is
    /// weak, the field may explain a violation, but does not put a valid history in doubt.
    pub(super) fn as_condition_result(&self, mapping: &FieldMapping) -> Vec<RoleCandidate> {
        let history = self.history;
        let is_delete = |it: &Operation| written_value(history, it) == Some(ValueId::NULL);
        // The results of deletes are also expressed as conditions.
        let has_deletes = self.present().any(|(it, _)| is_delete(it));
        let [results, writes, reads] = [0, 1, 2].map(|kind| {
            self.values_where(|it| {
                let own = if is_conditional(history, it) {
                    0
                } else {
                    1 + u8::from(it.f != OpFunction::Write)
                };
                own == kind && it.outcome == Outcome::Ok && (has_deletes || !is_delete(it))
            })
        });
        let words: BTreeSet<&str> = results.iter().flatten().copied().collect();
        let is_known = |word: &&str| EventPhase::from_synonym(&unquote(word)).is_some();
        let is_label = |word: &&str| !word.contains(|c: char| c.is_ascii_digit() || c == ',');
        let applies =
            |value: &Option<&str>| value.is_some_and(|it| mapping.flag_outcome(it) == Outcome::Ok);
        let (mut successes, refusals): (Vec<&str>, Vec<&str>) =
            words.iter().partition(|it| applies(&Some(it)));
        let names_refusal = refusals.iter().any(|word| mapping.is_set(word));
        if words.is_empty() || self.is_metadata() && !names_refusal {
            return Vec::new();
        }
        let is_few = words.len() <= RESULTS_MAX;
        let are_labels = is_few && words.iter().all(|it| is_label(it) || is_known(it));
        let are_choices =
            successes.len() > 1 && (are_labels || is_few && 4 * words.len() <= results.len());
        let varies = |values: &[Option<&str>]| {
            values.windows(2).any(|it| {
                if are_choices { it[0] != it[1] } else { applies(&it[0]) != applies(&it[1]) }
            })
        };
        if varies(&writes) && !names_refusal || !are_choices && results.iter().all(applies) {
            return Vec::new();
        }
        let is_shared =
            |values: &[Option<&str>]| values.iter().flatten().any(|it| words.contains(it));
        let is_weak = match varies(&results) {
            true => {
                varies(&reads) && is_shared(&reads)
                    || !are_labels && (are_choices || words.len() > 2)
            }
            false => is_shared(&writes) || is_shared(&reads),
        };
        let effect = if is_weak && !names_refusal { Excuses } else { Either };
        let applied = self.candidate_for(FieldMeaning::Applied, effect);
        if !are_choices {
            let has_polarity = names_refusal || successes.is_empty();
            let refused =
                (!has_polarity).then(|| self.candidate_for(FieldMeaning::Refused, effect));
            return [applied].into_iter().chain(refused).collect();
        }
        let all = successes.clone();
        if successes.iter().any(is_known) {
            successes.retain(is_known);
        }
        let with_success = |success: &&str| {
            let others = all.iter().filter(|it| *it != success && !is_known(it));
            let others = others.map(|word| format!("fail={}", unquote(word)));
            RoleCandidate {
                items: applied.items.iter().cloned().chain(others).collect(),
                ..applied.clone()
            }
        };
        successes.iter().map(with_success).collect()
    }

    /// Considers a field that only writes have as their expiry or condition.
    pub(super) fn as_write_option(&self, mapping: &FieldMapping) -> Vec<RoleCandidate> {
        let history = self.history;
        let set = || self.present().filter(|(_, value)| mapping.is_set(value));
        let is_update = |it: &Operation| matches!(it.f, OpFunction::Write | OpFunction::Cas);
        if set().next().is_none()
            || !set().all(|(it, _)| is_update(it))
            || FieldMeaning::from_field(&self.name).is_some()
        {
            return Vec::new();
        }
        let is_time = |value: &str| {
            value == "true" || unquote(value).starts_with(|c: char| c.is_ascii_digit())
        };
        let is_expiry = set().all(|it| is_time(it.1));
        let writes = || set().filter(|(it, _)| it.f == OpFunction::Write);
        let is_flag = writes().next().is_some_and(|(_, first)| {
            (first == "1" || !first.contains(|c: char| c.is_ascii_digit() || c == '{'))
                && writes().all(|it| it.1 == first)
        });
        // Conditions make writes fail. Without that evidence, a flag that most successful writes
        // would violate is no condition.
        let count = |outcome| writes().filter(|(it, _)| it.outcome == outcome).count();
        let is_write = |it: &&Operation| it.f == OpFunction::Write;
        let n_failed = history
            .operations
            .iter()
            .filter(is_write)
            .filter(|it| it.outcome == Outcome::Fail)
            .count();
        let is_on_some = writes().count() < history.operations.iter().filter(is_write).count();
        let explains_failures = is_on_some && n_failed > 0 && n_failed == count(Outcome::Fail);
        let keys: FxHashSet<_> = writes().map(|(it, _)| it.key).collect();
        let n_deletes = history
            .operations
            .iter()
            .filter(|it| written_value(history, it) == Some(ValueId::NULL))
            .count();
        let n_repeats = count(Outcome::Ok).saturating_sub(keys.len() + n_deletes);
        let is_absence = explains_failures || n_repeats <= (writes().count() / 4).max(2);
        let is_presence = explains_failures || self.values.len() <= FEW_OPERATIONS && is_on_some;
        let roles = [
            (FieldMeaning::Lease, Excuses, is_expiry && !self.is_metadata()),
            (FieldMeaning::IfAbsent, Reveals, is_flag && is_absence && !self.is_metadata()),
            (FieldMeaning::IfPresent, Reveals, is_flag && is_presence && !self.is_metadata()),
            (
                FieldMeaning::IfMatch,
                Reveals,
                writes().next().is_some() && self.holds_returned_tags(),
            ),
        ];
        roles
            .into_iter()
            .filter(|it| it.2)
            .map(|(role, effect, _)| self.candidate_for(role, effect))
            .collect()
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

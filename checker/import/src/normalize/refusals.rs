//! Interprets a field that says whether an operation applied, such as `"swapped":false` or
//! `"dry_run":true`. Many recorders write it beside an outcome, which then only says that the store
//! answered.

use squall_history::models::is_set_update;
use squall_history::operation::{MISMATCH, OpFunction, Operation, Outcome, UNSPECIFIED_ERROR};
use squall_history::vocabulary::FieldMeaning;

use super::{Normalizer, is_set_history};
use crate::records::{is_read_only_function, json_to_name, parse_flag, says_no_effect};

impl Normalizer<'_> {
    /// Makes each compare-and-set whose status is a mismatch or a missing key a definite failure.
    pub(super) fn apply_mismatches(&mut self) {
        for index in 0..self.history.operations.len() {
            let mut cas = self.history.operations[index];
            if cas.f != OpFunction::Cas || cas.outcome == Outcome::Fail && cas.observed().is_some()
            {
                continue;
            }
            match self.classify_status_or_error(&cas) {
                Some((FieldMeaning::Mismatch, _)) => self.mark_failed(&mut cas, MISMATCH),
                Some((FieldMeaning::Absent, _)) => self.mark_failed_on_missing_key(&mut cas),
                _ => {}
            }
            self.history.operations[index] = cas;
        }
    }

    /// Records that a compare-and-set found no key.
    pub(super) fn mark_failed_on_missing_key(&mut self, cas: &mut Operation) {
        self.mark_failed(cas, UNSPECIFIED_ERROR);
        if cas.outcome == Outcome::Fail {
            cas.observed = self.absent_value();
        }
    }

    fn is_conditional(&self, operation: &Operation) -> bool {
        matches!(self.history.function(operation), "cas" | "acquire")
            || self.is_key_mutation(operation) && self.has_condition(operation)
    }

    /// Corrects the outcome of each operation without a condition whose flag says that it had no
    /// effect.
    ///
    /// A recorder may write `"swapped":false` for every plain write, so the flag counts for a kind of
    /// update only if some updates of that kind did apply.
    pub(super) fn apply_effect_flags(&mut self) {
        if !self.fields.has_any_meaning(&[FieldMeaning::Applied, FieldMeaning::Refused]) {
            return;
        }
        let is_set = is_set_history(self.history, self.context.mapping);
        let mut applied_functions = Vec::new();
        let mut flagged = Vec::new();
        let mut has_refused_update = false;
        for (index, operation) in self.history.operations.iter().enumerate() {
            let is_read = is_read_only_function(self.history.function(operation));
            has_refused_update |= !is_read && self.refusal_of(operation).is_some();
            // These have rules of their own.
            if operation.outcome != Outcome::Ok
                || self.is_conditional(operation)
                || is_set && is_set_update(self.history, operation)
            {
                continue;
            }
            match self.flagged_outcome(operation, is_read) {
                // A delete may only report whether it found the key.
                Outcome::Ok
                    if self.is_delete(operation) || applied_functions.contains(&operation.f) => {}
                Outcome::Ok => applied_functions.push(operation.f),
                outcome => flagged.push((index, outcome, is_read)),
            }
        }
        let has_varying_flag = flagged.iter().any(|(index, _, is_read)| {
            let operation = &self.history.operations[*index];
            !is_read && !self.is_delete(operation) && applied_functions.contains(&operation.f)
        });
        for (index, outcome, is_read) in flagged {
            let mut operation = self.history.operations[index];
            let counts = if is_read {
                // A code that updates have too may only say that the key was missing.
                !has_refused_update
            } else if self.is_delete(&operation) {
                has_varying_flag
            } else {
                applied_functions.contains(&operation.f)
            };
            match outcome {
                _ if !counts => {}
                Outcome::Fail => self.mark_failed(&mut operation, UNSPECIFIED_ERROR),
                _ => operation = operation.with_unknown_outcome(),
            }
            self.history.operations[index] = operation;
        }
    }

    /// Returns the value of the operation's `refused` field, if it is set.
    fn refusal_of(&self, operation: &Operation) -> Option<&str> {
        let field = self.fields.find_by_meaning(operation, FieldMeaning::Refused)?;
        Some(field.json).filter(|json| self.context.mapping.is_set(json))
    }

    fn flagged_outcome(&self, operation: &Operation, is_read: bool) -> Outcome {
        let name =
            self.context.mapping.name_with_meaning(FieldMeaning::Refused).unwrap_or_default();
        let is_mark = |json: &str| {
            is_read || parse_flag(json).is_some() || says_no_effect(json) || says_no_effect(name)
        };
        if self.refusal_of(operation).is_some_and(is_mark) {
            return Outcome::Fail;
        }
        match self.fields.find_by_meaning(operation, FieldMeaning::Applied) {
            Some(field) if !is_read && parse_flag(field.json).is_some() => {
                self.context.mapping.flag_outcome(field.json)
            }
            _ => Outcome::Ok,
        }
    }

    /// Corrects the outcome of each conditional update that succeeded only as a request.
    pub(super) fn apply_refusals(&mut self) {
        let (fields, mapping) = (self.fields, self.context.mapping);
        let updates = self.history.operations.iter().copied().enumerate();
        let updates =
            updates.filter(|(_, it)| it.outcome == Outcome::Ok && self.is_conditional(it));
        let updates: Vec<(usize, Operation)> = updates.collect();
        let flag = |operation: &Operation, meaning| {
            fields.find_by_meaning(operation, meaning).map(|it| it.json).filter(|it| *it != "null")
        };
        let says =
            |it: &Operation| flag(it, FieldMeaning::Applied).map(|it| mapping.flag_outcome(it));
        let any_says = |outcome| updates.iter().any(|(_, it)| says(it) == Some(outcome));
        // A recorder that writes only one value of a flag omits the other.
        let omits_refusals = any_says(Outcome::Ok) && !any_says(Outcome::Fail);
        for (index, mut operation) in updates {
            let refusal = flag(&operation, FieldMeaning::Refused).filter(|it| mapping.is_set(it));
            let words = [flag(&operation, FieldMeaning::Applied), refusal].into_iter().flatten();
            let meaning = |word: String| mapping.response_meaning(&word);
            let status = self.classify_status_or_error(&operation).map(|it| it.0);
            let mut meanings = words.map(json_to_name).filter_map(meaning).chain(status);
            match says(&operation).or(omits_refusals.then_some(Outcome::Fail)) {
                _ if meanings.any(|it| it == FieldMeaning::Mismatch) => {
                    self.mark_failed(&mut operation, MISMATCH)
                }
                said if refusal.is_some() || said == Some(Outcome::Fail) => {
                    self.mark_failed(&mut operation, UNSPECIFIED_ERROR)
                }
                Some(Outcome::Unknown) => operation = operation.with_unknown_outcome(),
                _ => {}
            }
            self.history.operations[index] = operation;
        }
    }
}

//! Interprets a field that says whether a conditional update applied, such as `"swapped":false`.
//! Many recorders write it beside an outcome, which then only says that the store answered.

use squall_history::operation::{MISMATCH, OpFunction, Operation, Outcome, UNSPECIFIED_ERROR};
use squall_history::vocabulary::FieldMeaning;

use super::Normalizer;
use crate::records::json_to_name;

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

    /// Corrects the outcome of each conditional update that succeeded only as a request.
    pub(super) fn apply_refusals(&mut self) {
        let (fields, mapping) = (self.fields, self.context.mapping);
        let is_conditional = |it: &Operation| {
            matches!(self.history.function(it), "cas" | "acquire")
                || self.is_key_mutation(it) && self.has_condition(it)
        };
        let updates = self.history.operations.iter().copied().enumerate();
        let updates = updates.filter(|(_, it)| it.outcome == Outcome::Ok && is_conditional(it));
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

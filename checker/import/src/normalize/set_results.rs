//! Interprets the flags with which `add` and `remove` say whether they changed a set, as in Java and
//! Redis. The same flags could be mere acknowledgements, so the file is checked both ways.

use rustc_hash::FxHashSet;
use squall_history::History;
use squall_history::models::{ModelChoice, SET_CHANGED, SET_UNCHANGED, is_set_update};
use squall_history::operation::{Operation, Outcome};
use squall_history::vocabulary::FieldMeaning;

use super::{Normalizer, RESULT};
use crate::FieldMapping;

pub(crate) fn is_set_history(history: &History, mapping: &FieldMapping) -> bool {
    let has_updates = ["add", "remove"].iter().any(|f| history.functions.find(f).is_some());
    has_updates
        && mapping.model().unwrap_or_else(|| ModelChoice::infer(history)).object_noun()
            == ModelChoice::Set.object_noun()
}

/// Returns the index and the flag of each successful update that returned one. Returns nothing if
/// the results are no flags, such as the elements themselves or the set's size.
pub(super) fn returned_flags(history: &History, mapping: &FieldMapping) -> Vec<(usize, bool)> {
    if !is_set_history(history, mapping) {
        return Vec::new();
    }
    let mut flags = Vec::new();
    let (mut are_echoes, mut are_zeros) = (true, true);
    for (index, update) in history.operations.iter().enumerate() {
        let is_done = update.outcome == Outcome::Ok && is_set_update(history, update);
        let Some(result) = update.observed().filter(|_| is_done) else { continue };
        let flag = match &*history.value(result) {
            "true" | "1" => true,
            "false" | "0" => false,
            _ if result.integer().is_some() => return Vec::new(),
            _ => continue,
        };
        are_echoes &= result == update.argument;
        are_zeros &= result.integer() == Some(0);
        flags.push((index, flag));
    }
    // A constant 0 is a status code.
    if are_echoes || are_zeros { Vec::new() } else { flags }
}

/// Returns whether `flags` say more than acknowledgements would. They do not if each element is
/// added once, and that succeeds.
fn can_flags_matter(history: &History, flags: &[(usize, bool)]) -> bool {
    let mut elements = FxHashSet::default();
    let mut updates = history.operations.iter().filter(|it| is_set_update(history, it));
    flags.iter().any(|(_, flag)| !flag)
        || updates
            .any(|it| history.function(it) == "remove" || !elements.insert((it.key, it.argument)))
}

impl Normalizer<'_> {
    pub(super) fn interpret_set_results(&mut self) {
        let mapping = self.context.mapping;
        if !is_set_history(self.history, mapping) {
            return;
        }
        let returned = returned_flags(self.history, mapping);
        if mapping.name_with_meaning(FieldMeaning::Ack).is_some() {
            for (index, _) in returned {
                self.read_as_acknowledgement(index);
            }
        } else if mapping.meaning_of(RESULT) == Some(FieldMeaning::Applied) {
            self.set_change_results(returned);
        } else if !returned.is_empty() && can_flags_matter(self.history, &returned) {
            self.record_ambiguity(format!("applied={RESULT}"), format!("ack={RESULT}"));
            self.set_change_results(returned);
        }
        let in_fields = (0..self.history.operations.len())
            .filter_map(|index| Some((index, self.flag_in_field(index)?)))
            .collect();
        self.set_change_results(in_fields);
    }

    /// As in a field for outcomes, `false` alone does not prove that an update had no effect.
    fn read_as_acknowledgement(&mut self, index: usize) {
        let update = self.history.operations[index];
        if update.observed().is_some_and(|result| self.history.value(result) == "false") {
            self.history.operations[index] = update.with_unknown_outcome();
        } else {
            self.history.operations[index].observed = update.argument;
        }
    }

    /// Returns whether the update at `index` changed its set, if a field that the user named says so.
    fn flag_in_field(&mut self, index: usize) -> Option<bool> {
        let update: Operation = self.history.operations[index];
        if update.outcome != Outcome::Ok || !is_set_update(self.history, &update) {
            return None;
        }
        let mapping = self.context.mapping;
        if let Some(field) = self.find_field_and_mark_used(&update, FieldMeaning::Refused) {
            return (field.json != "null").then(|| !mapping.is_set(field.json));
        }
        let field = self.find_field_and_mark_used(&update, FieldMeaning::Applied)?;
        match mapping.flag_outcome(field.json) {
            _ if field.json == "null" => None,
            Outcome::Ok => Some(true),
            Outcome::Fail => Some(false),
            Outcome::Unknown => None,
        }
    }

    fn set_change_results(&mut self, flags: Vec<(usize, bool)>) {
        for (index, changed) in flags {
            let json = if changed { SET_CHANGED } else { SET_UNCHANGED };
            if let Ok(result) = self.history.values.intern(json) {
                self.history.operations[index].observed = result;
            }
        }
    }
}

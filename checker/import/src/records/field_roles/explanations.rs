//! Finds the fields that explain the contradictions in a history, whatever their names.

use rustc_hash::FxHashSet;
use squall_history::operation::{Operation, Outcome};
use squall_history::vocabulary::FieldMeaning;

use super::super::columns::FieldColumn;
use super::super::contradictions::count_contradictions;
use super::super::is_read_only_function;
use super::super::mapping::FieldMapping;
use super::super::synonyms::parse_flag;
use super::RoleProposal;
use super::outcomes::WEAK_READS;
use crate::format_name_list;

/// The highest probability that marks fall on the contradictions by chance.
const COINCIDENCE_MAX: f64 = 0.1;

/// Parts of names that describe the store's state, on which a bug may well depend.
const STATE_NAMES: [&str; 6] = ["term", "epoch", "leader", "shard", "batch", "build"];

/// How surely the marks of a field are related to the contradictions.
#[derive(PartialEq, Eq)]
enum MarkEvidence {
    Weak,
    Strong,
}

impl FieldColumn<'_> {
    fn is_incidental(&self) -> bool {
        self.is_metadata() || self.name_contains(&STATE_NAMES)
    }

    fn is_read(&self, operation: &Operation) -> bool {
        is_read_only_function(self.history.function(operation))
    }

    /// Considers a version that only some reads have as the past state that they asked for.
    pub(super) fn as_requested_version(&self, mapping: &FieldMapping) -> Option<RoleProposal> {
        let fits = self.name_contains(&["version", "revision"])
            && self.present().all(|(it, _)| self.is_read(it))
            && self.measure_marks(mapping).is_some();
        fits.then(|| self.propose_meaning("refused", WEAK_READS))
    }

    /// Returns `None` unless most contradictions vanish without the operations that the field marks.
    fn measure_marks(&self, mapping: &FieldMapping) -> Option<MarkEvidence> {
        let marked = Vec::from_iter(self.present().filter(|(_, json)| mapping.is_set(json)));
        let are_reads = marked.iter().all(|(it, _)| self.is_read(it));
        let are_flags =
            marked.iter().all(|(it, json)| !self.is_read(it) && parse_flag(json).is_some());
        if marked.is_empty() || !(are_reads || are_flags) {
            return None;
        }
        let operations = self.history.operations.iter();
        let n_alike = operations.filter(|it| self.is_read(it) == are_reads).count();
        let share = marked.len() as f64 / n_alike as f64;
        let n_before = count_contradictions(self.history, |_| false);
        let n_after = count_contradictions(self.history, |index| {
            self.values[index].is_some_and(|[_, json]| mapping.is_set(json))
        });
        let n_explained = n_before.saturating_sub(n_after);
        if n_explained <= n_after {
            return None;
        }
        let is_repeated = n_explained > 1 && marked.len() > 1;
        if is_repeated && share.powf(n_explained as f64) <= COINCIDENCE_MAX {
            Some(MarkEvidence::Strong)
        } else {
            Some(MarkEvidence::Weak)
        }
    }

    /// Returns why only the user can say whether the field may be ignored.
    pub(crate) fn find_suspicion(&self, mapping: &FieldMapping) -> Option<String> {
        let name = format_name_list(&[&self.name]);
        if self.name_contains(&["fenc"]) && self.history.functions.find("acquire").is_some() {
            Some(format!(
                "{name} suggests tokens, which `--model fenced-lock` checks if they are the `result`"
            ))
        } else if FieldMeaning::from_field(&self.name) == Some(FieldMeaning::Limit) {
            Some(format!("{name} suggests reads that return only a part"))
        } else if !self.is_incidental() && self.measure_marks(mapping) == Some(MarkEvidence::Strong)
        {
            // The marks may be those of dry runs, or of the partition in which a bug loses writes.
            Some(format!(
                "most contradictions vanish without the rows that {name} marks; if those do not count, map it to `refused`"
            ))
        } else if self.may_change_updates() {
            Some(format!("only updates differ in {name}, and several results contradict them"))
        } else {
            None
        }
    }

    /// Returns whether the field sorts the updates into kinds, while several results contradict them.
    fn may_change_updates(&self) -> bool {
        let mut of_reads = FxHashSet::default();
        let mut of_updates = FxHashSet::default();
        let mut has_repeat = false;
        for (operation, values) in self.history.operations.iter().zip(&self.values) {
            let value = values.map(|[_, json]| json);
            if operation.outcome != Outcome::Ok {
                continue;
            } else if self.is_read(operation) {
                of_reads.insert(value);
            } else {
                has_repeat |= !of_updates.insert((self.history.function(operation), value))
                    && value.is_some();
            }
        }
        let n_functions = FxHashSet::from_iter(of_updates.iter().map(|it| it.0)).len();
        of_reads.len() == 1
            && of_updates.len() > n_functions
            && has_repeat
            && !self.is_incidental()
            && count_contradictions(self.history, |_| false) > 1
    }
}

//! Restores the details that normalisation removed, so that a witness quotes the original file.

use super::{LinearizabilityWitness, SHOWN_CHARS_MAX, WitnessRow};
use crate::escape::printable;
use crate::history::History;
use crate::history::annotations::HistoryAnnotations;
use crate::history::operation::{Operation, Outcome};

/// Maximum number of operations for which a witness quotes extra fields from the history file.
const QUOTED_OPERATIONS_MAX: usize = 8;

impl LinearizabilityWitness {
    /// Rewrites the witness's values as they appear in the history file. Also adds notes on file
    /// fields that changed an operation's meaning, such as `if_match`.
    ///
    /// `edn_text` converts a value from JSON to EDN, for a history that was read from EDN.
    pub(crate) fn with_file_notation(
        mut self,
        history: &History,
        edn_text: fn(&str) -> String,
    ) -> LinearizabilityWitness {
        let Some(annotations) = history.annotations() else { return self };
        let find = |witness_op: &WitnessRow| {
            let mut operations = history.operations.iter();
            operations.find(|it| {
                (it.invoke_line(), it.process) == (witness_op.invoke_line, witness_op.process)
            })
        };
        // The last operations are the ones that contradict the others, so quote those.
        let last = self.operations.len().saturating_sub(QUOTED_OPERATIONS_MAX);
        let operations = self.operations[last..].iter().filter_map(find);
        self.because
            .extend(operations.filter_map(|it| describe_source_fields(history, annotations, it)));
        let mut is_respelled = false;
        for witness_op in self.operations.iter_mut().filter(|witness_op| witness_op.folded == 0) {
            is_respelled |= restore_original_values(history, annotations, witness_op).is_some();
        }
        if is_respelled {
            let note = "values are shown as written in the history, but different notations of the same \
                 value are treated as equal, as with `--values alike`";
            self.because.push(note.to_owned());
        }
        if annotations.is_edn {
            self.rewrite_values_as_edn(edn_text);
        }
        self
    }

    /// Rewrites keywords, sets and maps from their internal JSON form into EDN notation.
    fn rewrite_values_as_edn(&mut self, json_to_edn: fn(&str) -> String) {
        let values = self.operations.iter().flat_map(|it| [Some(&it.value), it.asked.as_ref()]);
        let values = values.flatten().filter(|json| json.contains('{') || json.contains("\":"));
        let spelling = |json: &String| {
            (printable(json, SHOWN_CHARS_MAX), printable(&json_to_edn(json), SHOWN_CHARS_MAX))
        };
        let mut spellings: Vec<(String, String)> = values.map(spelling).collect();
        // Replace longer values first, because one value may contain another.
        spellings.sort_unstable_by(|one, other| (other.0.len(), one).cmp(&(one.0.len(), other)));
        spellings.dedup();
        self.edn_notations = spellings;
        self.sentence = self.replace_json_with_edn(self.sentence.clone());
        self.because =
            self.because.iter().map(|line| self.replace_json_with_edn(line.clone())).collect();
    }

    /// Replaces each of the witness's JSON values in `text` with its EDN form. Changes nothing
    /// unless the history was read from EDN.
    pub(super) fn replace_json_with_edn(&self, text: String) -> String {
        self.edn_notations.iter().fold(text, |text, (json, edn)| text.replace(json, edn))
    }
}

/// Returns a note on how the history file recorded `operation`, of the form "line 7 is …, with …".
/// The note gives the operation's original form and the extra fields, such as `if_match`, that
/// affected the check. Returns `None` if it has neither.
fn describe_source_fields(
    history: &History,
    annotations: &HistoryAnnotations,
    operation: &Operation,
) -> Option<String> {
    let shown = |text| printable(text, SHOWN_CHARS_MAX);
    let is_applied =
        |(name, json): &(&str, &str)| annotations.applied_fields.contains(*name) && *json != "null";
    let mut fields: Vec<String> = Vec::new();
    for (name, json) in history.extra_fields(operation).filter(is_applied) {
        let field = format!("{} {}", shown(name), shown(json));
        if !fields.contains(&field) {
            fields.push(field);
        }
    }
    let (line, fields) = (operation.invoke_line(), fields.join(", "));
    match (annotations.original_form(operation), fields.is_empty()) {
        (Some(origin), true) => Some(format!("line {line} is {origin}")),
        (Some(origin), false) => Some(format!("line {line} is {origin}, with {fields}")),
        (None, true) => None,
        (None, false) => Some(format!("line {line} has {fields}")),
    }
}

/// Restores the argument and result of `witness_op` as written in the history file. This undoes the
/// normalisation of values that `--values alike` requests. Returns `None` if the operation's values
/// were not changed.
fn restore_original_values(
    history: &History,
    annotations: &HistoryAnnotations,
    witness_op: &mut WitnessRow,
) -> Option<()> {
    let (argument, result) =
        annotations.original_argument_and_result(witness_op.invoke_line, witness_op.process)?;
    let [argument, result] = [argument, result].map(|it| history.value(it).into_owned());
    let shows_result =
        witness_op.outcome == Outcome::Ok && (witness_op.f == "read" || witness_op.asked.is_some());
    witness_op.asked = witness_op.asked.as_ref().map(|_| argument.clone());
    witness_op.value = if shows_result { result } else { argument };
    Some(())
}

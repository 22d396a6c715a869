//! Prevents false positives from a guessed model that does not fit the history.
//!
//! If reads return values and none resembles anything that was written, the function names are
//! probably misleading: for example, `write` inserts and `read` lists.

use rustc_hash::FxHashSet;

use super::unknown_functions::CUSTOM_MODEL_HINT;
use crate::check::CheckResult;
use crate::check::doubt::{Doubt, Recheck, reconsider};
use crate::escape::printable;
use crate::finding::{Rule, RuleFinding};
use crate::formats::FieldMapping;
use crate::formats::interpret::{HistoryInterpretations, Interpretation, ValueEquality};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::value_text::REAL_NULL;
use crate::history::values::ValueId;
use crate::model::{ModelChoice, ModelValue};

/// Maximum length of a value in a message, in characters.
const SHOWN_CHARS_MAX: usize = 40;

/// The JSON type of a value, used to tell whether a value that was read resembles one that was
/// written.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum JsonShape {
    Number,
    Boolean,
    Text,
    List,
    /// An object, identified by the name of its first field.
    Record(String),
}

impl JsonShape {
    fn from_id(history: &History, value: ValueId) -> JsonShape {
        match value.integer() {
            Some(_) => JsonShape::Number,
            None => JsonShape::from_json(&history.value(value)),
        }
    }

    fn from_value(value: &ModelValue) -> JsonShape {
        match value {
            ModelValue::Json(json) => JsonShape::from_json(json),
            ModelValue::Null | ModelValue::Integer(_) => JsonShape::Number,
        }
    }

    fn from_json(json: &str) -> JsonShape {
        match json.as_bytes().first() {
            Some(b'"') => JsonShape::Text,
            Some(b'[') => JsonShape::List,
            Some(b'{') => {
                JsonShape::Record(json.split("\":").next().unwrap_or_default().to_owned())
            }
            Some(b't' | b'f') => JsonShape::Boolean,
            _ => JsonShape::Number,
        }
    }
}

/// Classifies a history's reads by whether the value read has the same JSON type as some written
/// value.
#[derive(Default)]
struct ReadValueTypeStats {
    /// Indices of the reads that returned a JSON type that no write used.
    misfits: Vec<usize>,
    /// Indices of the reads that returned `[]`. They are listed separately, because `[]` means "no
    /// value" in some models and is an ordinary value in others.
    empty_lists: Vec<usize>,
    n_fitting: usize,
    n_empty: usize,
}

/// Returns the values that an operation may have stored. For an add or enqueue, its result is
/// included as well as its argument, because some stores return the element as they stored it.
fn written_values(history: &History, operation: &Operation) -> [Option<ValueId>; 2] {
    match history.function(operation) {
        "write" => [Some(operation.argument), None],
        "add" | "enqueue" => [Some(operation.argument), operation.observed()],
        "cas" => [history.values.pair(operation.argument).map(|(_, new)| new), None],
        _ => [None, None],
    }
}

impl ReadValueTypeStats {
    fn new(history: &History, model: ModelChoice) -> ReadValueTypeStats {
        let values = history.operations.iter().flat_map(|it| written_values(history, it)).flatten();
        let values = values.filter(|value| *value != ValueId::NULL);
        let shapes: FxHashSet<JsonShape> =
            values.map(|it| JsonShape::from_id(history, it)).collect();
        let mut fit = ReadValueTypeStats::default();
        let real_null = ModelValue::from_json(REAL_NULL);
        for (index, operation) in history.operations.iter().enumerate() {
            let f = history.function(operation);
            if operation.outcome != Outcome::Ok || !matches!(f, "read" | "dequeue" | "drain") {
                continue;
            }
            let seen = ModelValue::from_id(history, operation.observed().unwrap_or(ValueId::NULL));
            let is_list = f == "drain"
                || (f == "read" && model.object_noun() == ModelChoice::Set.object_noun());
            let mut values = seen.members().filter(|_| is_list).unwrap_or_else(|| vec![seen]);
            values.retain(|value| *value != ModelValue::Null && *value != real_null);
            if !is_list && values.iter().any(|it| it.members().is_some_and(|it| it.is_empty())) {
                fit.empty_lists.push(index);
                continue;
            }
            let resembles = |value: &ModelValue| shapes.contains(&JsonShape::from_value(value));
            match values.iter().any(resembles) || shapes.is_empty() {
                _ if values.is_empty() => fit.n_empty += 1,
                true => fit.n_fitting += 1,
                false => fit.misfits.push(index),
            }
        }
        fit
    }

    /// Returns whether the reads are consistent with the guessed model. They are if any of these
    /// holds:
    ///
    /// - some read returned the same JSON type as a write
    /// - no read returned an unexpected type
    /// - just one read did, and others were empty; that is more likely a real violation than a
    ///   wrong guess
    fn fits_guessed_model(&self) -> bool {
        self.n_fitting > 0
            || self.misfits.is_empty()
            || (self.misfits.len() == 1 && self.n_empty > 0)
    }
}

/// Changes an invalid verdict to unknown if the violation may be due to a wrongly guessed model.
/// The sign of a wrong guess is that reads return different JSON types than were written, however
/// the file is interpreted.
///
/// The verdict stays invalid if the history is invalid even without those reads. `check` is called
/// to find that out.
pub(super) fn downgrade_if_model_guess_is_doubtful(
    interpretations: &HistoryInterpretations,
    result: CheckResult,
    mut check: impl Fn(&History) -> CheckResult,
) -> CheckResult {
    let model = result.examination.model;
    let is_known = model.is_register()
        || [ModelChoice::Set, ModelChoice::Queue]
            .iter()
            .any(|known| known.object_noun() == model.object_noun());
    let annotations = interpretations.main.history.annotations();
    if let Some(line) =
        annotations.and_then(|it| it.first_partial_read).filter(|_| model.is_register())
    {
        let message = format!(
            "the history does not look like operations on a register: the read on line {line} \
             asks for parts of a map"
        );
        return result.withdrawn(describe_doubtful_model(model, message, None));
    }
    let candidates = || interpretations.readings().filter(|it| it.question.is_none());
    let is_unwrapped = |interpretation: &&Interpretation| {
        interpretation.flags.contains(&ValueEquality::Alike.cli_option())
    };
    // An interpretation that unwraps values counts only if it makes every read fit.
    let fits = |interpretation: &Interpretation| match ReadValueTypeStats::new(
        &interpretation.history,
        model,
    ) {
        fit if is_unwrapped(&interpretation) => fit.misfits.is_empty(),
        fit => fit.fits_guessed_model(),
    };
    if !is_known || interpretations.has_value_options || candidates().any(fits) {
        return result;
    }
    let history = &candidates()
        .find(|interpretation| !is_unwrapped(interpretation))
        .unwrap_or(&interpretations.main)
        .history;
    let reads = ReadValueTypeStats::new(history, model);
    if reads.misfits.is_empty() {
        return result;
    }
    let doubt = MisfitReads { model, reads, fields: &interpretations.fields };
    reconsider(history, result, &doubt, &mut check)
}

/// The doubt that reads which resemble no written value belong to another model.
struct MisfitReads<'a> {
    model: ModelChoice,
    /// Has at least one misfit.
    reads: ReadValueTypeStats,
    fields: &'a FieldMapping,
}

impl Doubt for MisfitReads<'_> {
    fn weaken(&self, history: &History) -> impl Iterator<Item = History> {
        let mut without = history.clone();
        for &index in self.reads.misfits.iter().chain(&self.reads.empty_lists) {
            without.operations[index] = history.operations[index].with_unknown_outcome();
        }
        std::iter::once(without)
    }

    fn explain(&self, _: &[&RuleFinding], history: &History, _: Recheck<'_>) -> RuleFinding {
        let first = history.operations[self.reads.misfits[0]];
        let returned = history.display_value(first.observed().unwrap_or(ValueId::NULL));
        let message = format!(
            "the history does not look like operations on a {}: no read returns anything \
             resembling a written value; for example, line {} returns {}",
            self.model.object_noun(),
            first.complete_line().unwrap_or_default(),
            printable(&returned, SHOWN_CHARS_MAX),
        );
        let mut hint = None;
        if reads_return_lists_of_written_values(history, &self.reads.misfits) {
            let option = self.fields.to_fields_option(["add=write".to_owned()]);
            hint = Some(format!("if writes insert elements and reads list them, type `{option}`"));
        }
        describe_doubtful_model(self.model, message, hint)
    }
}

/// Returns an unknown finding that says how to choose a model. `hint` comes first.
fn describe_doubtful_model(
    model: ModelChoice,
    message: String,
    hint: Option<String>,
) -> RuleFinding {
    let named = format!(
        "if the object really is a {}, pass `--model {}` to see the violation",
        model.object_noun(),
        model.name()
    );
    let evidence = hint.into_iter().chain([CUSTOM_MODEL_HINT.to_owned(), named]);
    RuleFinding::unknown(Rule::Interpretation, message).with_evidence(evidence)
}

/// Returns whether every read in `read_indices` returned a list whose elements were all written by
/// `write` operations.
fn reads_return_lists_of_written_values(history: &History, read_indices: &[usize]) -> bool {
    let writes = history.operations.iter().filter(|operation| operation.f == OpFunction::Write);
    let written: FxHashSet<ModelValue> =
        writes.map(|write| ModelValue::from_id(history, write.argument)).collect();
    read_indices.iter().all(|&index| {
        let members = history.operations[index]
            .observed()
            .and_then(|it| ModelValue::from_id(history, it).members());
        members.is_some_and(|members| members.iter().all(|member| written.contains(member)))
    })
}

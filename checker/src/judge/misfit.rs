//! Prevents false positives from a guessed model that does not fit the history.
//!
//! If reads return values and none resembles anything that was written, the function names are
//! probably misleading: for example, `write` inserts and `read` lists.

use rustc_hash::FxHashSet;

use super::Judgement;
use super::strangers::OWN_MODEL;
use crate::escape::visible;
use crate::finding::RuleFinding;
use crate::formats::interpret::{Interpretation, Interpretations, Spellings};
use crate::history::History;
use crate::history::operation::{Function, Operation, Outcome};
use crate::history::value_text::REAL_NULL;
use crate::history::values::ValueId;
use crate::model::{ModelChoice, Value};
use crate::verdict::Verdict;

const RULE: &str = "interpretation";

/// Maximum length of a value in a message, in characters.
const SHOWN_CHARS_MAX: usize = 40;

/// The JSON type of a value. Values of the same shape resemble each other.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Shape {
    Number,
    Boolean,
    Text,
    List,
    /// An object, identified by the name of its first field.
    Record(String),
}

impl Shape {
    fn of(json: &str) -> Shape {
        match json.as_bytes().first() {
            Some(b'"') => Shape::Text,
            Some(b'[') => Shape::List,
            Some(b'{') => Shape::Record(json.split("\":").next().unwrap_or_default().to_owned()),
            Some(b't' | b'f') => Shape::Boolean,
            _ => Shape::Number,
        }
    }
}

/// How well the values read in a history match the shapes of the values written.
#[derive(Default)]
struct Fit {
    /// Indices of the reads whose values resemble no write.
    misfits: Vec<usize>,
    /// Indices of the reads of an empty list, which some models treat as null and others as a
    /// value.
    empty_lists: Vec<usize>,
    n_fitting: usize,
    n_empty: usize,
}

/// Returns the value that an operation wrote and, for an add or enqueue, its result, which may be
/// the element.
fn written(history: &History, operation: &Operation) -> [Option<ValueId>; 2] {
    match history.function(operation) {
        "write" => [Some(operation.argument), None],
        "add" | "enqueue" => [Some(operation.argument), operation.observed()],
        "cas" => [history.values.pair(operation.argument).map(|(_, new)| new), None],
        _ => [None, None],
    }
}

impl Fit {
    fn new(history: &History, model: ModelChoice) -> Fit {
        let values = history.operations.iter().flat_map(|it| written(history, it)).flatten();
        let values = values.filter(|value| *value != ValueId::NULL);
        let shapes: FxHashSet<Shape> = values.map(|it| Shape::of(&history.value(it))).collect();
        let mut fit = Fit::default();
        for (index, operation) in history.operations.iter().enumerate() {
            let f = history.function(operation);
            if operation.outcome != Outcome::Ok || !matches!(f, "read" | "dequeue" | "drain") {
                continue;
            }
            let seen = Value::of(history, operation.observed().unwrap_or(ValueId::NULL));
            let is_list = f == "drain" || (f == "read" && model.noun() == ModelChoice::Set.noun());
            let mut values = seen.members().filter(|_| is_list).unwrap_or_else(|| vec![seen]);
            values.retain(|value| *value != Value::Null && *value != Value::of_json(REAL_NULL));
            if !is_list && values.iter().any(|it| it.members().is_some_and(|it| it.is_empty())) {
                fit.empty_lists.push(index);
                continue;
            }
            let resembles = |value: &Value| shapes.contains(&Shape::of(&value.to_string()));
            match values.iter().any(resembles) || shapes.is_empty() {
                _ if values.is_empty() => fit.n_empty += 1,
                true => fit.n_fitting += 1,
                false => fit.misfits.push(index),
            }
        }
        fit
    }

    /// Returns whether the model is plausible. Empty reads fit every model, so a single misfit
    /// among them counts as a violation rather than as a wrong guess.
    fn holds(&self) -> bool {
        self.n_fitting > 0
            || self.misfits.is_empty()
            || (self.misfits.len() == 1 && self.n_empty > 0)
    }
}

/// Downgrades a violation of a guessed model to unknown if no interpretation of the file fits that
/// model. A violation that remains without the misfit reads is kept. `check` checks a modified
/// history.
pub(super) fn unless_misfit(
    all: &Interpretations,
    judgement: Judgement,
    judged: impl Fn(&History) -> Judgement,
) -> Judgement {
    let model = judgement.examination.model;
    let is_known = model.is_register()
        || [ModelChoice::Set, ModelChoice::Queue].iter().any(|known| known.noun() == model.noun());
    let readings = || std::iter::once(&all.main).chain(&all.others);
    let is_unwrapped = |reading: &&Interpretation| reading.flags.contains(&Spellings::Alike.flag());
    // An interpretation that unwraps values counts only if it makes every read fit.
    let fits = |reading: &Interpretation| match Fit::new(&reading.history, model) {
        fit if is_unwrapped(&reading) => fit.misfits.is_empty(),
        fit => fit.holds(),
    };
    if !is_known || all.are_values_given || readings().any(fits) {
        return judgement;
    }
    let history = &readings().find(|reading| !is_unwrapped(reading)).unwrap_or(&all.main).history;
    let Fit { misfits, empty_lists, .. } = Fit::new(history, model);
    let Some(first) = misfits.first().map(|&index| history.operations[index]) else {
        return judgement;
    };
    let mut without = history.clone();
    for &index in misfits.iter().chain(&empty_lists) {
        without.operations[index] = history.operations[index].without_outcome();
    }
    let rest = judged(&without);
    if rest.verdict == Verdict::Invalid {
        return rest;
    }
    let message = format!(
        "the history does not look like operations on a {}: no read returns anything resembling a \
         written value; for example, line {} returns {}",
        model.noun(),
        first.complete_line().unwrap_or_default(),
        visible(&history.shown_value(first.observed().unwrap_or(ValueId::NULL)), SHOWN_CHARS_MAX),
    );
    let as_set = lists_written_values(history, &misfits).then(|| {
        format!(
            "if writes insert elements and reads list them, type `{}`",
            all.fields.option_with(["add=write".to_owned()])
        )
    });
    let named = format!(
        "if the object really is a {}, pass `--model {}` to see the violation",
        model.noun(),
        model.name()
    );
    let evidence = as_set.into_iter().chain([OWN_MODEL.to_owned(), named]);
    let findings = vec![RuleFinding::new(RULE, Verdict::Unknown, message).with_evidence(evidence)];
    Judgement { verdict: Verdict::Unknown, findings, witness: None, notes: rest.notes, ..judgement }
}

/// Returns whether these reads return lists that contain only arguments of `write`.
fn lists_written_values(history: &History, reads: &[usize]) -> bool {
    let writes = history.operations.iter().filter(|operation| operation.f == Function::Write);
    let written: FxHashSet<Value> =
        writes.map(|write| Value::of(history, write.argument)).collect();
    reads.iter().all(|&index| {
        let members =
            history.operations[index].observed().and_then(|it| Value::of(history, it).members());
        members.is_some_and(|members| members.iter().all(|member| written.contains(member)))
    })
}

//! Checks linearizability and summarises the results over all objects: the first violation, the
//! number of further violations, and the objects that could not be checked.

use std::collections::BTreeMap;

use super::invariant;
use crate::finding::{Class, RuleFinding};
use crate::formats::edn_text;
use crate::history::History;
use crate::invariants::Rule;
use crate::linearizability::general::EXTERNAL_ALGORITHM;
use crate::linearizability::{
    ObjectResult, Options, Witness, check_objects, first_violation_of, is_of_transactions,
};
use crate::model::ModelChoice;
use crate::verdict::Verdict;

const RULE: &str = "linearizability";

/// Maximum number of undecided objects that are listed with their reasons.
const UNDECIDED_SHOWN_MAX: usize = 5;

/// Options for checking client operations.
#[derive(Clone, Copy, Default)]
pub struct Judging<'a> {
    /// The model to check. `None` uses the header's model, or else infers one from the operations.
    pub model: Option<ModelChoice>,
    /// The search budget and thread count.
    pub options: Options<'a>,
}

/// How the model for a history was selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chosen {
    /// The user specified the model.
    Asked,
    /// The history's header declares the model.
    Declared,
    /// The model was inferred from the operations.
    Guessed,
}

/// The model that a history was checked against, with the result for each object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Examination {
    /// The model; meaningless if [`ObjectCheckReport::is_external`].
    pub model: ModelChoice,
    /// How the model was selected.
    pub chosen: Chosen,
    /// The result for each object.
    pub objects: Vec<ObjectResult>,
    /// For each algorithm, the number of objects that it decided or was the last to attempt.
    pub algorithms: BTreeMap<&'static str, usize>,
}

impl Examination {
    /// Formats the evidence line that counts the other invalid objects.
    pub(super) fn not_valid(&self, others: usize) -> String {
        let verb = if others == 1 { "is" } else { "are" };
        format!("{others} more of the {} {verb} also invalid", self.counted())
    }

    /// Selects a model and checks every object of `history` against it.
    pub fn of(history: &History, judging: &Judging<'_>) -> Examination {
        let (model, chosen) = chosen(history, judging.model);
        let objects = check_objects(history, model, &judging.options);
        Examination::with_objects(history, model, chosen, objects)
    }

    /// Builds a report from objects that have already been checked.
    pub(super) fn with_objects(
        history: &History,
        model: ModelChoice,
        chosen: Chosen,
        mut objects: Vec<ObjectResult>,
    ) -> Examination {
        for doubt in &history.doubts {
            objects.iter_mut().for_each(|object| object.take_doubt(history, doubt));
        }
        let mut algorithms = BTreeMap::new();
        for object in &objects {
            *algorithms.entry(object.algorithm()).or_insert(0) += 1;
        }
        Examination { model, chosen, objects, algorithms }
    }

    /// Builds a report without objects, for transactions, whose isolation levels are checked all
    /// together.
    pub(super) fn of_transactions(judging: &Judging<'_>) -> Examination {
        let chosen = if judging.model.is_some() { Chosen::Asked } else { Chosen::Declared };
        let algorithms = BTreeMap::from([("isolation levels", 1)]);
        Examination { model: ModelChoice::Kv, chosen, objects: Vec::new(), algorithms }
    }

    /// Returns whether an [`ExternalModel`](crate::model::ExternalModel) was used.
    pub fn is_external(&self) -> bool {
        self.algorithms.contains_key(EXTERNAL_ALGORITHM)
    }

    /// Names an object for a message, such as "key `k3`", "queue `q`" or "the register".
    pub fn name(&self, history: &History, object: &ObjectResult) -> String {
        if self.is_external() {
            let name = object.name(history);
            return name.map_or_else(|| "the history".into(), |name| format!("partition `{name}`"));
        }
        let of_key = matches!(object, ObjectResult::Register(_)) || self.model == ModelChoice::Kv;
        let noun = if of_key { "key" } else { self.model.noun() };
        match object.name(history) {
            Some(name) if of_key && name.contains(", ") => format!("group of keys `{name}`"),
            Some(name) => format!("{noun} `{name}`"),
            None if of_key => "operations without a key".to_owned(),
            None => format!("the {noun}"),
        }
    }

    fn of_verdict(&self, verdict: Verdict) -> impl Iterator<Item = &ObjectResult> {
        self.objects.iter().filter(move |object| object.verdict() == verdict)
    }

    /// Formats the number of objects, such as `79 keys` or `3 objects`.
    pub(super) fn counted(&self) -> String {
        let noun = match self.model {
            _ if self.is_external() => "partitions",
            model if model.is_register() => "keys",
            _ => "objects",
        };
        format!("{} {noun}", self.objects.len())
    }
}

/// Selects the requested model, or else the declared one, or else an inferred one.
pub(super) fn chosen(history: &History, asked: Option<ModelChoice>) -> (ModelChoice, Chosen) {
    match (asked, ModelChoice::declared(history)) {
        (Some(model), _) => (model, Chosen::Asked),
        (None, Some(model)) => (model, Chosen::Declared),
        (None, None) => (ModelChoice::guessed(history), Chosen::Guessed),
    }
}

/// Returns at most one finding per verdict, and the witness of the earliest certain violation.
pub(super) fn findings(
    history: &History,
    examination: &Examination,
) -> (Vec<RuleFinding>, Option<Witness>) {
    if let Some(rule) = Rule::of(examination.model) {
        return invariant::findings(history, examination, rule);
    }
    let violation = first_violation_of(&examination.objects);
    let witness = violation.and_then(|object| object.witness(history, examination.model));
    let witness = witness.map(|witness| witness.quoting_file(history, edn_text));
    let promise = if is_of_transactions(history, examination.model) {
        "strictly serializable"
    } else {
        "linearizable"
    };
    (findings_with_witness(history, examination, witness.as_ref(), promise), witness)
}

/// Builds the findings for a known witness. `guarantee` describes valid objects, such as
/// "linearizable".
pub(super) fn findings_with_witness(
    history: &History,
    examination: &Examination,
    witness: Option<&Witness>,
    promise: &str,
) -> Vec<RuleFinding> {
    let broken = witness.map(|witness| broken(witness, examination));
    broken
        .into_iter()
        .chain(undecided(RULE, history, examination))
        .chain(holds(examination, promise))
        .collect()
}

fn broken(witness: &Witness, examination: &Examination) -> RuleFinding {
    let others = examination.of_verdict(Verdict::Invalid).count().saturating_sub(1);
    let others = (others > 0).then(|| examination.not_valid(others));
    RuleFinding::broken(RULE, Class::Safety, format!("{} {}", witness.key_name(), witness.verb()))
        .with_evidence(
            [witness.sentence.clone()]
                .into_iter()
                .chain(witness.because.iter().cloned())
                .chain(others),
        )
}

/// Lists the objects that could not be checked, with the reasons.
pub(super) fn undecided(
    rule: &str,
    history: &History,
    examination: &Examination,
) -> Option<RuleFinding> {
    let message = |object: &ObjectResult| {
        let reason = object.reason(history).unwrap_or_else(|| "no reason given".to_owned());
        format!("{} could not be checked: {reason}", examination.name(history, object))
    };
    let mut undecided = examination.of_verdict(Verdict::Unknown);
    let first = message(undecided.next()?);
    let mut evidence: Vec<String> =
        undecided.by_ref().take(UNDECIDED_SHOWN_MAX - 1).map(message).collect();
    let others = undecided.count();
    evidence.extend(
        (others > 0).then(|| {
            format!("{others} more of the {} could not be checked", examination.counted())
        }),
    );
    Some(RuleFinding::new(rule, Verdict::Unknown, first).with_evidence(evidence))
}

/// Returns the finding for a history in which every object is valid, and otherwise `None`.
fn holds(examination: &Examination, promise: &str) -> Option<RuleFinding> {
    let all_valid = examination.objects.iter().all(|object| object.verdict() == Verdict::Valid);
    let message = match &examination.objects[..] {
        [] => return None,
        _ if !all_valid => return None,
        [_] if examination.is_external() => format!("the history is {promise}"),
        [only] if examination.model.is_register() => {
            format!("the only key is linearizable (algorithm: {})", only.algorithm())
        }
        [only] => format!(
            "the {} is {promise} (algorithm: {})",
            examination.model.noun(),
            only.algorithm()
        ),
        _ => format!("all {} are {promise}", examination.counted()),
    };
    Some(RuleFinding::new(RULE, Verdict::Valid, message))
}

//! Checks linearizability and summarises the results over all objects: the first violation, the
//! number of further violations, and the objects that could not be checked.

use std::collections::BTreeMap;

use super::invariant;
use crate::finding::{RuleFinding, ViolationClass};
use crate::formats::json_to_edn_text;
use crate::history::History;
use crate::invariants::InvariantRule;
use crate::linearizability::general::EXTERNAL_ALGORITHM;
use crate::linearizability::{
    LinearizabilityWitness, ObjectResult, Options, check_objects, first_object_violation,
    is_transactional,
};
use crate::model::ModelChoice;
use crate::verdict::Verdict;

const RULE: &str = "linearizability";

/// Maximum number of undecided objects that are listed with their reasons.
const UNDECIDED_SHOWN_MAX: usize = 5;

/// Options for checking client operations.
#[derive(Clone, Copy, Default)]
pub struct CheckOptions<'a> {
    /// The model to check. `None` uses the header's model, or else infers one from the operations.
    pub model: Option<ModelChoice>,
    /// The search budget and thread count.
    pub options: Options<'a>,
}

/// How the model for a history was selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelSource {
    /// The user specified the model.
    Asked,
    /// The history's header declares the model.
    Declared,
    /// The model was inferred from the operations.
    Guessed,
}

/// The model that a history was checked against, with the result for each object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectCheckReport {
    /// The model; meaningless if [`ObjectCheckReport::is_external`].
    pub model: ModelChoice,
    /// How the model was selected.
    pub chosen: ModelSource,
    /// The result for each object.
    pub objects: Vec<ObjectResult>,
    /// For each algorithm, the number of objects that it decided or was the last to attempt.
    pub algorithms: BTreeMap<&'static str, usize>,
}

impl ObjectCheckReport {
    /// Formats the evidence line that counts the other invalid objects.
    pub(super) fn describe_other_invalid(&self, others: usize) -> String {
        let verb = if others == 1 { "is" } else { "are" };
        format!("{others} more of the {} {verb} also invalid", self.describe_count())
    }

    /// Selects a model and checks every object of `history` against it.
    pub fn from_history(history: &History, config: &CheckOptions<'_>) -> ObjectCheckReport {
        let (model, source) = select_model(history, config.model);
        let objects = check_objects(history, model, &config.options);
        ObjectCheckReport::from_objects(history, model, source, objects)
    }

    /// Builds a report from objects that have already been checked.
    pub(super) fn from_objects(
        history: &History,
        model: ModelChoice,
        source: ModelSource,
        mut objects: Vec<ObjectResult>,
    ) -> ObjectCheckReport {
        for doubt in &history.doubts {
            objects.iter_mut().for_each(|object| object.apply_doubt(history, doubt));
        }
        let mut algorithms = BTreeMap::new();
        for object in &objects {
            *algorithms.entry(object.algorithm()).or_insert(0) += 1;
        }
        ObjectCheckReport { model, chosen: source, objects, algorithms }
    }

    /// Builds a report without objects, for transactions, whose isolation levels are checked all
    /// together.
    pub(super) fn for_transactions(config: &CheckOptions<'_>) -> ObjectCheckReport {
        let source =
            if config.model.is_some() { ModelSource::Asked } else { ModelSource::Declared };
        let algorithms = BTreeMap::from([("isolation levels", 1)]);
        ObjectCheckReport {
            model: ModelChoice::Kv,
            chosen: source,
            objects: Vec::new(),
            algorithms,
        }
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
        let is_key = matches!(object, ObjectResult::Register(_)) || self.model == ModelChoice::Kv;
        let noun = if is_key { "key" } else { self.model.noun() };
        match object.name(history) {
            Some(name) if is_key && name.contains(", ") => format!("group of keys `{name}`"),
            Some(name) => format!("{noun} `{name}`"),
            None if is_key => "operations without a key".to_owned(),
            None => format!("the {noun}"),
        }
    }

    fn objects_with_verdict(&self, verdict: Verdict) -> impl Iterator<Item = &ObjectResult> {
        self.objects.iter().filter(move |object| object.verdict() == verdict)
    }

    /// Formats the number of objects, such as `79 keys` or `3 objects`.
    pub(super) fn describe_count(&self) -> String {
        let noun = match self.model {
            _ if self.is_external() => "partitions",
            model if model.is_register() => "keys",
            _ => "objects",
        };
        format!("{} {noun}", self.objects.len())
    }
}

/// Selects the requested model, or else the declared one, or else an inferred one.
pub(super) fn select_model(
    history: &History,
    requested: Option<ModelChoice>,
) -> (ModelChoice, ModelSource) {
    match (requested, ModelChoice::from_header(history)) {
        (Some(model), _) => (model, ModelSource::Asked),
        (None, Some(model)) => (model, ModelSource::Declared),
        (None, None) => (ModelChoice::infer(history), ModelSource::Guessed),
    }
}

/// Returns at most one finding per verdict, and the witness of the earliest certain violation.
pub(super) fn model_findings(
    history: &History,
    report: &ObjectCheckReport,
) -> (Vec<RuleFinding>, Option<LinearizabilityWitness>) {
    if let Some(rule) = InvariantRule::for_model(report.model) {
        return invariant::invariant_findings(history, report, rule);
    }
    let violation = first_object_violation(&report.objects);
    let witness = violation.and_then(|object| object.witness(history, report.model));
    let witness = witness.map(|witness| witness.with_file_notation(history, json_to_edn_text));
    let guarantee = if is_transactional(history, report.model) {
        "strictly serializable"
    } else {
        "linearizable"
    };
    (findings_with_witness(history, report, witness.as_ref(), guarantee), witness)
}

/// Builds the findings for a known witness. `guarantee` describes valid objects, such as
/// "linearizable".
pub(super) fn findings_with_witness(
    history: &History,
    report: &ObjectCheckReport,
    witness: Option<&LinearizabilityWitness>,
    guarantee: &str,
) -> Vec<RuleFinding> {
    let violation = witness.map(|witness| violation_finding(witness, report));
    violation
        .into_iter()
        .chain(undecided_finding(RULE, history, report))
        .chain(valid_finding(report, guarantee))
        .collect()
}

fn violation_finding(witness: &LinearizabilityWitness, report: &ObjectCheckReport) -> RuleFinding {
    let others = report.objects_with_verdict(Verdict::Invalid).count().saturating_sub(1);
    let others = (others > 0).then(|| report.describe_other_invalid(others));
    RuleFinding::violation(
        RULE,
        ViolationClass::Safety,
        format!("{} {}", witness.key_name(), witness.verb()),
    )
    .with_evidence(
        [witness.sentence.clone()].into_iter().chain(witness.because.iter().cloned()).chain(others),
    )
}

/// Lists the objects that could not be checked, with the reasons.
pub(super) fn undecided_finding(
    rule: &str,
    history: &History,
    report: &ObjectCheckReport,
) -> Option<RuleFinding> {
    let message = |object: &ObjectResult| {
        let reason = object.reason(history).unwrap_or_else(|| "no reason given".to_owned());
        format!("{} could not be checked: {reason}", report.name(history, object))
    };
    let mut undecided = report.objects_with_verdict(Verdict::Unknown);
    let first = message(undecided.next()?);
    let mut evidence: Vec<String> =
        undecided.by_ref().take(UNDECIDED_SHOWN_MAX - 1).map(message).collect();
    let others = undecided.count();
    evidence.extend(
        (others > 0).then(|| {
            format!("{others} more of the {} could not be checked", report.describe_count())
        }),
    );
    Some(RuleFinding::new(rule, Verdict::Unknown, first).with_evidence(evidence))
}

/// Returns the finding for a history in which every object is valid, and otherwise `None`.
fn valid_finding(report: &ObjectCheckReport, guarantee: &str) -> Option<RuleFinding> {
    let all_valid = report.objects.iter().all(|object| object.verdict() == Verdict::Valid);
    let message = match &report.objects[..] {
        [] => return None,
        _ if !all_valid => return None,
        [_] if report.is_external() => format!("the history is {guarantee}"),
        [only] if report.model.is_register() => {
            format!("the only key is linearizable (algorithm: {})", only.algorithm())
        }
        [only] => {
            format!("the {} is {guarantee} (algorithm: {})", report.model.noun(), only.algorithm())
        }
        _ => format!("all {} are {guarantee}", report.describe_count()),
    };
    Some(RuleFinding::new(RULE, Verdict::Valid, message))
}

//! Checks linearizability and summarises the results over all objects: the first violation, the
//! number of further violations, and the objects that could not be checked.

use std::collections::BTreeMap;

use super::invariant;
use crate::finding::{FindingDetail, Rule};
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::edn::json::json_to_edn_text;
use crate::invariants::{DURABLE_SET, InvariantRule};
use crate::linearizability::general::EXTERNAL_ALGORITHM;
use crate::linearizability::general::invariant::check_rule;
use crate::linearizability::{
    LinearizabilityWitness, ObjectResult, Options, check_objects, first_object_violation,
    has_multi_key_transactions,
};
use crate::model::{ModelChoice, RegisterGuarantees};
use crate::verdict::Verdict;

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
pub enum ModelChoiceSource {
    /// The user requested the model, for example with `--model`.
    Asked,
    /// The history's header declares the model.
    Declared,
    /// The model was inferred from the operations.
    Guessed,
}

/// The result of checking a history against a model. Each object (a key, a queue, a lock and so on)
/// is checked separately and has its own result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelCheckReport {
    /// The model; meaningless if [`ModelCheckReport::uses_external_model`].
    pub model: ModelChoice,
    /// Whether the model was requested, declared in the header or inferred.
    pub chosen: ModelChoiceSource,
    /// The result for each object.
    pub objects: Vec<ObjectResult>,
    /// Number of objects checked by each algorithm. If several algorithms were tried on an object,
    /// only the last one counts.
    pub algorithms: BTreeMap<&'static str, usize>,
}

impl ModelCheckReport {
    /// Formats the evidence line that counts the other invalid objects.
    pub(super) fn format_more_invalid_objects(&self, n_others: usize) -> String {
        let verb = if n_others == 1 { "is" } else { "are" };
        format!("{n_others} more of the {} {verb} also invalid", self.describe_object_count())
    }

    /// Selects a model and checks every object of `history` against it.
    pub fn check_history(history: &History, config: &CheckOptions<'_>) -> ModelCheckReport {
        let (model, source) = select_model(history, config.model);
        let objects = match (model, config.model) {
            (ModelChoice::TolerantSet, Some(ModelChoice::WeakRegister(_))) => {
                let results = check_rule(history, &DURABLE_SET, model, &config.options);
                results.into_iter().map(ObjectResult::Other).collect()
            }
            _ => check_objects(history, model, &config.options),
        };
        ModelCheckReport::from_objects(history, model, source, objects)
    }

    /// Builds a report from objects that have already been checked.
    pub(crate) fn from_objects(
        history: &History,
        model: ModelChoice,
        source: ModelChoiceSource,
        mut objects: Vec<ObjectResult>,
    ) -> ModelCheckReport {
        for doubt in &history.doubts {
            objects
                .iter_mut()
                .for_each(|object| object.mark_unknown_if_affected_by(history, doubt));
        }
        let mut algorithms = BTreeMap::new();
        for object in &objects {
            *algorithms.entry(object.algorithm()).or_insert(0) += 1;
        }
        ModelCheckReport { model, chosen: source, objects, algorithms }
    }

    /// Builds the placeholder report for an isolation check. It lists no objects, because
    /// transactions are checked as a whole rather than key by key.
    pub(super) fn empty_for_isolation_check(config: &CheckOptions<'_>) -> ModelCheckReport {
        let source = if config.model.is_some() {
            ModelChoiceSource::Asked
        } else {
            ModelChoiceSource::Declared
        };
        let algorithms = BTreeMap::from([("isolation levels", 1)]);
        ModelCheckReport { model: ModelChoice::Kv, chosen: source, objects: Vec::new(), algorithms }
    }

    /// Returns whether an [`ExternalModel`](crate::model::ExternalModel) was used.
    pub fn uses_external_model(&self) -> bool {
        self.algorithms.contains_key(EXTERNAL_ALGORITHM)
    }

    /// Names an object for a message, such as "key `k3`", "queue `q`" or "the register".
    pub fn name(&self, history: &History, object: &ObjectResult) -> String {
        if self.uses_external_model() {
            let name = object.name(history);
            return name.map_or_else(|| "the history".into(), |name| format!("partition `{name}`"));
        }
        let is_key = matches!(object, ObjectResult::Register(_)) || self.model == ModelChoice::Kv;
        let noun = if is_key { "key" } else { self.model.object_noun() };
        match object.name(history) {
            Some(name) if is_key && name.contains(", ") => format!("group of keys `{name}`"),
            Some(name) => format!("{noun} `{name}`"),
            None if is_key => "operations without a key".to_owned(),
            None => format!("the {noun}"),
        }
    }

    pub(super) fn objects_with_verdict(
        &self,
        verdict: Verdict,
    ) -> impl Iterator<Item = &ObjectResult> {
        self.objects.iter().filter(move |object| object.verdict() == verdict)
    }

    /// Formats the number of objects, such as `79 keys` or `3 objects`.
    pub(super) fn describe_object_count(&self) -> String {
        let noun = match self.model {
            _ if self.uses_external_model() => "partitions",
            model if model.object_noun() == ModelChoice::Register.object_noun() => "keys",
            _ => "objects",
        };
        format!("{} {noun}", self.objects.len())
    }
}

/// Selects the requested model, or else the declared one, or else an inferred one.
pub(super) fn select_model(
    history: &History,
    requested: Option<ModelChoice>,
) -> (ModelChoice, ModelChoiceSource) {
    match (requested, ModelChoice::from_header(history)) {
        // As in a cluster file, this word is also a guarantee for sets.
        (Some(ModelChoice::WeakRegister(RegisterGuarantees::DURABLE)), _)
            if ModelChoice::infer(history) == ModelChoice::Set =>
        {
            (ModelChoice::TolerantSet, ModelChoiceSource::Asked)
        }
        (Some(model), _) => (model, ModelChoiceSource::Asked),
        (None, Some(model)) => (model, ModelChoiceSource::Declared),
        (None, None) => (ModelChoice::infer(history), ModelChoiceSource::Guessed),
    }
}

/// Summarises `report` as up to three findings: one each for invalid, undecided and valid objects.
/// Also returns the witness of the earliest definite violation, if any.
pub(super) fn model_findings(
    history: &History,
    report: &ModelCheckReport,
) -> (Vec<RuleFinding>, Option<LinearizabilityWitness>) {
    if let Some(rule) = InvariantRule::for_model(report.model) {
        return invariant::invariant_findings(history, report, rule);
    }
    let violation = first_object_violation(&report.objects);
    let witness = violation.and_then(|object| object.witness(history, report.model));
    let witness = witness
        .map(|witness| witness.with_file_notation(history, json_to_edn_text).worded_for(history));
    let guarantee = if has_multi_key_transactions(history, report.model) {
        "strictly serializable"
    } else {
        "linearizable"
    };
    (findings_for_witness(history, report, witness.as_ref(), guarantee), witness)
}

/// Summarises `report` as findings, using `witness` to describe the violation, if any. `guarantee`
/// is the word for a valid object in the message, such as "linearizable".
pub(crate) fn findings_for_witness(
    history: &History,
    report: &ModelCheckReport,
    witness: Option<&LinearizabilityWitness>,
    guarantee: &str,
) -> Vec<RuleFinding> {
    let guarantee = if history.has_real_time() { guarantee } else { "valid in some order" };
    let violation = witness.map(|witness| violation_finding(witness, report));
    violation
        .into_iter()
        .chain(undecided_objects_finding(Rule::Linearizability, history, report))
        .chain(all_objects_valid_finding(report, guarantee))
        .collect()
}

fn violation_finding(witness: &LinearizabilityWitness, report: &ModelCheckReport) -> RuleFinding {
    let others = report.objects_with_verdict(Verdict::Invalid).count().saturating_sub(1);
    let others = (others > 0).then(|| report.format_more_invalid_objects(others));
    RuleFinding::violation(
        Rule::Linearizability,
        ViolationClass::Safety,
        format!("{} {}", witness.key_name(), witness.violation_phrase()),
    )
    .with_evidence(
        [witness.sentence.clone()].into_iter().chain(witness.because.iter().cloned()).chain(others),
    )
}

/// Returns a finding that lists the objects whose verdict is unknown, each with its reason. Returns
/// `None` if there are no such objects.
pub(super) fn undecided_objects_finding(
    rule: Rule,
    history: &History,
    report: &ModelCheckReport,
) -> Option<RuleFinding> {
    let message = |object: &ObjectResult| {
        let reason = object.reason(history).unwrap_or_else(|| "no reason given".to_owned());
        format!("{} could not be checked: {reason}", report.name(history, object))
    };
    let mut undecided = report.objects_with_verdict(Verdict::Unknown);
    let first = undecided.next()?;
    let mut finding = RuleFinding::unknown(rule, message(first));
    if first.cutoff().is_none() && history.doubts.is_empty() {
        finding = finding.with_detail(FindingDetail::UnsupportedOperation);
    }
    let mut evidence: Vec<String> =
        undecided.by_ref().take(UNDECIDED_SHOWN_MAX - 1).map(message).collect();
    let others = undecided.count();
    evidence.extend((others > 0).then(|| {
        format!("{others} more of the {} could not be checked", report.describe_object_count())
    }));
    Some(finding.with_evidence(evidence))
}

/// Returns the finding for a history in which every object is valid, and otherwise `None`.
fn all_objects_valid_finding(report: &ModelCheckReport, guarantee: &str) -> Option<RuleFinding> {
    let all_valid = report.objects.iter().all(|object| object.verdict() == Verdict::Valid);
    let message = match &report.objects[..] {
        [] => return None,
        _ if !all_valid => return None,
        [_] if report.uses_external_model() => format!("the history is {guarantee}"),
        [only] if report.model.is_register() => {
            format!("the only key is {guarantee} (algorithm: {})", only.algorithm())
        }
        [only] => {
            format!(
                "the {} is {guarantee} (algorithm: {})",
                report.model.object_noun(),
                only.algorithm()
            )
        }
        _ => format!("all {} are {guarantee}", report.describe_object_count()),
    };
    let held = FindingDetail::Held(guarantee.to_owned());
    Some(RuleFinding::new(Rule::Linearizability, Verdict::Valid, message).with_detail(held))
}

//! Checks external histories whose operations have conditions, expiry or ranges, and those with
//! fields that are recognised but not checked.

use rustc_hash::{FxHashMap, FxHashSet};

use super::linearizable::{self, CheckOptions, ModelCheckReport};
use super::{CheckAssumptions, CheckResult, isolation};
use crate::finding::{Rule, RuleFinding};
use crate::history::History;
use crate::history::annotations::{HistoryAnnotations, UnsupportedField};
use crate::history::operation::{KeyId, Operation, Outcome};
use crate::linearizability::general::check_custom_model;
use crate::linearizability::{ObjectResult, Options, check_objects};
use crate::model::{ModelChoice, ObjectStoreModel};
use crate::transactions::IsolationLevel;
use crate::verdict::Verdict;

/// Checks linearizability of a key-value history that uses conditional writes, expiry times or key
/// ranges. Returns `None` if the history does not need this checker, or if its model is neither a
/// register nor a key-value store.
pub(super) fn check_advanced_kv_operations(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> Option<CheckResult> {
    let annotations = history.annotations()?;
    let (model, source) = linearizable::select_model(history, config.model);
    let level = assumptions.level.or_else(|| isolation::declared_level(history));
    let has_details = annotations.first_metadata_field.is_some();
    let is_lowered =
        annotations.has_converted_conditional_write || annotations.multi_key_field.is_some();
    // Plain compare-and-sets and transactions can use the normal isolation checker.
    if !(model.is_register() || model == ModelChoice::Kv)
        || !(has_details || is_lowered && level.is_none())
    {
        return None;
    }
    let only_registers = history.functions.iter().all(|name| !matches!(name, "txn" | "append"));
    let model = if only_registers { ModelChoice::CasRegister } else { ModelChoice::Kv };
    let objects = match (has_details, only_registers) {
        (false, _) => check_objects(history, model, &config.options),
        (true, true) => check_keys_with_conditions_or_expiry(history, annotations, &config.options),
        (true, false) => check_with_object_store_model(history, |_| true, &config.options),
    };
    let is_searched = objects.iter().any(|object| matches!(object, ObjectResult::Other(_)));
    let model = if is_searched { ModelChoice::Kv } else { model };
    let report = ModelCheckReport::from_objects(history, model, source, objects);
    let (findings, witness) = linearizable::model_findings(history, &report);
    let result = CheckResult::new(report, findings).with_witness(witness);
    if let Some(level) = level.filter(|level| *level != IsolationLevel::STRICT_SERIALIZABLE)
        && result.witness.is_some()
    {
        let field = history.unexportable_field().unwrap_or_default();
        let message = format!(
            "the history has no valid order, and {} cannot be checked for operations with the \
             field `{field}`",
            isolation::level_name(level)
        );
        let evidence = result.findings[0].evidence.clone();
        return Some(result.withdrawn(
            RuleFinding::unknown(Rule::Interpretation, message).with_evidence(evidence),
        ));
    }
    Some(result)
}

/// Checks each key, using the fast register checker where that is enough.
///
/// The slower object store model is needed for keys with conditional writes or version tags. It
/// also rechecks a key that fails as a register, if an expiry or a rejected operation might explain
/// that.
fn check_keys_with_conditions_or_expiry(
    history: &History,
    annotations: &HistoryAnnotations,
    options: &Options<'_>,
) -> Vec<ObjectResult> {
    let (mut excusable, mut searched) = (FxHashSet::default(), FxHashSet::default());
    for operation in &history.operations {
        let Some(detail) = annotations.metadata(operation) else { continue };
        // The register model knows only some of the reasons why an operation can be rejected.
        if detail.ttl_ns.is_some() || operation.outcome == Outcome::Fail {
            excusable.insert(operation.key);
        }
        if detail.requires_presence || detail.requires_tag.is_some() || detail.tag.is_some() {
            searched.insert(operation.key);
        }
    }
    let registers = check_objects(history, ModelChoice::CasRegister, options);
    let not_valid = registers.iter().filter(|register| register.verdict() != Verdict::Valid);
    searched.extend(not_valid.map(ObjectResult::key).filter(|key| excusable.contains(key)));
    // The other annotations only forbid more, and the register's counterexample is clearer.
    for register in registers.iter().filter(|register| register.verdict() == Verdict::Invalid) {
        if !excusable.contains(&register.key()) {
            searched.remove(&register.key());
        }
    }
    if searched.is_empty() {
        return registers;
    }
    let results = check_with_object_store_model(
        history,
        |operation| searched.contains(&operation.key),
        options,
    );
    if results.len() < registers.len() {
        // An unsupported operation without a key merged the objects, so search the whole history.
        return check_with_object_store_model(history, |_| true, options);
    }
    let mut results: FxHashMap<Option<KeyId>, ObjectResult> =
        results.into_iter().map(|result| (result.key(), result)).collect();
    results.retain(|key, _| searched.contains(key));
    registers.into_iter().map(|it| results.remove(&it.key()).unwrap_or(it)).collect()
}

fn check_with_object_store_model(
    history: &History,
    is_included: impl Fn(&Operation) -> bool,
    options: &Options<'_>,
) -> Vec<ObjectResult> {
    let model = ObjectStoreModel::new(history, is_included);
    let results = check_custom_model(
        &ObjectStoreModel::replace_arguments_with_indices(history),
        &model,
        options,
    );
    results.into_iter().map(ObjectResult::Other).collect()
}

/// Changes the verdict to unknown if the file has a field that the checker ignored, and that could
/// hide or explain a violation.
pub(crate) fn downgrade_if_ignored_fields_matter(
    history: &History,
    option_to_ignore: impl Fn(&str) -> String,
    result: CheckResult,
) -> CheckResult {
    let Some(annotations) = history.annotations() else { return result };
    let matters = |field: &&UnsupportedField| match result.verdict {
        Verdict::Valid => field.may_hide_violation,
        Verdict::Invalid => field.may_cause_false_positive,
        _ => false,
    };
    let field = annotations.unsupported_fields.iter().find(matters);
    let field = field.map(|field| (field.name.as_str(), field.reason.clone()));
    // A change feed reports a key's expiry as a delete that no client issued.
    let is_feed_violation = result.verdict == Verdict::Invalid
        && result.witness.is_none()
        && history.feeds.event_count() > 0
        && annotations.has_any_ttl();
    let feed_field = history.unexportable_field().filter(|_| is_feed_violation);
    let feed_field = feed_field
        .map(|name| (name, "change feeds are not checked for keys that expire".to_owned()));
    let Some((name, reason)) = field.or(feed_field) else { return result };
    let decisive =
        result.most_severe_finding().map(|it| format!(": {}", it.message)).unwrap_or_default();
    let evidence = [
        "to check this field, write your own model and pass it with `--model-program`".to_owned(),
        format!("the verdict is {} with `{}`{decisive}", result.verdict, option_to_ignore(name)),
    ];
    result.withdrawn(RuleFinding::unknown(Rule::Interpretation, reason).with_evidence(evidence))
}

//! Checks external histories whose operations have conditions, expiry or ranges, and those with
//! fields that are recognised but not checked.

use rustc_hash::{FxHashMap, FxHashSet};

use super::linearizable::{self, Examination, Judging};
use super::{Judged, Judgement, Promised, isolation};
use crate::finding::RuleFinding;
use crate::formats::FieldNames;
use crate::history::History;
use crate::history::annotations::{Annotations, UncheckedField};
use crate::history::operation::{KeyId, Operation, Outcome};
use crate::linearizability::general::check_model_of;
use crate::linearizability::{ObjectResult, Options, check_objects};
use crate::model::{ModelChoice, ObjectStore};
use crate::transactions::Level;
use crate::verdict::Verdict;

const RULE: &str = "interpretation";

/// Checks linearizability, taking the history's annotations into account. Returns `None` if no
/// annotation matters, or if the model is not a key-value store.
pub(super) fn judged(
    history: &History,
    judging: &Judging<'_>,
    promised: Promised,
) -> Option<Judged> {
    let annotations = history.annotations()?;
    let (model, chosen) = linearizable::chosen(history, judging.model);
    let level = promised.level.or_else(|| isolation::promised(history));
    let has_details = annotations.detail_field.is_some();
    let is_lowered = annotations.has_conditions || annotations.multi_key_field.is_some();
    // Plain compare-and-sets and transactions can use the normal isolation checker.
    if !(model.is_register() || model == ModelChoice::Kv)
        || !(has_details || is_lowered && level.is_none())
    {
        return None;
    }
    let is_of_registers = history.functions.iter().all(|name| !matches!(name, "txn" | "append"));
    let model = if is_of_registers { ModelChoice::CasRegister } else { ModelChoice::Kv };
    let objects = match (has_details, is_of_registers) {
        (false, _) => check_objects(history, model, &judging.options),
        (true, true) => check_keys(history, annotations, &judging.options),
        (true, false) => search(history, |_| true, &judging.options),
    };
    let is_searched = objects.iter().any(|object| matches!(object, ObjectResult::Other(_)));
    let model = if is_searched { ModelChoice::Kv } else { model };
    let examination = Examination::with_objects(history, model, chosen, objects);
    let (mut findings, mut witness) = linearizable::findings(history, &examination);
    if let Some(level) = level.filter(|level| *level != Level::STRICT_SERIALIZABLE)
        && witness.take().is_some()
    {
        let field = history.unportable_field().unwrap_or_default();
        let message = format!(
            "the history is not linearizable, and {} cannot be checked for operations with the \
             field `{field}`",
            isolation::named(level)
        );
        let evidence = findings.into_iter().next().into_iter().flat_map(|finding| finding.evidence);
        findings = vec![RuleFinding::new(RULE, Verdict::Unknown, message).with_evidence(evidence)];
    }
    Some(Judged { examination, findings, witness, levels: None })
}

/// Checks each key as a register, and runs the general search only where annotations matter. A key
/// that is linearizable without ever expiring needs no search.
fn check_keys(
    history: &History,
    annotations: &Annotations,
    options: &Options<'_>,
) -> Vec<ObjectResult> {
    let (mut excusable, mut searched) = (FxHashSet::default(), FxHashSet::default());
    for operation in &history.operations {
        let Some(detail) = annotations.detail(operation) else { continue };
        // The register model knows only some of the reasons why an operation can be rejected.
        if detail.lifetime_ns.is_some() || operation.outcome == Outcome::Fail {
            excusable.insert(operation.key);
        }
        if detail.requires_presence || detail.requires_tag.is_some() || detail.tag.is_some() {
            searched.insert(operation.key);
        }
    }
    let registers = check_objects(history, ModelChoice::CasRegister, options);
    let open = registers.iter().filter(|register| register.verdict() != Verdict::Valid);
    searched.extend(open.map(ObjectResult::key).filter(|key| excusable.contains(key)));
    // The other annotations only forbid more, and the register's counterexample is clearer.
    for register in registers.iter().filter(|register| register.verdict() == Verdict::Invalid) {
        if !excusable.contains(&register.key()) {
            searched.remove(&register.key());
        }
    }
    if searched.is_empty() {
        return registers;
    }
    let results = search(history, |operation| searched.contains(&operation.key), options);
    if results.len() < registers.len() {
        // An unsupported operation without a key merged the objects, so search the whole history.
        return search(history, |_| true, options);
    }
    let mut results: FxHashMap<Option<KeyId>, ObjectResult> =
        results.into_iter().map(|result| (result.key(), result)).collect();
    results.retain(|key, _| searched.contains(key));
    registers.into_iter().map(|it| results.remove(&it.key()).unwrap_or(it)).collect()
}

fn search(
    history: &History,
    is_wanted: impl Fn(&Operation) -> bool,
    options: &Options<'_>,
) -> Vec<ObjectResult> {
    let model = ObjectStore::new(history, is_wanted);
    let results = check_model_of(&ObjectStore::indexed(history), &model, options);
    results.into_iter().map(ObjectResult::Other).collect()
}

/// Downgrades the verdict to unknown if an unchecked field could change it.
pub(super) fn with_unchecked_fields(
    history: &History,
    given: &FieldNames,
    judgement: Judgement,
) -> Judgement {
    let Some(annotations) = history.annotations() else { return judgement };
    let matters = |field: &&UncheckedField| match judgement.verdict {
        Verdict::Valid => field.may_forbid,
        Verdict::Invalid => field.may_excuse,
        _ => false,
    };
    let field = annotations.unchecked.iter().find(matters);
    let field = field.map(|field| (field.name.as_str(), field.reason.clone()));
    // A change feed reports a key's expiry as a delete that no client issued.
    let is_of_feed = judgement.verdict == Verdict::Invalid
        && judgement.witness.is_none()
        && history.feeds.event_count() > 0
        && annotations.has_expiry();
    let of_feed = history.unportable_field().filter(|_| is_of_feed);
    let of_feed =
        of_feed.map(|name| (name, "change feeds are not checked for keys that expire".to_owned()));
    let Some((name, reason)) = field.or(of_feed) else { return judgement };
    let decisive = judgement.decisive().map(|it| format!(": {}", it.message)).unwrap_or_default();
    let evidence = [
        "to check this field, write your own model and pass it with `--model-program`".to_owned(),
        format!(
            "the verdict is {} with `{}`{decisive}",
            judgement.verdict,
            given.option_with([format!("ignore={name}")])
        ),
    ];
    let findings = vec![RuleFinding::new(RULE, Verdict::Unknown, reason).with_evidence(evidence)];
    Judgement { verdict: Verdict::Unknown, findings, witness: None, ..judgement }
}

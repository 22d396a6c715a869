//! Checks plain reads and writes at an isolation level, treating each as a single-operation
//! transaction.
//!
//! A linearizable history satisfies every level, because linearizability is local (Herlihy and
//! Wing 1990) and no level demands more of single operations. So the linearizability check serves
//! as a fallback when the isolation checker cannot decide.

use rustc_hash::FxHashSet;

use super::isolation::{level_name, result_from_levels, why_undecided};
use super::linearizable::{CheckOptions, ModelCheckReport, select_model};
use super::{CheckAssumptions, CheckResult};
use crate::finding::RuleFinding;
use crate::finding::{FindingDetail, Rule};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation};
use crate::history::sessions::Sessions;
use crate::history::timeline::Timeline;
use crate::model::ModelChoice;
use crate::transactions::{
    IsolationLevel, IsolationReport, Options, OrderConstraint, convert_operations,
};
use crate::verdict::Verdict;

/// Checks plain reads and writes at isolation level `level`, treating each as a one-operation
/// transaction. Returns `None` if the caller should check the history against its model instead,
/// for example when `level` amounts to linearizability.
pub(super) fn check_operations_at_level(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    level: IsolationLevel,
    timeline: &Timeline,
) -> Option<CheckResult> {
    let (model, _) = select_model(history, config.model);
    if !matches!(model, ModelChoice::Register | ModelChoice::CasRegister | ModelChoice::Kv) {
        let noun = model.object_noun();
        let message = format!(
            "isolation levels apply only to transactions, registers and lists, but this history \
             is of a {noun}: remove `--promises` to check it as a {noun}"
        );
        return assumptions.level.is_some().then(|| result_with_unknown_verdict(config, message));
    }
    if history.operations.is_empty() {
        return None;
    }
    // For single operations, strict serializability is linearizability, and registers have a
    // dedicated checker.
    let is_strict = level == IsolationLevel::STRICT_SERIALIZABLE;
    let is_register_op = |operation: &Operation| !matches!(operation.f, OpFunction::Other(_));
    let has_times = !assumptions.lacks_real_time;
    if is_strict
        && has_times
        && history.operations.iter().all(is_register_op)
        && real_time_implies_session_order(history)
    {
        return None;
    }
    let why = match check_as_transactions(history, config, assumptions, level, timeline) {
        Ok(checked) => return Some(checked),
        Err(_) if is_strict && has_times => return None,
        Err(why) => why,
    };
    let is_implied = has_times || level.order != OrderConstraint::RealTime;
    let checked =
        is_implied.then(|| prove_level_via_linearizability(history, config, level)).flatten();
    Some(checked.unwrap_or_else(|| {
        result_with_unknown_verdict(
            config,
            format!("{} could not be checked: {why}", level_name(level)),
        )
    }))
}

/// Runs the isolation checker with each operation as a transaction.
///
/// # Errors
/// Returns the reason (lower case, no full stop) if the level cannot be decided.
fn check_as_transactions(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    level: IsolationLevel,
    timeline: &Timeline,
) -> Result<CheckResult, String> {
    let converted = convert_operations(history, !assumptions.initial_state_unknown)
        .map_err(|why| why.to_string())?;
    let options = Options::default().with_stop(config.options.stop);
    let mut levels =
        IsolationReport::check(&converted.transactions, &options).map_err(|why| why.to_string())?;
    levels.promised = Some(level);
    levels.set_time_source(history, !assumptions.lacks_real_time);
    match (levels.holds(level), converted.open) {
        (Some(true), Some(open)) => return Err(open),
        (None, _) => return Err(why_undecided(&levels, level).to_owned()),
        _ => {}
    }
    let mut checked = result_from_levels(config, levels, timeline);
    if checked.verdict != Verdict::Valid {
        return Ok(checked);
    }
    // The history cannot be valid if some operation could not be interpreted.
    if let Some(doubt) = history.doubts.first() {
        return Ok(checked
            .with_findings(vec![RuleFinding::unknown(Rule::Isolation, doubt.reason.clone())]));
    }
    checked.findings[0].evidence.extend(unchecked_cas_note(converted.n_silent));
    Ok(checked)
}

fn unchecked_cas_note(n_unchecked: usize) -> Option<String> {
    let which = match n_unchecked {
        0 => return None,
        1 => "1 failed compare-and-set was".to_owned(),
        many => format!("{many} failed compare-and-sets were"),
    };
    Some(format!(
        "{which} not checked at this isolation level, because the value found in the key was not \
         recorded"
    ))
}

/// Builds a result with an unknown verdict and `message` as the reason.
pub(super) fn result_with_unknown_verdict(
    config: &CheckOptions<'_>,
    message: String,
) -> CheckResult {
    CheckResult::new(
        ModelCheckReport::empty_for_isolation_check(config),
        vec![RuleFinding::new(Rule::Isolation, Verdict::Unknown, message)],
    )
}

/// Tries to show that the history satisfies `level` by showing that it is linearizable, which is
/// stronger. Returns a valid result on success, and otherwise `None`.
fn prove_level_via_linearizability(
    history: &History,
    config: &CheckOptions<'_>,
    level: IsolationLevel,
) -> Option<CheckResult> {
    if !real_time_implies_session_order(history) {
        return None;
    }
    let report = ModelCheckReport::check_history(history, config);
    let is_valid = report.objects.iter().all(|object| object.verdict() == Verdict::Valid);
    let why = if history.has_real_time() { ": the history is linearizable" } else { "" };
    let message = format!("{} holds{why}", level_name(level));
    let findings = vec![
        RuleFinding::new(Rule::Isolation, Verdict::Valid, message)
            .with_detail(FindingDetail::Held(level.title().to_string())),
    ];
    is_valid.then_some(CheckResult::new(report, findings))
}

/// Returns whether real-time order alone keeps each client's operations in order. It does not if
/// the clocks are inexact, or if a client invokes an operation at the instant its previous one
/// completes: the two would count as concurrent.
pub(super) fn real_time_implies_session_order(history: &History) -> bool {
    let sessions = Sessions::from_names(history);
    let ends =
        history.operations.iter().filter_map(|it| Some((sessions.session(it), it.returned_ns()?)));
    let ends: FxHashSet<_> = ends.collect();
    let begins_at_an_end = |it: &Operation| ends.contains(&(sessions.session(it), it.invoked_ns));
    history.clock_error_ns() == 0 && !history.operations.iter().any(begins_at_an_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_to_back_operations_lose_session_order() {
        let keeps_order = |begin: u64| {
            let lines = format!(
                r#"{{"time":1,"type":"invoke","process":0,"f":"write","value":1}}
{{"time":5,"type":"ok","process":0,"f":"write","value":1}}
{{"time":{begin},"type":"invoke","process":0,"f":"read"}}
{{"time":9,"type":"ok","process":0,"f":"read","value":1}}"#
            );
            real_time_implies_session_order(&History::read(lines.as_bytes()).expect("a history"))
        };
        assert!(keeps_order(6) && !keeps_order(5));
    }
}

//! Checks plain reads and writes at an isolation level, treating each as a single-operation
//! transaction.
//!
//! A linearizable history satisfies every level, because linearizability is local (Herlihy and
//! Wing 1990) and no level demands more of single operations. So the linearizability check serves
//! as a fallback when the isolation checker cannot decide.

use rustc_hash::FxHashSet;

use super::isolation::{NO_ORDER, RULE, named, of_levels};
use super::linearizable::{Examination, Judging, chosen};
use super::timeline::Timeline;
use super::{Judged, Promised};
use crate::finding::RuleFinding;
use crate::history::History;
use crate::history::operation::{Function, Operation};
use crate::model::ModelChoice;
use crate::transactions::{Level, Levels, Options, Order, of_operations};
use crate::verdict::Verdict;

/// Checks plain operations at `level`. Returns `None` if their own model should check them instead.
pub(super) fn by_level(
    history: &History,
    judging: &Judging<'_>,
    given: Promised,
    level: Level,
    timeline: &Timeline,
) -> Option<Judged> {
    let (model, _) = chosen(history, judging.model);
    if !matches!(model, ModelChoice::Register | ModelChoice::CasRegister | ModelChoice::Kv) {
        let noun = model.noun();
        let message = format!(
            "isolation levels apply only to transactions, registers and lists, but this history \
             is of a {noun}: remove `--level` to check it as a {noun}"
        );
        return given.level.is_some().then(|| unknown(judging, message));
    }
    if history.operations.is_empty() {
        return None;
    }
    // For single operations, strict serializability is linearizability, and registers have a
    // dedicated checker.
    let is_strict = level == Level::STRICT_SERIALIZABLE;
    let is_of_registers = |operation: &Operation| !matches!(operation.f, Function::Other(_));
    let has_times = !given.lacks_real_time;
    if is_strict
        && has_times
        && history.operations.iter().all(is_of_registers)
        && clients_pause(history)
    {
        return None;
    }
    let why = match judged(history, judging, given, level, timeline) {
        Ok(judged) => return Some(judged),
        Err(_) if is_strict && has_times => return None,
        Err(why) => why,
    };
    let is_implied = has_times || level.order != Order::RealTime;
    let judged = is_implied.then(|| by_linearizability(history, judging, level)).flatten();
    Some(judged.unwrap_or_else(|| {
        unknown(judging, format!("{} could not be checked: {why}", named(level)))
    }))
}

/// Runs the isolation checker with each operation as a transaction.
///
/// # Errors
/// Returns the reason (lower case, no full stop) if the level cannot be decided.
fn judged(
    history: &History,
    judging: &Judging<'_>,
    given: Promised,
    level: Level,
    timeline: &Timeline,
) -> Result<Judged, String> {
    let read =
        of_operations(history, !given.may_begin_with_values).map_err(|why| why.to_string())?;
    let options = Options::default().with_stop(judging.options.stop);
    let mut levels = Levels::of(&read.transactions, &options).map_err(|why| why.to_string())?;
    levels.promised = Some(level);
    levels.has_real_time = !given.lacks_real_time;
    match (levels.holds(level), read.open) {
        (Some(true), Some(open)) => return Err(open),
        (None, _) => {
            return Err(levels.open_because.first().map_or(NO_ORDER, |why| why).to_owned());
        }
        _ => {}
    }
    let mut judged = of_levels(judging, levels, timeline);
    for finding in &mut judged.findings {
        if finding.verdict != Verdict::Valid {
            continue;
        }
        // The history cannot be valid if some operation could not be interpreted.
        match history.doubts.first() {
            Some(doubt) => {
                *finding = RuleFinding::new(RULE, Verdict::Unknown, doubt.reason.clone());
            }
            None => finding.evidence.extend(silent(read.n_silent)),
        }
    }
    Ok(judged)
}

fn silent(n_silent: usize) -> Option<String> {
    let which = match n_silent {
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
fn unknown(judging: &Judging<'_>, message: String) -> Judged {
    Judged {
        examination: Examination::of_transactions(judging),
        findings: vec![RuleFinding::new(RULE, Verdict::Unknown, message)],
        witness: None,
        levels: None,
    }
}

/// Returns a valid result if the history is linearizable, which implies `level`.
fn by_linearizability(history: &History, judging: &Judging<'_>, level: Level) -> Option<Judged> {
    if !clients_pause(history) {
        return None;
    }
    let examination = Examination::of(history, judging);
    let is_valid = examination.objects.iter().all(|object| object.verdict() == Verdict::Valid);
    let message = format!("{} holds: the history is linearizable", named(level));
    let findings = vec![RuleFinding::new(RULE, Verdict::Valid, message)];
    is_valid.then_some(Judged { examination, findings, witness: None, levels: None })
}

/// Returns whether clocks are exact and no client invokes an operation at the instant its previous
/// one completes. Linearizability would treat such operations as concurrent, losing session order.
fn clients_pause(history: &History) -> bool {
    let ends: FxHashSet<(u64, u64)> = history
        .operations
        .iter()
        .filter_map(|operation| Some((operation.process, operation.returned_ns()?)))
        .collect();
    let begins_at_an_end =
        |operation: &Operation| ends.contains(&(operation.process, operation.invoked_ns));
    history.clock_error_ns() == 0 && !history.operations.iter().any(begins_at_an_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_asks_at_once_does_not_pause() {
        let pauses = |begin: u64| {
            let lines = format!(
                r#"{{"time":1,"type":"invoke","process":0,"f":"write","value":1}}
{{"time":5,"type":"ok","process":0,"f":"write","value":1}}
{{"time":{begin},"type":"invoke","process":0,"f":"read"}}
{{"time":9,"type":"ok","process":0,"f":"read","value":1}}"#
            );
            clients_pause(&History::read(lines.as_bytes()).expect("a history"))
        };
        assert!(pauses(6) && !pauses(5));
    }
}

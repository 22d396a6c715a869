//! Writes a report's opening sentence in plain language, for database operators who do not know the
//! names of the rules.

use squall_checker::check::Rule;
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::history::register_effect::{attempted_value, describe_unwritten_value};
use squall_checker::history::timeline::Timeline;
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::note::Note;
use squall_checker::verdict::Verdict;

use crate::report::Report;
use crate::report::page::to_sentence;
use crate::report::witness::ConflictingOperations;
use crate::report::witness::short_text::{self as names, abbreviate, format_duration};
use crate::support::console::formatting::plural;

/// Describes the anomaly that a client observed. `older` is the adjective for an outdated value.
pub(super) fn describe_witness(
    history: &History,
    witness: &LinearizabilityWitness,
    conflict: Option<ConflictingOperations<'_>>,
    older: &str,
) -> String {
    let checker_sentence = || to_sentence(&witness.sentence);
    // Only registers get a custom sentence; for other objects the checker's is already plain.
    match conflict.filter(|_| witness.heart.is_none()) {
        Some(conflict) => {
            describe_register_anomaly(history, &conflict, older).unwrap_or_else(checker_sentence)
        }
        None => checker_sentence(),
    }
}

fn describe_register_anomaly(
    history: &History,
    conflict: &ConflictingOperations<'_>,
    older: &str,
) -> Option<String> {
    let ConflictingOperations { impossible: read, contradicted: against, .. } = *conflict;
    let reader = process_label(history, read);
    let seen = read.observed().filter(|_| read.f == OpFunction::Read)?;
    let seen = abbreviate(&history.display_value(seen));
    let Some(newer) = against else {
        let on_key = history.operations.iter().filter(|operation| operation.key == read.key);
        let writes = on_key.filter(|it| attempted_value(history, it) == read.observed());
        let mut outcomes = writes.map(|write| write.outcome);
        return match (outcomes.next(), outcomes.next()) {
            (None, _) if seen != "null" => Some(format!(
                "{reader} read {seen}, but {}.",
                describe_unwritten_value(history, read)
            )),
            (Some(Outcome::Fail), None) => {
                Some(format!("{reader} read {seen}, although the write of {seen} had failed."))
            }
            _ => None,
        };
    };
    let later = format_duration(read.invoked_ns.saturating_sub(newer.returned_ns()?));
    let is_own = process_label(history, newer) == reader;
    let what = match seen.as_str() {
        "null" => "found no value".to_owned(),
        // Unless later reads tell, the other read may be the stale one.
        seen if newer.f == OpFunction::Read && older != "stale" => format!("read {seen}"),
        seen => format!("read the {older} value {seen}"),
    };
    if newer.f == OpFunction::Read {
        let newest = match abbreviate(&history.display_value(newer.observed()?)).as_str() {
            "null" => "found no value".to_owned(),
            newest => format!("read {newest}"),
        };
        return Some(if is_own {
            format!("{reader} {newest}, and {later} later it {what}.")
        } else {
            let other = process_label(history, newer).replacen('P', "p", 1);
            format!("{reader} {what}, although {other} had {newest} ({later} earlier).")
        });
    }
    let pair = history.values.pair(newer.argument).filter(|_| newer.f == OpFunction::Cas);
    let written = abbreviate(&history.display_value(pair.map_or(newer.argument, |(_, new)| new)));
    Some(if written == "null" {
        format!(
            "A deleted value came back: {} read {seen}, although the delete was acknowledged {later} earlier.",
            reader.replacen('P', "p", 1)
        )
    } else if is_own {
        format!("{reader} did not see its own write of {written}: {later} later it {what}.")
    } else {
        format!(
            "{reader} {what}, although the write of {written} was acknowledged {later} earlier."
        )
    })
}

/// Returns a label such as `Process 3`.
fn process_label(history: &History, operation: &Operation) -> String {
    format!("Process {}", names::process_name(history, operation.process))
}

/// Explains the report's verdict in plain language.
pub(super) fn describe_verdict(report: &Report, timeline: &Timeline) -> String {
    let result = &report.judgement;
    let Some(finding) = result.most_severe_finding() else {
        return "Nothing was checked.".to_owned();
    };
    let message = to_sentence(&finding.message.replace('`', ""));
    if result.verdict != Verdict::Valid {
        return message;
    }
    let operations = plural(report.numbers.outcomes.total(), "operation");
    let faults = match timeline.injected().count() as u64 {
        0 => "no faults".to_owned(),
        count => plural(count, "fault"),
    };
    let limit = result.notes.iter().find(|note| **note == Note::NoRealTime);
    let limit =
        limit.map(|note| format!(" {}", to_sentence(&note.to_string()))).unwrap_or_default();
    if report.has_only_drivers() {
        format!("{message} The run had {faults}.{limit}")
    } else if result.examination.model.is_register()
        && finding.rule == Rule::Linearizability
        && !result.notes.contains(&Note::NoRealTime)
    {
        format!(
            "The history is linearizable: every operation appears to take effect at one instant \
             between its invocation and its response. The run had {operations} and \
             {faults}.{limit}"
        )
    } else {
        format!("{} The run had {operations} and {faults}.{limit}", message)
    }
}

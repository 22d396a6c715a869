//! Writes a report's opening sentence in plain language, for database operators who do not know the
//! names of the rules.

use squall_checker::history::History;
use squall_checker::history::operation::{Function, Operation, Outcome};
use squall_checker::judge::timeline::Timeline;
use squall_checker::linearizability::Witness;
use squall_checker::verdict::Verdict;

use crate::report::Report;
use crate::report::page::sentence;
use crate::report::witness::Clash;
use crate::report::witness::words::{self as names, duration, value};
use crate::report::words::plural;

/// Describes the anomaly that a client observed.
pub(super) fn of_witness(history: &History, witness: &Witness, clash: Option<Clash<'_>>) -> String {
    let said = || sentence(&names::of_clients(history, &witness.sentence));
    // Only registers get a custom sentence; for other objects the checker's is already plain.
    match clash.filter(|_| witness.heart.is_none()) {
        Some(clash) => of_register(history, &clash).unwrap_or_else(said),
        None => said(),
    }
}

fn of_register(history: &History, clash: &Clash<'_>) -> Option<String> {
    let Clash { impossible: read, against, .. } = *clash;
    let reader = client(history, read);
    let seen = value(&history.shown_value(read.observed()?));
    let Some(newer) = against else {
        let writes = history.operations.iter().filter(|operation| {
            operation.key == read.key
                && operation.f == Function::Write
                && history.value(operation.argument)
                    == history.value(read.observed().unwrap_or(operation.argument))
        });
        let mut outcomes = writes.map(|write| write.outcome);
        return match (outcomes.next(), outcomes.next()) {
            (None, _) if seen != "null" => {
                Some(format!("{reader} read {seen}, which no client ever wrote."))
            }
            (Some(Outcome::Fail), None) => {
                Some(format!("{reader} read {seen}, although the write of {seen} had failed."))
            }
            _ => None,
        };
    };
    let later = duration(read.invoked_ns.saturating_sub(newer.returned_ns()?));
    let is_own = client(history, newer) == reader;
    let what =
        if seen == "null" { "nothing".to_owned() } else { format!("the stale value {seen}") };
    if newer.f == Function::Read {
        let newest = value(&history.shown_value(newer.observed()?));
        return Some(if is_own {
            format!("{reader} read {newest}, and {later} later it read {what}.")
        } else {
            let other = client(history, newer).to_lowercase();
            format!("{reader} read {what}, {later} after {other} had read {newest}.")
        });
    }
    let written = value(&history.shown_value(newer.argument));
    Some(if is_own {
        format!("{reader} did not see its own write of {written}: {later} later it read {what}.")
    } else {
        format!("{reader} read {what}, {later} after the write of {written} was acknowledged.")
    })
}

/// Returns a label such as `Client 3`. It names the client rather than the process, which changes
/// after each unknown outcome.
fn client(history: &History, operation: &Operation) -> String {
    format!("Client {}", names::client(history, operation.process))
}

/// Explains the report's verdict in plain language.
pub(super) fn of_verdict(report: &Report, timeline: &Timeline) -> String {
    let judgement = &report.judgement;
    let Some(finding) = judgement.decisive() else { return "Nothing was checked.".to_owned() };
    let message = sentence(&finding.message.replace('`', ""));
    if judgement.verdict != Verdict::Valid {
        return message;
    }
    let on = plural(report.numbers.outcomes.all(), "operation");
    let faults = match timeline.injected().count() as u64 {
        0 => "no faults".to_owned(),
        count => plural(count, "fault"),
    };
    if judgement.examination.model.is_register() {
        format!(
            "The history is linearizable: every operation appears to take effect at one instant \
             between its invocation and its response. The run had {on} and {faults}."
        )
    } else {
        format!("{} The run had {on} and {faults}.", message)
    }
}

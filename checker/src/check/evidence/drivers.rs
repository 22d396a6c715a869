//! Checks that drivers evaluated something, and were still at work after the last heal.
//!
//! An SDK reports only the first pass of an assertion in each process. Silence therefore cannot tell
//! a driver that works from one that hangs.

use std::collections::BTreeSet;

use super::load::verified_last_heal_ns;
use super::{EvidenceCheckInputs, RunEvidence};
use crate::check::{assertions, drivers};
use crate::escape::printable;
use crate::history::History;
use crate::history::driver_events::{
    AUXILIARY_PREFIX, DRIVER_FIELD, DriverCommand, DriverEnding, DriverEvent, TEST_SOURCE_SUFFIX,
};

/// Maximum length of a list of test commands, in characters.
const LIST_CHARS_MAX: usize = 300;

/// Returns whether `source` is an auxiliary service, or a test command other than a driver.
fn is_beside_the_cluster(source: &str) -> bool {
    source.starts_with(AUXILIARY_PREFIX) || source.ends_with(TEST_SOURCE_SUFFIX)
}

/// Notes the test commands about which the run says nothing.
fn note_tests_not_run(history: &History, evidence: &mut RunEvidence) {
    let mut explained: BTreeSet<String> =
        drivers::exits(history).filter_map(|it| it.1.test).collect();
    let mut note = |message: String, remedy: &str| {
        evidence.record_missing_minor_evidence(printable(&message, LIST_CHARS_MAX), remedy);
    };
    // The list of commands is the first of these events.
    for event in history.marks.iter().rev().filter_map(|mark| mark.driver_event()) {
        match event {
            DriverEvent::TestSkipped { test, reason } => {
                let remedy = "if it needs more time, raise `timeout` in `[driver]`; if a fault killed its \
                              node, move it to a service without a role";
                note(format!("`{test}` did not run, because {reason}"), remedy);
                explained.insert(test);
            }
            DriverEvent::TestCommands { mut commands, ignored } => {
                commands.retain(|test| !explained.contains(test));
                if !commands.is_empty() {
                    let remedy = "use `squall fuzz` or `--runs`, as each seed chooses among those that the \
                                  rules allow";
                    note(
                        format!("test commands that did not run: {}", commands.join(", ")),
                        remedy,
                    );
                }
                if !ignored.is_empty() {
                    let remedy = "rename them, or begin their names with `helper_`";
                    note(format!("files without a test prefix: {}", ignored.join(", ")), remedy);
                }
            }
            _ => {}
        }
    }
}

/// Without a client, missing evidence makes the run `VACUOUS`. With one, it is only noted, because
/// the client has its own requirements.
pub(super) fn check_driver_activity(context: &EvidenceCheckInputs<'_>, evidence: &mut RunEvidence) {
    let EvidenceCheckInputs { header, history, timeline, .. } = *context;
    if !header.has_only_drivers() && !header.extra.contains_key(DRIVER_FIELD) {
        return;
    }
    let applied = timeline.injected_under_load().filter(|fault| fault.was_applied());
    let first_fault_ns = applied.filter_map(|fault| fault.began_ns()).min().unwrap_or(0);
    // What a test command or an auxiliary service saw before the faults says nothing about them.
    let evaluations: Vec<_> = assertions::reports(history)
        .filter(|(_, it)| it.condition.is_some())
        .filter(|(at_ns, it)| *at_ns >= first_fault_ns || !is_beside_the_cluster(&it.source))
        .collect();
    let successes: Vec<_> = drivers::exits(history)
        .filter(|(at_ns, it)| it.is_success() && (*at_ns >= first_fault_ns || it.test.is_none()))
        .collect();
    let has_passed = |command| successes.iter().any(|(_, exit)| exit.command == command);
    let has_final_check =
        has_passed(DriverCommand::Finally) || has_passed(DriverCommand::Eventually);
    // A singleton driver is a whole test, with its own check.
    let is_singleton = |test: &String| test.contains("/singleton_driver_");
    let has_other_check = has_passed(DriverCommand::Check)
        || has_passed(DriverCommand::Anytime)
        || successes.iter().any(|(_, exit)| exit.test.iter().any(is_singleton));
    note_tests_not_run(history, evidence);
    if evaluations.is_empty() && !has_final_check && !has_other_check {
        let is_early = assertions::reports(history).any(|(_, it)| it.condition.is_some());
        let message = match is_early {
            true => "assertions were evaluated only before the first fault",
            false => "no assertion was evaluated, and neither `finally` nor `check` passed",
        };
        let remedy = "append assertions to `$SQUALL_ASSERTIONS`, as in docs/drivers.md";
        return match header.has_only_drivers() {
            true => evidence.record_missing_essential_evidence(message, remedy),
            false => evidence.record_missing_minor_evidence(message, remedy),
        };
    }
    let reported = evaluations.iter().filter(|(_, it)| it.is_evaluation_by_driver());
    // An `anytime_` command can show that the store has recovered, but not that the drivers work.
    let has_drivers = drivers::exits(history).any(|(_, it)| it.command == DriverCommand::Run);
    let load = if has_drivers { DriverCommand::Run } else { DriverCommand::Anytime };
    let finished = successes.iter().filter(|(_, it)| {
        it.command == load || (it.command == DriverCommand::Anytime && has_passed(load))
    });
    let mut times = reported.map(|it| it.0).chain(finished.map(|it| it.0)).peekable();
    let was_stopped = drivers::exits(history)
        .any(|(_, it)| it.command == DriverCommand::Run && it.ending == DriverEnding::Stopped);
    if was_stopped && times.peek().is_none() && (has_final_check || !header.has_only_drivers()) {
        evidence.record_missing_minor_evidence(
            "Squall stopped the drivers before any had finished or evaluated an assertion",
            "if they check something at their end, use a longer `--time`",
        );
    }
    if !header.has_only_drivers() {
        return;
    }
    let load_ends = drivers::exits(history).filter(|(_, it)| it.command == load);
    if load_ends.map(|it| it.0).max().is_some_and(|end_ns| end_ns < first_fault_ns) {
        return evidence.record_missing_essential_evidence(
            "the workload had ended before the first fault began",
            "make it run for longer",
        );
    }
    let Some(healed_ns) = verified_last_heal_ns(timeline, evidence) else { return };
    if !has_final_check && !times.any(|at_ns| at_ns >= healed_ns) {
        let when = if healed_ns > 0 { " after the last heal" } else { "" };
        evidence.record_missing_essential_evidence(
            format!("no driver evaluated an assertion or finished{when}"),
            "add `finally`, or let the driver exit with 0 after some operations; if the store \
             does not recover, see the logs in `drivers/` and `nodes/`",
        );
    }
}

//! Finds signs that the clients, and not the store, limited what a run tested.

use squall_checker::history::History;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::history::parts::skipped_workloads;
use squall_checker::history::timeline::{InjectionRecord, Timeline};
use squall_checker::note::{Excuse, Note};

use crate::plan::recorded::RecordedPlan;
use crate::report::rerun::cluster_file_settings;
use crate::stores::UNKNOWN_ROWS;
use crate::support::console::formatting::{format_count, plural};
use crate::support::parse::duration::format_time_ms;

/// Timeouts without a fault get a hint from this number, if they are also one operation in 100.
const TIMEOUTS_MIN: u64 = 5;

/// Returns hints on operations that timed out without a fault, and on clients without a process.
pub(in crate::report) fn client_limit_hints(history: &History, timeline: &Timeline) -> Vec<String> {
    let n_waits = history
        .events()
        .filter(|(_, it)| matches!(it, HarnessEvent::ClientShortage { .. }))
        .count() as u64;
    let settings = history.header.as_ref().and_then(cluster_file_settings);
    let runs_commands = settings.is_some_and(|it| it.cluster.command.is_some());
    let (what, remedy) = match runs_commands {
        true => (
            "a CPU",
            "`[http]`, `[grpc]`, `[tcp]` and client programs need no process for each operation",
        ),
        false => (
            "a new process of the client program",
            "make the program start faster; a process is replaced if it misses a deadline, or \
             reports an unknown outcome without `\"keep\": true`",
        ),
    };
    let waits = plural(n_waits, "time");
    let shortage =
        format!("clients waited {waits} for {what}, and sent nothing meanwhile; {remedy}");
    let retries =
        if runs_commands { "; a command must start quickly, and must not retry" } else { "" };
    let timeouts = timeout_hint(history, timeline).map(|hint| hint + retries);
    timeouts.into_iter().chain((n_waits > 0).then_some(shortage)).collect()
}

/// Returns a warning if the client program ended in the middle of an operation.
pub(in crate::report) fn describe_client_crashes(history: &History) -> Option<Note> {
    let n_crashes =
        history.events().filter(|(_, it)| matches!(it, HarnessEvent::ClientCrash { .. })).count()
            as u64;
    if n_crashes == 0 { None } else { Some(Note::ClientCrashes(plural(n_crashes, "time"))) }
}

/// Returns a warning if SQL writes were rolled back because the rows that they changed are unclear.
pub(in crate::report) fn describe_unknown_rows(history: &History) -> Option<Note> {
    let n_writes =
        history.operations.iter().filter(|it| history.error_kind(it) == Some(UNKNOWN_ROWS)).count()
            as u64;
    if n_writes == 0 {
        return None;
    }
    let observation = format!(
        "Squall rolled back {} with the error `{UNKNOWN_ROWS}`, because MySQL affected other rows \
         than the statement found",
        plural(n_writes, "transaction")
    );
    Some(Note::excused(observation, Excuse::RowsMayHaveChanged))
}

/// Returns a warning that names the workloads that the opening exchange left out.
pub(in crate::report) fn describe_skipped_workloads(history: &History) -> Option<Note> {
    let names = Vec::from_iter(skipped_workloads(history).into_iter().map(|it| it.workload));
    if names.is_empty() { None } else { Some(Note::SkippedWorkloads(names)) }
}

fn timeout_hint(history: &History, timeline: &Timeline) -> Option<String> {
    let timeout_ms = RecordedPlan::from_header(history.header.as_ref()?)?.operation_timeout_ms?;
    let first_fault_ns = timeline.injected().filter_map(InjectionRecord::began_ns).min();
    // An operation that had used up half of its time before the first fault was slow without it.
    let until_ns =
        first_fault_ns.map_or(u64::MAX, |ns| ns.saturating_sub(timeout_ms.saturating_mul(500_000)));
    let calm = history.operations.iter().filter(|operation| operation.invoked_ns < until_ns);
    let n_calm = calm.clone().count() as u64;
    let n_timeouts = calm.filter(|it| history.error_kind(it) == Some("timeout")).count() as u64;
    (n_timeouts >= TIMEOUTS_MIN && n_timeouts * 100 >= n_calm).then(|| {
        format!(
            "{} of {} timed out without a fault; if the store is slow, use `--operation-timeout {}`",
            format_count(n_timeouts),
            plural(n_calm, "operation"),
            format_time_ms(timeout_ms.saturating_mul(5))
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_affected_other_rows_gets_a_warning() {
        for (kind, expected) in [(UNKNOWN_ROWS, true), ("conflict", false)] {
            let text = format!(
                r#"{{"time":5,"type":"invoke","process":3,"f":"write","value":1}}
{{"time":6,"type":"fail","process":3,"f":"write","value":1,"error":{{"kind":"{kind}"}}}}"#
            );
            let history = History::read(text.as_bytes()).unwrap();
            assert_eq!(describe_unknown_rows(&history).is_some(), expected);
        }
    }
}

//! Describes the exits of nodes and services that are no violation.

use std::collections::BTreeMap;

use squall_checker::check::kinds::crash_notes;
use squall_checker::check::timeline::Timeline;
use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::seconds::seconds;

/// The `f` of the harness event that records a restart after a node or service has exited by
/// itself. It has a `name` only after the set-up.
pub(crate) const SERVICE_RESTART_EVENT: &str = "service-restart";

const QUOTE_CHARS_MAX: usize = 200;

/// The restarts of one node or service.
struct Restarts {
    count: u64,
    first_ns: u64,
    /// How the process ended before the first restart.
    reason: String,
    log_line: Option<String>,
}

impl Restarts {
    fn describe(&self, name: &str) -> String {
        let Restarts { count, first_ns, reason, log_line } = self;
        let times = if *count > 1 { format!(" {count} times, first") } else { String::new() };
        let at = seconds(*first_ns);
        let logged = log_line.as_ref().map(|it| format!("; its log ended with `{it}`"));
        let logged = logged.unwrap_or_default();
        format!("Squall restarted `{name}`{times} at {at}, because {reason}{logged}")
    }
}

fn restarts_by_name(history: &History) -> BTreeMap<String, Restarts> {
    let mut by_name = BTreeMap::new();
    for event in history.harness_events(SERVICE_RESTART_EVENT) {
        let text = |field: &str| Some(printable(event.value[field].as_str()?, QUOTE_CHARS_MAX));
        let Some((name, reason)) = text("name").zip(text("why")) else { continue };
        let first = Restarts { count: 0, first_ns: event.time, reason, log_line: text("said") };
        by_name.entry(name).or_insert(first).count += 1;
    }
    by_name
}

pub(crate) fn describe_restarts(history: &History) -> Vec<String> {
    restarts_by_name(history).iter().map(|(name, restarts)| restarts.describe(name)).collect()
}

/// Returns the notes that a job repeats, one for each kind of crash or restart that is no violation.
pub(crate) fn exit_notes(history: &History, timeline: &Timeline) -> BTreeMap<String, String> {
    let mut notes = crash_notes(history, timeline);
    for (name, restarts) in restarts_by_name(history) {
        notes.insert(restarts.reason.clone(), restarts.describe(&name));
    }
    notes
}

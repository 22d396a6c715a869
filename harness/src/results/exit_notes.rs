//! Describes the exits of nodes and services that are no violation.

use std::collections::BTreeMap;

use squall_checker::check::crash_notes;
use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::history::timeline::Timeline;
use squall_checker::seconds::seconds;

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
    let quote = |text: &str| printable(text, QUOTE_CHARS_MAX);
    for (first_ns, event) in history.events() {
        let HarnessEvent::ServiceRestart { name: Some(name), why, said, .. } = event else {
            continue;
        };
        let log_line = said.as_deref().map(quote);
        let first = Restarts { count: 0, first_ns, reason: quote(why), log_line };
        by_name.entry(quote(name)).or_insert(first).count += 1;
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

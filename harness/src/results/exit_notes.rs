//! Describes the exits of nodes and services that are no violation.

use std::collections::BTreeMap;

use squall_checker::check::{crash_notes, crash_times, describe_identity};
use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::crashes::CrashContext;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::history::timeline::Timeline;
use squall_checker::note::{Excuse, Note};
use squall_checker::seconds::seconds;

const QUOTE_CHARS_MAX: usize = 200;

/// The restarts of one node or service.
struct Restarts {
    count: u64,
    first_ns: u64,
    /// How the process ended before the first restart.
    reason: String,
    /// Names the crash of that process, or quotes its last line.
    last_words: Option<String>,
    excuse: Excuse,
}

impl Restarts {
    fn to_note(&self, name: &str) -> Note {
        let Restarts { count, first_ns, reason, last_words, excuse } = self;
        let times = if *count > 1 { format!(" {count} times, first") } else { String::new() };
        let at = seconds(*first_ns);
        let logged = last_words.as_ref().map(|it| format!("; {it}")).unwrap_or_default();
        let observation =
            format!("Squall restarted `{name}`{times} at {at}, because {reason}{logged}");
        Note::excused(observation, excuse.clone())
    }
}

fn restarts_by_name(history: &History, timeline: &Timeline) -> BTreeMap<String, Restarts> {
    let crashes = history.crash_reports();
    let violations_ns = crash_times(history, timeline);
    let mut by_name = BTreeMap::new();
    let quote = |text: &str| printable(text, QUOTE_CHARS_MAX);
    for (first_ns, event) in history.events() {
        let HarnessEvent::ServiceRestart { service, name: Some(name), why, said } = event else {
            continue;
        };
        let exit = crashes
            .iter()
            .rfind(|(time_ns, it)| *time_ns <= first_ns && it.is_of_exit() && it.node == *service);
        let excuse = match exit.map(|it| it.1.context) {
            _ if exit.is_some_and(|it| violations_ns.contains(&(service.as_str(), it.0))) => {
                continue;
            }
            Some(CrashContext::Survived) => continue,
            Some(CrashContext::FailedJoin) => Excuse::MayHaveFailedToJoin,
            Some(CrashContext::Shortage) => Excuse::ExitAllowedByFault,
            _ => Excuse::RestartDeclared,
        };
        let crash = exit.map(|it| &it.1.crash).filter(|it| !it.error.is_empty());
        let last_words = match crash {
            Some(crash) => Some(format!("Squall names that exit `{}`", describe_identity(crash))),
            None => said.as_deref().map(|line| format!("its log ended with `{}`", quote(line))),
        };
        let first = Restarts { count: 0, first_ns, reason: quote(why), last_words, excuse };
        by_name.entry(quote(name)).or_insert(first).count += 1;
    }
    by_name
}

pub(crate) fn describe_restarts(history: &History) -> Vec<Note> {
    let restarts = restarts_by_name(history, history.timeline());
    restarts.iter().map(|(name, restarts)| restarts.to_note(name)).collect()
}

/// Returns the notes that a job repeats, one for each kind of crash or restart that is no violation.
pub(crate) fn exit_notes(history: &History, timeline: &Timeline) -> BTreeMap<String, String> {
    let mut notes = crash_notes(history, timeline);
    for (name, restarts) in restarts_by_name(history, timeline) {
        notes.insert(restarts.reason.clone(), restarts.to_note(&name));
    }
    notes.into_iter().map(|(key, note)| (key, note.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn notes_after(context: &str) -> Vec<String> {
        let crash = json!({"key": "panic: refused", "error": "panic: refused"});
        let report = json!({"node": "n2", "began_ns": 1, "context": context, "crash": crash});
        let restart =
            json!({"service": "n2", "name": "n2", "why": "it ended", "said": "note: run with"});
        let lines = [("crash-report", report), ("service-restart", restart)].map(|(f, value)| {
            json!({"time": 1, "type": "info", "process": "harness", "f": f, "value": value})
                .to_string()
                + "\n"
        });
        let history = History::read(lines.concat().as_bytes()).expect("a history");
        let notes = describe_restarts(&history);
        notes.iter().map(Note::to_string).collect()
    }

    #[test]
    fn a_restart_is_noted_with_the_name_of_its_crash_and_its_excuse() {
        for (context, excuse) in [
            ("failed-join", Excuse::MayHaveFailedToJoin),
            ("shortage", Excuse::ExitAllowedByFault),
            ("exit", Excuse::RestartDeclared),
        ] {
            let ending = format!("`panic: refused`; this is no violation, as {excuse}");
            assert!(notes_after(context)[0].ends_with(&ending), "{:?}", notes_after(context));
        }
        assert!(notes_after("survived").is_empty());
    }
}

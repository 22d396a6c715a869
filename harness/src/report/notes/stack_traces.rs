//! Quotes the stack traces of drivers, which are no violation.

use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::note::{Excuse, Note};

const STACK_TRACES_MAX: usize = 2;
const QUOTE_CHARS_MAX: usize = 200;

pub(in crate::report) fn describe_stack_traces(history: &History) -> Vec<Note> {
    let mut all = Vec::from_iter(history.events().filter_map(|(_, event)| match event {
        HarnessEvent::StackTrace { source, error } => Some((source.clone(), error.clone())),
        _ => None,
    }));
    // Faults cause many errors, but no failed assertion.
    all.sort_by_key(|(_, error)| !error.to_lowercase().contains("assert"));
    let describe = |(source, error): (String, String)| {
        let [source, error] = [source, error].map(|it| printable(&it, QUOTE_CHARS_MAX));
        Note::excused(format!("{source} printed a stack trace ({error})"), Excuse::ErrorWasCaught)
    };
    all.into_iter().take(STACK_TRACES_MAX).map(describe).collect()
}

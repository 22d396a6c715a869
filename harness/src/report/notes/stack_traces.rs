//! Quotes the stack traces of drivers, which are no violation.

use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::note::{Excuse, Note};

const STACK_TRACES_MAX: usize = 2;
const QUOTE_CHARS_MAX: usize = 200;

pub(in crate::report) fn describe_stack_traces(history: &History) -> Vec<Note> {
    let all = Vec::from_iter(history.events().filter_map(|(_, event)| match event {
        HarnessEvent::StackTrace { source, error } => Some((source.clone(), error.clone())),
        _ => None,
    }));

    let describe = |(source, error): (String, String)| {
        let [source, error] = [source, error].map(|it| printable(&it, QUOTE_CHARS_MAX));
        Note::excused(format!("{source} printed a stack trace ({error})"), Excuse::ErrorWasCaught)
    };
    all.into_iter().take(STACK_TRACES_MAX).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stack_trace_of_a_driver_that_went_on_is_excused() {
        let line = r#"{"time":5,"type":"info","process":"harness","f":"stack-trace","value":{"source":"finally","error":"EOFError"}}"#;
        let history = History::read(format!("{line}\n").as_bytes()).unwrap();
        let expected =
            Note::excused("finally printed a stack trace (EOFError)", Excuse::ErrorWasCaught);
        assert_eq!(describe_stack_traces(&history), [expected]);
    }
}

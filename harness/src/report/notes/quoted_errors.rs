//! Quotes the errors that are no violation: stack traces of drivers, and the exits of services that
//! were restarted.

use std::collections::BTreeMap;

use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::driver_events::DriverEvent;

/// The `f` of the harness event that records a restart after a node or service has exited by
/// itself. It has a `name` only after the set-up.
pub(crate) const SERVICE_RESTART_EVENT: &str = "service-restart";

const STACK_TRACES_MAX: usize = 2;
const QUOTE_CHARS_MAX: usize = 200;

pub(in crate::report) fn describe_stack_traces(history: &History) -> Vec<String> {
    let mut all =
        Vec::from_iter(history.marks.iter().filter_map(|mark| match mark.driver_event()? {
            DriverEvent::StackTrace { source, error } => Some((source, error)),
            _ => None,
        }));
    // Faults cause many errors, but no failed assertion.
    all.sort_by_key(|(_, error)| !error.to_lowercase().contains("assert"));
    let describe = |(source, error): (String, String)| {
        let [source, error] = [source, error].map(|it| printable(&it, QUOTE_CHARS_MAX));
        format!("{source} printed a stack trace, which does not affect the verdict: {error}")
    };
    all.into_iter().take(STACK_TRACES_MAX).map(describe).collect()
}

pub(in crate::report) fn describe_restarts(history: &History) -> Vec<String> {
    let mut by_name: BTreeMap<String, (u64, String)> = BTreeMap::new();
    for event in history.harness_events(SERVICE_RESTART_EVENT) {
        let text = |field: &str| Some(printable(event.value[field].as_str()?, QUOTE_CHARS_MAX));
        let Some((name, why)) = text("name").zip(text("why")) else { continue };
        let said = text("said").map(|said| format!(" after `{said}`")).unwrap_or_default();
        by_name.entry(name).or_insert((0, why + &said)).0 += 1;
    }
    let describe = |(name, (count, why))| {
        let times = crate::report::formatting::plural(count, "time");
        format!("Squall started `{name}` again {times} after it had exited; at first, {why}")
    };
    by_name.into_iter().map(describe).collect()
}

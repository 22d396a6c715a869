//! Writes a witness as a standalone history that gets the same verdict.

use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::{LinearizabilityWitness, Outcome, WitnessRow};
use crate::history::event::EventType;
use crate::history::mark::{HarnessEvent, HistoryClock};
use crate::history::read::FORMAT_VERSION;
use crate::model::RegisterGuarantees;
use crate::sorting::LightSort as _;

/// One line of `witness.jsonl`: an invocation or a completion. `value` is written without
/// reformatting, and `line` is the event's line number in the original history file.
#[derive(Serialize)]
struct WitnessLine<'a> {
    index: usize,
    time: u64,
    #[serde(rename = "type")]
    kind: EventType,
    process: u64,
    f: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    value: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<CasError<'a>>,
    #[serde(rename = "seek-to-beginning?", skip_serializing_if = "std::ops::Not::not")]
    seeks: bool,
    line: u64,
}

/// The `error` field of a failed compare-and-set in `witness.jsonl`. It tells the checker whether a
/// comparison took place, and which value was found.
#[derive(Serialize)]
struct CasError<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seen: Option<&'a RawValue>,
}

/// The header line of `witness.jsonl`, with only the fields that affect the verdict. Copying the
/// run's header would make the checker treat the witness as a complete run.
#[derive(Serialize)]
struct WitnessHistoryHeader<'a> {
    squall_history: u32,
    clock: HistoryClock,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    numbered: &'a [&'static str],
    #[serde(skip_serializing_if = "Option::is_none")]
    promises: Option<&'static str>,
}

impl LinearizabilityWitness {
    /// Returns the contents of `witness.jsonl`, a standalone history that shows the violation.
    ///
    /// Events are sorted by time and then by operation. The original file may be in any order, and
    /// without sorting a process could appear to have two pending operations. Indeterminate
    /// operations get no completion.
    ///
    /// There is a header line only if the checker needs one: to learn the clock error, the
    /// guarantees of a register, or that an `add` returns the counter's value.
    pub fn history_lines(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let numbered = self.counter_functions_for_header();
        let promises = self.context.guarantees.map(RegisterGuarantees::name);
        if self.clock_error_ns > 0 || !numbered.is_empty() || promises.is_some() {
            let clock = HistoryClock { error_ns: self.clock_error_ns, ..HistoryClock::default() };
            push_json_line(
                &mut out,
                &WitnessHistoryHeader { squall_history: FORMAT_VERSION, clock, numbered, promises },
            );
        }
        for (process, earlier) in &self.context.continued_sessions {
            let session = HarnessEvent::Session { process: *process, continues: Some(*earlier) };
            let (f, value) = session.to_name_and_value();
            let event =
                json!({"time": 0, "type": "info", "process": "harness", "f": f, "value": value});
            push_json_line(&mut out, &event);
        }
        let mut events: Vec<(u64, usize, bool, u64, EventType)> = Vec::new();
        for (position, operation) in self.operations.iter().enumerate() {
            events.push((
                operation.invoked_ns,
                position,
                false,
                operation.invoke_line,
                EventType::Invoke,
            ));
            let completion = match operation.outcome {
                // The write that this anchor represents took effect, even if the anchor itself
                // failed.
                _ if operation.stands_for_write.is_some() => Some(EventType::Ok),
                Outcome::Ok => Some(EventType::Ok),
                Outcome::Fail => Some(EventType::Fail),
                Outcome::Unknown => None,
            };
            let returned_ns = operation.returned_ns.unwrap_or(operation.invoked_ns);
            events.extend(
                operation
                    .complete_line
                    .zip(completion)
                    .map(|(line, kind)| (returned_ns, position, true, line, kind)),
            );
        }
        events.light_sort_by_key(|&(time_ns, position, completes, ..)| {
            (time_ns, position, completes)
        });
        for (index, (_, position, _, line, kind)) in events.into_iter().enumerate() {
            self.push_event(&mut out, index, line, &self.operations[position], kind);
        }
        out
    }

    /// Returns the functions, such as `add`, that the header of `witness.jsonl` must declare as
    /// returning the counter's value.
    ///
    /// This is needed only if an operation's result equals its argument, because the checker could
    /// take that result for a mere copy of the argument. Otherwise the list is empty.
    fn counter_functions_for_header(&self) -> &[&'static str] {
        let is_needed =
            self.operations.iter().any(|operation| self.result_looks_like_echo(operation));
        if is_needed { &self.value_returning_functions } else { &[] }
    }

    fn push_event(
        &self,
        out: &mut Vec<u8>,
        index: usize,
        line: u64,
        operation: &WitnessRow,
        kind: EventType,
    ) {
        let time = match kind {
            EventType::Invoke => operation.invoked_ns,
            _ => operation.returned_ns.unwrap_or(operation.invoked_ns),
        };
        if let Some(held) = &operation.stands_for_write {
            let write = WitnessRow {
                f: "write".to_owned(),
                value: held.clone(),
                stands_for_write: None,
                ..operation.clone()
            };
            return self.push_event(out, index, line, &write, kind);
        }
        let has_value = operation.f != "read" || kind == EventType::Ok;
        let value = match &operation.asked {
            Some(argument) if kind == EventType::Invoke => argument,
            _ => &operation.value,
        };
        // A merged sum of adds has no returned counter value.
        let omits_result = operation.folded > 0
            && kind == EventType::Ok
            && !self.value_returning_functions.is_empty();
        let has_value = !omits_result && (has_value || operation.asked.is_some());
        let value: Option<&RawValue> = serde_json::from_str(value).ok().filter(|_| has_value);
        let seen: Option<&RawValue> =
            operation.seen.as_deref().and_then(|seen| serde_json::from_str(seen).ok());
        let error_kind = operation.error_kind.as_deref();
        let error = (operation.f == "cas"
            && kind == EventType::Fail
            && (seen.is_some() || error_kind.is_some()))
        .then_some(CasError { kind: error_kind, seen });
        let (f, process) = (operation.f.as_str(), operation.process);
        push_json_line(
            out,
            &WitnessLine {
                index,
                time,
                kind,
                process,
                f,
                key: operation.key.as_deref(),
                value,
                node: operation.node.as_deref(),
                error,
                seeks: self.context.seek_to_beginning_lines.contains(&operation.invoke_line),
                line,
            },
        );
    }
}

fn push_json_line(out: &mut Vec<u8>, line: &impl Serialize) {
    serde_json::to_writer(&mut *out, line)
        .expect("writing to a Vec cannot fail, and all keys are strings");
    out.push(b'\n');
}

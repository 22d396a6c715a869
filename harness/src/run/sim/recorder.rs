//! Records the history of a simulated run in memory.

use squall_checker::history::History;
use squall_checker::history::build::HistoryBuilder;
use squall_checker::history::event::HistoryEvent;
use squall_checker::history::mark::{FaultStageEvent, HarnessEvent, HistoryHeader};
use squall_checker::history::write::{OperationLine, write_event, write_header, write_operation};
use squall_node::sim::RunDigest;
use squall_workloads::{ClientOutcome, ObservedValue, StoreRequest};

use crate::run::record::line::operation_line;
use crate::run::record::transaction;

/// Builds the history of a simulated run.
#[derive(Debug)]
pub(super) struct SimRecorder {
    builder: HistoryBuilder,
    /// The history as JSON lines, exactly as a real run would write it. `None` unless requested or
    /// needed for transactions.
    lines: Option<Vec<u8>>,
    /// Whether the final history is parsed from `lines` instead of taken from `builder`. This is
    /// needed for transactions, which `builder` does not support.
    parses_lines: bool,
    index: u64,
    digest: RunDigest,
}

/// The finished history of a simulated run.
pub(super) struct SimRecording {
    pub(super) history: History,
    /// The serialised history; empty if it was not needed.
    pub(super) lines: Vec<u8>,
    /// A hash of all operation outcomes.
    pub(super) digest: u64,
}

impl SimRecorder {
    /// Creates a recorder. It also writes JSON lines in memory if the caller wants them
    /// (`keeps_json_lines`), or if the history has transactions, which can only be built by parsing
    /// such lines.
    pub(super) fn new(
        header: HistoryHeader,
        keeps_json_lines: bool,
        has_transactions: bool,
    ) -> SimRecorder {
        let lines = (keeps_json_lines || has_transactions).then(|| {
            let mut lines = Vec::new();
            write_header(&mut lines, &header);
            lines
        });
        SimRecorder {
            builder: HistoryBuilder::new(header),
            lines,
            parses_lines: has_transactions,
            index: 0,
            digest: RunDigest::default(),
        }
    }

    fn push_operation(&mut self, line: &OperationLine<'_>) {
        self.builder.push_operation(line);
        if let Some(lines) = &mut self.lines {
            write_operation(lines, line);
        }
    }

    fn push_event(&mut self, event: HistoryEvent) {
        if let Some(lines) = &mut self.lines {
            write_event(lines, &event);
        }
        if !self.parses_lines {
            self.builder.push_event(event);
        }
    }

    fn next_index(&mut self) -> u64 {
        self.index += 1;
        self.index - 1
    }

    pub(super) fn record_invocation(
        &mut self,
        time_ns: u64,
        process: u64,
        request: &StoreRequest,
        node: &str,
    ) {
        let index = self.next_index();
        match request {
            StoreRequest::Operation(operation) => {
                self.push_operation(&operation_line(
                    index, time_ns, process, operation, node, None,
                ));
            }
            StoreRequest::Transaction(transaction) => {
                self.push_event(transaction::transaction_to_event(
                    (index, time_ns),
                    process,
                    transaction,
                    node,
                    None,
                ));
            }
        }
    }

    pub(super) fn record_completion(
        &mut self,
        time_ns: u64,
        process: u64,
        request: &StoreRequest,
        node: &str,
        (outcome, observed): (&ClientOutcome, &[ObservedValue]),
    ) {
        let index = self.next_index();
        let ending = match outcome {
            ClientOutcome::Ok(ObservedValue::Nothing) => (0, 0),
            ClientOutcome::Ok(ObservedValue::Number(number)) => (1, *number),
            ClientOutcome::Ok(ObservedValue::Foreign(_)) => (2, 0),
            ClientOutcome::Ok(ObservedValue::List(items)) => {
                (3, i64::try_from(items.len()).unwrap_or(i64::MAX))
            }
            ClientOutcome::Failed(_) => (4, 0),
            ClientOutcome::Unknown(_) => (5, 0),
        };
        self.digest.update(&(time_ns, process, ending));
        match request {
            StoreRequest::Operation(operation) => {
                let completion = Some(outcome);
                self.push_operation(&operation_line(
                    index, time_ns, process, operation, node, completion,
                ));
            }
            StoreRequest::Transaction(transaction) => {
                let (at, completion) = ((index, time_ns), Some((outcome, observed)));
                self.push_event(transaction::transaction_to_event(
                    at,
                    process,
                    transaction,
                    node,
                    completion,
                ));
            }
        }
    }

    pub(super) fn record(&mut self, time_ns: u64, event: &HarnessEvent) {
        let index = self.next_index();
        self.push_event(HistoryEvent::from_harness(index, time_ns, event));
    }

    pub(super) fn record_fault_stage(&mut self, time_ns: u64, kind: &str, stage: &FaultStageEvent) {
        let index = self.next_index();
        self.push_event(HistoryEvent::from_nemesis(index, time_ns, kind, stage));
    }

    pub(super) fn finish(self) -> SimRecording {
        let lines = self.lines.unwrap_or_default();
        SimRecording {
            history: match self.parses_lines {
                true => History::read(&*lines).expect("a history that we wrote can be read"),
                false => self.builder.finish(),
            },
            lines,
            digest: self.digest.value(),
        }
    }
}

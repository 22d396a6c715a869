//! Records the history of a simulated run in memory.

use squall_checker::history::History;
use squall_checker::history::build::HistoryBuilder;
use squall_checker::history::event::Event;
use squall_checker::history::mark::{FaultStage, Finding, Header};
use squall_checker::history::write::{OperationLine, write_event, write_header, write_operation};
use squall_node::sim::Digest;
use squall_workloads::{Outcome, Request, Seen};

use crate::run::record::line::{json, mark, name_and_value, operation_line};
use crate::run::record::transaction;

/// Builds the history of a simulated run.
#[derive(Debug)]
pub(super) struct Book {
    builder: HistoryBuilder,
    /// The serialised history, as a real run would write it, if it is needed.
    lines: Option<Vec<u8>>,
    /// Whether the history is parsed from `lines` at the end; the builder cannot hold transactions.
    is_read: bool,
    index: u64,
    digest: Digest,
}

/// The finished history of a simulated run.
pub(super) struct Closed {
    pub(super) history: History,
    /// The serialised history; empty if it was not needed.
    pub(super) lines: Vec<u8>,
    /// A hash of all operation outcomes.
    pub(super) digest: u64,
}

impl Book {
    /// Creates a recorder. The history is serialised if it `has_lines` or `has_transactions`.
    pub(super) fn new(header: Header, has_lines: bool, has_transactions: bool) -> Book {
        let lines = (has_lines || has_transactions).then(|| {
            let mut lines = Vec::new();
            write_header(&mut lines, &header);
            lines
        });
        Book {
            builder: HistoryBuilder::new(header),
            lines,
            is_read: has_transactions,
            index: 0,
            digest: Digest::default(),
        }
    }

    fn operation(&mut self, line: &OperationLine<'_>) {
        self.builder.operation(line);
        if let Some(lines) = &mut self.lines {
            write_operation(lines, line);
        }
    }

    fn event(&mut self, event: Event) {
        if let Some(lines) = &mut self.lines {
            write_event(lines, &event);
        }
        if !self.is_read {
            self.builder.event(event);
        }
    }

    fn next_index(&mut self) -> u64 {
        self.index += 1;
        self.index - 1
    }

    pub(super) fn invoke(&mut self, time_ns: u64, process: u64, request: &Request, node: &str) {
        let index = self.next_index();
        match request {
            Request::Operation(operation) => {
                self.operation(&operation_line(index, time_ns, process, operation, node, None));
            }
            Request::Transaction(transaction) => {
                self.event(transaction::event((index, time_ns), process, transaction, node, None));
            }
        }
    }

    pub(super) fn complete(
        &mut self,
        time_ns: u64,
        process: u64,
        request: &Request,
        node: &str,
        (outcome, seen): (&Outcome, &[Seen]),
    ) {
        let index = self.next_index();
        let ending = match outcome {
            Outcome::Ok(Seen::Nothing) => (0, 0),
            Outcome::Ok(Seen::Number(number)) => (1, *number),
            Outcome::Ok(Seen::Foreign(_)) => (2, 0),
            Outcome::Ok(Seen::List(items)) => (3, i64::try_from(items.len()).unwrap_or(i64::MAX)),
            Outcome::Failed(_) => (4, 0),
            Outcome::Unknown(_) => (5, 0),
        };
        self.digest.take(&(time_ns, process, ending));
        match request {
            Request::Operation(operation) => {
                let ended = Some(outcome);
                self.operation(&operation_line(index, time_ns, process, operation, node, ended));
            }
            Request::Transaction(transaction) => {
                let (at, ended) = ((index, time_ns), Some((outcome, seen)));
                self.event(transaction::event(at, process, transaction, node, ended));
            }
        }
    }

    pub(super) fn finding(&mut self, time_ns: u64, finding: &Finding) {
        let index = self.next_index();
        let (f, value) = name_and_value(finding);
        self.event(mark(index, time_ns, "harness", f, value));
    }

    pub(super) fn fault(&mut self, time_ns: u64, kind: &str, stage: &FaultStage) {
        let index = self.next_index();
        self.event(mark(index, time_ns, "nemesis", kind.to_owned(), json(stage)));
    }

    pub(super) fn close(self) -> Closed {
        let lines = self.lines.unwrap_or_default();
        Closed {
            history: match self.is_read {
                true => History::read(&*lines).expect("a history that we wrote can be read"),
                false => self.builder.finish(),
            },
            lines,
            digest: self.digest.value(),
        }
    }
}

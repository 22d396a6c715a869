//! Orders a client's operations where one begins at the very time at which another ends.
//!
//! If invocations and completions have their own lines, those give the order. A file with one row for
//! each operation may have been sorted in any way. There, the intervals decide: `[3, 5]` precedes
//! `[5, 5]`, which precedes `[5, 7]`. Rows with the same interval are *twins*. They are concurrent,
//! unless they have sequence numbers or the order of the rows is trusted.

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::History;
use super::operation::{NEVER_NS, Operation};
use super::sessions::Sessions;

/// The order of twins in a file with one row for each operation.
#[derive(Debug, Clone, Default)]
pub struct TwinOrder {
    /// The sequence number on each line.
    pub sequence_numbers: FxHashMap<u32, u64>,
    /// The processes whose rows are in the order in which they ran.
    pub processes_in_row_order: FxHashSet<u64>,
}

/// The place of an operation among those of its client. Equal places are concurrent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientPosition {
    /// An operation of unknown outcome counts as ending at once, since its client went on.
    pub interval_ns: [u64; 2],
    /// The number that the file gives the operation, or 0.
    pub sequence_number: u64,
    /// The operation's line, or 0 if the rows may be in any order.
    pub line: u32,
}

impl ClientPosition {
    /// Places an operation by its interval, and then by what `twins` say about its line.
    pub fn new(
        twins: Option<&TwinOrder>,
        process: u64,
        [invoked_ns, returned_ns]: [u64; 2],
        line: u32,
    ) -> ClientPosition {
        let is_line_trusted = twins.is_none_or(|it| it.processes_in_row_order.contains(&process));
        ClientPosition {
            interval_ns: [
                invoked_ns,
                if returned_ns == NEVER_NS { invoked_ns } else { returned_ns },
            ],
            sequence_number: twins
                .and_then(|it| it.sequence_numbers.get(&line))
                .map_or(0, |it| *it),
            line: if is_line_trusted { line } else { 0 },
        }
    }
}

impl History {
    /// Returns `None` if the lines give each client's order.
    #[inline]
    pub fn twin_order(&self) -> Option<&Arc<TwinOrder>> {
        self.annotations()?.twin_order.as_ref()
    }

    /// Returns the place of `operation` among those of its client.
    #[inline]
    pub fn client_position(&self, operation: &Operation) -> ClientPosition {
        let times_ns = [operation.invoked_ns, operation.returned_ns];
        ClientPosition::new(
            self.twin_order().map(|it| &**it),
            operation.process,
            times_ns,
            operation.invoke_line,
        )
    }

    /// Returns whether this reading of a file differs from that by time only in the order of ties.
    #[inline]
    pub fn breaks_ties_by_line(&self) -> bool {
        self.moments.line_order_only_breaks_ties()
            || self.twin_order().is_some_and(|it| !it.processes_in_row_order.is_empty())
    }

    /// Returns the indices of each client's operations, in the order of their positions.
    pub fn operations_by_client(&self) -> Vec<Vec<u32>> {
        let sessions = Sessions::from_names(self);
        let mut numbers = FxHashMap::default();
        let mut clients: Vec<Vec<u32>> = Vec::new();
        for (index, operation) in (0..).zip(&self.operations) {
            let number = *numbers.entry(sessions.session(operation)).or_insert(clients.len());
            if number == clients.len() {
                clients.push(Vec::new());
            }
            clients[number].push(index);
        }
        for own in &mut clients {
            own.sort_by_key(|index| self.client_position(&self.operations[*index as usize]));
        }
        clients
    }
}

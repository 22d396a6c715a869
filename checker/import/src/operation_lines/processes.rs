//! Checks that the operations of each process do not overlap, in files with one operation per line.

use rustc_hash::FxHashMap;
use squall_history::History;
use squall_history::error::ReadErrorKind;
use squall_history::operation::{NEVER_NS, Operation};
use squall_history::sorting::LightSort as _;

/// Process numbers below this limit index an array; larger ones use a hash map.
const DENSE_PROCESSES: u64 = 1 << 20;

/// Tracks the latest operation of each process to detect overlapping operations.
#[derive(Default)]
pub(super) struct OverlapChecker {
    dense: Vec<ProcessLastOperation>,
    /// The last operation of each process whose number is too large for `dense`. Never iterated, so
    /// the hash order cannot affect results.
    sparse: FxHashMap<u64, ProcessLastOperation>,
    last_invoked_ns: u64,
    /// Whether the lines are not sorted by invocation time, which defers the check to `finish`.
    unordered: bool,
}

#[derive(Clone, Copy, Default)]
struct ProcessLastOperation {
    until_ns: u64,
    /// Line of the operation; 0 if the process has had none.
    line: u32,
}

impl OverlapChecker {
    /// Checks the next operation against the previous operation of its process.
    pub(super) fn check_next(
        &mut self,
        history: &History,
        operation: &Operation,
    ) -> Result<(), ReadErrorKind> {
        self.unordered |= operation.invoked_ns < self.last_invoked_ns;
        if self.unordered {
            return Ok(());
        }
        self.last_invoked_ns = operation.invoked_ns;
        let process = operation.process;
        let busy = if process < DENSE_PROCESSES {
            let index = process as usize;
            if index >= self.dense.len() {
                self.dense.resize(index + 1, ProcessLastOperation::default());
            }
            &mut self.dense[index]
        } else {
            self.sparse.entry(process).or_default()
        };
        let before = *busy;
        *busy =
            ProcessLastOperation { until_ns: operation.returned_ns, line: operation.invoke_line };
        // An operation that took no time may belong before an earlier row with the same start.
        self.unordered =
            operation.returned_ns == operation.invoked_ns && operation.invoked_ns < before.until_ns;
        if self.unordered { Ok(()) } else { reject_overlap(history, before, operation) }
    }

    /// Checks all operations for overlaps if the lines turned out to be unsorted.
    ///
    /// # Errors
    /// Returns the line and kind of the first overlap.
    pub(super) fn finish(&self, history: &History) -> Result<(), (u64, ReadErrorKind)> {
        if !self.unordered {
            return Ok(());
        }
        let mut operations: Vec<&Operation> = history.operations.iter().collect();
        operations.light_sort_by_key(|operation| {
            (operation.process, operation.invoked_ns, operation.returned_ns)
        });
        for two in operations.windows(2) {
            let [before, after] = two else { continue };
            if before.process == after.process {
                let busy =
                    ProcessLastOperation { until_ns: before.returned_ns, line: before.invoke_line };
                reject_overlap(history, busy, after).map_err(|kind| (after.invoke_line(), kind))?;
            }
        }
        Ok(())
    }
}

fn reject_overlap(
    history: &History,
    previous: ProcessLastOperation,
    operation: &Operation,
) -> Result<(), ReadErrorKind> {
    if previous.line == 0 || operation.invoked_ns >= previous.until_ns {
        return Ok(());
    }
    let (process, f) = (operation.process, history.function(operation).to_owned());
    Err(if previous.until_ns == NEVER_NS {
        ReadErrorKind::RetiredProcess { process, f, retired_line: u64::from(previous.line) }
    } else {
        ReadErrorKind::TwoOpenOperations { process, f, open_line: u64::from(previous.line) }
    })
}

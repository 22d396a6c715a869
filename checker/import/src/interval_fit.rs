//! Tells whether the one time of a row is the start or the end of its operation, given its duration.
//!
//! The wrong choice shifts each operation by its own length. A client then seems to run two at once,
//! and a read seems to return a value before its write began.

use rustc_hash::FxHashMap;
use squall_history::History;
use squall_history::operation::{NEVER_NS, OpFunction, Operation};

/// How badly the intervals of one reading fit a file. The least is the likeliest reading.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IntervalMisfit {
    n_impossible: usize,
    /// Rows are mostly written when their operations end.
    n_rows_out_of_order: usize,
}

impl IntervalMisfit {
    /// Judges the intervals of `timed`. `untimed` is the same file without them, and so still knows
    /// the client of operations that overlap.
    pub(crate) fn count(timed: &History, untimed: &History) -> IntervalMisfit {
        let mut ended =
            Vec::from_iter(timed.operations.iter().filter(|it| it.returned_ns != NEVER_NS));
        ended.sort_by_key(|it| it.invoke_line());
        let n_rows_out_of_order =
            ended.windows(2).filter(|two| two[0].returned_ns > two[1].returned_ns).count();
        let n_impossible = count_overlaps(ended, untimed) + count_early_reads(timed);
        IntervalMisfit { n_impossible, n_rows_out_of_order }
    }
}

/// Counts the operations that begin before the previous one of their client has ended.
fn count_overlaps(mut operations: Vec<&Operation>, untimed: &History) -> usize {
    let clients =
        FxHashMap::from_iter(untimed.operations.iter().map(|it| (it.invoke_line(), it.process)));
    operations.sort_by_key(|it| (it.invoked_ns, it.returned_ns));
    let mut ends_ns = FxHashMap::default();
    let mut n_overlaps = 0;
    for operation in operations {
        let previous_end_ns =
            ends_ns.insert(clients.get(&operation.invoke_line()), operation.returned_ns);
        if previous_end_ns > Some(operation.invoked_ns) {
            n_overlaps += 1;
        }
    }
    n_overlaps
}

/// Counts the reads that end before any write of their value begins.
fn count_early_reads(history: &History) -> usize {
    let mut first_write_ns = FxHashMap::default();
    for write in history.operations.iter().filter(|it| it.f == OpFunction::Write) {
        let first_ns = first_write_ns.entry((write.key, write.argument)).or_insert(NEVER_NS);
        *first_ns = write.invoked_ns.min(*first_ns);
    }
    let is_early = |read: &&Operation| {
        let written_ns = read.observed().and_then(|value| first_write_ns.get(&(read.key, value)));
        read.f == OpFunction::Read && written_ns.is_some_and(|it| *it > read.returned_ns)
    };
    history.operations.iter().filter(is_early).count()
}

//! Checks read-your-writes and monotonic reads (Terry et al., "Session Guarantees for Weakly
//! Consistent Replicated Data", PDIS 1994). A session is one process.

use rustc_hash::FxHashMap;

use super::{ValueAccess, WeakRegisterHistory, precedes};
use crate::history::values::ValueId;
use crate::invariants::InvariantViolation;
use crate::model::RegisterGuarantees;

const WENT_BACK: &str = "went back to an older value";

/// Returns the place of a successful operation among those of its process.
fn session_order(access: &ValueAccess<'_>) -> (i64, u64) {
    (access.op.end_ns, access.op.result_line_number())
}

/// Returns each read with the last acknowledged write of its process before it, if there is one.
fn reads_after_own_writes<'r, 'a>(
    register: &'r WeakRegisterHistory<'a>,
) -> impl Iterator<Item = (&'r ValueAccess<'a>, &'r ValueAccess<'a>)> {
    let mut writes: Vec<_> = register.acknowledged.0.iter().map(|(write, _)| write).collect();
    writes.sort_by_key(|write| (write.op.process(), session_order(write)));
    register.reads.iter().filter_map(move |read| {
        let place = |it: &ValueAccess<'_>| (it.op.process(), session_order(it));
        let own = writes[writes.partition_point(|it| place(it) < place(read)).checked_sub(1)?];
        (own.op.process() == read.op.process()).then_some((read, own))
    })
}

/// Returns whether some process did what a violation of the session `guarantees` needs.
pub(super) fn are_tested(
    register: &WeakRegisterHistory<'_>,
    guarantees: RegisterGuarantees,
) -> bool {
    let mut readers = FxHashMap::default();
    guarantees.implies(RegisterGuarantees::READ_YOUR_WRITES)
        && reads_after_own_writes(register).next().is_some()
        || guarantees.implies(RegisterGuarantees::MONOTONIC_READS)
            && register.reads.iter().any(|read| readers.insert(read.op.process(), ()).is_some())
}

pub(super) fn find_violation(
    register: &WeakRegisterHistory<'_>,
    guarantees: RegisterGuarantees,
) -> Option<InvariantViolation> {
    let wants = |guarantee| guarantees.implies(guarantee).then_some(register);
    let mut violation = (wants(RegisterGuarantees::READ_YOUR_WRITES)
        .and_then(find_missed_own_write))
    .or_else(|| wants(RegisterGuarantees::MONOTONIC_READS).and_then(find_read_going_back))?;
    let operations = &register.history().operations;
    let read = &operations[violation.failing_operation.0];
    let mut cited = violation.witnesses.iter().map(|witness| &operations[witness.index]);
    if cited.any(|it| it.process == read.process && it.node != read.node) {
        violation.notes.push("the process moved to another node in between".to_owned());
    }
    Some(violation)
}

fn find_missed_own_write(register: &WeakRegisterHistory<'_>) -> Option<InvariantViolation> {
    reads_after_own_writes(register).find_map(|(read, own)| {
        // The order of a process holds even if its timestamps are equal.
        let is_older = |write: &ValueAccess<'_>| {
            precedes(Some(write), own)
                || write.op.index == read.op.index
                || write.op.process() == own.op.process()
                    && session_order(write) < session_order(own)
        };
        let source = register.newest_source(read)?;
        let is_missed = precedes(source, own)
            || register.possible_writes(read).iter().rev().all(|(write, _)| is_older(write));
        let summary = "did not return a process's own write";
        is_missed.then(|| register.superseded_value_violation(summary, source, own, read))
    })
}

/// The reads of one process so far, which later reads must not go back on.
#[derive(Default)]
struct ReadSession<'r, 'a> {
    /// The reads that had to be of a later write than all before them, each with that write.
    advances: Vec<(&'r ValueAccess<'a>, &'r ValueAccess<'a>)>,
    /// The first read of each run of equal values.
    runs: Vec<&'r ValueAccess<'a>>,
    n_runs_by_value: FxHashMap<ValueId, usize>,
}

fn find_read_going_back(register: &WeakRegisterHistory<'_>) -> Option<InvariantViolation> {
    let mut sessions: FxHashMap<u64, ReadSession<'_, '_>> = FxHashMap::default();
    register.reads.iter().find_map(|read| {
        let session = sessions.entry(read.op.process()).or_default();
        session.advance(register, read).or_else(|| session.count_run(register, read))
    })
}

impl<'r, 'a> ReadSession<'r, 'a> {
    /// Attributes `read` to the earliest write that precedes none of the writes seen so far. That
    /// leaves the most choices for later reads.
    fn advance(
        &mut self,
        register: &'r WeakRegisterHistory<'a>,
        read: &'r ValueAccess<'a>,
    ) -> Option<InvariantViolation> {
        let writes = register.possible_writes(read);
        let Some(&(earlier_read, newest)) = self.advances.last() else {
            let first = writes.first().filter(|_| read.value != ValueId::NULL);
            self.advances.extend(first.map(|(write, _)| (read, write)));
            return None;
        };
        let n_older = writes.partition_point(|(_, best)| precedes(Some(&writes[*best].0), newest));
        let fits =
            |it: &&ValueAccess<'_>| it.op.index != read.op.index && !precedes(Some(it), newest);
        if let Some(write) = writes[n_older..].iter().map(|(write, _)| write).find(fits) {
            self.advances.extend((write.op.start_ns > newest.op.start_ns).then_some((read, write)));
            return None;
        }
        // If a value was written several times, earlier reads show which write was seen.
        let stands_alone = |(read, write): &(&ValueAccess<'_>, &ValueAccess<'_>)| {
            read.value != ValueId::NULL
                && register.possible_writes(read)[0].0.op.index == write.op.index
        };
        let reasons = &self.advances[self.advances.iter().rposition(stands_alone).unwrap_or(0)..];
        let source = register.newest_source(read)?;
        let cited = reasons.iter().flat_map(|(read, write)| [*read, *write]).chain(source);
        Some(register.violation(WENT_BACK, cited.map(|it| it.op.index), read, |phrases| {
            format!(
                "{} returned {}, whose write began at {}, but the process then read {}",
                phrases.describe_read(earlier_read.op.index),
                register.display(earlier_read),
                phrases.format_invocation_time(newest.op.index),
                register.describe_older_value(phrases, source, read)
            )
        }))
    }

    /// Checks that the process does not return to a value more often than it was written.
    fn count_run(
        &mut self,
        register: &'r WeakRegisterHistory<'a>,
        read: &'r ValueAccess<'a>,
    ) -> Option<InvariantViolation> {
        if self.runs.last().is_some_and(|last| last.value == read.value) {
            return None;
        }
        self.runs.push(read);
        let n_runs = self.n_runs_by_value.entry(read.value).or_default();
        *n_runs += 1;
        let n_writes =
            register.possible_writes(read).len() + usize::from(read.value == ValueId::NULL);
        if *n_runs <= n_writes {
            return None;
        }
        let returns = self.runs.windows(2).filter(|pair| pair[0].value == read.value);
        let reads: Vec<&ValueAccess<'_>> = returns.flatten().copied().collect();
        let writes = reads.iter().chain([&read]).flat_map(|it| register.possible_writes(it));
        let cited = writes.map(|(write, _)| write).chain(reads.clone()).map(|it| it.op.index);
        let between = reads.last()?;
        Some(register.violation(WENT_BACK, cited, read, |phrases| {
            format!(
                "{} read {value}, then {}, and at {} it read {value} again, although no further \
                 write of that value had begun",
                phrases.format_process(read.op.index),
                register.display(between),
                phrases.completed_at(read.op.index),
                value = register.display(read)
            )
        }))
    }
}

//! Checks read-your-writes and monotonic reads (Terry et al., "Session Guarantees for Weakly
//! Consistent Replicated Data", PDIS 1994). Within a [session](crate::history::sessions), only
//! operations that do not overlap are ordered, and one of unknown outcome precedes nothing.

use rustc_hash::FxHashMap;

use super::{RankedWrite, ValueAccess, WeakRegisterHistory, precedes, rank_writes};
use crate::history::History;
use crate::history::sessions::{SessionId, Sessions};
use crate::history::value_map::ValueMap;
use crate::history::values::ValueId;
use crate::invariants::InvariantViolation;
use crate::invariants::object::TimedOperation;
use crate::model::RegisterGuarantees;

const WENT_BACK: &str = "went back to an older value";
const MISSED_OWN_WRITE: &str = "did not return a process's own write";

/// The summaries of the violations of session guarantees.
pub(crate) const SESSION_VIOLATIONS: [&str; 2] = [WENT_BACK, MISSED_OWN_WRITE];

/// Returns the place of a successful operation among those of its process.
fn process_order(access: &ValueAccess<'_>) -> (i64, [u64; 3]) {
    (access.op.end_ns, access.tie_rank)
}

pub(super) fn tie_rank(history: &History, op: &TimedOperation<'_>) -> [u64; 3] {
    if history.twin_order().is_none() {
        return [0, 0, op.result_line_number()];
    }
    let position = history.client_position(op.operation);
    [position.interval_ns[0], position.sequence_number, position.line.into()]
}

/// Returns whether `first` was acknowledged by the time at which the same client began `then`.
fn is_over(first: &ValueAccess<'_>, then: &ValueAccess<'_>) -> bool {
    first.op.operation.returned_ns <= then.op.operation.invoked_ns
        && process_order(first) < process_order(then)
}

/// Returns whether `first` precedes `then` in their session. The order of a process holds even if
/// the history lacks times.
fn is_ordered(first: &ValueAccess<'_>, then: &ValueAccess<'_>) -> bool {
    is_over(first, then)
        || first.op.process() == then.op.process() && process_order(first) < process_order(then)
}

/// Returns each read with the newest acknowledged write of its session before it, if there is one.
fn reads_after_own_writes<'r, 'a>(
    register: &'r WeakRegisterHistory<'a>,
) -> impl Iterator<Item = (&'r ValueAccess<'a>, ValueAccess<'a>)> {
    let sessions = Sessions::from_history(register.history());
    let mut writes: FxHashMap<SessionId<'_>, Vec<RankedWrite<'a>>> = FxHashMap::default();
    for read in &register.reads {
        writes.entry(sessions.session(read.op.operation)).or_default();
    }
    for write in &register.acknowledged {
        writes.entry(sessions.session(write.0.op.operation)).and_modify(|own| own.push(*write));
    }
    writes.values_mut().for_each(|own| rank_writes(own, |op| op.start_ns));
    register.reads.iter().flat_map(move |read| {
        let own = writes.get(&sessions.session(read.op.operation)).map_or(&[][..], Vec::as_slice);
        let before = &own[..own.partition_point(|it| process_order(&it.0) < process_order(read))];
        let last = before.last().map(|it| it.0).filter(|it| is_ordered(it, read));
        let newest = own[..own.partition_point(|it| is_over(&it.0, read))].last();
        last.into_iter().chain(newest.map(|it| own[it.1].0)).map(move |own| (read, own))
    })
}

/// Returns whether some session did what a violation of `guarantee`, which is one word, needs.
pub(super) fn is_tested(register: &WeakRegisterHistory<'_>, guarantee: RegisterGuarantees) -> bool {
    match guarantee {
        RegisterGuarantees::READ_YOUR_WRITES => reads_after_own_writes(register).next().is_some(),
        RegisterGuarantees::MONOTONIC_READS => {
            let sessions = Sessions::from_history(register.history());
            let mut first = FxHashMap::default();
            register.reads.iter().any(|read| {
                is_ordered(first.entry(sessions.session(read.op.operation)).or_insert(read), read)
            })
        }
        _ => !register.reads.is_empty(),
    }
}

pub(super) fn find_violation(
    register: &WeakRegisterHistory<'_>,
    guarantees: RegisterGuarantees,
) -> Option<InvariantViolation> {
    let wants = |guarantee| guarantees.implies(guarantee).then_some(register);
    let mut violation = (wants(RegisterGuarantees::READ_YOUR_WRITES)
        .and_then(find_missed_own_write))
    .or_else(|| wants(RegisterGuarantees::MONOTONIC_READS).and_then(find_read_going_back))?;
    let (history, sessions) = (register.history(), Sessions::from_history(register.history()));
    let read = &history.operations[violation.failing_operation.0];
    let cited = violation.witnesses.iter().map(|witness| &history.operations[witness.index]);
    let mut own = cited.filter(|it| sessions.session(it) == sessions.session(read));
    if own.clone().any(|it| it.node != read.node) {
        violation.notes.push("the process moved to another node in between".to_owned());
    }
    let name = history.process_name(read.process);
    if let Some(other) = own.find(|it| history.process_name(it.process) != name) {
        let other = other.process;
        violation.notes.push(format!("process {name} continued the session of process {other}"));
    }
    Some(violation)
}

fn find_missed_own_write(register: &WeakRegisterHistory<'_>) -> Option<InvariantViolation> {
    let sessions = Sessions::from_history(register.history());
    reads_after_own_writes(register).find_map(|(read, own)| {
        let is_own = |it: &ValueAccess<'_>| {
            sessions.session(it.op.operation) == sessions.session(own.op.operation)
        };
        let is_older = |write: &ValueAccess<'_>| {
            precedes(Some(write), &own)
                || write.op.index == read.op.index
                || is_ordered(write, &own) && is_own(write)
        };
        let source = register.newest_source(read)?;
        let is_missed = precedes(source, &own)
            || register.possible_writes(read).iter().rev().all(|(write, _)| is_older(write));
        is_missed.then(|| register.superseded_value_violation(MISSED_OWN_WRITE, source, &own, read))
    })
}

/// The reads of one session so far, which later reads must not go back on.
#[derive(Default)]
struct ReadSession<'r, 'a> {
    /// The reads that had to be of a later write than all before them, each with that write.
    advances: Vec<(&'r ValueAccess<'a>, &'r ValueAccess<'a>)>,
    /// The reads in the order of their completions.
    reads: Vec<&'r ValueAccess<'a>>,
    visits: ValueMap<ValueVisits>,
}

/// How often a session has come to one value from another. The positions are among its reads.
#[derive(Clone, Copy)]
struct ValueVisits {
    count: u32,
    /// The read that began the last visit.
    arrival: u32,
    /// No read before this one shows that the session has left the value since.
    departure: u32,
}

fn find_read_going_back(register: &WeakRegisterHistory<'_>) -> Option<InvariantViolation> {
    let ids = Sessions::from_history(register.history());
    let mut sessions: FxHashMap<SessionId<'_>, ReadSession<'_, '_>> = FxHashMap::default();
    register.reads.iter().find_map(|read| {
        let session = sessions.entry(ids.session(read.op.operation)).or_default();
        session.advance(register, read).or_else(|| session.count_visit(register, read))
    })
}

impl<'r, 'a> ReadSession<'r, 'a> {
    /// Attributes `read` to the earliest write that precedes none of the writes that earlier reads
    /// saw. That leaves the most choices for later reads.
    fn advance(
        &mut self,
        register: &'r WeakRegisterHistory<'a>,
        read: &'r ValueAccess<'a>,
    ) -> Option<InvariantViolation> {
        let writes = register.possible_writes(read);
        let last = self.advances.iter().rposition(|(earlier, _)| is_ordered(earlier, read));
        let newest = last.map(|last| self.advances[last].1);
        let is_older = |write: &ValueAccess<'_>| newest.is_some_and(|it| precedes(Some(write), it));
        let n_older = writes.partition_point(|(_, best)| is_older(&writes[*best].0));
        let fits = |it: &&ValueAccess<'_>| it.op.index != read.op.index && !is_older(it);
        if newest.is_none() && read.value == ValueId::NULL {
            return None;
        }
        if let Some(write) = writes[n_older..].iter().map(|(write, _)| write).find(fits) {
            let is_news =
                self.advances.last().is_none_or(|it| write.op.start_ns > it.1.op.start_ns);
            self.advances.extend(is_news.then_some((read, write)));
            return None;
        }
        // If a value was written several times, earlier reads show which write was seen.
        let stands_alone = |(read, write): &(&ValueAccess<'_>, &ValueAccess<'_>)| {
            read.value != ValueId::NULL
                && register.possible_writes(read)[0].0.op.index == write.op.index
        };
        let advances = &self.advances[..=last?];
        let (earlier_read, newest) = advances[last?];
        let overlaps_next = |at: usize| {
            advances[at + 1..].first().is_some_and(|next| !is_ordered(advances[at].0, next.0))
        };
        let is_start = |at: &usize| stands_alone(&advances[*at]) && !overlaps_next(*at);
        let reasons = &advances[(0..advances.len()).rfind(is_start).unwrap_or(0)..];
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

    /// Returns the position of the first read from `from` on that shows that the session left the
    /// value of `arrival`, or else the number of reads.
    fn departure(&self, arrival: &ValueAccess<'_>, from: u32) -> usize {
        let has_left = |it: &&ValueAccess<'_>| it.value != arrival.value && is_ordered(arrival, it);
        let later = &self.reads[from as usize..];
        from as usize + later.iter().position(has_left).unwrap_or(later.len())
    }

    /// Checks that the session does not return to a value more often than it was written. Taking
    /// the read that ends first at each step gives the most visits.
    fn count_visit(
        &mut self,
        register: &'r WeakRegisterHistory<'a>,
        read: &'r ValueAccess<'a>,
    ) -> Option<InvariantViolation> {
        let position = self.reads.len() as u32;
        self.reads.push(read);
        let mut visits = ValueVisits { count: 1, arrival: position, departure: position };
        if let Some(&last) = self.visits.get(&read.value) {
            let departure = self.departure(self.reads[last.arrival as usize], last.departure);
            visits = match self.reads.get(departure) {
                Some(other) if is_ordered(other, read) => {
                    ValueVisits { count: last.count + 1, ..visits }
                }
                _ => ValueVisits { departure: departure as u32, ..last },
            };
        }
        self.visits.insert(read.value, visits);
        let n_writes =
            || register.possible_writes(read).len() + usize::from(read.value == ValueId::NULL);
        if visits.count == 1 || visits.count as usize <= n_writes() {
            return None;
        }
        let mut reads: Vec<&ValueAccess<'_>> = Vec::new();
        for &next in &self.reads {
            let follows = reads.last().is_none_or(|last| is_ordered(last, next));
            let is_visit = reads.len().is_multiple_of(2);
            reads.extend((follows && is_visit == (next.value == read.value)).then_some(next));
        }
        let writes = reads.iter().flat_map(|it| register.possible_writes(it));
        let cited = writes.map(|(write, _)| write).chain(reads.clone()).map(|it| it.op.index);
        let between = reads.iter().rfind(|it| it.value != read.value)?;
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

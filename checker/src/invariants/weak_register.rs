//! Checks the guarantees for registers that are weaker than linearizability.
//!
//! A write is *superseded* once another write, which began after it was acknowledged, has been
//! acknowledged too. Any acknowledged write supersedes the initial value. A write of unknown outcome
//! is never superseded, and supersedes nothing. A delete is a write of null, and a successful
//! compare-and-set is a read and a write. A read may have seen any write of its value that began
//! before the read ended, except its own.
//!
//! | guarantee | violated if | module |
//! |---|---|---|
//! | all | a read returns a value that nobody wrote | this one |
//! | `regular` | a read returns a value that was superseded before the read began | this one |
//! | `durable` | the final reads of all replicas return superseded values | [`durable`] |
//! | `read-your-writes` | a read returns a value that an earlier write of its session superseded | [`sessions`] |
//! | `monotonic-reads` | a session reads an older value after a newer one | [`sessions`] |

mod durable;
pub(super) mod sessions;

use std::ops::Range;

pub(crate) use self::durable::describe_reliance_on_unknown_write;
pub(crate) use self::durable::lost_keys;
pub use self::durable::unsettled_keys;
use super::object::{ObjectHistory, TimedOperation};
use super::violation::{OperationFormatter, display_value};
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::history::History;
use crate::history::operation::OpFunction;
use crate::history::register_effect::{RegisterEffect, attempted_value};
use crate::history::value_map::ValueMap;
use crate::history::values::ValueId;
use crate::model::{ModelChoice, RegisterGuarantees};
use crate::sorting::LightSort as _;

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["read", "write", "cas"],
    check: check_register,
    is_observation: |op| op.is_ok() && op.operation.f != OpFunction::Write,
    valid_message: "kept the guarantee",
    vacuous_message: "no read could have violated",
    count_duplicates: None,
};

fn check_register(object: &ObjectHistory<'_>, model: ModelChoice) -> InvariantResult {
    let Some(guarantees) = model.register_guarantees() else { return Ok(None) };
    let register = WeakRegisterHistory::new(object)?;
    match register.find_unwritten_value() {
        None => register.check(guarantees),
        violation => Ok(violation),
    }
}

/// Returns those of the guarantees that were `asked` for that no read of `object` could have
/// violated. The object has a read, which is enough for those that need no session.
pub(crate) fn untested_guarantees(
    object: &ObjectHistory<'_>,
    asked: RegisterGuarantees,
) -> Option<RegisterGuarantees> {
    let of_sessions = asked.session_guarantees()?;
    let register = WeakRegisterHistory::new(object).ok();
    let is_tested = |it: &_| register.iter().any(|register| sessions::is_tested(register, *it));
    RegisterGuarantees::all_of(of_sessions.each().filter(|it| !is_tested(it)))
}

/// Returns the guarantees that all `objects` keep, and that a read of one could have violated.
pub(crate) fn kept_guarantees<'a>(
    objects: impl Iterator<Item = ObjectHistory<'a>>,
) -> Vec<RegisterGuarantees> {
    let mut kept: Vec<_> = RegisterGuarantees::singles().map(|it| (it, false)).collect();
    for object in objects {
        let register = WeakRegisterHistory::new(&object).ok().filter(|_| !kept.is_empty());
        let Some(register) = register.filter(|it| it.find_unwritten_value().is_none()) else {
            return Vec::new();
        };
        kept.retain_mut(|(guarantee, is_tested)| {
            let is_tested_here = sessions::is_tested(&register, *guarantee);
            *is_tested |= is_tested_here;
            let is_moot = !is_tested_here && guarantee.session_guarantees().is_some();
            is_moot && register.doubt.is_none() || register.check(*guarantee) == Ok(None)
        });
    }
    kept.into_iter().filter_map(|(guarantee, is_tested)| is_tested.then_some(guarantee)).collect()
}

/// A read or a write, with its value.
#[derive(Clone, Copy)]
struct ValueAccess<'a> {
    op: TimedOperation<'a>,
    value: ValueId,
    /// Orders the operations of a client that end at the same time.
    tie_rank: [u64; 3],
}

/// The write that a read saw. `None` is the initial value, which precedes all writes.
type ReadSource<'r, 'a> = Option<&'r ValueAccess<'a>>;

/// Returns whether the write `source` was acknowledged before `later` began.
fn precedes(source: ReadSource<'_, '_>, later: &ValueAccess<'_>) -> bool {
    source.is_none_or(|write| write.op.end_ns < later.op.start_ns)
}

/// A write in a sorted list, with the position of the best write up to it.
type RankedWrite<'a> = (ValueAccess<'a>, usize);

/// Gives each of the sorted `writes` the position of the one with the highest `rank` up to it.
fn rank_writes(writes: &mut [RankedWrite<'_>], rank: fn(&TimedOperation<'_>) -> i64) {
    let mut best = 0;
    for position in 0..writes.len() {
        if rank(&writes[position].0.op) > rank(&writes[best].0.op) {
            best = position;
        }
        writes[position].1 = best;
    }
}

/// The reads and writes of one register.
struct WeakRegisterHistory<'a> {
    object: &'a ObjectHistory<'a>,
    /// The successful reads, in the order of their completions.
    reads: Vec<ValueAccess<'a>>,
    /// The acknowledged writes, in the order of their completions and ranked by their invocations.
    acknowledged: Vec<RankedWrite<'a>>,
    /// All writes that did not fail. Those of one value are together, in the order of their
    /// invocations and ranked by their completions.
    writes: Vec<RankedWrite<'a>>,
    /// The range of each value in `writes`.
    by_value: ValueMap<Range<u32>>,
    /// Why no violation does not make the register valid.
    doubt: Option<String>,
}

impl<'a> WeakRegisterHistory<'a> {
    fn new(object: &'a ObjectHistory<'a>) -> Result<WeakRegisterHistory<'a>, String> {
        let history = object.history;
        let (mut reads, mut writes, mut doubt) = (Vec::new(), Vec::new(), None);
        for op in object.non_failed_ops() {
            let undefined = |what: &str| {
                let line = op.invoke_line_number();
                format!("this guarantee is not defined for {what}, as on line {line}")
            };
            match history.annotations().and_then(|it| it.metadata(op.operation)) {
                Some(it) if it.ttl_ns.is_some() => return Err(undefined("keys that expire")),
                Some(it) if it.requires_presence || it.requires_tag.is_some() => {
                    doubt.get_or_insert_with(|| undefined("conditions"));
                }
                Some(it) if it.tag.is_some() => {
                    doubt.get_or_insert_with(|| undefined("version tags"));
                }
                _ => {}
            }
            let effect = RegisterEffect::from_operation(history, op.operation);
            if effect == RegisterEffect::Unsupported {
                return Err(op.describe_invalid_value());
            }
            let tie_rank = sessions::tie_rank(history, &op);
            let access = |value| ValueAccess { op, value, tie_rank };
            reads.extend(effect.observed().filter(|_| op.is_ok()).map(access));
            writes.extend(effect.written().map(|value| (access(value), 0)));
        }
        reads.light_sort_by_key(|read| (read.op.end_ns, read.tie_rank));
        let mut acknowledged: Vec<_> =
            writes.iter().copied().filter(|it| it.0.op.is_ok()).collect();
        acknowledged.light_sort_by_key(|(write, _)| (write.op.end_ns, write.tie_rank));
        rank_writes(&mut acknowledged, |op| op.start_ns);
        writes.light_sort_by_key(|(write, _)| (write.value, write.op.start_ns));
        let mut by_value = ValueMap::with_capacity_and_hasher(writes.len(), Default::default());
        let mut end = 0;
        for same in writes.chunk_by_mut(|one, other| one.0.value == other.0.value) {
            rank_writes(same, |op| op.end_ns);
            by_value.insert(same[0].0.value, end..end + same.len() as u32);
            end += same.len() as u32;
        }
        Ok(WeakRegisterHistory { object, reads, acknowledged, writes, by_value, doubt })
    }

    fn find_unwritten_value(&self) -> Option<InvariantViolation> {
        let read = self.reads.iter().find(|read| self.newest_source(read).is_none())?;
        Some(self.unwritten_value_violation(read))
    }

    /// Checks a register whose reads all returned written values.
    fn check(&self, guarantees: RegisterGuarantees) -> InvariantResult {
        let stale = |read: &ValueAccess<'_>| {
            let source = self.newest_source(read)?;
            let newer = self.superseding_write(source, read)?;
            Some(self.superseded_value_violation("had a stale read", source, newer, read))
        };
        let is_regular = guarantees.implies(RegisterGuarantees::REGULAR);
        let stale = is_regular.then(|| self.reads.iter().find_map(stale)).flatten();
        let violation = match stale.or_else(|| sessions::find_violation(self, guarantees)) {
            None if guarantees.relies_on_final_reads() => durable::check_final_reads(self)?,
            violation => violation,
        };
        self.doubt.clone().filter(|_| violation.is_none()).map_or(Ok(violation), Err)
    }

    /// Returns the writes of `value` that did not fail, in the order of their invocations.
    fn writes_of(&self, value: ValueId) -> &[RankedWrite<'a>] {
        self.by_value.get(&value).map_or(&[], |it| &self.writes[it.start as usize..it.end as usize])
    }

    fn history(&self) -> &'a History {
        self.object.history
    }

    /// Returns the writes that `read` may have seen, in the order of their invocations.
    fn possible_writes(&self, read: &ValueAccess<'_>) -> &[RankedWrite<'a>] {
        let writes = self.writes_of(read.value);
        &writes[..writes.partition_point(|(write, _)| write.op.start_ns <= read.op.end_ns)]
    }

    /// Returns the source of `read` that is superseded last, or `None` if nobody wrote its value.
    fn newest_source(&self, read: &ValueAccess<'_>) -> Option<ReadSource<'_, 'a>> {
        let writes = self.possible_writes(read);
        let is_other = |write: &&ValueAccess<'a>| write.op.index != read.op.index;
        let others = || writes.iter().map(|(write, _)| write).filter(is_other);
        let newest = writes.last().map(|(_, best)| &writes[*best].0);
        let newest = newest.filter(is_other).or_else(|| others().max_by_key(|it| it.op.end_ns));
        (newest.is_some() || read.value == ValueId::NULL).then_some(newest)
    }

    /// Returns a write that superseded `source` before `read` began.
    fn superseding_write(
        &self,
        source: ReadSource<'_, '_>,
        read: &ValueAccess<'_>,
    ) -> Option<&ValueAccess<'a>> {
        let writes = &self.acknowledged;
        let n_before = writes.partition_point(|(write, _)| write.op.end_ns < read.op.start_ns);
        Some(&writes[writes[n_before.checked_sub(1)?].1].0)
            .filter(|newest| precedes(source, newest))
    }

    fn display(&self, access: &ValueAccess<'_>) -> String {
        let history = self.history();
        match (access.value, &history.initial) {
            (ValueId::NULL, Some(initial)) => display_value(initial),
            (value, _) => display_value(&history.value(value)),
        }
    }

    fn unwritten_value_violation(&self, read: &ValueAccess<'_>) -> InvariantViolation {
        let later = self.writes_of(read.value).first().map(|(write, _)| write.op.index);
        let later = later.filter(|index| *index != read.op.index);
        let has_failed = |op: &TimedOperation<'_>| {
            op.is_failed() && attempted_value(self.history(), op.operation) == Some(read.value)
        };
        let failed = self.object.ops_including_failed().find(has_failed).map(|op| op.index);
        let (other, why) = match (later, failed) {
            (Some(later), _) => (Some(later), "before any write of that value began"),
            (None, Some(failed)) => (Some(failed), "whose write had failed"),
            (None, None) => (None, "but no client wrote that value there"),
        };
        self.violation("returned a value that nobody wrote", other, read, |phrases| {
            format!(
                "{} returned {}, {why}",
                phrases.describe_read(read.op.index),
                self.display(read)
            )
        })
    }

    fn superseded_value_violation(
        &self,
        summary: &'static str,
        source: ReadSource<'_, '_>,
        newer: &ValueAccess<'_>,
        read: &ValueAccess<'_>,
    ) -> InvariantViolation {
        let cited = source.into_iter().chain([newer]).map(|write| write.op.index);
        self.violation(summary, cited, read, |phrases| {
            format!(
                "{} finished writing {} at {}, but {} still returned {}",
                phrases.format_process(newer.op.index),
                self.display(newer),
                phrases.completed_at(newer.op.index),
                phrases.describe_read(read.op.index),
                self.describe_older_value(phrases, source, read)
            )
        })
    }

    fn describe_older_value(
        &self,
        phrases: &OperationFormatter<'_>,
        source: ReadSource<'_, '_>,
        read: &ValueAccess<'_>,
    ) -> String {
        let value = self.display(read);
        match source.map(|write| phrases.completed_at(write.op.index)) {
            Some(time) => format!("the older value {value}, whose write had finished at {time}"),
            None => format!("the initial value {value}"),
        }
    }

    /// Builds a violation that `read` revealed, with the `others` as further witnesses.
    fn violation(
        &self,
        summary: &'static str,
        others: impl IntoIterator<Item = usize>,
        read: &ValueAccess<'_>,
        explain: impl FnOnce(&OperationFormatter<'_>) -> String,
    ) -> InvariantViolation {
        let mut cited: Vec<usize> = others.into_iter().chain([read.op.index]).collect();
        cited.sort_unstable();
        cited.dedup();
        InvariantViolation {
            summary,
            explanation: explain(&OperationFormatter::new(self.history(), &cited)),
            notes: Vec::new(),
            witnesses: cited.into_iter().map(WitnessOperation::new).collect(),
            failing_operation: (read.op.index, format!("returned {}", self.display(read))),
        }
    }
}

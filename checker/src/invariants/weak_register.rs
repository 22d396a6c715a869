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
//! | `read-your-writes` | a read returns a value that an earlier write of its process superseded | [`sessions`] |
//! | `monotonic-reads` | a process reads an older value after a newer one | [`sessions`] |

mod durable;
mod sessions;

use rustc_hash::FxHashMap;

pub use self::durable::unsettled_keys;
use super::object::{ObjectHistory, TimedOperation};
use super::violation::{OperationFormatter, display_value};
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::history::History;
use crate::history::operation::OpFunction;
use crate::history::values::ValueId;
use crate::model::{ModelChoice, RegisterGuarantees};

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
    let wants = |guarantee| guarantees.implies(guarantee);
    let mut reads = register.reads.iter();
    let violation = reads.find_map(|read| match register.newest_source(read) {
        None => Some(register.unwritten_value_violation(read)),
        Some(_) if !wants(RegisterGuarantees::REGULAR) => None,
        Some(source) => {
            let newer = register.superseding_write(source, read)?;
            Some(register.superseded_value_violation("had a stale read", source, newer, read))
        }
    });
    match violation.or_else(|| sessions::find_violation(&register, guarantees)) {
        None if guarantees.relies_on_final_reads() => durable::check_final_reads(&register),
        violation => Ok(violation),
    }
}

/// Returns whether a read could have violated one of `guarantees`, given that there is a read.
pub(super) fn is_tested(object: &ObjectHistory<'_>, guarantees: RegisterGuarantees) -> bool {
    guarantees.implies(RegisterGuarantees::DURABLE)
        || WeakRegisterHistory::new(object).is_ok_and(|it| sessions::are_tested(&it, guarantees))
}

/// A read or a write, with its value.
#[derive(Clone, Copy)]
struct ValueAccess<'a> {
    op: TimedOperation<'a>,
    value: ValueId,
}

/// The write that a read saw. `None` is the initial value, which precedes all writes.
type ReadSource<'r, 'a> = Option<&'r ValueAccess<'a>>;

/// Returns whether the write `source` was acknowledged before `later` began.
fn precedes(source: ReadSource<'_, '_>, later: &ValueAccess<'_>) -> bool {
    source.is_none_or(|write| write.op.end_ns < later.op.start_ns)
}

/// Writes in a sorted order. Each comes with the position of the best write up to it.
struct RankedWrites<'a>(Vec<(ValueAccess<'a>, usize)>);

impl<'a> RankedWrites<'a> {
    fn new(
        mut writes: Vec<ValueAccess<'a>>,
        order: fn(&TimedOperation<'_>) -> i64,
        rank: fn(&TimedOperation<'_>) -> i64,
    ) -> RankedWrites<'a> {
        writes.sort_by_key(|write| order(&write.op));
        let mut best = 0;
        let ranked = writes.iter().enumerate().map(|(position, write)| {
            best = if rank(&write.op) > rank(&writes[best].op) { position } else { best };
            (*write, best)
        });
        RankedWrites(ranked.collect())
    }

    /// Returns the best of the first writes, for which `is_included` holds.
    fn best(&self, is_included: impl Fn(&TimedOperation<'_>) -> bool) -> ReadSource<'_, 'a> {
        let n_included = self.0.partition_point(|(write, _)| is_included(&write.op));
        Some(&self.0[self.0[n_included.checked_sub(1)?].1].0)
    }
}

/// The reads and writes of one register.
struct WeakRegisterHistory<'a> {
    object: &'a ObjectHistory<'a>,
    /// The successful reads, in the order of their completions.
    reads: Vec<ValueAccess<'a>>,
    /// The acknowledged writes, in the order of their completions and ranked by their invocations.
    acknowledged: RankedWrites<'a>,
    /// All writes that did not fail, in the order of their invocations and ranked by their
    /// completions.
    by_value: FxHashMap<ValueId, RankedWrites<'a>>,
}

impl<'a> WeakRegisterHistory<'a> {
    fn new(object: &'a ObjectHistory<'a>) -> Result<WeakRegisterHistory<'a>, String> {
        let history = object.history;
        if let Some(field) = history.annotations().and_then(|it| it.first_metadata_field.as_ref()) {
            return Err(format!(
                "this guarantee is not defined for the field `{}`",
                display_value(field)
            ));
        }
        let (mut reads, mut acknowledged) = (Vec::new(), Vec::new());
        let mut by_value: FxHashMap<ValueId, Vec<ValueAccess<'a>>> = FxHashMap::default();
        for op in object.non_failed_ops() {
            let argument = op.operation.argument;
            let (read, written) = match op.operation.f {
                OpFunction::Read => (Some(op.result_id()), None),
                OpFunction::Cas => match history.values.pair(argument) {
                    None => return Err(op.describe_invalid_value()),
                    pair => pair.unzip(),
                },
                _ => (None, Some(argument)),
            };
            reads.extend(read.filter(|_| op.is_ok()).map(|value| ValueAccess { op, value }));
            if let Some(value) = written {
                by_value.entry(value).or_default().push(ValueAccess { op, value });
                acknowledged.extend(op.is_ok().then_some(ValueAccess { op, value }));
            }
        }
        reads.sort_by_key(|read| (read.op.end_ns, read.op.result_line_number()));
        let by_invocation = |writes| RankedWrites::new(writes, |op| op.start_ns, |op| op.end_ns);
        Ok(WeakRegisterHistory {
            object,
            reads,
            acknowledged: RankedWrites::new(acknowledged, |op| op.end_ns, |op| op.start_ns),
            by_value: by_value
                .into_iter()
                .map(|(it, writes)| (it, by_invocation(writes)))
                .collect(),
        })
    }

    fn history(&self) -> &'a History {
        self.object.history
    }

    /// Returns the writes that `read` may have seen, in the order of their invocations.
    fn possible_writes(&self, read: &ValueAccess<'_>) -> &[(ValueAccess<'a>, usize)] {
        let writes = self.by_value.get(&read.value).map_or(&[][..], |writes| &writes.0);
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
        let newest = self.acknowledged.best(|write| write.end_ns < read.op.start_ns);
        newest.filter(|newest| precedes(source, newest))
    }

    fn display(&self, access: &ValueAccess<'_>) -> String {
        let history = self.history();
        match (access.value, &history.initial) {
            (ValueId::NULL, Some(initial)) => display_value(initial),
            (value, _) => display_value(&history.value(value)),
        }
    }

    fn unwritten_value_violation(&self, read: &ValueAccess<'_>) -> InvariantViolation {
        let later = self.by_value.get(&read.value).map(|writes| writes.0[0].0.op.index);
        let later = later.filter(|index| *index != read.op.index);
        let failed = || self.object.find_failed_op("write", &read.op.result()).map(|op| op.index);
        let (other, why) = match (later, failed()) {
            (Some(later), _) => (Some(later), "before any write of that value began"),
            (None, Some(failed)) => (Some(failed), "whose write had failed"),
            (None, None) => (None, "but no client wrote that value"),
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

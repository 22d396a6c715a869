//! Checks that the final reads of a register return a value that is not superseded.

use super::{ValueAccess, WeakRegisterHistory};
use crate::escape::printable;
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::final_reads::{FinalReadBasis, FinalReads};
use crate::history::operation::OpFunction;
use crate::invariants::InvariantResult;
use crate::invariants::object::ObjectHistory;
use crate::invariants::violation::pluralise;

/// Returns the keys whose final reads should be repeated, because they disagree or are superseded.
pub fn unsettled_keys(history: &History) -> Vec<&str> {
    select_keys(history, |result| result != Ok(None))
}

/// Returns the keys whose last final reads all returned a superseded value.
pub(crate) fn lost_keys(history: &History) -> Vec<&str> {
    select_keys(history, |result| matches!(result, Ok(Some(_))))
}

fn select_keys(history: &History, is_wanted: fn(InvariantResult) -> bool) -> Vec<&str> {
    let by_key = OperationsByKey::new(history);
    let selected = by_key.keys().flatten().filter(|key| {
        let object = ObjectHistory { history, indices: by_key.indices(Some(*key)) };
        WeakRegisterHistory::new(&object).is_ok_and(|it| is_wanted(check_final_reads(&it)))
    });
    selected.filter_map(|key| history.keys.get(key.index())).collect()
}

fn final_reads<'r, 'a>(register: &'r WeakRegisterHistory<'a>) -> FinalReads<&'r ValueAccess<'a>> {
    let reads = register.reads.iter().filter(|read| read.op.operation.f == OpFunction::Read);
    let written_ns = register.acknowledged.last().map(|(write, _)| write.op.end_ns);
    FinalReads::select(register.history(), reads.map(|it| (it.op.operation, it)), written_ns)
}

/// Returns a note if a valid register ends with a value that only a write of unknown outcome
/// explains, although writes that began after it were acknowledged.
pub(crate) fn describe_reliance_on_unknown_write(object: &ObjectHistory<'_>) -> Option<String> {
    object.non_failed_ops().find(|it| !it.is_ok() && it.operation.f != OpFunction::Read)?;
    let register = WeakRegisterHistory::new(object).ok()?;
    let read = *final_reads(&register).reads.last()?;
    let source = register.newest_source(read)?.filter(|it| !it.op.is_ok())?;
    let last = register.possible_writes(read).last()?.0;
    let later = register.acknowledged.iter().filter(|it| it.0.op.start_ns > last.op.start_ns);
    let n_later = Some(later.count()).filter(|n| *n > 0)?;
    let what = if register.display(source) == "null" { "delete" } else { "write" };
    Some(format!(
        "the verdict rests on the {what} on line {}, whose outcome is unknown: unless it took \
         effect after {} that began later, the final reads show a loss",
        source.op.invoke_line_number(),
        pluralise(n_later, "acknowledged write")
    ))
}

pub(super) fn check_final_reads(register: &WeakRegisterHistory<'_>) -> InvariantResult {
    let Some((last_write, _)) = register.acknowledged.last() else { return Ok(None) };
    let FinalReads { reads: mut finals, earlier, basis, .. } = final_reads(register);
    let superseded = |read: &ValueAccess<'_>| {
        let source = register.newest_source(read)?;
        Some((source, register.superseding_write(source, read)?))
    };
    let Some(&last) = finals.iter().max_by_key(|read| read.op.end_ns) else {
        return Err(format!(
            "no final read follows the write on line {}, so it may be lost",
            last_write.op.invoke_line_number()
        ));
    };
    if basis == FinalReadBasis::Marks && superseded(last).is_some() {
        finals.extend(earlier);
    }
    let describe = |read: &ValueAccess<'_>| {
        let node = register
            .history()
            .node(read.op.operation)
            .map(|it| format!(" from {}", printable(it, 40)));
        format!(
            "{}{} on line {}",
            register.display(read),
            node.unwrap_or_default(),
            read.op.result_line_number()
        )
    };
    let is_settled = |read: &&ValueAccess<'_>| {
        read.value == last.value && superseded(read).is_some() == superseded(last).is_some()
    };
    match superseded(last).filter(|_| finals.iter().all(|read| superseded(read).is_some())) {
        Some(_) if basis == FinalReadBasis::UnfinishedPhase => Err(format!(
            "a final read returned the superseded value {}, but the run ended while it was retried",
            describe(last)
        )),
        Some(_) if basis == FinalReadBasis::LeftUnmarked => Err(format!(
            "the last read returned the superseded value {}, but is not marked as final",
            describe(last)
        )),
        Some((source, newer)) => {
            let mut lost = register.superseded_value_violation("lost a write", source, newer, last);
            lost.notes.push(match finals.len() {
                1 if basis == FinalReadBasis::Position => {
                    "that is the last read, which counts as final because none is marked".to_owned()
                }
                1 => "that is the last final read".to_owned(),
                n => format!("all {n} of the last final reads returned superseded values"),
            });
            Ok(Some(lost))
        }
        None => finals.into_iter().find(|read| !is_settled(read)).map_or(Ok(None), |other| {
            Err(format!(
                "the last final reads disagree: they returned {} and {}",
                describe(other),
                describe(last)
            ))
        }),
    }
}

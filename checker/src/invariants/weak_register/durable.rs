//! Checks that the final reads of a register return a value that is not superseded.
//!
//! A replica may need time to catch up, so only its last final read counts. A read is final if it
//! is in a run's final phase, or is marked `final`. In a history with neither, a read is final
//! if it began after every acknowledgement, and no read began after it had ended.

use std::collections::BTreeMap;

use super::{ValueAccess, WeakRegisterHistory};
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::operation::OpFunction;
use crate::invariants::InvariantResult;
use crate::invariants::object::ObjectHistory;

/// Returns the keys whose final reads should be repeated, because they disagree or are superseded.
pub fn unsettled_keys(history: &History) -> Vec<&str> {
    let by_key = OperationsByKey::new(history);
    let unsettled = by_key.keys().flatten().filter(|key| {
        let object = ObjectHistory { history, indices: by_key.indices(Some(*key)) };
        WeakRegisterHistory::new(&object).is_ok_and(|it| check_final_reads(&it) != Ok(None))
    });
    unsettled.filter_map(|key| history.keys.get(key.index())).collect()
}

/// Returns the last final read of each node, or of each process if the history names no nodes.
fn last_final_reads<'r, 'a>(register: &'r WeakRegisterHistory<'a>) -> Vec<&'r ValueAccess<'a>> {
    let run = register.object.run_extent();
    let reads = register.reads.iter().filter(|read| read.op.operation.f == OpFunction::Read);
    let is_final = |read: &&ValueAccess<'_>| match run {
        Some(run) => read.op.operation.invoked_ns >= run.final_reads_ns,
        None => read.op.has_flag("final"),
    };
    let replica = |read: &ValueAccess<'_>| {
        read.op.operation.node.map(|node| node.index()).ok_or(read.op.process())
    };
    let finals: BTreeMap<_, _> =
        reads.clone().filter(is_final).map(|it| (replica(it), it)).collect();
    if run.is_some() || !finals.is_empty() {
        return finals.into_values().collect();
    }
    let last_write = register.acknowledged.0.last().map(|(write, _)| write);
    let last_start_ns = reads.clone().map(|read| read.op.start_ns).max();
    let last = reads.filter(|read| Some(read.op.end_ns) >= last_start_ns);
    last.filter(|read| super::precedes(last_write, read)).collect()
}

pub(super) fn check_final_reads(register: &WeakRegisterHistory<'_>) -> InvariantResult {
    let Some((last_write, _)) = register.acknowledged.0.last() else { return Ok(None) };
    let finals = last_final_reads(register);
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
    let describe = |read: &ValueAccess<'_>| {
        format!("{} on line {}", register.display(read), read.op.result_line_number())
    };
    let is_settled = |read: &&ValueAccess<'_>| {
        read.value == last.value && superseded(read).is_some() == superseded(last).is_some()
    };
    match superseded(last).filter(|_| finals.iter().all(|read| superseded(read).is_some())) {
        Some(_) if register.object.run_extent().is_some_and(|run| !run.is_complete) => {
            Err(format!(
                "a final read returned the superseded value {}, but the run ended while it was retried",
                describe(last)
            ))
        }
        Some((source, newer)) => {
            let mut lost = register.superseded_value_violation("lost a write", source, newer, last);
            lost.notes.push(match finals.len() {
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

//! Decides whether the cut end of a file could explain a violation.
//!
//! A row is written when its operation ends, so earlier rows may already show what it wrote.

use rustc_hash::FxHashSet;

use super::doubt::{Doubt, Recheck};
use super::recording_doubts::describe_flaw;
use crate::finding::RuleFinding;
use crate::history::History;
use crate::history::annotations::DoubtfulRow;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::pairing::TIME_NS_MAX;
use crate::history::register_effect::{RegisterEffect, attempted_value};
use crate::history::values::ValueId;

/// How many of the last reads without a value are tried as the effect of a cut delete.
const DELETES_TRIED_MAX: usize = 8;

/// The last row of a file, which is or may be truncated.
pub(super) struct CutRow {
    line: u64,
    /// Set if the row could be read, and only lacks its line break.
    doubtful: Option<DoubtfulRow>,
    /// Whether each operation of the file is one row.
    has_rows: bool,
}

impl CutRow {
    pub(super) fn from_history(history: &History) -> Option<CutRow> {
        let doubtful = history.annotations().and_then(|it| it.doubtful_row);
        let line = doubtful.map(|it| it.line).or(history.cut_line.map(|it| it.line))?;
        let has_rows = history.operations.iter().any(|it| it.complete_line == it.invoke_line)
            && history.operations.iter().all(|it| it.complete_line <= it.invoke_line);
        if doubtful.is_none() && !has_rows {
            return None;
        }
        Some(CutRow { line, doubtful, has_rows })
    }
}

impl Doubt for CutRow {
    const KEEPS_PROOF: bool = true;

    fn weaken(&self, history: &History) -> impl Iterator<Item = History> {
        let mut rest = history.clone();
        let mut function = history.annotations().and_then(|it| it.cut_function);
        let mut may_be_write = self.has_rows && !matches!(function, Some("read" | "get"));
        for it in rest.operations.iter_mut().filter(|it| it.complete_line() == Some(self.line)) {
            let is_time = self.doubtful.is_some_and(|row| row.is_time);
            function = Some(history.function(it));
            may_be_write &= !is_time && it.f != OpFunction::Read;
            *it = if is_time {
                Operation { returned_ns: it.returned_ns.max(TIME_NS_MAX), ..*it }
            } else {
                it.with_unknown_outcome()
            };
        }
        let mut writes = Vec::from_iter(self.doubtful.map(|_| None));
        if may_be_write && has_only_registers(history) {
            writes.extend(possible_writes(&rest, function).into_iter().map(Some));
        } else if may_be_write {
            forget_last_results(&mut rest, self.line);
            writes = vec![None];
        }
        writes.into_iter().map(move |write| {
            let mut whole = rest.clone();
            whole.operations.extend(write);
            whole
        })
    }

    fn explain(&self, withdrawn: &[&RuleFinding], _: &History, _: Recheck<'_>) -> RuleFinding {
        let line = self.line;
        match self.doubtful {
            Some(_) => describe_flaw(
                format!(
                    "line {line} has no line break and may be truncated, which would explain a \
                     violation"
                ),
                withdrawn,
                "if that line is whole, end it with a line break; otherwise, remove it",
            ),
            None => describe_flaw(
                format!("the truncated line {line} may be a write that explains a violation"),
                withdrawn,
                "if it had no effect, remove that line",
            ),
        }
    }
}

fn has_only_registers(history: &History) -> bool {
    history.operations.iter().all(|it| {
        matches!(history.function(it), "read" | "get" | "write" | "put" | "cas" | "delete")
    })
}

/// Forgets the results that the update on the cut `line` may have influenced, whatever it was. It
/// began after the last whole row of its client.
fn forget_last_results(history: &mut History, line: u64) {
    let last_ends = history.operations_by_client().into_iter().map(|own| {
        let mut own = own.iter().map(|index| &history.operations[*index as usize]);
        let last = own.rfind(|it| it.invoke_line() != line);
        last.map_or(0, |it| history.client_position(it).interval_ns[1])
    });
    let since_ns = last_ends.min().unwrap_or_default();
    for it in &mut history.operations {
        if it.outcome == Outcome::Ok && it.returned_ns >= since_ns {
            *it = it.with_unknown_outcome();
        }
    }
}

/// Returns the writes that the cut row may have been: that of a value that was only read, or else a
/// delete, if its `function` allows that.
fn possible_writes(history: &History, function: Option<&str>) -> Vec<Operation> {
    let operations = history.operations.iter();
    let written = FxHashSet::from_iter(
        operations.clone().filter_map(|it| Some((it.key, attempted_value(history, it)?))),
    );
    let process =
        operations.clone().map(|it| it.process.saturating_add(1)).max().unwrap_or_default();
    let write_seen_by = |read: &Operation| {
        let argument = RegisterEffect::from_operation(history, read).observed()?;
        let line = history.lines as u32;
        let write = Operation {
            process,
            f: OpFunction::Write,
            argument,
            invoked_ns: 0,
            invoke_line: line,
            complete_line: 0,
            ..*read
        };
        Some(write.with_unknown_outcome())
    };
    let seen = operations.rev().filter(|it| it.outcome == Outcome::Ok).filter_map(write_seen_by);
    let is_unwritten =
        |it: &Operation| it.argument != ValueId::NULL && !written.contains(&(it.key, it.argument));
    if let Some(write) = seen.clone().find(is_unwritten) {
        return vec![write];
    }
    // A write of null is a delete too.
    let may_delete =
        matches!(function, None | Some("delete")) || written.iter().any(|it| it.1 == ValueId::NULL);
    let mut keys = FxHashSet::default();
    seen.filter(|it| may_delete && it.argument == ValueId::NULL && keys.insert(it.key))
        .take(DELETES_TRIED_MAX)
        .collect()
}

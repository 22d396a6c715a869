//! Withdraws a violation that the cut end of a file could explain.
//!
//! A row is written when its operation ends, so earlier rows may already show what it wrote.

use rustc_hash::FxHashSet;

use super::CheckResult;
use crate::finding::RuleFinding;
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::pairing::TIME_NS_MAX;
use crate::history::register_effect::{RegisterEffect, attempted_value};
use crate::history::values::ValueId;
use crate::verdict::Verdict;

/// How many of the last reads without a value are tried as the effect of a cut delete.
const DELETES_TRIED_MAX: usize = 8;

/// Returns an unknown result if the violation of `result` may be due to a cut last row.
pub(super) fn doubt_last_row(
    history: &History,
    result: &CheckResult,
    mut check: impl FnMut(&History) -> CheckResult,
) -> Option<CheckResult> {
    let doubtful = history.annotations().and_then(|it| it.doubtful_row);
    let line = doubtful.map(|it| it.line).or(history.cut_line.map(|it| it.line))?;
    let has_rows = history.operations.iter().any(|it| it.complete_line == it.invoke_line)
        && history.operations.iter().all(|it| it.complete_line <= it.invoke_line);
    if result.verdict != Verdict::Invalid || doubtful.is_none() && !has_rows {
        return None;
    }
    let mut rest = history.clone();
    let mut function = history.annotations().and_then(|it| it.cut_function);
    let mut may_be_write = has_rows && !matches!(function, Some("read" | "get"));
    for it in rest.operations.iter_mut().filter(|it| it.complete_line() == Some(line)) {
        let is_time = doubtful.is_some_and(|row| row.is_time);
        function = Some(history.function(it));
        may_be_write &= !is_time && it.f != OpFunction::Read;
        *it = if is_time {
            Operation { returned_ns: it.returned_ns.max(TIME_NS_MAX), ..*it }
        } else {
            it.with_unknown_outcome()
        };
    }
    let writes = if may_be_write { possible_writes(&rest, function) } else { Vec::new() };
    let mut explains = |write: Option<Operation>| {
        let mut whole = rest.clone();
        whole.operations.extend(write);
        check(&whole).verdict != Verdict::Invalid
    };
    if !(doubtful.is_some() && explains(None) || writes.into_iter().map(Some).any(explains)) {
        return None;
    }
    let (message, remedy) = match doubtful {
        Some(_) => (
            format!(
                "line {line} has no line break and may be truncated, which would explain a violation"
            ),
            "if that line is whole, end it with a line break",
        ),
        None => (
            format!("the truncated line {line} may be a write that explains a violation"),
            "if it had no effect, remove that line",
        ),
    };
    let violation = result.most_severe_finding().map(|it| format!("the violation: {}", it.message));
    let finding = RuleFinding::new("interpretation", Verdict::Unknown, message)
        .with_evidence(violation)
        .with_evidence([remedy.to_owned()]);
    Some(CheckResult {
        verdict: Verdict::Unknown,
        findings: vec![finding],
        witness: None,
        levels: None,
        ..result.clone()
    })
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

//! Recognises transactions by the shape of their values, whatever their function is called.

use super::results::is_acknowledgement;
use super::wrapped::equals_or_wraps;
use crate::history::History;
use crate::history::micro_operations::{
    MicroOpKind, parse_known_micro_ops, parse_micro_ops, write_value_differs,
};
use crate::history::names::NameTable;
use crate::history::operation::{OpFunction, Outcome, SmallNameId};
use crate::history::values::ValueId;
use crate::invariants::transfer_accounts;
use crate::model::ModelChoice;

/// Function name that every recognised transaction gets.
pub(super) const TXN: &str = "txn";

/// Converts the operations to transactions if every one has a list of micro-operations as its
/// argument. A register that stores such lists is not affected, because its reads have no argument.
///
/// If an operation has a key `g`, each key `k` in its micro-operations becomes `[g, k]`.
pub(super) fn recognise_transactions(history: &mut History) {
    let is_transaction = |argument: ValueId| {
        argument.integer().is_none() && parse_known_micro_ops(&history.value(argument)).is_some()
    };
    if history.operations.is_empty()
        || !history.operations.iter().all(|operation| is_transaction(operation.argument))
    {
        return;
    }
    // The original function names carry no further information.
    history.functions = NameTable::default();
    let Some(txn) = SmallNameId::new(history.functions.intern(TXN)) else {
        return;
    };
    for index in 0..history.operations.len() {
        let mut operation = history.operations[index];
        operation.f = OpFunction::Other(txn);
        if let Some(group) =
            history.key(&operation).map(|group| serde_json::Value::from(group).to_string())
        {
            let with_group = |[f, key, value]: [&str; 3]| format!("[{f},[{group},{key}],{value}]");
            operation.argument = rewrite_micro_ops(history, operation.argument, with_group);
            if let Some(observed) =
                operation.observed().filter(|_| operation.outcome == Outcome::Ok)
            {
                operation.observed = rewrite_micro_ops(history, observed, with_group);
            }
            operation.key = None;
        }
        history.operations[index] = operation;
    }
}

/// If the user chose a bank model, turns every operation on `{from, to, amount}` into a transfer,
/// whatever its function is called.
pub(super) fn recognise_transfers(history: &mut History, model: Option<ModelChoice>) {
    if !matches!(model, Some(ModelChoice::Bank | ModelChoice::OverdraftBank)) {
        return;
    }
    let mut functions = NameTable::default();
    for index in 0..history.operations.len() {
        let operation = history.operations[index];
        let name = match (history.function(&operation), operation.f) {
            (_, OpFunction::Read) => continue,
            (name @ "transfer", _) => name,
            _ if transfer_accounts(&history.value(operation.argument)).is_some() => "transfer",
            (name, OpFunction::Other(_)) => name,
            _ => continue,
        };
        let id = SmallNameId::new(functions.intern(name));
        history.operations[index].f = id.map_or(OpFunction::Write, OpFunction::Other);
    }
    history.functions = functions;
}

/// Copies the values that each transaction wrote from its invocation to its completion. Some
/// clients log a completed write with null, `"OK"` or another spelling in place of the written
/// value.
pub(super) fn copy_written_values_from_invocations(history: &mut History) {
    if history.functions.find(TXN).is_none() {
        return;
    }
    for index in 0..history.operations.len() {
        let operation = history.operations[index];
        let observed = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let Some(observed) = observed.filter(|observed| *observed != operation.argument) else {
            continue;
        };
        let texts = [operation.argument, observed].map(|value| history.value(value));
        let Some((invoked, mut completed)) =
            parse_micro_ops(&texts[0]).zip(parse_micro_ops(&texts[1]))
        else {
            continue;
        };
        let mut is_changed = false;
        for (invoked, completed) in invoked.iter().zip(&mut completed) {
            let is_ack = |answer| {
                answer == "null"
                    || is_acknowledgement(answer)
                    || equals_or_wraps(invoked[2], answer)
            };
            if write_value_differs(*invoked, *completed) && is_ack(completed[2]) {
                (completed[2], is_changed) = (invoked[2], true);
            }
        }
        if is_changed {
            let text =
                format_transaction(completed, |[f, key, value]| format!("[{f},{key},{value}]"));
            history.operations[index].observed = history.values.intern(&text).unwrap_or(observed);
        }
    }
}

fn format_transaction(steps: Vec<[&str; 3]>, format_step: impl Fn([&str; 3]) -> String) -> String {
    format!("[{}]", steps.into_iter().map(format_step).collect::<Vec<_>>().join(","))
}

/// Replaces each micro-operation `[f, key, operand]` of the transaction `value` with the text that
/// `rewrite` returns. Micro-operations with an unknown `f` are kept. If `value` is not a
/// transaction, it is returned unchanged.
pub(super) fn rewrite_micro_ops(
    history: &mut History,
    value: ValueId,
    rewrite: impl Fn([&str; 3]) -> String,
) -> ValueId {
    let text = history.value(value).into_owned();
    let Some(steps) = parse_micro_ops(&text).filter(|_| text.starts_with("[[")) else {
        return value;
    };
    // An unknown micro-operation is kept as it is, since its operands cannot be interpreted.
    let rewritten =
        format_transaction(steps, |step @ [f, key, operand]| match MicroOpKind::from_json(f) {
            Some(_) => rewrite(step),
            None => format!("[{f},{key},{operand}]"),
        });
    history.values.intern(&rewritten).unwrap_or(value)
}

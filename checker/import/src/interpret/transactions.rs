//! Recognises transactions by the shape of their values, whatever their function is called.

use squall_history::History;
use squall_history::micro_operations::{
    MicroOpKind, parse_known_micro_ops, parse_micro_ops, write_value_differs,
};
use squall_history::models::ModelChoice;
use squall_history::models::transfer_accounts;
use squall_history::names::NameTable;
use squall_history::operation::{OpFunction, Outcome, SmallNameId};
use squall_history::values::ValueId;

use super::results::{is_acknowledgement, mark_outcome_unknown};
use super::wrapped::equals_or_wraps;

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
///
/// A completion that omits a write is ambiguous, unless there is no `doubt_hint`: the user then says that
/// it acknowledges all writes.
pub(super) fn copy_written_values_from_invocations(
    history: &mut History,
    doubt_hint: Option<&str>,
) {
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
        let mut is_changed = omits_update(&invoked, &completed);
        if is_changed {
            let restored = restore_updates(&invoked, &completed);
            let (None, Some(restored)) = (doubt_hint, restored) else {
                let why = ["the result lacks a write of the request"].into_iter().chain(doubt_hint);
                let mut operation = operation;
                mark_outcome_unknown(
                    history,
                    index,
                    &mut operation,
                    &Vec::from_iter(why).join("; "),
                );
                history.operations[index] = operation;
                continue;
            };
            completed = restored;
        }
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

fn is_update(step: &[&str; 3]) -> bool {
    MicroOpKind::from_json(step[0]).is_some_and(|kind| kind != MicroOpKind::Read)
}

fn omits_update(invoked: &[[&str; 3]], completed: &[[&str; 3]]) -> bool {
    let count = |steps: &[[&str; 3]]| steps.iter().filter(|it| is_update(it)).count();
    count(completed) < count(invoked)
}

/// Puts the omitted updates back between the steps of a completion, if those are in their requested order.
fn restore_updates<'t>(
    invoked: &[[&'t str; 3]],
    completed: &[[&'t str; 3]],
) -> Option<Vec<[&'t str; 3]>> {
    let mut rest = completed.iter().peekable();
    let steps = invoked.iter().filter_map(|step| {
        rest.next_if(|it| it[..2] == step[..2]).or(is_update(step).then_some(step))
    });
    let restored = Vec::from_iter(steps.copied());
    rest.next().is_none().then_some(restored)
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

//! Recognises transactions by the shape of their values, whatever their function is called.

use super::answers::is_acknowledgement;
use super::wrapped::is_around;
use crate::history::History;
use crate::history::micro_operations::{Part, is_answered_otherwise, parts, steps};
use crate::history::names::Names;
use crate::history::operation::{Function, Outcome, SmallId};
use crate::history::values::ValueId;
use crate::invariants::transfer_accounts;
use crate::model::ModelChoice;

/// Function name that every recognised transaction gets.
pub(super) const TXN: &str = "txn";

/// Turns all operations into transactions if each is invoked with a list of micro-operations. A
/// register may hold such lists too, but its reads are invoked without one. If an operation has a
/// key of its own, that key becomes a namespace for the keys of its micro-operations.
pub(super) fn recognise(history: &mut History) {
    let is_one = |argument: ValueId| {
        argument.integer().is_none() && parts(&history.value(argument)).is_some()
    };
    if history.operations.is_empty()
        || !history.operations.iter().all(|operation| is_one(operation.argument))
    {
        return;
    }
    // The original function names carry no further information.
    history.functions = Names::default();
    let Some(txn) = SmallId::new(history.functions.intern(TXN)) else {
        return;
    };
    for place in 0..history.operations.len() {
        let mut operation = history.operations[place];
        operation.f = Function::Other(txn);
        if let Some(group) =
            history.key(&operation).map(|group| serde_json::Value::from(group).to_string())
        {
            let with_group = |[f, key, value]: [&str; 3]| format!("[{f},[{group},{key}],{value}]");
            operation.argument = rewritten(history, operation.argument, with_group);
            if let Some(observed) =
                operation.observed().filter(|_| operation.outcome == Outcome::Ok)
            {
                operation.observed = rewritten(history, observed, with_group);
            }
            operation.key = None;
        }
        history.operations[place] = operation;
    }
}

/// If the user chose a bank model, turns every operation on `{from, to, amount}` into a transfer,
/// whatever its function is called.
pub(super) fn recognise_transfers(history: &mut History, model: Option<ModelChoice>) {
    if !matches!(model, Some(ModelChoice::Bank | ModelChoice::OverdraftBank)) {
        return;
    }
    let mut functions = Names::default();
    for place in 0..history.operations.len() {
        let operation = history.operations[place];
        let name = match (history.function(&operation), operation.f) {
            (_, Function::Read) => continue,
            (name @ "transfer", _) => name,
            _ if transfer_accounts(&history.value(operation.argument)).is_some() => "transfer",
            (name, Function::Other(_)) => name,
            _ => continue,
        };
        let id = SmallId::new(functions.intern(name));
        history.operations[place].f = id.map_or(Function::Write, Function::Other);
    }
    history.functions = functions;
}

/// Restores the invoked value of each transactional write whose result is null, `"OK"`, or the same
/// value in another spelling.
pub(super) fn keep_what_was_asked(history: &mut History) {
    if history.functions.find(TXN).is_none() {
        return;
    }
    for place in 0..history.operations.len() {
        let operation = history.operations[place];
        let observed = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let Some(observed) = observed.filter(|observed| *observed != operation.argument) else {
            continue;
        };
        let texts = [operation.argument, observed].map(|value| history.value(value));
        let Some((asked, mut answered)) = steps(&texts[0]).zip(steps(&texts[1])) else { continue };
        let mut is_changed = false;
        for (asked, answered) in asked.iter().zip(&mut answered) {
            let says_done = |answer| {
                answer == "null" || is_acknowledgement(answer) || is_around(asked[2], answer)
            };
            if is_answered_otherwise(*asked, *answered) && says_done(answered[2]) {
                (answered[2], is_changed) = (asked[2], true);
            }
        }
        if is_changed {
            let text = joined(answered, |[f, key, value]| format!("[{f},{key},{value}]"));
            history.operations[place].observed = history.values.intern(&text).unwrap_or(observed);
        }
    }
}

fn joined(steps: Vec<[&str; 3]>, step: impl Fn([&str; 3]) -> String) -> String {
    format!("[{}]", steps.into_iter().map(step).collect::<Vec<_>>().join(","))
}

/// Applies `rewrite` to each known micro-operation. A value that is no transaction is unchanged.
pub(super) fn rewritten(
    history: &mut History,
    value: ValueId,
    part: impl Fn([&str; 3]) -> String,
) -> ValueId {
    let text = history.value(value).into_owned();
    let Some(steps) = steps(&text).filter(|_| text.starts_with("[[")) else { return value };
    // An unknown micro-operation is kept as it is, since its operands cannot be interpreted.
    let rewritten = joined(steps, |step @ [f, key, of]| match Part::of(f) {
        Some(_) => part(step),
        None => format!("[{f},{key},{of}]"),
    });
    history.values.intern(&rewritten).unwrap_or(value)
}

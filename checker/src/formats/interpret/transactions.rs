//! Transactions, recognised by their shape, whatever their function is called.

use serde_json::value::RawValue;

use super::answers::is_acknowledgement;
use super::wrapped::is_around;
use crate::history::History;
use crate::history::names::Names;
use crate::history::operation::{Function, Outcome, SmallId};
use crate::history::values::ValueId;
use crate::invariants::transfer_accounts;
use crate::model::ModelChoice;

/// The function of a transaction.
pub(super) const TXN: &str = "txn";

/// What a part of a transaction does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Read,
    Write,
    Append,
    Delete,
    /// Adds a number.
    Add,
}

impl Part {
    /// The part with this function, as JSON text.
    pub(crate) fn of(f: &str) -> Option<Part> {
        const NAMES: [(Part, &[&str]); 5] = [
            (Part::Read, &["r", "read", "get"]),
            (Part::Write, &["w", "write", "put"]),
            (Part::Append, &["append"]),
            (Part::Delete, &["delete", "del", "remove", "d"]),
            (Part::Add, &["inc", "incr", "increment"]),
        ];
        let name = name_of(f)?;
        let is_it = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
        NAMES.into_iter().find_map(|(part, names)| is_it(names).then_some(part))
    }
}

/// A name as JSON text, without its marks.
pub(crate) fn name_of(f: &str) -> Option<&str> {
    let name = f.strip_prefix('"')?.strip_suffix('"')?;
    Some(name.strip_prefix(':').unwrap_or(name))
}

/// Whether a transaction that saw this has read something. An increment tells what it left.
pub(crate) fn has_read(seen: &str) -> bool {
    let is_read = |[f, _, value]: &[&str; 3]| match Part::of(f) {
        Some(Part::Read) => true,
        Some(Part::Add) => *value != "null",
        _ => false,
    };
    parts(seen).unwrap_or_default().iter().any(is_read)
}

/// The keys that a transaction reads, or those that it changes.
pub(crate) fn keys_of(json: &str, read: bool) -> Vec<String> {
    let parts = parts(json).unwrap_or_default().into_iter();
    let wanted = parts.filter(|[f, ..]| (Part::of(f) == Some(Part::Read)) == read);
    wanted.map(|[_, key, _]| key.trim_matches('"').to_owned()).collect()
}

/// The parts of a transaction, `[f key value]` each, as JSON text; `None` for a value of another
/// shape.
pub(super) fn parts(json: &str) -> Option<Vec<[&str; 3]>> {
    let parts = steps(json).filter(|_| json.starts_with("[["))?;
    (!parts.is_empty() && parts.iter().all(|[f, ..]| Part::of(f).is_some())).then_some(parts)
}

/// The same, whatever the parts do. A key or a value that is missing is null, and what follows the
/// value is left out.
pub(crate) fn steps(json: &str) -> Option<Vec<[&str; 3]>> {
    let items: Vec<Vec<&RawValue>> = serde_json::from_str(json).ok()?;
    items.into_iter().map(step).collect()
}

fn step(items: Vec<&RawValue>) -> Option<[&str; 3]> {
    let mut step = ["null"; 3];
    for (text, item) in step.iter_mut().zip(items) {
        *text = item.get();
    }
    name_of(step[0]).is_some().then_some(step)
}

/// If every operation is invoked with a list of reads, writes and appends, they are transactions. A
/// register may hold such lists too, but its reads are invoked without one. Where the transactions
/// belong to groups, the keys of different groups are different keys.
pub(super) fn recognise(history: &mut History) {
    let is_one = |argument: ValueId| {
        argument.integer().is_none() && parts(&history.value(argument)).is_some()
    };
    if history.operations.is_empty()
        || !history.operations.iter().all(|operation| is_one(operation.argument))
    {
        return;
    }
    // What they were called says nothing more.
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

/// Under a bank model that the user named, every operation on `{from, to, amount}` is a transfer,
/// whatever the statement behind it is called.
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

/// Whether an answer is that to this write or append, and has another value in it. A request without
/// a value leaves it to the answer.
pub(crate) fn is_answered_otherwise(asked: [&str; 3], answered: [&str; 3]) -> bool {
    asked[2] != answered[2]
        && asked[..2] == answered[..2]
        && asked[2] != "null"
        && matches!(Part::of(asked[0]), Some(Part::Write | Part::Append))
}

/// A write that was answered with null, `"OK"` or its value in another spelling wrote what it was
/// asked to write.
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

/// The transaction with every part rewritten; another value as it is.
pub(super) fn rewritten(
    history: &mut History,
    value: ValueId,
    part: impl Fn([&str; 3]) -> String,
) -> ValueId {
    let text = history.value(value).into_owned();
    let Some(steps) = steps(&text).filter(|_| text.starts_with("[[")) else { return value };
    // What an unknown step holds is unknown, too.
    let rewritten = joined(steps, |step @ [f, key, of]| match Part::of(f) {
        Some(_) => part(step),
        None => format!("[{f},{key},{of}]"),
    });
    history.values.intern(&rewritten).unwrap_or(value)
}

//! Interprets the results of mutating operations, such as `false` for a rejection, or the previous
//! value.
//!
//! A recorder may log `ok` for any response from the store, even a rejection. A rejected lock or
//! compare-and-set changed nothing, and the rejection alone proves nothing about the state: a
//! try-lock may time out on a free lock.

use rustc_hash::FxHashSet;
use squall_history::escape::printable;
use squall_history::models::{ModelValue, parse_set_change};
use squall_history::operation::{KeyId, NEVER_NS, OpFunction, Operation, Outcome, SmallNameId};
use squall_history::values::ValueId;
use squall_history::{AmbiguousOperation, History};

/// Error kind of an operation that the store rejected.
const REFUSED: &str = "refused";

/// The meaning of an operation's result.
enum ResultMeaning {
    Applied,
    Rejected,
    /// The result does not show whether the operation was applied or rejected. The string explains
    /// why.
    Ambiguous(&'static str),
}

pub(super) fn interpret_results(history: &mut History) {
    let Ok(false_id) = history.values.intern("false") else { return };
    let has_result = |operation: &&Operation| {
        let observed = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        observed.is_some_and(|observed| observed != ValueId::NULL && observed != operation.argument)
    };
    if !history
        .operations
        .iter()
        .any(|operation| has_result(&operation) && operation.f != OpFunction::Read)
    {
        return;
    }
    let booleans = BooleanValuedKeys::from_history(history);
    for index in 0..history.operations.len() {
        let mut operation = history.operations[index];
        let Some(observed) = operation.observed().filter(|_| has_result(&&operation)) else {
            continue;
        };
        let meaning = match history.function(&operation) {
            "cas" => interpret_cas_result(history, &operation, observed, false_id, &booleans),
            "acquire" | "release" | "enqueue" if observed == false_id => ResultMeaning::Rejected,
            "add" | "remove" | "inc" | "dec" | "increment" | "decrement"
                if observed == false_id =>
            {
                ResultMeaning::Ambiguous(
                    "either the store rejected the operation, or there was nothing to change",
                )
            }
            // Some scripts return 1 and 0 for success and failure, but fenced locks return numbers
            // too.
            "acquire" | "release" if observed.integer() == Some(0) => ResultMeaning::Ambiguous(
                "the result 0 could mean that the operation was rejected, or it could be a \
                     fencing token",
            ),
            _ => ResultMeaning::Applied,
        };
        match meaning {
            ResultMeaning::Applied => continue,
            ResultMeaning::Rejected => {
                operation.outcome = Outcome::Fail;
                operation.observed = ValueId::NONE;
                operation.error_kind = SmallNameId::new(history.error_kinds.intern(REFUSED));
            }
            ResultMeaning::Ambiguous(why) => {
                mark_outcome_unknown(history, index, &mut operation, why)
            }
        }
        history.operations[index] = operation;
    }
}

/// Marks the operation at `index` as indeterminate, because its result has several meanings.
pub(super) fn mark_outcome_unknown(
    history: &mut History,
    index: usize,
    operation: &mut Operation,
    explanation: &str,
) {
    let f = history.function(operation);
    let line = operation.complete_line().unwrap_or_default();
    let returned = operation.observed().map(|observed| history.value(observed)).unwrap_or_default();
    let reason = format!(
        "`{f}` on line {line} returned {}, so its outcome is unknown: {explanation}",
        printable(&returned, 40)
    );
    history.doubts.push(AmbiguousOperation { place: index, reason });
    operation.outcome = Outcome::Unknown;
    operation.returned_ns = NEVER_NS;
    operation.observed = ValueId::NONE;
}

fn interpret_cas_result(
    history: &History,
    operation: &Operation,
    observed: ValueId,
    false_id: ValueId,
    booleans: &BooleanValuedKeys,
) -> ResultMeaning {
    let Some((expected, new)) = history.values.pair(operation.argument) else {
        return ResultMeaning::Applied;
    };
    let text = history.value(observed);
    let is_boolean = matches!(&*text, "true" | "false");
    let (was_applied, was_rejected) = (observed != false_id, observed == false_id);
    match observed {
        _ if expected == new => ResultMeaning::Applied,
        _ if is_boolean && !booleans.contains(operation.key) => {
            if was_rejected {
                ResultMeaning::Rejected
            } else {
                ResultMeaning::Applied
            }
        }
        // The result means the same as a success flag and as the previous value.
        _ if is_boolean && was_applied == (observed == expected) => {
            if was_applied {
                ResultMeaning::Applied
            } else {
                ResultMeaning::Rejected
            }
        }
        _ if is_boolean => ResultMeaning::Ambiguous(
            "the result could be a success flag or a value of the register",
        ),
        // The result is the previous value, and it equals the expected value.
        observed if observed == expected => ResultMeaning::Applied,
        observed if observed == new => ResultMeaning::Ambiguous(
            "the result could be the newly written value or the previous value",
        ),
        _ if text.starts_with(['[', '{']) || is_acknowledgement(&text) => ResultMeaning::Applied,
        _ if matches!(&*text, "0" | "1") => ResultMeaning::Ambiguous(
            "the result could be the register's previous value or unrelated to that value; if it \
             counts the changed values, add `ok=1,fail=0` to `--fields`",
        ),
        _ => ResultMeaning::Ambiguous(
            "the result could be the register's previous value or unrelated to that value, such \
             as a revision number",
        ),
    }
}

/// Returns whether `json` is a bare acknowledgement, such as `true` or `"ok"`.
pub(crate) fn is_acknowledgement(json: &str) -> bool {
    json == "true"
        || ["\"ok\"", "\":ok\"", "\"done\"", "\"()\""]
            .iter()
            .any(|word| json.eq_ignore_ascii_case(word))
}

/// The keys of the registers that hold booleans.
struct BooleanValuedKeys(FxHashSet<Option<KeyId>>);

impl BooleanValuedKeys {
    fn from_history(history: &History) -> BooleanValuedKeys {
        let is_boolean = |value: ValueId| {
            !value.is_inline() && matches!(&*history.value(value), "true" | "false")
        };
        let holds = |operation: &&Operation| match operation.f {
            OpFunction::Read => operation.observed().is_some_and(is_boolean),
            OpFunction::Write => is_boolean(operation.argument),
            OpFunction::Cas => {
                let pair = history.values.pair(operation.argument);
                pair.is_some_and(|(expected, new)| is_boolean(expected) || is_boolean(new))
            }
            OpFunction::Other(_) => false,
        };
        BooleanValuedKeys(
            history.operations.iter().filter(holds).map(|operation| operation.key).collect(),
        )
    }

    fn contains(&self, key: Option<KeyId>) -> bool {
        self.0.contains(&key)
    }
}

/// Which value `add(x)` or `enqueue(x)` inserts into a set or queue: its argument `x`, or the value
/// that the call returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetElementOrigin {
    /// Reads contain the arguments of the additions.
    Argument,
    /// Reads contain the results of the additions, such as rows that the store created.
    Returned,
    /// The reads do not settle the question: they contain both the arguments and the results of the
    /// adds, or neither.
    Ambiguous,
}

/// Functions that add an element to a set or queue.
const ADDITIONS: [&str; 2] = ["add", "enqueue"];

/// Infers whether `add(x)` on a set or queue inserts `x` or the value that the call returned. Also
/// returns a copy of the history in which each add inserts its returned value.
///
/// Returns `None` if there is nothing to infer, because every add just echoed `x` or acknowledged
/// it. Also returns `None` if the history has other operations on elements, such as `remove`.
pub fn infer_element_origin(history: &History) -> Option<(SetElementOrigin, History)> {
    let known = |name: &str| matches!(name, "add" | "enqueue" | "dequeue" | "drain");
    if !history.functions.iter().all(known) {
        return None;
    }
    let distinct_result = |operation: &Operation| {
        let seen = operation.observed().filter(|_| operation.outcome == Outcome::Ok)?;
        let is_distinct = seen != ValueId::NULL
            && seen != operation.argument
            && !is_acknowledgement(&history.value(seen))
            && parse_set_change(&history.value(seen)).is_none();
        is_distinct.then_some(seen)
    };
    let is_addition = |operation: &&Operation| ADDITIONS.contains(&history.function(operation));
    // Most recorders echo the element, which leaves nothing to infer.
    history.operations.iter().filter(is_addition).find_map(distinct_result)?;
    let mut returned = history.clone();
    let (mut only_arguments, mut only_returned) = (FxHashSet::default(), FxHashSet::default());
    let additions = history.operations.iter().zip(&mut returned.operations);
    for (operation, rewritten) in additions.filter(|(operation, _)| is_addition(operation)) {
        if let Some(seen) = distinct_result(operation) {
            rewritten.argument = seen;
        }
        only_arguments.insert(ModelValue::from_id(history, operation.argument));
        only_returned.insert(ModelValue::from_id(history, rewritten.argument));
    }
    let both: Vec<ModelValue> = only_arguments.intersection(&only_returned).cloned().collect();
    for value in &both {
        only_arguments.remove(value);
        only_returned.remove(value);
    }
    let elements = match infer_element_origin_from_reads(history, &only_arguments, &only_returned)?
    {
        // If results overlap with arguments, they may just be counts or sizes.
        SetElementOrigin::Returned if !both.is_empty() => SetElementOrigin::Ambiguous,
        elements => elements,
    };
    Some((elements, returned))
}

/// Returns a copy of the history in which each add inserts the value that it returned, instead of
/// its argument.
///
/// This suits a set or queue where `add(x)` returns a newly created row, and reads list those rows.
/// Returns `None` for any other history.
pub fn use_add_results_as_elements(history: &History) -> Option<History> {
    let (elements, returned) = infer_element_origin(history)?;
    (elements == SetElementOrigin::Returned).then_some(returned)
}

/// Infers what the adds inserted, by looking for `add_arguments` and `add_results` among the
/// elements that were read. Returns `None` if a read returned an integer, since the object is then
/// a counter.
fn infer_element_origin_from_reads(
    history: &History,
    add_arguments: &FxHashSet<ModelValue>,
    add_results: &FxHashSet<ModelValue>,
) -> Option<SetElementOrigin> {
    let (mut has_argument, mut has_returned) = (false, false);
    for operation in history.operations.iter().filter(|one| one.outcome == Outcome::Ok) {
        let Some(seen) = operation.observed().map(|seen| ModelValue::from_id(history, seen)) else {
            continue;
        };
        let elements = match history.function(operation) {
            "read" if seen.integer().is_some() => return None,
            "read" | "drain" => seen.members().unwrap_or_default(),
            "dequeue" => vec![seen],
            _ => continue,
        };
        has_argument |= elements.iter().any(|element| add_arguments.contains(element));
        has_returned |= elements.iter().any(|element| add_results.contains(element));
    }
    Some(match (has_argument, has_returned) {
        (true, false) => SetElementOrigin::Argument,
        (false, true) => SetElementOrigin::Returned,
        _ => SetElementOrigin::Ambiguous,
    })
}

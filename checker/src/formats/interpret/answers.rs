//! Interprets the results of mutating operations, such as `false` for a rejection, or the previous
//! value.
//!
//! A recorder may log `ok` for any response from the store, even a rejection. A rejected lock or
//! compare-and-set changed nothing, and the rejection alone proves nothing about the state: a
//! try-lock may time out on a free lock.

use rustc_hash::FxHashSet;

use crate::escape::visible;
use crate::history::operation::{Function, KeyId, NEVER_NS, Operation, Outcome, SmallId};
use crate::history::values::ValueId;
use crate::history::{Doubt, History};
use crate::model::Value;

/// Error kind of an operation that the store rejected.
const REFUSED: &str = "refused";

/// The meaning of an operation's result.
enum Answer {
    Done,
    Refused,
    /// The operation may have been applied or rejected, for the given reason.
    Open(&'static str),
}

pub(super) fn understand(history: &mut History) {
    let Ok(no) = history.values.intern("false") else { return };
    let has_answer = |operation: &&Operation| {
        let observed = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        observed.is_some_and(|observed| observed != ValueId::NULL && observed != operation.argument)
    };
    if !history
        .operations
        .iter()
        .any(|operation| has_answer(&operation) && operation.f != Function::Read)
    {
        return;
    }
    let booleans = Booleans::of(history);
    for place in 0..history.operations.len() {
        let mut operation = history.operations[place];
        let Some(observed) = operation.observed().filter(|_| has_answer(&&operation)) else {
            continue;
        };
        let answer = match history.function(&operation) {
            "cas" => of_cas(history, &operation, observed, no, &booleans),
            "acquire" | "release" | "enqueue" if observed == no => Answer::Refused,
            "add" | "remove" | "inc" | "dec" | "increment" | "decrement" if observed == no => {
                Answer::Open(
                    "either the store rejected the operation, or there was nothing to change",
                )
            }
            // Some scripts return 1 and 0 for success and failure, but fenced locks return numbers
            // too.
            "acquire" | "release" if observed.integer() == Some(0) => Answer::Open(
                "the result 0 could mean that the operation was rejected, or it could be a \
                     fencing token",
            ),
            _ => Answer::Done,
        };
        match answer {
            Answer::Done => continue,
            Answer::Refused => {
                operation.outcome = Outcome::Fail;
                operation.observed = ValueId::NONE;
                operation.error_kind = SmallId::new(history.error_kinds.intern(REFUSED));
            }
            Answer::Open(why) => doubt(history, place, &mut operation, why),
        }
        history.operations[place] = operation;
    }
}

/// Marks the operation at `index` as indeterminate, because its result has several meanings.
pub(super) fn doubt(history: &mut History, place: usize, operation: &mut Operation, why: &str) {
    let f = history.function(operation);
    let line = operation.complete_line().unwrap_or_default();
    let returned = operation.observed().map(|observed| history.value(observed)).unwrap_or_default();
    let reason = format!(
        "`{f}` on line {line} returned {}, so its outcome is unknown: {why}",
        visible(&returned, 40)
    );
    history.doubts.push(Doubt { place, reason });
    operation.outcome = Outcome::Unknown;
    operation.returned_ns = NEVER_NS;
    operation.observed = ValueId::NONE;
}

fn of_cas(
    history: &History,
    operation: &Operation,
    observed: ValueId,
    no: ValueId,
    booleans: &Booleans,
) -> Answer {
    let Some((expected, new)) = history.values.pair(operation.argument) else {
        return Answer::Done;
    };
    let text = history.value(observed);
    let is_boolean = matches!(&*text, "true" | "false");
    let (was_done, was_refused) = (observed != no, observed == no);
    match observed {
        _ if expected == new => Answer::Done,
        _ if is_boolean && !booleans.are_held(operation.key) => {
            if was_refused {
                Answer::Refused
            } else {
                Answer::Done
            }
        }
        // The result means the same as a success flag and as the previous value.
        _ if is_boolean && was_done == (observed == expected) => {
            if was_done {
                Answer::Done
            } else {
                Answer::Refused
            }
        }
        _ if is_boolean => {
            Answer::Open("the result could be a success flag or a value of the register")
        }
        // The result is the previous value, and it equals the expected value.
        observed if observed == expected => Answer::Done,
        observed if observed == new => {
            Answer::Open("the result could be the newly written value or the previous value")
        }
        _ if text.starts_with(['[', '{']) || is_acknowledgement(&text) => Answer::Done,
        _ => Answer::Open(
            "the result could be the register's previous value or unrelated to that value, such \
             as a revision number",
        ),
    }
}

/// Returns whether `json` is a bare acknowledgement, such as `true` or `"ok"`.
pub(in crate::formats) fn is_acknowledgement(json: &str) -> bool {
    json == "true"
        || ["\"ok\"", "\":ok\"", "\"done\""].iter().any(|word| json.eq_ignore_ascii_case(word))
}

/// The keys of the registers that hold booleans.
struct Booleans(FxHashSet<Option<KeyId>>);

impl Booleans {
    fn of(history: &History) -> Booleans {
        let is_one = |value: ValueId| {
            !value.is_by_itself() && matches!(&*history.value(value), "true" | "false")
        };
        let holds = |operation: &&Operation| match operation.f {
            Function::Read => operation.observed().is_some_and(is_one),
            Function::Write => is_one(operation.argument),
            Function::Cas => {
                let pair = history.values.pair(operation.argument);
                pair.is_some_and(|(expected, new)| is_one(expected) || is_one(new))
            }
            Function::Other(_) => false,
        };
        Booleans(history.operations.iter().filter(holds).map(|operation| operation.key).collect())
    }

    fn are_held(&self, key: Option<KeyId>) -> bool {
        self.0.contains(&key)
    }
}

/// Whether the elements of a set or queue are the arguments or the results of its additions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Elements {
    /// Reads contain the arguments of the additions.
    Asked,
    /// Reads contain the results of the additions, such as rows that the store created.
    Returned,
    /// Reads contain neither, or both.
    Either,
}

/// Functions that add an element to a set or queue.
const ADDITIONS: [&str; 2] = ["add", "enqueue"];

/// Infers the source of the elements, and returns it with a history in which each addition's result
/// is its element. Returns `None` if no addition has a distinct result, or if other functions also
/// refer to elements.
pub(crate) fn returned_elements(history: &History) -> Option<(Elements, History)> {
    let known = |name: &str| matches!(name, "add" | "enqueue" | "dequeue" | "drain");
    if !history.functions.iter().all(known) {
        return None;
    }
    let answer = |operation: &Operation| {
        let seen = operation.observed().filter(|_| operation.outcome == Outcome::Ok)?;
        let is_answer = seen != ValueId::NULL
            && seen != operation.argument
            && !is_acknowledgement(&history.value(seen));
        is_answer.then_some(seen)
    };
    let is_addition = |operation: &&Operation| ADDITIONS.contains(&history.function(operation));
    // Most recorders echo the element, which leaves nothing to infer.
    history.operations.iter().filter(is_addition).find_map(answer)?;
    let mut returned = history.clone();
    let (mut only_asked, mut only_returned) = (FxHashSet::default(), FxHashSet::default());
    let additions = history.operations.iter().zip(&mut returned.operations);
    for (operation, rewritten) in additions.filter(|(operation, _)| is_addition(operation)) {
        if let Some(seen) = answer(operation) {
            rewritten.argument = seen;
        }
        only_asked.insert(Value::of(history, operation.argument));
        only_returned.insert(Value::of(history, rewritten.argument));
    }
    let both: Vec<Value> = only_asked.intersection(&only_returned).cloned().collect();
    for value in &both {
        only_asked.remove(value);
        only_returned.remove(value);
    }
    let elements = match shown(history, &only_asked, &only_returned)? {
        // If results overlap with arguments, they may just be counts or sizes.
        Elements::Returned if !both.is_empty() => Elements::Either,
        elements => elements,
    };
    Some((elements, returned))
}

/// Returns the history with the additions' results as elements, if the reads contain those.
pub fn with_returned_elements(history: &History) -> Option<History> {
    let (elements, returned) = returned_elements(history)?;
    (elements == Elements::Returned).then_some(returned)
}

/// Returns which of the two sets the reads contain, or `None` if they return integers (counters).
fn shown(
    history: &History,
    only_asked: &FxHashSet<Value>,
    only_returned: &FxHashSet<Value>,
) -> Option<Elements> {
    let (mut shows_asked, mut shows_returned) = (false, false);
    for operation in history.operations.iter().filter(|one| one.outcome == Outcome::Ok) {
        let Some(seen) = operation.observed().map(|seen| Value::of(history, seen)) else {
            continue;
        };
        let elements = match history.function(operation) {
            "read" if seen.integer().is_some() => return None,
            "read" | "drain" => seen.members().unwrap_or_default(),
            "dequeue" => vec![seen],
            _ => continue,
        };
        shows_asked |= elements.iter().any(|element| only_asked.contains(element));
        shows_returned |= elements.iter().any(|element| only_returned.contains(element));
    }
    Some(match (shows_asked, shows_returned) {
        (true, false) => Elements::Asked,
        (false, true) => Elements::Returned,
        _ => Elements::Either,
    })
}

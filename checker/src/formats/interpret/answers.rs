//! What the completion of a change returned: `false` for a refused one, or the value that was
//! found.
//!
//! A recorder may write `ok` as soon as the store has answered, whatever the answer was. A lock or
//! a compare-and-set that was refused changed nothing, and a refusal alone proves nothing about the
//! state: a try-lock may time out on a free lock.

use rustc_hash::FxHashSet;

use crate::escape::visible;
use crate::history::operation::{Function, KeyId, NEVER_NS, Operation, Outcome, SmallId};
use crate::history::values::ValueId;
use crate::history::{Doubt, History};
use crate::model::Value;

/// The kind of error of an operation that was answered with a refusal.
const REFUSED: &str = "refused";

/// What an answer means.
enum Answer {
    Done,
    Refused,
    /// It may have been done or refused.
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
            // Some scripts answer 1 and 0, and locks with fencing return a number too.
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

/// Nobody can say what this operation did, as it returned something that may mean several things.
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
        // Whether it was done and the value that it found say the same.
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
        // The value before, which is what it expected.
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

/// Whether a store says no more than that something was done.
pub(in crate::formats) fn is_acknowledgement(json: &str) -> bool {
    json == "true"
        || ["\"ok\"", "\":ok\"", "\"done\""].iter().any(|word| json.eq_ignore_ascii_case(word))
}

/// The registers that hold booleans.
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

/// What the elements of sets and queues are, where the store answered additions with something else
/// than they were asked to add.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Elements {
    /// What was asked for: reads show it.
    Asked,
    /// What was returned, such as the row that the store made: reads show it.
    Returned,
    /// Reads show neither, or both.
    Either,
}

/// Functions that put an element into an object.
const ADDITIONS: [&str; 2] = ["add", "enqueue"];

/// What the elements are, and the history in which they are what was returned. `None` if additions
/// returned nothing else than their elements, or if other functions than these name elements too.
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
    // Most recorders write the element again.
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
        // Counts and sizes are numbers like those that were asked for.
        Elements::Returned if !both.is_empty() => Elements::Either,
        elements => elements,
    };
    Some((elements, returned))
}

/// The history whose elements are what the additions returned, if reads show that they are.
pub fn with_returned_elements(history: &History) -> Option<History> {
    let (elements, returned) = returned_elements(history)?;
    (elements == Elements::Returned).then_some(returned)
}

/// Which of these reads show. `None` if they show numbers: then the objects are counters.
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

//! Operations that no model has, such as the `coin` and the `push` of a turnstile: what they may
//! be, with the option that says it.

use super::Judgement;
use crate::escape::visible;
use crate::finding::RuleFinding;
use crate::formats::{FieldNames, is_function};
use crate::history::History;
use crate::history::operation::{Function, Outcome};
use crate::history::values::ValueId;
use crate::verdict::Verdict;

const RULE: &str = "operations";

/// The way out where no built-in model fits.
pub(super) const OWN_MODEL: &str =
    "for any other data type, write your own model and pass it with `--model-program`";

/// Longest name in a message, in characters.
const SHOWN_CHARS_MAX: usize = 40;

/// Names that are spelled out.
const SHOWN_MAX: usize = 5;

/// What an operation is asked with, and what it answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// Nothing is given and nothing returned.
    Bare,
    Takes,
    Returns,
    /// A whole number is returned.
    Counts,
    /// A list or a set is returned.
    Lists,
    Both,
}

impl Shape {
    /// Whether a function of this shape may look like that.
    fn allows(self, other: Shape) -> bool {
        let returns = matches!(other, Shape::Counts | Shape::Lists);
        self == other || self == Shape::Returns && returns
    }

    fn shows(self) -> bool {
        matches!(self, Shape::Returns | Shape::Counts | Shape::Lists)
    }
}

/// The objects that may be meant, with operations that are told by their shape.
const OBJECTS: [(&str, &[(&str, Shape)]); 6] = [
    ("a lock", &[("acquire", Shape::Bare), ("release", Shape::Bare)]),
    ("a register", &[("write", Shape::Takes), ("read", Shape::Returns)]),
    ("a queue", &[("enqueue", Shape::Takes), ("dequeue", Shape::Returns)]),
    ("a set", &[("add", Shape::Takes), ("remove", Shape::Takes), ("read", Shape::Lists)]),
    ("a counter", &[("inc", Shape::Bare), ("dec", Shape::Bare), ("read", Shape::Counts)]),
    ("a counter", &[("inc", Shape::Takes), ("dec", Shape::Takes), ("read", Shape::Counts)]),
];

/// What to ask where nobody knows what some operations do. `None` if every name is known. `given` is
/// what the user has said already.
pub(super) fn question(history: &History, given: &FieldNames) -> Option<RuleFinding> {
    let strangers: Vec<&str> = history.functions.iter().filter(|name| !is_function(name)).collect();
    if strangers.is_empty() {
        return None;
    }
    let shown = |name: &&str| format!("`{}`", visible(name, SHOWN_CHARS_MAX));
    let mut names: Vec<String> = strangers.iter().take(SHOWN_MAX).map(shown).collect();
    if strangers.len() > SHOWN_MAX {
        names.push(format!("{} more", strangers.len() - SHOWN_MAX));
    }
    let last = names.pop().unwrap_or_default();
    let what = match names.is_empty() {
        true => format!("{last} does"),
        false => format!("{} and {last} do", names.join(", ")),
    };
    let message = format!(
        "Squall does not know what {what}; its built-in models cover registers, sets, queues, \
         counters, locks, banks, logs, unique IDs and transactions"
    );
    let mut answers: Vec<String> = Vec::new();
    for (object, functions) in OBJECTS {
        if let Some(items) = items(history, &strangers, functions) {
            answers.push(format!("for {object}, type `{}`", given.option_with(items)));
        }
    }
    if answers.is_empty() {
        let items: Vec<String> = strangers.iter().map(|name| format!("…={name}")).collect();
        answers.push(format!(
            "if these are standard operations under different names, map them with `{}`; `squall \
             check --help` lists the standard names",
            given.option_with(items)
        ));
    }
    answers.push(OWN_MODEL.to_owned());
    Some(RuleFinding::new(RULE, Verdict::Unknown, message).with_evidence(answers))
}

/// Points to `--model-program` where a model does not know an operation.
pub(super) fn with_way_out(mut judgement: Judgement) -> Judgement {
    let findings = judgement.findings.iter_mut();
    for finding in findings.filter(|finding| finding.message.contains("is not an operation of")) {
        finding.evidence.push(OWN_MODEL.to_owned());
    }
    judgement
}

/// One item for each strange name, if this object has a function for it, and has the other
/// functions of the history, too.
fn items(
    history: &History,
    strangers: &[&str],
    functions: &[(&'static str, Shape)],
) -> Option<Vec<String>> {
    let mut left: Vec<(&str, Shape)> = functions.to_vec();
    let mut used = |history_has: &str| {
        let place = left.iter().position(|(name, _)| *name == history_has)?;
        Some(left.remove(place))
    };
    let natives = [(Function::Read, "read"), (Function::Write, "write"), (Function::Cas, "cas")];
    for (function, name) in natives {
        if history.operations.iter().any(|operation| operation.f == function) {
            used(name)?;
        }
    }
    for name in history.functions.iter().filter(|name| is_function(name)) {
        used(name)?;
    }
    let item = |stranger: &&str| {
        let shape = shape_of(history, stranger);
        let place = left.iter().position(|(_, of)| of.allows(shape))?;
        Some(format!("{}={stranger}", left.remove(place).0))
    };
    let items: Vec<String> = strangers.iter().map(item).collect::<Option<_>>()?;
    // An object that nobody looks at proves nothing, and neither does a lock that nobody releases.
    let is_shown = functions.iter().any(|(_, shape)| shape.shows());
    let is_missing = |(_, shape): &(&str, Shape)| shape.shows() || !is_shown;
    (!left.iter().any(is_missing)).then_some(items)
}

fn shape_of(history: &History, name: &str) -> Shape {
    let (mut takes, mut returns, mut counts, mut lists) = (false, false, true, true);
    for operation in history.operations.iter().filter(|one| history.function(one) == name) {
        takes |= operation.argument != ValueId::NULL;
        let seen = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let seen = seen.filter(|seen| ![ValueId::NULL, operation.argument].contains(seen));
        returns |= seen.is_some();
        counts &= seen.is_none_or(|seen| seen.integer().is_some());
        lists &= seen.is_none_or(|seen| history.value(seen).starts_with(['[', '{']));
    }
    match (takes, returns) {
        (false, false) => Shape::Bare,
        (true, false) => Shape::Takes,
        (false, true) if counts => Shape::Counts,
        (false, true) if lists => Shape::Lists,
        (false, true) => Shape::Returns,
        (true, true) => Shape::Both,
    }
}

//! Handles operations that no built-in model supports, such as a turnstile's `coin` and `push`.
//! Guesses which standard operations they may be, and suggests the option that maps them.

use super::Judgement;
use crate::escape::visible;
use crate::finding::RuleFinding;
use crate::formats::{FieldNames, is_function};
use crate::history::History;
use crate::history::operation::{Function, Outcome};
use crate::history::values::ValueId;
use crate::verdict::Verdict;

const RULE: &str = "operations";

/// Advice for histories that no built-in model fits.
pub(super) const OWN_MODEL: &str =
    "for any other data type, write your own model and pass it with `--model-program`";

/// Maximum length of a function name in a message, in characters.
const SHOWN_CHARS_MAX: usize = 40;

/// Maximum number of function names that a message lists.
const SHOWN_MAX: usize = 5;

/// Whether a function takes an argument, and what kind of result it returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// No argument and no result.
    Bare,
    Takes,
    Returns,
    Counts,
    /// Returns a list or a set.
    Lists,
    Both,
}

impl Shape {
    /// Returns whether a standard function with this signature can match the observed signature
    /// `other`.
    fn allows(self, other: Shape) -> bool {
        let returns = matches!(other, Shape::Counts | Shape::Lists);
        self == other || self == Shape::Returns && returns
    }

    fn shows(self) -> bool {
        matches!(self, Shape::Returns | Shape::Counts | Shape::Lists)
    }
}

/// Candidate data types, each with the signatures by which its operations are recognised.
const OBJECTS: [(&str, &[(&str, Shape)]); 6] = [
    ("a lock", &[("acquire", Shape::Bare), ("release", Shape::Bare)]),
    ("a register", &[("write", Shape::Takes), ("read", Shape::Returns)]),
    ("a queue", &[("enqueue", Shape::Takes), ("dequeue", Shape::Returns)]),
    ("a set", &[("add", Shape::Takes), ("remove", Shape::Takes), ("read", Shape::Lists)]),
    ("a counter", &[("inc", Shape::Bare), ("dec", Shape::Bare), ("read", Shape::Counts)]),
    ("a counter", &[("inc", Shape::Takes), ("dec", Shape::Takes), ("read", Shape::Counts)]),
];

/// Returns a finding that asks the user to map unknown function names, or `None` if all are known.
/// `field_names` holds the mappings that the user has already given.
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

/// Adds a hint about `--model-program` to each finding about an unsupported operation.
pub(super) fn with_way_out(mut judgement: Judgement) -> Judgement {
    let findings = judgement.findings.iter_mut();
    for finding in findings.filter(|finding| finding.message.contains("is not an operation of")) {
        finding.evidence.push(OWN_MODEL.to_owned());
    }
    judgement
}

/// Maps each unknown name to one of a data type's `functions`, as `standard=unknown`. Returns
/// `None` unless the type also has all the known functions in the history.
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
    // A mapping proves nothing if the object is never read or, for a lock, never released.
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

//! Handles operations that no built-in model supports, such as a turnstile's `coin` and `push`.
//! Guesses which standard operations they may be, and suggests the option that maps them.

use crate::check::CheckResult;
use crate::escape::printable;
use crate::finding::RuleFinding;
use crate::finding::{FindingDetail, Rule};
use crate::formats::{FieldMapping, guess_function, is_known_function, is_transaction_control};
use crate::history::History;
use crate::history::operation::{OpFunction, Outcome};
use crate::history::values::ValueId;
use crate::verdict::Verdict;

/// Advice for histories that no built-in model fits.
pub(super) const CUSTOM_MODEL_HINT: &str =
    "for any other data type, write your own model and pass it with `--model-program`";

/// Maximum length of a function name in a message, in characters.
const SHOWN_CHARS_MAX: usize = 40;

/// Maximum number of function names that a message lists.
const SHOWN_MAX: usize = 5;

/// Whether a function takes an argument, and what kind of result it returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CallSignature {
    /// No argument and no result.
    Bare,
    TakesArgument,
    ReturnsValue,
    ReturnsInteger,
    /// Returns a list or a set.
    ReturnsCollection,
    TakesAndReturns,
}

impl CallSignature {
    /// Returns whether a function seen in the history, with the signature `observed`, could be a
    /// model's function that has this signature.
    fn is_compatible_with(self, observed: CallSignature) -> bool {
        let returns =
            matches!(observed, CallSignature::ReturnsInteger | CallSignature::ReturnsCollection);
        self == observed || self == CallSignature::ReturnsValue && returns
    }

    fn returns_data(self) -> bool {
        matches!(
            self,
            CallSignature::ReturnsValue
                | CallSignature::ReturnsInteger
                | CallSignature::ReturnsCollection
        )
    }
}

/// Data types to suggest for a history with unknown function names. Each lists its standard
/// functions and their signatures, which are compared with those of the unknown functions.
const CANDIDATE_TYPES: [(&str, &[(&str, CallSignature)]); 6] = [
    ("a lock", &[("acquire", CallSignature::Bare), ("release", CallSignature::Bare)]),
    (
        "a register",
        &[("write", CallSignature::TakesArgument), ("read", CallSignature::ReturnsValue)],
    ),
    (
        "a queue",
        &[("enqueue", CallSignature::TakesArgument), ("dequeue", CallSignature::ReturnsValue)],
    ),
    (
        "a set",
        &[
            ("add", CallSignature::TakesArgument),
            ("remove", CallSignature::TakesArgument),
            ("read", CallSignature::ReturnsCollection),
        ],
    ),
    (
        "a counter",
        &[
            ("inc", CallSignature::Bare),
            ("dec", CallSignature::Bare),
            ("read", CallSignature::ReturnsInteger),
        ],
    ),
    (
        "a counter",
        &[
            ("inc", CallSignature::TakesArgument),
            ("dec", CallSignature::TakesArgument),
            ("read", CallSignature::ReturnsInteger),
        ],
    ),
];

/// Returns a finding that asks the user to map unknown function names, or `None` if all are known.
/// `field_names` holds the mappings that the user has already given.
pub(super) fn unknown_functions_finding(
    history: &History,
    field_names: &FieldMapping,
) -> Option<RuleFinding> {
    let mut unknown_names: Vec<&str> =
        history.functions.iter().filter(|name| !is_known_function(name)).collect();
    if unknown_names.is_empty() {
        return None;
    }
    // `begin` and `commit` are understood once the statements between them are.
    if unknown_names.iter().any(|name| guess_function(name).is_some()) {
        unknown_names.retain(|name| !is_transaction_control(name));
    }
    let shown = |name: &&str| format!("`{}`", printable(name, SHOWN_CHARS_MAX));
    let mut names: Vec<String> = unknown_names.iter().take(SHOWN_MAX).map(shown).collect();
    if unknown_names.len() > SHOWN_MAX {
        names.push(format!("{} more", unknown_names.len() - SHOWN_MAX));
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
    let mut suggestions: Vec<String> = Vec::new();
    for (object, functions) in CANDIDATE_TYPES {
        if let Some(mappings) = suggest_mappings(history, &unknown_names, functions) {
            suggestions
                .push(format!("for {object}, type `{}`", field_names.to_fields_option(mappings)));
        }
    }
    suggestions.dedup();
    let is_command = |name: &&str| {
        name.split_once(' ').is_some_and(|(first, _)| guess_function(first).is_some())
    };
    let has_only_commands = history.operations.iter().all(|it| history.function(it).contains(' '));
    if has_only_commands && unknown_names.iter().any(is_command) {
        let advice = "these are whole commands; record the function, the key and the value in \
                      fields of their own";
        suggestions = vec![advice.to_owned()];
    } else if suggestions.is_empty() {
        let mappings = unknown_names.iter().map(|name| {
            // A phrase is the message of a log line.
            let otherwise = if name.contains(' ') { "ignore" } else { "…" };
            format!("{}={name}", guess_function(name).unwrap_or(otherwise))
        });
        suggestions.push(format!(
            "if these are standard operations under different names, map them with `{}`; `squall \
             check --help` lists the standard names, and `ignore` skips lines that change nothing",
            field_names.to_fields_option(mappings)
        ));
    }
    suggestions.push(CUSTOM_MODEL_HINT.to_owned());
    Some(RuleFinding::new(Rule::Operations, Verdict::Unknown, message).with_evidence(suggestions))
}

/// Adds a hint about `--model-program` to each finding about an unsupported operation.
pub(super) fn add_custom_model_hint(mut result: CheckResult) -> CheckResult {
    let findings = result.findings.iter_mut();
    for finding in
        findings.filter(|finding| finding.detail == Some(FindingDetail::UnsupportedOperation))
    {
        finding.evidence.push(CUSTOM_MODEL_HINT.to_owned());
    }
    result
}

/// Guesses which function of a data type each of `unknown_names` stands for. For example,
/// `acquire=coin` suggests that the history's `coin` is a lock's `acquire`.
///
/// `type_functions` lists the data type's functions. Returns `None` if the history does not fit
/// them.
fn suggest_mappings(
    history: &History,
    unknown_names: &[&str],
    type_functions: &[(&'static str, CallSignature)],
) -> Option<Vec<String>> {
    let mut unused: Vec<(&str, CallSignature)> = type_functions.to_vec();
    let mut used = |history_has: &str| {
        let index = unused.iter().position(|(name, _)| *name == history_has)?;
        Some(unused.remove(index))
    };
    let natives =
        [(OpFunction::Read, "read"), (OpFunction::Write, "write"), (OpFunction::Cas, "cas")];
    for (function, name) in natives {
        if history.operations.iter().any(|operation| operation.f == function) {
            used(name)?;
        }
    }
    for name in history.functions.iter().filter(|name| is_known_function(name)) {
        used(name)?;
    }
    let item = |unknown_name: &&str| {
        let signature = infer_signature(history, unknown_name);
        let index = match guess_function(unknown_name) {
            Some(function) => unused.iter().position(|it| it.0 == function)?,
            None => unused.iter().position(|it| it.1.is_compatible_with(signature))?,
        };
        Some(format!("{}={unknown_name}", unused.remove(index).0))
    };
    let mappings: Vec<String> = unknown_names.iter().map(item).collect::<Option<_>>()?;
    // A mapping proves nothing if the object is never read or, for a lock, never released.
    let has_query = type_functions.iter().any(|(_, signature)| signature.returns_data());
    let is_missing =
        |(_, signature): &(&str, CallSignature)| signature.returns_data() || !has_query;
    (!unused.iter().any(is_missing)).then_some(mappings)
}

fn infer_signature(history: &History, name: &str) -> CallSignature {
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
        (false, false) => CallSignature::Bare,
        (true, false) => CallSignature::TakesArgument,
        (false, true) if counts => CallSignature::ReturnsInteger,
        (false, true) if lists => CallSignature::ReturnsCollection,
        (false, true) => CallSignature::ReturnsValue,
        (true, true) => CallSignature::TakesAndReturns,
    }
}

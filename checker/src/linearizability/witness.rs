//! Builds the witness of a violation: its few operations, both as text that a person can check and
//! as a history that is invalid by itself.

mod chain;
mod claims;
mod describe;
mod external;
mod highlight;
mod invariant;
mod lines;
mod model;
mod quoted;
mod sentence;
mod table;
mod texts;

use std::collections::BTreeMap;

pub use self::highlight::FailingOperation;
pub(crate) use self::model::has_multi_key_transactions;
use super::certificate::Certificate;
use super::{KeyResult, RegisterOpRef, window};
use crate::escape::printable;
use crate::history::History;
use crate::history::operation::{KeyId, OpFunction, Operation, Outcome};
use crate::history::sessions::Sessions;
use crate::invariants::SEEK_TO_BEGINNING;
use crate::model::{ModelChoice, RegisterGuarantees};
use crate::sorting::LightSort as _;

/// A small subhistory that still shows the violation, with its explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinearizabilityWitness {
    /// The unescaped key, or `None` for keyless operations.
    pub key: Option<String>,
    /// The object's type and name for reports, such as `("queue", Some("q"))`. `None` for a
    /// single-key register.
    object_label: Option<(&'static str, Option<String>)>,
    /// What the object did wrong, as a phrase that follows its name, such as `lost an element`.
    /// `None` means `is not linearizable`.
    violation: Option<&'static str>,
    /// The operation that diagrams highlight as the violation. `None` for a single-key register,
    /// for which diagrams work it out from `operations`.
    pub heart: Option<FailingOperation>,
    /// The operations that prove the violation, in invocation order. Includes the compare-and-sets
    /// that wrote the values involved.
    pub operations: Vec<WitnessRow>,
    /// One-sentence description of the violation: lower case, no full stop, untrusted text escaped.
    pub sentence: String,
    /// Supporting facts, such as `5 was never dequeued`. Reports print one per line.
    pub because: Vec<String>,
    /// Number of decimal places with which times are printed: 3, 6 or 9. It is high enough that the
    /// times that the explanation compares look different.
    time_decimals: usize,
    clock_error_ns: u64,
    /// Names of the counter updates, such as `add`, whose result is the counter's value. The result
    /// of other updates merely repeats their argument.
    value_returning_functions: Vec<&'static str>,
    /// For an EDN history, each value as JSON text and as EDN text, so that messages use the file's
    /// notation.
    edn_notations: Vec<(String, String)>,
    context: WitnessContext,
    /// If the user supplied the model, the text that describes each operation. The key is the line
    /// number of the operation's invocation.
    descriptions: BTreeMap<u64, String>,
}

/// What the rows of a witness leave out, and a reader or another check of them must know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct WitnessContext {
    guarantees: Option<RegisterGuarantees>,
    /// Processes, each with an earlier one whose session it continues.
    continued_sessions: BTreeMap<u64, u64>,
    /// History lines on which a Kafka consumer rewound to the start of the log. In Jepsen, these
    /// are `assign` operations with `seek-to-beginning?`.
    seek_to_beginning_lines: Vec<u64>,
    /// The lines of the reads that returned more elements than their rows have.
    abridged_lines: Vec<u64>,
}

impl WitnessContext {
    fn new(history: &History, model: ModelChoice, rows: &[WitnessRow]) -> WitnessContext {
        let guarantees = model.register_guarantees();
        let mut context = WitnessContext { guarantees, ..WitnessContext::default() };
        let (sessions, mut firsts) = (Sessions::from_history(history), BTreeMap::new());
        for row in rows {
            let line = row.invoke_line;
            let Some(operation) = history.operation_on_line(line, row.process) else { continue };
            let first = *firsts.entry(sessions.session(operation)).or_insert(row.process);
            if guarantees.is_some() && first != row.process {
                context.continued_sessions.insert(row.process, first);
            }
            let seeks = history.has_flag(operation, SEEK_TO_BEGINNING);
            context.seek_to_beginning_lines.extend(seeks.then_some(line));
            let result =
                operation.observed().filter(|_| row.f == "read" && row.value.ends_with(']'));
            let is_abridged =
                result.is_some_and(|it| !history.display_value(it).contains(&row.value));
            context.abridged_lines.extend(is_abridged.then_some(line));
        }
        context
    }
}

/// One operation of a witness, with unescaped names and values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WitnessRow {
    /// Number of the logical process that ran the operation.
    pub process: u64,
    /// The process name and the invocation and return times, formatted for display.
    pub shown: WitnessRowText,
    /// The node that received the request.
    pub node: Option<String>,
    /// The key that the operation acts on, if any.
    pub key: Option<String>,
    /// The function name, such as `read`, `write` or `enqueue`.
    pub f: String,
    /// The operation's argument, as JSON text. `None` for register operations, where `value` holds
    /// it.
    pub asked: Option<String>,
    /// The operation's value as JSON text. For a register, this is the value written or read, or
    /// the compare-and-set pair. For other models, it is the result.
    pub value: String,
    /// The actual value that a failed `cas` reported, as JSON text.
    pub seen: Option<String>,
    /// The error kind of a failed operation, if known.
    pub error_kind: Option<String>,
    /// Set if this operation is not a write but reveals the register's value at the start of the
    /// witness. Holds that value as JSON text. The exported `witness.jsonl` replaces the operation
    /// with a write of the value.
    pub stands_for_write: Option<String>,
    /// Whether the operation is included only for context, because another operation in the witness
    /// observed the value that it wrote.
    pub link: bool,
    /// If this row merges several additions to a counter, their number; otherwise 0.
    pub folded: usize,
    /// Invocation time on the history's clock.
    pub invoked_ns: u64,
    /// Return time, or `None` if the outcome is unknown.
    pub returned_ns: Option<u64>,
    /// Whether the operation succeeded, failed or is indeterminate.
    pub outcome: Outcome,
    /// Line of the invocation in the history file.
    pub invoke_line: u64,
    /// Line of the completion in the history file, if there is one.
    pub complete_line: Option<u64>,
}

/// An operation's process and times, formatted for display.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WitnessRowText {
    /// The process's number or name.
    pub process: String,
    /// The formatted invocation time.
    pub invoked: String,
    /// The formatted return time, or `unknown`.
    pub returned: String,
}

/// Fills in each operation's display labels, using the file's process names and clock.
fn format_processes_and_times(
    history: &History,
    operations: &mut [WitnessRow],
    time_decimals: usize,
) {
    for operation in operations {
        let returned =
            operation.returned_ns.map(|time_ns| history.format_time(time_ns, time_decimals));
        operation.shown = WitnessRowText {
            // A merged operation belongs to no single process.
            process: if operation.folded == 0 {
                history.process_name(operation.process).into_owned()
            } else {
                "-".to_owned()
            },
            invoked: history.format_time(operation.invoked_ns, time_decimals),
            returned: returned.unwrap_or_else(|| "unknown".to_owned()),
        };
    }
}

/// Maximum characters of a value, key or name in a sentence or table.
const SHOWN_CHARS_MAX: usize = 40;

impl LinearizabilityWitness {
    /// Builds the witness of an invalid register key, or returns `None` for any other verdict.
    pub fn from_key_result(
        history: &History,
        result: &KeyResult,
    ) -> Option<LinearizabilityWitness> {
        Some(LinearizabilityWitness::from_certificate(
            history,
            result.key,
            result.certificate.clone()?,
        ))
    }

    pub(super) fn from_certificate(
        history: &History,
        key: Option<KeyId>,
        certificate: Certificate,
    ) -> LinearizabilityWitness {
        let digits = sentence::decimal_places_for_times(history, &certificate);
        let explainer = sentence::CertificateExplainer { history, digits };
        let cited = certificate.operations();
        let all = match certificate {
            // A window is already self-contained.
            Certificate::Window(_) => cited.clone(),
            _ => chain::with_transitive_writers(history, key, &cited),
        };
        let anchor = match &certificate {
            Certificate::Window(window) => window
                .anchor
                .operation_index()
                .filter(|&index| history.operations[index].f != OpFunction::Write),
            _ => None,
        };
        let mut operations: Vec<WitnessRow> = all
            .into_iter()
            .map(|index| WitnessRow {
                link: cited.binary_search(&index).is_err(),
                stands_for_write: (anchor == Some(index))
                    .then(|| {
                        window::register_value_after(history, RegisterOpRef::new(index as u32))
                    })
                    .flatten()
                    .map(|value| history.display_value(value).into_owned()),
                ..WitnessRow::from_operation(history, &history.operations[index])
            })
            .collect();
        operations.light_sort_by_key(|operation| (operation.invoked_ns, operation.invoke_line));
        format_processes_and_times(history, &mut operations, digits);
        LinearizabilityWitness {
            key: key.and_then(|key| history.keys.get(key.index())).map(str::to_owned),
            object_label: None,
            violation: None,
            heart: None,
            operations,
            sentence: explainer.sentence(&certificate),
            because: explainer.supporting_facts(&certificate),
            time_decimals: digits,
            clock_error_ns: history.clock_error_ns(),
            edn_notations: Vec::new(),
            value_returning_functions: Vec::new(),
            context: WitnessContext::default(),
            descriptions: BTreeMap::new(),
        }
    }

    /// Looks up the operations of the rows in the history, other than merged ones.
    pub fn cited<'a>(&self, history: &'a History) -> Vec<&'a Operation> {
        let rows = self.operations.iter().filter(|row| row.folded == 0);
        rows.filter_map(|row| history.operation_on_line(row.invoke_line, row.process)).collect()
    }

    pub(crate) fn set_violation_phrase(&mut self, phrase: &'static str) {
        self.violation = Some(phrase);
    }

    /// Returns whether a counter update returned a total that happens to equal its argument, as
    /// `add(5)` does on a counter at 0. A reader could mistake that result for an echo of the
    /// argument.
    fn result_looks_like_echo(&self, operation: &WitnessRow) -> bool {
        self.value_returning_functions.contains(&operation.f.as_str())
            && operation.outcome == Outcome::Ok
            && operation.folded == 0
            && operation.asked.as_ref() == Some(&operation.value)
    }

    /// Returns whether the witness is known to be minimal. That is so only if it has at most two
    /// operations and the model is built in. For a larger witness, every subset would have to be
    /// checked.
    pub fn is_smallest(&self) -> bool {
        self.operations.len() <= 2 && self.descriptions.is_empty()
    }

    /// Returns the type and unescaped name of the object that has the violation, such as
    /// `("key", Some("k3"))` or `("queue", None)`.
    pub fn object_type_and_name(&self) -> (&'static str, Option<&str>) {
        match (&self.object_label, &self.key) {
            (Some((noun, name)), _) => (noun, name.as_deref()),
            (None, Some(key)) => ("key", Some(key)),
            (None, None) => ("register", None),
        }
    }

    /// Avoids the word "linearizable" if `history` has no real-time order.
    pub(crate) fn worded_for(mut self, history: &History) -> LinearizabilityWitness {
        if !history.has_real_time() {
            self.violation.get_or_insert("has no valid order");
        }
        self
    }

    /// Returns the phrase that follows the object's name, such as `is not linearizable` or
    /// `lost an element`.
    pub fn violation_phrase(&self) -> &'static str {
        self.violation.unwrap_or("is not linearizable")
    }

    /// Returns the object's name for a report, such as "key `k3`", "queue `q`" or, without a key,
    /// "the register".
    pub fn key_name(&self) -> String {
        match self.object_type_and_name() {
            (noun, Some(name)) => format!("{noun} `{}`", printable(name, SHOWN_CHARS_MAX)),
            (noun, None) => format!("the {noun}"),
        }
    }
}

impl WitnessRow {
    fn from_operation(history: &History, operation: &Operation) -> WitnessRow {
        let failed = operation.outcome == Outcome::Fail;
        let seen = operation.observed().filter(|_| failed && operation.f == OpFunction::Cas);
        WitnessRow {
            process: operation.process,
            shown: WitnessRowText::default(),
            node: history.node(operation).map(str::to_owned),
            key: history.key(operation).map(str::to_owned),
            f: history.function(operation).to_owned(),
            asked: None,
            value: value_json(history, operation),
            seen: seen.map(|seen| history.display_value(seen).into_owned()),
            error_kind: failed.then(|| history.error_kind(operation).map(str::to_owned)).flatten(),
            stands_for_write: None,
            link: false,
            folded: 0,
            invoked_ns: operation.invoked_ns,
            returned_ns: operation.returned_ns(),
            outcome: operation.outcome,
            invoke_line: operation.invoke_line(),
            complete_line: operation.complete_line(),
        }
    }
}

/// Returns, as JSON text, a write's value, a read's result or a compare-and-set's pair.
fn value_json(history: &History, operation: &Operation) -> String {
    let value = match operation.f {
        OpFunction::Read => operation.observed(),
        _ => Some(operation.argument),
    };
    value.map_or_else(|| "null".to_owned(), |value| history.display_value(value).into_owned())
}

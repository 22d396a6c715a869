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
pub(crate) use self::model::is_transactional;
use super::certificate::Certificate;
use super::{KeyResult, RegisterOpRef, window};
use crate::escape::printable;
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::sorting::LightSort as _;

/// A small subhistory that still shows the violation, with its explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinearizabilityWitness {
    /// The unescaped key, or `None` for keyless operations.
    pub key: Option<String>,
    /// The noun and name by which reports call the object, unless it is a single-key register.
    subject: Option<(&'static str, Option<String>)>,
    /// Verb phrase that replaces "is not linearizable" after the object's name, such as
    /// `lost an element`.
    violation: Option<&'static str>,
    /// The operation for a diagram to highlight. `None` for a single-key register, where the
    /// operations determine it.
    pub heart: Option<FailingOperation>,
    /// The certificate's operations and the compare-and-sets that produced their values, in
    /// invocation order.
    pub operations: Vec<WitnessRow>,
    /// One-sentence description of the violation: lower case, no full stop, untrusted text escaped.
    pub sentence: String,
    /// Supporting facts that the sentence relies on, one per line.
    pub because: Vec<String>,
    /// Decimal places of all displayed times: 3, 6 or 9, enough to distinguish the compared times.
    digits: usize,
    clock_error_ns: u64,
    /// Counter functions whose results are counter values, even where they equal the argument.
    numbered: Vec<&'static str>,
    /// Pairs of a value's JSON text and its replacement in the notation of a non-JSON file.
    spellings: Vec<(String, String)>,
    /// The invocation lines of the `assign` operations that seek to the beginning of a log.
    seeks: Vec<u64>,
    /// For an external model, the full description of each operation, keyed by invocation line.
    descriptions: BTreeMap<u64, String>,
}

/// One operation of a witness, with unescaped names and values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WitnessRow {
    /// Number of the logical process that ran the operation.
    pub process: u64,
    /// The process name and the invocation and return times, formatted for display.
    pub shown: OperationLabels,
    /// The node that received the request.
    pub node: Option<String>,
    /// The key that the operation acts on, if any.
    pub key: Option<String>,
    /// The function name, such as `read`, `write` or `enqueue`.
    pub f: String,
    /// The invocation's argument as JSON text. `None` for registers, where `f` and `value` imply
    /// it.
    pub asked: Option<String>,
    /// As JSON text: for a register, the value written or read, or the compare-and-set pair; for
    /// other models, the result.
    pub value: String,
    /// The actual value that a failed `cas` reported, as JSON text.
    pub seen: Option<String>,
    /// The error kind of a failed operation, if known.
    pub error_kind: Option<String>,
    /// If this operation anchors a window but is not a write, the register's starting value as JSON
    /// text. The standalone history writes that value instead.
    pub stands_for_write: Option<String>,
    /// Whether the operation is included only to link one value to the next.
    pub link: bool,
    /// Number of operations merged into this one, or 0 for a real operation.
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
pub struct OperationLabels {
    /// The process's number or name.
    pub process: String,
    /// The formatted invocation time.
    pub invoked: String,
    /// The formatted return time, or `unknown`.
    pub returned: String,
}

/// Fills in each operation's display labels, using the file's process names and clock.
fn fill_labels(history: &History, operations: &mut [WitnessRow], digits: usize) {
    for operation in operations {
        let returned = operation.returned_ns.map(|time_ns| history.format_time(time_ns, digits));
        operation.shown = OperationLabels {
            // A merged operation belongs to no single process.
            process: if operation.folded == 0 {
                history.process_name(operation.process).into_owned()
            } else {
                "-".to_owned()
            },
            invoked: history.format_time(operation.invoked_ns, digits),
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
        let certificate = result.certificate.clone()?;
        let digits = sentence::time_digits(history, &certificate);
        let explainer = sentence::CertificateExplainer { history, digits };
        let cited = certificate.operations();
        let all = match certificate {
            // A window is already self-contained.
            Certificate::Window(_) => cited.clone(),
            _ => chain::add_linking_writers(history, result.key, &cited),
        };
        let anchor = match &certificate {
            Certificate::Window(window) => window
                .anchor
                .operation()
                .filter(|&index| history.operations[index].f != OpFunction::Write),
            _ => None,
        };
        let mut operations: Vec<WitnessRow> = all
            .into_iter()
            .map(|index| WitnessRow {
                link: cited.binary_search(&index).is_err(),
                stands_for_write: (anchor == Some(index))
                    .then(|| window::anchor_value(history, RegisterOpRef::new(index as u32)))
                    .flatten()
                    .map(|value| history.display_value(value).into_owned()),
                ..WitnessRow::from_operation(history, &history.operations[index])
            })
            .collect();
        operations.light_sort_by_key(|operation| (operation.invoked_ns, operation.invoke_line));
        fill_labels(history, &mut operations, digits);
        Some(LinearizabilityWitness {
            key: result.key.and_then(|key| history.keys.get(key.index())).map(str::to_owned),
            subject: None,
            violation: None,
            heart: None,
            operations,
            sentence: explainer.sentence(&certificate),
            because: explainer.supporting_facts(&certificate),
            digits,
            clock_error_ns: history.clock_error_ns(),
            spellings: Vec::new(),
            numbered: Vec::new(),
            seeks: Vec::new(),
            descriptions: BTreeMap::new(),
        })
    }

    /// Returns whether an add returned a counter value that happens to equal its argument.
    fn looks_like_echo(&self, operation: &WitnessRow) -> bool {
        self.numbered.contains(&operation.f.as_str())
            && operation.outcome == Outcome::Ok
            && operation.folded == 0
            && operation.asked.as_ref() == Some(&operation.value)
    }

    /// Returns whether the witness is known to be minimal, which holds for at most two operations
    /// under a built-in model. Proving a larger witness minimal would mean trying every subhistory.
    pub fn is_smallest(&self) -> bool {
        self.operations.len() <= 2 && self.descriptions.is_empty()
    }

    /// Returns the noun for the object and its unescaped name, such as `key` and `k3`, or `queue`
    /// and `None`.
    pub fn subject(&self) -> (&'static str, Option<&str>) {
        match (&self.subject, &self.key) {
            (Some((noun, name)), _) => (noun, name.as_deref()),
            (None, Some(key)) => ("key", Some(key)),
            (None, None) => ("register", None),
        }
    }

    /// Returns the phrase that follows the object's name, such as `is not linearizable` or
    /// `lost an element`.
    pub fn verb(&self) -> &'static str {
        self.violation.unwrap_or("is not linearizable")
    }

    /// Returns the object's name for a report, such as "key `k3`", "queue `q`" or, without a key,
    /// "the register".
    pub fn key_name(&self) -> String {
        match self.subject() {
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
            shown: OperationLabels::default(),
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

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    FailingOperation as Heart, LinearizabilityWitness as Witness, OperationLabels as Shown,
    WitnessRow as WitnessOperation,
};

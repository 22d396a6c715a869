//! Applies a non-null initial register value. The checkers always start from null, so the initial
//! value is rewritten to null, and a real null to a placeholder.

use std::collections::BTreeSet;

use rustc_hash::FxHashSet;

use super::transactions::{TXN, rewritten};
use super::{Given, at_line};
use crate::formats::Format;
use crate::formats::edn::Form;
use crate::formats::edn::json::{form_of, json_of};
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::micro_operations::{Part, steps};
use crate::history::operation::{Function, KeyId, Operation, Outcome, SmallId};
use crate::history::value_text::REAL_NULL;
use crate::history::values::{DEPTH_MAX, ValueId};
use crate::history::{History, replace_nulls};

/// Functions besides read, write and cas that a register history may contain.
const OF_REGISTERS: [&str; 2] = [TXN, "append"];

/// The keys that are appended to. They always start empty, whatever the initial value is.
#[derive(Default)]
pub(super) struct Appended {
    /// Keys of single-key `append` operations.
    pub(super) keys: FxHashSet<Option<KeyId>>,
    /// Keys that transactions append to, as JSON text.
    pub(super) of_txn: FxHashSet<String>,
}

impl Appended {
    pub(super) fn of(history: &History) -> Appended {
        let mut appended = Appended::default();
        if [TXN, "append"].into_iter().all(|f| history.functions.find(f).is_none()) {
            return appended;
        }
        for operation in &history.operations {
            match history.function(operation) {
                "append" => drop(appended.keys.insert(operation.key)),
                TXN => {
                    let text = history.value(operation.argument);
                    let parts = steps(&text).unwrap_or_default().into_iter();
                    let keys =
                        parts.filter(|[f, ..]| is_append(f)).map(|[_, key, _]| key.to_owned());
                    appended.of_txn.extend(keys);
                }
                _ => {}
            }
        }
        appended
    }

    /// Returns whether some operation uses a key that is never appended to.
    fn leaves_a_register(&self, history: &History) -> bool {
        history.operations.iter().any(|operation| {
            let of_txn = || {
                let text = history.value(operation.argument);
                steps(&text)
                    .unwrap_or_default()
                    .iter()
                    .any(|[_, key, _]| !self.of_txn.contains(*key))
            };
            match history.function(operation) {
                TXN => of_txn(),
                _ => !self.keys.contains(&operation.key),
            }
        })
    }
}

/// Applies the initial value from `--init` or the format. Returns a note if reads were dropped.
///
/// # Errors
/// If the history has non-register operations, or every key is appended to.
pub(super) fn apply(history: &mut History, given: Given<'_>) -> Result<Option<String>, ReadError> {
    let told = given.options.initial.as_ref().map(|initial| match &initial.0 {
        Form::Symbol(text) if text == "null" => "null".to_owned(),
        // The shell strips the quotes from a string, so it is parsed as a symbol.
        Form::Symbol(text) => json_of(&Form::Text(text.clone())),
        other => json_of(other),
    });
    // Porcupine's stores hold an empty string before any write.
    let of_format = || (given.format == Format::PorcupineKv).then(|| "\"\"".to_owned());
    let Some(initial) = told.clone().or_else(of_format).filter(|initial| initial != "null") else {
        begin_empty(history);
        return Ok(None);
    };
    if let Some(counted) = told
        .as_ref()
        .and_then(|told| told.parse().ok())
        .and_then(|first| with_count(history, first))
    {
        *history = counted;
        return Ok(None);
    }
    if told.is_some() {
        check(history, &initial)?;
    }
    let nulls = nulls_of(given.format);
    let n_dropped = begin_with(history, &initial, nulls)?;
    Ok((n_dropped > 0 && told.is_some()).then(|| {
        let reads = if n_dropped == 1 {
            "1 read of nil was"
        } else {
            &*format!("{n_dropped} reads of nil were")
        };
        format!(
            "{reads} ignored, because this format uses nil both for an empty register and for a \
             read whose result was not recorded"
        )
    }))
}

/// Functions of counters, which accept an initial value too.
pub(super) const OF_COUNTERS: [&str; 5] = ["add", "inc", "dec", "increment", "decrement"];

fn is_of_counters(history: &History) -> bool {
    let of_counter = |operation: &Operation| match operation.f {
        Function::Read => operation
            .observed()
            .is_none_or(|seen| seen == ValueId::NULL || seen.integer().is_some()),
        Function::Other(_) => OF_COUNTERS.contains(&history.function(operation)),
        Function::Write | Function::Cas => false,
    };
    !history.functions.is_empty() && history.operations.iter().all(of_counter)
}

/// Returns the history with every counter starting at `first`, by prepending an addition. Returns
/// `None` if the history has non-counter operations.
pub fn with_count(history: &History, first: i64) -> Option<History> {
    if !is_of_counters(history) {
        return None;
    }
    let mut history = history.clone();
    let add = SmallId::new(history.functions.intern("add"))?;
    let argument = ValueId::of_integer(first)?;
    let process =
        history.operations.iter().map(|operation| operation.process).max()?.checked_add(1)?;
    let keys: BTreeSet<Option<KeyId>> =
        history.operations.iter().map(|operation| operation.key).collect();
    let additions = keys.into_iter().zip(process..).map(|(key, process)| Operation {
        process,
        invoked_ns: 0,
        returned_ns: 0,
        argument,
        // The synthetic addition returns no counter value.
        observed: ValueId::NULL,
        key,
        f: Function::Other(add),
        outcome: Outcome::Ok,
        ..history.operations[0]
    });
    let additions: Vec<Operation> = additions.collect();
    for addition in &additions {
        history.process_names.insert(addition.process, "(initial value)".into());
    }
    insert(&mut history, additions);
    Some(history)
}

/// Inserts `operations` at the start of the history, and shifts the indices of ambiguous ones.
pub(super) fn insert(history: &mut History, operations: Vec<Operation>) {
    for doubt in &mut history.doubts {
        doubt.place += operations.len();
    }
    history.operations.splice(0..0, operations);
}

/// The meaning of a read of null when registers have a non-null initial value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nulls {
    /// The register held null.
    Seen,
    /// The read is ignored, as Knossos' registers always allow a read of nil.
    Unsaid,
}

pub(super) fn nulls_of(format: Format) -> Nulls {
    match format {
        Format::Edn | Format::PorcupineKv | Format::JepsenLog => Nulls::Unsaid,
        _ => Nulls::Seen,
    }
}

/// Treats `""` as null on keys that are appended to, since stores report an empty key either way.
fn begin_empty(history: &mut History) {
    let appended = Appended::of(history).keys;
    let Ok(empty) = history.values.intern("\"\"") else { return };
    if appended.is_empty() {
        return;
    }
    let is_null = |operation: &Operation| {
        operation.outcome == Outcome::Ok && operation.observed() == Some(ValueId::NULL)
    };
    if !history
        .operations
        .iter()
        .any(|operation| operation.f == Function::Read && is_null(operation))
    {
        history.initial = Some("\"\"".into());
    }
    let of_appended =
        history.operations.iter_mut().filter(|operation| appended.contains(&operation.key));
    for operation in
        of_appended.filter(|operation| matches!(operation.f, Function::Read | Function::Write))
    {
        for value in [&mut operation.argument, &mut operation.observed] {
            if *value == empty {
                *value = ValueId::NULL;
            }
        }
    }
}

/// Returns the history with registers starting at `initial` instead of null, or `None` if an
/// initial value does not apply to it.
pub fn with_initial(history: &History, initial: &str, nulls: Nulls) -> Option<History> {
    let mut history = history.clone();
    check(&history, initial).ok()?;
    begin_with(&mut history, initial, nulls).ok()?;
    Some(history)
}

/// Returns the shell-quoted `--init` option that sets this initial value.
pub fn flag(initial: &str) -> String {
    let text = form_of(initial).to_string();
    if text.chars().all(|character| character.is_ascii_alphanumeric() || "-_.:".contains(character))
    {
        format!("--init {text}")
    } else {
        format!("--init '{}'", text.replace('\'', "'\\''"))
    }
}

fn is_append(f: &str) -> bool {
    Part::of(f) == Some(Part::Append)
}

pub(super) fn is_read(f: &str) -> bool {
    Part::of(f) == Some(Part::Read)
}

/// Rewrites all values so that null represents `initial`. Returns the number of null reads dropped.
fn begin_with(history: &mut History, initial: &str, nulls: Nulls) -> Result<usize, ReadError> {
    let mut n_dropped = 0;
    let too_deep = |_| at_line(1, ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX });
    let values = Beginning {
        initial: history.values.intern(initial).map_err(too_deep)?,
        null: history.values.intern(REAL_NULL).map_err(too_deep)?,
        json: initial.to_owned(),
        // An initial `""` applies to appended keys too, so none are exempt.
        appended: if initial == "\"\"" { Appended::default() } else { Appended::of(history) },
    };
    let txn = history.functions.find(TXN);
    for place in 0..history.operations.len() {
        let mut operation = history.operations[place];
        if values.appended.keys.contains(&operation.key) {
            continue;
        }
        match operation.f {
            Function::Read
                if nulls == Nulls::Unsaid
                    && operation.outcome == Outcome::Ok
                    && operation.observed() == Some(ValueId::NULL) =>
            {
                n_dropped += 1;
                operation.outcome = Outcome::Fail;
                operation.observed = ValueId::NONE;
                operation.error_kind = SmallId::new(history.error_kinds.intern("nil"));
            }
            Function::Read => {
                if let Some(observed) = operation.observed() {
                    operation.observed = values.of(history, observed, false);
                }
            }
            Function::Write | Function::Cas => {
                let is_cas = operation.f == Function::Cas;
                operation.argument = values.of(history, operation.argument, is_cas);
                if let Some(observed) = operation.observed() {
                    // A failed compare-and-set observes the register's value, not a pair.
                    let is_pair = is_cas && operation.outcome == Outcome::Ok;
                    operation.observed = values.of(history, observed, is_pair);
                }
            }
            Function::Other(name) if Some(name.index()) == txn => {
                values.transaction(history, &mut operation)
            }
            Function::Other(_) => {}
        }
        history.operations[place] = operation;
    }
    history.initial = Some(values.json.into());
    Ok(n_dropped)
}

fn check(history: &History, initial: &str) -> Result<(), ReadError> {
    let refused = |message: String| Err(at_line(1, ReadErrorKind::Meaning(message)));
    if let Some(other) = history.functions.iter().find(|name| !OF_REGISTERS.contains(name)) {
        return refused(format!(
            "`--init` sets the initial value of registers, but this history contains `{}`, which \
             is not a register operation",
            crate::escape::visible(other, 40)
        ));
    }
    if initial != "\"\""
        && !history.operations.is_empty()
        && !Appended::of(history).leaves_a_register(history)
    {
        return refused(
            "`--init` sets the initial value of registers, but every key in this history is \
             appended to, and such keys always start empty"
                .to_owned(),
        );
    }
    Ok(())
}

struct Beginning {
    initial: ValueId,
    null: ValueId,
    json: String,
    appended: Appended,
}

impl Beginning {
    fn of(&self, history: &mut History, value: ValueId, is_pair: bool) -> ValueId {
        match history.values.pair(value) {
            Some((expected, new)) if is_pair => {
                let (expected, new) =
                    (self.of(history, expected, false), self.of(history, new, false));
                history.values.pair_of(expected, new)
            }
            _ if value == self.initial => ValueId::NULL,
            _ if value == ValueId::NULL => self.null,
            _ if value.is_by_itself() => value,
            _ => {
                // A null nested in a value is not the initial value, and must not be displayed as
                // it.
                let text = replace_nulls(&history.value(value), REAL_NULL).into_owned();
                history.values.intern(&text).unwrap_or(value)
            }
        }
    }

    /// Rewrites a transaction's written values and read results. The arguments of reads stay null.
    fn transaction(&self, history: &mut History, operation: &mut Operation) {
        let value = |json: &str| match json {
            "null" => REAL_NULL.to_owned(),
            json if json == self.json => "null".to_owned(),
            json => replace_nulls(json, REAL_NULL).into_owned(),
        };
        // Increments, deletes and appended keys do not depend on the initial value.
        let is_kept = |f: &str, key: &str| {
            matches!(Part::of(f), Some(Part::Add | Part::Delete))
                || self.appended.of_txn.contains(key)
        };
        operation.argument = rewritten(history, operation.argument, |[f, key, of]| {
            match is_read(f) || is_kept(f, key) {
                true => format!("[{f},{key},{of}]"),
                false => format!("[{f},{key},{}]", value(of)),
            }
        });
        if let Some(observed) = operation.observed().filter(|_| operation.outcome == Outcome::Ok) {
            operation.observed =
                rewritten(history, observed, |[f, key, of]| match is_kept(f, key) {
                    true => format!("[{f},{key},{of}]"),
                    false => format!("[{f},{key},{}]", value(of)),
                });
        }
    }
}

//! Interprets the values, keys and times of an external history where the file is ambiguous.
//!
//! A file that Squall recorded declares everything in its header. In other files, a pair may be a
//! `[key value]` tuple or a plain value, and the line order may differ from the time order. The
//! user can resolve such ambiguities with options. Otherwise there is one [`Interpretation`] per
//! possibility, and the checker reports only what holds in all of them.

mod alike;
mod answers;
mod begins;
mod events;
mod failures;
mod initial;
mod keys;
mod layers;
mod order;
mod possible_key;
mod questions;
mod readings;
mod stored;
mod transactions;
mod unwritten;
mod wrapped;

use std::cell::RefCell;

pub use self::alike::Spellings;
pub(crate) use self::alike::told as told_of_spelling;
pub(super) use self::answers::is_acknowledgement;
pub use self::answers::with_returned_elements;
pub(crate) use self::answers::{Elements, returned_elements};
pub(super) use self::begins::add_turns;
pub(crate) use self::failures::MayHaveFailed;
pub use self::initial::{Nulls, flag as initial_flag, with_count, with_initial};
use self::keys::Tuples;
pub use self::order::Order;
pub(super) use self::possible_key::PossibleKey;
pub(super) use self::questions::with_all_answers;
use self::readings::Read;
pub(crate) use self::unwritten::has_ranges;
pub use self::unwritten::{Unwritten, with_first_writes};
use super::normalize::{self, Context, Question};
use super::text::Open;
use super::{FieldNames, Format, Independent, ReadOptions, listed};
use crate::history::History;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::line::UNNAMED;
use crate::history::micro_operations;
use crate::history::operation::{Function, Operation, Outcome, SmallId, UNSAID};
use crate::history::values::ValueId;

/// One possible interpretation of an ambiguous history file.
#[derive(Debug, Clone)]
pub struct Interpretation {
    /// The history under this interpretation.
    pub history: History,
    /// The options that select this interpretation over the others, such as `--independent yes`.
    pub flags: Vec<&'static str>,
}

/// All possible interpretations of a history file.
#[derive(Debug, Clone)]
pub struct Interpretations {
    /// The most likely interpretation.
    pub main: Interpretation,
    /// The less likely interpretations. Empty if nothing is ambiguous.
    pub others: Vec<Interpretation>,
    /// Whether the user, the header or the format specifies the initial value of registers.
    pub initial_is_known: bool,
    /// The meaning of a read of null when registers have a non-null initial value.
    pub nulls: Nulls,
    /// The user's `--fields` mapping.
    pub(crate) fields: FieldNames,
    /// Unrecognised fields that may mark operations as failed.
    pub(crate) doubted: Vec<MayHaveFailed>,
    /// Whether the file lacks invocation or completion times, and so has no real-time order.
    pub(crate) lacks_real_time: bool,
    /// Whether the user passed `--values` or `--init`.
    pub(crate) are_values_given: bool,
    /// Names of the operation fields that Squall does not recognise.
    pub(crate) ignored_fields: Vec<String>,
    /// The functions that the user chose to ignore, each with its number of operations.
    pub(crate) dropped_functions: Vec<(String, usize)>,
}

impl Interpretations {
    /// Returns the unrecognised operation fields, on which no verdict depends.
    pub fn ignored_fields(&self) -> &[String] {
        &self.ignored_fields
    }

    /// Returns a sentence for each part of the file that is not checked.
    pub(crate) fn omissions(&self) -> Vec<String> {
        let fields = (!self.ignored_fields.is_empty())
            .then(|| format!("unrecognized fields were ignored: {}", listed(&self.ignored_fields)));
        let functions = self.dropped_functions.iter().map(|(name, count)| {
            let operations = if *count == 1 { "operation was" } else { "operations were" };
            format!("{count} {} {operations} skipped, as specified by `--fields`", listed(&[name]))
        });
        fields.into_iter().chain(functions).collect()
    }
}

/// The detected format and the user's options, which guide the interpretation of a file.
#[derive(Clone, Copy)]
pub(super) struct Given<'a> {
    pub(super) format: Format,
    pub(super) options: &'a ReadOptions,
    pub(super) order: Option<Order>,
    pub(super) open: &'a Open,
    /// Receives the first ambiguity that normalisation cannot resolve.
    pub(super) question: &'a RefCell<Option<Question>>,
}

/// One combination of choices: whether values are tuples, and which event order applies.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Choice {
    tuples: bool,
    order: Option<Order>,
}

/// Returns every possible interpretation of `raw`, or only the most likely unless `wants_all`, with
/// a note on each guess.
///
/// # Errors
/// If the history does not fit the user's options. The error gives the line.
fn interpretations(
    mut raw: History,
    given: Given<'_>,
    all: bool,
) -> Result<(Interpretations, Vec<String>), ReadError> {
    let initial_is_known =
        given.options.initial.is_some() || raw.is_recorded() || given.format == Format::PorcupineKv;
    let of_one = |main| Interpretations {
        main,
        others: Vec::new(),
        initial_is_known,
        nulls: initial::nulls_of(given.format),
        fields: given.options.fields.clone(),
        doubted: Vec::new(),
        lacks_real_time: false,
        are_values_given: given.options.values.is_some() || given.options.initial.is_some(),
        ignored_fields: Vec::new(),
        dropped_functions: Vec::new(),
    };
    let alone = |history| of_one(Interpretation { history, flags: Vec::new() });
    let is_asked = given.options.independent != Independent::Auto
        || given.options.initial.is_some()
        || given.order.is_some();
    if raw.is_recorded() && !is_asked {
        check_functions(&raw)?;
        return Ok((alone(raw), Vec::new()));
    }
    if !given.options.fields.is_verbatim() {
        normalize::functions::rename_get_and_put(&mut raw);
    }
    alike::settle_fractions(&mut raw);
    let mut notes = Vec::new();
    let tuples = match given.options.independent {
        Independent::Yes => vec![true],
        Independent::No => vec![false],
        Independent::Auto => {
            let seen = Tuples::of(&raw);
            let is_txn = |operation: &Operation| {
                micro_operations::parts(&raw.value(operation.argument)).is_some()
            };
            if !raw.operations.first().is_some_and(is_txn) {
                notes.extend(seen.note(given.format));
            }
            seen.possible().to_vec()
        }
    };
    let orders = order::possible(&raw, given.order)?;
    let choices = || {
        tuples.iter().flat_map(|&tuples| orders.iter().map(move |&order| Choice { tuples, order }))
    };
    let (Some(&first_tuples), Some(&first_order)) = (tuples.first(), orders.first()) else {
        return Ok((alone(raw), notes));
    };
    let first = Choice { tuples: first_tuples, order: first_order };
    let flags = |choice: Choice| {
        let tuples = (tuples.len() > 1).then_some(if choice.tuples {
            "--independent yes"
        } else {
            "--independent no"
        });
        let order = choice.order.filter(|_| orders.len() > 1).map(Order::flag);
        tuples.into_iter().chain(order).collect()
    };
    let mut reads = Vec::new();
    for choice in choices().filter(|&choice| all && choice != first) {
        // Skip an interpretation that is inconsistent with the file.
        if let Ok(read) = understood(raw.clone(), given, choice, all, &mut Vec::new()) {
            reads.push((read, flags(choice)));
        }
    }
    match understood(raw, given, first, all, &mut notes) {
        Ok(read) => reads.insert(0, (read, flags(first))),
        // The most likely interpretation is inconsistent, but another one is not.
        Err(_) if !reads.is_empty() => {}
        Err(error) => return Err(error),
    }
    let mut readings = readings::in_order(reads);
    let main = readings.remove(0);
    Ok((Interpretations { others: readings, ..of_one(main) }, notes))
}

fn understood(
    mut history: History,
    given: Given<'_>,
    choice: Choice,
    all: bool,
    notes: &mut Vec<String>,
) -> Result<Read, ReadError> {
    if choice.tuples {
        keys::split(&mut history, given.format)?;
    }
    if !history.feeds.openings.is_empty()
        && matches!(given.format, Format::Edn | Format::PorcupineKv)
    {
        super::keys::unquote_all(&mut history);
    }
    if given.options.fields.is_verbatim() {
        check_functions(&history)?;
        choice.order.into_iter().for_each(|order| order::apply(&mut history, order));
        return Ok(Read::exact(history));
    }
    if keys::take_versions_away(&mut history) {
        notes.push(
            "assuming that values are `[version value]` pairs; the versions are not checked".into(),
        );
    }
    transactions::recognise_transfers(&mut history, given.options.fields.model());
    let (format, open, question) = (given.format, given.open, given.question);
    normalize::apply(
        &mut history,
        Context { given: &given.options.fields, format, open, question },
    )?;
    if history.annotations().is_none_or(|it| it.multi_key_field.is_none()) {
        transactions::recognise(&mut history);
    }
    stored::adopt_answers(&mut history);
    transactions::keep_what_was_asked(&mut history);
    check_functions(&history)?;
    check_values(&mut history)?;
    answers::understand(&mut history);
    // Histories that Squall recorded encode each value in only one way.
    let asked =
        if all && !history.is_recorded() { given.options.values } else { Some(Spellings::Exact) };
    let other = match asked {
        Some(Spellings::Exact) => None,
        _ => alike::other_reading(&history),
    };
    let finish = |history: &mut History| {
        let note = initial::apply(history, given)?;
        if let Some(order) = choice.order {
            order::apply(history, order);
        }
        Ok(note)
    };
    let Some(mut other) = other else {
        notes.extend(finish(&mut history)?);
        return Ok(Read::exact(history));
    };
    for (recorded, compared) in history.operations.iter().zip(other.history.operations.clone()) {
        if *recorded != compared {
            other.history.annotations_mut().keep_recorded_values(recorded);
        }
    }
    notes.extend(finish(&mut other.history)?);
    notes.push(other.told);
    // If the exact encoding is rejected, only the normalised one remains.
    let exact = (asked.is_none() && finish(&mut history).is_ok()).then_some(history);
    Ok(Read { exact, alike: Some(other.history), is_alike: other.is_likelier })
}

/// Leaks an option string to make it `'static`. A file needs only a few short ones.
fn lasting(option: String) -> &'static str {
    Box::leak(option.into_boxed_str())
}

/// Checks that every operation has a function. Only transactions may omit it in the file.
fn check_functions(history: &History) -> Result<(), ReadError> {
    let Some(unnamed) = history.functions.find(UNNAMED) else {
        return Ok(());
    };
    let is_unnamed = |operation: &&Operation| matches!(operation.f, Function::Other(name) if name.index() == unnamed);
    match history.operations.iter().find(is_unnamed) {
        Some(operation) => {
            let message = "missing field `f`, which gives the operation's function, such as `read` or \
                 `write`";
            Err(at_line(operation.invoke_line(), ReadErrorKind::Operation(message.into())))
        }
        None => Ok(()),
    }
}

/// Normalises register values: clears the arguments of reads, checks that each `cas` has a pair,
/// and marks a write as ambiguous if its result is neither its value nor an acknowledgement.
fn check_values(history: &mut History) -> Result<(), ReadError> {
    for place in 0..history.operations.len() {
        let mut operation = history.operations[place];
        match operation.f {
            Function::Read => operation.argument = ValueId::NULL,
            Function::Cas if history.values.pair(operation.argument).is_none() => {
                let message = "the value of a `cas` must be a pair, `[expected new]`";
                return Err(at_line(
                    operation.invoke_line(),
                    ReadErrorKind::Operation(message.into()),
                ));
            }
            // Clients also fail on refused connections, so a failure without an error does not
            // imply a mismatch.
            Function::Cas
                if operation.outcome == Outcome::Fail
                    && operation.error_kind.is_none()
                    && operation.observed().is_none() =>
            {
                operation.error_kind = SmallId::new(history.error_kinds.intern(UNSAID));
            }
            Function::Write if operation.outcome == Outcome::Ok => {
                let observed = operation.observed().filter(|&observed| {
                    observed != ValueId::NULL && observed != operation.argument
                });
                let is_done = |text: &str| {
                    text == "\"\""
                        || answers::is_acknowledgement(text)
                        || wrapped::is_around(&history.value(operation.argument), text)
                };
                match observed.map(|observed| history.value(observed)) {
                    Some(text) if !is_done(&text) => {
                        answers::doubt(
                            history,
                            place,
                            &mut operation,
                            "the result differs from the value being written",
                        );
                    }
                    _ => operation.observed = operation.argument,
                }
            }
            _ => {}
        }
        history.operations[place] = operation;
    }
    Ok(())
}

fn at_line(line: u64, kind: ReadErrorKind) -> ReadError {
    ReadError { line, column: None, operation: None, kind }
}

//! What the values, keys and times of somebody else's history mean, where the file does not say it.
//!
//! A file that Squall recorded says everything in its header. Another one may have pairs as values that are
//! tuples `[key value]` or just pairs, and lines in another order than its times. The user can say
//! which it is. Where the user does not, there is one [`Interpretation`] for each possibility, and
//! the judge answers only what holds in all of them.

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

/// One way to understand a file.
#[derive(Debug, Clone)]
pub struct Interpretation {
    /// The history, understood so.
    pub history: History,
    /// What a user types to have it understood so, only what is in question: `--independent yes`.
    pub flags: Vec<&'static str>,
}

/// Every way to understand a file; the likeliest first.
#[derive(Debug, Clone)]
pub struct Interpretations {
    /// The likeliest.
    pub main: Interpretation,
    /// The others. None where the file or the user leaves nothing open.
    pub others: Vec<Interpretation>,
    /// Whether somebody said what registers hold before any write.
    pub initial_is_known: bool,
    /// What a read of null says where registers begin with another value.
    pub nulls: Nulls,
    /// What the user says about the names in the file.
    pub(crate) fields: FieldNames,
    /// Operations that may have failed.
    pub(crate) doubted: Vec<MayHaveFailed>,
    /// Whether the file lacks the begins or the ends of operations, which order them in real time.
    pub(crate) lacks_real_time: bool,
    /// Whether the user has said how values are compared, or what they are at first.
    pub(crate) are_values_given: bool,
    /// Fields of operations whose meaning is unknown.
    pub(crate) ignored_fields: Vec<String>,
    /// The functions that the user ignores, each with the number of its operations.
    pub(crate) dropped_functions: Vec<(String, usize)>,
}

impl Interpretations {
    /// The fields of operations whose meaning is unknown, so that no verdict depends on them.
    pub fn ignored_fields(&self) -> &[String] {
        &self.ignored_fields
    }

    /// What of the file is not checked, one sentence each.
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

/// What a file was read as, and what the user says about it.
#[derive(Clone, Copy)]
pub(super) struct Given<'a> {
    pub(super) format: Format,
    pub(super) options: &'a ReadOptions,
    pub(super) order: Option<Order>,
    pub(super) open: &'a Open,
    /// Where normalisation leaves its first question.
    pub(super) question: &'a RefCell<Option<Question>>,
}

/// One answer to each question.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Choice {
    tuples: bool,
    order: Option<Order>,
}

/// Understands a history in every way that is possible, or in the likeliest alone. Also: what was
/// guessed, one note each.
///
/// # Errors
/// With the line, if the history cannot be understood as the user says.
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
        // One that cannot be is no possibility.
        if let Ok(read) = understood(raw.clone(), given, choice, all, &mut Vec::new()) {
            reads.push((read, flags(choice)));
        }
    }
    match understood(raw, given, first, all, &mut notes) {
        Ok(read) => reads.insert(0, (read, flags(first))),
        // The likeliest one cannot be, and another one can.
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
    // Our own histories spell a value in one way.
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
    // What is refused as it is spelled makes sense in the other spelling alone.
    let exact = (asked.is_none() && finish(&mut history).is_ok()).then_some(history);
    Ok(Read { exact, alike: Some(other.history), is_alike: other.is_likelier })
}

/// An option that names fields of the file. There are a few short ones a file, which live as long as
/// the program.
fn lasting(option: String) -> &'static str {
    Box::leak(option.into_boxed_str())
}

/// Only a transaction says without a name what it does.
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

/// What a read is invoked with says nothing, a compare-and-set has two values, and what a write was
/// acknowledged with is its value or nothing.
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
            // Clients fail for refused connections too: without a word it says nothing of the
            // register.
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

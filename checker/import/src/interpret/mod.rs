//! Interprets the values, keys and times of an external history where the file is ambiguous.
//!
//! A file that Squall recorded declares everything in its header. In other files, a pair may be a
//! `[key value]` tuple or a plain value, and the line order may differ from the time order. The
//! user can resolve such ambiguities with options. Otherwise there is one [`Interpretation`] per
//! possibility, and the checker reports only what holds in all of them.

mod ambiguous_fields;
mod encodings;
mod feed_values;
mod initial;
mod joined_sets;
mod keys;
mod layers;
mod missing_times;
mod order;
mod ranking;
mod results;
mod stored_records;
mod ties;
mod transactions;
mod unwritten;
mod wrapped;

use std::cell::RefCell;

use squall_history::History;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::line::UNNAMED;
use squall_history::micro_operations;
use squall_history::operation::{OpFunction, Operation, Outcome, SmallNameId, UNSPECIFIED_ERROR};
use squall_history::values::ValueId;
use squall_history::vocabulary::FieldMeaning;

pub(super) use self::ambiguous_fields::interpret_history;
pub use self::encodings::ValueEquality;
pub use self::encodings::describe_encoding_mismatch;
pub use self::initial::{NullReadSemantics, with_initial_count, with_initial_value};
use self::keys::KeyTupleLikelihood;
pub(super) use self::missing_times::add_sequential_interpretations;
pub use self::order::EventOrder;
use self::ranking::ExactAndLooseHistories;
pub(super) use self::results::is_acknowledgement;
pub use self::results::use_add_results_as_elements;
pub use self::results::{SetElementOrigin, infer_element_origin};
pub(super) use self::ties::interpret_ties;
pub use self::unwritten::{UnwrittenValue, with_initial_writes};
use super::normalize::{self, AlternativeFieldMappings, NormalizeOptions};
use super::omissions::InputOmissions;
use super::records::looks_like_failure;
use super::text::ImportAmbiguities;
use super::{FieldMapping, HistoryFormat, IndependentKeyMode, ReadOptions};

/// One possible interpretation of an ambiguous history file.
#[derive(Debug, Clone)]
pub struct Interpretation {
    /// The history under this interpretation.
    pub history: History,
    /// The options that select this interpretation over the others, such as `--independent yes`.
    pub flags: Vec<&'static str>,
    /// How this reading differs from the main one, if `flags` do not say that.
    pub question: Option<ReadingQuestion>,
}

/// A question about a file that two of its readings answer differently.
#[derive(Debug, Clone)]
pub struct ReadingQuestion {
    /// Says what is unclear.
    pub reason: String,
    /// The option in backticks, or else the description, that selects the other reading.
    pub answer: String,
    /// The same for the main reading.
    pub main_answer: String,
    /// The whole value of `--fields` for the main reading, if that is clearly the likelier one.
    pub likely_fields: Option<String>,
    /// The verdicts that the other reading can put in doubt.
    pub relevance: Relevance,
}

/// The verdicts of a file's main reading that another reading can put in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relevance {
    /// Any verdict.
    Always,
    /// The reading has more evidence, so it can only reveal a violation.
    IfValid,
    /// The reading can only explain a violation.
    IfInvalid,
    /// None: the reading is a hint for a file that gets no verdict.
    IfUndecided,
}

/// All possible interpretations of a history file.
#[derive(Debug, Clone)]
pub struct HistoryInterpretations {
    /// The most likely interpretation.
    pub main: Interpretation,
    /// The less likely interpretations. Empty if nothing is ambiguous.
    pub others: Vec<Interpretation>,
    /// Whether the user, the header or the format specifies the initial value of registers.
    pub initial_is_known: bool,
    /// The meaning of a read of null when registers have a non-null initial value.
    pub nulls: NullReadSemantics,
    /// The user's `--fields` mapping.
    pub fields: FieldMapping,
    /// Whether the user passed `--values` or `--init`.
    pub has_value_options: bool,
    /// What the file contains beyond these histories.
    pub omissions: InputOmissions,
}

impl HistoryInterpretations {
    /// Returns the functions of operations that no built-in model knows.
    pub(crate) fn unknown_functions(&self) -> Vec<&str> {
        let history = &self.main.history;
        let mut names = Vec::from_iter(history.functions.iter());
        names.retain(|name| {
            !crate::is_known_function(name)
                && history.operations.iter().any(|it| history.function(it) == *name)
        });
        names
    }

    /// Returns all readings, the likeliest first.
    pub fn readings(&self) -> impl Iterator<Item = &Interpretation> + Clone {
        std::iter::once(&self.main).chain(&self.others)
    }

    /// Returns the fields that Squall did not interpret.
    pub fn ignored_fields(&self) -> &[String] {
        &self.omissions.ignored_fields
    }
}

/// The detected format and the user's options, which guide the interpretation of a file.
#[derive(Clone, Copy)]
pub(super) struct InterpretContext<'a> {
    pub(super) format: HistoryFormat,
    pub(super) options: &'a ReadOptions,
    pub(super) order: Option<EventOrder>,
    pub(super) ambiguities: &'a ImportAmbiguities,
    /// The first field of the file that turned out to have two possible meanings. It is filled in
    /// during interpretation, so that the caller can try again with each meaning.
    pub(super) ambiguous_field: &'a RefCell<Option<AlternativeFieldMappings>>,
}

/// The assumptions behind one interpretation of a history file: whether its values are
/// `[key value]` tuples, and how its events are ordered.
#[derive(Clone, Copy, PartialEq, Eq)]
struct InterpretationAssumptions {
    values_are_tuples: bool,
    order: Option<EventOrder>,
}

/// Returns the possible interpretations of an ambiguous history file, and a note on each assumption
/// made. If `include_alternatives` is false, returns only the most likely interpretation.
///
/// # Errors
/// If the history does not fit the user's options. The error gives the line.
fn enumerate_interpretations(
    mut raw: History,
    context: InterpretContext<'_>,
    include_alternatives: bool,
) -> Result<(HistoryInterpretations, Vec<String>), HistoryReadError> {
    let initial_is_known = context.options.initial.is_some()
        || raw.is_recorded_by_squall()
        || context.format == HistoryFormat::PorcupineKv;
    let with_main = |main| HistoryInterpretations {
        main,
        others: Vec::new(),
        initial_is_known,
        nulls: initial::null_read_semantics(context.format),
        fields: context.options.fields.clone(),
        has_value_options: context.options.values.is_some() || context.options.initial.is_some(),
        omissions: InputOmissions::default(),
    };
    let alone = |history| with_main(Interpretation { history, flags: Vec::new(), question: None });
    let has_options = context.options.independent != IndependentKeyMode::Auto
        || context.options.initial.is_some()
        || context.order.is_some();
    let is_final = raw.is_recorded_by_squall() && !has_options;
    if !is_final || raw.has_sql_transactions() {
        encodings::normalize_whole_floats(&mut raw);
    }
    if is_final {
        require_function_names(&raw)?;
        return Ok((alone(raw), Vec::new()));
    }
    if !context.options.fields.keeps_operations_verbatim() {
        normalize::functions::rename_get_put_to_read_write(&mut raw);
    }
    let mut notes = Vec::new();
    let tuples = match context.options.independent {
        IndependentKeyMode::Yes => vec![true],
        IndependentKeyMode::No => vec![false],
        IndependentKeyMode::Auto if raw.has_sql_transactions() => vec![false],
        IndependentKeyMode::Auto => {
            let guess = KeyTupleLikelihood::from_history(&raw);
            let is_txn = |operation: &Operation| {
                micro_operations::parse_known_micro_ops(&raw.value(operation.argument)).is_some()
            };
            if raw.keys.is_empty() && !raw.operations.first().is_some_and(is_txn) {
                notes.extend(guess.assumption_note(context.format));
            }
            guess.tuple_settings_to_try().to_vec()
        }
    };
    let orders = order::candidate_orders(&raw, context.order)?;
    let choices = || {
        tuples.iter().flat_map(|&tuples| {
            orders
                .iter()
                .map(move |&order| InterpretationAssumptions { values_are_tuples: tuples, order })
        })
    };
    let (Some(&first_tuples), Some(&first_order)) = (tuples.first(), orders.first()) else {
        return Ok((alone(raw), notes));
    };
    let first = InterpretationAssumptions { values_are_tuples: first_tuples, order: first_order };
    let flags = |choice: InterpretationAssumptions| {
        let tuples = (tuples.len() > 1).then_some(if choice.values_are_tuples {
            "--independent yes"
        } else {
            "--independent no"
        });
        let order = choice.order.filter(|_| orders.len() > 1).map(EventOrder::flag);
        tuples.into_iter().chain(order).collect()
    };
    let mut candidates = Vec::new();
    for choice in choices().filter(|&choice| include_alternatives && choice != first) {
        // Skip an interpretation that is inconsistent with the file.
        if let Ok(variants) = interpret_with_assumptions(
            raw.clone(),
            context,
            choice,
            include_alternatives,
            &mut Vec::new(),
        ) {
            candidates.push((variants, flags(choice)));
        }
    }
    match interpret_with_assumptions(raw, context, first, include_alternatives, &mut notes) {
        Ok(variants) => candidates.insert(0, (variants, flags(first))),
        // The most likely interpretation is inconsistent, but another one is not.
        Err(_) if !candidates.is_empty() => {}
        Err(error) => return Err(error),
    }
    let mut ranked = ranking::rank_interpretations(candidates);
    let main = ranked.remove(0);
    Ok((HistoryInterpretations { others: ranked, ..with_main(main) }, notes))
}

fn interpret_with_assumptions(
    mut history: History,
    context: InterpretContext<'_>,
    assumptions: InterpretationAssumptions,
    include_alternatives: bool,
    notes: &mut Vec<String>,
) -> Result<ExactAndLooseHistories, HistoryReadError> {
    if assumptions.values_are_tuples {
        keys::split_tuples(&mut history, context.format)?;
    }
    if !history.feeds.openings.is_empty()
        && matches!(context.format, HistoryFormat::Edn | HistoryFormat::PorcupineKv)
    {
        super::keys::unquote_all(&mut history);
    }
    if context.options.fields.keeps_operations_verbatim() || history.has_sql_transactions() {
        require_function_names(&history)?;
        assumptions.order.into_iter().for_each(|order| order::apply_order(&mut history, order));
        return Ok(ExactAndLooseHistories::exact_only(history));
    }
    if keys::strip_etcd_versions(&mut history) {
        notes.push(
            "assuming that values are `[version value]` pairs; the versions are not checked".into(),
        );
    }
    notes.extend(joined_sets::split_joined_sets(&mut history));
    transactions::recognise_transfers(&mut history, context.options.fields.model());
    let (format, ambiguities, question) =
        (context.format, context.ambiguities, context.ambiguous_field);
    normalize::normalize_history(
        &mut history,
        NormalizeOptions {
            mapping: &context.options.fields,
            format,
            ambiguities,
            first_ambiguity: question,
        },
    )?;
    if history.annotations().is_none_or(|it| it.multi_key_field.is_none()) {
        transactions::recognise_transactions(&mut history);
    }
    stored_records::replace_writes_with_stored_records(&mut history);
    let only_acknowledges = context.options.fields.name_with_meaning(FieldMeaning::Ack).is_some();
    let hint = format!(
        "if results only acknowledge writes, type `{}`",
        context.options.fields.to_fields_option(["ack=result".into()])
    );
    let doubt_hint = (!only_acknowledges).then_some(hint.as_str());
    transactions::copy_written_values_from_invocations(&mut history, doubt_hint);
    require_function_names(&history)?;
    normalize_register_values(&mut history, doubt_hint)?;
    results::interpret_results(&mut history);
    // Histories that Squall recorded encode each value in only one way.
    let requested = if include_alternatives && !history.is_recorded_by_squall() {
        context.options.values
    } else {
        Some(ValueEquality::Exact)
    };
    let other = match requested {
        Some(ValueEquality::Exact) => None,
        _ => encodings::normalize_encodings(&history),
    };
    let finish = |history: &mut History| {
        let note = initial::apply_initial_register_value(history, context)?;
        if let Some(order) = assumptions.order {
            order::apply_order(history, order);
        }
        Ok(note)
    };
    let Some(mut other) = other else {
        notes.extend(finish(&mut history)?);
        return Ok(ExactAndLooseHistories::exact_only(history));
    };
    for (recorded, compared) in history.operations.iter().zip(other.history.operations.clone()) {
        if *recorded != compared {
            other.history.annotations_mut().save_original_argument_and_result(recorded);
        }
    }
    notes.extend(finish(&mut other.history)?);
    notes.push(other.note);
    // If the exact encoding is rejected, only the normalised one remains.
    let exact = (requested.is_none() && finish(&mut history).is_ok()).then_some(history);
    Ok(ExactAndLooseHistories {
        exact,
        alike: Some(other.history),
        prefers_alike: other.is_preferred,
    })
}

/// Leaks an option string to make it `'static`. A file needs only a few short ones.
pub(super) fn leak_option_string(option: String) -> &'static str {
    Box::leak(option.into_boxed_str())
}

/// Checks that every operation names its function, such as `read`. Only transactions may omit it in
/// the file.
fn require_function_names(history: &History) -> Result<(), HistoryReadError> {
    let Some(unnamed) = history.functions.find(UNNAMED) else {
        return Ok(());
    };
    let is_unnamed = |operation: &&Operation| {
        matches!(
            operation.f, OpFunction::Other(name) if name.index() == unnamed
        )
    };
    match history.operations.iter().find(is_unnamed) {
        Some(operation) => {
            let message = "missing field `f`, which gives the operation's function, such as `read` or \
                 `write`";
            Err(error_at_line(operation.invoke_line(), ReadErrorKind::Operation(message.into())))
        }
        None => Ok(()),
    }
}

/// Normalises register operations: clears the argument of each read, and checks that each `cas` has
/// an `[expected new]` pair. A write is marked as ambiguous if its result is neither the written
/// value nor an acknowledgement. `doubt_hint` is `None` if the user says that results only acknowledge.
fn normalize_register_values(
    history: &mut History,
    doubt_hint: Option<&str>,
) -> Result<(), HistoryReadError> {
    for index in 0..history.operations.len() {
        let mut operation = history.operations[index];
        match operation.f {
            OpFunction::Read => {
                let request = std::mem::replace(&mut operation.argument, ValueId::NULL);
                if !request.is_inline()
                    && operation.observed().is_some_and(|result| result != request)
                    && history.value(request).starts_with('{')
                    && history.value(request).contains(":null")
                {
                    let line = operation.invoke_line();
                    history.annotations_mut().first_partial_read.get_or_insert(line);
                }
            }
            OpFunction::Cas if history.values.pair(operation.argument).is_none() => {
                let message = "the value of a `cas` must be a pair, `[expected new]`";
                return Err(error_at_line(
                    operation.invoke_line(),
                    ReadErrorKind::Operation(message.into()),
                ));
            }
            // Clients also fail on refused connections, so a failure without an error does not
            // imply a mismatch.
            OpFunction::Cas
                if operation.outcome == Outcome::Fail
                    && operation.error_kind.is_none()
                    && operation.observed().is_none() =>
            {
                operation.error_kind =
                    SmallNameId::new(history.error_kinds.intern(UNSPECIFIED_ERROR));
            }
            OpFunction::Write if operation.outcome == Outcome::Ok => {
                let observed = operation.observed().filter(|&observed| {
                    observed != ValueId::NULL && observed != operation.argument
                });
                let is_refusal = |text: &str| text == "false" || looks_like_failure(text);
                let is_ack = |text: &str| {
                    matches!(text, "\"\"" | "{}")
                        || doubt_hint.is_none() && !is_refusal(text)
                        || results::is_acknowledgement(text)
                        || wrapped::equals_or_wraps(&history.value(operation.argument), text)
                };
                match observed.map(|observed| history.value(observed)) {
                    Some(text) if !is_ack(&text) => {
                        let mut why = "the result differs from the value being written".to_owned();
                        if let Some(hint) = doubt_hint
                            && !is_refusal(&text)
                        {
                            why = format!("{why}; {hint}");
                        }
                        results::mark_outcome_unknown(history, index, &mut operation, &why);
                    }
                    _ => operation.observed = operation.argument,
                }
            }
            _ => {}
        }
        history.operations[index] = operation;
    }
    Ok(())
}

fn error_at_line(line: u64, kind: ReadErrorKind) -> HistoryReadError {
    HistoryReadError { line, column: None, operation: None, kind }
}

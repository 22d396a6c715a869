//! Converts records to events. An event is an invocation, a completion, or a whole operation on one
//! line.

use super::clock::RawTimestamp;
use super::feed::{RawFeedRecord, is_change_feed_record};
use super::functions::FunctionMap;
use super::layout::FieldLayout;
use super::mapping::FieldMapping;
use super::proposal::requires_argument;
use super::question::{FieldMappingAmbiguity, quote_name};
use super::record::{RawRecord, unquote};
use super::roles::{FieldRole, normalize_name};
use super::source::error_at_line;
use super::synonyms::{EventPhase, RESULT_FUNCTIONS, is_ambiguous_status, means_no_error};
use crate::formats::normalize::functions::IGNORED_PREFIX;
use crate::formats::normalize::is_batch_read;
use crate::formats::text::ReadDiagnostics;
use crate::history::error::{HistoryReadError, ReadErrorKind};
use crate::history::event::EventType;
use crate::history::extra_fields::{ExtraFields, object_fields};
use crate::history::names::NameTable;
use crate::history::operation::Outcome;
use crate::history::pairing::NON_CLIENT_PROCESSES;
use crate::history::values::{DEPTH_MAX, ValueId, ValueTable};
use crate::history::vocabulary::{FieldMeaning, field_reports_missing_key};

/// Stands in for an index into the table of interned names when a record lacks the field.
pub(super) const NO_NAME: u32 = u32::MAX;

/// An invocation, a completion or both, parsed from one record. The `u32` fields are indices of
/// strings interned by the [`EventCollector`].
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordEvent {
    pub(super) line: u64,
    pub(super) index: Option<u64>,
    /// The event's timestamp. If the record holds both invocation and completion, this is the
    /// invocation time.
    pub(super) time: Option<RawTimestamp>,
    /// Completion time, if the record is a whole operation.
    pub(super) end: Option<RawTimestamp>,
    pub(super) phase: EventPhase,
    pub(super) process: u32,
    pub(super) id: u32,
    /// The function; [`NO_NAME`] if the record has none.
    pub(super) f: u32,
    pub(super) key: u32,
    pub(super) node: u32,
    pub(super) error: u32,
    pub(super) argument: ValueId,
    pub(super) result: ValueId,
}

/// Converts the records of a file to events and accumulates them.
pub(super) struct EventCollector<'a> {
    pub(super) layout: FieldLayout,
    pub(super) mapping: &'a FieldMapping,
    diagnostics: &'a ReadDiagnostics,
    functions: FunctionMap,
    /// Whether a missing result means that the read returned null, as an empty cell does in a
    /// table.
    empty_is_null: bool,
    pub(super) events: Vec<RecordEvent>,
    pub(super) names: NameTable,
    pub(super) values: ValueTable,
    pub(super) extra_fields: ExtraFields,
    pub(super) feed_lines: Vec<RawFeedRecord>,
    /// Multipliers that bring all time fields to the same unit, such as 1,000 for a field in
    /// milliseconds when another is in microseconds.
    time_unit_factors: Vec<(FieldRole, i128)>,
    /// The first line that is not an operation, and the number of such lines.
    pub(super) skipped: Option<(u64, u64)>,
    /// Number of the current line.
    line: u64,
}

impl<'a> EventCollector<'a> {
    pub(super) fn new(
        layout: FieldLayout,
        functions: FunctionMap,
        mapping: &'a FieldMapping,
        diagnostics: &'a ReadDiagnostics,
        empty_is_null: bool,
    ) -> EventCollector<'a> {
        let factor = |role: FieldRole| {
            let factor = layout.time_scale_factor(layout.field_name_for(role));
            (factor > 1).then_some((role, factor))
        };
        let times = [FieldRole::Time, FieldRole::Begin, FieldRole::End, FieldRole::Duration];
        EventCollector {
            time_unit_factors: times.into_iter().filter_map(factor).collect(),
            layout,
            mapping,
            diagnostics,
            functions,
            extra_fields: ExtraFields::default(),
            feed_lines: Vec::new(),
            empty_is_null,
            events: Vec::new(),
            names: NameTable::default(),
            values: ValueTable::default(),
            skipped: None,
            line: 0,
        }
    }

    /// Interprets a record and appends its event, or counts the line as skipped.
    ///
    /// # Errors
    /// Fails if the record's function, type, time or value cannot be interpreted.
    pub(super) fn add_record(
        &mut self,
        record: &RawRecord,
        line: u64,
    ) -> Result<(), HistoryReadError> {
        self.line = line;
        let record = &*record.flatten_for_mapping(self.mapping);
        if is_change_feed_record(record, self.mapping) {
            self.feed_lines.push(RawFeedRecord::new(record, line, &self.layout, self.mapping)?);
            return Ok(());
        }
        self.layout.assign_roles_to_new_fields(record, self.mapping);
        let text = |role: FieldRole| self.layout.get(record, role).filter(|value| *value != "null");
        let process = text(FieldRole::Process).map(unquote);
        let f = text(FieldRole::F).map(unquote);
        // A table row without a function is a title or a totals row.
        let is_other = self.empty_is_null
            && self.layout.is_one_line_per_operation
            && self.layout.has_role(FieldRole::F);
        if f.is_none() && (is_other || (process.is_none() && text(FieldRole::Id).is_none())) {
            let count = self.skipped.map_or(0, |(_, count)| count);
            self.skipped = Some((self.skipped.map_or(line, |(first, _)| first), count + 1));
            return Ok(());
        }
        // Nemesis events have their own function names, which are not translated.
        let is_mark = process.as_deref().is_some_and(|name| NON_CLIENT_PROCESSES.contains(&name));
        let f = match f {
            Some(f) if is_mark => Some(f),
            // Normalisation drops the operations of an ignored function.
            Some(f) if self.mapping.ignores(&f) => Some(format!("{IGNORED_PREFIX}{f}")),
            Some(f) => Some(self.canonical_function_name(f, line)?),
            None => None,
        };
        let phase = if is_mark {
            EventPhase::Completed(EventType::Info)
        } else {
            self.classify_phase(record)?
        };
        let phase = self.infer_outcome_from_response(record, f.as_deref(), phase).unwrap_or(phase);
        let (time, end) = self.event_times(record, phase, is_mark)?;
        let (argument, result) = self.intern_argument_and_result(record, f.as_deref(), phase)?;
        if !is_mark {
            self.save_unmapped_fields(record, f.as_deref(), phase);
        }
        let text = |role: FieldRole| self.layout.get(record, role).filter(|value| *value != "null");
        let index = text(FieldRole::Index).and_then(|index| unquote(index).parse().ok());
        let name = |role: FieldRole| text(role).map(unquote);
        let (id, key, node) = (name(FieldRole::Id), self.layout.key(record), name(FieldRole::Node));
        let error = text(FieldRole::Error).map(str::to_owned);
        let mut intern =
            |name: Option<String>| name.map_or(NO_NAME, |name| self.names.intern(&name) as u32);
        let step = RecordEvent {
            line,
            index,
            time,
            end,
            phase,
            process: intern(process),
            id: intern(id),
            f: intern(f),
            key: intern(key),
            node: intern(node),
            error: intern(error),
            argument,
            result,
        };
        self.events.push(step);
        Ok(())
    }

    /// Returns the time of an event, or the invocation and completion times of a whole operation.
    fn event_times(
        &self,
        record: &RawRecord,
        phase: EventPhase,
        is_mark: bool,
    ) -> Result<(Option<RawTimestamp>, Option<RawTimestamp>), HistoryReadError> {
        use FieldRole::{Begin, End, Time};
        if self.layout.is_one_line_per_operation && !is_mark {
            if phase == EventPhase::Invoked {
                let message =
                    "this line is an invocation, but the first lines have only completions";
                return Err(error_at_line(self.line, ReadErrorKind::Operation(message.into())));
            }
            return Ok((self.invocation_time(record)?, self.completion_time(record)?));
        }
        let (own, other) = if phase == EventPhase::Invoked { (Begin, End) } else { (End, Begin) };
        let roles =
            if self.mapping.has_role(own) { [own, Time, other] } else { [Time, own, other] };
        let mut times = roles.into_iter().filter_map(|it| self.parse_time(record, it).transpose());
        Ok((times.next().transpose()?, None))
    }

    /// Returns the invocation time of a whole operation.
    fn invocation_time(
        &self,
        record: &RawRecord,
    ) -> Result<Option<RawTimestamp>, HistoryReadError> {
        if self.layout.has_role(FieldRole::Begin) || !self.layout.has_role(FieldRole::Duration) {
            return self.parse_time(record, FieldRole::Begin);
        }
        let end =
            self.parse_time(record, FieldRole::End)?.or(self.parse_time(record, FieldRole::Time)?);
        let span = self.parse_time(record, FieldRole::Duration)?;
        let unit_ns = self.layout.finest_unit_ns();
        Ok(end.zip(span).and_then(|(end, span)| end.subtract_duration(span, unit_ns)))
    }

    /// Saves the record's fields that a [`RecordEvent`] cannot represent, such as unrecognised
    /// ones, in `extra_fields`.
    fn save_unmapped_fields(
        &mut self,
        record: &RawRecord,
        function: Option<&str>,
        phase: EventPhase,
    ) {
        for (name, value) in &record.fields {
            let is_kept = match self.layout.role_of(name) {
                _ if self.mapping.keeps_operations_verbatim()
                    || self.mapping.meaning_of(name).is_some() =>
                {
                    true
                }
                None => true,
                Some(FieldRole::Expected) => function != Some("cas"),
                Some(FieldRole::Key) => value.starts_with('['),
                Some(FieldRole::Outcome) => {
                    // The event type decides the outcome, and may contradict this field.
                    let is_overruled = phase == EventPhase::Completed(EventType::Ok)
                        && self.layout.has_role(FieldRole::Type)
                        && matches!(
                            function,
                            Some("cas" | "acquire" | "write" | "put" | "delete") | None
                        )
                        && (value != "0" || !is_status_code(name))
                        && self.mapping.flag_outcome(value) != Outcome::Ok;
                    value == "null"
                        || is_overruled
                        || self.means_not_found_or_mismatch(&unquote(value))
                }
                // A write's completion event keeps the value and drops the response.
                Some(FieldRole::Result)
                    if function == Some("write")
                        && !self.layout.is_one_line_per_operation
                        && value.starts_with('{') =>
                {
                    for (inner, value) in object_fields(value.as_bytes()).unwrap_or_default() {
                        if parse_status_word(value.get()).is_some() {
                            let path = format!("{name}.{}", inner.as_str().trim_start_matches(':'));
                            self.extra_fields.push(self.line, &path, value.get());
                        }
                    }
                    false
                }
                Some(_) => false,
            };
            if is_kept {
                self.extra_fields.push(self.line, name, value);
            }
        }
    }

    /// Returns whether a status or error text means "key not found" or "condition failed". Either
    /// is a definite outcome, unlike a timeout.
    fn means_not_found_or_mismatch(&self, response: &str) -> bool {
        self.mapping.response_meaning(response).is_some()
    }

    /// Returns `ok` or `fail` for a completion that looks indeterminate but whose response says
    /// "key not found" or "condition failed". Returns `None` for any other record.
    ///
    /// This applies only when the user supplies the model. If the operation stayed indeterminate,
    /// the search could omit it, so the model could never reject it.
    fn infer_outcome_from_response(
        &self,
        record: &RawRecord,
        function: Option<&str>,
        phase: EventPhase,
    ) -> Option<EventPhase> {
        if !self.mapping.keeps_operations_verbatim()
            || phase != EventPhase::Completed(EventType::Info)
        {
            return None;
        }
        let word = |role: FieldRole| self.layout.get(record, role).map(unquote);
        let is_info = |word: &String| {
            self.mapping.event_phase_of(word).or_else(|| EventPhase::from_synonym(word))
                == Some(phase)
                && !self.means_not_found_or_mismatch(word)
        };
        let answers =
            [FieldRole::Type, FieldRole::Outcome, FieldRole::Error].into_iter().filter_map(word);
        let mut answers = answers.filter(|word| self.mapping.event_phase_of(word).is_none());
        let term = answers.find_map(|it| self.mapping.response_meaning(&it))?;
        let is_read = term == FieldMeaning::Absent
            && function.is_some_and(|function| RESULT_FUNCTIONS.contains(&function));
        let kind = if is_read { EventType::Ok } else { EventType::Fail };
        // An explicit `info` type in the file takes precedence over the response.
        word(FieldRole::Type).filter(is_info).is_none().then_some(EventPhase::Completed(kind))
    }

    fn canonical_function_name(
        &mut self,
        name: String,
        line: u64,
    ) -> Result<String, HistoryReadError> {
        if let Some(known) = self.functions.get(&name) {
            return Ok(known.to_owned());
        }
        let more = FunctionMap::resolve(std::iter::once(name.clone()), self.mapping, |_| false)
            .map_err(|question| question.into_error(Some(line), self.mapping))?;
        self.functions.extend(more);
        Ok(self.functions.get(&name).map_or(name, str::to_owned))
    }

    /// Determines whether a record is an invocation or a completion, and a completion's outcome.
    /// Uses the type, outcome and error fields.
    fn classify_phase(&self, record: &RawRecord) -> Result<EventPhase, HistoryReadError> {
        let phase_from = |role: FieldRole| -> Result<Option<EventPhase>, HistoryReadError> {
            let Some(value) = self.layout.get(record, role).filter(|value| *value != "null") else {
                return Ok(None);
            };
            let word = unquote(value);
            let mapped = self.mapping.event_phase_of(&word);
            if mapped.is_none()
                && let Some(phase) = EventPhase::from_option_name(&word)
            {
                return Ok(Some(phase));
            }
            if mapped.is_none() && is_ambiguous_status(&word) {
                self.diagnostics.update_ambiguities(|ambiguities| {
                    ambiguities.ambiguous_status = Some(word.clone())
                });
                self.diagnostics.add_note(format!(
                    "`{word}` in {} was treated as an unknown outcome; if it means that the \
                     operation definitely failed, type `{}`",
                    quote_name(self.layout.field_name_for(role)),
                    self.mapping.to_fields_option([format!("fail={word}")])
                ));
            }
            mapped.or_else(|| EventPhase::from_synonym(&word)).map(Some).ok_or_else(|| {
                let field = self.layout.field_name_for(role);
                let words = std::slice::from_ref(&word);
                let mut question =
                    FieldMappingAmbiguity::for_statuses(field, words, &[], self.mapping);
                if role == FieldRole::Type {
                    question
                        .answers
                        .insert(0, ("an invocation".into(), vec![format!("invoke={word}")]));
                    let ignored =
                        ("a field that should be ignored".into(), vec![format!("ignore={field}")]);
                    question.answers.extend(self.layout.has_constant_type.then_some(ignored));
                }
                question.into_error(Some(self.line), self.mapping)
            })
        };
        let phase = phase_from(FieldRole::Type)?;
        // Where every line has the type `ok`, the other fields tell which operations failed.
        let is_label =
            self.layout.has_constant_type && phase == Some(EventPhase::Completed(EventType::Ok));
        if !is_label && matches!(phase, Some(EventPhase::Invoked | EventPhase::Completed(_))) {
            return Ok(phase.unwrap_or(EventPhase::Invoked));
        }
        let error = || {
            let error = self.layout.get(record, FieldRole::Error).map(unquote);
            error.filter(|error| !means_no_error(error))
        };
        Ok(match (phase_from(FieldRole::Outcome)?, error()) {
            (Some(outcome @ EventPhase::Completed(_)), _) => outcome,
            (_, Some(error)) => match self.mapping.event_phase_of(&error) {
                Some(outcome @ EventPhase::Completed(_)) => outcome,
                _ => EventPhase::Completed(EventType::Info),
            },
            _ => EventPhase::Returned,
        })
    }

    fn parse_time(
        &self,
        record: &RawRecord,
        role: FieldRole,
    ) -> Result<Option<RawTimestamp>, HistoryReadError> {
        let Some(value) = self.layout.get(record, role) else { return Ok(None) };
        match RawTimestamp::parse(value) {
            Some(RawTimestamp::Never) => Ok(None),
            Some(time) => {
                let factor = self.time_unit_factors.iter().find(|(of, _)| *of == role);
                Ok(Some(factor.map_or(time, |(_, factor)| time.scaled_by(*factor))))
            }
            None => Err(error_at_line(
                self.line,
                ReadErrorKind::Row(format!(
                    "{} is {}, which is not a timestamp; use a number, or a date like \
                     `2026-01-31T12:00:00.5Z`",
                    quote_name(self.layout.field_name_for(role)),
                    quote_name(value)
                )),
            )),
        }
    }

    /// Returns the completion time of a whole operation, or `Never` if it is missing or negative
    /// (some recorders write -1).
    fn completion_time(
        &self,
        record: &RawRecord,
    ) -> Result<Option<RawTimestamp>, HistoryReadError> {
        let role =
            if self.layout.has_role(FieldRole::End) { FieldRole::End } else { FieldRole::Time };
        if !self.layout.has_role(role) {
            return self
                .layout
                .has_role(FieldRole::Duration)
                .then(|| self.end_from_duration(record))
                .transpose();
        }
        let begin = self.parse_time(record, FieldRole::Begin)?;
        let is_below = |time: RawTimestamp| match (time, begin) {
            (RawTimestamp::Number(time), Some(RawTimestamp::Number(begin))) => {
                time < 0 && begin >= 0
            }
            _ => false,
        };
        let end = self.parse_time(record, role)?;
        Ok(Some(end.filter(|end| !is_below(*end)).unwrap_or(RawTimestamp::Never)))
    }

    fn end_from_duration(&self, record: &RawRecord) -> Result<RawTimestamp, HistoryReadError> {
        let begin = self.parse_time(record, FieldRole::Begin)?.unwrap_or(RawTimestamp::Never);
        let span = self.parse_time(record, FieldRole::Duration)?.unwrap_or(RawTimestamp::Never);
        begin.add_duration(span, self.layout.finest_unit_ns()).ok_or_else(|| {
            let what = "the unit of the start time or of the duration is unknown; add the unit to the \
                 field name, as in `took_ms`, or type `--fields duration_unit=ms`";
            error_at_line(self.line, ReadErrorKind::Row(what.into()))
        })
    }

    /// Interns and returns the argument and the result of a record.
    fn intern_argument_and_result(
        &mut self,
        record: &RawRecord,
        f: Option<&str>,
        phase: EventPhase,
    ) -> Result<(ValueId, ValueId), HistoryReadError> {
        let get = |role: FieldRole| self.layout.get(record, role);
        let too_deep =
            |_| error_at_line(self.line, ReadErrorKind::ValueTooDeep { limit: DEPTH_MAX });
        // The field that the user named as the result may also hold the argument.
        let is_shared = self.mapping.has_role(FieldRole::Result)
            && !self.layout.has_role(FieldRole::Argument)
            && !self.layout.has_role(FieldRole::Value);
        let is_argument = is_shared
            && get(FieldRole::New).is_none()
            && (phase == EventPhase::Invoked
                || self.layout.is_one_line_per_operation && f.is_some_and(requires_argument));
        let (value, result) = match is_argument {
            true => (get(FieldRole::Result), None),
            false => (get(FieldRole::Value), get(FieldRole::Result)),
        };
        let is_write = matches!(f, Some("write" | "put"));
        let argument = get(FieldRole::Argument)
            .or(get(FieldRole::New).filter(|_| is_write && value.is_none()));
        let pair = get(FieldRole::Expected).zip(get(FieldRole::New).or(argument).or(value));
        let pair = pair.filter(|_| f == Some("cas")).map(|(old, new)| format!("[{old},{new}]"));
        let returns_value = f.is_some_and(|f| RESULT_FUNCTIONS.contains(&f) || is_batch_read(f));
        let is_txn = f == Some("txn") || f.is_none();
        // A completion without a result field holds its result in its value.
        let is_whole = self.layout.is_one_line_per_operation
            && (!self.layout.has_role(FieldRole::Type) || self.layout.has_role(FieldRole::Result));
        let (invoked, returned) = match phase {
            EventPhase::Invoked => (pair.as_deref().or(argument).or(value), None),
            // A write's result field is not the written value; `false` there means that it was
            // refused.
            _ if f == Some("write") && is_whole => (argument.or(value), result),
            _ if f == Some("write") => {
                let may_refuse = |it: &&str| {
                    it.contains("false")
                        || phase == EventPhase::Completed(EventType::Ok)
                            && parse_status_word(it).is_some_and(|it| it != EventType::Ok)
                        || self.means_not_found_or_mismatch(&unquote(it))
                };
                (argument.or(value), result.filter(may_refuse).or(value))
            }
            _ if pair.is_some() => (pair.as_deref(), result),
            _ if is_whole && !returns_value => (argument.or(value), result),
            _ if is_txn => (argument.or(value), result.or(value)),
            _ if returns_value && result.is_none() => (argument, value),
            _ => (argument.or(value), result.or(value)),
        };
        let is_absent = || {
            let mut answers = [FieldRole::Outcome, FieldRole::Error].into_iter().filter_map(get);
            answers.any(|answer| self.means_not_found_or_mismatch(&unquote(answer)))
                || record.fields.iter().any(|(name, value)| {
                    field_reports_missing_key(name, value)
                        || self.mapping.meaning_of(name) == Some(FieldMeaning::Found)
                })
        };
        // A user-supplied model finds the values among the extra fields, so none is required here.
        let is_verbatim = self.mapping.keeps_operations_verbatim();
        // The user's result field may be left out when it is empty, as with Go's `omitempty`.
        let is_omitted = || {
            let is_found = |(name, value): &(String, String)| {
                value == "true" && FieldMeaning::from_field(name) == Some(FieldMeaning::Found)
            };
            self.mapping.has_role(FieldRole::Result) && !record.fields.iter().any(is_found)
        };
        let returned = returned.or_else(|| {
            let needs_none = is_verbatim || self.empty_is_null || is_absent() || is_omitted();
            let may_return = returns_value || f.is_none() && (is_verbatim || is_omitted());
            (may_return && phase != EventPhase::Invoked && needs_none).then_some("null")
        });
        let invoked = invoked.or(is_verbatim.then_some("null"));
        let mut intern = |json: Option<&str>| match json {
            Some(json) => self.values.intern(json).map_err(too_deep),
            None => Ok(ValueId::NONE),
        };
        Ok((intern(invoked)?, intern(returned)?))
    }
}

/// Parses a JSON string such as `"ok"` or `"timeout"`. A number may be a revision, so it is no status.
fn parse_status_word(json: &str) -> Option<EventType> {
    (json.starts_with('"') && json.contains(char::is_alphabetic)).then_some(())?;
    match EventPhase::from_synonym(&unquote(json))? {
        EventPhase::Completed(kind) => Some(kind),
        _ => None,
    }
}

/// Returns whether 0 in this outcome field means success, as it does not in a flag.
fn is_status_code(field_name: &str) -> bool {
    ["code", "status", "outcome"].iter().any(|it| normalize_name(field_name).ends_with(it))
}

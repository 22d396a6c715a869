//! Converts records to events. An event is an invocation, a completion, or a whole operation on one
//! line.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::event::EventType;
use squall_history::extra_fields::{ExtraFields, object_fields};
use squall_history::names::NameTable;
use squall_history::operation::Outcome;
use squall_history::pairing::NON_CLIENT_PROCESSES;
use squall_history::values::{DEPTH_MAX, ValueId, ValueTable};
use squall_history::vocabulary::{FieldMeaning, field_reports_missing_key};

use super::clock::PackedTimestamp;
use super::feed::{RawFeedRecord, is_change_feed_record};
use super::functions::FunctionMap;
use super::key_spellings::KeySpellings;
use super::layout::{FieldLayout, RoleValues};
use super::mapping::FieldMapping;
use super::outcomes::StatusMeaning;
use super::record::{RawRecord, is_list_of_lists, plain_text, unquote, unwrap_nullable};
use super::result_words::looks_like_failure;
use super::roles::{FieldRole, normalize_name};
use super::source::error_at_line;
use super::synonyms::requires_argument;
use super::synonyms::{EventPhase, RESULT_FUNCTIONS};
use crate::normalize::functions::IGNORED_PREFIX;
use crate::normalize::is_batch_read;
use crate::text::{ReadDiagnostics, SkippedLineKind};
use crate::unread_rows::UnreadRow;

/// Stands in for an index into the table of interned names when a record lacks the field.
pub(super) const NO_NAME: u32 = u32::MAX;

pub(super) const NO_INDEX: u64 = u64::MAX;

/// An invocation, a completion or both, parsed from one record. The `u32` fields are indices of
/// strings interned by the [`EventCollector`].
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordEvent {
    pub(super) line: u64,
    /// [`NO_INDEX`] if the record has none.
    pub(super) index: u64,
    /// The event's timestamp. If the record holds both invocation and completion, this is the
    /// invocation time.
    pub(super) time: PackedTimestamp,
    /// Completion time, if the record is a whole operation.
    pub(super) end: PackedTimestamp,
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

/// A function, by Squall's name for it.
pub(super) struct RecordFunction {
    pub(super) name: String,
    id: u32,
    pub(super) returns_value: bool,
}

/// Converts the records of a file to events and accumulates them.
pub(super) struct EventCollector<'a> {
    pub(super) layout: FieldLayout,
    pub(super) mapping: &'a FieldMapping,
    pub(super) diagnostics: &'a ReadDiagnostics,
    functions: FunctionMap,
    /// The meanings of the function names and statuses so far, by their JSON text.
    known_functions: FxHashMap<Box<str>, Arc<RecordFunction>>,
    pub(super) known_statuses: FxHashMap<Box<str>, StatusMeaning>,
    /// Whether a missing result means that the read returned null, as an empty cell does in a
    /// table.
    empty_is_null: bool,
    pub(super) events: Vec<RecordEvent>,
    pub(super) names: NameTable,
    pub(super) values: ValueTable,
    pub(super) extra_fields: ExtraFields,
    pub(super) feed_lines: Vec<RawFeedRecord>,
    pub(super) key_spellings: KeySpellings,
    /// The statuses and functions of the file that `--fields` names.
    pub(super) matched_words: Vec<String>,
    /// Multipliers that bring all time fields to the same unit, such as 1,000 for a field in
    /// milliseconds when another is in microseconds.
    pub(super) time_unit_factors: Vec<(FieldRole, i128)>,
    /// Number of the current line.
    pub(super) line: u64,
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
            key_spellings: KeySpellings::default(),
            matched_words: Vec::new(),
            empty_is_null,
            events: Vec::new(),
            names: NameTable::default(),
            values: ValueTable::default(),
            known_functions: FxHashMap::default(),
            known_statuses: FxHashMap::default(),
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
        let mut values = self.layout.values_by_role(record);
        if self.is_no_operation(&values)
            || self.empty_is_null && self.layout.is_row_of_totals(record)
        {
            self.diagnostics.skip_line(line, SkippedLineKind::PossibleOperation);
            self.diagnostics.keep_unread_row(self.to_unread_row(record, &values));
            return Ok(());
        }
        let process = values.non_null(FieldRole::Process).map(plain_text);
        let is_mark = process.as_deref().is_some_and(|name| NON_CLIENT_PROCESSES.contains(&name));
        let function = values
            .non_null(FieldRole::F)
            .map(|it| self.look_up_function(it, is_mark))
            .transpose()?;
        let function = function.as_deref();
        let f = function.map(|it| it.name.as_str());
        let phase = if is_mark {
            EventPhase::Completed(EventType::Info)
        } else {
            self.classify_phase(&values)?
        };
        let phase = self.apply_declared_result(&mut values, function, phase);
        let values = &values;
        let phase = self.infer_outcome_from_response(values, f, phase).unwrap_or(phase);
        let (mut time, end) = self.event_times(values, phase, is_mark)?;
        // A skipped log line has no duration, which must not cost the others their real-time order.
        if time.is_none()
            && self.layout.has_role(FieldRole::Duration)
            && f.is_some_and(|it| it.starts_with(IGNORED_PREFIX))
        {
            time = end;
        }
        let (argument, result) =
            self.intern_argument_and_result(record, values, function, phase)?;
        if !is_mark && self.may_have_unmapped_fields(values) {
            self.save_unmapped_fields(record, f, phase);
        }
        let name = |role: FieldRole| values.non_null(role).map(plain_text);
        let is_composite = self.layout.names(FieldRole::Key).nth(1).is_some();
        let respelled = match values.non_null(FieldRole::Key) {
            Some(json) if !is_composite => self.key_spellings.name(json, self.mapping.key_equality),
            _ => None,
        };
        let key = respelled.or_else(|| self.layout.key(record, values));
        let mut intern =
            |name: Option<&str>| name.map_or(NO_NAME, |name| self.names.intern(name) as u32);
        self.events.push(RecordEvent {
            line,
            index: name(FieldRole::Index).and_then(|it| it.parse().ok()).unwrap_or(NO_INDEX),
            time: PackedTimestamp::new(time),
            end: PackedTimestamp::new(end),
            phase,
            process: intern(process.as_deref()),
            id: intern(name(FieldRole::Id).as_deref()),
            f: function.map_or(NO_NAME, |it| it.id),
            key: intern(key.as_deref()),
            node: intern(name(FieldRole::Node).as_deref()),
            error: intern(values.non_null(FieldRole::Error)),
            argument,
            result,
        });
        Ok(())
    }

    /// A row that lacks only its function may be a write. Of any other, only the text is known.
    fn to_unread_row(&self, record: &RawRecord, values: &RoleValues<'_>) -> UnreadRow {
        use FieldRole::{Argument, Begin, Key, Result, Time, Value};
        let value = [Value, Argument, Result].into_iter().find_map(|role| values.non_null(role));
        let is_timed = values.non_null(Begin).or(values.non_null(Time)).is_some();
        let text = match value {
            Some(value) if is_timed => {
                format!("write {} {value}", values.non_null(Key).unwrap_or_default())
            }
            _ => Vec::from_iter(record.fields.iter().map(|(_, json)| json.as_str())).join(" "),
        };
        UnreadRow { is_echo_possible: value.is_none(), ..UnreadRow::from_text(self.line, &text) }
    }

    /// Only a completion or a transaction can do without a function.
    fn is_no_operation(&self, values: &RoleValues<'_>) -> bool {
        let lacks = |role| values.non_null(role).is_none();
        let is_txn = || values.get(FieldRole::Value).is_some_and(is_list_of_lists);
        // Such a row of a table is a title or has totals.
        let needs_function = || {
            self.empty_is_null
                && self.layout.is_one_line_per_operation
                && self.layout.has_role(FieldRole::F)
        };
        lacks(FieldRole::F)
            && (needs_function() || lacks(FieldRole::Process) && lacks(FieldRole::Id) && !is_txn())
    }

    fn look_up_function(
        &mut self,
        json: &str,
        is_mark: bool,
    ) -> Result<Arc<RecordFunction>, HistoryReadError> {
        if !is_mark && let Some(known) = self.known_functions.get(json) {
            return Ok(Arc::clone(known));
        }
        self.note_mapped_word(&unquote(json));
        let name = match unquote(json) {
            // Nemesis events have their own function names, which are not translated.
            name if is_mark => name,
            // Normalisation drops the operations of an ignored function.
            name if self.mapping.ignores(&name) => format!("{IGNORED_PREFIX}{name}"),
            name => self.canonical_function_name(name, self.line)?,
        };
        let returns_value = RESULT_FUNCTIONS.contains(&name.as_str()) || is_batch_read(&name);
        let function =
            Arc::new(RecordFunction { id: self.names.intern(&name) as u32, name, returns_value });
        if !is_mark {
            self.known_functions.insert(json.into(), Arc::clone(&function));
        }
        Ok(function)
    }

    /// Rules out, for most records, that [`Self::save_unmapped_fields`] has anything to do.
    fn may_have_unmapped_fields(&self, values: &RoleValues<'_>) -> bool {
        use FieldRole::{Expected, Index, Key, Outcome, Result};
        values.has_others
            || self.mapping.interprets_extra_fields()
            || [Expected, Outcome, Index].into_iter().any(|it| values.get(it).is_some())
            || [Key, Result]
                .into_iter()
                .any(|it| values.get(it).is_some_and(|json| json.starts_with(['[', '{'])))
    }

    /// Go fills the fields of a `cas` with zeros in all other operations.
    fn is_unset_expectation(&self, function: Option<&str>, json: &str) -> bool {
        self.layout.has_expectation_in_every_row
            && matches!(json, "0" | "\"\"")
            && function != Some("cas")
            && !self.mapping.keeps_operations_verbatim()
            && self.functions.canonical_names().any(|it| it == "cas")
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
                Some(FieldRole::Expected) if self.is_unset_expectation(function, value) => false,
                _ if self.mapping.keeps_operations_verbatim()
                    || self.mapping.meaning_of(name).is_some() =>
                {
                    true
                }
                None => true,
                Some(FieldRole::Expected) => {
                    function != Some("cas")
                        && (value != "null" || FieldRole::from_field_name(name).is_some())
                }
                // It orders the rows that have the same times.
                Some(FieldRole::Index) => {
                    self.layout.is_one_line_per_operation && self.layout.has_role(FieldRole::Begin)
                }
                Some(FieldRole::Key) => value.starts_with('['),
                Some(FieldRole::Outcome) => {
                    // The event type decides the outcome, and may contradict this field.
                    let is_overruled = phase == EventPhase::Completed(EventType::Ok)
                        && self.layout.has_role(FieldRole::Type)
                        && (matches!(
                            function,
                            Some("cas" | "acquire" | "write" | "put" | "delete") | None
                        ) || looks_like_failure(value))
                        && (value != "0" || !is_status_code(name))
                        && self.mapping.flag_outcome(value) != Outcome::Ok;
                    value == "null" || is_overruled || self.means_not_found_or_mismatch(value)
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

    /// Interns and returns the argument and the result of a record.
    fn intern_argument_and_result(
        &mut self,
        record: &RawRecord,
        values: &RoleValues<'_>,
        function: Option<&RecordFunction>,
        phase: EventPhase,
    ) -> Result<(ValueId, ValueId), HistoryReadError> {
        let f = function.map(|it| it.name.as_str());
        let is_verbatim = self.mapping.keeps_operations_verbatim();
        let get = |role: FieldRole| {
            let json = values.get(role)?;
            Some(if is_verbatim { json } else { unwrap_nullable(json).unwrap_or(json) })
        };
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
        let is_write = matches!(f, Some("write" | "put" | "cas"));
        let argument = get(FieldRole::Argument)
            .or(get(FieldRole::New).filter(|_| is_write && value.is_none()));
        let pair = get(FieldRole::Expected).zip(get(FieldRole::New).or(argument).or(value));
        let pair = pair.filter(|_| f == Some("cas")).map(|(old, new)| format!("[{old},{new}]"));
        let returns_value = function.is_some_and(|it| it.returns_value);
        // People put a dash into the cells that do not apply to an update.
        let is_blank = result == Some("\"-\"")
            && self.empty_is_null
            && !returns_value
            && !self.mapping.keeps_operations_verbatim();
        let is_flag = f == Some("cas")
            && self.layout.names(FieldRole::Result).any(|it| self.mapping.is_condition_flag(it));
        let result = if is_blank || is_flag { None } else { result };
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
                        || self.means_not_found_or_mismatch(it)
                };
                (argument.or(value), result.filter(may_refuse).or(value))
            }
            _ if pair.is_some() => (pair.as_deref(), result),
            _ if is_whole && !returns_value && !is_txn => (argument.or(value), result),
            _ if is_txn => (argument.or(value), result.or(value)),
            _ if returns_value && result.is_none() => (argument, value),
            _ => (argument.or(value), result.or(value)),
        };
        let is_absent = || {
            let mut answers = [FieldRole::Outcome, FieldRole::Error].into_iter().filter_map(get);
            answers.any(|answer| self.means_not_found_or_mismatch(answer))
                || record.fields.iter().any(|(name, value)| {
                    field_reports_missing_key(name, value)
                        || self.mapping.meaning_of(name) == Some(FieldMeaning::Found)
                })
        };
        // The user's result field may be left out when it is empty, as with Go's `omitempty`.
        let is_omitted = || {
            let is_found = |(name, value): &(String, String)| {
                value == "true" && FieldMeaning::from_field(name) == Some(FieldMeaning::Found)
            };
            self.mapping.has_role(FieldRole::Result) && !record.fields.iter().any(is_found)
        };
        // A user-supplied model finds the values among the extra fields, so none is required here.
        let returned = returned.or_else(|| {
            let needs_none = || is_verbatim || self.empty_is_null || is_absent() || is_omitted();
            let may_return = returns_value || f.is_none() && (is_verbatim || is_omitted());
            (may_return && phase != EventPhase::Invoked && needs_none()).then_some("null")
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

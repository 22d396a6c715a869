//! Decides whether a record is an invocation, and which outcome a completion has.

use squall_history::error::HistoryReadError;
use squall_history::event::EventType;
use squall_history::line::ParsedError;
use squall_history::vocabulary::FieldMeaning;

use super::events::{EventCollector, RecordFunction};
use super::layout::RoleValues;
use super::question::{FieldMappingAmbiguity, quote_name};
use super::record::{plain_text, unquote};
use super::result_words::{may_report_absence, option_word};
use super::roles::{FieldRole, normalize_name};
use super::synonyms::{
    EventPhase, RESULT_FUNCTIONS, http_status_class, is_ambiguous_status, means_no_error,
};

/// The meaning of a value in the type or outcome field.
#[derive(Clone, Copy)]
pub(super) struct StatusMeaning {
    phase: EventPhase,
    /// Whether it says "key not found" or "condition failed".
    is_definite_response: bool,
}

impl EventCollector<'_> {
    /// Returns whether a status or error text means "key not found" or "condition failed". Either
    /// is a definite outcome, unlike a timeout.
    pub(super) fn means_not_found_or_mismatch(&self, json: &str) -> bool {
        let known = self.known_statuses.get(json).map(|it| it.is_definite_response);
        known.unwrap_or_else(|| self.mapping.response_meaning(&plain_text(json)).is_some())
    }

    /// Returns `ok` or `fail` for a completion that looks indeterminate but whose response says
    /// "key not found" or "condition failed". Returns `None` for any other record.
    ///
    /// This applies only when the user supplies the model. If the operation stayed indeterminate,
    /// the search could omit it, so the model could never reject it.
    pub(super) fn infer_outcome_from_response(
        &self,
        values: &RoleValues<'_>,
        function: Option<&str>,
        phase: EventPhase,
    ) -> Option<EventPhase> {
        if !self.mapping.keeps_operations_verbatim()
            || phase != EventPhase::Completed(EventType::Info)
        {
            return None;
        }
        let word = |role: FieldRole| values.get(role).map(unquote);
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

    fn phase_in_field(
        &mut self,
        values: &RoleValues<'_>,
        role: FieldRole,
    ) -> Result<Option<EventPhase>, HistoryReadError> {
        let Some(json) = values.non_null(role) else { return Ok(None) };
        if let Some(known) = self.known_statuses.get(json) {
            return Ok(Some(known.phase));
        }
        self.note_mapped_word(&unquote(json));
        let phase = self.parse_status(unquote(json), role)?;
        let is_definite_response = self.means_not_found_or_mismatch(json);
        self.known_statuses.insert(json.into(), StatusMeaning { phase, is_definite_response });
        Ok(Some(phase))
    }

    fn parse_status(&self, word: String, role: FieldRole) -> Result<EventPhase, HistoryReadError> {
        // An option cannot hold a text with a comma, so it names the first word.
        let by_first_word = || self.mapping.event_phase_of(option_word(&word));
        let mapped = self.mapping.event_phase_of(&word).or_else(by_first_word);
        if mapped.is_none()
            && let Some(phase) = EventPhase::from_option_name(&word)
        {
            return Ok(phase);
        }
        if mapped.is_none() && is_ambiguous_status(&word) {
            self.diagnostics.update_ambiguities(|ambiguities| {
                ambiguities.ambiguous_status = Some(word.clone());
                // A server sends these codes before it looks at the data.
                let field = normalize_name(self.layout.field_name_for(role));
                if matches!(word.as_str(), "401" | "403" | "429") || field.ends_with("committed") {
                    ambiguities.definite_error.get_or_insert_with(|| word.clone());
                }
            });
            self.diagnostics.add_note(format!(
                "`{word}` in {} was treated as an unknown outcome; if it means that the \
                     operation definitely failed, type `{}`",
                quote_name(self.layout.field_name_for(role)),
                self.mapping.to_fields_option([format!("fail={word}")])
            ));
        }
        mapped.or_else(|| EventPhase::from_synonym(&word)).ok_or_else(|| {
            let field = self.layout.field_name_for(role);
            let mut question = FieldMappingAmbiguity::for_status(field, &word, self.mapping);
            if role == FieldRole::Type {
                question
                    .answers
                    .insert(0, ("an invocation".into(), vec![format!("invoke={word}")]));
                question.answers.push(("a success".into(), vec![format!("ok={word}")]));
                let ignored =
                    ("a field that should be ignored".into(), vec![format!("ignore={field}")]);
                question.answers.extend(self.layout.has_constant_type.then_some(ignored));
            }
            question.into_error(Some(self.line), self.mapping)
        })
    }

    /// Determines whether a record is an invocation or a completion, and a completion's outcome.
    /// Uses the type, outcome and error fields.
    pub(super) fn classify_phase(
        &mut self,
        values: &RoleValues<'_>,
    ) -> Result<EventPhase, HistoryReadError> {
        let phase = self.phase_in_field(values, FieldRole::Type)?;
        if phase != Some(EventPhase::Invoked)
            && let Some(declared) = self.declared_failure(values)
        {
            return Ok(declared);
        }
        let error = || {
            let error = values.non_null(FieldRole::Error).map(plain_text);
            error.filter(|error| !means_no_error(error))
        };
        // The user maps a word such as `op finished` to `ok`, as no option means "returned".
        let is_mapped =
            || values.get(FieldRole::Type).is_some_and(|it| EventPhase::from_synonym(it) != phase);
        let has_status_word = values
            .get(FieldRole::Outcome)
            .is_some_and(|json| json.starts_with('"') || http_status_class(json).is_some());
        // Where every line has the type `ok`, the other fields tell which operations failed.
        let is_label = phase == Some(EventPhase::Completed(EventType::Ok))
            && (self.layout.has_constant_type
                || (error().is_some() || has_status_word) && is_mapped());
        if !is_label && matches!(phase, Some(EventPhase::Invoked | EventPhase::Completed(_))) {
            return Ok(phase.unwrap_or(EventPhase::Invoked));
        }
        Ok(match (self.phase_in_field(values, FieldRole::Outcome)?, error()) {
            (Some(outcome @ EventPhase::Completed(_)), _) => outcome,
            (_, Some(error)) => match self.mapping.event_phase_of(&error) {
                Some(outcome @ EventPhase::Completed(_)) => outcome,
                _ => {
                    self.diagnostics.update_ambiguities(|it| {
                        it.first_error.get_or_insert_with(|| error.to_string());
                        if matches!(
                            normalize_name(&error).as_str(),
                            "rejected" | "refused" | "aborted"
                        ) {
                            it.definite_error.get_or_insert_with(|| error.to_string());
                        }
                        if it.absence_error.is_none() && may_report_absence(&error, self.mapping) {
                            it.absence_error = Some(error.to_string());
                        }
                    });
                    EventPhase::Completed(EventType::Info)
                }
            },
            _ => EventPhase::Returned,
        })
    }

    /// Returns the outcome that the user has given to the record's error or status, unless that is a
    /// success. It holds whatever the other fields say.
    fn declared_failure(&mut self, values: &RoleValues<'_>) -> Option<EventPhase> {
        let mapping = self.mapping;
        if mapping.types.is_empty() {
            return None;
        }
        for role in [FieldRole::Error, FieldRole::Outcome] {
            let Some(json) = values.non_null(role) else { continue };
            let text = ParsedError::parse(json).kind.unwrap_or_else(|| plain_text(json));
            let mut declared = mapping.types.iter();
            let Some((meaning, word)) =
                declared.find(|(_, word)| *word == text || word == option_word(&text))
            else {
                continue;
            };
            self.note_mapped_word(word);
            if matches!(*meaning, "fail" | "info") {
                return EventPhase::from_option_name(meaning);
            }
        }
        None
    }

    pub(super) fn note_mapped_word(&mut self, word: &str) {
        let is_new = !self.matched_words.iter().any(|it| it == word);
        if is_new && self.mapping.words().any(|(_, it)| it == word) {
            self.matched_words.push(word.to_owned());
        }
    }

    /// Applies the user's `ok`, `fail` and `info` to a word that a successful operation returned. For
    /// a read, `ok` says that the word is a value.
    pub(super) fn apply_declared_result(
        &mut self,
        values: &mut RoleValues<'_>,
        function: Option<&RecordFunction>,
        phase: EventPhase,
    ) -> EventPhase {
        let is_success =
            matches!(phase, EventPhase::Returned | EventPhase::Completed(EventType::Ok));
        if self.mapping.types.is_empty() || !is_success {
            return phase;
        }
        let returns_value = function.is_none_or(|it| it.returns_value);
        let is_in_value = returns_value || !self.layout.is_one_line_per_operation;
        let role = if values.get(FieldRole::Result).is_none() && is_in_value {
            FieldRole::Value
        } else {
            FieldRole::Result
        };
        let Some(json) = values.non_null(role) else { return phase };
        // Where the file has statuses, the user's numbers and flags are meant for those.
        let has_statuses = [FieldRole::Type, FieldRole::Outcome, FieldRole::Error]
            .into_iter()
            .any(|it| self.layout.has_role(it));
        let is_word = json.starts_with('"') && json.contains(char::is_alphabetic);
        if !is_word && (returns_value || has_statuses) {
            return phase;
        }
        let text = plain_text(json);
        let declared =
            self.mapping.types.iter().find(|it| it.1 == text || it.1 == option_word(&text));
        if let Some((_, word)) = declared {
            self.note_mapped_word(word);
        }
        match declared.and_then(|it| EventPhase::from_option_name(it.0)) {
            Some(outcome @ EventPhase::Completed(_)) => {
                if !returns_value && !self.mapping.keeps_operations_verbatim() {
                    values.remove(role);
                }
                outcome
            }
            _ => phase,
        }
    }
}

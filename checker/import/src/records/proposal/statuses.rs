//! Proposes a meaning for each unknown word in the columns of event types and outcomes.

use std::cmp::Reverse;

use squall_history::event::EventType;

use super::super::name_words::is_listed;
use super::super::result_words::{
    looks_like_absence, looks_like_failure, option_word, says_refusal, says_success,
};
use super::super::roles::FieldRole::{self, Outcome, Result, Type};
use super::super::roles::normalize_name;
use super::super::synonyms::{EventPhase, parse_flag};
use super::MappingDraft;
use super::functions::{holds_steps, is_list};
use super::table::Column;
use super::verbs::DataType;

/// The column may have one word for each of gRPC's codes.
const WORDS_MAX: usize = 17;

/// A meaning of a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) struct StatusMeaning {
    /// Its keyword in `--fields`.
    pub(in super::super) keyword: &'static str,
    pub(in super::super) description: &'static str,
}

const SUCCESS: StatusMeaning = StatusMeaning { keyword: "ok", description: "a success" };
const FAILURE: StatusMeaning =
    StatusMeaning { keyword: "fail", description: "a failure that never takes effect" };
const UNKNOWN: StatusMeaning = StatusMeaning { keyword: "info", description: "an unknown outcome" };
const ABSENCE: StatusMeaning =
    StatusMeaning { keyword: "absent", description: "a key that was not found" };
const MISMATCH: StatusMeaning =
    StatusMeaning { keyword: "mismatch", description: "a condition that did not hold" };

/// Returns the likeliest meaning of a status that is not the file's usual one. A model program
/// interprets missing keys and conditions itself.
pub(in super::super) fn likeliest_meaning(word: &str, is_verbatim: bool) -> StatusMeaning {
    let plain = normalize_name(word);
    let says = |parts: &[&str]| parts.iter().any(|it| plain.contains(it));
    if says(&["unknown", "timeout", "timedout", "maybe", "ambiguous", "lost", "noresponse"]) {
        UNKNOWN
    } else if !is_verbatim && looks_like_absence(&format!("\"{word}\"")) {
        ABSENCE
    } else if !is_verbatim && says(&["mismatch", "casfail", "condition", "notstored", "conflict"]) {
        MISMATCH
    } else if says_refusal(word) {
        FAILURE
    } else if says_success(word) {
        SUCCESS
    } else {
        UNKNOWN
    }
}

impl<'s> MappingDraft<'s> {
    pub(super) fn find_status_meanings(&mut self) {
        self.open_status_object();
        self.ignore_constant_type();
        let has_outcomes = self.column(Type).is_some_and(|column| {
            let says_outcome = |it| matches!(self.phase_of(it), Some(EventPhase::Completed(_)));
            !self.layout.has_constant_type && column.texts().any(says_outcome)
        });
        if self.invocation_flags().contains(&false) {
            self.translate_statuses(Type);
        }
        if !has_outcomes {
            self.translate_statuses(Outcome);
        }
    }

    /// Proposes a column of results or codes as that of statuses, if it answers queries with words such
    /// as `OK`.
    pub(super) fn find_statuses_among_results(&mut self) {
        // A code tells a missing key from a failure, which a flag does not.
        if let Some(flags) = self.column(Outcome) {
            if flags.holds_only_flags()
                && !self.mapping.mentions(&flags.name)
                && let Some(codes) = self.free.iter().copied().find(|it| it.holds_http_statuses())
            {
                self.roles.retain(|it| it.0 != Outcome);
                self.assign(Outcome, codes);
            }
            return;
        }
        let is_candidate = |it: &&Column| {
            let is_result = self.layout.role_of(&it.name) == Some(Result);
            (is_result || it.has_word("code state status")) && !self.mapping.mentions(&it.name)
        };
        let mut columns = self.value_columns(&[Result]).into_iter().filter(is_candidate);
        if let Some(column) = columns.find(|it| it.holds_http_statuses() || self.holds_statuses(it))
        {
            self.assign(Outcome, column);
        }
    }

    fn holds_statuses(&self, column: &Column) -> bool {
        let answers: Vec<&str> = if self.table.columns.iter().any(holds_steps) {
            column.texts().collect()
        } else {
            let queries =
                self.operations.iter().filter(|it| is_listed("read dequeue contains", it.function));
            queries.filter_map(|it| column.cell(it.last_row?)).collect()
        };
        let n_successes = answers.iter().filter(|it| says_success(it)).count();
        let are_words = column.texts().all(|it| it.contains(char::is_alphabetic) && !is_list(it));
        column.n_distinct <= WORDS_MAX
            && are_words
            && n_successes > 0
            && 3 * n_successes >= answers.len()
    }

    /// A logger may give all of its lines a type such as `Point`.
    fn ignore_constant_type(&mut self) {
        if let Some(types) = self.column(Type)
            && types.n_distinct == 1
            && types.texts().all(|it| self.phase_of(it).is_none())
            && self.has_any(&[FieldRole::F])
            && !self.mapping.mentions(&types.name)
        {
            self.assign(FieldRole::Ignore, types);
        }
    }

    /// Takes the inner field of a status such as `{"code":"OK"}`.
    fn open_status_object(&mut self) {
        let Some(outer) = self.column(Outcome) else { return };
        let is_status = |it: &&'s Column| {
            it.name != outer.name
                && it.overlaps(outer)
                && FieldRole::from_field_name(&it.name) == Some(Outcome)
        };
        if let Some(inner) = self.table.columns.iter().find(is_status) {
            self.roles.retain(|it| it.0 != Outcome);
            self.assign(Outcome, inner);
        }
    }

    /// Unless some word is known to mean success, the commonest one does.
    fn translate_statuses(&mut self, role: FieldRole) {
        let Some(column) = self.column(role) else { return };
        let mut words = column.counted_texts();
        words.sort_by_key(|it| Reverse(it.1));
        let mut has_success = words.iter().any(|it| {
            use EventPhase::{Completed, Returned};
            matches!(self.phase_of(it.0), Some(Returned | Completed(EventType::Ok)))
        });
        words.retain(|it| {
            self.phase_of(it.0).or(self.mapping.event_phase_of(option_word(it.0))).is_none()
        });
        // Other rows, such as a header, are no events.
        if role == Type {
            let rows = Vec::from_iter(self.operations.iter().filter_map(|it| it.last_row));
            words.retain(|it| rows.iter().any(|row| column.cell(*row) == Some(it.0)));
        }
        for (word, _) in words.into_iter().take(WORDS_MAX) {
            let is_flag_of_commits = column.has_word("committed applied");
            let meaning = match likeliest_meaning(word, self.mapping.keeps_operations_verbatim()) {
                _ if is_flag_of_commits && parse_flag(word) == Some(false) => FAILURE,
                UNKNOWN if !has_success && !says_failure(word) => SUCCESS,
                // Only an update of a register can have a condition.
                MISMATCH if self.data_type != Some(DataType::Register) => FAILURE,
                meaning => meaning,
            };
            has_success |= meaning == SUCCESS;
            let name = if word.contains(',') { option_word(word) } else { word };
            self.translate(name, meaning.keyword, meaning.description);
            // JavaScript rejects a promise for any error, even a timeout.
            if word == "fulfilled" {
                self.translate("rejected", UNKNOWN.keyword, UNKNOWN.description);
            }
        }
    }
}

pub(super) fn says_failure(word: &str) -> bool {
    looks_like_failure(&format!("\"{word}\""))
}

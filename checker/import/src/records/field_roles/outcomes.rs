//! Proposes a field as the report of whether operations succeeded.

use std::collections::BTreeSet;

use squall_history::event::EventType;
use squall_history::models::is_set_update;
use squall_history::operation::{OpFunction, Operation, Outcome};
use squall_history::sorting::collect_set;
use squall_history::values::ValueId;
use squall_history::vocabulary::FieldMeaning;

use super::super::columns::{FieldColumn, is_completed_read, is_conditional};
use super::super::is_read_only_function;
use super::super::mapping::FieldMapping;
use super::super::proposal::likeliest_meaning;
use super::super::record::unquote;
use super::super::result_words::{FAILURE_FLAGS, looks_like_failure, says_no_effect};
use super::super::roles::{FieldRole, normalize_name};
use super::super::synonyms::{EventPhase, parse_flag};
use super::RoleProposal;
use crate::normalize::is_set_history;
use crate::text::ImportAmbiguities;

/// gRPC has this many status codes.
const STATUS_WORDS_MAX: usize = 17;
/// Parts of the names of flags that are set on an unknown outcome, and on a success.
const UNKNOWN_FLAGS: [&str; 6] = ["timeout", "timedout", "unknown", "indeterminate", "fail", "err"];
const SUCCESS_FLAGS: [&str; 10] =
    ["commit", "appl", "effect", "succe", "ack", "confirm", "persist", "stored", "saved", "done"];

/// Words for an update that did not apply.
const REFUSAL_WORDS: [&str; 6] = ["miss", "missed", "lost", "noop", "skipped", "unchanged"];

pub(super) const WEAK_READS: &str = "a mark of weak reads, which are not checked";
const NO_EFFECT: &str = "a mark of updates that had no effect";

pub(in super::super) const CONDITION_RESULT: &str = "the result of an update's condition";

/// Parts of the names of fields that say which past state a read asked for.
const PAST_STATE_NAMES: [&str; 8] =
    ["asof", "snapshot", "atrev", "atver", "attime", "readts", "histor", "timetravel"];

/// Words with which a read asks for less than the latest value.
const WEAK_READ_WORDS: [&str; 10] = [
    "eventual",
    "stale",
    "weak",
    "relaxed",
    "local",
    "cached",
    "follower",
    "replica",
    "secondary",
    "nearest",
];

impl FieldColumn<'_> {
    /// Returns the distinct values as words, if they are few.
    fn words(&self) -> Option<BTreeSet<String>> {
        if self.count_distinct() > STATUS_WORDS_MAX {
            return None;
        }
        let words: BTreeSet<String> = collect_set(self.present().map(|(_, json)| unquote(json)));
        let is_word = |word: &String| !word.contains([',', '{', '[']);
        if words.iter().all(is_word) { Some(words) } else { None }
    }

    fn returned_a_value(&self, operation: &Operation) -> bool {
        is_completed_read(self.history, operation)
            && operation.observed().is_some_and(|it| it != ValueId::NULL)
    }

    fn is_true_on_all_reads(&self) -> bool {
        let mut reads = self.present().filter(|(it, _)| self.returned_a_value(it)).peekable();
        self.present().count() == self.values.len()
            && reads.peek().is_some()
            && reads.all(|(_, json)| json == "true")
    }

    /// Considers the field as a status, with a meaning for each of its words.
    pub(super) fn as_status(&self) -> Option<RoleProposal> {
        let mut words = self.words()?;
        words.remove("");
        let meanings = self.meanings_as_flag(&words).or_else(|| self.meanings_as_status(&words))?;
        let mut proposal = self.propose(FieldRole::Outcome);
        proposal.items.extend(meanings);
        Some(proposal)
    }

    pub(super) fn has_status_words(&self) -> bool {
        self.words().is_some_and(|words| self.meanings_as_status(&words).is_some())
    }

    fn meanings_as_flag(&self, words: &BTreeSet<String>) -> Option<Vec<String>> {
        let is_on_plain_updates = self.present().any(|(it, _)| !is_conditional(self.history, it));
        let [if_set, otherwise] = if self.name_contains(&UNKNOWN_FLAGS) {
            ["info", "ok"]
        } else if !is_on_plain_updates {
            return None;
        } else if self.name_contains(&FAILURE_FLAGS) {
            ["fail", "ok"]
        } else if self.name_contains(&["ack", "confirm"]) {
            ["ok", "info"]
        } else if self.name_contains(&SUCCESS_FLAGS) {
            ["ok", "fail"]
        } else if self.is_true_on_all_reads() {
            ["ok", "info"]
        } else {
            return None;
        };
        let mut items = Vec::new();
        for word in words {
            let is_set = parse_flag(word)?;
            // A read that returned a value has succeeded, whatever a flag about writes says.
            let is_on_reads = self
                .present()
                .any(|(it, json)| self.returned_a_value(it) && unquote(json) == *word);
            let meaning = if is_set { if_set } else { otherwise };
            if meaning != "ok"
                && is_on_reads
                && self
                    .present()
                    .all(|(it, json)| !self.returned_a_value(it) || unquote(json) == *word)
            {
                return None;
            }
            items.push(format!("{meaning}={word}"));
        }
        Some(items)
    }

    /// A word means success if it is known to, or if all reads that returned a value have it.
    fn meanings_as_status(&self, words: &BTreeSet<String>) -> Option<Vec<String>> {
        let phase = |word: &str| EventPhase::from_synonym(word);
        let is_success = |word: &&String| {
            parse_flag(word).is_none()
                && matches!(
                    phase(word),
                    Some(EventPhase::Completed(EventType::Ok) | EventPhase::Returned)
                )
        };
        let with_values = self.present().filter(|(it, _)| self.returned_a_value(it));
        let of_reads: BTreeSet<String> = collect_set(with_values.map(|(_, json)| unquote(json)));
        let has_failures = words
            .iter()
            .any(|it| parse_flag(it).is_none() && looks_like_failure(&format!("\"{it}\"")));
        let is_named =
            self.name_contains(&["status", "state", "outcome", "verdict", "disposition"]);
        let success = match words.iter().find(is_success) {
            Some(word) => word,
            None if of_reads.len() == 1 && (has_failures || is_named) && !self.is_metadata() => {
                of_reads.first()?
            }
            None => return None,
        };
        if words.len() < 2 {
            return None;
        }
        let unknown = words
            .iter()
            .filter(|word| phase(word).is_none() || *word == success && !is_success(word));
        let item = |word: &String| {
            let meaning =
                if word == success { "ok" } else { likeliest_meaning(word, false).keyword };
            format!("{meaning}={word}")
        };
        Some(unknown.map(item).collect())
    }

    /// Considers the field as an error text, or as a code that is 0 on success.
    pub(super) fn as_error(&self, file: &ImportAmbiguities) -> Option<RoleProposal> {
        let errors = self.present().filter(|(_, json)| !matches!(*json, "\"\"" | "0"));
        if file.fields_with_role("error").next().is_some()
            || self.name_contains(&["retry", "retrie"])
            || errors.clone().next().is_none()
            || errors.clone().any(|(it, _)| self.returned_a_value(it))
        {
            return None;
        }
        let is_text = |json: &str| {
            json == "{}"
                || looks_like_failure(json)
                || FieldMeaning::from_response_text(&unquote(json)).is_some()
        };
        let is_named = self.name_contains(&["err", "fault", "problem", "exc", "why", "reason"]);
        // A size is also 0 for reads, but positive for all writes.
        let is_code = self.present().count() == self.values.len()
            && errors.clone().all(|(_, json)| json.parse::<i32>().is_ok())
            && (self
                .present()
                .any(|(it, json)| json == "0" && !is_completed_read(self.history, it))
                || errors.clone().any(|(_, json)| json.starts_with('-')))
            && (self.name_contains(&["rv", "code", "ret", "stat", "exit"])
                || errors.clone().all(|(_, json)| json.starts_with('-')));
        let fits = errors.clone().all(|(_, json)| is_text(json)) || is_named || is_code;
        fits.then(|| self.propose(FieldRole::Error))
    }

    /// Considers the field as a flag that overrules the status of updates, such as `dry_run`.
    pub(super) fn as_effect_flag(&self) -> Option<RoleProposal> {
        let history = self.history;
        let is_plain_update = |it: &Operation| {
            it.outcome == Outcome::Ok
                && !is_read_only_function(history.function(it))
                && !is_conditional(history, it)
        };
        let flags = self.present().filter(|(it, _)| is_plain_update(it));
        let flags: BTreeSet<&str> = collect_set(flags.map(|(_, json)| json));
        if flags.iter().any(|json| parse_flag(json).is_none()) {
            if says_no_effect(&self.name) {
                return Some(self.propose_meaning("refused", NO_EFFECT));
            }
            // Any remark on a conditional update would count as its refusal.
            let mut conditional = self.present().filter(|(it, _)| is_conditional(history, it));
            if !flags.iter().any(|json| says_no_effect(json))
                || !conditional.all(|(_, json)| says_no_effect(json))
            {
                return None;
            }
            let mut proposal = self.propose_meaning("refused", NO_EFFECT);
            let others =
                self.words()?.into_iter().filter(|it| !it.is_empty() && !says_no_effect(it));
            proposal.items.extend(others.map(|word| format!("ok={word}")));
            return Some(proposal);
        }
        let words_for = |value| flags.iter().filter(move |json| parse_flag(json) == Some(value));
        if self.name_contains(&FAILURE_FLAGS) {
            words_for(true).next()?;
            return Some(self.propose_meaning("refused", NO_EFFECT));
        }
        if !self.name_contains(&SUCCESS_FLAGS) {
            return None;
        }
        words_for(false).next()?;
        let mut proposal = self.propose_meaning("applied", "whether an update took effect");
        // An update that was not confirmed or persisted may still be visible.
        if !self.name_contains(&["commit", "appl", "effect"]) {
            proposal.items.extend(words_for(false).map(|json| format!("info={}", unquote(json))));
        }
        Some(proposal)
    }

    /// Considers a field that only reads have as the past state that they asked for.
    pub(super) fn as_past_state(&self, mapping: &FieldMapping) -> Option<RoleProposal> {
        let mut set = self.present().filter(|(_, json)| mapping.is_set(json));
        let is_on_reads = set.all(|(it, _)| is_read_only_function(self.history.function(it)));
        if !is_on_reads || !self.name_contains(&PAST_STATE_NAMES) {
            return None;
        }
        Some(self.propose_meaning("refused", "a mark of reads of the past, which are not checked"))
    }

    /// Considers the field as the consistency that each read asked for, if some asked for less.
    pub(super) fn as_read_consistency(&self) -> Option<RoleProposal> {
        let is_weak =
            |word: &str| WEAK_READ_WORDS.iter().any(|it| normalize_name(word).starts_with(it));
        let is_flag = self.present().all(|(_, json)| parse_flag(json).is_some());
        let is_on_read = |it: &Operation| is_read_only_function(self.history.function(it));
        let only_reads_have = |flag: bool| {
            let mut flagged = self.present().filter(|(_, json)| parse_flag(json) == Some(flag));
            is_flag && flagged.clone().next().is_some() && flagged.all(|(it, _)| is_on_read(it))
        };
        if self.name_contains(&WEAK_READ_WORDS) && only_reads_have(true) {
            return Some(self.propose_meaning("refused", WEAK_READS));
        }
        let mut weak = self.present().filter(|(_, json)| is_weak(json)).peekable();
        weak.peek()?;
        let is_on_reads = weak.all(|(it, _)| is_on_read(it));
        let mut strong = self.words()?;
        strong.retain(|word| !word.is_empty() && !is_weak(word));
        if !is_on_reads || !self.name_contains(&["consist", "mode", "pref", "concern"]) {
            return None;
        }
        let mut proposal = self.propose_meaning("refused", WEAK_READS);
        proposal.items.extend(strong.iter().map(|word| format!("ok={word}")));
        Some(proposal)
    }

    /// Considers the field as the report of whether conditional updates applied.
    pub(super) fn as_condition_result(&self, mapping: &FieldMapping) -> Option<RoleProposal> {
        let history = self.history;
        let is_set = is_set_history(history, mapping);
        let may_not_apply =
            |it: &Operation| is_conditional(history, it) || is_set && is_set_update(history, it);
        let values = |is_conditional: bool| -> BTreeSet<&str> {
            let answered = self.present().filter(|(it, _)| it.outcome == Outcome::Ok);
            let own = answered.filter(|(it, _)| {
                // A delete may report whether it found the key.
                let is_delete = it.f == OpFunction::Write && it.argument == ValueId::NULL;
                may_not_apply(it) == is_conditional
                    && !is_completed_read(history, it)
                    && (is_conditional || !is_delete)
            });
            collect_set(own.map(|(_, json)| json))
        };
        let results = values(true);
        let applies = |json: &str| mapping.flag_outcome(json) == Outcome::Ok;
        let says_no = |json: &str| {
            parse_flag(json) == Some(false)
                || REFUSAL_WORDS.contains(&normalize_name(json).as_str())
        };
        let is_flag = |json: &&str| parse_flag(json).is_some() || says_no(json) || !applies(json);
        // A field that also varies among the other updates has another cause.
        if self.is_metadata()
            || !results.iter().any(|json| is_flag(json) || self.name_contains(&["why", "reason"]))
            || results.len() > 4
            || values(false).len() > 1
        {
            return None;
        }
        // A code is 0 on success, whereas a count of rows is 1.
        let is_other_code = |json: &&str| json.parse::<i64>().is_ok_and(|it| !matches!(it, 0 | 1));
        let is_code = results.contains("0") && results.iter().any(is_other_code);
        let reads = self.present().filter(|(it, _)| is_completed_read(history, it));
        if reads.map(|(_, json)| json).any(|json| is_other_code(&json)) && results.len() > 2 {
            return None;
        }
        let is_negative = is_code
            || self.name_contains(&FAILURE_FLAGS)
            || self.name_contains(&["mismatch", "fail", "code", "errno"])
            || self.plain_name() == "rc"
            || results.iter().all(|json| json.starts_with('"') && json.contains(' '));
        let mut proposal =
            self.propose_meaning(if is_negative { "refused" } else { "applied" }, CONDITION_RESULT);
        let refusals = results.iter().filter(|json| says_no(json) && applies(json));
        proposal.items.extend(refusals.map(|json| format!("fail={}", unquote(json))));
        Some(proposal)
    }
}

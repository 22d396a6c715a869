//! Builds errors that describe an ambiguity and suggest `--fields` options to resolve it.

use squall_history::error::{HistoryReadError, ReadAnswer, ReadErrorKind, ReadQuestion};
use squall_history::escape::printable;

use super::mapping::FieldMapping;
use super::roles::normalize_name;
use super::source::error_at_line;
use crate::format_name_list;

/// Maximum length of a name from the file when it is quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// An ambiguity about the names in a file that only the user can resolve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FieldMappingAmbiguity {
    /// Description of the ambiguity, in lower case and without a full stop.
    pub(super) problem: String,
    /// The possible answers, each a description and its `--fields` items.
    pub(super) answers: Vec<(String, Vec<String>)>,
}

/// A message offers only as many answers as fit into this length.
const ANSWERS_BYTES_MAX: usize = 3_000;

/// The meanings of a status, each after its name in `--fields`.
const STATUS_MEANINGS: [(&str, &str); 5] = [
    ("ok", "success"),
    ("fail", "a definite failure, which weakens the check if the operation took effect"),
    ("info", "an unknown outcome, which weakens the check because the operation may be skipped"),
    ("absent", "a key that was not found"),
    ("mismatch", "a condition that did not hold"),
];

/// Statuses that some recorders use otherwise, so they are only proposed, with their usual meaning.
const USUAL_MEANINGS: [(&str, &[&str]); 2] = [
    ("absent", &["empty", "miss", "missing", "nil", "none"]),
    ("mismatch", &["conflict", "casfailed"]),
];

fn usual_meaning(word: &str) -> Option<&'static str> {
    let word = normalize_name(word);
    USUAL_MEANINGS.iter().find(|(_, words)| words.contains(&word.as_str())).map(|it| it.0)
}

impl FieldMappingAmbiguity {
    /// Asks what the values `words` of a status field mean. Each answer also has `other_items`.
    pub(super) fn for_statuses(
        field: &str,
        words: &[String],
        other_items: &[String],
        mapping: &FieldMapping,
    ) -> FieldMappingAmbiguity {
        // A model of the user's own interprets missing keys and conditions itself.
        let n_meanings =
            if mapping.keeps_operations_verbatim() { 3 } else { STATUS_MEANINGS.len() };
        let mut meanings = STATUS_MEANINGS[..n_meanings].to_vec();
        let is_usual =
            |meaning: &str| words.iter().all(|word| usual_meaning(word) == Some(meaning));
        if meanings.iter().any(|it| is_usual(it.0)) {
            meanings.retain(|it| is_usual(it.0));
        }
        let answers = meanings.iter().map(|(meaning, purpose)| {
            let items = words.iter().map(|word| format!("{meaning}={word}"));
            ((*purpose).to_owned(), other_items.iter().cloned().chain(items).collect())
        });
        let each = if words.len() > 1 { " (each can have its own)" } else { "" };
        let (words, field) = (format_name_list(words), quote_name(field));
        let problem = format!("the meaning of {words} in {field} is unknown{each}");
        FieldMappingAmbiguity { problem, answers: answers.collect() }
    }

    /// Converts the question to an error that suggests a `--fields` option for each answer. Each
    /// suggestion includes the user's current `mapping`.
    pub(super) fn into_error(self, line: Option<u64>, mapping: &FieldMapping) -> HistoryReadError {
        let mut length = 0;
        let mut answers = Vec::new();
        for (purpose, items) in self.answers {
            let option = mapping.to_fields_option(items.clone());
            length += purpose.len() + option.len();
            if length > ANSWERS_BYTES_MAX {
                break;
            }
            answers.push(ReadAnswer { purpose, items, option });
        }
        let question = ReadQuestion { problem: self.problem, answers };
        match line {
            Some(line) => error_at_line(line, ReadErrorKind::Operation(question.to_string())),
            None => error_at_line(1, ReadErrorKind::Question(question)),
        }
    }
}

/// Formats a `--fields` option with these items, quoted for a shell if necessary.
pub(super) fn format_fields_option(items: &[String]) -> String {
    let items = printable(&items.join(","), 1_000);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.,=:@%+/-…".contains(c);
    if items.chars().all(is_plain) {
        format!("--fields {items}")
    } else {
        format!("--fields '{}'", items.replace('\'', r"'\''"))
    }
}

/// Formats a name from the file for a message: escaped, truncated and in backticks.
pub(super) fn quote_name(name: &str) -> String {
    format!("`{}`", printable(name, SHOWN_CHARS_MAX))
}

/// Replaces the items of each answer with what `complete` makes of them.
pub(crate) fn complete_answers(
    question: &mut ReadQuestion,
    mapping: &FieldMapping,
    complete: impl Fn(Vec<String>) -> Vec<String>,
) {
    for answer in question.answers.iter_mut().filter(|it| !it.option.contains('…')) {
        answer.items = complete(std::mem::take(&mut answer.items));
        answer.option = mapping.to_fields_option(answer.items.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_can_be_pasted_into_a_shell() {
        let items =
            |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect::<Vec<_>>();
        assert_eq!(
            format_fields_option(&items(&["time=t_ns", "process=…"])),
            "--fields time=t_ns,process=…"
        );
        assert_eq!(
            format_fields_option(&items(&["time=the 'x' $y"])),
            r"--fields 'time=the '\''x'\'' $y'"
        );
        let mapping = "process=worker".parse().unwrap();
        let answers = vec![(String::new(), vec!["time=zeit".to_owned()])];
        let error = FieldMappingAmbiguity { problem: "`zeit` may be a time".into(), answers }
            .into_error(None, &mapping);
        assert_eq!(
            error.to_string(),
            "`zeit` may be a time; type `--fields process=worker,time=zeit`"
        );
    }
}

//! Builds errors that describe an ambiguity and suggest `--fields` options to resolve it.

use squall_history::error::{HistoryReadError, ReadAnswer, ReadErrorKind, ReadQuestion};
use squall_history::escape::printable;

use super::mapping::FieldMapping;
use super::proposal::likeliest_meaning;
use super::source::error_at_line;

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

/// What a user must know to correct the proposed meaning of a status.
pub(super) const STATUS_ADVICE: &str =
    "a word can be `invoke`, `ok`, `fail`, `info`, `absent` or `mismatch`";

impl FieldMappingAmbiguity {
    /// Asks what `word` in a status field means, and proposes its likeliest meaning.
    pub(super) fn for_status(
        field: &str,
        word: &str,
        mapping: &FieldMapping,
    ) -> FieldMappingAmbiguity {
        let meaning = likeliest_meaning(word, mapping.keeps_operations_verbatim());
        let items = vec![format!("{}={word}", meaning.keyword)];
        let (word, field) = (quote_name(word), quote_name(field));
        let problem = format!("the meaning of {word} in {field} is unknown ({STATUS_ADVICE})");
        FieldMappingAmbiguity { problem, answers: vec![(meaning.description.to_owned(), items)] }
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
        let question = ReadQuestion { problem: self.problem, answers, is_proposal: false };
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

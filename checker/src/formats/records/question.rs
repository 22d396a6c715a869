//! Builds errors that describe an ambiguity and suggest `--fields` options to resolve it.

use super::given::FieldNames;
use super::source::at;
use crate::escape::visible;
use crate::history::error::{ReadError, ReadErrorKind};

/// Maximum length of a name from the file when it is quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// An ambiguity about the names in a file that only the user can resolve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Question {
    /// Description of the ambiguity, in lower case and without a full stop.
    pub(super) what: String,
    /// The possible answers, each a description and its `--fields` items.
    pub(super) answers: Vec<(String, Vec<String>)>,
}

impl Question {
    /// Converts the question to an error. The suggested options keep the user's existing items.
    pub(super) fn asked(self, line: Option<u64>, given: &FieldNames) -> ReadError {
        let answers = self.answers.into_iter().map(|(purpose, items)| {
            let mut all = given.typed();
            all.extend(items);
            let purpose = if purpose.is_empty() { purpose } else { format!("for {purpose}, ") };
            format!("{purpose}type `{}`", option(&all))
        });
        let answers: Vec<String> = answers.collect();
        let message = match answers.is_empty() {
            true => self.what,
            false => format!("{}; {}", self.what, answers.join(", or ")),
        };
        match line {
            Some(line) => at(line, ReadErrorKind::Operation(message)),
            None => at(1, ReadErrorKind::Meaning(message)),
        }
    }
}

/// Formats a `--fields` option with these items, quoted for a shell if necessary.
pub(super) fn option(items: &[String]) -> String {
    let items = visible(&items.join(","), 1_000);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.,=:@%+/-…".contains(c);
    if items.chars().all(is_plain) {
        format!("--fields {items}")
    } else {
        format!("--fields '{}'", items.replace('\'', r"'\''"))
    }
}

/// Formats a name from the file for a message: escaped, truncated and in backticks.
pub(super) fn shown(name: &str) -> String {
    format!("`{}`", visible(name, SHOWN_CHARS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_can_be_pasted_into_a_shell() {
        let items =
            |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect::<Vec<_>>();
        assert_eq!(option(&items(&["time=t_ns", "process=…"])), "--fields time=t_ns,process=…");
        assert_eq!(option(&items(&["time=the 'x' $y"])), r"--fields 'time=the '\''x'\'' $y'");
        let given = "process=worker".parse().unwrap();
        let answers = vec![(String::new(), vec!["time=zeit".to_owned()])];
        let asked = Question { what: "`zeit` may be a time".into(), answers }.asked(None, &given);
        assert_eq!(
            asked.to_string(),
            "`zeit` may be a time; type `--fields process=worker,time=zeit`"
        );
    }
}

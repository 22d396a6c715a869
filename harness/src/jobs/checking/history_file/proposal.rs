//! Completes a proposed `--fields` option with what the check would ask for next, such as the model.
//! One pasted command then gives a verdict.

use std::fs::File;
use std::path::Path;

use squall_checker::check::Assumption;
use squall_checker::check::{CheckOptions, NodeTraceAvailability};
use squall_checker::files::check_interpretations;
use squall_checker::formats::{FieldMapping, HistoryFileInterpretations};
use squall_checker::history::error::{HistoryReadError, ReadErrorKind};
use squall_checker::transactions::IsolationLevel;

use super::{HistoryArgs, import_file};
use crate::support::command_line::{SquallCommand, TypedArguments};
use crate::support::exit::usage;

/// A larger file is not checked a second time just for a hint.
const TRIAL_BYTES_MAX: u64 = 16 << 20;

/// A check of a file that can be repeated with other options.
pub(crate) struct TrialCheck<'a> {
    pub(crate) path: &'a Path,
    pub(crate) args: &'a HistoryArgs,
    pub(crate) options: &'a CheckOptions<'a>,
    pub(crate) level: Option<IsolationLevel>,
}

impl TrialCheck<'_> {
    fn import(
        &self,
        args: &HistoryArgs,
    ) -> Option<Result<HistoryFileInterpretations, HistoryReadError>> {
        if !self.path.is_file() {
            return None;
        }
        Some(import_file(Box::new(File::open(self.path).ok()?), self.path, args))
    }

    /// Returns the question that the check leaves open if `fields` is its `--fields`.
    pub(crate) fn find_assumption(&self, fields: &str) -> Option<Assumption> {
        if self.args.is_verbatim || self.path.metadata().ok()?.len() > TRIAL_BYTES_MAX {
            return None;
        }
        let mut args = self.args.clone();
        args.meaning.fields = vec![fields.parse::<FieldMapping>().ok()?];
        let file = self.import(&args)?.ok()?.interpretations;
        let result =
            check_interpretations(&file, NodeTraceAvailability::Missing, self.options, self.level);
        result.most_severe_finding()?.remedy.as_ref()?.assumption().cloned()
    }

    /// Returns the refusal of the file with a whole command, if the import proposes a mapping.
    /// `input` and `typed` are the user's arguments.
    pub(crate) fn refusal_with_command(
        &self,
        input: &Path,
        typed: &TypedArguments,
    ) -> Option<anyhow::Error> {
        let ReadErrorKind::Question(mut question) = self.import(self.args)?.err()?.kind else {
            return None;
        };
        if !question.is_proposal {
            return None;
        }
        let answer = question.answers.remove(0);
        let fields = self.args.field_mapping().items_with(answer.items).join(",");
        let mut options = typed.clone().with("--fields", &fields);
        let mut condition = match answer.purpose.as_str() {
            "" => "if this mapping is right".to_owned(),
            purpose => format!("for {purpose}"),
        };
        if let Some(assumption) = self.find_assumption(&fields) {
            options = options.with(assumption.option, &assumption.value);
            condition += &format!(", and if {}", assumption.condition);
        }
        let command = SquallCommand::new("check").path(input).typed(&options);
        Some(usage(
            format!("{}: {question}", self.path.display()),
            format!("{condition}: `{command}`"),
        ))
    }
}

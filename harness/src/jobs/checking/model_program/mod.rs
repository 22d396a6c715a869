//! Implements `--model-program`, which uses an external program as the model for a history. The
//! protocol is described in docs/models.md.
//!
//! The checker cannot distinguish a failed program from a stopped one, so [`ModelProgram::finish`]
//! must succeed before any verdict is shown.

mod canonical;
mod process;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use serde_json::value::RawValue;
use squall_checker::escape::printable;
use squall_checker::model::ExternalModel;

use self::canonical::canonical_json;
pub(crate) use self::process::ResponseLimits;
use self::process::{ModelProcess, ModelProgramFailure};
use crate::support::console::stdout;
use crate::support::exit::usage;

/// Description of the protocol for `squall check --help`.
pub(crate) const HELP: &str = r#"A model program responds to each request on stdin with one line on stdout (see docs/models.md):
  {"request":"init"}                        {"state":STATE}
  {"request":"partition","op":OP}           {"partition":KEY}; always null to disable partitioning
  {"request":"step","op":OP,"state":STATE}  {"states":[STATE,...]}; empty if OP is illegal in STATE

OP contains the operation's fields from the history file, plus _f, _key, _input, _output, _outcome
("ok", "fail" or "unknown"), _error, _process, _start and _end."#;

/// Maximum length of a request or response that is quoted in an error.
const QUOTED_CHARS_MAX: usize = 1_000;

/// Hint for a response that violates the protocol.
const PROTOCOL_HINT: &str = "respond to each request with one line of JSON on stdout, and print anything else to stderr; \
     see docs/models.md";

/// A running model program.
pub(crate) struct ModelProgram<'a> {
    command: &'a str,
    process: ModelProcess<'a>,
    /// Whether the program splits the history into partitions that can be checked independently.
    /// `None` until it has answered its first `partition` request.
    is_partitioned: Option<bool>,
    /// The first failure and the unanswered request. Once set, no more requests are sent.
    failure: Option<(ModelProgramFailure, String)>,
}

impl<'a> ModelProgram<'a> {
    /// Starts `command` in a shell as the model program.
    pub(crate) fn start(command: &'a str, limits: ResponseLimits<'a>) -> Result<ModelProgram<'a>> {
        let process = ModelProcess::start(command, limits).map_err(|error| {
            usage(format!("cannot start the model program `{command}`: {error}"), "")
        })?;
        Ok(ModelProgram { command, process, is_partitioned: None, failure: None })
    }

    /// Terminates the program and prints the last lines of its stderr.
    ///
    /// # Errors
    /// If the program crashed, hung or violated the protocol.
    pub(crate) fn finish(mut self) -> Result<()> {
        let failure = self.failure.take().or_else(|| Some((self.process.close()?, String::new())));
        for line in self.process.kill() {
            stdout::print_note(&format!("stderr of the model program: {line}"));
        }
        let Some((failure, request)) = failure else { return Ok(()) };
        let quoted = |text: &str| printable(text.trim_end(), QUOTED_CHARS_MAX);
        let (what, hint) = match failure {
            ModelProgramFailure::Stopped => return Ok(()),
            ModelProgramFailure::Exited(Some(status))
                if matches!(status.code(), Some(126 | 127)) =>
            {
                (
                    format!("could not be started ({status})"),
                    "check that the command runs in a shell",
                )
            }
            ModelProgramFailure::Exited(status) => {
                let how = status.map_or("closed its stdout".into(), |it| format!("exited ({it})"));
                let hint = "the program must keep responding to requests until its stdin is closed; see \
                     docs/models.md";
                (format!("{how} without responding"), hint)
            }
            ModelProgramFailure::TimedOut(time) => (
                format!("did not respond within {}", format_seconds(time)),
                "end each response with a newline and flush stdout; if the program is just slow, \
                 raise `--model-timeout` and `--budget`",
            ),
            ModelProgramFailure::LineTooLong => (
                format!("printed a line of more than {} MiB", process::LINE_MAX >> 20),
                PROTOCOL_HINT,
            ),
            ModelProgramFailure::UnreadRequest => {
                ("responded without reading its input".to_owned(), PROTOCOL_HINT)
            }
            ModelProgramFailure::ExtraOutput(text) => (
                format!("printed more than one line per request: `{}`", quoted(&text)),
                PROTOCOL_HINT,
            ),
            ModelProgramFailure::Malformed { response, why } => {
                (format!("responded with `{}`, but {why}", quoted(&response)), PROTOCOL_HINT)
            }
            ModelProgramFailure::Io(error) => (format!("cannot be reached: {error}"), ""),
        };
        let request = match request.as_str() {
            "" => String::new(),
            request => format!("; the request was {}", quoted(request)),
        };
        Err(usage(format!("the model program `{}` {what}{request}", self.command), hint))
    }

    /// Sends a batch of requests and parses each response, a JSON object with one field, by passing
    /// the field's name and value to `parse`. Returns `None` after any failure.
    fn send_requests<T>(
        &mut self,
        requests: &[String],
        mut parse: impl FnMut(&str, &RawValue) -> Result<T, String>,
    ) -> Option<Vec<T>> {
        if self.failure.is_some() {
            return None;
        }
        let mut responses = Vec::with_capacity(requests.len());
        let exchanged = self.process.send_and_receive_lines(requests, |line| {
            let object: BTreeMap<String, &RawValue> = serde_json::from_slice(line)
                .map_err(|error| format!("that is not a JSON object ({error})"))?;
            let only = object.first_key_value().filter(|_| object.len() == 1);
            let (name, value) =
                only.ok_or("a response must be a JSON object with exactly one field")?;
            responses.push(parse(name, value)?);
            Ok(())
        });
        let Err(failure) = exchanged else { return Some(responses) };
        let request = requests.get(responses.len()).or(requests.last());
        self.failure = Some((failure, request.cloned().unwrap_or_default()));
        None
    }
}

impl ExternalModel for ModelProgram<'_> {
    fn initial_state(&mut self) -> Option<String> {
        // Another reading of the file begins, which may have keys although the last had none.
        self.is_partitioned = None;
        let parse = |name: &str, value: &RawValue| match name {
            "state" => canonical_json(value),
            _ => Err(r#"the response to `init` must be {"state": STATE}"#.to_owned()),
        };
        self.send_requests(&[r#"{"request":"init"}"#.to_owned()], parse)?.pop()
    }

    fn partition_keys(&mut self, operations: &[String]) -> Option<Vec<Vec<String>>> {
        let request = |op| format!(r#"{{"request":"partition","op":{op}}}"#);
        let mut is_partitioned = self.is_partitioned;
        let parse = |name: &str, value: &RawValue| {
            let keys = match name {
                "partition" if value.get() == "null" => Some(Vec::new()),
                "partition" => Some(vec![canonical_json(value)?]),
                "partitions" => canonical_items(value)?.filter(|keys| !keys.is_empty()),
                _ => None,
            };
            let keys = keys.ok_or(
                r#"the response to `partition` must be {"partition": KEY}, {"partitions": [KEY, …]} or {"partition": null}"#,
            )?;
            // Reject a mix: an operation without a key might touch all keys or none.
            if *is_partitioned.get_or_insert(!keys.is_empty()) == keys.is_empty() {
                return Err(
                    "`partition` must return a key for every operation, or null for every \
                     operation; the two cannot be mixed"
                        .to_owned(),
                );
            }
            Ok(keys)
        };
        let keys = self.send_requests(&operations.iter().map(request).collect::<Vec<_>>(), parse);
        self.is_partitioned = is_partitioned;
        keys
    }

    fn next_states(&mut self, state: &str, operations: &[String]) -> Option<Vec<Vec<String>>> {
        let request = |op| format!(r#"{{"request":"step","op":{op},"state":{state}}}"#);
        let parse = |name: &str, value: &RawValue| {
            let states = if name == "states" { canonical_items(value)? } else { None };
            states.ok_or_else(|| {
                r#"the response to `step` must be {"states": [STATE, …]}"#.to_owned()
            })
        };
        self.send_requests(&operations.iter().map(request).collect::<Vec<_>>(), parse)
    }
}

/// Returns the canonical text of each item of a JSON array, or `None` if `value` is not an array.
fn canonical_items(value: &RawValue) -> Result<Option<Vec<String>>, String> {
    let items: Option<Vec<&RawValue>> = serde_json::from_str(value.get()).ok();
    items.map(|items| items.into_iter().map(canonical_json).collect()).transpose()
}

fn format_seconds(time: Duration) -> String {
    format!("{} s", time.as_secs_f64())
}

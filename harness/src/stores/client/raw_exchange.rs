//! The text that a client sent and received, and what it means.

use std::fmt;

use serde::{Deserialize, Serialize};
use squall_checker::escape::printable;
use squall_checker::history::responses::{MeaningBasis, ResponseDeclarations, ResponseMeaning};
use squall_workloads::{
    ClientFunction, ClientOutcome, MISMATCH, ObservedValue, OperationArgument, OperationError,
    StoreRequest,
};

use crate::stores::grpc_status;
use crate::support::secrets::hide;
use crate::support::text_form::fixed_parts_of_response;

/// Longer requests and responses are cut where they are quoted or saved.
const QUOTE_CHARS_MAX: usize = 400;

/// The last request of an operation and its response, as far as the client has them as text.
#[derive(Debug, Clone, Default)]
pub struct RawExchange {
    pub(crate) request: Option<String>,
    pub(crate) response: Option<RawResponse>,
    /// What the meaning of `response` rests on.
    pub(crate) basis: MeaningBasis,
    /// For a guess, the lines that would settle it.
    pub(crate) declarations: Option<ResponseDeclarations>,
    /// Whether the result is in a body without a length, whose end looks like the death of its node.
    pub(crate) may_be_cut: bool,
}

/// The status of HTTP or gRPC, the exit code, or the completeness of a TCP response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseStatus {
    Http(u16),
    Grpc(u16),
    ExitCode(u16),
    /// A TCP response arrived with its end.
    Complete,
    /// Some text arrived, but not its end.
    Incomplete,
}

/// A response of a node, or the result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RawResponse {
    pub(crate) status: ResponseStatus,
    /// The body. For a command, this is its standard output and then its standard error.
    pub(crate) text: String,
    /// The length of the part of `text` that is not standard error.
    pub(crate) body_bytes: usize,
}

impl RawResponse {
    pub(crate) fn new(status: ResponseStatus, body: &[u8]) -> RawResponse {
        let text = String::from_utf8_lossy(body).into_owned();
        RawResponse { status, body_bytes: text.len(), text }
    }

    pub(crate) fn body(&self) -> &str {
        self.text.get(..self.body_bytes).unwrap_or(&self.text)
    }

    /// Returns the status or the exit code.
    pub(crate) fn code(&self) -> Option<u16> {
        match self.status {
            ResponseStatus::Http(code)
            | ResponseStatus::Grpc(code)
            | ResponseStatus::ExitCode(code) => Some(code),
            ResponseStatus::Complete | ResponseStatus::Incomplete => None,
        }
    }

    /// Returns whether the transport reports no error.
    pub(crate) fn has_good_status(&self) -> bool {
        use ResponseStatus::{Complete, ExitCode, Grpc, Http};
        matches!(self.status, Http(200..300) | Grpc(grpc_status::OK) | ExitCode(0) | Complete)
    }

    /// Returns whether the status is that for something that does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(
            self.status,
            ResponseStatus::Http(404) | ResponseStatus::Grpc(grpc_status::NOT_FOUND)
        )
    }

    /// Returns what this response has in common with others of its kind.
    pub(crate) fn form(&self) -> (Option<u16>, String) {
        (self.code(), fixed_parts_of_response(self.text.trim()).join("#"))
    }
}

/// Returns the outcome of a read whose response may have been cut off.
pub(crate) fn cut_body_outcome() -> ClientOutcome {
    ClientOutcome::Unknown(OperationError::new(
        "connection-lost",
        "the response has no length, and a kill may have cut it",
    ))
}

/// Names the kind of `request`, as a table of requests does.
pub(crate) fn request_kind(request: &StoreRequest) -> &'static str {
    let StoreRequest::Operation(operation) = request else { return "transaction" };
    match operation.f {
        f if f.is_read_only() => "read",
        ClientFunction::Cas => "cas",
        _ if operation.argument == OperationArgument::None => "delete",
        _ => "write",
    }
}

/// Returns what a response to the `kind` of request counted as.
pub(crate) fn meaning_of(
    kind: &str,
    response: Option<&RawResponse>,
    outcome: &ClientOutcome,
) -> ResponseMeaning {
    match outcome {
        ClientOutcome::Ok(ObservedValue::Nothing) if kind == "read" => ResponseMeaning::Absent,
        ClientOutcome::Ok(_) if kind == "read" => ResponseMeaning::Value,
        ClientOutcome::Ok(_)
            if kind == "delete" && response.is_some_and(|it| !it.has_good_status()) =>
        {
            ResponseMeaning::Absent
        }
        ClientOutcome::Ok(_) => ResponseMeaning::Ok,
        ClientOutcome::Failed(error) if error.kind == MISMATCH => ResponseMeaning::Mismatch,
        ClientOutcome::Failed(_) => ResponseMeaning::Failed,
        ClientOutcome::Unknown(_) => ResponseMeaning::Unknown,
    }
}

/// Returns whether a violation can rest on this meaning of a response to the `kind` of request. A
/// read that failed shows nothing.
pub(crate) fn may_be_guess(kind: &str, meaning: ResponseMeaning) -> bool {
    match meaning {
        ResponseMeaning::Unknown => false,
        ResponseMeaning::Failed => kind != "read",
        _ => true,
    }
}

impl fmt::Display for RawResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = quote_line(self.text.trim());
        match self.status {
            ResponseStatus::Http(status) | ResponseStatus::Grpc(status) => {
                write!(f, "status {status}: {text}")
            }
            ResponseStatus::ExitCode(code) => write!(f, "exit code {code}: {text}"),
            ResponseStatus::Complete if text.is_empty() => write!(f, "(an empty line)"),
            ResponseStatus::Complete => write!(f, "{text}"),
            ResponseStatus::Incomplete => write!(f, "{text} (incomplete)"),
        }
    }
}

/// Returns `text` as one short line without secrets or control characters.
pub(crate) fn quote_line(text: &str) -> String {
    printable(&hide(text).replace('\n', r"\n").replace('\r', r"\r"), QUOTE_CHARS_MAX)
}

/// Formats a value as a client program would write it.
pub(crate) fn describe_value(value: &ObservedValue) -> String {
    match value {
        ObservedValue::Nothing => "null".into(),
        ObservedValue::Number(number) => number.to_string(),
        ObservedValue::List(elements) => format!("{elements:?}"),
        ObservedValue::Foreign(text) => format!("`{}`", quote_line(text)),
    }
}

/// A line of `responses.jsonl`: the response to the operation that `process` invoked at that time.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SavedResponse {
    pub(crate) process: u64,
    pub(crate) invoked_ns: u64,
    pub(crate) node: String,
    pub(crate) response: String,
}

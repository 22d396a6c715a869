//! Decides what a response means (docs/cluster-file.md).

use std::ops::Range;
use std::sync::Arc;

use regex::bytes::Regex;
use serde_json::Value;
use squall_checker::history::responses::ResponseMeaning;
use squall_workloads::{
    ClientFunction, ClientOperation, ClientOutcome, MISMATCH, ObservedValue, OperationArgument,
    OperationError,
};

use super::basis::ConfirmedResponses;
use super::embedded_error::{error_message, find_embedded_error};
use super::grpc::pointer_with_json_names;
use super::inferred::InferredRules;
use super::table::{RequestTable, RequestTransport, ResponseRule};
use super::wording::has_timeout_phrase;
use crate::stores::client::raw_exchange::{RawResponse, ResponseStatus};
use crate::stores::cluster_file::log_table::compile_regex;
use crate::stores::grpc_status::{DEADLINE_EXCEEDED, UNAVAILABLE};
use crate::support::secrets::hide;

/// 4xx statuses after which a request may still take effect: Request Timeout, Too Early, Too Many
/// Requests, and the status that proxies use for a cancelled request.
const INDETERMINATE_STATUSES: [u16; 4] = [408, 425, 429, 499];

/// The default of `http.mismatch`: Conflict and Precondition Failed.
pub(super) const MISMATCH_STATUSES: [u16; 2] = [409, 412];

/// Error kind for a 2xx response whose body reports an error, which makes the outcome unknown.
pub(crate) const ERROR_IN_RESPONSE: &str = "error-in-answer";

/// Error kind for a response whose status reports no error, and which matches no rule.
pub(crate) const UNMATCHED_RESPONSE: &str = "unmatched-response";

/// Compiles a regular expression in which `^` and `$` match at each line.
fn compile_for_lines(text: &str) -> Result<Regex, String> {
    compile_regex(text).and_then(|_| compile_regex(&format!("(?mR){text}")))
}

/// How a list in the cluster file describes a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RuleFit {
    None,
    /// A text matches a part of it.
    Partial,
    /// A text matches all of it, or a regular expression matches.
    Exact,
    Status,
}

/// A list of [`ResponseRule`]s, of which any may match.
#[derive(Debug, Default)]
struct ResponseMatcher {
    statuses: Vec<u16>,
    texts: Vec<String>,
    /// The texts that match only whole words.
    words: Vec<Regex>,
    expressions: Vec<Regex>,
}

impl ResponseMatcher {
    /// With `whole_words`, the text `OK` does not match `BROKEN`.
    fn new(rules: &[ResponseRule], whole_words: bool) -> Result<ResponseMatcher, String> {
        let mut all = ResponseMatcher::default();
        for rule in rules {
            match rule {
                ResponseRule::Status(status) => all.statuses.push(*status),
                ResponseRule::Text(it) if it.is_empty() => {
                    all.expressions.push(compile_regex(r"\A\s*\z")?)
                }
                ResponseRule::Text(text) if whole_words => {
                    let is_word = |it: char| it.is_ascii_alphanumeric() || it == '_';
                    let [start, end] = [text.starts_with(is_word), text.ends_with(is_word)]
                        .map(|is_edge| if is_edge { r"\b" } else { "" });
                    all.words.push(compile_regex(&format!("{start}{}{end}", regex::escape(text)))?);
                }
                ResponseRule::Text(text) => all.texts.push(text.clone()),
                ResponseRule::Regex { regex } => all.expressions.push(compile_for_lines(regex)?),
            }
        }
        Ok(all)
    }

    fn has_status_of(&self, response: &RawResponse) -> bool {
        response.code().is_some_and(|code| self.statuses.contains(&code))
    }

    /// Returns the parts of the response that texts and expressions match.
    fn find(&self, RawResponse { text, .. }: &RawResponse) -> Vec<Range<usize>> {
        let texts = self.texts.iter().flat_map(|it| text.match_indices(it.as_str()));
        let found =
            self.expressions.iter().chain(&self.words).flat_map(|it| it.find_iter(text.as_bytes()));
        texts.map(|(at, it)| at..at + it.len()).chain(found.map(|it| it.range())).collect()
    }

    fn fit(&self, response: &RawResponse) -> RuleFit {
        let found = self.find(response);
        let is_whole = found.iter().any(|it| it.len() >= response.text.trim().len());
        if self.has_status_of(response) {
            RuleFit::Status
        } else if is_whole
            || self.expressions.iter().any(|it| it.is_match(response.text.as_bytes()))
        {
            RuleFit::Exact
        } else if found.is_empty() {
            RuleFit::None
        } else {
            RuleFit::Partial
        }
    }

    fn matches(&self, response: &RawResponse) -> bool {
        self.has_status_of(response) || !self.find(response).is_empty()
    }
}

/// The place of a value or a leader hint in a response.
#[derive(Debug)]
enum ResponsePart {
    Pointer(String),
    Group(Regex),
}

impl ResponsePart {
    fn new(text: &str, transport: RequestTransport) -> Result<ResponsePart, String> {
        if text.starts_with('/') && transport == RequestTransport::Grpc {
            return Ok(ResponsePart::Pointer(pointer_with_json_names(text)));
        }
        if text.starts_with('/') {
            return Ok(ResponsePart::Pointer(text.into()));
        }
        let expression = Some(compile_for_lines(text)?).filter(|it| it.captures_len() == 2);
        expression.map(ResponsePart::Group).ok_or_else(|| {
            format!(
                "\"{text}\" must be a JSON pointer, which starts with `/`, or a regular expression \
                 with one group, such as 'VALUE (\\S+)'"
            )
        })
    }

    fn find(&self, response: &RawResponse, json: Option<&Value>) -> Option<Value> {
        match self {
            ResponsePart::Pointer(pointer) => json?.pointer(pointer).cloned(),
            ResponsePart::Group(expression) => {
                let group = expression.captures(response.text.as_bytes())?.get(1)?;
                Some(String::from_utf8_lossy(group.as_bytes()).into())
            }
        }
    }
}

/// The compiled rules of a [`RequestTable`].
#[derive(Debug)]
pub(in crate::stores::cluster_file) struct ResponseRules {
    pub(in crate::stores::cluster_file) transport: RequestTransport,
    /// The table as the file has it.
    written: RequestTable,
    pub(in crate::stores::cluster_file) inferred: InferredRules,
    /// The table with the inferred rules.
    pub(in crate::stores::cluster_file) table: RequestTable,
    pub(super) confirmed: Arc<ConfirmedResponses>,
    pub(super) response_end: Regex,
    unknown: ResponseMatcher,
    failed: ResponseMatcher,
    mismatch: ResponseMatcher,
    ok: Option<ResponseMatcher>,
    absent: Option<ResponseMatcher>,
    value: Option<ResponsePart>,
    leader_hint: Option<ResponsePart>,
}

impl ResponseRules {
    /// Compiles the rules. An error names its field.
    pub(in crate::stores::cluster_file) fn new(
        transport: RequestTransport,
        written: &RequestTable,
        inferred: &InferredRules,
    ) -> Result<ResponseRules, String> {
        let inferred = inferred.clone().yielding_to(written);
        let table = &inferred.fill(written.clone());
        let is_http = transport == RequestTransport::Http;
        let named = |field: &str, why: String| format!("`{}.{field}`: {why}", transport.name());
        let matcher = |field: &str, rules: Option<&Vec<ResponseRule>>| {
            let matcher = rules
                .map(|it| ResponseMatcher::new(it, ["ok", "absent"].contains(&field)))
                .transpose();
            match matcher.map_err(|why| named(field, why))? {
                Some(it) if transport == RequestTransport::Tcp && !it.statuses.is_empty() => {
                    Err(named(field, "a TCP response has no status; put the text in quotes".into()))
                }
                matcher => Ok(matcher),
            }
        };
        let part = |field: &str, text: &Option<String>| {
            let part = text.as_deref().map(|text| ResponsePart::new(text, transport));
            part.transpose().map_err(|why| named(field, why))
        };
        let usual = is_http.then(|| MISMATCH_STATUSES.map(ResponseRule::Status).to_vec());
        let mismatch = table.mismatch.as_ref().or(usual.as_ref());
        Ok(ResponseRules {
            transport,
            written: written.clone(),
            inferred,
            table: table.clone(),
            confirmed: Arc::default(),
            response_end: compile_for_lines(table.response_end.as_deref().unwrap_or("\n"))
                .map_err(|why| named("response_end", why))?,
            unknown: matcher("unknown", Some(&table.unknown))?.unwrap_or_default(),
            failed: matcher("failed", Some(&table.failed))?.unwrap_or_default(),
            mismatch: matcher("mismatch", mismatch)?.unwrap_or_default(),
            ok: matcher("ok", table.ok.as_ref())?,
            absent: matcher("absent", table.absent.as_ref())?,
            value: part("value", &table.value)?,
            leader_hint: part("leader_hint", &table.leader_hint)?,
        })
    }

    /// Returns the file's rules with other `inferred` ones. What is confirmed stays so.
    pub(in crate::stores::cluster_file) fn with_inferred(
        &self,
        inferred: &InferredRules,
    ) -> Result<ResponseRules, String> {
        let rules = ResponseRules::new(self.transport, &self.written, inferred)?;
        Ok(ResponseRules { confirmed: Arc::clone(&self.confirmed), ..rules })
    }

    fn is_http(&self) -> bool {
        self.transport == RequestTransport::Http
    }

    fn is_grpc(&self) -> bool {
        self.transport == RequestTransport::Grpc
    }

    /// Returns whether neither the file nor a convention of HTTP says how a missing key looks.
    pub(in crate::stores::cluster_file) fn has_inferred_absence(&self) -> bool {
        self.written.absent.is_none()
            && (self.inferred.absent.is_some() || self.inferred.value.is_some() || self.is_grpc())
    }

    /// Returns how the file's own list for `meaning` describes `response`.
    pub(super) fn fit(&self, meaning: ResponseMeaning, response: &RawResponse) -> RuleFit {
        let matcher = match meaning {
            ResponseMeaning::Ok if self.written.ok.is_some() => self.ok.as_ref(),
            ResponseMeaning::Absent if self.written.absent.is_some() => self.absent.as_ref(),
            ResponseMeaning::Mismatch if self.table.mismatch.is_some() => Some(&self.mismatch),
            ResponseMeaning::Failed => Some(&self.failed),
            ResponseMeaning::Unknown => Some(&self.unknown),
            _ => None,
        };
        matcher.map_or(RuleFit::None, |it| it.fit(response))
    }

    pub(super) fn declares(&self, meaning: ResponseMeaning, response: &RawResponse) -> bool {
        self.fit(meaning, response) != RuleFit::None
    }

    /// Returns the text with which the response names the leader.
    pub(super) fn leader_hint(&self, response: &RawResponse) -> Option<String> {
        let part = self.leader_hint.as_ref()?;
        match part.find(response, serde_json::from_str(response.body()).ok().as_ref())? {
            Value::String(text) => Some(text),
            other => Some(other.to_string()),
        }
    }

    /// Returns whether `absent` matches. A refusal often has no value either, so `failed` wins,
    /// unless it matches only the status or a part of the text that `absent` matches.
    fn is_absent(&self, response: &RawResponse) -> bool {
        let Some(absent) = self.absent.as_ref().filter(|it| it.matches(response)) else {
            return false;
        };
        // These come from a proxy, or from a node that cannot look the key up.
        let is_outage = matches!(
            response.status,
            ResponseStatus::Http(502..=504) | ResponseStatus::Grpc(DEADLINE_EXCEEDED | UNAVAILABLE)
        );
        if is_outage && !absent.has_status_of(response) {
            return false;
        }
        let found = absent.find(response);
        let is_inside = |part: &Range<usize>| {
            found.iter().any(|it| it != part && it.start <= part.start && part.end <= it.end)
        };
        self.failed.find(response).iter().all(is_inside)
            && !(found.is_empty() && self.failed.has_status_of(response))
    }

    /// Determines an operation's outcome from its complete response.
    pub(in crate::stores::cluster_file) fn classify(
        &self,
        operation: &ClientOperation,
        response: &RawResponse,
    ) -> ClientOutcome {
        let error = |kind: &str| OperationError::new(kind.to_owned(), response.to_string());
        let by_status = || match response.status {
            ResponseStatus::Http(status) => error(&format!("http-{status}")),
            ResponseStatus::Grpc(status) => error(&format!("grpc-{status}")),
            ResponseStatus::ExitCode(code) => error(&format!("exit-{code}")),
            _ => error("error-response"),
        };
        if self.unknown.matches(response) {
            return ClientOutcome::Unknown(by_status());
        }
        // Only reads and deletes have no argument.
        let may_be_absent = operation.argument == OperationArgument::None;
        if may_be_absent && self.is_absent(response) {
            return ClientOutcome::Ok(ObservedValue::Nothing);
        }
        if self.failed.matches(response) {
            return ClientOutcome::Failed(by_status());
        }
        let has_timed_out = !response.has_good_status() && has_timeout_phrase(&response.text);
        let may_be_mismatch =
            operation.f == ClientFunction::Cas && (!has_timed_out || self.table.mismatch.is_some());
        if may_be_mismatch && self.mismatch.matches(response) {
            return ClientOutcome::Failed(error(MISMATCH));
        }
        let reads = operation.f.is_read_only();
        let is_listed = !reads && self.ok.as_ref().is_some_and(|it| it.has_status_of(response));
        match response.status {
            _ if response.has_good_status() || is_listed => self
                .interpret_success(response, reads)
                .unwrap_or_else(|| ClientOutcome::Unknown(error(UNMATCHED_RESPONSE))),
            _ if has_timed_out => ClientOutcome::Unknown(by_status()),
            _ if response.is_not_found() && may_be_absent && self.absent.is_none() => {
                ClientOutcome::Ok(ObservedValue::Nothing)
            }
            ResponseStatus::Http(it @ 400..500) if !INDETERMINATE_STATUSES.contains(&it) => {
                ClientOutcome::Failed(by_status())
            }
            _ => ClientOutcome::Unknown(by_status()),
        }
    }

    /// Applies `ok` or `value` to a response with a good status. Returns `None` if it does not match.
    fn interpret_success(&self, response: &RawResponse, reads: bool) -> Option<ClientOutcome> {
        let json: Option<Value> = serde_json::from_str(response.body()).ok();
        // A rule that looks at the text overrides the search for an error field.
        let (has_text_rule, pointer) = match (reads, &self.value) {
            (true, Some(ResponsePart::Pointer(pointer))) => (false, Some(pointer.as_str())),
            (true, value) => (value.is_some(), None),
            (false, _) => (self.ok.as_ref().is_some_and(|it| !it.find(response).is_empty()), None),
        };
        let error = json.as_ref().and_then(|json| find_embedded_error(json, pointer));
        if let Some(error) = error.filter(|_| !has_text_rule) {
            let error = OperationError::new(ERROR_IN_RESPONSE, hide(&error_message(error)));
            return Some(ClientOutcome::Unknown(error));
        }
        if !reads {
            let is_ok = self.ok.as_ref().map_or(self.is_http(), |it| it.matches(response));
            return is_ok.then_some(ClientOutcome::Ok(ObservedValue::Nothing));
        }
        let is_missing = (self.is_http() || self.is_grpc()) && pointer.is_some() && json.is_some();
        let value = match &self.value {
            Some(part) => {
                part.find(response, json.as_ref()).or(is_missing.then_some(Value::Null))?
            }
            None => json.unwrap_or_else(|| response.body().trim().into()),
        };
        let is_understood = match parse_json_value(&value) {
            ObservedValue::Nothing if self.absent.is_some() => false,
            ObservedValue::Number(_) => true,
            _ => self.is_http() || self.value.is_some(),
        };
        is_understood.then(|| ClientOutcome::Ok(parse_json_value(&value)))
    }
}

fn parse_text_value(text: &str) -> ObservedValue {
    match ObservedValue::from_text(Some(text).filter(|text| !text.is_empty())) {
        ObservedValue::Foreign(_) => ObservedValue::foreign(&hide(text)),
        value => value,
    }
}

/// Converts a JSON value to a read result. A string of digits counts as a number.
pub(in crate::stores::cluster_file) fn parse_json_value(value: &Value) -> ObservedValue {
    match value {
        Value::Null => ObservedValue::Nothing,
        Value::String(text) => parse_text_value(text),
        Value::Array(elements) if elements.iter().all(Value::is_i64) => {
            ObservedValue::List(elements.iter().filter_map(Value::as_i64).collect())
        }
        other => parse_text_value(&other.to_string()),
    }
}

//! Derives lines for a table of requests from recorded responses.

use std::fmt;

use serde_json::Value;
use squall_checker::history::fault_remarks::PROPOSAL_HEAD;
use squall_checker::sorting::LightSort as _;
use squall_workloads::OperationError;

use super::super::requests::wording::{
    format_rules, has_any_phrase, has_timeout_phrase, rule_for_form, toml_string,
};
use super::super::requests::{InferredRules, RequestTable, ResponseRule, ResponseRules};
use super::ExchangeAttempt;
use crate::stores::client::raw_exchange::RawResponse;
use crate::support::codec;
use crate::support::text_form::{fixed_parts, fixed_parts_of_response, variable_words};

/// Phrases with which followers refuse requests, without spaces and punctuation.
const FOLLOWER_PHRASES: &str =
    "notleader nottheleader notaleader wrongleader notprimary notmaster readonly redirect moved";

/// Longer text does not make a readable rule.
const RULE_BYTES_MAX: usize = 100;

/// Returns whether `error` says that a node or a proxy gave up waiting. Such a response must never
/// be proposed as a definite failure.
pub(crate) fn mentions_timeout(error: &OperationError) -> bool {
    ["http-408", "http-504"].contains(&&*error.kind) || has_timeout_phrase(&error.message)
}

/// Decides on a word of a response, given its field's name or the text before it, and the word.
type IsWanted<'a> = &'a dyn Fn(&str, &str) -> bool;

/// Returns whether `response` says that its node does not lead, or names the node that `is_leader`.
pub(super) fn is_followers_response(response: &RawResponse, is_leader: IsWanted<'_>) -> bool {
    has_any_phrase(&response.text, FOLLOWER_PHRASES)
        || (response.text.lines().any(|it| line_expression(it, is_leader).is_some())
            && !has_any_phrase(&response.text, "unreach forward connect dial"))
}

/// The lines to add to a table of requests. There are none for other clients.
pub(super) struct ProposedLines {
    name: &'static str,
    table: RequestTable,
    lines: Vec<String>,
    /// The proposed rules for the fields that an exchange can prove.
    pub(super) rules: InferredRules,
    /// Rules avoid this text if they can.
    pub(super) common_text: String,
}

impl ProposedLines {
    pub(super) fn new(current: Option<&ResponseRules>) -> ProposedLines {
        ProposedLines {
            name: current.map_or("", |it| it.transport.name()),
            table: current.map(|it| it.table.clone()).unwrap_or_default(),
            lines: Vec::new(),
            rules: InferredRules::default(),
            common_text: String::new(),
        }
    }

    /// Also proposes the `inferred` rules, unless their fields have newer ones.
    pub(super) fn add_inferred(&mut self, inferred: &InferredRules) {
        let field_of = |line: &String| line.split(' ').next().map(str::to_owned);
        let mut lines = inferred.lines();
        lines.retain(|line| self.lines.iter().all(|it| field_of(it) != field_of(line)));
        self.lines.splice(0..0, lines);
    }

    pub(super) fn add_integer_keys(&mut self) {
        self.lines.push("integer_keys = true".into());
    }

    pub(super) fn add_response_end(&mut self) {
        if self.table.response_end.is_none() {
            self.lines.push("response_end = ''".into());
            self.rules.response_end = Some(String::new());
        }
    }

    /// Returns a note that quotes the first of `attempts`, if there are lines to propose.
    pub(super) fn to_note(&self, why: &str, attempts: &[&ExchangeAttempt]) -> String {
        let first = attempts.first().filter(|_| !self.lines.is_empty());
        first.map(|it| format!("note: {why}\n{}{self}\n", it.quote())).unwrap_or_default()
    }

    /// Proposes rules for `field` that match all of `wanted` and none of `others`, after those that
    /// the field has.
    pub(super) fn add_rules(
        &mut self,
        field: &str,
        wanted: &[&RawResponse],
        others: &[&RawResponse],
    ) {
        let mut rules = match field {
            "failed" => self.table.failed.clone(),
            "ok" => self.table.ok.clone().unwrap_or_default(),
            "mismatch" => self.table.mismatch.clone().unwrap_or_default(),
            _ => self.table.absent.clone().unwrap_or_default(),
        };
        let (n_old, mut new) = (rules.len(), Vec::new());
        for response in wanted.iter().filter(|it| !has_timeout_phrase(&it.text)) {
            if !new.iter().any(|rule| is_match(rule, response)) {
                // What matches a part of `ok` or `absent` counts only in a form that was confirmed. The
                // other lists are taken at their word.
                let candidates = match field {
                    "ok" | "absent" => candidate_rules(response, &self.common_text).collect(),
                    _ if !response.text.trim().is_empty() => vec![rule_for_form(response)],
                    "mismatch" => Vec::from_iter(response.code().map(ResponseRule::Status)),
                    _ => Vec::new(),
                };
                new.extend(candidates.into_iter().find(|rule| {
                    !rules.contains(rule) && !others.iter().any(|it| is_match(rule, it))
                }));
            }
        }
        rules.append(&mut new);
        if rules.len() > n_old {
            let condition = match field {
                "failed" => "  # only if it never takes effect",
                "absent"
                    if wanted.iter().any(|it| it.text.trim().is_empty() && !it.is_not_found()) =>
                {
                    "  # only if no error looks the same"
                }
                _ => "",
            };
            self.lines.push(format_rules(field, &rules) + condition);
            match field {
                "ok" => self.rules.ok = Some(rules),
                "absent" => self.rules.absent = Some(rules),
                _ => {}
            }
        }
    }

    /// Proposes a JSON pointer or a regular expression for the word of `response` that `is_wanted`.
    /// Returns whether there is one.
    pub(super) fn add_location(
        &mut self,
        field: &str,
        response: &RawResponse,
        is_wanted: IsWanted<'_>,
    ) -> bool {
        let json = codec::from_json::<Value>(response.body()).ok();
        let pointer =
            json.and_then(|json| find_pointer("", &json, is_wanted)).filter(|it| !it.is_empty());
        let location =
            pointer.or_else(|| response.text.lines().find_map(|it| line_expression(it, is_wanted)));
        let old = if field == "value" { &self.table.value } else { &self.table.leader_hint };
        let Some(location) = location.filter(|it| Some(it) != old.as_ref()) else { return false };
        self.lines.push(format!("{field} = {}", toml_string(&location)));
        if field == "value" {
            self.rules.value = Some(location);
        }
        true
    }
}

impl fmt::Display for ProposedLines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !(self.lines.is_empty() || self.name.is_empty()) {
            write!(f, "\n{PROPOSAL_HEAD}`[{}]`:\n  {}", self.name, self.lines.join("\n  "))?;
        }
        Ok(())
    }
}

fn is_match(rule: &ResponseRule, response: &RawResponse) -> bool {
    match rule {
        ResponseRule::Status(status) => response.code() == Some(*status),
        ResponseRule::Text(text) if text.is_empty() => response.text.trim().is_empty(),
        ResponseRule::Text(text) => response.text.contains(text.as_str()),
        ResponseRule::Regex { regex } => {
            regex::Regex::new(regex).is_ok_and(|it| it.is_match(&response.text))
        }
    }
}

/// Returns rules that match `response`, the most specific first.
fn candidate_rules<'a>(
    response: &'a RawResponse,
    avoided: &str,
) -> impl Iterator<Item = ResponseRule> + use<'a> {
    fn trim(text: &str) -> &str {
        text.trim_matches(|it: char| it.is_whitespace() || "{}[],:=".contains(it))
    }
    let parts = response.text.lines().flat_map(fixed_parts_of_response).map(|part| {
        // A part may begin or end inside a JSON string.
        let part = part.strip_prefix("\",").unwrap_or(part);
        let is_open = part.matches('"').count() % 2 == 1;
        trim(part.strip_suffix('"').filter(|_| is_open).unwrap_or(part))
    });
    let mut parts = Vec::from_iter(parts.filter(|it| it.contains(char::is_alphabetic)));
    // Refusals and timeouts often differ only in their message.
    let has_message = |part: &str| part.contains("\":\"") || part.contains("\": \"");
    parts.light_sort_by_key(|it| {
        std::cmp::Reverse((!avoided.contains(it), has_message(it), it.len()))
    });
    // The whole text, unless it has a key, a value or a time: `{}`, `{"ok":1}` or nothing.
    let text = response.text.trim();
    let is_fixed = variable_words(text).all(|it| it.len() == 1);
    let is_empty = text.is_empty() && response.code().is_some();
    let whole = (is_fixed && !is_empty).then(|| {
        match text.contains(char::is_alphabetic) || text.is_empty() {
            true => ResponseRule::Text(text.into()),
            false => ResponseRule::Regex {
                regex: format!(r"\A{}\s*\z", regex::escape(text).replace('\n', r"\n")),
            },
        }
    });
    let exact = (text.len() <= RULE_BYTES_MAX && !is_empty).then(|| rule_for_form(response));
    let parts = parts.into_iter().filter(|it| it.len() <= RULE_BYTES_MAX);
    let (status, empty) = (
        response.code().map(ResponseRule::Status),
        is_empty.then(|| ResponseRule::Text(String::new())),
    );
    parts
        .map(|it| ResponseRule::Text(it.into()))
        .chain(whole)
        .chain(empty)
        .chain(exact)
        .chain(status)
}

fn find_pointer(label: &str, json: &Value, is_wanted: IsWanted<'_>) -> Option<String> {
    let below = |name: &str, json: &Value| {
        let rest = find_pointer(name, json, is_wanted)?;
        Some(format!("/{}{rest}", name.replace('~', "~0").replace('/', "~1")))
    };
    match json {
        Value::Object(fields) => {
            // A field that is named after the key is not there for other keys.
            let mut fields = fields.iter().filter(|(name, _)| !name.contains("squall"));
            fields.find_map(|(name, it)| below(name, it))
        }
        Value::Array(items) => (0..).zip(items).find_map(|(at, it)| below(&at.to_string(), it)),
        Value::String(text) => is_wanted(label, text).then(String::new),
        other => is_wanted(label, &other.to_string()).then(String::new),
    }
}

/// Returns an expression for all of `line`, with a group for the word that `is_wanted`.
fn line_expression(line: &str, is_wanted: IsWanted<'_>) -> Option<String> {
    let mut words = variable_words(line).map(|it| &line[it]).enumerate();
    let (parts, mut expression) = (fixed_parts(line), "^".to_owned());
    let (index, word) = words.find(|(at, it)| is_wanted(parts[*at], it.trim_end_matches('.')))?;
    for (at, part) in parts.iter().enumerate() {
        expression += &regex::escape(part).replace('0', r"\d+");
        expression += match at {
            _ if at + 1 == parts.len() => "$",
            _ if at == index && word.ends_with('.') => r"(\S+)\.",
            _ if at == index => r"(\S+)",
            _ => r"\S+",
        };
    }
    Some(expression)
}

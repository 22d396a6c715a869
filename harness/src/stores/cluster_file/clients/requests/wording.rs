//! Recognizes the words with which responses speak of timeouts and errors, and writes rules for them.

use serde_json::Value;
use squall_checker::escape::needs_escaping;

use super::table::ResponseRule;
use crate::stores::client::raw_exchange::RawResponse;
use crate::support::text_form::variable_words_of_response;

/// Phrases that indicate a timeout, after which a write may still take effect.
const TIMEOUT_PHRASES: &str =
    "timeout,time-out,time out,timed out,time limit,deadline,too long,timedout,timed_out,cancel";

/// Words that no acknowledgement has.
const ERROR_WORDS: &str = "err error fail failed failure exception not cannot unable unknown unavailable \
    lost abort aborted retry leadership unsure maybe";

/// Phrases for a missing key, without spaces and punctuation.
const ABSENCE_PHRASES: &str =
    "notfound nosuch nokey novalue unknownkey foundfalse exist missing absent empty nil null none";

/// Returns whether `text` has one of the `phrases`, however it spaces and capitalizes it.
pub(in crate::stores::cluster_file) fn has_any_phrase(text: &str, phrases: &str) -> bool {
    let letters = text.to_lowercase().replace(|it: char| !it.is_ascii_alphabetic(), "");
    phrases.split(' ').any(|it| letters.contains(it))
}

pub(in crate::stores::cluster_file) fn names_missing_key(response: &RawResponse) -> bool {
    response.is_not_found() || has_any_phrase(&response.text, ABSENCE_PHRASES)
}

pub(in crate::stores::cluster_file) fn has_timeout_phrase(text: &str) -> bool {
    let text = text.to_lowercase();
    TIMEOUT_PHRASES.split(',').any(|phrase| text.contains(phrase))
}

/// Returns whether `response` reports an error. Only its last line counts, as a command may log its
/// attempts first. In JSON, only the values count.
pub(in crate::stores::cluster_file) fn looks_like_error(response: &RawResponse) -> bool {
    if let Ok(json) = serde_json::from_str(response.body()) {
        return has_error_value("", &json);
    }
    let text = if response.body().trim().is_empty() { &response.text } else { response.body() };
    text.trim().lines().last().is_some_and(has_error_word)
}

fn has_error_word(text: &str) -> bool {
    let mut words = text.split(|it: char| !it.is_ascii_alphabetic());
    has_timeout_phrase(text)
        || words.any(|word| ERROR_WORDS.split(' ').any(|it| it.eq_ignore_ascii_case(word)))
}

fn has_error_value(name: &str, json: &Value) -> bool {
    match json {
        Value::Object(fields) => fields.iter().any(|(name, it)| has_error_value(name, it)),
        Value::String(text) => has_error_word(text),
        Value::Bool(false) => ["ok", "success"].iter().any(|it| it.eq_ignore_ascii_case(name)),
        _ => false,
    }
}

/// Returns a rule for the responses that have all the words of `response`, and no others. A part of
/// them, such as `not leader`, could also occur in a response that means something else.
pub(in crate::stores::cluster_file) fn rule_for_form(response: &RawResponse) -> ResponseRule {
    let text = response.text.trim();
    if text.is_empty() {
        return ResponseRule::Text(String::new());
    }
    let mut pattern = String::new();
    let mut start = 0;
    for word in variable_words_of_response(text) {
        pattern += &regex::escape(&text[start..word.start]);
        start = word.end;
        let is_number = text[word].bytes().all(|it| it.is_ascii_digit());
        pattern += if is_number { r"\d+" } else { r"[\w./+-]*\d[\w./+-]*" };
    }
    pattern += &regex::escape(&text[start..]);
    // Rules see the secret itself, not its mask.
    while let Some((before, rest)) = pattern.split_once(r"\$\{")
        && let Some((_, after)) = rest.split_once(r"\}")
    {
        pattern = format!("{before}.+{after}");
    }
    let pattern = pattern.replace('\n', r"\n").replace('\r', r"\r");
    let before = if response.text.starts_with(text) { "" } else { r"\s*" };
    ResponseRule::Regex { regex: format!(r"\A{before}{pattern}\s*\z") }
}

/// Returns a line such as `failed = [409, 'busy']`.
pub(in crate::stores::cluster_file) fn format_rules(field: &str, rules: &[ResponseRule]) -> String {
    let rules = rules.iter().map(|rule| match rule {
        ResponseRule::Status(status) => status.to_string(),
        ResponseRule::Text(text) => toml_string(text),
        ResponseRule::Regex { regex } => format!("{{ regex = {} }}", toml_string(regex)),
    });
    format!("{field} = [{}]", Vec::from_iter(rules).join(", "))
}

pub(in crate::stores::cluster_file) fn toml_string(text: &str) -> String {
    if !text.contains(|it: char| it == '\'' || needs_escaping(it)) {
        return format!("'{text}'");
    }
    // What is left raw would be printed with an escape that TOML lacks.
    let escape = |it: char| match needs_escaping(it) {
        true => format!("\\U{:08X}", u32::from(it)),
        false => it.to_string(),
    };
    Value::from(text).to_string().chars().map(escape).collect()
}

//! The cluster file's `[log]` table: patterns for lines that must never appear in a node's log, and
//! for the line that announces a new leader.

use std::borrow::Cow;
use std::collections::BTreeSet;

use regex::bytes::{Regex, RegexBuilder};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// Name of the regex capture group that holds the term in a leader pattern.
const TERM: &str = "term";
const GROUP: &str = "group";

/// Matches lines about a pre-vote, which does not elect a leader.
const PRE_VOTE_PATTERN: &str = r"(?i)pre-?\s?(vote|candidate|election|campaign)";

/// Patterns to search for in the nodes' logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "LogTable")]
pub(crate) struct LogSection {
    /// Regular expressions for lines that must never appear in a node's log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub never: Vec<LogPattern>,
    /// A regular expression for the line that a node logs when it becomes the leader, such as
    /// `became leader at term (?<term>\d+)`. For a store with several consensus groups, also
    /// capture `(?<group>…)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<LeaderLogPattern>,
    /// Whether two leaders in the same term count as a violation. By default they do, and the
    /// verdict is unknown if `leader` captures no group or a fault may have erased a vote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_decides: Option<bool>,
}

impl LogSection {
    /// Checks that `leader_decides` is set only together with `leader`.
    pub(in crate::stores::cluster_file) fn validate(&self) -> Result<(), String> {
        if self.leader_decides == Some(true) && self.leader.is_none() {
            return Err(
                "`log.leader_decides` requires `log.leader`, the pattern of the line that a node \
                 logs when it becomes leader"
                    .into(),
            );
        }
        Ok(())
    }

    /// Compiles the patterns.
    ///
    /// # Errors
    /// If a pattern is invalid, which parsing the file has already ruled out.
    pub(crate) fn compile_rules(&self) -> Result<LogRules, String> {
        let never =
            self.never.iter().map(|LogPattern(text)| Ok((text.clone(), compile_regex(text)?)));
        let leader = self.leader.as_ref().map(|LeaderLogPattern(text)| compile_regex(text));
        Ok(LogRules {
            never: never.collect::<Result<_, String>>()?,
            leader: leader.transpose()?,
            pre_vote: compile_regex(PRE_VOTE_PATTERN)?,
            leader_decides: self.leader_decides,
        })
    }
}

/// A validated regular expression for log lines. It must not match the empty string.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LogPattern(String);

impl TryFrom<String> for LogPattern {
    type Error = String;

    fn try_from(text: String) -> Result<LogPattern, String> {
        let is_empty = compile_regex(&text)?.is_match(b"");
        if is_empty {
            return Err(format!("the pattern \"{text}\" matches every line"));
        }
        Ok(LogPattern(text))
    }
}

impl From<LogPattern> for String {
    fn from(LogPattern(text): LogPattern) -> String {
        text
    }
}

/// A regular expression that captures `(?<term>…)` and optionally `(?<group>…)`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LeaderLogPattern(String);

impl TryFrom<String> for LeaderLogPattern {
    type Error = String;

    fn try_from(text: String) -> Result<LeaderLogPattern, String> {
        let expression = compile_regex(&text)?;
        let names: BTreeSet<&str> = expression.capture_names().flatten().collect();
        if !names.contains(TERM) {
            return Err(format!(
                "the pattern \"{text}\" does not capture the term; add a named group such as \
                 (?<term>\\d+)"
            ));
        }
        if let Some(other) = names.iter().find(|name| ![TERM, GROUP].contains(name)) {
            return Err(format!(
                "the pattern \"{text}\" has the unknown capture group \"{other}\"; only \
                 \"{TERM}\" and \"{GROUP}\" are allowed"
            ));
        }
        Ok(LeaderLogPattern(text))
    }
}

impl From<LeaderLogPattern> for String {
    fn from(LeaderLogPattern(text): LeaderLogPattern) -> String {
        text
    }
}

impl JsonSchema for LogPattern {
    fn schema_name() -> Cow<'static, str> {
        "Expression".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "format": "regex" })
    }
}

impl JsonSchema for LeaderLogPattern {
    fn schema_name() -> Cow<'static, str> {
        "LeaderExpression".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "format": "regex" })
    }
}

/// Compiles a regex that matches bytes, since logs need not be UTF-8.
///
/// The error message puts the pattern in double quotes. In backticks, Squall would take it for a
/// misspelt name and suggest a correction.
pub(in crate::stores::cluster_file) fn compile_regex(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(text).unicode(false).build().map_err(|error| {
        // The last line states the error; the lines before it only point at the position.
        let message = error.to_string();
        let what = message.lines().last().unwrap_or_default().trim();
        format!("\"{text}\": {}", what.strip_prefix("error: ").unwrap_or(what))
    })
}

/// The compiled patterns of a `[log]` table.
#[derive(Debug)]
pub(crate) struct LogRules {
    never: Vec<(String, Regex)>,
    leader: Option<Regex>,
    pre_vote: Regex,
    /// Whether two leaders in one term count as a violation.
    pub(crate) leader_decides: Option<bool>,
}

impl LogRules {
    /// Returns the first `never` pattern that matches `line`.
    pub(crate) fn find_forbidden(&self, line: &[u8]) -> Option<&str> {
        let broken = self.never.iter().find(|(_, expression)| expression.is_match(line));
        broken.map(|(text, _)| text.as_str())
    }

    /// Returns the group and term if `line` announces a leader. Ignores pre-votes and non-numeric
    /// terms.
    pub(crate) fn parse_leader_claim(&self, line: &[u8]) -> Option<(Option<String>, u64)> {
        let found = self.leader.as_ref()?.captures(line)?;
        let text = |name: &str| Some(String::from_utf8_lossy(found.name(name)?.as_bytes()));
        let term = text(TERM)?.parse().ok()?;
        (!self.pre_vote.is_match(line)).then(|| (text(GROUP).map(Cow::into_owned), term))
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::ClusterFile;
    use super::*;

    fn file(table: &str) -> Result<ClusterFile, String> {
        ClusterFile::from_toml(&format!("run = 'x'\nport = 1\nclient = 'c'\n[log]\n{table}\n"))
    }

    fn rules(table: &str) -> LogRules {
        let file = file(table).expect("the table is right");
        file.log.expect("the file has one").compile_rules().expect("it was read")
    }

    #[test]
    fn an_invalid_pattern_is_rejected_with_its_position() {
        for (table, expected) in [
            ("never = ['a', '(b']", "line 5, column 15: \"(b\": unclosed group"),
            ("never = ['a', '']", "line 5, column 15: the pattern \"\" matches every line"),
            (
                "leader = 'leads'",
                "line 5, column 10: the pattern \"leads\" does not capture the term",
            ),
            (r"leader = '(?<term>\d+) (?<node>.)'", "unknown capture group \"node\""),
            (r"leader = '(?=x)(?<term>\d+)'", "look-around"),
            ("leader_decides = true", "requires `log.leader`"),
            ("nevr = []", "did you mean `never`?"),
        ] {
            let error = file(table).expect_err("this is a mistake");
            assert!(error.contains(expected), "`{error}` does not say `{expected}`");
        }
    }

    #[test]
    fn a_line_that_no_node_may_log_is_found_among_any_bytes() {
        let rules = rules("never = ['DATA RACE', '^panic:', 'é']");
        assert_eq!(rules.find_forbidden(b"\xff WARNING: DATA RACE"), Some("DATA RACE"));
        assert_eq!(rules.find_forbidden("caf\u{e9}".as_bytes()), Some("é"));
        assert_eq!(rules.find_forbidden(b"no panic: all is well"), None);
    }

    #[test]
    fn leader_lines_yield_their_term_and_pre_votes_are_ignored() {
        let rules =
            rules(r"leader = '(?:shard (?<group>\w+): )?became leader at term (?<term>\d+)'");
        assert_eq!(rules.parse_leader_claim(b"x became leader at term 7"), Some((None, 7)));
        assert_eq!(
            rules.parse_leader_claim(b"shard a: became leader at term 7"),
            Some((Some("a".into()), 7))
        );
        for no in [
            "pre-vote: became leader at term 7",
            "PreCandidate became leader at term 7",
            "became leader at term 99999999999999999999999",
            "became follower at term 7",
        ] {
            assert_eq!(rules.parse_leader_claim(no.as_bytes()), None, "{no}");
        }
    }
}

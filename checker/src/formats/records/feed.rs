//! Handles change feed lines among the records of a file from another tool.
//!
//! They use Squall's field names, except that the time, type and process may be named as in the
//! operations. Their times are converted once the time scale of the operations is known.

use super::clock::Stamp;
use super::given::FieldNames;
use super::layout::Layout;
use super::record::{Record, words};
use super::roles::Role;
use super::source::at;
use crate::formats::edn::json::without_keywords;
use crate::formats::keys::unquoted;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::feeds::Feeds;

/// A change feed line whose timestamp is not yet scaled.
pub(super) struct FeedLine {
    pub(super) line: u64,
    pub(super) time: Stamp,
    /// The members of the line's JSON object, without the time.
    members: String,
}

fn role(name: &str, given: &FieldNames) -> Option<Role> {
    given.role(name).or_else(|| Role::of_field(name))
}

/// Returns whether the record's type is `feed`.
pub(super) fn is_feed(record: &Record, given: &FieldNames) -> bool {
    record.fields.iter().any(|(name, value)| {
        matches!(value.as_str(), "\"feed\"" | "\":feed\"") && role(name, given) == Some(Role::Type)
    })
}

impl FeedLine {
    /// # Errors
    /// Fails if the record has no time.
    pub(super) fn new(
        record: &Record,
        line: u64,
        layout: &Layout,
        given: &FieldNames,
    ) -> Result<FeedLine, ReadError> {
        let (mut time, mut members, mut event) = (None, Vec::new(), Vec::new());
        let member = |name: &str, value: &str| format!("{}:{value}", serde_json::Value::from(name));
        for (name, value) in &record.fields {
            // The record parser flattened the `event` object, so reassemble it.
            if let Some((_, inner)) = name.split_once("event.") {
                event.push(member(inner, value));
                continue;
            }
            match role(name, given) {
                Some(Role::Time | Role::End | Role::Begin) => {
                    time = time.or(Stamp::of(value).map(|it| it.times(layout.factor(name))));
                }
                Some(Role::Process) => members.push(member("process", &quoted(value))),
                Some(role @ (Role::Type | Role::F | Role::Key | Role::Node)) if name != "event" => {
                    members.push(member(role.word(), &quoted(value)));
                }
                _ => members.push(member(name, value)),
            }
        }
        if !event.is_empty() {
            members.push(format!("\"event\":{{{}}}", event.join(",")));
        }
        let time = time.filter(|time| *time != Stamp::Never).ok_or_else(|| {
            at(line, ReadErrorKind::Row("a change feed line must have a `time`".into()))
        })?;
        Ok(FeedLine { line, time, members: members.join(",") })
    }

    /// Adds the line to a history's feeds, with `time_ns` on that history's time scale.
    ///
    /// # Errors
    /// Fails if the line is not a valid feed line.
    pub(super) fn add_to(&self, feeds: &mut Feeds, time_ns: u64) -> Result<(), ReadError> {
        let mut json = format!("{{\"time\":{time_ns},{}}}", self.members);
        if json.contains("{\":") || json.contains(":\":") {
            json = without_keywords(&json);
        }
        let taken = feeds.take(json.as_bytes(), self.line);
        taken.map(drop).map_err(|error| at(self.line, ReadErrorKind::Row(error.to_string())))
    }
}

fn quoted(json: &str) -> String {
    match json {
        "null" => json.to_owned(),
        _ => serde_json::Value::from(unquoted(&words(json))).to_string(),
    }
}

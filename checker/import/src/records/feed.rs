//! Handles change feed lines among the records of a file from another tool.
//!
//! They use Squall's field names, except that the time, type and process may be named as in the
//! operations. Their times are converted once the time scale of the operations is known.

use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::feeds::ChangeFeeds;

use super::clock::RawTimestamp;
use super::layout::FieldLayout;
use super::mapping::FieldMapping;
use super::record::{RawRecord, unquote};
use super::roles::FieldRole;
use super::source::error_at_line;
use crate::edn::json::keywords_to_strings;
use crate::keys::unquote_key;

/// A change feed record, kept until the file's time unit is known and its timestamp can be
/// converted.
pub(super) struct RawFeedRecord {
    pub(super) line: u64,
    pub(super) time: RawTimestamp,
    /// The record's fields other than the timestamp, as a JSON object without its braces.
    fields_json: String,
}

fn role_of_field(field_name: &str, mapping: &FieldMapping) -> Option<FieldRole> {
    mapping.role(field_name).or_else(|| FieldRole::from_field_name(field_name))
}

/// Returns whether the record's type is `feed`.
pub(super) fn is_change_feed_record(record: &RawRecord, mapping: &FieldMapping) -> bool {
    record.fields.iter().any(|(name, value)| {
        matches!(value.as_str(), "\"feed\"" | "\":feed\"")
            && role_of_field(name, mapping) == Some(FieldRole::Type)
    })
}

impl RawFeedRecord {
    /// # Errors
    /// Fails if the record has no time.
    pub(super) fn new(
        record: &RawRecord,
        line: u64,
        layout: &FieldLayout,
        mapping: &FieldMapping,
    ) -> Result<RawFeedRecord, HistoryReadError> {
        let (mut time, mut members, mut event) = (None, Vec::new(), Vec::new());
        let member = |name: &str, value: &str| format!("{}:{value}", serde_json::Value::from(name));
        for (name, value) in &record.fields {
            // The record parser flattened the `event` object, so reassemble it.
            if let Some((_, inner)) = name.split_once("event.") {
                event.push(member(inner, value));
                continue;
            }
            match role_of_field(name, mapping) {
                Some(FieldRole::Time | FieldRole::End | FieldRole::Begin) => {
                    time = time.or(RawTimestamp::parse(value)
                        .map(|it| it.scaled_by(layout.time_scale_factor(name))));
                }
                Some(FieldRole::Process) => members.push(member("process", &as_json_string(value))),
                Some(
                    role @ (FieldRole::Type | FieldRole::F | FieldRole::Key | FieldRole::Node),
                ) if name != "event" => {
                    members.push(member(role.option_name(), &as_json_string(value)));
                }
                _ => members.push(member(name, value)),
            }
        }
        if !event.is_empty() {
            members.push(format!("\"event\":{{{}}}", event.join(",")));
        }
        let time = time.filter(|time| *time != RawTimestamp::Never).ok_or_else(|| {
            error_at_line(line, ReadErrorKind::Row("a change feed line must have a `time`".into()))
        })?;
        Ok(RawFeedRecord { line, time, fields_json: members.join(",") })
    }

    /// Adds the line to a history's feeds, with `time_ns` on that history's time scale.
    ///
    /// # Errors
    /// Fails if the line is not a valid feed line.
    pub(super) fn append_to_feeds(
        &self,
        feeds: &mut ChangeFeeds,
        time_ns: u64,
    ) -> Result<(), HistoryReadError> {
        let mut json = format!("{{\"time\":{time_ns},{}}}", self.fields_json);
        if json.contains("{\":") || json.contains(":\":") {
            json = keywords_to_strings(&json);
        }
        let taken = feeds.try_add_line(json.as_bytes(), self.line);
        taken
            .map(drop)
            .map_err(|error| error_at_line(self.line, ReadErrorKind::Row(error.to_string())))
    }
}

fn as_json_string(json: &str) -> String {
    match json {
        "null" => json.to_owned(),
        _ => serde_json::Value::from(unquote_key(&unquote(json))).to_string(),
    }
}

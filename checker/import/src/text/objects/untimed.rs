//! Adds synthetic timestamps to histories that have none. Events keep their line order, which must
//! agree with their `index` fields if they have any.

use serde::Deserialize;
use serde::de::IgnoredAny;
use squall_history::time_mapping::SYNTHETIC_STEP_NS;

use crate::text::ReadDiagnostics;

/// Adds an increasing synthetic timestamp to each event line.
#[derive(Debug)]
pub(super) struct TimestampInserter {
    next_ns: u64,
    last_index: Option<u64>,
}

#[derive(Deserialize)]
struct EventLineFields {
    #[serde(rename = "type")]
    kind: Option<IgnoredAny>,
    process: Option<IgnoredAny>,
    time: Option<IgnoredAny>,
    index: Option<u64>,
}

impl TimestampInserter {
    /// Creates an inserter if the history needs one: its first object has `type` and `process` but
    /// no `time`. Otherwise returns `None`.
    pub(super) fn from_first_object(
        object: &[u8],
        diagnostics: &ReadDiagnostics,
    ) -> Option<TimestampInserter> {
        let fields: EventLineFields = serde_json::from_slice(object).ok()?;
        if fields.kind.is_none() || fields.process.is_none() || fields.time.is_some() {
            return None;
        }
        let order = if fields.index.is_some() { "`index`" } else { "lines" };
        diagnostics.add_note(format!(
            "the operations have no `time`, so they are ordered by their {order}"
        ));
        diagnostics.record_missing_timestamps();
        Some(TimestampInserter { next_ns: 0, last_index: None })
    }

    /// Returns the object with a `time` field added.
    ///
    /// # Errors
    /// Fails if the object already has a time, or its `index` is out of order.
    pub(super) fn insert_time(&mut self, object: &[u8]) -> Result<Vec<u8>, String> {
        // Leave malformed objects for the reader to reject.
        let Ok(fields) = serde_json::from_slice::<EventLineFields>(object) else {
            return Ok(object.to_vec());
        };
        if fields.time.is_some() {
            return Err(
                "this event has a `time`, but the first event does not; add `time` to all events \
                 or remove it from all"
                    .into(),
            );
        }
        if let (Some(last), Some(index)) = (self.last_index, fields.index)
            && index <= last
        {
            return Err(format!(
                "`index` {index} is out of order after {last}; sort the file first: `jq -sc \
                 'sort_by(.index)[]' FILE`"
            ));
        }
        self.last_index = fields.index;
        let rest = object.strip_prefix(b"{").unwrap_or(object);
        let timed = [format!("{{\"time\":{},", self.next_ns).as_bytes(), rest].concat();
        self.next_ns += SYNTHETIC_STEP_NS;
        Ok(timed)
    }
}

//! Histories without times: their order is the order of the lines, and of the indices where there
//! are some.

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::formats::text::Findings;
use crate::history::moments::STEP_NS;

/// Gives each line a time.
#[derive(Debug)]
pub(super) struct Untimed {
    next_ns: u64,
    last_index: Option<u64>,
}

#[derive(Deserialize)]
struct Fields {
    #[serde(rename = "type")]
    kind: Option<IgnoredAny>,
    process: Option<IgnoredAny>,
    time: Option<IgnoredAny>,
    index: Option<u64>,
}

impl Untimed {
    /// Whether the history that begins with this object has no times.
    pub(super) fn of_first(object: &[u8], findings: &Findings) -> Option<Untimed> {
        let fields: Fields = serde_json::from_slice(object).ok()?;
        if fields.kind.is_none() || fields.process.is_none() || fields.time.is_some() {
            return None;
        }
        let order = if fields.index.is_some() { "`index`" } else { "lines" };
        findings
            .note(format!("the operations have no `time`, so they are ordered by their {order}"));
        findings.without_times();
        Some(Untimed { next_ns: 0, last_index: None })
    }

    /// The object with a time.
    ///
    /// # Errors
    /// With what is wrong, if it has one already, or stands in the wrong place.
    pub(super) fn timed(&mut self, object: &[u8]) -> Result<Vec<u8>, String> {
        // What is no object of this kind is refused by the reader.
        let Ok(fields) = serde_json::from_slice::<Fields>(object) else {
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
        self.next_ns += STEP_NS;
        Ok(timed)
    }
}

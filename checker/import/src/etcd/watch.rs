//! Imports the watches that etcd's robustness tests save in `watch.json` as change feeds.
//!
//! Since etcd 3.7, every field of a response or an event is omitted if it is empty or zero, and so
//! is an empty list of responses.

use serde::Deserialize;
use serde_json::{Value, json};
use squall_history::feeds::ChangeFeeds;

use super::record::ValueOrHash;

/// One etcd watch request with all of its responses.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EtcdWatch {
    request: WatchRequest,
    responses: Option<Vec<WatchResponse>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[derive(Default)]
struct WatchRequest {
    key: String,
    /// The start revision; 0 means the next change.
    revision: i64,
    with_prefix: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct WatchResponse {
    events: Option<Vec<EtcdWatchEvent>>,
    is_progress_notify: bool,
    revision: i64,
    /// Arrival time in nanoseconds, on the same clock as the operations.
    time: u64,
    /// Why the watch ended, such as a compaction of its start revision.
    error: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct EtcdWatchEvent {
    #[serde(rename = "Type")]
    kind: String,
    key: String,
    value: ValueOrHash,
    revision: i64,
}

impl EtcdWatchEvent {
    fn to_json(&self) -> Value {
        let value =
            if self.kind == "delete-operation" { Value::Null } else { self.value.to_json() };
        json!({ "key": self.key, "value": value, "revision": self.revision })
    }
}

impl EtcdWatch {
    /// Appends this watch's events to the change feeds, under the process name
    /// `watch {watch_number}`. Every event gets `line` as its line number.
    pub(super) fn append_to_feeds(&self, feeds: &mut ChangeFeeds, watch_number: usize, line: u64) {
        let mut emit = |time: u64, fields: Value| {
            let mut object =
                json!({ "time": time, "type": "feed", "process": format!("watch {watch_number}") });
            if let (Value::Object(object), Value::Object(fields)) = (&mut object, fields) {
                object.extend(fields);
            }
            let added = feeds.try_add_line(object.to_string().as_bytes(), line);
            assert!(!cfg!(test) || matches!(added, Ok(true)), "{added:?}");
        };
        let WatchRequest { key, revision, with_prefix } = &self.request;
        let responses = self.responses.iter().flatten();
        let start_ns = responses.clone().next().map_or(0, |first| first.time);
        let name = if *with_prefix { "prefix" } else { "key" };
        let from = (*revision > 0).then_some(*revision);
        emit(start_ns, json!({ "f": "watch", name: key, "from": from }));
        // The file has no opening time, but the watch must have been open at its first response,
        // unless that is a refusal.
        if responses.clone().next().is_some_and(|first| {
            first.error.is_empty() || first.events.iter().flatten().next().is_some()
        }) {
            emit(start_ns, json!({ "opened": {} }));
        }
        for response in responses {
            let events: Vec<Value> =
                response.events.iter().flatten().map(EtcdWatchEvent::to_json).collect();
            if !events.is_empty() {
                emit(response.time, json!({ "events": events }));
            } else if response.is_progress_notify && response.revision > 0 {
                emit(response.time, json!({ "bookmark": response.revision }));
            }
        }
    }
}

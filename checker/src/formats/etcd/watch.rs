//! Imports the watches that etcd's robustness tests save in `watch.json` as change feeds.

use serde::Deserialize;
use serde_json::{Value, json};

use super::record::Text;
use crate::history::feeds::Feeds;

/// One etcd watch request with all of its responses.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Watch {
    request: Request,
    responses: Option<Vec<Response>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[derive(Default)]
struct Request {
    key: String,
    /// The start revision; 0 means the next change.
    revision: i64,
    with_prefix: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    #[serde(default)]
    events: Option<Vec<Event>>,
    #[serde(default)]
    is_progress_notify: bool,
    revision: i64,
    /// Arrival time in nanoseconds, on the same clock as the operations.
    time: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    #[serde(rename = "Type")]
    kind: String,
    key: String,
    #[serde(default)]
    value: Text,
    revision: i64,
}

impl Event {
    fn json(&self) -> Value {
        let value = if self.kind == "delete-operation" { Value::Null } else { self.value.json() };
        json!({ "key": self.key, "value": value, "revision": self.revision })
    }
}

impl Watch {
    /// Adds this watch to `feeds` as process `watch {number}`, attributing all its items to `line`.
    pub(super) fn add_to(&self, feeds: &mut Feeds, number: usize, line: u64) {
        let mut say = |time: u64, fields: Value| {
            let mut said =
                json!({ "time": time, "type": "feed", "process": format!("watch {number}") });
            if let (Value::Object(said), Value::Object(fields)) = (&mut said, fields) {
                said.extend(fields);
            }
            let taken = feeds.take(said.to_string().as_bytes(), line);
            debug_assert!(matches!(taken, Ok(true)), "{taken:?}");
        };
        let Request { key, revision, with_prefix } = &self.request;
        let responses = self.responses.iter().flatten();
        let began = responses.clone().next().map_or(0, |first| first.time);
        let name = if *with_prefix { "prefix" } else { "key" };
        let from = (*revision > 0).then_some(*revision);
        say(began, json!({ "f": "watch", name: key, "from": from }));
        // The file has no opening time, but the watch must have been open at its first response.
        if self.responses.iter().flatten().next().is_some() {
            say(began, json!({ "opened": {} }));
        }
        for response in responses {
            let events: Vec<Value> = response.events.iter().flatten().map(Event::json).collect();
            if !events.is_empty() {
                say(response.time, json!({ "events": events }));
            } else if response.is_progress_notify {
                say(response.time, json!({ "bookmark": response.revision }));
            }
        }
    }
}

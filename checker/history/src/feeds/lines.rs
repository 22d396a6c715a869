//! Converts feeds back to JSON lines, for storage in the binary history.

use serde_json::{Map, Value, json};

use super::{ChangeFeeds, FeedFilter, FeedItem, FeedPayload, FeedSubscription};

impl ChangeFeeds {
    /// Returns the lines of all feeds with their line numbers. Adding them in order rebuilds the
    /// feeds.
    pub(crate) fn to_json_lines(&self) -> Vec<(u64, Value)> {
        self.openings
            .iter()
            .flat_map(|subscription| self.subscription_lines(subscription))
            .collect()
    }

    fn subscription_lines(&self, subscription: &FeedSubscription) -> Vec<(u64, Value)> {
        let mut lines = Vec::new();
        let mut push_line = |number: u64, time_ns: u64, fields: Value| {
            let mut object = Map::from_iter([
                ("time".to_owned(), time_ns.into()),
                ("type".to_owned(), "feed".into()),
                ("process".to_owned(), subscription.process.as_str().into()),
            ]);
            if let Value::Object(fields) = fields {
                object.extend(fields.into_iter().filter(|(_, value)| !value.is_null()));
            }
            lines.push((number, object.into()));
        };
        if let Some(filter) = &subscription.filter {
            let (key, prefix) = match filter {
                FeedFilter::Everything => (None, None),
                FeedFilter::Key(key) => (Some(key), None),
                FeedFilter::Prefix(prefix) => (None, Some(prefix)),
            };
            let request = json!({
                "f": "watch", "key": key, "prefix": prefix, "from": subscription.from,
                "node": subscription.node,
            });
            push_line(subscription.line, 0, request);
        }
        if let Some((time_ns, revision)) = subscription.opened {
            push_line(subscription.line, time_ns, json!({ "opened": { "revision": revision } }));
        }
        let is_same_message = |one: &FeedItem, other: &FeedItem| {
            one.line == other.line
                && matches!(other.what, FeedPayload::Event { place: Some(1..), .. })
        };
        for message in subscription.items.chunk_by(is_same_message) {
            let first = message[0];
            let fields = match first.what {
                FeedPayload::Bookmark => json!({ "bookmark": first.revision }),
                FeedPayload::Event { place: None, .. } => {
                    json!({ "event": self.event_json(&first) })
                }
                FeedPayload::Event { .. } => {
                    let events: Vec<Value> =
                        message.iter().map(|item| self.event_json(item)).collect();
                    json!({ "events": events })
                }
            };
            push_line(first.line.into(), first.time_ns, fields);
        }
        if let Some(end) = &subscription.closed {
            let details = json!({
                "why": end.why, "compacted": end.compacted, "waited_ms": end.waited_ms,
            });
            push_line(end.line, end.time_ns, json!({ "closed": details }));
        }
        lines
    }

    fn event_json(&self, item: &FeedItem) -> Value {
        let FeedPayload::Event { key, value, .. } = item.what else { return Value::Null };
        let mut event = json!({ "key": self.keys.get(key as usize), "revision": item.revision });
        event["value"] = match value {
            super::FeedValue::UNSPECIFIED => return event,
            super::FeedValue::Null => Value::Null,
            super::FeedValue::Integer(integer) => integer.into(),
            text => self.display_value(text).into(),
        };
        event
    }
}

#[cfg(test)]
mod tests {
    use super::ChangeFeeds;

    #[test]
    fn feeds_round_trip_through_json_lines() {
        let mut feeds = ChangeFeeds::default();
        for (line, number) in [
            r#"{"time":1,"type":"feed","process":3,"f":"watch","prefix":"k","from":12,"node":"n2"}"#,
            r#"{"time":2,"type":"feed","process":3,"opened":{}}"#,
            r#"{"time":3,"type":"feed","process":3,"events":[{"key":"k1","value":"x"},{"key":"k2","revision":13}]}"#,
            r#"{"time":3,"type":"feed","process":3,"event":{"key":"k1","value":null,"revision":14}}"#,
            r#"{"time":4,"type":"feed","process":3,"bookmark":20}"#,
            r#"{"time":5,"type":"feed","process":3,"closed":{"why":"x","compacted":15,"waited_ms":7}}"#,
            r#"{"time":6,"type":"feed","process":3,"event":{"key":"k1","value":8}}"#,
        ]
        .into_iter()
        .zip(1..)
        {
            assert!(feeds.try_add_line(line.as_bytes(), number).expect("it is a line of a feed"));
        }
        let mut rebuilt = ChangeFeeds::default();
        for (number, line) in feeds.to_json_lines() {
            assert!(
                rebuilt.try_add_line(line.to_string().as_bytes(), number).expect("it can be read")
            );
        }
        assert_eq!(feeds.openings, rebuilt.openings);
    }
}

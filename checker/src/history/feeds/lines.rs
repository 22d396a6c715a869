//! Converts feeds back to JSON lines, for storage in the binary history.

use serde_json::{Map, Value, json};

use super::{Feeds, Filter, Item, Opening, What};

impl Feeds {
    /// Returns the lines of all feeds with their line numbers. Adding them in order rebuilds the
    /// feeds.
    pub(in crate::history) fn lines(&self) -> Vec<(u64, Value)> {
        self.openings.iter().flat_map(|opening| self.lines_of(opening)).collect()
    }

    fn lines_of(&self, opening: &Opening) -> Vec<(u64, Value)> {
        let mut lines = Vec::new();
        let mut line = |number: u64, time_ns: u64, fields: Value| {
            let mut all = Map::from_iter([
                ("time".to_owned(), time_ns.into()),
                ("type".to_owned(), "feed".into()),
                ("process".to_owned(), opening.process.as_str().into()),
            ]);
            if let Value::Object(fields) = fields {
                all.extend(fields.into_iter().filter(|(_, value)| !value.is_null()));
            }
            lines.push((number, all.into()));
        };
        if let Some(filter) = &opening.filter {
            let (key, prefix) = match filter {
                Filter::Everything => (None, None),
                Filter::Key(key) => (Some(key), None),
                Filter::Prefix(prefix) => (None, Some(prefix)),
            };
            let asked = json!({
                "f": "watch", "key": key, "prefix": prefix, "from": opening.from, "node": opening.node,
            });
            line(opening.line, 0, asked);
        }
        if let Some((time_ns, revision)) = opening.opened {
            line(opening.line, time_ns, json!({ "opened": { "revision": revision } }));
        }
        let is_same = |one: &Item, other: &Item| {
            one.line == other.line && matches!(other.what, What::Event { place: Some(1..), .. })
        };
        for message in opening.items.chunk_by(is_same) {
            let first = message[0];
            let fields = match first.what {
                What::Bookmark => json!({ "bookmark": first.revision }),
                What::Event { place: None, .. } => json!({ "event": self.event_of(&first) }),
                What::Event { .. } => {
                    let events: Vec<Value> =
                        message.iter().map(|item| self.event_of(item)).collect();
                    json!({ "events": events })
                }
            };
            line(first.line.into(), first.time_ns, fields);
        }
        if let Some(end) = &opening.closed {
            let said = json!({
                "why": end.why, "compacted": end.compacted, "waited_ms": end.waited_ms,
            });
            line(end.line, end.time_ns, json!({ "closed": said }));
        }
        lines
    }

    fn event_of(&self, item: &Item) -> Value {
        let What::Event { key, value, .. } = item.what else { return Value::Null };
        let mut event = json!({ "key": self.keys.get(key as usize), "revision": item.revision });
        event["value"] = match value {
            super::Content::UNSTATED => return event,
            super::Content::Null => Value::Null,
            super::Content::Integer(integer) => integer.into(),
            text => self.shown(text).into(),
        };
        event
    }
}

#[cfg(test)]
mod tests {
    use super::Feeds;

    #[test]
    fn feeds_are_the_same_after_their_lines() {
        let mut feeds = Feeds::default();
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
            assert!(feeds.take(line.as_bytes(), number).expect("it is a line of a feed"));
        }
        let mut again = Feeds::default();
        for (number, line) in feeds.lines() {
            assert!(again.take(line.to_string().as_bytes(), number).expect("it can be read"));
        }
        assert_eq!(feeds.openings, again.openings);
    }
}

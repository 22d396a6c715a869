//! A planted schema evolution bug: the node imitates a later version that sends values in a renamed
//! field, which older nodes ignore.
//!
//! Nodes of the same version understand each other, so only a cluster in the middle of an upgrade
//! loses values. An environment variable enables the bug, because it is a property of a version and
//! not a cluster setting.

use std::sync::LazyLock;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::bugs::COMPILED;

/// Whether this node pretends to be a newer version that renamed a message field. This is a
/// deliberate bug for testing upgrades.
static USES_NEXT_SCHEMA: LazyLock<bool> =
    LazyLock::new(|| COMPILED && std::env::var_os("SQUALL_NEXT_SCHEMA").is_some());

/// The name of the field that holds a written value: first its real name, then the name used by a
/// node that pretends to be a newer version.
const VALUE_FIELD_NAMES: [&str; 2] = ["value", "text"];

/// Returns `frame` with its value field renamed, if this node pretends to be a newer version.
/// Returns `None` if the frame should be sent unchanged.
pub(super) fn rename_field_if_bug_enabled(frame: &impl Serialize) -> Option<Value> {
    USES_NEXT_SCHEMA
        .then(|| serde_json::to_value(frame).ok())
        .flatten()
        .map(|frame| rename_write_field(frame, VALUE_FIELD_NAMES))
}

/// Parses a JSON frame. A node that pretends to be a newer version also accepts the renamed value
/// field.
pub(super) fn decode_frame<F: DeserializeOwned>(payload: &[u8]) -> serde_json::Result<F> {
    if !*USES_NEXT_SCHEMA {
        return serde_json::from_slice(payload);
    }
    let [old, new] = VALUE_FIELD_NAMES;
    serde_json::from_value(rename_write_field(serde_json::from_slice(payload)?, [new, old]))
}

fn rename_write_field(mut frame: Value, [from, to]: [&str; 2]) -> Value {
    let write = frame.pointer_mut("/body/message/write").and_then(Value::as_object_mut);
    if let Some(write) = write
        && let Some(value) = write.remove(from)
    {
        write.insert(to.to_owned(), value);
    }
    frame
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{PeerBody, PeerFrame};
    use crate::quorum::{OpId, QuorumMessage};

    #[test]
    fn an_older_node_takes_the_value_for_a_deletion() {
        let message = QuorumMessage::Write {
            op: OpId { incarnation: 1, number: 2 },
            key: "k".into(),
            version: (1, "n1".into(), 1, 1).into(),
            value: Some("17".into()),
            vector: Default::default(),
            siblings: Vec::new(),
        };
        let frame = PeerFrame::new(3, PeerBody::Message(message.clone()));
        let written = rename_write_field(serde_json::to_value(&frame).unwrap(), VALUE_FIELD_NAMES);
        let by_new: PeerFrame<QuorumMessage> = serde_json::from_value(rename_write_field(
            written.clone(),
            [VALUE_FIELD_NAMES[1], VALUE_FIELD_NAMES[0]],
        ))
        .unwrap();
        assert_eq!(by_new, frame);
        let by_old: PeerFrame<QuorumMessage> = serde_json::from_value(written).unwrap();
        let PeerBody::Message(QuorumMessage::Write { value, .. }) = by_old.body else {
            panic!("it is a write")
        };
        assert_eq!(value, None);
    }
}

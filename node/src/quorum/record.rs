//! The log records of the quorum store. Like frames, they are JSON with a format version, and
//! fields added by a later version are ignored.
//!
//! Each record holds one fact that must survive a crash: a stored value, a hint or its removal, a
//! purged tombstone, or a ceiling of the hybrid clock.

use serde::{Deserialize, Serialize};
use squall_record::trace::{ValueVersion, VersionVector};

use super::cell::VersionedValue;
use super::message::OpId;
use crate::members::SharedStr;
use crate::message::{FORMAT_VERSION, is_supported_version};

/// A decoded log record of the quorum store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QuorumRecord {
    /// The local replica stores a value or tombstone.
    Put { key: SharedStr, stored: VersionedValue },
    /// A hint is stored for a replica that did not acknowledge the write.
    Hint { to: SharedStr, key: SharedStr, stored: VersionedValue },
    /// All hints for this node and key have been delivered.
    HintEnd { to: SharedStr, key: SharedStr },
    /// A tombstone is purged. `fences` maps each member to an operation ID. From now on, the
    /// replica rejects writes from that member's operations up to this ID, which could resurrect
    /// the key.
    Reap { key: SharedStr, version: ValueVersion, fences: Vec<(SharedStr, OpId)> },
    /// The upper bound on the hybrid clock's timestamps, in ns.
    Clock { ceiling: u64 },
}

#[derive(Serialize)]
struct QuorumRecordEnvelope {
    v: u32,
    #[serde(flatten)]
    body: QuorumRecordBody,
}

/// The serialised form of a log record, without its format version. Each variant becomes one JSON
/// field, such as `put`.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum QuorumRecordBody {
    Put(PutRecord),
    Delete(DeleteRecord),
    Hint(HintRecord),
    HintEnd(HintsDeliveredRecord),
    Reap(TombstonePurgeRecord),
    Clock(ClockCeilingRecord),
}

#[derive(Serialize, Deserialize)]
struct PutRecord {
    key: SharedStr,
    version: ValueVersion,
    value: SharedStr,
    #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
    vector: VersionVector,
}

#[derive(Serialize, Deserialize)]
struct DeleteRecord {
    key: SharedStr,
    version: ValueVersion,
    #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
    vector: VersionVector,
}

#[derive(Serialize, Deserialize)]
struct HintRecord {
    to: SharedStr,
    key: SharedStr,
    version: ValueVersion,
    value: Option<SharedStr>,
    #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
    vector: VersionVector,
}

#[derive(Serialize, Deserialize)]
struct HintsDeliveredRecord {
    to: SharedStr,
    key: SharedStr,
}

#[derive(Serialize, Deserialize)]
struct TombstonePurgeRecord {
    key: SharedStr,
    version: ValueVersion,
    fences: Vec<(SharedStr, OpId)>,
}

#[derive(Serialize, Deserialize)]
struct ClockCeilingRecord {
    ceiling: u64,
}

/// Encodes a record as JSON, in the current format version.
pub(super) fn encode(entry: &QuorumRecord) -> Vec<u8> {
    let body = record_to_body(entry.clone());
    serde_json::to_vec(&QuorumRecordEnvelope { v: FORMAT_VERSION, body })
        .expect("plain data always serialises to a Vec")
}

fn record_to_body(entry: QuorumRecord) -> QuorumRecordBody {
    match entry {
        QuorumRecord::Put { key, stored } => {
            let VersionedValue { version, value, vector } = stored;
            match value {
                Some(value) => QuorumRecordBody::Put(PutRecord { key, version, value, vector }),
                None => QuorumRecordBody::Delete(DeleteRecord { key, version, vector }),
            }
        }
        QuorumRecord::Hint { to, key, stored } => {
            let VersionedValue { version, value, vector } = stored;
            QuorumRecordBody::Hint(HintRecord { to, key, version, value, vector })
        }
        QuorumRecord::HintEnd { to, key } => {
            QuorumRecordBody::HintEnd(HintsDeliveredRecord { to, key })
        }
        QuorumRecord::Reap { key, version, fences } => {
            QuorumRecordBody::Reap(TombstonePurgeRecord { key, version, fences })
        }
        QuorumRecord::Clock { ceiling } => QuorumRecordBody::Clock(ClockCeilingRecord { ceiling }),
    }
}

/// Decodes a log record.
///
/// # Errors
/// A message if the bytes are not a known record in a supported format version.
pub(super) fn decode(bytes: &[u8]) -> Result<QuorumRecord, String> {
    #[derive(Deserialize)]
    struct RawQuorumRecord {
        v: u32,
        put: Option<PutRecord>,
        delete: Option<DeleteRecord>,
        hint: Option<HintRecord>,
        hint_end: Option<HintsDeliveredRecord>,
        reap: Option<TombstonePurgeRecord>,
        clock: Option<ClockCeilingRecord>,
    }
    let raw: RawQuorumRecord = serde_json::from_slice(bytes)
        .map_err(|error| format!("cannot decode a log record: {error}"))?;
    if !is_supported_version(raw.v) {
        return Err(format!(
            "a log record has format version {}, which this build does not support",
            raw.v
        ));
    }
    (raw.put.map(QuorumRecordBody::Put))
        .or(raw.delete.map(QuorumRecordBody::Delete))
        .or(raw.hint.map(QuorumRecordBody::Hint))
        .or(raw.hint_end.map(QuorumRecordBody::HintEnd))
        .or(raw.reap.map(QuorumRecordBody::Reap))
        .or(raw.clock.map(QuorumRecordBody::Clock))
        .map(body_to_record)
        .ok_or_else(|| "a log record has no content that this build recognizes".to_owned())
}

fn body_to_record(body: QuorumRecordBody) -> QuorumRecord {
    let stored = |version, value, vector| VersionedValue { version, value, vector };
    match body {
        QuorumRecordBody::Put(put) => QuorumRecord::Put {
            key: put.key,
            stored: stored(put.version, Some(put.value), put.vector),
        },
        QuorumRecordBody::Delete(delete) => QuorumRecord::Put {
            key: delete.key,
            stored: stored(delete.version, None, delete.vector),
        },
        QuorumRecordBody::Hint(hint) => QuorumRecord::Hint {
            to: hint.to,
            key: hint.key,
            stored: stored(hint.version, hint.value, hint.vector),
        },
        QuorumRecordBody::HintEnd(end) => QuorumRecord::HintEnd { to: end.to, key: end.key },
        QuorumRecordBody::Reap(reap) => {
            QuorumRecord::Reap { key: reap.key, version: reap.version, fences: reap.fences }
        }
        QuorumRecordBody::Clock(clock) => QuorumRecord::Clock { ceiling: clock.ceiling },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version() -> ValueVersion {
        ValueVersion { counter: 5, node: "n1".into(), incarnation: 2, sequence: 9 }
    }

    fn versioned_value(value: Option<&str>) -> VersionedValue {
        VersionedValue {
            version: version(),
            value: value.map(SharedStr::from),
            vector: VersionVector::default(),
        }
    }

    #[track_caller]
    fn assert_round_trip(entry: QuorumRecord, expected: &str) {
        let bytes = encode(&entry);
        assert_eq!(std::str::from_utf8(&bytes).unwrap(), expected);
        assert_eq!(decode(&bytes).unwrap(), entry);
    }

    #[test]
    fn the_record_encoding_is_stable_and_round_trips() {
        let key: SharedStr = "k1".into();
        let put = |value| QuorumRecord::Put { key: key.clone(), stored: versioned_value(value) };
        assert_round_trip(
            put(Some("17")),
            r#"{"v":1,"put":{"key":"k1","version":[5,"n1",2,9],"value":"17"}}"#,
        );
        assert_round_trip(put(None), r#"{"v":1,"delete":{"key":"k1","version":[5,"n1",2,9]}}"#);
        let mut vectored = versioned_value(Some("17"));
        vectored.vector.include(&version());
        assert_round_trip(
            QuorumRecord::Put { key: key.clone(), stored: vectored },
            r#"{"v":1,"put":{"key":"k1","version":[5,"n1",2,9],"value":"17","vector":[["n1",2,9]]}}"#,
        );
        assert_round_trip(
            QuorumRecord::Hint { to: "n2".into(), key: key.clone(), stored: versioned_value(None) },
            r#"{"v":1,"hint":{"to":"n2","key":"k1","version":[5,"n1",2,9],"value":null}}"#,
        );
        assert_round_trip(
            QuorumRecord::HintEnd { to: "n2".into(), key: key.clone() },
            r#"{"v":1,"hint_end":{"to":"n2","key":"k1"}}"#,
        );
        assert_round_trip(
            QuorumRecord::Reap {
                key,
                version: version(),
                fences: vec![("n2".into(), OpId { incarnation: 1, number: 7 })],
            },
            r#"{"v":1,"reap":{"key":"k1","version":[5,"n1",2,9],"fences":[["n2",{"incarnation":1,"number":7}]]}}"#,
        );
        assert_round_trip(QuorumRecord::Clock { ceiling: 12 }, r#"{"v":1,"clock":{"ceiling":12}}"#);
    }

    #[test]
    fn skips_members_of_the_next_version_and_refuses_one_after_it() {
        let text = |v: u32| {
            format!(
                r#"{{"v":{v},"ttl":1,"put":{{"key":"k","version":[1,"n",1,1],"value":"x","z":0}}}}"#
            )
        };
        assert!(decode(text(2).as_bytes()).is_ok());
        assert!(decode(text(3).as_bytes()).unwrap_err().contains("format version 3"));
        assert!(decode(b"\xff").is_err());
        assert!(
            decode(br#"{"v":1,"later":{}}"#)
                .unwrap_err()
                .contains("no content that this build recognizes")
        );
    }
}

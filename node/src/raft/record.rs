//! Defines the records that a Raft node writes to its write-ahead log. Like frames, they are JSON
//! with a format version. Unknown fields from later versions are ignored.

use serde::{Deserialize, Serialize};
use squall_record::trace::raft::LogPosition;

use super::entry::RaftEntry;
use super::membership::RaftMembership;
use crate::members::SharedStr;
use crate::message::{FORMAT_VERSION, is_supported_version};

/// Maximum snapshot bytes per record, so that a log batch stays well below the reader's size limit.
const CHUNK_BYTES_MAX: usize = 1 << 20;

/// A record in a Raft node's write-ahead log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RaftRecord {
    /// The node's identity; always the first record.
    Identity(MemberIdentity),
    /// Records that the peers have confirmed this member to be new: none of them knew it with
    /// another data directory. It therefore cannot have lost any votes or entries, and may vote and
    /// acknowledge appends.
    Confirmed {},
    /// Records the first contact with the peer `member`. `birth` is the random ID of the peer's
    /// data directory; a different ID later shows that the peer has lost its data.
    Met { member: SharedStr, birth: u64 },
    /// The hard state: current term and vote.
    Hard { term: u64, vote: Option<SharedStr> },
    /// An appended log entry.
    Entry(RaftEntry),
    /// The entries at index `from` and later were removed.
    Truncate { from: u64 },
    /// The start of a snapshot, whose chunks follow.
    Snapshot { last: LogPosition, membership: RaftMembership, length: u64 },
    /// The next chunk of the snapshot.
    Part(SharedStr),
    /// Index and term of the last entry that compaction removed. The log continues with the entry
    /// after it.
    Base(LogPosition),
}

/// A node's permanent identity: its member ID and the ID of its data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberIdentity {
    pub(super) member: SharedStr,
    pub(super) birth: u64,
    /// The initial configuration; it has no voters if the node joins an existing cluster.
    pub(super) membership: RaftMembership,
}

#[derive(Serialize, Deserialize)]
struct VersionedRaftRecord<T> {
    v: u32,
    is: T,
}

#[derive(Deserialize)]
struct RaftRecordVersion {
    v: u32,
}

/// Serialises a record as JSON with the format version.
pub(super) fn encode(record: &RaftRecord) -> Vec<u8> {
    let versioned = VersionedRaftRecord { v: FORMAT_VERSION, is: record };
    serde_json::to_vec(&versioned).expect("plain data always serialises to a Vec")
}

/// Parses a record.
///
/// # Errors
/// Returns a message if the bytes are malformed or have an unsupported format version.
pub(super) fn decode(bytes: &[u8]) -> Result<RaftRecord, String> {
    let unreadable = |error| format!("cannot decode a log record: {error}");
    match serde_json::from_slice::<VersionedRaftRecord<RaftRecord>>(bytes) {
        Ok(versioned) if is_supported_version(versioned.v) => Ok(versioned.is),
        Ok(versioned) => Err(unsupported_version_message(versioned.v)),
        Err(error) => match serde_json::from_slice::<RaftRecordVersion>(bytes) {
            Ok(RaftRecordVersion { v }) if !is_supported_version(v) => {
                Err(unsupported_version_message(v))
            }
            _ => Err(unreadable(error)),
        },
    }
}

fn unsupported_version_message(v: u32) -> String {
    format!("a log record has format version {v}, which this build does not support")
}

/// Splits a snapshot into chunks that each fit in one record.
pub(super) fn split_into_chunks(text: &str) -> impl Iterator<Item = SharedStr> + '_ {
    let mut rest = text;
    std::iter::from_fn(move || {
        let part = truncate_at_char_boundary(rest, CHUNK_BYTES_MAX);
        rest = &rest[part.len()..];
        (!part.is_empty()).then(|| part.into())
    })
}

/// Returns the longest prefix of at most `bytes_max` bytes (at least 4) that ends at a character
/// boundary.
pub(super) fn truncate_at_char_boundary(text: &str, bytes_max: usize) -> &str {
    let mut end = bytes_max.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_format_is_stable_and_round_trips() {
        let membership = RaftMembership::from_voters(["n1", "n2"].map(SharedStr::from).into());
        for (record, text) in [
            (
                RaftRecord::Identity(MemberIdentity {
                    member: "n1".into(),
                    birth: 7,
                    membership: membership.clone(),
                }),
                r#"{"v":1,"is":{"identity":{"member":"n1","birth":7,"membership":{"voters":["n1","n2"]}}}}"#,
            ),
            (RaftRecord::Confirmed {}, r#"{"v":1,"is":{"confirmed":{}}}"#),
            (
                RaftRecord::Hard { term: 3, vote: Some("n2".into()) },
                r#"{"v":1,"is":{"hard":{"term":3,"vote":"n2"}}}"#,
            ),
            (RaftRecord::Truncate { from: 9 }, r#"{"v":1,"is":{"truncate":{"from":9}}}"#),
            (RaftRecord::Base((4, 2)), r#"{"v":1,"is":{"base":[4,2]}}"#),
            (
                RaftRecord::Snapshot { last: (4, 2), membership, length: 8 },
                r#"{"v":1,"is":{"snapshot":{"last":[4,2],"membership":{"voters":["n1","n2"]},"length":8}}}"#,
            ),
        ] {
            assert_eq!(String::from_utf8(encode(&record)).unwrap(), text);
            assert_eq!(decode(text.as_bytes()).unwrap(), record);
        }
    }

    #[test]
    fn rejects_unsupported_versions_and_malformed_records() {
        assert!(decode(br#"{"v":3,"is":{"lease":{}}}"#).unwrap_err().contains("format version 3"));
        assert!(decode(br#"{"v":1,"is":{"lease":{}}}"#).is_err());
        assert!(decode(b"\xff").is_err());
    }

    #[test]
    fn chunks_end_at_character_boundaries_and_cover_the_text() {
        let text = "é".repeat(CHUNK_BYTES_MAX);
        let cut: Vec<SharedStr> = split_into_chunks(&text).collect();
        assert_eq!(cut.len(), 2);
        assert!(cut.concat() == text);
        let odd = format!("x{text}");
        assert_eq!(split_into_chunks(&odd).map(|part| part.len()).sum::<usize>(), odd.len());
        assert_eq!(split_into_chunks("").count(), 0);
    }
}

//! One operation as etcd's robustness tests save it: Go's JSON of `porcupine.Operation`, with
//! requests and responses of `tests/robustness/model`.
//!
//! Go leaves out an empty `Value` and a `Hash` of 0, so both missing is the empty text.

use serde::Deserialize;
use serde_json::{Value, json};

/// A line of `operations.json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Record {
    pub(super) client_id: u64,
    pub(super) input: Request,
    pub(super) call: u64,
    pub(super) output: Response,
    #[serde(rename = "Return")]
    pub(super) returned: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Request {
    #[serde(rename = "Type")]
    pub(super) kind: String,
    #[serde(default)]
    pub(super) range: Option<Range>,
    #[serde(default)]
    pub(super) txn: Option<Txn>,
    #[serde(default)]
    pub(super) lease_revoke: Option<Lease>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Lease {
    #[serde(rename = "LeaseID")]
    pub(super) id: i64,
}

/// The keys from `start` up to `end`; `start` alone if there is no end.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Range {
    pub(super) start: String,
    pub(super) end: String,
    pub(super) keys_only: bool,
    /// 0 asks for the latest.
    pub(super) revision: i64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Txn {
    pub(super) conditions: Option<Vec<Condition>>,
    pub(super) operations_on_success: Option<Vec<Step>>,
    pub(super) operations_on_failure: Option<Vec<Step>>,
}

/// That a key was last changed at a revision, or has a version; 0 is a missing key.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Condition {
    pub(super) key: String,
    #[serde(default)]
    pub(super) expected_revision: i64,
    #[serde(default)]
    pub(super) expected_version: i64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Step {
    #[serde(rename = "Type")]
    pub(super) kind: String,
    #[serde(default)]
    pub(super) range: Range,
    #[serde(default)]
    pub(super) put: Put,
    #[serde(default)]
    pub(super) delete: Delete,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Put {
    pub(super) key: String,
    pub(super) value: Text,
    #[serde(rename = "LeaseID")]
    pub(super) lease: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Delete {
    pub(super) key: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Response {
    #[serde(default)]
    pub(super) txn: Option<TxnResult>,
    #[serde(default)]
    pub(super) range: Option<Found>,
    /// The store's latest revision when it answered.
    #[serde(default)]
    pub(super) revision: i64,
    #[serde(default)]
    pub(super) client_error: String,
    /// Whether it is known to have happened although no answer came.
    #[serde(default)]
    pub(super) persisted: bool,
    #[serde(default)]
    pub(super) error: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TxnResult {
    pub(super) failure: bool,
    pub(super) results: Option<Vec<Found>>,
}

/// What a range held.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Found {
    #[serde(rename = "KVs")]
    pub(super) pairs: Option<Vec<Pair>>,
    /// How many keys there are, those past the limit too.
    #[serde(rename = "Count")]
    pub(super) count: usize,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Pair {
    pub(super) key: String,
    #[serde(default)]
    pub(super) value: Text,
    #[serde(default)]
    pub(super) mod_revision: i64,
}

/// A value, or the hash of one that is long.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Text {
    value: String,
    hash: u32,
}

/// From this length on responses have the hash of a value, and requests may have the value itself.
const HASHED_BYTES: usize = 20;

impl Text {
    /// The value as JSON; the same for a long value and for its hash.
    pub(super) fn json(&self) -> Value {
        if self.value.len() < HASHED_BYTES && self.hash == 0 {
            return self.value.as_str().into();
        }
        // FNV-1a, as Go's `fnv.New32a`.
        let fnv = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let hash =
            if self.hash == 0 { self.value.bytes().fold(0x811c_9dc5, fnv) } else { self.hash };
        json!({ "hash": hash })
    }
}

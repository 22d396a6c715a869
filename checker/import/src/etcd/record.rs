//! Deserialises the operations that etcd's robustness tests save: Go's JSON for
//! `porcupine.Operation`, with the requests and responses of `tests/robustness/model`.
//!
//! Go omits an empty `Value` and a `Hash` of 0, so a value with neither is the empty string.

use serde::Deserialize;
use serde_json::{Value, json};

/// A line of `operations.json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EtcdRecord {
    pub(super) client_id: u64,
    pub(super) input: EtcdRequest,
    pub(super) call: u64,
    pub(super) output: EtcdResponse,
    #[serde(rename = "Return")]
    pub(super) returned: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EtcdRequest {
    #[serde(rename = "Type")]
    pub(super) kind: String,
    #[serde(default)]
    pub(super) range: Option<RangeRequest>,
    #[serde(default)]
    pub(super) txn: Option<EtcdTxn>,
    #[serde(default)]
    pub(super) lease_revoke: Option<LeaseRevokeRequest>,
}

#[derive(Debug, Deserialize)]
pub(super) struct LeaseRevokeRequest {
    #[serde(rename = "LeaseID")]
    pub(super) id: i64,
}

/// A read of the keys in `start..end`, or of `start` alone if `end` is empty.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct RangeRequest {
    pub(super) start: String,
    pub(super) end: String,
    pub(super) keys_only: bool,
    /// The revision to read at; 0 means the latest.
    pub(super) revision: i64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EtcdTxn {
    pub(super) conditions: Option<Vec<EtcdCondition>>,
    pub(super) operations_on_success: Option<Vec<EtcdOperation>>,
    pub(super) operations_on_failure: Option<Vec<EtcdOperation>>,
}

/// A transaction's condition on a key's last revision or version. 0 means that the key is absent.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EtcdCondition {
    pub(super) key: String,
    #[serde(default)]
    pub(super) expected_revision: i64,
    #[serde(default)]
    pub(super) expected_version: i64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EtcdOperation {
    #[serde(rename = "Type")]
    pub(super) kind: String,
    #[serde(default)]
    pub(super) range: RangeRequest,
    #[serde(default)]
    pub(super) put: PutRequest,
    #[serde(default)]
    pub(super) delete: DeleteRequest,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct PutRequest {
    pub(super) key: String,
    pub(super) value: ValueOrHash,
    #[serde(rename = "LeaseID")]
    pub(super) lease: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct DeleteRequest {
    pub(super) key: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EtcdResponse {
    #[serde(default)]
    pub(super) txn: Option<EtcdTxnResponse>,
    #[serde(default)]
    pub(super) range: Option<RangeResponse>,
    /// The store's latest revision at the time of the response.
    #[serde(default)]
    pub(super) revision: i64,
    #[serde(default)]
    pub(super) client_error: String,
    /// Whether the request is known to have taken effect although no response arrived.
    #[serde(default)]
    pub(super) persisted: bool,
    #[serde(default)]
    pub(super) error: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EtcdTxnResponse {
    pub(super) failure: bool,
    pub(super) results: Option<Vec<RangeResponse>>,
}

/// The key-value pairs that a range read returned.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RangeResponse {
    #[serde(rename = "KVs")]
    pub(super) pairs: Option<Vec<EtcdKeyValue>>,
    /// Number of keys in the range, including those past the limit.
    #[serde(rename = "Count")]
    pub(super) count: usize,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EtcdKeyValue {
    pub(super) key: String,
    #[serde(default)]
    pub(super) value: ValueOrHash,
    #[serde(default)]
    pub(super) mod_revision: i64,
}

/// An etcd value, or its hash if it is long.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ValueOrHash {
    value: String,
    hash: u32,
}

/// Values of at least this many bytes appear in etcd's saved responses only as a hash. Requests may
/// still contain them in full.
const HASHED_BYTES: usize = 20;

impl ValueOrHash {
    /// Returns the value as JSON. A long value and its hash give the same result.
    pub(super) fn to_json(&self) -> Value {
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

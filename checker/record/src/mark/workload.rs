//! The fields of a header that say which workloads ran, and how to check each.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::stored::{is_default, lenient, lenient_list, text};

/// How to check one workload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadSettings {
    /// The isolation level or register guarantee that the store declares, such as `si`.
    #[serde(default, deserialize_with = "text", skip_serializing_if = "is_default")]
    pub promises: Option<String>,
    /// The model to check against, if the workload's name does not imply one.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub model: Option<String>,
    /// The kind of data that the workload operates on.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub objects: Option<ObjectKind>,
    /// The sum of all balances of a bank.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub total: Option<i64>,
    /// A lock's lease in milliseconds. Without it, locks never expire.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub lease_ms: Option<i64>,
    /// The functions of a counter that return its new value.
    #[serde(default, deserialize_with = "lenient_list", skip_serializing_if = "is_default")]
    pub numbered: Vec<String>,
    /// The form of the result of a read, if it is not one value.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub reads: Option<ReadResults>,
    /// Whether a write replaces all sibling values that were acknowledged before it began.
    #[serde(default, deserialize_with = "lenient", skip_serializing_if = "is_default")]
    pub writes_replace: bool,
}

impl WorkloadSettings {
    /// Returns these settings, with those of `base` where they have none.
    #[must_use]
    pub fn or(self, base: WorkloadSettings) -> WorkloadSettings {
        WorkloadSettings {
            promises: self.promises.or(base.promises),
            model: self.model.or(base.model),
            objects: self.objects.or(base.objects),
            total: self.total.or(base.total),
            lease_ms: self.lease_ms.or(base.lease_ms),
            numbered: if self.numbered.is_empty() { base.numbered } else { self.numbered },
            reads: self.reads.or(base.reads),
            writes_replace: self.writes_replace || base.writes_replace,
        }
    }
}

/// The form of the result of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadResults {
    /// The set of all sibling values of the key.
    Sets,
}

/// The kind of data that a workload operates on, such as keys, accounts or queues. It determines
/// which final reads a run needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ObjectKind {
    /// Independent keys that each hold a value, such as a register or a list. Reading a key returns
    /// its whole value.
    Keys,
    /// Bank accounts. Transfers move money between them, and one read returns all balances.
    Accounts,
    /// Queues. The final read of a queue is its drain.
    Queues,
    /// Objects that have no read operation, such as locks. They need no final read.
    Unreadable,
}

/// The header field `parts`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum WorkloadParts {
    /// The workloads.
    Listed(Vec<ConcurrentWorkload>),
    /// Anything else. The models are then unknown, which the checker reports.
    Unreadable(Value),
}

/// One workload in a history of several concurrent workloads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ConcurrentWorkload {
    /// Name of the workload.
    pub workload: String,
    /// The clients that run this workload, as `(start, end)` ranges of client indices with `end`
    /// excluded.
    pub seats: Vec<(u64, u64)>,
    /// Whether the store gives no guarantee for this workload. If so, anomalies in it do not count
    /// as violations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpromised: bool,
    /// Whether it is unpromised only because the cluster file does not mention it. An anomaly in it
    /// then makes the verdict unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unlisted: bool,
    /// Whether the cluster file's table `promises` names it, so that a run must test it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub named: bool,
    /// How to check this workload.
    #[serde(flatten)]
    pub settings: WorkloadSettings,
}

impl ConcurrentWorkload {
    /// Returns whether a process belongs to this workload. `n_clients` counts the clients of all
    /// workloads.
    pub fn is_run_by_process(&self, process: u64, n_clients: u64) -> bool {
        let client_index = process % n_clients.max(1);
        self.seats.iter().any(|(first, end)| (*first..*end).contains(&client_index))
    }
}

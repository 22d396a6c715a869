//! Defines the workload options: the numbers of clients and keys, the rate, the operation mix and
//! the retry policy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::retry::RetryPolicy;

/// Minimum clients per key. With fewer there is too little concurrency to expose bugs.
const CLIENTS_PER_KEY_MIN: u32 = 3;
/// Maximum clients per key. With 50 clients on one key, none of 20 seeds exposed a lost write; with
/// 5 on each of ten keys, the first seed did.
const CLIENTS_PER_KEY_MAX: u32 = 10;
/// Maximum clients. More do not fit on one machine, and the limit keeps the arithmetic within 64
/// bits.
const CLIENTS_MAX: u32 = 1_000;

/// The workload settings of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Options {
    /// Number of clients.
    #[serde(default = "defaults::clients")]
    pub clients: u32,
    /// Number of clients that share a key: 3 to 10, or more for transactions. If it does not divide
    /// `clients` evenly, some groups are larger.
    #[serde(default = "defaults::clients_per_key")]
    pub clients_per_key: u32,
    /// Keys that one group of clients works on at a time.
    #[serde(default = "defaults::keys_at_once")]
    pub keys_at_once: u32,
    /// Approximate number of operations on a key before a fresh key replaces it.
    #[serde(default = "defaults::ops_per_key")]
    pub ops_per_key: u32,
    /// Total operations per second across all clients; with 0, each client starts its next
    /// operation as soon as the previous one ends.
    #[serde(default = "defaults::rate")]
    pub rate: u32,
    /// Percentage of operations that are reads; the rest are updates.
    #[serde(default = "defaults::reads_percent")]
    pub reads_percent: u32,
    /// Percentage of register updates that are compare-and-sets; the rest are writes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub cas_percent: u32,
    /// Percentage of register updates that are deletes. Deletes do not write unique values, so the
    /// checker has to use a slower algorithm.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub deletes_percent: u32,
    /// How a client retries an operation that did not succeed.
    #[serde(default, skip_serializing_if = "RetryPolicy::is_none")]
    pub retry: RetryPolicy,
    /// Seed that determines every operation and its timing; the plan's seed by default.
    #[serde(default)]
    pub seed: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            clients: 10,
            clients_per_key: 5,
            keys_at_once: 2,
            ops_per_key: 200,
            rate: 1_000,
            reads_percent: 50,
            cas_percent: 0,
            deletes_percent: 0,
            retry: RetryPolicy::None,
            seed: 0,
        }
    }
}

impl Options {
    /// Checks that all options are within their ranges.
    ///
    /// # Errors
    /// Returns a message with the invalid value and the allowed range.
    pub fn validate(&self) -> Result<(), String> {
        self.validate_with_max_clients_per_key(CLIENTS_PER_KEY_MAX)
    }

    /// Validates the options for a transactional workload, which may have any number of clients per
    /// key. Races between transactions need many clients on a key, and one transaction's write does
    /// not hide another's from the checker.
    pub(crate) fn validate_for_transactions(&self) -> Result<(), String> {
        self.validate_with_max_clients_per_key(self.clients.max(CLIENTS_PER_KEY_MAX))
    }

    fn validate_with_max_clients_per_key(&self, clients_per_key_max: u32) -> Result<(), String> {
        let Options {
            clients,
            clients_per_key,
            keys_at_once,
            ops_per_key,
            rate,
            reads_percent,
            cas_percent,
            deletes_percent,
            retry: _,
            seed: _,
        } = *self;
        let allowed = CLIENTS_PER_KEY_MIN..=clients_per_key_max;
        let rules = [
            (
                !(CLIENTS_PER_KEY_MIN..=CLIENTS_MAX).contains(&clients),
                format!(
                    "`clients` is {clients}; it must be from {CLIENTS_PER_KEY_MIN} to \
                     {CLIENTS_MAX}"
                ),
            ),
            (
                !allowed.contains(&clients_per_key),
                format!(
                    "`clients_per_key` is {clients_per_key}; it must be from \
                     {CLIENTS_PER_KEY_MIN} to {clients_per_key_max} (with fewer clients there is no concurrency; \
                     with more, values are overwritten so often that lost writes go unnoticed)"
                ),
            ),
            (
                !(1..=1_000).contains(&keys_at_once),
                format!("`keys_at_once` is {keys_at_once}; it must be from 1 to 1000"),
            ),
            (
                !(1..=1_000_000_000).contains(&ops_per_key),
                format!("`ops_per_key` is {ops_per_key}; it must be from 1 to 1000000000"),
            ),
            (
                rate > 1_000_000_000,
                format!("`rate` is {rate}; it must be at most 1000000000 operations per second"),
            ),
            (
                reads_percent > 100,
                format!("`reads_percent` is {reads_percent}; it must be at most 100"),
            ),
            (cas_percent > 100, format!("`cas_percent` is {cas_percent}; it must be at most 100")),
            (
                cas_percent.saturating_add(deletes_percent) > 100,
                format!(
                    "`cas_percent` is {cas_percent} and `deletes_percent` is {deletes_percent}; \
                     their sum must be at most 100"
                ),
            ),
        ];
        match rules.into_iter().find(|(broken, _)| *broken) {
            Some((_, message)) => Err(message),
            None => Ok(()),
        }
    }

    /// Returns the number of client groups. The clients in a group work on the same keys. Normally
    /// there are `clients / clients_per_key` groups, but more are used if a group would exceed
    /// `CLIENTS_PER_KEY_MAX` clients.
    pub(crate) fn group_count(&self) -> u32 {
        let requested = (self.clients / self.clients_per_key).max(1);
        requested.max(self.clients.div_ceil(CLIENTS_PER_KEY_MAX.max(self.clients_per_key)))
    }
}

/// Serde defaults for the fields that a plan omits, taken from [`Options::default`].
mod defaults {
    use super::Options;

    pub(super) fn clients() -> u32 {
        Options::default().clients
    }

    pub(super) fn clients_per_key() -> u32 {
        Options::default().clients_per_key
    }

    pub(super) fn keys_at_once() -> u32 {
        Options::default().keys_at_once
    }

    pub(super) fn ops_per_key() -> u32 {
        Options::default().ops_per_key
    }

    pub(super) fn rate() -> u32 {
        Options::default().rate
    }

    pub(super) fn reads_percent() -> u32 {
        Options::default().reads_percent
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

//! Defines the single-key workloads: register, counter and set.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::client::{ClientFunction, ClientOperation, OperationArgument};
use crate::generator::OperationGenerator;
use crate::options::Options;
use crate::rotation::LongLivedKeyOptions;
use crate::stream::OperationStream;

/// The description of a workload that `squall list workloads` prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkloadInfo {
    /// The name used on the command line.
    pub name: &'static str,
    /// A one-line summary.
    pub about: &'static str,
    /// The model that the workload's histories are checked against.
    pub model: &'static str,
}

/// Descriptions of the single-key workloads, in the order of [`WorkloadKind`].
pub const WORKLOADS: &[WorkloadInfo] = &[
    WorkloadInfo {
        name: "register",
        about: "reads, writes and compare-and-sets on single keys; every written value is unique, \
             and clients regularly switch to fresh keys",
        model: "linearizable register; each key is checked separately (sufficient by Herlihy and \
             Wing 1990, theorem 1)",
    },
    WorkloadInfo {
        name: "counter",
        about: "increments and reads of counters; shows whether a retried operation is applied at \
             most once, at least once or exactly once (see --retry)",
        model: "counter; each key is checked separately",
    },
    WorkloadInfo {
        name: "set",
        about: "adds unique elements to sets and reads whole sets; every acknowledged element must \
             appear in all later reads",
        model: "set; each key is checked separately",
    },
];

/// Maximum long-lived keys per group. With more, each key is accessed too rarely.
pub(crate) const LONG_LIVED_KEYS_MAX: u32 = 100;

/// The type of a workload whose operations each access a single key, as opposed to transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadKind {
    /// Reads, writes and compare-and-sets on registers.
    Register,
    /// Increments and reads of counters.
    Counter,
    /// Additions to sets and reads of whole sets.
    Set,
}

impl WorkloadKind {
    /// All kinds, in declaration order.
    pub const ALL: [WorkloadKind; 3] =
        [WorkloadKind::Register, WorkloadKind::Counter, WorkloadKind::Set];

    /// Returns the name used on the command line and in the history's header.
    pub fn name(self) -> &'static str {
        WORKLOADS[self as usize].name
    }

    /// Returns the kind with this name, if there is one.
    pub fn from_name(name: &str) -> Option<WorkloadKind> {
        WorkloadKind::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns the function that reads an object of this workload.
    pub fn read_function(self) -> ClientFunction {
        match self {
            WorkloadKind::Register => ClientFunction::Read,
            WorkloadKind::Counter => ClientFunction::ReadCounter,
            WorkloadKind::Set => ClientFunction::ReadSet,
        }
    }

    /// Returns the functions that a store must support to run this workload.
    pub fn functions(self, options: &Options) -> Vec<ClientFunction> {
        match self {
            WorkloadKind::Register if options.cas_percent > 0 => {
                vec![ClientFunction::Read, ClientFunction::Write, ClientFunction::Cas]
            }
            WorkloadKind::Register => vec![ClientFunction::Read, ClientFunction::Write],
            WorkloadKind::Counter => vec![ClientFunction::ReadCounter, ClientFunction::Increment],
            WorkloadKind::Set => vec![ClientFunction::ReadSet, ClientFunction::AddElement],
        }
    }

    /// Returns how many times longer a long-lived key stays in use than an ordinary key. At the
    /// default rate, 20 times means 24 s. The multiplier is lower for sets, because each read
    /// returns the whole set.
    fn key_lifetime_multiplier(self) -> u64 {
        match self {
            WorkloadKind::Register | WorkloadKind::Counter => 20,
            WorkloadKind::Set => 5,
        }
    }

    /// Returns this workload's update of `key`. The caller never passes the same `unique_value`
    /// twice.
    pub(crate) fn new_update_operation(self, key: Arc<str>, unique_value: i64) -> ClientOperation {
        match self {
            WorkloadKind::Register => ClientOperation::write(key, unique_value),
            // All increments are by 1, which lets the checker count them exactly.
            WorkloadKind::Counter => {
                ClientOperation::new(ClientFunction::Increment, key, OperationArgument::Value(1))
            }
            WorkloadKind::Set => ClientOperation::new(
                ClientFunction::AddElement,
                key,
                OperationArgument::Value(unique_value),
            ),
        }
    }
}

/// A single-key workload with its options.
#[derive(Debug, Clone)]
pub struct Workload {
    kind: WorkloadKind,
    options: Options,
    long_lived: LongLivedKeyOptions,
}

impl Workload {
    /// Creates the workload after validating its options.
    ///
    /// # Errors
    /// Fails like [`Options::validate`], or if an option does not apply to this workload.
    pub fn new(kind: WorkloadKind, options: Options) -> Result<Workload, String> {
        options.validate()?;
        if kind != WorkloadKind::Register && options.deletes_percent > 0 {
            return Err(format!(
                "`deletes_percent` is {}, but only the `register` workload has deletes",
                options.deletes_percent
            ));
        }
        if kind != WorkloadKind::Register && options.cas_percent > 0 {
            return Err(format!(
                "`cas_percent` is {}, but only the `register` workload has compare-and-set \
                 operations",
                options.cas_percent
            ));
        }
        Ok(Workload { kind, options, long_lived: LongLivedKeyOptions::default() })
    }

    /// Gives each client group `keys` extra keys that stay for a whole fault phase. Their names
    /// start with `s`; ordinary keys start with `k`.
    ///
    /// # Errors
    /// Fails if `keys` exceeds 100.
    pub fn with_long_lived_keys(self, keys: u32) -> Result<Workload, String> {
        if keys > LONG_LIVED_KEYS_MAX {
            return Err(format!(
                "the workload would keep {keys} keys in use for the whole run; the maximum is \
                 {LONG_LIVED_KEYS_MAX}"
            ));
        }
        Ok(Workload {
            long_lived: LongLivedKeyOptions {
                keys,
                lifetime_factor: self.kind.key_lifetime_multiplier(),
            },
            ..self
        })
    }

    /// Returns the operation generator for `client`, which must be less than `clients`.
    pub fn generator(&self, client: u32) -> Box<dyn OperationGenerator> {
        Box::new(OperationStream::new(self.kind, &self.options, self.long_lived, client))
    }

    /// Returns the operation at position `index` in the sequence that `client` runs. A
    /// compare-and-set from this method always expects an empty register, because the results of
    /// earlier operations are not known.
    pub fn operation(&self, client: u32, index: u64) -> ClientOperation {
        OperationStream::new(self.kind, &self.options, self.long_lived, client)
            .generate_operation(index)
    }

    /// Returns the type of this workload.
    pub fn kind(&self) -> WorkloadKind {
        self.kind
    }
}

#[cfg(test)]
mod tests;

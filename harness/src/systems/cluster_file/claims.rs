//! What a cluster file claims beyond the defaults: further operations of its client, and further
//! faults that the store survives.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::{FAULTS, FaultMechanism};
use squall_workloads::Options;

use super::ClusterFile;
use crate::parse::fault::{fault_info, unknown_fault_message};

/// The entry of `survives` which claims that any number of nodes may be killed at any time.
pub(crate) const CONCURRENT_KILLS: &str = "concurrent-kills";

/// The entry of `survives` that stands for every disk fault that a store can survive.
const DISK_FAULTS: &str = "disk";

/// A register operation that not every client implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OptionalOperation {
    /// Compare-and-set.
    Cas,
    /// Removes a key, so that reads find no value.
    Delete,
}

impl OptionalOperation {
    pub(crate) const ALL: [OptionalOperation; 2] =
        [OptionalOperation::Cas, OptionalOperation::Delete];

    /// Returns the name in a cluster file and in the client program protocol.
    pub(crate) fn name(self) -> &'static str {
        match self {
            OptionalOperation::Cas => "cas",
            OptionalOperation::Delete => "delete",
        }
    }

    /// Returns whether a register workload with `options` sends this operation.
    pub(crate) fn is_used_by(self, options: &Options) -> bool {
        match self {
            OptionalOperation::Cas => options.cas_percent > 0,
            OptionalOperation::Delete => options.deletes_percent > 0,
        }
    }
}

impl ClusterFile {
    /// Returns the operations that `operations` lists, or that `[http]` has a request for.
    pub(crate) fn declared_operations(&self) -> Vec<OptionalOperation> {
        let extensions = self.extensions();
        let is_declared = |operation: &OptionalOperation| {
            extensions.operations.contains(operation)
                || extensions.http.has_template_for(*operation)
        };
        OptionalOperation::ALL.into_iter().filter(is_declared).collect()
    }

    /// Returns whether `survives` covers `fault`, which is a fault kind or [`CONCURRENT_KILLS`].
    pub(crate) fn claims_to_survive(&self, fault: &str) -> bool {
        let lists = |entry: &str| self.extensions().survives.iter().any(|listed| listed == entry);
        let is_implied = match fault_info(fault) {
            Ok(info) => {
                info.mechanism == FaultMechanism::Disks
                    && !info.is_outside_fault_model()
                    && lists(DISK_FAULTS)
                    && !self.disclaims.iter().any(|kind| kind == fault)
            }
            // A power failure may stop all nodes at once, and loses more than a kill.
            Err(_) => fault == CONCURRENT_KILLS && self.claims_to_survive("power"),
        };
        lists(fault) || is_implied
    }

    /// Checks the entries of `survives`.
    pub(super) fn validate_claims(&self) -> Result<(), String> {
        let groups = [CONCURRENT_KILLS, DISK_FAULTS];
        for entry in self.extensions().survives.iter().filter(|it| !groups.contains(&it.as_str())) {
            fault_info(entry).map_err(|_| {
                let kinds = FAULTS.iter().chain(self.custom_fault_kinds()).map(|info| info.name);
                format!("`survives`: {}", unknown_fault_message(entry, kinds.chain(groups)))
            })?;
            if self.disclaims.contains(entry) {
                return Err(format!(
                    "`{entry}` is in both `survives` and `disclaims`; remove it from one of them"
                ));
            }
        }
        Ok(())
    }
}

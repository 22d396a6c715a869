//! What a cluster file claims beyond the defaults: further operations of its client, and further
//! faults that the store survives.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::{FAULTS, FaultMechanism};
use squall_workloads::Options;

use crate::stores::cluster_file::ClusterFile;
use crate::stores::spec::ValuePadding;
use crate::support::parse::fault::{fault_info, unknown_fault_message};
use crate::support::server_url::WireProtocol;

/// The entry of `survives` which claims that any number of nodes may be killed at any time.
pub(crate) const CONCURRENT_KILLS: &str = "concurrent-kills";

/// The entry of `survives` which claims that a removed member may keep running with its data.
pub(crate) const REMOVED_NODES: &str = "removed-nodes";

/// The entry of `survives` that stands for every disk fault that a store can survive.
const DISK_FAULTS: &str = "disk";

/// An entry of `operations`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DeclaredOperation {
    /// Compare-and-set.
    Cas,
    /// Removes a key, so that reads find no value.
    Delete,
    /// Reads a range of keys atomically.
    Range,
    /// Lists the keys that have a prefix, with their values, in any number of pages.
    List,
    /// Stores a written value in as many bytes as the request's field `pad` says.
    Pad,
}

impl DeclaredOperation {
    pub(in crate::stores::cluster_file) fn as_update(self) -> Option<OptionalOperation> {
        match self {
            DeclaredOperation::Cas => Some(OptionalOperation::Cas),
            DeclaredOperation::Delete => Some(OptionalOperation::Delete),
            DeclaredOperation::Range | DeclaredOperation::List | DeclaredOperation::Pad => None,
        }
    }
}

/// An update of a register that not every client implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    /// Returns the entries of `operations`. If a file with `protocol` lacks that field and tests registers,
    /// they are all that the built-in client has.
    fn operation_entries(&self) -> &[DeclaredOperation] {
        use DeclaredOperation::{Cas, Delete, List};
        match (self.protocol(), self.operations.as_deref()) {
            (Some(_), None) if !self.protocol_workloads().contains(&"register") => &[],
            (Some(WireProtocol::S3), None) => &[Cas, Delete, List],
            (Some(_), None) => &[Cas, Delete],
            (_, listed) => listed.unwrap_or_default(),
        }
    }

    /// Returns whether a run goes on without `operation` if the server lacks it.
    pub(crate) fn may_skip(&self, operation: OptionalOperation) -> bool {
        let is_skippable =
            self.skippable_operations.iter().any(|it| it.as_update() == Some(operation));
        self.protocol().is_some() && (self.operations.is_none() || is_skippable)
    }

    /// Lets a built-in client skip those entries of `operations` that satisfy `is_skippable`.
    pub(crate) fn set_skippable_operations(
        &mut self,
        is_skippable: impl Fn(OptionalOperation) -> bool,
    ) {
        if self.protocol().is_some() {
            self.skippable_operations = self.operations.clone().unwrap_or_default();
            self.skippable_operations.retain(|it| it.as_update().is_some_and(&is_skippable));
        }
    }

    /// Returns whether some reads of registers are sent as listings.
    pub(in crate::stores::cluster_file) fn lists_keys(&self) -> bool {
        self.operation_entries().contains(&DeclaredOperation::List)
    }

    /// Returns whether the client program reads ranges.
    pub(in crate::stores::cluster_file) fn reads_ranges(&self) -> bool {
        self.client.is_some() && self.operation_entries().contains(&DeclaredOperation::Range)
    }

    pub(in crate::stores::cluster_file) fn value_padding(&self) -> ValuePadding {
        if self.request_table().is_some() || self.protocol() == Some(WireProtocol::Redis) {
            ValuePadding::IfReadBack
        } else if self.protocol().is_none()
            && self.operation_entries().contains(&DeclaredOperation::Pad)
        {
            ValuePadding::Always
        } else {
            ValuePadding::Never
        }
    }

    /// Returns the names of the declared operations that only read.
    pub(crate) fn declared_read_names(&self) -> Vec<&'static str> {
        let all = [("range", self.reads_ranges()), ("list", self.lists_keys())];
        all.into_iter().filter_map(|(name, is_declared)| is_declared.then_some(name)).collect()
    }

    /// Returns the updates that `operations` lists, or that have a request template.
    pub(crate) fn declared_operations(&self) -> Vec<OptionalOperation> {
        let table = self.request_table();
        let is_declared = |operation: &OptionalOperation| {
            self.operation_entries().iter().any(|it| it.as_update() == Some(*operation))
                || table.as_ref().is_some_and(|it| it.has_template_for(*operation))
        };
        OptionalOperation::ALL.into_iter().filter(is_declared).collect()
    }

    /// Returns whether `survives` covers `fault`, which is a fault kind or another of its entries.
    pub(crate) fn claims_to_survive(&self, fault: &str) -> bool {
        let lists = |entry: &str| self.survives.iter().any(|listed| listed == entry);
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

    /// Returns whether `disclaims` covers the fault kind `fault`. Its entry `disk` covers the disk
    /// faults that `survives` does not name.
    pub(crate) fn is_disclaimed(&self, fault: &str) -> bool {
        let lists = |entry: &str| self.disclaims.iter().any(|listed| listed == entry);
        let is_disk_fault =
            || fault_info(fault).is_ok_and(|it| it.mechanism == FaultMechanism::Disks);
        lists(fault) || (lists(DISK_FAULTS) && is_disk_fault() && !self.claims_to_survive(fault))
    }

    /// Returns the line that would add power failures to `disclaims`, unless the file mentions `power`.
    pub(crate) fn line_that_disclaims_power(&self) -> Option<String> {
        let is_open = |kind: &&str| !self.claims_to_survive(kind) && !self.is_disclaimed(kind);
        let mut entries = Vec::from_iter(self.disclaims.iter().map(String::as_str));
        entries.extend(["power", "torn"].into_iter().filter(is_open));
        is_open(&"power").then(|| format!("disclaims = {entries:?}"))
    }

    /// Checks the entries of `operations`, `survives` and `disclaims`.
    pub(in crate::stores::cluster_file) fn validate_claims(&self) -> Result<(), String> {
        let is_sql = self.protocol().is_some_and(WireProtocol::is_sql);
        let is_s3 = self.protocol() == Some(WireProtocol::S3);
        for (entry, name, is_built_in) in [
            (DeclaredOperation::Range, "range", is_sql),
            (DeclaredOperation::List, "list", is_s3),
            (DeclaredOperation::Pad, "pad", false),
        ] {
            if self.operation_entries().contains(&entry) && !is_built_in && self.client.is_none() {
                return Err(format!(
                    "`operations` has `{name}`, which needs a client program here; remove it, or \
                     set `client`"
                ));
            }
        }
        let groups = [CONCURRENT_KILLS, REMOVED_NODES, DISK_FAULTS];
        for entry in &self.survives {
            if !groups.contains(&entry.as_str()) && fault_info(entry).is_err() {
                let kinds = FAULTS.iter().chain(self.custom_fault_kinds()).map(|info| info.name);
                let message = unknown_fault_message(entry, kinds.chain(groups));
                return Err(format!("`survives`: {message}"));
            }
            if self.disclaims.contains(entry) {
                return Err(format!(
                    "`{entry}` is in both `survives` and `disclaims`; remove it from one of them"
                ));
            }
        }
        let mut kinds = self.disclaims.iter().filter(|entry| *entry != DISK_FAULTS);
        kinds.try_for_each(|kind| {
            fault_info(kind).map(drop).map_err(|why| format!("`disclaims`: {why}"))
        })
    }
}

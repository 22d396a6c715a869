//! Parses the plan in the header of a history, once for each history.

use std::sync::OnceLock;

use serde::de::DeserializeOwned;
use serde_json::Value;
use squall_checker::history::mark::HistoryHeader;
use squall_nemeses::disk::DurabilityRules;

use super::{NodeBinding, RunPlan};
use crate::stores::SystemPlan;
use crate::stores::cluster_file::ClusterFileSettings;
use crate::support::codec;

/// The plan that a run executed, without its schedule and its script.
///
/// A report needs only some settings, so each is read by itself. They remain available if the plan
/// as a whole is not valid for this release.
pub(crate) struct RecordedPlan {
    pub(crate) system: Option<SystemPlan>,
    pub(crate) bind: Option<NodeBinding>,
    pub(crate) disk_rules: Option<DurabilityRules>,
    pub(crate) operation_timeout_ms: Option<u64>,
    /// The limit on operations per second, if the workload has one.
    pub(crate) rate: Option<u64>,
    json: Value,
    whole: OnceLock<Result<RunPlan, String>>,
}

impl RecordedPlan {
    /// Returns the plan in `header`, if it has one.
    pub(crate) fn from_header(header: &HistoryHeader) -> Option<&RecordedPlan> {
        Some(header.plan.as_ref()?.parsed(RecordedPlan::parse))
    }

    fn parse(json: &Value) -> RecordedPlan {
        // The workload is an object whose only key is its name.
        let workload = json["workload"].as_object().and_then(|it| it.values().next());
        RecordedPlan {
            system: read(&json["system"]),
            bind: read(&json["bind"]),
            disk_rules: read(&json["disk_rules"]),
            operation_timeout_ms: json["timing"]["operation_timeout_ms"].as_u64(),
            rate: workload.and_then(|it| it["rate"].as_u64()).filter(|rate| *rate > 0),
            json: json.clone(),
            whole: OnceLock::new(),
        }
    }

    /// Returns the settings of the cluster file, if the run tested one.
    pub(crate) fn cluster_file(&self) -> Option<&ClusterFileSettings> {
        self.system.as_ref()?.file()
    }

    /// Returns the whole plan.
    ///
    /// # Errors
    /// A message that says why it is invalid.
    pub(crate) fn whole(&self) -> Result<&RunPlan, &String> {
        self.whole.get_or_init(|| RunPlan::from_header_settings(self.json.clone())).as_ref()
    }
}

fn read<T: DeserializeOwned>(setting: &Value) -> Option<T> {
    codec::from_value(setting).ok()
}

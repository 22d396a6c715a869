//! Additional options of the quorum store, such as anti-entropy and hinted handoff. The command
//! line, the plan and the nodes' arguments all use this one definition.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_node::quorum::MaintenanceConfig;

/// When a node removes the tombstone of a deleted key.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Reaping")]
pub enum TombstoneRemovalOption {
    /// Once no older write can still arrive
    Safe,
    /// After a fixed time, even if older writes can still arrive
    Grace,
    /// Keep tombstones forever
    Never,
}

/// Additional options of the quorum store. Options that are not set use the store's defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, clap::Args)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Extras")]
pub struct QuorumAdvancedOptions {
    /// For the `quorum` store: with `--versions hlc`, query a majority of replicas for their
    /// versions before each write
    #[arg(long, help_heading = super::BUILT_IN_HEADING)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub version_read: bool,

    /// For the `quorum` store: read the value from one replica, and only a version and a checksum
    /// from the others
    #[arg(long, help_heading = super::BUILT_IN_HEADING)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub digest_reads: bool,

    /// For the `quorum` store: interval between a replica's anti-entropy exchanges, in
    /// milliseconds; 0 disables anti-entropy [default: 500]
    #[arg(long, value_name = "MS", help_heading = super::BUILT_IN_HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anti_entropy_ms: Option<u64>,

    /// For the `quorum` store: disable hinted handoff, so that coordinators do not store writes for
    /// replicas that did not acknowledge them
    #[arg(long, help_heading = super::BUILT_IN_HEADING)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_hints: bool,

    /// For the `quorum` store: when to remove the tombstone of a deleted key [default: safe]
    #[arg(long, value_name = "RULE", value_enum, help_heading = super::BUILT_IN_HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reaping: Option<TombstoneRemovalOption>,

    /// For the `quorum` store: minimum age of a tombstone before it may be removed, in milliseconds
    /// [default: 2000]
    #[arg(long, value_name = "MS", help_heading = super::BUILT_IN_HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reap_after_ms: Option<u64>,
}

impl QuorumAdvancedOptions {
    /// No option set, so the nodes use their own defaults.
    #[cfg(test)]
    pub(crate) const DEFAULT: QuorumAdvancedOptions = QuorumAdvancedOptions {
        version_read: false,
        digest_reads: false,
        anti_entropy_ms: None,
        no_hints: false,
        reaping: None,
        reap_after_ms: None,
    };

    /// Returns whether no option is set.
    pub(crate) fn is_default(&self) -> bool {
        *self == QuorumAdvancedOptions::default()
    }

    /// Returns the options that are set, as flags and values for a node's command line.
    pub(super) fn to_flags(&self) -> Vec<(&'static str, Option<String>)> {
        let reaping = self.reaping.map(|rule| match rule {
            TombstoneRemovalOption::Safe => "safe",
            TombstoneRemovalOption::Grace => "grace",
            TombstoneRemovalOption::Never => "never",
        });
        let flags = [
            ("--version-read", self.version_read),
            ("--digest-reads", self.digest_reads),
            ("--no-hints", self.no_hints),
        ];
        let values = [
            ("--anti-entropy-ms", self.anti_entropy_ms.map(|ms| ms.to_string())),
            ("--reaping", reaping.map(String::from)),
            ("--reap-after-ms", self.reap_after_ms.map(|ms| ms.to_string())),
        ];
        let flags = flags.into_iter().filter(|(_, given)| *given).map(|(flag, _)| (flag, None));
        let values = values.into_iter().filter(|(_, value)| value.is_some());
        flags.chain(values).collect()
    }

    /// Converts the options into the background maintenance settings of a simulated node.
    pub(crate) fn to_maintenance_config(&self) -> MaintenanceConfig {
        let default = MaintenanceConfig::default();
        let reaping = self.reaping.map(|rule| match rule {
            TombstoneRemovalOption::Safe => squall_node::quorum::TombstonePolicy::Safe,
            TombstoneRemovalOption::Grace => squall_node::quorum::TombstonePolicy::Grace,
            TombstoneRemovalOption::Never => squall_node::quorum::TombstonePolicy::Never,
        });
        MaintenanceConfig {
            anti_entropy_ms: self.anti_entropy_ms.unwrap_or(default.anti_entropy_ms),
            hints: !self.no_hints,
            reaping: reaping.unwrap_or(default.reaping),
            reap_after_ms: self.reap_after_ms.unwrap_or(default.reap_after_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_given_reaches_plan_and_node() {
        let none = QuorumAdvancedOptions::default();
        assert_eq!(serde_json::to_string(&none).expect("plain data"), "{}");
        assert!(none.is_default() && none.to_flags().is_empty());
        let some = QuorumAdvancedOptions {
            digest_reads: true,
            anti_entropy_ms: Some(0),
            reaping: Some(TombstoneRemovalOption::Grace),
            ..QuorumAdvancedOptions::default()
        };
        let text = serde_json::to_string(&some).expect("plain data");
        assert_eq!(text, r#"{"digest_reads":true,"anti_entropy_ms":0,"reaping":"grace"}"#);
        assert_eq!(serde_json::from_str::<QuorumAdvancedOptions>(&text).expect("our own"), some);
        let names: Vec<&str> = some.to_flags().into_iter().map(|(flag, _)| flag).collect();
        assert_eq!(names, ["--digest-reads", "--anti-entropy-ms", "--reaping"]);
    }
}

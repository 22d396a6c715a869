//! Finds unrecognised fields that may report a failure, such as `"applied_ok":false` or
//! `"remark":"timed out"`.
//!
//! With such a field, an apparently lost write may be one that the store refused. To avoid false
//! positives, no violation is reported if the history is valid with those operations as
//! indeterminate.

use super::layout::FieldLayout;
use super::mapping::FieldMapping;
use super::possible_key::is_metadata_name;
use super::record::RawRecord;
use super::roles::FieldRole;

/// Maximum number of failure hints per file.
const HINTS_MAX: usize = 4;

/// An unrecognised field that looks as if it reports success or failure, such as
/// `"applied_ok": false`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FailureHint {
    pub(super) name: String,
    /// True if a truthy value in the field means that the operation succeeded; false if it means an
    /// error.
    pub(super) means_success: bool,
}

impl FailureHint {
    /// Returns the value to pass to `--fields` so that Squall reads this field as the outcome or
    /// error, such as `outcome=applied_ok`.
    pub(super) fn to_field_mapping_option(&self) -> String {
        let role = if self.means_success { FieldRole::Outcome } else { FieldRole::Error };
        format!("{}={}", role.option_name(), self.name)
    }

    /// Returns whether this field's value in `record` suggests that the operation failed.
    pub(super) fn indicates_failure(&self, record: &RawRecord) -> bool {
        self.means_success != is_truthy(record.get(&self.name))
    }
}

fn is_truthy(value: Option<&str>) -> bool {
    value.is_some_and(|value| !matches!(value, "null" | "false" | "\"\""))
}

/// Finds unrecognised fields that may report whether an operation failed: boolean or string fields
/// that are truthy in some sampled records but not in all.
pub(super) fn find_failure_hints(
    layout: &FieldLayout,
    mapping: &FieldMapping,
    sample: &[RawRecord],
) -> Vec<FailureHint> {
    if layout.has_role(FieldRole::Outcome) {
        return Vec::new();
    }
    let mut doubts = Vec::new();
    let unrecognized = layout.ignored.iter();
    for name in unrecognized.filter(|name| mapping.role(name).is_none() && !is_metadata_name(name))
    {
        let values = || sample.iter().map(|record| record.get(name));
        let is_text = values().flatten().all(|value| value == "null" || value.starts_with('"'));
        let is_boolean = values().all(|value| matches!(value, Some("true" | "false")));
        let differs = values().any(is_truthy) && !values().all(is_truthy);
        if differs && (is_text || is_boolean) {
            doubts.push(FailureHint { name: name.clone(), means_success: false });
        }
        if differs && is_boolean {
            doubts.push(FailureHint { name: name.clone(), means_success: true });
        }
    }
    doubts.truncate(HINTS_MAX);
    doubts
}

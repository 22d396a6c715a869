//! Finds unrecognised fields that may report a failure, such as `"applied_ok":false` or
//! `"remark":"timed out"`.
//!
//! With such a field, an apparently lost write may be one that the store refused. To avoid false
//! positives, no violation is reported if the history is valid with those operations as
//! indeterminate.

use super::given::FieldNames;
use super::layout::Layout;
use super::possible_key::speaks_of_others;
use super::record::Record;
use super::roles::Role;

/// Maximum number of failure hints per file.
const DOUBTS_MAX: usize = 4;

/// A hypothesis that an unrecognised field reports whether operations failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Doubt {
    pub(super) name: String,
    /// Whether a set value means success; otherwise it means an error.
    pub(super) says_success: bool,
}

impl Doubt {
    /// Returns the `--fields` item that confirms the hypothesis.
    pub(super) fn item(&self) -> String {
        let role = if self.says_success { Role::Outcome } else { Role::Error };
        format!("{}={}", role.word(), self.name)
    }

    /// Returns whether the record's operation failed under this hypothesis.
    pub(super) fn is_about(&self, record: &Record) -> bool {
        self.says_success != says_something(record.get(&self.name))
    }
}

fn says_something(value: Option<&str>) -> bool {
    value.is_some_and(|value| !matches!(value, "null" | "false" | "\"\""))
}

/// Finds the unrecognised fields in the sample that are true for only some operations, or that hold
/// a string for only some.
pub(super) fn doubts(layout: &Layout, given: &FieldNames, sample: &[Record]) -> Vec<Doubt> {
    if layout.has(Role::Outcome) {
        return Vec::new();
    }
    let mut doubts = Vec::new();
    let open = layout.ignored.iter();
    for name in open.filter(|name| given.role(name).is_none() && !speaks_of_others(name)) {
        let values = || sample.iter().map(|record| record.get(name));
        let is_text = values().flatten().all(|value| value == "null" || value.starts_with('"'));
        let is_truth = values().all(|value| matches!(value, Some("true" | "false")));
        let differs = values().any(says_something) && !values().all(says_something);
        if differs && (is_text || is_truth) {
            doubts.push(Doubt { name: name.clone(), says_success: false });
        }
        if differs && is_truth {
            doubts.push(Doubt { name: name.clone(), says_success: true });
        }
    }
    doubts.truncate(DOUBTS_MAX);
    doubts
}

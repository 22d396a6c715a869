//! Fields of unknown names that may say that an operation failed: `"applied_ok":false`,
//! `"remark":"timed out"`.
//!
//! Where they do, what looks like a lost write may be one that the store refused. So nobody is accused
//! if a file is valid with these operations as unknown outcomes.

use super::given::FieldNames;
use super::layout::Layout;
use super::possible_key::speaks_of_others;
use super::record::Record;
use super::roles::Role;

/// Fields that are doubted.
const DOUBTS_MAX: usize = 4;

/// A way in which a field may speak of failures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Doubt {
    pub(super) name: String,
    /// Whether it says that an operation succeeded; else it says what went wrong.
    pub(super) says_success: bool,
}

impl Doubt {
    /// What a user types if that is so.
    pub(super) fn item(&self) -> String {
        let role = if self.says_success { Role::Outcome } else { Role::Error };
        format!("{}={}", role.word(), self.name)
    }

    /// Whether an operation with this record may have failed.
    pub(super) fn is_about(&self, record: &Record) -> bool {
        self.says_success != says_something(record.get(&self.name))
    }
}

fn says_something(value: Option<&str>) -> bool {
    value.is_some_and(|value| !matches!(value, "null" | "false" | "\"\""))
}

/// The doubts about a file that begins with these records: fields that are true for some operations and
/// false for others, or that have a text for some of them.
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

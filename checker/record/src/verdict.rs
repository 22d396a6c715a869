//! The verdict of a rule or a run, and how the verdicts of several rules merge.
//!
//! The merge order is specified in docs/verdicts.md.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The result of checking one rule or a whole run. Variants are ordered by severity, and merging
/// verdicts keeps the most severe.
///
/// `Invalid` is the most severe, because a proven violation stays true even if something else
/// failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// No rule was violated, and the run did enough to test every rule that applies.
    Valid,
    /// No violation was found, but the run tested too little for that to mean anything. For
    /// example, it had too few operations, or a fault had no effect.
    Vacuous,
    /// The checker could not decide, because it reached a resource limit or lacked evidence.
    Unknown,
    /// The harness itself failed, which says nothing about the system under test.
    HarnessError,
    /// A rule is violated, and a witness shows it.
    Invalid,
}

impl Verdict {
    /// All verdicts, weakest first.
    pub const ALL: [Verdict; 5] = [
        Verdict::Valid,
        Verdict::Vacuous,
        Verdict::Unknown,
        Verdict::HarnessError,
        Verdict::Invalid,
    ];

    /// Returns the most severe of `verdicts`, or `Valid` if there are none. From most to least
    /// severe: invalid, harness error, unknown, vacuous, valid.
    pub fn merge(verdicts: impl IntoIterator<Item = Verdict>) -> Verdict {
        verdicts.into_iter().max().unwrap_or(Verdict::Valid)
    }

    /// Returns the lower-case name for display, such as `harness error`.
    pub fn label(self) -> &'static str {
        match self {
            Verdict::Valid => "valid",
            Verdict::Vacuous => "vacuous",
            Verdict::Unknown => "unknown",
            Verdict::HarnessError => "harness error",
            Verdict::Invalid => "invalid",
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{self, *};

    #[test]
    fn merges_every_combination_by_the_order_of_the_table() {
        let strongest_first = [Invalid, HarnessError, Unknown, Vacuous, Valid];
        for subset in 1u32..32 {
            let members: Vec<Verdict> = (0..5)
                .filter(|bit| subset >> bit & 1 == 1)
                .map(|bit| strongest_first[bit])
                .collect();
            let expected = *members.first().expect("subset is not empty");
            let mut reversed = members.clone();
            reversed.reverse();
            assert_eq!(Verdict::merge(members.clone()), expected, "{members:?}");
            assert_eq!(Verdict::merge(reversed), expected, "{members:?} reversed");
        }
        assert_eq!(Verdict::merge([]), Valid);
    }
}

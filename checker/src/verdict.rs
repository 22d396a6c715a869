//! The verdict of a rule or a run, and how the verdicts of several rules merge.
//!
//! The merge order is specified in docs/verdicts.md.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The verdict of one rule or of a whole run. In a merge, the greater verdict wins.
///
/// `Invalid` is greatest because a violation is a certificate: no failure elsewhere can undo it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Every applicable rule holds, and the run exercised it.
    Valid,
    /// The run proved nothing, for example with too few operations or a fault that had no effect.
    Vacuous,
    /// A budget ran out or evidence is missing.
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

    /// Merges the verdicts of several rules: invalid > harness error > unknown > vacuous > valid.
    /// An empty input yields `Valid`.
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

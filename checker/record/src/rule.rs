//! The rules that a finding can belong to. Verdicts, failure keys and triage files store their
//! names.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};
use strum::IntoEnumIterator as _;

/// A rule of the checker. Build the variants that hold a name with [`Rule::from`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::AsRefStr, strum::EnumIter)]
#[serde(from = "String", into = "String")]
#[strum(serialize_all = "kebab-case")]
pub enum Rule {
    /// The operations on each object have a legal order.
    Linearizability,
    /// The transactions keep their isolation level.
    Isolation,
    /// Reads that return several versions return the right ones.
    Siblings,
    /// The final state has every acknowledged transaction.
    Durability,
    /// The final state has no part of a transaction without the rest.
    Atomicity,
    /// The replicas agree in the end.
    Convergence,
    /// The balances keep their total.
    Bank,
    /// Change feeds deliver what was written.
    Feeds,
    /// Sums up several workloads.
    Workloads,

    /// Each request of a scenario has the result that its step expects.
    Expectation,
    /// No process crashes.
    Crash,
    /// No node logs a forbidden line. The model `log` has the same name.
    Log,
    /// No two nodes lead in one term.
    Leaders,
    /// Each node becomes ready.
    Readiness,
    /// The store takes writes again after the faults.
    Recovery,
    /// Each node serves again after the faults.
    Serving,

    /// The command `run` succeeds.
    Driver,
    /// The command `finally` succeeds.
    Finally,
    /// The command `check` accepts the history.
    Check,
    /// The test commands have an outcome.
    Test,
    /// No report of an assertion was lost.
    #[strum(serialize = "assertion")]
    LostAssertions,

    /// The file has one meaning.
    Interpretation,
    /// The model knows every operation.
    Operations,
    /// A violation does not rest on keys that the store dropped by design.
    DroppedKeys,
    /// A violation does not rest on harm that Squall may have done.
    Distortion,
    /// A violation does not rest on a guess about a response.
    Guess,
    /// Each fault was healed.
    Heal,
    /// Each event of the harness can be parsed.
    Marks,
    /// The run reached its end.
    Ending,
    /// The run tested enough.
    Vacuity,
    /// The traces of the nodes can be used.
    Traces,

    /// The invariant of a model, or a rule of a later release.
    #[strum(transparent)]
    Named(Box<str>),
    /// A rule about the traces of the nodes, such as `trace T4`.
    #[strum(transparent)]
    Trace(Box<str>),
    /// One assertion of a program, such as `assertion "no gaps"`.
    #[strum(transparent)]
    Assertion(Box<str>),
    /// One test command, such as `test "main/finally_sum"`.
    #[strum(transparent)]
    TestCommand(Box<str>),
}

impl Rule {
    /// Returns the stored name.
    pub fn as_str(&self) -> &str {
        self.as_ref()
    }

    /// Returns whether the rule checks the traces that only Squall's own stores write.
    pub fn is_about_traces(&self) -> bool {
        matches!(self, Rule::Trace(_) | Rule::Traces)
    }

    /// Returns whether the rule gives the store seconds to serve again.
    pub fn is_about_service(&self) -> bool {
        matches!(self, Rule::Readiness | Rule::Recovery | Rule::Serving)
    }

    /// Returns whether the rule checks the exit of a driver or of a test command.
    pub fn is_about_drivers(&self) -> bool {
        matches!(self, Rule::Driver | Rule::Finally | Rule::Test | Rule::TestCommand(_))
    }

    /// Returns whether a name of a failure lacks its rule.
    pub fn is_missing(&self) -> bool {
        self.as_str().is_empty()
    }
}

impl Default for Rule {
    fn default() -> Rule {
        Rule::Named(Box::default())
    }
}

impl From<String> for Rule {
    fn from(name: String) -> Rule {
        match name.split_once(' ') {
            Some(("trace", _)) => Rule::Trace(name.into()),
            Some(("assertion", _)) => Rule::Assertion(name.into()),
            Some(("test", _)) => Rule::TestCommand(name.into()),
            _ => {
                Rule::iter().find(|rule| rule.as_str() == name).unwrap_or(Rule::Named(name.into()))
            }
        }
    }
}

impl From<&str> for Rule {
    fn from(name: &str) -> Rule {
        Rule::from(name.to_owned())
    }
}

impl From<Rule> for String {
    fn from(rule: Rule) -> String {
        rule.as_str().to_owned()
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

/// Reports list rules by name.
impl Ord for Rule {
    fn cmp(&self, other: &Rule) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl PartialOrd for Rule {
    fn partial_cmp(&self, other: &Rule) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_name_gives_its_rule_and_is_written_back_unchanged() {
        for (name, rule) in [
            ("", Rule::default()),
            ("dropped-keys", Rule::DroppedKeys),
            ("assertion", Rule::LostAssertions),
            ("assertion \"a b\"", Rule::Assertion("assertion \"a b\"".into())),
            ("test", Rule::Test),
            ("test \"a/b\"", Rule::TestCommand("test \"a/b\"".into())),
            ("traces", Rule::Traces),
            ("trace T4", Rule::Trace("trace T4".into())),
            ("set-full", Rule::Named("set-full".into())),
        ] {
            assert_eq!(serde_json::from_value::<Rule>(name.into()).unwrap(), rule);
            assert_eq!(serde_json::to_value(rule).unwrap(), name);
        }
    }
}

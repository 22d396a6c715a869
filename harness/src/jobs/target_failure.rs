//! Decides whether a run shows the failure that is being reproduced, or another one.
//!
//! One run tells the shape of an anomaly reliably, but not the fault that it needs: a race also
//! strikes just as a fault begins. The need therefore counts only if the user names it, or
//! where the shapes cannot decide.

use anyhow::Result;
use squall_checker::check::Rule;
use squall_checker::check::assertions::{assertion_rule, quote_message};

use crate::results::failure_id::FailureId;
use crate::results::failure_key::{FOREIGN_SYSTEM, FailureKey};
use crate::results::run_outcome::{RunOutcome, RunViolation};
use crate::results::symptom::{AnomalyShape, Symptom};
use crate::results::typed_failure_name::TypedFailure;
use crate::run::sim::is_supported_system;
use crate::support::console::formatting::escape_text;
use crate::support::exit::usage;

/// The options that select which violation of a run is to be reproduced.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct TargetArgs {
    /// Count only violations of this failure, given by its id or its name [default: the violation in
    /// the run's report]
    #[arg(long, value_name = "FAILURE", conflicts_with_all = ["symptom", "assertion"])]
    failure: Option<TypedFailure>,

    /// Count only violations with this symptom, written as at the end of a failure's name, such as
    /// "lost write; needs a crash"; `any` counts every violation of the same rule
    #[arg(long, value_name = "SYMPTOM", value_parser = parse_choice)]
    symptom: Option<Symptom>,

    /// Count only failures of the assertion with this message
    #[arg(long, value_name = "MESSAGE", conflicts_with = "symptom")]
    assertion: Option<String>,
}

/// `any` is the empty symptom.
fn parse_choice(text: &str) -> Result<Symptom, &'static str> {
    let symptom =
        if text == "any" { Ok(Symptom::default()) } else { text.trim_matches(['[', ']']).parse() };
    symptom.map_err(|_| "expected `any`, or a symptom such as \"lost write; needs a crash\"")
}

impl TargetArgs {
    /// Returns what the user named, if anything.
    pub(crate) fn named(&self) -> Option<String> {
        let symptom = self.symptom.iter().filter(|it| !it.is_empty()).map(ToString::to_string);
        self.failure
            .iter()
            .map(ToString::to_string)
            .chain(symptom)
            .chain(self.assertion.clone())
            .next()
    }

    pub(crate) fn has_id(&self) -> bool {
        matches!(self.failure, Some(TypedFailure::Id(_)))
    }

    /// Returns the failure that the options select among the `violations` of the original run. Without
    /// options, that is the `default` one. Returns `None` if the run had no violation.
    ///
    /// # Errors
    /// A usage error if the run did not violate the named rule.
    pub(crate) fn select(
        &self,
        violations: &[RunViolation],
        default: Option<&RunViolation>,
    ) -> Result<Option<TargetFailure>> {
        let of_rule = |rule: &Rule| violations.iter().map(|it| &it.key).find(|it| it.rule == *rule);
        let named = |key| Ok(Some(TargetFailure { key, is_named: true }));
        if let Some(message) = &self.assertion {
            let what = format!("--assertion: {} did not fail in this run", quote_message(message));
            let key = of_rule(&assertion_rule(message));
            return named(
                key.ok_or_else(|| usage(what, "give the whole message, as in the run's report"))?
                    .clone(),
            );
        }
        if let Some(TypedFailure::Id(id)) = &self.failure {
            let mut keys = violations.iter().filter_map(|it| id.expand(&it.key));
            return named(keys.next().ok_or_else(|| refuse_id(*id, violations))?);
        }
        if let Some(TypedFailure::Name(key)) = &self.failure {
            let what = format!("--failure: this run did not violate the rule `{}`", key.rule);
            let has_rule = violations.is_empty() || of_rule(&key.rule).is_some();
            return if has_rule { named(key.clone()) } else { Err(usage(what, "")) };
        }
        let Some(RunViolation { key, .. }) = default else { return Ok(None) };
        match &self.symptom {
            Some(symptom) => {
                let kind =
                    key.kind.clone().filter(|_| symptom.shapes.is_empty() && !symptom.is_empty());
                named(FailureKey { kind, ..key.with_symptom(symptom.clone()) })
            }
            None => Ok(Some(TargetFailure::new(comparable_key(key)))),
        }
    }
}

fn refuse_id(id: FailureId, violations: &[RunViolation]) -> anyhow::Error {
    let describe = |violation: &RunViolation| {
        let key = comparable_key(&violation.key).without_needs();
        format!("{} is `{}`", key.id(), escape_text(&key.to_string()))
    };
    let hint = match violations {
        [] => "it records no violation, so give the failure's name".to_owned(),
        _ => format!(
            "of its failures, {}",
            Vec::from_iter(violations.iter().map(describe)).join(", ")
        ),
    };
    usage(format!("--failure: this run does not have the failure {id}"), hint)
}

/// Returns `key` without its symptom if the failure may also occur in the simulator, which finds none.
pub(super) fn comparable_key(key: &FailureKey) -> FailureKey {
    if is_supported_system(&key.system) {
        key.with_symptom(Symptom::default())
    } else {
        key.clone()
    }
}

/// The failure that counts as a reproduction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TargetFailure {
    pub(crate) key: FailureKey,
    /// Whether the user named it, so that a violation must also fit its need.
    pub(crate) is_named: bool,
}

/// Another tool's history has no final reads, which tell a lost write from a stale read. Nor does it
/// know the store's guarantee, after which the rule is named.
fn resembles_foreign_failure(observed: &FailureKey, foreign: &FailureKey) -> bool {
    let misses_write = |key: &FailureKey| {
        key.symptom
            .shapes
            .iter()
            .any(|it| matches!(it, AnomalyShape::LostWrite | AnomalyShape::StaleRead))
    };
    observed.is_same(&foreign.without_needs()) || misses_write(observed) && misses_write(foreign)
}

impl TargetFailure {
    pub(crate) fn new(key: FailureKey) -> TargetFailure {
        TargetFailure { key, is_named: false }
    }

    /// Returns the violation in `outcome` that reproduces the failure.
    pub(crate) fn find_in<'a>(&self, outcome: &'a RunOutcome) -> Option<&'a RunViolation> {
        outcome.violations.iter().find(|it| self.is_shown_by(&it.key.in_system_of(&self.key)))
    }

    fn is_shown_by(&self, observed: &FailureKey) -> bool {
        let (wanted, seen) = (&self.key.symptom, &observed.symptom);
        if self.key.system == FOREIGN_SYSTEM && !self.is_named {
            return resembles_foreign_failure(observed, &self.key);
        }
        if wanted.shapes.is_empty() || seen.has_shapes_within(wanted) {
            return observed.is_same(&if self.is_named {
                self.key.clone()
            } else {
                self.key.without_needs()
            });
        }
        let has_same_suspect = wanted.needs.first().is_none_or(|it| seen.needs.first() == Some(it));
        observed.is_same(&self.key) && has_same_suspect
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_shown(original: &str, observed: &str) -> bool {
        let key = |text: &str| FailureKey::from(&*format!("db: {text}"));
        TargetFailure::new(key(original)).is_shown_by(&key(observed))
    }

    #[test]
    fn an_ambiguous_shape_counts_only_with_the_same_need() {
        let lost = "rule [lost write; needs a crash]";
        assert!(!is_shown(lost, "rule [stale read; needs a crash]"));
        assert!(!is_shown(lost, "rule [lost write or stale read; needs no fault]"));
        assert!(is_shown(lost, "rule [lost write or stale read; needs a crash]"));
        assert!(is_shown("rule", "rule [stale read; needs a crash]"));
    }

    #[test]
    fn a_need_may_be_chance() {
        assert!(is_shown(
            "rule [stale read; needs a network fault]",
            "rule [stale read; needs no fault]"
        ));
    }

    #[test]
    fn another_anomaly_of_the_same_rule_is_no_reproduction() {
        let old = "isolation: serializability (ser) is violated: lost row";
        assert!(is_shown(old, "isolation: lost row [needs a crash or no fault]"));
        assert!(!is_shown(old, "isolation: phantom [needs a crash or no fault]"));
        assert!(!is_shown(old, "isolation [lost write]"));
    }
}

//! Tells apart the violations of one rule, such as two anomalies or two crash locations.
//!
//! Kinds are stored in corpora and triage files, so they must not change. Most rules give them
//! with their findings. Those of client operations take a further search, which happens here.

use std::collections::BTreeSet;

use super::damage::{DamageKind, ViolationAccount};
use super::distortion::RunDistortion;
use super::isolation;
use super::linearizable::{CheckOptions, ModelCheckReport};
use super::mixed::checked_workloads;
use super::timeline::Timeline;
use super::{CheckAssumptions, CheckResult, check_client_operations};

use crate::finding::{RuleFinding, ViolationKind};
use crate::history::History;

use crate::invariants::SESSION_VIOLATIONS;
use crate::model::{ModelChoice, RegisterGuarantees};
use crate::transactions::IsolationLevel;
use crate::verdict::Verdict;

pub use super::crash::crash_notes;

pub use super::normalized_message::normalize_message;

/// The most invalid objects of one workload whose violations are named.
const NAMED_OBJECTS_MAX: usize = 200;

/// The kinds of one violated finding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FindingKinds {
    /// The position of the finding in its result.
    pub finding: usize,
    /// Its kinds, with that of its message first.
    pub kinds: Vec<ViolationKind>,
    /// If the finding is about the operations of a workload, the damage to its objects.
    pub damage: Option<Vec<DamageKind>>,
}

/// Returns the kinds of each violation in `result`, which a check of `history` with `config` and
/// `level` gave, and of which `account` is the explanation.
pub fn violation_kinds(
    history: &History,
    (result, account): (&CheckResult, &ViolationAccount<'_>),
    (config, level): (&CheckOptions<'_>, Option<IsolationLevel>),
) -> Vec<FindingKinds> {
    let violated = || {
        let findings = result.findings.iter().enumerate();
        findings.filter(|(_, it)| it.verdict == Verdict::Invalid)
    };
    if violated().next().is_none() {
        return Vec::new();
    }
    // The findings of a distorted run are those of its beginning.
    let prefix = RunDistortion::earliest_in(history).map(|it| it.undistorted_prefix(history));
    let history = prefix.as_ref().unwrap_or(history);
    let timeline = Timeline::from_history(history);
    let kinds_of = |finding: &RuleFinding| match finding.kinds.is_empty() {
        true => vec![ViolationKind::default()],
        false => finding.kinds.clone(),
    };
    let mut all: Vec<FindingKinds> = violated()
        .map(|(finding, it)| FindingKinds { finding, kinds: kinds_of(it), damage: None })
        .collect();
    let workloads = checked_workloads(history, config, result.examination.model);
    for (index, workload) in workloads.iter().enumerate() {
        let Some(own) = all.iter_mut().find(|it| Some(it.finding) == workload.violation(result))
        else {
            continue;
        };
        let is_isolation = result.findings[own.finding].rule == isolation::RULE;
        if workload.is_alone() && !is_isolation && result.witness.is_none() {
            continue;
        }
        let history = workload.own_history(history);
        // The result has the details of its first finding only.
        let other =
            (own.finding > 0 && (is_isolation || workload.model.is_invariant())).then(|| {
                let assumptions = CheckAssumptions { level, ..CheckAssumptions::default() };
                check_client_operations(&history, &workload.options, assumptions, &timeline)
            });
        let (report, levels) = match &other {
            Some(other) => (&other.report, &other.levels),
            None => (&result.examination, &result.levels),
        };
        let mut kinds = match levels.as_ref().filter(|_| is_isolation) {
            Some(levels) => (levels.anomalies(&history, &config.options).into_iter())
                .map(|(name, example)| ViolationKind::new(Some(without_aside(name)), example))
                .collect(),
            None if workload.model.is_invariant() => invariant_kinds(&history, report),
            None => Vec::new(),
        };
        let mut seen = BTreeSet::new();
        kinds.retain(|it| seen.insert(it.name.clone()));
        if !kinds.is_empty() {
            own.kinds = kinds;
        }
        let mut damage = account.damage_by_workload.get(index).cloned().unwrap_or_default();
        let guarantees = workload.model.register_guarantees();
        let allows_losses = guarantees.is_some_and(|it| !it.implies(RegisterGuarantees::DURABLE));
        damage.retain(|it| *it != DamageKind::LostWrite || !allows_losses);
        own.damage = Some(damage);
    }
    all
}

fn invariant_kinds(history: &History, report: &ModelCheckReport) -> Vec<ViolationKind> {
    let mut invalid: Vec<_> = report.objects_with_verdict(Verdict::Invalid).collect();
    invalid.sort_by_key(|it| it.violation_time_ns());
    let witnesses = invalid.iter().filter_map(|it| it.witness(history, report.model));
    let kinds = witnesses.take(NAMED_OBJECTS_MAX).map(|it| {
        let example = format!("in {}, {}", it.key_name(), it.sentence);
        ViolationKind::new(invariant_kind(report.model, it.violation_phrase()), Some(example))
    });
    kinds.collect()
}

/// Returns the kind of a violation of `model` that is summarized as `phrase`. The damage tells apart
/// the violations of registers and sets, except those of sessions.
pub fn invariant_kind(model: ModelChoice, phrase: &str) -> Option<&str> {
    let has_damage = matches!(
        model,
        ModelChoice::WeakRegister(_) | ModelChoice::SetFull | ModelChoice::TolerantSet
    );
    (!has_damage || SESSION_VIOLATIONS.contains(&phrase)).then(|| without_aside(phrase))
}

/// Cuts off an aside such as `(G2-item)`, which varies for one anomaly.
pub fn without_aside(name: &str) -> &str {
    name.split_once(" (").map_or(name, |(name, _)| name)
}

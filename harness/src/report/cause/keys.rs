//! Gives each violation of a run its key, from the kinds of its rule and the symptoms of its history.

use std::collections::BTreeMap;

use squall_checker::check::CheckResult;
use squall_checker::check::ViolationKind;
use squall_checker::check::damage::DamageKind;
use squall_checker::history::History;
use squall_checker::history::mark::SystemIdentity;

use super::damage::{DamageTotal, HistoryDamage};
use crate::plan::recorded::RecordedPlan;
use crate::results::failure_key::{CrashAlias, FOREIGN_SYSTEM, FailureKey};
use crate::results::run_outcome::{RunViolation, put_root_cause_first};
use crate::results::symptom::AnomalyShape::{
    self, AbortedRead, LostUpdate, LostWrite, StaleRead, UnwrittenValue, WrongResult,
};
use crate::results::symptom::{RunSymptom, Symptom};
use crate::stores::identity::DEFAULT_FILE;

/// The kinds of one violated finding.
struct FindingKinds<'a> {
    /// The position of the finding in its result.
    finding: usize,
    /// Never empty.
    kinds: &'a [ViolationKind],
    /// If the finding is about the operations of a workload, the damage to its objects.
    damage: Option<&'a [DamageKind]>,
}

/// Returns the distinct violations in `result`. `damage` is by the position of the finding.
pub(crate) fn name_violations(
    history: &History,
    result: &CheckResult,
    damage: &BTreeMap<usize, Vec<DamageKind>>,
    cause: &super::ViolationDiagnosis,
) -> Vec<RunViolation> {
    let needs = cause.symptoms.first().map(|it| it.symptom.needs.clone()).unwrap_or_default();
    let mut all: Vec<RunViolation> = Vec::new();
    let unnamed = [ViolationKind::default()];
    for (position, finding) in result.violations().enumerate() {
        let own = &FindingKinds {
            finding: position,
            kinds: if finding.kinds.is_empty() { &unnamed } else { &finding.kinds },
            damage: damage.get(&position).map(Vec::as_slice),
        };
        let key = FailureKey {
            system: system_of(history),
            rule: finding.rule.clone(),
            ..FailureKey::default()
        };
        let needs = own.damage.as_ref().map(|_| needs.clone()).unwrap_or_default();
        let shapes =
            if history.header.is_none() { shapes_without_final_reads(own) } else { Vec::new() };
        let symptom = Symptom { shapes, needs };
        let mut shaped = own_symptoms(own, &cause.symptoms).into_iter().map(|it| {
            let damage = cause.damage.total_for(&it.symptom.shapes).map(DamageTotal::headline);
            (key.with_symptom(it.symptom), it.sentence, damage)
        });
        // The report shows the worst damage, unless a kind names its anomaly.
        let shown = shaped.clone().next().is_some_and(|it| it.1.is_none()).then(|| shaped.next());
        let shown = shown.flatten();
        let named =
            own.kinds.iter().filter(|it| it.name.is_some() || shown.is_none() && shaped.len() == 0);
        let named = Vec::from_iter(named.map(|it| {
            let example = it.example.iter().map(|it| format!("; an example: {it}"));
            let text =
                format!("the run also shows `{}`", it.name.as_deref().unwrap_or(key.rule.as_str()));
            let key = FailureKey {
                kind: it.name.clone(),
                crash: CrashAlias(it.crash.clone()),
                ..key.with_symptom(symptom.clone())
            };
            (key, Some(text + &String::from_iter(example)), None)
        }));
        for (index, (key, sentence, damage)) in
            shown.into_iter().chain(named).chain(shaped).enumerate()
        {
            let message = sentence.filter(|_| index > 0).unwrap_or_else(|| finding.message.clone());
            if all.iter().all(|it| it.key != key) {
                let is_reported = all.is_empty();
                all.push(RunViolation {
                    key,
                    message,
                    damage,
                    is_reported,
                    ..RunViolation::default()
                });
            }
        }
    }
    put_root_cause_first(&mut all, |rule| {
        let around = result.findings.iter().find(|it| it.rule == *rule)?.neighbourhood.as_ref()?;
        around.events.iter().filter(|it| it.breaks).map(|it| it.time_ns).min()
    });
    all
}

/// Returns what the damage in another tool's history tells, unless a kind names the anomaly.
fn shapes_without_final_reads(own: &FindingKinds<'_>) -> Vec<AnomalyShape> {
    match own.damage.unwrap_or_default() {
        _ if own.kinds.iter().any(|it| it.name.is_some()) => Vec::new(),
        [DamageKind::UnwrittenValue] => vec![UnwrittenValue, AbortedRead],
        kinds if kinds.is_empty() || kinds.contains(&DamageKind::UnwrittenValue) => Vec::new(),
        _ => vec![LostWrite, StaleRead],
    }
}

/// Returns those of the history's `symptoms` that belong to the workload of one finding.
fn own_symptoms(own: &FindingKinds<'_>, symptoms: &[RunSymptom]) -> Vec<RunSymptom> {
    let (Some(damage), Some(first)) = (&own.damage, symptoms.first()) else { return Vec::new() };
    let is_unnamed = own.kinds.iter().any(|it| it.name.is_none());
    let is_own = |shape: &AnomalyShape| match shape {
        UnwrittenValue => damage.contains(&DamageKind::UnwrittenValue),
        LostWrite => damage.contains(&DamageKind::LostWrite),
        StaleRead => is_unnamed && damage.contains(&DamageKind::StaleRead),
        LostUpdate | AbortedRead | WrongResult => is_unnamed && own.finding == 0,
    };
    let is_shown = |index: usize| index == 0 && own.finding == 0 && is_unnamed;
    let found = symptoms
        .iter()
        .enumerate()
        .filter(|(index, it)| is_shown(*index) || it.symptom.shapes.first().is_some_and(is_own));
    let mut found: Vec<RunSymptom> = found.map(|(_, it)| it.clone()).collect();
    if found.is_empty() && is_unnamed {
        // Other workloads show what is wrong, or nothing does.
        let shapes = match damage.is_empty() {
            true => vec![WrongResult, LostUpdate, StaleRead, LostWrite],
            false => vec![LostWrite, StaleRead],
        };
        found.push(RunSymptom {
            symptom: Symptom { shapes, ..first.symptom.clone() },
            sentence: None,
        });
    }
    found
}

/// Returns the identity of the run's system, as far as its plan tells. A cluster file that is named
/// after its directory is taken for the default file; a campaign knows better.
fn system_of(history: &History) -> String {
    let Some(header) = &history.header else { return FOREIGN_SYSTEM.into() };
    match RecordedPlan::from_header(header).and_then(RecordedPlan::cluster_file) {
        Some(file) if file.files.ends_with(&file.name) => DEFAULT_FILE.to_owned(),
        Some(file) => file.name.clone(),
        None => SystemIdentity::from_header(header).name,
    }
}

impl HistoryDamage {
    pub(super) fn total_for(&self, shapes: &[AnomalyShape]) -> Option<&DamageTotal> {
        match shapes {
            [UnwrittenValue] => self.unwritten_values.as_ref(),
            [LostWrite] => self.lost_writes.as_ref(),
            [StaleRead] | [LostWrite, StaleRead] => self.stale_reads.as_ref(),
            _ => None,
        }
    }
}

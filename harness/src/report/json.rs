//! Serialises the check result and the statistics as the machine-readable `verdict.json`.

use std::collections::BTreeMap;

use serde::Serialize;
use squall_checker::check::evidence::RunEvidence;
use squall_checker::check::{RuleFinding, ViolationClass};
use squall_checker::note::Note;
use squall_checker::verdict::Verdict;

use super::cause::{HistoryDamage, ViolationDiagnosis};
use super::losses::TimedPowerLoss;
use super::objects::CheckedObjects;
use super::outages::Outages;
use super::stats::RunStats;
use super::violation_time::violation_span_ns;
use super::{Report, isolation, known_bugs};
use crate::results::run_outcome::RunOutcome;
use crate::results::symptom::RunSymptom;
use crate::stores::known::KnownBugMatch;
use crate::support::codec;

/// Format version. Fields may be added without changing it, so readers must skip unknown fields.
const FORMAT_VERSION: u32 = 1;

#[derive(Serialize)]
struct VerdictJson<'a> {
    squall_verdict: u32,
    /// The overall verdict, placed near the top for human readers.
    verdict: Verdict,
    #[serde(skip_serializing_if = "HistoryDamage::is_empty")]
    damage: &'a HistoryDamage,
    #[serde(skip_serializing_if = "Option::is_none")]
    class: Option<ViolationClass>,
    interrupted: bool,
    exit_code: u8,
    /// When the violation behind an invalid verdict happened, as `(start, end)` in nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    broke_ns: Option<(u64, u64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seed: Option<u64>,
    findings: &'a [RuleFinding],
    #[serde(skip_serializing_if = "Option::is_none")]
    witness: Option<WitnessSummary<'a>>,
    #[serde(skip_serializing_if = "ViolationDiagnosis::is_empty")]
    cause: &'a ViolationDiagnosis,
    #[serde(skip_serializing_if = "<[RunSymptom]>::is_empty")]
    symptoms: &'a [RunSymptom],
    outcome: RunOutcome,
    notes: &'a [Note],
    /// What a valid run did not test.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_tested: Option<&'a [String]>,
    /// Unrecognised fields in a history from another tool.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    ignored_fields: &'a [String],
    /// How much the run tested, such as the numbers of writes and leader changes, and which
    /// evidence it failed to gather.
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<&'a RunEvidence>,
    outages: Outages,
    /// The files that power failures damaged or removed.
    #[serde(skip_serializing_if = "<[TimedPowerLoss]>::is_empty")]
    power_losses: &'a [TimedPowerLoss],
    /// The store's response to each fault that it refused, by fault number.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    refused_faults: &'a BTreeMap<u64, String>,
    /// Known bugs in the tested release that could explain the verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    known_bugs: Vec<KnownBugMatch>,
    /// Isolation levels; present only for transactional histories.
    #[serde(skip_serializing_if = "Option::is_none")]
    isolation: Option<isolation::IsolationSummary>,
    linearizability: &'a CheckedObjects,
    numbers: &'a RunStats,
}

/// A summary of the witness. The full witness is in `witness.txt` and `witness.jsonl`.
#[derive(Serialize)]
struct WitnessSummary<'a> {
    key: Option<&'a str>,
    n_operations: usize,
    sentence: &'a str,
    because: &'a [String],
}

/// Returns the contents of `verdict.json`.
pub(super) fn render_verdict_json(report: &Report) -> String {
    let (result, evidence) = (&report.judgement, &report.evidence);
    let file = VerdictJson {
        squall_verdict: FORMAT_VERSION,
        verdict: result.verdict,
        damage: &evidence.cause.damage,
        class: result.most_severe_finding().and_then(|finding| finding.class),
        interrupted: result.interrupted,
        exit_code: report.exit_code(),
        broke_ns: violation_span_ns(result)
            .or_else(|| {
                let rule = &result.most_severe_finding()?.rule;
                let (_, at_ns) = evidence.reported_violations.iter().find(|it| it.0 == *rule)?;
                Some((*at_ns, *at_ns))
            })
            .filter(|_| result.verdict == Verdict::Invalid),
        run: report.header.as_ref().map(|header| header.run.as_str()),
        seed: report.header.as_ref().map(|header| header.seed),
        findings: &result.findings,
        witness: result.witness.as_ref().map(|witness| WitnessSummary {
            key: witness.key.as_deref(),
            n_operations: witness.operations.len(),
            sentence: &witness.sentence,
            because: &witness.because,
        }),
        cause: &evidence.cause,
        symptoms: &evidence.cause.symptoms,
        outcome: report.outcome(),
        notes: &result.notes,
        not_tested: report.untested(),
        ignored_fields: &evidence.ignored_fields,
        account: evidence.run_evidence.as_ref(),
        outages: evidence.outages,
        power_losses: &evidence.losses,
        refused_faults: &evidence.refusals,
        known_bugs: known_bugs::matching_known_bugs(report),
        isolation: result.levels.as_ref().map(isolation::IsolationSummary::from_levels),
        linearizability: &report.objects,
        numbers: &report.numbers,
    };
    let mut text = codec::to_pretty_json(&file);
    text.push('\n');
    text
}

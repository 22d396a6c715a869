//! Serialises the check result and the statistics as the machine-readable `verdict.json`.

use std::collections::BTreeMap;

use serde::Serialize;
use squall_checker::judge::account::Account;
use squall_checker::judge::{Class, RuleFinding};
use squall_checker::verdict::Verdict;

use super::losses::PowerLoss;
use super::moment::broke_ns;
use super::numbers::Numbers;
use super::objects::Objects;
use super::outages::Outages;
use super::{Report, isolation, known};
use crate::codec;
use crate::systems::known::Explanation;

/// Format version. Fields may be added without changing it, so readers must skip unknown fields.
const FORMAT: u32 = 1;

#[derive(Serialize)]
struct VerdictFile<'a> {
    squall_verdict: u32,
    /// The overall verdict, placed near the top for human readers.
    verdict: Verdict,
    #[serde(skip_serializing_if = "Option::is_none")]
    class: Option<Class>,
    interrupted: bool,
    exit_code: u8,
    /// Start and end of the violation that decided the verdict, on the history's time axis.
    #[serde(skip_serializing_if = "Option::is_none")]
    broke_ns: Option<(u64, u64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seed: Option<u64>,
    findings: &'a [RuleFinding],
    #[serde(skip_serializing_if = "Option::is_none")]
    witness: Option<WitnessSummary<'a>>,
    notes: &'a [String],
    /// Unrecognised fields in a history from another tool.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    ignored_fields: &'a [String],
    /// Summary of what a recorded run confirmed and what it could not observe.
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<&'a Account>,
    outages: Outages,
    /// The files that power failures damaged or removed.
    #[serde(skip_serializing_if = "<[PowerLoss]>::is_empty")]
    power_losses: &'a [PowerLoss],
    /// The store's response to each fault that it refused, by fault number.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    refused_faults: &'a BTreeMap<u64, String>,
    /// Known bugs in the tested release that could explain the verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    known_bugs: Vec<Explanation>,
    /// Isolation levels; present only for transactional histories.
    #[serde(skip_serializing_if = "Option::is_none")]
    isolation: Option<isolation::Summary>,
    linearizability: &'a Objects,
    numbers: &'a Numbers,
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
pub(super) fn verdict(report: &Report) -> String {
    let (judgement, evidence) = (&report.judgement, &report.objects.evidence);
    let file = VerdictFile {
        squall_verdict: FORMAT,
        verdict: judgement.verdict,
        class: judgement.decisive().and_then(|finding| finding.class),
        interrupted: judgement.interrupted,
        exit_code: report.exit_code(),
        broke_ns: broke_ns(judgement).filter(|_| judgement.verdict == Verdict::Invalid),
        run: report.header.as_ref().map(|header| header.run.as_str()),
        seed: report.header.as_ref().map(|header| header.seed),
        findings: &judgement.findings,
        witness: judgement.witness.as_ref().map(|witness| WitnessSummary {
            key: witness.key.as_deref(),
            n_operations: witness.operations.len(),
            sentence: &witness.sentence,
            because: &witness.because,
        }),
        notes: &judgement.notes,
        ignored_fields: &evidence.ignored_fields,
        account: evidence.account.as_ref(),
        outages: evidence.outages,
        power_losses: &evidence.losses,
        refused_faults: &evidence.refusals,
        known_bugs: known::bugs(report),
        isolation: judgement.levels.as_ref().map(isolation::Summary::of),
        linearizability: &report.objects,
        numbers: &report.numbers,
    };
    let mut text = codec::pretty(&file);
    text.push('\n');
    text
}

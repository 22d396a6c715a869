//! `verdict.json`: the judgement and the numbers, for programs.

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

/// Version of the file's format. Fields may be added under the same version; a reader skips those
/// it does not know.
const FORMAT: u32 = 1;

#[derive(Serialize)]
struct VerdictFile<'a> {
    squall_verdict: u32,
    /// The first field a person looks for.
    verdict: Verdict,
    #[serde(skip_serializing_if = "Option::is_none")]
    class: Option<Class>,
    interrupted: bool,
    exit_code: u8,
    /// From when to when the violation happened that decided, on the time axis of the history.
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
    /// The fields of a foreign file whose meaning is unknown.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    ignored_fields: &'a [String],
    /// What a recorded run confirmed and could not observe.
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<&'a Account>,
    outages: Outages,
    /// The files that power failures damaged or removed.
    #[serde(skip_serializing_if = "<[PowerLoss]>::is_empty")]
    power_losses: &'a [PowerLoss],
    /// The store's answer to each fault that it refused, by the fault's number.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    refused_faults: &'a BTreeMap<u64, String>,
    /// Known bugs of the release that ran which can explain the verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    known_bugs: Vec<Explanation>,
    /// Of transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    isolation: Option<isolation::Summary>,
    linearizability: &'a Objects,
    numbers: &'a Numbers,
}

/// The witness itself stands in `witness.txt` and `witness.jsonl`.
#[derive(Serialize)]
struct WitnessSummary<'a> {
    key: Option<&'a str>,
    n_operations: usize,
    sentence: &'a str,
    because: &'a [String],
}

/// The file's text.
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

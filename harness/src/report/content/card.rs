//! Summarises a run for one row of a run list. The summary comes first in `report.json`, so listing
//! ten thousand runs reads only the first bytes of each file.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Deserializer, Value};
use squall_checker::history::History;
use squall_checker::verdict::Verdict;

use crate::report::Report;
use crate::results::RunDirectory;
use crate::support::codec;
use crate::support::console::formatting::truncate_chars;

/// Maximum number of characters in each string of a [`RunListEntry`]; longer ones are truncated.
const CHARS_MAX: usize = 200;

/// Number of bytes to read from the start of `report.json` to find the run's summary.
const HEAD_BYTES: u64 = 8 << 10;

/// A short summary of a run, for one row of a run list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunListEntry {
    /// The run's name; empty for a history from another tool.
    pub name: String,
    /// The verdict; `None` if the run is in progress or was never checked.
    pub verdict: Option<Verdict>,
    /// One-sentence explanation of the verdict.
    pub sentence: String,
    /// Description of the system under test, such as `raft, read-index reads, 3 nodes`.
    pub system: String,
    /// Name of the workload that the clients ran.
    pub workload: String,
    /// Kinds of the faults that were injected.
    pub faults: BTreeSet<String>,
    /// Number of operations in the history.
    pub operations: u64,
    /// The seed from which the plan was generated.
    pub seed: u64,
    /// The name under which fuzzing groups this run with similar failures; `None` if the run found
    /// no violation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

impl RunListEntry {
    /// Reads the run's summary from the `report.json` of a checked run.
    pub(crate) fn from_run_dir(run_dir: &RunDirectory) -> Option<RunListEntry> {
        RunListEntry::from_report_file(&run_dir.report_data())
    }

    /// Reads the run's summary, which is the first nested JSON object, from the start of a
    /// `report.json`.
    pub(in crate::report) fn from_report_file(path: &Path) -> Option<RunListEntry> {
        let mut head = Vec::with_capacity(HEAD_BYTES as usize);
        File::open(path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
        let begin = head.iter().skip(1).position(|byte| *byte == b'{')? + 1;
        let first = Deserializer::from_slice(&head[begin..]).into_iter::<Value>().next()?.ok()?;
        codec::from_value(&first).ok()
    }

    pub(super) fn from_report(
        history: &History,
        report: &Report,
        explanation: &str,
    ) -> RunListEntry {
        let header = history.header.as_ref();
        let text = |text: &str| truncate_chars(text, CHARS_MAX);
        let decisive = report.judgement.most_severe_finding();
        // Most rows are valid runs, so use the finding's shorter message for them.
        let valid = decisive.filter(|found| found.verdict == Verdict::Valid);
        let explanation = valid.map_or(explanation, |found| found.message.as_str());
        let injected = report.numbers.faults.iter().filter(|fault| fault.skipped.is_none());
        RunListEntry {
            name: header.map_or_else(String::new, |header| text(&header.run)),
            verdict: Some(report.judgement.verdict),
            sentence: text(explanation),
            system: header.map_or_else(String::new, |header| text(&header.system)),
            workload: header.map_or_else(String::new, |header| text(&header.workload)),
            faults: injected.take(100).map(|fault| text(&fault.kind)).collect(),
            operations: report.numbers.outcomes.total(),
            seed: header.map_or(0, |header| header.seed),
            group: report
                .outcome()
                .violations
                .first()
                .map(|it| text(&it.key.without_needs().to_string()))
                // Another tool's history has no keys.
                .or_else(|| {
                    decisive
                        .filter(|it| it.verdict == Verdict::Invalid)
                        .map(|it| text(it.rule.as_str()))
                }),
        }
    }
}

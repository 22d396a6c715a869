//! Summarises the runs that a campaign repeated because they were inconclusive, and the runs in
//! which a node stopped serving. A conclusive second attempt hides neither.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::sorting::LightSort as _;

use crate::jobs::fuzz::{RunPurpose, RunRecord};
use crate::report::result_summary::SummaryLine;
use crate::support::console::formatting::{escape_text, plural};
use squall_checker::check::normalize_message;

/// A campaign is not valid if a node stopped serving in this many runs without overload.
const STOPPED_SERVING_RUNS_MIN: usize = 2;

/// The runs that were repeated for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct RepeatedRuns {
    /// The verdict and message of the first of these runs.
    pub(crate) reason: String,
    /// Whether the reason is that a node stopped serving.
    pub(crate) stopped_serving: bool,
    pub(crate) runs: u32,
    /// Number of these runs in which the harness stalled.
    pub(crate) overloaded: u32,
    /// Number of these runs whose second attempt was inconclusive too.
    pub(crate) still_inconclusive: u32,
    /// The command that starts the first of these runs.
    pub(crate) command: String,
    /// The directory of a second attempt that was inconclusive too, if one was kept.
    #[serde(skip)]
    pub(crate) folder: Option<String>,
}

impl RepeatedRuns {
    /// Returns the main line and the detail lines for the campaign's summary.
    pub(in crate::jobs::fuzz) fn summary_item(&self) -> (String, Vec<SummaryLine>) {
        let runs = plural(self.runs.into(), "run");
        let command = format!("first of these runs: `{}`", self.command);
        (
            format!("repeated: {runs} ({})", escape_text(&self.reason)),
            vec![SummaryLine::new(self.describe_outcome()), SummaryLine::verbatim(command)],
        )
    }

    /// Describes how the second attempts ended, and how many first attempts were overloaded.
    pub(crate) fn describe_outcome(&self) -> String {
        let conclusive = self.runs - self.still_inconclusive;
        let outcome = format!("{conclusive} of {} conclusive on the second attempt", self.runs);
        match self.overloaded {
            0 => outcome,
            n => format!("{outcome}; the machine was overloaded in {}", plural(n.into(), "run")),
        }
    }
}

/// The inconclusive runs in which a node stopped serving although the machine was not overloaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct StoppedServingRuns {
    /// Number of such runs. Each attempt counts.
    pub(crate) runs: usize,
    /// The message of one of these runs, which the other fields refer to as well.
    pub(crate) message: String,
    pub(crate) command: String,
    /// The run directory, unless all were deleted to meet the size limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) folder: Option<String>,
}

impl StoppedServingRuns {
    /// Collects the runs from all `records`, or returns `None` if there are none.
    pub(in crate::jobs::fuzz) fn from_records(
        records: &[&RunRecord],
    ) -> Option<StoppedServingRuns> {
        let runs = || records.iter().filter(|record| record.shows_node_stopped_serving());
        let example = runs().find(|record| record.folder.is_some()).or_else(|| runs().next())?;
        Some(StoppedServingRuns {
            runs: runs().count(),
            message: example.message.clone(),
            command: example.rerun_command(),
            folder: example.folder.clone(),
        })
    }

    /// Returns a clause such as `a node stopped serving in 3 runs without overload`.
    pub(crate) fn describe(&self) -> String {
        format!("a node stopped serving in {} without overload", plural(self.runs as u64, "run"))
    }

    /// Returns the main line and the detail lines for the campaign's summary.
    pub(in crate::jobs::fuzz) fn summary_item(&self) -> (String, Vec<SummaryLine>) {
        let mut details = vec![
            SummaryLine::new(escape_text(&self.message)),
            SummaryLine::verbatim(format!("reproduce: `{}`", self.command)),
        ];
        if let Some(folder) = &self.folder {
            details
                .push(SummaryLine::verbatim(format!("run directory: `{}`", escape_text(folder))));
        }
        (self.describe(), details)
    }

    /// Returns why these runs rule out a valid verdict, or `None` if they are too few.
    pub(in crate::jobs::fuzz) fn reason_for_unknown(&self) -> Option<String> {
        (self.runs >= STOPPED_SERVING_RUNS_MIN).then(|| self.describe())
    }
}

/// Groups the first attempts that were repeated by their reason, most frequent first. Reasons that
/// differ only in numbers or names form one group.
pub(in crate::jobs::fuzz) fn group_repeated_runs(records: &[&RunRecord]) -> Vec<RepeatedRuns> {
    let searches = || records.iter().filter(|record| record.why == RunPurpose::Search);
    let seconds = || searches().filter(|record| record.attempt > 0);
    let repeated: BTreeSet<u64> = seconds().map(|it| it.number).collect();
    let inconclusive: BTreeMap<u64, &RunRecord> =
        seconds().filter(|it| it.is_inconclusive()).map(|it| (it.number, *it)).collect();
    let mut groups: BTreeMap<Option<String>, RepeatedRuns> = BTreeMap::new();
    for first in searches().filter(|it| it.attempt == 0 && repeated.contains(&it.number)) {
        let verdict = first.verdict.map_or_else(|| "no verdict".into(), |it| it.to_string());
        let reason = format!("{verdict}: {}", first.message);
        let key = (!first.stopped_serving).then(|| normalize_message(&reason));
        let group = groups.entry(key).or_insert_with(|| RepeatedRuns {
            reason,
            stopped_serving: first.stopped_serving,
            runs: 0,
            overloaded: 0,
            still_inconclusive: 0,
            command: first.rerun_command(),
            folder: None,
        });
        group.runs += 1;
        group.overloaded += u32::from(first.overloaded);
        if let Some(second) = inconclusive.get(&first.number) {
            group.still_inconclusive += 1;
            group.folder = group.folder.take().or_else(|| second.folder.clone());
        }
    }
    let mut groups: Vec<RepeatedRuns> = groups.into_values().collect();
    groups.light_sort_by_key(|group| std::cmp::Reverse(group.runs));
    groups
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::jobs::fuzz::store::tests::{open_store, sample_manifest, sample_record};
    use crate::jobs::fuzz::{CampaignResult, page, read_shards, report};
    use crate::support::codec;

    /// Returns a first attempt that `change` describes, and a valid second attempt.
    fn repeated(number: u64, change: impl FnOnce(&mut RunRecord)) -> [RunRecord; 2] {
        let mut first = sample_record(number, Verdict::Vacuous);
        change(&mut first);
        [first, RunRecord { attempt: 1, ..sample_record(number, Verdict::Valid) }]
    }

    fn stop_serving(record: &mut RunRecord) {
        record.stopped_serving = true;
        record.message = format!("node n{} stopped serving clients", record.number);
    }

    /// Stores the runs in shards under `root`, reopening the store for each, and merges the shards.
    fn merge(root: &Path, n_shards: u32, runs: &[RunRecord]) -> CampaignResult {
        let dirs: Vec<PathBuf> = (0..n_shards).map(|it| root.join(it.to_string())).collect();
        let canary = RunRecord { why: RunPurpose::Canary, ..sample_record(0, Verdict::Invalid) };
        for run in runs.iter().chain([&canary]) {
            let shard = run.number as u32 % n_shards;
            let manifest = sample_manifest(shard, n_shards);
            let mut store =
                open_store(&dirs[shard as usize], manifest, 1 << 30).expect("a campaign directory");
            fs::create_dir_all(store.run_scratch_dir(run.id())).expect("a run directory");
            store.record_run(run.clone()).expect("a record");
            store.mark_complete().expect("a manifest");
        }
        CampaignResult::from_campaign(&read_shards(&dirs).expect("the shards"))
    }

    #[test]
    fn a_node_that_stops_serving_in_two_first_attempts_makes_the_campaign_unknown() {
        for n_shards in [1, 2] {
            let root = tempfile::tempdir().unwrap();
            let runs = [repeated(0, stop_serving), repeated(1, stop_serving)].concat();
            let result = merge(root.path(), n_shards, &runs);
            assert_eq!(result.verdict, Verdict::Unknown);
            let folder = result.stopped_serving.as_ref().unwrap().folder.clone().unwrap();
            assert!(Path::new(&folder).is_dir(), "{folder}");
            let texts = [
                report::render_text(&result),
                report::render_markdown(&result),
                codec::to_json(&result),
                page::render_html(&result, root.path()),
            ];
            for text in texts {
                for part in ["stopped serving in 2 runs", "squall run raft --seed=0", &folder] {
                    assert!(text.contains(part), "{part}: {text}");
                }
            }
        }
    }

    #[test]
    fn other_repeated_runs_are_grouped_by_reason_and_leave_the_campaign_valid() {
        let too_few = |run: &mut RunRecord| run.message = format!("only {} operations", run.number);
        let overloaded = |run: &mut RunRecord| {
            stop_serving(run);
            run.overloaded = true;
        };
        let runs = [
            repeated(0, stop_serving),
            repeated(1, overloaded),
            repeated(2, too_few),
            repeated(3, too_few),
            repeated(4, too_few),
        ];
        let root = tempfile::tempdir().unwrap();
        let result = merge(root.path(), 1, &runs.concat());
        assert_eq!(result.verdict, Verdict::Valid, "{:?}", result.reason);
        let groups: Vec<_> = result.repeated.iter().map(|it| (it.runs, it.overloaded)).collect();
        assert_eq!(groups, [(3, 0), (2, 1)]);
        let reason = "vacuous: only 2 operations";
        assert!(report::render_text(&result).contains(&format!("repeated: 3 runs ({reason})")));
        assert!(page::render_html(&result, root.path()).contains(reason));
    }

    #[test]
    fn a_run_that_stays_inconclusive_is_kept_and_named() {
        let first = sample_record(0, Verdict::Vacuous);
        let root = tempfile::tempdir().unwrap();
        let result = merge(root.path(), 1, &[first.clone(), RunRecord { attempt: 1, ..first }]);
        assert!(root.path().join("0/failures/search-0-1").is_dir());
        assert!(report::render_text(&result).contains("0/failures/search-0-1"));
    }

    #[test]
    fn a_record_of_an_earlier_release_loads() {
        let line =
            r#"{"why":"search","number":1,"words":["raft"],"verdict":"vacuous","took_ms":9}"#;
        let record: RunRecord = codec::from_json(line).unwrap();
        assert!(!record.stopped_serving && !record.overloaded);
    }
}

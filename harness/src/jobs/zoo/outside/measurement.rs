//! Reads the verdict of a default run, and measures how long faults were active in it.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use squall_checker::history::History;
use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use crate::results::saved_verdict::{SavedVerdict, read_last_error_line};
use crate::results::{self, LATEST};

/// The result of one default run or one fuzzing campaign.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(super) struct ZooMeasurement {
    pub(super) seed: u64,
    /// `None` for a run without a verdict, and for a campaign without a valid or invalid run.
    pub(super) verdict: Option<Verdict>,
    /// The rule that determined a verdict other than valid.
    pub(super) rule: Option<String>,
    /// The message of that rule, or the error of a run without a verdict.
    pub(super) reason: Option<String>,
    /// The wall time from start to exit, or to the first violation of a campaign.
    pub(super) seconds: f64,
    /// The time in which at least one fault was active; `None` if there is no history.
    pub(super) fault_seconds: Option<f64>,
    /// The number of runs that a campaign completed, not counting its self-test and its reruns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) campaign_runs: Option<usize>,
    /// The directory of the run or campaign, if it was kept.
    pub(super) directory: Option<PathBuf>,
}

impl ZooMeasurement {
    /// Reads the latest run in `out`, which took `elapsed`.
    pub(super) fn from_run(out: &Path, seed: u64, elapsed: Duration) -> ZooMeasurement {
        let saved = SavedVerdict::from_latest_run(out);
        let decisive = saved.as_ref().filter(|it| it.verdict != Verdict::Valid).and_then(|saved| {
            saved.findings.iter().find(|finding| finding.verdict == saved.verdict)
        });
        ZooMeasurement {
            seed,
            verdict: saved.as_ref().map(|saved| saved.verdict),
            rule: decisive.map(|finding| finding.rule.to_string()),
            reason: match saved {
                Some(_) => decisive.map(|finding| finding.message.clone()),
                None => Some(read_last_error_line(out)),
            },
            seconds: elapsed.as_secs_f64(),
            fault_seconds: read_history(out).map(|history| fault_time(&history).as_secs_f64()),
            ..ZooMeasurement::default()
        }
    }

    pub(super) fn is_violation(&self) -> bool {
        self.verdict == Some(Verdict::Invalid)
    }

    pub(super) fn verdict_label(&self) -> &'static str {
        self.verdict.map_or("no verdict", Verdict::label)
    }
}

fn read_history(out: &Path) -> Option<History> {
    let input = results::open(Path::new(LATEST), out).ok()?;
    History::read(File::open(input.run_dir()?.history()).ok()?).ok()
}

/// Returns the time in which at least one fault was active. A fault counts from when it was applied
/// until its heal began, and not at all if a probe showed that it had no effect.
fn fault_time(history: &History) -> Duration {
    let mut intervals: Vec<(u64, u64)> = history
        .timeline()
        .injected()
        .filter(|fault| fault.bit != Some(false))
        .filter_map(|fault| fault.applied_ns.zip(fault.heal_asked_ns.or(fault.healed_ns)))
        .collect();
    intervals.light_sort_by_key(|interval| *interval);
    let (mut total_ns, mut covered_until_ns) = (0, 0);
    for (start_ns, end_ns) in intervals {
        total_ns += end_ns.saturating_sub(start_ns.max(covered_until_ns));
        covered_until_ns = covered_until_ns.max(end_ns);
    }
    Duration::from_nanos(total_ns)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn overlapping_faults_count_once_and_skipped_faults_not_at_all() {
        let stages = [
            (10, 0, "applied"),
            (20, 1, "applied"),
            (30, 1, "heal-asked"),
            (35, 2, "applied"),
            (40, 0, "heal-asked"),
            (50, 2, "heal-asked"),
            (55, 2, "healed"),
            (60, 3, "asked"),
            (70, 3, "skipped"),
            (80, 4, "applied"),
            (85, 4, "heal-asked"),
        ];
        let mut text = "{\"squall_history\":1}\n".to_owned();
        for (index, (time, id, stage)) in stages.into_iter().enumerate() {
            let event = json!({
                "index": index, "time": time, "type": "info", "process": "nemesis", "f": "pause",
                "value": {"id": id, "stage": stage},
            });
            text.push_str(&format!("{event}\n"));
        }
        let history = History::read(text.as_bytes()).unwrap();
        assert_eq!(fault_time(&history), Duration::from_nanos(45));
    }
}

//! Divides a campaign's `--budget`, so that the report is written before the budget ends.
//!
//! ```text
//! start              end of the search          cut-off                         deadline
//!   | new runs, reruns, shrinking | reruns, canary | stop and check runs, report |
//! ```

use std::time::{Duration, Instant};

use crate::jobs::drive::{CutOff, StopGrace};
use crate::jobs::fuzz::batch::{BatchPurpose, BatchRecord};
use crate::jobs::fuzz::manifest::CampaignManifest;
use crate::jobs::fuzz::{RunPurpose, RunRecord};
use crate::support::parse::duration::format_time_ms;

/// The time after the cut-off is a tenth of the budget, within these limits. It never exceeds a
/// fifth of the budget.
const WRAP_UP_MIN: Duration = Duration::from_secs(5);
const WRAP_UP_MAX: Duration = Duration::from_secs(60);

/// Least time that a run gets to stop its cluster in an orderly way.
const STOP_TIME_MIN: Duration = Duration::from_secs(2);

/// Least time that a run gets to stop its cluster and check its history. Only with a short budget
/// does this extend beyond the deadline.
const SHUTDOWN_TIME_MIN: Duration = Duration::from_secs(13);

/// Least time for checking the histories of runs that had to be killed.
const CHECK_TIME_MIN: Duration = Duration::from_secs(2);

/// From this budget on, a campaign makes long runs, and keeps searching while it reruns failures.
pub(super) const AMPLE_BUDGET: Duration = Duration::from_secs(5 * 60);

/// The deadline of a campaign, and the earlier times that follow from it.
#[derive(Debug, Clone, Copy)]
pub(in crate::jobs::fuzz) struct CampaignBudget {
    began: Instant,
    /// `None` if only the number of runs limits the campaign.
    total: Option<Duration>,
}

impl CampaignBudget {
    pub(in crate::jobs::fuzz) fn new(began: Instant, total: Option<Duration>) -> CampaignBudget {
        CampaignBudget { began, total }
    }

    pub(in crate::jobs::fuzz) fn elapsed(self) -> Duration {
        self.began.elapsed()
    }

    /// Returns the time until the cut-off, at which all jobs are stopped.
    pub(in crate::jobs::fuzz) fn time_left(self) -> Option<Duration> {
        self.total.map(|total| (total - self.wrap_up_time()).saturating_sub(self.elapsed()))
    }

    pub(in crate::jobs::fuzz) fn cut_off(self) -> CutOff {
        CutOff {
            at: self.total.and_then(|total| self.began.checked_add(total - self.wrap_up_time())),
            grace: StopGrace { orderly: self.stop_time(), total: self.shutdown_time() },
            check_time: CHECK_TIME_MIN,
        }
    }

    /// Returns whether a new run would probably be cut off before it has tested anything.
    pub(in crate::jobs::fuzz) fn is_search_over(self, run_duration: Duration) -> bool {
        self.time_left().is_some_and(|left| left <= run_duration / 2)
    }

    /// Returns how long a run that is asked to stop may take before its sandbox is killed.
    fn stop_time(self) -> Duration {
        (self.wrap_up_time() / 4).max(STOP_TIME_MIN)
    }

    /// Returns how long a run that is asked to stop may take before it is killed.
    fn shutdown_time(self) -> Duration {
        (self.wrap_up_time() * 2 / 3).max(SHUTDOWN_TIME_MIN)
    }

    /// Returns the time after which run directories are kept uncompressed.
    pub(in crate::jobs::fuzz) fn compress_until(self) -> Option<Instant> {
        self.began.checked_add(self.total? - self.wrap_up_time() / 3)
    }

    fn wrap_up_time(self) -> Duration {
        self.total.map_or(WRAP_UP_MAX, |total| {
            (total / 10).clamp(WRAP_UP_MIN, WRAP_UP_MAX).min(total / 5)
        })
    }
}

/// Returns why a campaign's budget was too short for a valid verdict: a system, or the canary, has
/// no finished run. Runs that the deadline cut off have no record, so nothing else would show it.
pub(in crate::jobs::fuzz) fn explain_short_budget(
    manifests: &[CampaignManifest],
    records: &[&RunRecord],
    batches: &[&BatchRecord],
) -> Option<String> {
    let budget = format_time_ms(manifests.iter().filter_map(|it| it.began.budget_ms).max()?);
    let manifest = manifests.first()?;
    let runs = |purpose| records.iter().filter(move |record| record.why == purpose);
    let batches = |purpose| batches.iter().filter(move |batch| batch.task == purpose);
    let is_tested = |system: &String| match manifest.simulated {
        true => batches(BatchPurpose::Search).any(|batch| batch.systems.contains_key(system)),
        false => runs(RunPurpose::Search).any(|record| record.words.first() == Some(system)),
    };
    let untested: Vec<&str> =
        manifest.systems.iter().filter(|system| !is_tested(system)).map(String::as_str).collect();
    if !untested.is_empty() {
        let systems = untested.join(" or ");
        return Some(format!(
            "no new run of {systems} finished within the budget of {budget}, so nothing was proved"
        ));
    }
    let has_canary =
        runs(RunPurpose::Canary).next().is_some() || batches(BatchPurpose::Canary).next().is_some();
    (!has_canary).then(|| {
        format!(
            "the canary (a deliberately broken configuration) did not finish within the budget \
             of {budget}"
        )
    })
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::jobs::fuzz::CampaignResult;
    use crate::jobs::fuzz::store::tests::{sample_manifest, sample_record};

    fn budget(seconds: u64) -> CampaignBudget {
        CampaignBudget::new(Instant::now(), Some(Duration::from_secs(seconds)))
    }

    #[test]
    fn a_shutdown_fits_into_any_budget_of_three_minutes_or_more() {
        for seconds in [180, 181, 600, 3_600, u64::MAX] {
            let budget = budget(seconds);
            assert!(budget.stop_time() < budget.shutdown_time());
            assert!(budget.shutdown_time() + Duration::from_secs(4) <= budget.wrap_up_time());
            assert_ne!(budget.time_left(), Some(Duration::ZERO));
        }
        assert_eq!(budget(0).time_left(), Some(Duration::ZERO));
        let unlimited = CampaignBudget::new(Instant::now(), None);
        assert!(unlimited.cut_off().at.is_none() && !unlimited.is_search_over(Duration::MAX));
    }

    #[test]
    fn the_search_goes_on_while_a_run_may_fit() {
        let is_over = |run| budget(40).is_search_over(Duration::from_secs(run));
        assert_eq!([30, 80].map(is_over), [false, true]);
    }

    #[test]
    fn a_system_or_a_canary_without_a_finished_run_rules_out_a_valid_verdict() {
        let evaluate = |systems: &[&str], runs: &[RunRecord]| {
            let mut manifest = sample_manifest(0, 1);
            manifest.systems = systems.iter().map(ToString::to_string).collect();
            (manifest.complete, manifest.began.budget_ms) = (true, Some(25_000));
            let result = CampaignResult::from_records(&[manifest], (runs, &[]), &[], None);
            (result.verdict, result.reason.unwrap_or_default())
        };
        let canary = RunRecord { why: RunPurpose::Canary, ..sample_record(0, Verdict::Invalid) };
        let runs = [sample_record(0, Verdict::Valid), canary];
        assert_eq!(evaluate(&["raft"], &runs).0, Verdict::Valid);
        let reason = "no new run of slow.toml finished within the budget of 25s, so nothing was \
                      proved";
        assert_eq!(evaluate(&["raft", "slow.toml"], &runs), (Verdict::Unknown, reason.into()));
        let (verdict, reason) = evaluate(&["raft"], &runs[..1]);
        assert!(verdict == Verdict::Unknown && reason.contains("did not finish"), "{reason}");
    }
}

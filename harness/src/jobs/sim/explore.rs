//! Simulates many plans in parallel and summarises each run.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

use serde::{Deserialize, Serialize};
use squall_checker::check::damage::ViolationAccount;

use squall_checker::check::{CheckOptions, CheckResult};
use squall_checker::verdict::Verdict;

use crate::plan::RunPlan;
use crate::report::cause::name_violations;
use crate::report::outcome::outcome_of;
use crate::report::violation_time::violation_span_ns;
use crate::results::coverage::RunCoverage;
use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::{RunEnding, RunOutcome};
use crate::run::sim::{Options, SimReport, simulate_plan};

/// Summary of one simulated run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SimRunSummary {
    /// `None` if the simulation itself failed.
    pub(crate) verdict: Option<Verdict>,
    /// The keys of the run's violations, with the root cause first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) keys: Vec<FailureKey>,
    /// The message of the decisive finding, or the reason why there is no verdict.
    pub(crate) message: String,
    /// The coverage that the run achieved.
    pub(crate) coverage: RunCoverage,
}

/// Simulates and checks a plan. A panic in the store or the simulator is returned as an error.
fn simulate_and_check(plan: &RunPlan) -> Result<(SimReport, CheckResult), String> {
    let result = catch_unwind(AssertUnwindSafe(|| simulate_plan(plan, &Options::default())));
    let mut report = result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        Err(format!("the simulation panicked: {}", text.unwrap_or_default()))
    })?;
    let check_result = report.judgement.take().ok_or("the run could not be checked")?;
    Ok((report, check_result))
}

/// Simulates a plan and returns its outcome.
pub(crate) fn simulate_to_outcome(plan: &RunPlan) -> RunOutcome {
    simulate_and_check(plan).map_or_else(
        |message| RunOutcome { ending: RunEnding::NoVerdict, message, ..RunOutcome::default() },
        |(report, result)| outcome_of_simulation(&report, &result),
    )
}

/// Simulations are too many to explain their violations, so these have no symptoms.
fn outcome_of_simulation(report: &SimReport, result: &CheckResult) -> RunOutcome {
    let account = ViolationAccount::default();
    let damage = account.damage_by_finding(&report.history, result, &CheckOptions::default());
    outcome_of(result, name_violations(&report.history, result, &damage, &Default::default()), true)
}

/// Simulates and checks a plan, and summarises the result.
pub(crate) fn simulate_and_summarise(plan: &RunPlan) -> SimRunSummary {
    let (report, check_result) = match simulate_and_check(plan) {
        Ok(checked) => checked,
        Err(message) => {
            let coverage = RunCoverage::default();
            return SimRunSummary { verdict: None, keys: Vec::new(), message, coverage };
        }
    };
    let outcome = outcome_of_simulation(&report, &check_result);
    let (verdict, message) = (outcome.verdict, outcome.describe());
    let keys: Vec<FailureKey> = outcome.violations.into_iter().map(|it| it.key).collect();
    let broke_ns = keys.first().and_then(|_| violation_span_ns(&check_result));
    let coverage = RunCoverage::from_simulation(&report.history, &report.logs, broke_ns);
    SimRunSummary { verdict, keys, message, coverage }
}

/// Simulates the runs in `run_numbers` on `jobs` threads. `make_plan` generates the plan for a run
/// number, and `on_result` receives the results in completion order. No run starts once
/// `should_stop` returns `true`.
pub(crate) fn simulate_in_parallel(
    run_numbers: Range<u64>,
    jobs: usize,
    should_stop: impl Fn() -> bool + Sync,
    make_plan: impl Fn(u64) -> anyhow::Result<RunPlan> + Sync,
    mut on_result: impl FnMut(u64, anyhow::Result<SimRunSummary>),
) {
    let next = AtomicU64::new(run_numbers.start);
    let work = |sender: mpsc::SyncSender<_>| {
        while !should_stop() {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= run_numbers.end
                || sender
                    .send((number, make_plan(number).map(|it| simulate_and_summarise(&it))))
                    .is_err()
            {
                return;
            }
        }
    };
    thread::scope(|scope| {
        let (sender, results) = mpsc::sync_channel(jobs);
        for _ in 0..jobs {
            let (sender, work) = (sender.clone(), &work);
            scope.spawn(move || work(sender));
        }
        drop(sender);
        results.into_iter().for_each(|(number, outcome)| on_result(number, outcome));
    });
}

//! Simulates many plans in parallel and summarises each run.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

use serde::{Deserialize, Serialize};
use squall_checker::judge::Judgement;
use squall_checker::verdict::Verdict;

use super::{Options, SimReport, simulate};
use crate::plan::Plan;
use crate::report::moment::broke_ns;
use crate::results::coverage::Coverage;
use crate::results::group;
use crate::results::left::{Around, Event, Finding, Left};

/// Summary of one simulated run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// `None` if the simulation itself failed.
    pub(crate) verdict: Option<Verdict>,
    /// The failure group that the run belongs to, if it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    /// The message of the decisive finding, or the reason why there is no verdict.
    pub(crate) message: String,
    /// The coverage that the run achieved.
    pub(crate) coverage: Coverage,
}

/// Simulates and checks a plan. A panic in the store or the simulator is returned as an error.
fn judged(plan: &Plan) -> Result<(SimReport, Judgement), String> {
    let played = catch_unwind(AssertUnwindSafe(|| simulate(plan, &Options::default())));
    let mut report = played.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        Err(format!("the simulation panicked: {}", text.unwrap_or_default()))
    })?;
    let judgement = report.judgement.take().ok_or("the run could not be checked")?;
    Ok((report, judgement))
}

/// Simulates a plan and returns its verdict and findings as a run directory would store them.
///
/// # Errors
/// If the simulation fails.
pub(crate) fn leaves(plan: &Plan) -> Result<Left, String> {
    judged(plan).map(|(_, judgement)| left(&judgement))
}

/// Simulates and checks a plan, and summarises the result.
pub(crate) fn play(plan: &Plan) -> Outcome {
    let (report, judgement) = match judged(plan) {
        Ok(judged) => judged,
        Err(message) => {
            let coverage = Coverage::default();
            return Outcome { verdict: None, group: None, message, coverage };
        }
    };
    let found = group::of(plan.system.name(), &left(&judgement));
    let decisive = || judgement.decisive().map(|finding| finding.message.clone());
    let (group, message) = match found {
        Some((group, message)) => (Some(group), message),
        None => (None, decisive().unwrap_or_default()),
    };
    let broke_ns = group.is_some().then(|| broke_ns(&judgement)).flatten();
    let coverage = Coverage::of_simulated(&report.history, &report.logs, broke_ns);
    Outcome { verdict: Some(judgement.verdict), group, message, coverage }
}

/// Converts a check result to the form in which it is read from a run directory.
fn left(judgement: &Judgement) -> Left {
    let finding = |finding: &squall_checker::judge::RuleFinding| Finding {
        rule: finding.rule.clone(),
        verdict: finding.verdict,
        class: None,
        message: finding.message.clone(),
        evidence: finding.evidence.clone(),
        neighbourhood: finding.neighbourhood.as_ref().map(|around| Around {
            events: around
                .events
                .iter()
                .map(|event| Event { time_ns: event.time_ns, breaks: event.breaks })
                .collect(),
        }),
    };
    // Put the decisive finding first, as in the checker's output file.
    let decisive = judgement.decisive();
    let others = judgement.findings.iter().filter(|one| decisive.is_none_or(|it| *one != it));
    Left {
        verdict: judgement.verdict,
        findings: decisive.into_iter().chain(others).map(finding).collect(),
        broke_ns: None,
    }
}

/// Simulates the runs in `numbers` on `jobs` threads. `plan` generates the plan for a run number,
/// and `on_result` receives the results in completion order. No run starts once `is_over` returns
/// `true`.
pub(crate) fn explore(
    numbers: Range<u64>,
    jobs: usize,
    is_over: impl Fn() -> bool + Sync,
    plan: impl Fn(u64) -> anyhow::Result<Plan> + Sync,
    mut take: impl FnMut(u64, anyhow::Result<Outcome>),
) {
    let next = AtomicU64::new(numbers.start);
    let work = |to: mpsc::SyncSender<_>| {
        while !is_over() {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= numbers.end || to.send((number, plan(number).map(|it| play(&it)))).is_err()
            {
                return;
            }
        }
    };
    thread::scope(|scope| {
        let (to, ended) = mpsc::sync_channel(jobs);
        for _ in 0..jobs {
            let (to, work) = (to.clone(), &work);
            scope.spawn(move || work(to));
        }
        drop(to);
        ended.into_iter().for_each(|(number, outcome)| take(number, outcome));
    });
}

//! Many simulated runs at once, and what each of them came to.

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

/// What one simulated run came to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// `None` if the simulation itself failed.
    pub(crate) verdict: Option<Verdict>,
    /// The group of its failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    /// What decided, or why there is no verdict.
    pub(crate) message: String,
    /// What it reached.
    pub(crate) coverage: Coverage,
}

/// Plays one plan and judges it. A bug in a core or in the simulator is an error like others.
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

/// What a run of this plan would leave in its folder.
///
/// # Errors
/// Why there is no verdict.
pub(crate) fn leaves(plan: &Plan) -> Result<Left, String> {
    judged(plan).map(|(_, judgement)| left(&judgement))
}

/// Plays one plan.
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

/// The judgement, as it would be read from a folder.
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
    // The decisive finding first, as the judge's file has it.
    let decisive = judgement.decisive();
    let others = judgement.findings.iter().filter(|one| decisive.is_none_or(|it| *one != it));
    Left {
        verdict: judgement.verdict,
        findings: decisive.into_iter().chain(others).map(finding).collect(),
        broke_ns: None,
    }
}

/// Plays the runs with these numbers on several threads. `plan` says what run k is, `take` gets each
/// outcome in the order in which they end. Begins no run once `is_over`.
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

//! Builds the plan for each replay level (original seed, recorded schedule or event-triggered
//! faults), and finds the level that reproduces a violation most often.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use squall_checker::verdict::Verdict;

use super::rate::MeasuredRate;
use super::tally::NO_ORIGINAL_FAILURE;
use crate::jobs::checking::history_file::{self, HistoryArgs};
use crate::jobs::drive::{JobProgress, RunTime};
use crate::jobs::replay::LogAppendTrigger;
use crate::jobs::sim::explore;
use crate::jobs::{AttemptOutcome, Reproducer, TargetFailure};
use crate::plan::RunPlan;
use crate::plan::options::plan::read_plan;
use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::results::CheckInput;
use crate::run::faults::triggers::recorded;
use crate::support::console::formatting::{confidence_interval, escape_text, plural};
use crate::support::console::stdout;
use crate::support::exit::usage;
use crate::support::statistics::wilson_interval;

/// Maximum number of runs per replay level when searching for the level that reproduces a violation
/// best. A level is a way to time the faults: by the original seed, as recorded, or on events.
const ATTEMPTS_MAX: u32 = 10;

/// The search for the best way to replay a run stops once one way has reproduced the violation this
/// many times.
const REPRODUCTIONS_TO_DECIDE: u32 = 3;

/// How a replay reproduces the faults of the original run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ReplayLevel {
    /// Inject each fault at the same time and on the same nodes as in the original run
    Recorded,
    /// Rerun the plan that the original seed generated, and choose the target nodes again: a fault
    /// that targets a role, such as the leader, affects whichever node has that role in the new run
    Seed,
    /// Start each fault on the same kind of event that preceded it in the original run: an election
    /// or a log append or, if the store reports neither, the same number of completed operations.
    /// The fault targets a node in the same role (leader or follower) as before. The faults of an
    /// episode wait for the same events as in the original run
    Events,
    /// Like `events`, but a fault that waits for a log append always waits for one on the leader,
    /// and starts before the entry is replicated
    Leader,
    /// Like `leader`, but replace each leadership transfer or membership change with a pause of the
    /// leader for at least 1s
    Stall,
    /// Try each of the five levels above up to 10 times, then replay with the level that reproduced
    /// the violation most often
    Best,
    /// Run the plan in the deterministic simulator instead of a real cluster, with a new seed for
    /// each run (only for the `quorum` and `raft` stores)
    Simulator,
}

impl fmt::Display for ReplayLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            ReplayLevel::Recorded => "recorded",
            ReplayLevel::Seed => "seed",
            ReplayLevel::Events => "events",
            ReplayLevel::Leader => "leader",
            ReplayLevel::Stall => "stall",
            ReplayLevel::Best => "best",
            ReplayLevel::Simulator => "simulator",
        })
    }
}

/// Derives the plan for a replay level from the recorded plan.
///
/// # Errors
/// Returns a usage error if the run did not record enough for this level.
pub(crate) fn plan_for_replay_level(
    level: ReplayLevel,
    recorded_plan: &RunPlan,
    input: &CheckInput,
    history_args: &HistoryArgs,
) -> Result<RunPlan> {
    let refuse = |why: &str| usage(format!("--level {level}: {why}"), "use `--level recorded`");
    match level {
        ReplayLevel::Recorded | ReplayLevel::Best | ReplayLevel::Simulator => {
            Ok(recorded_plan.clone())
        }
        ReplayLevel::Seed => {
            let generated = input.run_dir().map(|dir| dir.plan()).filter(|plan| plan.is_file());
            let mut plan =
                read_plan(&generated.ok_or_else(|| refuse("this run has no plan.json"))?)?;
            // Run the commands that the user was shown, from the directory that was chosen.
            if [&plan, recorded_plan].iter().any(|it| it.system.spec().is_managed_by_commands) {
                plan.system = recorded_plan.system.clone();
            }
            Ok(RunPlan { network: recorded_plan.network, ..plan })
        }
        ReplayLevel::Events | ReplayLevel::Leader | ReplayLevel::Stall => {
            let trigger = match level {
                ReplayLevel::Events => LogAppendTrigger::AsRecorded,
                ReplayLevel::Leader => LogAppendTrigger::OnLeader,
                _ => LogAppendTrigger::StallLeader,
            };
            event_triggered_plan(recorded_plan, input, history_args, trigger)?
                .ok_or_else(|| refuse("this run has no fault that can be triggered by an event"))
        }
    }
}

/// Returns the plan that replays the run's episodes, or `None` if it had none. It reproduces a
/// violation more often than the recorded plan.
pub(crate) fn episode_plan(
    recorded_plan: &RunPlan,
    input: &CheckInput,
    history_args: &HistoryArgs,
) -> Option<RunPlan> {
    // Reading a long history takes time, so rule out other runs by their plan.
    let original = input.run_dir().and_then(|dir| read_plan(&dir.plan()).ok());
    if original.is_some_and(|plan| !plan.has_episodes()) {
        return None;
    }
    let history = history_file::read_history(&input.history_path(), history_args).ok()?;
    recorded_plan.with_recorded_episodes(&history)
}

/// Returns variants of the recorded plan in which faults start on an event, such as an election,
/// instead of at a fixed time. There is one variant per [`LogAppendTrigger`], without duplicates.
pub(crate) fn event_triggered_plans(
    recorded_plan: &RunPlan,
    input: &CheckInput,
    history_args: &HistoryArgs,
) -> Result<Vec<RunPlan>> {
    let mut plans = Vec::new();
    for trigger in
        [LogAppendTrigger::OnLeader, LogAppendTrigger::StallLeader, LogAppendTrigger::AsRecorded]
    {
        let plan = event_triggered_plan(recorded_plan, input, history_args, trigger)?;
        plans.extend(plan.filter(|plan| !plans.contains(plan)));
    }
    Ok(plans)
}

/// Rewrites the recorded plan so that each fault waits for the event that preceded it in the
/// original run. Returns `None` if that changes nothing.
fn event_triggered_plan(
    recorded: &RunPlan,
    input: &CheckInput,
    history: &HistoryArgs,
    trigger: LogAppendTrigger,
) -> Result<Option<RunPlan>> {
    let history = history_file::read_history(&input.history_path(), history)?;
    if let Some(episodes) = recorded.with_recorded_episodes(&history) {
        return Ok(Some(episodes));
    }
    let past = input.run_dir().map(|dir| recorded::read_events(dir, &history)).unwrap_or_default();
    Ok(recorded.with_event_triggers(&history, &past, trigger))
}

/// Replays the run at each [`ReplayLevel`] in turn. Returns the level that reproduced the violation
/// most often, and its plan; on a tie, the level tried first wins. Returns `None` if the driver
/// stops.
pub(crate) fn find_best_replay_level(
    recorded_plan: &RunPlan,
    input: &CheckInput,
    history_args: &HistoryArgs,
    reproducer: &mut Reproducer<'_>,
) -> Result<Option<(ReplayLevel, RunPlan)>> {
    let mut plans: Vec<(ReplayLevel, RunPlan, u32)> = Vec::new();
    for level in [
        ReplayLevel::Recorded,
        ReplayLevel::Events,
        ReplayLevel::Leader,
        ReplayLevel::Stall,
        ReplayLevel::Seed,
    ] {
        let plan = plan_for_replay_level(level, recorded_plan, input, history_args).ok();
        let is_new = |plan: &RunPlan| plans.iter().all(|(_, other, _)| other != plan);
        plans.extend(plan.filter(is_new).map(|plan| (level, plan, 0)));
    }
    let mut tries = 0;
    while tries < ATTEMPTS_MAX && plans.iter().all(|(_, _, hits)| *hits < REPRODUCTIONS_TO_DECIDE) {
        tries += 1;
        for (_, plan, hits) in &mut plans {
            let Some(attempt) = reproducer.run(plan)? else { return Ok(None) };
            *hits += u32::from(attempt.outcome == AttemptOutcome::Hit);
        }
    }
    reproducer.remove_run_dirs();
    let hits: Vec<String> =
        plans.iter().map(|(level, _, hits)| format!("{level} {hits}")).collect();
    stdout::print_note(&format!(
        "number of violations in {tries} attempts with each `--level`: {}",
        hits.join(", ")
    ));
    plans.reverse();
    Ok(plans.into_iter().max_by_key(|(_, _, hits)| *hits).map(|(level, plan, _)| (level, plan)))
}

/// Simulates `plan` once for each of `runs` seeds, and returns the exit code. Prints how often the
/// violation was reproduced, and the first seed that did so.
pub(crate) fn replay_in_simulator(
    plan: &RunPlan,
    target: Option<&TargetFailure>,
    runs: u32,
) -> Result<u8> {
    let (mut hits, mut first) = (0, None);
    let mut others: BTreeMap<String, u64> = BTreeMap::new();
    let mut has_clean_run = false;
    let progress = JobProgress::start(RunTime::Simulated);
    for number in 0..runs {
        progress.set_status(format!("{number} of {runs} simulated runs, {hits} with the failure"));
        let seed = crate::support::seed::seed_for_run(plan.seed, number.into());
        let seeded = RunPlan { seed, ..plan.clone() };
        let run = explore::simulate_to_outcome(&seeded);
        if run.verdict.is_none() {
            return Err(usage(run.message, "use `--level recorded`"));
        }
        let outcome = AttemptOutcome::new(&run, target);
        if let AttemptOutcome::Other(key) = &outcome {
            others.entry(key.to_string()).or_insert(seed);
        }
        has_clean_run |= outcome == AttemptOutcome::Clean;
        let is_hit = outcome == AttemptOutcome::Hit;
        hits += u32::from(is_hit);
        first = first.or(is_hit.then_some(seed));
    }
    MeasuredRate { hits, runs, level: Some(ReplayLevel::Simulator) }.set_as_json_document();
    let interval = confidence_interval(wilson_interval(hits, runs));
    let verdict = if hits > 0 || !others.is_empty() {
        Verdict::Invalid
    } else if has_clean_run {
        Verdict::Valid
    } else {
        Verdict::Unknown
    };
    let runs = plural(runs.into(), "simulated run");
    let headline = format!("the violation reproduced in {hits} of {runs} ({interval})");
    let mut facts = Vec::new();
    if let Some(seed) = first {
        facts.push(format!(
            "the simulator reproduces the violation deterministically with seed {seed}"
        ));
    }
    for (failure, seed) in &others {
        facts.push(format!("another failure occurred with seed {seed}: {}", escape_text(failure)));
    }
    if target.is_none() {
        facts.push(NO_ORIGINAL_FAILURE.into());
    }
    let mut summary = ResultSummary::verbatim(verdict, "", headline);
    summary.context = facts.into_iter().map(SummaryLine::verbatim).collect();
    Ok(summary.conclude())
}

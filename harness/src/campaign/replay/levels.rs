//! Builds the plan for each replay level (original seed, recorded schedule or event-triggered
//! faults), and finds the level that reproduces a violation most often.

use std::fmt;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use squall_checker::verdict::Verdict;

use super::recall::Broken;
use crate::campaign::replay::Tail;
use crate::campaign::{Seen, Trials};
use crate::exit::{self, usage};
use crate::options::history_file::{self, HistoryArgs};
use crate::options::plan::read;
use crate::plan::Plan;
use crate::report::stdout;
use crate::report::words::confidence_interval;
use crate::results::Input;
use crate::run::faults::triggers::past;
use crate::sim;
use crate::statistics::wilson;

/// Maximum number of attempts per level before the best level is chosen.
const TRIES: u32 = 10;

/// Number of reproductions at one level that ends the comparison early.
const HITS: u32 = 3;

/// What is made again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Level {
    /// Inject each fault at the same time and on the same nodes as in the original run
    Recorded,
    /// Rerun the plan that the original seed generated, and choose the target nodes again: a fault
    /// that targets a role, such as the leader, affects whichever node has that role in the new run
    Seed,
    /// Start each fault on the same kind of event that preceded it in the original run: an election
    /// or a log append or, if the store reports neither, the same number of completed operations.
    /// The fault targets a node in the same role (leader or follower) as before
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

impl fmt::Display for Level {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Level::Recorded => "recorded",
            Level::Seed => "seed",
            Level::Events => "events",
            Level::Leader => "leader",
            Level::Stall => "stall",
            Level::Best => "best",
            Level::Simulator => "simulator",
        })
    }
}

/// Derives the plan for a replay level from the recorded plan.
///
/// # Errors
/// Returns a usage error if the run did not record enough for this level.
pub(crate) fn plan(
    level: Level,
    recorded: &Plan,
    input: &Input,
    history: &HistoryArgs,
) -> Result<Plan> {
    let refuse = |why: &str| usage(format!("--level {level}: {why}"), "use `--level recorded`");
    match level {
        Level::Recorded | Level::Best | Level::Simulator => Ok(recorded.clone()),
        Level::Seed => {
            let drawn = input.folder().map(|folder| folder.plan()).filter(|plan| plan.is_file());
            read(&drawn.ok_or_else(|| refuse("this run has no plan.json"))?)
        }
        Level::Events | Level::Leader | Level::Stall => {
            let tail = match level {
                Level::Events => Tail::AsBefore,
                Level::Leader => Tail::OfLeader,
                _ => Tail::Stalled,
            };
            triggered(recorded, input, history, tail)?
                .ok_or_else(|| refuse("this run has no fault that can be triggered by an event"))
        }
    }
}

/// Returns every distinct variant of the recorded plan with event-triggered faults.
pub(crate) fn all_triggered(
    recorded: &Plan,
    input: &Input,
    history: &HistoryArgs,
) -> Result<Vec<Plan>> {
    let mut plans = Vec::new();
    for tail in [Tail::OfLeader, Tail::Stalled, Tail::AsBefore] {
        let plan = triggered(recorded, input, history, tail)?;
        plans.extend(plan.filter(|plan| !plans.contains(plan)));
    }
    Ok(plans)
}

/// Returns the recorded plan with event-triggered faults, or `None` if that changes nothing.
fn triggered(
    recorded: &Plan,
    input: &Input,
    history: &HistoryArgs,
    tail: Tail,
) -> Result<Option<Plan>> {
    let history = history_file::read(&input.history(), history)?;
    let past = input.folder().map(|folder| past::of(folder, &history)).unwrap_or_default();
    Ok(recorded.triggered(&history, &past, tail))
}

/// Tries all levels in turn and returns the one that reproduced the violation most often,
/// preferring the earliest on a tie. Returns `None` if the user interrupted it.
pub(crate) fn best(
    recorded: &Plan,
    input: &Input,
    history: &HistoryArgs,
    trials: &mut Trials,
) -> Result<Option<(Level, Plan)>> {
    let mut plans: Vec<(Level, Plan, u32)> = Vec::new();
    for level in [Level::Recorded, Level::Events, Level::Leader, Level::Stall, Level::Seed] {
        let plan = plan(level, recorded, input, history).ok();
        let is_new = |plan: &Plan| plans.iter().all(|(_, other, _)| other != plan);
        plans.extend(plan.filter(is_new).map(|plan| (level, plan, 0)));
    }
    let mut tries = 0;
    while tries < TRIES && plans.iter().all(|(_, _, hits)| *hits < HITS) {
        tries += 1;
        for (_, plan, hits) in &mut plans {
            let Some(trial) = trials.run(plan)? else { return Ok(None) };
            *hits += u32::from(trial.seen == Seen::Hit);
        }
    }
    trials.clean();
    let hits: Vec<String> =
        plans.iter().map(|(level, _, hits)| format!("{level} {hits}")).collect();
    stdout::note(&format!(
        "number of violations in {tries} attempts with each `--level`: {}",
        hits.join(", ")
    ));
    plans.reverse();
    Ok(plans.into_iter().max_by_key(|(_, _, hits)| *hits).map(|(level, plan, _)| (level, plan)))
}

/// Simulates `plan` with `runs` seeds, and prints the reproduction rate and the first seed that
/// reproduces the violation deterministically. Returns the exit code.
pub(crate) fn simulate(plan: &Plan, wanted: Option<&Broken>, runs: u32) -> Result<u8> {
    let (mut hits, mut first) = (0, None);
    for number in 0..runs {
        let seed = crate::seed::derived_seed(plan.seed, number.into());
        let seeded = Plan { seed, ..plan.clone() };
        let report = sim::simulate(&seeded, &sim::Options::default())
            .map_err(|error| usage(error, "use `--level recorded`"))?;
        let mut findings = report.judgement.iter().flat_map(|judgement| &judgement.findings);
        let is_hit = findings.any(|finding| {
            let is_wanted = wanted.is_none_or(|wanted| finding.rule == wanted.rule);
            finding.verdict == Verdict::Invalid && is_wanted
        });
        hits += u32::from(is_hit);
        first = first.or(is_hit.then_some(seed));
    }
    let interval = confidence_interval(wilson(hits, runs));
    stdout::print(&format!(
        "the violation reproduced in {hits} of {runs} simulated runs ({interval})\n"
    ));
    if let Some(seed) = first {
        stdout::print(&format!(
            "the simulator reproduces the violation deterministically with seed {seed}\n"
        ));
    }
    Ok(if hits > 0 { exit::INVALID } else { exit::VALID })
}

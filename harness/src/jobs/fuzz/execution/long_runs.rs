//! Lets some runs of a campaign last a minute. Some bugs need a long log, several snapshots, or the
//! traces of many earlier faults.

use std::time::Duration;

use anyhow::Result;

use super::budget::AMPLE_BUDGET;
use super::generate::RunGenerator;
use crate::plan::options::run_options::RunOptions;

const LONG_RUN_MS: u64 = 60_000;

/// One run in this many is long. It is a prime, so that every shard gets some.
const RUNS_PER_LONG_RUN: u64 = 11;

/// The number of the first long run, which even a short campaign reaches.
const FIRST_LONG_RUN: u64 = 3;

const TIME_LEFT_MIN: Duration = Duration::from_secs(100);

pub(super) fn has_time_for_long_run(budget: Option<Duration>, left: Option<Duration>) -> bool {
    budget >= Some(AMPLE_BUDGET) && left >= Some(TIME_LEFT_MIN)
}

/// Lengthens run `number` if it is its turn, unless the user has chosen its duration.
pub(super) fn lengthen_in_turn(
    generator: &RunGenerator<'_>,
    number: u64,
    args: Vec<String>,
) -> Result<Vec<String>> {
    if number % RUNS_PER_LONG_RUN != FIRST_LONG_RUN {
        return Ok(args);
    }
    let mut run = RunOptions::parse(&args)?;
    let plan = run.to_plan()?;
    let is_chosen = generator.given_options(&args[0], plan.seed)?.test.time.is_some()
        || plan.system.spec().is_existing_cluster;
    if is_chosen || plan.timing.total_ms() >= LONG_RUN_MS {
        return Ok(args);
    }
    run.test.time = Some(LONG_RUN_MS);
    Ok(run.to_args())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::options::plan::plan_from_args;

    fn count_long_runs(extra_args: &[String]) -> usize {
        let generator =
            RunGenerator { seed: 1, systems: &["raft".into()], extra_args, simulated: false };
        let is_long = |number: &u64| {
            let args = lengthen_in_turn(&generator, *number, generator.run_args(*number).unwrap());
            plan_from_args(&args.unwrap()).unwrap().timing.total_ms() == 60_000
        };
        (0..22).filter(is_long).count()
    }

    #[test]
    fn some_runs_last_a_minute_unless_the_user_sets_their_time() {
        assert_eq!(count_long_runs(&[]), 2);
        assert_eq!(count_long_runs(&["--time=8s".into()]), 0);
    }

    #[test]
    fn a_long_run_needs_room_in_the_budget() {
        let minutes = |count: u64| Some(Duration::from_secs(60 * count));
        assert!(has_time_for_long_run(minutes(5), minutes(3)));
        assert!(!has_time_for_long_run(minutes(4), minutes(3)));
        assert!(!has_time_for_long_run(minutes(60), minutes(1)));
    }
}

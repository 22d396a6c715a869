//! Bounds the data that `fuzz` and `gate` leave on a running cluster, and stops them if it is unhealthy.

use std::path::Path;

use crate::results::run_outcome::{RunEnding, RunOutcome};

/// The option with which a live run removes its tables or keys even after a violation.
pub(crate) const REMOVE_DATA: &str = "--remove-data";

/// Returns the arguments of a job's run from `--live` on. Once the job `has_violation`, no further run
/// keeps its tables or keys.
pub(crate) fn live_run_args(live_args: &[String], has_violation: bool) -> Vec<String> {
    let removal = (has_violation && !live_args.is_empty()).then(|| REMOVE_DATA.to_owned());
    live_args.iter().cloned().chain(removal).collect()
}

/// Returns why a job must stop after the live run in `out`, if the cluster was not healthy before it,
/// or may not be after it.
pub(crate) fn reason_to_stop(out: &Path) -> Option<String> {
    let RunOutcome { ending, message: why, .. } = RunOutcome::from_latest_run(out);
    (!matches!(
        ending,
        RunEnding::Complete
            | RunEnding::Incomplete
            | RunEnding::StoppedServing
            | RunEnding::RestsOnGuess
    ))
    .then_some(())?;
    Some(format!("the running cluster may not be healthy, so no further run starts: {why}"))
}

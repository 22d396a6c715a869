//! Bounds the data that jobs leave on a running cluster.

/// The option with which a live run removes its tables or keys even after a violation.
pub(crate) const REMOVE_DATA: &str = "--remove-data";

/// Returns the arguments of a job's run from `--live` on. Once the job `has_violation`, no further run
/// keeps its tables or keys.
pub(crate) fn live_run_args(live_args: &[String], has_violation: bool) -> Vec<String> {
    let removal = (has_violation && !live_args.is_empty()).then(|| REMOVE_DATA.to_owned());
    live_args.iter().cloned().chain(removal).collect()
}

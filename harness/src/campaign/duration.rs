//! How long many runs are going to take.

/// What a run takes beside its load: the start, the final reads and the check.
const AROUND_MS: u64 = 2_500;

/// `40 s` or `12 min`, for so many runs with this much load in all.
pub(crate) fn expected_duration(n_runs: u64, load_ms: u64) -> String {
    match (load_ms + n_runs * AROUND_MS) / 1_000 {
        seconds @ ..90 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

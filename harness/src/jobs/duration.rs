//! Estimates how long a series of runs will take.

/// Overhead of a run besides its workload: start-up, final reads and checking.
const RUN_OVERHEAD_MS: u64 = 2_500;

/// Estimates how long `n_runs` runs take whose workloads last `load_ms` in total, as text such as
/// `40 s` or `12 min`.
pub(crate) fn expected_duration(n_runs: u64, load_ms: u64) -> String {
    match (load_ms + n_runs * RUN_OVERHEAD_MS) / 1_000 {
        seconds @ ..90 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

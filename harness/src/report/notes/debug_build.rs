//! Warns when timings were measured by an unoptimised (debug) build of Squall.

use squall_checker::history::mark::HistoryHeader;

/// The header field that a debug build sets to `true`. It describes the program that made the run,
/// so the warning does not depend on the program that checks the run later.
pub(crate) const HEADER_FIELD: &str = "debug_build";

/// Warning shown next to latencies and throughput.
pub(crate) const WARNING: &str =
    "Measured with a debug build: latency and throughput are worse than with `--release`.";

pub(crate) fn is_from_debug_build(header: Option<&HistoryHeader>) -> bool {
    header.and_then(|header| header.extra.get(HEADER_FIELD)).is_some_and(|value| value == true)
}

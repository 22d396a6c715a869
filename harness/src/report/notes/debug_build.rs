//! Warns when timings were measured by an unoptimised (debug) build of Squall.

use squall_checker::history::mark::HistoryHeader;

/// Warning shown next to latencies and throughput.
pub(crate) const WARNING: &str =
    "Measured with a debug build: latency and throughput are worse than with `--release`.";

pub(crate) fn is_from_debug_build(header: Option<&HistoryHeader>) -> bool {
    header.is_some_and(|header| header.debug_build)
}

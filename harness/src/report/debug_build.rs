//! Warns when timings were measured by an unoptimised (debug) build of Squall.

use squall_checker::history::mark::Header;

/// The header field that a debug build sets to `true`. It describes the program that made the run,
/// so the warning does not depend on the program that checks the run later.
pub(crate) const FIELD: &str = "debug_build";

/// Warning shown next to latencies and throughput.
pub(crate) const WARNING: &str =
    "Measured with a debug build: latency and throughput are worse than with `--release`.";

pub(crate) fn recorded(header: Option<&Header>) -> bool {
    header.and_then(|header| header.extra.get(FIELD)).is_some_and(|value| value == true)
}

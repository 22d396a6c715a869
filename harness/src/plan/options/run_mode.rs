//! Defines the options of `squall run` that say how to execute a test. Campaigns decide these
//! themselves.

use serde::Serialize;

use super::run_options::write_time;
use crate::support::parse::duration::parse_time_ms;

/// Options that repeat, stop or record a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, clap::Args)]
pub(crate) struct RunModeArgs {
    /// Number of runs, each with its own seed derived from `--seed`; stops at the first violation
    /// [default: 1]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) runs: Option<u32>,

    /// With `--runs`: continue after a violation, and print the failure rate with its confidence
    /// interval
    #[arg(long)]
    pub(crate) keep_going: bool,

    /// Check the history during the run, and freeze all nodes at the first violation
    #[arg(long)]
    pub(crate) stop_on_violation: bool,

    /// With `--stop-on-violation`: how long to keep the frozen nodes for inspection when a terminal
    /// is attached; Ctrl-C ends the wait early [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    #[serde(serialize_with = "write_time")]
    pub(crate) hold: Option<u64>,

    /// Print the full report, with latencies, the effect of each fault, and node statistics
    #[arg(short, long)]
    pub(crate) verbose: bool,

    /// Record the run in a QEMU virtual machine, so that `squall replay RUN --exact` reproduces it
    /// byte for byte. Clients send 100 operations per second unless `--rate` is given
    #[arg(long, conflicts_with_all = ["runs", "stop_on_violation", "upgrade_from", "pcap"])]
    pub(crate) exact: bool,
}

impl RunModeArgs {
    /// Returns how long nodes may stay frozen, or `None` without `--stop-on-violation`.
    pub(crate) fn hold_ms(&self) -> Option<u64> {
        self.stop_on_violation.then(|| self.hold.unwrap_or(600_000))
    }
}

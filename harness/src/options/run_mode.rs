//! Defines the options of `squall run` that say how to execute a test. Campaigns decide these
//! themselves.

use crate::parse::duration::parse_time_ms;

/// Options that repeat, stop or record a run.
#[derive(Debug, clap::Args)]
pub(crate) struct RunModeArgs {
    /// Number of runs, each with its own seed derived from `--seed`; stops at the first violation
    #[
        arg(
            long, value_name = "NUM", default_value_t = 1,
            value_parser = clap::value_parser!(u32).range(1..=1_000_000)
        )
    ]
    pub(crate) runs: u32,

    /// Continue after a violation, and print the failure rate with its confidence interval
    #[arg(long, requires = "runs")]
    pub(crate) keep_going: bool,

    /// Check the history during the run, and freeze all nodes at the first violation
    #[arg(long)]
    pub(crate) stop_on_violation: bool,

    /// How long to keep the frozen nodes for inspection when a terminal is attached; Ctrl-C ends
    /// the wait early
    #[
        arg(
            long, value_name = "TIME", default_value = "10m", value_parser = parse_time_ms,
            requires = "stop_on_violation"
        )
    ]
    pub(crate) hold: u64,

    /// Print the full report, with latencies, the effect of each fault, and node statistics
    #[arg(short, long)]
    pub(crate) verbose: bool,

    /// Record the run in a QEMU virtual machine, so that `squall replay RUN --exact` reproduces it
    /// byte for byte. Clients send 100 operations per second unless `--rate` is given
    #[arg(long, conflicts_with_all = ["runs", "stop_on_violation", "upgrade_from", "pcap"])]
    pub(crate) exact: bool,
}

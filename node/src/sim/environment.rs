//! Defines the parameters of the simulated network, disks and clocks.

const US: u64 = 1_000;
const MS: u64 = 1_000_000;

/// A long-tailed delay distribution; see [`SimRng::delay_ns`](super::SimRng::delay_ns).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DelayDistribution {
    /// The minimum delay.
    pub least_ns: u64,
    /// Scale of the random delay added to the minimum. Half of the samples add up to this much; the
    /// others up to 2, 4, 8, 16 or 32 times as much, with decreasing probability.
    pub spread_ns: u64,
}

/// The parameters of a simulated environment. The default is a local network with rare losses, a
/// fast disk and synchronised wall clocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimEnvironment {
    /// Delay of a message between nodes.
    pub peers: DelayDistribution,
    /// One-way delay of a client's request or reply. Neither is lost while both ends are alive.
    pub clients: DelayDistribution,
    /// Probability that a message on an uncut link between nodes is lost.
    pub lost_per_mille: u16,
    /// Probability that a message is duplicated.
    pub doubled_per_mille: u16,
    /// Maximum extra delay of a duplicated message. It is long enough for the duplicate to arrive
    /// after the receiver has restarted.
    pub double_late_ns_max: u64,
    /// Probability that a message on a cut link is delivered after the heal, as TCP would
    /// retransmit it. The other messages are lost.
    pub held_by_cut_per_mille: u16,
    /// Time from submitting a batch to the disk until it is durable.
    pub fsync: DelayDistribution,
    /// Maximum lateness of a timer.
    pub timer_late_ns_max: u64,
    /// Offset of each node's wall clock; 0 for nodes beyond the end of the list.
    pub wall_skew_ns: Vec<i64>,
    /// Whether trace events are stored. They are added to the digest either way.
    pub keeps_traces: bool,
}

impl Default for SimEnvironment {
    fn default() -> SimEnvironment {
        SimEnvironment {
            peers: DelayDistribution { least_ns: 100 * US, spread_ns: 500 * US },
            clients: DelayDistribution { least_ns: 50 * US, spread_ns: 100 * US },
            lost_per_mille: 5,
            doubled_per_mille: 5,
            double_late_ns_max: 500 * MS,
            held_by_cut_per_mille: 500,
            fsync: DelayDistribution { least_ns: 50 * US, spread_ns: 300 * US },
            // The real driver's timers have a resolution of one millisecond.
            timer_late_ns_max: MS,
            wall_skew_ns: Vec::new(),
            keeps_traces: true,
        }
    }
}

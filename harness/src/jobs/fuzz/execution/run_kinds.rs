//! The kinds of run in a campaign on a cluster file, and their order.

use crate::plan::RunPlan;
use crate::plan::options::run_options::RunOptions;

/// The purpose of a run in a campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunKind {
    Episodes,
    Rounds,
    CrashPoints,
    /// Only a power failure of all nodes shows that a store never syncs.
    AllDown,
    /// A node that misses enough writes needs a snapshot.
    Flood,
    ClientLinks,
}

/// Three kinds have fair shares, and the others come early. The length is a prime, so that every shard
/// gets all kinds.
const CYCLE: [RunKind; 19] = {
    use RunKind::{AllDown, ClientLinks, CrashPoints as C, Episodes as E, Flood, Rounds as R};
    [E, R, AllDown, C, E, Flood, R, ClientLinks, E, C, R, E, C, R, E, R, C, E, R]
};

impl RunKind {
    /// Returns the kind of a system's run number `turn`, and how many runs of that kind precede it.
    pub(super) fn in_turn(turn: u64) -> (RunKind, u64) {
        let (n_cycles, index) = (turn / CYCLE.len() as u64, (turn % CYCLE.len() as u64) as usize);
        let kind = CYCLE[index];
        let count = |kinds: &[RunKind]| kinds.iter().filter(|it| **it == kind).count() as u64;
        (kind, n_cycles * count(&CYCLE) + count(&CYCLE[..index]))
    }

    /// Returns whether the store of `plan` tolerates the faults that [`RunKind::options`] names.
    pub(super) fn is_tolerated_in(self, plan: &RunPlan) -> bool {
        match self {
            RunKind::Rounds => plan.has_rounds() && plan.tolerates("rounds"),
            RunKind::ClientLinks => {
                ["client-cut", "delay", "reset"].iter().all(|it| plan.tolerates(it))
            }
            RunKind::Flood => plan.system.nodes() > 1,
            RunKind::Episodes | RunKind::CrashPoints | RunKind::AllDown => true,
        }
    }

    /// Returns the options that make a run one of this kind.
    pub(super) fn options(self) -> RunOptions {
        let line = match self {
            RunKind::Episodes => "--faults episodes",
            // Rounds bring their own writes, and need CPU time to follow the elections.
            RunKind::Rounds => "--faults rounds --rate 200",
            RunKind::CrashPoints => "--faults crash-points",
            RunKind::AllDown => "--faults all-down",
            RunKind::Flood => "--faults one-down --rate 0 --reads 10 --time 20s",
            // A reset during a delay falls between a request and its response.
            RunKind::ClientLinks => {
                "--faults client-cut,delay,reset --fault-every 300ms..700ms --fault-for 400ms..1200ms"
            }
        };
        RunOptions::from_line(line).expect("valid options")
    }
}

//! Defines the zoo's subjects, the planted bugs and the bug-free controls, and their run arguments.

use serde::Serialize;
use squall_node::bugs::{BUGS, Bug, BugInfo, BugStore};

use super::rounds::ZooFaultSet;

/// A planted bug or a control that the zoo runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ZooSubject {
    /// A planted bug.
    Bug(Bug),
    /// A control: the store as released.
    Unmodified(BugStore),
    /// A control: the unmodified store with high latency between its racks.
    Distant(BugStore),
    /// A test for false positives: the store is modified, but only to skip a redundant check.
    Harmless,
}

/// Default duration of a zoo run.
const RUN_TIME: &str = "9s";

/// Duration of a run with `--faults combos`, which injects several faults at once. It is long
/// enough to try most of the combinations.
const COMBOS_RUN_TIME: &str = "18s";

/// The `squall run` options that configure the clients rather than the store. If a planted bug
/// lists such an option, it is used only in runs with the faults known to trigger that bug.
pub(super) const CLIENT_OPTIONS: [&str; 5] =
    ["--workload", "--retry", "--deletes", "--clients", "--rate"];

/// Duration of a run with distant racks, where an operation needs several slow round trips.
const DISTANT_RUN_TIME: &str = "12s";

/// Values of `--latency` for the runs that test a bug-free store with distant racks. Each run picks
/// one by its seed.
const RACK_LATENCIES: [&str; 3] = ["racks=100ms", "racks=20ms", "racks=50ms"];

impl ZooSubject {
    /// Returns all controls, and all bugs that the available faults can trigger.
    pub(super) fn all() -> Vec<ZooSubject> {
        let bugs = BUGS
            .iter()
            .filter(|info| info.waits_for.is_none())
            .map(|info| ZooSubject::Bug(info.bug));
        let controls = [
            ZooSubject::Unmodified(BugStore::Raft),
            ZooSubject::Unmodified(BugStore::Quorum),
            ZooSubject::Distant(BugStore::Raft),
            ZooSubject::Distant(BugStore::Quorum),
            ZooSubject::Harmless,
        ];
        bugs.chain(controls).collect()
    }

    /// Returns whether this is a control: a store with no planted bug, for which any violation is a
    /// false positive.
    pub(super) fn is_control(self) -> bool {
        !matches!(self, ZooSubject::Bug(_))
    }

    /// Returns whether the simulator can run this bug or control. It cannot run those that need
    /// latency between racks.
    pub(super) fn can_be_simulated(self) -> bool {
        !matches!(self, ZooSubject::Distant(_))
    }

    /// Returns the short ID of this bug or control, such as `R04` or `C2 raft`.
    pub(super) fn id(self) -> &'static str {
        match self {
            ZooSubject::Bug(bug) => bug.id(),
            ZooSubject::Unmodified(BugStore::Raft) => "C2 raft",
            ZooSubject::Unmodified(BugStore::Quorum) => "C2 quorum",
            ZooSubject::Distant(BugStore::Raft) => "C3 raft",
            ZooSubject::Distant(BugStore::Quorum) => "C3 quorum",
            ZooSubject::Harmless => Bug::C1.id(),
        }
    }

    /// Returns a one-line description of this bug or control.
    pub(super) fn description(self) -> &'static str {
        match self {
            ZooSubject::Bug(bug) => BugInfo::for_bug(bug).what,
            ZooSubject::Unmodified(_) => "the store without a bug",
            ZooSubject::Distant(_) => "the store without a bug, with latency between racks",
            ZooSubject::Harmless => squall_node::bugs::HARMLESS_CONTROL.what,
        }
    }

    fn store_under_test(self) -> BugStore {
        match self {
            ZooSubject::Bug(bug) => bug.store(),
            ZooSubject::Unmodified(store) | ZooSubject::Distant(store) => store,
            ZooSubject::Harmless => BugStore::Raft,
        }
    }

    /// Returns the `squall run` arguments for one run of this bug or control.
    pub(super) fn run_args(self, faults: ZooFaultSet, seed: u64) -> Vec<String> {
        let store = match self.store_under_test() {
            BugStore::Raft => "raft",
            BugStore::Quorum => "quorum",
        };
        let (time, fault_args): (_, &[&str]) = match (faults, self.store_under_test()) {
            _ if matches!(self, ZooSubject::Distant(_)) => (DISTANT_RUN_TIME, &[]),
            (ZooFaultSet::Expected | ZooFaultSet::Storm, _) => (RUN_TIME, &[]),
            (ZooFaultSet::CombosOfFive, BugStore::Raft) => {
                (COMBOS_RUN_TIME, &["--faults", "combos", "--nodes", "5"])
            }
            _ => (COMBOS_RUN_TIME, &["--faults", "combos"]),
        };
        let mut arguments: Vec<String> =
            [store, "--time", time, "--seed", &seed.to_string()].map(str::to_owned).into();
        let bug = match self {
            ZooSubject::Bug(bug) => Some(bug),
            ZooSubject::Unmodified(_) | ZooSubject::Distant(_) => None,
            ZooSubject::Harmless => Some(Bug::C1),
        };
        if let Some(bug) = bug {
            arguments.extend(["--bug".into(), bug.id().into()]);
        }
        if matches!(self, ZooSubject::Distant(_)) {
            let distance = RACK_LATENCIES[(seed % RACK_LATENCIES.len() as u64) as usize];
            arguments.extend(["--topology", "3x1", "--latency", distance].map(str::to_owned));
        }
        if let ZooSubject::Bug(bug) = self {
            let info = BugInfo::for_bug(bug);
            // Always pass the store settings, since some bugs are only reachable with them.
            let is_needed = |(index, arg): &(usize, &&str)| {
                let flag = if arg.starts_with("--") { *index } else { index - 1 };
                faults == ZooFaultSet::Expected || !CLIENT_OPTIONS.contains(&info.settings[flag])
            };
            let settings = info.settings.iter().enumerate().filter(is_needed);
            arguments.extend(settings.map(|(_, arg)| (*arg).to_owned()));
            if faults == ZooFaultSet::Expected {
                arguments.extend(["--faults".into(), info.faults.join(",")]);
                arguments.extend(info.schedule.iter().map(|option| (*option).to_owned()));
            }
        }
        arguments.extend(fault_args.iter().map(|arg| (*arg).to_owned()));
        arguments
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_runs_with_its_settings_and_its_faults() {
        let arguments = ZooSubject::Bug(Bug::R17).run_args(ZooFaultSet::Expected, 7).join(" ");
        assert_eq!(
            arguments,
            "raft --time 9s --seed 7 --bug R17 --read-mode lease --faults leader-hunt --clients 40 --operation-timeout 250ms"
        );
        let storm = ZooSubject::Bug(Bug::R17).run_args(ZooFaultSet::Storm, 7).join(" ");
        assert_eq!(storm, "raft --time 9s --seed 7 --bug R17 --read-mode lease");
        let control =
            ZooSubject::Unmodified(BugStore::Quorum).run_args(ZooFaultSet::Storm, 7).join(" ");
        assert_eq!(control, "quorum --time 9s --seed 7");
        let distant = ZooSubject::Distant(BugStore::Raft).run_args(ZooFaultSet::Storm, 6).join(" ");
        assert_eq!(distant, "raft --time 12s --seed 6 --topology 3x1 --latency racks=100ms");
    }

    #[test]
    fn without_hints_the_faults_and_clients_are_not_tailored_to_the_bug() {
        let arguments = ZooSubject::Bug(Bug::R23).run_args(ZooFaultSet::CombosOfFive, 7).join(" ");
        let expected =
            "raft --time 18s --seed 7 --bug R23 --snapshot-every 10 --faults combos --nodes 5";
        assert_eq!(arguments, expected);
        let storm = ZooSubject::Bug(Bug::R20).run_args(ZooFaultSet::Storm, 7).join(" ");
        assert_eq!(storm, "raft --time 9s --seed 7 --bug R20");
    }

    #[test]
    fn no_bug_hides_among_the_controls() {
        let all = ZooSubject::all();
        assert_eq!(all.iter().filter(|subject| subject.is_control()).count(), 5);
        assert!(!all.contains(&ZooSubject::Bug(Bug::C1)), "C1 is a control");
    }
}

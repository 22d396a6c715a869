//! Defines the zoo's subjects, the planted bugs and the bug-free controls, and their run arguments.

use serde::Serialize;
use squall_node::bugs::{BUGS, Bug, BugInfo, Store};

use super::rounds::Faults;

/// A planted bug or a control that the zoo runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Subject {
    /// A planted bug.
    Bug(Bug),
    /// A control: the store as released.
    Unmodified(Store),
    /// A control: the unmodified store with high latency between its racks.
    Distant(Store),
    /// A control: a harmless change that only omits redundant work.
    Harmless,
}

/// Default duration of a zoo run.
const RUN_TIME: &str = "9s";

/// Duration of a run with the `combos` profile, long enough for most fault combinations.
const COMBOS_RUN_TIME: &str = "18s";

/// Catalogue options that configure the clients rather than the store.
const OF_CLIENTS: [&str; 5] = ["--workload", "--retry", "--deletes", "--clients", "--rate"];

/// Duration of a run with distant racks, where an operation needs several slow round trips.
const DISTANT_RUN_TIME: &str = "12s";

/// Latencies between racks, selected by the run's seed.
const DISTANCES: [&str; 3] = ["racks=100ms", "racks=20ms", "racks=50ms"];

impl Subject {
    /// Returns all controls, and all bugs that the available faults can trigger.
    pub(super) fn all() -> Vec<Subject> {
        let bugs =
            BUGS.iter().filter(|info| info.waits_for.is_none()).map(|info| Subject::Bug(info.bug));
        let controls = [
            Subject::Unmodified(Store::Raft),
            Subject::Unmodified(Store::Quorum),
            Subject::Distant(Store::Raft),
            Subject::Distant(Store::Quorum),
            Subject::Harmless,
        ];
        bugs.chain(controls).collect()
    }

    /// Returns whether the subject has no bug, so that any violation is a false positive.
    pub(super) fn is_control(self) -> bool {
        !matches!(self, Subject::Bug(_))
    }

    /// Returns whether the simulator, which does not model racks, supports the subject.
    pub(super) fn can_be_simulated(self) -> bool {
        !matches!(self, Subject::Distant(_))
    }

    /// Returns the subject's short identifier, such as `R04` or `C2 raft`.
    pub(super) fn id(self) -> &'static str {
        match self {
            Subject::Bug(bug) => bug.id(),
            Subject::Unmodified(Store::Raft) => "C2 raft",
            Subject::Unmodified(Store::Quorum) => "C2 quorum",
            Subject::Distant(Store::Raft) => "C3 raft",
            Subject::Distant(Store::Quorum) => "C3 quorum",
            Subject::Harmless => Bug::C1.id(),
        }
    }

    /// Returns a one-line description of the subject.
    pub(super) fn what(self) -> &'static str {
        match self {
            Subject::Bug(bug) => BugInfo::of(bug).what,
            Subject::Unmodified(_) => "the store without a bug",
            Subject::Distant(_) => "the store without a bug, with latency between racks",
            Subject::Harmless => squall_node::bugs::HARMLESS.what,
        }
    }

    fn store(self) -> Store {
        match self {
            Subject::Bug(bug) => bug.store(),
            Subject::Unmodified(store) | Subject::Distant(store) => store,
            Subject::Harmless => Store::Raft,
        }
    }

    /// Returns the arguments of `squall run` for one run of this subject.
    pub(super) fn arguments(self, faults: Faults, seed: u64) -> Vec<String> {
        let store = match self.store() {
            Store::Raft => "raft",
            Store::Quorum => "quorum",
        };
        let (time, storm): (_, &[&str]) = match (faults, self.store()) {
            _ if matches!(self, Subject::Distant(_)) => (DISTANT_RUN_TIME, &[]),
            (Faults::Expected | Faults::Storm, _) => (RUN_TIME, &[]),
            (Faults::CombosOfFive, Store::Raft) => {
                (COMBOS_RUN_TIME, &["--faults", "combos", "--nodes", "5"])
            }
            _ => (COMBOS_RUN_TIME, &["--faults", "combos"]),
        };
        let mut arguments: Vec<String> =
            [store, "--time", time, "--seed", &seed.to_string()].map(str::to_owned).into();
        let bug = match self {
            Subject::Bug(bug) => Some(bug),
            Subject::Unmodified(_) | Subject::Distant(_) => None,
            Subject::Harmless => Some(Bug::C1),
        };
        if let Some(bug) = bug {
            arguments.extend(["--bug".into(), bug.id().into()]);
        }
        if matches!(self, Subject::Distant(_)) {
            let distance = DISTANCES[(seed % DISTANCES.len() as u64) as usize];
            arguments.extend(["--topology", "3x1", "--latency", distance].map(str::to_owned));
        }
        if let Subject::Bug(bug) = self {
            let info = BugInfo::of(bug);
            // Always pass the store settings, since some bugs are only reachable with them.
            let is_needed = |(place, word): &(usize, &&str)| {
                let flag = if word.starts_with("--") { *place } else { place - 1 };
                faults == Faults::Expected || !OF_CLIENTS.contains(&info.settings[flag])
            };
            let settings = info.settings.iter().enumerate().filter(is_needed);
            arguments.extend(settings.map(|(_, word)| (*word).to_owned()));
            if faults == Faults::Expected {
                arguments.extend(["--faults".into(), info.faults.join(",")]);
                arguments.extend(info.schedule.iter().map(|option| (*option).to_owned()));
            }
        }
        arguments.extend(storm.iter().map(|word| (*word).to_owned()));
        arguments
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_runs_with_its_settings_and_its_faults() {
        let arguments = Subject::Bug(Bug::R17).arguments(Faults::Expected, 7).join(" ");
        assert_eq!(
            arguments,
            "raft --time 9s --seed 7 --bug R17 --read-mode lease --faults leader-hunt --clients 40 --operation-timeout 250ms"
        );
        let storm = Subject::Bug(Bug::R17).arguments(Faults::Storm, 7).join(" ");
        assert_eq!(storm, "raft --time 9s --seed 7 --bug R17 --read-mode lease");
        let control = Subject::Unmodified(Store::Quorum).arguments(Faults::Storm, 7).join(" ");
        assert_eq!(control, "quorum --time 9s --seed 7");
        let distant = Subject::Distant(Store::Raft).arguments(Faults::Storm, 6).join(" ");
        assert_eq!(distant, "raft --time 12s --seed 6 --topology 3x1 --latency racks=100ms");
    }

    #[test]
    fn without_hints_nothing_tells_faults_or_clients_of_the_bug() {
        let arguments = Subject::Bug(Bug::R23).arguments(Faults::CombosOfFive, 7).join(" ");
        let expected =
            "raft --time 18s --seed 7 --bug R23 --snapshot-every 10 --faults combos --nodes 5";
        assert_eq!(arguments, expected);
        let storm = Subject::Bug(Bug::R20).arguments(Faults::Storm, 7).join(" ");
        assert_eq!(storm, "raft --time 9s --seed 7 --bug R20");
    }

    #[test]
    fn no_bug_hides_among_the_controls() {
        let all = Subject::all();
        assert_eq!(all.iter().filter(|subject| subject.is_control()).count(), 5);
        assert!(!all.contains(&Subject::Bug(Bug::C1)), "C1 is a control");
    }
}

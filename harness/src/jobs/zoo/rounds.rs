//! Allocates the zoo's budget by choosing the bug or control to run next.
//!
//! Undetected bugs come before detected ones, and ties go to the subject with the fewest runs, so
//! that hard bugs get most of the time. Every third run is a control, to give the false-positive
//! rate a sample size. Every eighth bug run goes to a bug that is already detected, to give its hit
//! rate a confidence interval. Bugs detected only through the nodes' traces get as many runs as
//! undetected ones, since external stores write no traces. All bugs face the same fault sets in the
//! same order, as an unknown bug would.

use serde::Serialize;

/// One in this many runs is a control.
const RUNS_PER_CONTROL: u32 = 3;

/// One in this many runs of planted bugs is spent on a bug that was already detected. These repeats
/// estimate how reliably it is detected.
const DETECTED_BUG_RERUN_INTERVAL: u32 = 8;

/// The set of faults used in a zoo run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ZooFaultSet {
    /// Only the faults that are known to trigger the planted bug.
    Expected,
    /// The faults that `squall run` injects by default (`--faults storm`).
    Storm,
    /// Several faults at the same time (`--faults combos`).
    Combos,
    /// Several faults at the same time (`--faults combos`) on a five-node cluster, so that two
    /// nodes may be down.
    CombosOfFive,
}

/// The order in which the runs of a planted bug use the fault sets. After the last entry, the order
/// restarts from the second.
const FAULT_SET_ROTATION: [ZooFaultSet; 4] =
    [ZooFaultSet::Storm, ZooFaultSet::Combos, ZooFaultSet::Combos, ZooFaultSet::CombosOfFive];

impl ZooFaultSet {
    /// Returns the fault set for the next run of a planted bug or control. With
    /// `use_known_triggers`, every second run of a bug gets exactly the faults known to trigger it.
    fn for_next_run(progress: BugSearchProgress, use_known_triggers: bool) -> ZooFaultSet {
        let n_started = progress.n_started as usize;
        match (progress.is_control, use_known_triggers) {
            // Controls mostly use the short profile, so that there are many of them.
            (true, _) if n_started % FAULT_SET_ROTATION.len() == 1 => ZooFaultSet::Combos,
            (true, _) => ZooFaultSet::Storm,
            (false, true) if n_started.is_multiple_of(2) => ZooFaultSet::Expected,
            (false, true) => ZooFaultSet::Storm,
            (false, false) => {
                FAULT_SET_ROTATION[n_started
                    .checked_sub(1)
                    .map_or(0, |it| 1 + it % (FAULT_SET_ROTATION.len() - 1))]
            }
        }
    }
}

/// How often one planted bug or bug-free control has been run, and whether a violation was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct BugSearchProgress {
    pub(super) n_started: u32,
    /// Whether any run reported a violation.
    pub(super) found: bool,
    /// Whether any run reported a violation that did not need the nodes' traces.
    pub(super) found_without_traces: bool,
    /// Whether the store runs without a planted bug, as a test for false positives.
    pub(super) is_control: bool,
}

/// Chooses the planted bug or control to run next, and returns its index and fault set. Returns
/// `None` if `subjects` is empty.
pub(super) fn choose_next_run(
    subjects: &[BugSearchProgress],
    use_known_triggers: bool,
) -> Option<(usize, ZooFaultSet)> {
    let total: u32 = subjects.iter().map(|progress| progress.n_started).sum();
    let control_runs: u32 = subjects
        .iter()
        .filter(|progress| progress.is_control)
        .map(|progress| progress.n_started)
        .sum();
    let bug_runs = total - control_runs;
    let fewest = |wanted: &dyn Fn(&BugSearchProgress) -> bool| {
        let fitting = subjects.iter().enumerate().filter(|(_, progress)| wanted(progress));
        fitting.min_by_key(|(index, progress)| (progress.n_started, *index)).map(|(index, _)| index)
    };
    let control = || fewest(&|progress| progress.is_control);
    let hidden = || fewest(&|progress| !progress.is_control && !progress.found);
    let unseen = || fewest(&|progress| !progress.is_control && !progress.found_without_traces);
    let found = || fewest(&|progress| !progress.is_control && progress.found);
    let index = if total % RUNS_PER_CONTROL == RUNS_PER_CONTROL - 1 {
        control().or_else(hidden).or_else(found)
    } else if bug_runs % DETECTED_BUG_RERUN_INTERVAL == DETECTED_BUG_RERUN_INTERVAL - 1 {
        found().or_else(hidden).or_else(control)
    } else if bug_runs.is_multiple_of(DETECTED_BUG_RERUN_INTERVAL) {
        hidden().or_else(unseen).or_else(found).or_else(control)
    } else {
        unseen().or_else(found).or_else(control)
    }?;
    Some((index, ZooFaultSet::for_next_run(subjects[index], use_known_triggers)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Schedules `runs` runs over `controls` controls and some bugs. Bug `i` is detected in its run
    /// number `found_in[i]`.
    fn simulate_schedule(found_in: &[u32], controls: usize, runs: u32) -> Vec<BugSearchProgress> {
        let control = BugSearchProgress { is_control: true, ..BugSearchProgress::default() };
        let mut subjects = vec![BugSearchProgress::default(); found_in.len()];
        subjects.extend(vec![control; controls]);
        for _ in 0..runs {
            let (index, _) = choose_next_run(&subjects, true).expect("there is always a subject");
            subjects[index].n_started += 1;
            subjects[index].found =
                found_in.get(index).is_some_and(|found_in| subjects[index].n_started >= *found_in);
            subjects[index].found_without_traces = subjects[index].found;
        }
        subjects
    }

    #[test]
    fn a_third_of_the_runs_are_controls() {
        let subjects = simulate_schedule(&[1, 2, 1000, 3], 2, 600);
        let control_runs: u32 = subjects[4..].iter().map(|progress| progress.n_started).sum();
        assert_eq!(control_runs, 200);
        assert_eq!(subjects[4].n_started, subjects[5].n_started);
    }

    #[test]
    fn undetected_bugs_get_most_runs_and_detected_ones_some() {
        let subjects = simulate_schedule(&[1, 1, 1, 1000, 1000], 0, 400);
        assert!(subjects[3].n_started >= 140 && subjects[4].n_started >= 140, "{subjects:?}");
        assert!(subjects[..3].iter().all(|progress| progress.n_started >= 10), "{subjects:?}");
    }

    #[test]
    fn bugs_detected_only_by_traces_keep_getting_runs() {
        let found = BugSearchProgress { n_started: 1, found: true, ..BugSearchProgress::default() };
        let mut subjects = [
            found,
            BugSearchProgress { found_without_traces: true, ..found },
            BugSearchProgress::default(),
        ];
        for _ in 0..400 {
            let (index, _) = choose_next_run(&subjects, true).expect("there is always a subject");
            subjects[index].n_started += 1;
        }
        let begun = subjects.map(|progress| progress.n_started);
        assert!(begun[0] > 100 && begun[2] > 100 && begun[1] > 20, "{begun:?}");
    }

    #[test]
    fn every_subject_is_run_before_any_is_run_often() {
        let subjects = simulate_schedule(&[1000; 36], 3, 60);
        assert!(subjects[..36].iter().all(|progress| progress.n_started >= 1), "{subjects:?}");
    }

    #[test]
    fn without_hints_every_bug_meets_the_same_storms() {
        let of = |begun| {
            ZooFaultSet::for_next_run(
                BugSearchProgress { n_started: begun, ..BugSearchProgress::default() },
                false,
            )
        };
        let (three, five) = (ZooFaultSet::Combos, ZooFaultSet::CombosOfFive);
        assert_eq!(
            [0, 1, 2, 3, 4, 5, 6].map(of),
            [ZooFaultSet::Storm, three, three, five, three, three, five]
        );
    }

    #[test]
    fn with_hints_takes_turns_between_expected_faults_and_the_storm() {
        let mut subjects = [BugSearchProgress::default()];
        let mut faults = Vec::new();
        for _ in 0..4 {
            let (_, how) = choose_next_run(&subjects, true).expect("there is a bug");
            faults.push(how);
            subjects[0].n_started += 1;
        }
        assert_eq!(
            faults,
            [ZooFaultSet::Expected, ZooFaultSet::Storm, ZooFaultSet::Expected, ZooFaultSet::Storm]
        );
        assert_eq!(choose_next_run(&[], true), None);
    }
}

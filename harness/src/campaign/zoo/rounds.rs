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

/// One in this many bug runs goes to a bug that is already detected.
const RUNS_PER_FOUND: u32 = 8;

/// The set of faults used in a zoo run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ZooFaultSet {
    /// The minimal faults that the catalogue lists for the bug.
    Expected,
    /// The default `storm` profile.
    Storm,
    /// The `combos` profile of overlapping faults.
    Combos,
    /// The `combos` profile on five nodes, two of which may be down.
    CombosOfFive,
}

/// Fault sets of a bug's successive runs. The rotation then repeats from the second entry.
const ROTATION: [ZooFaultSet; 4] =
    [ZooFaultSet::Storm, ZooFaultSet::Combos, ZooFaultSet::Combos, ZooFaultSet::CombosOfFive];

impl ZooFaultSet {
    /// Returns the fault set for a subject's next run. With `hints`, every other run of a bug gets
    /// exactly the faults that it needs.
    fn for_next_run(progress: SubjectProgress, hints: bool) -> ZooFaultSet {
        let n_started = progress.n_started as usize;
        match (progress.control, hints) {
            // Controls mostly use the short profile, so that there are many of them.
            (true, _) if n_started % ROTATION.len() == 1 => ZooFaultSet::Combos,
            (true, _) => ZooFaultSet::Storm,
            (false, true) if n_started.is_multiple_of(2) => ZooFaultSet::Expected,
            (false, true) => ZooFaultSet::Storm,
            (false, false) => {
                ROTATION[n_started.checked_sub(1).map_or(0, |it| 1 + it % (ROTATION.len() - 1))]
            }
        }
    }
}

/// The progress of one zoo subject, a bug or a control.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct SubjectProgress {
    pub(super) n_started: u32,
    /// Whether any run reported a violation.
    pub(super) found: bool,
    /// Whether any run reported a violation that did not need the nodes' traces.
    pub(super) found_without_traces: bool,
    /// Whether the subject is a control, which has no bug to find.
    pub(super) control: bool,
}

/// Returns the index and fault set of the subject to run next, or `None` if there are no subjects.
pub(super) fn choose_next_run(
    subjects: &[SubjectProgress],
    hints: bool,
) -> Option<(usize, ZooFaultSet)> {
    let total: u32 = subjects.iter().map(|progress| progress.n_started).sum();
    let control_runs: u32 = subjects
        .iter()
        .filter(|progress| progress.control)
        .map(|progress| progress.n_started)
        .sum();
    let bug_runs = total - control_runs;
    let fewest = |wanted: &dyn Fn(&SubjectProgress) -> bool| {
        let fitting = subjects.iter().enumerate().filter(|(_, progress)| wanted(progress));
        fitting.min_by_key(|(index, progress)| (progress.n_started, *index)).map(|(index, _)| index)
    };
    let control = || fewest(&|progress| progress.control);
    let hidden = || fewest(&|progress| !progress.control && !progress.found);
    let unseen = || fewest(&|progress| !progress.control && !progress.found_without_traces);
    let found = || fewest(&|progress| !progress.control && progress.found);
    let index = if total % RUNS_PER_CONTROL == RUNS_PER_CONTROL - 1 {
        control().or_else(hidden).or_else(found)
    } else if bug_runs % RUNS_PER_FOUND == RUNS_PER_FOUND - 1 {
        found().or_else(hidden).or_else(control)
    } else if bug_runs.is_multiple_of(RUNS_PER_FOUND) {
        hidden().or_else(unseen).or_else(found).or_else(control)
    } else {
        unseen().or_else(found).or_else(control)
    }?;
    Some((index, ZooFaultSet::for_next_run(subjects[index], hints)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Schedules `runs` runs over `controls` controls and some bugs. Bug `i` is detected in its run
    /// number `found_in[i]`.
    fn simulate_schedule(found_in: &[u32], controls: usize, runs: u32) -> Vec<SubjectProgress> {
        let control = SubjectProgress { control: true, ..SubjectProgress::default() };
        let mut subjects = vec![SubjectProgress::default(); found_in.len()];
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
        let found = SubjectProgress { n_started: 1, found: true, ..SubjectProgress::default() };
        let mut subjects = [
            found,
            SubjectProgress { found_without_traces: true, ..found },
            SubjectProgress::default(),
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
                SubjectProgress { n_started: begun, ..SubjectProgress::default() },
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
        let mut subjects = [SubjectProgress::default()];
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

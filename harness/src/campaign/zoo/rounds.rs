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
pub(super) enum Faults {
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
const TOUR: [Faults; 4] = [Faults::Storm, Faults::Combos, Faults::Combos, Faults::CombosOfFive];

impl Faults {
    /// Returns the fault set for a subject's next run. With `hints`, every other run of a bug gets
    /// exactly the faults that it needs.
    fn of(standing: Standing, hints: bool) -> Faults {
        let begun = standing.begun as usize;
        match (standing.control, hints) {
            // Controls mostly use the short profile, so that there are many of them.
            (true, _) if begun % TOUR.len() == 1 => Faults::Combos,
            (true, _) => Faults::Storm,
            (false, true) if begun.is_multiple_of(2) => Faults::Expected,
            (false, true) => Faults::Storm,
            (false, false) => TOUR[begun.checked_sub(1).map_or(0, |it| 1 + it % (TOUR.len() - 1))],
        }
    }
}

/// The progress of one zoo subject, a bug or a control.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Standing {
    pub(super) begun: u32,
    /// Whether any run reported a violation.
    pub(super) found: bool,
    /// Whether any run reported a violation that did not need the nodes' traces.
    pub(super) shown: bool,
    /// Whether the subject is a control, which has no bug to find.
    pub(super) control: bool,
}

/// Returns the index and fault set of the subject to run next, or `None` if there are no subjects.
pub(super) fn next(standings: &[Standing], hints: bool) -> Option<(usize, Faults)> {
    let total: u32 = standings.iter().map(|standing| standing.begun).sum();
    let of_controls: u32 =
        standings.iter().filter(|standing| standing.control).map(|standing| standing.begun).sum();
    let of_bugs = total - of_controls;
    let fewest = |wanted: &dyn Fn(&Standing) -> bool| {
        let fitting = standings.iter().enumerate().filter(|(_, standing)| wanted(standing));
        fitting.min_by_key(|(number, standing)| (standing.begun, *number)).map(|(number, _)| number)
    };
    let control = || fewest(&|standing| standing.control);
    let hidden = || fewest(&|standing| !standing.control && !standing.found);
    let unseen = || fewest(&|standing| !standing.control && !standing.shown);
    let found = || fewest(&|standing| !standing.control && standing.found);
    let number = if total % RUNS_PER_CONTROL == RUNS_PER_CONTROL - 1 {
        control().or_else(hidden).or_else(found)
    } else if of_bugs % RUNS_PER_FOUND == RUNS_PER_FOUND - 1 {
        found().or_else(hidden).or_else(control)
    } else if of_bugs.is_multiple_of(RUNS_PER_FOUND) {
        hidden().or_else(unseen).or_else(found).or_else(control)
    } else {
        unseen().or_else(found).or_else(control)
    }?;
    Some((number, Faults::of(standings[number], hints)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Schedules `runs` runs over `controls` controls and some bugs. Bug `i` is detected in its run
    /// number `found_in[i]`.
    fn play(found_in: &[u32], controls: usize, runs: u32) -> Vec<Standing> {
        let control = Standing { control: true, ..Standing::default() };
        let mut standings = vec![Standing::default(); found_in.len()];
        standings.extend(vec![control; controls]);
        for _ in 0..runs {
            let (number, _) = next(&standings, true).expect("there is always a subject");
            standings[number].begun += 1;
            standings[number].found =
                found_in.get(number).is_some_and(|found_in| standings[number].begun >= *found_in);
            standings[number].shown = standings[number].found;
        }
        standings
    }

    #[test]
    fn a_third_of_the_runs_are_controls() {
        let standings = play(&[1, 2, 1000, 3], 2, 600);
        let of_controls: u32 = standings[4..].iter().map(|standing| standing.begun).sum();
        assert_eq!(of_controls, 200);
        assert_eq!(standings[4].begun, standings[5].begun);
    }

    #[test]
    fn what_is_hidden_gets_the_time_and_what_is_found_some_of_it() {
        let standings = play(&[1, 1, 1, 1000, 1000], 0, 400);
        assert!(standings[3].begun >= 140 && standings[4].begun >= 140, "{standings:?}");
        assert!(standings[..3].iter().all(|standing| standing.begun >= 10), "{standings:?}");
    }

    #[test]
    fn what_only_traces_have_shown_has_time_of_its_own() {
        let found = Standing { begun: 1, found: true, ..Standing::default() };
        let mut standings = [found, Standing { shown: true, ..found }, Standing::default()];
        for _ in 0..400 {
            let (number, _) = next(&standings, true).expect("there is always a subject");
            standings[number].begun += 1;
        }
        let begun = standings.map(|standing| standing.begun);
        assert!(begun[0] > 100 && begun[2] > 100 && begun[1] > 20, "{begun:?}");
    }

    #[test]
    fn every_subject_is_run_before_any_is_run_often() {
        let standings = play(&[1000; 36], 3, 60);
        assert!(standings[..36].iter().all(|standing| standing.begun >= 1), "{standings:?}");
    }

    #[test]
    fn without_hints_every_bug_meets_the_same_storms() {
        let of = |begun| Faults::of(Standing { begun, ..Standing::default() }, false);
        let (three, five) = (Faults::Combos, Faults::CombosOfFive);
        assert_eq!(
            [0, 1, 2, 3, 4, 5, 6].map(of),
            [Faults::Storm, three, three, five, three, three, five]
        );
    }

    #[test]
    fn with_hints_takes_turns_between_expected_faults_and_the_storm() {
        let mut standings = [Standing::default()];
        let mut faults = Vec::new();
        for _ in 0..4 {
            let (_, how) = next(&standings, true).expect("there is a bug");
            faults.push(how);
            standings[0].begun += 1;
        }
        assert_eq!(faults, [Faults::Expected, Faults::Storm, Faults::Expected, Faults::Storm]);
        assert_eq!(next(&[], true), None);
    }
}

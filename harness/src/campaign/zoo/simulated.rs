//! Runs zoo subjects in the simulator. Only real processes prove that the harness finds a bug, but
//! simulation is cheap: it quickly shows whether the checkers can detect the bug at all, and allows
//! far more control runs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde::Serialize;
use squall_checker::sorting;
use squall_checker::verdict::Verdict;

use super::rounds::ZooFaultSet;
use super::subject::ZooSubject;
use crate::options::plan::plan_from_args;
use crate::sim::{Options, simulate};

/// The results of the simulated runs of one zoo subject.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct SimulatedTally {
    /// Number of runs, half with the bug's minimal faults and half with the default profile.
    pub runs: u32,
    /// Number of runs that reported a violation.
    pub hits: u32,
    /// Hits by violated rule. One run may count for several rules.
    pub by_rule: BTreeMap<String, u32>,
    /// Number of inconclusive runs, by verdict.
    pub undecided: BTreeMap<String, u32>,
}

/// Simulates `runs` runs of every bug and control that the simulator supports, with consecutive
/// seeds starting at `seed`. Returns each subject's ID and results.
///
/// # Errors
/// Fails if this build has no planted bugs.
pub fn tally_all(seed: u64, runs: u32) -> Result<Vec<(&'static str, SimulatedTally)>> {
    let all = ZooSubject::all().into_iter().filter(|subject| subject.can_be_simulated());
    all.map(|subject| Ok((subject.id(), simulate_subject(subject, seed, runs)?))).collect()
}

/// Simulates the plans that `squall run` would execute for `subject`, and counts the verdicts.
pub(super) fn simulate_subject(
    subject: ZooSubject,
    seed: u64,
    runs: u32,
) -> Result<SimulatedTally> {
    let mut tally = SimulatedTally::default();
    for number in 0..runs {
        let faults = if number % 2 == 0 { ZooFaultSet::Expected } else { ZooFaultSet::Storm };
        let plan = plan_from_args(&subject.run_args(faults, seed + u64::from(number)))?;
        let report = simulate(&plan, &Options::default()).map_err(anyhow::Error::msg)?;
        let result = report.judgement.context("cannot check a simulated run")?;
        tally.runs += 1;
        match result.verdict {
            Verdict::Valid => {}
            Verdict::Invalid => {
                tally.hits += 1;
                let violations =
                    result.findings.iter().filter(|finding| finding.verdict == Verdict::Invalid);
                let rules: BTreeSet<&String> =
                    sorting::collect_set(violations.map(|finding| &finding.rule));
                for rule in rules {
                    *tally.by_rule.entry(rule.clone()).or_default() += 1;
                }
            }
            other => *tally.undecided.entry(other.to_string()).or_default() += 1,
        }
    }
    Ok(tally)
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::SimulatedTally as Tally;

#[cfg(test)]
mod tests {
    use squall_node::bugs::{Bug, BugStore};

    use super::*;

    #[test]
    #[ignore = "a long sweep"]
    fn the_simulator_finds_bugs_that_show_at_once() {
        for bug in [Bug::R09, Bug::R22, Bug::R36] {
            let tally = simulate_subject(ZooSubject::Bug(bug), 1, 4).unwrap();
            assert!(tally.hits > 0, "{}: {tally:?}", bug.id());
        }
    }

    #[test]
    #[ignore = "a long sweep"]
    fn the_simulator_reports_no_control() {
        for subject in [
            ZooSubject::Unmodified(BugStore::Raft),
            ZooSubject::Unmodified(BugStore::Quorum),
            ZooSubject::Harmless,
        ] {
            let mut tally = simulate_subject(subject, 1, 7).unwrap();
            // A short run has one fault of each kind. In about 1 run of 20, the store ignores a
            // fault's request.
            let n_vacuous = tally.undecided.remove("vacuous").unwrap_or(0);
            assert!(n_vacuous <= 1, "{}: {n_vacuous} runs proved nothing", subject.id());
            assert_eq!((tally.hits, tally.undecided.len()), (0, 0), "{}: {tally:?}", subject.id());
        }
    }
}

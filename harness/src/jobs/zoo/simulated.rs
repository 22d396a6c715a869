//! Runs zoo subjects in the simulator. Only real processes prove that the harness finds a bug, but
//! simulation is cheap: it quickly shows whether the checkers can detect the bug at all, and allows
//! far more control runs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde::Serialize;
use squall_checker::check::Rule;
use squall_checker::sorting;
use squall_checker::verdict::Verdict;

use super::rounds::ZooFaultSet;
use super::subject::ZooSubject;
use crate::plan::options::plan::simulated_plan_from_args;
use crate::run::sim::{Options, simulate_plan};

/// The results of testing one planted bug or bug-free control in the simulator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct SimulatedRunCounts {
    /// Number of runs. Half of them inject only the faults known to trigger the bug, and half
    /// inject the default faults.
    pub runs: u32,
    /// Number of runs that reported a violation.
    pub hits: u32,
    /// For each rule, the number of runs that violated it. One run may count for several rules.
    pub by_rule: BTreeMap<String, u32>,
    /// Number of inconclusive runs, by verdict.
    pub undecided: BTreeMap<String, u32>,
}

/// Simulates the plans that `squall run` would execute for `subject`, and counts the verdicts.
pub(super) fn run_simulations(
    subject: ZooSubject,
    seed: u64,
    n_runs: u32,
) -> Result<SimulatedRunCounts> {
    let mut tally = SimulatedRunCounts::default();
    for number in 0..n_runs {
        let faults = if number % 2 == 0 { ZooFaultSet::Expected } else { ZooFaultSet::Storm };
        let plan = simulated_plan_from_args(&subject.run_args(faults, seed + u64::from(number)))?;
        let report = simulate_plan(&plan, &Options::default()).map_err(anyhow::Error::msg)?;
        let result = report.judgement.context("cannot check a simulated run")?;
        tally.runs += 1;
        match result.verdict {
            Verdict::Valid => {}
            Verdict::Invalid => {
                tally.hits += 1;
                let violations =
                    result.findings.iter().filter(|finding| finding.verdict == Verdict::Invalid);
                let rules: BTreeSet<&Rule> =
                    sorting::collect_set(violations.map(|finding| &finding.rule));
                for rule in rules {
                    *tally.by_rule.entry(rule.to_string()).or_default() += 1;
                }
            }
            other => *tally.undecided.entry(other.to_string()).or_default() += 1,
        }
    }
    Ok(tally)
}

#[cfg(test)]
mod tests {
    use squall_node::bugs::{Bug, BugStore};

    use super::*;

    #[test]
    #[ignore = "a long sweep"]
    fn the_simulator_finds_bugs_that_show_at_once() {
        for bug in [Bug::R09, Bug::R22, Bug::R36] {
            let tally = run_simulations(ZooSubject::Bug(bug), 1, 4).unwrap();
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
            let mut tally = run_simulations(subject, 1, 7).unwrap();
            // A short run has one fault of each kind. In about 1 run of 20, the store ignores a
            // fault's request.
            let n_vacuous = tally.undecided.remove("vacuous").unwrap_or(0);
            assert!(n_vacuous <= 1, "{}: {n_vacuous} runs proved nothing", subject.id());
            assert_eq!((tally.hits, tally.undecided.len()), (0, 0), "{}: {tally:?}", subject.id());
        }
    }
}

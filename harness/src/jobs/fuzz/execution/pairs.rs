//! Covers the pairs of fault kinds: assigns pairs to a campaign's runs, and reports which pairs have
//! overlapped.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_nemeses::{FAULTS, FaultInfo, FaultMechanism};

use super::generate::has_simulated_disks;
use crate::jobs::fuzz::RunRecord;
use crate::plan::options::run_options::RunOptions;
use crate::plan::schedule::episode::mix::{pairable_kinds, runs_alone};
use crate::plan::{RunPlan, omission_reason};
use crate::results::coverage::fault_pair_name;
use crate::support::seed::{generator, shuffle};

/// Number of pairs that each run starts with. Even a slow store has time for them.
const PAIRS_PER_RUN: u64 = 2;

/// Maximum number of untried pairs that the summary names.
const LISTED_PAIRS_MAX: usize = 12;

/// Returns the fault kinds that a campaign pairs up for the system of `run`.
pub(in crate::jobs::fuzz) fn kinds_to_pair(run: &RunOptions) -> BTreeSet<String> {
    run.to_plan()
        .map(|plan| possible_kinds(&plan, pairable_kinds(&plan.system)))
        .unwrap_or_default()
}

/// Returns one of the other fault kinds, paired with an outage, for a system's run number `turn` with
/// pairs. Two kills at once count among them.
pub(super) fn rare_pair_for_turn(run: &RunOptions, seed: u64, turn: u64) -> Option<String> {
    let plan = run.to_plan().ok()?;
    let paired = possible_kinds(&plan, pairable_kinds(&plan.system));
    let outage = ["partition", "pause", "kill"].into_iter().find(|it| paired.contains(*it))?;
    let others = FAULTS.iter().filter(|it| !paired.contains(it.name) && !runs_alone(it));
    let kinds = possible_kinds(&plan, others.collect());
    let mut pairs = Vec::from_iter(kinds.iter().map(|kind| fault_pair_name(kind, outage)));
    if paired.contains("kill") && plan.system.nodes() > 2 {
        pairs.push(fault_pair_name("kill", "kill"));
    }
    shuffle(&mut pairs, &mut generator(seed, "fuzz.rare-pairs"));
    let index = turn.checked_rem(pairs.len() as u64)?;
    Some(pairs.swap_remove(index as usize))
}

/// Returns the names of those `kinds` that the store tolerates, and whose disks this machine has.
fn possible_kinds(plan: &RunPlan, kinds: Vec<&FaultInfo>) -> BTreeSet<String> {
    let deployment =
        squall_nemeses::DeploymentFeatures { spares: true, ..plan.deployment_features() };
    let is_possible = |info: &&FaultInfo| {
        omission_reason(info, &plan.system, deployment).is_none()
            && (info.mechanism != FaultMechanism::Disks || has_simulated_disks())
    };
    let kinds = kinds.into_iter().filter(is_possible);
    kinds.map(|info| info.name.to_owned()).collect()
}

fn all_pairs(kinds: &BTreeSet<String>) -> Vec<String> {
    let with_later = |(index, one): (usize, &String)| -> Vec<String> {
        kinds.iter().skip(index + 1).map(|other| fault_pair_name(one, other)).collect()
    };
    kinds.iter().enumerate().flat_map(with_later).collect()
}

/// Returns the pairs of a system's run number `turn`, counting only the runs that have pairs. No
/// pair is repeated before all have had their turn.
pub(in crate::jobs::fuzz) fn pairs_for_turn(
    kinds: &BTreeSet<String>,
    seed: u64,
    turn: u64,
) -> Vec<String> {
    let mut pairs = all_pairs(kinds);
    shuffle(&mut pairs, &mut generator(seed, "fuzz.pairs"));
    let first = (turn * PAIRS_PER_RUN).checked_rem(pairs.len() as u64).unwrap_or(0);
    let n_pairs = pairs.len().min(PAIRS_PER_RUN as usize);
    pairs.into_iter().cycle().skip(first as usize).take(n_pairs).collect()
}

/// The pairs of fault kinds that a system's runs have tried.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct FaultPairCoverage {
    /// The fault kinds that the campaign pairs up.
    pub(crate) kinds: BTreeSet<String>,
    /// For each pair, such as `clock+kill`, the number of runs in which both faults took effect and
    /// were active at the same time.
    pub(crate) tried: BTreeMap<String, u32>,
}

impl FaultPairCoverage {
    pub(in crate::jobs::fuzz) fn add_run(&mut self, record: &RunRecord) {
        self.kinds.extend(record.paired_kinds.iter().cloned());
        // An inconclusive run has not tested the store.
        for pair in record.coverage.pairs.iter().filter(|_| !record.is_inconclusive()) {
            *self.tried.entry(pair.clone()).or_default() += 1;
        }
    }

    /// Returns a line such as `fault pairs tried: 2 of 3; not tried: clock+kill`, or `None` if no
    /// kinds were paired up.
    pub(in crate::jobs::fuzz) fn describe(&self) -> Option<String> {
        let mut untried = all_pairs(&self.kinds);
        let n_pairs = untried.len();
        untried.retain(|pair| !self.tried.contains_key(pair));
        let rest = match untried.len() {
            0 => String::new(),
            1..=LISTED_PAIRS_MAX => format!("; not tried: {}", untried.join(", ")),
            n_untried => format!(
                "; not tried: {} and {} more",
                untried[..LISTED_PAIRS_MAX].join(", "),
                n_untried - LISTED_PAIRS_MAX
            ),
        };
        let n_tried = n_pairs - untried.len();
        (n_pairs > 0).then(|| format!("fault pairs tried: {n_tried} of {n_pairs}{rest}"))
    }
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::jobs::fuzz::store::tests::sample_record;

    fn kinds(names: &str) -> BTreeSet<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn no_pair_is_repeated_before_all_have_had_their_turn() {
        let kinds = kinds("a b c d e");
        let pairs: BTreeSet<_> = (0..5).flat_map(|turn| pairs_for_turn(&kinds, 7, turn)).collect();
        assert_eq!(pairs.len(), 10);
        assert_eq!(pairs_for_turn(&self::kinds("a b"), 7, 3), ["a+b"]);
        assert!(pairs_for_turn(&self::kinds("a"), 7, 3).is_empty());
    }

    #[test]
    fn only_conclusive_runs_count_as_having_tried_a_pair() {
        let mut coverage = FaultPairCoverage::default();
        assert_eq!(coverage.describe(), None);
        for (verdict, pairs) in [(Verdict::Valid, "a+b a+z"), (Verdict::Vacuous, "a+c")] {
            let mut record = sample_record(0, verdict);
            (record.paired_kinds, record.coverage.pairs) = (kinds("a b c"), kinds(pairs));
            coverage.add_run(&record);
        }
        assert_eq!(coverage.describe().unwrap(), "fault pairs tried: 1 of 3; not tried: a+c, b+c");
    }
}

//! Recommends a combination of a cluster file's settings. It must declare the wanted guarantee,
//! never violate its own, and be valid in a run with a failover.

use std::collections::{BTreeMap, BTreeSet};

use super::cell::by_configuration;
use super::combinations::format_guarantees;
use super::recommendation::read_plus_write_latency;
use super::{ComparisonCell, MetricRange, Recommendation};
use crate::jobs::measure::RunMeasurements;
use crate::stores::cluster_file::setting_guarantee::guarantee_implies;
use crate::stores::cluster_file::{NO_GUARANTEE, is_valid_guarantee};
use crate::support::console::formatting::plural;

/// The guarantee that a recommended combination must declare, by workload.
pub(crate) struct WantedGuarantees(BTreeMap<String, String>);

/// The cells of each of several combinations.
type Combinations<'a> = Vec<&'a [ComparisonCell]>;

impl WantedGuarantees {
    /// Wants `word` for each workload of `cells` to which it applies. The default is the strongest
    /// guarantee that any combination declares.
    ///
    /// # Errors
    /// If `word` applies to none of the workloads.
    pub(crate) fn new(cells: &[ComparisonCell], word: Option<&str>) -> Result<Self, String> {
        let mut wanted: BTreeMap<String, String> = BTreeMap::new();
        let declared = cells.iter().flat_map(|cell| &cell.combination).flat_map(|it| &it.promises);
        for (workload, declared) in declared {
            if wanted.get(workload).is_none_or(|it| guarantee_implies(declared, it)) {
                wanted.insert(workload.clone(), declared.clone());
            }
        }
        let strongest = format_guarantees(&wanted);
        if let Some(word) = word {
            wanted.retain(|workload, declared| {
                declared == word || is_valid_guarantee(workload, word)
            });
            wanted.values_mut().for_each(|it| word.clone_into(it));
        }
        wanted.retain(|_, word| word != NO_GUARANTEE);
        match word {
            Some(word) if wanted.is_empty() => Err(format!(
                "--promises {word}: no workload of this comparison can have this guarantee; the \
                 strongest that the settings declare is `{strongest}`"
            )),
            _ => Ok(WantedGuarantees(wanted)),
        }
    }

    /// Lists the distinct guarantees, each in backticks.
    fn describe(&self) -> String {
        let words: BTreeSet<String> = self.0.values().map(|word| format!("`{word}`")).collect();
        Vec::from_iter(words).join(" and ")
    }

    pub(super) fn are_declared_by(&self, cell: &ComparisonCell) -> bool {
        self.0.iter().all(|(workload, wanted)| {
            let declared = cell.combination.as_ref().and_then(|it| it.promises.get(workload));
            declared.is_some_and(|declared| guarantee_implies(declared, wanted))
        })
    }

    /// Picks the fastest combination that qualifies. Among equally fast ones, the first wins, as a
    /// file lists its preferred values first.
    pub(crate) fn recommend(&self, cells: &[ComparisonCell]) -> Recommendation {
        let (candidates, untested) = match self.qualifying(cells) {
            Ok(split) => split,
            Err(why) => {
                return Recommendation::none(format!("no combination can be recommended: {why}"));
            }
        };
        let latencies: Vec<MetricRange> = candidates.iter().filter_map(|it| latency(it)).collect();
        let mut tied = candidates.clone();
        tied.retain(|it| {
            latency(it)
                .is_none_or(|own| !latencies.iter().any(|it| it.is_significantly_below(&own)))
        });
        let (best, others) = tied.split_first().expect("nothing is faster than the fastest");
        let runs = count_runs(best, |_, run| run.violated == Some(false));
        let mut reason = format!(
            "it declares {} and was valid in {}, {} of them with {}",
            self.describe(),
            plural(runs.into(), "run"),
            count_runs(best, survived_failover),
            match fails_over(&best[0]) {
                true => "a failover",
                false => "a node down or a link cut (the cluster file names no leader)",
            },
        );
        let others: Vec<&str> = others.iter().map(|cells| cells[0].setting.as_str()).collect();
        let untested: Vec<&str> = untested.iter().map(|cells| cells[0].setting.as_str()).collect();
        reason += &match (candidates.len(), others.join("; ")) {
            (1, _) if !untested.is_empty() => String::new(),
            (1, _) => ". No other combination qualifies".to_owned(),
            (_, others) if others.is_empty() => ". It is the fastest that qualifies".to_owned(),
            (_, others) => {
                format!(". These also qualify, with no proven difference in speed: {others}")
            }
        };
        let n_inconclusive = count_runs(best, |_, run| run.violated.is_none());
        if n_inconclusive > 0 {
            reason +=
                &format!(". It also had {}", plural(n_inconclusive.into(), "inconclusive run"));
        }
        let note = format!(
            "these may also qualify, but had no valid run with a failover: {}",
            untested.join("; ")
        );
        let notes = (!untested.is_empty()).then_some(note).into_iter().collect();
        Recommendation { setting: Some(best[0].setting.clone()), reason, runs, notes }
    }

    /// Returns the combinations that may be recommended and those that lack only a failover, or why
    /// none may be recommended.
    fn qualifying<'a>(
        &self,
        cells: &'a [ComparisonCell],
    ) -> Result<(Combinations<'a>, Combinations<'a>), String> {
        if self.0.is_empty() {
            return Err("none declares a guarantee (`promises`)".into());
        }
        let wanted = self.describe();
        let mut left: Vec<_> = by_configuration(cells).collect();
        left.retain(|cells| cells.iter().all(|cell| self.are_declared_by(cell)));
        if left.is_empty() {
            return Err(format!("none declares {wanted}; choose another `--promises`"));
        }
        left.retain(|cells| count_runs(cells, |_, run| run.violated == Some(true)) == 0);
        if left.is_empty() {
            return Err(format!("each one that declares {wanted} had a violation"));
        }
        if cells.iter().flat_map(|cell| &cell.combination).all(|it| it.has_no_faults) {
            return Err("without faults, the runs tested concurrency alone; the table shows what \
                 each combination allows"
                .into());
        }
        let (left, untested): (Vec<_>, Vec<_>) =
            left.into_iter().partition(|cells| count_runs(cells, survived_failover) > 0);
        if left.is_empty() {
            let mut rows = untested
                .iter()
                .copied()
                .flatten()
                .filter(|it| it.power.is_none() && it.faults != "none");
            let advice = match rows.clone().next() {
                None => "Add faults with `--faults`",
                Some(_) if rows.clone().all(|it| it.n_conclusive_runs() == 0) => {
                    "Their runs with faults were inconclusive"
                }
                Some(_) if rows.any(fails_over) => {
                    "Check `leader` and `takes_over` in the cluster file, and use the default `--time` and `--profiles`"
                }
                Some(_) => "Use faults that kill, pause or cut off a node",
            };
            return Err(format!(
                "those that declare {wanted} and had no violation had no valid run with a \
                 failover. {advice}"
            ));
        }
        Ok((left, untested))
    }
}

fn fails_over(cell: &ComparisonCell) -> bool {
    cell.combination.as_ref().is_none_or(|combination| combination.fails_over)
}

/// Returns whether the leader changed in `run`, or else, in a store without leaders, whether a
/// fault took a node away.
pub(super) fn had_failover(cell: &ComparisonCell, run: &RunMeasurements) -> bool {
    if fails_over(cell) { run.leader_changes > Some(0) } else { run.details.lost_a_node }
}

fn survived_failover(cell: &ComparisonCell, run: &RunMeasurements) -> bool {
    // If all nodes lose power, none takes over from another.
    run.violated == Some(false) && cell.power.is_none() && had_failover(cell, run)
}

fn count_runs(
    cells: &[ComparisonCell],
    counts: fn(&ComparisonCell, &RunMeasurements) -> bool,
) -> u32 {
    cells.iter().flat_map(|cell| cell.runs.iter().map(|run| u32::from(counts(cell, run)))).sum()
}

fn latency(cells: &[ComparisonCell]) -> Option<MetricRange> {
    read_plus_write_latency(cells.iter())
}

#[cfg(test)]
mod tests {
    use super::super::combinations::SettingCombination;
    use super::super::samples::{sample_cell, sample_run};
    use super::*;

    fn cell(promises: &str, violated: Option<bool>, changes: u64, p50_ms: f64) -> ComparisonCell {
        let run = RunMeasurements { leader_changes: Some(changes), ..sample_run(violated, p50_ms) };
        let combination = Some(SettingCombination {
            settings: BTreeMap::new(),
            promises: [("set".into(), promises.into())].into(),
            fails_over: true,
            has_no_faults: false,
        });
        ComparisonCell { combination, ..sample_cell(promises, true, vec![run; 4]) }
    }

    fn choice(cells: &[ComparisonCell], word: Option<&str>) -> Option<String> {
        WantedGuarantees::new(cells, word).unwrap().recommend(cells).setting
    }

    #[test]
    fn the_fastest_combination_that_declares_the_guarantee_wins() {
        let speeds = [("linearizable", 3.0), ("durable", 2.0), ("nothing", 1.0)];
        let cells = speeds.map(|(promises, p50_ms)| cell(promises, Some(false), 1, p50_ms));
        assert_eq!(choice(&cells, None).as_deref(), Some("linearizable"));
        assert_eq!(choice(&cells, Some("durable")).as_deref(), Some("durable"));
        assert_eq!(choice(&cells[1..], Some("linearizable")), None);
        assert_eq!(choice(&cells[2..], None), None);
        assert!(WantedGuarantees::new(&cells, Some("si")).is_err());
    }

    #[test]
    fn a_recommendation_needs_a_valid_run_with_a_failover_and_no_violation() {
        let durable = |violated, changes| cell("durable", violated, changes, 1.0);
        assert_eq!(choice(&[durable(Some(false), 0), durable(None, 1)], None), None);
        assert_eq!(choice(&[durable(Some(false), 1), durable(Some(true), 0)], None), None);
    }
}

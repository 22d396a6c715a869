//! Draws the conclusion of a comparison from its account, and ranks the configurations by what
//! power failures did to them.

use super::cell::{ComparisonCell, by_configuration};
use super::declared::WantedGuarantees;
use super::recommendation::{Recommendation, RequiredGuarantee};
use super::results::{ComparisonResults, account_of};
use crate::results::fault_family::POWER_FAILURES;
use crate::support::console::formatting::plural;

/// The guarantee that a recommended configuration must have.
pub(crate) enum ComparisonGoal {
    /// The configurations are the settings of cluster files, which declare their guarantees.
    Declared(WantedGuarantees),
    /// Theory predicts the guarantee of each configuration.
    Predicted(RequiredGuarantee),
}

/// What the power failures did to one configuration, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PowerOutcome {
    Survived,
    Untested,
    /// The checker rejected a run, but the final reads prove no loss, and runs without faults passed.
    Anomaly,
    LostWrites,
}

impl PowerOutcome {
    /// Returns the outcome of the power row among `cells`.
    pub(super) fn from_cells(cells: &[ComparisonCell]) -> PowerOutcome {
        let is_rejected = |cell: &ComparisonCell| {
            cell.runs.iter().any(|run| run.unclaimed_violation || run.violated == Some(true))
        };
        let is_rejected_anyway =
            cells.iter().any(|cell| cell.faults == "none" && is_rejected(cell));
        match cells.iter().find(|cell| cell.power.is_some()) {
            Some(cell) if cell.lost_writes() > 0 => PowerOutcome::LostWrites,
            Some(cell) if is_rejected(cell) && !is_rejected_anyway => PowerOutcome::Anomaly,
            Some(cell) if cell.n_conclusive_runs() > 0 => PowerOutcome::Survived,
            _ => PowerOutcome::Untested,
        }
    }
}

impl ComparisonGoal {
    /// Returns whether the latency of `cell` can decide between configurations.
    pub(super) fn compares_speed_of(
        &self,
        cell: &ComparisonCell,
        cells: &[ComparisonCell],
    ) -> bool {
        let ComparisonGoal::Declared(wanted) = self else { return true };
        let mut others = cells.iter().filter(|other| other.setting != cell.setting);
        wanted.are_declared_by(cell) && others.any(|other| wanted.are_declared_by(other))
    }

    /// Recommends a configuration if the comparison has finished, and says what it did not test.
    pub(crate) fn conclude(&self, results: &ComparisonResults) -> Recommendation {
        let account = results.account();
        let mut choice = match account.describe_interruption() {
            Some(interruption) => {
                Recommendation::none(format!("{interruption}, so nothing is recommended"))
            }
            None if account.guess.is_some() => {
                Recommendation::none("nothing is recommended while a violation is suspected".into())
            }
            None if account.conclusive == 0 => Recommendation::none(format!(
                "nothing was measured: no conclusive run in {}",
                plural(account.ran, "run")
            )),
            None => self.recommend_safest(&results.cells),
        };
        let undecided = results.cells.iter().filter(|it| it.n_conclusive_runs() == 0);
        let undecided: Vec<String> =
            undecided.map(|it| format!("{}, {}", it.setting, it.faults_label())).collect();
        if account.supports_success() && !undecided.is_empty() {
            choice
                .notes
                .push(format!("these rows had no conclusive run: {}", undecided.join("; ")));
        }
        choice.notes.extend(by_configuration(&results.cells).filter_map(describe_power_damage));
        let concerned = results
            .cells
            .iter()
            .filter(|it| choice.setting.as_ref().is_none_or(|name| *name == it.setting));
        if account.supports_success() && !account_of(concerned).has_tested(POWER_FAILURES) {
            let why = results.why_no_power.as_deref().unwrap_or("no run with them was conclusive");
            choice.notes.push(format!("power failures were not tested: {why}"));
        }
        choice
    }

    /// Recommends among the configurations that the power failures harmed least. One that they harmed
    /// is never recommended while another fared better, even if that one does not qualify.
    fn recommend_safest(&self, cells: &[ComparisonCell]) -> Recommendation {
        let among = |worst: PowerOutcome| {
            let kept = by_configuration(cells).filter(|it| PowerOutcome::from_cells(it) <= worst);
            let kept: Vec<ComparisonCell> =
                kept.flatten().filter(|it| it.is_claimed()).cloned().collect();
            match self {
                ComparisonGoal::Declared(wanted) => wanted.recommend(&kept),
                ComparisonGoal::Predicted(required) => Recommendation::from_cells(&kept, *required),
            }
        };
        let best = by_configuration(cells)
            .map(PowerOutcome::from_cells)
            .min()
            .unwrap_or(PowerOutcome::Untested);
        let safe = [best, best.max(PowerOutcome::Untested)].into_iter().map(among);
        let all = among(PowerOutcome::LostWrites);
        match (safe.into_iter().find(|choice| choice.setting.is_some()), &all.setting) {
            (Some(mut choice), _) => {
                if choice.reason != all.reason {
                    choice.reason += ". This leaves aside those that fared worse in power failures";
                }
                choice
            }
            (None, None) => all,
            (None, Some(_)) => Recommendation::none(
                "nothing can be recommended: each configuration that would qualify did not survive \
                 the power failures"
                    .into(),
            ),
        }
    }
}

/// Says what the power failures did to the configuration of `cells`, unless they did no harm.
fn describe_power_damage(cells: &[ComparisonCell]) -> Option<String> {
    let cell = cells.iter().find(|cell| cell.power.is_some())?;
    let damage = match PowerOutcome::from_cells(cells) {
        PowerOutcome::LostWrites => {
            format!("lost {}", plural(cell.lost_writes(), "acknowledged write"))
        }
        PowerOutcome::Anomaly => "had an anomaly".to_owned(),
        _ => return None,
    };
    let excuse =
        if cell.is_claimed() { "" } else { " (no violation, as `survives` omits `power`)" };
    Some(format!("with power failures, {} {damage}{excuse}", cell.setting))
}

#[cfg(test)]
mod tests {
    use super::super::cell::PowerClaim;
    use super::super::samples::{sample_cell, sample_run};
    use super::*;

    /// Compares the fast `a` with the slow `b`. Each is given as whether its usual run and its run
    /// with power failures had a violation, and how many writes the latter lost.
    fn conclude(a: (bool, Option<bool>, u64), b: (bool, Option<bool>, u64)) -> Recommendation {
        let mut results = ComparisonResults::default();
        for (name, p50_ms, (violated, in_power, lost)) in [("a", 1.0, a), ("b", 9.0, b)] {
            let mut run = sample_run(in_power.map(|_| false), p50_ms);
            (run.unclaimed_violation, run.staleness.lost_writes) = (in_power == Some(true), lost);
            run.effective_faults = [("power".into(), 1)].into();
            results.cells.push(sample_cell(
                name,
                true,
                vec![sample_run(Some(violated), p50_ms); 4],
            ));
            let power = Some(PowerClaim::Unclaimed);
            results.cells.push(ComparisonCell { power, ..sample_cell(name, true, vec![run]) });
        }
        ComparisonGoal::Predicted(RequiredGuarantee::Linearizable).conclude(&results)
    }

    #[test]
    fn a_loss_in_power_failures_outweighs_speed() {
        let (safe, lossy, unknown) =
            ((false, Some(false), 0), (false, Some(true), 7), (false, None, 0));
        let (corrupt, stale) = ((false, Some(true), 0), (true, Some(false), 0));
        for (a, b, expected) in [
            (safe, safe, Some("a")),
            (lossy, safe, Some("b")),
            (corrupt, safe, Some("b")),
            (unknown, safe, Some("b")),
            (lossy, unknown, Some("b")),
            (lossy, stale, None),
            (lossy, lossy, Some("a")),
        ] {
            let choice = conclude(a, b);
            assert_eq!(choice.setting.as_deref(), expected, "{choice:?}");
            let notes = choice.notes.join(". ");
            assert_eq!(notes.contains("a lost 7 acknowledged writes (no violation"), a == lossy);
            assert_eq!(notes.contains("power failures were not tested"), b == unknown, "{notes}");
        }
    }
}

//! Recommends a setting that meets the guarantee in theory and had no violation. The fastest wins;
//! if speeds do not differ significantly, the one that tolerates the most failures.

use squall_checker::model::RegisterGuarantees;
use squall_checker::sorting::LightSort as _;

use super::cell::{ComparisonCell, MetricRange};
use crate::support::console::formatting::plural;

/// The guarantee that the store must provide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum RequiredGuarantee {
    #[default]
    Linearizable,
    /// `regular`, and no write that a read has missed stays unseen.
    FreshReads,
    Register(RegisterGuarantees),
}

/// The recommended setting and the reason for it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Recommendation {
    /// Name of the recommended store configuration, such as `N=3 R=2 W=2`; `None` if none
    /// qualifies.
    pub(crate) setting: Option<String>,
    /// The justification, without a final full stop.
    pub(crate) reason: String,
    /// Number of violation-free runs that support the recommendation.
    pub(crate) runs: u32,
    /// What limits the recommendation, as sentences without a full stop.
    pub(crate) notes: Vec<String>,
}

impl RequiredGuarantee {
    pub(crate) fn from_name(word: &str) -> Option<RequiredGuarantee> {
        match word {
            "linearizable" => Some(RequiredGuarantee::Linearizable),
            "fresh-reads" => Some(RequiredGuarantee::FreshReads),
            _ => RegisterGuarantees::from_name(word).map(RequiredGuarantee::Register),
        }
    }

    fn label(self) -> String {
        match self {
            RequiredGuarantee::Linearizable => "linearizable".to_owned(),
            RequiredGuarantee::FreshReads => "free of stale reads".to_owned(),
            RequiredGuarantee::Register(it) => format!("compliant with `{}`", it.name()),
        }
    }

    /// Returns whether theory predicts that the store setting tested in `cell` provides this
    /// guarantee. Returns `None` if there is no prediction for that store.
    fn holds_in_theory(self, cell: &ComparisonCell) -> Option<bool> {
        match self {
            RequiredGuarantee::Linearizable => cell.theory.linearizable,
            RequiredGuarantee::FreshReads => cell.theory.fresh,
            RequiredGuarantee::Register(wanted) => cell.theory.gives(wanted),
        }
    }

    /// Returns whether a run in `cell` violated the guarantee.
    fn was_violated_in(self, cell: &ComparisonCell) -> bool {
        let missed = |run: &crate::jobs::measure::RunMeasurements| {
            run.staleness.stale_reads + run.staleness.lost_writes + run.staleness.unseen_writes
        };
        match self {
            RequiredGuarantee::Linearizable => cell.count_violating_and_conclusive_runs().0 > 0,
            RequiredGuarantee::FreshReads => cell.sum_over_runs(missed) > 0,
            RequiredGuarantee::Register(wanted) => cell.runs.iter().any(|run| {
                let counts = [
                    (
                        RegisterGuarantees::REGULAR,
                        run.staleness.stale_reads + run.staleness.lost_writes,
                    ),
                    (RegisterGuarantees::DURABLE, run.staleness.lost_writes),
                    (RegisterGuarantees::READ_YOUR_WRITES, run.staleness.read_your_writes),
                    (RegisterGuarantees::MONOTONIC_READS, run.staleness.monotonic_reads),
                    (wanted, run.staleness.impossible_reads),
                ];
                counts.into_iter().any(|(it, count)| wanted.implies(it) && count > 0)
            }),
        }
    }
}

impl Recommendation {
    pub(super) fn none(reason: String) -> Recommendation {
        Recommendation { setting: None, reason, runs: 0, notes: Vec::new() }
    }

    /// Picks the best setting among `cells` that meets `guarantee`.
    pub(crate) fn from_cells(
        cells: &[ComparisonCell],
        guarantee: RequiredGuarantee,
    ) -> Recommendation {
        let name = guarantee.label();
        let candidates = settings_without_violations(cells, guarantee, Some(true));
        let Some((_, least)) = candidates.first() else {
            let why =
                summarise_settings_without_prediction(cells, guarantee).unwrap_or_else(|| {
                    format!(
                        "no setting was shown to be {name}: each one is ruled out by theory, had a \
                 violation, or had only inconclusive runs"
                    )
                });
            return Recommendation::none(why);
        };
        // Among settings of similar speed, prefer the most fault-tolerant, then the fastest.
        let tied = candidates
            .iter()
            .filter(|(_, cost)| !least.is_significantly_below(cost))
            .map(|(name, _)| *name);
        let best =
            tied.clone().rev().max_by_key(|setting| min_and_max_tolerated_failures(cells, setting));
        let best = best.unwrap_or_default();
        let others: Vec<&str> = tied.filter(|setting| *setting != best).collect();
        let why = if candidates.len() == 1 {
            format!("it is the only setting that is {name} in theory and passed its runs")
        } else if others.is_empty() {
            format!(
                "it is the fastest of the settings that are {name} in theory and passed their runs"
            )
        } else {
            let tolerated = plural(min_and_max_tolerated_failures(cells, best).0.into(), "node");
            format!(
                "it is {name} in theory, had no violation, and stays available with {tolerated} down. \
                 There were too few runs to tell whether it is faster or slower than {}",
                others.join("; ")
            )
        };
        let runs = cells_for_setting(cells, best)
            .map(|cell| cell.count_violating_and_conclusive_runs().1)
            .sum();
        Recommendation { setting: Some(best.to_owned()), reason: why, runs, notes: Vec::new() }
    }
}

fn setting_names(cells: &[ComparisonCell]) -> Vec<&str> {
    let mut settings: Vec<&str> = cells.iter().map(|cell| cell.setting.as_str()).collect();
    settings.dedup();
    settings
}

/// Summarises the results of the store settings for which theory makes no prediction. Returns
/// `None` unless at least one of them had a conclusive run and never violated `guarantee`.
fn summarise_settings_without_prediction(
    cells: &[ComparisonCell],
    guarantee: RequiredGuarantee,
) -> Option<String> {
    let unrefuted: Vec<&str> = settings_without_violations(cells, guarantee, None)
        .into_iter()
        .map(|(setting, _)| setting)
        .collect();
    let runs: u32 = unrefuted
        .iter()
        .flat_map(|it| cells_for_setting(cells, it))
        .map(|it| it.count_violating_and_conclusive_runs().1)
        .sum();
    let is_refuted = |setting: &&str| {
        cells_for_setting(cells, setting).any(|cell| guarantee.was_violated_in(cell))
    };
    let refuted: Vec<&str> = setting_names(cells).into_iter().filter(is_refuted).collect();
    let first = unrefuted.first()?;
    let others: String = unrefuted[1..].iter().map(|other| format!("; {other}")).collect();
    let broken = match refuted[..] {
        [] => String::new(),
        _ => format!(". These settings had violations: {}", refuted.join("; ")),
    };
    Some(format!(
        "no violation in {} of {first}{others}{broken}. Squall has no theoretical model of this \
         store, so only more runs can increase confidence",
        plural(runs.into(), "run")
    ))
}

/// Returns the store settings that never violated `guarantee`, with their latencies, fastest first.
///
/// `prediction` filters them by what theory says about the guarantee: that it holds (`Some(true)`),
/// that it may fail (`Some(false)`), or nothing (`None`).
fn settings_without_violations(
    cells: &[ComparisonCell],
    guarantee: RequiredGuarantee,
    prediction: Option<bool>,
) -> Vec<(&str, MetricRange)> {
    let is_kept = |cell: &ComparisonCell| {
        guarantee.holds_in_theory(cell) == prediction && !guarantee.was_violated_in(cell)
    };
    let mut sound: Vec<(&str, MetricRange)> = setting_names(cells)
        .into_iter()
        .filter(|setting| cells_for_setting(cells, setting).all(is_kept))
        // A setting needs at least one conclusive run.
        .filter(|setting| {
            cells_for_setting(cells, setting)
                .any(|cell| cell.count_violating_and_conclusive_runs().1 > 0)
        })
        .filter_map(|setting| {
            Some((setting, read_plus_write_latency(cells_for_setting(cells, setting))?))
        })
        .collect();
    sound.light_sort_by(|one, other| one.1.median.total_cmp(&other.1.median));
    sound
}

/// Returns how many node failures `setting` survives in theory, as `(min, max)`. Up to `min`
/// failures, both reads and writes work. Up to `max`, either reads or writes still work.
fn min_and_max_tolerated_failures(cells: &[ComparisonCell], setting: &str) -> (u32, u32) {
    let theory = cells_for_setting(cells, setting).next().map(|cell| cell.theory);
    theory.map_or((0, 0), |theory| {
        let (reads, writes) = (theory.reads_survive, theory.writes_survive);
        (reads.min(writes), reads.max(writes))
    })
}

/// Returns the results of the store configuration named `setting`, one per fault profile.
fn cells_for_setting<'a>(
    cells: &'a [ComparisonCell],
    setting: &'a str,
) -> impl Iterator<Item = &'a ComparisonCell> {
    cells.iter().filter(move |cell| cell.setting == setting)
}

/// Adds the median read latency and the median write latency of each timed, conclusive run, and
/// returns the range of these sums.
pub(super) fn read_plus_write_latency<'a>(
    cells: impl Iterator<Item = &'a ComparisonCell>,
) -> Option<MetricRange> {
    let runs = cells.flat_map(ComparisonCell::timed_runs).filter(|run| run.violated.is_some());
    MetricRange::from_values(
        runs.filter_map(|run| Some(run.read?.p50_ms + run.write?.p50_ms)).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::compare::samples::{sample_cell, sample_run};

    #[test]
    fn only_what_theory_allows_and_no_run_refuted_is_recommended() {
        let runs = |violated, p50_ms: f64| {
            (0..4)
                .map(|more| sample_run(Some(violated), p50_ms + f64::from(more) / 100.0))
                .collect()
        };
        let fast = sample_cell("R=1 W=1", false, runs(false, 0.5));
        let sound = sample_cell("R=2 W=2", true, runs(false, 1.0));
        let slow = sample_cell("R=1 W=3", true, runs(false, 4.0));
        let refuted = sample_cell("R=3 W=2", true, runs(true, 0.7));
        let choice = |cells: &[&ComparisonCell]| {
            let cells: Vec<ComparisonCell> = cells.iter().map(|cell| (*cell).clone()).collect();
            Recommendation::from_cells(&cells, RequiredGuarantee::Linearizable)
        };
        let all = choice(&[&fast, &sound, &slow, &refuted]);
        assert_eq!((all.setting.as_deref(), all.runs), (Some("R=2 W=2"), 4));
        assert!(all.reason.contains("fastest"), "{all:?}");
        assert!(choice(&[&fast, &sound]).reason.contains("the only setting"));
        let mut alike = sample_cell("R=1 W=3", true, runs(false, 0.99));
        alike.theory.writes_survive = 0;
        let chosen = choice(&[&alike, &sound]);
        assert_eq!(chosen.setting.as_deref(), Some("R=2 W=2"), "it serves with a node away");
        assert!(chosen.reason.ends_with("faster or slower than R=1 W=3"), "{chosen:?}");
        assert_eq!(choice(&[&fast, &refuted]).setting, None);
    }

    #[test]
    fn a_store_without_a_model_gets_a_summary_of_its_runs() {
        let cell = |setting, violated| {
            let mut cell = sample_cell(
                setting,
                true,
                vec![sample_run(violated, 1.0), sample_run(Some(false), 1.0)],
            );
            cell.theory.linearizable = None;
            cell
        };
        let of = |cells: &[ComparisonCell]| {
            Recommendation::from_cells(cells, RequiredGuarantee::Linearizable)
        };
        let mixed = of(&[cell("new", Some(false)), cell("old", Some(true))]);
        assert_eq!(mixed.setting, None, "runs alone recommend nothing");
        assert!(
            mixed
                .reason
                .starts_with("no violation in 2 runs of new. These settings had violations: old."),
            "{mixed:?}"
        );
        let all_broken = of(&[cell("old", Some(true))]);
        assert!(all_broken.reason.starts_with("no setting was shown"), "{all_broken:?}");
    }

    #[test]
    fn a_weaker_guarantee_admits_more_settings() {
        let mut fresh =
            sample_cell("R=2 W=2 no write-back", true, vec![sample_run(Some(true), 0.9)]);
        fresh.theory.linearizable = Some(false);
        fresh.runs[0].staleness.stale_reads = 0;
        let cells = [fresh, sample_cell("R=2 W=2", true, vec![sample_run(Some(false), 1.0)])];
        let choice = Recommendation::from_cells(&cells, RequiredGuarantee::FreshReads);
        assert_eq!(choice.setting.as_deref(), Some("R=2 W=2 no write-back"));
    }
}

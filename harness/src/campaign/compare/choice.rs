//! Recommends a setting that meets the guarantee in theory and had no violation. The fastest wins;
//! if speeds do not differ significantly, the one that tolerates the most failures.

use squall_checker::sorting::LightSort as _;

use super::cell::{Cell, Span};
use crate::report::words::plural;

/// What the store must promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum Guarantee {
    /// Every operation appears to take effect at one instant between its invocation and its
    /// response
    #[default]
    Linearizable,
    /// No read misses an acknowledged write, but reads need not be monotonic while a write is in
    /// progress
    FreshReads,
}

/// The recommended setting and the reason for it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Choice {
    /// Name of the recommended setting; `None` if no setting qualifies.
    pub(crate) setting: Option<String>,
    /// The justification, without a final full stop.
    pub(crate) why: String,
    /// Number of violation-free runs that support the recommendation.
    pub(crate) runs: u32,
}

impl Guarantee {
    fn name(self) -> &'static str {
        match self {
            Guarantee::Linearizable => "linearizable",
            Guarantee::FreshReads => "free of stale reads",
        }
    }

    /// Returns whether the cell's setting meets the guarantee in theory; `None` if there is no
    /// model.
    fn by_theory(self, cell: &Cell) -> Option<bool> {
        match self {
            Guarantee::Linearizable => cell.theory.linearizable,
            Guarantee::FreshReads => cell.theory.fresh,
        }
    }

    /// Returns whether a run in `cell` violated the guarantee.
    fn is_refuted(self, cell: &Cell) -> bool {
        let missed = |run: &super::Measured| run.staleness.stale_reads + run.staleness.lost_writes;
        match self {
            Guarantee::Linearizable => cell.violations().0 > 0,
            Guarantee::FreshReads => cell.sum(missed) > 0,
        }
    }
}

impl Choice {
    /// Picks the best setting among `cells` that meets `guarantee`.
    pub(crate) fn of(cells: &[Cell], guarantee: Guarantee) -> Choice {
        let name = guarantee.name();
        let sound = sound(cells, guarantee, Some(true));
        let Some((_, least)) = sound.first() else {
            let why = without_theory(cells, guarantee).unwrap_or_else(|| {
                format!(
                    "no setting was shown to be {name}: each one is ruled out by theory, had a \
                 violation, or had only inconclusive runs"
                )
            });
            return Choice { setting: None, why, runs: 0 };
        };
        // Among settings of similar speed, prefer the most fault-tolerant, then the fastest.
        let alike = sound.iter().filter(|(_, cost)| !least.is_below(cost)).map(|(name, _)| *name);
        let best = alike.clone().rev().max_by_key(|setting| survives(cells, setting));
        let best = best.unwrap_or_default();
        let others: Vec<&str> = alike.filter(|setting| *setting != best).collect();
        let mut why = if sound.len() == 1 {
            format!("it is the only setting that is {name} in theory and had no violation")
        } else if others.is_empty() {
            format!(
                "it is the fastest of the settings that are {name} in theory and had no violation"
            )
        } else {
            let away = plural(survives(cells, best).0.into(), "node");
            format!(
                "it is {name} in theory, had no violation, and stays available with {away} down. \
                 There were too few runs to tell whether it is faster or slower than {}",
                others.join("; ")
            )
        };
        let silent = of(cells, best).filter(|cell| cell.violations().1 == 0);
        let silent: Vec<&str> = silent.map(|cell| cell.faults.as_str()).collect();
        if !silent.is_empty() {
            why.push_str(&format!(
                ". All runs of this setting were inconclusive under these faults: {}",
                silent.join("; ")
            ));
        }
        let runs = of(cells, best).map(|cell| cell.violations().1).sum();
        Choice { setting: Some(best.to_owned()), why, runs }
    }
}

fn settings(cells: &[Cell]) -> Vec<&str> {
    let mut settings: Vec<&str> = cells.iter().map(|cell| cell.setting.as_str()).collect();
    settings.dedup();
    settings
}

/// Summarises the runs of stores that have no theoretical model. Returns `None` if every such
/// setting had a violation or only inconclusive runs.
fn without_theory(cells: &[Cell], guarantee: Guarantee) -> Option<String> {
    let unrefuted: Vec<&str> =
        sound(cells, guarantee, None).into_iter().map(|(setting, _)| setting).collect();
    let runs: u32 = unrefuted.iter().flat_map(|it| of(cells, it)).map(|it| it.violations().1).sum();
    let is_refuted = |setting: &&str| of(cells, setting).any(|cell| guarantee.is_refuted(cell));
    let refuted: Vec<&str> = settings(cells).into_iter().filter(is_refuted).collect();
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

/// Returns the settings without a violation whose prediction equals `by_theory`, with their
/// latencies, fastest first.
fn sound(cells: &[Cell], guarantee: Guarantee, by_theory: Option<bool>) -> Vec<(&str, Span)> {
    let is_kept =
        |cell: &Cell| guarantee.by_theory(cell) == by_theory && !guarantee.is_refuted(cell);
    let mut sound: Vec<(&str, Span)> = settings(cells)
        .into_iter()
        .filter(|setting| of(cells, setting).all(is_kept))
        // A setting needs at least one conclusive run.
        .filter(|setting| of(cells, setting).any(|cell| cell.violations().1 > 0))
        .filter_map(|setting| Some((setting, cost(of(cells, setting))?)))
        .collect();
    sound.light_sort_by(|one, other| one.1.median.total_cmp(&other.1.median));
    sound
}

/// Returns how many nodes may fail with both reads and writes available, and with at least one of
/// them.
fn survives(cells: &[Cell], setting: &str) -> (u32, u32) {
    let theory = of(cells, setting).next().map(|cell| cell.theory);
    theory.map_or((0, 0), |theory| {
        let (reads, writes) = (theory.reads_survive, theory.writes_survive);
        (reads.min(writes), reads.max(writes))
    })
}

/// Returns the cells of `setting`, one per fault profile.
fn of<'a>(cells: &'a [Cell], setting: &'a str) -> impl Iterator<Item = &'a Cell> {
    cells.iter().filter(move |cell| cell.setting == setting)
}

/// Returns the range of read p50 plus write p50 over all runs in `cells`.
fn cost<'a>(cells: impl Iterator<Item = &'a Cell>) -> Option<Span> {
    let runs = cells.flat_map(|cell| &cell.runs);
    Span::of(runs.filter_map(|run| Some(run.read?.p50_ms + run.write?.p50_ms)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::compare::samples::{cell, run};

    #[test]
    fn only_what_theory_allows_and_no_run_refuted_is_recommended() {
        let runs = |violated, p50_ms: f64| {
            (0..4).map(|more| run(Some(violated), p50_ms + f64::from(more) / 100.0)).collect()
        };
        let fast = cell("R=1 W=1", false, runs(false, 0.5));
        let sound = cell("R=2 W=2", true, runs(false, 1.0));
        let slow = cell("R=1 W=3", true, runs(false, 4.0));
        let refuted = cell("R=3 W=2", true, runs(true, 0.7));
        let choice = |cells: &[&Cell]| {
            let cells: Vec<Cell> = cells.iter().map(|cell| (*cell).clone()).collect();
            Choice::of(&cells, Guarantee::Linearizable)
        };
        let all = choice(&[&fast, &sound, &slow, &refuted]);
        assert_eq!((all.setting.as_deref(), all.runs), (Some("R=2 W=2"), 4));
        assert!(all.why.contains("fastest"), "{all:?}");
        assert!(choice(&[&fast, &sound]).why.contains("the only setting"));
        let mut alike = cell("R=1 W=3", true, runs(false, 0.99));
        alike.theory.writes_survive = 0;
        let chosen = choice(&[&alike, &sound]);
        assert_eq!(chosen.setting.as_deref(), Some("R=2 W=2"), "it serves with a node away");
        assert!(chosen.why.ends_with("faster or slower than R=1 W=3"), "{chosen:?}");
        assert_eq!(choice(&[&fast, &refuted]).setting, None);
    }

    #[test]
    fn of_a_store_without_a_theory_its_runs_are_told() {
        let cell = |setting, violated| {
            let mut cell = cell(setting, true, vec![run(violated, 1.0), run(Some(false), 1.0)]);
            cell.theory.linearizable = None;
            cell
        };
        let of = |cells: &[Cell]| Choice::of(cells, Guarantee::Linearizable);
        let mixed = of(&[cell("new", Some(false)), cell("old", Some(true))]);
        assert_eq!(mixed.setting, None, "runs alone recommend nothing");
        assert!(
            mixed
                .why
                .starts_with("no violation in 2 runs of new. These settings had violations: old."),
            "{mixed:?}"
        );
        let all_broken = of(&[cell("old", Some(true))]);
        assert!(all_broken.why.starts_with("no setting was shown"), "{all_broken:?}");
    }

    #[test]
    fn a_weaker_promise_lets_more_settings_in() {
        let mut fresh = cell("R=2 W=2 no write-back", true, vec![run(Some(true), 0.9)]);
        fresh.theory.linearizable = Some(false);
        fresh.runs[0].staleness.stale_reads = 0;
        let cells = [fresh, cell("R=2 W=2", true, vec![run(Some(false), 1.0)])];
        let choice = Choice::of(&cells, Guarantee::FreshReads);
        assert_eq!(choice.setting.as_deref(), Some("R=2 W=2 no write-back"));
    }
}

//! Tests the trend analysis against synthetic campaigns with a known ground truth, in which
//! failures appear and disappear, differ in rate and are reworded by each release.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use squall_checker::verdict::Verdict;

use super::digest::{CampaignDigest, ObservedFailure, SystemRunCounts};
use super::history::{FailureStatus, FailureTrend, FailureTrends};

const N_CAMPAIGNS: usize = 60;
const N_FAILURES: usize = 10;

/// The ground truth about one synthetic failure.
struct SyntheticFailure {
    /// Three wordings of the failure's name, as three successive releases would report it.
    names: [String; 3],
    /// Probability per run, before the random variation between campaigns.
    rate: f64,
    is_present: [bool; N_CAMPAIGNS],
}

impl SyntheticFailure {
    fn generate(number: usize, rng: &mut ChaCha8Rng) -> SyntheticFailure {
        let names = match number % 3 {
            0 => ["n# committed entry #", "two leaders committed at #", "entry # differs"]
                .map(|message| format!("store: trace T{number}: {message}")),
            1 => [
                "node n# ended by itself at # s: exit status #, panicked at ",
                "node n# exited unexpectedly at # s: exit status #, panicked at ",
                "",
            ]
            .map(|message| format!("store: crash: {message}src/log.rs:{number}:5")),
            _ => ["SI is broken: lost update", "SI is violated: lost update (P4)", "lost update"]
                .map(|message| format!("store {number}: isolation: {message}")),
        };
        let mut is_there = [number < 4; N_CAMPAIGNS];
        if number >= 4 {
            // These failures disappear again, and the last three come back later.
            let (begin, length) = (rng.random_range(0..20), rng.random_range(8..25));
            is_there[begin..begin + length].fill(true);
            if number >= 7 {
                is_there[rng.random_range(begin + length + 10..=N_CAMPAIGNS - 1)..].fill(true);
            }
        }
        SyntheticFailure {
            names,
            rate: 10_f64.powf(rng.random_range(-3.0..-0.3)),
            is_present: is_there,
        }
    }

    fn system(&self) -> &str {
        self.names[0].split(": ").next().unwrap_or_default()
    }
}

fn generate_campaign(
    number: usize,
    truths: &[SyntheticFailure],
    rng: &mut ChaCha8Rng,
) -> CampaignDigest {
    let runs = rng.random_range(50..300);
    let mut tested: BTreeMap<String, SystemRunCounts> = BTreeMap::new();
    let mut found = Vec::new();
    for truth in truths {
        let rate = truth.rate * rng.random_range(0.6..1.4);
        let hits = match truth.is_present[number] {
            true => (0..runs).filter(|_| rng.random_bool(rate)).count() as u32,
            false => 0,
        };
        tested.entry(truth.system().to_owned()).or_default().valid = runs;
        if hits > 0 {
            let id = truth.names[number * 3 / N_CAMPAIGNS].as_str().into();
            found.push(ObservedFailure { id, hits, ..ObservedFailure::default() });
        }
    }
    CampaignDigest {
        clean_runs_to_go: Vec::new(),
        earlier: Default::default(),
        account: Default::default(),
        doubt: None,
        folder: number.to_string(),
        at_s: number as u64,
        seed: number as u64,
        verdict: Verdict::Valid,
        headline: String::new(),
        with: None,
        tested,
        found,
        clean_again: Vec::new(),
        masked: BTreeSet::new(),
    }
}

/// Returns whether the analysis declared a failure gone while it was still present.
fn was_wrongly_declared_gone(failure: &FailureTrend, truth: &SyntheticFailure) -> bool {
    let hits: Vec<usize> =
        failure.over_time.iter().filter(|it| it.hits > 0).map(|it| it.night).collect();
    let was_there =
        |after: usize, until: usize| truth.is_present[after..until].iter().all(|it| *it);
    let wrongly_back = failure.came_back.iter().any(|back| {
        let before = hits.iter().rev().find(|night| *night < back);
        before.is_some_and(|before| was_there(*before, *back))
    });
    let last = hits.last().copied().unwrap_or(0);
    wrongly_back || (failure.state == FailureStatus::Gone && was_there(last, N_CAMPAIGNS))
}

/// How well the trend analysis classified synthetic failures whose true status is known.
#[derive(Default)]
struct TrendAccuracy {
    wrong: u32,
    /// Accuracy on failures that really were fixed, as `(correctly classified, total)`. The
    /// following fields are the same for the other statuses.
    gone: (u32, u32),
    back: (u32, u32),
    ongoing: (u32, u32),
    rare: (u32, u32),
}

fn simulate_plan(histories: u32, seed: u64) -> TrendAccuracy {
    let mut score = TrendAccuracy::default();
    for number in 0..histories {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed + u64::from(number));
        let truths: Vec<SyntheticFailure> =
            (0..N_FAILURES).map(|number| SyntheticFailure::generate(number, rng)).collect();
        let nights: Vec<CampaignDigest> =
            (0..N_CAMPAIGNS).map(|number| generate_campaign(number, &truths, rng)).collect();
        let history = FailureTrends::from_campaigns(&nights);
        let ids: BTreeSet<_> = history.failures.iter().map(|it| &it.id).collect();
        assert_eq!(ids.len(), history.failures.len());
        assert!(ids.len() <= N_FAILURES, "other words make no other failure: {ids:?}");
        let mut is_history_wrong = false;
        for failure in &history.failures {
            let is_it = |truth: &&SyntheticFailure| {
                truth.names.iter().any(|name| failure.id == name.as_str().into())
            };
            let truth = truths.iter().find(is_it).expect("each failure was made up");
            is_history_wrong |= was_wrongly_declared_gone(failure, truth);
            let is_first = failure.first.night == N_CAMPAIGNS - 1;
            assert_eq!(failure.state == FailureStatus::New, is_first, "{failure:?}");
            let absent = truth.is_present.iter().rev().take_while(|is_there| !**is_there).count();
            let count = |(found, all): &mut (u32, u32), state| {
                *all += 1;
                *found += u32::from(failure.state == state);
            };
            let is_always = truth.is_present.iter().all(|it| *it);
            // Score only clear cases: failures that hit every campaign of 50 runs, or one campaign
            // in four.
            match (truth.rate, absent) {
                (0.05.., 10..) => count(&mut score.gone, FailureStatus::Gone),
                (0.1.., 0) if is_always => count(&mut score.ongoing, FailureStatus::Ongoing),
                // A failure first seen near the end has too few campaigns to be classified as rare.
                (..0.002, 0) if is_always && failure.first.night < N_CAMPAIGNS / 2 => {
                    count(&mut score.rare, FailureStatus::Rare);
                }
                _ => {}
            }
            let returned = truth.is_present.windows(2).rposition(|pair| pair == [false, true]);
            if truth.rate > 0.1
                && returned.is_some_and(|at| at > 0 && truth.is_present[0..at].contains(&true))
            {
                score.back.1 += 1;
                score.back.0 += u32::from(!failure.came_back.is_empty());
            }
        }
        score.wrong += u32::from(is_history_wrong);
    }
    score
}

fn assert_classification_accuracy(n_simulations: u32) {
    let score = simulate_plan(n_simulations, 7);
    assert!(
        score.wrong * 20 <= n_simulations,
        "{} of {n_simulations} call a living failure gone",
        score.wrong
    );
    for (state, (found, all)) in [
        ("gone", score.gone),
        ("back", score.back),
        ("ongoing", score.ongoing),
        ("rare", score.rare),
    ] {
        assert!(all * 3 > n_simulations / 10, "{state}: {all} are too few to tell");
        assert!(found * 100 >= all * 95, "{state}: {found} of {all}");
    }
}

#[test]
fn a_live_failure_is_rarely_declared_gone_and_statuses_are_right() {
    assert_classification_accuracy(60);
}

/// Checks over a thousand synthetic histories that the analysis stays within its 5 % error rate.
#[test]
#[ignore = "nightly: a long sweep"]
fn error_rate_is_bounded_over_a_thousand_histories() {
    assert_classification_accuracy(1_000);
}

#[test]
fn the_rate_of_a_failure_that_came_back_names_its_period() {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let mut truths = [SyntheticFailure { rate: 0.3, ..SyntheticFailure::generate(0, &mut rng) }];
    truths[0].is_present[10..N_CAMPAIGNS - 4].fill(false);
    let campaigns: Vec<_> =
        (0..N_CAMPAIGNS).map(|number| generate_campaign(number, &truths, &mut rng)).collect();
    let facts = super::text::describe_trend(&FailureTrends::from_campaigns(&campaigns).failures[0]);
    assert!(facts[2].starts_with("since its latest return, it occurred in 4 of 4"), "{facts:?}");
}

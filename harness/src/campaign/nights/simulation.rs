//! Tests the trend analysis against synthetic campaigns with a known ground truth, in which
//! failures appear and disappear, differ in rate and are reworded by each release.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use squall_checker::verdict::Verdict;

use super::digest::{Digest, Found, Tested};
use super::history::{Failure, History, State};

const NIGHTS: usize = 60;
const FAILURES: usize = 10;

/// The ground truth about one synthetic failure.
struct Truth {
    /// The failure's name in each of three releases.
    names: [String; 3],
    /// Probability per run, before the random variation between campaigns.
    rate: f64,
    is_there: [bool; NIGHTS],
}

impl Truth {
    fn draw(number: usize, rng: &mut ChaCha8Rng) -> Truth {
        let names = match number % 3 {
            0 => ["n# committed entry #", "two leaders committed at #", "entry # differs"]
                .map(|words| format!("store: trace T{number}: {words}")),
            1 => ["ended by itself: panicked at", "panicked at", "was gone after a panic at"]
                .map(|words| format!("store: crash: n# {words} src/log.rs:{number}:5")),
            _ => ["SI is broken: lost update", "a lost update breaks SI", "lost update (P4)"]
                .map(|words| format!("store {number}: isolation: {words}")),
        };
        let mut is_there = [number < 4; NIGHTS];
        if number >= 4 {
            // These failures disappear again, and the last three come back later.
            let (begin, length) = (rng.random_range(0..20), rng.random_range(8..25));
            is_there[begin..begin + length].fill(true);
            if number >= 7 {
                is_there[rng.random_range(begin + length + 10..=NIGHTS - 1)..].fill(true);
            }
        }
        Truth { names, rate: 10_f64.powf(rng.random_range(-3.0..-0.3)), is_there }
    }

    fn system(&self) -> &str {
        self.names[0].split(": ").next().unwrap_or_default()
    }
}

fn night(number: usize, truths: &[Truth], rng: &mut ChaCha8Rng) -> Digest {
    let runs = rng.random_range(50..300);
    let mut tested: BTreeMap<String, Tested> = BTreeMap::new();
    let mut found = Vec::new();
    for truth in truths {
        let rate = truth.rate * rng.random_range(0.6..1.4);
        let hits = match truth.is_there[number] {
            true => (0..runs).filter(|_| rng.random_bool(rate)).count() as u32,
            false => 0,
        };
        tested.entry(truth.system().to_owned()).or_default().valid = runs;
        if hits > 0 {
            let name = &truth.names[number * 3 / NIGHTS];
            let id = crate::results::group::identity(name);
            found.push(Found { id, names: [name.clone()].into(), hits, ..Found::default() });
        }
    }
    Digest {
        folder: number.to_string(),
        at_s: number as u64,
        seed: number as u64,
        verdict: Verdict::Valid,
        headline: String::new(),
        with: None,
        tested,
        found,
        clean_again: BTreeMap::new(),
    }
}

/// Returns whether the analysis declared a failure gone while it was still present.
fn is_wrong(failure: &Failure, truth: &Truth) -> bool {
    let hits: Vec<usize> =
        failure.over_time.iter().filter(|it| it.hits > 0).map(|it| it.night).collect();
    let was_there = |after: usize, until: usize| truth.is_there[after..until].iter().all(|it| *it);
    let wrongly_back = failure.came_back.iter().any(|back| {
        let before = hits.iter().rev().find(|night| *night < back);
        before.is_some_and(|before| was_there(*before, *back))
    });
    let last = hits.last().copied().unwrap_or(0);
    wrongly_back || (failure.state == State::Gone && was_there(last, NIGHTS))
}

/// Counts the wrong analyses, and how often a status with overwhelming evidence is recognised.
#[derive(Default)]
struct Score {
    wrong: u32,
    /// Cases recognised and cases in total, here and in the following fields.
    gone: (u32, u32),
    back: (u32, u32),
    ongoing: (u32, u32),
    rare: (u32, u32),
}

fn simulate(histories: u32, seed: u64) -> Score {
    let mut score = Score::default();
    for number in 0..histories {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed + u64::from(number));
        let truths: Vec<Truth> = (0..FAILURES).map(|number| Truth::draw(number, rng)).collect();
        let nights: Vec<Digest> = (0..NIGHTS).map(|number| night(number, &truths, rng)).collect();
        let history = History::of(&nights);
        let ids: BTreeSet<&str> = history.failures.iter().map(|it| it.id.as_str()).collect();
        assert_eq!(ids.len(), history.failures.len());
        assert!(ids.len() <= FAILURES, "other words make no other failure: {ids:?}");
        let mut is_history_wrong = false;
        for failure in &history.failures {
            let is_it = |truth: &&Truth| {
                truth.names.iter().any(|name| crate::results::group::identity(name) == failure.id)
            };
            let truth = truths.iter().find(is_it).expect("each failure was made up");
            is_history_wrong |= is_wrong(failure, truth);
            let is_first = failure.first.night == NIGHTS - 1;
            assert_eq!(failure.state == State::New, is_first, "{failure:?}");
            let absent = truth.is_there.iter().rev().take_while(|is_there| !**is_there).count();
            let count = |(found, all): &mut (u32, u32), state| {
                *all += 1;
                *found += u32::from(failure.state == state);
            };
            let is_always = truth.is_there.iter().all(|it| *it);
            // Score only clear cases: failures that hit every campaign of 50 runs, or one campaign
            // in four.
            match (truth.rate, absent) {
                (0.05.., 10..) => count(&mut score.gone, State::Gone),
                (0.1.., 0) if is_always => count(&mut score.ongoing, State::Ongoing),
                // A failure first seen near the end has too few campaigns to be classified as rare.
                (..0.002, 0) if is_always && failure.first.night < NIGHTS / 2 => {
                    count(&mut score.rare, State::Rare);
                }
                _ => {}
            }
            let returned = truth.is_there.windows(2).rposition(|pair| pair == [false, true]);
            if truth.rate > 0.1
                && returned.is_some_and(|at| at > 0 && truth.is_there[0..at].contains(&true))
            {
                score.back.1 += 1;
                score.back.0 += u32::from(!failure.came_back.is_empty());
            }
        }
        score.wrong += u32::from(is_history_wrong);
    }
    score
}

fn check(histories: u32) {
    let score = simulate(histories, 7);
    assert!(
        score.wrong * 20 <= histories,
        "{} of {histories} call a living failure gone",
        score.wrong
    );
    for (state, (found, all)) in [
        ("gone", score.gone),
        ("back", score.back),
        ("ongoing", score.ongoing),
        ("rare", score.rare),
    ] {
        assert!(all * 3 > histories / 10, "{state}: {all} are too few to tell");
        assert!(found * 100 >= all * 95, "{state}: {found} of {all}");
    }
}

#[test]
fn a_living_failure_is_seldom_called_gone_and_states_are_right() {
    check(60);
}

/// Checks accuracy over a thousand histories, enough to test the 5 % error bound.
#[test]
#[ignore = "nightly: a long sweep"]
fn a_thousand_histories_of_sixty_nights_keep_the_bound() {
    check(1_000);
}

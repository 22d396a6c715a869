//! Builds a covering array: few rows, in which each possible pair of values occurs.

use std::collections::{BTreeMap, BTreeSet};

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

/// A feature's name and values. The first value is the plainest, which goes with most others.
pub(super) type RunFeature = (&'static str, Vec<&'static str>);

/// A value for each feature.
pub(super) type FeatureRow = BTreeMap<&'static str, &'static str>;

type ValuePair = [(&'static str, &'static str); 2];

const VALUES_MAX: usize = 4;

/// Keeps the plainest value of each feature, and draws up to three more.
pub(super) fn draw_values(mut features: Vec<RunFeature>, seed: u64) -> Vec<RunFeature> {
    let mut rng = StdRng::seed_from_u64(seed);
    for (_, values) in &mut features {
        values[1..].shuffle(&mut rng);
        values.truncate(VALUES_MAX);
    }
    features
}

pub(super) fn plainest_row(features: &[RunFeature]) -> FeatureRow {
    features.iter().map(|(name, values)| (*name, values[0])).collect()
}

pub(super) fn with_values(row: &FeatureRow, values: &[(&'static str, &'static str)]) -> FeatureRow {
    row.clone().into_iter().chain(values.iter().copied()).collect()
}

fn pairs_among(values: &[(&'static str, &'static str)]) -> BTreeSet<ValuePair> {
    let all = values.iter().flat_map(|one| values.iter().map(|other| [*one, *other]));
    all.filter(|[one, other]| one.0 < other.0).collect()
}

fn pairs_in(row: &FeatureRow) -> BTreeSet<ValuePair> {
    pairs_among(&Vec::from_iter(row.clone()))
}

/// Returns accepted rows, and the pairs that are in none. Such a pair is refused in the plainest row,
/// and still is if any one other feature changes.
pub(super) fn cover_pairs(
    features: &[RunFeature],
    seed: u64,
    is_accepted: impl Fn(&FeatureRow) -> bool,
) -> (Vec<FeatureRow>, Vec<ValuePair>) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut answers = BTreeMap::new();
    let mut is_accepted =
        |row: &FeatureRow| *answers.entry(row.clone()).or_insert_with(|| is_accepted(row));
    let mut values =
        Vec::from_iter(features.iter().flat_map(|(name, all)| all.iter().map(|it| (*name, *it))));
    let mut open = pairs_among(&values);
    let mut order = Vec::from_iter(open.clone());
    order.shuffle(&mut rng);
    let mut rows = Vec::new();
    for pair in order {
        if !open.contains(&pair) {
            continue;
        }
        values.shuffle(&mut rng);
        let changes =
            Vec::from_iter(values.iter().filter(|it| pair.iter().all(|fixed| fixed.0 != it.0)));
        let plain = with_values(&plainest_row(features), &pair);
        let neighbors = changes.iter().map(|it| with_values(&plain, &[**it]));
        let Some(mut row) = [plain.clone()].into_iter().chain(neighbors).find(&mut is_accepted)
        else {
            continue;
        };
        let gain = |row: &FeatureRow| pairs_in(row).intersection(&open).count();
        for change in changes.repeat(2) {
            let changed = with_values(&row, &[*change]);
            if gain(&changed) > gain(&row) && is_accepted(&changed) {
                row = changed;
            }
        }
        open = &open - &pairs_in(&row);
        rows.push(row);
    }
    (rows, open.into_iter().collect())
}

#[test]
fn the_array_has_exactly_the_pairs_of_all_accepted_rows() {
    let is_accepted = |row: &FeatureRow| {
        (row["a"] != "1" || row["b"] == "0") && (row["c"] != "2" || row["d"] != "0")
    };
    for seed in 0..10 {
        let features = ["a", "b", "c", "d"].map(|name| (name, vec!["0", "1", "2", "3", "4"]));
        let features = draw_values(features.into(), seed);
        let mut every_row = vec![FeatureRow::new()];
        for (name, values) in &features {
            every_row = every_row
                .iter()
                .flat_map(|row| values.iter().map(|it| with_values(row, &[(name, it)])))
                .collect();
        }
        let possible =
            BTreeSet::from_iter(every_row.iter().filter(|it| is_accepted(it)).flat_map(pairs_in));
        let (rows, _) = cover_pairs(&features, seed, is_accepted);
        assert!(rows.iter().all(is_accepted) && rows.len() < 30, "seed {seed}");
        assert_eq!(BTreeSet::from_iter(rows.iter().flat_map(pairs_in)), possible, "seed {seed}");
    }
}

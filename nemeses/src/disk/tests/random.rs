//! Property tests: after random operations, a power cut leaves a state that the model allows.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::lockstep::DiskAndModel;
use super::model::ModelEntry;
use crate::disk::names::ROOT;
use crate::disk::{DurabilityRules, PowerCut};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// Number of operation sequences per rule set; each ends with one power cut.
const N_SEQUENCES: u64 = 800;

/// Applies `n` random operations to files in the root and in one subdirectory.
fn apply_random_operations(rules: DurabilityRules, rng: &mut ChaCha8Rng, n: usize) -> DiskAndModel {
    let mut pair = DiskAndModel::new(rules);
    let subdir = pair.make_directory((ROOT, "d"));
    if rng.random_bool(0.7) {
        pair.sync_directory(ROOT);
    }
    for number in 0..n {
        let files: Vec<(ModelEntry, u64)> = pair
            .model
            .tree
            .iter()
            .filter(|(entry, _)| entry.1 != "d")
            .map(|(entry, ino)| (*entry, *ino))
            .collect();
        let entry = (*[ROOT, subdir].choose(rng).unwrap(), *NAMES.choose(rng).unwrap());
        let byte = u8::try_from(number + 1).unwrap();
        match (rng.random_range(0..13), files.choose(rng).copied()) {
            (0..=1, _) | (_, None) if !pair.model.tree.contains_key(&entry) => {
                pair.create(entry);
            }
            (2..=5, Some((_, ino))) => {
                pair.write(ino, rng.random_range(0..40), rng.random_range(1..12), byte)
            }
            (6, Some((_, ino))) => pair.resize(ino, rng.random_range(0..48)),
            (7, Some((_, ino))) => pair.sync_file(ino),
            (8, _) => pair.sync_directory(entry.0),
            (9, Some((from, _))) => pair.rename(from, entry),
            (10, Some((from, _))) => pair.unlink(from),
            (12, _) => pair.sync_all(),
            (11, Some((_, ino))) if !pair.model.tree.contains_key(&entry) => pair.link(ino, entry),
            _ => {}
        }
    }
    pair
}

fn assert_model_allows_every_cut(rules: DurabilityRules) {
    for seed in 0..N_SEQUENCES {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let n = rng.random_range(2..12);
        let pair = apply_random_operations(rules, &mut rng, n);
        pair.cut_power(if seed % 4 == 0 { PowerCut::Clean } else { PowerCut::Torn(seed) });
    }
}

#[test]
fn every_state_after_a_cut_is_one_that_posix_allows() {
    assert_model_allows_every_cut(DurabilityRules::PosixStrict);
}

#[test]
fn every_state_after_a_cut_is_one_that_ext4_allows() {
    assert_model_allows_every_cut(DurabilityRules::Ext4Ordered);
}

#[test]
fn a_disk_goes_on_after_a_cut_and_is_cut_again() {
    for seed in 0..300 {
        for rules in [DurabilityRules::PosixStrict, DurabilityRules::Ext4Ordered] {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let mut pair = apply_random_operations(rules, &mut rng, 8);
            pair.disk.lose_power(PowerCut::Torn(seed)).unwrap();
            let after = pair.observe();
            // The state after the first cut is durable, so a second cut must not change it.
            pair.disk.lose_power(PowerCut::Torn(seed + 1)).unwrap();
            assert_eq!(pair.observe(), after, "{rules:?} {seed}");
        }
    }
}

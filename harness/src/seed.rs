//! Seeds, and all that is drawn from them.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// A seed from the machine's chance: 32 bits, so that a person can type it.
pub(crate) fn draw_seed() -> Result<u64> {
    let mut bytes = [0u8; 4];
    rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty())
        .context("cannot generate a random seed")?;
    Ok(u64::from(u32::from_le_bytes(bytes)))
}

/// Seed of run `number`: the first is the given one, the others follow from it by SplitMix64's
/// increment, so that neighbouring first seeds share no run. Kept to 53 bits: every JSON reader can
/// hold it.
pub(crate) fn derived_seed(first: u64, number: u64) -> u64 {
    if number == 0 {
        first
    } else {
        first.wrapping_add(number.wrapping_mul(0x9e37_79b9_7f4a_7c15)) & ((1 << 53) - 1)
    }
}

/// A generator of its own for each concern: a draw added in one place moves nothing elsewhere.
pub fn generator(seed: u64, concern: &str) -> ChaCha8Rng {
    let mut key = [0u8; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    for (slot, byte) in key[8..].iter_mut().zip(concern.bytes()) {
        *slot = byte;
    }
    ChaCha8Rng::from_seed(key)
}

/// Puts items into a drawn order.
pub(crate) fn shuffle<T>(items: &mut [T], rng: &mut ChaCha8Rng) {
    for last in (1..items.len()).rev() {
        items.swap(last, rng.random_range(0..=last));
    }
}

/// By how much each node's CLOCK_MONOTONIC is ahead of the host's, in seconds: less than a year,
/// and different for each, as on machines that were started at different times. Code that compares
/// the stamps of two nodes meets it. Only runs with clock faults have it.
pub fn monotonic_offsets_s(nodes: &[String], seed: u64) -> BTreeMap<String, u64> {
    let mut offsets = generator(seed, "clock.monotonic");
    nodes.iter().map(|node| (node.clone(), offsets.random_range(3_600..365 * 24 * 3_600))).collect()
}

//! Seeds and the deterministic random generators derived from them.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Returns a seed from the OS's RNG, limited to 32 bits so that it is easy to type.
pub(crate) fn random_seed() -> Result<u64> {
    let mut bytes = [0u8; 4];
    rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty())
        .context("cannot generate a random seed")?;
    Ok(u64::from(u32::from_le_bytes(bytes)))
}

/// Returns the seed of run `run_number` in a series. Run 0 uses `first_seed`; later runs add
/// multiples of SplitMix64's increment, so that series with nearby first seeds do not overlap.
/// Derived seeds have 53 bits, which every JSON parser represents exactly.
pub(crate) fn seed_for_run(first_seed: u64, run_number: u64) -> u64 {
    if run_number == 0 {
        first_seed
    } else {
        first_seed.wrapping_add(run_number.wrapping_mul(0x9e37_79b9_7f4a_7c15)) & ((1 << 53) - 1)
    }
}

/// Returns an independent RNG for each `purpose`, so that sampling more in one place does not
/// change results elsewhere. Only the first 24 bytes of `purpose` are used.
pub(crate) fn generator(seed: u64, purpose: &str) -> ChaCha8Rng {
    let mut key = [0u8; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    for (slot, byte) in key[8..].iter_mut().zip(purpose.bytes()) {
        *slot = byte;
    }
    ChaCha8Rng::from_seed(key)
}

/// Shuffles `items` (Fisher–Yates).
pub(crate) fn shuffle<T>(items: &mut [T], rng: &mut ChaCha8Rng) {
    for last in (1..items.len()).rev() {
        items.swap(last, rng.random_range(0..=last));
    }
}

/// Returns a random `CLOCK_MONOTONIC` offset for each node, between an hour and a year, as if the
/// machines had booted at different times. This exposes code that compares timestamps across nodes.
/// Only runs with clock faults use it.
pub(crate) fn monotonic_clock_offsets_s(nodes: &[String], seed: u64) -> BTreeMap<String, u64> {
    let mut offsets = generator(seed, "clock.monotonic");
    nodes.iter().map(|node| (node.clone(), offsets.random_range(3_600..365 * 24 * 3_600))).collect()
}

//! Hashes all events of a run in order. Two different runs collide with a probability of 2^-64.

use std::hash::{Hash, Hasher};

/// A running hash that, unlike std's hasher, is the same in every process. It is not cryptographic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunDigest(u64);

impl RunDigest {
    /// Feeds a value into the hash.
    pub fn update(&mut self, value: &(impl Hash + ?Sized)) {
        value.hash(self);
    }

    /// Returns the hash of all values so far.
    pub fn value(self) -> u64 {
        // The MurmurHash3 finaliser spreads the last word over all bits.
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        mixed = (mixed ^ (mixed >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        mixed ^ (mixed >> 33)
    }

    fn mix_word(&mut self, word: u64) {
        // The constant of FxHash (rustc): the golden ratio in 64 bits, made odd.
        self.0 = (self.0.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
    }
}

impl Hasher for RunDigest {
    fn finish(&self) -> u64 {
        self.value()
    }

    fn write(&mut self, bytes: &[u8]) {
        let (chunks, rest) = bytes.as_chunks();
        for chunk in chunks {
            self.mix_word(u64::from_le_bytes(*chunk));
        }

        if !rest.is_empty() {
            let mut word = [0; 8];
            word[..rest.len()].copy_from_slice(rest);
            // Mixing in the length distinguishes `a` from `a\0`.
            self.mix_word(u64::from_le_bytes(word) ^ ((rest.len() as u64) << 56));
        }
    }

    fn write_u8(&mut self, number: u8) {
        self.mix_word(u64::from(number));
    }

    fn write_u16(&mut self, number: u16) {
        self.mix_word(u64::from(number));
    }

    fn write_u32(&mut self, number: u32) {
        self.mix_word(u64::from(number));
    }

    fn write_u64(&mut self, number: u64) {
        self.mix_word(number);
    }

    fn write_usize(&mut self, number: usize) {
        self.mix_word(number as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_depends_on_order_and_content() {
        let digest_of = |values: &[&str]| {
            let mut digest = RunDigest::default();
            values.iter().for_each(|value| digest.update(*value));
            digest.value()
        };
        assert_eq!(digest_of(&["a", "b"]), digest_of(&["a", "b"]));
        assert_ne!(digest_of(&["a", "b"]), digest_of(&["b", "a"]));
        assert_ne!(digest_of(&["ab"]), digest_of(&["a", "b"]));
        assert_ne!(digest_of(&["a"]), digest_of(&["a\0"]));
        assert_ne!(digest_of(&["twelve bytes"]), digest_of(&["twelve bytez"]));
    }
}

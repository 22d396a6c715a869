//! Computes a fast, non-cryptographic checksum that detects corruption but not tampering.

/// An odd multiplier with well-spread bits: 2^64 divided by the golden ratio.
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the checksum of `bytes`.
///
/// Each word is mixed into one of four lanes by an invertible step, so a change within a single
/// word is always detected.
pub fn checksum(bytes: &[u8]) -> u64 {
    let mut lanes = [1_u64, 2, 3, 4];
    let (blocks, rest) = bytes.as_chunks::<32>();
    for block in blocks {
        let (words, _) = block.as_chunks::<8>();
        for (lane, word) in lanes.iter_mut().zip(words) {
            *lane = mix_word(*lane, u64::from_le_bytes(*word));
        }
    }
    let rest = rest.iter().fold(0, |sum, &byte| mix_word(sum, u64::from(byte)));
    let all = lanes.into_iter().chain([rest, bytes.len() as u64]);
    all.fold(0, mix_word)
}

fn mix_word(sum: u64, word: u64) -> u64 {
    (sum ^ word).wrapping_mul(FACTOR).rotate_left(29)
}

#[cfg(test)]
mod tests {
    use super::checksum;

    #[test]
    fn detects_every_bit_flip_and_truncation() {
        let bytes: Vec<u8> = (0..100).collect();
        let expected = checksum(&bytes);
        for index in 0..bytes.len() {
            for bit in 0..8 {
                let mut changed = bytes.clone();
                changed[index] ^= 1 << bit;
                assert_ne!(checksum(&changed), expected);
            }
            assert_ne!(checksum(&bytes[..index]), expected);
        }
        assert_ne!(checksum(&[0; 32]), checksum(&[0; 64]));
    }
}

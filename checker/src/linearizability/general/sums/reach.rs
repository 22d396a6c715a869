//! Computes subset sums of add amounts as bitsets, so that choosing adds never runs into a dead
//! end.

/// Maximum size of a table, in 64-bit words.
const WORDS_MAX: usize = 1 << 16;

/// For each suffix of a list of amounts, the bitset of its subset sums.
pub(super) struct Reach {
    /// Number of 64-bit words per suffix.
    width: usize,
    bits: Vec<u64>,
}

impl Reach {
    /// Computes the subset sums up to `max_sum`, or returns `None` if the table would be too large.
    pub(super) fn of(amounts: &[i128], most: i128) -> Option<Reach> {
        let width = usize::try_from(most).ok()? / 64 + 1;
        let length = width.checked_mul(amounts.len() + 1).filter(|&words| words <= WORDS_MAX)?;
        let mut bits = vec![0; length];
        bits[length - width] = 1;
        for (place, &amount) in amounts.iter().enumerate().rev() {
            let (here, after) = bits[place * width..(place + 2) * width].split_at_mut(width);
            here.copy_from_slice(after);
            let Ok(amount) = usize::try_from(amount) else { continue };
            let (words, shift) = (amount / 64, amount % 64);
            for to in words..width {
                here[to] |= after[to - words] << shift;
                if shift > 0 && to > words {
                    here[to] |= after[to - words - 1] >> (64 - shift);
                }
            }
        }
        Some(Reach { width, bits })
    }

    /// Returns whether some subset of the amounts from `index` on sums to `amount`.
    pub(super) fn allows(&self, place: usize, amount: i128) -> bool {
        let Ok(amount) = usize::try_from(amount) else { return false };
        amount / 64 < self.width
            && self.bits[place * self.width + amount / 64] >> (amount % 64) & 1 == 1
    }

    /// Returns the table's size in 64-bit words.
    pub(super) fn size(&self) -> usize {
        self.bits.len()
    }
}

#[cfg(test)]
mod tests {
    use super::Reach;

    #[test]
    fn every_sum_of_some_amounts_is_allowed_and_no_other() {
        let amounts = [3, 70, 5, 5, 200, 64, 1];
        let most = 260;
        let reach = Reach::of(&amounts, most).expect("a small choice");
        for place in 0..=amounts.len() {
            let rest = &amounts[place..];
            let sum = |some: u32| -> i128 {
                (0..rest.len()).filter(|at| some >> at & 1 == 1).map(|at| rest[at]).sum()
            };
            let sums: Vec<i128> = (0..1 << rest.len()).map(sum).collect();
            for amount in 0..=most {
                let expected = sums.contains(&amount);
                assert_eq!(reach.allows(place, amount), expected, "{amount} from {place} on");
            }
        }
    }
}

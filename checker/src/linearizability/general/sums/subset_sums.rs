//! Computes subset sums of add amounts as bitsets, so that choosing adds never runs into a dead
//! end.

/// Maximum size of a table, in 64-bit words.
const WORDS_MAX: usize = 1 << 16;

/// For each suffix of a list of amounts, the bitset of its subset sums.
pub(super) struct SubsetSumTable {
    /// Number of 64-bit words per suffix.
    width: usize,
    bits: Vec<u64>,
}

impl SubsetSumTable {
    /// Computes the subset sums up to `max_sum`, or returns `None` if the table would be too large.
    pub(super) fn new(amounts: &[i128], max_sum: i128) -> Option<SubsetSumTable> {
        let width = usize::try_from(max_sum).ok()? / 64 + 1;
        let length = width.checked_mul(amounts.len() + 1).filter(|&words| words <= WORDS_MAX)?;
        let mut bits = vec![0; length];
        bits[length - width] = 1;
        for (index, &amount) in amounts.iter().enumerate().rev() {
            let (here, after) = bits[index * width..(index + 2) * width].split_at_mut(width);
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
        Some(SubsetSumTable { width, bits })
    }

    /// Returns whether some subset of the amounts from `index` on sums to `amount`.
    pub(super) fn is_reachable(&self, index: usize, amount: i128) -> bool {
        let Ok(amount) = usize::try_from(amount) else { return false };
        amount / 64 < self.width
            && self.bits[index * self.width + amount / 64] >> (amount % 64) & 1 == 1
    }

    /// Returns the table's size in 64-bit words.
    pub(super) fn size(&self) -> usize {
        self.bits.len()
    }
}

#[cfg(test)]
mod tests {
    use super::SubsetSumTable;

    #[test]
    fn every_sum_of_some_amounts_is_allowed_and_no_other() {
        let amounts = [3, 70, 5, 5, 200, 64, 1];
        let max_sum = 260;
        let reach = SubsetSumTable::new(&amounts, max_sum).expect("a small choice");
        for index in 0..=amounts.len() {
            let rest = &amounts[index..];
            let sum = |some: u32| -> i128 {
                (0..rest.len()).filter(|at| some >> at & 1 == 1).map(|at| rest[at]).sum()
            };
            let sums: Vec<i128> = (0..1 << rest.len()).map(sum).collect();
            for amount in 0..=max_sum {
                let expected = sums.contains(&amount);
                assert_eq!(reach.is_reachable(index, amount), expected, "{amount} from {index} on");
            }
        }
    }
}

//! Finds the first small number after a position, so that a read need not be compared with every
//! write that it missed.

/// A segment tree of minima over a list of numbers.
pub(super) struct MinTree(Vec<i64>);

impl MinTree {
    pub(super) fn new(numbers: impl ExactSizeIterator<Item = i64>) -> MinTree {
        let n_leaves = numbers.len().next_power_of_two();
        let mut nodes = vec![i64::MAX; n_leaves];
        nodes.extend(numbers);
        nodes.resize(2 * n_leaves, i64::MAX);
        for at in (1..n_leaves).rev() {
            nodes[at] = nodes[2 * at].min(nodes[2 * at + 1]);
        }
        MinTree(nodes)
    }

    /// Replaces the number at `position` with `number`, which is smaller.
    pub(super) fn lower(&mut self, position: usize, number: i64) {
        let mut at = position + self.0.len() / 2;
        while at > 0 && self.0[at] > number {
            (self.0[at], at) = (number, at / 2);
        }
    }

    /// Returns the first position from `from` on whose number is less than `bound`.
    pub(super) fn first_below(&self, from: usize, bound: i64) -> Option<usize> {
        let n_leaves = self.0.len() / 2;
        let mut at = from + n_leaves;
        while self.0[1] >= bound || *self.0.get(at)? >= bound {
            at = (at + 1) >> (at + 1).trailing_zeros();
            if at == 1 || self.0[1] >= bound {
                return None;
            }
        }
        while at < n_leaves {
            at = 2 * at + usize::from(self.0[2 * at] >= bound);
        }
        Some(at - n_leaves)
    }
}

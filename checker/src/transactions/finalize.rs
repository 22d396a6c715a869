//! Whole-history passes that run before checking: they validate the data type of each key and
//! remove aborted elements from the longest lists.

use rustc_hash::{FxHashMap, FxHashSet};

use super::data::{
    MicroOp, Outcome, PackedMicroOp, Transaction, TxnHistory, TxnHistoryError, TxnKey, TxnValue,
};

impl TxnHistory {
    pub(super) fn check_key_types(&self) -> Result<(), TxnHistoryError> {
        const APPENDED: u8 = 1;
        const WRITTEN: u8 = 2;
        let mut kinds = vec![0_u8; self.n_keys()];
        for packed in &self.micro_ops {
            kinds[packed.key().0 as usize] |= match packed.op() {
                MicroOp::Append(_) => APPENDED,
                MicroOp::Write(_) => WRITTEN,
                _ => 0,
            };
        }
        let name = |key: TxnKey| self.key_name(key).to_owned();
        for packed in &self.micro_ops {
            let (key, kind) = (packed.key(), kinds[packed.key().0 as usize]);
            match packed.op() {
                _ if kind == APPENDED | WRITTEN => {
                    return Err(TxnHistoryError::MixedKey(name(key)));
                }
                MicroOp::ReadPrefix(1..) | MicroOp::ReadDivergent(_) if kind == WRITTEN => {
                    return Err(TxnHistoryError::ListInRegister(name(key)));
                }
                MicroOp::ReadValue(_) if kind == APPENDED => {
                    return Err(TxnHistoryError::NoList(name(key)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// An element that a client appended again is excluded, because the retry may have committed.
    fn elements_appended_only_by_aborted_transactions(&self) -> FxHashSet<(TxnKey, TxnValue)> {
        let appends = |transaction: &Transaction| {
            let [begin, end] = transaction.op_range;
            let steps = &self.micro_ops[begin as usize..end as usize];
            steps.iter().filter_map(|packed| match packed.op() {
                MicroOp::Append(value) => Some((packed.key(), value)),
                _ => None,
            })
        };
        let failed = self.transactions.iter().filter(|it| it.outcome == Outcome::Fail);
        let mut aborted: FxHashSet<(TxnKey, TxnValue)> = failed.flat_map(appends).collect();
        let others = self.transactions.iter().filter(|it| it.outcome != Outcome::Fail);
        for element in others.flat_map(appends) {
            aborted.remove(&element);
        }
        aborted
    }

    /// Recomputes a key's longest observed list, ignoring elements that aborted transactions
    /// appended. Such an element can appear in one read and vanish from the next, so that the reads
    /// only seem to disagree. Keys whose reads already agree are skipped.
    pub(super) fn recompute_lists_without_aborted_appends(&mut self) {
        if self.divergent_lists.is_empty() {
            return;
        }
        let aborted = self.elements_appended_only_by_aborted_transactions();
        if aborted.is_empty() {
            return;
        }
        let is_aborted = |key: TxnKey, value: &TxnValue| aborted.contains(&(key, *value));
        let mut longest: FxHashMap<TxnKey, Vec<TxnValue>> = FxHashMap::default();
        for packed in &self.micro_ops {
            if let (key, MicroOp::ReadDivergent(index)) = (packed.key(), packed.op()) {
                let list = self.divergent_lists[index as usize].iter();
                let list: Vec<TxnValue> =
                    list.filter(|value| !is_aborted(key, value)).copied().collect();
                let kept = longest.entry(key).or_insert_with(|| {
                    let old = self.longest_lists[key.0 as usize].iter();
                    old.filter(|value| !is_aborted(key, value)).copied().collect()
                });
                if list.len() > kept.len() {
                    *kept = list;
                }
            }
        }
        // Re-encode every read of these keys against the new longest list.
        for index in 0..self.micro_ops.len() {
            let (key, step) = (self.micro_ops[index].key(), self.micro_ops[index].op());
            let Some(kept) = longest.get(&key) else { continue };
            let Some(list) = self.observed_list(key, step).map(Box::from) else { continue };
            let step = if kept.starts_with(&list) {
                MicroOp::ReadPrefix(list.len() as u32)
            } else {
                let index = self.divergent_lists.len() as u32;
                let committed_elements = list.iter().filter(|value| !is_aborted(key, value));
                if kept.iter().zip(committed_elements.clone()).all(|(one, other)| one == other)
                    && let Some(&first) = list.iter().find(|value| is_aborted(key, value))
                {
                    self.first_aborted.insert(index, first);
                }
                self.divergent_lists.push(list);
                MicroOp::ReadDivergent(index)
            };
            self.micro_ops[index] = PackedMicroOp::new(key, step);
        }
        for (key, list) in longest {
            self.longest_lists[key.0 as usize] = list;
        }
    }
}

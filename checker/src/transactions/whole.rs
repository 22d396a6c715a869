//! Whole-history passes that run before checking: they validate the data type of each key and
//! remove aborted elements from the longest lists.

use rustc_hash::{FxHashMap, FxHashSet};

use super::data::{Key, Outcome, Packed, Refused, Step, Transaction, Transactions, Value};

impl Transactions {
    pub(super) fn check_kinds(&self) -> Result<(), Refused> {
        const APPENDED: u8 = 1;
        const WRITTEN: u8 = 2;
        let mut kinds = vec![0_u8; self.n_keys()];
        for packed in &self.steps {
            kinds[packed.key().0 as usize] |= match packed.step() {
                Step::Append(_) => APPENDED,
                Step::Write(_) => WRITTEN,
                _ => 0,
            };
        }
        let name = |key: Key| self.key_name(key).to_owned();
        for packed in &self.steps {
            let (key, kind) = (packed.key(), kinds[packed.key().0 as usize]);
            match packed.step() {
                _ if kind == APPENDED | WRITTEN => return Err(Refused::MixedKey(name(key))),
                Step::ReadFirst(1..) | Step::ReadOther(_) if kind == WRITTEN => {
                    return Err(Refused::ListInRegister(name(key)));
                }
                Step::ReadValue(_) if kind == APPENDED => return Err(Refused::NoList(name(key))),
                _ => {}
            }
        }
        Ok(())
    }

    /// Recomputes the longest list of each key with divergent reads, ignoring aborted appends. An
    /// aborted element that is observed and later disappears makes otherwise compatible lists
    /// diverge.
    pub(super) fn leave_undone_out(&mut self) {
        if self.others.is_empty() {
            return;
        }
        let failed = |transaction: &&Transaction| transaction.outcome == Outcome::Fail;
        let steps = |transaction: &Transaction| {
            let [begin, end] = transaction.steps;
            &self.steps[begin as usize..end as usize]
        };
        let undone: FxHashSet<(Key, Value)> = self
            .transactions
            .iter()
            .filter(failed)
            .flat_map(steps)
            .filter_map(|packed| match packed.step() {
                Step::Append(value) => Some((packed.key(), value)),
                _ => None,
            })
            .collect();
        if undone.is_empty() {
            return;
        }
        let is_undone = |key: Key, value: &Value| undone.contains(&(key, *value));
        let mut longest: FxHashMap<Key, Vec<Value>> = FxHashMap::default();
        for packed in &self.steps {
            if let (key, Step::ReadOther(place)) = (packed.key(), packed.step()) {
                let list = self.others[place as usize].iter();
                let list: Vec<Value> =
                    list.filter(|value| !is_undone(key, value)).copied().collect();
                let kept = longest.entry(key).or_insert_with(|| {
                    let old = self.lists[key.0 as usize].iter();
                    old.filter(|value| !is_undone(key, value)).copied().collect()
                });
                if list.len() > kept.len() {
                    *kept = list;
                }
            }
        }
        // Re-encode every read of these keys against the new longest list.
        for place in 0..self.steps.len() {
            let (key, step) = (self.steps[place].key(), self.steps[place].step());
            let Some(kept) = longest.get(&key) else { continue };
            let Some(list) = self.list(key, step).map(Box::from) else { continue };
            let step = if kept.starts_with(&list) {
                Step::ReadFirst(list.len() as u32)
            } else {
                let place = self.others.len() as u32;
                let kept_of_it = list.iter().filter(|value| !is_undone(key, value));
                if kept.iter().zip(kept_of_it.clone()).all(|(one, other)| one == other)
                    && let Some(&first) = list.iter().find(|value| is_undone(key, value))
                {
                    self.undone.insert(place, first);
                }
                self.others.push(list);
                Step::ReadOther(place)
            };
            self.steps[place] = Packed::new(key, step);
        }
        for (key, list) in longest {
            self.lists[key.0 as usize] = list;
        }
    }
}

//! Inserts failed compare-and-sets into a linearization of the other operations. These failures
//! show only that the register did not hold the expected value.

use super::effect::{RegisterEffect, RegisterHistory};
use super::nearly_sorted::{self, partition_point_near};
use super::time::{OperationTimes, RegisterOpRef};
use crate::history::values::ValueId;
use crate::parallel;

/// Number of failed compare-and-sets that one parallel task positions.
const CHUNK_LEN: usize = 1 << 14;

/// A linearization with indexes for finding where another operation can be inserted.
///
/// An operation can be inserted at a position if that respects real time: every operation before
/// the position began by its return, and no operation after the position returned before its
/// invocation.
pub(super) struct IndexedLinearization<'a> {
    facts: &'a RegisterHistory<'a>,
    order: Vec<u32>,
    /// The register's value before each position of `order`.
    values: Vec<ValueId>,
    /// For each position, the latest invocation time of the operations up to and including it.
    latest_ns: Vec<i64>,
    /// Suffix minima: the earliest return from each position on.
    earliest_ns: Vec<i64>,
}

/// A linearization with failed compare-and-sets inserted, and those that fit nowhere.
pub(super) struct CasInsertionResult<'a> {
    pub(super) indexed_order: IndexedLinearization<'a>,
    pub(super) unplaced: Vec<RegisterOpRef>,
}

impl<'a> IndexedLinearization<'a> {
    /// Builds the indexes for the linearization `order`. This takes one forward and one backward
    /// pass, which run in parallel if `threads` allows.
    pub(super) fn new(
        history: &'a RegisterHistory<'a>,
        order: Vec<u32>,
        threads: usize,
    ) -> IndexedLinearization<'a> {
        let times = history.times();
        let forwards = || {
            let mut values = Vec::with_capacity(order.len() + 1);
            let mut latest_ns: Vec<i64> = Vec::with_capacity(order.len());
            let (mut value, mut before_ns) = (ValueId::NULL, i64::MIN);
            values.push(value);
            for &index in &order {
                value = history.effect(index).written().unwrap_or(value);
                values.push(value);
                before_ns = before_ns.max(times.invoked_ns(RegisterOpRef::new(index)));
                latest_ns.push(before_ns);
            }
            (values, latest_ns)
        };
        let backwards = || {
            let mut after_ns = OperationTimes::NEVER;
            let mut earliest_ns = vec![0; order.len()];
            for (earliest_ns, &index) in earliest_ns.iter_mut().zip(&order).rev() {
                after_ns = after_ns.min(times.returned_ns(RegisterOpRef::new(index)));
                *earliest_ns = after_ns;
            }
            earliest_ns
        };
        let ((values, latest_ns), earliest_ns) = parallel::join(threads, forwards, backwards);
        IndexedLinearization { facts: history, order, values, latest_ns, earliest_ns }
    }

    pub(super) fn order(&self) -> &[u32] {
        &self.order
    }

    pub(super) fn into_order(self) -> Vec<u32> {
        self.order
    }

    /// Returns the lowest and the highest position at which `operation` can be inserted without
    /// violating real-time order. The search starts at position `hint`.
    pub(super) fn insertion_range(&self, operation: RegisterOpRef, hint: usize) -> (usize, usize) {
        let times = self.facts.times();
        let invoked_ns = times.invoked_ns(operation);
        let first =
            partition_point_near(&self.earliest_ns, hint, |earliest_ns| *earliest_ns < invoked_ns);
        (first, self.first_position_invoked_after(times.returned_ns(operation), first))
    }

    fn first_position_invoked_after(&self, time_ns: i64, hint: usize) -> usize {
        partition_point_near(&self.latest_ns, hint, |latest_ns| *latest_ns <= time_ns)
    }

    /// Returns the register's value just before `position`.
    pub(super) fn value_before(&self, position: usize) -> ValueId {
        self.values[position]
    }

    /// Returns the earliest time at which an operation at or after `position` returned.
    pub(super) fn earliest_return_ns_from_position(&self, position: usize) -> i64 {
        self.earliest_ns.get(position).copied().unwrap_or(OperationTimes::NEVER)
    }

    /// Finds a position for a failed compare-and-set: one that respects real time, and at which the
    /// register does not hold `expected`.
    ///
    /// Three positions are enough to try. The first is that of the invocation time, because
    /// operations inserted there never conflict with each other. The other two are the ends of the
    /// allowed range. Values are unique, so a register that holds `expected` at both ends holds it
    /// in between too.
    ///
    /// The search starts at `hint` and updates it, since calls come roughly in time order.
    fn find_cas_position(
        &self,
        failed_cas: RegisterOpRef,
        expected: ValueId,
        hint: &mut usize,
    ) -> Option<usize> {
        let begun =
            self.first_position_invoked_after(self.facts.times().invoked_ns(failed_cas), *hint);
        *hint = begun;
        if self.values[begun] != expected {
            return Some(begun);
        }
        let (first, last) = self.insertion_range(failed_cas, begun);
        [last, first].into_iter().find(|&position| self.values[position] != expected)
    }

    /// Finds a position in the linearization for each failed compare-and-set. Returns those that
    /// fit, as (position, invocation time, operation index), and those that fit nowhere.
    fn find_cas_positions(
        &self,
        failed_cas: &[RegisterOpRef],
    ) -> (Vec<(usize, i64, u32)>, Vec<RegisterOpRef>) {
        let times = self.facts.times();
        let (mut placed, mut unplaced) = (Vec::with_capacity(failed_cas.len()), Vec::new());
        let mut hint = 0;
        for &cas in failed_cas {
            let (RegisterEffect::ObservedOther(expected), Some(index)) =
                (self.facts.effect_of(cas), cas.operation_index())
            else {
                continue;
            };
            match self.find_cas_position(cas, expected, &mut hint) {
                Some(before) => placed.push((before, times.invoked_ns(cas), index as u32)),
                None => unplaced.push(cas),
            }
        }
        (placed, unplaced)
    }

    /// Inserts as many of the failed compare-and-sets as fit into the order.
    pub(super) fn insert_failed_cas(
        self,
        failed: &[RegisterOpRef],
        threads: usize,
    ) -> CasInsertionResult<'a> {
        let chunks: Vec<&[RegisterOpRef]> = failed.chunks(CHUNK_LEN).collect();
        let (placed, unplaced): (Vec<_>, Vec<_>) =
            parallel::map(&chunks, threads, |_| 0, |chunk| self.find_cas_positions(chunk))
                .into_iter()
                .unzip();
        let (mut placed, mut unplaced) = (placed.concat(), unplaced.concat());
        let times = self.facts.times();
        nearly_sorted::sort_by_key(&mut placed, |placed| *placed);
        // A compare-and-set placed late may have returned before one placed early began.
        let mut latest_ns = i64::MIN;
        placed.retain(|&(_, invoked_ns, index)| {
            let fits = times.returned_ns(RegisterOpRef::new(index)) >= latest_ns;
            if fits {
                latest_ns = latest_ns.max(invoked_ns);
            } else {
                unplaced.push(RegisterOpRef::new(index));
            }
            fits
        });
        unplaced.sort_unstable();
        let placement =
            if placed.is_empty() { self } else { self.insert_operations(&placed, threads) };
        CasInsertionResult { indexed_order: placement, unplaced }
    }

    /// Inserts operations into the linearization. Each of `insertions` is (position, invocation
    /// time, operation index).
    fn insert_operations(
        self,
        insertions: &[(usize, i64, u32)],
        threads: usize,
    ) -> IndexedLinearization<'a> {
        let count = self.order.len() + insertions.len();
        let forwards = || {
            let (mut order, mut values, mut latest_ns): (_, _, Vec<i64>) = (
                Vec::with_capacity(count),
                Vec::with_capacity(count + 1),
                Vec::with_capacity(count),
            );
            let (mut from, mut before_ns) = (0, i64::MIN);
            for &(before, invoked_ns, index) in insertions {
                order.extend(&self.order[from..before]);
                values.extend(&self.values[from..before]);
                latest_ns.extend(
                    self.latest_ns[from..before].iter().map(|latest_ns| before_ns.max(*latest_ns)),
                );
                from = before;
                before_ns = before_ns.max(invoked_ns);
                order.push(index);
                values.push(self.values[before]);
                latest_ns.push(
                    latest_ns.last().map_or(before_ns, |latest_ns| before_ns.max(*latest_ns)),
                );
            }
            order.extend(&self.order[from..]);
            values.extend(&self.values[from..]);
            latest_ns
                .extend(self.latest_ns[from..].iter().map(|latest_ns| before_ns.max(*latest_ns)));
            (order, values, latest_ns)
        };
        let backwards = || {
            let times = self.facts.times();
            let mut earliest_ns = vec![OperationTimes::NEVER; count + 1];
            let (mut to, mut end, mut after_ns) = (self.order.len(), count, OperationTimes::NEVER);
            for &(before, _, index) in insertions.iter().rev() {
                let segment = &self.earliest_ns[before..to];
                for (earliest_ns, of_order) in
                    earliest_ns[end - segment.len()..end].iter_mut().zip(segment)
                {
                    *earliest_ns = after_ns.min(*of_order);
                }
                end -= segment.len() + 1;
                to = before;
                after_ns = after_ns.min(times.returned_ns(RegisterOpRef::new(index)));
                earliest_ns[end] = after_ns.min(earliest_ns[end + 1]);
            }
            for (earliest_ns, of_order) in
                earliest_ns[..end].iter_mut().zip(&self.earliest_ns[..to])
            {
                *earliest_ns = after_ns.min(*of_order);
            }
            earliest_ns.truncate(count);
            earliest_ns
        };
        let ((order, values, latest_ns), earliest_ns) =
            parallel::join(threads, forwards, backwards);
        IndexedLinearization { facts: self.facts, order, values, latest_ns, earliest_ns }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::History;

    /// Builds a history with one failed compare-and-set per `(begin, end)` interval.
    fn history(times: &[(u64, u64)]) -> History {
        let line = |process: usize, kind: &str, time: u64| {
            format!(
                r#"{{"time":{time},"type":"{kind}","process":{process},"f":"cas","value":[1,2]}}"#
            )
        };
        let mut lines: Vec<(u64, usize, String)> = Vec::new();
        for (process, &(begin, end)) in times.iter().enumerate() {
            lines.push((begin, 0, line(process, "invoke", begin)));
            lines.push((end, 1, line(process, "fail", end)));
        }
        lines.sort();
        let text: Vec<String> = lines.into_iter().map(|(.., line)| line).collect();
        History::read(text.join("\n").as_bytes()).unwrap()
    }

    #[test]
    fn merging_matches_rebuilding_the_index() {
        let times: Vec<(u64, u64)> =
            (0..60_u64).map(|n| (10 + n * 7 % 200, 220 + n * 13 % 90)).collect();
        let history = history(&times);
        let facts = RegisterHistory::new(&history, 1);
        for (every, threads) in [(2, 1), (3, 2), (1, 2), (60, 1)] {
            let (late, base): (Vec<u32>, Vec<u32>) = (0..60).partition(|index| index % every == 0);
            let placed: Vec<(usize, i64, u32)> = late
                .iter()
                .map(|&index| {
                    let before = base.len() * index as usize / 60;
                    (before, facts.times().invoked_ns(RegisterOpRef::new(index)), index)
                })
                .collect();
            let merged =
                IndexedLinearization::new(&facts, base, 1).insert_operations(&placed, threads);
            let rebuilt = IndexedLinearization::new(&facts, merged.order.clone(), 1);
            assert_eq!(merged.order.len(), 60);
            assert_eq!(merged.values, rebuilt.values);
            assert_eq!(merged.latest_ns, rebuilt.latest_ns);
            assert_eq!(merged.earliest_ns, rebuilt.earliest_ns);
        }
    }
}

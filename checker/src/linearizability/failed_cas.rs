//! Inserts failed compare-and-sets into a linearization of the other operations. These failures
//! show only that the register did not hold the expected value.

use super::effect::{RegisterEffect, RegisterHistory};
use super::nearly_sorted::{self, partition_point_near};
use super::time::{OperationTimes, RegisterOpRef};
use crate::history::values::ValueId;
use crate::parallel;

/// Number of failed compare-and-sets that one parallel task positions.
const CHUNK_LEN: usize = 1 << 14;

/// A linearization, indexed to find where further operations can be inserted.
///
/// An operation fits before position i exactly if nothing before i began after its return, and
/// nothing from i on returned before its invocation.
pub(super) struct IndexedOrder<'a> {
    facts: &'a RegisterHistory<'a>,
    order: Vec<u32>,
    /// The register's value before each position of `order`.
    values: Vec<ValueId>,
    /// Prefix maxima: the latest invocation up to and including each position.
    latest_ns: Vec<i64>,
    /// Suffix minima: the earliest return from each position on.
    earliest_ns: Vec<i64>,
}

/// A linearization with failed compare-and-sets inserted, and those that fit nowhere.
pub(super) struct CasInsertion<'a> {
    pub(super) indexed_order: IndexedOrder<'a>,
    pub(super) unplaced: Vec<RegisterOpRef>,
}

impl<'a> IndexedOrder<'a> {
    /// Indexes `order` in two independent passes, which run in parallel if `threads` allows.
    pub(super) fn new(
        facts: &'a RegisterHistory<'a>,
        order: Vec<u32>,
        threads: usize,
    ) -> IndexedOrder<'a> {
        let times = facts.times();
        let forwards = || {
            let mut values = Vec::with_capacity(order.len() + 1);
            let mut latest_ns: Vec<i64> = Vec::with_capacity(order.len());
            let (mut value, mut before_ns) = (ValueId::NULL, i64::MIN);
            values.push(value);
            for &index in &order {
                value = facts.effect(index).written().unwrap_or(value);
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
        IndexedOrder { facts, order, values, latest_ns, earliest_ns }
    }

    pub(super) fn order(&self) -> &[u32] {
        &self.order
    }

    pub(super) fn into_order(self) -> Vec<u32> {
        self.order
    }

    /// Returns the first and last position before which `operation` can be inserted. The search
    /// starts at `near`.
    pub(super) fn insertion_range(&self, operation: RegisterOpRef, near: usize) -> (usize, usize) {
        let times = self.facts.times();
        let invoked_ns = times.invoked_ns(operation);
        let first =
            partition_point_near(&self.earliest_ns, near, |earliest_ns| *earliest_ns < invoked_ns);
        (first, self.prefix_invoked_by(times.returned_ns(operation), first))
    }

    fn prefix_invoked_by(&self, time_ns: i64, near: usize) -> usize {
        partition_point_near(&self.latest_ns, near, |latest_ns| *latest_ns <= time_ns)
    }

    /// Returns the register's value just before `position`.
    pub(super) fn value_before(&self, position: usize) -> ValueId {
        self.values[position]
    }

    /// Returns the earliest return time from `position` on.
    pub(super) fn earliest_ns(&self, position: usize) -> i64 {
        self.earliest_ns.get(position).copied().unwrap_or(OperationTimes::NEVER)
    }

    /// Finds a position where `operation` fits and the register does not hold `expected`. Values
    /// are unique, so `expected` is held during one contiguous range, and testing both ends
    /// suffices. The invocation point is tried first, because operations inserted there never
    /// conflict. `near` is a search hint, updated for the next call, since calls come roughly in
    /// time order.
    fn find_position(
        &self,
        operation: RegisterOpRef,
        expected: ValueId,
        near: &mut usize,
    ) -> Option<usize> {
        let begun = self.prefix_invoked_by(self.facts.times().invoked_ns(operation), *near);
        *near = begun;
        if self.values[begun] != expected {
            return Some(begun);
        }
        let (first, last) = self.insertion_range(operation, begun);
        [last, first].into_iter().find(|&position| self.values[position] != expected)
    }

    /// Returns the insertion positions for `failed`, and the compare-and-sets that have none.
    fn find_positions(
        &self,
        failed: &[RegisterOpRef],
    ) -> (Vec<(usize, i64, u32)>, Vec<RegisterOpRef>) {
        let times = self.facts.times();
        let (mut placed, mut unplaced) = (Vec::with_capacity(failed.len()), Vec::new());
        let mut near = 0;
        for &cas in failed {
            let (RegisterEffect::ObservedOther(expected), Some(index)) =
                (self.facts.effect_at(cas), cas.operation())
            else {
                continue;
            };
            match self.find_position(cas, expected, &mut near) {
                Some(before) => placed.push((before, times.invoked_ns(cas), index as u32)),
                None => unplaced.push(cas),
            }
        }
        (placed, unplaced)
    }

    /// Inserts as many of the failed compare-and-sets as fit into the order.
    pub(super) fn insert_failed(
        self,
        failed: &[RegisterOpRef],
        threads: usize,
    ) -> CasInsertion<'a> {
        let chunks: Vec<&[RegisterOpRef]> = failed.chunks(CHUNK_LEN).collect();
        let (placed, unplaced): (Vec<_>, Vec<_>) =
            parallel::map(&chunks, threads, |_| 0, |chunk| self.find_positions(chunk))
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
        let placement = if placed.is_empty() { self } else { self.merge(&placed, threads) };
        CasInsertion { indexed_order: placement, unplaced }
    }

    /// Merges `placed` into the order. Each entry is (position, invocation time, operation index).
    fn merge(self, placed: &[(usize, i64, u32)], threads: usize) -> IndexedOrder<'a> {
        let count = self.order.len() + placed.len();
        let forwards = || {
            let (mut order, mut values, mut latest_ns): (_, _, Vec<i64>) = (
                Vec::with_capacity(count),
                Vec::with_capacity(count + 1),
                Vec::with_capacity(count),
            );
            let (mut from, mut before_ns) = (0, i64::MIN);
            for &(before, invoked_ns, index) in placed {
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
            for &(before, _, index) in placed.iter().rev() {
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
        IndexedOrder { facts: self.facts, order, values, latest_ns, earliest_ns }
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
            let merged = IndexedOrder::new(&facts, base, 1).merge(&placed, threads);
            let rebuilt = IndexedOrder::new(&facts, merged.order.clone(), 1);
            assert_eq!(merged.order.len(), 60);
            assert_eq!(merged.values, rebuilt.values);
            assert_eq!(merged.latest_ns, rebuilt.latest_ns);
            assert_eq!(merged.earliest_ns, rebuilt.earliest_ns);
        }
    }
}

//! Computes the range of values that a counter can have had when an addition took effect.

use super::super::WitnessOperation;
use super::super::object::TimedOperation;
use super::CounterAddition;

/// Bounds a counter's value at any time, using running totals of the amounts of invoked additions
/// and of completed additions.
pub(super) struct CounterBounds {
    invoked: AmountPrefixSums,
    completed: AmountPrefixSums,
}

/// Running totals of the amounts added to a counter, sorted by time. Each entry is `(time_ns, [sum
/// of negative amounts, sum of positive amounts])`.
struct AmountPrefixSums(Vec<(i64, [i128; 2])>);

impl CounterBounds {
    pub(super) fn new(additions: &[CounterAddition<'_>]) -> CounterBounds {
        let sums = |time_ns: fn(&TimedOperation<'_>) -> i64| {
            AmountPrefixSums::new(additions.iter().map(|one| (time_ns(&one.op), one.amount.into())))
        };
        CounterBounds { invoked: sums(|op| op.start_ns), completed: sums(|op| op.end_ns) }
    }

    /// Returns whether `addition` returned a value that the counter could have had, or no value at
    /// all. `returns_new_value` says whether additions return the value after the addition rather
    /// than before it.
    pub(super) fn is_result_possible(
        &self,
        addition: &CounterAddition<'_>,
        returns_new_value: bool,
    ) -> bool {
        let Some(number) = addition.returned else { return true };
        let own = i128::from(addition.amount);
        let op = &addition.op;
        let [subtracted, added] = self.completed.sums_until(op.start_ns, false);
        let certain = subtracted + added;
        let [mut less, mut more] = self.invoked.sums_until(op.end_ns, true);
        (less, more) = (less - subtracted, more - added);
        if own < 0 {
            less -= own
        } else {
            more -= own
        };
        let held = i128::from(number) - certain - if returns_new_value { own } else { 0 };
        (less..=more).contains(&held)
    }
}

impl AmountPrefixSums {
    fn new(amounts: impl Iterator<Item = (i64, i128)>) -> AmountPrefixSums {
        let mut sums: Vec<(i64, [i128; 2])> =
            amounts.map(|(time_ns, amount)| (time_ns, [amount.min(0), amount.max(0)])).collect();
        sums.sort_unstable();
        let mut sum = [0, 0];
        for (_, amounts) in &mut sums {
            sum = [sum[0] + amounts[0], sum[1] + amounts[1]];
            *amounts = sum;
        }
        AmountPrefixSums(sums)
    }

    /// Returns `[sum of negative amounts, sum of positive
    /// amounts]` for the additions before `time_ns`. If `inclusive`, those at exactly `time_ns`
    /// count too.
    fn sums_until(&self, time_ns: i64, inclusive: bool) -> [i128; 2] {
        let count =
            self.0.partition_point(
                |&(at_ns, _)| {
                    if inclusive { at_ns <= time_ns } else { at_ns < time_ns }
                },
            );
        count.checked_sub(1).map_or([0, 0], |last| self.0[last].1)
    }
}

/// Returns the other additions that may have affected the results of the two operations in `pair`,
/// for display in a witness. These are all additions that were invoked before both operations had
/// completed.
///
/// To keep the witness short, additions that finished before the pair began are shown as one sum.
/// So are those that ran entirely between the two.
pub(super) fn additions_affecting(
    additions: &[CounterAddition<'_>],
    pair: [&TimedOperation<'_>; 2],
) -> Vec<WitnessOperation> {
    let [first, second] =
        if pair[0].start_ns <= pair[1].start_ns { pair } else { [pair[1], pair[0]] };
    let until_ns = first.end_ns.max(second.end_ns);
    let (mut before, mut between, mut witnesses) = (Vec::new(), Vec::new(), Vec::new());
    for op in additions.iter().map(|addition| &addition.op) {
        if op.index == first.index || op.index == second.index || op.start_ns > until_ns {
            continue;
        }
        if op.end_ns < first.start_ns {
            before.push(op.index);
        } else if op.start_ns > first.end_ns && op.end_ns < second.start_ns {
            between.push(op.index);
        } else {
            witnesses.push(WitnessOperation::new(op.index));
        }
    }
    witnesses
        .extend([before, between].into_iter().filter_map(WitnessOperation::from_counter_additions));
    witnesses
}

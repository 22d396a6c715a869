//! Checks that every counter read lies between the least and greatest sums that the adds allow at
//! that time.
//!
//! This check can only refute. Some sums within the bounds are unreachable: with one pending add of
//! 5, no read can return 3. Jepsen's `counter` checker stops here and accepts that read; Squall
//! goes on to search.

use super::fast::FastResult;
use super::problem::SearchProblem;
use crate::model::CounterOp;

pub(super) fn check_counter_read_bounds(problem: &SearchProblem<CounterOp>) -> FastResult {
    let mut invoked: Vec<(i64, i128)> = Vec::new();
    let mut completed: Vec<(i64, i128)> = Vec::new();
    let mut reads = Vec::new();
    for (number, item) in (0..).zip(&problem.items) {
        match *problem.op(number) {
            CounterOp::Add(amount) => {
                invoked.push((item.invoked_ns, amount.into()));
                if item.must_take_effect() {
                    completed.push((item.returned_ns, amount.into()));
                }
            }
            CounterOp::Read(observed) if item.must_take_effect() => reads.push((number, observed)),
            CounterOp::ReadNothing if item.must_take_effect() => reads.push((number, 0)),
            CounterOp::Read(_) | CounterOp::ReadNothing => {}
            CounterOp::Set(_) => return FastResult::Unknown,
        }
    }
    let (invoked, completed) = (RunningSums::new(invoked), RunningSums::new(completed));
    for (read, observed) in reads {
        let item = problem.items[read as usize];
        let (completed, invoked) =
            (completed.sum_before(item.invoked_ns), invoked.sum_through(item.returned_ns));
        if (completed.positive + invoked.negative..=invoked.positive + completed.negative)
            .contains(&observed)
        {
            continue;
        }
        let is_involved = |number: &u32| {
            let other = problem.items[*number as usize];
            *number == read
                || (matches!(problem.op(*number), CounterOp::Add(_))
                    && other.invoked_ns <= item.returned_ns)
        };
        return FastResult::Refuted {
            items: (0..problem.items.len() as u32).filter(is_involved).collect(),
            values: Vec::new(),
        };
    }
    FastResult::Unknown
}

/// The total of a counter's increments and, separately, of its decrements.
#[derive(Clone, Copy, Default)]
struct CounterDeltaSums {
    positive: i128,
    negative: i128,
}

/// Prefix sums of amounts, sorted by time.
struct RunningSums(Vec<(i64, CounterDeltaSums)>);

impl RunningSums {
    fn new(mut amounts: Vec<(i64, i128)>) -> RunningSums {
        amounts.sort_unstable();
        let mut sum = CounterDeltaSums::default();
        let running = amounts.into_iter().map(|(at_ns, amount)| {
            sum = CounterDeltaSums {
                positive: sum.positive + amount.max(0),
                negative: sum.negative + amount.min(0),
            };
            (at_ns, sum)
        });
        RunningSums(running.collect())
    }

    fn sum_of_first(&self, count: usize) -> CounterDeltaSums {
        count.checked_sub(1).map_or_else(CounterDeltaSums::default, |last| self.0[last].1)
    }

    fn sum_before(&self, time_ns: i64) -> CounterDeltaSums {
        self.sum_of_first(self.0.partition_point(|&(at_ns, _)| at_ns < time_ns))
    }

    fn sum_through(&self, time_ns: i64) -> CounterDeltaSums {
        self.sum_of_first(self.0.partition_point(|&(at_ns, _)| at_ns <= time_ns))
    }
}

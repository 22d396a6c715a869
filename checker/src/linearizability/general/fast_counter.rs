//! Checks that every counter read lies between the least and greatest sums that the adds allow at
//! that time.
//!
//! This check can only refute. Some sums within the bounds are unreachable: with one pending add of
//! 5, no read can return 3. Jepsen's `counter` checker stops here and accepts that read; Squall
//! goes on to search.

use super::fast::Fast;
use super::problem::Problem;
use crate::model::CounterOp;

pub(super) fn decide(problem: &Problem<CounterOp>) -> Fast {
    let mut begun: Vec<(i64, i128)> = Vec::new();
    let mut done: Vec<(i64, i128)> = Vec::new();
    let mut reads = Vec::new();
    for (number, item) in (0..).zip(&problem.items) {
        match *problem.op(number) {
            CounterOp::Add(amount) => {
                begun.push((item.invoked_ns, amount.into()));
                if item.is_required() {
                    done.push((item.returned_ns, amount.into()));
                }
            }
            CounterOp::Read(seen) if item.is_required() => reads.push((number, seen)),
            CounterOp::Read(_) => {}
        }
    }
    let (begun, done) = (Sums::of(begun), Sums::of(done));
    for (read, seen) in reads {
        let item = problem.items[read as usize];
        let (done, begun) = (done.before(item.invoked_ns), begun.until(item.returned_ns));
        if (done.added + begun.taken..=begun.added + done.taken).contains(&seen) {
            continue;
        }
        let concerned = |number: &u32| {
            let of = problem.items[*number as usize];
            *number == read
                || (matches!(problem.op(*number), CounterOp::Add(_))
                    && of.invoked_ns <= item.returned_ns)
        };
        return Fast::Refuted {
            items: (0..problem.items.len() as u32).filter(concerned).collect(),
            values: Vec::new(),
        };
    }
    Fast::Open
}

/// A sum of adds, split into its positive and negative parts.
#[derive(Clone, Copy, Default)]
struct Sum {
    added: i128,
    taken: i128,
}

/// Prefix sums of amounts, sorted by time.
struct Sums(Vec<(i64, Sum)>);

impl Sums {
    fn of(mut amounts: Vec<(i64, i128)>) -> Sums {
        amounts.sort_unstable();
        let mut sum = Sum::default();
        let running = amounts.into_iter().map(|(at_ns, amount)| {
            sum = Sum { added: sum.added + amount.max(0), taken: sum.taken + amount.min(0) };
            (at_ns, sum)
        });
        Sums(running.collect())
    }

    fn first(&self, count: usize) -> Sum {
        count.checked_sub(1).map_or_else(Sum::default, |last| self.0[last].1)
    }

    fn before(&self, time_ns: i64) -> Sum {
        self.first(self.0.partition_point(|&(at_ns, _)| at_ns < time_ns))
    }

    fn until(&self, time_ns: i64) -> Sum {
        self.first(self.0.partition_point(|&(at_ns, _)| at_ns <= time_ns))
    }
}

//! Computes the range of values that a counter can have had when an addition took effect.

use super::super::Exhibit;
use super::super::object::Act;
use super::Addition;

/// Running totals of the additions that were invoked, and of those that completed, by each time.
pub(super) struct Bounds {
    begun: Sums,
    ended: Sums,
}

/// Prefix sums over time: `(time_ns, [sum of negative amounts, sum of positive amounts])`.
struct Sums(Vec<(i64, [i128; 2])>);

impl Bounds {
    pub(super) fn of(additions: &[Addition<'_>]) -> Bounds {
        let sums = |time_ns: fn(&Act<'_>) -> i64| {
            Sums::of(additions.iter().map(|one| (time_ns(&one.act), one.amount.into())))
        };
        Bounds { begun: sums(|act| act.began_ns), ended: sums(|act| act.ended_ns) }
    }

    /// Returns whether the addition's result can be the counter's value after it (or before it, if
    /// `after` is false). An addition without a result always passes.
    pub(super) fn allow(&self, addition: &Addition<'_>, after: bool) -> bool {
        let Some(number) = addition.returned else { return true };
        let own = i128::from(addition.amount);
        let act = &addition.act;
        let [taken, added] = self.ended.until(act.began_ns, false);
        let certain = taken + added;
        let [mut less, mut more] = self.begun.until(act.ended_ns, true);
        (less, more) = (less - taken, more - added);
        if own < 0 {
            less -= own
        } else {
            more -= own
        };
        let held = i128::from(number) - certain - if after { own } else { 0 };
        (less..=more).contains(&held)
    }
}

impl Sums {
    fn of(amounts: impl Iterator<Item = (i64, i128)>) -> Sums {
        let mut sums: Vec<(i64, [i128; 2])> =
            amounts.map(|(time_ns, amount)| (time_ns, [amount.min(0), amount.max(0)])).collect();
        sums.sort_unstable();
        let mut sum = [0, 0];
        for (_, amounts) in &mut sums {
            sum = [sum[0] + amounts[0], sum[1] + amounts[1]];
            *amounts = sum;
        }
        Sums(sums)
    }

    /// Returns the sums of the amounts before `time_ns`, or up to and including it if `inclusive`.
    fn until(&self, time_ns: i64, also_then: bool) -> [i128; 2] {
        let count =
            self.0.partition_point(
                |&(at_ns, _)| {
                    if also_then { at_ns <= time_ns } else { at_ns < time_ns }
                },
            );
        count.checked_sub(1).map_or([0, 0], |last| self.0[last].1)
    }
}

/// Returns witnesses for all other additions invoked by the time both of `pair` completed. Those
/// that lie wholly before the pair are merged into one sum, as are those wholly between the two.
pub(super) fn others(additions: &[Addition<'_>], named: [&Act<'_>; 2]) -> Vec<Exhibit> {
    let [first, second] =
        if named[0].began_ns <= named[1].began_ns { named } else { [named[1], named[0]] };
    let until_ns = first.ended_ns.max(second.ended_ns);
    let (mut before, mut between, mut open) = (Vec::new(), Vec::new(), Vec::new());
    for act in additions.iter().map(|addition| &addition.act) {
        if act.place == first.place || act.place == second.place || act.began_ns > until_ns {
            continue;
        }
        if act.ended_ns < first.began_ns {
            before.push(act.place);
        } else if act.began_ns > first.ended_ns && act.ended_ns < second.began_ns {
            between.push(act.place);
        } else {
            open.push(Exhibit::whole(act.place));
        }
    }
    open.extend([before, between].into_iter().filter_map(Exhibit::sum));
    open
}

//! Explains a violation claim in a sentence: which process did what, when, and why that is
//! impossible.

use super::{SHOWN_CHARS_MAX, describe, model};
use crate::escape::printable;
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::linearizability::general::{Refutation, ViolationClaim};
use crate::model::{CounterModel, CounterOp, Model, ModelCall, ModelValue};
use crate::seconds::digits_to_distinguish;
use crate::sorting::LightSort as _;

/// Formats the explanation of one refuted object.
pub(super) struct ClaimExplainer<'a> {
    pub(super) history: &'a History,
    indices: &'a [u32],
    pub(super) refutation: &'a Refutation,
    pub(super) claim: Option<&'a ViolationClaim>,
    /// Decimal places of the displayed times.
    pub(super) digits: usize,
}

/// Maximum number of values or operations that a sentence lists.
const CHAIN_SHOWN_MAX: usize = 5;

impl<'a> ClaimExplainer<'a> {
    pub(super) fn new(
        history: &'a History,
        indices: &'a [u32],
        refutation: &'a Refutation,
        claim: Option<&'a ViolationClaim>,
    ) -> ClaimExplainer<'a> {
        let mut explainer = ClaimExplainer { history, indices, refutation, claim, digits: 9 };
        explainer.digits = explainer.time_digits();
        explainer
    }

    /// Returns the sorted indices of the operations that demonstrate `claim`.
    pub(super) fn evidence(&self, claim: &ViolationClaim) -> Vec<usize> {
        let mut indices = claim.operations();
        match claim {
            ViolationClaim::DequeuedTooOften { dequeues } => {
                let value = self.observed_value(dequeues[0]);
                indices.extend(self.find_calls("enqueue", &value));
            }
            ViolationClaim::OutOfOrder { first, .. } => indices.extend(self.first_dequeue(*first)),
            ViolationClaim::NotEmpty { there, .. } => {
                indices.extend(there.iter().filter_map(|&enqueue| self.first_dequeue(enqueue)))
            }
            ViolationClaim::NeverAdded { value, .. } => {
                indices.extend(self.find_calls("add", &ModelValue::from_json(value)).first())
            }
            ViolationClaim::Missing { value, .. } => indices.extend(self.first_add(value)),
            ViolationClaim::Overtaken { saw, .. } => indices.extend(self.first_add(saw)),
            ViolationClaim::Forked { only_one, only_other, .. } => {
                indices.extend(
                    [only_one, only_other].into_iter().filter_map(|value| self.first_add(value)),
                );
            }
            ViolationClaim::Unbalanced { first, last } => {
                indices.extend(self.lock_ops_in_span(*first, *last))
            }
            ViolationClaim::ListedTwice { .. } | ViolationClaim::OutOfBounds { .. } => {}
        }
        indices.sort_unstable();
        indices.dedup();
        indices
    }

    pub(super) fn sentence(&self) -> String {
        match self.claim {
            Some(claim) => self.claim_sentence(claim),
            None => self.window_sentence(),
        }
    }

    fn claim_sentence(&self, claim: &ViolationClaim) -> String {
        match *claim {
            ViolationClaim::DequeuedTooOften { ref dequeues } => {
                self.dequeued_too_often_sentence(dequeues)
            }
            ViolationClaim::OutOfOrder { first, second, taken } => {
                let (x, y) = (self.format_argument(first), self.format_argument(second));
                format!(
                    "process {} finished enqueuing {x} at {}, before process {} began to enqueue \
                     {y} at {}, but {y} was dequeued first, by process {} at {}",
                    self.process_name(first),
                    self.format_returned(first),
                    self.process_name(second),
                    self.format_invoked(second),
                    self.process_name(taken),
                    self.format_returned(taken)
                )
            }
            ViolationClaim::NotEmpty { empty, ref there } => {
                let found = format!(
                    "a dequeue by process {} ({} to {}) found the queue empty",
                    self.process_name(empty),
                    self.format_invoked(empty),
                    self.format_returned(empty)
                );
                match there[..] {
                    [enqueue] => format!(
                        "{found}, although {} had been in the queue since {}",
                        self.format_argument(enqueue),
                        self.format_returned(enqueue)
                    ),
                    _ => format!(
                        "{found}, although at every instant of that dequeue the queue held at \
                         least one of {}",
                        self.format_enqueued_values(there)
                    ),
                }
            }
            ViolationClaim::Unbalanced { first, last } => self.unbalanced_sentence(first, last),
            ViolationClaim::OutOfBounds { read } => self.out_of_bounds_sentence(read),
            _ => self.set_claim_sentence(claim),
        }
    }

    fn set_claim_sentence(&self, claim: &ViolationClaim) -> String {
        match claim {
            ViolationClaim::NeverAdded { read, value } => {
                let holds = self.describe_membership(*read, ["contains", "found"], value);
                match self.find_calls("add", &ModelValue::from_json(value)).first() {
                    Some(&add) if self.operation(add).outcome == Outcome::Fail => {
                        format!(
                            "{holds}, although the add of that element by process {} failed at {}",
                            self.process_name(add),
                            self.format_returned(add)
                        )
                    }
                    Some(&add) => format!(
                        "{holds}, before process {} began to add it at {}",
                        self.process_name(add),
                        self.format_invoked(add)
                    ),
                    None => format!("{holds}, which no client added"),
                }
            }
            ViolationClaim::Missing { read, known, value } => {
                let (lacks, value) = (self.describe_missing(*read, value), format_value(value));
                match self.history.function(self.operation(*known)) {
                    "add" => format!(
                        "{lacks}, although process {} had finished adding that element at {}",
                        self.process_name(*known),
                        self.format_returned(*known)
                    ),
                    _ => format!(
                        "{lacks}, although process {} had already seen {value} in the set at {}",
                        self.process_name(*known),
                        self.format_returned(*known)
                    ),
                }
            }
            ViolationClaim::Overtaken { read, first, lacks, saw } => format!(
                "{} but contains {}, whose add began only after the add of {} by process {} had \
                 finished at {}",
                self.describe_missing(*read, lacks),
                format_value(saw),
                format_value(lacks),
                self.process_name(*first),
                self.format_returned(*first)
            ),
            ViolationClaim::Forked { one, other, only_one, only_other } => {
                let (a, b) = (format_value(only_one), format_value(only_other));
                format!(
                    "{} contains {a} but not {b}, while {} contains {b} but not {a}, and neither \
                     element was removed",
                    self.describe_read(*one),
                    self.describe_read(*other)
                )
            }
            ViolationClaim::ListedTwice { read, value } => {
                format!("{} contains {} twice", self.describe_read(*read), format_value(value))
            }
            _ => String::new(),
        }
    }

    fn dequeued_too_often_sentence(&self, dequeues: &[usize]) -> String {
        let value = self.observed_value(dequeues[0]);
        let enqueues = self.find_calls("enqueue", &value);
        let value = format_value(&value.to_string());
        let done = |index: &usize| self.operation(*index).outcome != Outcome::Fail;
        if let [dequeue] = *dequeues {
            let dequeued = format!(
                "process {} dequeued {value} at {}",
                self.process_name(dequeue),
                self.format_returned(dequeue)
            );
            return match (enqueues.iter().find(|index| done(index)), enqueues.first()) {
                (Some(&enqueue), _) => format!(
                    "{dequeued}, before process {} began to enqueue it at {}",
                    self.process_name(enqueue),
                    self.format_invoked(enqueue)
                ),
                (None, Some(&enqueue)) => format!(
                    "{dequeued}, although the enqueue of that element by process {} failed at {}",
                    self.process_name(enqueue),
                    self.format_returned(enqueue)
                ),
                (None, None) => format!("{dequeued}, but no client enqueued that element"),
            };
        }
        let by: Vec<String> = dequeues
            .iter()
            .take(CHAIN_SHOWN_MAX)
            .map(|&dequeue| {
                format!(
                    "by process {} at {}",
                    self.process_name(dequeue),
                    self.format_returned(dequeue)
                )
            })
            .collect();
        let until_ns =
            dequeues.iter().filter_map(|&index| self.operation(index).returned_ns()).max();
        let begun =
            |index: &&usize| done(index) && Some(self.operation(**index).invoked_ns) <= until_ns;
        let count = enqueues.iter().filter(begun).count();
        format!(
            "{value} was dequeued {} ({}), but by then it had been enqueued {}",
            format_times(dequeues.len()),
            by.join(", "),
            format_times(count)
        )
    }

    fn unbalanced_sentence(&self, first: Option<usize>, last: usize) -> String {
        let (same_kind, others) = self.lock_ops_by_kind(first, last);
        let process = self.process_name(last);
        let acquires = self.function_name(last) == "acquire";
        match (acquires, &same_kind[..], others.len()) {
            (true, &[holder, _], 0) => format!(
                "process {process} acquired the lock at {}, although process {} had held it since \
                 {} and no release had begun",
                self.format_returned(last),
                self.process_name(holder),
                self.format_returned(holder)
            ),
            (false, _, 0) if first.is_none() => {
                format!(
                    "process {process} released the lock at {}, although no client had acquired it",
                    self.format_returned(last)
                )
            }
            _ => {
                let (one, other) =
                    if acquires { ("acquired", "release") } else { ("released", "acquire") };
                let since = first.map_or_else(
                    || "the start of the history".to_owned(),
                    |first| self.format_invoked(first),
                );
                let in_progress = match others.len() {
                    0 => format!("no {other} was in progress"),
                    1 => format!("only 1 {other} was in progress"),
                    n => format!("only {n} {other}s were in progress"),
                };
                format!(
                    "the lock was {one} {} between {since} and {}, most recently by process \
                     {process}, but {in_progress} during that time",
                    format_times(same_kind.len()),
                    self.format_returned(last)
                )
            }
        }
    }

    /// Returns the lock operations of `last`'s kind inside the span, and those of the opposite kind
    /// that overlap it.
    pub(super) fn lock_ops_by_kind(
        &self,
        first: Option<usize>,
        last: usize,
    ) -> (Vec<usize>, Vec<usize>) {
        let from_ns = first.map_or(0, |first| self.operation(first).invoked_ns);
        let until_ns = self.latest_effect_ns(last);
        let own = self.function_name(last);
        let (mut same_kind, mut others) = (Vec::new(), Vec::new());
        for index in
            self.object_operations().filter(|&index| self.operation(index).outcome != Outcome::Fail)
        {
            let (begun_ns, ended_ns) =
                (self.operation(index).invoked_ns, self.latest_effect_ns(index));
            if self.function_name(index) == own {
                same_kind.extend((begun_ns >= from_ns && ended_ns <= until_ns).then_some(index));
            } else {
                others.extend((ended_ns >= from_ns && begun_ns <= until_ns).then_some(index));
            }
        }
        same_kind.light_sort_by_key(|&index| (self.latest_effect_ns(index), index));
        (same_kind, others)
    }

    fn lock_ops_in_span(&self, first: Option<usize>, last: usize) -> Vec<usize> {
        let (same_kind, others) = self.lock_ops_by_kind(first, last);
        [same_kind, others].concat()
    }

    /// Returns the least and greatest value that a counter read may return, and whether uncertain
    /// negative adds lower the minimum.
    fn counter_bounds(&self, read: usize) -> (i128, i128, bool) {
        let (mut certain, mut less, mut more) = (0_i128, 0_i128, 0_i128);
        for index in
            self.object_operations().filter(|&index| self.operation(index).outcome != Outcome::Fail)
        {
            let operation = self.operation(index);
            let op = CounterModel
                .read(&ModelCall::from_operation(self.history, operation))
                .ok()
                .flatten();
            let Some(CounterOp::Add(amount)) =
                op.filter(|_| operation.invoked_ns <= self.latest_effect_ns(read))
            else {
                continue;
            };
            match amount {
                _ if self.latest_effect_ns(index) < self.operation(read).invoked_ns => {
                    certain += i128::from(amount)
                }
                ..0 => less += i128::from(amount),
                _ => more += i128::from(amount),
            }
        }
        (certain + less, certain + more, less != 0)
    }

    fn is_below_bound(&self, read: usize, least: i128) -> bool {
        self.observed_value(read).integer().is_some_and(|seen| i128::from(seen) < least)
    }

    fn out_of_bounds_sentence(&self, read: usize) -> String {
        let (least, most, uncertain) = self.counter_bounds(read);
        let saw = format!(
            "process {} read {} at {}",
            self.process_name(read),
            self.observed_value(read),
            self.format_returned(read)
        );
        match (self.is_below_bound(read, least), uncertain) {
            (true, false) => format!(
                "{saw}, although the additions that finished before the read began at {} already \
                 add up to {least}",
                self.format_invoked(read)
            ),
            (true, true) => format!(
                "{saw}, although the counter was at least {least} from the start of that read at \
                 {}",
                self.format_invoked(read)
            ),
            (false, _) => {
                format!("{saw}, although the additions begun by then add up to at most {most}")
            }
        }
    }

    /// Describes the bound that a counter read violated.
    pub(super) fn describe_bound(&self, read: usize) -> String {
        let (least, most, _) = self.counter_bounds(read);
        if self.is_below_bound(read, least) {
            format!("must be at least {least}")
        } else {
            format!("must be at most {most}")
        }
    }

    fn window_sentence(&self) -> String {
        if let Some(lost) = self.find_lost_append() {
            return self.lost_append_sentence(&lost);
        }
        let stuck = self.refutation.stuck;
        let what = describe::describe_operation(&model::witness_operation(
            self.history,
            stuck,
            self.refutation.values.as_deref(),
        ));
        format!(
            "no valid order of these operations explains `{what}` by process {} ({} to {})",
            self.process_name(stuck),
            self.format_invoked(stuck),
            self.format_returned(stuck)
        )
    }

    pub(super) fn supporting_facts(&self) -> Vec<String> {
        let mut because = Vec::new();
        match self.claim {
            Some(ViolationClaim::OutOfOrder { first, .. }) => {
                let value = self.format_argument(*first);
                because.push(match self.first_dequeue(*first) {
                    Some(dequeue) => format!(
                        "the dequeue of {value} by process {} did not begin until {}",
                        self.process_name(dequeue),
                        self.format_invoked(dequeue)
                    ),
                    None => format!("{value} was never dequeued"),
                });
            }
            Some(ViolationClaim::NotEmpty { there, .. }) => {
                for &enqueue in there.iter().take(CHAIN_SHOWN_MAX) {
                    let value = self.format_argument(enqueue);
                    because.push(match self.first_dequeue(enqueue) {
                        Some(dequeue) => format!(
                            "{value} was enqueued at {}, and its dequeue did not begin until {}",
                            self.format_returned(enqueue),
                            self.format_invoked(dequeue)
                        ),
                        None => format!(
                            "{value} was enqueued at {} and never dequeued",
                            self.format_returned(enqueue)
                        ),
                    });
                }
            }
            _ => {}
        }
        let lost = if self.claim.is_none() { self.find_lost_append() } else { None };
        because.extend(lost.and_then(|lost| self.describe_base_write(&lost)));
        let clock_error_ns = self.history.clock_error_ns();
        if clock_error_ns > 0 {
            because.push(format!(
                "this allows for a clock difference of up to {clock_error_ns} ns between \
                     processes"
            ));
        }
        because
    }

    /// Returns the fewest decimal places, of 3, 6 and 9, that distinguish the times of the cited
    /// operations.
    fn time_digits(&self) -> usize {
        let indices = match self.claim {
            None => self.refutation.window.clone(),
            Some(claim @ ViolationClaim::OutOfBounds { .. }) => claim.operations(),
            Some(claim) => self.evidence(claim),
        };
        let times_ns: Vec<u64> = indices
            .into_iter()
            .flat_map(|index| {
                [Some(self.operation(index).invoked_ns), self.operation(index).returned_ns()]
            })
            .flatten()
            .collect();
        digits_to_distinguish(&times_ns)
    }

    fn object_operations(&self) -> impl Iterator<Item = usize> {
        self.indices.iter().map(|&index| index as usize)
    }

    /// Returns the operations with function `f` and argument `value` in invocation order, failed
    /// ones last.
    pub(super) fn find_calls(&self, f: &str, value: &ModelValue) -> Vec<usize> {
        let is_match = |index: &usize| {
            self.function_name(*index) == f
                && ModelValue::from_id(self.history, self.operation(*index).argument) == *value
        };
        let mut indices: Vec<usize> = self.object_operations().filter(is_match).collect();
        indices.light_sort_by_key(|&index| {
            let operation = self.operation(index);
            (operation.outcome == Outcome::Fail, operation.invoked_ns, index)
        });
        indices
    }

    fn first_add(&self, value: &str) -> Option<usize> {
        self.find_calls("add", &ModelValue::from_json(value)).first().copied()
    }

    /// Returns the first successful dequeue of the value that `enqueue` enqueued.
    fn first_dequeue(&self, enqueue: usize) -> Option<usize> {
        let value = ModelValue::from_id(self.history, self.operation(enqueue).argument);
        let is_match = |index: &usize| {
            self.function_name(*index) == "dequeue"
                && self.operation(*index).outcome == Outcome::Ok
                && self.observed_value(*index) == value
        };
        self.object_operations()
            .filter(is_match)
            .min_by_key(|&index| (self.operation(index).invoked_ns, index))
    }

    fn format_enqueued_values(&self, enqueues: &[usize]) -> String {
        let mut values: Vec<String> = enqueues
            .iter()
            .take(CHAIN_SHOWN_MAX)
            .map(|&index| self.format_argument(index))
            .collect();
        if enqueues.len() > values.len() {
            values.push(format!("{} more", enqueues.len() - values.len()));
        }
        values.join(", ")
    }

    /// Formats a read, as in "the read by process 3 (1.203 s to 1.207 s)".
    fn describe_read(&self, read: usize) -> String {
        let f = printable(self.function_name(read), SHOWN_CHARS_MAX);
        format!(
            "the {f} by process {} ({} to {})",
            self.process_name(read),
            self.format_invoked(read),
            self.format_returned(read)
        )
    }

    fn describe_missing(&self, read: usize, value: &str) -> String {
        self.describe_membership(read, ["is missing", "did not find"], value)
    }

    /// Describes a read's result for `value`, choosing the verb for a full read or for a `contains`
    /// query.
    fn describe_membership(
        &self,
        read: usize,
        [read_verb, contains_verb]: [&str; 2],
        value: &str,
    ) -> String {
        let verb = if self.function_name(read) == "contains" { contains_verb } else { read_verb };
        format!("{} {verb} {}", self.describe_read(read), format_value(value))
    }

    pub(super) fn operation(&self, index: usize) -> &Operation {
        &self.history.operations[index]
    }

    pub(super) fn function_name(&self, index: usize) -> &str {
        self.history.function(self.operation(index))
    }

    pub(super) fn process_name(&self, index: usize) -> String {
        printable(&self.history.process_name(self.operation(index).process), SHOWN_CHARS_MAX)
    }

    pub(super) fn observed_value(&self, index: usize) -> ModelValue {
        let seen = self.operation(index).observed();
        seen.map_or(ModelValue::Null, |seen| ModelValue::from_id(self.history, seen))
    }

    pub(super) fn format_argument(&self, index: usize) -> String {
        format_value(&self.history.value(self.operation(index).argument))
    }

    pub(super) fn format_invoked(&self, index: usize) -> String {
        self.history.format_time(self.operation(index).invoked_ns, self.digits)
    }

    pub(super) fn format_returned(&self, index: usize) -> String {
        let returned_ns = self.operation(index).returned_ns();
        returned_ns.map_or_else(
            || "an unknown time".to_owned(),
            |time_ns| self.history.format_time(time_ns, self.digits),
        )
    }

    /// Returns the latest time at which the operation can have taken effect, including the clock
    /// error.
    pub(super) fn latest_effect_ns(&self, index: usize) -> u64 {
        let returned_ns = self.operation(index).returned_ns();
        returned_ns
            .map_or(u64::MAX, |time_ns| time_ns.saturating_add(self.history.clock_error_ns()))
    }
}

pub(super) fn format_value(json: &str) -> String {
    printable(json, SHOWN_CHARS_MAX)
}

fn format_times(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        count => format!("{count} times"),
    }
}

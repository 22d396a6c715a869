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

/// Formats the explanation of why one object, such as a queue or set, violates its model.
pub(super) struct ViolationExplainer<'a> {
    pub(super) history: &'a History,
    indices: &'a [u32],
    pub(super) refutation: &'a Refutation,
    pub(super) claim: Option<&'a ViolationClaim>,
    /// Decimal places of the displayed times.
    pub(super) digits: usize,
}

/// Maximum number of values or operations that a sentence lists.
const CHAIN_SHOWN_MAX: usize = 5;

impl<'a> ViolationExplainer<'a> {
    pub(super) fn new(
        history: &'a History,
        operation_indices: &'a [u32],
        refutation: &'a Refutation,
        violation: Option<&'a ViolationClaim>,
    ) -> ViolationExplainer<'a> {
        let mut explainer = ViolationExplainer {
            history,
            indices: operation_indices,
            refutation,
            claim: violation,
            digits: 9,
        };
        explainer.digits = explainer.time_decimal_places();
        explainer
    }

    /// Returns the sorted indices of the operations that demonstrate `violation`.
    pub(super) fn supporting_operations(&self, violation: &ViolationClaim) -> Vec<usize> {
        let mut indices = violation.operations();
        match violation {
            ViolationClaim::DequeuedTooOften { dequeues } => {
                let value = self.observed_value(dequeues[0]);
                indices.extend(self.find_operations("enqueue", &value));
            }
            ViolationClaim::OutOfOrder { first, .. } => indices.extend(self.first_dequeue(*first)),
            ViolationClaim::NotEmpty { there, .. } => {
                indices.extend(there.iter().filter_map(|&enqueue| self.first_dequeue(enqueue)))
            }
            ViolationClaim::NeverAdded { value, .. } => {
                indices.extend(self.find_operations("add", &ModelValue::from_json(value)).first())
            }
            ViolationClaim::Missing { value, .. } => indices.extend(self.first_add(value)),
            ViolationClaim::Overtaken { saw, .. } => indices.extend(self.first_add(saw)),
            ViolationClaim::Forked { only_one, only_other, .. } => {
                indices.extend(
                    [only_one, only_other].into_iter().filter_map(|value| self.first_add(value)),
                );
            }
            ViolationClaim::Unbalanced { first, last } => {
                indices.extend(self.lock_ops_between(*first, *last))
            }
            ViolationClaim::ListedTwice { .. } | ViolationClaim::OutOfBounds { .. } => {}
        }
        indices.sort_unstable();
        indices.dedup();
        indices
    }

    pub(super) fn explain(&self) -> String {
        match self.claim {
            Some(claim) => self.explain_violation(claim),
            None => self.explain_no_valid_order(),
        }
    }

    fn explain_violation(&self, violation: &ViolationClaim) -> String {
        match *violation {
            ViolationClaim::DequeuedTooOften { ref dequeues } => {
                self.explain_excess_dequeues(dequeues)
            }
            ViolationClaim::OutOfOrder { first, second, taken } => {
                let (x, y) = (self.format_argument(first), self.format_argument(second));
                format!(
                    "process {} finished enqueuing {x} at {}, before process {} began to enqueue \
                     {y} at {}, but {y} was dequeued first, by process {} at {}",
                    self.process_name(first),
                    self.format_return_time(first),
                    self.process_name(second),
                    self.format_invocation_time(second),
                    self.process_name(taken),
                    self.format_return_time(taken)
                )
            }
            ViolationClaim::NotEmpty { empty, ref there } => {
                let found = format!(
                    "a dequeue by process {} ({} to {}) found the queue empty",
                    self.process_name(empty),
                    self.format_invocation_time(empty),
                    self.format_return_time(empty)
                );
                match there[..] {
                    [enqueue] => format!(
                        "{found}, although {} had been in the queue since {}",
                        self.format_argument(enqueue),
                        self.format_return_time(enqueue)
                    ),
                    _ => format!(
                        "{found}, although at every instant of that dequeue the queue held at \
                         least one of {}",
                        self.format_enqueued_values(there)
                    ),
                }
            }
            ViolationClaim::Unbalanced { first, last } => self.explain_lock_violation(first, last),
            ViolationClaim::OutOfBounds { read } => self.explain_counter_violation(read),
            _ => self.explain_set_violation(violation),
        }
    }

    fn explain_set_violation(&self, violation: &ViolationClaim) -> String {
        match violation {
            ViolationClaim::NeverAdded { read, value } => {
                let holds = self.describe_set_read(*read, ["contains", "found"], value);
                match self.find_operations("add", &ModelValue::from_json(value)).first() {
                    Some(&add) if self.operation(add).outcome == Outcome::Fail => {
                        format!(
                            "{holds}, although the add of that element by process {} failed at {}",
                            self.process_name(add),
                            self.format_return_time(add)
                        )
                    }
                    Some(&add) => format!(
                        "{holds}, before process {} began to add it at {}",
                        self.process_name(add),
                        self.format_invocation_time(add)
                    ),
                    None => format!("{holds}, which no client added"),
                }
            }
            ViolationClaim::Missing { read, known, value } => {
                let (lacks, value) =
                    (self.describe_missing_element(*read, value), format_value(value));
                match self.history.function(self.operation(*known)) {
                    "add" => format!(
                        "{lacks}, although process {} had finished adding that element at {}",
                        self.process_name(*known),
                        self.format_return_time(*known)
                    ),
                    _ => format!(
                        "{lacks}, although process {} had already seen {value} in the set at {}",
                        self.process_name(*known),
                        self.format_return_time(*known)
                    ),
                }
            }
            ViolationClaim::Overtaken { read, first, lacks, saw } => format!(
                "{} but contains {}, whose add began only after the add of {} by process {} had \
                 finished at {}",
                self.describe_missing_element(*read, lacks),
                format_value(saw),
                format_value(lacks),
                self.process_name(*first),
                self.format_return_time(*first)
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

    fn explain_excess_dequeues(&self, dequeues: &[usize]) -> String {
        let value = self.observed_value(dequeues[0]);
        let enqueues = self.find_operations("enqueue", &value);
        let value = format_value(&value.to_string());
        let done = |index: &usize| self.operation(*index).outcome != Outcome::Fail;
        if let [dequeue] = *dequeues {
            let dequeued = format!(
                "process {} dequeued {value} at {}",
                self.process_name(dequeue),
                self.format_return_time(dequeue)
            );
            return match (enqueues.iter().find(|index| done(index)), enqueues.first()) {
                (Some(&enqueue), _) => format!(
                    "{dequeued}, before process {} began to enqueue it at {}",
                    self.process_name(enqueue),
                    self.format_invocation_time(enqueue)
                ),
                (None, Some(&enqueue)) => format!(
                    "{dequeued}, although the enqueue of that element by process {} failed at {}",
                    self.process_name(enqueue),
                    self.format_return_time(enqueue)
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
                    self.format_return_time(dequeue)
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
            format_occurrence_count(dequeues.len()),
            by.join(", "),
            format_occurrence_count(count)
        )
    }

    fn explain_lock_violation(&self, first: Option<usize>, last: usize) -> String {
        let (same_kind, others) = self.split_lock_ops_between(first, last);
        let process = self.process_name(last);
        let acquires = self.function_name(last) == "acquire";
        match (acquires, &same_kind[..], others.len()) {
            (true, &[holder, _], 0) => format!(
                "process {process} acquired the lock at {}, although process {} had held it since \
                 {} and no release had begun",
                self.format_return_time(last),
                self.process_name(holder),
                self.format_return_time(holder)
            ),
            (false, _, 0) if first.is_none() => {
                format!(
                    "process {process} released the lock at {}, although no client had acquired it",
                    self.format_return_time(last)
                )
            }
            _ => {
                let (one, other) =
                    if acquires { ("acquired", "release") } else { ("released", "acquire") };
                let since = first.map_or_else(
                    || "the start of the history".to_owned(),
                    |first| self.format_invocation_time(first),
                );
                let in_progress = match others.len() {
                    0 => format!("no {other} was in progress"),
                    1 => format!("only 1 {other} was in progress"),
                    n => format!("only {n} {other}s were in progress"),
                };
                format!(
                    "the lock was {one} {} between {since} and {}, most recently by process \
                     {process}, but {in_progress} during that time",
                    format_occurrence_count(same_kind.len()),
                    self.format_return_time(last)
                )
            }
        }
    }

    /// Returns the lock operations from operation `first` to operation `last`, as two lists. If
    /// `first` is `None`, the interval begins at the start of the history.
    ///
    /// The first list has the operations with the same function as `last` (acquire or release) that
    /// lie entirely within the interval. The second has those with the opposite function that
    /// overlap it.
    pub(super) fn split_lock_ops_between(
        &self,
        first: Option<usize>,
        last: usize,
    ) -> (Vec<usize>, Vec<usize>) {
        let from_ns = first.map_or(0, |first| self.operation(first).invoked_ns);
        let until_ns = self.latest_completion_ns(last);
        let own = self.function_name(last);
        let (mut same_kind, mut others) = (Vec::new(), Vec::new());
        for index in
            self.operation_indices().filter(|&index| self.operation(index).outcome != Outcome::Fail)
        {
            let (begun_ns, ended_ns) =
                (self.operation(index).invoked_ns, self.latest_completion_ns(index));
            if self.function_name(index) == own {
                same_kind.extend((begun_ns >= from_ns && ended_ns <= until_ns).then_some(index));
            } else {
                others.extend((ended_ns >= from_ns && begun_ns <= until_ns).then_some(index));
            }
        }
        same_kind.light_sort_by_key(|&index| (self.latest_completion_ns(index), index));
        (same_kind, others)
    }

    fn lock_ops_between(&self, first: Option<usize>, last: usize) -> Vec<usize> {
        let (same_kind, others) = self.split_lock_ops_between(first, last);
        [same_kind, others].concat()
    }

    /// Returns the range of values that the counter read at index `read` may return, as
    /// `(min, max, flag)`. The flag is true if `min` counts decrements that may or may not have
    /// taken effect.
    fn allowed_counter_range(&self, read: usize) -> (i128, i128, bool) {
        let (mut certain, mut less, mut more) = (0_i128, 0_i128, 0_i128);
        for index in
            self.operation_indices().filter(|&index| self.operation(index).outcome != Outcome::Fail)
        {
            let operation = self.operation(index);
            let op = CounterModel
                .read(&ModelCall::from_operation(self.history, operation))
                .ok()
                .flatten();
            let Some(CounterOp::Add(amount)) =
                op.filter(|_| operation.invoked_ns <= self.latest_completion_ns(read))
            else {
                continue;
            };
            match amount {
                _ if self.latest_completion_ns(index) < self.operation(read).invoked_ns => {
                    certain += i128::from(amount)
                }
                ..0 => less += i128::from(amount),
                _ => more += i128::from(amount),
            }
        }
        (certain + less, certain + more, less != 0)
    }

    fn is_read_below(&self, read: usize, min: i128) -> bool {
        self.observed_value(read).integer().is_some_and(|seen| i128::from(seen) < min)
    }

    fn explain_counter_violation(&self, read: usize) -> String {
        let (least, most, uncertain) = self.allowed_counter_range(read);
        let saw = format!(
            "process {} read {} at {}",
            self.process_name(read),
            self.observed_value(read),
            self.format_return_time(read)
        );
        match (self.is_read_below(read, least), uncertain) {
            (true, false) => format!(
                "{saw}, although the additions that finished before the read began at {} already \
                 add up to {least}",
                self.format_invocation_time(read)
            ),
            (true, true) => format!(
                "{saw}, although the counter was at least {least} from the start of that read at \
                 {}",
                self.format_invocation_time(read)
            ),
            (false, _) => {
                format!("{saw}, although the additions begun by then add up to at most {most}")
            }
        }
    }

    /// Returns `must be at least N` or `must be at most N` for a counter read that was out of
    /// range.
    pub(super) fn describe_violated_counter_bound(&self, read: usize) -> String {
        let (least, most, _) = self.allowed_counter_range(read);
        if self.is_read_below(read, least) {
            format!("must be at least {least}")
        } else {
            format!("must be at most {most}")
        }
    }

    fn explain_no_valid_order(&self) -> String {
        if let Some(lost) = self.find_lost_append() {
            return self.describe_lost_append(&lost);
        }
        let stuck = self.refutation.stuck;
        let what = describe::describe_operation(&model::build_witness_row(
            self.history,
            stuck,
            self.refutation.values.as_deref(),
        ));
        format!(
            "no valid order of these operations explains `{what}` by process {} ({} to {})",
            self.process_name(stuck),
            self.format_invocation_time(stuck),
            self.format_return_time(stuck)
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
                        self.format_invocation_time(dequeue)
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
                            self.format_return_time(enqueue),
                            self.format_invocation_time(dequeue)
                        ),
                        None => format!(
                            "{value} was enqueued at {} and never dequeued",
                            self.format_return_time(enqueue)
                        ),
                    });
                }
            }
            _ => {}
        }
        let lost = if self.claim.is_none() { self.find_lost_append() } else { None };
        because.extend(lost.and_then(|lost| self.describe_write_before_lost_append(&lost)));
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
    fn time_decimal_places(&self) -> usize {
        let indices = match self.claim {
            None => self.refutation.window.clone(),
            Some(claim @ ViolationClaim::OutOfBounds { .. }) => claim.operations(),
            Some(claim) => self.supporting_operations(claim),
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

    fn operation_indices(&self) -> impl Iterator<Item = usize> {
        self.indices.iter().map(|&index| index as usize)
    }

    /// Returns the operations with this function and argument in invocation order, failed ones
    /// last.
    pub(super) fn find_operations(&self, function: &str, argument: &ModelValue) -> Vec<usize> {
        let is_match = |index: &usize| {
            self.function_name(*index) == function
                && ModelValue::from_id(self.history, self.operation(*index).argument) == *argument
        };
        let mut indices: Vec<usize> = self.operation_indices().filter(is_match).collect();
        indices.light_sort_by_key(|&index| {
            let operation = self.operation(index);
            (operation.outcome == Outcome::Fail, operation.invoked_ns, index)
        });
        indices
    }

    fn first_add(&self, value: &str) -> Option<usize> {
        self.find_operations("add", &ModelValue::from_json(value)).first().copied()
    }

    /// Returns the first successful dequeue of the value that `enqueue` enqueued.
    fn first_dequeue(&self, enqueue: usize) -> Option<usize> {
        let value = ModelValue::from_id(self.history, self.operation(enqueue).argument);
        let is_match = |index: &usize| {
            self.function_name(*index) == "dequeue"
                && self.operation(*index).outcome == Outcome::Ok
                && self.observed_value(*index) == value
        };
        self.operation_indices()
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
            self.format_invocation_time(read),
            self.format_return_time(read)
        )
    }

    fn describe_missing_element(&self, read: usize, element: &str) -> String {
        self.describe_set_read(read, ["is missing", "did not find"], element)
    }

    /// Describes what a read of a set reported about `element`, as in "the read by process 3 … is
    /// missing 5". The verb is `contains_verb` for a `contains` query, and `read_verb` for any
    /// other read.
    fn describe_set_read(
        &self,
        read: usize,
        [read_verb, contains_verb]: [&str; 2],
        element: &str,
    ) -> String {
        let verb = if self.function_name(read) == "contains" { contains_verb } else { read_verb };
        format!("{} {verb} {}", self.describe_read(read), format_value(element))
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

    pub(super) fn format_invocation_time(&self, index: usize) -> String {
        self.history.format_time(self.operation(index).invoked_ns, self.digits)
    }

    pub(super) fn format_return_time(&self, index: usize) -> String {
        let returned_ns = self.operation(index).returned_ns();
        returned_ns.map_or_else(
            || "an unknown time".to_owned(),
            |time_ns| self.history.format_time(time_ns, self.digits),
        )
    }

    /// Returns the completion time of the operation at `index` plus the clock error, or `u64::MAX`
    /// if it never completed. The operation cannot have taken effect later than this.
    pub(super) fn latest_completion_ns(&self, index: usize) -> u64 {
        let returned_ns = self.operation(index).returned_ns();
        returned_ns
            .map_or(u64::MAX, |time_ns| time_ns.saturating_add(self.history.clock_error_ns()))
    }
}

pub(super) fn format_value(json: &str) -> String {
    printable(json, SHOWN_CHARS_MAX)
}

fn format_occurrence_count(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        count => format!("{count} times"),
    }
}

//! Explains a violation claim in a sentence: which process did what, when, and why that is
//! impossible.

use super::{SHOWN_CHARS_MAX, described, model};
use crate::escape::visible;
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::linearizability::general::{Claim, Refusal};
use crate::model::{Call, Counter, CounterOp, Model, Value};
use crate::seconds::digits_of;
use crate::sorting::LightSort as _;

/// Formats the explanation of one refuted object.
pub(super) struct Words<'a> {
    pub(super) history: &'a History,
    places: &'a [u32],
    pub(super) refusal: &'a Refusal,
    pub(super) claim: Option<&'a Claim>,
    /// Decimal places of the displayed times.
    pub(super) digits: usize,
}

/// Maximum number of values or operations that a sentence lists.
const CHAIN_SHOWN_MAX: usize = 5;

impl<'a> Words<'a> {
    pub(super) fn of(
        history: &'a History,
        places: &'a [u32],
        refusal: &'a Refusal,
        claim: Option<&'a Claim>,
    ) -> Words<'a> {
        let mut words = Words { history, places, refusal, claim, digits: 9 };
        words.digits = words.digits();
        words
    }

    /// Returns the sorted indices of the operations that demonstrate `claim`.
    pub(super) fn operations(&self, claim: &Claim) -> Vec<usize> {
        let mut places = claim.operations();
        match claim {
            Claim::DequeuedTooOften { dequeues } => {
                let value = self.seen(dequeues[0]);
                places.extend(self.with("enqueue", &value));
            }
            Claim::OutOfOrder { first, .. } => places.extend(self.dequeue_of(*first)),
            Claim::NotEmpty { there, .. } => {
                places.extend(there.iter().filter_map(|&enqueue| self.dequeue_of(enqueue)))
            }
            Claim::NeverAdded { value, .. } => {
                places.extend(self.with("add", &Value::of_json(value)).first())
            }
            Claim::Missing { value, .. } => places.extend(self.first_add(value)),
            Claim::Overtaken { saw, .. } => places.extend(self.first_add(saw)),
            Claim::Forked { only_one, only_other, .. } => {
                places.extend(
                    [only_one, only_other].into_iter().filter_map(|value| self.first_add(value)),
                );
            }
            Claim::Unbalanced { first, last } => places.extend(self.balance(*first, *last)),
            Claim::ListedTwice { .. } | Claim::OutOfBounds { .. } => {}
        }
        places.sort_unstable();
        places.dedup();
        places
    }

    pub(super) fn sentence(&self) -> String {
        match self.claim {
            Some(claim) => self.of_claim(claim),
            None => self.of_window(),
        }
    }

    fn of_claim(&self, claim: &Claim) -> String {
        match *claim {
            Claim::DequeuedTooOften { ref dequeues } => self.dequeued_too_often(dequeues),
            Claim::OutOfOrder { first, second, taken } => {
                let (x, y) = (self.asked(first), self.asked(second));
                format!(
                    "process {} finished enqueuing {x} at {}, before process {} began to enqueue \
                     {y} at {}, but {y} was dequeued first, by process {} at {}",
                    self.process(first),
                    self.returned(first),
                    self.process(second),
                    self.invoked(second),
                    self.process(taken),
                    self.returned(taken)
                )
            }
            Claim::NotEmpty { empty, ref there } => {
                let found = format!(
                    "a dequeue by process {} ({} to {}) found the queue empty",
                    self.process(empty),
                    self.invoked(empty),
                    self.returned(empty)
                );
                match there[..] {
                    [enqueue] => format!(
                        "{found}, although {} had been in the queue since {}",
                        self.asked(enqueue),
                        self.returned(enqueue)
                    ),
                    _ => format!(
                        "{found}, although at every instant of that dequeue the queue held at \
                         least one of {}",
                        self.values(there)
                    ),
                }
            }
            Claim::Unbalanced { first, last } => self.unbalanced(first, last),
            Claim::OutOfBounds { read } => self.out_of_bounds(read),
            _ => self.of_set(claim),
        }
    }

    fn of_set(&self, claim: &Claim) -> String {
        match claim {
            Claim::NeverAdded { read, value } => {
                let holds = self.says(*read, ["contains", "found"], value);
                match self.with("add", &Value::of_json(value)).first() {
                    Some(&add) if self.operation(add).outcome == Outcome::Fail => {
                        format!(
                            "{holds}, although the add of that element by process {} failed at {}",
                            self.process(add),
                            self.returned(add)
                        )
                    }
                    Some(&add) => format!(
                        "{holds}, before process {} began to add it at {}",
                        self.process(add),
                        self.invoked(add)
                    ),
                    None => format!("{holds}, which no client added"),
                }
            }
            Claim::Missing { read, known, value } => {
                let (lacks, value) = (self.lacks(*read, value), shown(value));
                match self.history.function(self.operation(*known)) {
                    "add" => format!(
                        "{lacks}, although process {} had finished adding that element at {}",
                        self.process(*known),
                        self.returned(*known)
                    ),
                    _ => format!(
                        "{lacks}, although process {} had already seen {value} in the set at {}",
                        self.process(*known),
                        self.returned(*known)
                    ),
                }
            }
            Claim::Overtaken { read, first, lacks, saw } => format!(
                "{} but contains {}, whose add began only after the add of {} by process {} had \
                 finished at {}",
                self.lacks(*read, lacks),
                shown(saw),
                shown(lacks),
                self.process(*first),
                self.returned(*first)
            ),
            Claim::Forked { one, other, only_one, only_other } => {
                let (a, b) = (shown(only_one), shown(only_other));
                format!(
                    "{} contains {a} but not {b}, while {} contains {b} but not {a}, and neither \
                     element was removed",
                    self.read_of(*one),
                    self.read_of(*other)
                )
            }
            Claim::ListedTwice { read, value } => {
                format!("{} contains {} twice", self.read_of(*read), shown(value))
            }
            _ => String::new(),
        }
    }

    fn dequeued_too_often(&self, dequeues: &[usize]) -> String {
        let value = self.seen(dequeues[0]);
        let enqueues = self.with("enqueue", &value);
        let value = shown(&value.to_string());
        let done = |place: &usize| self.operation(*place).outcome != Outcome::Fail;
        if let [dequeue] = *dequeues {
            let dequeued = format!(
                "process {} dequeued {value} at {}",
                self.process(dequeue),
                self.returned(dequeue)
            );
            return match (enqueues.iter().find(|place| done(place)), enqueues.first()) {
                (Some(&enqueue), _) => format!(
                    "{dequeued}, before process {} began to enqueue it at {}",
                    self.process(enqueue),
                    self.invoked(enqueue)
                ),
                (None, Some(&enqueue)) => format!(
                    "{dequeued}, although the enqueue of that element by process {} failed at {}",
                    self.process(enqueue),
                    self.returned(enqueue)
                ),
                (None, None) => format!("{dequeued}, but no client enqueued that element"),
            };
        }
        let by: Vec<String> = dequeues
            .iter()
            .take(CHAIN_SHOWN_MAX)
            .map(|&dequeue| {
                format!("by process {} at {}", self.process(dequeue), self.returned(dequeue))
            })
            .collect();
        let until_ns =
            dequeues.iter().filter_map(|&place| self.operation(place).returned_ns()).max();
        let begun =
            |place: &&usize| done(place) && Some(self.operation(**place).invoked_ns) <= until_ns;
        let count = enqueues.iter().filter(begun).count();
        format!(
            "{value} was dequeued {} ({}), but by then it had been enqueued {}",
            times(dequeues.len()),
            by.join(", "),
            times(count)
        )
    }

    fn unbalanced(&self, first: Option<usize>, last: usize) -> String {
        let (many, others) = self.sides(first, last);
        let process = self.process(last);
        let acquires = self.f(last) == "acquire";
        match (acquires, &many[..], others.len()) {
            (true, &[holder, _], 0) => format!(
                "process {process} acquired the lock at {}, although process {} had held it since \
                 {} and no release had begun",
                self.returned(last),
                self.process(holder),
                self.returned(holder)
            ),
            (false, _, 0) if first.is_none() => {
                format!(
                    "process {process} released the lock at {}, although no client had acquired it",
                    self.returned(last)
                )
            }
            _ => {
                let (one, other) =
                    if acquires { ("acquired", "release") } else { ("released", "acquire") };
                let since = first.map_or_else(
                    || "the start of the history".to_owned(),
                    |first| self.invoked(first),
                );
                let under_way = match others.len() {
                    0 => format!("no {other} was in progress"),
                    1 => format!("only 1 {other} was in progress"),
                    n => format!("only {n} {other}s were in progress"),
                };
                format!(
                    "the lock was {one} {} between {since} and {}, most recently by process \
                     {process}, but {under_way} during that time",
                    times(many.len()),
                    self.returned(last)
                )
            }
        }
    }

    /// Returns the lock operations of `last`'s kind inside the span, and those of the opposite kind
    /// that overlap it.
    pub(super) fn sides(&self, first: Option<usize>, last: usize) -> (Vec<usize>, Vec<usize>) {
        let from_ns = first.map_or(0, |first| self.operation(first).invoked_ns);
        let until_ns = self.ended_ns(last);
        let own = self.f(last);
        let (mut many, mut others) = (Vec::new(), Vec::new());
        for place in self.own().filter(|&place| self.operation(place).outcome != Outcome::Fail) {
            let (begun_ns, ended_ns) = (self.operation(place).invoked_ns, self.ended_ns(place));
            if self.f(place) == own {
                many.extend((begun_ns >= from_ns && ended_ns <= until_ns).then_some(place));
            } else {
                others.extend((ended_ns >= from_ns && begun_ns <= until_ns).then_some(place));
            }
        }
        many.light_sort_by_key(|&place| (self.ended_ns(place), place));
        (many, others)
    }

    fn balance(&self, first: Option<usize>, last: usize) -> Vec<usize> {
        let (many, others) = self.sides(first, last);
        [many, others].concat()
    }

    /// Returns the least and greatest value that a counter read may return, and whether uncertain
    /// negative adds lower the minimum.
    fn bounds(&self, read: usize) -> (i128, i128, bool) {
        let (mut certain, mut less, mut more) = (0_i128, 0_i128, 0_i128);
        for place in self.own().filter(|&place| self.operation(place).outcome != Outcome::Fail) {
            let operation = self.operation(place);
            let op = Counter.read(&Call::of(self.history, operation)).ok().flatten();
            let Some(CounterOp::Add(amount)) =
                op.filter(|_| operation.invoked_ns <= self.ended_ns(read))
            else {
                continue;
            };
            match amount {
                _ if self.ended_ns(place) < self.operation(read).invoked_ns => {
                    certain += i128::from(amount)
                }
                ..0 => less += i128::from(amount),
                _ => more += i128::from(amount),
            }
        }
        (certain + less, certain + more, less != 0)
    }

    fn is_low(&self, read: usize, least: i128) -> bool {
        self.seen(read).integer().is_some_and(|seen| i128::from(seen) < least)
    }

    fn out_of_bounds(&self, read: usize) -> String {
        let (least, most, uncertain) = self.bounds(read);
        let saw = format!(
            "process {} read {} at {}",
            self.process(read),
            self.seen(read),
            self.returned(read)
        );
        match (self.is_low(read, least), uncertain) {
            (true, false) => format!(
                "{saw}, although the additions that finished before the read began at {} already \
                 add up to {least}",
                self.invoked(read)
            ),
            (true, true) => format!(
                "{saw}, although the counter was at least {least} from the start of that read at \
                 {}",
                self.invoked(read)
            ),
            (false, _) => {
                format!("{saw}, although the additions begun by then add up to at most {most}")
            }
        }
    }

    /// Describes the bound that a counter read violated.
    pub(super) fn bound(&self, read: usize) -> String {
        let (least, most, _) = self.bounds(read);
        if self.is_low(read, least) {
            format!("must be at least {least}")
        } else {
            format!("must be at most {most}")
        }
    }

    fn of_window(&self) -> String {
        if let Some(lost) = self.lost() {
            return self.of_lost(&lost);
        }
        let stuck = self.refusal.stuck;
        let what = described::operation(&model::of_general(
            self.history,
            stuck,
            self.refusal.values.as_deref(),
        ));
        format!(
            "no valid order of these operations explains `{what}` by process {} ({} to {})",
            self.process(stuck),
            self.invoked(stuck),
            self.returned(stuck)
        )
    }

    pub(super) fn because(&self) -> Vec<String> {
        let mut because = Vec::new();
        match self.claim {
            Some(Claim::OutOfOrder { first, .. }) => {
                let value = self.asked(*first);
                because.push(match self.dequeue_of(*first) {
                    Some(dequeue) => format!(
                        "the dequeue of {value} by process {} did not begin until {}",
                        self.process(dequeue),
                        self.invoked(dequeue)
                    ),
                    None => format!("{value} was never dequeued"),
                });
            }
            Some(Claim::NotEmpty { there, .. }) => {
                for &enqueue in there.iter().take(CHAIN_SHOWN_MAX) {
                    let value = self.asked(enqueue);
                    because.push(match self.dequeue_of(enqueue) {
                        Some(dequeue) => format!(
                            "{value} was enqueued at {}, and its dequeue did not begin until {}",
                            self.returned(enqueue),
                            self.invoked(dequeue)
                        ),
                        None => format!(
                            "{value} was enqueued at {} and never dequeued",
                            self.returned(enqueue)
                        ),
                    });
                }
            }
            _ => {}
        }
        let lost = if self.claim.is_none() { self.lost() } else { None };
        because.extend(lost.and_then(|lost| self.because_of_lost(&lost)));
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
    fn digits(&self) -> usize {
        let places = match self.claim {
            None => self.refusal.window.clone(),
            Some(claim @ Claim::OutOfBounds { .. }) => claim.operations(),
            Some(claim) => self.operations(claim),
        };
        let times_ns: Vec<u64> = places
            .into_iter()
            .flat_map(|place| {
                [Some(self.operation(place).invoked_ns), self.operation(place).returned_ns()]
            })
            .flatten()
            .collect();
        digits_of(&times_ns)
    }

    fn own(&self) -> impl Iterator<Item = usize> {
        self.places.iter().map(|&place| place as usize)
    }

    /// Returns the operations with function `f` and argument `value` in invocation order, failed
    /// ones last.
    pub(super) fn with(&self, f: &str, value: &Value) -> Vec<usize> {
        let is_it = |place: &usize| {
            self.f(*place) == f
                && Value::of(self.history, self.operation(*place).argument) == *value
        };
        let mut places: Vec<usize> = self.own().filter(is_it).collect();
        places.light_sort_by_key(|&place| {
            let operation = self.operation(place);
            (operation.outcome == Outcome::Fail, operation.invoked_ns, place)
        });
        places
    }

    fn first_add(&self, value: &str) -> Option<usize> {
        self.with("add", &Value::of_json(value)).first().copied()
    }

    /// Returns the first successful dequeue of the value that `enqueue` enqueued.
    fn dequeue_of(&self, enqueue: usize) -> Option<usize> {
        let value = Value::of(self.history, self.operation(enqueue).argument);
        let is_it = |place: &usize| {
            self.f(*place) == "dequeue"
                && self.operation(*place).outcome == Outcome::Ok
                && self.seen(*place) == value
        };
        self.own().filter(is_it).min_by_key(|&place| (self.operation(place).invoked_ns, place))
    }

    fn values(&self, enqueues: &[usize]) -> String {
        let mut values: Vec<String> =
            enqueues.iter().take(CHAIN_SHOWN_MAX).map(|&place| self.asked(place)).collect();
        if enqueues.len() > values.len() {
            values.push(format!("{} more", enqueues.len() - values.len()));
        }
        values.join(", ")
    }

    /// Formats a read, as in "the read by process 3 (1.203 s to 1.207 s)".
    fn read_of(&self, read: usize) -> String {
        let f = visible(self.f(read), SHOWN_CHARS_MAX);
        format!(
            "the {f} by process {} ({} to {})",
            self.process(read),
            self.invoked(read),
            self.returned(read)
        )
    }

    fn lacks(&self, read: usize, value: &str) -> String {
        self.says(read, ["is missing", "did not find"], value)
    }

    /// Describes a read's result for `value`, choosing the verb for a full read or for a `contains`
    /// query.
    fn says(&self, read: usize, [whole, one]: [&str; 2], value: &str) -> String {
        let verb = if self.f(read) == "contains" { one } else { whole };
        format!("{} {verb} {}", self.read_of(read), shown(value))
    }

    pub(super) fn operation(&self, place: usize) -> &Operation {
        &self.history.operations[place]
    }

    pub(super) fn f(&self, place: usize) -> &str {
        self.history.function(self.operation(place))
    }

    pub(super) fn process(&self, place: usize) -> String {
        visible(&self.history.process_name(self.operation(place).process), SHOWN_CHARS_MAX)
    }

    pub(super) fn seen(&self, place: usize) -> Value {
        let seen = self.operation(place).observed();
        seen.map_or(Value::Null, |seen| Value::of(self.history, seen))
    }

    pub(super) fn asked(&self, place: usize) -> String {
        shown(&self.history.value(self.operation(place).argument))
    }

    pub(super) fn invoked(&self, place: usize) -> String {
        self.history.moment(self.operation(place).invoked_ns, self.digits)
    }

    pub(super) fn returned(&self, place: usize) -> String {
        let returned_ns = self.operation(place).returned_ns();
        returned_ns.map_or_else(
            || "an unknown time".to_owned(),
            |time_ns| self.history.moment(time_ns, self.digits),
        )
    }

    /// Returns the latest time at which the operation can have taken effect, including the clock
    /// error.
    pub(super) fn ended_ns(&self, place: usize) -> u64 {
        let returned_ns = self.operation(place).returned_ns();
        returned_ns
            .map_or(u64::MAX, |time_ns| time_ns.saturating_add(self.history.clock_error_ns()))
    }
}

pub(super) fn shown(json: &str) -> String {
    visible(json, SHOWN_CHARS_MAX)
}

fn times(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        count => format!("{count} times"),
    }
}

//! Explains a register certificate in a sentence: which operation returned before which, and what
//! was observed regardless.

use super::{Certificate, Place, SHOWN_CHARS_MAX, value_json};
use crate::escape::visible;
use crate::history::History;
use crate::history::operation::{Function, Operation};
use crate::history::values::ValueId;
use crate::seconds::fewest_digits;
use crate::sorting::LightSort as _;

/// Formats the explanation of one register certificate.
pub(super) struct Words<'a> {
    pub(super) history: &'a History,
    pub(super) digits: usize,
}

/// A real-time precedence: `first` returned before `then` began.
#[derive(Clone, Copy)]
struct Edge {
    first: Place,
    then: usize,
}

/// Returns the fewest decimal places, of 3, 6 and 9, that distinguish the compared times.
pub(super) fn digits(history: &History, certificate: &Certificate) -> usize {
    let compared_ns = compared_ns(history, certificate);
    // In a history of a few microseconds, every time would otherwise print as 0.000 s.
    let last_ns = history.operations.last().map_or(0, |operation| operation.invoked_ns);
    let tells_apart = |unit_ns| {
        compared_ns.iter().all(|(first_ns, then_ns)| first_ns / unit_ns < then_ns / unit_ns)
    };
    fewest_digits(|unit_ns| tells_apart(unit_ns) && (last_ns == 0 || last_ns >= unit_ns))
}

/// Returns the (earlier, later) pairs of times that the certificate relies on.
fn compared_ns(history: &History, certificate: &Certificate) -> Vec<(u64, u64)> {
    let edges = match *certificate {
        Certificate::PhantomRead { .. }
        | Certificate::RefusedWriteRead { .. }
        | Certificate::ReplacedTwice { .. }
        | Certificate::Circle { .. }
        | Certificate::Window(_) => vec![],
        Certificate::AgainstChain { first, then } => edge(then, first).into_iter().collect(),
        Certificate::FailedAlthoughEqual { cas, returned_first, began_last, .. } => {
            [edge(returned_first, cas), edge(cas, began_last)].into_iter().flatten().collect()
        }
        Certificate::ReadFromTheFuture { read, write } => edge(read, write).into_iter().collect(),
        Certificate::Overlap { .. } => edges(history, certificate),
    };
    let returned_ns =
        |place: Place| place.operation().and_then(|place| history.operations[place].returned_ns());
    edges
        .into_iter()
        .filter_map(|edge| {
            Some((returned_ns(edge.first)?, history.operations[edge.then].invoked_ns))
        })
        .collect()
}

fn edge(first: Place, then: Place) -> Option<Edge> {
    then.operation().map(|then| Edge { first, then })
}

/// Returns the two edges of an overlap, ending with the one into the latest read, where the fault
/// is visible. At least one ends in a read; otherwise each write would have begun after the other's
/// value was in use.
fn edges(history: &History, certificate: &Certificate) -> Vec<Edge> {
    let Certificate::Overlap { one, other } = *certificate else {
        return vec![];
    };
    let mut edges: Vec<Edge> =
        [edge(one.returned_first, other.began_last), edge(other.returned_first, one.began_last)]
            .into_iter()
            .flatten()
            .collect();
    edges.light_sort_by_key(|edge| {
        let then = &history.operations[edge.then];
        (edge.first != Place::INITIAL, then.f == Function::Read, then.invoked_ns, edge.then)
    });
    edges
}

impl Words<'_> {
    pub(super) fn sentence(&self, certificate: &Certificate) -> String {
        let (read, write) = match *certificate {
            Certificate::Window(ref window) => {
                let held = match window.anchor {
                    Place::INITIAL => self.at_first(),
                    anchor => format!("the value written or observed by {}", self.of(anchor)),
                };
                return format!(
                    "no valid order of these operations explains {}, starting from {held}",
                    self.of(window.unplaceable)
                );
            }
            Certificate::PhantomRead { read } => {
                return format!("{}, but no client wrote that value", self.read_of(read));
            }
            Certificate::RefusedWriteRead { read, write }
            | Certificate::ReadFromTheFuture { read, write } => (read, write),
            Certificate::AgainstChain { first, then } => {
                let backwards = edge(then, first).map(|edge| self.order(edge)).unwrap_or_default();
                return format!(
                    "{backwards}, although a chain of compare-and-sets requires the opposite order"
                );
            }
            Certificate::ReplacedTwice { one, other } => {
                return format!(
                    "{} and {} show that two compare-and-sets replaced the same value, but that \
                     value was written only once",
                    self.of(one),
                    self.of(other)
                );
            }
            Certificate::Circle { operation } => {
                return format!(
                    "{} depends on a circular chain of compare-and-sets: each expects a value \
                     that only another of them wrote",
                    self.of(operation)
                );
            }
            Certificate::FailedAlthoughEqual { cas, returned_first, began_last, .. } => {
                let since = self.of(returned_first);
                return format!(
                    "{} failed, although the register held the expected value throughout: {since} \
                     shows that value before the compare-and-set, and {} shows it afterwards",
                    self.of(cas),
                    self.of(began_last)
                );
            }
            Certificate::Overlap { .. } => {
                return edges(self.history, certificate)
                    .last()
                    .map(|&edge| self.contradiction(edge))
                    .unwrap_or_default();
            }
        };
        let writer = self.operation(write).map_or_else(String::new, |write| self.process(write));
        let read_of = self.read_of(read);
        match *certificate {
            Certificate::RefusedWriteRead { .. } => {
                format!(
                    "{read_of}, although the write of that value by process {writer} failed at {}",
                    self.returned(write)
                )
            }
            // Do not name the later write; which one it was is irrelevant.
            _ => format!("{read_of}, before any write of that value had begun"),
        }
    }

    pub(super) fn because(&self, certificate: &Certificate) -> Vec<String> {
        let mut because = Vec::new();
        if let [earlier, main] = edges(self.history, certificate)[..] {
            let old = &self.history.operations[main.then];
            let value = self.value(old);
            because.push(match (old.f == Function::Read, earlier.first == Place::INITIAL) {
                (true, true) => {
                    format!("{value} is the older value: the register held it before any write")
                }
                (true, false) => format!("{value} is the older value: {}", self.order(earlier)),
                (false, true) => {
                    format!(
                        "the compare-and-set {value} depends on the register's initial value, so \
                         it must come before every write"
                    )
                }
                (false, false) => {
                    format!("the opposite order is required because {}", self.order(earlier))
                }
            });
        }
        let clock_error_ns = self.history.clock_error_ns();
        if clock_error_ns > 0 {
            because.push(format!(
                "this allows for a clock difference of up to {clock_error_ns} ns between \
                     processes"
            ));
        }
        because
    }

    /// Describes a stale read, as in "process 3 finished writing 17 at 1.203 s, but a read that
    /// process 5 began later, at 1.207 s, still returned 16".
    fn contradiction(&self, edge: Edge) -> String {
        let then = &self.history.operations[edge.then];
        if then.f != Function::Read {
            return format!("{}, but their values require the opposite order", self.order(edge));
        }
        format!(
            "{}, but a read that process {} began later, at {}, still returned {}",
            self.finished(edge.first),
            self.process(then),
            self.history.moment(then.invoked_ns, self.digits),
            self.value(then)
        )
    }

    /// Describes an edge, as in "process 1 finished writing 16 at 1.100 s, before process 3 began
    /// writing 17 at 1.200 s".
    fn order(&self, Edge { first, then }: Edge) -> String {
        let then = &self.history.operations[then];
        format!(
            "{}, before process {} began {} at {}",
            self.finished(first),
            self.process(then),
            self.action(then),
            self.history.moment(then.invoked_ns, self.digits)
        )
    }

    /// Describes a completion, as in "process 3 finished writing 17 at 1.203 s".
    fn finished(&self, place: Place) -> String {
        let Some(operation) = self.operation(place) else {
            return format!("the register started with {}", self.at_first());
        };
        let (process, action) = (self.process(operation), self.action(operation));
        format!("process {process} finished {action} at {}", self.returned(place))
    }

    /// Describes an action, as in "writing 17", "cas [1,2]" or "reading 16".
    fn action(&self, operation: &Operation) -> String {
        let value = self.value(operation);
        match operation.f {
            Function::Write => format!("writing {value}"),
            Function::Cas => format!("cas {value}"),
            _ => format!("reading {value}"),
        }
    }

    /// Describes an operation, as in "cas [1,2] by process 3 (1.203 s to 1.207 s)".
    fn of(&self, place: Place) -> String {
        let Some(operation) = self.operation(place) else {
            return self.at_first();
        };
        let what = match operation.f {
            Function::Write => "the write of",
            Function::Cas => "cas",
            _ => "the read of",
        };
        let until = operation
            .returned_ns()
            .map_or_else(|| "unknown".to_owned(), |ns| self.history.moment(ns, self.digits));
        let (value, process) = (self.value(operation), self.process(operation));
        format!("{what} {value} by process {process} ({} to {until})", self.invoked(place))
    }

    fn read_of(&self, read: Place) -> String {
        let Some(operation) = self.operation(read) else {
            return String::new();
        };
        format!(
            "process {} {} {} at {}",
            self.process(operation),
            if operation.f == Function::Cas {
                "observed the expected value of cas"
            } else {
                "read"
            },
            self.value(operation),
            self.returned(read)
        )
    }

    fn operation(&self, place: Place) -> Option<&Operation> {
        place.operation().map(|place| &self.history.operations[place])
    }

    fn at_first(&self) -> String {
        format!(
            "the initial value {}",
            visible(&self.history.shown_value(ValueId::NULL), SHOWN_CHARS_MAX)
        )
    }

    fn process(&self, operation: &Operation) -> String {
        visible(&self.history.process_name(operation.process), SHOWN_CHARS_MAX)
    }

    fn value(&self, operation: &Operation) -> String {
        visible(&value_json(self.history, operation), SHOWN_CHARS_MAX)
    }

    fn returned(&self, place: Place) -> String {
        self.operation(place)
            .and_then(Operation::returned_ns)
            .map_or_else(String::new, |time_ns| self.history.moment(time_ns, self.digits))
    }

    fn invoked(&self, place: Place) -> String {
        self.operation(place).map_or_else(String::new, |operation| {
            self.history.moment(operation.invoked_ns, self.digits)
        })
    }
}

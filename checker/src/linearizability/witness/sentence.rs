//! Explains a register certificate in a sentence: which operation returned before which, and what
//! was observed regardless.

use super::describe::describe_cas;
use super::{Certificate, RegisterOpRef, SHOWN_CHARS_MAX, value_json};
use crate::escape::printable;
use crate::history::History;
use crate::history::operation::{OpFunction, Operation};
use crate::history::register_effect::describe_unwritten_value;
use crate::history::values::ValueId;
use crate::seconds::fewest_digits;
use crate::sorting::LightSort as _;

/// Puts into words a certificate, the proof that a register's history is not linearizable.
pub(super) struct CertificateExplainer<'a> {
    pub(super) history: &'a History,
    pub(super) digits: usize,
}

/// A real-time ordering of two operations: `first` returned before `then` was invoked.
#[derive(Clone, Copy)]
struct RealTimeEdge {
    first: RegisterOpRef,
    then: usize,
}

/// Returns how many decimal places (3, 6 or 9) to print times with. Two times that the explanation
/// compares must not look equal.
pub(super) fn decimal_places_for_times(history: &History, certificate: &Certificate) -> usize {
    let compared_ns = time_pairs_to_distinguish_ns(history, certificate);
    // In a history of a few microseconds, every time would otherwise print as 0.000 s.
    let last_ns = history.operations.last().map_or(0, |operation| operation.invoked_ns);
    let distinguishes = |unit_ns| {
        compared_ns.iter().all(|(first_ns, then_ns)| first_ns / unit_ns < then_ns / unit_ns)
    };
    fewest_digits(|unit_ns| distinguishes(unit_ns) && (last_ns == 0 || last_ns >= unit_ns))
}

/// Returns the pairs of times, earlier first, whose order the certificate's proof relies on.
fn time_pairs_to_distinguish_ns(history: &History, certificate: &Certificate) -> Vec<(u64, u64)> {
    let edges = match *certificate {
        Certificate::PhantomRead { .. }
        | Certificate::RefusedWriteRead { .. }
        | Certificate::ReplacedTwice { .. }
        | Certificate::Circle { .. }
        | Certificate::Window(_) => vec![],
        Certificate::AgainstChain { first, then } => {
            real_time_edge(then, first).into_iter().collect()
        }
        Certificate::FailedAlthoughEqual { cas, returned_first, began_last, .. } => {
            [real_time_edge(returned_first, cas), real_time_edge(cas, began_last)]
                .into_iter()
                .flatten()
                .collect()
        }
        Certificate::ReadFromTheFuture { read, write } => {
            real_time_edge(read, write).into_iter().collect()
        }
        Certificate::Overlap { .. } => conflicting_real_time_edges(history, certificate),
    };
    let returned_ns = |op_ref: RegisterOpRef| {
        op_ref.operation_index().and_then(|op_ref| history.operations[op_ref].returned_ns())
    };
    edges
        .into_iter()
        .filter_map(|edge| {
            Some((returned_ns(edge.first)?, history.operations[edge.then].invoked_ns))
        })
        .collect()
}

fn real_time_edge(first: RegisterOpRef, then: RegisterOpRef) -> Option<RealTimeEdge> {
    then.operation_index().map(|then| RealTimeEdge { first, then })
}

/// Returns the two real-time edges of an overlap violation. One shows that value A came before
/// value B, and the other that B came before A. The edge that ends in the latest read comes last,
/// because that read reveals the violation.
///
/// At least one edge ends in a read. If both ended in writes, each write would have begun after the
/// other had taken effect.
fn conflicting_real_time_edges(history: &History, certificate: &Certificate) -> Vec<RealTimeEdge> {
    let Certificate::Overlap { one, other } = *certificate else {
        return vec![];
    };
    let mut edges: Vec<RealTimeEdge> = [
        real_time_edge(one.returned_first, other.began_last),
        real_time_edge(other.returned_first, one.began_last),
    ]
    .into_iter()
    .flatten()
    .collect();
    edges.light_sort_by_key(|edge| {
        let then = &history.operations[edge.then];
        (
            edge.first != RegisterOpRef::INITIAL,
            then.f == OpFunction::Read,
            then.invoked_ns,
            edge.then,
        )
    });
    edges
}

impl CertificateExplainer<'_> {
    pub(super) fn sentence(&self, certificate: &Certificate) -> String {
        let (read, write) = match *certificate {
            Certificate::Window(ref window) => {
                let held = match window.anchor {
                    RegisterOpRef::INITIAL => self.describe_initial_value(),
                    anchor if self.operation(anchor).is_some_and(|it| self.is_absent(it)) => {
                        format!("the state after {}", self.describe_operation(anchor))
                    }
                    anchor => format!(
                        "the value written or observed by {}",
                        self.describe_operation(anchor)
                    ),
                };
                return format!(
                    "no valid order of these operations explains {}, starting from {held}",
                    self.describe_operation(window.unplaceable)
                );
            }
            Certificate::PhantomRead { read } => {
                let origin =
                    self.operation(read).map(|it| describe_unwritten_value(self.history, it));
                let origin = origin.unwrap_or_else(|| "no client wrote that value".into());
                return format!("{}, but {origin}", self.describe_read(read));
            }
            Certificate::RefusedWriteRead { read, write }
            | Certificate::ReadFromTheFuture { read, write } => (read, write),
            Certificate::AgainstChain { first, then } => {
                let backwards = real_time_edge(then, first)
                    .map(|edge| self.describe_edge(edge))
                    .unwrap_or_default();
                return format!(
                    "{backwards}, although a chain of compare-and-sets requires the opposite order"
                );
            }
            Certificate::ReplacedTwice { one, other } => {
                return format!(
                    "{} and {} show that two compare-and-sets replaced the same value, but that \
                     value was written only once",
                    self.describe_operation(one),
                    self.describe_operation(other)
                );
            }
            Certificate::Circle { operation } => {
                return format!(
                    "{} depends on a circular chain of compare-and-sets: each expects a value \
                     that only another of them wrote",
                    self.describe_operation(operation)
                );
            }
            Certificate::FailedAlthoughEqual { cas, returned_first, began_last, .. } => {
                let since = self.describe_operation(returned_first);
                return format!(
                    "{} failed, although the register held the expected value throughout: {since} \
                     shows that value before the compare-and-set, and {} shows it afterwards",
                    self.describe_operation(cas),
                    self.describe_operation(began_last)
                );
            }
            Certificate::Overlap { .. } => {
                return conflicting_real_time_edges(self.history, certificate)
                    .last()
                    .map(|&edge| self.describe_conflict(edge))
                    .unwrap_or_default();
            }
        };
        let writer =
            self.operation(write).map_or_else(String::new, |write| self.process_name(write));
        let read_text = self.describe_read(read);
        match *certificate {
            Certificate::RefusedWriteRead { .. } => {
                format!(
                    "{read_text}, although the write of that value by process {writer} failed at {}",
                    self.format_return_time(write)
                )
            }
            // Do not name the later write; which one it was is irrelevant.
            _ => format!("{read_text}, before any write of that value had begun"),
        }
    }

    pub(super) fn supporting_facts(&self, certificate: &Certificate) -> Vec<String> {
        let mut because = Vec::new();
        if let [earlier, main] = conflicting_real_time_edges(self.history, certificate)[..] {
            let old = &self.history.operations[main.then];
            let value = self.format_value(old);
            // The edge may end or begin at another link of a chain of compare-and-sets.
            let is_initial = earlier.first == RegisterOpRef::INITIAL;
            let effect = |it: RegisterOpRef| it.effect(self.history);
            let first = effect(earlier.first);
            let is_linked = ![first.written(), first.observed()].contains(&old.observed());
            because.push(match (old.f == OpFunction::Read, is_initial) {
                (true, true) if is_linked => format!(
                    "{} is older: only compare-and-sets lead to it from the initial state, so it \
                     must come before every write",
                    self.describe_value(old)
                ),
                (true, false) if is_linked => format!(
                    "{} is older: only compare-and-sets link it to an operation that came first: {}",
                    self.describe_value(old),
                    self.describe_edge(earlier)
                ),
                // The other read may as well be the stale one.
                (true, false) if self.history.operations[earlier.then].f == OpFunction::Read => {
                    let (value, edge) = (self.describe_value(old), self.describe_edge(earlier));
                    format!("{value} would have to be the older value: {edge}")
                }
                (true, true) if self.is_absent(old) => {
                    "the register had no value only before the first write".to_owned()
                }
                (true, false) if self.is_absent(old) => {
                    format!("the absence of a value is older: {}", self.describe_edge(earlier))
                }
                (true, true) => {
                    format!("{value} is the older value: the register held it before any write")
                }
                (true, false) =>
                    format!("{value} is the older value: {}", self.describe_edge(earlier)),
                (false, true) => {
                    format!(
                        "the compare-and-set {value} depends on the register's initial value, so \
                         it must come before every write"
                    )
                }
                (false, false) => {
                    format!(
                        "the opposite order is required because {}", self.describe_edge(earlier)
                    )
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
    fn describe_conflict(&self, edge: RealTimeEdge) -> String {
        let then = &self.history.operations[edge.then];
        if then.f != OpFunction::Read {
            return format!(
                "{}, but their values require the opposite order",
                self.describe_edge(edge)
            );
        }
        let result = if self.is_absent(then) {
            "found no value".to_owned()
        } else {
            format!("still returned {}", self.format_value(then))
        };
        format!(
            "{}, but a read that process {} began later, at {}, {result}",
            self.describe_completion(edge.first),
            self.process_name(then),
            self.history.format_time(then.invoked_ns, self.digits)
        )
    }

    /// Describes an edge, as in "process 1 finished writing 16 at 1.100 s, before process 3 began
    /// writing 17 at 1.200 s".
    fn describe_edge(&self, RealTimeEdge { first, then }: RealTimeEdge) -> String {
        let then = &self.history.operations[then];
        format!(
            "{}, before process {} began {} at {}",
            self.describe_completion(first),
            self.process_name(then),
            self.describe_action(then),
            self.history.format_time(then.invoked_ns, self.digits)
        )
    }

    /// Describes a completion, as in "process 3 finished writing 17 at 1.203 s".
    fn describe_completion(&self, op_ref: RegisterOpRef) -> String {
        let Some(operation) = self.operation(op_ref) else {
            return format!("the register started with {}", self.describe_initial_value());
        };
        let (process, action) = (self.process_name(operation), self.describe_action(operation));
        format!("process {process} finished {action} at {}", self.format_return_time(op_ref))
    }

    /// Describes an action, as in "writing 17", "`cas [1,2]`" or "reading 16".
    fn describe_action(&self, operation: &Operation) -> String {
        let value = self.format_value(operation);
        match operation.f {
            OpFunction::Write if self.is_absent(operation) => "deleting the key".to_owned(),
            OpFunction::Read if self.is_absent(operation) => {
                "a read that found no value".to_owned()
            }
            OpFunction::Write => format!("writing {value}"),
            OpFunction::Cas => describe_cas(&value_json(self.history, operation)),
            _ => format!("reading {value}"),
        }
    }

    /// Describes an operation, as in "`cas [1,2]` by process 3 (1.203 s to 1.207 s)".
    fn describe_operation(&self, op_ref: RegisterOpRef) -> String {
        let Some(operation) = self.operation(op_ref) else {
            return self.describe_initial_value();
        };
        let value = self.format_value(operation);
        let what = match operation.f {
            OpFunction::Write if self.is_absent(operation) => "the delete".to_owned(),
            OpFunction::Write => format!("the write of {value}"),
            OpFunction::Cas => describe_cas(&value_json(self.history, operation)),
            _ if self.is_absent(operation) => "the read that found no value,".to_owned(),
            _ => format!("the read of {value}"),
        };
        let until = operation
            .returned_ns()
            .map_or_else(|| "unknown".to_owned(), |ns| self.history.format_time(ns, self.digits));
        let process = self.process_name(operation);
        format!("{what} by process {process} ({} to {until})", self.format_invoked(op_ref))
    }

    fn describe_read(&self, read: RegisterOpRef) -> String {
        let Some(operation) = self.operation(read) else {
            return String::new();
        };
        format!(
            "process {} {} {} at {}",
            self.process_name(operation),
            match (operation.f, operation.outcome) {
                (OpFunction::Cas, crate::history::operation::Outcome::Fail) =>
                    "saw, in a failed compare-and-set,",
                (OpFunction::Cas, _) => "observed the expected value of cas",
                _ => "read",
            },
            self.format_value(operation),
            self.format_return_time(read)
        )
    }

    fn operation(&self, op_ref: RegisterOpRef) -> Option<&Operation> {
        op_ref.operation_index().map(|op_ref| &self.history.operations[op_ref])
    }

    fn describe_initial_value(&self) -> String {
        match &*self.history.display_value(ValueId::NULL) {
            "null" => "no value".to_owned(),
            value => format!("the initial value {}", printable(value, SHOWN_CHARS_MAX)),
        }
    }

    /// Returns whether `operation` is a delete, or a read that found no value.
    fn is_absent(&self, operation: &Operation) -> bool {
        value_json(self.history, operation) == "null"
    }

    fn process_name(&self, operation: &Operation) -> String {
        printable(&self.history.process_name(operation.process), SHOWN_CHARS_MAX)
    }

    fn describe_value(&self, read: &Operation) -> String {
        if self.is_absent(read) { "the absence of a value".into() } else { self.format_value(read) }
    }

    fn format_value(&self, operation: &Operation) -> String {
        printable(&value_json(self.history, operation), SHOWN_CHARS_MAX)
    }

    fn format_return_time(&self, op_ref: RegisterOpRef) -> String {
        self.operation(op_ref)
            .and_then(Operation::returned_ns)
            .map_or_else(String::new, |time_ns| self.history.format_time(time_ns, self.digits))
    }

    fn format_invoked(&self, op_ref: RegisterOpRef) -> String {
        self.operation(op_ref).map_or_else(String::new, |operation| {
            self.history.format_time(operation.invoked_ns, self.digits)
        })
    }
}

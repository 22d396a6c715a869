//! Finds a linearization of a few register operations, so that the diagram can show where each
//! takes effect.
//!
//! The checker proves that the whole witness has no linearization, but a reader wants to see the
//! order of the operations other than the failing one. For about thirty operations, a depth-first
//! search with memoisation is enough. If it exceeds its budget, the diagram has no linearization
//! points.

use std::collections::BTreeSet;

use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::sorting::LightSort as _;

/// The effect of an operation on a register, with values as canonical JSON text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RegisterOpEffect {
    /// The value that was read.
    Read(String),
    /// The value that was written.
    Write(String),
    /// A compare-and-set from the first value to the second.
    Cas(String, String),
}

impl RegisterOpEffect {
    /// Returns the effect that an operation had, or may have had if its outcome is unknown. Returns
    /// `None` if it had no effect or is not a register operation.
    pub(super) fn from_operation(
        history: &History,
        operation: &Operation,
    ) -> Option<RegisterOpEffect> {
        let seen = || {
            operation
                .observed()
                .map_or_else(|| "null".to_owned(), |value| history.value(value).into_owned())
        };
        match (operation.f, operation.outcome) {
            (OpFunction::Read, Outcome::Ok) => Some(RegisterOpEffect::Read(seen())),
            (OpFunction::Write, Outcome::Ok | Outcome::Unknown) => {
                Some(RegisterOpEffect::Write(history.value(operation.argument).into_owned()))
            }
            (OpFunction::Cas, Outcome::Ok | Outcome::Unknown) => {
                let (expected, new) = parse_cas_argument(&history.value(operation.argument))?;
                Some(RegisterOpEffect::Cas(expected, new))
            }
            (OpFunction::Cas, Outcome::Fail) => operation
                .observed()
                .map(|value| RegisterOpEffect::Read(history.value(value).into_owned())),
            _ => None,
        }
    }

    /// Returns the value that the register must hold beforehand, if any.
    pub(super) fn expected_value_before(&self) -> Option<&str> {
        match self {
            RegisterOpEffect::Read(value) | RegisterOpEffect::Cas(value, _) => Some(value),
            RegisterOpEffect::Write(_) => None,
        }
    }

    pub(super) fn written_value(&self) -> Option<&str> {
        match self {
            RegisterOpEffect::Read(_) => None,
            RegisterOpEffect::Write(value) | RegisterOpEffect::Cas(_, value) => Some(value),
        }
    }

    /// Returns the register's value right after the operation.
    pub(super) fn value_after(&self) -> &str {
        match self {
            RegisterOpEffect::Read(value)
            | RegisterOpEffect::Write(value)
            | RegisterOpEffect::Cas(_, value) => value,
        }
    }
}

/// Parses the `[expected, new]` argument of a compare-and-set.
pub(super) fn parse_cas_argument(json: &str) -> Option<(String, String)> {
    let [expected, new] = serde_json::from_str::<[&serde_json::value::RawValue; 2]>(json).ok()?;
    Some((expected.get().to_owned(), new.get().to_owned()))
}

/// A register operation to linearize.
#[derive(Debug, Clone)]
pub(super) struct DiagramRegisterOp {
    pub(super) effect: RegisterOpEffect,
    pub(super) invoked_ns: u64,
    /// Latest time at which the operation can take effect. `None` if its outcome is unknown, in
    /// which case it need not take effect at all.
    pub(super) returned_ns: Option<u64>,
}

/// Maximum number of search states. A typical diagram needs a few hundred; one that needs more than
/// this is too tangled to read anyway.
const STEPS_MAX: usize = 50_000;

/// Returns a linearization as indices into `operations`, or `None` if there is none or the search
/// gives up.
///
/// An operation with an unknown outcome is included only if another one depends on it. The
/// register's initial value may be any value that no operation writes.
pub(super) fn find_linearization(operations: &[DiagramRegisterOp]) -> Option<Vec<usize>> {
    if operations.len() > 64 {
        return None;
    }
    let mut search =
        RegisterOrderSearch { items: operations, visited: BTreeSet::new(), order: Vec::new() };
    search.complete_linearization(0, None).then_some(search.order)
}

struct RegisterOrderSearch<'a> {
    items: &'a [DiagramRegisterOp],
    /// Visited states: the bit set of linearized items, and the item linearized last.
    visited: BTreeSet<(u64, Option<usize>)>,
    order: Vec<usize>,
}

impl RegisterOrderSearch<'_> {
    fn complete_linearization(
        &mut self,
        linearized_mask: u64,
        last_linearized: Option<usize>,
    ) -> bool {
        let is_remaining = |index: &usize| linearized_mask & (1 << index) == 0;
        let remaining: Vec<usize> = (0..self.items.len()).filter(is_remaining).collect();
        let limit_ns = remaining.iter().filter_map(|&index| self.items[index].returned_ns).min();
        let Some(limit_ns) = limit_ns else { return true };
        if self.visited.len() >= STEPS_MAX
            || !self.visited.insert((linearized_mask, last_linearized))
        {
            return false;
        }
        let mut next: Vec<usize> = remaining
            .iter()
            .copied()
            .filter(|&index| {
                self.items[index].invoked_ns <= limit_ns
                    && self.can_linearize_next(index, last_linearized, &remaining)
            })
            .collect();
        next.light_sort_by_key(|&index| {
            (
                self.items[index].effect.written_value().is_some(),
                self.items[index].returned_ns.is_none(),
                self.items[index].invoked_ns,
            )
        });
        // A read of the current value changes nothing, so linearizing it at once is never worse.
        if last_linearized.is_some()
            && next.first().is_some_and(|&first| self.items[first].effect.written_value().is_none())
        {
            next.truncate(1);
        }
        for index in next {
            self.order.push(index);
            if self.complete_linearization(linearized_mask | 1 << index, Some(index)) {
                return true;
            }
            self.order.pop();
        }
        false
    }

    fn can_linearize_next(
        &self,
        candidate: usize,
        last_linearized: Option<usize>,
        remaining: &[usize],
    ) -> bool {
        let item = &self.items[candidate];
        let value_matches = match (item.effect.expected_value_before(), last_linearized) {
            (None, _) => true,
            (Some(needed), Some(last_linearized)) => {
                self.items[last_linearized].effect.value_after() == needed
            }
            // The initial value can be anything that no item writes.
            (Some(needed), None) => {
                self.items.iter().all(|other| other.effect.written_value() != Some(needed))
            }
        };
        let needed = || {
            let value = item.effect.written_value();
            remaining.iter().any(|&other| {
                self.items[other].effect.expected_value_before() == value && other != candidate
            })
        };
        value_matches && (item.returned_ns.is_some() || needed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(
        effect: RegisterOpEffect,
        invoked_ns: u64,
        returned_ns: impl Into<Option<u64>>,
    ) -> DiagramRegisterOp {
        DiagramRegisterOp { effect, invoked_ns, returned_ns: returned_ns.into() }
    }

    fn write(
        value: &str,
        invoked_ns: u64,
        returned_ns: impl Into<Option<u64>>,
    ) -> DiagramRegisterOp {
        item(RegisterOpEffect::Write(value.into()), invoked_ns, returned_ns)
    }

    fn read(value: &str, invoked_ns: u64, returned_ns: u64) -> DiagramRegisterOp {
        item(RegisterOpEffect::Read(value.into()), invoked_ns, returned_ns)
    }

    #[test]
    fn only_the_stale_read_cannot_be_linearized() {
        let items = [write("17", 0, 10), write("18", 20, 30), read("17", 40, 50)];
        assert_eq!(find_linearization(&items), None);
        assert_eq!(find_linearization(&items[..2]), Some(vec![0, 1]));
    }

    #[test]
    fn an_unknown_write_is_placed_only_where_it_is_needed() {
        let unread = [write("1", 0, 10), write("2", 5, None), read("1", 20, 30)];
        assert_eq!(find_linearization(&unread), Some(vec![0, 2]));
        let read_later =
            [write("1", 0, 10), write("2", 5, None), read("1", 20, 30), read("2", 40, 50)];
        assert_eq!(find_linearization(&read_later), Some(vec![0, 2, 1, 3]));
    }

    #[test]
    fn the_initial_value_may_be_read_until_the_first_write() {
        assert_eq!(find_linearization(&[read("null", 0, 10), write("1", 5, 20)]), Some(vec![0, 1]));
        assert_eq!(find_linearization(&[write("1", 0, 10), read("null", 20, 30)]), None);
        let swap = item(RegisterOpEffect::Cas("1".into(), "2".into()), 5, 30);
        assert_eq!(
            find_linearization(&[read("1", 0, 10), swap, read("2", 6, 9)]),
            Some(vec![0, 1, 2])
        );
    }

    #[test]
    fn a_hard_search_stops_at_its_budget() {
        let items: Vec<DiagramRegisterOp> = (0..40)
            .map(|index| write(&index.to_string(), index, 1_000))
            .chain([read("no", 500, 1_000), read("way", 500, 1_000)])
            .collect();
        assert_eq!(find_linearization(&items), None);
    }
}

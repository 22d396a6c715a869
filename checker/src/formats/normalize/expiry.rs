//! Normalises TTLs and leases.
//!
//! A key may vanish at any time after its TTL, counted from the invocation of its write. It need
//! not vanish, since stores expire keys lazily and by their own clocks.

use super::{Field, Pass};
use crate::formats::records::{is_observer, name_of};
use crate::history::moments::Moments;
use crate::history::operation::{Operation, Outcome};
use crate::history::vocabulary::{Term, same_name};

const SECOND_NS: u64 = 1_000_000_000;

/// The units that `--fields unit=` accepts, coarsest first.
const UNITS: [(&str, u64); 4] = [("s", SECOND_NS), ("ms", 1_000_000), ("us", 1_000), ("ns", 1)];

/// Longest plausible history. A time unit that would make the history longer is ruled out.
const HISTORY_NS_MAX: u64 = 24 * 3_600 * SECOND_NS;

/// Field names that mean that a key can vanish at any moment. The other names of [`Term::Lease`]
/// hold a time on the store's clock, or a lifetime in an unknown unit.
const LEASES: [&str; 3] = ["lease", "lease_id", "ephemeral"];

impl<'a> Pass<'a> {
    /// Returns the TTL or lease field of a mutation that may have taken effect.
    fn expiry(&mut self, operation: &Operation) -> Option<(Term, Field<'a>)> {
        if is_observer(self.history.function(operation)) || self.is_delete(operation) {
            return None;
        }
        let fields =
            [Term::Lease, Term::TtlMs, Term::Ttl].map(|it| Some((it, self.take(operation, it)?)));
        let field = fields.into_iter().flatten().rfind(|(_, field)| field.is_set());
        field.filter(|_| operation.outcome != Outcome::Fail)
    }

    /// Reports the TTL or lease of a mutation as unchecked.
    pub(super) fn leave_expiry_unchecked(&mut self, operation: &Operation) {
        if let Some((term, field)) = self.expiry(operation) {
            self.leave_unchecked(operation, field, term);
        }
    }

    pub(super) fn apply_expiry(&mut self) {
        if !self.fields.has_any(&[Term::Lease, Term::Ttl, Term::TtlMs]) {
            return;
        }
        let mut unit_ns = None;
        for index in 0..self.history.operations.len() {
            let operation = self.history.operations[index];
            if !self.is_key_change(&operation) || self.covers_several_keys(&operation) {
                self.leave_expiry_unchecked(&operation);
                continue;
            }
            let Some((term, field)) = self.expiry(&operation) else { continue };
            let lifetime_ns = match lifetime_ns(term, field) {
                Some(lifetime_ns) if self.history.moments != Moments::Counted => {
                    lifetime_ns / *unit_ns.get_or_insert_with(|| self.time_unit_ns())
                }
                _ if term == Term::Lease && self.is_given(field.name) => 0,
                _ if LEASES.iter().any(|name| same_name(name, field.name)) => 0,
                _ => {
                    self.ask(format!("lease={}", field.name), format!("ignore={}", field.name));
                    0
                }
            };
            let annotations = self.history.annotations_mut();
            annotations.detail_mut(&operation, field.name).lifetime_ns = Some(lifetime_ns);
        }
    }

    /// Returns the nanoseconds per tick of the history's clock. If the file names no unit, records
    /// an ambiguity between the finest and the coarsest plausible unit.
    fn time_unit_ns(&self) -> u64 {
        if !self.context.open.lacks_unit {
            return 1;
        }
        let named = self.context.given.name_of(Term::Unit);
        if let Some((_, unit_ns)) = UNITS.iter().find(|(name, _)| Some(*name) == named) {
            return *unit_ns;
        }
        let times = || self.history.operations.iter().map(|operation| operation.invoked_ns);
        let span = times().max().unwrap_or_default() - times().min().unwrap_or_default();
        let is_possible =
            |(_, unit_ns): &&(&str, u64)| span.saturating_mul(*unit_ns) <= HISTORY_NS_MAX;
        if let Some((name, _)) = UNITS.iter().find(is_possible).filter(|(_, unit_ns)| *unit_ns > 1)
        {
            self.ask("unit=ns".to_owned(), format!("unit={name}"));
        }
        1
    }
}

/// Parses a TTL field: a number in the field's unit, or a string such as `"30s"`.
fn lifetime_ns(term: Term, field: Field<'_>) -> Option<u64> {
    let text = name_of(field.json);
    let suffixed = |&(name, unit_ns): &(&str, u64)| {
        Some((text.strip_suffix(name)?.parse::<f64>().ok()?, unit_ns))
    };
    let (count, unit_ns) = match term {
        Term::Ttl => text.parse().ok().zip(Some(SECOND_NS)),
        Term::TtlMs => text.parse().ok().zip(Some(1_000_000)),
        _ => return None,
    }
    .or_else(|| UNITS.iter().find_map(suffixed))?;
    (count >= 0.0).then_some((count * unit_ns as f64) as u64)
}

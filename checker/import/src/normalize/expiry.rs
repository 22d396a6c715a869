//! Normalises TTLs and leases.
//!
//! A key may vanish at any time after its TTL, counted from the invocation of its write. It need
//! not vanish, since stores expire keys lazily and by their own clocks.

use squall_history::operation::{Operation, Outcome};
use squall_history::time_mapping::TimeMapping;
use squall_history::vocabulary::{FieldMeaning, same_name};

use super::{Normalizer, OperationField};
use crate::records::{is_read_only_function, json_to_name};

const SECOND_NS: u64 = 1_000_000_000;

/// The units that `--fields unit=` accepts, coarsest first.
const UNITS: [(&str, u64); 4] = [("s", SECOND_NS), ("ms", 1_000_000), ("us", 1_000), ("ns", 1)];

/// Longest plausible history. A time unit that would make the history longer is ruled out.
const HISTORY_NS_MAX: u64 = 24 * 3_600 * SECOND_NS;

/// Names of the fields that attach a key to a lease, so that the key may disappear at any time.
///
/// Similar fields are omitted on purpose: they hold a deadline on the store's clock, or a lifetime
/// in an unknown unit.
const LEASE_FIELDS: [&str; 3] = ["lease", "lease_id", "ephemeral"];

impl<'a> Normalizer<'a> {
    /// Returns the TTL or lease field of a write. Returns `None` for reads, deletes and failed
    /// operations.
    fn expiry_field(
        &mut self,
        operation: &Operation,
    ) -> Option<(FieldMeaning, OperationField<'a>)> {
        if is_read_only_function(self.history.function(operation)) || self.is_delete(operation) {
            return None;
        }
        let fields = [FieldMeaning::Lease, FieldMeaning::TtlMs, FieldMeaning::Ttl]
            .map(|it| Some((it, self.find_field_and_mark_used(operation, it)?)));
        let field = fields.into_iter().flatten().rfind(|(_, field)| field.has_non_default_value());
        field.filter(|_| operation.outcome != Outcome::Fail)
    }

    /// Reports that Squall cannot check the TTL or lease of this write, if it has one.
    pub(super) fn report_uncheckable_expiry(&mut self, operation: &Operation) {
        if let Some((term, field)) = self.expiry_field(operation) {
            self.report_uncheckable_field(operation, field, term);
        }
    }

    pub(super) fn apply_expiry(&mut self) {
        if !self.fields.has_any_meaning(&[
            FieldMeaning::Lease,
            FieldMeaning::Ttl,
            FieldMeaning::TtlMs,
        ]) {
            return;
        }
        let mut unit_ns = None;
        for index in 0..self.history.operations.len() {
            let operation = self.history.operations[index];
            if !self.is_key_mutation(&operation) || self.is_multi_key_operation(&operation) {
                self.report_uncheckable_expiry(&operation);
                continue;
            }
            let Some((term, field)) = self.expiry_field(&operation) else { continue };
            let lifetime_ns = match parse_ttl_ns(term, field) {
                Some(lifetime_ns) if self.history.moments != TimeMapping::Counted => {
                    lifetime_ns / *unit_ns.get_or_insert_with(|| self.time_unit_ns())
                }
                _ if term == FieldMeaning::Lease
                    && self.is_defined_by_fields_option(field.name) =>
                {
                    0
                }
                _ if LEASE_FIELDS.iter().any(|name| same_name(name, field.name)) => 0,
                _ => {
                    self.record_ambiguity(
                        format!("lease={}", field.name),
                        format!("ignore={}", field.name),
                    );
                    0
                }
            };
            let annotations = self.history.annotations_mut();
            annotations.metadata_mut(&operation, field.name).ttl_ns = Some(lifetime_ns);
        }
    }

    /// Returns the unit of the file's timestamps, in nanoseconds: 1,000,000 for milliseconds.
    ///
    /// If the unit is unknown, assumes nanoseconds. The coarsest plausible unit is then recorded as
    /// an alternative.
    fn time_unit_ns(&self) -> u64 {
        if !self.context.ambiguities.lacks_unit {
            return 1;
        }
        let named = self.context.mapping.name_with_meaning(FieldMeaning::Unit);
        if let Some((_, unit_ns)) = UNITS.iter().find(|(name, _)| Some(*name) == named) {
            return *unit_ns;
        }
        let times = || self.history.operations.iter().map(|operation| operation.invoked_ns);
        let span = times().max().unwrap_or_default() - times().min().unwrap_or_default();
        let is_possible =
            |(_, unit_ns): &&(&str, u64)| span.saturating_mul(*unit_ns) <= HISTORY_NS_MAX;
        if let Some((name, _)) = UNITS.iter().find(is_possible).filter(|(_, unit_ns)| *unit_ns > 1)
        {
            self.record_ambiguity("unit=ns".to_owned(), format!("unit={name}"));
        }
        1
    }
}

/// Parses a TTL field: a number in the field's unit, or a string such as `"30s"`.
fn parse_ttl_ns(term: FieldMeaning, field: OperationField<'_>) -> Option<u64> {
    let text = json_to_name(field.json);
    let suffixed = |&(name, unit_ns): &(&str, u64)| {
        Some((text.strip_suffix(name)?.parse::<f64>().ok()?, unit_ns))
    };
    let (count, unit_ns) = match term {
        FieldMeaning::Ttl => text.parse().ok().zip(Some(SECOND_NS)),
        FieldMeaning::TtlMs => text.parse().ok().zip(Some(1_000_000)),
        _ => return None,
    }
    .or_else(|| UNITS.iter().find_map(suffixed))?;
    (count >= 0.0).then_some((count * unit_ns as f64) as u64)
}

//! Assigns a role to each field of a file, from `--fields` or else from its name and values.
//!
//! If two fields claim the same role and agree, one is used. If they disagree, the user is asked.
//! So no time, process or value is ever dropped on a guess.

mod essential_roles;
mod missing_roles;

use std::borrow::Cow;
use std::collections::BTreeMap;

use squall_history::sorting::LightSort as _;
use squall_history::vocabulary::FieldMeaning;

use super::clock::{RawTimestamp, TimeNotation, epoch_unit_ns, suffix_unit_ns};
use super::content::{DURATION_NAMES, candidate_fields_conflict, infer_role, name_suggests_role};
use super::mapping::FieldMapping;
use super::question::{FieldMappingAmbiguity, quote_name};
use super::record::field_values;
use super::record::{RawRecord, plain_text};
use super::roles::{FieldRole, normalize_name};
use super::synonyms::{EventPhase, FunctionMeaning};
use crate::format_name_list;

/// The role of each field in a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FieldLayout {
    fields: Vec<(FieldRole, String)>,
    /// Fields without a known role, or that duplicate another field.
    pub(super) ignored: Vec<String>,
    /// The roles that follow only from the words of a name, as `--fields` items.
    pub(super) assumed_items: Vec<String>,
    /// The names of all fields so far, and of those that have had a value other than null.
    names: Vec<String>,
    names_with_values: Vec<String>,
    /// Whether each line holds a whole operation, because no line is an invocation.
    pub(super) is_one_line_per_operation: bool,
    /// Whether every line has the same event type, which then says nothing about its outcome.
    pub(super) has_constant_type: bool,
    /// Whether even the reads have an expected value.
    pub(super) has_expectation_in_every_row: bool,
    /// The unit of the time fields whose names state none, if the duration has a unit.
    plain_unit_ns: Option<i128>,
    duration_unit_ns: Option<i128>,
    pub(super) time_notation: TimeNotation,
}

/// The values of one record by their roles, as JSON text.
#[derive(Default)]
pub(super) struct RoleValues<'r> {
    values: [Option<&'r str>; FieldRole::Ignore as usize],
    /// Whether some field of the record has no role.
    pub(super) has_others: bool,
}

impl<'r> RoleValues<'r> {
    pub(super) fn get(&self, role: FieldRole) -> Option<&'r str> {
        self.values[role as usize]
    }

    pub(super) fn remove(&mut self, role: FieldRole) {
        self.values[role as usize] = None;
    }

    pub(super) fn non_null(&self, role: FieldRole) -> Option<&'r str> {
        self.get(role).filter(|value| *value != "null")
    }
}

fn named_unit_ns(mapping: &FieldMapping, setting: FieldMeaning) -> Option<i128> {
    suffix_unit_ns(&format!("_{}", mapping.name_with_meaning(setting)?))
}

/// Field names of Squall's native one-operation-per-line format.
const NATIVE_NAMES: [&str; 5] = ["proc", "inv", "ret", "arg", "res"];

/// The first cell of a row of totals.
const TOTALS_LABELS: [&str; 5] = ["total", "totals", "subtotal", "grandtotal", "summary"];

impl FieldLayout {
    /// Infers the layout from the first records of a file.
    ///
    /// # Errors
    /// Returns a question if only the user can resolve the layout.
    pub(super) fn infer(
        sample: &[RawRecord],
        mapping: &FieldMapping,
    ) -> Result<FieldLayout, FieldMappingAmbiguity> {
        let mut layout = FieldLayout::from_names(sample, mapping);
        layout.require_mapped_fields(mapping, |role| !role.is_optional())?;
        layout.resolve_duplicate_roles(sample, mapping)?;
        layout.examine_rows(sample, mapping);
        layout.require_essential_roles(sample, mapping)?;
        let plain_unit_ns = layout.infer_plain_unit_ns(sample, mapping);
        let mut starts = sample.iter().filter_map(|it| layout.get(it, FieldRole::Begin));
        let has_dates =
            starts.any(|it| matches!(RawTimestamp::parse(it), Some(RawTimestamp::Date(_))));
        layout.detect_duration_field(mapping, has_dates || plain_unit_ns.is_some())?;
        layout.duration_unit_ns = named_unit_ns(mapping, FieldMeaning::DurationUnit)
            .or(suffix_unit_ns(layout.field_name_for(FieldRole::Duration)));
        layout.plain_unit_ns = layout.duration_unit_ns.and(plain_unit_ns);
        let roles = [FieldRole::Time, FieldRole::Begin, FieldRole::End, FieldRole::Duration];
        let times = sample.iter().flat_map(|record| roles.map(|role| layout.get(record, role)));
        layout.time_notation = TimeNotation::infer(&Vec::from_iter(times.flatten()));
        Ok(layout)
    }

    /// Finds out whether an operation has one row or two, and drops the roles that are then useless.
    pub(super) fn examine_rows(&mut self, sample: &[RawRecord], mapping: &FieldMapping) {
        let types = field_values(self.field_name_for(FieldRole::Type), sample);
        let phase = |word: &String| mapping.event_phase_of(word).or(EventPhase::from_synonym(word));
        self.is_one_line_per_operation =
            !types.iter().any(|it| phase(it) == Some(EventPhase::Invoked));
        self.has_constant_type = types.iter().all(|word| *word == types[0]);
        self.has_expectation_in_every_row = sample
            .iter()
            .all(|it| self.get(it, FieldRole::Expected).is_some_and(|json| json != "null"));
        self.drop_unusable_id_field(sample, mapping);
        self.drop_unused_time_fields(mapping);
    }

    /// Gives each field the role that `mapping` or its own name and values imply.
    pub(super) fn from_names(sample: &[RawRecord], mapping: &FieldMapping) -> FieldLayout {
        // A `txn` field that holds a list is not a transaction ID, and may be the value.
        let is_term = |name: &str| {
            let mut values = sample.iter().filter_map(|record| record.get(name));
            FieldMeaning::from_field(name).is_some() && !values.any(|value| value.starts_with('['))
        };
        let mut layout = FieldLayout {
            names: field_names(sample, |_| true),
            names_with_values: field_names(sample, |value| value != "null"),
            ..FieldLayout::default()
        };
        let mapped = mapping.fields.iter().filter(|it| it.0.is_optional()).map(|it| &it.1);
        for name in layout.names.iter().chain(mapped.filter(|name| !layout.names.contains(name))) {
            match mapping.role(name).or_else(|| infer_role(name, sample, mapping)) {
                // Normalisation interprets such a field, for example `if_match`.
                None if mapping.meaning_of(name).is_some() || is_term(name) => {}
                Some(FieldRole::Outcome)
                    if mapping.role(name).is_none()
                        && mapping.meaning_of(name) == Some(FieldMeaning::Found) => {}
                Some(FieldRole::Ignore) | None => layout.ignored.push(name.to_owned()),
                Some(role) => layout.fields.push((role, name.to_owned())),
            }
        }
        layout.fill_missing_roles(sample, mapping);
        layout
    }

    /// Checks that the fields that `mapping` names for the roles in `is_due` have appeared.
    pub(super) fn require_mapped_fields(
        &self,
        mapping: &FieldMapping,
        is_due: fn(FieldRole) -> bool,
    ) -> Result<(), FieldMappingAmbiguity> {
        // An ignored name may be a function.
        let mut due = mapping.fields.iter().filter(|it| it.0 != FieldRole::Ignore && is_due(it.0));
        let Some((role, name)) = due.find(|it| !self.names.contains(&it.1)) else { return Ok(()) };
        let problem = format!(
            "`--fields {}={name}`: no line has this field; the file has the fields {}",
            role.option_name(),
            format_name_list(&self.names)
        );
        Err(FieldMappingAmbiguity { problem, answers: Vec::new() })
    }

    /// Returns the ignored fields that `mapping` does not mention.
    pub(super) fn unmapped_fields(&self, mapping: &FieldMapping) -> Vec<String> {
        self.ignored.iter().filter(|name| mapping.role(name).is_none()).cloned().collect()
    }

    /// Returns the fields that have a role, each after the role's name in `--fields`.
    pub(super) fn roles_by_option_name(&self) -> Vec<(&'static str, String)> {
        self.fields.iter().map(|(role, name)| (role.option_name(), name.clone())).collect()
    }

    /// Makes the fields with `role` ignored ones.
    fn ignore_role(&mut self, role: FieldRole) {
        self.ignored.extend(self.fields.extract_if(.., |it| it.0 == role).map(|(_, name)| name));
    }

    /// Ignores a time field that another one makes redundant, so that it is listed. The field that
    /// the user named wins.
    fn drop_unused_time_fields(&mut self, mapping: &FieldMapping) {
        use FieldRole::{Begin, Duration, End, Time};
        let rivals: &[(FieldRole, FieldRole)] = match self.is_one_line_per_operation {
            true if self.has_role(Begin) => &[(End, Time), (End, Duration), (Time, Duration)],
            true => &[(End, Time)],
            false if mapping.has_role(Begin) != mapping.has_role(End) => &[],
            false => &[(Time, Begin), (Time, End)],
        };
        for &(first, second) in rivals {
            match (mapping.has_role(first), mapping.has_role(second)) {
                _ if !(self.has_role(first) && self.has_role(second)) => {}
                (false, true) => self.ignore_role(first),
                (_, false) => self.ignore_role(second),
                (true, true) => {}
            }
        }
    }

    /// Assigns a role to each field that appears or has a value for the first time, if this record
    /// alone settles the role, as with the first `error`. Any other field stays an extra field,
    /// and [`crate::omissions`] reads the file again if its name suggests a role.
    pub(super) fn assign_roles_to_new_fields(
        &mut self,
        record: &RawRecord,
        mapping: &FieldMapping,
    ) {
        for (name, value) in &record.fields {
            let is_null = value == "null";
            if (if is_null { &self.names } else { &self.names_with_values }).contains(name) {
                continue;
            }
            self.names.extend((!self.names.contains(name)).then(|| name.clone()));
            self.names_with_values.extend((!is_null).then(|| name.clone()));
            if mapping.role(name).is_some()
                || self.role_of(name).is_some_and(|it| !it.is_optional())
            {
                continue;
            }
            if self.role_of(name).is_some() && !name_suggests_role(name) {
                continue;
            }
            self.fields.retain(|it| it.1 != *name);
            let role = infer_role(name, std::slice::from_ref(record), mapping).filter(|role| {
                role.is_optional()
                    && Some(*role) == FieldRole::from_field_name(name)
                    && (*role == FieldRole::Error || !self.has_role(*role))
            });
            self.fields.extend(role.map(|role| (role, name.clone())));
        }
    }

    pub(super) fn role_of(&self, field_name: &str) -> Option<FieldRole> {
        self.fields.iter().find(|(_, field)| field == field_name).map(|(role, _)| *role)
    }

    /// Returns the factor that converts a time field's values to the finest unit in the file. For
    /// example, it is 1000 for `start_ms` if the file also has `duration_us`.
    pub(super) fn time_scale_factor(&self, field_name: &str) -> i128 {
        self.unit_ns(field_name)
            .zip(self.finest_unit_ns())
            .map_or(1, |(own, finest)| (own / finest).max(1))
    }

    /// Returns the record's value for a role, preferring a field that is not `null`.
    pub(super) fn get<'r>(&self, record: &'r RawRecord, role: FieldRole) -> Option<&'r str> {
        let fields = self.fields.iter().filter(|(field_role, _)| *field_role == role);
        let mut values = fields.filter_map(|(_, name)| record.get(name));
        let first = values.next()?;
        if first == "null" {
            Some(values.find(|value| *value != "null").unwrap_or(first))
        } else {
            Some(first)
        }
    }

    /// Does [`FieldLayout::get`] for all roles at once.
    pub(super) fn values_by_role<'r>(&self, record: &'r RawRecord) -> RoleValues<'r> {
        let mut all = RoleValues::default();
        let mut n_found = 0;
        for (role, name) in &self.fields {
            let Some(value) = record.get(name) else { continue };
            n_found += 1;
            if all.non_null(*role).is_none() {
                all.values[*role as usize] = Some(value);
            }
        }
        all.has_others = n_found < record.fields.len();
        all
    }

    /// Returns whether `record` sums up the others, whatever it has in the place of a function.
    pub(super) fn is_row_of_totals(&self, record: &RawRecord) -> bool {
        let has = |role| self.get(record, role).is_some_and(|json| json != "null");
        let Some((name, label)) = record.fields.iter().find(|(_, json)| json != "null") else {
            return false;
        };
        if !label.starts_with('"')
            || label.len() > 16
            || !TOTALS_LABELS.contains(&&*normalize_name(label))
        {
            return false;
        }
        match self.role_of(name) {
            // A bank may have a function or an account of such a name.
            Some(FieldRole::F | FieldRole::Key | FieldRole::Value) => {
                let times = [FieldRole::Time, FieldRole::Begin, FieldRole::End];
                times.iter().any(|it| self.has_role(*it)) && !times.into_iter().any(has)
            }
            _ => self.get(record, FieldRole::F).is_none_or(|json| {
                matches!(FunctionMeaning::from_name(json), FunctionMeaning::Unknown)
            }),
        }
    }

    /// Returns the record's key. Several key fields are combined into a JSON array.
    pub(super) fn key<'r>(
        &self,
        record: &'r RawRecord,
        values: &RoleValues<'r>,
    ) -> Option<Cow<'r, str>> {
        if self.names(FieldRole::Key).nth(1).is_none() {
            return values.non_null(FieldRole::Key).map(plain_text);
        }
        let fields = self.fields.iter().filter(|(field_role, _)| *field_role == FieldRole::Key);
        let parts: Vec<&str> = fields
            .filter_map(|(_, name)| record.get(name))
            .filter(|value| *value != "null")
            .collect();
        match parts[..] {
            [] => None,
            [one] => Some(plain_text(one)),
            _ => Some(format!("[{}]", parts.join(",")).into()),
        }
    }

    /// Returns whether any field has this role.
    pub(super) fn has_role(&self, role: FieldRole) -> bool {
        self.fields.iter().any(|(field_role, _)| *field_role == role)
    }

    /// Returns the names of all fields with this role.
    pub(super) fn names(&self, role: FieldRole) -> impl Iterator<Item = &str> {
        self.fields
            .iter()
            .filter(move |(field_role, _)| *field_role == role)
            .map(|(_, name)| name.as_str())
    }

    /// Returns the name of the first field with this role, or `""` if there is none.
    pub(super) fn field_name_for(&self, role: FieldRole) -> &str {
        self.fields.iter().find(|(field_role, _)| *field_role == role).map_or("", |(_, name)| name)
    }

    /// Returns whether each line is an operation with an invocation time but no completion time.
    pub(super) fn lacks_completion_times(&self) -> bool {
        self.is_one_line_per_operation
            && self.has_role(FieldRole::Begin)
            && ![FieldRole::End, FieldRole::Time, FieldRole::Duration]
                .into_iter()
                .any(|role| self.has_role(role))
    }

    fn unit_ns(&self, field_name: &str) -> Option<i128> {
        match self.role_of(field_name) {
            Some(FieldRole::Duration) => self.duration_unit_ns,
            _ => suffix_unit_ns(field_name).or(self.plain_unit_ns),
        }
    }

    /// Returns the finest unit of the time fields, such as that of `end_us` rather than `start_ms`.
    /// All times are converted to that unit.
    pub(super) fn finest_unit_ns(&self) -> Option<i128> {
        let roles =
            [FieldRole::Time, FieldRole::Begin, FieldRole::End, FieldRole::Duration].into_iter();
        let names = roles.filter(|role| self.has_role(*role)).map(|role| self.field_name_for(role));
        names.filter_map(|name| self.unit_ns(name)).min()
    }

    /// Returns the unit that the user named, or else the one in which all times are dates.
    fn infer_plain_unit_ns(&self, sample: &[RawRecord], mapping: &FieldMapping) -> Option<i128> {
        if let Some(unit_ns) = named_unit_ns(mapping, FieldMeaning::Unit) {
            return Some(unit_ns);
        }
        let roles = [FieldRole::Begin, FieldRole::End, FieldRole::Time];
        let times = sample.iter().flat_map(|record| roles.map(|role| self.get(record, role)));
        let mut units = times.filter_map(|time| match RawTimestamp::parse(time?)? {
            RawTimestamp::Number(number) => Some(epoch_unit_ns(number)),
            _ => None,
        });
        units.next()?.filter(|first| units.all(|unit_ns| unit_ns == Some(*first)))
    }

    /// Looks for a duration field from which to compute completion times, if the file has none.
    ///
    /// The field is used only if its name and that of the start time both state a unit, as
    /// `latency_ms` does. Otherwise this returns a question for the user: the two units often
    /// differ, and a completion time that is too early causes false positives.
    fn detect_duration_field(
        &mut self,
        mapping: &FieldMapping,
        is_time_unit_known: bool,
    ) -> Result<(), FieldMappingAmbiguity> {
        let is_duration = |name: &String| {
            mapping.role(name).is_none()
                && DURATION_NAMES.iter().any(|span| normalize_name(name).contains(span))
        };
        let Some(index) =
            self.ignored.iter().position(is_duration).filter(|_| self.lacks_completion_times())
        else {
            return Ok(());
        };
        let (name, begin) = (self.ignored.remove(index), self.field_name_for(FieldRole::Begin));
        if suffix_unit_ns(&name).and(suffix_unit_ns(begin)).is_some() {
            self.fields.push((FieldRole::Duration, name));
            return Ok(());
        }
        let (begin, item) = (quote_name(begin), format!("duration={name}"));
        let in_unit = |unit: &str| {
            (
                format!("a duration, with {begin} in {unit}"),
                vec![item.clone(), format!("unit={unit}")],
            )
        };
        let mut answers = match suffix_unit_ns(&name).map(|_| is_time_unit_known) {
            None => vec![(format!("a duration in the same unit as {begin}"), vec![item])],
            Some(true) => vec![("a duration".to_owned(), vec![item])],
            Some(false) => ["ns", "us", "ms", "s"].map(in_unit).into(),
        };
        answers.push(("a field that should be ignored".to_owned(), vec![format!("ignore={name}")]));
        Err(FieldMappingAmbiguity {
            problem: format!(
                "{} looks like {}",
                quote_name(&name),
                FieldRole::Duration.description()
            ),
            answers,
        })
    }

    /// Returns whether every field has the same name as in Squall's own history format.
    pub(super) fn uses_squall_field_names(&self) -> bool {
        let known = ["time", "type", "process", "f", "key", "value", "index", "error"];
        let is_own =
            |name: &str, role: FieldRole| role.option_name() == name && known.contains(&name);
        // The node does not affect the verdict, and normalisation finds the expected value by
        // itself.
        self.fields.iter().all(|(role, name)| {
            is_own(name, *role) || matches!(role, FieldRole::Node | FieldRole::Expected)
        })
    }

    /// Resolves cases in which several fields have the same role, such as two time fields.
    ///
    /// All are kept if they never occur in the same record, or if they form a composite key.
    /// Otherwise only the first is kept, or the user is asked if their values disagree.
    fn resolve_duplicate_roles(
        &mut self,
        sample: &[RawRecord],
        mapping: &FieldMapping,
    ) -> Result<(), FieldMappingAmbiguity> {
        let is_native = |name: &str, role: FieldRole| {
            name == role.option_name() || NATIVE_NAMES.contains(&name)
        };
        // A constant such as `"type":"ok"` cannot tell invocations from completions.
        let is_constant_type = |name: &str, role: FieldRole| {
            role == FieldRole::Type
                && field_values(name, sample).windows(2).all(|it| it[0] == it[1])
        };
        // Beside a status, this flag says whether an answered update took effect.
        let is_effect_flag =
            |name: &str| normalize_name(name) == "applied" && mapping.role(name).is_none();
        self.fields.light_sort_by_key(|(role, name)| {
            (is_constant_type(name, *role), !is_native(name, *role), is_effect_flag(name))
        });
        let mut settled: Vec<(FieldRole, String)> = Vec::new();
        for (role, name) in std::mem::take(&mut self.fields) {
            let pairs = |first: &str| -> Vec<(String, String)> {
                let both =
                    sample.iter().filter_map(|record| record.get(first).zip(record.get(&name)));
                let both = both.filter(|(one, other)| *one != "null" && *other != "null");
                both.map(|(one, other)| (one.to_owned(), other.to_owned())).collect()
            };
            let first = settled
                .iter()
                .find(|(field_role, _)| *field_role == role)
                .map(|(_, first)| first.clone());
            let Some((first, pairs)) = first.map(|first| (first.clone(), pairs(&first))) else {
                settled.push((role, name));
                continue;
            };
            let is_part = role == FieldRole::Key
                && [&first, &name]
                    .into_iter()
                    .all(|name| mapping.role(name) == Some(FieldRole::Key));
            if pairs.is_empty() || is_part {
                settled.push((role, name));
            } else if !is_left_to_custom_model(role, mapping)
                && !is_effect_flag(&name)
                && (!is_constant_type(&name, role) || is_constant_type(&first, role))
                && candidate_fields_conflict(role, &pairs, is_native(&first, role))
            {
                let item = |name: &str| format!("{}={name}", role.option_name());
                let answer = |name: &str| (String::new(), vec![item(name)]);
                let mut answers = vec![answer(&first), answer(&name)];
                if role == FieldRole::Key {
                    answers.push((
                        "a composite key of both fields".to_owned(),
                        vec![item(&first), item(&name)],
                    ));
                }
                return Err(FieldMappingAmbiguity {
                    problem: format!(
                        "{} and {} both look like {}",
                        quote_name(&first),
                        quote_name(&name),
                        role.description()
                    ),
                    answers,
                });
            } else {
                self.ignored.push(name);
            }
        }
        self.fields = settled;
        Ok(())
    }

    /// Ignores the ID field if it cannot be used to pair invocations with completions. That is the
    /// case if every ID in the sample is unique, or if one occurs more than twice. A field that
    /// the user named is kept.
    fn drop_unusable_id_field(&mut self, sample: &[RawRecord], mapping: &FieldMapping) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for value in sample.iter().filter_map(|it| it.get(self.field_name_for(FieldRole::Id))) {
            *counts.entry(value).or_default() += 1;
        }
        let is_unusable = self.is_one_line_per_operation
            || counts.values().any(|count| *count > 2)
            || counts.values().all(|count| *count == 1);
        if is_unusable && !mapping.has_role(FieldRole::Id) {
            self.ignore_role(FieldRole::Id);
        }
    }
}

/// Returns whether the user supplies the model and `role` is an operation's value, such as its
/// argument or result. Such a model reads these fields itself, so Squall need not identify them.
fn is_left_to_custom_model(role: FieldRole, mapping: &FieldMapping) -> bool {
    mapping.keeps_operations_verbatim()
        && matches!(
            role,
            FieldRole::Value
                | FieldRole::Argument
                | FieldRole::Result
                | FieldRole::Expected
                | FieldRole::New
        )
}

/// Returns the names of the fields in `sample` that have a value that `counts`, in the order of
/// their first appearance.
pub(super) fn field_names(sample: &[RawRecord], counts: fn(&str) -> bool) -> Vec<String> {
    let mut names = Vec::new();
    for (name, value) in sample.iter().flat_map(|record| &record.fields) {
        if counts(value) && !names.contains(name) {
            names.push(name.clone());
        }
    }
    names
}

//! Gives a role that a table of operations lacks to the one field whose [words](role_by_words) imply it.

use std::collections::BTreeSet;

use super::super::clock::TimeNotation;
use super::super::mapping::FieldMapping;
use super::super::name_words::role_by_words;
use super::super::record::field_values;
use super::super::record::{RawRecord, unquote};
use super::super::resolve_functions;
use super::super::roles::FieldRole::{
    self, Argument, Begin, End, Process, Result, Time, Type, Value,
};
use super::super::roles::normalize_name;
use super::super::synonyms::requires_argument;
use super::FieldLayout;

fn count_times(name: &str, sample: &[RawRecord]) -> usize {
    let values = Vec::from_iter(sample.iter().filter_map(|record| record.get(name)));
    let notation = TimeNotation::infer(&values);
    values.iter().filter(|it| **it != "null" && notation.parse(it).is_some()).count()
}

/// A duration such as `call_ms`, taken as the start, would make all operations concurrent.
fn precedes_all(name: &str, end: &str, sample: &[RawRecord]) -> bool {
    let numbers =
        |name| field_values(name, sample).into_iter().filter_map(|it| it.parse::<f64>().ok());
    let first_end = numbers(end).filter(|it| *it > 0.0).reduce(f64::min);
    numbers(name).reduce(f64::max).zip(first_end).is_some_and(|(last, first_end)| last < first_end)
}

impl FieldLayout {
    pub(super) fn fill_missing_roles(&mut self, sample: &[RawRecord], mapping: &FieldMapping) {
        if self.has_role(Type) || mapping.keeps_operations_verbatim() || mapping.is_strict_mode() {
            return;
        }
        let function_names = resolve_functions(sample, self, mapping).unwrap_or_default();
        let functions = Vec::from_iter(function_names.canonical_names());
        let mut implied = Vec::new();
        for name in self.unmapped_fields(mapping) {
            implied.extend(role_by_words(&name, &functions).map(|role| (role, name)));
        }
        implied.retain(|(role, name)| match role {
            Begin | End => 2 * count_times(name, sample) > sample.len(),
            Process => BTreeSet::from_iter(field_values(name, sample)).len() > 1,
            FieldRole::Key if normalize_name(name) == "counter" => {
                field_values(name, sample).iter().all(|it| it.parse::<f64>().is_err())
            }
            // Some loggers give the version of their format this name.
            Value if name == "v" => BTreeSet::from_iter(field_values(name, sample)).len() > 1,
            // `committed` may also hold a time or a log index.
            FieldRole::Outcome if normalize_name(name) == "committed" => {
                let is_flag = |it: &String| ["t", "f", "true", "false", "null"].contains(&&**it);
                field_values(name, sample).iter().all(is_flag)
            }
            // A flag may only say which kind of operation a row is.
            Argument | Result => {
                field_values(name, sample).iter().any(|it| it != "true" && it != "false")
            }
            _ => true,
        });
        let implied_end = implied.iter().find(|it| it.0 == End).map(|it| it.1.clone());
        let end = implied_end.as_deref().unwrap_or(self.field_name_for(End));
        implied.retain(|(role, name)| *role != Begin || !precedes_all(name, end, sample));
        let is_implied = |role| implied.iter().any(|it| it.0 == role);
        let returned = self.field_name_for(End);
        if ["return", "returned"].contains(&normalize_name(returned).as_str())
            && (is_implied(End) || self.lacks_end_times(sample))
        {
            self.take_as_result(End, mapping);
        }
        // A counter may have its increments in `delta`, and what it is set to in `value`.
        let arguments = Vec::from_iter(implied.iter().filter(|it| it.0 == Argument));
        let writes_value = sample.iter().any(|record| {
            let name = self.get(record, FieldRole::F).map(unquote).unwrap_or_default();
            let is_given = |json: Option<&str>| json.is_some_and(|it| it != "null");
            function_names.get(&name).is_some_and(requires_argument)
                && is_given(self.get(record, Value))
                && !arguments.iter().any(|(_, field)| is_given(record.get(field)))
        });
        if is_implied(Argument) && !self.has_role(Argument) && !writes_value {
            self.take_as_result(Value, mapping);
        }
        // A counter's new value is the result of an update.
        if functions.iter().any(|it| it.starts_with("inc"))
            && !functions.iter().any(|it| requires_argument(it))
        {
            self.take_as_result(FieldRole::New, mapping);
        }
        let has_interval = [Begin, End].map(|role| self.has_role(role) || is_implied(role));
        for (role, name) in &implied {
            let has_rival = match role {
                Value => self.has_role(Argument),
                Argument => self.has_role(Value) && !writes_value,
                // Beside one end of the interval, a log line's own time could be either end.
                Begin | End => self.has_role(Time) && has_interval != [true; 2],
                _ => false,
            };
            let is_only = implied.iter().filter(|it| it.0 == *role).count() == 1;
            if is_only && !has_rival && !self.has_role(*role) {
                self.assume_role(*role, name);
            }
        }
    }

    /// Returns whether most values of the end field are no times, or precede their rows' starts.
    fn lacks_end_times(&self, sample: &[RawRecord]) -> bool {
        let name = self.field_name_for(End);
        let is_early = |record: &&RawRecord| {
            let [begin, end] = [Begin, End].map(|role| self.get(record, role)?.parse::<f64>().ok());
            end > Some(0.0) && end < begin
        };
        let n_values = field_values(name, sample).len();
        let n_times =
            count_times(name, sample).saturating_sub(sample.iter().filter(is_early).count());
        2 * n_times < n_values
    }

    /// Makes the field that has `role` by its name alone the result.
    fn take_as_result(&mut self, role: FieldRole, mapping: &FieldMapping) {
        if self.has_role(role) && !mapping.has_role(role) && !self.has_role(Result) {
            let name = self.field_name_for(role).to_owned();
            self.fields.retain(|it| it.1 != name);
            self.assume_role(Result, &name);
        }
    }

    fn assume_role(&mut self, role: FieldRole, name: &str) {
        self.ignored.retain(|it| it != name);
        self.fields.push((role, name.to_owned()));
        self.assumed_items.push(format!("{}={name}", role.option_name()));
    }
}

//! Refuses a file whose operations cannot be read with the roles that its fields have.

use super::super::mapping::FieldMapping;
use super::super::proposal::{MappingProposal, is_named_like_client};
use super::super::question::{FieldMappingAmbiguity, STATUS_ADVICE, quote_name};
use super::super::record::{RawRecord, field_values, is_list_of_lists, unquote};
use super::super::roles::FieldRole::{
    self, Argument, Begin, End, F, Id, New, Outcome, Process, Result, Time, Type, Value,
};
use super::super::roles::normalize_name;
use super::super::synonyms::{EventPhase, requires_argument};
use super::FieldLayout;
use crate::format_name_list;

const STEPS_ADVICE: &str =
    r#"record a transaction as its steps in order, as in `"value":[["r","x",1],["w","y",2]]`"#;

impl FieldLayout {
    /// Asks the user if a field that is needed to read an operation, such as its function, is missing
    /// or may be among the unrecognised fields.
    pub(super) fn require_essential_roles(
        &self,
        sample: &[RawRecord],
        mapping: &FieldMapping,
    ) -> std::result::Result<(), FieldMappingAmbiguity> {
        let is_txn = |it: &RawRecord| self.get(it, Value).is_some_and(is_list_of_lists);
        let lacks_function = !self.has_role(F) && !sample.iter().any(is_txn);
        let has_unknown_words = [Type, Outcome].into_iter().any(|role| {
            let words = field_values(self.field_name_for(role), sample);
            words
                .iter()
                .any(|it| mapping.event_phase_of(it).or(EventPhase::from_synonym(it)).is_none())
        });
        if self.unmapped_fields(mapping).is_empty() && !lacks_function && !has_unknown_words {
            return Ok(());
        }
        let proposal = MappingProposal::from_sample(self, sample, mapping);
        let mut items = proposal.items();
        let mut problems = Vec::new();
        let essential = self.essential_fields(&proposal, mapping);
        if !essential.is_empty() {
            problems
                .push(format!("Squall does not know the role of {}", format_name_list(&essential)));
        }
        let statuses = proposal.status_words();
        // The verdict asks about a field without a role.
        let is_optional_field = proposal.field(Type).is_none()
            && proposal
                .field(Outcome)
                .is_some_and(|name| self.role_of(name).is_none() && !name.contains('.'));
        if !statuses.is_empty() && !is_optional_field {
            let words = format_name_list(&statuses);
            problems.push(format!("the meaning of {words} is unknown ({STATUS_ADVICE})"));
        }
        let names = || format_name_list(&self.names);
        if lacks_function
            && proposal.field(F).is_none()
            && proposal.field(Value).is_none_or(|name| {
                sample.iter().filter_map(|it| it.get(name)).all(|json| !is_list_of_lists(json))
            })
        {
            let what = "the operation's function (such as read or write)";
            problems.push(format!("none of the fields {} gives {what}", names()));
            items.push("f=…".to_owned());
            if sample.iter().flat_map(|it| &it.fields).any(lists_steps) {
                problems.push(STEPS_ADVICE.to_owned());
            }
            if sample.iter().any(has_read_and_write_sets) {
                return Err(FieldMappingAmbiguity {
                    problem: problems.join("; "),
                    answers: Vec::new(),
                });
            }
        }
        let has = |role| self.has_role(role) || proposal.field(role).is_some();
        let needs_value = sample
            .iter()
            .any(|it| requires_argument(&self.get(it, F).map(unquote).unwrap_or_default()));
        if needs_value
            && !mapping.keeps_operations_verbatim()
            && ![Value, Argument, Result, New].into_iter().any(has)
        {
            problems.push(format!("none of the fields {} gives the written value", names()));
            items.push("value=…".to_owned());
        }
        if problems.is_empty() {
            return Ok(());
        }
        let is_optional = |name: &&str| {
            let roles =
                [Time, Begin, End, Process].into_iter().chain((!needs_value).then_some(Result));
            roles.into_iter().any(|role| proposal.field(role) == Some(name))
        };
        let mut answers = vec![(String::new(), items)];
        if problems.len() == 1 && !essential.is_empty() && essential.iter().all(is_optional) {
            let purpose = match &essential[..] {
                [name] => format!("a check without {}", quote_name(name)),
                _ => "a check without these fields".to_owned(),
            };
            answers
                .push((purpose, essential.iter().map(|name| format!("ignore={name}")).collect()));
        }
        Err(FieldMappingAmbiguity { problem: problems.join("; "), answers })
    }

    /// Returns the proposed fields without which the file would be misread.
    fn essential_fields<'p>(
        &self,
        proposal: &'p MappingProposal,
        mapping: &FieldMapping,
    ) -> Vec<&'p str> {
        let lacks_all = |roles: &[FieldRole]| !roles.iter().any(|role| self.has_role(*role));
        let mut roles = Vec::new();
        for group in [&[F][..], &[Type], &[Time, Begin, End], &[Value, Argument, Result]] {
            if lacks_all(group) {
                roles.extend(group);
            }
        }
        let is_paired = !self.is_one_line_per_operation || proposal.field(Type).is_some();
        if lacks_all(&[Process, Id]) {
            if is_paired {
                roles.extend([Process, Id]);
            } else if mapping.keeps_operations_verbatim()
                && proposal.field(Process).is_some_and(is_named_like_client)
            {
                // A built-in model gives no verdict while a field has no role, but a program would.
                roles.push(Process);
            }
        }
        roles.into_iter().filter_map(|role| proposal.field(role)).collect()
    }
}

fn lists_steps((name, json): &(String, String)) -> bool {
    json.starts_with('[') || normalize_name(name).starts_with("write")
}

/// No option helps with sets that are not maps from keys to values.
fn has_read_and_write_sets(record: &RawRecord) -> bool {
    ["read", "write"].into_iter().all(|function| {
        record.fields.iter().any(|(name, value)| {
            normalize_name(name).starts_with(function) && value.starts_with(['{', '['])
        })
    })
}

//! Proposes a role for a field that Squall does not understand, judging by its values.
//!
//! A proposal is printed for the user to confirm. It never decides a verdict.

mod explanations;
mod outcomes;
mod times;
mod values;

pub(super) use self::outcomes::CONDITION_RESULT;
use super::columns::FieldColumn;
use super::mapping::FieldMapping;
use super::proposal::is_named_like_client;
use super::roles::FieldRole;
use crate::text::ImportAmbiguities;

/// Parts of names that describe the request, the client or the log line.
const METADATA_NAMES: [&str; 25] = [
    "latency",
    "duration",
    "elapsed",
    "attempt",
    "retry",
    "retrie",
    "version",
    "revision",
    "seq",
    "offset",
    "level",
    "logger",
    "message",
    "msg",
    "comment",
    "note",
    "trace",
    "span",
    "region",
    "zone",
    "address",
    "port",
    "size",
    "bytes",
    "consistency",
];

/// A role that some fields could have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleProposal {
    pub fields: Vec<String>,
    /// The role, such as "the invocation time".
    pub role: &'static str,
    /// The `--fields` items that assign the role.
    pub(crate) items: Vec<String>,
}

impl RoleProposal {
    /// The first of `roles` describes the proposal.
    pub(super) fn new(roles: &[(FieldRole, &str)]) -> RoleProposal {
        let (role, field) = roles[0];
        RoleProposal {
            fields: vec![field.to_owned()],
            role: role.description(),
            items: roles
                .iter()
                .map(|(role, name)| format!("{}={name}", role.option_name()))
                .collect(),
        }
    }

    /// Returns whether one of the items assigns `role`, such as `key`.
    pub(crate) fn assigns(&self, role: &str) -> bool {
        self.items.iter().any(|item| item.split('=').next() == Some(role))
    }
}

/// Returns the roles that `fields` could have, the likeliest of each field first.
pub(crate) fn propose_roles(
    fields: &[FieldColumn<'_>],
    file: &ImportAmbiguities,
    mapping: &FieldMapping,
) -> Vec<RoleProposal> {
    let mut proposals = times::propose_times(fields, file);
    // Beside a status in words, a flag says something else.
    let has_status_words = fields.iter().any(FieldColumn::has_status_words);
    for field in fields {
        if file.lacks_processes && field.is_named_like_client() {
            proposals.push(field.propose(FieldRole::Process));
        }
        // A model program interprets conditions and results itself.
        let interprets_results = !mapping.keeps_operations_verbatim();
        let as_value = if interprets_results { field.as_value(file) } else { None };
        // The results of reads may be few words too.
        if file.has_implicit_outcomes
            && as_value.is_none()
            && (!has_status_words || field.has_status_words())
        {
            proposals.extend(field.as_status());
        }
        if interprets_results {
            if as_value.as_ref().is_none_or(|it| !it.assigns("result")) {
                proposals.extend(field.as_condition_result(mapping));
            }
            proposals.extend(field.as_effect_flag());
            proposals.extend(field.as_past_state(mapping));
            proposals.extend(field.as_read_consistency());
            proposals.extend(field.as_error(file));
            proposals.extend(as_value);
            proposals.extend(field.as_write_option(mapping));
        }
        proposals.extend(field.as_key_or_process(file, mapping));
    }
    // Other roles change which results contradict the updates, so these come last.
    if proposals.is_empty() && !mapping.keeps_operations_verbatim() {
        proposals.extend(fields.iter().filter_map(|it| it.as_requested_version(mapping)));
    }
    proposals
}

impl FieldColumn<'_> {
    fn name_contains(&self, parts: &[&str]) -> bool {
        let name = self.plain_name();
        parts.iter().any(|part| name.contains(part))
    }

    fn is_named_like_client(&self) -> bool {
        is_named_like_client(&self.name)
    }

    fn is_metadata(&self) -> bool {
        self.name_contains(&METADATA_NAMES)
    }

    fn propose(&self, role: FieldRole) -> RoleProposal {
        RoleProposal::new(&[(role, &self.name)])
    }

    /// Proposes the `--fields` keyword `meaning`, which `role` describes.
    fn propose_meaning(&self, meaning: &str, role: &'static str) -> RoleProposal {
        RoleProposal {
            fields: vec![self.name.clone()],
            role,
            items: vec![format!("{meaning}={}", self.name)],
        }
    }
}

//! Finds the fields of a home-made file that Squall does not understand.

use squall_history::History;

use super::FieldMapping;
use super::records::{FieldColumn, RoleProposal, has_harmless_name, propose_roles};
use super::text::{FileOrigin, ImportAmbiguities};

/// Fields nested deeper than this are judged together.
const DEPTH_MAX: usize = 3;

/// The fields that have no role, are not ignored by name, and are not harmless.
#[derive(Debug, Clone, Default)]
pub struct FieldGaps {
    /// Their names. Nested ones have dotted paths.
    pub fields: Vec<String>,
    /// Roles that some of them could have.
    pub proposals: Vec<RoleProposal>,
    /// The items that give each of them a role, or ignore it.
    pub items: Vec<String>,
    /// Why no command is proposed, and what to do instead.
    pub obstacle: Option<String>,
    /// Why a field that no role fits probably matters.
    pub(crate) suspicion: Option<String>,
}

impl FieldGaps {
    /// Returns the names that the items ignore.
    pub fn ignored_names(&self) -> Vec<&str> {
        self.items.iter().filter_map(|it| it.strip_prefix("ignore=")).collect()
    }

    /// Examines the `unused` fields of a file, and those inside the results of its updates.
    pub(crate) fn find(
        history: &History,
        unused: &[String],
        file: &ImportAmbiguities,
        mapping: &FieldMapping,
    ) -> FieldGaps {
        if file.origin == FileOrigin::Tool {
            return FieldGaps::default();
        }
        let table = history.shared_extra_fields();
        let mut columns = Vec::new();
        for name in unused.iter().filter(|name| !has_harmless_name(name, file)) {
            collect_gaps(FieldColumn::new(history, &table, name), file, mapping, &mut columns);
        }
        let mut fields = Vec::from_iter(columns.iter().map(|it| it.name.clone()));
        let mut proposals = propose_roles(&columns, file, mapping);
        // The result of an update is mostly a copy of its record, or an acknowledgement.
        for name in file.update_results.names() {
            let mut parts = FieldColumn::new(history, &file.update_results, name)
                .inner_fields()
                .unwrap_or_default();
            parts.retain(|part| !mapping.mentions(&part.name));
            for proposal in propose_roles(&parts, file, mapping) {
                if ["applied", "refused", "outcome", "error"]
                    .iter()
                    .any(|role| proposal.assigns(role))
                {
                    fields.extend(proposal.fields.clone());
                    proposals.push(proposal);
                }
            }
        }
        fields.dedup();
        let items = fields.iter().map(|name| format!("ignore={name}")).collect();
        let suspicion = columns.iter().find_map(|it| it.find_suspicion(mapping));
        FieldGaps { fields, proposals, items, obstacle: None, suspicion }
    }
}

/// Adds `column` to `gaps` unless it is harmless. An object is judged by its fields.
fn collect_gaps<'h>(
    column: FieldColumn<'h>,
    file: &ImportAmbiguities,
    mapping: &FieldMapping,
    gaps: &mut Vec<FieldColumn<'h>>,
) {
    if has_harmless_name(&column.name, file) || column.has_harmless_values(file, mapping) {
        return;
    }
    match column.inner_fields() {
        Some(inner) if column.name.matches('.').count() < DEPTH_MAX => {
            for part in inner {
                collect_gaps(part, file, mapping, gaps);
            }
        }
        _ => gaps.push(column),
    }
}

//! Finds the fields of a home-made file that Squall does not understand, and the `--fields` option
//! that would account for all of them.

use squall_history::History;
use squall_history::error::ReadErrorKind;
use squall_history::operation::NEVER_NS;

use super::interpret::{HistoryInterpretations, Relevance};
use super::interval_fit::IntervalMisfit;
use super::records::{
    FieldColumn, RoleProposal, guess_function, has_harmless_name, is_known_function, propose_roles,
};
use super::repairs::find_repair_items;
use super::saved_file::SavedFile;
use super::text::{FileOrigin, ImportAmbiguities};
use super::{FieldMapping, is_transaction_control};

/// Each proposal that is tried costs one reading of the file.
const TRIALS_MAX: usize = 12;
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
}

impl FieldGaps {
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
        FieldGaps { fields, proposals, items }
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

/// Extends `items` until the file has no gap left, adopting each proposal that the file fits.
pub(crate) fn complete_items(saved: &SavedFile, items: Vec<String>) -> FieldGaps {
    let mut complete = FieldGaps { items, ..FieldGaps::default() };
    let mut n_trials = 0;
    let mut file = loop {
        n_trials += 1;
        let mapping = saved.options.fields.with_items(&complete.items);
        match saved.read_with(mapping.clone()).map_err(|error| error.kind) {
            Ok(file) => break file.interpretations,
            Err(ReadErrorKind::Question(next)) if n_trials < TRIALS_MAX => {
                // As for any other field, a role that fits is proposed before `ignore`.
                let mut answers = next.answers;
                answers.pop_if(|it| it.items.iter().all(|item| item.starts_with("ignore=")));
                match &answers[..] {
                    [only] if !only.option.contains('…') => {
                        complete.items.extend(only.items.clone())
                    }
                    _ => return complete,
                }
            }
            Err(_) => match &find_repair_items(saved, &mapping)[..] {
                [only] if n_trials < TRIALS_MAX => complete.items.push(only.clone()),
                _ => return complete,
            },
        }
    };
    if file.fields.keeps_operations_verbatim() {
        return complete;
    }
    let mut tried: Vec<RoleProposal> = Vec::new();
    while tried.len() < TRIALS_MAX
        && let Some(proposal) = next_proposal(&file, &tried)
    {
        let rivals = with_rivals(proposal, &file);
        let mut readings = Vec::new();
        for proposal in &rivals {
            let items = [complete.items.clone(), proposal.items.clone()].concat();
            readings.extend(read_with_proposal(saved, &items, proposal).map(|it| (it, proposal)));
        }
        if readings.len() > 1 {
            let untimed = &file.main.history;
            readings.sort_by_cached_key(|(it, _)| IntervalMisfit::count(&it.main.history, untimed));
        }
        if let Some((better, proposal)) = readings.into_iter().next() {
            file = better;
            complete.items.extend(proposal.items.clone());
            complete.proposals.push(proposal.clone());
        }
        tried.extend(rivals);
    }
    let likely = file.omissions.word_doubts.iter().filter(|it| it.relevance == Relevance::Always);
    complete.items.extend(likely.flat_map(|it| it.items.clone()));
    complete.fields = file.omissions.gaps.fields;
    complete.items.extend(file.omissions.gaps.items);
    complete
}

/// Returns `proposal`, and those that put the same duration on the other side of a row's time.
fn with_rivals(proposal: RoleProposal, file: &HistoryInterpretations) -> Vec<RoleProposal> {
    if !proposal.assigns("duration") {
        return vec![proposal];
    }
    let is_rival = |it: &&RoleProposal| it.fields == proposal.fields && it.assigns("duration");
    file.omissions.gaps.proposals.iter().filter(is_rival).cloned().collect()
}

/// The values of a field say little until the functions are understood, so those come first.
fn next_proposal(file: &HistoryInterpretations, tried: &[RoleProposal]) -> Option<RoleProposal> {
    let mut functions =
        RoleProposal { fields: Vec::new(), role: "standard operations", items: Vec::new() };
    let names = file.main.history.functions.iter();
    for name in names.filter(|it| !is_known_function(it) && !is_transaction_control(it)) {
        if let Some(function) = guess_function(name) {
            functions.fields.push(name.to_owned());
            functions.items.push(format!("{function}={name}"));
        }
    }
    let mut proposals = std::iter::once(&functions).chain(&file.omissions.gaps.proposals);
    proposals.find(|it| !it.items.is_empty() && !tried.contains(it)).cloned()
}

/// Reads the file with `items`, which end in those of `proposal`. Returns `None` if it does not fit.
pub(crate) fn read_with_proposal(
    saved: &SavedFile,
    items: &[String],
    proposal: &RoleProposal,
) -> Option<HistoryInterpretations> {
    let file = saved.read_with(saved.options.fields.with_items(items)).ok()?.interpretations;
    let gives_interval =
        (proposal.assigns("begin") || proposal.assigns("end")) && !proposal.assigns("duration");
    if gives_interval && !orders_many_operations(&file.main.history) {
        return None;
    }
    Some(file)
}

/// Returns whether a quarter of the completed operations precede another operation. Real times do
/// that, whereas a small number such as a size, taken as the invocation time, does not.
fn orders_many_operations(history: &History) -> bool {
    let last_ns = history.operations.iter().map(|it| it.invoked_ns).max().unwrap_or_default();
    let ends = history.operations.iter().map(|it| it.returned_ns).filter(|ns| *ns != NEVER_NS);
    let n_preceding = ends.clone().filter(|end_ns| *end_ns < last_ns).count();
    history.has_real_time() && n_preceding > 0 && 4 * n_preceding >= ends.count()
}

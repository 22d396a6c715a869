//! Proposes the `--fields` items that a file needs before it can be read, from a sample of its rows.
//!
//! A proposal is only printed. Each step builds on those before it:
//!
//! ```text
//! table      the sample as columns, and its rows joined into operations
//! envelopes  the objects that wrap a request or a response
//! functions  the column of functions; their meanings, by the vocabulary of `verbs`
//! times      the start and the end, or one timestamp
//! clients    the event type, and the process or ID that pairs a client's rows
//! values     the arguments and results
//! statuses   the meaning of each status word
//! ```
//!
//! Once the file can be read, [`field_roles`](super::field_roles) judges the remaining fields.

mod clients;
mod envelopes;
mod functions;
mod statuses;
mod table;
#[cfg(test)]
mod tests;
mod times;
mod values;
mod verbs;

use squall_history::vocabulary::FieldMeaning;

pub(super) use self::clients::is_named_like_client;
pub(super) use self::statuses::likeliest_meaning;
use self::table::{Column, SampleTable, SampledCall};
use self::verbs::DataType;
pub use self::verbs::guess_function;
pub(super) use self::verbs::{has_verb, likeliest_function};
use super::field_roles::RoleProposal;
use super::layout::FieldLayout;
use super::mapping::FieldMapping;
use super::record::RawRecord;
use super::roles::FieldRole;

/// The likeliest meanings of the names that Squall does not know.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MappingProposal {
    pub(crate) guesses: Vec<RoleProposal>,
    /// Why no built-in model fits the file, whatever its mapping.
    pub(crate) obstacle: Option<String>,
    /// The likeliest field of results. Once `--fields` names it, a read may lack it.
    pub(crate) result_field: Option<String>,
}

impl MappingProposal {
    /// Proposes only what `layout` and `mapping` leave open.
    pub(super) fn from_sample(
        layout: &FieldLayout,
        sample: &[RawRecord],
        mapping: &FieldMapping,
    ) -> MappingProposal {
        let table = SampleTable::new(&without_chatter(sample, layout));
        let mut draft = MappingDraft::new(&table, layout, mapping);
        if draft.find_command_column() {
            return draft.proposal;
        }
        draft.open_envelopes();
        draft.find_function_column();
        draft.find_fields_in_envelopes();
        draft.find_interval();
        draft.find_event_type();
        draft.find_process();
        draft.find_timestamp();
        draft.join_rows();
        if !mapping.keeps_operations_verbatim() {
            draft.find_function_meanings();
            draft.find_function_qualifier();
            draft.find_statuses_among_results();
            draft.find_values();
            draft.find_obstacle();
            draft.proposal.result_field = draft.likeliest_results().map(|it| it.name.clone());
        }
        draft.find_status_meanings();
        draft.proposal
    }

    pub(crate) fn items(&self) -> Vec<String> {
        self.guesses.iter().flat_map(|it| it.items.clone()).collect()
    }

    /// Returns the event types and statuses that get a meaning.
    pub(super) fn status_words(&self) -> Vec<&String> {
        let keywords = ["invoke", "ok", "fail", "info", "absent", "mismatch"];
        let guesses =
            self.guesses.iter().filter(|guess| keywords.iter().any(|it| guess.assigns(it)));
        guesses.flat_map(|it| &it.fields).collect()
    }

    /// Returns the field that is proposed for `role`.
    pub(super) fn field(&self, role: FieldRole) -> Option<&str> {
        let guess = self.guesses.iter().find(|it| it.assigns(role.option_name()))?;
        Some(&guess.fields[0])
    }
}

/// A proposal in the making.
struct MappingDraft<'s> {
    table: &'s SampleTable,
    layout: &'s FieldLayout,
    mapping: &'s FieldMapping,
    /// The columns that have a role, known or proposed.
    roles: Vec<(FieldRole, &'s Column)>,
    /// The columns that have none yet.
    free: Vec<&'s Column>,
    /// The fields that wrap a request or a response.
    envelopes: Vec<&'s str>,
    operations: Vec<SampledCall<'s>>,
    data_type: Option<DataType>,
    proposal: MappingProposal,
}

impl<'s> MappingDraft<'s> {
    fn new(table: &'s SampleTable, layout: &'s FieldLayout, mapping: &'s FieldMapping) -> Self {
        let unmapped = layout.unmapped_fields(mapping);
        let mut roles = Vec::new();
        let mut free = Vec::new();
        for column in &table.columns {
            match layout.role_of(&column.name) {
                Some(role) => roles.push((role, column)),
                None if unmapped.contains(&column.field) => free.push(column),
                // It may be the result of a set's `contains`.
                None if FieldMeaning::from_field(&column.name) == Some(FieldMeaning::Found)
                    && !mapping.mentions(&column.name) =>
                {
                    free.push(column);
                }
                None => {}
            }
        }
        let proposal = MappingProposal::default();
        let operations = Vec::new();
        MappingDraft {
            table,
            layout,
            mapping,
            roles,
            free,
            envelopes: Vec::new(),
            operations,
            data_type: None,
            proposal,
        }
    }

    fn column(&self, role: FieldRole) -> Option<&'s Column> {
        self.roles.iter().find(|it| it.0 == role).map(|it| it.1)
    }

    fn has_any(&self, roles: &[FieldRole]) -> bool {
        self.roles.iter().any(|it| roles.contains(&it.0))
    }

    /// Returns the free column with the highest score. The first one wins a tie.
    fn best_free<S: PartialOrd>(&self, score: impl Fn(&Column) -> Option<S>) -> Option<&'s Column> {
        highest(self.free.iter().filter_map(|it| Some((score(it)?, *it))))
    }

    fn assign(&mut self, role: FieldRole, column: &'s Column) {
        self.free.retain(|it| !it.overlaps(column));
        self.roles.retain(|it| it.1.name != column.name);
        self.roles.push((role, column));
        self.proposal.guesses.push(RoleProposal::new(&[(role, &column.name)]));
    }

    /// Proposes the `--fields` keyword `meaning` for a word of the file. `role` describes it.
    fn translate(&mut self, word: &str, meaning: &str, role: &'static str) {
        let item = format!("{meaning}={word}");
        match self.proposal.guesses.iter_mut().find(|it| it.role == role) {
            Some(guess) if guess.items.contains(&item) => {}
            Some(guess) => {
                guess.fields.push(word.to_owned());
                guess.items.push(item);
            }
            None => {
                let fields = vec![word.to_owned()];
                self.proposal.guesses.push(RoleProposal { fields, role, items: vec![item] });
            }
        }
    }
}

/// Leaves out the log messages, which have no function, event type or client.
fn without_chatter<'r>(sample: &'r [RawRecord], layout: &FieldLayout) -> Vec<&'r RawRecord> {
    let roles = [FieldRole::F, FieldRole::Type, FieldRole::Process, FieldRole::Id];
    let can_tell =
        layout.has_role(FieldRole::F) && roles[1..].iter().any(|it| layout.has_role(*it));
    let is_operation =
        |record: &&RawRecord| roles.iter().any(|it| layout.get(record, *it).is_some());
    sample.iter().filter(|it| !can_tell || is_operation(it)).collect()
}

/// Returns the first of the candidates with the highest score.
fn highest<S: PartialOrd, T>(candidates: impl Iterator<Item = (S, T)>) -> Option<T> {
    candidates.reduce(|best, next| if next.0 > best.0 { next } else { best }).map(|it| it.1)
}

/// Returns the ratio of the two counts, or 0 if both are 0.
fn share(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}

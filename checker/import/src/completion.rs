//! Builds the one `--fields` option that accounts for all of a home-made file. Each part is tried.

use squall_history::History;
use squall_history::error::{ReadAnswer, ReadErrorKind};
use squall_history::operation::NEVER_NS;

use super::FieldMapping;
use super::gaps::FieldGaps;
use super::interpret::{HistoryInterpretations, Relevance};
use super::interval_fit::IntervalMisfit;
use super::records::{RoleProposal, count_distinct_results, count_reads_of_written_values};
use super::repairs::OWN_MODEL_ADVICE;
use super::saved_file::SavedFile;

/// Each proposal that is tried costs one reading of the file.
const TRIALS_MAX: usize = 12;

/// The items so far, and the reading that they give.
pub(crate) struct Completion {
    pub(crate) gaps: FieldGaps,
    /// `None` if no items were found with which the file can be read.
    file: Option<HistoryInterpretations>,
}

impl Completion {
    /// Extends `items` until the file can be read and has no gap left.
    pub(crate) fn find(saved: &SavedFile, items: Vec<String>) -> Completion {
        let start = || Completion {
            gaps: FieldGaps { items: items.clone(), ..FieldGaps::default() },
            file: None,
        };
        let mut completion = start();
        completion.make_readable(saved);
        if completion.file.is_none()
            && let Ok(plain) = saved.read_with(saved.options.fields.with_items(&items))
        {
            completion = Completion { file: Some(plain.interpretations), ..start() };
        }
        if !saved.options.fields.keeps_operations_verbatim() {
            completion.close_gaps(saved);
        }
        completion
    }

    /// Returns whether the items give a history that a model could judge.
    pub(crate) fn is_plausible(&self) -> bool {
        let Some(file) = &self.file else { return false };
        if file.fields.keeps_operations_verbatim() {
            return true;
        }
        let history = &file.main.history;
        let stores_values = ["write", "put", "enqueue"]
            .iter()
            .any(|f| history.operations.iter().any(|it| history.function(it) == *f));
        let are_reads_unrelated = stores_values
            && history.functions.find("append").is_none()
            && count_distinct_results(history) > 2
            && file.readings().all(|it| count_reads_of_written_values(&it.history) == 0);
        file.unknown_functions().is_empty() && !are_reads_unrelated && self.gaps.obstacle.is_none()
    }

    pub(crate) fn unknown_functions(&self) -> Vec<&str> {
        self.file.iter().flat_map(HistoryInterpretations::unknown_functions).collect()
    }

    fn mapping(&self, saved: &SavedFile) -> FieldMapping {
        saved.options.fields.with_items(&self.gaps.items)
    }

    /// Later items replace earlier ones about the same field.
    fn items_with(&self, items: &[String]) -> Vec<String> {
        FieldMapping::default().with_items(&self.gaps.items).items_with(items.to_vec())
    }

    fn adopt(&mut self, proposal: RoleProposal) {
        self.gaps.items = self.items_with(&proposal.items);
        self.gaps.proposals.retain(|it| it.items.iter().any(|it| self.gaps.items.contains(it)));
        self.gaps.proposals.push(proposal);
    }

    fn make_readable(&mut self, saved: &SavedFile) {
        for _ in 0..TRIALS_MAX {
            let mapping = self.mapping(saved);
            let sample = saved.sample_for(&mapping);
            let mut proposal = sample.map(|it| it.propose_mapping(&mapping)).unwrap_or_default();
            if let Some(obstacle) = &proposal.obstacle {
                self.gaps.obstacle = Some(format!("{obstacle}; {OWN_MODEL_ADVICE}"));
            }
            proposal.guesses.retain(|it| it.items.iter().any(|it| !self.gaps.items.contains(it)));
            // A role can change how the rows are split, so the sample is taken again.
            if !proposal.guesses.is_empty() {
                proposal.guesses.into_iter().for_each(|it| self.adopt(it));
                continue;
            }
            let items = match saved.read_with(mapping.clone()).map_err(|error| error.kind) {
                Ok(file) => {
                    self.file = Some(file.interpretations);
                    return;
                }
                Err(ReadErrorKind::Question(question)) => likeliest_answer(question.answers),
                Err(_) => {
                    let item = proposal.result_field.map(|name| format!("result={name}"));
                    item.filter(|it| !self.gaps.items.contains(it)).map(|it| vec![it])
                }
            };
            match items {
                Some(items) => self.gaps.items = self.items_with(&items),
                None => return,
            }
        }
    }

    /// Adopts each proposal for the remaining fields that the file fits, and ignores the rest.
    fn close_gaps(&mut self, saved: &SavedFile) {
        let Some(mut file) = self.file.take() else { return };
        let mut tried: Vec<RoleProposal> = Vec::new();
        while tried.len() < TRIALS_MAX
            && let Some(proposal) =
                file.omissions.gaps.proposals.iter().find(|it| !tried.contains(it))
        {
            let rivals = with_rivals(proposal.clone(), &file);
            let mut readings = Vec::new();
            for proposal in &rivals {
                let items = self.items_with(&proposal.items);
                readings
                    .extend(read_with_proposal(saved, &items, proposal).map(|it| (it, proposal)));
            }
            if readings.len() > 1 {
                let untimed = &file.main.history;
                readings
                    .sort_by_cached_key(|(it, _)| IntervalMisfit::count(&it.main.history, untimed));
            }
            if let Some((better, proposal)) = readings.into_iter().next() {
                file = better;
                self.adopt(proposal.clone());
            }
            tried.extend(rivals);
        }
        let doubts = &file.omissions.word_doubts;
        let likely = doubts.iter().filter(|it| it.relevance == Relevance::Always);
        self.gaps.items.extend(likely.flat_map(|it| it.items.clone()));
        if !file.main.history.doubts.is_empty()
            && let Some(first) = doubts.iter().find(|it| it.relevance == Relevance::IfUndecided)
        {
            self.gaps.items.extend(first.items.clone());
        }
        self.gaps.items.extend(file.omissions.gaps.items.clone());
        if let Some(suspicion) = &file.omissions.gaps.suspicion {
            let option = saved.options.fields.to_fields_option(self.gaps.items.clone());
            self.gaps.obstacle.get_or_insert(format!(
                "{suspicion}; if the field changes nothing, type `{option}`; otherwise, {OWN_MODEL_ADVICE}"
            ));
        }
        self.file = Some(file);
    }
}

/// As for any other field, a role is proposed before `ignore`. Answers with different purposes are
/// the user's choice.
fn likeliest_answer(mut answers: Vec<ReadAnswer>) -> Option<Vec<String>> {
    answers.pop_if(|it| it.items.iter().all(|item| item.starts_with("ignore=")));
    let has_choice = answers.len() > 1 && !answers[0].purpose.is_empty();
    let first = answers.into_iter().next()?;
    if has_choice || first.option.contains('…') { None } else { Some(first.items) }
}

/// Returns `proposal`, and those that put the same duration on the other side of a row's time.
fn with_rivals(proposal: RoleProposal, file: &HistoryInterpretations) -> Vec<RoleProposal> {
    if !proposal.assigns("duration") {
        return vec![proposal];
    }
    let is_rival = |it: &&RoleProposal| it.fields == proposal.fields && it.assigns("duration");
    file.omissions.gaps.proposals.iter().filter(is_rival).cloned().collect()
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
    // A field that is mostly 0 would leave most operations without an end.
    if 4 * ends.clone().count() < history.operations.len() {
        return false;
    }
    let n_preceding = ends.clone().filter(|end_ns| *end_ns < last_ns).count();
    history.has_real_time() && n_preceding > 0 && 4 * n_preceding >= ends.count()
}

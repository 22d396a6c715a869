//! Completes the list of a file's readings with those for which it must be read again.
//!
//! | question | readings |
//! |---|---|
//! | Are the keys `7` and `7.0` one key? | `--values alike`, `--values exact` |
//! | Is the result `timeout` an outcome? | `--fields info=timeout`, `--fields ok=timeout` |
//! | Is a skipped row an operation? | without it, with it |
//! | Does a field for a model program or of Porcupine have a role? | without it, with it |

use super::completion::{Completion, read_with_proposal};
use super::gaps::FieldGaps;
use super::interpret::{HistoryInterpretations, Interpretation, ReadingQuestion, Relevance};
use super::records::{
    WordDoubt, doubt_conditional_successes, has_quoted_and_bare_keys, is_known_function,
};
use super::saved_file::SavedFile;
use super::text::{FileOrigin, ImportAmbiguities, ReadDiagnostics};
use super::unread_rows::{RowDoubt, account_for_unread_rows};
use super::{
    FieldMapping, HistoryFileInterpretations, HistoryFormat, ValueEquality, format_name_list,
    open_operations,
};

/// `saved` is `None` if the file was too large to keep.
pub(crate) fn add_readings(
    mut file: HistoryFileInterpretations,
    mut ambiguities: ImportAmbiguities,
    saved: Option<&SavedFile>,
) -> (HistoryFileInterpretations, ImportAmbiguities) {
    if file.interpretations.main.history.is_recorded_by_squall() {
        return (file, ambiguities);
    }
    let gaps = std::mem::take(&mut file.interpretations.omissions.gaps);
    let mapping = file.interpretations.fields.clone();
    let is_home_made =
        ambiguities.origin == FileOrigin::HomeMade && !mapping.keeps_operations_verbatim();
    match saved {
        Some(saved) => {
            let mut readings = ReadingList { saved, mapping, others: Vec::new() };
            if ambiguities.has_key_spellings
                || has_key_spellings_in_native_lines(&file, &ambiguities, saved)
            {
                readings.add_key_spellings(&mut file);
            }
            readings.add_meanings_of_words(&mut file);
            readings.add_commented_rows(ambiguities.commented_row);
            if !is_home_made {
                readings.add_roles(&gaps);
            }
            file.interpretations.others.extend(readings.others);
        }
        None => doubt_what_cannot_be_read_again(&mut file.interpretations, &ambiguities),
    }
    let set = &mut file.interpretations;
    // No tool defines a field such as `nx`, so this doubt applies to their layouts too.
    if !set.fields.keeps_operations_verbatim() {
        let doubt = doubt_conditional_successes(&set.main.history, &ambiguities, &set.fields);
        set.omissions.row_doubts.extend(doubt);
    }
    set.omissions.gaps = match saved {
        _ if !is_home_made => FieldGaps::default(),
        _ if gaps.fields.is_empty() && set.unknown_functions().is_empty() => FieldGaps::default(),
        Some(saved) => match Completion::find(saved, Vec::new()) {
            completion if gaps.fields.is_empty() && !completion.is_plausible() => {
                FieldGaps::default()
            }
            completion => FieldGaps { fields: gaps.fields, ..completion.gaps },
        },
        None => FieldGaps { proposals: Vec::new(), suspicion: None, ..gaps },
    };
    if ambiguities.origin != FileOrigin::Tool {
        account_for_unread_rows(set, std::mem::take(&mut ambiguities.unread_rows));
    }
    (file, ambiguities)
}

/// The fast readers do not notice whether a key is in quotes.
fn has_key_spellings_in_native_lines(
    file: &HistoryFileInterpretations,
    ambiguities: &ImportAmbiguities,
    saved: &SavedFile,
) -> bool {
    let is_native = matches!(file.format, HistoryFormat::Squall | HistoryFormat::OperationLines)
        && !ambiguities.has_translated_functions;
    if !is_native
        || !file.interpretations.main.history.keys.iter().any(|it| it.parse::<i64>().is_ok())
    {
        return false;
    }
    let Ok(source) = (saved.open)() else { return false };
    match open_operations(source, &saved.options.fields, &ReadDiagnostics::default()) {
        Ok((text, _)) => has_quoted_and_bare_keys(text.into_source()),
        Err(_) => false,
    }
}

fn doubt_what_cannot_be_read_again(
    set: &mut HistoryInterpretations,
    ambiguities: &ImportAmbiguities,
) {
    let words = set.omissions.word_doubts.iter().map(|it| (it.reason.clone(), it.relevance));
    let row =
        ambiguities.commented_row.map(|line| (describe_commented_row(line), Relevance::Always));
    let keys = ambiguities.has_key_spellings.then(|| (KEY_SPELLINGS.to_owned(), Relevance::Always));
    let doubts = Vec::from_iter(words.chain(row).chain(keys));
    for (reason, relevance) in doubts {
        let remedy = "save the history to a file, so that Squall can read it again";
        set.omissions.row_doubts.push(RowDoubt { reason, remedy, relevance });
    }
}

const KEY_SPELLINGS: &str =
    "a number is a key in several spellings, such as `7` and `7.0` or `\"7\"`";

fn describe_commented_row(line: u64) -> String {
    format!("line {line} begins with `#`, but could be an operation")
}

/// The readings of a file other than its main one.
struct ReadingList<'s> {
    saved: &'s SavedFile,
    /// The mapping of the main reading.
    mapping: FieldMapping,
    others: Vec<Interpretation>,
}

impl ReadingList<'_> {
    fn option(&self, items: &[String]) -> String {
        format!("`{}`", self.saved.options.fields.to_fields_option(items.to_vec()))
    }

    fn push(&mut self, reading: Interpretation, question: ReadingQuestion) {
        self.others.push(Interpretation { question: Some(question), ..reading });
    }

    /// Adds the reading with `mapping`, unless the file contradicts it.
    fn add(&mut self, mapping: FieldMapping, question: ReadingQuestion) {
        if let Ok(other) = self.saved.read_with(mapping) {
            self.push(other.interpretations.main, question);
        }
    }

    /// Makes the reading with `mapping` the main one, and returns the one that it replaces.
    fn replace_main(
        &mut self,
        file: &mut HistoryFileInterpretations,
        mapping: FieldMapping,
    ) -> Option<Interpretation> {
        let mut better = self.saved.read_with(mapping.clone()).ok()?;
        better.interpretations.fields = self.saved.options.fields.clone();
        self.mapping = mapping;
        Some(std::mem::replace(file, better).interpretations.main)
    }

    fn add_key_spellings(&mut self, file: &mut HistoryFileInterpretations) {
        let with = |equality| {
            let mut mapping = self.saved.options.fields.clone();
            mapping.key_equality = Some(equality);
            mapping
        };
        let [exact, alike] = [ValueEquality::Exact, ValueEquality::Alike];
        let requested = self.saved.options.values;
        self.replace_main(file, with(requested.unwrap_or(alike)));
        if requested.is_none() {
            file.notes.push(format!("{KEY_SPELLINGS}; assuming `{}`", alike.cli_option()));
            let question = ReadingQuestion {
                reason: KEY_SPELLINGS.to_owned(),
                answer: format!("`{}`", exact.cli_option()),
                main_answer: format!("`{}`", alike.cli_option()),
                likely_fields: None,
                relevance: Relevance::Always,
            };
            self.add(with(exact), question);
        }
    }

    fn add_meanings_of_words(&mut self, file: &mut HistoryFileInterpretations) {
        let set = &file.interpretations;
        // Values say nothing about a word until the functions are understood.
        let is_understood = set.main.history.functions.iter().all(is_known_function);
        let is_likely = |it: &&WordDoubt| it.relevance == Relevance::Always;
        // A counterexample must not take a failed write for a finished one.
        if is_understood
            && let Some(likely) = set.omissions.word_doubts.iter().find(is_likely).cloned()
            && let Some(plain) = self.replace_main(file, self.mapping.with_items(&likely.items))
        {
            file.notes.push(format!("{}; assuming {}", likely.reason, self.option(&likely.items)));
            let fields = self.saved.options.fields.items_with(likely.items.clone()).join(",");
            let mut question = self.question(&WordDoubt {
                items: likely.denial.clone(),
                denial: likely.items.clone(),
                ..likely
            });
            question.likely_fields = Some(fields);
            self.push(plain, question);
        }
        for doubt in &file.interpretations.omissions.word_doubts {
            let mapping = self.mapping.with_items(&doubt.items);
            let mut question = self.question(doubt);
            if doubt.relevance == Relevance::IfUndecided {
                question.likely_fields = Some(mapping.to_option_items().join(","));
            }
            self.add(mapping, question);
        }
    }

    fn question(&self, doubt: &WordDoubt) -> ReadingQuestion {
        ReadingQuestion {
            reason: doubt.reason.clone(),
            answer: self.option(&doubt.items),
            main_answer: self.option(&doubt.denial),
            likely_fields: None,
            relevance: doubt.relevance,
        }
    }

    fn add_commented_rows(&mut self, first_line: Option<u64>) {
        let Some(line) = first_line else { return };
        let mut mapping = self.mapping.clone();
        mapping.reads_commented_rows = true;
        let question = ReadingQuestion {
            reason: describe_commented_row(line),
            answer: "such rows as operations (remove their `#`)".to_owned(),
            main_answer: "such rows as comments (put a space after their `#`)".to_owned(),
            likely_fields: None,
            relevance: Relevance::Always,
        };
        self.add(mapping, question);
    }

    fn add_roles(&mut self, gaps: &FieldGaps) {
        for proposal in &gaps.proposals {
            let Some(other) = read_with_proposal(self.saved, &proposal.items, proposal) else {
                continue;
            };
            let plural = if proposal.fields.len() == 1 { "" } else { "s" };
            let doubt = WordDoubt {
                reason: format!(
                    "the ignored field{plural} {} could be {}",
                    format_name_list(&proposal.fields),
                    proposal.role
                ),
                items: proposal.items.clone(),
                denial: proposal.fields.iter().map(|name| format!("ignore={name}")).collect(),
                relevance: if proposal.assigns("key") {
                    Relevance::IfInvalid
                } else {
                    Relevance::Always
                },
            };
            self.push(other.main, self.question(&doubt));
        }
    }
}

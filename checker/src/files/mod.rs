//! Checks a history file: applies the rules to each of its readings, and accounts for what the import
//! did not understand.
//!
//! This is the only module that knows both the import and the rules.
//!
//! | module | job |
//! |---|---|
//! | `agreement` | merges the verdicts of the readings |
//! | `guesses`, `model_fit` | tries the other models and initial values that one reading allows |
//! | `accounting` | withdraws a verdict for unknown fields and skipped rows |
//! | `external`, `transactions` | the same for a model program, and for a `transaction_file` |

mod accounting;
mod agreement;
mod external;
mod guesses;
mod model_fit;
#[cfg(test)]
mod tests;
mod transaction_file;
mod transactions;
mod unknown_functions;
mod unnamed_clients;

use std::borrow::Cow;

use self::accounting::account_for_input;
use self::agreement::{ReadingLabel, check_readings};
pub use self::external::check_with_external_model;
pub use self::transaction_file::{TransactionFile, read_transactions};
pub use self::transactions::{check_transaction_file, uses_isolation_checker};
use crate::check::client_ties::{TiedHistoryChecker, check_client_order};
use crate::check::guessed_outcomes::GuessedOutcomes;
use crate::check::key_value::downgrade_if_ignored_fields_matter;
use crate::check::recording_doubts::doubt_recording;
use crate::check::{
    CheckAssumptions, CheckOptions, CheckResult, ModelChoiceSource, NodeTraceAvailability,
    check_history_with,
};
use crate::formats::interpret::{HistoryInterpretations, Interpretation};
use crate::formats::{EventOrder, split_by_data_type};
use crate::history::History;
use crate::history::ties::ClientTies;
use crate::linearizability::general::{JointOrder, search_joint_order};
use crate::model::ModelChoice;
use crate::note::Note;
use crate::transactions::IsolationLevel;
use crate::verdict::{CheckDepth, Verdict};

/// The verdict without a file's unknown fields is only quoted, so it is not worth a long search.
const PREVIEW_CONFIGURATIONS_MAX: u64 = 200_000;

/// Checks a history file in every way that it can be read, such as ordered by timestamp or by line.
/// If the verdicts differ, the result is unknown and names the command-line option for each.
/// A given `level` overrides the isolation level in the history's header.
pub fn check_interpretations(
    file: &HistoryInterpretations,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    level: Option<IsolationLevel>,
) -> CheckResult {
    check_and_choose_interpretation(file, traces, config, level).0
}

/// Like [`check_interpretations`], and also returns the history that the result is about.
pub fn check_and_choose_interpretation<'a>(
    file: &'a HistoryInterpretations,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    level: Option<IsolationLevel>,
) -> (CheckResult, Cow<'a, History>) {
    let history = &file.main.history;
    if history.operations.is_empty() && history.header.iter().any(|it| it.has_only_drivers()) {
        return (check_history_with(history, traces, config), Cow::Borrowed(history));
    }
    let mut config = *config;
    if !file.omissions.gaps.fields.is_empty() {
        let budget = &mut config.options.budget;
        budget.configurations = budget.configurations.min(PREVIEW_CONFIGURATIONS_MAX);
    }
    let checker = ReadingChecker { file, traces, config: &config, level, depth: CheckDepth::Full };
    let readings = readings_for_model(file, config.model);
    let labels = Vec::from_iter(readings.iter().map(|it| ReadingLabel::new(it)));
    let mut rewritten = vec![None; readings.len()];
    let (index, mut result) =
        check_readings(&labels, second_only_breaks_ties(&readings), |index, depth| {
            let checker = ReadingChecker { depth, ..checker };
            checker.check_reading(&readings[index].history, &mut rewritten[index])
        });
    let mut chosen =
        rewritten.swap_remove(index).map_or(Cow::Borrowed(&readings[index].history), Cow::Owned);
    let is_guessed =
        result.examination.chosen == ModelChoiceSource::Guessed && result.levels.is_none();
    if result.verdict == Verdict::Invalid && is_guessed && !result.has_several_models() {
        let check = |history: &History| checker.check_with_ties(history, &mut None);
        result = model_fit::downgrade_if_model_guess_is_doubtful(file, result, check);
    }
    let mut result = account_for_input(file, result);
    // No counterexample or count may rest on a guess either.
    if result.verdict == Verdict::Invalid
        && let Some(guesses) = GuessedOutcomes::from_history(&chosen)
    {
        result.notes.extend(guesses.note_on_counts(&chosen));
        chosen = Cow::Owned(guesses.withdraw(&chosen, &[]));
    }
    (result, chosen)
}

/// `[7]` may be a set or a counter's value in brackets. The requested model decides.
fn readings_for_model(
    file: &HistoryInterpretations,
    model: Option<ModelChoice>,
) -> Vec<&Interpretation> {
    let mut readings = Vec::from_iter(file.readings());
    let Some(model) = model else { return readings };
    let fits = |reading: &Interpretation| match ModelChoice::infer(&reading.history) {
        guessed @ (ModelChoice::Set | ModelChoice::Counter) => {
            guessed.object_noun() == model.object_noun()
        }
        _ => true,
    };
    if readings.len() > 1 && readings.iter().any(|it| it.question.is_none() && fits(it)) {
        readings.retain(|it| fits(it));
    }
    readings
}

fn second_only_breaks_ties(readings: &[&Interpretation]) -> bool {
    let mut by_options = readings.iter().filter(|it| it.question.is_none());
    match (by_options.next(), by_options.next(), by_options.next()) {
        (Some(main), Some(other), None) => {
            other.history.breaks_ties_by_line() && main.flags == [EventOrder::Time.flag()]
        }
        _ => false,
    }
}

/// Checks the readings of one file. Where a result is about another form of the history, each method
/// puts that form into `rewritten`.
struct ReadingChecker<'a> {
    file: &'a HistoryInterpretations,
    traces: NodeTraceAvailability<'a>,
    config: &'a CheckOptions<'a>,
    level: Option<IsolationLevel>,
    depth: CheckDepth,
}

impl ReadingChecker<'_> {
    /// If no one model fits all keys, checks those of each data type against their own.
    fn check_reading(&self, history: &History, rewritten: &mut Option<History>) -> CheckResult {
        let is_model_open = self.config.model.is_none()
            && self.level.is_none()
            && ModelChoice::from_header(history).is_none()
            && history.header.as_ref().is_none_or(|it| it.workload_parts().is_none());
        let parts = if is_model_open { split_by_data_type(history) } else { None };
        let Some(parts) = parts else { return self.check_recording(history, rewritten) };
        let mut models = Vec::new();
        let mut valid_findings = Vec::new();
        let mut worst: Option<CheckResult> = None;
        // A data type that nobody observed does not make the whole file vacuous.
        let severity = |result: &CheckResult| (result.verdict != Verdict::Vacuous, result.verdict);
        for part in parts {
            let mut own = None;
            let result = self.check_recording(&part, &mut own);
            models.push(result.examination.model);
            if result.verdict == Verdict::Valid {
                valid_findings.extend(result.findings.clone());
            }
            if worst.as_ref().is_none_or(|it| severity(&result) > severity(it)) {
                *rewritten = Some(own.unwrap_or(part));
                worst = Some(result);
            }
        }
        let mut result = worst.expect("a split has several parts");
        if result.verdict == Verdict::Valid {
            result = result.with_findings(valid_findings);
        }
        result.notes.push(Note::ModelForEachKey(models));
        result
    }

    fn check_recording(&self, history: &History, rewritten: &mut Option<History>) -> CheckResult {
        let result = self.check_with_ties(history, rewritten);
        doubt_recording(history, result, &mut |it| self.check_with_ties(it, &mut None))
    }

    fn check_with_ties(&self, history: &History, rewritten: &mut Option<History>) -> CheckResult {
        let result = self.check_by_time(history, rewritten);
        let mut checker = BuiltInTieChecker { reading: self, rewritten: rewritten.as_ref() };
        let (result, separated) = check_client_order(history, result, self.config, &mut checker);
        if result.verdict == Verdict::Invalid
            && let Some(separated) = separated
        {
            // The check may rewrite the separated history in turn.
            *rewritten = None;
            self.check_by_time(&separated, rewritten);
            rewritten.get_or_insert(separated);
        }
        result
    }

    fn check_by_time(&self, history: &History, rewritten: &mut Option<History>) -> CheckResult {
        let assumptions = CheckAssumptions {
            dropped_keys: None,
            depth: self.depth,
            level: self.level,
            initial_state_unknown: !self.file.initial_is_known,
            lacks_real_time: !history.has_real_time(),
        };
        let result = guesses::check_interpretation(
            history,
            self.traces,
            self.config,
            assumptions,
            (self.file, rewritten),
        );
        let option = |name: &str| self.file.fields.to_fields_option([format!("ignore={name}")]);
        downgrade_if_ignored_fields_matter(history, option, result)
    }
}

struct BuiltInTieChecker<'a> {
    reading: &'a ReadingChecker<'a>,
    rewritten: Option<&'a History>,
}

impl TiedHistoryChecker for BuiltInTieChecker<'_> {
    fn check(&mut self, history: &History) -> CheckResult {
        self.reading.check_by_time(history, &mut None)
    }

    fn search(
        &mut self,
        history: &History,
        ties: &ClientTies<'_>,
        model: ModelChoice,
    ) -> JointOrder {
        let options = &self.reading.config.options;
        // The result is about the rewritten history, such as one with initial values.
        let Some(rewritten) = self.rewritten else {
            return search_joint_order(history, ties, model, options);
        };
        match ClientTies::from_history(rewritten) {
            Some(ties) => search_joint_order(rewritten, &ties, model, options),
            None => JointOrder::Exists,
        }
    }
}

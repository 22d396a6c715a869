//! Checks a transaction file that was parsed without building its full history. The verdict is the
//! same as for the history, in every interpretation that the file allows.

use super::agreement::{ReadingLabel, check_readings};
use super::transaction_file::restore_values;
use crate::check::isolation::result_from_levels;
use crate::check::rules::check_remaining_rules;
use crate::check::{CheckOptions, CheckResult, NodeTraceAvailability, QUICK_SEARCH_OPERATIONS_MAX};
use crate::files::TransactionFile;
use crate::formats::{EventOrder, ValueEquality};
use crate::history::History;
use crate::model::ModelChoice;
use crate::transactions::{IsolationLevel, IsolationReport, Options, TxnHistory, TxnIntervals};
use crate::verdict::Verdict;

/// The longest file whose damage is counted, which takes longer than its check.
const COUNTED_TRANSACTIONS_MAX: usize = 100_000;

/// Returns whether a transaction file should go to the isolation checker. With the `kv` model,
/// small files use the linearizability search instead, which gives a smaller witness.
pub fn uses_isolation_checker(file: &TransactionFile, model: Option<ModelChoice>) -> bool {
    match model {
        None => true,
        Some(ModelChoice::Kv) => file.len() > QUICK_SEARCH_OPERATIONS_MAX,
        Some(_) => false,
    }
}

/// Checks the transactions in `file` for isolation anomalies. `level` is the isolation level that
/// the store guarantees, if known.
///
/// Also returns the file's history. It has the values that the transactions read and wrote only if
/// they are needed to count the damage.
pub fn check_transaction_file(
    mut file: TransactionFile,
    config: &CheckOptions<'_>,
    level: Option<IsolationLevel>,
) -> (CheckResult, History) {
    // The `kv` model implies strict serializability.
    let level = level.or(config.model.map(|_| IsolationLevel::STRICT_SERIALIZABLE));
    let mut interpretations = TxnInterpretations::from_file(&mut file);
    let flags: Vec<Vec<&'static str>> = interpretations.cli_options_for_each();
    let labels = Vec::from_iter(flags.iter().map(|flags| ReadingLabel { flags, question: None }));
    let breaks_ties = interpretations.time_variants.len() == 2 && flags.len() == 2;
    let mut main = None;
    let (_, result) = check_readings(&labels, breaks_ties, |index, depth| {
        let transactions = interpretations.transactions_for(index);
        let options = Options::default().with_stop(config.options.stop).with_depth(depth, level);
        let mut levels = IsolationReport::from_history(transactions, &options);
        levels.promised = level;
        let history = file.history_without_values(transactions);
        let timeline = history.timeline();
        let checked = result_from_levels(config, levels, timeline);
        let result =
            check_remaining_rules(&history, timeline, NodeTraceAvailability::Missing, checked);
        if index == 0 || main.is_none() {
            main = Some(history);
        }
        result
    });
    let mut history = main.unwrap_or_default();
    if result.verdict == Verdict::Invalid && history.operations.len() <= COUNTED_TRANSACTIONS_MAX {
        restore_values(&mut history, &interpretations.value_variants[0]);
    }
    (result, history)
}

/// The possible ways to interpret an ambiguous transaction file, most likely first.
///
/// Events can be ordered by timestamp or by line number, and `"1"` can be a string or the number 1.
struct TxnInterpretations {
    /// The transactions as written. If they contain numeric strings such as `"1"`, a second copy
    /// follows in which those are numbers.
    value_variants: Vec<TxnHistory>,
    /// The start and end times of the transactions, first from the file's timestamps and then from
    /// its line numbers. Empty unless the timestamps are ambiguous, because a completion and an
    /// invocation share one.
    time_variants: Vec<TxnIntervals>,
}

impl TxnInterpretations {
    fn from_file(file: &mut TransactionFile) -> TxnInterpretations {
        let transactions = std::mem::take(&mut file.transactions);
        let mut times = Vec::new();
        if file.has_ties {
            times = vec![transactions.txn_intervals(), transactions.intervals_in_line_order()];
        }
        let spellings =
            std::iter::once(transactions).chain(file.with_unquoted_numbers.take()).collect();
        TxnInterpretations { value_variants: spellings, time_variants: times }
    }

    /// Returns the command-line options that select each interpretation.
    fn cli_options_for_each(&self) -> Vec<Vec<&'static str>> {
        let orders = match self.time_variants.is_empty() {
            true => vec![None],
            false => vec![Some(EventOrder::Time.flag()), Some(EventOrder::Lines.flag())],
        };
        let spellings = match self.value_variants.len() {
            1 => vec![None],
            _ => vec![
                Some(ValueEquality::Exact.cli_option()),
                Some(ValueEquality::Alike.cli_option()),
            ],
        };
        let flags_for_spelling = |spelling: Option<&'static str>| {
            orders.iter().map(move |order| order.iter().copied().chain(spelling).collect())
        };
        spellings.into_iter().flat_map(flags_for_spelling).collect()
    }

    /// Returns the transactions under the interpretation at `interpretation_index`.
    fn transactions_for(&mut self, interpretation_index: usize) -> &TxnHistory {
        let n_orders = self.time_variants.len().max(1);
        let transactions = &mut self.value_variants[interpretation_index / n_orders];
        if let Some(times) = self.time_variants.get(interpretation_index % n_orders) {
            transactions.set_txn_intervals(times);
        }
        transactions
    }
}

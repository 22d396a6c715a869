//! Checks a transaction file that was parsed without building its full history. The verdict is the
//! same as for the history, in every interpretation that the file allows.

use super::interpretations::combine_interpretations;
use super::isolation::result_from_levels;
use super::linearizable::CheckOptions;
use super::timeline::Timeline;
use super::{AvailableTraces, CheckResult, QUICK_SEARCH_OPERATIONS_MAX, apply_remaining_rules};
use crate::formats::{EventOrder, TransactionFile, ValueEquality};
use crate::history::History;
use crate::model::ModelChoice;
use crate::transactions::{IsolationLevel, IsolationReport, Options, TxnHistory, TxnIntervals};

/// Returns whether a transaction file should go to the isolation checker. With the `kv` model,
/// small files use the linearizability search instead, which gives a smaller witness.
pub fn uses_isolation_checker(file: &TransactionFile, model: Option<ModelChoice>) -> bool {
    match model {
        None => true,
        Some(ModelChoice::Kv) => file.len() > QUICK_SEARCH_OPERATIONS_MAX,
        Some(_) => false,
    }
}

/// Checks a transaction file at `level`, if one is given. Also returns the file's history without
/// the transactions' values.
pub fn check_transaction_file(
    mut file: TransactionFile,
    config: &CheckOptions<'_>,
    level: Option<IsolationLevel>,
) -> (CheckResult, History) {
    // The `kv` model implies strict serializability.
    let level = level.or(config.model.map(|_| IsolationLevel::STRICT_SERIALIZABLE));
    let mut interpretations = TxnInterpretations::from_file(&mut file);
    let flags: Vec<Vec<&'static str>> = interpretations.flags();
    let flags: Vec<&[&'static str]> = flags.iter().map(|flags| &flags[..]).collect();
    let breaks_ties = interpretations.times.len() == 2 && flags.len() == 2;
    let mut main = None;
    let result = combine_interpretations(&flags, breaks_ties, |index| {
        let transactions = interpretations.select(index);
        let options = Options::default().with_stop(config.options.stop);
        let mut levels = IsolationReport::from_history(transactions, &options);
        levels.promised = level;
        let history = file.skeleton_history(transactions);
        let timeline = Timeline::from_history(&history);
        let checked = result_from_levels(config, levels, &timeline);
        let result = apply_remaining_rules(&history, &timeline, AvailableTraces::Missing, checked);
        if index == 0 || main.is_none() {
            main = Some(history);
        }
        result
    });
    (result, main.unwrap_or_default())
}

/// The interpretations of a transaction file: ordered by timestamps or by lines, with numeric
/// strings as strings or as numbers. The first is the most likely.
struct TxnInterpretations {
    /// The transactions as written and, if applicable, with numeric strings parsed as numbers.
    spellings: Vec<TxnHistory>,
    /// The file's timestamps and the times derived from line order; empty if no timestamps tie.
    times: Vec<TxnIntervals>,
}

impl TxnInterpretations {
    fn from_file(file: &mut TransactionFile) -> TxnInterpretations {
        let transactions = std::mem::take(&mut file.transactions);
        let mut times = Vec::new();
        if file.has_ties {
            times = vec![transactions.times(), transactions.times_in_line_order()];
        }
        let spellings = std::iter::once(transactions).chain(file.with_numbers.take()).collect();
        TxnInterpretations { spellings, times }
    }

    /// Returns the command-line options that select each interpretation.
    fn flags(&self) -> Vec<Vec<&'static str>> {
        let orders = match self.times.is_empty() {
            true => vec![None],
            false => vec![Some(EventOrder::Time.flag()), Some(EventOrder::Lines.flag())],
        };
        let spellings = match self.spellings.len() {
            1 => vec![None],
            _ => vec![Some(ValueEquality::Exact.flag()), Some(ValueEquality::Alike.flag())],
        };
        let flags_for_spelling = |spelling: Option<&'static str>| {
            orders.iter().map(move |order| order.iter().copied().chain(spelling).collect())
        };
        spellings.into_iter().flat_map(flags_for_spelling).collect()
    }

    /// Returns the transactions under the interpretation at `index`.
    fn select(&mut self, index: usize) -> &TxnHistory {
        let n_orders = self.times.len().max(1);
        let transactions = &mut self.spellings[index / n_orders];
        if let Some(times) = self.times.get(index % n_orders) {
            transactions.set_times(times);
        }
        transactions
    }
}

//! Checks a transaction file that was parsed without building its full history. The verdict is the
//! same as for the history, in every interpretation that the file allows.

use super::interpretations::in_all_readings;
use super::isolation::of_levels;
use super::linearizable::Judging;
use super::timeline::Timeline;
use super::{Judgement, OPERATIONS_OF_ONE_STORE_MAX, Traces, with_all_rules};
use crate::formats::{Order, Spellings, TransactionFile};
use crate::history::History;
use crate::model::ModelChoice;
use crate::transactions::{Level, Levels, Options, Times, Transactions};

/// Returns whether a transaction file should go to the isolation checker. With the `kv` model,
/// small files use the linearizability search instead, which gives a smaller witness.
pub fn has_levels(file: &TransactionFile, model: Option<ModelChoice>) -> bool {
    match model {
        None => true,
        Some(ModelChoice::Kv) => file.len() > OPERATIONS_OF_ONE_STORE_MAX,
        Some(_) => false,
    }
}

/// Checks a transaction file at `level`, if one is given. Also returns the file's history without
/// the transactions' values.
pub fn judge_transactions(
    mut file: TransactionFile,
    judging: &Judging<'_>,
    level: Option<Level>,
) -> (Judgement, History) {
    // The `kv` model implies strict serializability.
    let level = level.or(judging.model.map(|_| Level::STRICT_SERIALIZABLE));
    let mut readings = Readings::of(&mut file);
    let flags: Vec<Vec<&'static str>> = readings.flags();
    let flags: Vec<&[&'static str]> = flags.iter().map(|flags| &flags[..]).collect();
    let breaks_ties = readings.times.len() == 2 && flags.len() == 2;
    let mut main = None;
    let judgement = in_all_readings(&flags, breaks_ties, |place| {
        let all = readings.take(place);
        let options = Options::default().with_stop(judging.options.stop);
        let mut levels = Levels::all_of(all, &options);
        levels.promised = level;
        let history = file.history(all);
        let timeline = Timeline::of(&history);
        let judged = of_levels(judging, levels, &timeline);
        let judgement = with_all_rules(&history, &timeline, Traces::Missing, judged);
        if place == 0 || main.is_none() {
            main = Some(history);
        }
        judgement
    });
    (judgement, main.unwrap_or_default())
}

/// The interpretations of a transaction file: ordered by timestamps or by lines, with numeric
/// strings as strings or as numbers. The first is the most likely.
struct Readings {
    /// The transactions as written and, if applicable, with numeric strings parsed as numbers.
    spellings: Vec<Transactions>,
    /// The file's timestamps and the times derived from line order; empty if no timestamps tie.
    times: Vec<Times>,
}

impl Readings {
    fn of(file: &mut TransactionFile) -> Readings {
        let all = std::mem::take(&mut file.transactions);
        let mut times = Vec::new();
        if file.has_ties {
            times = vec![all.times(), all.times_by_lines()];
        }
        let spellings = std::iter::once(all).chain(file.with_numbers.take()).collect();
        Readings { spellings, times }
    }

    /// Returns the command-line options that select each interpretation.
    fn flags(&self) -> Vec<Vec<&'static str>> {
        let orders = match self.times.is_empty() {
            true => vec![None],
            false => vec![Some(Order::Time.flag()), Some(Order::Lines.flag())],
        };
        let spellings = match self.spellings.len() {
            1 => vec![None],
            _ => vec![Some(Spellings::Exact.flag()), Some(Spellings::Alike.flag())],
        };
        let of_spelling = |spelling: Option<&'static str>| {
            orders.iter().map(move |order| order.iter().copied().chain(spelling).collect())
        };
        spellings.into_iter().flat_map(of_spelling).collect()
    }

    /// Returns the transactions under the interpretation at `index`.
    fn take(&mut self, place: usize) -> &Transactions {
        let n_orders = self.times.len().max(1);
        let all = &mut self.spellings[place / n_orders];
        if let Some(times) = self.times.get(place % n_orders) {
            all.take_times(times);
        }
        all
    }
}

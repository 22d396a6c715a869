//! The verdict on a file of transactions that was read without its history: the same as that on the
//! history, in every reading that the file leaves open.

use super::interpretations::in_all_readings;
use super::isolation::of_levels;
use super::linearizable::Judging;
use super::timeline::Timeline;
use super::{Judgement, OPERATIONS_OF_ONE_STORE_MAX, Traces, with_all_rules};
use crate::formats::{Order, Spellings, TransactionFile};
use crate::history::History;
use crate::model::ModelChoice;
use crate::transactions::{Level, Levels, Options, Times, Transactions};

/// Whether a file of transactions is judged by its isolation levels, whichever model was asked for.
/// Few transactions have a judge of that model with a smaller witness.
pub fn has_levels(file: &TransactionFile, model: Option<ModelChoice>) -> bool {
    match model {
        None => true,
        Some(ModelChoice::Kv) => file.len() > OPERATIONS_OF_ONE_STORE_MAX,
        Some(_) => false,
    }
}

/// The judgement of such a file at the level that the store promises, if anybody named one, and the
/// history of what it says beside the values of the transactions.
pub fn judge_transactions(
    mut file: TransactionFile,
    judging: &Judging<'_>,
    level: Option<Level>,
) -> (Judgement, History) {
    // A store with names for its registers is strictly serializable.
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

/// The ways to read a file: by the times or by the lines, and with texts of numbers as texts or as
/// numbers. The first one is the likeliest.
struct Readings {
    /// As the file has them, and perhaps with numbers.
    spellings: Vec<Transactions>,
    /// Those of the file, and perhaps those of its lines.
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

    /// What a user types for each.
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

    /// The transactions of the reading at this place.
    fn take(&mut self, place: usize) -> &Transactions {
        let n_orders = self.times.len().max(1);
        let all = &mut self.spellings[place / n_orders];
        if let Some(times) = self.times.get(place % n_orders) {
            all.take_times(times);
        }
        all
    }
}

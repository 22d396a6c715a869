//! Proposes the columns with the arguments and the results of operations.

use rustc_hash::{FxHashMap, FxHashSet};

use super::super::roles::FieldRole::{Argument, Expected, Key, New, Result, Value};
use super::functions::{holds_steps, is_list};
use super::table::{Column, SampledCall};
use super::verbs::DataType;
use super::{MappingDraft, highest, share};

const VALUE_WORDS: &str = "value val v data body payload content item element elem member members \
    message msg doc amount delta by price reply response seen observed written entered count total \
    balances job text n new to";
const OTHER_WORDS: &str = "key k pk path url name table tenant bucket bytes size length len status \
    code latency duration elapsed took dur ms us ns attempt retries level version revision rev term \
    seq ttl region zone az host node shard partition port queue topic rowcount error err";

/// A column may be the key if it has at most so many different values.
const KEYS_MAX: usize = 100;

/// So many more reads must agree with a key than with none.
const KEY_READS_MIN: usize = 3;

fn is_update(operation: &SampledCall<'_>) -> bool {
    matches!(operation.function, "write" | "append" | "add" | "enqueue" | "inc" | "dec")
}

fn is_query(operation: &SampledCall<'_>) -> bool {
    matches!(operation.function, "read" | "dequeue" | "contains") && operation.last_row.is_some()
}

fn score_name(column: &Column) -> f64 {
    f64::from(column.has_word(VALUE_WORDS)) / 2.0 - f64::from(column.has_word(OTHER_WORDS))
}

impl<'s> MappingDraft<'s> {
    pub(super) fn find_values(&mut self) {
        if !self.has_any(&[Value, Argument]) {
            self.find_steps();
        }
        if !self.has_any(&[Value]) && !matches!(self.data_type, None | Some(DataType::Lock)) {
            self.find_argument_and_result();
        }
        self.find_operands_of_cas();
        if self.data_type == Some(DataType::Register) {
            self.find_key();
        }
    }

    /// Transactions may have their steps twice: as they were sent, and with their results.
    fn find_steps(&mut self) {
        let columns = Vec::from_iter(self.free.iter().copied().filter(|it| holds_steps(it)));
        match columns[..] {
            [sent, returned] if !self.has_any(&[Result]) => {
                self.assign(Argument, sent);
                self.assign(Result, returned);
            }
            [steps, ..] => self.assign(Value, steps),
            [] => {}
        }
    }

    /// The key, or its second part, is the column under which clearly more reads return the latest value.
    fn find_key(&mut self) {
        let written = [Argument, New, Value].into_iter().find_map(|it| self.column(it));
        let Some((written, read)) = written.zip(self.column(Result).or(self.column(Value))) else {
            return;
        };
        let keys = Vec::from_iter(self.roles.iter().filter(|it| it.0 == Key).map(|it| it.1));
        if keys.len() > 1 {
            return;
        }
        let known = keys.first().copied();
        let n_without = self.count_latest_reads(written, read, [known, None]);
        let score = |column: &Column| {
            let is_in_all = self.operations.iter().all(|it| column.cell(it.first_row).is_some());
            // Replicas that each serve their own data are a bug.
            if !is_in_all || column.has_word("node host server replica endpoint pod ip") {
                return None;
            }
            let n_reads = self.count_latest_reads(written, read, [known, Some(column)]);
            (4 * n_reads >= 5 * n_without + 4 * KEY_READS_MIN).then_some(n_reads)
        };
        let Some(column) = self.best_free(score) else { return };
        if let Some(known) = known.filter(|it| !self.mapping.mentions(&it.name)) {
            self.assign(Key, known);
        }
        self.assign(Key, column);
    }

    fn find_argument_and_result(&mut self) {
        let arguments = match self.column(Argument).or(self.column(New)) {
            Some(column) => vec![column],
            None => self.value_columns(&[Result]),
        };
        let results = match self.column(Result) {
            Some(column) => vec![column],
            None => self.value_columns(&[Argument]),
        };
        let arguments =
            arguments.into_iter().filter_map(|it| Some((self.score_as_argument(it)?, it)));
        let arguments = Vec::from_iter(arguments);
        let results = results.into_iter().filter_map(|it| Some((self.score_as_result(it)?, it)));
        let results = Vec::from_iter(results);
        let mut pairs = Vec::new();
        for &(argument_score, argument) in &arguments {
            for &(result_score, result) in &results {
                let evidence = self.score_as_pair(argument, result);
                if evidence > 0.0 {
                    pairs
                        .push((4.0 * evidence + argument_score + result_score, [argument, result]));
                }
            }
        }
        let alone =
            |scores: Vec<(f64, &'s Column)>| highest(scores.into_iter().filter(|it| it.0 > 0.0));
        let chosen = highest(pairs.into_iter()).map(|pair| pair.map(Some));
        let [argument, result] = chosen.unwrap_or_else(|| [alone(arguments), alone(results)]);
        let is_free = |column: &&Column| self.free.iter().any(|it| it.name == column.name);
        let is_shared = argument.zip(result).is_some_and(|it| it.0.name == it.1.name);
        match (argument.filter(is_free), result.filter(is_free)) {
            (Some(column), _) if is_shared => self.assign(Value, column),
            // Naming a result makes it hold the arguments too.
            (None, None) if is_shared && !self.mapping.has_role(Result) => {
                if let Some(column) = self.column(Result) {
                    self.assign(Result, column);
                }
            }
            (argument, result) => {
                let roles = [(Argument, argument), (Result, result)];
                for (role, column) in roles {
                    column.inspect(|it| self.assign(role, it));
                }
            }
        }
    }

    /// Returns the share of the operations of one kind that have a text in `column`.
    fn presence(&self, column: &Column, is_chosen: fn(&SampledCall<'_>) -> bool) -> f64 {
        let chosen = self.operations.iter().filter(|it| is_chosen(it));
        share(chosen.clone().filter(|it| column.argument(it).is_some()).count(), chosen.count())
    }

    fn score_as_argument(&self, column: &Column) -> Option<f64> {
        let is_counter = self.data_type == Some(DataType::Counter);
        let are_numbers = || column.texts().all(|it| it.parse::<i64>().is_ok());
        if self.presence(column, is_update) < 0.9
            || column.holds_only_flags()
            || is_counter && !are_numbers()
        {
            return None;
        }
        let is_only_on_updates = self.presence(column, |it| it.function == "read") == 0.0;
        // An increment needs no amount, and mostly returns the new count.
        if is_counter && !is_only_on_updates && !column.has_word("value val amount delta by") {
            return None;
        }
        let variety = share(column.n_distinct, column.texts().count());
        Some(score_name(column) + f64::from(is_only_on_updates) / 2.0 + variety / 4.0)
    }

    fn score_as_result(&self, column: &Column) -> Option<f64> {
        let queries = self.operations.iter().filter(|it| is_query(it));
        let mut results = queries.clone().filter_map(|it| column.result(it));
        let first = results.next()?;
        let is_telling = match self.data_type? {
            DataType::Set => {
                let is_answer = |it: &str| is_list(it) || matches!(it, "true" | "false");
                return (is_answer(first) || results.any(is_answer))
                    .then_some(2.0 + score_name(column));
            }
            DataType::Bank => return first.starts_with(['{', '[']).then_some(2.0),
            _ if column.holds_only_flags() => return None,
            _ => queries.clone().any(|it| column.result(it).is_none()),
        };
        let updates = self.operations.iter().filter(|it| is_update(it));
        let is_only_on_queries = updates.clone().all(|it| column.result(it).is_none());
        Some(score_name(column) + f64::from(is_only_on_queries) / 2.0 + f64::from(is_telling) / 4.0)
    }

    /// Measures how well the results follow from the arguments. A key is also "written" and "read",
    /// but it has few values, and no other column predicts it.
    fn score_as_pair(&self, argument: &Column, result: &Column) -> f64 {
        if !matches!(self.data_type, Some(DataType::Register | DataType::Queue)) {
            return 0.0;
        }
        let updates = self.operations.iter().filter(|it| is_update(it));
        let written = FxHashSet::from_iter(updates.filter_map(|it| argument.argument(it)));
        let queries = self.operations.iter().filter(|it| is_query(it));
        let results = Vec::from_iter(queries.filter_map(|it| result.result(it)));
        let matches = FxHashSet::from_iter(results.iter().filter(|it| written.contains(*it)));
        let is_constant = argument.n_distinct == 1 && results.len() > 2;
        if matches.is_empty() || is_constant {
            return 0.0;
        }
        let mut keys = vec![self.column(Key)];
        if keys[0].is_none() {
            let is_other = |it: &&&Column| !it.overlaps(argument) && !it.overlaps(result);
            let columns = self.free.iter().filter(is_other).filter(|it| it.n_distinct <= KEYS_MAX);
            keys.extend(columns.map(|it| Some(*it)));
        }
        let n_latest =
            keys.into_iter().map(|key| self.count_latest_reads(argument, result, [key, None]));
        let n_agreements = n_latest.max().unwrap_or(0) + matches.len();
        share(n_agreements, 2 * results.len())
    }

    /// Counts the reads that return the latest value of their key, after that value has changed.
    fn count_latest_reads(
        &self,
        argument: &Column,
        result: &Column,
        key_parts: [Option<&Column>; 2],
    ) -> usize {
        let mut latest = FxHashMap::default();
        let mut changed = FxHashSet::default();
        let mut n_reads = 0;
        for operation in &self.operations {
            let key = key_parts.map(|part| part?.cell(operation.first_row));
            if is_update(operation) {
                let value = argument.argument(operation);
                if latest.insert(key, value).is_some_and(|old| old != value) {
                    changed.insert(key);
                }
            } else if is_query(operation) && changed.contains(&key) {
                n_reads += usize::from(latest[&key] == result.result(operation));
            }
        }
        n_reads
    }

    /// Of the columns that only a `cas` has, the expected value is the one that was written before.
    fn find_operands_of_cas(&mut self) {
        let is_cas: fn(&SampledCall<'_>) -> bool = |it| it.function == "cas";
        let Some(written) = [Argument, New, Value].into_iter().find_map(|it| self.column(it))
        else {
            return;
        };
        let is_operand = |draft: &Self, column: &Column| {
            draft.presence(column, is_cas) > 0.5
                && draft.presence(column, |it| it.function != "cas") == 0.0
                && !column.holds_only_flags()
                && (column.n_distinct > 2 || column.has_word("old prev from current expect cmp"))
        };
        let count_known = |column: &Column| {
            let mut known = FxHashSet::default();
            let operations = self.operations.iter().filter(|it| {
                let is_known = column.argument(it).is_some_and(|it| known.contains(it));
                known.extend(written.argument(it));
                is_known
            });
            operations.count()
        };
        if !self.has_any(&[Expected])
            && let Some(column) = self.best_free(|it| is_operand(self, it).then(|| count_known(it)))
        {
            self.assign(Expected, column);
        }
        if self.has_any(&[Expected])
            && !self.has_any(&[New])
            && self.presence(written, is_cas) == 0.0
            && let Some(column) = self.best_free(|it| is_operand(self, it).then_some(()))
        {
            self.assign(New, column);
        }
    }
}

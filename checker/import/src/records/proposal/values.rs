//! Proposes the columns with the arguments and the results of operations.

use rustc_hash::{FxHashMap, FxHashSet};

use super::super::roles::FieldRole::{Argument, Expected, Key, New, Outcome, Result, Value};
use super::functions::{holds_steps, is_list};
use super::statuses::says_failure;
use super::table::{Column, SampledCall};
use super::verbs::DataType;
use super::{MappingDraft, highest, share};

const VALUE_WORDS: &str = "value val v data body payload content item element elem member members \
    message msg doc amount delta by price reply response seen observed written entered count total \
    balances job text n new to qty quantity answer got";
const OTHER_WORDS: &str = "key k pk path url name table tenant bucket bytes size length len status \
    code latency duration elapsed took dur ms us ns attempt retries level version revision rev term \
    seq ttl region zone az host node shard partition port queue topic rowcount error err";

/// Maximum number of different values in a column that is tried as the key.
const KEYS_MAX: usize = 100;

/// Minimum number of further reads that must agree with a key.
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
        self.correct_value_column();
        if !self.has_any(&[Value]) && !matches!(self.data_type, None | Some(DataType::Lock)) {
            self.find_argument_and_result();
        }
        if self.data_type == Some(DataType::Set)
            && !self.has_any(&[Result])
            && self.operations.iter().any(|it| it.function == "contains")
            && let Some(column) = self.best_free(|it| self.score_as_answer(it))
        {
            self.assign(Result, column);
        }
        self.find_operands_of_cas();
        if matches!(self.data_type, Some(DataType::Register | DataType::Counter)) {
            self.find_key();
        }
    }

    /// A column whose name suggests the value may hold only results, only arguments, or the names of counters.
    fn correct_value_column(&mut self) {
        let Some(values) = self.column(Value) else { return };
        let has_numbers = values.texts().any(|it| it.parse::<f64>().is_ok());
        if self.data_type == Some(DataType::Counter)
            && !has_numbers
            && !self.has_any(&[Key])
            && !self.mapping.mentions(&values.name)
        {
            self.assign(Key, values);
        } else if !self.has_any(&[Argument, New])
            && self.presence(values, is_update) == 0.0
            && let Some(column) =
                self.best_free(|it| self.score_as_argument(it).filter(|it| *it > 0.5))
        {
            self.assign(Argument, column);
        } else if !self.has_any(&[Result])
            && self.data_type != Some(DataType::Set)
            && self
                .operations
                .iter()
                .filter(|it| is_query(it))
                .all(|it| values.result(it).is_none())
            && let Some(column) = self.best_free(|it| {
                let evidence = self.score_as_pair(values, it);
                (evidence > 0.0).then_some(evidence)
            })
        {
            self.assign(Result, column);
        }
    }

    pub(super) fn likeliest_results(&self) -> Option<&'s Column> {
        let known = self.column(Result).or(self.column(Value));
        known.or_else(|| self.best_free(|it| self.score_as_result(it)))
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
            if !is_in_all
                || column.holds_http_statuses()
                || column.has_word("node host server replica endpoint pod ip")
            {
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
        let mut arguments = Vec::from_iter(arguments);
        // A document that is read back whole is the value, and none of its parts.
        let documents = arguments.iter().map(|it| it.1).filter(|it| {
            let has_key = self
                .table
                .columns
                .iter()
                .any(|part| part.overlaps(it) && part.has_word("key k id"));
            !has_key && self.score_as_pair(it, it) > 0.0
        });
        let documents = Vec::from_iter(documents);
        arguments.retain(|(_, part)| {
            !documents.iter().any(|it| it.overlaps(part) && it.name.len() < part.name.len())
        });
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

    /// Scores a column as the answers of `contains`, which other functions lack.
    fn score_as_answer(&self, column: &Column) -> Option<f64> {
        let is_only_on_queries = self.presence(column, is_update) == 0.0;
        Some(self.score_as_result(column)? + f64::from(is_only_on_queries))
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
        if is_counter
            && !is_only_on_updates
            && !column.has_word("value val amount delta by qty quantity")
            && self.score_as_pair(column, column) == 0.0
        {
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
        let is_counter = self.data_type == Some(DataType::Counter);
        if !is_counter && !matches!(self.data_type, Some(DataType::Register | DataType::Queue)) {
            return 0.0;
        }
        // The fields of one document are not each other's results.
        let is_in_all = |column| self.presence(column, |_| true) > 0.9;
        if argument.field == result.field
            && argument.name != result.name
            && is_in_all(argument)
            && is_in_all(result)
        {
            return 0.0;
        }
        let updates = self.operations.iter().filter(|it| is_update(it));
        let written = FxHashSet::from_iter(updates.filter_map(|it| argument.argument(it)));
        let queries = self.operations.iter().filter(|it| is_query(it));
        let results = Vec::from_iter(queries.filter_map(|it| result.result(it)));
        let matches = FxHashSet::from_iter(results.iter().filter(|it| written.contains(*it)));
        let is_constant = argument.n_distinct == 1 && results.len() > 2;
        if !is_counter && (matches.is_empty() || is_constant) {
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
        let n_latest = n_latest.max().unwrap_or(0);
        let n_agreements = if is_counter { 2 * n_latest } else { n_latest + matches.len() };
        share(n_agreements, 2 * results.len())
    }

    /// Counts the reads that return the latest value of their key, after that value has changed.
    fn count_latest_reads(
        &self,
        argument: &Column,
        result: &Column,
        key_parts: [Option<&Column>; 2],
    ) -> usize {
        if self.data_type == Some(DataType::Counter) {
            return self.count_reads_of_sums(argument, result, key_parts);
        }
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

    /// Counts the reads that return the sum of the earlier amounts of their key, if it has several.
    fn count_reads_of_sums(
        &self,
        argument: &Column,
        result: &Column,
        key_parts: [Option<&Column>; 2],
    ) -> usize {
        let number = |text: Option<&str>| text?.parse::<i32>().ok().map(i64::from);
        let mut sums: FxHashMap<_, (i64, usize)> = FxHashMap::default();
        let mut n_reads = 0;
        for operation in &self.operations {
            let key = key_parts.map(|part| part?.cell(operation.first_row));
            let (sum, n_amounts) = sums.entry(key).or_default();
            let amount = number(argument.argument(operation));
            if self
                .column(Outcome)
                .and_then(|it| it.cell(operation.last_row?))
                .is_some_and(says_failure)
            {
                continue;
            }
            match (operation.function, amount) {
                ("inc", Some(amount)) => *sum += amount,
                ("dec", Some(amount)) => *sum -= amount,
                ("write", Some(amount)) => *sum = amount,
                ("read", _)
                    if *n_amounts > 1
                        && *sum != 0
                        && number(result.result(operation)) == Some(*sum) =>
                {
                    n_reads += 1;
                    continue;
                }
                _ => continue,
            }
            *n_amounts += 1;
        }
        n_reads
    }

    /// Looks among the columns that only a `cas` has. The expected value was written before.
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

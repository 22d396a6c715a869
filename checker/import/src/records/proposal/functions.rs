//! Proposes the column of functions, the data type, and the meaning of each function.

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::vocabulary::FieldMeaning;

use super::super::commands::{can_split, is_command};
use super::super::field_roles::RoleProposal;
use super::super::functions::FunctionMap;
use super::super::name_words::{is_listed, split_words};
use super::super::question::quote_name;
use super::super::roles::FieldRole::{self, Argument, Expected, F, Key, Result, Type, Value};
use super::super::synonyms::FUNCTIONS;
use super::table::{Column, SampledCall};
use super::verbs::{DataType, has_verb};
use super::{MappingDraft, highest, share};
use crate::normalize::{is_batch_read, is_transaction_control};

/// A column with more different words holds no functions.
const FUNCTIONS_MAX: usize = 24;

/// Maximum number of different words in a column that qualifies the functions.
const QUALIFIERS_MAX: usize = 4;

const FAULT_WORDS: &str = "partition heal kill restart pause resume isolate nemesis failover";

const FUNCTION_NAMES: &str = "op func action method command cmd verb request call stmt rpc api";

/// Minimum number of dequeues of a recent element that suggest a stack.
const NEWEST_FIRST_MIN: usize = 3;

impl<'s> MappingDraft<'s> {
    /// Proposes a column of whole commands. They are split once `--fields` names it.
    pub(super) fn find_command_column(&mut self) -> bool {
        if self.mapping.has_role(F) || self.mapping.keeps_operations_verbatim() {
            return false;
        }
        let score = |column: &Column| {
            let n_commands = column.texts().filter(|it| can_split(it)).count();
            let fits = column.texts().any(is_command)
                && 3 * n_commands >= self.table.n_rows
                && 4 * n_commands >= 3 * column.texts().count();
            fits.then_some(n_commands)
        };
        let column = match self.column(F) {
            Some(column) => score(column).and(Some(column)),
            None => {
                // Beside a column of verbs, such a text is rather a condition.
                let verbs = self.best_free(score_as_functions);
                self.best_free(score).filter(|it| verbs.is_none_or(|verbs| verbs.name == it.name))
            }
        };
        column.inspect(|it| self.assign(F, it)).is_some()
    }

    pub(super) fn find_function_column(&mut self) {
        if self.has_any(&[F]) {
            return;
        }
        // A `type` may be that of the operation, and not of the event.
        let types = self.column(Type).filter(|column| {
            column.texts().all(|it| self.phase_of(it).is_none() || is_transaction_control(it))
                && score_as_functions(column).is_some()
        });
        let by_verbs = self.best_free(score_as_functions).or(types);
        if let Some(column) =
            by_verbs.or_else(|| self.best_free(|it| self.score_as_own_functions(it)))
        {
            self.assign(F, column);
        }
    }

    /// Functions of no known data type are few words in a column with a telling name.
    fn score_as_own_functions(&self, column: &Column) -> Option<usize> {
        let has_steps = self.table.columns.iter().any(holds_steps);
        let are_words = column.texts().all(|it| it.starts_with(char::is_alphabetic));
        let fits = column.has_word(FUNCTION_NAMES)
            && column.n_distinct <= FUNCTIONS_MAX
            && are_words
            && !has_steps;
        fits.then_some(column.n_distinct)
    }

    pub(super) fn find_function_meanings(&mut self) {
        let mut names: Vec<&'s str> = Vec::new();
        for name in self.column(F).iter().flat_map(|it| it.counted_texts()).map(|it| it.0) {
            let is_structure = is_transaction_control(name) || self.mapping.ignores(name);
            if !is_structure && names.len() < FUNCTIONS_MAX {
                names.push(name);
            }
        }
        let owned_names = names.iter().map(|it| (*it).to_owned());
        let resolved = FunctionMap::resolve(owned_names, self.mapping, |_| false).ok();
        // Without steps, a `txn` is a conditional write, as in etcd.
        let has_steps = self.table.columns.iter().any(|it| it.texts().any(is_list));
        let known = |name: &str| {
            let function = resolved.as_ref()?.get(name)?;
            FUNCTIONS.into_iter().find(|it| *it == function && (has_steps || *it != "txn"))
        };
        let mapping = self.mapping;
        let conditional = self.names_with_expected_values();
        let meaning = |data_type: DataType, name: &str| match known(name) {
            Some(function) if mapping.canonical_function(name).is_some() => {
                data_type.function_for_verb(function)
            }
            Some(function) => {
                data_type.function_for_verb(function).or_else(|| data_type.function_for(name))
            }
            None if name.eq_ignore_ascii_case("txn") => data_type.function_for_verb("cas"),
            None => {
                match data_type.function_for(mapping.canonical_function(name).unwrap_or(name)) {
                    None if conditional.contains(name) => data_type.function_for_verb("cas"),
                    function => function,
                }
            }
        };
        let mut scores = Vec::new();
        for data_type in DataType::ALL {
            self.name_functions(|name| meaning(data_type, name));
            let n_covered = names.iter().filter(|it| meaning(data_type, it).is_some()).count();
            if n_covered > 0 {
                scores.push(((n_covered, self.values_suggest(data_type)), data_type));
            }
        }
        self.data_type = highest(scores.into_iter());
        let Some(data_type) = self.data_type else { return };
        self.name_functions(|name| meaning(data_type, name));
        let has_unknown =
            names.iter().any(|it| known(it).is_none() && meaning(data_type, it).is_some());
        // Beside unknown names, Squall cannot tell that these belong to a set or a queue.
        let is_settled = |function: &str| match data_type {
            _ if data_type.function_for_verb(function).is_none() => false,
            DataType::Set => !has_unknown || function != "delete",
            DataType::Queue => !has_unknown || function != "send" || self.returns_lists(|_| true),
            _ => true,
        };
        names.retain(|it| !known(it).is_some_and(is_settled));
        for name in names {
            if name.contains(['[', '{', '(', ',']) || mapping.canonical_function(name).is_some() {
                continue;
            }
            let returns_lists = self.returns_lists(|it| it.name == name);
            let function = match meaning(data_type, name) {
                Some("dequeue") if returns_lists => "drain",
                _ if returns_lists && data_type != DataType::Set && is_batch_read(name) => continue,
                Some(function) => function,
                None if split_words(name).iter().any(|it| is_listed(FAULT_WORDS, it)) => {
                    self.translate(name, "ignore", "faults, and no operations");
                    continue;
                }
                None => continue,
            };
            self.translate(name, function, "standard operations");
        }
    }

    /// Returns the function that has values in a column such as `expected`, if only one does.
    fn names_with_expected_values(&self) -> FxHashSet<&'s str> {
        let is_expected =
            |it: &&Column| FieldMeaning::from_field(&it.name) == Some(FieldMeaning::Expected);
        let column = self.column(Expected).or(self.table.columns.iter().find(is_expected));
        let Some(column) = column else { return FxHashSet::default() };
        let with_value = self.operations.iter().filter(|it| column.argument(it).is_some());
        let names = FxHashSet::from_iter(with_value.map(|it| it.name));
        if names.len() == 1 { names } else { FxHashSet::default() }
    }

    /// Proposes a second column of functions, such as a `mode` that makes some writes appends.
    pub(super) fn find_function_qualifier(&mut self) {
        let (Some(data_type), Some(functions)) = (self.data_type, self.column(F)) else { return };
        if self.mapping.function_fields().count() > 1 {
            return;
        }
        let other_function = |column: &Column, operation: &SampledCall<'_>| {
            let word = column.argument(operation)?;
            data_type.qualified_function(operation.function, column, word)
        };
        let n_changed = |column: &Column| {
            let count =
                self.operations.iter().filter(|it| other_function(column, it).is_some()).count();
            (count > 0 && column.n_distinct <= QUALIFIERS_MAX).then_some(count)
        };
        let Some(column) = self.best_free(n_changed) else { return };
        self.free.retain(|it| it.name != column.name);
        self.proposal.guesses.push(RoleProposal {
            fields: vec![column.name.clone()],
            role: "a more exact function",
            items: vec![format!("f={}", functions.name), format!("f={}", column.name)],
        });
        for index in 0..self.operations.len() {
            let operation = &self.operations[index];
            if let Some(function) = other_function(column, operation)
                && let Some(word) = column.argument(operation)
            {
                self.operations[index].function = function;
                self.translate(word, function, "standard operations");
            }
        }
    }

    fn name_functions(&mut self, meaning: impl Fn(&str) -> Option<&'static str>) {
        let mut meanings = FxHashMap::default();
        for operation in &mut self.operations {
            let name = operation.name;
            operation.function =
                *meanings.entry(name).or_insert_with(|| meaning(name).unwrap_or(""));
        }
    }

    /// Returns the columns that may hold arguments or results.
    pub(super) fn value_columns(&self, roles: &[FieldRole]) -> Vec<&'s Column> {
        let own = self.roles.iter().filter(|it| roles.contains(&it.0)).map(|it| it.1);
        own.chain(self.free.iter().copied()).collect()
    }

    fn returns_lists(&self, is_chosen: impl Fn(&SampledCall<'_>) -> bool) -> bool {
        let columns = self.value_columns(&[Value, Result]);
        let mut chosen = self.operations.iter().filter(|it| is_chosen(it));
        chosen.any(|operation| {
            columns.iter().any(|it| it.cell(operation.last_row.unwrap_or(0)).is_some_and(is_list))
        })
    }

    /// Tells data types with the same verbs apart, such as `SELECT` and `UPDATE`.
    fn values_suggest(&self, data_type: DataType) -> bool {
        let columns = self.value_columns(&[Value, Argument]);
        match data_type {
            DataType::Set => self.returns_lists(|it| it.function == "read"),
            DataType::Counter => {
                let is_add = |it: &SampledCall<'_>| it.name.eq_ignore_ascii_case("add");
                let reads_no_lists = self.operations.iter().any(|it| it.function == "read")
                    && !self.returns_lists(|_| true);
                let is_amount = |column: &Column| {
                    let mut reads = self.operations.iter().filter(|it| it.function == "read");
                    column.has_word("amount") && reads.all(|it| column.argument(it).is_none())
                };
                let is_vague =
                    self.operations.iter().any(|it| it.name.eq_ignore_ascii_case("update"));
                columns
                    .iter()
                    .any(|it| it.has_word("delta by increment step") || is_vague && is_amount(it))
                    || reads_no_lists && self.operations.iter().any(is_add)
            }
            _ => false,
        }
    }

    /// Looks for signs of a data type that only resembles a built-in one.
    pub(super) fn find_obstacle(&mut self) {
        let has_modes = |column: &Column| {
            let has = |list: &[&str]| column.texts().any(|it| list.contains(&&*it.to_lowercase()));
            has(&["shared", "read", "reader", "r", "s"])
                && has(&["exclusive", "write", "writer", "w", "x"])
        };
        let varies = |column: &Column, names: &str| column.has_word(names) && column.n_distinct > 1;
        let find = |fits: &dyn Fn(&Column) -> bool, what: &str| {
            let name = quote_name(&self.free.iter().find(|it| fits(it))?.name);
            Some(format!("{name} suggests {what}, which has no built-in model"))
        };
        self.proposal.obstacle = match self.data_type {
            Some(DataType::Lock) => find(&has_modes, "a read-write lock"),
            Some(DataType::Counter) => {
                find(&|it| varies(it, "direction sign negative"), "a counter with separate signs")
            }
            Some(DataType::Queue) if self.takes_newest_first() => {
                Some("the results suggest a stack, which has no built-in model".to_owned())
            }
            Some(DataType::Queue) => find(
                &|it| varies(it, "priority prio pri score rank urgency delay"),
                "a priority queue",
            )
            .or_else(|| find(&|it| varies(it, "front head side"), "a double-ended queue")),
            _ => None,
        };
    }

    fn takes_newest_first(&self) -> bool {
        let Some(added) = self.column(Argument).or(self.column(Value)) else { return false };
        let Some(taken) = self.column(Result).or(self.column(Value)) else { return false };
        let key = |it: &SampledCall<'_>| self.column(Key)?.cell(it.first_row);
        // An element that was lost, or that nobody saw leave, would stay in front of all others.
        let dequeues = self.operations.iter().filter(|it| it.function == "dequeue");
        let mut results = FxHashSet::from_iter(dequeues.map(|it| taken.result(it)));
        let mut waiting = Vec::new();
        let mut n_newest = 0;
        let mut n_choices = 0;
        for operation in &self.operations {
            if operation.function == "enqueue" {
                let element = added.argument(operation);
                // The row of a slow `enqueue` may follow that of its `dequeue`.
                if results.contains(&element) {
                    waiting.push((key(operation), element));
                }
                continue;
            }
            let key = key(operation);
            let element = taken.result(operation);
            results.remove(&element);
            if let Some(place) = waiting.iter().position(|it| *it == (key, element)) {
                let n_older = waiting[..place].iter().filter(|it| it.0 == key).count();
                let n_newer = waiting[place + 1..].iter().filter(|it| it.0 == key).count();
                n_choices += usize::from(n_older != n_newer);
                n_newest += usize::from(n_older > n_newer);
                waiting.remove(place);
            }
        }
        n_newest >= NEWEST_FIRST_MIN && 2 * n_newest > n_choices
    }
}

/// Returns whether `text` is a list in JSON, or an array of PostgreSQL.
pub(super) fn is_list(text: &str) -> bool {
    text.starts_with('[') || text.starts_with('{') && !text.contains(':') && text != "{}"
}

/// Returns whether the column holds transactions such as `[["r","x",1]]`.
pub(super) fn holds_steps(column: &Column) -> bool {
    let begins_step =
        |text: &str| text.chars().filter(|it| !it.is_whitespace()).take(3).eq("[[\"".chars());
    column.texts().any(begins_step)
}

/// Returns the share of the rows that have a verb, and then the number of different verbs.
fn score_as_functions(column: &Column) -> Option<(f64, usize)> {
    let is_function = |text: &str| {
        // gRPC's methods look like `/kv.Store/Put`.
        let is_method = text.contains('.')
            && text.rsplit('/').next().is_some_and(|it| it.starts_with(char::is_uppercase));
        let is_data = text.contains(['{', '[', '(', '=']) || text.starts_with('/') && !is_method;
        !is_data && has_verb(text) || is_transaction_control(text)
    };
    if column.n_distinct > FUNCTIONS_MAX {
        return None;
    }
    let counts = column.counted_texts();
    let verbs = Vec::from_iter(counts.iter().filter(|it| is_function(it.0)));
    let fit = share(verbs.iter().map(|it| it.1).sum(), column.texts().count());
    // `commit` and `rollback` alone are statuses.
    let has_operation = verbs.iter().any(|it| !is_transaction_control(it.0));
    (fit > 0.5 && has_operation).then_some((fit * verbs.len().min(2) as f64, verbs.len()))
}

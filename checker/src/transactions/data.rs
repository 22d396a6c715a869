//! The compact in-memory form of a transaction history, with interned keys and values.
//!
//! Lists only grow, so almost every read of a key observes a prefix of the longest list read from
//! it. That list is stored once, and a read stores only its length. This saves a few hundred
//! megabytes per million transactions.

use core::fmt::NumBuffer;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::ambiguous::extended::MicroOpTable;
use super::interned::TxnStringInterner;
use super::precedence::assign_sessions;
pub use crate::history::operation::Outcome;
use crate::history::tie_order::{ClientPosition, TwinOrder};
use crate::history::value_text::REAL_NULL;

/// An interned key of a transaction history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TxnKey(pub(super) u32);

/// An interned value. A small integer is stored as itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TxnValue(pub(super) u32);

impl TxnValue {
    /// Ids from this one up refer to interned strings.
    const FIRST_STRING_ID: u32 = 1 << 31;

    /// Placeholder for a list element that no read observed.
    pub(super) const UNOBSERVED: TxnValue = TxnValue(u32::MAX);

    /// Returns the value for an integer below 2³¹, or `None` for a larger one, which must be
    /// interned.
    pub fn from_small_integer(number: u64) -> Option<TxnValue> {
        u32::try_from(number)
            .ok()
            .filter(|number| *number < TxnValue::FIRST_STRING_ID)
            .map(TxnValue)
    }
}

/// One read, write or append within a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MicroOp {
    Append(TxnValue),
    Write(TxnValue),
    /// A read that observed a prefix of this length of the key's longest list.
    ReadPrefix(u32),
    /// A list read whose result is not a prefix of the longest list read from that key. The number
    /// is an index into `divergent_lists`.
    ReadDivergent(u32),
    ReadValue(TxnValue),
    /// A read of null, which also represents the empty list.
    ReadNull,
}

/// A read, write or append together with its key, packed into eight bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct PackedMicroOp {
    kind_and_key: u32,
    value: u32,
}

/// Number of low bits of [`PackedMicroOp::kind_and_key`] that hold the key.
const KEY_BITS: u32 = 29;

impl PackedMicroOp {
    pub(super) fn new(key: TxnKey, op: MicroOp) -> PackedMicroOp {
        let (kind, value) = match op {
            MicroOp::Append(value) => (0, value.0),
            MicroOp::Write(value) => (1, value.0),
            MicroOp::ReadPrefix(length) => (2, length),
            MicroOp::ReadDivergent(index) => (3, index),
            MicroOp::ReadValue(value) => (4, value.0),
            MicroOp::ReadNull => (5, 0),
        };
        PackedMicroOp { kind_and_key: kind << KEY_BITS | key.0, value }
    }

    pub(super) fn key(self) -> TxnKey {
        TxnKey(self.kind_and_key & ((1 << KEY_BITS) - 1))
    }

    pub(super) fn op(self) -> MicroOp {
        match self.kind_and_key >> KEY_BITS {
            0 => MicroOp::Append(TxnValue(self.value)),
            1 => MicroOp::Write(TxnValue(self.value)),
            2 => MicroOp::ReadPrefix(self.value),
            3 => MicroOp::ReadDivergent(self.value),
            4 => MicroOp::ReadValue(TxnValue(self.value)),
            _ => MicroOp::ReadNull,
        }
    }
}

/// The process, times and outcome of one transaction. Its micro-operations are stored separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transaction {
    /// The process that invoked the transaction.
    pub process: u64,
    /// Invocation time.
    pub invoked_ns: u64,
    /// Completion time; `u64::MAX` if the transaction is not known to have completed.
    pub returned_ns: u64,
    /// The 1-based line numbers of the invocation and the completion; 0 for a missing line.
    pub lines: [u32; 2],
    /// Whether the transaction committed, aborted or is indeterminate.
    pub outcome: Outcome,
    pub(super) op_range: [u32; 2],
}

/// The result of a read within a transaction.
#[derive(Debug, Clone, Copy)]
pub enum TxnReadResult<'a> {
    /// Null: an unwritten register, or an empty list.
    Nothing,
    /// The value of a register.
    Value(TxnValue),
    /// The elements of a list, oldest first.
    List(&'a [TxnValue]),
}

/// All transactions of a history, in invocation order.
#[derive(Debug, Clone, Default)]
pub struct TxnHistory {
    pub(super) transactions: Vec<Transaction>,
    pub(super) micro_ops: Vec<PackedMicroOp>,
    /// For each key, the longest list that a read observed; empty for registers.
    pub(super) longest_lists: Vec<Vec<TxnValue>>,
    /// Observed lists that are not a prefix of their key's longest list.
    pub(super) divergent_lists: Vec<Box<[TxnValue]>>,
    /// Maps an index into `divergent_lists` to that list's first element from an aborted
    /// transaction. A list has an entry only if its other elements agree with the key's longest
    /// list.
    pub(super) first_aborted: FxHashMap<u32, TxnValue>,
    keys: TxnStringInterner,
    string_values: TxnStringInterner,
    /// The maximum difference between two clock readings taken at the same instant.
    pub(super) clock_error_ns: u64,
    /// Whether all registers and lists are known to start empty.
    pub(super) starts_empty: bool,
    /// The [session](super::precedence::assign_sessions) of each transaction.
    pub(super) sessions: Vec<u32>,
    /// `None` if the lines give the order of each session.
    pub(super) twin_order: Option<Arc<TwinOrder>>,
    /// The value that every register starts with, spelled as in the history file. `None` means
    /// null.
    initial: Option<Box<str>>,
    /// The id under which `null` is interned; `None` if the history never uses it as a value.
    null: Option<TxnValue>,
    /// A complete copy of the micro-operations, kept only if the history has kinds that the other
    /// fields cannot represent, such as increments. Those fields hold only reads, writes and
    /// appends.
    pub(super) extended_ops: Option<Arc<MicroOpTable>>,
}

/// Why a history cannot be checked as transactions. Messages are lower case, without a full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TxnHistoryError {
    /// A key is both a register and a list.
    #[error("key `{0}` is used both as a register (write) and as a list (append)")]
    MixedKey(String),
    /// A read of a register returned a list.
    #[error(
        "a read of `{0}` returned a list, but the key is a register: it is written, never \
         appended to"
    )]
    ListInRegister(String),
    /// A read of a list returned a scalar value.
    #[error("a read of `{0}` did not return a list, although elements are appended to that key")]
    NoList(String),
    /// The history has more keys, micro-operations or transactions than can be indexed.
    #[error("the history has too many keys, values or transactions to check")]
    TooMany,
}

impl TxnHistory {
    /// Returns the number of transactions.
    pub fn len(&self) -> usize {
        self.transactions.len()
    }

    /// Returns whether the history has no transactions.
    pub fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// Returns the transaction at `index` in invocation order.
    pub fn get(&self, index: usize) -> Option<&Transaction> {
        self.transactions.get(index)
    }

    /// Returns whether any transaction contains an increment.
    pub(crate) fn has_increments(&self) -> bool {
        self.extended_ops.as_ref().is_some_and(|ops| ops.has_increments())
    }

    /// Decides what the results of increments mean, when they could be either the amount added or
    /// the counter's value. They are taken as the counter's value if `as_counter_values` is set,
    /// and are otherwise ignored.
    pub fn interpret_increment_results(mut self, as_counter_values: bool) -> TxnHistory {
        let Some(ops) = &self.extended_ops else { return self };
        let ops = if as_counter_values {
            ops.interpret_increment_responses(true)
        } else {
            Some(ops.ignoring_increment_responses())
        };
        self.extended_ops = ops.map(Arc::new).or(self.extended_ops);
        self
    }

    /// Returns a copy in which increments are taken to return the old value, like fetch-and-add.
    /// Returns `None` if no increment returned a value.
    pub(super) fn assuming_fetch_and_add(&self) -> Option<TxnHistory> {
        let ops = self.extended_ops.as_ref()?.assuming_fetch_and_add()?;
        Some(TxnHistory { extended_ops: Some(ops.into()), ..self.clone() })
    }

    /// Returns whether the transaction at `index` contains a read.
    pub(crate) fn has_read(&self, index: usize) -> bool {
        let changes =
            |packed: &PackedMicroOp| matches!(packed.op(), MicroOp::Append(_) | MicroOp::Write(_));
        !self.ops_of(index as u32).iter().all(changes)
    }

    pub(super) fn ops_of(&self, index: u32) -> &[PackedMicroOp] {
        let [begin, end] = self.transactions[index as usize].op_range;
        &self.micro_ops[begin as usize..end as usize]
    }

    pub(super) fn n_keys(&self) -> usize {
        self.longest_lists.len()
    }

    /// Returns the name under which `key` was interned.
    pub fn key_name(&self, key: TxnKey) -> &str {
        self.keys.resolve(key.0)
    }

    /// Returns the text of a value as written in the file.
    pub fn value_text(&self, value: TxnValue) -> String {
        let mut text = String::new();
        self.push_value(&mut text, value);
        text
    }

    pub(super) fn push_value(&self, text: &mut String, value: TxnValue) {
        match value.0.checked_sub(TxnValue::FIRST_STRING_ID) {
            // An explicit null, in a history whose registers have a non-null initial value.
            Some(index) if self.string_values.resolve(index) == REAL_NULL => text.push_str("null"),
            Some(index) => text.push_str(self.string_values.resolve(index)),
            None => text.push_str(value.0.format_into(&mut NumBuffer::new())),
        }
    }

    /// Returns every value that is stored as a string, together with that string. Small integers
    /// are not included.
    pub(super) fn text_values(&self) -> impl Iterator<Item = (TxnValue, &str)> {
        (0..self.string_values.len()).map(|index| {
            (TxnValue(TxnValue::FIRST_STRING_ID | index), self.string_values.resolve(index))
        })
    }

    /// Returns the [`TxnValue`] for the decimal integer `number`. Returns `None` if the integer is
    /// too large to be stored inline and does not occur in the history.
    pub(super) fn find_integer_value(&self, number: &str) -> Option<TxnValue> {
        let small = number.parse().ok().and_then(TxnValue::from_small_integer);
        small.or_else(|| {
            self.string_values.find(number).map(|index| TxnValue(TxnValue::FIRST_STRING_ID | index))
        })
    }

    /// Returns whether `value` is null, the default initial value of a register.
    pub(super) fn is_null(&self, value: TxnValue) -> bool {
        self.null == Some(value)
    }

    /// Returns whether any transaction writes null to a register.
    pub(super) fn writes_null(&self) -> bool {
        let is_null_write = |packed: &PackedMicroOp| {
            matches!(
                packed.op(), MicroOp::Write(value) if self.is_null(value)
            )
        };
        self.null.is_some() && self.micro_ops.iter().any(is_null_write)
    }

    /// Returns the initial value of registers as text for messages.
    pub(super) fn describe_initial_value(&self) -> &str {
        self.initial.as_deref().unwrap_or("nothing")
    }

    /// Returns the list that `op` observed, or `None` if `op` is not a list read.
    pub(super) fn observed_list(&self, key: TxnKey, op: MicroOp) -> Option<&[TxnValue]> {
        match op {
            MicroOp::ReadPrefix(length) => {
                Some(&self.longest_lists[key.0 as usize][..length as usize])
            }
            MicroOp::ReadDivergent(index) => Some(&self.divergent_lists[index as usize]),
            MicroOp::ReadNull => Some(&[]),
            _ => None,
        }
    }
}

/// Builds a transaction history, one transaction at a time.
#[derive(Debug, Clone, Default)]
pub struct TxnHistoryBuilder {
    history: TxnHistory,
    /// Index of the first micro-operation of the transaction being built.
    first_op: usize,
    /// Maps each process number to one canonical number for its client. Only clients that used
    /// several process numbers have entries.
    clients: FxHashMap<u64, u64>,
}

impl TxnHistoryBuilder {
    /// Creates an empty builder. `clock_error_ns` is the maximum difference between two clock
    /// readings taken at the same instant.
    pub fn new(clock_error_ns: u64) -> TxnHistoryBuilder {
        let empty = TxnHistory { clock_error_ns, ..TxnHistory::default() };
        TxnHistoryBuilder { history: empty, ..TxnHistoryBuilder::default() }
    }

    /// Creates an empty builder with the clock error and initial state of `history`.
    pub(super) fn with_same_settings_as(history: &TxnHistory) -> TxnHistoryBuilder {
        let (begins_empty, initial) = (history.starts_empty, history.initial.clone());
        let empty = TxnHistory { starts_empty: begins_empty, initial, ..TxnHistory::default() };
        TxnHistoryBuilder {
            history: TxnHistory {
                clock_error_ns: history.clock_error_ns,
                twin_order: history.twin_order.clone(),
                ..empty
            },
            ..TxnHistoryBuilder::default()
        }
    }

    /// Creates an empty builder that has the same settings as `history`, and the same ids for keys
    /// and values.
    pub(super) fn with_same_keys_and_values_as(history: &TxnHistory) -> TxnHistoryBuilder {
        let mut builder = TxnHistoryBuilder::with_same_settings_as(history);
        let (keys, texts) = (history.keys.clone(), history.string_values.clone());
        builder.history = TxnHistory { keys, string_values: texts, ..builder.history };
        builder.history.longest_lists = vec![Vec::new(); history.n_keys()];
        builder
    }

    pub(super) fn n_keys(&self) -> usize {
        self.history.n_keys()
    }

    /// Returns the text of a value as written in the file.
    pub(super) fn value_text(&self, value: TxnValue) -> String {
        self.history.value_text(value)
    }

    pub(super) fn n_ops(&self) -> usize {
        self.history.micro_ops.len()
    }

    /// Stores the full transactions, for a history with operations other than reads, writes and
    /// appends, such as increments.
    pub(super) fn set_complete_micro_ops(&mut self, ops: MicroOpTable) {
        self.history.extended_ops = Some(Arc::new(ops));
    }

    /// Sets the initial value of registers, as written in the file.
    pub(super) fn set_initial_value(&mut self, initial: &str) {
        self.history.initial = Some(initial.into());
    }

    pub(super) fn set_twin_order(&mut self, order: Option<Arc<TwinOrder>>) {
        self.history.twin_order = order;
    }

    /// Records that `process` and `canonical_process` are process numbers of the same client.
    pub(super) fn link_process_to_client(&mut self, process: u64, canonical_process: u64) {
        self.clients.insert(process, canonical_process);
    }

    /// Declares that all registers and lists start empty. Otherwise, a value that no transaction
    /// wrote may be an initial value.
    pub fn assume_empty_start(&mut self) {
        self.history.starts_empty = true;
    }

    /// Returns whether any of `keys` is written as a register.
    pub(super) fn overwrites_any_of(&self, keys: &FxHashSet<TxnKey>) -> bool {
        let is_match = |packed: &PackedMicroOp| {
            matches!(packed.op(), MicroOp::Write(_)) && keys.contains(&packed.key())
        };
        !keys.is_empty() && self.history.micro_ops.iter().any(is_match)
    }

    /// Returns the number of transactions added so far.
    pub(super) fn len(&self) -> usize {
        self.history.transactions.len()
    }

    /// Interns a key name.
    pub fn key(&mut self, name: &str) -> TxnKey {
        let number = self.history.keys.intern(name);
        if number as usize == self.history.longest_lists.len() {
            self.history.longest_lists.push(Vec::new());
        }
        TxnKey(number)
    }

    /// Interns a value. Text that is a small decimal integer becomes that integer.
    pub fn value(&mut self, text: &str) -> TxnValue {
        let is_plain = text.len() < 11
            && text.bytes().all(|byte| byte.is_ascii_digit())
            && (text.len() == 1 || !text.starts_with('0'));
        let small =
            is_plain.then(|| text.parse().ok().and_then(TxnValue::from_small_integer)).flatten();
        let value = small.unwrap_or_else(|| {
            TxnValue(TxnValue::FIRST_STRING_ID | self.history.string_values.intern(text))
        });
        if text == "null" {
            self.history.null = Some(value);
        }
        value
    }

    /// Adds a value under a new id. Unlike interning, this never reuses the id of an existing value
    /// with the same text.
    pub(super) fn add_distinct_value(&mut self, text: &str) -> TxnValue {
        TxnValue(
            TxnValue::FIRST_STRING_ID | self.history.string_values.push_without_deduplication(text),
        )
    }

    /// Copies `value` from `history` into this builder and returns its id here. Copy each value
    /// only once: values with the same text are kept distinct, so a second copy may get a different
    /// id.
    pub(super) fn copy_value_from(&mut self, history: &TxnHistory, value: TxnValue) -> TxnValue {
        if value.0 < TxnValue::FIRST_STRING_ID {
            value
        } else {
            self.add_distinct_value(&history.value_text(value))
        }
    }

    /// Adds a list append to the current transaction.
    pub fn append(&mut self, key: TxnKey, value: TxnValue) {
        self.history.micro_ops.push(PackedMicroOp::new(key, MicroOp::Append(value)));
    }

    /// Adds a register write to the current transaction.
    pub fn write(&mut self, key: TxnKey, value: TxnValue) {
        self.history.micro_ops.push(PackedMicroOp::new(key, MicroOp::Write(value)));
    }

    /// Adds a read and its result to the current transaction.
    pub fn read(&mut self, key: TxnKey, result: TxnReadResult<'_>) {
        let op = match result {
            TxnReadResult::Nothing => MicroOp::ReadNull,
            TxnReadResult::Value(value) => MicroOp::ReadValue(value),
            TxnReadResult::List(list) => self.encode_list_read(key, list),
        };
        self.history.micro_ops.push(PackedMicroOp::new(key, op));
    }

    fn encode_list_read(&mut self, key: TxnKey, list: &[TxnValue]) -> MicroOp {
        let longest = &mut self.history.longest_lists[key.0 as usize];
        let common = longest.len().min(list.len());
        if longest[..common] != list[..common] {
            self.history.divergent_lists.push(list.into());
            return MicroOp::ReadDivergent((self.history.divergent_lists.len() - 1) as u32);
        }
        longest.extend_from_slice(&list[common..]);
        MicroOp::ReadPrefix(list.len() as u32)
    }

    /// Completes the current transaction, which consists of the micro-operations added since the
    /// last call. For a transaction that is not known to have committed, add only writes and
    /// appends.
    pub fn end(&mut self, completion: TxnCompletion) {
        let op_range = [self.first_op, self.history.micro_ops.len()].map(|index| index as u32);
        self.first_op = self.history.micro_ops.len();
        let TxnCompletion { process, invoked_ns, returned_ns, lines, outcome } = completion;
        let returned_ns = if outcome == Outcome::Unknown { u64::MAX } else { returned_ns };
        self.history.transactions.push(Transaction {
            process,
            invoked_ns,
            returned_ns,
            lines,
            outcome,
            op_range,
        });
    }

    /// Returns the finished history.
    ///
    /// # Errors
    /// Fails if a key is used as both a register and a list, or if the history is too large.
    pub fn finish(mut self) -> Result<TxnHistory, TxnHistoryError> {
        let history = &mut self.history;
        let numbered = u32::MAX as usize / 4;
        if history.n_keys() >= 1 << KEY_BITS
            || history.micro_ops.len() > numbered
            || history.transactions.len() > numbered
        {
            return Err(TxnHistoryError::TooMany);
        }
        // Transactions may be added in completion order. Line numbers break ties in time.
        match history.twin_order.as_deref() {
            None => history.transactions.sort_by_key(|one| (one.invoked_ns, one.lines[0])),
            Some(twins) => history.transactions.sort_by_key(|one| ClientPosition {
                line: one.lines[0],
                ..one.client_position(twins)
            }),
        }
        history.sessions = assign_sessions(&history.transactions, &self.clients);
        history.check_key_types()?;
        history.recompute_lists_without_aborted_appends();
        Ok(self.history)
    }
}

/// The process, times and outcome of a transaction, for [`TxnHistoryBuilder::end`].
#[derive(Debug, Clone, Copy)]
pub struct TxnCompletion {
    /// The process that invoked the transaction.
    pub process: u64,
    /// Invocation time.
    pub invoked_ns: u64,
    /// Completion time; ignored if the outcome is unknown.
    pub returned_ns: u64,
    /// The 1-based line numbers of the invocation and the completion; 0 for a missing line.
    pub lines: [u32; 2],
    /// Whether the transaction committed, aborted or is indeterminate.
    pub outcome: Outcome,
}

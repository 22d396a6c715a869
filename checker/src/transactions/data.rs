//! The compact in-memory form of a transaction history, with interned keys and values.
//!
//! Lists only grow, so almost every read of a key observes a prefix of the longest list read from
//! it. That list is stored once, and a read stores only its length. This saves a few hundred
//! megabytes per million transactions.

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::interned::Texts;
use super::open::script::Script;
use super::times::sessions;
pub use crate::history::operation::Outcome;
use crate::history::value_text::REAL_NULL;

/// An interned key of a transaction history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub(super) u32);

/// An interned value. A small integer is stored as itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(pub(super) u32);

impl Value {
    /// Ids from this one up refer to interned strings.
    const TEXTS: u32 = 1 << 31;

    /// Placeholder for a list element that no read observed.
    pub(super) const UNSEEN: Value = Value(u32::MAX);

    /// Returns the value for an integer below 2³¹, or `None` for a larger one, which must be
    /// interned.
    pub fn small(number: u64) -> Option<Value> {
        u32::try_from(number).ok().filter(|number| *number < Value::TEXTS).map(Value)
    }
}

/// One read, write or append within a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Append(Value),
    Write(Value),
    /// A read that observed a prefix of this length of the key's longest list.
    ReadFirst(u32),
    /// A read that observed a list that is not such a prefix, as an index into `divergent_lists`.
    ReadOther(u32),
    ReadValue(Value),
    /// A read of null, which also represents the empty list.
    ReadNothing,
}

/// A [`MicroOp`] and its key, packed into eight bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Packed {
    kind_and_key: u32,
    value: u32,
}

/// Number of low bits of [`PackedMicroOp::kind_and_key`] that hold the key.
const KEY_BITS: u32 = 29;

impl Packed {
    pub(super) fn new(key: Key, step: Step) -> Packed {
        let (kind, value) = match step {
            Step::Append(value) => (0, value.0),
            Step::Write(value) => (1, value.0),
            Step::ReadFirst(length) => (2, length),
            Step::ReadOther(place) => (3, place),
            Step::ReadValue(value) => (4, value.0),
            Step::ReadNothing => (5, 0),
        };
        Packed { kind_and_key: kind << KEY_BITS | key.0, value }
    }

    pub(super) fn key(self) -> Key {
        Key(self.kind_and_key & ((1 << KEY_BITS) - 1))
    }

    pub(super) fn step(self) -> Step {
        match self.kind_and_key >> KEY_BITS {
            0 => Step::Append(Value(self.value)),
            1 => Step::Write(Value(self.value)),
            2 => Step::ReadFirst(self.value),
            3 => Step::ReadOther(self.value),
            4 => Step::ReadValue(Value(self.value)),
            _ => Step::ReadNothing,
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
    pub(super) steps: [u32; 2],
}

/// The result of a read within a transaction.
#[derive(Debug, Clone, Copy)]
pub enum Seen<'a> {
    /// Null: an unwritten register, or an empty list.
    Nothing,
    /// The value of a register.
    Value(Value),
    /// The elements of a list, oldest first.
    List(&'a [Value]),
}

/// All transactions of a history, in invocation order.
#[derive(Debug, Clone, Default)]
pub struct Transactions {
    pub(super) transactions: Vec<Transaction>,
    pub(super) steps: Vec<Packed>,
    /// For each key, the longest list that a read observed; empty for registers.
    pub(super) lists: Vec<Vec<Value>>,
    /// Observed lists that are not a prefix of their key's longest list.
    pub(super) others: Vec<Box<[Value]>>,
    /// For each divergent list that is a prefix apart from aborted elements, the first such
    /// element.
    pub(super) undone: FxHashMap<u32, Value>,
    keys: Texts,
    texts: Texts,
    /// The maximum difference between two clock readings taken at the same instant.
    pub(super) clock_error_ns: u64,
    /// Whether all registers and lists are known to start empty.
    pub(super) begins_empty: bool,
    /// The [session](super::times::assign_sessions) of each transaction.
    pub(super) sessions: Vec<u32>,
    /// The initial value of registers as written in the file, unless it is null.
    initial: Option<Box<str>>,
    /// The id that represents null, if null occurs as a value.
    null: Option<Value>,
    /// The complete operations, if the history has more than reads, writes and appends. The fields
    /// above omit those other operations.
    pub(super) script: Option<Arc<Script>>,
}

/// Why a history cannot be checked as transactions. Messages are lower case, without a full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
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

impl Transactions {
    /// Returns the number of transactions.
    pub fn len(&self) -> usize {
        self.transactions.len()
    }

    /// Returns whether the history has no transactions.
    pub fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// Returns the transaction at `index` in invocation order.
    pub fn get(&self, place: usize) -> Option<&Transaction> {
        self.transactions.get(place)
    }

    /// Returns whether any transaction contains an increment.
    pub(crate) fn has_additions(&self) -> bool {
        self.script.as_ref().is_some_and(|script| script.has_additions())
    }

    /// Resolves increments whose response could be either the delta or the counter's value. If
    /// `results` is true, such responses are counter values; otherwise all increment responses are
    /// ignored.
    pub fn with_additions_as(mut self, results: bool) -> Transactions {
        let Some(script) = &self.script else { return self };
        let script = if results { script.read_as(true) } else { Some(script.without_results()) };
        self.script = script.map(Arc::new).or(self.script);
        self
    }

    /// Returns a copy in which increments are taken to return the old value, like fetch-and-add.
    /// Returns `None` if no increment returned a value.
    pub(super) fn with_found_numbers(&self) -> Option<Transactions> {
        let script = self.script.as_ref()?.with_found_numbers()?;
        Some(Transactions { script: Some(script.into()), ..self.clone() })
    }

    /// Returns whether the transaction at `index` contains a read.
    pub(crate) fn has_read(&self, place: usize) -> bool {
        let changes = |packed: &Packed| matches!(packed.step(), Step::Append(_) | Step::Write(_));
        !self.steps(place as u32).iter().all(changes)
    }

    pub(super) fn steps(&self, place: u32) -> &[Packed] {
        let [begin, end] = self.transactions[place as usize].steps;
        &self.steps[begin as usize..end as usize]
    }

    pub(super) fn n_keys(&self) -> usize {
        self.lists.len()
    }

    /// Returns the name under which `key` was interned.
    pub fn key_name(&self, key: Key) -> &str {
        self.keys.text(key.0)
    }

    /// Returns the text of a value as written in the file.
    pub fn value_text(&self, value: Value) -> String {
        match value.0.checked_sub(Value::TEXTS) {
            // An explicit null, in a history whose registers have a non-null initial value.
            Some(place) if self.texts.text(place) == REAL_NULL => "null".to_owned(),
            Some(place) => self.texts.text(place).to_owned(),
            None => value.0.to_string(),
        }
    }

    /// Returns all interned values with their text.
    pub(super) fn text_values(&self) -> impl Iterator<Item = (Value, &str)> {
        (0..self.texts.len()).map(|place| (Value(Value::TEXTS | place), self.texts.text(place)))
    }

    /// Returns the id of the integer `number`, if the history may contain it.
    pub(super) fn find_value(&self, number: &str) -> Option<Value> {
        let small = number.parse().ok().and_then(Value::small);
        small.or_else(|| self.texts.find(number).map(|place| Value(Value::TEXTS | place)))
    }

    /// Returns whether `value` is null, the default initial value of a register.
    pub(super) fn is_null(&self, value: Value) -> bool {
        self.null == Some(value)
    }

    /// Returns whether any transaction writes null to a register.
    pub(super) fn writes_null(&self) -> bool {
        let is_it =
            |packed: &Packed| matches!(packed.step(), Step::Write(value) if self.is_null(value));
        self.null.is_some() && self.steps.iter().any(is_it)
    }

    /// Returns the initial value of registers as text for messages.
    pub(super) fn nothing_text(&self) -> &str {
        self.initial.as_deref().unwrap_or("nothing")
    }

    /// Returns the list that `op` observed, or `None` if `op` is not a list read.
    pub(super) fn list(&self, key: Key, step: Step) -> Option<&[Value]> {
        match step {
            Step::ReadFirst(length) => Some(&self.lists[key.0 as usize][..length as usize]),
            Step::ReadOther(place) => Some(&self.others[place as usize]),
            Step::ReadNothing => Some(&[]),
            _ => None,
        }
    }
}

/// Builds a transaction history, one transaction at a time.
#[derive(Debug, Clone, Default)]
pub struct Builder {
    made: Transactions,
    /// Index of the first micro-operation of the transaction being built.
    begun: usize,
    /// Maps a process to its client, where several processes share one client.
    clients: FxHashMap<u64, u64>,
}

impl Builder {
    /// Creates an empty builder. `clock_error_ns` is the maximum difference between two clock
    /// readings taken at the same instant.
    pub fn new(clock_error_ns: u64) -> Builder {
        let made = Transactions { clock_error_ns, ..Transactions::default() };
        Builder { made, ..Builder::default() }
    }

    /// Creates an empty builder with the clock error and initial state of `history`.
    pub(super) fn like(all: &Transactions) -> Builder {
        let (begins_empty, initial) = (all.begins_empty, all.initial.clone());
        let made = Transactions { begins_empty, initial, ..Transactions::default() };
        Builder {
            made: Transactions { clock_error_ns: all.clock_error_ns, ..made },
            ..Builder::default()
        }
    }

    /// Creates an empty builder with the settings and the key and value ids of `history`.
    pub(super) fn with_names_of(all: &Transactions) -> Builder {
        let mut builder = Builder::like(all);
        let (keys, texts) = (all.keys.clone(), all.texts.clone());
        builder.made = Transactions { keys, texts, ..builder.made };
        builder.made.lists = vec![Vec::new(); all.n_keys()];
        builder
    }

    pub(super) fn n_keys(&self) -> usize {
        self.made.n_keys()
    }

    /// Returns the text of a value as written in the file.
    pub(super) fn value_text(&self, value: Value) -> String {
        self.made.value_text(value)
    }

    pub(super) fn n_steps(&self) -> usize {
        self.made.steps.len()
    }

    /// Attaches the complete operations of a history that has more than reads, writes and appends.
    pub(super) fn script(&mut self, script: Script) {
        self.made.script = Some(Arc::new(script));
    }

    /// Sets the initial value of registers, as written in the file.
    pub(super) fn begins_with(&mut self, initial: &str) {
        self.made.initial = Some(initial.into());
    }

    /// Records that `process` belongs to the same client as process `first`.
    pub(super) fn same_client(&mut self, process: u64, first: u64) {
        self.clients.insert(process, first);
    }

    /// Declares that all registers and lists start empty. Otherwise, a value that no transaction
    /// wrote may be an initial value.
    pub fn begins_empty(&mut self) {
        self.made.begins_empty = true;
    }

    /// Returns whether any of `keys` is written as a register.
    pub(super) fn writes_any_of(&self, keys: &FxHashSet<Key>) -> bool {
        let is_it = |packed: &Packed| {
            matches!(packed.step(), Step::Write(_)) && keys.contains(&packed.key())
        };
        !keys.is_empty() && self.made.steps.iter().any(is_it)
    }

    /// Returns the number of transactions added so far.
    pub(super) fn len(&self) -> usize {
        self.made.transactions.len()
    }

    /// Interns a key name.
    pub fn key(&mut self, name: &str) -> Key {
        let number = self.made.keys.number(name);
        if number as usize == self.made.lists.len() {
            self.made.lists.push(Vec::new());
        }
        Key(number)
    }

    /// Interns a value. Text that is a small decimal integer becomes that integer.
    pub fn value(&mut self, text: &str) -> Value {
        let is_plain = text.len() < 11
            && text.bytes().all(|byte| byte.is_ascii_digit())
            && (text.len() == 1 || !text.starts_with('0'));
        let small = is_plain.then(|| text.parse().ok().and_then(Value::small)).flatten();
        let value = small.unwrap_or_else(|| Value(Value::TEXTS | self.made.texts.number(text)));
        if text == "null" {
            self.made.null = Some(value);
        }
        value
    }

    /// Returns a new value with this text that is distinct from all others, even those of equal
    /// text.
    pub(super) fn another_value(&mut self, text: &str) -> Value {
        Value(Value::TEXTS | self.made.texts.another(text))
    }

    /// Copies a value from another history. Call this once per value: each call may return a new
    /// id, since distinct values can have the same text.
    pub(super) fn value_of(&mut self, all: &Transactions, value: Value) -> Value {
        if value.0 < Value::TEXTS { value } else { self.another_value(&all.value_text(value)) }
    }

    /// Adds a list append to the current transaction.
    pub fn append(&mut self, key: Key, value: Value) {
        self.made.steps.push(Packed::new(key, Step::Append(value)));
    }

    /// Adds a register write to the current transaction.
    pub fn write(&mut self, key: Key, value: Value) {
        self.made.steps.push(Packed::new(key, Step::Write(value)));
    }

    /// Adds a read and its result to the current transaction.
    pub fn read(&mut self, key: Key, seen: Seen<'_>) {
        let step = match seen {
            Seen::Nothing => Step::ReadNothing,
            Seen::Value(value) => Step::ReadValue(value),
            Seen::List(list) => self.read_list(key, list),
        };
        self.made.steps.push(Packed::new(key, step));
    }

    fn read_list(&mut self, key: Key, list: &[Value]) -> Step {
        let longest = &mut self.made.lists[key.0 as usize];
        let common = longest.len().min(list.len());
        if longest[..common] != list[..common] {
            self.made.others.push(list.into());
            return Step::ReadOther((self.made.others.len() - 1) as u32);
        }
        longest.extend_from_slice(&list[common..]);
        Step::ReadFirst(list.len() as u32)
    }

    /// Completes the current transaction, which consists of the micro-operations added since the
    /// last call. For a transaction that is not known to have committed, add only writes and
    /// appends.
    pub fn end(&mut self, transaction: Ended) {
        let steps = [self.begun, self.made.steps.len()].map(|place| place as u32);
        self.begun = self.made.steps.len();
        let Ended { process, invoked_ns, returned_ns, lines, outcome } = transaction;
        let returned_ns = if outcome == Outcome::Unknown { u64::MAX } else { returned_ns };
        self.made.transactions.push(Transaction {
            process,
            invoked_ns,
            returned_ns,
            lines,
            outcome,
            steps,
        });
    }

    /// Returns the finished history.
    ///
    /// # Errors
    /// Fails if a key is used as both a register and a list, or if the history is too large.
    pub fn finish(mut self) -> Result<Transactions, Refused> {
        let made = &mut self.made;
        let numbered = u32::MAX as usize / 4;
        if made.n_keys() >= 1 << KEY_BITS
            || made.steps.len() > numbered
            || made.transactions.len() > numbered
        {
            return Err(Refused::TooMany);
        }
        // Transactions may be added in completion order. Line numbers break ties in time.
        made.transactions.sort_by_key(|one| (one.invoked_ns, one.lines[0]));
        made.sessions = sessions(&made.transactions, &self.clients);
        made.check_kinds()?;
        made.leave_undone_out();
        Ok(self.made)
    }
}

/// The process, times and outcome of a transaction, for [`TxnHistoryBuilder::end`].
#[derive(Debug, Clone, Copy)]
pub struct Ended {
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

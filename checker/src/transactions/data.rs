//! Transactions as the judge takes them: every name a number, every list that a read saw a length.
//!
//! Lists only grow, so almost every read of a key saw the begin of the longest list that anybody
//! saw. That list is kept once, and a read keeps how much of it there was. A million transactions
//! take some hundred megabytes less than with their lists.

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::interned::Texts;
use super::open::script::Script;
use super::times::sessions;
pub use crate::history::operation::Outcome;
use crate::history::value_text::REAL_NULL;

/// The number of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub(super) u32);

/// The number of a value: itself if it is a small integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(pub(super) u32);

impl Value {
    /// From here on, numbers stand for texts.
    const TEXTS: u32 = 1 << 31;

    /// Stands for an element that nobody saw.
    pub(super) const UNSEEN: Value = Value(u32::MAX);

    /// A small integer; `None` for a larger one, which is a text.
    pub fn small(number: u64) -> Option<Value> {
        u32::try_from(number).ok().filter(|number| *number < Value::TEXTS).map(Value)
    }
}

/// One part of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Append(Value),
    Write(Value),
    /// A read that saw this many elements, from the begin of the key's list.
    ReadFirst(u32),
    /// A read that saw another list, which is kept whole.
    ReadOther(u32),
    ReadValue(Value),
    /// A read of null, which is also the empty list.
    ReadNothing,
}

/// A [`Step`] and its key in eight bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Packed {
    kind_and_key: u32,
    value: u32,
}

/// Bits of [`Packed::kind_and_key`] that the key takes.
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

/// One transaction, without its parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transaction {
    /// The client that asked for it.
    pub process: u64,
    /// When it began.
    pub invoked_ns: u64,
    /// When it ended; `u64::MAX` if nobody knows that it did.
    pub returned_ns: u64,
    /// The lines of its begin and of its end, counted from 1; 0 for a missing one.
    pub lines: [u32; 2],
    /// How it ended.
    pub outcome: Outcome,
    pub(super) steps: [u32; 2],
}

/// What was seen of a read.
#[derive(Debug, Clone, Copy)]
pub enum Seen<'a> {
    /// Null: an unwritten register, or an empty list.
    Nothing,
    /// The value of a register.
    Value(Value),
    /// A list.
    List(&'a [Value]),
}

/// All transactions of a history, in the order in which they began.
#[derive(Debug, Clone, Default)]
pub struct Transactions {
    pub(super) transactions: Vec<Transaction>,
    pub(super) steps: Vec<Packed>,
    /// For each key the longest list that a read saw; empty for registers.
    pub(super) lists: Vec<Vec<Value>>,
    /// Lists that are not the begin of their key's.
    pub(super) others: Vec<Box<[Value]>>,
    /// The first element that was undone, for each other list that is a begin without such ones.
    pub(super) undone: FxHashMap<u32, Value>,
    keys: Texts,
    texts: Texts,
    /// The largest difference between two readings of the clock at one instant.
    pub(super) clock_error_ns: u64,
    /// Whether registers and lists are known to be empty at first.
    pub(super) begins_empty: bool,
    /// The [session](super::times::sessions) of each transaction.
    pub(super) sessions: Vec<u32>,
    /// What registers hold before any write, as it stands in the file, if it is not null.
    initial: Option<Box<str>>,
    /// The value that stands for null where one is written.
    null: Option<Value>,
    /// All steps, where some are more than reads, writes and appends. The others are left out
    /// above.
    pub(super) script: Option<Arc<Script>>,
}

/// Why a history cannot be judged as transactions. Lower case, without a full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// A key is both a register and a list.
    #[error("key `{0}` is used both as a register (write) and as a list (append)")]
    MixedKey(String),
    /// A read saw something that its key cannot hold.
    #[error(
        "a read of `{0}` returned a list, but the key is a register: it is written, never \
         appended to"
    )]
    ListInRegister(String),
    /// A read saw something that its key cannot hold.
    #[error("a read of `{0}` did not return a list, although elements are appended to that key")]
    NoList(String),
    /// More keys, values or parts than can be numbered.
    #[error("the history has too many keys, values or transactions to check")]
    TooMany,
}

impl Transactions {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.transactions.len()
    }

    /// Whether it holds no transaction.
    pub fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// The transaction at this place.
    pub fn get(&self, place: usize) -> Option<&Transaction> {
        self.transactions.get(place)
    }

    /// Whether a transaction has an increment.
    pub(crate) fn has_additions(&self) -> bool {
        self.script.as_ref().is_some_and(|script| script.has_additions())
    }

    /// The same with the numbers that increments return as their results where they may also be
    /// their steps, or without any result.
    pub fn with_additions_as(mut self, results: bool) -> Transactions {
        let Some(script) = &self.script else { return self };
        let script = if results { script.read_as(true) } else { Some(script.without_results()) };
        self.script = script.map(Arc::new).or(self.script);
        self
    }

    /// The same where increments returned the numbers that they found; `None` if none returned one.
    pub(super) fn with_found_numbers(&self) -> Option<Transactions> {
        let script = self.script.as_ref()?.with_found_numbers()?;
        Some(Transactions { script: Some(script.into()), ..self.clone() })
    }

    /// Whether the transaction at this place has read something.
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

    /// The name of a key.
    pub fn key_name(&self, key: Key) -> &str {
        self.keys.text(key.0)
    }

    /// A value as it stands in the file.
    pub fn value_text(&self, value: Value) -> String {
        match value.0.checked_sub(Value::TEXTS) {
            // A null that is a value, where registers begin with another one.
            Some(place) if self.texts.text(place) == REAL_NULL => "null".to_owned(),
            Some(place) => self.texts.text(place).to_owned(),
            None => value.0.to_string(),
        }
    }

    /// The values that stand for texts, with those.
    pub(super) fn text_values(&self) -> impl Iterator<Item = (Value, &str)> {
        (0..self.texts.len()).map(|place| (Value(Value::TEXTS | place), self.texts.text(place)))
    }

    /// The value of a whole number, if somebody may have used it.
    pub(super) fn find_value(&self, number: &str) -> Option<Value> {
        let small = number.parse().ok().and_then(Value::small);
        small.or_else(|| self.texts.find(number).map(|place| Value(Value::TEXTS | place)))
    }

    /// Whether this value is null, which registers hold before any write.
    pub(super) fn is_null(&self, value: Value) -> bool {
        self.null == Some(value)
    }

    /// Whether null is written to a register.
    pub(super) fn writes_null(&self) -> bool {
        let is_it =
            |packed: &Packed| matches!(packed.step(), Step::Write(value) if self.is_null(value));
        self.null.is_some() && self.steps.iter().any(is_it)
    }

    /// What a register holds before any write, in words.
    pub(super) fn nothing_text(&self) -> &str {
        self.initial.as_deref().unwrap_or("nothing")
    }

    /// The list that a read saw; `None` if it saw something else.
    pub(super) fn list(&self, key: Key, step: Step) -> Option<&[Value]> {
        match step {
            Step::ReadFirst(length) => Some(&self.lists[key.0 as usize][..length as usize]),
            Step::ReadOther(place) => Some(&self.others[place as usize]),
            Step::ReadNothing => Some(&[]),
            _ => None,
        }
    }
}

/// Takes transactions one by one.
#[derive(Debug, Clone, Default)]
pub struct Builder {
    made: Transactions,
    /// Where the parts of the next transaction begin.
    begun: usize,
    /// The client of each process that is not one of its own.
    clients: FxHashMap<u64, u64>,
}

impl Builder {
    /// Nothing yet. The largest difference between two readings of the clock at one instant is
    /// given.
    pub fn new(clock_error_ns: u64) -> Builder {
        let made = Transactions { clock_error_ns, ..Transactions::default() };
        Builder { made, ..Builder::default() }
    }

    /// Nothing yet, of the same store: its clock, and what it held before.
    pub(super) fn like(all: &Transactions) -> Builder {
        let (begins_empty, initial) = (all.begins_empty, all.initial.clone());
        let made = Transactions { begins_empty, initial, ..Transactions::default() };
        Builder {
            made: Transactions { clock_error_ns: all.clock_error_ns, ..made },
            ..Builder::default()
        }
    }

    /// The same, with the same numbers for keys and values.
    pub(super) fn with_names_of(all: &Transactions) -> Builder {
        let mut builder = Builder::like(all);
        let (keys, texts) = (all.keys.clone(), all.texts.clone());
        builder.made = Transactions { keys, texts, ..builder.made };
        builder.made.lists = vec![Vec::new(); all.n_keys()];
        builder
    }

    /// How many keys there are so far.
    pub(super) fn n_keys(&self) -> usize {
        self.made.n_keys()
    }

    /// A value as it stands in the file.
    pub(super) fn value_text(&self, value: Value) -> String {
        self.made.value_text(value)
    }

    /// How many steps there are so far.
    pub(super) fn n_steps(&self) -> usize {
        self.made.steps.len()
    }

    /// All steps, where some are more than those that this builder takes.
    pub(super) fn script(&mut self, script: Script) {
        self.made.script = Some(Arc::new(script));
    }

    /// Says what registers hold before any write, as it stands in the file.
    pub(super) fn begins_with(&mut self, initial: &str) {
        self.made.initial = Some(initial.into());
    }

    /// Says that one client is behind these two processes.
    pub(super) fn same_client(&mut self, process: u64, first: u64) {
        self.clients.insert(process, first);
    }

    /// Says that registers and lists were empty before the first transaction. Otherwise a value
    /// that nobody wrote may have been there before.
    pub fn begins_empty(&mut self) {
        self.made.begins_empty = true;
    }

    /// Whether one of these keys is a register that is written.
    pub(super) fn writes_any_of(&self, keys: &FxHashSet<Key>) -> bool {
        let is_it = |packed: &Packed| {
            matches!(packed.step(), Step::Write(_)) && keys.contains(&packed.key())
        };
        !keys.is_empty() && self.made.steps.iter().any(is_it)
    }

    /// How many transactions were taken.
    pub(super) fn len(&self) -> usize {
        self.made.transactions.len()
    }

    /// The key with this name.
    pub fn key(&mut self, name: &str) -> Key {
        let number = self.made.keys.number(name);
        if number as usize == self.made.lists.len() {
            self.made.lists.push(Vec::new());
        }
        Key(number)
    }

    /// The value with this text, which stands for a number if it is one.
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

    /// A value with this text that differs from all others, even from those with the same text.
    pub(super) fn another_value(&mut self, text: &str) -> Value {
        Value(Value::TEXTS | self.made.texts.another(text))
    }

    /// The value that stands for one of other transactions. It is to be asked for once: two values
    /// may have one text.
    pub(super) fn value_of(&mut self, all: &Transactions, value: Value) -> Value {
        if value.0 < Value::TEXTS { value } else { self.another_value(&all.value_text(value)) }
    }

    /// An element is put at the end of a list.
    pub fn append(&mut self, key: Key, value: Value) {
        self.made.steps.push(Packed::new(key, Step::Append(value)));
    }

    /// A register is written.
    pub fn write(&mut self, key: Key, value: Value) {
        self.made.steps.push(Packed::new(key, Step::Write(value)));
    }

    /// A key is read.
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

    /// Ends a transaction, which did what was said since the last one ended. Of one that is not
    /// known to have happened only its writes and appends are asked for.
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

    /// All of them.
    ///
    /// # Errors
    /// If a key is not one kind of object, or there are too many of something.
    pub fn finish(mut self) -> Result<Transactions, Refused> {
        let made = &mut self.made;
        let numbered = u32::MAX as usize / 4;
        if made.n_keys() >= 1 << KEY_BITS
            || made.steps.len() > numbered
            || made.transactions.len() > numbered
        {
            return Err(Refused::TooMany);
        }
        // They may come in the order of their ends. At equal times the first line is first.
        made.transactions.sort_by_key(|one| (one.invoked_ns, one.lines[0]));
        made.sessions = sessions(&made.transactions, &self.clients);
        made.check_kinds()?;
        made.leave_undone_out();
        Ok(self.made)
    }
}

/// How a transaction ended, for [`Builder::end`].
#[derive(Debug, Clone, Copy)]
pub struct Ended {
    /// The client that asked for it.
    pub process: u64,
    /// When it began.
    pub invoked_ns: u64,
    /// When it ended; it does not matter for one of unknown outcome.
    pub returned_ns: u64,
    /// The lines of its begin and of its end, counted from 1; 0 for a missing one.
    pub lines: [u32; 2],
    /// How it ended.
    pub outcome: Outcome,
}

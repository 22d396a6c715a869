//! Defines a client operation and its three outcomes.

use std::borrow::Cow;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

/// Length limit for the kind and the message of an [`OperationError`]. A node may send a megabyte
/// with every error, but a reader needs only a line.
const ERROR_BYTES_MAX: usize = 256;

/// Maximum number of bytes kept of an unexpected value that a read returned
/// ([`ObservedValue::Foreign`]).
const FOREIGN_VALUE_BYTES_MAX: usize = 1024;

/// Writes to a key whose name contains this get padded values, which make a store's log large.
pub const PADDED_KEY: &str = "squall-pad";

/// The length of a padded value. Its leading zeros leave it a number for a store that parses values,
/// and Python parses at most 4,300 digits.
pub const PADDED_BYTES: usize = 4_000;

/// The type of an operation (Jepsen's `:f`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ClientFunction {
    /// Reads a register.
    Read,
    /// Sets the value of a register.
    Write,
    /// Sets a register if it holds the expected value (compare-and-set).
    Cas,
    /// Increments a counter by 1.
    Increment,
    /// Reads a counter.
    ReadCounter,
    /// Adds an element to a set.
    AddElement,
    /// Reads all elements of a set.
    ReadSet,
}

impl ClientFunction {
    /// All functions, in declaration order.
    pub const ALL: [ClientFunction; 7] = [
        ClientFunction::Read,
        ClientFunction::Write,
        ClientFunction::Cas,
        ClientFunction::Increment,
        ClientFunction::ReadCounter,
        ClientFunction::AddElement,
        ClientFunction::ReadSet,
    ];

    /// Returns the name used in the history, which the model interprets.
    pub fn name(self) -> &'static str {
        match self {
            ClientFunction::Read | ClientFunction::ReadCounter | ClientFunction::ReadSet => "read",
            ClientFunction::Write => "write",
            ClientFunction::Cas => "cas",
            ClientFunction::Increment | ClientFunction::AddElement => "add",
        }
    }

    /// Returns whether the function leaves the store unchanged, whatever its outcome.
    pub fn is_read_only(self) -> bool {
        match self {
            ClientFunction::Read | ClientFunction::ReadCounter | ClientFunction::ReadSet => true,
            ClientFunction::Write
            | ClientFunction::Cas
            | ClientFunction::Increment
            | ClientFunction::AddElement => false,
        }
    }
}

/// The argument of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationArgument {
    /// No argument. Reads have none, and a write with none deletes the key.
    None,
    /// The value to write, or the amount or element to add.
    Value(i64),
    /// The expected value (`None` if never written) and the new value of a compare-and-set.
    Pair(Option<i64>, i64),
}

/// One operation on one key. Cloning is cheap, because the key is shared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientOperation {
    /// The type of the operation.
    pub f: ClientFunction,
    /// The key of the register, counter or set.
    pub key: Arc<str>,
    /// The operation's input value, if any.
    pub argument: OperationArgument,
}

impl ClientOperation {
    /// Creates a read of the register `key`.
    pub fn read(key: impl Into<Arc<str>>) -> ClientOperation {
        ClientOperation::new(ClientFunction::Read, key, OperationArgument::None)
    }

    /// Creates a write of `value` to the register `key`.
    pub fn write(key: impl Into<Arc<str>>, value: i64) -> ClientOperation {
        ClientOperation::new(ClientFunction::Write, key, OperationArgument::Value(value))
    }

    /// Creates an operation without checking that `argument` suits `f`.
    pub fn new(
        f: ClientFunction,
        key: impl Into<Arc<str>>,
        argument: OperationArgument,
    ) -> ClientOperation {
        ClientOperation { f, key: key.into(), argument }
    }

    /// Returns whether this is a write whose value is to have [`PADDED_BYTES`].
    pub fn is_padded(&self) -> bool {
        self.f == ClientFunction::Write && self.key.contains(PADDED_KEY)
    }

    /// Returns the text in which this operation stores `value`.
    pub fn value_text(&self, value: i64) -> String {
        if self.is_padded() { format!("{value:0PADDED_BYTES$}") } else { value.to_string() }
    }
}

impl fmt::Display for ClientOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.f.name(), self.key)?;
        match self.argument {
            OperationArgument::None => Ok(()),
            OperationArgument::Value(value) => write!(f, " {value}"),
            OperationArgument::Pair(Some(expected), new) => write!(f, " {expected} {new}"),
            OperationArgument::Pair(None, new) => write!(f, " nothing {new}"),
        }
    }
}

/// The outcome of an operation: Jepsen's `:ok`, `:fail` or `:info`. All three are normal results,
/// not errors of the harness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientOutcome {
    /// The operation took effect.
    Ok(ObservedValue),
    /// The operation did not take effect and never will.
    Failed(OperationError),
    /// The operation may have taken effect, or may do so later.
    Unknown(OperationError),
}

/// The value that an operation observed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObservedValue {
    /// No value: the result of a write, or of a read of an empty key.
    Nothing,
    /// An integer, read from a register or a counter.
    Number(i64),
    /// The elements of a set, in the order that the store returned them.
    List(Vec<i64>),
    /// A value that no client could have written, such as corrupted data. The history records it as
    /// the read's result rather than as an error, so that the checker reports a violation.
    Foreign(String),
}

impl ObservedValue {
    /// Parses a value that a store keeps as decimal text. `None` means that the key is empty.
    pub fn from_text(text: Option<&str>) -> ObservedValue {
        let Some(text) = text else { return ObservedValue::Nothing };
        match text.parse::<i64>() {
            // `+7` and `007` parse, but no client writes them.
            Ok(number) if number.to_string() == text => ObservedValue::Number(number),
            Ok(number) if text.len() == PADDED_BYTES && text.starts_with('0') => {
                ObservedValue::Number(number)
            }
            _ => ObservedValue::foreign(text),
        }
    }

    /// Creates an [`ObservedValue::Foreign`] for data that no client could have written. Keeps at
    /// most 1024 bytes of `text`.
    pub fn foreign(text: &str) -> ObservedValue {
        ObservedValue::Foreign(truncate_utf8(text, FOREIGN_VALUE_BYTES_MAX).to_owned())
    }
}

/// The reason why an operation did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationError {
    /// A short category for statistics, such as `timeout`, `no-quorum` or `unreachable`.
    pub kind: Cow<'static, str>,
    /// A human-readable description. Untrusted, because it may come from a node.
    pub message: String,
    /// The value that a failed compare-and-set observed. The checker treats it as a read.
    pub seen: Option<ObservedValue>,
    /// The contacted node's hint at the current leader. Untrusted.
    pub leader: Option<String>,
    /// Set if the client failed, rather than the store.
    pub client_problem: Option<ClientProblem>,
}

/// A way in which a client can fail by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientProblem {
    /// Its process ended.
    Ended,
    /// It had no process, so the operation was not sent.
    NoProcess,
    /// Its new process was too slow, possibly because of machine load.
    SlowStart,
    /// Its process did not respond by the operation's deadline.
    NoResponse,
}

/// The error kind of a compare-and-set that found another value. The checker matches on this name.
pub const MISMATCH: &str = "mismatch";

impl OperationError {
    /// Creates an error, truncating `kind` and `message` to 256 bytes each.
    pub fn new(kind: impl Into<Cow<'static, str>>, message: impl Into<String>) -> OperationError {
        let mut kind = kind.into();
        if kind.len() > ERROR_BYTES_MAX {
            kind = Cow::Owned(truncate_utf8(&kind, ERROR_BYTES_MAX).to_owned());
        }
        let mut message = message.into();
        message.truncate(truncate_utf8(&message, ERROR_BYTES_MAX).len());
        OperationError { kind, message, seen: None, leader: None, client_problem: None }
    }

    /// Creates the error of a compare-and-set that found the value `observed`.
    pub fn cas_mismatch(observed: ObservedValue) -> OperationError {
        OperationError { seen: Some(observed), ..OperationError::new(MISMATCH, "") }
    }
}

impl fmt::Display for OperationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind, self.message)
    }
}

/// Returns the longest prefix of at most `bytes_max` bytes that ends at a character boundary.
fn truncate_utf8(text: &str, bytes_max: usize) -> &str {
    let mut end = bytes_max.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// An idempotency key. A client's requests with the same key are the same operation, which a store
/// with sessions executes once (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section
/// 6.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdempotencyKey(
    /// The client's sequence number for the operation, starting at 1. No other operation of that
    /// client has the same number.
    pub u64,
);

/// A boxed future, so that clients can be trait objects.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[cfg(test)]
mod tests {
    use super::{ClientOperation, ObservedValue, OperationError, PADDED_KEY};

    #[test]
    fn a_padded_value_is_read_back_only_if_it_is_whole() {
        assert_eq!(ClientOperation::write("k", 17).value_text(17), "17");
        let text = ClientOperation::write(PADDED_KEY, 17).value_text(17);
        assert_eq!(ObservedValue::from_text(Some(&text)), ObservedValue::Number(17));
        assert!(matches!(ObservedValue::from_text(Some(&text[1..])), ObservedValue::Foreign(_)));
    }

    #[test]
    fn only_canonical_decimal_text_parses_as_a_number() {
        assert_eq!(ObservedValue::from_text(None), ObservedValue::Nothing);
        assert_eq!(ObservedValue::from_text(Some("17")), ObservedValue::Number(17));
        assert_eq!(ObservedValue::from_text(Some("-3")), ObservedValue::Number(-3));
        for foreign in ["", "+17", "017", "17 ", "1e3", "9223372036854775808", "\u{1b}[31m17"] {
            assert_eq!(
                ObservedValue::from_text(Some(foreign)),
                ObservedValue::Foreign(foreign.to_owned())
            );
        }
    }

    #[test]
    fn truncates_text_from_nodes_at_character_boundaries() {
        let error = OperationError::new("k".repeat(1000), "é".repeat(1000));
        assert_eq!((error.kind.len(), error.message.len()), (256, 256));
        let odd = OperationError::new("kind", format!("x{}", "é".repeat(1000)));
        assert_eq!(odd.message.len(), 255);
        assert!(
            matches!(ObservedValue::from_text(Some(&"z".repeat(1 << 20))), ObservedValue::Foreign(kept) if kept.len() == 1024)
        );
    }
}

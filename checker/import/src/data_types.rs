//! Splits a history whose keys hold different data types, such as registers beside counters.

use std::collections::BTreeSet;

use squall_history::History;
use squall_history::operation::{Operation, Outcome};
use squall_history::values::ValueId;

use super::normalize::functions::retain_operations;

/// What an operation shows about its key. A later variant is stronger evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StoredDataType {
    Unknown,
    Register,
    /// A set or a counter.
    AddedTo,
    Set,
    Counter,
    Queue,
    Lock,
    Ids,
}

/// What the operations on one key show.
#[derive(Clone, Copy)]
struct KeyUse {
    data_type: StoredDataType,
    read_list: bool,
    read_number: bool,
    read_zero: bool,
}

fn slot(operation: &Operation) -> usize {
    operation.key.map_or(0, |key| key.index() + 1)
}

/// Returns a history for each data type, or `None` if one model may fit all keys.
pub fn split_by_data_type(history: &History) -> Option<Vec<History>> {
    if history.keys.len() < 2 || history.functions.is_empty() || !history.feeds.openings.is_empty()
    {
        return None;
    }
    let uses = find_key_uses(history)?;
    let certain = BTreeSet::from_iter(uses.iter().map(|it| it.resolve(&BTreeSet::new())));
    let types = Vec::from_iter(uses.iter().map(|it| it.resolve(&certain)));
    let mut used = BTreeSet::from_iter(types.iter().copied());
    used.remove(&StoredDataType::Unknown);
    if used.len() < 2 {
        return None;
    }
    // A key that was only read, and never had a value, fits any model that has reads.
    let fallback = *used.first()?;
    let type_of = |operation: &Operation| match types[slot(operation)] {
        StoredDataType::Unknown => fallback,
        known => known,
    };
    let parts = used.iter().map(|data_type| {
        let mut part = history.clone();
        retain_operations(&mut part, |_, operation| type_of(operation) == *data_type);
        part
    });
    Some(parts.collect())
}

/// Returns `None` if some function is unknown, or may span keys.
fn find_key_uses(history: &History) -> Option<Vec<KeyUse>> {
    let unused = KeyUse {
        data_type: StoredDataType::Unknown,
        read_list: false,
        read_number: false,
        read_zero: false,
    };
    let mut uses = vec![unused; history.keys.len() + 1];
    for operation in &history.operations {
        let key = &mut uses[slot(operation)];
        let shown = match history.function(operation) {
            "read" => {
                if let Some(result) = operation.observed()
                    && operation.outcome == Outcome::Ok
                    && result != ValueId::NULL
                {
                    let text = history.value(result);
                    key.read_zero |= result.integer() == Some(0);
                    key.read_list |= text.starts_with(['[', '{']);
                    key.read_number |= text.trim_matches('"').parse::<i64>().is_ok();
                }
                StoredDataType::Unknown
            }
            "write" | "cas" => StoredDataType::Register,
            "add" => StoredDataType::AddedTo,
            "remove" | "contains" => StoredDataType::Set,
            "inc" | "dec" | "increment" | "decrement" => StoredDataType::Counter,
            "enqueue" | "dequeue" | "drain" => StoredDataType::Queue,
            "acquire" | "release" => StoredDataType::Lock,
            "generate" => StoredDataType::Ids,
            _ => return None,
        };
        key.data_type = key.data_type.max(shown);
    }
    Some(uses)
}

impl KeyUse {
    /// Returns the key's data type. If that is open, it prefers one of the `others` in the file.
    fn resolve(self, others: &BTreeSet<StoredDataType>) -> StoredDataType {
        use StoredDataType::{AddedTo, Counter, Register, Set, Unknown};
        match self.data_type {
            AddedTo if self.read_list => Set,
            AddedTo if self.read_number => Counter,
            AddedTo if others.contains(&Set) => Set,
            AddedTo if others.contains(&Counter) => Counter,
            Unknown if self.read_zero && others.contains(&Counter) => Counter,
            Unknown if self.read_list && others.contains(&Set) => Set,
            Register if self.read_zero && others.contains(&Counter) => Counter,
            open_or_known => open_or_known,
        }
    }
}

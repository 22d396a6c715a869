//! Splits a history into the partitions that an external model defines.

use crate::history::History;
use crate::history::names::NameTable;
use crate::history::values::ValueTable;
use crate::model::{ExternalModel, ModelValue, operation_json};

/// Number of operations per partitioning request to the model.
const BATCH_LEN: usize = 512;

/// Maximum number of keys listed in a partition's name.
const KEYS_NAMED_MAX: usize = 8;

/// A group of operations that is checked independently of the rest of the history, such as all
/// operations on one key.
pub(super) struct ModelPartition {
    /// The partition's keys, as in `a, b`, or empty for the whole history.
    pub(super) name: String,
    /// Indices in [`History::operations`], ascending.
    pub(super) operations: Vec<u32>,
}

/// Returns the whole history as one partition, or no partition if it is empty.
pub(super) fn single_partition(history: &History) -> Vec<ModelPartition> {
    let operations: Vec<u32> = (0..history.operations.len() as u32).collect();
    let has_any = !operations.is_empty();
    has_any.then_some(ModelPartition { name: String::new(), operations }).into_iter().collect()
}

/// Returns the partitions in order of their first operations, or `None` if the model does not
/// respond.
pub(super) fn split(
    history: &History,
    model: &mut dyn ExternalModel,
) -> Option<Vec<ModelPartition>> {
    let (mut numbers, mut values) = (NameTable::default(), ValueTable::default());
    // A union-find forest over the keys.
    let mut parents: Vec<usize> = Vec::new();
    let mut first_keys: Vec<Option<usize>> = Vec::new();
    for batch in history.operations.chunks(BATCH_LEN) {
        let texts: Vec<String> = batch.iter().map(|it| operation_json(history, it)).collect();
        for keys in model.partition_keys(&texts).filter(|all| all.len() == batch.len())? {
            let mut first = None;
            for key in keys {
                // Like all values of a history, `1` and `1.0` are equal.
                let value = values.intern(&key).map(|value| values.text(value));
                let number = numbers.intern(value.as_deref().unwrap_or(&key));
                parents.extend(parents.len()..numbers.len());
                let joined = find_root(&mut parents, number);
                parents[joined] = find_root(&mut parents, *first.get_or_insert(number));
            }
            first_keys.push(first);
        }
    }
    let Some(first_keys) = first_keys.into_iter().collect::<Option<Vec<usize>>>() else {
        return Some(single_partition(history));
    };
    let mut index_of_root = vec![None; parents.len()];
    let mut members: Vec<(Vec<String>, Vec<u32>)> = Vec::new();
    let mut index_of = |members: &mut Vec<_>, key: usize| {
        *index_of_root[find_root(&mut parents, key)].get_or_insert_with(|| {
            members.push(Default::default());
            members.len() - 1
        })
    };
    for (operation, key) in (0..).zip(first_keys) {
        let index = index_of(&mut members, key);
        members[index].1.push(operation);
    }
    for (number, key) in numbers.iter().enumerate() {
        let index = index_of(&mut members, number);
        members[index].0.push(key.to_owned());
    }
    let named = |(keys, operations): (Vec<String>, _)| ModelPartition {
        name: partition_name(&keys),
        operations,
    };
    Some(members.into_iter().map(named).collect())
}

fn find_root(parents: &mut [usize], mut key: usize) -> usize {
    while parents[key] != key {
        parents[key] = parents[parents[key]];
        key = parents[key];
    }
    key
}

fn partition_name(keys: &[String]) -> String {
    let unquoted = |key: &String| {
        ModelValue::from_json(key)
            .text()
            .filter(|text| !text.is_empty())
            .unwrap_or_else(|| key.clone())
    };
    let more = (keys.len() > KEYS_NAMED_MAX).then(|| "…".to_owned());
    keys.iter().take(KEYS_NAMED_MAX).map(unquoted).chain(more).collect::<Vec<_>>().join(", ")
}

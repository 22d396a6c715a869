//! Finds the writes and compare-and-sets that produced the values observed in a witness.

use rustc_hash::{FxHashMap, FxHashSet};

use super::super::effect::RegisterEffect;
use crate::history::History;
use crate::history::operation::KeyId;
use crate::history::values::ValueId;

/// Returns `operations` together with the writers of the values that they observed, recursively, in
/// sorted order. Values with more than one writer are not followed.
pub(super) fn with_transitive_writers(
    history: &History,
    key: Option<KeyId>,
    operations: &[usize],
) -> Vec<usize> {
    let observed = |index: &usize| {
        RegisterEffect::from_operation(history, &history.operations[*index]).observed()
    };
    let mut indices: FxHashSet<usize> = operations.iter().copied().collect();
    let mut work: Vec<ValueId> = operations.iter().filter_map(observed).collect();
    let written: FxHashSet<ValueId> = operations
        .iter()
        .filter_map(|index| {
            RegisterEffect::from_operation(history, &history.operations[*index]).written()
        })
        .collect();
    // Without compare-and-sets, a certificate already cites the writes it needs.
    if work.iter().all(|value| written.contains(value)) {
        return operations.to_vec();
    }
    let mut writers: FxHashMap<ValueId, Vec<usize>> = FxHashMap::default();
    for (index, operation) in
        history.operations.iter().enumerate().filter(|(_, operation)| operation.key == key)
    {
        if let Some(value) = RegisterEffect::from_operation(history, operation).written() {
            writers.entry(value).or_default().push(index);
        }
    }
    while let Some(value) = work.pop() {
        if let Some(&[writer]) = writers.get(&value).map(Vec::as_slice)
            && indices.insert(writer)
        {
            work.extend(observed(&writer));
        }
    }
    let mut indices: Vec<usize> = indices.into_iter().collect();
    indices.sort_unstable();
    indices
}

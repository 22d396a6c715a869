//! Interns the model states that a search reaches, and memoises the transitions between them.

use std::rc::Rc;

use rustc_hash::FxHashMap;

use crate::model::Model;

/// Transition result for an operation that the model rejects.
const NOT_ALLOWED: u32 = u32::MAX;

/// A cache of the model states that a search has reached and of the transitions between them. Each
/// state gets an integer ID, so the search never compares whole states.
///
/// This is Knossos's memo table (`model/memo.clj`) without its limit of 1,024 states.
pub(super) struct StateSpace<'a, M: Model> {
    model: &'a M,
    ops: &'a [M::Op],
    states: Vec<Rc<M::State>>,
    /// The ID of each state. Neither this map nor `steps` is iterated, so hash order cannot affect
    /// results.
    ids: FxHashMap<Rc<M::State>, u32>,
    steps: FxHashMap<(u32, u32), u32>,
    state_bytes: usize,
    /// Total size of the states created since the last call of `take_state_creation_cost`, in
    /// bytes.
    bytes_built: usize,
}

impl<'a, M: Model> StateSpace<'a, M> {
    pub(super) fn new(model: &'a M, ops: &'a [M::Op]) -> StateSpace<'a, M> {
        let mut space = StateSpace {
            model,
            ops,
            states: Vec::new(),
            ids: FxHashMap::default(),
            steps: FxHashMap::default(),
            state_bytes: 0,
            bytes_built: 0,
        };
        space.intern(model.initial());
        space
    }

    /// Id of the initial state.
    pub(super) const INITIAL: u32 = 0;

    /// Applies the operation `ops[op_index]` to the state with ID `state`. Returns the next state's
    /// ID, or `None` if the model rejects the operation.
    pub(super) fn step(&mut self, state: u32, op_index: u32) -> Option<u32> {
        if let Some(&after) = self.steps.get(&(state, op_index)) {
            return (after != NOT_ALLOWED).then_some(after);
        }
        let after = self.model.step(&self.states[state as usize], &self.ops[op_index as usize]);
        let after = after.map_or(NOT_ALLOWED, |after| self.intern(after));
        self.steps.insert((state, op_index), after);
        (after != NOT_ALLOWED).then_some(after)
    }

    fn intern(&mut self, state: M::State) -> u32 {
        let bytes = self.model.state_bytes(&state);
        self.bytes_built += bytes;
        if let Some(&id) = self.ids.get(&state) {
            return id;
        }
        // Any budget below 100 GB runs out before 2^32 states, beyond which ids would overflow.
        let id = u32::try_from(self.states.len()).ok().filter(|&id| id != NOT_ALLOWED);
        let id = id.expect("a search has fewer than 2^32 - 1 states");
        let state = Rc::new(state);
        self.state_bytes += bytes + STATE_OVERHEAD;
        self.states.push(state.clone());
        self.ids.insert(state, id);
        id
    }

    /// Returns the work spent on creating states since the last call, in the search budget's unit
    /// (comparisons). The cost grows with size, because large states take longer to build and look
    /// up.
    pub(super) fn take_state_creation_cost(&mut self) -> u64 {
        std::mem::take(&mut self.bytes_built) as u64 / BYTES_PER_COMPARISON
    }

    /// Estimates the memory use in bytes if each table had `n_extra_entries` more entries.
    pub(super) fn estimated_bytes(&self, n_extra_entries: usize) -> u64 {
        let ids = table_bytes::<(Rc<M::State>, u32)>(
            self.ids.len() + n_extra_entries,
            self.ids.capacity(),
        );
        let steps = table_bytes::<((u32, u32), u32)>(
            self.steps.len() + n_extra_entries,
            self.steps.capacity(),
        );
        let states =
            peak_slots_during_growth(self.states.len() + n_extra_entries, self.states.capacity())
                * size_of::<Rc<M::State>>();
        (self.state_bytes + ids + steps + states) as u64
    }
}

/// Exchange rate between memory and the search budget, which is counted in comparisons. Creating
/// this many bytes of model state costs one comparison.
const BYTES_PER_COMPARISON: u64 = 16;

/// Extra bytes per state: the two [`Rc`] counters and the allocator's overhead.
const STATE_OVERHEAD: usize = 32;

/// Returns the peak bytes of a hash table of `capacity` that must hold `len` entries. Its load
/// factor is 7/8, and each bucket has one control byte.
pub(super) fn table_bytes<T>(len: usize, capacity: usize) -> usize {
    peak_slots_during_growth(len, capacity) * 8 / 7 * (size_of::<T>() + 1)
}

/// Returns the number of slots allocated at the peak when a collection with `capacity` must hold
/// `len` entries. If it has to grow, the old and the doubled allocation briefly coexist.
fn peak_slots_during_growth(len: usize, capacity: usize) -> usize {
    if len > capacity { 3 * capacity } else { capacity }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_table_that_is_about_to_grow_counts_as_old_and_new() {
        let mut set: HashSet<u64> = HashSet::new();
        for entry in 0..100_000 {
            let (before, will_be) =
                (set.capacity(), table_bytes::<u64>(set.len() + 1, set.capacity()));
            set.insert(entry);
            let taken = table_bytes::<u64>(0, before)
                + if set.capacity() > before { table_bytes::<u64>(0, set.capacity()) } else { 0 };
            // The first allocation grows from zero capacity, and is small.
            assert!(will_be * 9 / 8 + 256 >= taken, "{taken} bytes of {will_be} at {entry}");
        }
    }
}

//! The states of the objects of any [`Model`], for the joint search.

use super::{JointObjects, ObjectEffect};
use crate::linearizability::budget::SearchCutoff;
use crate::linearizability::general::search::hash_id;
use crate::linearizability::general::space::StateSpace;
use crate::model::Model;

/// The ID of each object's state, with the way back to earlier ones.
pub(crate) struct StateIds {
    current: Vec<u32>,
    replaced: Vec<u32>,
    pub(crate) hash: u128,
}

impl StateIds {
    /// Every object starts in the state 0.
    pub(crate) fn new(n_objects: usize) -> StateIds {
        StateIds { current: vec![0; n_objects], replaced: Vec::new(), hash: 0 }
    }

    pub(crate) fn get(&self, object: u32) -> u32 {
        self.current[object as usize]
    }

    pub(crate) fn advance(&mut self, object: u32, state: u32) {
        self.replaced.push(self.get(object));
        self.set(object, state);
    }

    /// Undoes the last change, which was one of `object`.
    pub(crate) fn undo(&mut self, object: u32) {
        let state = self.replaced.pop().expect("an operation has been applied");
        self.set(object, state);
    }

    fn set(&mut self, object: u32, state: u32) {
        let old = std::mem::replace(&mut self.current[object as usize], state);
        self.hash ^= hash_id(object.into(), old.into()) ^ hash_id(object.into(), state.into());
    }
}

pub(super) struct ModelObjects<'a, M: Model> {
    model: &'a M,
    ops: &'a [M::Op],
    space: StateSpace<'a, M>,
    states: StateIds,
}

impl<'a, M: Model> ModelObjects<'a, M> {
    pub(super) fn new(model: &'a M, ops: &'a [M::Op], n_objects: usize) -> ModelObjects<'a, M> {
        let space = StateSpace::new(model, ops);
        ModelObjects { model, ops, space, states: StateIds::new(n_objects) }
    }
}

impl<M: Model> JointObjects for ModelObjects<'_, M> {
    fn apply(&mut self, _: u32, effect: ObjectEffect) -> Result<bool, SearchCutoff> {
        let Some(after) = self.space.step(self.states.get(effect.object), effect.class) else {
            return Ok(false);
        };
        self.states.advance(effect.object, after);
        Ok(true)
    }

    fn undo(&mut self, _: u32, effect: ObjectEffect) {
        self.states.undo(effect.object);
    }

    fn only_observes(&self, class: u32) -> bool {
        self.model.observes(&self.ops[class as usize])
    }

    fn hash(&mut self, _: i64) -> u128 {
        self.states.hash
    }

    fn memory_bytes(&self) -> usize {
        self.space.estimated_bytes(0) as usize
    }
}

//! Defines the sequential specification of a set whose updates say whether they changed it.

use std::collections::BTreeSet;

use super::{Model, ModelCall, ModelValue, OperationScope, SetModel, SetOp, UnsupportedOperation};
use crate::history::History;
use crate::history::models::{is_set_update, parse_set_change};
use crate::history::operation::Outcome;

/// Returns whether any update of `history` says if it changed its set.
pub(crate) fn has_set_change_results(history: &History) -> bool {
    history.operations.iter().any(|operation| {
        let result = operation.observed().filter(|it| !it.is_inline());
        operation.outcome == Outcome::Ok
            && is_set_update(history, operation)
            && result.is_some_and(|it| parse_set_change(&history.value(it)).is_some())
    })
}

/// A [`SetModel`] that also checks whether its updates changed it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReportingSetModel;

/// An operation on a [`ReportingSetModel`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ReportingSetOp {
    set_op: SetOp,
    changed: Option<bool>,
}

impl ReportingSetOp {
    fn has_possible_result(&self, state: &BTreeSet<ModelValue>) -> bool {
        match (&self.set_op, self.changed) {
            (SetOp::Add(element), Some(changed)) => state.contains(element) != changed,
            (SetOp::Remove(element), Some(changed)) => state.contains(element) == changed,
            _ => true,
        }
    }
}

impl Model for ReportingSetModel {
    type Op = ReportingSetOp;
    type State = BTreeSet<ModelValue>;

    fn name(&self) -> &'static str {
        SetModel.name()
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<ReportingSetOp>, UnsupportedOperation> {
        let changed = match &call.seen {
            Some(ModelValue::Json(json)) if matches!(call.f, "add" | "remove") => {
                parse_set_change(json)
            }
            _ => None,
        };
        Ok(SetModel.read(call)?.map(|set_op| ReportingSetOp { set_op, changed }))
    }

    fn touches(&self, call: &ModelCall<'_>) -> OperationScope {
        SetModel.touches(call)
    }

    fn initial(&self) -> Self::State {
        SetModel.initial()
    }

    fn step(&self, state: &Self::State, op: &ReportingSetOp) -> Option<Self::State> {
        if !op.has_possible_result(state) {
            return None;
        }
        SetModel.step(state, &op.set_op)
    }

    fn advance(&self, state: &mut Self::State, op: &ReportingSetOp) -> bool {
        op.has_possible_result(state) && SetModel.advance(state, &op.set_op)
    }

    fn observes(&self, op: &ReportingSetOp) -> bool {
        op.changed == Some(false) || SetModel.observes(&op.set_op)
    }

    fn values(&self, op: &ReportingSetOp) -> Vec<ModelValue> {
        SetModel.values(&op.set_op)
    }

    fn project(
        &self,
        op: &ReportingSetOp,
        kept: &dyn Fn(&ModelValue) -> bool,
    ) -> Option<ReportingSetOp> {
        let set_op = SetModel.project(&op.set_op, kept)?;
        Some(ReportingSetOp { set_op, changed: op.changed })
    }

    fn state_bytes(&self, state: &Self::State) -> usize {
        SetModel.state_bytes(state)
    }
}

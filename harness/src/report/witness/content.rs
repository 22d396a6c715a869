//! Selects the content of a witness diagram: the witness's operations, nearby operations on the
//! same key, and the active faults. It also counts the operations that are omitted.

use std::collections::BTreeMap;

use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::history::timeline::{InjectionRecord, Timeline};
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::sorting::LightSort as _;

use super::conflict::{WitnessConflict, conflict_from_failing_operation, find_register_conflict};
use super::labels::{generic_label, register_label, register_value, untruncated_value};
use super::linearize::{DiagramRegisterOp, RegisterOpEffect, find_linearization};
use super::short_text::{abbreviate, process_name, truncate_long};
use crate::report::roles::report_timeline;
use crate::report::stats_text;

/// Maximum number of nearby operations drawn in addition to those of the witness. More would be
/// hard to read.
const NEARBY_OPS_MAX: usize = 20;
/// Maximum number of client rows. Only the witness's own operations may add rows beyond this.
const ROWS_MAX: usize = 12;
/// Maximum number of witness operations drawn. `witness.txt` lists all of them.
const WITNESS_OPS_MAX: usize = 20;
/// Maximum number of faults drawn.
const FAULTS_MAX: usize = 4;

/// The reason why an operation is in the diagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OperationRole {
    /// An operation of the witness.
    Witness,
    /// The operation of the witness that cannot be linearized.
    Impossible,
    /// Another operation on the same key at about the same time.
    Context,
}

/// An operation as a box in the diagram.
#[derive(Debug, Clone)]
pub(super) struct DiagramOperationBox<'a> {
    pub(super) operation: &'a Operation,
    pub(super) role: OperationRole,
    /// Zero-based index of the box's row.
    pub(super) row: usize,
    /// The text inside the box.
    pub(super) label: String,
    /// The register's value after the operation.
    pub(super) value_after: Option<String>,
    /// The operation's untruncated value, for the tooltip and the table.
    pub(super) full_value: Option<String>,
    pub(super) is_write: bool,
}

/// A fault that was active during the interval that the diagram shows.
#[derive(Debug, Clone)]
pub(super) struct FaultBar {
    pub(super) label: String,
    pub(super) from_ns: u64,
    /// End time of the fault, or `None` if it lasted until the end of the history.
    pub(super) to_ns: Option<u64>,
}

/// Everything that a witness diagram shows.
#[derive(Debug, Clone)]
pub(super) struct DiagramContent<'a> {
    /// Used to format times and process names in the history's own notation.
    pub(super) history: &'a History,
    /// Name of the object, such as `k3`, `the register` or `queue q`.
    pub(super) key: String,
    /// Whether the diagram shows the object's value over time, which it does only for a register.
    pub(super) shows_value: bool,
    /// Row names, in the order of their first operation.
    pub(super) rows: Vec<String>,
    pub(super) boxes: Vec<DiagramOperationBox<'a>>,
    /// Indices into `boxes` in linearization order; empty if no order was found.
    pub(super) order: Vec<usize>,
    /// Whether `order` covers the nearby operations too, rather than only those of the witness.
    pub(super) order_includes_nearby_ops: bool,
    /// The reason why the witness is not linearizable. Its [`WitnessConflict::impossible`] is an
    /// index into `boxes`.
    pub(super) conflict: Option<WitnessConflict>,
    pub(super) faults: Vec<FaultBar>,
    /// Time of the earliest invocation in the diagram. `to_ns` is the time of its latest event.
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
}

impl DiagramContent<'_> {
    /// Returns whether the diagram draws nearby operations, but shows a linearization of only the
    /// witness's operations.
    pub(super) fn linearization_omits_nearby_ops(&self) -> bool {
        !self.order.is_empty()
            && !self.order_includes_nearby_ops
            && self.boxes.iter().any(|shown| shown.role == OperationRole::Context)
    }
}

/// The operations that a diagram could show: the witness, and other operations on its key, closest
/// in time first. [`DiagramCandidates::build_diagram`] chooses how many of the others to draw.
pub(super) struct DiagramCandidates<'a> {
    history: &'a History,
    witness: &'a LinearizabilityWitness,
    witness_ops: Vec<&'a Operation>,
    conflict: Option<WitnessConflict>,
    context: Vec<&'a Operation>,
    timeline: Timeline,
}

impl<'a> DiagramCandidates<'a> {
    /// Collects the witness's operations, and the operations on the same key that are closest in
    /// time. Returns `None` if the witness is not from `history`.
    pub(super) fn new(
        history: &'a History,
        witness: &'a LinearizabilityWitness,
    ) -> Option<DiagramCandidates<'a>> {
        let (witness_ops, conflict) = look_up_witness_operations(history, witness)?;
        let key = witness_ops.first()?.key;
        let focus_ns = violation_interval_ns(&witness_ops, conflict.as_ref());
        let lines: Vec<u64> = witness_ops.iter().map(|operation| operation.invoke_line()).collect();
        // Keep the nearest operations so far. Ties are broken by history line, for determinism.
        let mut nearest: BTreeMap<(u64, u64), &Operation> = BTreeMap::new();
        for operation in &history.operations {
            if operation.key != key
                || operation.outcome == Outcome::Fail
                || lines.contains(&operation.invoke_line())
            {
                continue;
            }
            let distance = (distance_ns(operation, focus_ns), operation.invoke_line());
            if nearest.len() == NEARBY_OPS_MAX
                && nearest.last_key_value().is_some_and(|(farthest, _)| *farthest < distance)
            {
                continue;
            }
            nearest.insert(distance, operation);
            if nearest.len() > NEARBY_OPS_MAX {
                nearest.pop_last();
            }
        }
        Some(DiagramCandidates {
            history,
            witness,
            witness_ops,
            conflict,
            context: nearest.into_values().collect(),
            timeline: report_timeline(history),
        })
    }

    /// Returns the number of available context operations.
    pub(super) fn n_nearby_ops(&self) -> usize {
        self.context.len()
    }

    /// Builds the diagram's content from the witness's operations and up to `nearby_ops_max` other
    /// operations on the same key.
    pub(super) fn build_diagram(&self, nearby_ops_max: usize) -> DiagramContent<'a> {
        let (shown, rows) = self.build_boxes(nearby_ops_max);
        let from_ns = shown.iter().map(|shown| shown.operation.invoked_ns).min().unwrap_or(0);
        let last_ns = |shown: &DiagramOperationBox<'_>| {
            shown.operation.returned_ns().unwrap_or(shown.operation.invoked_ns)
        };
        let to_ns = shown.iter().map(last_ns).max().unwrap_or(from_ns);
        let (order, orders_context) = self.linearize_drawn_ops(&shown);
        let impossible = shown.iter().position(|shown| shown.role == OperationRole::Impossible);
        let conflict = self
            .conflict
            .clone()
            .zip(impossible)
            .map(|(conflict, impossible)| WitnessConflict { impossible, ..conflict });
        DiagramContent {
            history: self.history,
            key: match self.witness.object_type_and_name() {
                ("key", Some(name)) => abbreviate(name),
                (noun, Some(name)) => format!("{noun} {}", abbreviate(name)),
                (noun, None) => format!("the {noun}"),
            },
            shows_value: self.witness.heart.is_none(),
            rows,
            order,
            order_includes_nearby_ops: orders_context,
            conflict,
            faults: overlapping_faults(&self.timeline, from_ns, to_ns),
            from_ns,
            to_ns,
            boxes: shown,
        }
    }

    fn build_boxes(&self, n_context_ops: usize) -> (Vec<DiagramOperationBox<'a>>, Vec<String>) {
        let impossible = self.conflict.as_ref().map(|conflict| conflict.impossible);
        let witness_ops = self.witness_ops.iter().enumerate().map(|(index, &operation)| {
            let role = if Some(index) == impossible {
                OperationRole::Impossible
            } else {
                OperationRole::Witness
            };
            (operation, role)
        });
        let mut processes: Vec<u64> = Vec::new();
        let mut chosen: Vec<(&Operation, OperationRole)> = Vec::new();
        for (operation, role) in witness_ops.chain(
            self.context
                .iter()
                .take(n_context_ops)
                .map(|&operation| (operation, OperationRole::Context)),
        ) {
            let is_new = !processes.contains(&operation.process);
            if role == OperationRole::Context && is_new && processes.len() >= ROWS_MAX {
                continue;
            }
            if is_new {
                processes.push(operation.process);
            }
            chosen.push((operation, role));
        }
        chosen.light_sort_by_key(|(operation, _)| (operation.invoked_ns, operation.invoke_line()));
        processes.clear();
        let is_register = self.witness.heart.is_none();
        let shown: Vec<DiagramOperationBox<'_>> = chosen
            .into_iter()
            .map(|(operation, role)| {
                let row = processes
                    .iter()
                    .position(|process| *process == operation.process)
                    .unwrap_or_else(|| {
                        processes.push(operation.process);
                        processes.len() - 1
                    });
                if !is_register {
                    let seen = self.result_recorded_in_witness(operation);
                    let described = self.witness.description(operation.invoke_line());
                    return DiagramOperationBox {
                        operation,
                        role,
                        row,
                        label: described.map_or_else(
                            || generic_label(self.history, operation, seen),
                            str::to_owned,
                        ),
                        value_after: None,
                        full_value: untruncated_value(self.history, operation, seen),
                        is_write: false,
                    };
                }
                let effect = RegisterOpEffect::from_operation(self.history, operation);
                let value =
                    effect.as_ref().map(|it| register_value(self.history, it.value_after()));
                DiagramOperationBox {
                    operation,
                    role,
                    row,
                    label: register_label(self.history, operation, role),
                    full_value: value.clone(),
                    value_after: value,
                    is_write: effect
                        .as_ref()
                        .is_some_and(|effect| effect.written_value().is_some()),
                }
            })
            .collect();
        let rows = processes
            .iter()
            .enumerate()
            .map(|(row, process)| row_label(self.history, *process, row, &shown))
            .collect();
        (shown, rows)
    }

    /// Returns the checker's own record of the result of `operation`, as JSON text. Returns `None`
    /// unless the witness lists the operation as successful.
    fn result_recorded_in_witness(&self, operation: &Operation) -> Option<&str> {
        let line = operation.invoke_line();
        let recorded =
            self.witness.operations.iter().find(|op| op.invoke_line == line && op.folded == 0);
        recorded.filter(|op| op.outcome == Outcome::Ok).map(|op| op.value.as_str())
    }

    /// Finds a linearization of the drawn operations, leaving out the failing one. Returns it as
    /// indices into `boxes`, with a flag that says whether it includes the nearby operations. They
    /// are dropped if no linearization exists with them.
    fn linearize_drawn_ops(&self, boxes: &[DiagramOperationBox<'_>]) -> (Vec<usize>, bool) {
        if self.conflict.is_none() || self.witness.heart.is_some() {
            return (Vec::new(), false);
        }
        let error_ns = self.history.clock_error_ns();
        let linearize = |include: &dyn Fn(&DiagramOperationBox<'_>) -> bool| {
            let (indices, items): (Vec<usize>, Vec<DiagramRegisterOp>) = boxes
                .iter()
                .enumerate()
                .filter(|(_, boxes)| boxes.role != OperationRole::Impossible && include(boxes))
                .filter_map(|(box_index, boxes)| {
                    let returned_ns = boxes
                        .operation
                        .returned_ns()
                        .map(|returned_ns| returned_ns.saturating_add(error_ns));
                    let item = DiagramRegisterOp {
                        effect: RegisterOpEffect::from_operation(self.history, boxes.operation)?,
                        invoked_ns: boxes.operation.invoked_ns,
                        returned_ns,
                    };
                    Some((box_index, item))
                })
                .unzip();
            Some(
                find_linearization(&items)?
                    .into_iter()
                    .map(|index| indices[index])
                    .collect::<Vec<usize>>(),
            )
        };
        match linearize(&|_| true) {
            Some(order) => (order, true),
            None => (
                linearize(&|boxes| boxes.role != OperationRole::Context).unwrap_or_default(),
                false,
            ),
        }
    }

    /// Counts the operations on the key that are not drawn. Entry `i` counts those invoked between
    /// `boundaries_ns[i]` and `boundaries_ns[i + 1]`.
    pub(super) fn count_omitted_ops_per_interval(
        &self,
        content: &DiagramContent<'_>,
        boundaries_ns: &[u64],
    ) -> BTreeMap<usize, u64> {
        let key = self.witness_ops.first().and_then(|operation| operation.key);
        let mut lines: Vec<u64> =
            content.boxes.iter().map(|shown| shown.operation.invoke_line()).collect();
        lines.sort_unstable();
        let mut hidden = BTreeMap::new();
        let (Some(&from_ns), Some(&to_ns)) = (boundaries_ns.first(), boundaries_ns.last()) else {
            return hidden;
        };
        for operation in &self.history.operations {
            if !(from_ns..to_ns).contains(&operation.invoked_ns) {
                continue;
            }
            if operation.key != key
                || operation.outcome == Outcome::Fail
                || lines.binary_search(&operation.invoke_line()).is_ok()
            {
                continue;
            }
            let after = boundaries_ns.partition_point(|time_ns| *time_ns <= operation.invoked_ns);
            if after > 0 && after < boundaries_ns.len() {
                *hidden.entry(after - 1).or_default() += 1;
            }
        }
        hidden
    }
}

/// Looks up the witness's operations in `history`, and finds the conflict among them. Returns
/// `None` if an operation is not in `history`.
pub(super) fn look_up_witness_operations<'a>(
    history: &'a History,
    witness: &LinearizabilityWitness,
) -> Option<(Vec<&'a Operation>, Option<WitnessConflict>)> {
    let at_line = |line: u64| {
        let index = history.operations.binary_search_by_key(&line, Operation::invoke_line).ok()?;
        history.operations.get(index)
    };
    let witness_ops: Vec<&Operation> = witness
        .operations
        .iter()
        // An entry that folds many operations appears only in the text.
        .filter(|operation| operation.folded == 0)
        .take(WITNESS_OPS_MAX)
        .map(|operation| at_line(operation.invoke_line))
        .collect::<Option<_>>()?;
    let conflict = match &witness.heart {
        Some(failing) => conflict_from_failing_operation(failing, &witness_ops),
        None => find_register_conflict(history, &witness_ops),
    };
    Some((witness_ops, conflict))
}

/// Returns the interval on which the diagram focuses: from the cause of the violation to the
/// failing operation, or the whole witness if the cause is unknown.
fn violation_interval_ns(
    witness_ops: &[&Operation],
    conflict: Option<&WitnessConflict>,
) -> (u64, u64) {
    let end_ns = |operation: &Operation| operation.returned_ns().unwrap_or(operation.invoked_ns);
    match conflict {
        Some(conflict) => {
            let failing = witness_ops[conflict.impossible];
            let (from_ns, to_ns) = conflict.gap_ns.unwrap_or((failing.invoked_ns, end_ns(failing)));
            (from_ns.min(failing.invoked_ns), to_ns.max(end_ns(failing)))
        }
        None => (
            witness_ops.iter().map(|operation| operation.invoked_ns).min().unwrap_or(0),
            witness_ops.iter().map(|operation| end_ns(operation)).max().unwrap_or(0),
        ),
    }
}

/// Returns the time between `operation` and the interval `from_ns..=to_ns`, or 0 if they overlap.
///
/// An indeterminate operation is treated as ending at its invocation. If it were left open,
/// thousands of old ones would be at distance 0.
fn distance_ns(operation: &Operation, (from_ns, to_ns): (u64, u64)) -> u64 {
    let end_ns = operation.returned_ns().unwrap_or(operation.invoked_ns);
    from_ns.saturating_sub(end_ns).max(operation.invoked_ns.saturating_sub(to_ns))
}

/// Returns the label of a diagram row, such as `process 31 at n2`. The node is omitted unless all
/// operations in the row went to the same one.
fn row_label(
    history: &History,
    process: u64,
    row: usize,
    shown: &[DiagramOperationBox<'_>],
) -> String {
    let name = process_name(history, process);
    let mut nodes =
        shown.iter().filter(|shown| shown.row == row).map(|shown| history.node(shown.operation));
    match nodes.next().flatten() {
        Some(first) if nodes.all(|node| node == Some(first)) => {
            format!("process {name} at {}", abbreviate(first))
        }
        _ => format!("process {name}"),
    }
}

/// Returns the faults active within `from_ns..=to_ns`. If there are more than `FAULTS_MAX`, keeps
/// those that started first and the last one: a write is lost soon after it, and a read goes wrong
/// soon after its fault.
fn overlapping_faults(timeline: &Timeline, from_ns: u64, to_ns: u64) -> Vec<FaultBar> {
    let to_bar = |injection: &InjectionRecord| {
        let began_ns = injection.applied_ns.filter(|_| injection.skipped.is_none())?;
        let ended_ns = injection.heal_asked_ns.or(injection.healed_ns);
        let overlaps = began_ns <= to_ns && ended_ns.is_none_or(|ended_ns| ended_ns >= from_ns);
        let target = stats_text::describe_fault_target(
            &injection.kind,
            injection.asked.as_ref(),
            injection.resolved.as_ref(),
        );
        overlaps.then(|| FaultBar {
            label: format!("{} {}", abbreviate(&injection.kind), truncate_long(&target)),
            from_ns: began_ns,
            to_ns: ended_ns,
        })
    };
    let mut faults: Vec<FaultBar> = timeline.injections.iter().filter_map(to_bar).collect();
    faults.light_sort_by_key(|fault| fault.from_ns);
    if faults.len() > FAULTS_MAX {
        faults.drain(FAULTS_MAX - 1..faults.len() - 1);
    }
    faults
}

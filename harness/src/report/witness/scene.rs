//! Selects the content of a witness diagram: the witness's operations, nearby operations on the
//! same key, and the active faults. It also counts the operations that are omitted.

use std::collections::BTreeMap;

use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::judge::timeline::{Injection, Timeline};
use squall_checker::linearizability::Witness;
use squall_checker::sorting::LightSort as _;

use super::arrange::{Effect, Item, order};
use super::conflict::{Conflict, conflict, told};
use super::labels::{full, general, label};
use super::words::{client, long, value};
use crate::report::numbers_text;

/// Maximum number of context operations; more would be hard to read.
const CONTEXT_MAX: usize = 20;
/// Number of rows beyond which no context operations of further clients are added.
const ROWS_MAX: usize = 12;
/// Maximum number of witness operations drawn. `witness.txt` lists all of them.
const PROOF_MAX: usize = 20;
/// Maximum number of faults drawn.
const FAULTS_MAX: usize = 4;

/// The reason why an operation is in the diagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// An operation of the witness.
    Proof,
    /// The operation of the witness that cannot be linearized.
    Impossible,
    /// Another operation on the same key at about the same time.
    Context,
}

/// An operation as a box in the diagram.
#[derive(Debug, Clone)]
pub(super) struct Shown<'a> {
    pub(super) operation: &'a Operation,
    pub(super) part: Part,
    /// Zero-based index of the box's row.
    pub(super) row: usize,
    /// The text inside the box.
    pub(super) label: String,
    /// The register's value after the operation.
    pub(super) after: Option<String>,
    /// The operation's untruncated value, for the tooltip and the table.
    pub(super) full: Option<String>,
    pub(super) writes: bool,
}

/// A fault that was active during the interval that the diagram shows.
#[derive(Debug, Clone)]
pub(super) struct Fault {
    /// The fault kind, which determines the colour.
    pub(super) kind: String,
    pub(super) label: String,
    pub(super) from_ns: u64,
    /// `None` if the fault lasted until the end of the history.
    pub(super) to_ns: Option<u64>,
}

/// Everything that a witness diagram shows.
#[derive(Debug, Clone)]
pub(super) struct Scene<'a> {
    /// Used to format times and process names in the history's own notation.
    pub(super) history: &'a History,
    /// Name of the object, such as `k3`, `the register` or `queue q`.
    pub(super) key: String,
    /// Whether the ribbon shows the object's value, which is the case only for a register.
    pub(super) has_value: bool,
    /// Row names, in the order of their first operation.
    pub(super) rows: Vec<String>,
    pub(super) shown: Vec<Shown<'a>>,
    /// Indices into `boxes` in linearization order; empty if no order was found.
    pub(super) order: Vec<usize>,
    /// Whether `order` also covers the context operations.
    pub(super) orders_context: bool,
    /// Here, [`WitnessConflict::impossible`] is an index into `boxes`.
    pub(super) conflict: Option<Conflict>,
    pub(super) faults: Vec<Fault>,
    /// Time of the first event of the operations; `to_ns` is that of the last.
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
}

impl Scene<'_> {
    /// Returns whether the diagram has context operations that the linearization does not cover.
    pub(super) fn is_witness_alone(&self) -> bool {
        !self.order.is_empty()
            && !self.orders_context
            && self.shown.iter().any(|shown| shown.part == Part::Context)
    }
}

/// A witness and its possible context operations, nearest first. [`DiagramCandidates::select`]
/// takes a given number of them.
pub(super) struct Candidates<'a> {
    history: &'a History,
    witness: &'a Witness,
    proof: Vec<&'a Operation>,
    conflict: Option<Conflict>,
    context: Vec<&'a Operation>,
    timeline: Timeline,
}

impl<'a> Candidates<'a> {
    /// Collects the candidates in one pass. Returns `None` if the witness is not from `history`.
    pub(super) fn of(history: &'a History, witness: &'a Witness) -> Option<Candidates<'a>> {
        let (proof, conflict) = proof(history, witness)?;
        let key = proof.first()?.key;
        let focus_ns = focus_ns(&proof, conflict.as_ref());
        let lines: Vec<u64> = proof.iter().map(|operation| operation.invoke_line()).collect();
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
            if nearest.len() == CONTEXT_MAX
                && nearest.last_key_value().is_some_and(|(farthest, _)| *farthest < distance)
            {
                continue;
            }
            nearest.insert(distance, operation);
            if nearest.len() > CONTEXT_MAX {
                nearest.pop_last();
            }
        }
        Some(Candidates {
            history,
            witness,
            proof,
            conflict,
            context: nearest.into_values().collect(),
            timeline: Timeline::of(history),
        })
    }

    /// Returns the number of available context operations.
    pub(super) fn n_context(&self) -> usize {
        self.context.len()
    }

    /// Builds the diagram's content with at most `n_context` context operations.
    pub(super) fn scene(&self, n_context: usize) -> Scene<'a> {
        let (shown, rows) = self.shown(n_context);
        let from_ns = shown.iter().map(|shown| shown.operation.invoked_ns).min().unwrap_or(0);
        let last_ns =
            |shown: &Shown<'_>| shown.operation.returned_ns().unwrap_or(shown.operation.invoked_ns);
        let to_ns = shown.iter().map(last_ns).max().unwrap_or(from_ns);
        let (order, orders_context) = self.order(&shown);
        let impossible = shown.iter().position(|shown| shown.part == Part::Impossible);
        let conflict = self
            .conflict
            .clone()
            .zip(impossible)
            .map(|(conflict, impossible)| Conflict { impossible, ..conflict });
        Scene {
            history: self.history,
            key: match self.witness.subject() {
                ("key", Some(name)) => value(name),
                (noun, Some(name)) => format!("{noun} {}", value(name)),
                (noun, None) => format!("the {noun}"),
            },
            has_value: self.witness.heart.is_none(),
            rows,
            order,
            orders_context,
            conflict,
            faults: faults(&self.timeline, from_ns, to_ns),
            from_ns,
            to_ns,
            shown,
        }
    }

    fn shown(&self, n_context: usize) -> (Vec<Shown<'a>>, Vec<String>) {
        let impossible = self.conflict.as_ref().map(|conflict| conflict.impossible);
        let proof = self.proof.iter().enumerate().map(|(place, &operation)| {
            let part = if Some(place) == impossible { Part::Impossible } else { Part::Proof };
            (operation, part)
        });
        let mut processes: Vec<u64> = Vec::new();
        let mut chosen: Vec<(&Operation, Part)> = Vec::new();
        for (operation, part) in proof
            .chain(self.context.iter().take(n_context).map(|&operation| (operation, Part::Context)))
        {
            let is_new = !processes.contains(&operation.process);
            if part == Part::Context && is_new && processes.len() >= ROWS_MAX {
                continue;
            }
            if is_new {
                processes.push(operation.process);
            }
            chosen.push((operation, part));
        }
        chosen.light_sort_by_key(|(operation, _)| (operation.invoked_ns, operation.invoke_line()));
        processes.clear();
        let is_register = self.witness.heart.is_none();
        let shown: Vec<Shown<'_>> = chosen
            .into_iter()
            .map(|(operation, part)| {
                let row = processes
                    .iter()
                    .position(|process| *process == operation.process)
                    .unwrap_or_else(|| {
                        processes.push(operation.process);
                        processes.len() - 1
                    });
                if !is_register {
                    let seen = self.seen_by(operation);
                    let described = self.witness.description(operation.invoke_line());
                    return Shown {
                        operation,
                        part,
                        row,
                        label: described
                            .map_or_else(|| general(self.history, operation, seen), str::to_owned),
                        after: None,
                        full: full(self.history, operation, seen),
                        writes: false,
                    };
                }
                let effect = Effect::of(self.history, operation);
                Shown {
                    operation,
                    part,
                    row,
                    label: label(self.history, operation, part),
                    full: effect.as_ref().map(|effect| effect.after().to_owned()),
                    after: effect.as_ref().map(|effect| effect.after().to_owned()),
                    writes: effect.as_ref().is_some_and(|effect| effect.leaves().is_some()),
                }
            })
            .collect();
        let rows = processes
            .iter()
            .enumerate()
            .map(|(row, process)| row_name(self.history, *process, row, &shown))
            .collect();
        (shown, rows)
    }

    /// Returns the result of `operation` as the witness recorded it, if it succeeded.
    fn seen_by(&self, operation: &Operation) -> Option<&str> {
        let line = operation.invoke_line();
        let of_witness =
            self.witness.operations.iter().find(|of| of.invoke_line == line && of.folded == 0);
        of_witness.filter(|of| of.outcome == Outcome::Ok).map(|of| of.value.as_str())
    }

    /// Linearizes all boxes but the failing one or, if that fails, only those of the witness. The
    /// flag says whether the context is included.
    fn order(&self, shown: &[Shown<'_>]) -> (Vec<usize>, bool) {
        if self.conflict.is_none() || self.witness.heart.is_some() {
            return (Vec::new(), false);
        }
        let error_ns = self.history.clock_error_ns();
        let of = |wanted: &dyn Fn(&Shown<'_>) -> bool| {
            let (places, items): (Vec<usize>, Vec<Item>) = shown
                .iter()
                .enumerate()
                .filter(|(_, shown)| shown.part != Part::Impossible && wanted(shown))
                .filter_map(|(place, shown)| {
                    let returned_ns = shown
                        .operation
                        .returned_ns()
                        .map(|returned_ns| returned_ns.saturating_add(error_ns));
                    let item = Item {
                        effect: Effect::of(self.history, shown.operation)?,
                        invoked_ns: shown.operation.invoked_ns,
                        returned_ns,
                    };
                    Some((place, item))
                })
                .unzip();
            Some(order(&items)?.into_iter().map(|index| places[index]).collect::<Vec<usize>>())
        };
        match of(&|_| true) {
            Some(order) => (order, true),
            None => (of(&|shown| shown.part != Part::Context).unwrap_or_default(), false),
        }
    }

    /// Counts the operations on the key that the diagram omits, by the index of the interval
    /// between consecutive `times_ns` in which they were invoked.
    pub(super) fn hidden(&self, scene: &Scene<'_>, times_ns: &[u64]) -> BTreeMap<usize, u64> {
        let key = self.proof.first().and_then(|operation| operation.key);
        let mut lines: Vec<u64> =
            scene.shown.iter().map(|shown| shown.operation.invoke_line()).collect();
        lines.sort_unstable();
        let mut hidden = BTreeMap::new();
        let (Some(&from_ns), Some(&to_ns)) = (times_ns.first(), times_ns.last()) else {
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
            let after = times_ns.partition_point(|time_ns| *time_ns <= operation.invoked_ns);
            if after > 0 && after < times_ns.len() {
                *hidden.entry(after - 1).or_default() += 1;
            }
        }
        hidden
    }
}

/// Returns the witness operations to draw and their conflict, or `None` if they are not in
/// `history`.
pub(super) fn proof<'a>(
    history: &'a History,
    witness: &Witness,
) -> Option<(Vec<&'a Operation>, Option<Conflict>)> {
    let at_line = |line: u64| {
        let place = history.operations.binary_search_by_key(&line, Operation::invoke_line).ok()?;
        history.operations.get(place)
    };
    let proof: Vec<&Operation> = witness
        .operations
        .iter()
        // An entry that folds many operations appears only in the text.
        .filter(|operation| operation.folded == 0)
        .take(PROOF_MAX)
        .map(|operation| at_line(operation.invoke_line))
        .collect::<Option<_>>()?;
    let conflict = match &witness.heart {
        Some(heart) => told(heart, &proof),
        None => conflict(history, &proof),
    };
    Some((proof, conflict))
}

/// Returns the interval of interest: the conflict and its failing operation, or the whole witness.
fn focus_ns(proof: &[&Operation], conflict: Option<&Conflict>) -> (u64, u64) {
    let end_ns = |operation: &Operation| operation.returned_ns().unwrap_or(operation.invoked_ns);
    match conflict {
        Some(conflict) => {
            let bad = proof[conflict.impossible];
            let (from_ns, to_ns) = conflict.zone_ns.unwrap_or((bad.invoked_ns, end_ns(bad)));
            (from_ns.min(bad.invoked_ns), to_ns.max(end_ns(bad)))
        }
        None => (
            proof.iter().map(|operation| operation.invoked_ns).min().unwrap_or(0),
            proof.iter().map(|operation| end_ns(operation)).max().unwrap_or(0),
        ),
    }
}

/// Returns an operation's distance from the focus interval. An indeterminate operation counts only
/// at its invocation; otherwise thousands of them would overlap every later interval.
fn distance_ns(operation: &Operation, (from_ns, to_ns): (u64, u64)) -> u64 {
    let end_ns = operation.returned_ns().unwrap_or(operation.invoked_ns);
    from_ns.saturating_sub(end_ns).max(operation.invoked_ns.saturating_sub(to_ns))
}

/// Returns a label such as `client 31 at n2`. The node is named only if the row uses no other.
fn row_name(history: &History, process: u64, row: usize, shown: &[Shown<'_>]) -> String {
    let client = client(history, process);
    let mut nodes =
        shown.iter().filter(|shown| shown.row == row).map(|shown| history.node(shown.operation));
    match nodes.next().flatten() {
        Some(first) if nodes.all(|node| node == Some(first)) => {
            format!("client {client} at {}", value(first))
        }
        _ => format!("client {client}"),
    }
}

/// Returns the faults active within `from_ns..=to_ns`. Of too many, it keeps those that started
/// last.
fn faults(timeline: &Timeline, from_ns: u64, to_ns: u64) -> Vec<Fault> {
    let of = |injection: &Injection| {
        let began_ns = injection.applied_ns.filter(|_| injection.skipped.is_none())?;
        let ended_ns = injection.heal_asked_ns.or(injection.healed_ns);
        let overlaps = began_ns <= to_ns && ended_ns.is_none_or(|ended_ns| ended_ns >= from_ns);
        let target = numbers_text::target(
            &injection.kind,
            injection.asked.as_ref(),
            injection.resolved.as_ref(),
        );
        overlaps.then(|| Fault {
            kind: injection.kind.clone(),
            label: format!("{} {}", value(&injection.kind), long(&target)),
            from_ns: began_ns,
            to_ns: ended_ns,
        })
    };
    let mut faults: Vec<Fault> = timeline.injections.iter().filter_map(of).collect();
    faults.light_sort_by_key(|fault| fault.from_ns);
    faults.split_off(faults.len().saturating_sub(FAULTS_MAX))
}

//! Checks that a history that is valid with equal times as concurrent stays so if each client's
//! operations keep their order.
//!
//! | step | decides |
//! |---|---|
//! | one sweep over all keys | most valid histories of reads and unique writes |
//! | the order of the rows | most other valid histories that were logged in their true order |
//! | the isolation checker, which knows sessions | most other histories of registers |
//! | the orders that the file proves | every history without a shared tie, and the violations of one client |
//! | a search over all objects at once | the remaining histories, within the budget |

use super::linearizable::CheckOptions;
use super::{CheckResult, check_levels};
use crate::finding::{Rule, RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::ties::ClientTies;
use crate::invariants::is_invariant;
use crate::linearizability::general::JointOrder;
use crate::linearizability::{ObjectResult, finds_order_of_all_clients};
use crate::model::{ModelChoice, RegisterGuarantees};
use crate::note::Note;
use crate::transactions::{
    IsolationLevel, IsolationReport, Options, OrderConstraint, convert_operations,
};
use crate::verdict::Verdict;

/// The isolation checker's budget: a fixed part, and a part for each operation.
const SEARCH_STEPS_MIN: u64 = 2_000_000;
const SEARCH_STEPS_PER_OPERATION: u64 = 300;

/// Many twins give that checker a quadratic number of edges.
const ORDERED_PAIRS_MAX: usize = 10_000_000;

/// So many simultaneous rows get a note. Fewer suffice if no other operation has completed.
const MANY_SIMULTANEOUS_ROWS: usize = 50;
const FEW_SIMULTANEOUS_ROWS: usize = 3;

/// The model that a history is checked against.
pub(crate) trait TiedHistoryChecker {
    /// Checks a history, with equal times as concurrent.
    fn check(&mut self, history: &History) -> CheckResult;

    /// Searches a history whose objects are each valid under `model`.
    fn search(
        &mut self,
        history: &History,
        ties: &ClientTies<'_>,
        model: ModelChoice,
    ) -> JointOrder;
}

/// Returns the result for `history`, which `checker` found to be `result`. If that is about separated
/// ties, also returns the history that has them.
pub(crate) fn check_client_order(
    history: &History,
    result: CheckResult,
    config: &CheckOptions<'_>,
    checker: &mut dyn TiedHistoryChecker,
) -> (CheckResult, Option<History>) {
    let is_due = matches!(result.verdict, Verdict::Valid | Verdict::Vacuous)
        && result.levels.is_none()
        && orders_by_time(&result)
        && history.annotations().is_some_and(|it| it.has_client_ties);
    if !is_due || (has_plain_registers(history, &result) && finds_order_of_all_clients(history)) {
        return (result, None);
    }
    let Some(ties) = ClientTies::from_history(history) else { return (result, None) };
    let is_shared = ties.shared_times_ns().next().is_some();
    if is_shared && ties.likely_orders().any(|it| checker.check(&it).verdict == result.verdict) {
        return (result, None);
    }
    let as_sessions =
        if is_shared { check_as_sessions(history, &ties, &result, config) } else { None };
    if as_sessions.as_ref().is_some_and(|it| it.verdict == Verdict::Valid) {
        return (result, None);
    }
    for separated in ties.proved_orders() {
        let mut checked = checker.check(&separated);
        if checked.verdict != result.verdict {
            checked.notes.push(Note::ClientOrderKept);
            return (checked, Some(separated));
        }
    }
    if let Some(violated) = as_sessions {
        return (CheckResult { notes: result.notes, ..violated }, None);
    }
    // An invariant asks only which operations precede which, and the proved orders say that.
    let model = result.examination.model;
    if !is_shared || is_invariant(model) || result.verdict != Verdict::Valid {
        return (result, None);
    }
    let result = match checker.search(history, &ties, model) {
        JointOrder::Exists => result,
        JointOrder::Impossible { at_ns } => {
            let mut violated = result.with_findings(vec![describe_joint_violation(history, at_ns)]);
            violated.examination.objects.clear();
            violated
        }
        JointOrder::Undecided(cutoff) => {
            let message = format!(
                "no order was found that keeps the order of every client at equal times: {cutoff}"
            );
            let finding = RuleFinding::unknown(Rule::Linearizability, message);
            result.withdrawn(finding.with_advice("record finer times, or raise `--budget`"))
        }
    };
    (result, None)
}

/// Returns whether the checked guarantee orders all operations by real time.
fn orders_by_time(result: &CheckResult) -> bool {
    let model = result.examination.model;
    match (&result.levels, model.register_guarantees()) {
        (Some(levels), _) => {
            levels.promised.or(levels.asked).is_none_or(|it| it.order == OrderConstraint::RealTime)
        }
        (None, Some(guarantees)) => guarantees.implies(RegisterGuarantees::REGULAR),
        (None, None) => !is_invariant(model),
    }
}

/// Returns whether the objects are registers without tags or expiry.
fn has_plain_registers(history: &History, result: &CheckResult) -> bool {
    result.examination.objects.iter().all(|it| matches!(it, ObjectResult::Register(_)))
        && history.unexportable_field().is_none()
}

/// Checks registers for strict serializability. Returns `None` if that decides nothing.
fn check_as_sessions(
    history: &History,
    ties: &ClientTies<'_>,
    result: &CheckResult,
    config: &CheckOptions<'_>,
) -> Option<CheckResult> {
    if !has_plain_registers(history, result)
        || ties.has_overlapping_client
        || ties.n_ordered_pairs() > ORDERED_PAIRS_MAX
    {
        return None;
    }
    let converted = convert_operations(history, true).ok()?;
    let steps = SEARCH_STEPS_MIN + SEARCH_STEPS_PER_OPERATION * history.operations.len() as u64;
    let options = Options::default().with_steps(steps).with_stop(config.options.stop);
    let mut levels = IsolationReport::check(&converted.transactions, &options).ok()?;
    levels.set_time_source(history, true);
    let checked = check_levels(levels, Some(IsolationLevel::STRICT_SERIALIZABLE));
    let is_complete = converted.open.is_none() && converted.n_silent == 0;
    (checked.verdict == Verdict::Invalid || checked.verdict == Verdict::Valid && is_complete)
        .then_some(checked)
}

fn describe_joint_violation(history: &History, at_ns: u64) -> RuleFinding {
    let tied =
        history.operations.iter().filter(|it| it.invoked_ns == at_ns || it.returned_ns == at_ns);
    let lines = Vec::from_iter(tied.map(|it| it.invoke_line().to_string())).join(", ");
    let message = "no valid order of the operations keeps the order of every client";
    let evidence = format!(
        "every attempt fails by the time at which the operations on these lines meet: {lines}"
    );
    RuleFinding::violation(Rule::Linearizability, ViolationClass::Safety, message)
        .with_evidence([evidence])
}

/// Qualifies a valid result if many rows have one and the same time, as after a spreadsheet's rounding.
pub(crate) fn doubt_simultaneous_rows(history: &History, mut result: CheckResult) -> CheckResult {
    let n_rows = history.annotations().map_or(0, |it| it.n_simultaneous_rows);
    if n_rows < FEW_SIMULTANEOUS_ROWS
        || result.verdict != Verdict::Valid
        || !orders_by_time(&result)
    {
        return result;
    }
    let note = Note::SimultaneousRows(n_rows);
    if n_rows == history.operations.iter().filter_map(|it| it.returned_ns()).count() {
        let remedy = "export the times with all their digits; to accept them as concurrent, type `--order time`";
        let finding = RuleFinding::unknown(Rule::Interpretation, note.to_string());
        return result.withdrawn(finding.with_evidence([remedy.to_owned()]));
    }
    if n_rows >= MANY_SIMULTANEOUS_ROWS {
        result.notes.push(note);
    }
    result
}

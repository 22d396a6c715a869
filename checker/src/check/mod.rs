//! Checks a history against every applicable rule and merges the findings in the order of
//! [`Verdict`].
//!
//! The client operations are checked first, and then the rules in `rules`. Each rule returns
//! findings, from which `result` derives the verdict. If some records may be wrong, `doubt` decides
//! what remains of a violation.
//! The result is a pure function of the history and the node traces, so the run itself, a later
//! `squall check` and another machine all produce the same bytes.

pub mod assertions;
pub(crate) mod client_ties;
mod crash;
mod cut_row;
pub mod damage;
mod distortion;
pub(crate) mod doubt;
pub mod drivers;
mod dropped_keys;

mod ending;
pub mod evidence;
mod fault_notes;
pub mod final_state;
pub(crate) mod guessed_outcomes;
mod heal;
mod idle;
mod invariant;
pub(crate) mod isolation;
pub(crate) mod key_value;

pub(crate) mod linearizable;
mod logged_leaders;
mod logs;
mod marks;
mod mixed;
mod normalized_message;
mod notes;
mod operations;
mod outages;
mod rare_states;
mod readiness;
pub(crate) mod recording_doubts;
pub mod recovery;
mod result;
pub mod roles;
pub(crate) mod rules;
mod scenario;
pub mod serving;
mod siblings;
#[cfg(test)]
mod tests;
mod traces;
pub mod upgrade;
pub(crate) mod vacuity;
mod without_sandbox;

pub use self::crash::{crash_notes, crash_times, describe_identity};
use self::doubt::reconsider;
use self::dropped_keys::DroppedKeys;
pub use self::evidence::OPERATIONS_MIN;
pub use self::invariant::invariant_kind;
pub use self::isolation::check_levels;
pub use self::linearizable::{CheckOptions, ModelCheckReport, ModelChoiceSource};
pub use self::mixed::checked_history;
pub use self::normalized_message::normalize_message;
pub use self::readiness::STALL_MS;
pub use self::result::CheckResult;
use self::rules::check_remaining_rules;
pub use self::scenario::{describe_response, recorded_steps};
pub use self::traces::unrecorded_trace_violations;
pub use self::vacuity::is_conclusive;
pub use crate::finding::{
    Assumption, CrashNaming, FindingDetail, Remedy, Rule, RuleFinding, ViolationClass,
    ViolationKind, WorkloadGuarantee,
};
use crate::history::History;
use crate::history::timeline::Timeline;
use crate::invariants::is_invariant;
use crate::linearizability::model_variants::has_lists;
use crate::model::ModelChoice;
use crate::trace::NodeTraces;
use crate::trace::raft::RaftRules;
use crate::transactions::{Isolation, IsolationLevel, OrderConstraint};
use crate::verdict::{CheckDepth, Verdict};

/// Whether the nodes' protocol traces can be checked too, or only the history.
#[derive(Debug, Clone, Copy)]
pub enum NodeTraceAvailability<'a> {
    /// The nodes' traces are available, because the history comes from a run directory. They are
    /// empty if the nodes wrote none.
    AtHand(&'a NodeTraces),
    /// Only the history is available.
    Missing,
}

impl<'a> NodeTraceAvailability<'a> {
    /// Returns the Raft trace checker, if there are Raft traces.
    fn raft_rules(self) -> Option<&'a RaftRules> {
        match self {
            NodeTraceAvailability::AtHand(node_traces) => node_traces.raft(),
            NodeTraceAvailability::Missing => None,
        }
    }
}

/// Checks a history against every applicable rule, with default options.
pub fn check_history(history: &History, traces: NodeTraceAvailability<'_>) -> CheckResult {
    check_history_with(history, traces, &CheckOptions::default())
}

/// Checks a history against every applicable rule, using the given model and search budget.
pub fn check_history_with(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    options: &CheckOptions<'_>,
) -> CheckResult {
    check_with_assumptions(history, traces, options, CheckAssumptions::default())
}

/// Facts about the store and the file that the history itself does not record.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CheckAssumptions {
    /// The isolation level that the user specified. It takes precedence over the header.
    pub(crate) level: Option<IsolationLevel>,
    /// Whether the store's contents before the first operation are unknown.
    pub(crate) initial_state_unknown: bool,
    /// Whether the file lacks the timestamps needed to order its operations in real time.
    pub(crate) lacks_real_time: bool,
    /// The keys that the store dropped by design. A single workload's history has no such events.
    pub(crate) dropped_keys: Option<DroppedKeys>,
    pub(crate) depth: CheckDepth,
}

pub(crate) fn check_with_assumptions(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> CheckResult {
    let mut check_rules = |history: &History| check_all_rules(history, traces, config, assumptions);
    let mut check = |history: &History| {
        let result = check_rules(history);
        match guessed_outcomes::GuessedOutcomes::from_history(history) {
            Some(guesses) => reconsider(history, result, &guesses, &mut check_rules),
            None => result,
        }
    };
    let result = check(history);
    if let Some(overlap) = without_sandbox::check_overlap(history) {
        return without_sandbox::withdraw_for_overlap(history, result, overlap);
    }
    match distortion::RunDistortion::earliest_in(history) {
        Some(distortion) => reconsider(history, result, &distortion, &mut check),
        None => result,
    }
}

fn check_all_rules(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> CheckResult {
    let timeline = history.timeline();
    let dropped_keys = DroppedKeys::from_history(history);
    let assumptions = CheckAssumptions { dropped_keys, ..assumptions };
    let mut checked = mixed::check_mixed_workloads(history, config, assumptions, timeline)
        .unwrap_or_else(|| check_client_operations(history, config, assumptions, timeline));
    if config.model.is_none() {
        checked = final_state::audit_final_state(history, timeline, assumptions, checked);
    }
    check_remaining_rules(history, timeline, traces, checked)
}

/// Checks the client operations of one workload, allowing for keys that the store dropped.
fn check_client_operations(
    history: &History,
    options: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    timeline: &Timeline,
) -> CheckResult {
    let mut check = |history: &History| {
        let mut checked = check_consistency(history, options, assumptions, timeline);
        // Only jobs need the kinds, and they ask for those of another tool's history.
        if history.header.is_some() {
            name_violation_kinds(history, &mut checked, options);
        }
        checked
    };
    let checked = check(history);
    match assumptions.dropped_keys {
        Some(dropped) => reconsider(history, checked, &dropped, &mut check),
        None => checked,
    }
}

/// Gives the violation of the client operations in `result` all its kinds, which takes a further
/// search. `history` must have a single workload.
pub fn name_violation_kinds(
    history: &History,
    result: &mut CheckResult,
    options: &CheckOptions<'_>,
) {
    if result.verdict != Verdict::Invalid {
        return;
    }
    let kinds = match &result.levels {
        Some(levels) if result.findings[0].rule == Rule::Isolation => {
            isolation::anomaly_kinds(history, levels, options)
        }
        _ if result.witness.is_some() && is_invariant(result.examination.model) => {
            invariant::invariant_kinds(history, &result.examination)
        }
        _ => return,
    };
    result.findings[0].name_kinds(kinds);
}

/// Checks the client operations of one workload against its consistency model.
fn check_consistency(
    history: &History,
    options: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    timeline: &Timeline,
) -> CheckResult {
    if history.has_sql_transactions() {
        return isolation::check_sql(history, options, assumptions, timeline);
    }
    let model = options.model.or_else(|| ModelChoice::from_header(history));
    if model.is_some_and(|model| model.register_guarantees().is_some()) {
        // A level that the user names replaces the header's guarantee.
        if assumptions.level.is_none() || options.model.is_some() {
            return check_objects_against_model(history, options, assumptions);
        }
        let strict = CheckOptions { model: Some(ModelChoice::CasRegister), ..*options };
        return check_consistency(history, &strict, assumptions, timeline);
    }
    if let Some(checked) = key_value::check_advanced_kv_operations(history, options, assumptions) {
        return checked;
    }
    let by_level = || isolation::check_isolation(history, options, assumptions, timeline);
    let quick_search = || try_quick_linearizability_check(history, options, assumptions);
    // For lists, prefer the isolation checker: it names the anomaly and allows non-empty initial
    // lists.
    let checked = match options.model {
        Some(ModelChoice::Kv) if has_lists(history) => by_level().map(|checked| {
            let is_undecided =
                checked.levels.as_ref().is_some_and(|levels| !levels.undecided.is_empty());
            let is_valid = |checked: &CheckResult| checked.verdict == Verdict::Valid;
            is_undecided.then(quick_search).flatten().filter(is_valid).unwrap_or(checked)
        }),
        // These levels imply the invariant of a bank, whose transfers no level can check.
        None if model == Some(ModelChoice::Bank)
            && assumptions.level.is_some_and(final_state::forbids_lost_updates) =>
        {
            None
        }
        _ => quick_search().or_else(by_level),
    };
    let mut checked =
        checked.unwrap_or_else(|| check_objects_against_model(history, options, assumptions));
    let level = assumptions.level.or_else(|| isolation::declared_level(history));
    if checked.examination.model == ModelChoice::Bank
        && checked.verdict == Verdict::Valid
        && let Some(lost) =
            level.and_then(|level| final_state::check_final_balances(history, timeline, level))
    {
        checked = checked.with_findings(vec![lost]);
    }
    let is_txn = |operation| history.function(operation) == "txn";
    if options.model != Some(ModelChoice::LongFork)
        || checked.verdict != Verdict::Unknown
        || !history.operations.iter().all(is_txn)
    {
        return checked;
    }
    // A history that the long-fork check cannot decide may still violate prefix consistency, the
    // level that forbids long forks.
    let level = Some(IsolationLevel { isolation: Isolation::Prefix, order: OrderConstraint::Free });
    let options = CheckOptions { model: None, ..*options };
    let by_level = isolation::check_isolation(
        history,
        &options,
        CheckAssumptions { level, ..assumptions },
        timeline,
    );
    by_level.filter(|checked| checked.verdict == Verdict::Invalid).unwrap_or(checked)
}

/// Maximum history size for which a linearizability search over the whole store is tried first.
pub(crate) const QUICK_SEARCH_OPERATIONS_MAX: usize = 1_000;

/// Maximum number of states that the quick linearizability check explores. This many take a few
/// milliseconds.
const QUICK_SEARCH_CONFIGURATIONS_MAX: u64 = 20_000;

/// Checks linearizability with a small search budget, treating the whole store as one object. This
/// is tried first because it gives the smallest witness.
///
/// Returns `None` if the search is inconclusive or does not apply (it needs the `kv` model). The
/// caller then uses the isolation checker, which checks the same guarantee.
fn try_quick_linearizability_check(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> Option<CheckResult> {
    let is_applicable = config.model == Some(ModelChoice::Kv)
        && assumptions.level.is_none()
        && !assumptions.lacks_real_time
        && history.operations.len() <= QUICK_SEARCH_OPERATIONS_MAX;
    let mut quick = *config;
    let budget = &mut quick.options.budget;
    budget.configurations = budget.configurations.min(QUICK_SEARCH_CONFIGURATIONS_MAX);
    let checked =
        is_applicable.then(|| check_objects_against_model(history, &quick, assumptions))?;
    let is_undecided = checked.findings.iter().any(|finding| finding.verdict == Verdict::Unknown);
    (!is_undecided).then_some(checked)
}

/// Checks the operations on each object, such as a register or a queue, against the model of that
/// data type.
fn check_objects_against_model(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> CheckResult {
    let report = ModelCheckReport::check_history(history, config);
    let has_siblings = crate::siblings::has_sibling_reads(history.header.as_ref());
    let (findings, witness) = if has_siblings && report.model.register_guarantees().is_some() {
        let message = "this guarantee is not defined for reads that return several versions";
        (vec![RuleFinding::new(report.model.name().into(), Verdict::Unknown, message)], None)
    } else if has_siblings {
        (siblings::check_siblings(history), None)
    } else {
        let (findings, witness) = linearizable::model_findings(history, &report);
        let is_strict = report.model == ModelChoice::Kv;
        if is_strict && isolation::may_promise_weaker_isolation(history, config, assumptions) {
            return isolation::withdraw_for_weaker_levels(CheckResult::new(report, findings));
        }
        (findings, witness)
    };
    CheckResult::new(report, findings).with_witness(witness)
}

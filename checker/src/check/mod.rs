//! Checks a history against every applicable rule and merges the findings in the order of
//! [`Verdict`].
//!
//! Each rule lives in its own file, independent of the others; they share only the [`timeline`].
//! The result is a pure function of the history and the node traces, so the run itself, a later
//! `squall check` and another machine all produce the same bytes.

mod balances;
mod crash;
mod ending;
pub mod evidence;
mod external;
mod fault_notes;
mod heal;
mod idle;
mod interpretations;
mod invariant;
mod isolation;
mod key_value;
mod linearizable;
mod logs;
mod marks;
mod mixed;
mod model_fit;
mod operations;
mod outages;
mod rare_states;
mod readiness;
mod siblings;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod timeline;
mod traces;
mod transactions;
mod unknown_functions;
mod vacuity;

use self::ending::OnlineConfirmation;
#[doc(hidden)]
pub use self::evidence::OPERATIONS_MIN;
use self::evidence::RunEvidence;
pub use self::external::check_with_external_model;
pub use self::interpretations::{check_interpretations, check_interpretations_at};
pub use self::isolation::check_levels;
pub use self::linearizable::{CheckOptions, ModelSource, ObjectCheckReport};
#[doc(hidden)]
pub use self::logs::RULE as LOG_RULE;
#[doc(hidden)]
pub use self::mixed::checked_history;
#[doc(hidden)]
pub use self::readiness::STALL_MS;
use self::timeline::Timeline;
pub use self::transactions::check_transaction_file;
#[doc(hidden)]
pub use self::transactions::uses_isolation_checker;
#[doc(hidden)]
pub use self::vacuity::is_conclusive;
use crate::feeds;
pub use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::linearizability::LinearizabilityWitness;
use crate::linearizability::model_variants::has_lists;
use crate::model::ModelChoice;
use crate::sorting::LightSort as _;
use crate::trace::NodeTraces;
use crate::trace::raft::RaftRules;
use crate::transactions::{Isolation, IsolationLevel, IsolationReport, OrderConstraint};
use crate::verdict::Verdict;

/// The node traces, if they are available in addition to the history.
#[derive(Debug, Clone, Copy)]
pub enum AvailableTraces<'a> {
    /// The run directory is available, with the node traces if any were written.
    AtHand(&'a NodeTraces),
    /// Only the history is available.
    Missing,
}

impl<'a> AvailableTraces<'a> {
    /// Returns the Raft trace checker, if there are Raft traces.
    fn raft_rules(self) -> Option<&'a RaftRules> {
        match self {
            AvailableTraces::AtHand(node_traces) => node_traces.raft(),
            AvailableTraces::Missing => None,
        }
    }
}

/// The verdict on a history, with the findings that support it.
#[derive(Debug, Clone)]
pub struct CheckResult {
    /// The merged verdict of all rules. For an interrupted run it covers the recorded prefix.
    pub verdict: Verdict,
    /// Whether the user interrupted the run.
    pub interrupted: bool,
    /// The findings, most severe first. Rules with nothing to report are absent.
    pub findings: Vec<RuleFinding>,
    /// The model that was used, and the result for each object.
    pub examination: ObjectCheckReport,
    /// The proof of a violation that clients observed. A violation seen only in traces has its
    /// proof in the finding's evidence instead.
    pub witness: Option<LinearizabilityWitness>,
    /// The isolation levels, if the history consists of transactions.
    pub levels: Option<IsolationReport>,
    /// Caveats that qualify the verdict, one sentence each.
    pub notes: Vec<String>,
}

impl CheckResult {
    /// Returns the finding that decided the verdict, or `None` if there are no findings.
    pub fn decisive_finding(&self) -> Option<&RuleFinding> {
        self.findings.first()
    }
}

/// Checks a history against every applicable rule, with default options.
pub fn check_history(history: &History, traces: AvailableTraces<'_>) -> CheckResult {
    check_history_with(history, traces, &CheckOptions::default())
}

/// Like [`check_history`], but with an explicit model and search budget.
pub fn check_history_with(
    history: &History,
    traces: AvailableTraces<'_>,
    config: &CheckOptions<'_>,
) -> CheckResult {
    check_with_assumptions(history, traces, config, CheckAssumptions::default())
}

/// Facts about the store and the file that the history itself does not record.
#[derive(Debug, Clone, Copy, Default)]
struct CheckAssumptions {
    /// The isolation level that the user specified. It takes precedence over the header.
    level: Option<IsolationLevel>,
    /// Whether the store's contents before the first operation are unknown.
    initial_state_unknown: bool,
    /// Whether the file lacks the timestamps needed to order its operations in real time.
    lacks_real_time: bool,
}

fn check_with_assumptions(
    history: &History,
    traces: AvailableTraces<'_>,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> CheckResult {
    let timeline = Timeline::from_history(history);
    let checked = mixed::check_mixed_workloads(history, config, assumptions, &timeline)
        .unwrap_or_else(|| check_workload(history, config, assumptions, &timeline));
    apply_remaining_rules(history, &timeline, traces, checked)
}

/// Checks the client operations of one workload against its consistency model.
fn check_workload(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    timeline: &Timeline,
) -> ClientCheckResult {
    if let Some(checked) = key_value::check_annotated(history, config, assumptions) {
        return checked;
    }
    let by_level = || isolation::check_isolation(history, config, assumptions, timeline);
    let quick_search = || try_quick_search(history, config, assumptions);
    // For lists, prefer the isolation checker: it names the anomaly and allows non-empty initial
    // lists.
    let checked = match config.model {
        Some(ModelChoice::Kv) if has_lists(history) => by_level().map(|checked| {
            let is_undecided =
                checked.levels.as_ref().is_some_and(|levels| !levels.undecided.is_empty());
            let is_valid = |checked: &ClientCheckResult| checked.verdict() == Verdict::Valid;
            is_undecided.then(quick_search).flatten().filter(is_valid).unwrap_or(checked)
        }),
        _ => quick_search().or_else(by_level),
    };
    let mut checked = checked.unwrap_or_else(|| check_by_model(history, config, assumptions));
    let level = assumptions.level.or_else(|| isolation::declared_level(history));
    if checked.report.model == ModelChoice::Bank
        && checked.verdict() == Verdict::Valid
        && let Some(lost) =
            level.and_then(|level| balances::check_final_balances(history, timeline, level))
    {
        checked.findings = vec![lost];
    }
    let is_txn = |operation| history.function(operation) == "txn";
    if config.model != Some(ModelChoice::LongFork)
        || checked.verdict() != Verdict::Unknown
        || !history.operations.iter().all(is_txn)
    {
        return checked;
    }
    // A history that the long-fork check cannot decide may still violate prefix consistency, the
    // level that forbids long forks.
    let level = Some(IsolationLevel { isolation: Isolation::Prefix, order: OrderConstraint::Free });
    let config = CheckOptions { model: None, ..*config };
    let by_level = isolation::check_isolation(
        history,
        &config,
        CheckAssumptions { level, ..assumptions },
        timeline,
    );
    by_level.filter(|checked| checked.verdict() == Verdict::Invalid).unwrap_or(checked)
}

/// Combines the result for the client operations with all other rules: traces, feeds, crashes,
/// logs, liveness and vacuity.
fn apply_remaining_rules(
    history: &History,
    timeline: &Timeline,
    traces: AvailableTraces<'_>,
    checked: ClientCheckResult,
) -> CheckResult {
    let ClientCheckResult { report, mut findings, witness, levels } = checked;
    if let AvailableTraces::AtHand(node_traces) = traces {
        findings.extend(traces::check_traces(history, timeline, node_traces));
    }
    let reads_are_valid = findings.iter().all(|finding| finding.verdict == Verdict::Valid)
        && (levels.as_ref().is_none_or(is_strict_serializable)
            || mixed::has_multiple_workloads(history));
    let recovery_findings =
        [readiness::check_readiness(timeline), heal::check_heals(timeline)].concat();
    let slowness_excuse = readiness::slowness_excuse(timeline, &recovery_findings);
    let feed_result = feeds::check_feeds(history, reads_are_valid, slowness_excuse.as_deref());
    findings.extend(feed_result.findings);
    findings.extend(crash::check_crashes(timeline));
    findings.extend(logs::check_logs(history, timeline));
    findings.extend(recovery_findings);
    findings.extend(
        history.header.iter().filter_map(|header| marks::check_events_readable(header, history)),
    );
    if let Some(caveat) = fault_notes::unshifted_deadline_note(history) {
        for finding in findings.iter_mut().filter(|it| it.class == Some(ViolationClass::Liveness)) {
            (finding.verdict, finding.class) = (Verdict::Unknown, None);
            finding.message += &format!(", but {caveat}");
        }
    }
    let mut notes = [feed_result.notes, collect_notes(history, timeline, traces)].concat();
    match history.header.as_ref().zip(RunEvidence::from_history(history, timeline)) {
        None => findings.extend(vacuity::check_any_observation(history)),
        Some((header, evidence)) => {
            let has_violation = witness.is_some()
                || levels.is_some()
                    && findings.iter().any(|found| found.verdict == Verdict::Invalid);
            let confirmed = confirm_online_violation(timeline, traces, &findings, has_violation);
            findings.extend(ending::check_ending(timeline, confirmed));
            if ending::is_complete(timeline) {
                findings.extend(evidence.findings());
                findings.extend(rare_states::check_election_happened(
                    header,
                    timeline,
                    traces.raft_rules(),
                ));
                // Coverage caveats are irrelevant once a violation is found.
                if findings.iter().all(|finding| finding.verdict != Verdict::Invalid) {
                    notes.splice(..0, evidence.notes());
                }
            } else if ending::was_interrupted(timeline) {
                // An interrupted run may simply not have gathered its evidence yet, but a prefix
                // without any conclusive operation is still vacuous.
                findings.extend(vacuity::check_any_observation(history));
            }
        }
    }
    // The sort is stable, so equal verdicts keep the order of the rules above.
    findings.light_sort_by_key(|finding| std::cmp::Reverse(finding.verdict));
    CheckResult {
        verdict: Verdict::merge(findings.iter().map(|finding| finding.verdict)),
        interrupted: ending::was_interrupted(timeline),
        findings,
        examination: report,
        witness,
        levels,
        notes,
    }
}

/// Returns whether strict serializability holds and no weaker level was specified.
fn is_strict_serializable(levels: &IsolationReport) -> bool {
    let strict = IsolationLevel::STRICT_SERIALIZABLE;
    levels.holds(strict) == Some(true)
        && levels.promised.or(levels.asked).is_none_or(|level| level == strict)
}

/// The result of checking only the client operations, before the other rules apply.
struct ClientCheckResult {
    report: ObjectCheckReport,
    findings: Vec<RuleFinding>,
    witness: Option<LinearizabilityWitness>,
    levels: Option<IsolationReport>,
}

impl ClientCheckResult {
    fn verdict(&self) -> Verdict {
        Verdict::merge(self.findings.iter().map(|finding| finding.verdict))
    }
}

/// Maximum history size for which a linearizability search over the whole store is tried first.
const QUICK_SEARCH_OPERATIONS_MAX: usize = 1_000;

/// Budget of the whole-store search, in configurations. It takes a few milliseconds.
const QUICK_SEARCH_CONFIGURATIONS_MAX: u64 = 20_000;

/// Tries a short linearizability search over the whole store if the user chose the `kv` model,
/// because that gives the smallest witness. On `None`, the isolation checker checks the same
/// guarantee.
fn try_quick_search(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> Option<ClientCheckResult> {
    let is_applicable = config.model == Some(ModelChoice::Kv)
        && assumptions.level.is_none()
        && !assumptions.lacks_real_time
        && history.operations.len() <= QUICK_SEARCH_OPERATIONS_MAX;
    let mut quick = *config;
    let budget = &mut quick.options.budget;
    budget.configurations = budget.configurations.min(QUICK_SEARCH_CONFIGURATIONS_MAX);
    let checked = is_applicable.then(|| check_by_model(history, &quick, assumptions))?;
    let is_undecided = checked.findings.iter().any(|finding| finding.verdict == Verdict::Unknown);
    (!is_undecided).then_some(checked)
}

/// Checks each object against its model.
fn check_by_model(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> ClientCheckResult {
    let report = ObjectCheckReport::from_history(history, config);
    let (findings, witness) = if crate::siblings::has_sibling_reads(history.header.as_ref()) {
        (siblings::check_siblings(history), None)
    } else {
        let (findings, witness) = linearizable::model_findings(history, &report);
        let is_strict = report.model == ModelChoice::Kv;
        if is_strict && isolation::is_search_too_strict(history, config, assumptions) {
            (isolation::downgrade_violations(findings), None)
        } else {
            (findings, witness)
        }
    };
    ClientCheckResult { report, findings, witness, levels: None }
}

/// Returns whether `findings` confirm the violation that the online checker reported.
fn confirm_online_violation(
    timeline: &Timeline,
    traces: AvailableTraces<'_>,
    findings: &[RuleFinding],
    has_witness: bool,
) -> OnlineConfirmation {
    let Some(rule) = timeline.seen_online.as_ref().and_then(|seen| seen.rule.as_ref()) else {
        return if has_witness { OnlineConfirmation::Yes } else { OnlineConfirmation::No };
    };
    let is_same_violation =
        |finding: &RuleFinding| finding.rule == *rule && finding.verdict == Verdict::Invalid;
    match traces {
        _ if findings.iter().any(is_same_violation) => OnlineConfirmation::Yes,
        AvailableTraces::AtHand(_) => OnlineConfirmation::No,
        AvailableTraces::Missing => OnlineConfirmation::NoTraces,
    }
}

fn collect_notes(
    history: &History,
    timeline: &Timeline,
    traces: AvailableTraces<'_>,
) -> Vec<String> {
    let mut notes = Vec::new();
    notes.extend(ending::online_stop_note(timeline));
    notes.extend(fault_notes::outside_fault_model_note(history));
    notes.extend(fault_notes::skipped_fault_notes(history));
    notes.extend(fault_notes::slow_heal_note(timeline));
    notes.extend(fault_notes::clock_bypass_notes(timeline));
    notes.extend(fault_notes::unshifted_deadline_note(history));
    notes.extend(logs::leader_conflict_note(history));
    notes.extend(mixed::skipped_workload_notes(history));
    if let Some(cut) = history.cut_line {
        let nothing_before =
            history.header.is_none() && history.operations.is_empty() && history.marks.is_empty();
        let which = if nothing_before { "the only line" } else { "the last line" };
        notes.push(format!(
            "line {} ({which}) is truncated after {} bytes and was ignored",
            cut.line, cut.bytes
        ));
    }
    let n_unmatched = history.marks.iter().filter(|mark| mark.is_external_operation()).count();
    if n_unmatched > 0 {
        let lines = if n_unmatched == 1 { "line that reports" } else { "lines that report" };
        notes.push(format!(
            "ignored {n_unmatched} {lines} `ok` or `fail` but cannot be matched to an invocation, \
             because `process` is a name instead of a client number"
        ));
    }
    notes.extend(vacuity::coverage_notes(history));
    if traces::header_if_traced(history).is_some() {
        match traces {
            AvailableTraces::Missing => notes.push(
                "the trace rules were not checked, because the node traces are missing".into(),
            ),
            AvailableTraces::AtHand(_) if timeline.end.is_none() => {
                let note = "the history has no end marker, so nodes may still have been writing their \
                     traces; rules about missing events were not checked";
                notes.push(note.into());
            }
            AvailableTraces::AtHand(node_traces) => {
                notes.extend(node_traces.raft().into_iter().flat_map(|raft| raft.notes()))
            }
        }
    }
    notes
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    AvailableTraces as Traces, CheckOptions as Judging, CheckResult as Judgement,
    LOG_RULE as OF_LOGS, ModelSource as Chosen, ObjectCheckReport as Examination,
    ViolationClass as Class, check_history as judge, check_history_with as judge_with,
    check_interpretations as judge_interpretations,
    check_interpretations_at as judge_interpretations_at, check_levels as judge_levels,
    check_transaction_file as judge_transactions, checked_history as examined,
    uses_isolation_checker as has_levels,
};

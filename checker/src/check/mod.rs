//! Checks a history against every applicable rule and merges the findings in the order of
//! [`Verdict`].
//!
//! Each rule lives in its own file, independent of the others; they share only the [`timeline`].
//! The result is a pure function of the history and the node traces, so the run itself, a later
//! `squall check` and another machine all produce the same bytes.

pub mod assertions;
mod client_ties;
mod crash;
mod cut_row;
pub mod damage;
mod distortion;
pub mod drivers;
mod dropped_keys;

mod ending;
pub mod evidence;
mod external;
pub mod fault_effect;
mod fault_notes;
pub mod fault_remarks;
pub mod final_state;
mod guessed_outcomes;
mod heal;
mod idle;
mod interpretations;
mod invariant;
mod isolation;
mod key_value;
pub mod kinds;
mod ledger;
mod linearizable;
mod logs;
mod marks;
mod mixed;
mod model_fit;
mod normalized_message;
mod operations;
mod outages;
mod rare_states;
mod readiness;
mod recording_doubts;
pub mod recovery;
pub mod roles;
pub mod serving;
mod siblings;
#[cfg(test)]
mod tests;
mod traces;
mod transactions;
mod unknown_functions;
mod unnamed_clients;
pub mod upgrade;
mod vacuity;

pub use self::crash::describe_identity;
pub use self::dropped_keys::DROPPED_KEYS;
use self::dropped_keys::DroppedKeys;
use self::ending::OnlineViolationConfirmation;
pub use self::evidence::OPERATIONS_MIN;
use self::evidence::RunEvidence;
pub use self::external::check_with_external_model;
pub use self::guessed_outcomes::{GUESS_RULE, summarize_guess};
pub use self::interpretations::{check_and_choose_interpretation, check_interpretations};
pub use self::isolation::check_levels;
pub use self::ledger::NO_REAL_TIME_NOTE;
pub use self::linearizable::{CheckOptions, ModelCheckReport, ModelChoiceSource};
pub use self::logs::RULE as LOG_RULE;
pub use self::mixed::checked_history;
pub use self::readiness::STALL_MS;
use self::timeline::Timeline;
pub use self::transactions::check_transaction_file;
pub use self::transactions::uses_isolation_checker;
pub use self::vacuity::is_conclusive;
use crate::feeds;
pub use crate::finding::{CrashNaming, RuleFinding, ViolationClass, ViolationKind};
use crate::history::History;
use crate::history::mark::HistoryHeader;
pub use crate::history::timeline;
use crate::linearizability::LinearizabilityWitness;
use crate::linearizability::model_variants::has_lists;
use crate::model::ModelChoice;
use crate::sorting::LightSort as _;
use crate::trace::NodeTraces;
use crate::trace::raft::RaftRules;
use crate::transactions::{Isolation, IsolationLevel, IsolationReport, OrderConstraint};
use crate::verdict::Verdict;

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

/// The verdict on a history, with the findings that support it.
#[derive(Debug, Clone)]
pub struct CheckResult {
    /// The merged verdict of all rules. For an interrupted run it covers the recorded prefix.
    pub verdict: Verdict,
    /// Whether the user interrupted the run.
    pub interrupted: bool,
    /// The findings, most severe first. Rules with nothing to report are absent.
    pub findings: Vec<RuleFinding>,
    /// Details of the per-object check: the consistency model used, and the result for each object
    /// (such as a key).
    pub examination: ModelCheckReport,
    /// The proof of a violation that clients observed. A violation seen only in traces has its
    /// proof in the finding's evidence instead.
    pub witness: Option<LinearizabilityWitness>,
    /// The isolation levels, if the history consists of transactions.
    pub levels: Option<IsolationReport>,
    /// Caveats that qualify the verdict, one sentence each.
    pub notes: Vec<String>,
}

impl CheckResult {
    /// Returns the most severe finding, which decides the verdict, or `None` if there are no
    /// findings.
    pub fn most_severe_finding(&self) -> Option<&RuleFinding> {
        self.findings.first()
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
struct CheckAssumptions {
    /// The isolation level that the user specified. It takes precedence over the header.
    level: Option<IsolationLevel>,
    /// Whether the store's contents before the first operation are unknown.
    initial_state_unknown: bool,
    /// Whether the file lacks the timestamps needed to order its operations in real time.
    lacks_real_time: bool,
    /// The keys that the store dropped by design. A single workload's history has no such events.
    dropped_keys: Option<DroppedKeys>,
}

fn check_with_assumptions(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> CheckResult {
    let check_rules = |history: &History| check_all_rules(history, traces, config, assumptions);
    let check = |history: &History| {
        let result = check_rules(history);
        if result.verdict == Verdict::Invalid
            && let Some(guesses) = guessed_outcomes::GuessedOutcomes::from_history(history)
        {
            return guesses.reconsider(history, result, check_rules);
        }
        result
    };
    let result = check(history);
    if result.verdict == Verdict::Invalid
        && let Some(distortion) = distortion::RunDistortion::earliest_in(history)
    {
        return distortion.reconsider(history, result, check);
    }
    result
}

fn check_all_rules(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> CheckResult {
    let timeline = Timeline::from_history(history);
    let dropped_keys = DroppedKeys::from_history(history);
    let assumptions = CheckAssumptions { dropped_keys, ..assumptions };
    let mut checked = mixed::check_mixed_workloads(history, config, assumptions, &timeline)
        .unwrap_or_else(|| check_client_operations(history, config, assumptions, &timeline));
    let notes = match config.model {
        None => final_state::audit_final_state((history, &timeline), assumptions, &mut checked),
        Some(_) => Vec::new(),
    };
    let mut result = check_remaining_rules(history, &timeline, traces, checked);
    result.notes.splice(..0, notes);
    result
}

/// Checks the client operations of one workload, allowing for keys that the store dropped.
fn check_client_operations(
    history: &History,
    options: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    timeline: &Timeline,
) -> ClientCheckResult {
    let check = |history: &History| check_consistency(history, options, assumptions, timeline);
    let checked = check(history);
    match assumptions.dropped_keys.filter(|_| checked.verdict() == Verdict::Invalid) {
        Some(dropped) => dropped.reconsider(history, checked, check),
        None => checked,
    }
}

/// Checks the client operations of one workload against its consistency model.
fn check_consistency(
    history: &History,
    options: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    timeline: &Timeline,
) -> ClientCheckResult {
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
            let is_valid = |checked: &ClientCheckResult| checked.verdict() == Verdict::Valid;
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
    if checked.report.model == ModelChoice::Bank
        && checked.verdict() == Verdict::Valid
        && let Some(lost) =
            level.and_then(|level| final_state::check_final_balances(history, timeline, level))
    {
        checked.findings = vec![lost];
    }
    let is_txn = |operation| history.function(operation) == "txn";
    if options.model != Some(ModelChoice::LongFork)
        || checked.verdict() != Verdict::Unknown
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
    by_level.filter(|checked| checked.verdict() == Verdict::Invalid).unwrap_or(checked)
}

/// Applies the rules that look beyond the client operations, and merges their findings with
/// `client_result`. They cover node traces, change feeds, crashes, logs, liveness and missing
/// evidence.
fn check_remaining_rules(
    history: &History,
    timeline: &Timeline,
    traces: NodeTraceAvailability<'_>,
    client_result: ClientCheckResult,
) -> CheckResult {
    let ClientCheckResult { report, mut findings, witness, levels } = client_result;
    let has_only_drivers = history.header.as_ref().is_some_and(HistoryHeader::has_only_drivers);
    if has_only_drivers && history.operations.is_empty() {
        findings.clear();
    }
    if let NodeTraceAvailability::AtHand(node_traces) = traces {
        findings.extend(traces::check_traces(history, timeline, node_traces));
    }
    let reads_are_valid = findings.iter().all(|finding| finding.verdict == Verdict::Valid)
        && (levels.as_ref().is_none_or(meets_strict_serializability)
            || mixed::has_multiple_workloads(history));
    let recovery_findings = check_recovery(history, timeline);
    let slowness_excuse = readiness::excuse_for_slow_recovery(timeline, &recovery_findings);
    let feed_result = feeds::check_feeds(history, reads_are_valid, slowness_excuse.as_deref());
    findings.extend(feed_result.findings);
    findings.extend(crash::check_crashes(history, timeline));
    findings.extend(drivers::check_drivers(history, timeline));
    findings.extend(logs::check_logs(history, timeline));
    findings.extend(recovery_findings);
    let (serving_findings, serving_notes) = serving::check_nodes_serve(history, timeline);
    findings.extend(serving_findings);
    findings.extend(
        history
            .header
            .iter()
            .filter_map(|header| marks::check_for_unreadable_events(header, history)),
    );
    if let Some(caveat) = fault_notes::clock_fault_limitation_note(history) {
        for finding in findings.iter_mut().filter(|it| it.class == Some(ViolationClass::Liveness)) {
            (finding.verdict, finding.class) = (Verdict::Unknown, None);
            finding.message += &format!(", but {caveat}");
        }
    }
    let mut notes =
        [feed_result.notes, serving_notes, collect_notes(history, timeline, traces)].concat();
    match history.header.as_ref().zip(RunEvidence::from_history(history, timeline)) {
        None => findings.extend(vacuity::check_has_observations(history)),
        Some((header, evidence)) => {
            let has_violation = witness.is_some()
                || findings.iter().any(|found| found.rule == DROPPED_KEYS)
                || levels.is_some()
                    && findings.iter().any(|found| found.verdict == Verdict::Invalid);
            let confirmed = confirm_online_violation(timeline, traces, &findings, has_violation);
            findings.extend(ending::check_how_run_ended(timeline, confirmed));
            if ending::is_complete(timeline) {
                findings.extend(evidence.findings());
                findings.extend(rare_states::check_election_after_leader_loss(
                    header,
                    timeline,
                    traces.raft_rules(),
                ));
                // Coverage caveats are irrelevant once a violation is found.
                if findings.iter().all(|finding| finding.verdict != Verdict::Invalid) {
                    notes.splice(..0, evidence.missing_evidence_notes());
                }
            } else if ending::was_interrupted(timeline) {
                // An interrupted run may simply not have gathered its evidence yet, but a prefix
                // without any conclusive operation is still vacuous.
                findings.extend(vacuity::check_has_observations(history));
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

fn check_recovery(history: &History, timeline: &Timeline) -> Vec<RuleFinding> {
    [readiness::check_readiness(history, timeline), heal::check_faults_were_healed(timeline)]
        .concat()
}

/// Returns whether the history is strictly serializable. Also returns false if the store
/// guarantees, or the user requested, any other isolation level.
fn meets_strict_serializability(report: &IsolationReport) -> bool {
    let strict = IsolationLevel::STRICT_SERIALIZABLE;
    report.holds(strict) == Some(true)
        && report.promised.or(report.asked).is_none_or(|level| level == strict)
}

/// The result of checking only the client operations, before the other rules apply.
struct ClientCheckResult {
    report: ModelCheckReport,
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
) -> Option<ClientCheckResult> {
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
) -> ClientCheckResult {
    let report = ModelCheckReport::check_history(history, config);
    let has_siblings = crate::siblings::has_sibling_reads(history.header.as_ref());
    let (findings, witness) = if has_siblings && report.model.register_guarantees().is_some() {
        let message = "this guarantee is not defined for reads that return several versions";
        (vec![RuleFinding::new(report.model.name(), Verdict::Unknown, message)], None)
    } else if has_siblings {
        (siblings::check_siblings(history), None)
    } else {
        let (findings, witness) = linearizable::model_findings(history, &report);
        let is_strict = report.model == ModelChoice::Kv;
        if is_strict && isolation::may_promise_weaker_isolation(history, config, assumptions) {
            (isolation::downgrade_violations_to_unknown(findings), None)
        } else {
            (findings, witness)
        }
    };
    ClientCheckResult { report, findings, witness, levels: None }
}

/// Returns whether the check after the run also found the violation that the online checker
/// reported during the run.
fn confirm_online_violation(
    timeline: &Timeline,
    traces: NodeTraceAvailability<'_>,
    offline_findings: &[RuleFinding],
    has_witness: bool,
) -> OnlineViolationConfirmation {
    let Some(rule) = timeline.seen_online.as_ref().and_then(|seen| seen.rule.as_ref()) else {
        return if has_witness {
            OnlineViolationConfirmation::Yes
        } else {
            OnlineViolationConfirmation::No
        };
    };
    let is_same_violation =
        |finding: &RuleFinding| finding.rule == *rule && finding.verdict == Verdict::Invalid;
    match traces {
        _ if offline_findings.iter().any(is_same_violation) => OnlineViolationConfirmation::Yes,
        NodeTraceAvailability::AtHand(_) => OnlineViolationConfirmation::No,
        NodeTraceAvailability::Missing => OnlineViolationConfirmation::NoTraces,
    }
}

fn collect_notes(
    history: &History,
    timeline: &Timeline,
    traces: NodeTraceAvailability<'_>,
) -> Vec<String> {
    let mut notes = Vec::new();
    notes.extend(DroppedKeys::from_history(history).map(DroppedKeys::describe));
    notes.extend(ending::describe_stop_at_violation(timeline));
    notes.extend(fault_notes::untolerated_faults_note(history));
    notes.extend(fault_notes::skipped_fault_notes(history));
    notes.extend(fault_notes::slow_heal_note(timeline));
    notes.extend(fault_notes::unaffected_by_clock_faults_notes(timeline));
    notes.extend(fault_notes::clock_fault_limitation_note(history));
    notes.extend(fault_notes::outside_write_note(history));
    notes.extend(crash::crash_notes(history, timeline).into_values());
    notes.extend(guessed_outcomes::response_notes(history));
    notes.extend(logs::leader_conflict_note(history));
    notes.extend(assertions::assertion_notes(history));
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
    let n_unmatched = history.marks.iter().filter(|mark| mark.is_other_tools_operation()).count();
    if n_unmatched > 0 {
        let lines = if n_unmatched == 1 { "line that reports" } else { "lines that report" };
        notes.push(format!(
            "ignored {n_unmatched} {lines} `ok` or `fail` but cannot be matched to an invocation, \
             because `process` is a name instead of a client number"
        ));
    }
    notes.extend(vacuity::notes_on_coverage_gaps(history));
    if traces::header_if_traced(history).is_some() {
        match traces {
            NodeTraceAvailability::Missing => notes.push(
                "the trace rules were not checked, because the node traces are missing".into(),
            ),
            NodeTraceAvailability::AtHand(_) if timeline.end.is_none() => {
                let note = "the history has no end marker, so nodes may still have been writing their \
                     traces; rules about missing events were not checked";
                notes.push(note.into());
            }
            NodeTraceAvailability::AtHand(node_traces) => {
                notes.extend(node_traces.raft().into_iter().flat_map(|raft| raft.notes()))
            }
        }
    }
    notes
}

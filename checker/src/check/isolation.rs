//! Checks the isolation levels of transactions and summarises them as one finding.
//!
//! The required level is the one that the store guarantees; it is never guessed. If none is
//! specified, a strictly serializable history is valid, and one that violates read committed is
//! invalid. In between, the verdict is unknown and the finding lists the levels that hold.

use super::linearizable::{CheckOptions, ModelCheckReport};
use super::vacuity::RECORD_READS_REMEDY;
use super::{CheckAssumptions, CheckResult, operations};
use crate::finding::{Assumption, FindingDetail, Remedy, Rule, ViolationKind};
use crate::finding::{RuleFinding, ViolationClass, vacuous_finding};
use crate::history::History;
use crate::history::edn::json::json_to_edn_text;
use crate::history::operation::Operation;
use crate::history::timeline::{InjectionRecord, Timeline};
use crate::model::ModelChoice;
use crate::transactions::{
    AssumedInitialValue, Isolation, IsolationLevel, IsolationReport, IsolationViolation, Options,
    OrderConstraint, SqlCheckOptions, parse_transactions,
};
use crate::verdict::Verdict;

/// Says why the checker could not decide whether `level` holds.
pub(super) fn why_undecided(levels: &IsolationReport, level: IsolationLevel) -> &str {
    if let Some(why) = levels.open_because.first() {
        why
    } else if level.isolation == Isolation::StatementSnapshot && !levels.undecided.contains(&level)
    {
        "only SQL histories show the snapshots of statements; for others, use `--promises pl-2`"
    } else {
        "the reads leave the order of too many writes unknown"
    }
}

/// Builds the check result for an isolation report. A violation is annotated with the faults that
/// were active at the time.
pub(crate) fn result_from_levels(
    config: &CheckOptions<'_>,
    levels: IsolationReport,
    timeline: &Timeline,
) -> CheckResult {
    let report = ModelCheckReport::empty_for_isolation_check(config);
    let mut result = CheckResult::new(report, isolation_findings(&levels, timeline));
    result.levels = Some(levels);
    result
}

/// Returns a kind for each anomaly that violates the required level.
pub(super) fn anomaly_kinds(
    history: &History,
    levels: &IsolationReport,
    config: &CheckOptions<'_>,
) -> Vec<ViolationKind> {
    let anomalies = levels.anomalies(history, &config.options).into_iter();
    anomalies
        .map(|(name, example)| {
            ViolationKind::new(Some(ViolationKind::without_aside(name)), example)
        })
        .collect()
}

/// Checks isolation levels, if the history consists of transactions or the user specified a level.
///
/// Returns `None` if another checker must decide. That is the case if a different model applies, or
/// if reads have too many possible writers. The latter needs the slower linearizability search over
/// all keys.
pub(super) fn check_isolation(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    timeline: &Timeline,
) -> Option<CheckResult> {
    let level = match config.model {
        None | Some(ModelChoice::Counter | ModelChoice::PlainCounter) => {
            assumptions.level.or_else(|| declared_level(history))
        }
        // The `kv` model implies strict serializability.
        Some(ModelChoice::Kv) => assumptions.level.or(Some(IsolationLevel::STRICT_SERIALIZABLE)),
        Some(_) => Some(assumptions.level?),
    };
    let is_txn = |operation| history.function(operation) == "txn";
    if !history.operations.iter().all(is_txn) {
        let level = if config.model.is_none() { level } else { assumptions.level };
        let is_kv = matches!(config.model, None | Some(ModelChoice::Kv));
        let list_level =
            || (is_kv && has_list_appends(history)).then_some(IsolationLevel::STRICT_SERIALIZABLE);
        return operations::check_operations_at_level(
            history,
            config,
            assumptions,
            level.or_else(list_level)?,
            timeline,
        );
    }
    let model = ModelChoice::from_header(history).unwrap_or_else(|| ModelChoice::infer(history));
    if level.is_none() && model != ModelChoice::Kv {
        return None;
    }
    let mut transactions = parse_transactions(history, !assumptions.initial_state_unknown)?.ok()?;
    // The counter model decides whether the results of increments are checked.
    match config.model {
        Some(ModelChoice::Counter | ModelChoice::PlainCounter)
            if !transactions.has_increments() =>
        {
            return None;
        }
        Some(ModelChoice::Counter) => transactions = transactions.interpret_increment_results(true),
        Some(ModelChoice::PlainCounter) => {
            transactions = transactions.interpret_increment_results(false)
        }
        _ => {}
    }
    let options =
        Options::default().with_stop(config.options.stop).with_depth(assumptions.depth, level);
    let mut levels = IsolationReport::check(&transactions, &options).ok()?;
    levels.promised = level;
    levels.set_time_source(history, !assumptions.lacks_real_time);
    let checked = result_from_levels(config, levels, timeline);
    // No level can be confirmed if the result of some transaction could not be interpreted.
    match history.doubts.first() {
        Some(doubt) if checked.verdict != Verdict::Invalid => Some(
            checked
                .with_findings(vec![RuleFinding::unknown(Rule::Isolation, doubt.reason.clone())]),
        ),
        _ => Some(checked),
    }
}

/// Checks the isolation levels of SQL transactions.
pub(super) fn check_sql(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
    timeline: &Timeline,
) -> CheckResult {
    if let Some(model) = config.model {
        let message = format!(
            "the model {} does not apply to SQL transactions; remove `--model`",
            model.name()
        );
        return operations::result_with_unknown_verdict(config, message);
    }
    let level = assumptions.level.or_else(|| declared_level(history));
    let options = SqlCheckOptions {
        level,
        real_time_implies_sessions: !assumptions.lacks_real_time
            && operations::real_time_implies_session_order(history),
        threads: config.options.threads,
        stop: config.options.stop,
    };
    let mut levels = IsolationReport::from_sql_history(history, options);
    levels.set_time_source(history, !assumptions.lacks_real_time);
    result_from_levels(config, levels, timeline)
}

/// Returns whether the history appends to lists outside transactions. An `append` of a string is
/// taken as string concatenation, and one of any other value as a list append.
fn has_list_appends(history: &History) -> bool {
    let is_list_append = |operation: &Operation| {
        history.function(operation) == "append"
            && !history.value(operation.argument).starts_with('"')
    };
    history.functions.find("append").is_some() && history.operations.iter().any(is_list_append)
}

/// Returns the isolation level that the history's header declares.
pub(super) fn declared_level(history: &History) -> Option<IsolationLevel> {
    history.header.as_ref()?.settings.promises.as_ref()?.parse().ok()
}

/// Returns whether the history consists of transactions that may be guaranteed less than strict
/// serializability. A linearizability check would then demand more than the store promises.
pub(super) fn may_promise_weaker_isolation(
    history: &History,
    config: &CheckOptions<'_>,
    assumptions: CheckAssumptions,
) -> bool {
    let is_txn = |operation| history.function(operation) == "txn";
    config.model.is_none()
        && assumptions.level.or_else(|| declared_level(history))
            != Some(IsolationLevel::STRICT_SERIALIZABLE)
        && !history.operations.is_empty()
        && history.operations.iter().all(is_txn)
}

/// Withdraws a violation of strict serializability, since a weaker level may still hold.
pub(super) fn withdraw_for_weaker_levels(result: CheckResult) -> CheckResult {
    let Some(violation) = result.violations().next().cloned() else { return result };
    let message = "the isolation levels could not be checked, because it is ambiguous which write a \
         read observed; make every written value unique";
    let finding = RuleFinding::unknown(Rule::Isolation, message).with_evidence([violation.message]);
    result.withdrawn(finding.with_evidence(violation.evidence))
}

/// Builds a check result from an isolation report alone, for callers that have no [`History`].
/// `level` is the isolation level that the store guarantees.
pub fn check_levels(mut levels: IsolationReport, level: Option<IsolationLevel>) -> CheckResult {
    levels.promised = level;
    result_from_levels(&CheckOptions::default(), levels, &Timeline::default())
}

/// Summarises the isolation report as a finding. For a violation, the finding also lists the faults
/// that were active at the time.
fn isolation_findings(levels: &IsolationReport, timeline: &Timeline) -> Vec<RuleFinding> {
    let level = levels.promised.or(levels.asked);
    let found = match level {
        Some(level) => finding_for_level(levels, level),
        None => finding_when_no_level_is_given(levels),
    };
    let found = match levels
        .assumed_initial_value(level.unwrap_or(IsolationLevel::STRICT_SERIALIZABLE))
    {
        Some(before) if found.verdict == Verdict::Valid => unknown_initial_value_finding(before),
        Some(before) if matches!(found.verdict, Verdict::Unknown | Verdict::Invalid) => {
            let note = format!(
                "checked with {} as an initial value of `{}`, because it was read before any \
                 transaction wrote it; the history is invalid with `--init nil`",
                before.value, before.key
            );
            found.with_evidence([note])
        }
        _ if levels.n_reads == 0 && found.verdict != Verdict::Invalid => {
            let message = "no committed transaction read anything, so isolation was not tested";
            vacuous_finding(Rule::Isolation, message, RECORD_READS_REMEDY)
        }
        _ => found,
    };
    let active_faults = (found.verdict == Verdict::Invalid)
        .then(|| describe_active_faults(levels, timeline))
        .flatten();
    let mut why = levels.open_because.clone();
    match &found.detail {
        _ if found.verdict == Verdict::Invalid => why.clear(),
        Some(FindingDetail::Undecided(stated)) => why.retain(|it| it != stated),
        _ => {}
    }
    vec![
        found
            .with_evidence(active_faults)
            .with_evidence(level.and_then(|level| describe_sql_groups(levels, level)))
            .with_evidence(describe_undecided_levels(levels))
            .with_evidence(why),
    ]
}

/// Counts the groups of an SQL history that violate `level`, or leave it undecided.
fn describe_sql_groups(levels: &IsolationReport, level: IsolationLevel) -> Option<String> {
    let tally = levels.sql_tallies()?.iter().find(|it| it.level == level.to_string())?;
    Some(format!(
        "groups of rows: {} checked, {} invalid, {} undecided",
        tally.groups, tally.violated, tally.undecided
    ))
}

/// Lists the faults that were active during the violation that the report shows first.
fn describe_active_faults(levels: &IsolationReport, timeline: &Timeline) -> Option<String> {
    let (from_ns, to_ns) = levels.primary_violation()?.span_ns();
    let is_active = |injection: &&InjectionRecord| {
        let began = injection.applied_ns.or(injection.asked_ns).is_some_and(|began| began <= to_ns);
        injection.skipped.is_none()
            && began
            && injection.healed_ns.is_none_or(|ended| ended >= from_ns)
    };
    let names: Vec<String> =
        timeline.injections.iter().filter(is_active).map(InjectionRecord::name).collect();
    (!names.is_empty()).then(|| format!("faults active at the time: {}", names.join(", ")))
}

/// Formats a level with its abbreviation, such as `snapshot isolation (si)`.
pub(super) fn level_name(level: IsolationLevel) -> String {
    format!("{} ({level})", level.title())
}

fn finding_for_level(levels: &IsolationReport, level: IsolationLevel) -> RuleFinding {
    match levels.holds(level) {
        Some(true) if level.order == OrderConstraint::RealTime && !levels.has_real_time => {
            let message = format!(
                "{} could not be decided: some transactions lack an invocation or a completion, \
                 so their real-time order is unknown",
                level_name(level)
            );
            let free = IsolationLevel { order: OrderConstraint::Free, ..level };
            RuleFinding::new(Rule::Isolation, Verdict::Unknown, message)
                .with_evidence([format!("levels that hold: {}", level_name(free))])
        }
        Some(true) => {
            let strongest = levels.strongest_confirmed();
            let stronger: Vec<String> = strongest
                .iter()
                .filter(|strongest| **strongest != level)
                .map(|strongest| level_name(*strongest))
                .collect();
            let is_strongest = strongest.contains(&level);
            let what =
                if is_strongest { "other levels that hold" } else { "strongest levels that hold" };
            let more = (!stronger.is_empty()).then(|| format!("{what}: {}", stronger.join(", ")));
            RuleFinding::new(
                Rule::Isolation,
                Verdict::Valid,
                format!("{} holds", level_name(level)),
            )
            .with_detail(FindingDetail::Held(level.title().to_string()))
            .with_evidence(more)
        }
        Some(false) => violation_finding(levels, level),
        None => {
            let why = why_undecided(levels, level);
            let message = format!("{} could not be decided: {why}", level_name(level));
            RuleFinding::unknown(Rule::Isolation, message)
                .with_detail(FindingDetail::Undecided(why.to_owned()))
                .with_evidence(describe_satisfied_levels(levels))
        }
    }
}

fn finding_when_no_level_is_given(levels: &IsolationReport) -> RuleFinding {
    if levels.holds(IsolationLevel::STRICT_SERIALIZABLE) == Some(true) {
        let message = match levels.has_real_time {
            true => "the store is strictly serializable",
            false => {
                "the store is serializable; strict serializability cannot be checked without \
                 invocation and completion times"
            }
        };
        return RuleFinding::new(Rule::Isolation, Verdict::Valid, message);
    }
    if levels.holds(IsolationLevel::READ_COMMITTED) == Some(false) {
        return violation_finding(levels, IsolationLevel::READ_COMMITTED);
    }
    // Suggesting `--promises` does not help if no level could be decided.
    if let Some(why) = levels.open_because.first()
        && levels.violations.is_empty()
        && levels.strongest.is_empty()
    {
        return RuleFinding::unknown(
            Rule::Isolation,
            format!("no isolation level could be decided: {why}"),
        )
        .with_detail(FindingDetail::Undecided(why.clone()));
    }
    let message =
        "the isolation level that the store guarantees is unknown: specify it with `--promises`";
    let violations = levels.violations.iter().flat_map(|violation| {
        let first = format!("{} is violated: {}", level_name(violation.level), violation.anomaly);
        [first]
            .into_iter()
            .chain(violation_evidence(violation).into_iter().map(|line| format!("  {line}")))
    });
    let finding = RuleFinding::new(Rule::Isolation, Verdict::Unknown, message)
        .with_evidence(describe_satisfied_levels(levels))
        .with_evidence(violations);
    let without_order = |isolation| IsolationLevel { isolation, ..IsolationLevel::READ_COMMITTED };
    let usual_promises = [
        (
            without_order(Isolation::SnapshotIsolation),
            "snapshot isolation or serializability",
            "si",
        ),
        (without_order(Isolation::Serializable), "serializability", "ser"),
        (IsolationLevel::STRICT_SERIALIZABLE, "strict serializability", "strict-serializable"),
    ];
    let broken = usual_promises.into_iter().find(|(level, ..)| levels.holds(*level) == Some(false));
    let Some((_, name, value)) = broken else { return finding };
    let condition = format!("the store promises {name}");
    finding.with_remedy(Remedy::Assume(Assumption {
        condition,
        option: "--promises",
        value: value.into(),
    }))
}

fn violation_finding(levels: &IsolationReport, level: IsolationLevel) -> RuleFinding {
    let Some(violation) = levels.violation_of(level) else {
        return RuleFinding::violation(
            Rule::Isolation,
            ViolationClass::Safety,
            format!("{} is violated", level_name(level)),
        );
    };
    let mut message = format!("{} is violated: {}", level_name(level), violation.anomaly);
    if violation.level != level {
        message += &format!(", which even {} forbids", level_name(violation.level));
    }
    RuleFinding::violation(Rule::Isolation, ViolationClass::Safety, message)
        .with_detail(FindingDetail::Anomaly(violation.anomaly.to_string()))
        .with_evidence(violation_evidence(violation))
        .with_evidence(describe_satisfied_levels(levels))
}

/// Lists the anomaly's transactions, why they have no valid order, and how often the anomaly
/// occurs.
fn violation_evidence(violation: &IsolationViolation) -> Vec<String> {
    let others = (violation.others > 0 && !violation.is_sql()).then(|| {
        let places = if violation.others == 1 { "place" } else { "places" };
        format!("the same anomaly occurs in {} more {places}", violation.others)
    });
    let mut parts = [violation.lines(), violation.because.clone()];
    // SQL takes many lines, so the reasons come first, where a short output still has them.
    if violation.is_sql() {
        parts.reverse();
    }
    parts.concat().into_iter().chain(others).collect()
}

fn describe_satisfied_levels(levels: &IsolationReport) -> Option<String> {
    let strongest: Vec<String> = levels.strongest_confirmed().into_iter().map(level_name).collect();
    let what = if strongest.is_empty() { "none".to_owned() } else { strongest.join(", ") };
    Some(format!("levels that hold: {what}"))
}

fn describe_undecided_levels(levels: &IsolationReport) -> Option<String> {
    let undecided: Vec<String> = levels.undecided.iter().map(|level| level_name(*level)).collect();
    let undecided = (!undecided.is_empty()).then(|| undecided.join(", "))?;
    if !levels.open_because.is_empty() || levels.open_keys.is_empty() {
        return Some(format!("undecided levels: {undecided}"));
    }
    Some(format!(
        "undecided levels: {undecided}; the order of the writes to {} is unknown; to reveal the \
         order, make each transaction read a key before writing it",
        levels.open_keys.join(", ")
    ))
}

fn unknown_initial_value_finding(assumed: &AssumedInitialValue) -> RuleFinding {
    let (key, value) = (&assumed.key, &assumed.value);
    let message = if assumed.counts {
        format!(
            "the counter `{key}` may have started at {value}: the history is invalid with `--init \
             nil` and valid with `{}`",
            format_init_option(value)
        )
    } else if assumed.in_list {
        format!(
            "{value} was read from the list `{key}` but never appended: the history is valid if \
             the list initially contained it, and invalid with `--init nil`"
        )
    } else {
        format!(
            "{value} was read from `{key}` but never written: the history is invalid with `--init \
             nil` and valid with `{}`",
            format_init_option(value)
        )
    };
    let finding = RuleFinding::new(Rule::Isolation, Verdict::Unknown, message);
    if assumed.in_list { finding } else { finding.with_remedy(assume_initial_value(value)) }
}

/// Returns the remedy of stating that each key began with the JSON value `initial`.
pub(crate) fn assume_initial_value(initial: &str) -> Remedy {
    let value = json_to_edn_text(initial).to_string();
    let condition = format!("every key had the value {value} at the start");
    Remedy::Assume(Assumption { condition, option: "--init", value })
}

/// Returns the shell-quoted `--init` option that sets this initial value.
pub(crate) fn format_init_option(initial: &str) -> String {
    let text = json_to_edn_text(initial);
    if text.chars().all(|character| character.is_ascii_alphanumeric() || "-_.:".contains(character))
    {
        format!("--init {text}")
    } else {
        format!("--init '{}'", text.replace('\'', "'\\''"))
    }
}
